//! Plans the promotion of a DisasterRecovery site after the loss of every candidate.
//!
//! ```text
//! candidate role, and a waiver of the floor if needed ─► emergency failover ─► confirmation and choice ─► writer
//! ```
//!
//! Each step is derived from the group, so the command can be repeated after an interruption.

use anyhow::{bail, ensure};
use bloodraven_group::{durability, fitness, primary, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_types::annotation::{EMERGENCY_WITHOUT_LEASE, WAIVE_MIN_WAIT_COUNT};
use bloodraven_types::enums::EmergencyWaitReason;
use bloodraven_types::text::counted;
use bloodraven_types::{EmergencyFailover, Group, ProblemCode, SiteName, SiteRole, SiteState, plugin};
use serde_json::json;

use super::api::GroupPatch;
use super::queries::writable_sites;

/// The promotion of a site that the lost candidates do not know as one of them.
#[derive(Debug)]
pub(crate) struct Takeover {
    /// The change of the site's role and the waiver, as far as they are still needed.
    pub(crate) patch: Option<GroupPatch>,
    /// What the patch changes.
    pub(crate) effect: String,
    pub(crate) loss: String,
    /// The danger that only an administrator can rule out, unless the former primary has provably stopped.
    pub(crate) danger: Option<String>,
}

/// The command that promotes the site.
pub(crate) fn command(group: &Group, site: &SiteName) -> String {
    plugin!(group.key, "choose", site, "--accept-loss", "--confirm-stopped")
}

/// The site to recommend when no candidate is left: the one that responds and has the most transactions.
pub(crate) fn best_site(group: &Group) -> Option<&SiteName> {
    let waits_for = |reason| live_run(group).is_some_and(|run| run.wait_reason == Some(reason));
    let mut candidates = group
        .spec
        .sites
        .iter()
        .filter(|site| site.role == SiteRole::PrimaryCandidate);
    let has_no_candidate = waits_for(EmergencyWaitReason::NoCandidate)
        || waits_for(EmergencyWaitReason::IncomparableCandidates)
            && !candidates.any(|site| has_usable_data(group, &site.name));
    let sites = group.spec.sites.iter().filter(|site| match site.role {
        SiteRole::DisasterRecovery => has_no_candidate || are_other_candidates_lost(group, &site.name),
        SiteRole::PrimaryCandidate => awaits_confirmation(group, &site.name),
        SiteRole::ReadOnly => false,
    });
    let ranked = sites.filter(|site| is_restored(group, &site.name)).filter_map(|site| {
        let status = fitness::status_of(group, &site.name).filter(|status| status.state == SiteState::ReadOnly)?;
        let executed = status
            .gtid_executed
            .as_deref()
            .and_then(|set| set.parse::<GtidSet>().ok());
        let rank = (
            site.role == SiteRole::PrimaryCandidate,
            durability::can_replicate(status),
            executed.map(|set| set.count()),
        );
        Some((rank, &site.name))
    });
    ranked.max_by_key(|(rank, _)| *rank).map(|(_, site)| site)
}

fn is_restored(group: &Group, site: &SiteName) -> bool {
    !fitness::has_problem(&fitness::recorded_problems(group, site), ProblemCode::NotRestored)
}

/// Whether the site is a candidate already, and the failover waits for the consent of the lost ones.
pub(crate) fn awaits_confirmation(group: &Group, site: &SiteName) -> bool {
    let waits = live_run(group)
        .is_some_and(|run| run.wait_reason == Some(EmergencyWaitReason::ConsentMissing) && !is_proven(run));
    waits && are_other_candidates_lost(group, site)
}

/// Whether the former primary and at least one more candidate are unreachable, and no other candidate responds.
fn are_other_candidates_lost(group: &Group, site: &SiteName) -> bool {
    let others = group
        .spec
        .sites
        .iter()
        .filter(|other| other.role == SiteRole::PrimaryCandidate && other.name != *site);
    others.clone().count() >= 2
        && others
            .into_iter()
            .all(|other| state_of(group, &other.name) == SiteState::Unreachable)
}

/// Checks that the site can take over, and describes the consequences.
pub(crate) fn plan(group: &Group, site: &SiteName) -> anyhow::Result<Takeover> {
    let role = crate::cluster::queries::find_site(group, site)?.role;
    let is_stuck = live_run(group).is_some_and(|run| run.wait_reason.is_some_and(needs_another_site));
    ensure!(
        writable_sites(group).is_empty() && (is_stuck || are_other_candidates_lost(group, site)),
        "{site} is a {role} site, and is never promoted in this way while a candidate accepts writes or can take over"
    );
    ensure!(
        role != SiteRole::ReadOnly,
        "{site} is a {role} site and is never promoted"
    );
    ensure!(state_of(group, site) == SiteState::ReadOnly, "{site} does not respond");
    ensure!(
        !fitness::is_paused(group, site),
        "{site} is paused; first run: {}",
        plugin!(group.key, "resume", site)
    );
    ensure!(
        !restore::is_replacing_data(group),
        "a restore is replacing the sites' data"
    );
    ensure!(
        is_restored(group, site),
        "{site} lacks the restored data; bring a restored site back, or pause the lost ones and restore again"
    );
    ensure!(
        group.spec.write_lease.enabled || group.annotation(EMERGENCY_WITHOUT_LEASE) == Some("true"),
        "spec.writeLease.enabled is false, so no emergency failover starts; promote a site manually"
    );
    let (mut spec, mut effects, mut patch) = (group.spec.clone(), Vec::new(), GroupPatch::default());
    if role != SiteRole::PrimaryCandidate {
        let chosen = spec.sites.iter_mut().filter(|other| other.name == *site);
        chosen.for_each(|chosen| chosen.role = SiteRole::PrimaryCandidate);
        patch.spec.insert("sites".to_owned(), json!(spec.sites));
        effects.push(format!(
            "the role of {site} becomes PrimaryCandidate; make the same change in the group's Helm values or manifest, or its next \
             deployment will try to undo it"
        ));
    }
    if let Some(waiver) = describe_waiver(group, site) {
        patch.annotations.insert(WAIVE_MIN_WAIT_COUNT, "true".to_owned());
        effects.push(waiver);
    }
    if let Some(problem) = bloodraven_crd::validate(&spec).first() {
        bail!("as a candidate, {problem}");
    }
    let lost = group.spec.sites.iter().filter(|other| {
        other.role == SiteRole::PrimaryCandidate && state_of(group, &other.name) == SiteState::Unreachable
    });
    let lost = lost.map(|other| other.name.as_str()).collect::<Vec<_>>().join(" and ");
    Ok(Takeover {
        patch: (!effects.is_empty()).then_some(patch),
        effect: effects.join("; "),
        loss: describe_loss(group, site),
        danger: (!lost.is_empty() && !live_run(group).is_some_and(is_proven)).then(|| {
            format!("make sure that {lost} are stopped: if they are only cut off from this cluster, they keep accepting writes")
        }),
    })
}

const fn needs_another_site(reason: EmergencyWaitReason) -> bool {
    use EmergencyWaitReason::{AckersSilent, ConsentMissing, IncomparableCandidates, NoCandidate, RelayNotApplied};
    matches!(
        reason,
        NoCandidate | IncomparableCandidates | AckersSilent | ConsentMissing | RelayNotApplied
    )
}

/// Whether the site responds with the group's data. An empty server may need logs that the new primary has purged.
fn has_usable_data(group: &Group, site: &SiteName) -> bool {
    fitness::status_of(group, site).is_some_and(|status| {
        status.state == SiteState::ReadOnly
            && durability::can_replicate(status)
            && status.gtid_executed.as_deref() != Some("")
            && !fitness::has_problem(&status.problems, ProblemCode::ServerReplaced)
    })
}

/// Describes the waiver that `site` needs if, judged by the status, too few other sites could acknowledge its commits.
pub(crate) fn describe_waiver(group: &Group, site: &SiteName) -> Option<String> {
    let others = group
        .spec
        .sites
        .iter()
        .filter(|other| other.name != *site && has_usable_data(group, &other.name))
        .filter(|other| !fitness::is_paused(group, &other.name));
    let ackers = others
        .filter(|other| durability::could_acknowledge(group, other, &fitness::recorded_problems(group, &other.name)));
    (ackers.count() < durability::floor(group) as usize).then(|| {
        format!("the floor of spec.semiSync is waived until enough replicas are back, so writes to {site} may have no second copy meanwhile")
    })
}

/// Describes what the promotion of `site` loses if the primary was alone, and has not returned with its data.
pub(crate) fn describe_lone_primary(group: &Group, site: &SiteName) -> Option<String> {
    group.spec.wait_count()?;
    let run = live_run(group);
    let source = run
        .and_then(|run| run.source_site.as_ref())
        .or_else(|| primary::last_known(group))?;
    let status = fitness::status_of(group, source)?;
    let server = run.and_then(|run| run.source_server_uuid).or(status.server_uuid)?;
    let has_returned = status.state == SiteState::ReadOnly && status.server_uuid == Some(server);
    (durability::recorded_count(group, server) == 0 && !has_returned).then(|| {
        let may_run = if run.is_some_and(is_proven) {
            ""
        } else {
            ", and it may still be accepting writes"
        };
        format!(
            "every acknowledged write that {site} has not received: {source} was alone, so it may have the only copy{may_run}{}",
            describe_backlog(group, site)
        )
    })
}

fn describe_loss(group: &Group, site: &SiteName) -> String {
    describe_lone_primary(group, site).unwrap_or_else(|| {
        format!(
            "every transaction that {site} has not received{}",
            describe_backlog(group, site)
        )
    })
}

/// The end of a sentence that counts the transactions which the site is known to lack. Empty if there are none.
fn describe_backlog(group: &Group, site: &SiteName) -> String {
    // Errant transactions are no part of the group's history, whichever site is promoted.
    let executed = |site: &SiteName| {
        let status = fitness::status_of(group, site)?;
        let parse = |set: &Option<String>| set.as_deref()?.parse::<GtidSet>().ok();
        Some(parse(&status.gtid_executed)?.subtract(&parse(&status.divergent_gtid).unwrap_or_default()))
    };
    let seen = group.spec.sites.iter().filter_map(|other| executed(&other.name));
    let seen = seen.fold(GtidSet::new(), |all, set| all.union(&set));
    match executed(site).map(|own| seen.subtract(&own).count()) {
        None | Some(0) => String::new(),
        Some(count) => format!(
            "; other sites were last seen with {} that {site} has not applied",
            counted(count, "transaction")
        ),
    }
}

fn state_of(group: &Group, site: &SiteName) -> SiteState {
    fitness::status_of(group, site).map_or(SiteState::Unknown, |status| status.state)
}

pub(crate) fn live_run(group: &Group) -> Option<&EmergencyFailover> {
    group.status.emergency.as_deref().filter(|run| run.is_live())
}

fn is_proven(run: &EmergencyFailover) -> bool {
    run.lease.as_ref().is_some_and(|lease| lease.proof.is_some())
}
