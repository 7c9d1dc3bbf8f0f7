//! Gathers the evidence for the preflight checks: examines the source and the target, measures the target's lag, and
//! tests the replication account. Nothing here changes any state.

use std::time::Duration;

use bloodraven_failover::checks::lag::LagMeasurement;
use bloodraven_failover::checks::preflight::{self, Evidence};
use bloodraven_failover::checks::site_problems;
use bloodraven_group::gtids::retrieved_gtid_set;
use bloodraven_group::probe_results::ProbeResults;
use bloodraven_group::run::sites::SitePair;
use bloodraven_group::{durability, fitness};
use bloodraven_gtid::{GtidSet, ParseGtidError};
use bloodraven_health::fitness::describe_missing_tables;
use bloodraven_health::topology::missing_purged_transactions;
use bloodraven_ports::proxy::RegisteredProxy;
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession, Ports, ServerAddress, ServerExamination};
use bloodraven_types::enums::Check;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::preflight::Finding;
use bloodraven_types::text::counted;
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::{Group, RunId, SiteName, plugin};

use crate::common::step_context::StepContext;
use crate::common::{inspection, lease, proxies};
use crate::topology_manager::observe::table_comparison::TableComparison;

/// How long one check waits for the target to catch up. A healthy target needs only milliseconds.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a site may take to report its settings, in several statements. Writes continue meanwhile.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(20);

/// `ER_NEW_ABORTING_CONNECTION`: the server accepted the password, and then `init_connect` failed.
pub(crate) const INIT_CONNECT_FAILED: u16 = 1184;

/// One measurement of the target's replication progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationProgress {
    /// The target's lag, once it has applied the transactions it was measured against.
    pub lag: Option<LagMeasurement>,
    /// How many of the source's transactions the target lacked at first. `None` if its GTID set could not be read.
    pub missing: Option<u64>,
    /// How many of those the target can never get: the source has purged them from its binary logs, and the target has
    /// not received them.
    pub purged: u64,
}

/// The run for which the servers are checked, and its options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreflightRequest {
    /// The run. Its earlier waits are taken into account.
    pub run: RunId,
    /// Blockers that last less than this are not waited for.
    pub grace: Duration,
    /// Whether the run lets the fence kill the sessions that block it.
    pub end_blockers: bool,
}

/// Why the evidence for a check could not be gathered.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    /// The site was removed from the group.
    #[error("site \"{0}\" is not in spec.sites")]
    UnknownSite(SiteName),
    /// A server could not be queried.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// A GTID set is malformed.
    #[error(transparent)]
    InvalidGtidSet(#[from] ParseGtidError),
}

/// Checks whether the target has applied everything that the source had executed when it was queried (X-LAG-01).
///
/// # Errors
/// Returns the reason that the source could not be queried.
pub async fn measure_progress<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    sites: SitePair<'_>,
    run: RunId,
) -> Result<ReplicationProgress, PreflightError> {
    let SitePair { source, target } = sites;
    let asked = ctx.clock.monotonic();
    let executed = read_gtid_executed(ctx, group, source).await?;
    let goal = ctx
        .admissions
        .with_state(run, |seen| seen.lag.next_goal(asked, executed.clone()));
    let Ok((missing, holds)) = wait_for_goal(ctx, group, target, &executed, &goal).await else {
        // The next probe of the target reports its problem.
        return Ok(ReplicationProgress::default());
    };
    let now = ctx.clock.monotonic();
    let reached = || {
        ctx.admissions
            .with_state(run, |seen| seen.lag.record_goal_reached(now, missing == 0))
    };
    let purged = if holds {
        0
    } else {
        count_purged_missing(ctx, group, sites).await?
    };
    Ok(ReplicationProgress {
        lag: holds.then(reached).flatten(),
        missing: Some(missing),
        purged,
    })
}

/// Counts the transactions that the target has not received and the source has purged. The source is read first, so
/// that transactions which the target receives in between are not counted.
async fn count_purged_missing<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    sites: SitePair<'_>,
) -> Result<u64, PreflightError> {
    let SitePair { source, target } = sites;
    let mut session = open_session(ctx, group, source).await?;
    let purged = session.read_gtid_purged().await?;
    ctx.sessions.put(session);
    let mut session = open_session(ctx, group, target).await?;
    let seen = session.observe().await?;
    ctx.sessions.put(session);
    let set = |text: &str| text.parse::<GtidSet>();
    let has = set(&seen.gtid_executed)?.union(&set(&retrieved_gtid_set(&seen))?);
    let lost = missing_purged_transactions(&has, &purged);
    Ok(lost.map_or(0, |lost| u64::try_from(lost.count()).unwrap_or(u64::MAX)))
}

/// The message for a target that can never catch up with the source, however long the run waits.
pub fn purged_gap_message(group: &Group, sites: SitePair<'_>, purged: u64) -> String {
    let SitePair { source, target } = sites;
    format!(
        "\"{target}\" lacks {purged} that \"{source}\" has purged from its binary logs (gtid_purged), and can never get them by \
         replication; replace its data: {}",
        plugin!(group.key, "reclone", target, "--cold"),
        purged = counted(purged, "transaction")
    )
}

async fn read_gtid_executed<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteName,
) -> Result<GtidSet, PreflightError> {
    let mut session = open_session(ctx, group, site).await?;
    let (_, executed) = session.read_gtid_executed().await?;
    ctx.sessions.put(session);
    Ok(executed)
}

/// Returns how many transactions of `all` the site lacks, and whether it applies `goal` within [`CATCH_UP_TIMEOUT`].
async fn wait_for_goal<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteName,
    all: &GtidSet,
    goal: &GtidSet,
) -> Result<(u64, bool), PreflightError> {
    let mut session = open_session(ctx, group, site).await?;
    let (_, executed) = session.read_gtid_executed().await?;
    let missing = u64::try_from(all.subtract(&executed).count()).unwrap_or(u64::MAX);
    let holds = executed.contains(goal) || session.wait_for_executed(&goal.to_string(), CATCH_UP_TIMEOUT).await?;
    ctx.sessions.put(session);
    Ok((missing, holds))
}

async fn open_session<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteName,
) -> Result<P::Session, PreflightError> {
    let spec = group
        .site(site)
        .ok_or_else(|| PreflightError::UnknownSite(site.clone()))?;
    let opened = ctx
        .sessions
        .take_verified(&ServerAddress::administrative(group, spec))
        .await;
    Ok(opened?)
}

/// Examines the source and the target, and tests the replication account on the target (X-PRE-01).
///
/// # Errors
/// Returns the error of the server that did not respond.
pub async fn examine_servers<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    sites: SitePair<'_>,
    answers: &ProbeResults,
    asking: PreflightRequest,
) -> Result<Vec<Finding>, PreflightError> {
    let SitePair { source, target } = sites;
    let responding = group
        .spec
        .sites
        .iter()
        .filter(|site| answers.get(&site.name).is_some_and(Result::is_ok));
    let (settings, slow_api, on_source, on_target, login, unguarded, role_locks, tables) = futures::join!(
        inspection::read_sites_settings(ctx, group, responding, SETTINGS_TIMEOUT),
        lease::check_api_server_latency(&ctx.store, &ctx.clock, group),
        examine(ctx, group, source),
        examine(ctx, group, target),
        check_replication_login(ctx, group, target),
        check_source_guard(ctx, group, source),
        check_role_locks(ctx, group, sites, answers),
        check_tables(ctx, group, target)
    );
    let ((mut on_source, _, reports), (mut on_target, tls, _)) = (on_source?, on_target?);
    let login = match login {
        Err(PreflightError::Database(DatabaseError::Refused {
            code: INIT_CONNECT_FAILED,
            ..
        })) if site_problems::is_source_login_equivalent(group, source, target, &settings) => {
            check_replication_login(ctx, group, source).await
        }
        other => other,
    };
    let (run, grace, now) = (asking.run, asking.grace, ctx.clock.monotonic());
    ctx.admissions.with_state(run, |seen| {
        seen.source_wait.filter_source_blockers(now, grace, &mut on_source);
        seen.target_wait.filter_target_blockers(now, &mut on_target);
    });
    let mut findings = preflight::collect_findings(
        group,
        Evidence {
            source,
            target,
            answers,
            on_source: &on_source,
            on_target: &on_target,
            login_error: login.as_ref().err().map(|error| error as _),
            end_blockers: asking.end_blockers,
        },
    );
    findings.extend(unguarded);
    findings.extend(role_locks);
    findings.extend(tables);
    findings.extend(proxies::pinned_session_findings(
        source,
        &reports,
        grace,
        asking.end_blockers,
    ));
    findings.extend(slow_api.map(|detail| Finding::blocks(Check::Claim, detail)));
    findings.extend(site_problems::collect_findings(group, source, target, &settings));
    findings.extend(site_problems::check_errant_transactions(group, source, target, answers));
    let configured = ctx.sessions.configured_tls(group, target).await.unwrap_or_default();
    findings.extend(preflight::check_replication_tls(sites, tls.as_ref(), &configured));
    preflight::sort_blocking_first(&mut findings);
    Ok(findings)
}

/// Warns if the source's guard is not running. This does not block the run, which demotes the source anyway
/// (X-LEASE-03). The target's guard is checked together with its sidecar.
async fn check_source_guard<P: Ports>(ctx: &StepContext<P>, group: &Group, source: &SiteName) -> Option<Finding> {
    let problem = lease::describe_guard_problem(ctx, group, group.site(source)?).await?;
    Some(Finding::warns(Check::Claim, problem).at(source))
}

/// Compares the tables of a target that has only just caught up for the first time, so that the status has no result yet.
async fn check_tables<P: Ports>(ctx: &StepContext<P>, group: &Group, target: &SiteName) -> Option<Finding> {
    let site = group
        .site(target)
        .filter(|_| fitness::is_fit(group, target, SiteJob::Target))?;
    let compared = TableComparison::default().advance(ctx, group, site).await.ok()??;
    let missing = compared.missing.filter(|missing| !missing.is_empty())?;
    Some(Finding::blocks(Check::FollowersNeedReclone, describe_missing_tables(&missing)).at(target))
}

/// Finds role locks that the run could not take over. Writes do not resume without those of the source, the target and
/// the acknowledgers. A site that does not respond is reported by the probes.
async fn check_role_locks<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    sites: SitePair<'_>,
    answers: &ProbeResults,
) -> Vec<Finding> {
    let checks = group.spec.sites.iter().map(|site| async move {
        let is_needed = [sites.source, sites.target].contains(&&site.name) || durability::is_acker(&group.spec, site);
        answers.get(&site.name).filter(|answer| is_needed && answer.is_ok())?;
        let mut session = open_session(ctx, group, &site.name).await.ok()?;
        let holder = session.protected_role_lock_holder().await.ok()?;
        ctx.sessions.put(session);
        let holder = holder?;
        let detail = format!(
            "holds the role lock (bloodraven.authority), which the failover needs; run KILL {} there",
            holder.id
        );
        let finding = Finding::blocks(Check::Claim, detail).at(&site.name);
        Some(finding.of_session(holder.id, &holder.user, holder.seconds))
    });
    futures::future::join_all(checks).await.into_iter().flatten().collect()
}

/// Examines the server, and reads the TLS settings of its replication channel and the reports of its proxies.
async fn examine<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteName,
) -> Result<(ServerExamination, Option<ChannelTls>, Vec<RegisteredProxy>), PreflightError> {
    let mut session = open_session(ctx, group, site).await?;
    let examined = session.examine().await?;
    let tls = session.channel_tls().await?;
    let reports = if session.has_proxies().await? {
        session.proxy_reports().await?
    } else {
        Vec::new()
    };
    ctx.sessions.put(session);
    Ok((examined, tls, reports))
}

async fn check_replication_login<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    target: &SiteName,
) -> Result<(), PreflightError> {
    let Some(site) = group.site(target) else {
        return Err(PreflightError::UnknownSite(target.clone()));
    };
    let tried = ctx
        .sessions
        .try_replication_login(&ServerAddress::client(group, site))
        .await;
    Ok(tried?)
}
