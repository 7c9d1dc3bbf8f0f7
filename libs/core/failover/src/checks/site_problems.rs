//! Turns the assessment into findings for one planned failover. Admission, the dry run and `doctor` show the same
//! findings.

use bloodraven_group::durability;
use bloodraven_group::fitness::{annotations, blocking_problem, is_under_maintenance, merge_problems};
use bloodraven_group::primary::is_primary_terminating;
use bloodraven_group::probe_results::{ProbeResults, observation_of};
use bloodraven_gtid::GtidSet;
use bloodraven_health::fitness::rules::Settings;
use bloodraven_health::fitness::rules::channels::options_statement;
use bloodraven_health::fitness::settings::assess;
use bloodraven_health::fitness::unlogged;
use bloodraven_types::enums::Check;
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::preflight::Finding;
use bloodraven_types::requirements::Version;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, ProblemCode, SiteName, plugin};

/// The findings for a failover from `source` to `target`, given the settings that were read just now.
pub fn collect_findings(group: &Group, source: &SiteName, target: &SiteName, settings: &Settings) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut acknowledgers = 0;
    for site in group.spec.sites.iter().filter(|site| site.role.must_answer()) {
        let live = settings.get(&site.name).map(|own| {
            let mut live = assess(group, site, settings, Some(source));
            live.extend(unlogged::find_problem(group, &site.name, own));
            live
        });
        let problems = merge_problems(group, &site.name, live.as_deref());
        // Refusing to move a terminating primary protects no replica, because an emergency failover would follow.
        let needs_replicas = !is_primary_terminating(group);
        let jobs: &[SiteJob] = if site.name == *source && needs_replicas {
            &[SiteJob::Source, SiteJob::Replica]
        } else if site.name == *source {
            &[SiteJob::Source]
        } else if site.name == *target {
            &[SiteJob::Target, SiteJob::Replica]
        } else if is_under_maintenance(&problems) {
            continue;
        } else if needs_replicas {
            &[SiteJob::Replica]
        } else {
            &[]
        };
        let is_fit = |job| blocking_problem(&problems, job).is_none();
        acknowledgers += u32::from(site.name != *target && is_fit(SiteJob::Replica) && is_fit(SiteJob::Acknowledger));
        let is_required = site.name == *source || site.name == *target;
        if is_required && live.is_none() {
            let detail = "its replication settings cannot be read; check that commits do not hang there, and that the controllers' account \
                          has SELECT on performance_schema";
            found.push(Finding::blocks(Check::PrivilegeMissing, detail).at(&site.name));
        }
        found.extend(
            problems
                .iter()
                .filter_map(|problem| finding(group, site, problem, jobs, is_required)),
        );
    }
    let is_blocked = crate::checks::preflight::wait_for_findings(&found).is_some();
    let floor = durability::floor(group);
    if acknowledgers < floor && !is_blocked {
        let detail = format!(
            "only {acknowledgers} of the sites could acknowledge the commits of \"{target}\", and the floor of spec.semiSync is {floor}; resume \
             or repair a site"
        );
        found.push(Finding::blocks(Check::SemiSyncAckMissing, detail));
    }
    found.extend(check_lost_channel_options(source, target, settings));
    found.extend(older_replicas(group, source, target, settings));
    found
}

/// Whether a replication login on the source shows that `init_connect` will succeed on the target once that is
/// writable. Under `SemiSync` it does not: the first replica's login would write, and wait for its own acknowledgement.
pub fn is_source_login_equivalent(group: &Group, source: &SiteName, target: &SiteName, settings: &Settings) -> bool {
    let script = |site| settings.get(site)?.variables.get("init_connect");
    group.spec.wait_count().is_none() && script(target).is_some() && script(source) == script(target)
}

/// The existing check that is closest to a problem. `Check` cannot grow while the previous release has to read it.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "most codes have no closer check, and unknown ones cannot"
)]
fn check_for_problem(problem: &SiteProblem) -> Check {
    match problem.code {
        ProblemCode::BinlogFilter | ProblemCode::BinlogUnusable | ProblemCode::UnloggedWrites => {
            Check::BinaryLogUnusable
        }
        ProblemCode::UnusableCredentials => Check::ReplicationLoginFails,
        ProblemCode::DataMayDiffer
        | ProblemCode::TablesMissing
        | ProblemCode::DiscardedTransactions
        | ProblemCode::NotRestored
        | ProblemCode::HistoryShrank
        | ProblemCode::SourceHistoryShrank => Check::FollowersNeedReclone,
        _ => Check::Claim,
    }
}

fn finding(
    group: &Group,
    site: &SiteSpec,
    problem: &SiteProblem,
    jobs: &[SiteJob],
    is_required: bool,
) -> Option<Finding> {
    // A pause does not keep the primary from handing its role over.
    if problem.code == ProblemCode::Paused && jobs.contains(&SiteJob::Source) {
        return None;
    }
    let detail = problem.message.clone();
    let finding = if jobs.iter().any(|job| problem.prevents(*job)) {
        let advice = (!is_required).then(|| format!("; {}", annotations::pause_advice(group, &site.name)));
        Finding::blocks(check_for_problem(problem), detail + &advice.unwrap_or_default())
    } else if problem.unfit_for.is_empty() {
        return None;
    } else {
        Finding::warns(Check::Claim, detail)
    };
    Some(Finding {
        code: Some(problem.code.to_string()),
        ..finding.at(&site.name)
    })
}

fn check_lost_channel_options(source: &SiteName, target: &SiteName, settings: &Settings) -> Option<Finding> {
    let options = &settings.get(target)?.channels.first()?.options;
    (!options.is_empty()).then(|| {
        let detail = format!(
            "the site will replicate without the channel options that \"{target}\" has now; after the failover, run \
             on this site: {}",
            options_statement(options)
        );
        Finding {
            code: Some(ProblemCode::ChannelOptionsMissing.to_string()),
            ..Finding::warns(Check::Claim, detail).at(source)
        }
    })
}

/// The sites that would replicate from a later release series, which MySQL does not support.
///
/// The source only gets a warning, because a rolling upgrade can upgrade it only after this failover. So does every
/// site when the primary's pod is terminating, because a refusal would end in an emergency failover.
fn older_replicas(group: &Group, source: &SiteName, target: &SiteName, settings: &Settings) -> Vec<Finding> {
    let series = |site: &SiteName| {
        let Version(major, minor, _) = Version::read(settings.get(site)?.variables.get("version")?)?;
        Some((major, minor))
    };
    let finding = |site: &SiteName| {
        let (own, newer) = series(site).zip(series(target)).filter(|(own, newer)| own < newer)?;
        let problem = format!(
            "it runs MySQL {}.{} and would replicate from \"{target}\", which runs {}.{}; replication from a later \
             release series is not supported",
            own.0, own.1, newer.0, newer.1
        );
        let finding = if site == source || is_primary_terminating(group) {
            Finding::warns(
                Check::Claim,
                format!("{problem}, so upgrade it right after the failover"),
            )
        } else {
            let pause = annotations::pause_advice(group, site);
            Finding::blocks(Check::Claim, format!("{problem}, so upgrade it first; {pause}"))
        };
        Some(Finding {
            code: Some(ProblemCode::OlderReleaseSeries.to_string()),
            ..finding.at(site)
        })
    };
    let replicas = settings.keys().filter(|site| !annotations::is_paused(group, site));
    replicas.filter_map(finding).collect()
}

/// The target's errant transactions. The gate would refuse such a target, but only after the source was fenced.
pub fn check_errant_transactions(
    group: &Group,
    source: &SiteName,
    target: &SiteName,
    answers: &ProbeResults,
) -> Option<Finding> {
    let (on_source, on_target) = (observation_of(answers, source)?, observation_of(answers, target)?);
    let errant = on_target
        .gtid_executed
        .parse::<GtidSet>()
        .ok()?
        .subtract(&on_source.gtid_executed.parse().ok()?);
    // The two sets were read at different moments, so the target may be ahead by the source's own latest transactions.
    let errant = errant.without(on_source.server_uuid.as_uuid());
    (!errant.is_empty() && on_source.channels.is_empty()).then(|| {
        let uuid = errant.uuids().next().unwrap_or_default();
        let detail = format!(
            "it has {} that \"{source}\" lacks; those that change no data are reconciled automatically, others need: {}",
            counted(errant.count(), "errant transaction"),
            plugin!(group.key, "reclone", target, "--gtid-prefix", uuid)
        );
        Finding::blocks(Check::FollowersNeedReclone, detail).at(target)
    })
}
