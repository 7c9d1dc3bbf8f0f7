//! The worker that runs the production restore procedure, with an archive that sometimes fails.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::restore::{Attempt, Backup, RestoreError, Site, install, read_claim, release_if_unchanged};
use bloodraven_group::{lineage, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{
    Database, DatabaseError, GroupStore, OutsideDonor, ReplicationSource, ServerAddress, StoreError,
};
use bloodraven_reconcile::restore::record::Refusal;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::{Group, GroupStatus, ServerUuid, SiteSpec};
use futures::StreamExt;
use tokio::sync::watch;
use uuid::Uuid;

use super::context::ProcessContext;
use super::groups;
use crate::bus::Inbox;
use crate::clock::SimClock;
use crate::database::SimSession;
use crate::journal::Event;
use crate::mutant::Mutant;
use crate::restore_state::RESTORE_OPERATION;
use crate::server::Server;
use crate::step_context::{SimContext, SimPorts};
use crate::store::SimStore;
use crate::world::{Trigger, World};

/// These three are the real worker's.
const RETRY_DELAY: Duration = Duration::from_secs(5);
const API_RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const API_RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long a rebuild or a request to the bucket takes.
const WORK_TIME: Duration = Duration::from_millis(500);

type Result<T, E = RestoreError> = std::result::Result<T, E>;

struct Worker {
    world: World,
    ctx: SimContext,
    watched: watch::Receiver<Arc<Group>>,
    request: u32,
    /// The value of [`RESTORE_OPERATION`] while this attempt may act.
    token: String,
    backup: Server,
}

pub(super) async fn serve(role: ProcessContext, inbox: Inbox) {
    let (sender, mut watched) = watch::channel(Arc::new(role.world.group()));
    let watch = groups::versions(&role.world, inbox).for_each(|group| {
        sender.send_replace(group);
        ready(())
    });
    let work = async {
        while watched.changed().await.is_ok() {
            if let Some(worker) = Worker::begin(&role.world, &watched) {
                Box::pin(worker.finish()).await;
            }
        }
    };
    futures::join!(watch, work);
}

impl Worker {
    /// Counts an attempt at the requested restore, if there is one.
    fn begin(world: &World, watched: &watch::Receiver<Arc<Group>>) -> Option<Self> {
        let (ctx, mut state) = (world.step_context(), world.state());
        let (_, attempt) = state.api.group().annotation(RESTORE_OPERATION)?.split_once('/')?;
        let (request, backup) = (state.restore.requests, state.restore.backup.clone()?);
        let token = format!("{request}/{}", attempt.parse::<u32>().ok()? + 1);
        state.edit(|group| drop(group.annotations.insert(RESTORE_OPERATION.to_owned(), token.clone())));
        Some(Self {
            world: world.clone(),
            ctx,
            watched: watched.clone(),
            request,
            token,
            backup,
        })
    }

    /// Each attempt's donor has another password, so no clone of an earlier attempt reaches it.
    fn donor_host(&self) -> String {
        format!("donor-{}.example.org", self.token.replace('/', "-"))
    }

    /// Takes some time, and fails as often as a write to the API server does.
    async fn use_bucket(&self) -> Result<()> {
        self.world.time.sleep(WORK_TIME).await;
        let mut state = self.world.state();
        let per_mille = state.api.failure_per_mille;
        if state.random.chance(per_mille) {
            return Err(RestoreError::Other("the bucket does not respond".to_owned()));
        }
        Ok(())
    }

    async fn finish(&self) {
        loop {
            let result = match release_if_unchanged(self).await {
                Ok(()) => Box::pin(install(self, self)).await,
                Err(error) => Err(error),
            };
            if self.record_result(result.map_err(|error| error.to_string())) {
                return;
            }
            self.world.time.sleep(RETRY_DELAY).await;
        }
    }

    /// Returns whether the attempt is over. A restore that holds the claim does not end with an error.
    fn record_result(&self, result: Result<(), String>) -> bool {
        let mut state = self.world.state();
        state.record_event(|| Event::Restore(format!("{result:?}")));
        if self.check_current(state.api.group()).is_err() {
            return true;
        }
        if result.is_err() && restore::is_replacing_data(state.api.group()) && !state.has_mutant(Mutant::RestoreGivenUp)
        {
            return false;
        }
        state.restore.result = Some(result);
        state.edit(|group| drop(group.annotations.remove(RESTORE_OPERATION)));
        true
    }
}

impl Drop for Worker {
    /// The scratch server ends with its worker.
    fn drop(&mut self) {
        self.world
            .state()
            .restore
            .donor
            .take_if(|donor| donor.address.0 == self.donor_host());
    }
}

impl Attempt for Worker {
    type Ports = SimPorts;

    fn store(&self) -> &SimStore {
        &self.ctx.store
    }

    fn clock(&self) -> &SimClock {
        &self.ctx.clock
    }

    fn marker(&self) -> ServerUuid {
        ServerUuid::new(Uuid::from_u128(0xbac << 116 | u128::from(self.request)))
    }

    async fn open(&self, group: &Group, site: &SiteSpec) -> Result<SimSession, DatabaseError> {
        self.world
            .database()
            .open(&ServerAddress::administrative(group, site))
            .await
    }

    async fn read_group(&self) -> Result<Group> {
        let deadline = self.world.time.now() + API_RETRY_TIMEOUT;
        loop {
            match self.ctx.store.get(&self.world.key()).await {
                Err(StoreError::Ambiguous { .. }) if self.world.time.now() < deadline => {}
                group => return Ok(group?),
            }
            self.world.time.sleep(API_RETRY_DELAY).await;
        }
    }

    fn check_current(&self, group: &Group) -> Result<()> {
        let is_current = group.annotation(RESTORE_OPERATION) == Some(&self.token);
        is_current
            .then_some(())
            .ok_or_else(|| RestoreError::Other("the attempt is over".to_owned()))
    }

    async fn update_status(
        &self,
        change: impl Fn(&Group, &mut GroupStatus) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<Group> {
        let deadline = self.world.time.now() + API_RETRY_TIMEOUT;
        loop {
            let group = self.read_group().await?;
            self.check_current(&group)?;
            let mut status = group.status.clone();
            change(&group, &mut status)?;
            if status == group.status {
                return Ok(group);
            }
            match self.ctx.store.write_status(&group, &status).await {
                Err(StoreError::Conflict { .. } | StoreError::Ambiguous { .. }) if self.world.time.now() < deadline => {
                }
                written => return Ok(written?),
            }
            self.world.time.sleep(API_RETRY_DELAY).await;
        }
    }

    async fn wait_for(&self, condition: impl Fn(&Group) -> bool + Send + Sync) {
        // The sender lasts as long as the process.
        drop(self.watched.clone().wait_for(|group| condition(group)).await);
    }

    fn begin_step(&self, step: &'static str, message: &str) {
        self.report(format!("{step}: {message}"));
        self.world.state().on_phase_entered(Trigger::Restore(step));
    }

    fn report(&self, message: String) {
        self.world.state().record_event(|| Event::Restore(message));
    }

    fn warn(&self, warning: String) {
        self.report(warning);
    }
}

/// Simulated servers have no accounts, files or volumes, and the archive has one owner. Tests on real servers cover those checks.
impl Backup<Self> for Worker {
    type Donor = Box<Server>;
    type Accounts = ();

    fn transactions(&self) -> &GtidSet {
        &self.backup.executed
    }

    async fn check_ownership(&self) -> Result<()> {
        Ok(())
    }

    async fn check_abandoned(&self) -> Result<()> {
        Ok(())
    }

    async fn check_settings(&self, _: &Site<'_, Self>) -> Result<()> {
        Ok(())
    }

    async fn check_early(&self, _: &Group, _: &[Site<'_, Self>], present: &GtidSet) -> Result<()> {
        self.world.state().restore.archived.clone_from(present);
        Ok(())
    }

    async fn read_accounts(&self, site: &Site<'_, Self>) -> Result<()> {
        if self
            .world
            .state()
            .servers
            .get(site.name())
            .is_some_and(|server| server.offline_mode)
        {
            return Err(RestoreError::Other("the server is in offline mode".to_owned()));
        }
        Ok(self
            .world
            .database()
            .try_replication_login(&site.client_address)
            .await?)
    }

    async fn start_donor(&self, marker: &GtidSet, _: &GtidSet, _: bool) -> Result<Box<Server>> {
        self.use_bucket().await?;
        let mut donor = Box::new(Server::new("donor".into(), (self.donor_host(), 3306), self.marker()));
        donor.contents = self.backup.contents;
        self.reserve_gtids(&mut donor, &self.backup.executed.union(marker))
            .await?;
        Ok(donor)
    }

    async fn check_room(&self, _: &Box<Server>) -> Result<()> {
        Ok(())
    }

    async fn rehearse(&self, _: &mut Box<Server>, site: &Site<'_, Self>) -> Result<bool> {
        Ok(site.seen.clone_session.is_none())
    }

    async fn allows_reclones(&self, _: &Box<Server>, _: &[Site<'_, Self>]) -> Result<bool> {
        Ok(self.world.state().random.chance(900))
    }

    async fn adopt(&self, _: &mut Box<Server>, (): ()) -> Result<()> {
        Ok(())
    }

    async fn archive(&self, _: &Group, present: &GtidSet) -> Result<()> {
        self.use_bucket().await?;
        let mut state = self.world.state();
        if !state.has_mutant(Mutant::RestoreTailNotArchived) {
            state.restore.archived = state.restore.archived.union(present);
        }
        Ok(())
    }

    /// The copy has no binary log.
    async fn reserve_gtids(&self, donor: &mut Box<Server>, expected: &GtidSet) -> Result<()> {
        donor.executed = donor.executed.union(expected);
        donor.purged = donor.executed.clone();
        Ok(())
    }

    async fn offer(&self, donor: &mut Box<Server>, _: &Site<'_, Self>) -> Result<OutsideDonor> {
        self.world.state().restore.donor = Some(Server::clone(donor));
        let (host, port) = donor.address.clone();
        Ok(OutsideDonor {
            address: ReplicationSource { host, port },
            user: "donor".to_owned(),
            password: "".into(),
        })
    }

    async fn begin_timeline(&self, _: &GtidSet, primary: LineageEntry) -> Result<Vec<LineageEntry>> {
        read_claim(self).await?;
        self.use_bucket().await?;
        let mut state = self.world.state();
        if let Some((_, first)) = state
            .restore
            .timeline
            .as_ref()
            .filter(|(marker, _)| *marker == self.marker())
        {
            let mut entries = vec![first.clone()];
            lineage::record_promotion(&mut entries, primary);
            return Ok(entries);
        }
        state.restore.timeline = Some((self.marker(), primary.clone()));
        Ok(vec![primary])
    }
}
