//! Reads the group's servers with the replication account, and chooses the replicas that may supply data.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bloodraven_group::{fitness, primary, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::Administrator;
use bloodraven_ports::ServerAddress;
use bloodraven_types::enums::ConvergenceState;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, ProblemCode, SiteRole};
use jiff::Timestamp;
use tokio::time::timeout;

use crate::clients::Clients;
use crate::sql;

/// Each statement is read after the one before it: no commit precedes the time, and none passes from owned to executed unseen.
const STATE: &str = "SET time_zone = '+00:00'; SET @now = ROUND(UNIX_TIMESTAMP(NOW(6)) * 1000000), @owned = @@GLOBAL.gtid_owned; \
     SELECT CAST(@now AS SIGNED) AS now, @owned AS owned, @@GLOBAL.gtid_executed AS executed, @@GLOBAL.gtid_purged AS purged, \
     @@GLOBAL.read_only AS read_only, @@partial_revokes AS partial_revokes, @@server_uuid AS uuid";

/// A session with the server that the status records for a site.
pub(crate) struct Server {
    pub(crate) address: ServerAddress,
    pub(crate) uuid: String,
    pub(crate) session: Administrator,
    timeout: Duration,
    /// Whether it is the head of a standby, which logs transactions although it is read-only.
    is_head: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct ServerState {
    /// The server's time.
    pub(crate) time: Timestamp,
    pub(crate) executed: GtidSet,
    /// Also has the commits that wait for an acknowledgement, which the server already sends to its replicas.
    pub(crate) logged: GtidSet,
    pub(crate) purged: GtidSet,
    pub(crate) is_writable: bool,
    pub(crate) partial_revokes: bool,
    pub(crate) plugins: BTreeSet<String>,
}

impl Server {
    /// Connects to the server of the last promotion.
    pub(crate) async fn primary(clients: &Clients, group: &Group) -> Result<Self> {
        let last = group
            .status
            .lineage
            .first()
            .context("the group's status has no primary yet")?;
        let site = group
            .site(&last.site)
            .context("the last primary is not in spec.sites")?;
        let mut server = Self::open(
            clients,
            ServerAddress::client(group, site),
            last.server_uuid.to_string(),
        )
        .await?;
        server.is_head = primary::is_head(group, &site.name) && !standby::is_being_seeded(group);
        Ok(server)
    }

    pub(crate) async fn connect(clients: &Clients, group: &Group, site: &SiteSpec) -> Result<Self> {
        let uuid = fitness::status_of(group, &site.name).and_then(|status| status.server_uuid);
        let uuid = uuid.with_context(|| format!("\"{}\" has not been probed yet", site.name))?;
        Self::open(clients, ServerAddress::client(group, site), uuid.to_string()).await
    }

    pub(crate) async fn open(clients: &Clients, address: ServerAddress, uuid: String) -> Result<Self> {
        let options = &clients.mysql;
        let login = Administrator::connect_as_replica(options, &address);
        let login = async { anyhow::Ok(timeout(options.connect_timeout + options.statement_timeout, login).await??) };
        Ok(Self {
            session: login
                .await
                .with_context(|| format!("cannot log in to \"{}\"", address.site))?,
            address,
            uuid,
            timeout: options.statement_timeout,
            is_head: false,
        })
    }

    pub(crate) async fn state(&mut self) -> Result<ServerState> {
        let site = &self.address.site;
        let query = format!("{STATE}, ({}) AS plugins", sql::REPLAY_PLUGINS);
        let row = async { timeout(self.timeout, sql::row(&mut self.session, &query)).await? };
        let row = row.await.with_context(|| format!("cannot read \"{site}\""))?;
        ensure!(
            row.get::<String>("uuid")? == self.uuid,
            "\"{site}\" has another server than the status records"
        );
        let executed: GtidSet = row.get("executed")?;
        Ok(ServerState {
            time: Timestamp::from_microsecond(row.get("now")?)?,
            logged: executed.union(&without_owners(&row.get::<String>("owned")?).parse()?),
            executed,
            purged: row.get("purged")?,
            is_writable: row.get::<u8>("read_only")? == 0 || self.is_head,
            partial_revokes: row.get::<u8>("partial_revokes")? == 1,
            plugins: sql::split_plugins(&row.get::<String>("plugins")?),
        })
    }
}

/// `gtid_owned` follows each number with `#<thread>`.
fn without_owners(owned: &str) -> String {
    let mut parts = owned.split('#');
    let first = parts.next().into_iter();
    first
        .chain(parts.map(|part| part.trim_start_matches(|letter: char| letter.is_ascii_digit())))
        .collect()
}

/// The replicas that follow the primary without a delay and hide no changes. Those that no failover would promote come first.
pub(crate) fn fit_replicas(group: &Group) -> Vec<&SiteSpec> {
    let is_fit = |site: &&SiteSpec| {
        fitness::is_fit(group, &site.name, SiteJob::Donor)
            && fitness::status_of(group, &site.name).is_some_and(|status| {
                status.replicating
                    && status.source_convergence_state == Some(ConvergenceState::Converged)
                    && status.source_delay_seconds == 0
                    && status.divergent_gtid.is_none()
            })
    };
    let mut replicas: Vec<&SiteSpec> = group.spec.sites.iter().filter(is_fit).collect();
    replicas.sort_by_key(|site| site.role == SiteRole::PrimaryCandidate);
    replicas
}

/// Why the primary's binary log may lack changes.
pub(crate) fn describe_unlogged_changes(group: &Group) -> Option<String> {
    let primary = &group.status.lineage.first()?.site;
    let problems = fitness::recorded_problems(group, primary);
    let codes = [
        ProblemCode::UnloggedWrites,
        ProblemCode::BinlogFilter,
        ProblemCode::BinlogUnusable,
    ];
    let code = codes.into_iter().find(|code| fitness::has_problem(&problems, code))?;
    Some(format!(
        "the binary log of \"{primary}\" may lack changes ({code}), which only a later base backup has"
    ))
}

pub(crate) fn enabled_events(group: &Group) -> Vec<String> {
    group
        .status
        .event_schedule
        .as_ref()
        .map(|schedule| schedule.enabled.clone())
        .unwrap_or_default()
}
