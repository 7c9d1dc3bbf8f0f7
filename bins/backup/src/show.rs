//! `show`: prints one archived transaction. Its values never pass through the group's status.

use std::io::{self, BufReader, BufWriter, Seek as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use bloodraven_archive::{PlanError, Point, Segment};
use bloodraven_bucket::Bucket;
use bloodraven_gtid::GtidSet;
use bloodraven_kubernetes::{ConnectOptions, KubernetesStore, StoreOptions};
use bloodraven_mysql::Administrator;
use bloodraven_mysql::binlog::{PrintError, Printer, copy_transactions};
use bloodraven_mysql::keyring::LogFile;
use bloodraven_ports::{GroupStore as _, ServerAddress};
use bloodraven_service::{CommonArgs, SystemClock};
use bloodraven_types::GroupKey;

use crate::config::BackupConfig;
use crate::restore::planning::find_timeline;

const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
pub(crate) struct ShowArguments {
    /// The transaction, as a dry run lists it
    gtid: GtidSet,
    /// The timeline; default: the latest
    #[arg(long, value_name = "NUMBER")]
    timeline: Option<u64>,
}

pub(crate) fn run(common: &CommonArgs, arguments: &ShowArguments) -> Result<()> {
    ensure!(
        arguments.gtid.count() == 1,
        "give a single GTID of the form <uuid>:<number>"
    );
    let config = BackupConfig::load(common)?;
    tokio::runtime::Runtime::new()?.block_on(Box::pin(show(&config, arguments)))
}

async fn show(config: &BackupConfig, arguments: &ShowArguments) -> Result<()> {
    let bucket = config.backup.open_bucket(&config.backup.url)?;
    let (segment, gtid) = (find_segment(&bucket, arguments).await?, arguments.gtid.clone());
    let excerpt = bucket.download(&segment.data, move |file| {
        let mut excerpt = LogFile::temporary(tempfile::tempfile()?)?;
        copy_transactions(file, BufWriter::new(&mut excerpt), |header| header.gtid == gtid)?;
        excerpt.rewind().map(|()| BufReader::new(excerpt))
    });
    let excerpt = excerpt.await?;
    let catalog = tokio::time::timeout(CATALOG_TIMEOUT, Box::pin(connect_to_primary(config))).await;
    let catalog = catalog.context("the group does not respond").flatten();
    let catalog = catalog.inspect_err(|error| eprintln!("warning: cannot look up the names of columns: {error:#}"));
    let mut printer = Printer::new(catalog.ok(), |line| writeln!(io::stdout(), "{line}"));
    match printer.print_excerpt(excerpt).await {
        Err(PrintError::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed.map_err(|error| anyhow!("{error}")),
    }
}

/// Within a section the history only grows, which allows a binary search.
async fn find_segment(bucket: &Bucket, ShowArguments { gtid, timeline }: &ShowArguments) -> Result<Segment> {
    let latest = bucket
        .head()
        .await?
        .with_context(|| format!("{} has no archive; check the URL", bucket.url()))?;
    let (head, _) = find_timeline(bucket, latest, *timeline, &Point::Latest).await?;
    let (catalog, timeline) = (bucket.catalog(&head).await?, head.section.timeline.number);
    let (outline, unknown) = (
        catalog.outline(head),
        PlanError::UnknownGtid {
            gtid: gtid.clone(),
            timeline,
        },
    );
    let last = outline.locate(gtid).ok_or(unknown)?;
    let (mut low, mut high) = (
        last.section.first_entry.max(catalog.first_entry().unwrap_or(0)),
        last.number,
    );
    while low < high {
        let middle = low.midpoint(high);
        if bucket.entry(middle).await?.end.contains(gtid) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    let segment = bucket
        .entry(high)
        .await?
        .segment
        .filter(|segment| segment.gtids.contains(gtid));
    segment.with_context(|| format!("{gtid} precedes the earliest base backup"))
}

async fn connect_to_primary(BackupConfig { common, backup }: &BackupConfig) -> Result<Administrator> {
    ensure!(!backup.group.is_empty(), "backup.group is not set");
    let options = ConnectOptions {
        kubeconfig: common.kubernetes.kubeconfig.clone(),
        component: "backup",
    };
    let store = KubernetesStore::new(
        bloodraven_kubernetes::connect(&options).await?,
        SystemClock::new(),
        StoreOptions::default(),
    );
    let key = GroupKey::new(
        common.kubernetes.namespace.clone().unwrap_or_default(),
        backup.group.clone(),
    );
    let group = store.get(&key).await?;
    let site = group.status.lineage.first().and_then(|last| group.site(&last.site));
    let address = ServerAddress::client(&group, site.context("the group has no primary")?);
    let mysql = bloodraven_runtime::mysql_options(&common.mysql, common.mysql.allowed_hosts()?);
    Ok(Administrator::connect_as_replica(&mysql, &address).await?)
}
