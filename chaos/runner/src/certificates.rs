//! Rotates the CA and all certificates of the sidecar connections while they are in use, as an administrator would.
//!
//! ```text
//! trust both CAs ─► use certificates from the new CA ─► trust only the new CA
//! ```

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use bloodraven_lab::Wait;
use bloodraven_stack::certificates;
use bloodraven_types::names::CONTROLLER_CERTIFICATE;

use crate::environment::{ComposeGroup, SITES};

/// The timeout for a component to reload its certificate files.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The message that a component logs after each reload.
const RELOAD_MESSAGE: &str = "reloaded the sidecar TLS certificate";
/// The file that contains the CAs that a component trusts.
const CA_FILE: &str = "ca.crt";

/// A component kept using its old certificates. This is a product failure, not an error of the suite.
#[derive(Debug, thiserror::Error)]
#[error("{0} did not reload its certificates")]
pub(crate) struct NotReloaded(String);

/// A component that has a certificate.
struct Holder {
    service: String,
    /// The directory of the certificate files.
    dir: PathBuf,
    /// The file stem of the component's certificate and key.
    file: &'static str,
    /// The name in the certificate.
    name: String,
}

/// Rotates all certificates, and returns when every component uses the new ones and trusts only the new CA.
pub(crate) async fn replace(group: &ComposeGroup<'_>) -> anyhow::Result<()> {
    let mut holders = vec![Holder {
        service: "topology-manager".to_owned(),
        dir: group.project.volume("controllers")?,
        file: "controller",
        name: CONTROLLER_CERTIFICATE.to_owned(),
    }];
    for site in SITES {
        holders.push(Holder {
            service: format!("sidecar-{site}"),
            dir: group.project.volume(&format!("sidecar-{site}"))?,
            file: "sidecar",
            name: group.sidecar_name(site),
        });
    }
    let own = group.project.dir().join("authority");
    certificates::create_ca(&own)?;
    let replaced = replace_all(group, &holders, &own).await;
    fs::remove_dir_all(&own).with_context(|| format!("removing {}", own.display()))?;
    replaced
}

async fn replace_all(group: &ComposeGroup<'_>, holders: &[Holder], own: &Path) -> anyhow::Result<()> {
    let read = |path: &Path| fs::read_to_string(path).with_context(|| format!("reading {}", path.display()));
    let new_ca = read(&own.join(CA_FILE))?;
    let trust_both = |holder: &Holder| {
        let before = read(&holder.dir.join(CA_FILE))?;
        holder.write(CA_FILE, &format!("{before}{new_ca}"))
    };
    let use_new = |holder: &Holder| {
        let made = certificates::issue(own, &holder.name, certificates::FULL_LIFETIME)?;
        holder.write(&format!("{}.key", holder.file), &read(&made.key)?)?;
        holder.write(&format!("{}.crt", holder.file), &read(&made.certificate)?)
    };
    let trust_new = |holder: &Holder| holder.write(CA_FILE, &new_ca);
    update_and_reload(group, holders, trust_both).await?;
    update_and_reload(group, holders, use_new).await?;
    update_and_reload(group, holders, trust_new).await
}

/// Changes every component's files, and waits until each has reloaded them.
async fn update_and_reload(
    group: &ComposeGroup<'_>,
    holders: &[Holder],
    change: impl Fn(&Holder) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let taken = holders.iter().map(|holder| holder.reload_count(group));
    let before: Vec<usize> = taken.collect::<Result<_, _>>()?;
    holders.iter().try_for_each(change)?;
    for (holder, before) in holders.iter().zip(before) {
        holder.wait_for_reload(group, before).await?;
    }
    Ok(())
}

impl Holder {
    /// Replaces a file atomically.
    fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let (path, draft) = (self.dir.join(name), self.dir.join(format!(".{name}")));
        let written = fs::write(&draft, text)
            .and_then(|()| fs::set_permissions(&draft, fs::Permissions::from_mode(0o444)))
            .and_then(|()| fs::rename(&draft, &path));
        written.with_context(|| format!("writing {}", path.display()))
    }

    /// Returns how many times the component has reloaded its files.
    fn reload_count(&self, group: &ComposeGroup<'_>) -> anyhow::Result<usize> {
        let container = group.project.container(&self.service)?;
        let output = Command::new("docker").args(["logs", &container]).output();
        // Components log to standard error, which `docker logs` reproduces on its own standard error.
        let log = output.context("running docker")?.stderr;
        Ok(String::from_utf8_lossy(&log).matches(RELOAD_MESSAGE).count())
    }

    async fn wait_for_reload(&self, group: &ComposeGroup<'_>, before: usize) -> anyhow::Result<()> {
        let wait = Wait::new("the reload", RELOAD_TIMEOUT).every(POLL_INTERVAL);
        while self.reload_count(group)? <= before {
            wait.retry().await.map_err(|_| NotReloaded(self.service.clone()))?;
        }
        Ok(())
    }
}
