//! How admission and the dry run handle a cache that cannot move (X-CCH-02).

use std::time::Duration;

use bloodraven_failover::checks::waits::AdmissionWait;
use bloodraven_ports::{Bus, Clock, Ports};
use bloodraven_types::cache::{CacheInquiry, CacheObstacle, CacheObstacleKind};
use bloodraven_types::command::ProbeGrant;
use bloodraven_types::enums::{Check, OnSyncTimeout};
use bloodraven_types::fact::{Refused, Waiting};
use bloodraven_types::preflight::Finding;
use bloodraven_types::{Group, Reason, SiteName, WaitReason};

use crate::common::step_context::{ReceivedCommand, StepContext};

/// The code of a dry run's finding about the cache.
const FINDING_CODE: &str = "CacheNotReady";
/// The wait for the cache ends this long before admission times out, so that `onSyncTimeout` still applies.
const ADMISSION_DEADLINE_MARGIN: Duration = Duration::from_secs(5);

/// Why an admission check does not grant the claim.
pub(super) enum NotGranted {
    /// The claim may be granted later.
    Waiting(AdmissionWait),
    /// The request is refused.
    Refused(Refused),
}

impl From<Waiting> for NotGranted {
    fn from(waiting: Waiting) -> Self {
        Self::Waiting(waiting.into())
    }
}

/// Has the promoter check and repair the cache. Returns the reason if the run must proceed without moving the cache.
pub(super) async fn check_for_admission<P: Ports, B: Bus>(
    ctx: &StepContext<P>,
    bus: &B,
    given: &ReceivedCommand<ProbeGrant>,
    group: &Group,
    source: &SiteName,
) -> Result<Option<String>, NotGranted> {
    let Some(settings) = group.run().and_then(|run| run.settings.dragonfly.as_ref()) else {
        return Ok(None);
    };
    let inquiry = CacheInquiry::new(&group.key, source, &given.command.target, true);
    let (obstacle, now) = (bus.check_cache(&inquiry).await, ctx.clock.monotonic());
    let since = ctx.admissions.with_state(given.about.run_id, |seen| {
        seen.cache_wait = obstacle.as_ref().map(|_| seen.cache_wait.unwrap_or(now));
        seen.cache_wait
    });
    let Some((CacheObstacle { kind, detail, .. }, since)) = obstacle.zip(since) else {
        return Ok(None);
    };
    let may_wait = now < since + settings.max_sync_wait.get()
        && ctx.clock.now().after(ADMISSION_DEADLINE_MARGIN) < given.command.deadline;
    if kind == CacheObstacleKind::Temporary && may_wait {
        let reason = WaitReason::TargetNotReady;
        return Err(Waiting { reason, detail }.into());
    }
    if kind == CacheObstacleKind::AtTarget || settings.on_sync_timeout == OnSyncTimeout::Proceed {
        return Ok(Some(detail));
    }
    Err(NotGranted::Refused(Refused {
        reason: Reason::TargetUnhealthy,
        detail: format!(
            "{detail}; repair the cache, or set spec.dragonfly.plannedFailover.onSyncTimeout to Proceed to move MySQL without it"
        ),
    }))
}

/// The dry run's finding about the cache, if any.
pub(super) async fn dry_run_finding<B: Bus>(
    bus: &B,
    group: &Group,
    source: &SiteName,
    target: &SiteName,
) -> Option<Finding> {
    let settings = &group
        .spec
        .dragonfly
        .as_ref()
        .filter(|cache| cache.enabled)?
        .planned_failover;
    let obstacle = bus
        .check_cache(&CacheInquiry::new(&group.key, source, target, false))
        .await;
    let CacheObstacle { kind, detail, .. } =
        obstacle.filter(|obstacle| obstacle.kind != CacheObstacleKind::AtTarget)?;
    let outcome = match settings.on_sync_timeout {
        OnSyncTimeout::Proceed => "MySQL moves without the cache (onSyncTimeout: Proceed)",
        OnSyncTimeout::Fail => "the request is refused (onSyncTimeout: Fail)",
    };
    let finding = if kind == CacheObstacleKind::Temporary {
        let wait = settings.max_sync_wait;
        Finding::warns(
            Check::Claim,
            format!(
                "{detail}; a request waits up to {wait} for the cache before fencing; if the problem persists, {outcome}"
            ),
        )
    } else if settings.on_sync_timeout == OnSyncTimeout::Proceed {
        Finding::warns(Check::Claim, format!("{detail}; {outcome}"))
    } else {
        Finding::blocks(Check::Claim, format!("{detail}; {outcome}"))
    };
    Some(Finding {
        code: Some(FINDING_CODE.to_owned()),
        ..finding
    })
}
