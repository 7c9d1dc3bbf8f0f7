//! The checks before a claim is granted. All sites are probed repeatedly until the checks pass or the run moves on.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::checks::judge::{self, Grant};
use bloodraven_failover::checks::lag::LagWatch;
use bloodraven_failover::checks::preflight as judgement;
use bloodraven_failover::checks::waits::AdmissionWait;
use bloodraven_group::ownership::claim;
use bloodraven_group::primary::is_primary_terminating;
use bloodraven_group::run::sites::SitePair;
use bloodraven_group::{deadlines, fitness};
use bloodraven_ports::{Actor, Bus, Clock, GroupStore, Ports, PresenceReply, Sidecars};
use bloodraven_types::command::ProbeGrant;
use bloodraven_types::fact::{Fact, Granted, Waiting};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, Timestamp, WaitReason};

use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused, StepContext};
use crate::common::{lease, probe};
use crate::topology_manager::commands::cache_check::{self, NotGranted};
use crate::topology_manager::commands::preflight::{self, PreflightRequest};
use crate::topology_manager::commands::target_locks;

/// The controllers that a run needs once its source is fenced.
const CONTROLLERS_NEEDED_AFTER_FENCE: [&str; 4] = ["fencer", "lag-watcher", "promoter", "publisher"];
/// How often the checks are repeated while the claim is not granted.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Repeats the checks until the claim can be granted (PF-ADM-11). Each new wait reason is reported once, and the grant
/// clears it. Returns the result with the group that it applies to.
///
/// # Errors
/// [`Refused`] when the status no longer calls for this command.
pub async fn probe_grant<P: Ports, B: Bus, K: Sidecars>(
    ctx: &StepContext<P>,
    bus: &B,
    sidecars: &K,
    given: &ReceivedCommand<ProbeGrant>,
    cancel: &CancelFlag,
) -> Result<(Fact, Group), Refused> {
    let mut group = ctx.store.get(&given.about.group).await.map_err(Refused::GroupDeleted)?;
    claim::check_live(&group, &given.about, Some(given.command.deadline), ctx.clock.now())?;
    let last_reported = ctx
        .admissions
        .with_state(given.about.run_id, |seen| seen.last_reported.clone());
    let mut reported = group
        .run()
        .and_then(|run| AdmissionWait::from_status(&run.admission, last_reported));
    let turn = ctx
        .admissions
        .with_state(given.about.run_id, |seen| Arc::clone(&seen.probe_lock));
    let is_superseded = || cancel.is_set() && !cancel.is_shutting_down();
    loop {
        let found = {
            let _turn = turn.lock().await;
            if is_superseded() {
                return Err(Refused::Cancelled);
            }
            check_once(ctx, bus, sidecars, given, &group).await
        };
        match found {
            Ok(granted) => {
                let now = ctx.store.get(&given.about.group).await.map_err(Refused::GroupDeleted)?;
                // The status may have advanced because of this command's earlier reports. The current result still
                // holds.
                if has_same_assessment_inputs(&now, &group) {
                    return Ok((Fact::Granted(granted), now));
                }
                // A site that was added, paused or found unfit in the meantime has not been considered.
                claim::check_live(&now, &given.about, Some(given.command.deadline), ctx.clock.now())?;
                group = now;
                continue;
            }
            // The command that replaced this one reports the wait reason. Two commands that reported different reasons
            // would replace each other forever.
            Err(_) if is_superseded() => return Err(Refused::Cancelled),
            Err(NotGranted::Refused(refused)) => return Ok((Fact::Refused(refused), group)),
            Err(NotGranted::Waiting(wait)) => {
                let same = reported.take().filter(|reported| wait.is_same_as(reported));
                let is_new = same.is_none();
                reported = Some(same.map_or_else(|| wait.clone(), |same| same.with_causes_of(wait.clone())));
                // Before the report, which starts the next command.
                ctx.admissions
                    .with_state(given.about.run_id, |seen| seen.last_reported.clone_from(&reported));
                if is_new && let Err(error) = bus.report_fact(&given.about, Fact::Waiting(wait.waiting)).await {
                    tracing::debug!(%error, "could not report the wait reason");
                }
            }
        }
        if cancel.is_shutting_down() {
            // This process's last report, so that the status explains why the checks have stopped (PF-ADM-12).
            let waiting = Waiting {
                reason: WaitReason::ManagerRetiring,
                detail: "the topology manager is shutting down; its successor will continue".to_owned(),
            };
            if let Err(error) = bus.report_fact(&given.about, Fact::Waiting(waiting)).await {
                tracing::debug!(%error, "could not report the shutdown");
            }
        }
        if cancel.is_set() || ctx.clock.now() >= given.command.deadline {
            return Err(Refused::Cancelled);
        }
        ctx.clock.sleep(CHECK_INTERVAL).await;
        // The obstacle may be a site that an administrator has since paused, removed, or given another address or role.
        if let Ok(now) = ctx.store.get(&given.about.group).await
            && !has_same_assessment_inputs(&now, &group)
        {
            claim::check_live(&now, &given.about, Some(given.command.deadline), ctx.clock.now())?;
            group = now;
        }
    }
}

/// Whether two versions of the group agree on the spec, the recorded problems and the primary's termination.
fn has_same_assessment_inputs(one: &Group, other: &Group) -> bool {
    let is_alike =
        |site: &SiteSpec| fitness::recorded_problems(one, &site.name) == fitness::recorded_problems(other, &site.name);
    one.spec == other.spec
        && is_primary_terminating(one) == is_primary_terminating(other)
        && one.spec.sites.iter().all(is_alike)
}

/// One round of checks. The target's lag is measured last, because it determines the length of the write outage.
async fn check_once<P: Ports, K: Sidecars, B: Bus>(
    ctx: &StepContext<P>,
    bus: &B,
    sidecars: &K,
    given: &ReceivedCommand<ProbeGrant>,
    group: &Group,
) -> Result<Granted, NotGranted> {
    let run = given.about.run_id;
    let granted = match check_readiness(ctx, bus, sidecars, given, group).await {
        Ok(granted) => granted,
        Err(waiting) => {
            // Restart the lag measurement: the target must also apply everything that the source commits during the
            // wait.
            ctx.admissions.with_state(run, |seen| seen.lag = LagWatch::default());
            return Err(waiting);
        }
    };
    let ProbeGrant { target, .. } = &given.command;
    let limit = given.command.max_lag_at_fence;
    let sites = SitePair::new(&granted.source, target);
    let following = preflight::measure_progress(ctx, group, sites, run).await;
    let following = following.map_err(|error| Waiting {
        reason: WaitReason::PeerUnreadable,
        detail: error.to_string(),
    })?;
    if following.purged > 0 {
        let waiting = Waiting {
            reason: WaitReason::TargetNotReady,
            detail: preflight::purged_gap_message(group, sites, following.purged),
        };
        return Err(NotGranted::Waiting(AdmissionWait::with_measurement(
            waiting,
            "purged binary logs",
        )));
    }
    // If the deadline or a terminating pod leaves no time for another measurement, do not wait for the lag to settle.
    let is_last = |by: Duration| ctx.clock.now().after(by) >= given.command.deadline || is_primary_terminating(group);
    match following.lag {
        Some(behind) if behind.upper_bound <= limit.get() && (behind.is_settled || is_last(behind.upper_bound)) => {
            Ok(recheck_grant(ctx, given, group, granted).await?)
        }
        Some(_) | None => Err(Waiting {
            reason: WaitReason::TargetLagging,
            detail: format!(
                "target \"{target}\" has not caught up with \"{}\" yet; the lag limit is {limit} \
                 (spec.plannedFailover.maxLagAtFence)",
                granted.source
            ),
        }
        .into()),
    }
}

/// Probes the sites again. On slow servers the first responses are stale by now, and a grant must rest on fresh
/// evidence.
async fn recheck_grant<P: Ports>(
    ctx: &StepContext<P>,
    given: &ReceivedCommand<ProbeGrant>,
    group: &Group,
    granted: Granted,
) -> Result<Granted, Waiting> {
    let time = ctx.clock.now();
    let answers = probe::probe_sites(ctx, group, &[]).await;
    match judge::evaluate_admission(group, &given.command.target, &answers) {
        Grant::Granted(now) if now.source_server_uuid == granted.source_server_uuid => Ok(Granted {
            time: Some(time),
            ..granted
        }),
        Grant::Granted(now) => Err(Waiting {
            reason: WaitReason::AuthorityUnsettled,
            detail: format!("the server at \"{}\" was replaced during the checks", now.source),
        }),
        Grant::Waiting(waiting) => Err(waiting),
    }
}

/// Probes the sites, then runs the preflight checks.
async fn check_readiness<P: Ports, K: Sidecars, B: Bus>(
    ctx: &StepContext<P>,
    bus: &B,
    sidecars: &K,
    given: &ReceivedCommand<ProbeGrant>,
    group: &Group,
) -> Result<Granted, NotGranted> {
    let ProbeGrant { target, .. } = &given.command;
    let answers = probe::probe_sites(ctx, group, &[]).await;
    let granted = match judge::evaluate_admission(group, target, &answers) {
        Grant::Granted(granted) => granted,
        Grant::Waiting(waiting) => return Err(waiting.into()),
    };
    if let Some(site) = group.site(target)
        && let Some(detail) = lease::check_lease_readiness(ctx, sidecars, group, site).await
    {
        return Err(Waiting {
            reason: WaitReason::TargetNotReady,
            detail,
        }
        .into());
    }
    if let Some(wait) = check_controllers(&ctx.clock, bus, group).await {
        return Err(NotGranted::Waiting(wait));
    }
    // Before the servers are checked, since that may end sessions on the source for a run that the cache refuses.
    let cache_skip_reason = cache_check::check_for_admission(ctx, bus, given, group, &granted.source).await?;
    let granted = Granted {
        cache_skip_reason,
        ..granted
    };
    let asking = PreflightRequest {
        run: given.about.run_id,
        grace: given.command.fence_grace.get(),
        end_blockers: given.command.end_blockers,
    };
    let sites = SitePair::new(&granted.source, target);
    let findings = preflight::examine_servers(ctx, group, sites, &answers, asking).await;
    let findings = findings.map_err(|error| Waiting {
        reason: WaitReason::PeerUnreadable,
        detail: error.to_string(),
    })?;
    target_locks::kill_for_handover(ctx, given, group, &findings).await;
    match AdmissionWait::for_findings(&findings) {
        Some(wait) => Err(NotGranted::Waiting(wait)),
        None => Ok(judgement::add_findings_to_grant(granted, &findings)),
    }
}

/// Checks the controllers that run the later steps. If one does not respond, the run could not continue and the source
/// would be fenced for nothing. If one's clock is skewed, it would treat every deadline as already passed, or as never
/// reached.
async fn check_controllers<C: Clock, B: Bus>(clock: &C, bus: &B, group: &Group) -> Option<AdmissionWait> {
    let cached = group.run().is_some_and(|run| run.settings.dragonfly.is_some());
    let needed = CONTROLLERS_NEEDED_AFTER_FENCE
        .iter()
        .copied()
        .chain(cached.then_some("dragonfly-promoter"));
    let asked = needed.map(|name| async move {
        let before = clock.now();
        let sign = bus.check_liveness(Actor::Controller(name)).await;
        (name, sign, (before, clock.now()))
    });
    let signs = futures::future::join_all(asked).await;
    let silent: Vec<&str> = signs
        .iter()
        .filter(|(_, sign, _)| *sign == PresenceReply::Absent)
        .map(|(name, ..)| *name)
        .collect();
    if !silent.is_empty() {
        return Some(
            Waiting {
                reason: WaitReason::ExecutorAbsent,
                detail: format!("no response from {}", silent.join(", ")),
            }
            .into(),
        );
    }
    let apart: Vec<String> = signs
        .iter()
        .filter_map(|(name, sign, (before, after))| match sign {
            PresenceReply::Ready(Some(theirs)) => describe_clock_skew(name, *theirs, *before, *after),
            PresenceReply::Ready(None) | PresenceReply::NotReady | PresenceReply::Absent => None,
        })
        .collect();
    let waiting = Waiting {
        reason: WaitReason::PreflightFailed,
        detail: format!("{}; synchronise the clocks", apart.join("; ")),
    };
    (!apart.is_empty()).then(|| AdmissionWait::with_measurement(waiting, "clock skew"))
}

/// Describes the skew of a controller's clock if it exceeds the limit. `theirs` was read between the local times
/// `before` and `after`, so the result is a lower bound.
fn describe_clock_skew(name: &str, theirs: Timestamp, before: Timestamp, after: Timestamp) -> Option<String> {
    let (ahead, behind) = (theirs.since(after), before.since(theirs));
    let describe = |by: Duration, where_to: &str| {
        (by > deadlines::GRANT_MAX_AGE).then(|| {
            format!(
                "the clock of {name} is {}s {where_to} that of topology-manager",
                by.as_secs()
            )
        })
    };
    describe(ahead, "ahead of").or_else(|| describe(behind, "behind"))
}
