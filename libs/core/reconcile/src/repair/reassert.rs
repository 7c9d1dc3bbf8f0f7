//! The re-assert makes a read-only primary writable again. This module decides which site, when, and on which live
//! responses (PF-HEA-01, PF-HEA-02).

use std::time::Duration;

use bloodraven_group::lineage::{History, SiteData};
use bloodraven_group::probe_results::ProbeResults;
use bloodraven_group::run::follow_up;
use bloodraven_group::{fitness, history, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_types::group::{GroupStatus, SiteSpec};
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{
    Group, HolderIdentity, Reassert, RunId, ServerUuid, SiteName, SiteRole, StepState, Timestamp, WriteLease,
};

/// The minimum time between re-asserts, so that a server that is fenced repeatedly is not made writable in a tight
/// loop.
const REASSERT_BACKOFF: Duration = Duration::from_secs(10);

/// The evidence that identifies the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrimaryEvidence {
    /// A planned failover fenced the site and left it fenced.
    Run(RunId),
    /// The last failover promoted the site, or may have.
    LastFailover,
    /// The site was the last holder of the write lease.
    WriteLease,
    /// The site is the only one that has no replication source.
    Replicas,
    /// A re-assert of the site is recorded, and has not been applied.
    Intent,
}

/// The primary to make writable again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentifiedPrimary {
    /// The site.
    pub site: SiteName,
    /// The only server at the site that may be made writable, if known.
    pub server_uuid: Option<ServerUuid>,
    /// The transactions that the server must at least have. `None` if no set is recorded.
    pub gtid_set: Option<String>,
    /// The evidence that identifies this primary.
    pub evidence: PrimaryEvidence,
}

/// The reason why the named primary cannot be made writable now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReassertObstacle {
    /// A site is unreachable. The decision needs a response from every site.
    #[error("site \"{site}\" is unreachable: {detail}")]
    Unreachable {
        /// The site.
        site: SiteName,
        /// The error.
        detail: String,
    },
    /// A site accepts writes.
    #[error("site \"{site}\" is not read-only")]
    Writable {
        /// The site.
        site: SiteName,
    },
    /// The site's server has been replaced.
    #[error("site \"{site}\" is server {found}, not {expected}")]
    Replaced {
        /// The site.
        site: SiteName,
        /// The server that was named.
        expected: ServerUuid,
        /// The server that responded.
        found: ServerUuid,
    },
    /// Two sites have the same server UUID.
    #[error("sites \"{one}\" and \"{other}\" have the same server UUID")]
    SameServer {
        /// The first site.
        one: SiteName,
        /// The second site.
        other: SiteName,
    },
    /// The site replicates from another server, so it is not a primary that was left fenced.
    #[error("site \"{site}\" has a replication channel")]
    IsReplica {
        /// The site.
        site: SiteName,
    },
    /// The site lacks transactions that another site has or that are recorded.
    #[error("site \"{site}\" lacks {} of {of}: {missing}", bloodraven_types::text::counted(.count, "transaction"))]
    Incomplete {
        /// The site.
        site: SiteName,
        /// The site or record that has the transactions.
        of: String,
        /// The missing GTID set.
        missing: String,
        /// The number of missing transactions.
        count: u128,
    },
    /// A GTID set cannot be parsed.
    #[error("cannot parse the GTIDs of {of}: {text:?}")]
    InvalidGtid {
        /// The site or record that the set came from.
        of: String,
        /// The invalid text.
        text: String,
    },
}

/// Identifies the primary to re-assert, from the most specific evidence first: the latest run's own fence, the last
/// failover, the last holder of the write lease, the source of all other sites, and an unapplied re-assert. Only an
/// administrator lifts a fence that a run could not attribute, regardless of other evidence for that site.
pub fn identify_primary(group: &Group, lease: Option<&WriteLease>) -> Option<IdentifiedPrimary> {
    let record = history::failover_record(group).ok()?;
    let held = |site: &SiteName| {
        let holder = lease.map(|lease| &lease.holder).filter(|holder| holder.site == *site)?;
        Some(holder.server_uuid)
    };
    let candidate = if let Some(fenced) = follow_up::fenced_source(group) {
        IdentifiedPrimary {
            server_uuid: Some(fenced.server_uuid),
            site: fenced.site,
            gtid_set: fenced.gtid_set,
            evidence: PrimaryEvidence::Run(fenced.run_id),
        }
    } else if let Some(site) = follow_up::last_failover_target(group) {
        // After a restore onto new volumes, the lease still names the lost server.
        let restored = restore::chosen_primary(group).filter(|chosen| chosen.site == site);
        IdentifiedPrimary {
            server_uuid: restored.map(|chosen| chosen.server_uuid).or_else(|| held(&site)),
            gtid_set: record
                .filter(|record| record.target == site)
                .and_then(|record| record.promotion_gtid_executed),
            site,
            evidence: PrimaryEvidence::LastFailover,
        }
    } else if let Some(lease) = lease {
        IdentifiedPrimary {
            site: lease.holder.site.clone(),
            server_uuid: Some(lease.holder.server_uuid),
            gtid_set: None,
            evidence: PrimaryEvidence::WriteLease,
        }
    } else {
        sole_source(group).or_else(|| intended_primary(group))?
    };
    let promotable = group
        .site(&candidate.site)
        .is_some_and(|site| site.role == SiteRole::PrimaryCandidate);
    let withheld = follow_up::needs_manual_unfence(group, &candidate.site);
    (promotable && !withheld).then_some(candidate)
}

/// The only site without a replication source. This identifies the primary of a group that has never failed over or had
/// a write lease, for example because its sidecar never reached the API server. With the write lease disabled, an
/// administrator may have fenced the site, so `None` is returned.
fn sole_source(group: &Group) -> Option<IdentifiedPrimary> {
    let sites = &group.status.sites;
    let mut sources = sites.iter().filter(|site| site.source_host.is_none());
    let (Some(site), None) = (sources.next(), sources.next()) else {
        return None;
    };
    let is_known = sites.len() > 1 && sites.len() == group.spec.sites.len();
    (group.spec.write_lease.enabled && is_known).then(|| IdentifiedPrimary {
        site: SiteName::new(site.name.as_str()),
        server_uuid: site.server_uuid,
        gtid_set: None,
        evidence: PrimaryEvidence::Replicas,
    })
}

/// A restore records this intent before it fences a primary that nothing else identifies.
fn intended_primary(group: &Group) -> Option<IdentifiedPrimary> {
    let intent = group.status.reassert.as_deref()?;
    (intent.state == StepState::Intended && intent.run_id.is_none()).then(|| IdentifiedPrimary {
        site: intent.site.clone(),
        server_uuid: Some(intent.server_uuid),
        gtid_set: None,
        evidence: PrimaryEvidence::Intent,
    })
}

/// The earliest start of the next re-assert, based on the intent of the last one. A re-assert does not move the role,
/// so the group does not wait out the full failover cooldown for it.
pub fn earliest_retry_time(group: &Group, now: Timestamp) -> Option<Timestamp> {
    // Ignore an intent that a wrong clock dated in the future. It would prolong the write outage by the clock error.
    let last = group
        .status
        .reassert
        .as_deref()
        .filter(|last| last.time.since(now) <= REASSERT_BACKOFF)?;
    Some(
        last.time
            .after(REASSERT_BACKOFF.min(group.spec.failover_cooldown.get())),
    )
}

/// Checks the live responses of all sites, and returns the server to make writable. The named site must be read-only,
/// have all transactions and have a unique server UUID. Every other site must be reachable and read-only.
///
/// # Errors
/// Returns the reason why the re-assert must wait.
pub fn check_preconditions(
    group: &Group,
    named: &IdentifiedPrimary,
    answers: &ProbeResults,
) -> Result<ServerUuid, ReassertObstacle> {
    let mut answered: Vec<(&SiteSpec, &ServerObservation)> = Vec::new();
    for site in &group.spec.sites {
        let unreachable = |detail: String| ReassertObstacle::Unreachable {
            site: site.name.clone(),
            detail,
        };
        match answers.get(&site.name) {
            // A named site on which only administrators can write may still be made writable for applications.
            Some(Ok(answer)) if !(answer.is_fenced() || site.name == named.site && !answer.serves_writes()) => {
                return Err(ReassertObstacle::Writable {
                    site: site.name.clone(),
                });
            }
            Some(Ok(answer)) => answered.push((site, answer)),
            Some(Err(_)) if site.name != named.site && fitness::is_paused(group, &site.name) => {}
            Some(Err(error)) if site.name != named.site => {
                return Err(unreachable(format!(
                    "{error}; {}",
                    fitness::annotations::pause_advice(group, &site.name)
                )));
            }
            Some(Err(error)) => return Err(unreachable(error.to_string())),
            None => return Err(unreachable("it was not probed".to_owned())),
        }
    }
    let Some((_, own)) = answered.iter().find(|(site, _)| site.name == named.site) else {
        return Err(ReassertObstacle::Unreachable {
            site: named.site.clone(),
            detail: "it is not in spec.sites".to_owned(),
        });
    };
    check_identity(named, own, &answered)?;
    if !own.channels.is_empty() {
        return Err(ReassertObstacle::IsReplica {
            site: named.site.clone(),
        });
    }
    check_complete(group, named, own, &answered)?;
    Ok(own.server_uuid)
}

fn check_identity(
    named: &IdentifiedPrimary,
    own: &ServerObservation,
    answered: &[(&SiteSpec, &ServerObservation)],
) -> Result<(), ReassertObstacle> {
    if let Some(expected) = named.server_uuid.filter(|expected| *expected != own.server_uuid) {
        return Err(ReassertObstacle::Replaced {
            site: named.site.clone(),
            expected,
            found: own.server_uuid,
        });
    }
    let twin = answered
        .iter()
        .find(|(site, answer)| site.name != named.site && answer.server_uuid == own.server_uuid);
    match twin {
        Some((site, _)) => Err(ReassertObstacle::SameServer {
            one: named.site.clone(),
            other: site.name.clone(),
        }),
        None => Ok(()),
    }
}

/// Checks that the named site has its recorded GTID set, and every transaction that any site has executed or received.
fn check_complete(
    group: &Group,
    named: &IdentifiedPrimary,
    own: &ServerObservation,
    answered: &[(&SiteSpec, &ServerObservation)],
) -> Result<(), ReassertObstacle> {
    let executed = parse_gtid_set(&named.site.to_string(), &own.gtid_executed)?;
    let history = History::complete(
        group,
        HolderIdentity::new(named.site.clone(), own.server_uuid),
        &executed,
    );
    let holds = |of: &str, server_uuid, set: &str| {
        let standing = history.classify(SiteData {
            server_uuid,
            transactions: &parse_gtid_set(of, set)?,
            problems: &[],
        });
        let Some(missing) = standing.into_errant() else {
            return Ok(());
        };
        Err(ReassertObstacle::Incomplete {
            site: named.site.clone(),
            of: of.to_owned(),
            count: missing.count(),
            missing: missing.to_string(),
        })
    };
    if let Some(recorded) = &named.gtid_set {
        holds("the recorded set", own.server_uuid, recorded)?;
    }
    for (site, answer) in answered {
        let name = format!("site \"{}\"", site.name);
        if restore::has_missed(group, &parse_gtid_set(&name, &answer.gtid_executed)?)
            && !restore::has_missed(group, &executed)
        {
            continue;
        }
        holds(&name, answer.server_uuid, &answer.gtid_executed)?;
        for channel in &answer.channels {
            holds(&name, answer.server_uuid, &channel.retrieved_gtid_set)?;
        }
    }
    Ok(())
}

fn parse_gtid_set(of: &str, text: &str) -> Result<GtidSet, ReassertObstacle> {
    text.parse().map_err(|_| ReassertObstacle::InvalidGtid {
        of: of.to_owned(),
        text: text.to_owned(),
    })
}

/// Adds the re-assert intent to the status. The claim is taken in the same write.
#[must_use]
pub fn with_reassert_intent(
    mut status: GroupStatus,
    named: &IdentifiedPrimary,
    server_uuid: ServerUuid,
    now: Timestamp,
) -> GroupStatus {
    let run_id = match named.evidence {
        PrimaryEvidence::Run(run_id) => Some(run_id),
        PrimaryEvidence::LastFailover
        | PrimaryEvidence::WriteLease
        | PrimaryEvidence::Replicas
        | PrimaryEvidence::Intent => None,
    };
    status.reassert = Some(Box::new(Reassert {
        site: named.site.clone(),
        server_uuid,
        run_id,
        time: now.whole_seconds(),
        state: StepState::Intended,
    }));
    status
}
