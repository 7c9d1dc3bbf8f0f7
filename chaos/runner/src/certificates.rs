//! Replaces the authority of the sidecars' connections and every certificate of it, as an administrator does: while all of them are in use.
//!
//! ```text
//! trust both authorities ─► use certificates of the new one ─► trust the new one alone
//! ```

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_stack::certificates;
use bloodraven_types::names::CONTROLLER_CERTIFICATE;

use crate::playground::{ComposeGroup, SITES};

/// How long a program may take until it uses what its files hold.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pause between two looks.
const INTERVAL: Duration = Duration::from_millis(300);
/// What a program logs each time that it has taken its files over.
const TAKEN: &str = "the certificate of the sidecars' connections was replaced";
/// The file with the authorities that a program trusts.
const AUTHORITY: &str = "ca.crt";

/// A program has kept its old files. That is its fault, and none of the suite.
#[derive(Debug, thiserror::Error)]
#[error("{0} does not take its certificates over")]
pub(crate) struct NotReloaded(String);

/// A program with a certificate.
struct Holder {
    service: String,
    /// Where its files are.
    folder: PathBuf,
    /// What the files of its own certificate are called, before the dot.
    file: &'static str,
    /// The name in it.
    name: String,
}

/// Replaces all of them, and returns when every program uses the new ones and trusts no other.
pub(crate) async fn replace(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    let mut holders = vec![Holder {
        service: "topology-manager".to_owned(),
        folder: group.project.volume("controllers")?,
        file: "controller",
        name: CONTROLLER_CERTIFICATE.to_owned(),
    }];
    for site in SITES {
        holders.push(Holder {
            service: format!("sidecar-{site}"),
            folder: group.project.volume(&format!("sidecar-{site}"))?,
            file: "sidecar",
            name: group.sidecar_name(site),
        });
    }
    let own = group.project.folder().join("authority");
    certificates::make_authority(&own)?;
    let replaced = replace_all(group, &holders, &own).await;
    fs::remove_dir_all(&own).with_context(|| format!("removing {}", own.display()))?;
    replaced
}

async fn replace_all(group: &ComposeGroup<'_>, holders: &[Holder], own: &Path) -> anyhow::Result<()> {
    let read = |path: &Path| fs::read_to_string(path).with_context(|| format!("reading {}", path.display()));
    let authority = read(&own.join(AUTHORITY))?;
    let trust_both = |holder: &Holder| {
        let before = read(&holder.folder.join(AUTHORITY))?;
        holder.write(AUTHORITY, &format!("{before}{authority}"))
    };
    let use_new = |holder: &Holder| {
        let made = certificates::make(own, &holder.name, certificates::FOR_GOOD)?;
        holder.write(&format!("{}.key", holder.file), &read(&made.key)?)?;
        holder.write(&format!("{}.crt", holder.file), &read(&made.certificate)?)
    };
    let trust_new = |holder: &Holder| holder.write(AUTHORITY, &authority);
    step(group, holders, trust_both).await?;
    step(group, holders, use_new).await?;
    step(group, holders, trust_new).await
}

/// Changes the files of all, and waits until each program uses them.
async fn step(
    group: &ComposeGroup<'_>,
    holders: &[Holder],
    change: impl Fn(&Holder) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let taken = holders.iter().map(|holder| holder.taken(group));
    let before: Vec<usize> = taken.collect::<Result<_, _>>()?;
    holders.iter().try_for_each(change)?;
    for (holder, before) in holders.iter().zip(before) {
        holder.wait_until_taken(group, before).await?;
    }
    Ok(())
}

impl Holder {
    /// Replaces a file, whole, for every reader of the folder.
    fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let (path, draft) = (self.folder.join(name), self.folder.join(format!(".{name}")));
        let written = fs::write(&draft, text)
            .and_then(|()| fs::set_permissions(&draft, fs::Permissions::from_mode(0o444)))
            .and_then(|()| fs::rename(&draft, &path));
        written.with_context(|| format!("writing {}", path.display()))
    }

    /// How often the program has taken its files over.
    fn taken(&self, group: &ComposeGroup<'_>) -> anyhow::Result<usize> {
        let container = group.project.container(&self.service)?;
        let output = Command::new("docker").args(["logs", &container]).output();
        // Programs log to standard error, and docker gives it back there.
        let log = output.context("running docker")?.stderr;
        Ok(String::from_utf8_lossy(&log).matches(TAKEN).count())
    }

    async fn wait_until_taken(&self, group: &ComposeGroup<'_>, before: usize) -> anyhow::Result<()> {
        let began = Instant::now();
        while self.taken(group)? <= before {
            if began.elapsed() > PATIENCE {
                bail!(NotReloaded(self.service.clone()));
            }
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(())
    }
}
