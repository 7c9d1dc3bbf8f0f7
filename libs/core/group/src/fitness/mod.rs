//! Assesses each site's fitness for each job that it can have.
//!
//! ```text
//! settings ─► rules ─────► settings::assess ─┐
//! probes over time ──────► Tracker ──────────┴─► status.sites[].problems ─► conditions, doctor, acknowledgers, clone donors
//! settings read just now + the recorded problems ─► merged ─► admission, dry run, the choice of an emergency failover
//! ```
//!
//! Equal GTID sets mean equal data only if no server skips, rewrites or hides changes. A filtered transaction still
//! gets its GTID, and a server that was reset uses its GTIDs a second time. Removing the cause does not bring the rows
//! back, so such a problem is remembered until the site is recloned or an administrator accepts its data.

pub mod annotations;
pub mod suspect_data;

use std::borrow::Borrow;

pub use annotations::is_paused;
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::problem_code::Property;
use bloodraven_types::{Group, ProblemCode, SiteName, SiteRole};

pub use crate::view::recorded::status_of;

/// The problems of a site. `live` are those that its settings showed just now, if they were read. They replace the
/// recorded ones, except for those that one probe cannot rule out.
pub fn merge_problems(group: &Group, site: &SiteName, live: Option<&[SiteProblem]>) -> Vec<SiteProblem> {
    let recorded = status_of(group, site).into_iter().flat_map(|status| &status.problems);
    let still_holds = |problem: &&SiteProblem| {
        problem.code != ProblemCode::Paused
            && live.is_none_or(|live| problem.since.is_some() && !has_problem(live, &problem.code))
    };
    // The annotation takes effect before the status shows it.
    let paused = annotations::pause_problem(group, site);
    let known = live.into_iter().flatten().chain(recorded.filter(still_holds));
    let mut problems: Vec<SiteProblem> = paused.into_iter().chain(known.cloned()).collect();
    if !has_problem(&problems, ProblemCode::DataMayDiffer) {
        let server = status_of(group, site).and_then(|status| status.server_uuid);
        problems.extend(suspect_data::incomplete_clone_problem(group, site, server));
    }
    if let Some(spec) = group.site(site) {
        apply_role(&mut problems, spec.role);
    }
    problems
}

/// Adds the jobs of the site's current role. A problem may have been recorded under another role, and data that no
/// site may copy must not be promoted or relied on for acknowledgements either.
pub fn apply_role(problems: &mut [SiteProblem], role: SiteRole) {
    let jobs: &[SiteJob] = match role {
        SiteRole::PrimaryCandidate => &[SiteJob::Target, SiteJob::Acknowledger],
        SiteRole::DisasterRecovery => &[SiteJob::Acknowledger],
        SiteRole::ReadOnly => &[],
    };
    for problem in problems {
        if problem.prevents(SiteJob::Donor) && !problem.prevents(SiteJob::Source) {
            problem.unfit_for.extend(jobs);
            problem.unfit_for.sort();
            problem.unfit_for.dedup();
        }
    }
}

/// Whether the problem may be an administrator's choice, and so is reported without making the group `Degraded`. A long
/// `ALTER TABLE` stalls every applier, and must not fail the deployment that runs it. Open sessions keep writing at the
/// connection limit. Problems with binary logs have alerts of their own.
pub fn is_warning(problem: &SiteProblem) -> bool {
    problem.code.has(Property::Warning)
}

/// The recorded problems of a site.
pub fn recorded_problems(group: &Group, site: &SiteName) -> Vec<SiteProblem> {
    merge_problems(group, site, None)
}

/// The first problem that rules out the job.
pub fn blocking_problem(problems: &[SiteProblem], job: SiteJob) -> Option<&SiteProblem> {
    problems.iter().find(|problem| problem.prevents(job))
}

/// Whether no recorded problem rules out the job.
pub fn is_fit(group: &Group, site: &SiteName, job: SiteJob) -> bool {
    blocking_problem(&recorded_problems(group, site), job).is_none()
}

/// The problem with this code.
pub fn find_problem(problems: &[SiteProblem], code: impl Borrow<ProblemCode>) -> Option<&SiteProblem> {
    problems.iter().find(|problem| problem.code == *code.borrow())
}

/// Whether one of the problems has this code.
pub fn has_problem(problems: &[SiteProblem], code: impl Borrow<ProblemCode>) -> bool {
    find_problem(problems, code).is_some()
}

/// Whether an administrator is working on the site, so that automation must not start or re-point its replication.
pub fn is_under_maintenance(problems: &[SiteProblem]) -> bool {
    has_problem(problems, ProblemCode::Paused) || has_problem(problems, ProblemCode::UntilCondition)
}

/// Whether the site cannot be promoted for another reason than an administrator's work on it.
pub fn is_unfit_target(problems: &[SiteProblem]) -> bool {
    blocking_problem(problems, SiteJob::Target).is_some() && !is_under_maintenance(problems)
}

/// Whether a planned failover needs the site to respond.
pub fn must_respond(group: &Group, site: &SiteSpec) -> bool {
    site.role.must_answer() && !is_paused(group, &site.name)
}

/// Whether the problem is about the site's data, so that a reclone or an administrator's acceptance clears it.
pub fn is_persistent(problem: &SiteProblem) -> bool {
    problem.code.has(Property::Persistent)
}

/// Whether `accept-data` clears the problem. Unlogged writes are only a suspicion, so they are not [persistent](is_persistent)
/// evidence against a site in an emergency failover.
pub fn can_be_accepted(problem: &SiteProblem) -> bool {
    is_persistent(problem) || problem.code == ProblemCode::UnloggedWrites
}

/// Whether the setting behind this problem leaves data missing after it is removed.
pub fn skips_changes(problem: &SiteProblem) -> bool {
    problem.code.has(Property::SkipsChanges)
}

/// The problem that keeps an emergency failover from promoting a site. The promoter starts a stopped event scheduler,
/// and resets a channel that it could not have moved.
pub fn obstacle_to_promotion(problems: &[SiteProblem]) -> Option<&SiteProblem> {
    let obstacles = problems
        .iter()
        .filter(|problem| problem.prevents(SiteJob::Target) && !problem.code.has(Property::RepairedByPromoter));
    obstacles.min_by_key(|problem| can_be_overridden(problem))
}

/// An administrator may accept missing data, but not a primary without a guard. A pause or an `UNTIL` condition must be
/// removed first.
pub fn can_be_overridden(problem: &SiteProblem) -> bool {
    !problem.code.has(Property::NeverOverridden)
}
