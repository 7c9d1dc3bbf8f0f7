//! Gathering what the pre-checks judge: each server that changes its role is examined, the target's lag is measured, and the
//! replication account tries to log in. Nothing here changes anything.

use std::time::Duration;

use bloodraven_failover::fitness;
use bloodraven_failover::gtids::received;
use bloodraven_failover::judge::Answers;
use bloodraven_failover::lag::Behind;
use bloodraven_failover::preflight::{self, Evidence};
use bloodraven_failover::topology::lost_to;
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock, Database, DatabaseSession, GroupStore, ServerAddress, ServerExamination};
use bloodraven_types::preflight::Finding;
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::words::Check;
use bloodraven_types::{Group, RunId, SiteName};

use crate::common::step_context::StepContext;
use crate::common::{inspection, lease};

/// How long a target that is not quite there is waited for at one look: a healthy one is there within milliseconds.
const CATCH_UP: Duration = Duration::from_millis(250);

/// How long a site may take to report its settings, in several statements. Writes continue meanwhile.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(20);

/// One look at how the target follows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Following {
    /// How far it was behind, when it holds what it had to apply.
    pub behind: Option<Behind>,
    /// How many transactions of the source it lacked at first; absent when its set could not be read.
    pub missing: Option<u64>,
    /// How many of them it can never have: the source has purged them from its binary logs, and the target has not received them.
    pub purged: u64,
}

/// The run for which the servers are looked at, and what that waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreflightRequest {
    /// The run: what it has waited for before counts.
    pub run: RunId,
    /// What is shorter than this is nothing to wait for.
    pub grace: Duration,
    /// Whether the run leaves it to the fence to end what is in its way.
    pub end_blockers: bool,
}

/// Looks whether the target, the second of `sites`, holds what the source had executed when it was asked (X-LAG-01).
///
/// # Errors
/// Says why the source could not be asked.
pub async fn following<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    (source, target): (&SiteName, &SiteName),
    run: RunId,
) -> Result<Following, String> {
    let asked = ctx.clock.monotonic();
    let executed = executed(ctx, group, source).await?;
    let goal = ctx.admissions.with(run, |seen| seen.lag.goal(asked, executed.clone()));
    let Ok((missing, holds)) = applied(ctx, group, target, (&executed, &goal)).await else {
        // The next look at the target says what is wrong with it.
        return Ok(Following::default());
    };
    let now = ctx.clock.monotonic();
    let reached = || ctx.admissions.with(run, |seen| seen.lag.reached(now, missing == 0));
    let purged = if holds {
        0
    } else {
        never_sent(ctx, group, (source, target)).await?
    };
    Ok(Following {
        behind: holds.then(reached).flatten(),
        missing: Some(missing),
        purged,
    })
}

/// How many transactions the target has not received and the source can send to no replica any more. The source is asked first, so that
/// nothing counts which the target gets meanwhile.
async fn never_sent<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    (source, target): (&SiteName, &SiteName),
) -> Result<u64, String> {
    let mut session = open(ctx, group, source).await?;
    let purged = session.purged().await.map_err(|error| error.to_string())?;
    ctx.sessions.put(session);
    let mut session = open(ctx, group, target).await?;
    let seen = session.observe().await.map_err(|error| error.to_string())?;
    ctx.sessions.put(session);
    let set = |text: &str| text.parse::<GtidSet>().map_err(|error| error.to_string());
    let has = set(&seen.gtid_executed)?.union(&set(&received(&seen))?);
    let lost = lost_to(&has, &set(&purged)?);
    Ok(lost.map_or(0, |lost| u64::try_from(lost.count()).unwrap_or(u64::MAX)))
}

/// What is told of a target that can never have all that the source has: no waiting helps it.
pub fn never_complete(group: &Group, (source, target): (&SiteName, &SiteName), purged: u64) -> String {
    format!(
        "\"{target}\" lacks {purged} transactions that \"{source}\" has purged from its binary logs (gtid_purged), and can never get them by \
         replication; replace its data: kubectl bloodraven reclone {} {target} --cold",
        group.key.name
    )
}

async fn executed<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteName,
) -> Result<GtidSet, String> {
    let mut session = open(ctx, group, site).await?;
    let (_, executed) = session.executed().await.map_err(|error| error.to_string())?;
    ctx.sessions.put(session);
    let parsed = executed.parse();
    parsed.map_err(|error| format!("the set of site \"{site}\" cannot be read: {error}"))
}

/// How many transactions the site lacks of the first set, and whether it holds the second one within a moment.
async fn applied<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteName,
    (all, goal): (&GtidSet, &GtidSet),
) -> Result<(u64, bool), String> {
    let mut session = open(ctx, group, site).await?;
    let (_, executed) = session.executed().await.map_err(|error| error.to_string())?;
    let executed: GtidSet = executed.parse().map_err(|error| format!("{error}"))?;
    let missing = u64::try_from(all.subtract(&executed).count()).unwrap_or(u64::MAX);
    let holds = executed.contains(goal)
        || session
            .wait_for_executed(&goal.to_string(), CATCH_UP)
            .await
            .map_err(|error| error.to_string())?;
    ctx.sessions.put(session);
    Ok((missing, holds))
}

async fn open<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteName,
) -> Result<D::Session, String> {
    let spec = group
        .site(site)
        .ok_or_else(|| format!("site \"{site}\" is not in spec.sites"))?;
    let opened = ctx.sessions.checked(&ServerAddress::administrative(spec)).await;
    opened.map_err(|error| error.to_string())
}

/// Examines the source and the target, and lets the replication account log in to the target (X-PRE-01).
///
/// # Errors
/// Says which server did not answer.
pub async fn servers<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    (source, target): (&SiteName, &SiteName),
    answers: &Answers,
    asking: PreflightRequest,
) -> Result<Vec<Finding>, String> {
    let responding = group
        .spec
        .sites
        .iter()
        .filter(|site| answers.get(&site.name).is_some_and(Result::is_ok));
    let (settings, slow_api, on_source, on_target, login, unguarded) = futures::join!(
        inspection::settings_of(ctx, group, responding, SETTINGS_TIMEOUT),
        lease::slow_api_server(&ctx.store, &ctx.clock, group),
        examine(ctx, group, source),
        examine(ctx, group, target),
        replication_login(ctx, group, target),
        unguarded(ctx, group, source)
    );
    let ((mut on_source, _), (mut on_target, tls)) = (on_source?, on_target?);
    let (run, grace, now) = (asking.run, asking.grace, ctx.clock.monotonic());
    ctx.admissions.with(run, |seen| {
        seen.source_wait.judge(now, grace, &mut on_source);
        seen.target_wait.judge_target(now, &mut on_target);
    });
    let mut findings = preflight::findings(
        group,
        Evidence {
            source,
            target,
            answers,
            on_source: &on_source,
            on_target: &on_target,
            login: &login,
            end_blockers: asking.end_blockers,
        },
    );
    findings.extend(unguarded);
    findings.extend(slow_api.map(|detail| Finding::blocks(Check::Claim, detail)));
    findings.extend(fitness::planned::findings(group, source, target, &settings));
    findings.extend(fitness::planned::errant_target(group, source, target, answers));
    let configured = ctx.sessions.configured_tls();
    findings.extend(preflight::replication_tls((source, target), tls.as_ref(), &configured));
    preflight::sort(&mut findings);
    Ok(findings)
}

/// A source whose guard does not watch is named and no obstacle: the run takes the role away from it (X-LEASE-03). The target's guard is
/// asked for with its sidecar.
async fn unguarded<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    source: &SiteName,
) -> Option<Finding> {
    let problem = lease::unguarded(ctx, group, group.site(source)?).await?;
    Some(Finding::warns(Check::Claim, problem).at(source))
}

/// What the server holds, and how its connection to its source is protected.
async fn examine<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteName,
) -> Result<(ServerExamination, Option<ChannelTls>), String> {
    let mut session = open(ctx, group, site).await?;
    let examined = session.examine().await.map_err(|error| error.to_string())?;
    let tls = session.channel_tls().await.map_err(|error| error.to_string())?;
    ctx.sessions.put(session);
    Ok((examined, tls))
}

async fn replication_login<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    target: &SiteName,
) -> Result<(), String> {
    let Some(site) = group.site(target) else {
        return Err(format!("site \"{target}\" is not in spec.sites"));
    };
    let tried = ctx.sessions.try_replication_login(&ServerAddress::client(site)).await;
    tried.map_err(|error| error.to_string())
}
