//! The gate of an emergency failover: the last check before its target is made writable.

use bloodraven_group::gtids::executed_or_received;
use bloodraven_group::probe_results::ProbeResults;
use bloodraven_group::{fitness, site_data};
use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::CandidateStatus;
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{Group, ServerUuid, SiteName, SiteRole};

use crate::checks::judge;

/// Checks that the target is still a candidate, and that every site that responds is read-only and has no more
/// transactions than the survey found. `left_behind` are those that the run has decided to do without.
///
/// # Errors
/// Returns the reason to wait, and its evidence.
pub fn check(
    group: &Group,
    target_site: &SiteName,
    target: &ServerObservation,
    left_behind: &GtidSet,
    answers: &ProbeResults,
) -> Result<(), (EmergencyWaitReason, String)> {
    let invalid = |site: &SiteName| {
        (
            EmergencyWaitReason::InvalidGTID,
            format!("cannot parse the GTID sets of \"{site}\""),
        )
    };
    judge::check_promotable(group, target_site)
        .map_err(|refusal| (EmergencyWaitReason::TargetChanged, refusal.detail))?;
    let Ok(executed) = target.gtid_executed.parse::<GtidSet>() else {
        return Err(invalid(target_site));
    };
    let known = executed.union(left_behind);
    for site in &group.spec.sites {
        let name = &site.name;
        let Some(Ok(answer)) = answers.get(name) else {
            continue;
        };
        if answer.is_writable() {
            return Err((EmergencyWaitReason::SiteWritable, format!("\"{name}\" is writable")));
        }
        let executed = answer.gtid_executed.parse::<GtidSet>();
        if executed.is_ok_and(|executed| site_data::has_no_data(group, name, &executed)) {
            continue;
        }
        let all = executed_or_received(answer).ok_or_else(|| invalid(name));
        let relevant = match (site.role, fetched_origin(group, name)) {
            (SiteRole::PrimaryCandidate, _) => all?,
            (SiteRole::DisasterRecovery | SiteRole::ReadOnly, Some(lost)) => all?.only_from(lost.as_uuid()),
            (SiteRole::DisasterRecovery | SiteRole::ReadOnly, None) => continue,
        };
        let more = relevant.subtract(&known);
        if !more.is_empty() {
            let detail = format!("\"{name}\" has transactions that the survey did not find: {more}");
            return Err((EmergencyWaitReason::TargetChanged, detail));
        }
    }
    Ok(())
}

/// The lost primary, if another survey would fetch its transactions from this site, which is never promoted.
/// The site's other transactions are ignored: they may come from another source that never stops.
fn fetched_origin(group: &Group, site: &SiteName) -> Option<ServerUuid> {
    let run = group.status.emergency.as_deref()?;
    let is_seen = |candidate: &CandidateStatus| candidate.name == *site && candidate.server_uuid.is_some();
    let fetched = group.spec.wait_count().is_none() && run.candidates.iter().any(is_seen);
    let is_donor = !has_errant_transactions(group, site) && fitness::is_fit(group, site, SiteJob::Donor);
    run.source_server_uuid.filter(|_| fetched && is_donor)
}

/// Whether the site is known to have errant transactions.
pub fn has_errant_transactions(group: &Group, site: &SiteName) -> bool {
    let known = group.status.sites.iter().find(|known| known.name == site.as_str());
    known.is_some_and(|known| known.divergent_gtid.is_some())
}
