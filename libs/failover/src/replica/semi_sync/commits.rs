//! Makes the primary's commits wait for the acknowledgements that the spec requires.

use bloodraven_gtid::GtidSet;
use bloodraven_types::group::SemiSyncInForce;
use bloodraven_types::inspection::CommitWait;
use bloodraven_types::observation::{SemiSync, SemiSyncSource};
use bloodraven_types::{Group, SiteName, Timestamp};

use super::rules::{can_do_without, is_unreachable, list, may_help_under_claim, missing_plugin_message, received_sets};
use crate::durability::{self, AckDuty};
use crate::fitness::{self, code};
use crate::ownership::claim::{self, Claim};
use crate::replica::changes::Change;
use crate::replica::desired::Desired;
use crate::replica::evidence::{Evidence, FAILING_MAX_BACKOFF, Read};
use crate::replica::record::RecordChange;
use crate::replica::step::{Action, Actions, Decision, Notice, Plan};

/// Reconciles the primary's semi-sync settings, and the part of the status that no replica's pass can.
#[derive(Clone, Debug, Default)]
pub struct Commits(Stage);

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Start,
    /// With whether every site that is not excluded already counts as a possible client.
    Count(SemiSyncSource, bool),
    /// With the retired sites that are still to be checked.
    Exclude(Clients, Vec<SiteName>),
    Enforce(Clients),
}

#[derive(Clone, Copy, Debug)]
struct Clients {
    source: SemiSyncSource,
    /// How many sites may be among the semi-sync clients.
    known: u64,
}

impl Plan for Commits {
    type Output = Option<String>;

    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, _: Timestamp) -> Decision<Self> {
        match &self.0 {
            Stage::Start => start(desired, evidence),
            Stage::Count(source, suspects_all) => count_clients(desired, evidence, *source, *suspects_all),
            Stage::Exclude(clients, sites) => match sites.split_first() {
                Some((site, rest)) => Actions::NONE
                    .and_if(
                        can_do_without(desired, evidence, site, false)?,
                        RecordChange::Exclude(site.clone()),
                    )
                    .then(Self(Stage::Exclude(*clients, rest.to_vec()))),
                None => release(desired, evidence, Some(clients.source), |actions| {
                    actions.then(Self(Stage::Enforce(*clients)))
                }),
            },
            Stage::Enforce(clients) => enforce(desired, evidence, *clients),
        }
    }
}

fn start(desired: &Desired<'_>, evidence: &Evidence) -> Decision<Commits> {
    let found = evidence.semi_sync()?;
    if claim::holder(desired.group) != Claim::Free {
        if !may_help_under_claim(desired) {
            return Actions::NONE.abandon();
        }
        return release(desired, evidence, found.source, |actions| actions.done(None));
    }
    if durability::wait_count(&desired.group.spec).is_none() {
        return disable(desired, found).done(None);
    }
    let Some(source) = found.source else {
        return record_in_force(desired.group, None).done(Some(missing_plugin_message("semisync_source")));
    };
    // The primary will be the first replica of its successor, and may acknowledge from then on.
    let actions = if desired.site.role.may_acknowledge() {
        list(desired, found.replica.is_some_and(|replica| replica.enabled))
    } else {
        Actions::NONE
    };
    actions.then(Commits(Stage::Count(source, false)))
}

/// Returns to asynchronous replication. Only settings that Bloodraven made are undone.
fn disable(desired: &Desired<'_>, found: SemiSync) -> Actions {
    if desired.group.status.semi_sync.is_none() {
        return Actions::NONE;
    }
    let mut actions = Actions::of(RecordChange::Disable);
    if found.source.is_some_and(|source| source.enabled && source.lossless) {
        actions = actions.and_locked(Change::StopWaiting).and(Notice::CommitsDoNotWait);
    }
    let is_listed = durability::is_listed_acker(desired.group, desired.name());
    if is_listed && found.replica.is_some_and(|replica| replica.enabled) {
        actions = actions.and_locked(Change::Acknowledge(false));
    }
    actions.and_if(is_listed, RecordChange::Unlist(desired.name().clone()))
}

fn count_clients(
    desired: &Desired<'_>,
    evidence: &Evidence,
    source: SemiSyncSource,
    suspects_all: bool,
) -> Decision<Commits> {
    let count = |group: &Group| durability::accounted_ackers(group, desired.name()).len() as u64;
    let mut known = count(desired.group);
    if source.clients > known {
        // Another site may have been listed a moment ago.
        let Some(group) = evidence.confirmed()? else {
            return Actions::NONE.abandon();
        };
        known = count(group);
    }
    if source.clients > known && !suspects_all {
        return Actions::of(RecordChange::SuspectUnlisted).then(Commits(Stage::Count(source, true)));
    }
    let retired = if source.clients < known {
        retired_sites(desired)
    } else {
        Vec::new()
    };
    Actions::NONE.then(Commits(Stage::Exclude(Clients { source, known }, retired)))
}

/// The unreachable sites that an administrator has taken out of service by removing them, pausing them or changing their role.
/// Any other site stays in the status, since it resumes acknowledging as soon as it returns, whether or not a topology manager
/// is running.
fn retired_sites(desired: &Desired<'_>) -> Vec<SiteName> {
    let (group, primary) = (desired.group, desired.name());
    let mut sites = durability::possible_ackers(group, primary);
    sites.retain(|name| {
        group.site(name).is_none_or(|site| {
            is_unreachable(desired, name) && durability::ack_duty(group, primary, site) == AckDuty::Never
        })
    });
    sites
}

/// A replica does not acknowledge a transaction that it received before it began to acknowledge, or whose acknowledgement was
/// lost with a connection. The commit then waits until a later one is acknowledged, so an empty one is committed.
fn release(
    desired: &Desired<'_>,
    evidence: &Evidence,
    source: Option<SemiSyncSource>,
    then: impl FnOnce(Actions) -> Decision<Commits>,
) -> Decision<Commits> {
    if source.is_some_and(|source| source.waiting > 0 && source.clients >= source.wait_for)
        && let Some(gtid) = find_releasing_gtid(desired, evidence)?
        // If acknowledgements do not arrive at all, each attempt leaves one more waiting session.
        && evidence.may_restart(FAILING_MAX_BACKOFF)?
    {
        return match evidence.confirmed()? {
            Some(_) => then(Actions::of(Action::ReleaseCommits(gtid))),
            None => Actions::NONE.abandon(),
        };
    }
    then(Actions::NONE)
}

fn find_releasing_gtid(desired: &Desired<'_>, evidence: &Evidence) -> Result<Option<GtidSet>, Read> {
    let commits = evidence.commits.as_ref().ok_or(Read::Commits)?;
    if (commits.waiting.as_ref()).is_none_or(|commit| commit.cause != CommitWait::Acknowledgement) {
        return Ok(None);
    }
    let (server, _) = evidence.executed()?;
    // After a reset of the primary, a replica has the same GTIDs for other transactions.
    let is_comparable = |site: &SiteName| {
        !fitness::has_problem(
            &fitness::recorded_problems(desired.group, site),
            code::SOURCE_HISTORY_SHRANK,
        )
    };
    let received = received_sets(desired, evidence, *server, is_comparable)?;
    Ok(durability::releasing_gtid(
        &desired.group.spec,
        *server,
        commits,
        &received,
    ))
}

fn enforce(desired: &Desired<'_>, evidence: &Evidence, Clients { source, known }: Clients) -> Decision<Commits> {
    let (group, clients) = (desired.group, source.clients);
    let wait_count = group.spec.semi_sync.wait_count;
    let shortage = |meanwhile: &str| {
        (clients < u64::from(wait_count)).then(|| {
            format!("the number of acknowledging sites is {clients} and spec.semiSync.waitCount is {wait_count}: {meanwhile}")
        })
    };
    if clients > known {
        return record_in_force(group, None).done(Some(format!(
            "{clients} replicas acknowledge commits, but only {known} are known to the group; turn off rpl_semi_sync_replica_enabled on the others"
        )));
    }
    if source.enabled && source.lossless && source.wait_for == u64::from(wait_count) {
        if !source.active {
            return record_in_force(group, None).done(Some(
                "the server has fallen back to asynchronous replication: writes are not protected until a replica has caught up"
                    .to_owned(),
            ));
        }
        let (server_uuid, _) = *evidence.executed()?;
        return record_in_force(
            group,
            Some(SemiSyncInForce {
                server_uuid,
                wait_count,
            }),
        )
        .done(shortage("writes wait until there are more"));
    }
    let actions = record_in_force(group, None);
    match shortage("until there are more, writes do not wait and are not protected") {
        Some(problem) => actions.done(Some(problem)),
        None => actions
            .and_locked(Change::RequireAcknowledgements(wait_count))
            .and(Notice::CommitsWait(wait_count))
            .done(None),
    }
}

fn record_in_force(group: &Group, seen: Option<SemiSyncInForce>) -> Actions {
    let recorded = group.status.semi_sync.as_ref().and_then(|status| status.in_force);
    Actions::NONE.and_if(recorded != seen, RecordChange::InForce(seen))
}
