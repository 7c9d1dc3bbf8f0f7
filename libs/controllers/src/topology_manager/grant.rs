//! The claim's probes: every site live, again and again, until they pass or the record moves on.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::claim;
use bloodraven_failover::judge::{self, Grant};
use bloodraven_failover::lag::LagWatch;
use bloodraven_failover::{deadlines, fitness, preflight as judgement, waits};
use bloodraven_ports::{Actor, Bus, Clock, Database, GroupStore, PresenceReply, Sidecars};
use bloodraven_types::command::ProbeGrant;
use bloodraven_types::fact::{Fact, Granted, Waiting};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, Timestamp, WaitReason};

use crate::common::lease;
use crate::common::probe;
use crate::common::step_context::{CancelFlag, GivenCommand, Refused, StepContext};
use crate::topology_manager::cache_check::{self, NotGranted};
use crate::topology_manager::preflight::{self, PreflightRequest};

/// The programs that a run needs once its source is fenced.
const NEEDED_AFTER_FENCE: [&str; 4] = ["fencer", "lag-watcher", "promoter", "publisher"];
/// Between two looks while the claim is not granted.
const PAUSE: Duration = Duration::from_millis(250);

/// Probes until the claim can be granted (PF-ADM-11). Each new reason to wait is told once, and the grant ends it.
///
/// # Errors
/// [`Refused`] when the record no longer asks for it.
pub async fn probe_grant<D: Database, S: GroupStore, C: Clock, B: Bus, P: Sidecars>(
    ctx: &StepContext<D, S, C>,
    (bus, sidecars): (&B, &P),
    given: &GivenCommand<ProbeGrant>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let mut group = ctx.store.get(&given.about.group).await.map_err(Refused::Gone)?;
    claim::check_live(&group, &given.about, Some(given.command.deadline), ctx.clock.now())?;
    let recorded = group
        .run()
        .map(|run| (run.admission.wait_reason, run.admission.wait_detail.clone()));
    let mut told = recorded.and_then(|(reason, detail)| {
        Some(Waiting {
            reason: reason?,
            detail: detail?,
        })
    });
    let turn = ctx.admissions.with(given.about.run_id, |seen| Arc::clone(&seen.turn));
    let is_left = || cancel.is_set() && !cancel.process_ends();
    loop {
        let found = {
            let _turn = turn.lock().await;
            if is_left() {
                return Err(Refused::Cancelled);
            }
            look(ctx, (bus, sidecars), (given, &group)).await
        };
        match found {
            Ok(granted) => {
                let now = ctx.store.get(&given.about.group).await.map_err(Refused::Gone)?;
                // The record may have moved on by what this look has found before: what it finds now still holds.
                if is_assessed_alike(&now, &group) {
                    return Ok(Fact::Granted(granted));
                }
                // A site that was added, paused or found unfit in the meantime has not been considered.
                claim::check_live(&now, &given.about, Some(given.command.deadline), ctx.clock.now())?;
                group = now;
                continue;
            }
            // The command that has followed says what is waited for: two that tell of different things would replace each other for ever.
            Err(_) if is_left() => return Err(Refused::Cancelled),
            Err(NotGranted::Refused(refused)) => return Ok(Fact::Refused(refused)),
            Err(NotGranted::Waiting(waiting)) => {
                if told.as_ref().is_none_or(|told| waits::is_news(told, &waiting)) {
                    if let Err(error) = bus.tell(&given.about, Fact::Waiting(waiting.clone())).await {
                        tracing::debug!(%error, "the wait was not told");
                    }
                    told = Some(waiting);
                }
            }
        }
        if cancel.process_ends() {
            // The last fact that this process tells: so the record says why the sites are not looked at any more (PF-ADM-12).
            let waiting = Waiting {
                reason: WaitReason::ManagerRetiring,
                detail: "the topology manager ends; its successor goes on".to_owned(),
            };
            if let Err(error) = bus.tell(&given.about, Fact::Waiting(waiting)).await {
                tracing::debug!(%error, "the end was not told");
            }
        }
        if cancel.is_set() || ctx.clock.now() >= given.command.deadline {
            return Err(Refused::Cancelled);
        }
        ctx.clock.sleep(PAUSE).await;
        // What is in the way may be a site that an administrator has since given another address or role, paused, or taken out.
        if let Ok(now) = ctx.store.get(&given.about.group).await
            && !is_assessed_alike(&now, &group)
        {
            claim::check_live(&now, &given.about, Some(given.command.deadline), ctx.clock.now())?;
            group = now;
        }
    }
}

/// Whether two versions of the group have the same spec and the same recorded problems.
fn is_assessed_alike(one: &Group, other: &Group) -> bool {
    let is_alike = |site: &SiteSpec| fitness::recorded(one, &site.name) == fitness::recorded(other, &site.name);
    one.spec == other.spec && one.spec.sites.iter().all(is_alike)
}

/// One look: whether everything is ready, and then, since that is what the outage lasts for, how the target follows.
async fn look<D: Database, S: GroupStore, C: Clock, P: Sidecars, B: Bus>(
    ctx: &StepContext<D, S, C>,
    clients: (&B, &P),
    (given, group): (&GivenCommand<ProbeGrant>, &Group),
) -> Result<Granted, NotGranted> {
    let run = given.about.run_id;
    let granted = match ready(ctx, clients, (given, group)).await {
        Ok(granted) => granted,
        Err(waiting) => {
            // What the source commits while something is in the way has to be applied as well.
            ctx.admissions.with(run, |seen| seen.lag = LagWatch::default());
            return Err(waiting);
        }
    };
    let ProbeGrant { target, .. } = &given.command;
    let limit = given.command.max_lag_at_fence;
    let following = preflight::following(ctx, group, (&granted.source, target), run).await;
    let following = following.map_err(|detail| Waiting {
        reason: WaitReason::PeerUnreadable,
        detail,
    })?;
    if following.purged > 0 {
        return Err(Waiting {
            reason: WaitReason::TargetNotReady,
            detail: preflight::never_complete(group, (&granted.source, target), following.purged),
        }
        .into());
    }
    // A target that takes longer than is left to show that it comes no nearer has had its time.
    let is_last = |by: Duration| ctx.clock.now().after(by) >= given.command.deadline;
    match following.behind {
        Some(behind) if behind.by <= limit.get() && (behind.is_settled || is_last(behind.by)) => {
            Ok(still_granted(ctx, (given, group), granted).await?)
        }
        Some(_) | None => Err(Waiting {
            reason: WaitReason::TargetLagging,
            detail: format!(
                "target \"{target}\" has still to apply what \"{}\" had executed when it was asked; it may be {limit} behind \
                 (maxLagAtFence)",
                granted.source
            ),
        }.into()),
    }
}

/// Asks the sites once more: on slow servers their first answers are old by now, and a grant is evidence of its moment.
async fn still_granted<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    (given, group): (&GivenCommand<ProbeGrant>, &Group),
    granted: Granted,
) -> Result<Granted, Waiting> {
    let time = ctx.clock.now();
    let answers = probe::sites(ctx, group, &[]).await;
    match judge::grant(group, &given.command.target, &answers) {
        Grant::Granted(now) if now.source_server_uuid == granted.source_server_uuid => Ok(Granted {
            time: Some(time),
            ..granted
        }),
        Grant::Granted(now) => Err(Waiting {
            reason: WaitReason::AuthorityUnsettled,
            detail: format!("another server has taken the place of the one at \"{}\"", now.source),
        }),
        Grant::Waiting(waiting) => Err(waiting),
    }
}

/// The sites' answers, then everything that the pre-checks name.
async fn ready<D: Database, S: GroupStore, C: Clock, P: Sidecars, B: Bus>(
    ctx: &StepContext<D, S, C>,
    (bus, sidecars): (&B, &P),
    (given, group): (&GivenCommand<ProbeGrant>, &Group),
) -> Result<Granted, NotGranted> {
    let ProbeGrant { target, .. } = &given.command;
    let answers = probe::sites(ctx, group, &[]).await;
    let granted = match judge::grant(group, target, &answers) {
        Grant::Granted(granted) => granted,
        Grant::Waiting(waiting) => return Err(waiting.into()),
    };
    if let Some(site) = group.site(target)
        && let Some(detail) = lease::not_ready(ctx, sidecars, group, site).await
    {
        return Err(Waiting {
            reason: WaitReason::TargetNotReady,
            detail,
        }
        .into());
    }
    if let Some(waiting) = unfit_program(&ctx.clock, bus, group).await {
        return Err(waiting.into());
    }
    // Before the servers are checked, since that may end sessions on the source for a run that the cache refuses.
    let cache_skip_reason = cache_check::admit((ctx, bus), (given, group), &granted.source).await?;
    let granted = Granted {
        cache_skip_reason,
        ..granted
    };
    let asking = PreflightRequest {
        run: given.about.run_id,
        grace: given.command.fence_grace.get(),
        end_blockers: given.command.end_blockers,
    };
    let findings = preflight::servers(ctx, group, (&granted.source, target), &answers, asking).await;
    let findings = findings.map_err(|detail| Waiting {
        reason: WaitReason::PeerUnreadable,
        detail,
    })?;
    judgement::waiting(&findings).map_or_else(
        || Ok(judgement::qualified(granted, &findings)),
        |waiting| Err(waiting.into()),
    )
}

/// A program that carries out the run's later steps and gives no sign of life: without it the run could not go on, and the source would be
/// fenced for nothing. Or one whose clock is off: it would take each deadline for one that has passed, or for one that never does.
async fn unfit_program<C: Clock, B: Bus>(clock: &C, bus: &B, group: &Group) -> Option<Waiting> {
    let cached = group.run().is_some_and(|run| run.settings.dragonfly.is_some());
    let needed = NEEDED_AFTER_FENCE
        .iter()
        .copied()
        .chain(cached.then_some("dragonfly-promoter"));
    let asked = needed.map(|name| async move {
        let before = clock.now();
        let sign = bus.sign_of_life(Actor::Binary(name)).await;
        (name, sign, (before, clock.now()))
    });
    let signs = futures::future::join_all(asked).await;
    let silent: Vec<&str> = signs
        .iter()
        .filter(|(_, sign, _)| *sign == PresenceReply::Absent)
        .map(|(name, ..)| *name)
        .collect();
    if !silent.is_empty() {
        return Some(Waiting {
            reason: WaitReason::ExecutorAbsent,
            detail: format!("no sign of life of {}", silent.join(", ")),
        });
    }
    let apart: Vec<String> = signs
        .iter()
        .filter_map(|(name, sign, asked)| match sign {
            PresenceReply::Ready(Some(theirs)) => apart(name, *theirs, *asked),
            PresenceReply::Ready(None) | PresenceReply::NotReady | PresenceReply::Absent => None,
        })
        .collect();
    (!apart.is_empty()).then(|| Waiting {
        reason: WaitReason::PreflightFailed,
        detail: format!("{}; synchronise them", apart.join("; ")),
    })
}

/// How far a clock that was read between two moments of ours is off at least, when that is too far.
fn apart(name: &str, theirs: Timestamp, (before, after): (Timestamp, Timestamp)) -> Option<String> {
    let (ahead, behind) = (theirs.since(after), before.since(theirs));
    let told = |by: Duration, where_to: &str| {
        (by > deadlines::EVIDENCE).then(|| {
            format!(
                "the clock of {name} is {}s {where_to} that of topology-manager",
                by.as_secs()
            )
        })
    };
    told(ahead, "ahead of").or_else(|| told(behind, "behind"))
}
