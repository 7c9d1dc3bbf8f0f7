//! Dry runs: evaluates every precondition of a planned failover on the live servers, without taking the claim or
//! changing anything (X-DRY-01).

use std::time::Duration;

use bloodraven_failover::checks::judge::{self, Grant};
use bloodraven_failover::checks::preflight as judgement;
use bloodraven_failover::planned;
use bloodraven_group::probe_results::ProbeResults;
use bloodraven_group::run::sites::SitePair;
use bloodraven_group::{primary, standby};
use bloodraven_ports::{Bus, Clock, Ports, Sidecars};
use bloodraven_types::annotation::{DryRunRequest, PlannedFailoverRequest};
use bloodraven_types::enums::Check;
use bloodraven_types::preflight::{DryRun, Finding, Rights};
use bloodraven_types::text::counted;
use bloodraven_types::{Group, RunId, SiteName, WaitReason};

use crate::common::admissions::Admissions;
use crate::common::step_context::StepContext;
use crate::common::{lease, probe};
use crate::topology_manager::commands::cache_check;
use crate::topology_manager::commands::preflight::{self, PreflightRequest, ReplicationProgress};

/// Evaluates every precondition and returns all findings. `rights` asks the controllers for their permissions.
pub async fn dry_run<P: Ports, K: Sidecars, B: Bus>(
    ctx: &StepContext<P>,
    bus: &B,
    sidecars: &K,
    group: &Group,
    asked: &DryRunRequest,
    rights: impl Future<Output = Rights>,
) -> DryRun {
    // The wait history of real runs must not affect a dry run.
    let ctx = &StepContext {
        admissions: Admissions::default(),
        ..ctx.clone()
    };
    let request = &asked.request;
    let target = &request.target;
    if standby::is_standby(group) {
        return DryRun {
            request: asked.to_string(),
            target_site: target.clone(),
            source_site: primary::head(group).cloned(),
            time: ctx.clock.now().whole_seconds(),
            target_lag_milliseconds: None,
            missing_transactions: None,
            security_warnings: Vec::new(),
            findings: planned::preview(group, request, ctx.clock.now()).into_iter().collect(),
        };
    }
    let answers = probe::probe_sites(ctx, group, &[]).await;
    // As for a real request, a fence left by an earlier run counts as resolved once a live probe of its server shows
    // that.
    let seen = planned::source_left_fenced(group)
        .map(|source| planned::with_probed_state(group.clone(), &source, probe::site_state(answers.get(&source))));
    let mut findings: Vec<Finding> = planned::preview(seen.as_ref().unwrap_or(group), request, ctx.clock.now())
        .into_iter()
        .collect();
    let source = only_writable_site(group, &answers).filter(|source| source != target);
    let servers = check_servers(ctx, bus, sidecars, group, request, &answers, source.as_ref());
    let (rights, (found, following)) = futures::join!(rights, servers);
    findings.extend(judgement::permission_findings(&rights));
    findings.extend(found);
    judgement::sort_blocking_first(&mut findings);
    DryRun {
        request: asked.to_string(),
        target_site: target.clone(),
        source_site: source,
        time: ctx.clock.now().whole_seconds(),
        target_lag_milliseconds: following
            .lag
            .map(|behind| u64::try_from(behind.upper_bound.as_millis()).unwrap_or(u64::MAX)),
        missing_transactions: following.missing,
        security_warnings: Vec::new(),
        findings,
    }
}

async fn check_servers<P: Ports>(
    ctx: &StepContext<P>,
    bus: &impl Bus,
    sidecars: &impl Sidecars,
    group: &Group,
    request: &PlannedFailoverRequest,
    answers: &ProbeResults,
    source: Option<&SiteName>,
) -> (Vec<Finding>, ReplicationProgress) {
    let (target, mut findings) = (&request.target, Vec::new());
    if let Grant::Waiting(waiting) = judge::evaluate_admission(group, target, answers) {
        let detail = format!("{}: {}", waiting.reason, waiting.detail);
        findings.push(Finding::blocks(Check::Claim, detail));
    }
    // A target that could not hold the write lease keeps a real request waiting too.
    if let Some(site) = group.site(target)
        && answers.get(target).is_some_and(Result::is_ok)
        && let Some(detail) = lease::check_lease_readiness(ctx, sidecars, group, site).await
    {
        let detail = format!("{}: {detail}", WaitReason::TargetNotReady);
        findings.push(Finding::blocks(Check::Claim, detail).at(target));
    }
    let Some(source) = source.filter(|_| group.site(target).is_some()) else {
        return (findings, ReplicationProgress::default());
    };
    let sites = SitePair::new(source, target);
    match preflight::examine_servers(ctx, group, sites, answers, preflight_request(group, request)).await {
        Ok(found) => findings.extend(found),
        Err(error) => findings.push(Finding::blocks(Check::NotVisible, error.to_string())),
    }
    let following = measure_lag(ctx, group, sites, group.spec.planned_failover.max_lag_at_fence.get()).await;
    findings.extend(check_lag_limit(group, sites, &following));
    findings.extend(cache_check::dry_run_finding(bus, group, source, target).await);
    (findings, following)
}

/// The preflight request that a real run would use for its first check.
fn preflight_request(group: &Group, request: &PlannedFailoverRequest) -> PreflightRequest {
    PreflightRequest {
        run: RunId::UNKNOWN,
        grace: group.spec.planned_failover.fence_grace.get(),
        end_blockers: request.end_blockers,
    }
}

/// Polls until the target has applied everything that the source had executed at the start, for at most `limit`.
async fn measure_lag<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    sites: SitePair<'_>,
    limit: Duration,
) -> ReplicationProgress {
    let began = ctx.clock.monotonic();
    let look = || preflight::measure_progress(ctx, group, sites, RunId::UNKNOWN);
    let first = look().await.unwrap_or_default();
    let mut last = first;
    while last.lag.is_none() && last.purged == 0 && last.missing.is_some() && ctx.clock.monotonic() < began + limit {
        last = look().await.unwrap_or_default();
    }
    ReplicationProgress {
        missing: first.missing.filter(|_| last.missing.is_some()),
        ..last
    }
}

/// The finding for a target that is too far behind for the source to be fenced.
fn check_lag_limit(group: &Group, sites: SitePair<'_>, following: &ReplicationProgress) -> Option<Finding> {
    let SitePair { source, target } = sites;
    let limit = group.spec.planned_failover.max_lag_at_fence;
    if following.purged > 0 {
        let detail = preflight::purged_gap_message(group, sites, following.purged);
        return Some(Finding::blocks(Check::FollowersNeedReclone, detail).at(target));
    }
    if following.lag.is_some_and(|behind| behind.upper_bound <= limit.get()) {
        return None;
    }
    let missing = following.missing.map_or_else(String::new, |count| {
        format!("; the target lacks {count}", count = counted(count, "transaction"))
    });
    let detail = format!("replication lag behind \"{source}\" exceeds maxLagAtFence ({limit}){missing}");
    Some(Finding::blocks(Check::TargetLagging, detail).at(target))
}

fn only_writable_site(group: &Group, answers: &ProbeResults) -> Option<SiteName> {
    let writable = |site: &SiteName| {
        answers
            .get(site)
            .is_some_and(|answer| answer.as_ref().is_ok_and(|server| server.is_writable()))
    };
    let mut sites = group
        .spec
        .sites
        .iter()
        .map(|site| &site.name)
        .filter(|site| writable(site));
    let first = sites.next()?;
    sites.next().is_none().then(|| first.clone())
}
