//! Compares restored data with what a site had.

use std::path::PathBuf;

use bloodraven_gtid::GtidSet;
use bloodraven_stack::{Extraction, Stack, StackOptions};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fleet::fixture::{self, TestResult, as_root};
use crate::support::executed_gtids;

/// A server's GTID set, and the checksums of the application's tables.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Contents {
    gtids: GtidSet,
    checksums: Vec<(String, u64)>,
}

impl Contents {
    pub(super) async fn of(stack: &Stack, site: &str) -> TestResult<Self> {
        Self::read(stack.lab().mysql(site).await?).await
    }

    pub(super) fn with_empty(mut self, table: &str) -> Self {
        self.checksums
            .iter_mut()
            .filter(|(name, _)| name == table)
            .for_each(|(_, checksum)| *checksum = 0);
        self
    }

    pub(super) async fn read(mut root: Conn) -> TestResult<Self> {
        root.query_drop("USE app").await?;
        let tables: Vec<String> = root.query("SHOW TABLES").await?;
        let gtids: Option<String> = root.query_first("SELECT @@GLOBAL.gtid_executed").await?;
        Ok(Self {
            gtids: gtids.unwrap_or_default().parse()?,
            checksums: root.query(format!("CHECKSUM TABLE `{}`", tables.join("`, `"))).await?,
        })
    }
}

/// Starts a group with `app.orders`, and waits for its first base backup.
pub(super) async fn start(options: StackOptions) -> TestResult<Stack> {
    let stack = Box::pin(Stack::up(options)).await?;
    // The replicas may donate only if they were seen before the first table existed.
    for site in [fixture::PDX, fixture::ORD] {
        fixture::wait_for_site(&stack, site, "a full copy", |status| status.full_copy.is_some()).await?;
    }
    fixture::prepare(&stack).await?;
    stack.wait_until_archived().await?;
    Ok(stack)
}

/// MySQL throttles a clone only after it has run at full speed for about 200 ms, which is enough for an empty server.
pub(super) const PADDING: &str = "CREATE TABLE app.padding (id INT PRIMARY KEY) AUTOEXTEND_SIZE = 256M";
/// Makes a clone of [`PADDING`] into the site take minutes.
pub(super) const THROTTLE: &str = "SET GLOBAL clone_autotune_concurrency = OFF, GLOBAL clone_max_concurrency = 1, GLOBAL clone_max_data_bandwidth = 1";

/// Executes a statement, and returns its GTID.
pub(super) async fn commit(stack: &Stack, site: &str, statement: &str) -> TestResult<String> {
    let before: GtidSet = executed_gtids(stack, site).await?.parse()?;
    as_root(stack, site, &[statement]).await?;
    Ok(executed_gtids(stack, site)
        .await?
        .parse::<GtidSet>()?
        .subtract(&before)
        .to_string())
}

pub(super) async fn assert_restores(stack: &Stack, arguments: &[&str], expected: &Contents) -> TestResult<Extraction> {
    let extraction = stack.extract(arguments).await?;
    assert!(extraction.succeeded, "{arguments:?}: {}", extraction.stderr);
    let server = stack.start_plain_server(&extraction.directory, &[]).await?;
    assert_eq!(
        Contents::read(server.connect().await?).await?,
        *expected,
        "{arguments:?}"
    );
    Ok(extraction)
}

pub(super) async fn assert_refused(stack: &Stack, arguments: &[&str], evidence: &str) -> TestResult {
    let extraction = stack.extract(arguments).await?;
    assert!(
        !extraction.succeeded && extraction.stderr.contains(evidence),
        "no {evidence:?} in: {}",
        extraction.stderr
    );
    assert!(!extraction.directory.exists());
    Ok(())
}

/// The objects of one kind in an archive that is a directory, oldest first.
pub(super) fn objects(stack: &Stack, kind: &str) -> TestResult<Vec<PathBuf>> {
    let entries = stack
        .archive()?
        .directory()
        .ok_or("no directory")?
        .join(kind)
        .read_dir()?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<TestResult<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// Changes one bit of the last occurrence of `text` in a file that a server may have open.
pub(super) fn flip_bit_in(file: &std::path::Path, text: &str) -> TestResult {
    use std::os::unix::fs::FileExt as _;
    let bytes = std::fs::read(file)?;
    let (offset, found) = bytes
        .windows(text.len())
        .enumerate()
        .rfind(|(_, window)| *window == text.as_bytes())
        .ok_or("no such text")?;
    let flipped = found.first().ok_or("no text")? ^ 1;
    Ok(std::fs::File::options()
        .write(true)
        .open(file)?
        .write_all_at(&[flipped], offset as u64)?)
}
