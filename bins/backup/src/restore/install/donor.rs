//! The scratch server from which the sites clone the restored data.

use std::net::{IpAddr, Ipv6Addr};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bloodraven_archive::Plan;
use bloodraven_bucket::Bucket;
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::{Administrator, AdministratorError, GUARD_EVENT, GUARD_SCHEMA, Host};
use bloodraven_mysql_admin::table::Table;
use bloodraven_ports::{OutsideDonor, ReplicationSource};
use bloodraven_types::sql::quoted;
use bloodraven_types::text::listed;
use secrecy::ExposeSecret as _;
use tokio::time::timeout;

use super::accounts::{self, Accounts};
use super::attempt::STATEMENT_TIMEOUT;
use super::clone_size::CloneSize;
use super::site::{self, Site};
use crate::engines;
use crate::restore::rebuild;
use crate::scratch::{self, ACCOUNT, Scratch, check, disk};
use crate::sql::{self, is_among};
use crate::task::Task;

/// A clone requires these to be equal, although the files do not depend on them.
const COMPARED_SETTINGS: [&str; 3] = ["character_set_server", "collation_server", "character_set_filesystem"];

const OPTIONS: [&str; 6] = [
    "--skip-networking=OFF",
    "--skip-name-resolve",
    "--auto-generate-certs=ON",
    "--plugin-load-add=mysql_clone.so",
    // The copy has the applications' accounts.
    "--offline-mode=ON",
    // A recipient must have every plugin that its donor has.
    "--loose-mysql-native-password=OFF",
];
/// A crash of the machine can corrupt the copy, which is written without a doublewrite buffer.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// `ER_CANT_CREATE_DB`.
const CANNOT_CREATE_DIRECTORY: u16 = 1006;
/// `ER_CLONE_TOO_MANY_CONCURRENT_CLONES`.
const TOO_MANY_CLONES: u16 = 3634;

pub(crate) struct Donor {
    pub(super) size: CloneSize,
    /// Whether the applications use tables that are not InnoDB. Their next one would keep any site from being recloned.
    pub(super) has_other_engines: bool,
    scratch: Scratch,
    /// The sites cannot verify this server's certificate, so they log in with a password that is valid nowhere else.
    pub(super) login: OutsideDonor,
}

impl Donor {
    /// Rebuilds the copy, unless an earlier attempt has left it. That attempt may have given it the `reserved` GTIDs.
    pub(super) async fn start(
        task: &Task,
        source: &Bucket,
        plan: &Plan,
        marker: &GtidSet,
        reserved: &GtidSet,
        needs_guard: bool,
    ) -> Result<Self> {
        let config = &task.clients.config.backup;
        let (host, port) = (
            Host::parse(&config.donor_host).context("backup.donor-host")?,
            config.donor_port,
        );
        let token_file = task.directory.join("prepared");
        let engines_file = task.directory.join("other-engines");
        let token = std::fs::read_to_string(BOOT_ID)
            .ok()
            .map(|boot| format!("{marker} {} {boot}", plan.expected));
        if token.is_none() || std::fs::read_to_string(&token_file).ok() != token {
            let scope = check::Scope::all(task.accepted_damage()?);
            let mut scratch = rebuild::rebuild(config, source, plan, &scope, &task.directory, &task.progress).await?;
            if !Table::list_uncloned(&mut scratch.session).await?.is_empty() {
                std::fs::write(&engines_file, "")?;
            }
            prepare(task, &mut scratch, marker, needs_guard).await?;
            enable_events(task, &mut scratch.session, &plan.enabled_events).await?;
            scratch.stop().await?;
            // The next attempt would not repeat the warnings.
            task.update(|_, _, _| Ok(())).await?;
            std::fs::write(&token_file, token.unwrap_or_default())?;
        }
        task.progress.begin("Serving", "starting the copy as a donor");
        let mut launcher = rebuild::launcher(config, plan, &task.directory)?;
        launcher.options.extend(OPTIONS.map(str::to_owned));
        launcher.options.extend([
            format!("--port={port}"),
            format!("--bind-address={}", bind_address(&host)),
        ]);
        // The redo log counts separately. Its directory exists since MySQL 8.0.30.
        let redo_bytes = disk::size(&launcher.data.join("#innodb_redo")).unwrap_or(0);
        let file_bytes = disk::size(&launcher.data)?.saturating_sub(redo_bytes);
        let started = launcher.start().await;
        if started.is_err() {
            std::fs::remove_file(&token_file)?;
        }
        let mut scratch = started?;
        ensure!(
            scratch.executed().await?.subtract(reserved) == plan.expected.union(marker),
            "the copy has lost transactions in its restart"
        );
        // A server does not read its grant tables again. The accounts therefore keep working, but no clone has them.
        let password = scratch::random_password()?;
        let account = format!(
            "DROP USER IF EXISTS {ACCOUNT}; CREATE USER {ACCOUNT} IDENTIFIED BY {} REQUIRE SSL; \
             GRANT BACKUP_ADMIN, CONNECTION_ADMIN ON *.* TO {ACCOUNT}; {} {} SET GLOBAL super_read_only = ON",
            quoted(password.expose_secret()),
            accounts::delete_rows(ACCOUNT, "%"),
            accounts::delete_rows(ACCOUNT, "localhost"),
        );
        scratch
            .session
            .query(&account)
            .await
            .context("cannot create the donor's account")?;
        let login = OutsideDonor {
            address: ReplicationSource {
                host: clone_host(&host, &task.clients.key.namespace),
                port,
            },
            user: ACCOUNT.to_owned(),
            password: password.into(),
        };
        Ok(Self {
            size: CloneSize::read(&mut scratch.session, file_bytes).await?,
            has_other_engines: engines_file.try_exists()?,
            scratch,
            login,
        })
    }

    fn address(&self) -> String {
        format!("{}:{}", self.login.address.host, self.login.address.port)
    }

    pub(super) async fn adopt(&mut self, task: &Task, accounts: &Accounts) -> Result<()> {
        let session = &mut self.scratch.session;
        session
            .query("SET GLOBAL super_read_only = OFF, GLOBAL innodb_flush_log_at_trx_commit = 1")
            .await?;
        accounts
            .write(task, session)
            .await
            .context("cannot give the copy the group's current accounts")?;
        session.query("SET GLOBAL super_read_only = ON").await?;
        Ok(())
    }

    /// Gives the copy the GTIDs that it lacks of `expected`, as purged ones. An earlier attempt may have done so.
    pub(super) async fn reserve_gtids(&mut self, expected: &GtidSet) -> Result<()> {
        let missing = expected.subtract(&self.scratch.executed().await?);
        if !missing.is_empty() {
            let reserve = format!(
                "SET GLOBAL super_read_only = OFF; SET GLOBAL gtid_purged = '+{missing}'; SET GLOBAL super_read_only = ON"
            );
            self.scratch.session.query(&reserve).await?;
        }
        let executed = self.scratch.executed().await?;
        ensure!(
            executed == *expected,
            "the copy has the transactions {executed} instead of {expected}"
        );
        Ok(())
    }

    pub(super) async fn imitate(&mut self, site: &Site<'_>) -> Result<()> {
        for (name, value) in site::read_variables(site, &COMPARED_SETTINGS).await? {
            self.scratch
                .session
                .query(&format!("SET GLOBAL {name} = {}", quoted(&value)))
                .await?;
        }
        Ok(())
    }

    /// Returns false if the site is busy with another clone.
    pub(super) async fn rehearse(&mut self, site: &Site<'_>) -> Result<bool> {
        // The replication account cannot log in to a site that a reclone has closed.
        if site.seen.offline_mode {
            return Ok(true);
        }
        self.imitate(site).await?;
        let rehearsal = async {
            let (mut controller, mut replication) = (site::connect(site).await?, site::connect_as_replica(site).await?);
            self.clone_into_nothing(&mut controller, &mut replication).await
        };
        let result = timeout(STATEMENT_TIMEOUT, rehearsal).await;
        result.unwrap_or_else(|_| Err(anyhow!("the connection timed out"))).map_err(|error| {
            anyhow!(
                "\"{}\" cannot clone the restored copy at {}: {error:#}; check that it can reach backup.donor-host, and that \
                 backup.mysqld has its version",
                site.name(),
                self.address()
            )
        })
    }

    /// Clones into a directory that cannot exist. MySQL finds that out only after it has logged in to the donor, and compared
    /// versions, plugins and settings. Returns false if the recipient is busy with another clone.
    ///
    /// Both sessions are with the recipient. Only the replication account may clone into a directory.
    async fn clone_into_nothing(
        &self,
        controller: &mut Administrator,
        replication: &mut Administrator,
    ) -> Result<bool> {
        let settings = format!(
            "SET @ca = IFNULL(@@GLOBAL.clone_ssl_ca, ''); SET GLOBAL clone_ssl_ca = '', GLOBAL clone_valid_donor_list = {}",
            quoted(&self.address())
        );
        let clone = format!(
            "CLONE INSTANCE FROM {ACCOUNT}@{}:{} IDENTIFIED BY {} DATA DIRECTORY = '/dev/null/bloodraven-rehearsal' REQUIRE SSL",
            quoted(&self.login.address.host),
            self.login.address.port,
            quoted(self.login.password.current().expose_secret()),
        );
        controller.query(&settings).await?;
        let result = replication.query(&clone).await;
        controller.query("SET GLOBAL clone_ssl_ca = @ca").await?;
        match result {
            Err(AdministratorError::Refused {
                code: CANNOT_CREATE_DIRECTORY,
                ..
            }) => Ok(true),
            Err(AdministratorError::Refused {
                code: TOO_MANY_CLONES, ..
            }) => Ok(false),
            Err(error) => Err(error.into()),
            Ok(_) => bail!("it reports a clone into /dev/null"),
        }
    }
}

/// Whether the sites agree in what a clone compares. Unlike the copy, a site is not adapted to its recipient.
pub(super) async fn are_alike(sites: &[Site<'_>]) -> Result<bool> {
    let compared = &format!(
        "(SELECT CONCAT_WS(' ', @@GLOBAL.{}, SUM(CRC32(plugin_name))) FROM information_schema.plugins WHERE plugin_status = 'ACTIVE')",
        COMPARED_SETTINGS.join(", @@GLOBAL.")
    );
    let reads = sites
        .iter()
        .map(|site| async move { sql::value::<String>(&mut site::connect(site).await?, compared).await });
    let values = timeout(STATEMENT_TIMEOUT, futures::future::try_join_all(reads))
        .await
        .context("a site does not respond")??;
    Ok(values.iter().all(|value| Some(value) == values.first()))
}

/// `clone_valid_donor_list` takes no IPv6 address, so the sites get the name that the cluster's DNS has for that pod.
fn clone_host(host: &Host, namespace: &str) -> String {
    let Ok(address) = host.as_str().parse::<Ipv6Addr>() else {
        return host.as_str().to_owned();
    };
    let label = address.to_string().replace(':', "-");
    format!("{label}{}.{namespace}.pod", if label.ends_with('-') { "0" } else { "" })
}

fn bind_address(host: &Host) -> String {
    let name = host.certificate_name();
    let is_loopback = name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    if is_loopback { name } else { "*".to_owned() }
}

/// The scratch server has no binary log, so these changes get no GTIDs.
async fn prepare(task: &Task, scratch: &mut Scratch, marker: &GtidSet, needs_guard: bool) -> Result<()> {
    task.progress.begin("Preparing", "preparing the copy for the group");
    let session = &mut scratch.session;
    let mut converted = Vec::new();
    for (table, engine) in Table::list_uncloned(session).await? {
        match engines::convert_to_innodb(&table, session, &engine, &task.progress).await {
            Ok(()) => converted.push(format!("{table} ({engine})")),
            Err(error) if engine == "MEMORY" || is_among(&table, &task.accepted_damage()?) => {
                task.progress.warn(format!(
                    "{table} ({engine}) is left empty, because it cannot be converted to InnoDB: {error}"
                ));
            }
            Err(error) => bail!(
                "a clone would leave {table} ({engine}) empty, and it cannot be converted to InnoDB: {error}; restore the rest with \
                 --accept-damaged {table}, and get its rows with `bloodraven-backup extract`"
            ),
        }
    }
    if !converted.is_empty() {
        task.progress.warn(format!(
            "a clone would leave these tables empty, so they were converted to InnoDB: {}",
            listed(converted)
        ));
    }
    check::refuse_unsupported(&task.clients.config.backup, session).await?;
    // The backup may have the guard of another release.
    session
        .query(&format!("DROP EVENT IF EXISTS {GUARD_SCHEMA}.{GUARD_EVENT}"))
        .await?;
    if needs_guard {
        for statement in bloodraven_prerequisites::guard_statements() {
            let text = statement.text(|_| None).unwrap_or_default();
            session.query(&text).await.context("cannot install the guard")?;
        }
    }
    session.query("RESET REPLICA ALL").await?;
    if !marker.is_empty() {
        session.query(&format!("SET GLOBAL gtid_purged = '+{marker}'")).await?;
    }
    Ok(())
}

/// A backup of a replica and a replay both leave events disabled. They will run only on the site that is writable.
async fn enable_events(task: &Task, session: &mut Administrator, enabled: &[String]) -> Result<()> {
    let stopped =
        "SELECT event_schema, event_name, definer FROM information_schema.events WHERE status LIKE '%SIDE_DISABLED'";
    for event in sql::rows(session, stopped).await? {
        let [schema, name, definer]: [String; 3] = [
            event.get("event_schema")?,
            event.get("event_name")?,
            event.get("definer")?,
        ];
        let (user, host) = definer.rsplit_once('@').unwrap_or((&definer, "%"));
        let enable = format!(
            "ALTER DEFINER = {}@{} EVENT {}.{} ENABLE",
            quoted(user),
            quoted(host),
            sql::identifier(&schema),
            sql::identifier(&name)
        );
        if enabled.contains(&format!("{schema}.{name}"))
            && let Err(error) = session.query(&enable).await
        {
            task.progress
                .warn(format!("the event {schema}.{name} stays disabled: {error}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only an IPv6 address is replaced by a name, whose first label is valid.
    #[test]
    fn an_ipv6_donor_is_named() {
        for (host, expected) in [
            ("10.0.0.7", "10.0.0.7"),
            ("backup", "backup"),
            ("FD00:10::0:7", "fd00-10--7.shop.pod"),
            ("[fd00::]", "fd00--0.shop.pod"),
        ] {
            assert_eq!(clone_host(&Host::parse(host).unwrap(), "shop"), expected);
        }
    }
}
