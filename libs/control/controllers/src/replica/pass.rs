//! The executor: runs one plan on one site.

use std::time::Duration;

use bloodraven_ports::{Authority, Clock, DatabaseError, DatabaseSession, Ports, RoleLock, ServerAddress};
use bloodraven_reconcile::replica::{Action, Change, Desired, Evidence, Locking, Notice, Plan, Then};
use bloodraven_types::SiteSpec;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::changes::apply;
use super::empty_transactions;
use super::mandate::{self, PassError};
use super::reads::parse;
use crate::common::partial_transaction::{
    drop_partial_transaction, replication_source, sources_without_new_transactions,
};
use crate::common::site_session::SiteSession;
use crate::common::step_context::StepContext;
use crate::common::{kills, prepared};

/// How long routine work waits for the role lock's holder. The promoter needs about two seconds to attach a distant replica.
const HOLDER_GRACE_PERIOD: Duration = Duration::from_secs(3);
const HOLDER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a full primary accepts more connections. A receiver tries to connect once a second.
const RAISED_LIMIT_PERIOD: Duration = Duration::from_millis(1_500);
/// How long the receiver waits for the limit to be raised. Any longer, and applications would take the new slots.
const RAISED_LIMIT_LEAD: Duration = Duration::from_millis(10);

/// One pass over one site.
pub(crate) struct Pass<'a, P: Ports> {
    pub(super) ctx: &'a StepContext<P>,
    pub(super) desired: &'a Desired<'a>,
    pub(super) evidence: Box<Evidence>,
    session: SiteSession<P::Session>,
    /// A session with the source that is kept for a later read or action.
    pub(super) source: Option<P::Session>,
}

impl<'a, P: Ports> Pass<'a, P> {
    /// A pass that takes sessions from the pool when it first needs them.
    pub(crate) fn new(ctx: &'a StepContext<P>, desired: &'a Desired<'a>) -> Self {
        Self {
            ctx,
            desired,
            evidence: Box::default(),
            session: SiteSession::closed(desired.name().clone()),
            source: None,
        }
    }

    pub(crate) fn with_sessions(mut self, site: P::Session, source: P::Session) -> Self {
        self.session.set_open(site);
        self.source = Some(source);
        self
    }

    /// After an error the site's session is closed, which releases the role lock. Boxed, because the state of a pass is large and
    /// the tasks that run one are nearly always idle.
    pub(crate) fn run<T: Plan<Output: Send> + Send + 'a>(
        mut self,
        plan: T,
    ) -> BoxFuture<'a, Result<T::Output, PassError>> {
        async move {
            let outcome = self.run_stages(plan).await;
            if let Some(source) = self.source.take() {
                self.ctx.sessions.put(source);
            }
            if outcome.is_ok() {
                self.return_session().await;
            }
            outcome
        }
        .boxed()
    }

    async fn run_stages<T: Plan>(&mut self, mut plan: T) -> Result<T::Output, PassError> {
        loop {
            let step = match plan.next(self.desired, &self.evidence, self.ctx.clock.now()) {
                Ok(step) => step,
                Err(read) => {
                    self.read(read).await?;
                    continue;
                }
            };
            self.evidence.clear();
            for action in step.actions {
                self.perform(action).await?;
            }
            match step.then {
                Then::Stage(next) => plan = next,
                Then::Done(output) => return Ok(output),
                Then::Abandon => return Err(PassError::Busy),
            }
        }
    }

    async fn perform(&mut self, action: Action) -> Result<(), PassError> {
        let (ctx, desired) = (self.ctx, self.desired);
        let (group, site) = (desired.group, desired.name());
        match action {
            Action::Lock(locking) => self.lock(locking).await?,
            Action::Unlock => self.unlock().await?,
            Action::ReturnSession => self.return_session().await,
            Action::Change(change) => self.change(change).await?,
            Action::StartReceiverOnFullSource => self.start_receiver_on_full_source().await?,
            // The head of a standby has no source in the group.
            Action::DropPartialTransaction if desired.source.name == *site => {
                let own = self.session().await?.observe().await?;
                let sources = sources_without_new_transactions(ctx, group, &own);
                drop_partial_transaction(self.session.locked()?, &ctx.clock, sources).await?;
            }
            Action::DropPartialTransaction => {
                let sources = async { vec![replication_source(desired.source)] };
                drop_partial_transaction(self.session.locked()?, &ctx.clock, sources).await?;
            }
            Action::DrainApplications => {
                let session = self.session().await?;
                let left = session.list_prepared_xa().await?.unwrap_or_default();
                prepared::report_left_behind(ctx, group, site, &left).await;
                kills::drain_current_sessions(&ctx.clock, session, group.spec.connection_drain_timeout.get()).await?;
            }
            Action::AdoptOnSource(errant) => {
                empty_transactions::inject(ctx, group, desired.source, site, &errant).await?
            }
            Action::ReleaseCommits(gtid) => {
                tracing::info!(group = %group.key, %site, %gtid, "committing an empty transaction to release commits that the replicas have already received");
                self.session().await?.commit_empty_transactions(&gtid).await?;
            }
            Action::Skip(gtid) => {
                tracing::info!(group = %group.key, %site, %gtid, "skipping a statement of the source that changes nothing of the application's");
                self.session.locked()?.commit_empty_transactions(&gtid).await?;
            }
            Action::Record(change) => mandate::record(ctx, desired, &change).await?,
            Action::EndWaiver => mandate::end_waiver(ctx, desired).await?,
            Action::CountRestart => _ = ctx.restarts.try_restart(&group.key, site, ctx.clock.monotonic()),
            Action::Wait(duration) => ctx.clock.sleep(duration).await,
            Action::Log(notice) => log(desired, &notice),
        }
        Ok(())
    }

    async fn change(&mut self, change: Change) -> Result<(), PassError> {
        let session = self.session.locked()?;
        if change == Change::Acknowledge(true)
            && let Some(admission) = self.desired.admission(self.evidence.group(self.desired))
            && session
                .read_semi_sync()
                .await?
                .replica
                .is_some_and(|replica| !replica.enabled)
        {
            mandate::record(self.ctx, self.desired, &admission).await?;
        }
        Ok(apply(session, &[change]).await?)
    }

    async fn lock(&mut self, locking: Locking) -> Result<(), PassError> {
        let (ctx, authority) = (self.ctx, mandate::authority(self.ctx, self.desired));
        let session = if locking == Locking::Immediate {
            ctx.sessions.take(&self.address(self.desired.site)).await?
        } else {
            let is_patient = self.desired.mandate.waits_for_lock_holder();
            let session = self.session().await?;
            let end = ctx.clock.monotonic() + HOLDER_GRACE_PERIOD;
            while is_patient && session.is_role_lock_held().await? && ctx.clock.monotonic() < end {
                ctx.clock.sleep(HOLDER_POLL_INTERVAL).await;
            }
            if let Err(error) = authority.confirm().await {
                self.return_session().await;
                return Err(error);
            }
            self.session.take()?
        };
        let lock = if locking == Locking::Plain {
            RoleLock::acquire(session).await?
        } else {
            let (lock, observed) = RoleLock::acquire_and_observe(session).await?;
            self.evidence.server = Some(parse(self.desired.name(), observed)?);
            lock
        };
        let (session, group) = lock.confirm(&authority).await?;
        self.session.set_locked(session);
        self.evidence.locked = Some(Box::new(group));
        Ok(())
    }

    async fn unlock(&mut self) -> Result<(), DatabaseError> {
        self.evidence.locked = None;
        self.session.unlock().await
    }

    async fn return_session(&mut self) {
        if let Ok(session) = self.unlock().await.and_then(|()| self.session.take()) {
            self.ctx.sessions.put(session);
        }
    }

    async fn start_receiver_on_full_source(&mut self) -> Result<(), DatabaseError> {
        let (
            clock,
            Desired {
                group, site, source, ..
            },
        ) = (&self.ctx.clock, self.desired);
        let mut primary = self.take_source().await?;
        let session = self.session.locked()?;
        tracing::warn!(group = %group.key, site = %site.name, primary = %source.name, "raising max_connections briefly so that a replica can connect and acknowledge the waiting commits");
        let (raised, started) = futures::join!(primary.raise_connection_limit(RAISED_LIMIT_PERIOD), async {
            clock.sleep(RAISED_LIMIT_LEAD).await;
            session.start_receiver().await
        });
        if let Err(error) = &raised {
            tracing::info!(group = %group.key, %error, "did not raise max_connections; it may already be raised for another replica");
        }
        // Without an administrative port, a full server would not accept a replacement for the session.
        if !raised.is_err_and(|error| error.is_unresponsive()) {
            self.ctx.sessions.put(primary);
        }
        started
    }

    pub(super) async fn session(&mut self) -> Result<&mut P::Session, DatabaseError> {
        if self.session.is_closed() {
            let address = self.address(self.desired.site);
            self.session.set_open(self.ctx.sessions.take_verified(&address).await?);
        }
        self.session.get()
    }

    pub(super) async fn take_source(&mut self) -> Result<P::Session, DatabaseError> {
        match self.source.take() {
            Some(session) => Ok(session),
            None => {
                self.ctx
                    .sessions
                    .take_verified(&self.address(self.desired.source))
                    .await
            }
        }
    }

    fn address(&self, site: &SiteSpec) -> ServerAddress {
        ServerAddress::administrative(self.desired.group, site)
    }
}

fn log(desired: &Desired<'_>, notice: &Notice) {
    let (group, site, source) = (&desired.group.key, desired.name(), &desired.source.name);
    match notice {
        Notice::Converging => {
            tracing::info!(%group, %site, primary = %source, "replication source convergence started")
        }
        Notice::ApplyingRelayLog => {
            tracing::warn!(%group, %site, "applying the relay log so that a restart cannot lose transactions that only this site received");
        }
        Notice::DiscardingRelayLog(gtids) => {
            tracing::warn!(%group, %site, %gtids, "discarding a relay log that the replica cannot continue with");
        }
        Notice::MovingSpare(run) => {
            tracing::info!(%group, %run, %site, target = %source, "attaching an acknowledger to the target before the fence");
        }
        Notice::FollowingSource(address) => tracing::info!(%group, %site, address, "connecting the head to the source"),
        Notice::Acknowledging => tracing::info!(%group, %site, "enabled semi-sync acknowledgements on the replica"),
        Notice::CommitsWait(wait_count) => {
            tracing::info!(%group, %site, wait_count, "enabled semi-sync on the primary; commits now wait for acknowledgements");
        }
        Notice::CommitsDoNotWait => {
            tracing::info!(%group, %site, "disabled semi-sync on the primary; commits no longer wait for acknowledgements");
        }
    }
}
