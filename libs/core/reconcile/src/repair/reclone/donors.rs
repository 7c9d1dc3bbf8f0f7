//! Decides which sites a clone may be taken from.

use std::cmp::Reverse;

use bloodraven_group::fitness::{self};
use bloodraven_group::lineage::{History, SiteData};
use bloodraven_group::probe_results::{ProbeResults, observation_of};
use bloodraven_group::{durability, primary};
use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::{FullCopy, SiteJob};
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{Group, HolderIdentity, ProblemCode, ServerUuid, SiteName};

pub(super) fn full_copy(group: &Group, site: &SiteName) -> Option<FullCopy> {
    fitness::status_of(group, site)?.full_copy
}

/// Whether the status lets a replica be the donor. A primary that is unfit to donate kept changes out of its binary
/// log, so no replica has its data.
pub fn may_donate(group: &Group, replica: &SiteName) -> bool {
    let hides_changes = |primary| {
        let problems = fitness::recorded_problems(group, primary);
        problems.iter().any(|problem| {
            problem.code == ProblemCode::UnloggedWrites
                || (problem.prevents(SiteJob::Source) && problem.prevents(SiteJob::Donor))
        })
    };
    full_copy(group, replica).is_some()
        && fitness::is_fit(group, replica, SiteJob::Donor)
        && !primary::observed(group).is_some_and(hides_changes)
}

/// The possible donors, by the strength of the evidence that they are full copies. With equal evidence, replicas come
/// before the primary.
pub(super) fn rank(
    group: &Group,
    recipient: &SiteName,
    answers: &ProbeResults,
    primary: ServerUuid,
    primary_set: &GtidSet,
) -> Vec<SiteName> {
    let Some(active) = group.status.active_site.clone() else {
        return Vec::new();
    };
    let history = History::of_primary(group, HolderIdentity::new(active, primary), primary_set);
    let replicas = group.spec.sites.iter().map(|site| &site.name).filter(|site| {
        let recorded = fitness::status_of(group, site).and_then(|status| status.server_uuid);
        let answer = observation_of(answers, site).filter(|answer| Some(answer.server_uuid) == recorded);
        *site != recipient && may_donate(group, site) && answer.is_some_and(|answer| is_donor(answer, &history))
    });
    let can_commit =
        |site: &&SiteName| !fitness::has_problem(&fitness::recorded_problems(group, site), ProblemCode::CommitsBlocked);
    let mut donors: Vec<SiteName> = replicas
        .chain(group.status.active_site.iter().filter(can_commit))
        .cloned()
        .collect();
    donors.sort_by_key(|site| Reverse(full_copy(group, site)));
    donors
}

/// A donor waits for its commits in progress, so a clone from a primary whose commits hang never finishes. Under
/// `SemiSync` the clone itself may be what makes them hang.
pub(super) fn describe_blocked_donor(group: &Group, primary: &SiteName, recipient: &SiteName) -> Option<String> {
    let has_other_donor = group.spec.sites.iter().any(|site| {
        site.name != *recipient
            && may_donate(group, &site.name)
            && fitness::status_of(group, &site.name).is_some_and(|status| status.replicating)
    });
    if durability::lacks_ackers_without(group, recipient)
        && (!has_other_donor || durability::is_acknowledging(group, recipient))
    {
        return Some(format!(
            "too few other sites acknowledge commits, so commits and the clone would wait for each other; repair another site, or until the \
             clone is done {}",
            durability::waiver_advice(group)
        ));
    }
    let stall = fitness::find_problem(
        &fitness::status_of(group, primary)?.problems,
        ProblemCode::CommitsBlocked,
    )?;
    (!has_other_donor).then(|| {
        format!(
            "\"{primary}\" is the only donor, and a clone would wait for it: {}",
            stall.message
        )
    })
}

/// Whether a replica can be the donor instead of the primary: it is fenced, replicates from the primary without errors,
/// and has a prefix of the group's history. [`may_donate`] checks its problems.
fn is_donor(answer: &ServerObservation, history: &History<'_>) -> bool {
    let [channel] = answer.channels.as_slice() else {
        return false;
    };
    let is_sound = answer.gtid_executed.parse().is_ok_and(|executed| {
        let data = SiteData {
            server_uuid: answer.server_uuid,
            transactions: &executed,
            problems: &[],
        };
        history.classify(data).is_sound()
    });
    answer.is_fenced()
        && channel.is_running()
        && channel.source_uuid.is_some_and(|source| history.is_primary(source))
        && is_sound
}
