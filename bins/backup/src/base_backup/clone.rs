//! Chooses a donor, and clones it into a directory through an empty scratch server.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bloodraven_archive::Entry;
use bloodraven_group::view::work::{active_reclone, is_replacing_data};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::{Administrator, Host};
use bloodraven_ports::ServerAddress;
use bloodraven_reconcile::repair::reclone::may_donate;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::sql::quoted;
use bloodraven_types::tls::TlsMode;
use bloodraven_types::{Group, SiteName};
use secrecy::ExposeSecret as _;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::Clients;
use crate::scratch::{INHERITED_SETTINGS, Launcher, Scratch};
use crate::sites::{self, Server};
use crate::sql;
use crate::task::Task;

/// A replica that is further behind is passed over.
const CATCH_UP_SECONDS: u64 = 30;
/// A donor whose commits hang sends nothing, and never reports an error.
const STALL_TIMEOUT: Duration = Duration::from_secs(900);

const PLUGINS: &str = "SELECT IFNULL(GROUP_CONCAT(DISTINCT plugin_library SEPARATOR ';'), '') FROM information_schema.plugins \
     WHERE plugin_status = 'ACTIVE'";

pub(super) struct Donor {
    pub(super) address: ServerAddress,
    /// Uses the controllers' account, which can list the tables.
    pub(super) session: Administrator,
}

impl Donor {
    /// Prefers a replica that is known to have all data. The primary is the last resort.
    pub(super) async fn choose(clients: &Clients, group: &Group, head: &Entry, failed: &[SiteName]) -> Result<Self> {
        let mut primary = Server::primary(clients, group).await?;
        let required = primary.state().await?.executed.union(&head.end);
        let mut candidates = sites::fit_replicas(group);
        candidates.retain(|site| may_donate(group, &site.name));
        candidates.extend(group.site(&primary.address.site));
        candidates.sort_by_key(|site| failed.contains(&site.name));
        let mut obstacles = Vec::new();
        for site in candidates {
            let opened = timeout(
                Duration::from_secs(2 * CATCH_UP_SECONDS),
                Self::open(clients, group, site, &required),
            )
            .await;
            match opened.unwrap_or_else(|_| Err(anyhow!("it does not respond"))) {
                Ok(donor) => return Ok(donor),
                Err(error) => obstacles.push(format!("\"{}\": {error:#}", site.name)),
            }
        }
        bail!("no site can be cloned; {}", obstacles.join("; "))
    }

    async fn open(clients: &Clients, group: &Group, site: &SiteSpec, required: &GtidSet) -> Result<Self> {
        ensure!(!is_needed_elsewhere(group, &site.name), "a reclone needs it");
        let mut server = Server::connect(clients, group, site).await?;
        server.state().await?;
        let wait = format!("WAIT_FOR_EXECUTED_GTID_SET('{required}', {CATCH_UP_SECONDS})");
        ensure!(
            sql::value::<u8>(&mut server.session, &wait).await? == 0,
            "it is more than {CATCH_UP_SECONDS} s behind"
        );
        Ok(Self {
            session: Administrator::connect(&clients.mysql, &server.address).await?,
            address: server.address,
        })
    }

    pub(super) async fn settings(&mut self) -> Result<BTreeMap<String, String>> {
        let names = INHERITED_SETTINGS.map(quoted).join(", ");
        let query = format!("SHOW GLOBAL VARIABLES WHERE variable_name IN ({names}) AND value <> ''");
        let rows = sql::rows(&mut self.session, &query).await?;
        rows.iter()
            .map(|row| Ok((row.get("variable_name")?, row.get("value")?)))
            .collect()
    }

    pub(super) async fn clone_into(
        &mut self,
        task: &Task,
        settings: &BTreeMap<String, String>,
        target: &Path,
    ) -> Result<()> {
        let (clients, site) = (&task.clients, &self.address.site);
        let plugins: String = sql::value(&mut self.session, PLUGINS).await?;
        ensure!(
            plugins.contains("mysql_clone"),
            "the clone plugin is not loaded; run `kubectl bloodraven prepare`"
        );
        task.progress.report("starting a scratch server".to_owned());
        let mut recipient =
            Launcher::new(&clients.config.backup, task.directory.join("recipient"), settings)?.with_small_redo_log();
        recipient.initialize().await?;
        // The recipient must have every plugin that the donor has.
        recipient.options.extend([
            format!("--plugin-load-add={plugins}"),
            "--loose-federated=ON".to_owned(),
        ]);
        let mut recipient = recipient.start().await?;
        let (mut session, statement) = (recipient.connect().await?, self.statement(clients, target)?);
        task.progress.begin("Cloning", format!("cloning \"{site}\""));
        tokio::select! {
            cloned = session.query(&statement) => cloned.map(drop).context("the clone failed"),
            error = follow_progress(task, &mut recipient) => error,
            () = clients.wait_for(|group| is_needed_elsewhere(group, site)) => bail!("a reclone or a restore needs the site"),
        }
    }

    fn statement(&self, clients: &Clients, target: &Path) -> Result<String> {
        let (options, host, port) = (&clients.mysql, Host::parse(&self.address.host)?, self.address.port);
        let (certificate, key) = options.tls.certificate.clone().unzip();
        let files = [("ca", options.tls.ca_file.clone()), ("cert", certificate), ("key", key)];
        let mut variables = format!(
            "GLOBAL clone_valid_donor_list = {}",
            quoted(&format!("{}:{port}", host.as_str()))
        );
        for (name, file) in files {
            if let Some(file) = file {
                variables += &format!(
                    ", GLOBAL clone_ssl_{name} = {}",
                    quoted(&std::path::absolute(file)?.to_string_lossy())
                );
            }
        }
        // MySQL clones encrypted data only over TLS.
        let tls = if options.replication_tls.channel.mode == TlsMode::Disabled
            && clients.config.backup.keyring_dir.is_none()
        {
            "NO SSL"
        } else {
            "SSL"
        };
        Ok(format!(
            "SET {variables}; CLONE INSTANCE FROM {}@{}:{port} IDENTIFIED BY {} DATA DIRECTORY = {} REQUIRE {tls}",
            quoted(&options.replication_user),
            quoted(host.as_str()),
            quoted(options.replication_password.current().expose_secret()),
            quoted(&target.to_string_lossy()),
        ))
    }
}

/// A server takes part in one clone at a time, and repairing the group comes first.
pub(super) fn is_needed_elsewhere(group: &Group, site: &SiteName) -> bool {
    is_replacing_data(group)
        || active_reclone(group)
            .is_some_and(|reclone| reclone.site == *site || reclone.donor.as_ref().is_none_or(|donor| donor == site))
}

/// Returns only with an error.
async fn follow_progress(task: &Task, recipient: &mut Scratch) -> Result<()> {
    let (mut copied, mut since) = (0, Instant::now());
    while since.elapsed() < STALL_TIMEOUT {
        sleep(Duration::from_secs(1)).await;
        let completion = sql::clone_progress(&mut recipient.session).await?;
        if std::mem::replace(&mut copied, completion.done) != copied {
            since = Instant::now();
            task.progress.report(completion.describe_bytes());
        }
    }
    bail!("the site has sent nothing for {} minutes", STALL_TIMEOUT.as_secs() / 60)
}
