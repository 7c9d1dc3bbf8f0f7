//! The steps of a restore on one site. Each change follows a check of the claim under the server's role lock.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bloodraven_failover::durability::{self, AckDuty};
use bloodraven_failover::health::topology::describe_duplicate_uuid;
use bloodraven_failover::{fitness, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::{Administrator, MysqlDatabase, MysqlOptions, MysqlSession, ReplicationTls};
use bloodraven_ports::{
    Database as _, DatabaseError, DatabaseSession as _, KillScope, ReplicationSource, ServerAddress,
};
use bloodraven_types::SiteName;
use bloodraven_types::fact::NamedSession;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::latest::Group;
use bloodraven_types::observation::{BlockerKind, ServerObservation};
use bloodraven_types::restore::SavedChannel;
use tokio::time::{Instant, sleep, timeout};

use super::donor::{COMPARED_SETTINGS, Donor, VolumeTooSmall};
use super::{claim, record};
use crate::sql;
use crate::task::Task;

/// Longer than the controllers' timeouts, which are chosen for failovers.
pub(super) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(90);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A limit on the whole clone would restart a large one forever.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);
/// A server restarts after every clone. One that is away for longer than this may not come back.
const NORMAL_RESTART_TIME: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Site<'a> {
    task: &'a Task,
    client_address: ServerAddress,
    pub(super) session: MysqlSession,
    pub(super) seen: ServerObservation,
    pub(super) executed: GtidSet,
}

pub(super) fn with_pause_advice(group: &Group, site: &SiteName, error: &anyhow::Error) -> anyhow::Error {
    // The volumes usually have one size, so pausing would only empty the next site.
    if error.is::<VolumeTooSmall>() {
        return anyhow!(
            "cannot restore \"{site}\": {error}; free or add space on the sites' volumes, or choose another point with `kubectl bloodraven \
             restore {} --replace`",
            group.key.name
        );
    }
    anyhow!(
        "cannot restore \"{site}\": {error:#}; {}",
        fitness::annotations::pause_advice(group, site)
    )
}

fn options(task: &Task) -> MysqlOptions {
    let mut options = task.clients.mysql.clone();
    options.statement_timeout = options.statement_timeout.max(STATEMENT_TIMEOUT);
    options.connect_timeout = options.connect_timeout.max(CONNECT_TIMEOUT);
    options
}

fn saved_channel<'a>(group: &'a Group, site: &SiteName) -> Option<&'a SavedChannel> {
    restore::unfinished(group)?
        .channels
        .iter()
        .find(|channel| channel.site == *site)
}

impl<'a> Site<'a> {
    pub(super) async fn open(task: &'a Task, group: &Group, spec: &SiteSpec) -> Result<Self> {
        let mut options = options(task);
        if let Some(channel) = saved_channel(group, &spec.name) {
            options.replication_tls = ReplicationTls::configured(channel.tls.clone());
        }
        let (database, mut address) = (MysqlDatabase::new(options), ServerAddress::administrative(group, spec));
        // The group's accounts are in this process's configuration. The group mark is still checked.
        if let Some(access) = &mut address.group {
            Arc::make_mut(access).credentials = None;
        }
        let mut session = Box::pin(database.open(&address)).await?;
        let seen = session.observe().await?;
        Ok(Self {
            task,
            client_address: ServerAddress::client(group, spec),
            session,
            executed: seen.gtid_executed.parse()?,
            seen,
        })
    }

    /// Connects to every site that is not paused.
    pub(super) async fn open_all(task: &'a Task, group: &Group) -> Result<Vec<Self>> {
        let mut sites: Vec<Self> = Vec::new();
        for spec in record::participants(group) {
            let site = Self::open(task, group, spec).await;
            let site = site.map_err(|error| with_pause_advice(group, &spec.name, &error))?;
            let server = site.seen.server_uuid;
            if let Some(twin) = sites.iter().find(|other| other.seen.server_uuid == server) {
                bail!(describe_duplicate_uuid(
                    spec.name.as_str(),
                    twin.name().as_str(),
                    server
                ));
            }
            sites.push(site);
        }
        Ok(sites)
    }

    pub(super) fn name(&self) -> &SiteName {
        &self.session.address().site
    }

    pub(super) async fn connect(&self) -> Result<Administrator> {
        Ok(Administrator::connect(&options(self.task), self.session.address(), None).await?)
    }

    pub(super) async fn connect_as_replica(&self) -> Result<Administrator> {
        let mut session = Administrator::connect_as_replica(&options(self.task), &self.client_address).await?;
        let server: String = sql::value(&mut session, "@@server_uuid").await?;
        ensure!(
            server == self.seen.server_uuid.to_string(),
            "its port and its adminPort lead to different servers"
        );
        Ok(session)
    }

    pub(super) async fn read_row(&self, query: &str) -> Result<sql::Row> {
        let read = async { sql::row(&mut self.connect().await?, query).await };
        timeout(STATEMENT_TIMEOUT, read)
            .await
            .context("the server does not respond")?
    }

    pub(super) async fn read_variables(&self, names: &[&'static str]) -> Result<Vec<(&'static str, String)>> {
        let columns = Vec::from_iter(names.iter().map(|name| format!("@@GLOBAL.{name} AS {name}"))).join(", ");
        let row = self.read_row(&format!("SELECT {columns}")).await?;
        names.iter().map(|name| Ok((*name, row.get(name)?))).collect()
    }

    pub(super) async fn read_channel(&mut self) -> Result<Option<SavedChannel>> {
        let channel = self.session.channel_tls().await?.zip(self.seen.channels.first());
        Ok(channel.map(|(tls, channel)| SavedChannel::new(self.name().clone(), channel.delay_seconds, tls)))
    }

    /// Returns false if the site is busy with another clone.
    pub(super) async fn rehearse(&self, donor: &mut Donor) -> Result<bool> {
        // The replication account cannot log in to a site that a reclone has closed.
        if self.seen.offline_mode {
            return Ok(true);
        }
        donor.imitate(&self.read_variables(&COMPARED_SETTINGS).await?).await?;
        let rehearsal = async {
            donor
                .rehearse(&mut self.connect().await?, &mut self.connect_as_replica().await?)
                .await
        };
        let result = timeout(STATEMENT_TIMEOUT, rehearsal).await;
        result.unwrap_or_else(|_| Err(anyhow!("the connection timed out"))).map_err(|error| {
            anyhow!(
                "\"{}\" cannot clone the restored copy at {}: {error:#}; check that it can reach backup.donor-host, and that \
                 backup.mysqld has its version",
                self.name(),
                donor.address()
            )
        })
    }

    /// Taking the lock kills its holder, so the claim is also checked before that.
    pub(super) async fn lock(&mut self) -> Result<Group> {
        claim::read(self.task).await?;
        self.session.acquire_role_lock().await?;
        claim::read(self.task).await
    }

    /// Also stops a clone, whether a reclone or an earlier attempt began it.
    pub(super) async fn fence(&mut self) -> Result<()> {
        self.lock().await?;
        let (deadline, mut obstacle) = (Instant::now() + STATEMENT_TIMEOUT, "a clone does not stop".to_owned());
        while Instant::now() < deadline {
            self.seen = self.session.observe().await?;
            if let Some(clone) = self.seen.clone_session {
                self.session.kill(clone).await?;
            } else if self.seen.is_fenced() {
                self.executed = self.seen.gtid_executed.parse()?;
                return Ok(());
            } else {
                match self.force_read_only().await {
                    Ok(()) => continue,
                    Err(error @ DatabaseError::Refused { .. }) => obstacle = error.to_string(),
                    Err(error) => return Err(error.into()),
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        bail!("cannot fence \"{}\": {obstacle}", self.name())
    }

    async fn force_read_only(&mut self) -> Result<(), DatabaseError> {
        match self.session.set_super_read_only().await {
            Err(DatabaseError::Refused { .. }) => {}
            result => return result,
        }
        let blockers = self.session.fence_blockers(Duration::ZERO).await?;
        // Ending the wait for acknowledgements would report the commit to a client that is still connected.
        if self.kill_applications().await? && blockers.iter().any(|blocker| blocker.kind == BlockerKind::SemiSyncAck) {
            self.session.fence_with_unacknowledged_commits().await
        } else {
            self.session.set_super_read_only().await
        }
    }

    /// Returns whether the account was allowed to kill all of them.
    async fn kill_applications(&mut self) -> Result<bool, DatabaseError> {
        let mut sessions = Vec::from_iter(
            self.session
                .application_sessions()
                .await?
                .iter()
                .map(NamedSession::from),
        );
        for scope in [KillScope::Applications, KillScope::Administrators] {
            if !sessions.is_empty() {
                let denied = self.session.kill_all(&sessions, scope).await?;
                sessions.retain(|session| denied.contains(&session.id));
            }
        }
        Ok(sessions.is_empty())
    }

    /// Keeps out the clients that do not follow the role labels.
    pub(super) async fn close(&mut self) -> Result<()> {
        self.fence().await?;
        Ok(self.session.enable_offline_mode().await?)
    }

    /// Clones the donor into a closed site, and waits for its restart.
    pub(super) async fn replace_data(mut self, donor: &mut Donor, expected: &GtidSet) -> Result<()> {
        let (task, name) = (self.task, self.name().clone());
        task.progress
            .begin("Installing", format!("replacing the data of \"{name}\""));
        donor.imitate(&self.read_variables(&COMPARED_SETTINGS).await?).await?;
        let group = self.lock().await?;
        let is_recorded = restore::unfinished(&group).is_some_and(|restore| restore.marker.as_uuid() == task.uuid);
        ensure!(is_recorded, "status.restore has changed");
        let spec = record::participants(&group)
            .find(|site| site.name == name)
            .context("it has been paused")?;
        let replace = async {
            // An administrator's lock would block the clone, and no replica is left to acknowledge the next commit.
            self.kill_applications().await?;
            self.session.set_semi_sync_source(false).await?;
            self.session.prepare_for_clone().await?;
            claim::read(task).await?;
            tokio::select! {
                cloned = donor.clone_into(&self.session) => cloned?,
                followed = Self::follow_clone(task, &group, spec) => followed?,
            }
            drop(self);
            task.progress
                .begin("Restarting", format!("waiting for \"{name}\" to restart"));
            Self::wait_for_restart(task, &group, spec, expected).await
        };
        let is_left_out = |now: &Group| record::participants(now).all(|site| site.name != name);
        tokio::select! {
            replaced = Box::pin(replace) => replaced,
            () = task.clients.wait_for(is_left_out) => bail!("it has been paused"),
        }
    }

    /// Reports the progress. Returns if the server has restarted, because a lost host does not close the clone's connection.
    async fn follow_clone(task: &'a Task, group: &Group, spec: &SiteSpec) -> Result<()> {
        let (mut known, mut since) = (0, Instant::now());
        loop {
            ensure!(since.elapsed() < STALL_TIMEOUT, "the clone makes no progress");
            sleep(POLL_INTERVAL * 4).await;
            match Self::open(task, group, spec).await {
                Ok(site) if site.seen.clone_session.is_none() => return Ok(()),
                Ok(mut site) => {
                    if let Ok(Some((copied, total))) = site.session.clone_progress().await {
                        if std::mem::replace(&mut known, copied) != copied {
                            since = Instant::now();
                        }
                        task.progress.report(format!(
                            "\"{}\": {} of {} MiB",
                            spec.name,
                            copied.min(total) >> 20,
                            total >> 20
                        ));
                    }
                }
                Err(_) => task
                    .progress
                    .report(describe_absence(group, &spec.name, since.elapsed())),
            }
        }
    }

    async fn wait_for_restart(task: &'a Task, group: &Group, spec: &SiteSpec, expected: &GtidSet) -> Result<()> {
        // A server still responds for a moment after it has been told to restart.
        let (mut responses, since) = (0..20, Instant::now());
        loop {
            sleep(POLL_INTERVAL).await;
            match Self::open(task, group, spec).await {
                Ok(site) if site.executed == *expected => return Ok(()),
                Ok(site) => ensure!(
                    site.seen.clone_session.is_some() || responses.next().is_some(),
                    "it has the transactions \"{}\" after its clone; see its error log",
                    site.executed
                ),
                Err(_) => task
                    .progress
                    .report(describe_absence(group, &spec.name, since.elapsed())),
            }
        }
    }

    /// Gives a fenced replica its channel back. The topology manager attaches a site that had none.
    pub(super) async fn attach(&mut self, group: &Group, primary: &SiteSpec) -> Result<()> {
        let (name, session) = (self.name().clone(), &mut self.session);
        if !self.seen.channels.is_empty() {
            session.detach_and_observe().await?;
        }
        let Some((spec, channel)) = group
            .site(&name)
            .zip(saved_channel(group, &name))
            .filter(|_| name != primary.name)
        else {
            return Ok(());
        };
        session
            .change_source(&ReplicationSource {
                host: primary.host.clone(),
                port: primary.port,
            })
            .await?;
        if channel.source_delay_seconds > 0 {
            session.set_source_delay(channel.source_delay_seconds).await?;
        } else if durability::is_listed_acker(group, &name)
            && durability::ack_duty(group, &primary.name, spec) == AckDuty::Acknowledge
        {
            session.set_semi_sync_replica(true).await?;
        }
        Ok(session.start_replica().await?)
    }
}

pub(super) fn describe_absence(group: &Group, site: &SiteName, absence: Duration) -> String {
    let waiting = format!("waiting for \"{site}\" to restart");
    if absence < NORMAL_RESTART_TIME {
        return waiting;
    }
    format!(
        "{waiting}, which takes unusually long; {}",
        fitness::annotations::pause_advice(group, site)
    )
}
