//! Attaches spare acknowledgers to a planned failover's target, just before the claim is granted.
//!
//! ```text
//! source ─► target          source ─► target ─► spare
//!    └────► spare
//! ```

use std::time::Duration;

use bloodraven_group::durability::{self, spare_ackers};
use bloodraven_group::primary::is_primary_terminating;
use bloodraven_group::view::points_to;
use bloodraven_ports::{DatabaseError, DatabaseSession, Ports, ServerAddress};
use bloodraven_reconcile::repair::receiver::ReceiverFault;
use bloodraven_reconcile::replica::{Desired, Mandate, RecordChange, Spare};
use bloodraven_types::fact::{Granted, Refused};
use bloodraven_types::{Group, Reason, RunId, SiteSpec};
use futures::future::{BoxFuture, join_all, try_join_all};

use crate::common::step_context::{CancelFlag, StepContext};
use crate::common::time::timeout;
use crate::replica::{self, Pass, PassError};

/// The limit for the whole attempt, which takes about 35 round trips. Writes continue meanwhile.
pub(super) const ATTACH_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a site may take to show that it acknowledges. A slower one is neither moved nor counted on.
pub(super) const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// One attempt for a run whose checks have passed.
pub(super) struct Attachment<'a, P: Ports> {
    pub(super) ctx: &'a StepContext<P>,
    pub(super) group: &'a Group,
    pub(super) run: RunId,
    pub(super) target: &'a SiteSpec,
    pub(super) granted: &'a Granted,
    pub(super) cancel: &'a CancelFlag,
}

impl<P: Ports> Attachment<'_, P> {
    /// Returns whether the target now has its acknowledgers. Otherwise they connect after the promotion.
    pub(super) async fn run(&self) -> bool {
        let outcome = timeout(&self.ctx.clock, ATTACH_TIMEOUT, self.attach_all()).await;
        if let Some(Err(error @ (PassError::Server(_) | PassError::Store(_)))) = &outcome {
            tracing::info!(group = %self.group.key, %error, "could not attach an acknowledger to the target before the fence");
        }
        matches!(outcome, Some(Ok(true)))
    }

    /// After a failed attempt, refuses a target that a spare has reached but cannot verify or log in to. The other replicas
    /// would fare no better, and leave the new primary alone. That is still better than a primary that stops.
    pub(super) async fn find_refusal(&self) -> Option<Refused> {
        if is_primary_terminating(self.group) {
            return None;
        }
        let ackers = (self.group.spec.sites.iter()).filter(|site| durability::is_acknowledging(self.group, &site.name));
        let errors = ackers.map(|site| timeout(&self.ctx.clock, SURVEY_TIMEOUT, self.read_login_error(site)));
        let detail = join_all(errors).await.into_iter().flatten().flatten().next()?;
        Some(Refused {
            reason: Reason::TargetUnhealthy,
            detail,
        })
    }

    async fn read_login_error(&self, site: &SiteSpec) -> Option<String> {
        let mut session = self.open(site).await.ok()?;
        let channels = session.observe().await.ok()?.channels;
        self.ctx.sessions.put(session);
        let channel = channels
            .iter()
            .find(|channel| points_to(channel, self.target) && ReceiverFault::of(channel) == ReceiverFault::Settings)?;
        Some(format!(
            "\"{}\" cannot replicate from \"{}\", which would be alone; check the replication account, and that the replicas' CA \
             file covers that server: {}",
            site.name,
            self.target.name,
            channel.io_error.as_ref()?
        ))
    }

    async fn attach_all(&self) -> Result<bool, PassError> {
        let sites = self.group.spec.sites.iter();
        let ackers = sites.filter(|site| durability::is_acknowledging(self.group, &site.name));
        let answers = ackers.map(|site| async {
            let answer = timeout(&self.ctx.clock, SURVEY_TIMEOUT, self.is_acknowledging(site)).await;
            (answer == Some(Ok(true))).then(|| site.name.clone())
        });
        let acknowledging = join_all(answers).await.into_iter().flatten().collect();
        let spares = spare_ackers::choose(self.group, &self.target.name, &acknowledging);
        if !self.attach(&spares).await? {
            return Ok(false);
        }
        // A receiver counts as running early in its handshake. Only the target sees the end.
        let mut target = self.open(self.target).await?;
        while (target.read_semi_sync().await?.source).is_some_and(|source| source.clients < spares.len() as u64) {
            if self
                .ctx
                .sleep_unless_cancelled(POLL_INTERVAL, self.cancel)
                .await
                .is_err()
            {
                return Ok(false);
            }
        }
        self.ctx.sessions.put(target);
        Ok(true)
    }

    async fn is_acknowledging(&self, site: &SiteSpec) -> Result<bool, DatabaseError> {
        let mut session = self.open(site).await?;
        let (observed, semi_sync) = (session.observe().await?, session.read_semi_sync().await?);
        self.ctx.sessions.put(session);
        Ok(Spare::follows(&observed, self.granted.source_server_uuid)
            && semi_sync
                .replica
                .is_some_and(|replica| replica.enabled && replica.active))
    }

    /// Returns whether there are spares, and all were moved. The intent is recorded while the servers are read.
    async fn attach(&self, spares: &[&SiteSpec]) -> Result<bool, PassError> {
        let intent = RecordChange::Spares(self.run, spares.iter().map(|site| site.name.clone()).collect());
        let goals = Vec::from_iter(spares.iter().map(|site| Desired {
            group: self.group,
            site,
            source: self.target,
            mandate: Mandate::Spare(self.run),
        }));
        let Some(first) = goals.first() else { return Ok(false) };
        let passes = try_join_all(goals.iter().map(|desired| self.prepare(desired)));
        let (passes, ()) = futures::try_join!(passes, replica::record(self.ctx, first, &intent))?;
        let Some(passes) = passes.into_iter().collect::<Option<Vec<_>>>() else {
            return Ok(false);
        };
        // A pass that has stopped a receiver must go on even if another one fails.
        join_all(passes)
            .await
            .into_iter()
            .try_fold(true, |all, moved| Ok(moved? && all))
    }

    /// The pass that moves the site, unless its channel has unusual settings.
    async fn prepare<'a>(
        &'a self,
        desired: &'a Desired<'a>,
    ) -> Result<Option<BoxFuture<'a, Result<bool, PassError>>>, PassError> {
        let (mut session, mut target) = futures::try_join!(self.open(desired.site), self.open(self.target))?;
        let (channels, purged) = futures::try_join!(session.channel_settings(), target.read_gtid_purged())?;
        let plan = Spare::new(self.granted.source_server_uuid, &channels, purged);
        Ok(plan.map(|plan| Pass::new(self.ctx, desired).with_sessions(session, target).run(plan)))
    }

    async fn open(&self, site: &SiteSpec) -> Result<P::Session, DatabaseError> {
        let address = ServerAddress::administrative(self.group, site);
        self.ctx.sessions.take_verified(&address).await
    }
}
