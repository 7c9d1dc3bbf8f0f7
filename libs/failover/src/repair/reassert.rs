//! The re-assert: who is named to be made writable again, when, and on which live answers (PF-HEA-01, PF-HEA-02).

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_types::group::{GroupStatus, SiteSpec};
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{Group, Reassert, RunId, ServerUuid, SiteName, SiteRole, StepState, Timestamp, WriteLease};

use crate::judge::Answers;
use crate::{fitness, healing, history};

/// Between two re-asserts: a server that is fenced again and again is not opened in a tight loop.
const BACK_OFF: Duration = Duration::from_secs(10);

/// Who names a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamedBy {
    /// A planned failover that left it fenced by a fence of its own.
    Run(RunId),
    /// The last failover: it was promoted, or may have been.
    LastFailover,
    /// The write lease: it held it last.
    WriteLease,
    /// Every other site follows another one, and it follows none.
    Followers,
}

/// The primary that is to be made writable again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// The site.
    pub site: SiteName,
    /// The only server there that may be opened, where that is known.
    pub server_uuid: Option<ServerUuid>,
    /// What it must at least hold; absent when nothing is recorded.
    pub gtid_set: Option<String>,
    /// Who names it.
    pub by: NamedBy,
}

/// Why it is not made writable now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotNow {
    /// Only a group of which every site answers is complete enough to tell.
    #[error("site \"{site}\" does not answer: {detail}")]
    Unreachable {
        /// The site.
        site: SiteName,
        /// What went wrong.
        detail: String,
    },
    /// A site takes writes.
    #[error("site \"{site}\" is not read-only")]
    Writable {
        /// The site.
        site: SiteName,
    },
    /// Another server is in its place.
    #[error("site \"{site}\" is server {found}, not {expected}")]
    Replaced {
        /// The site.
        site: SiteName,
        /// The server that was named.
        expected: ServerUuid,
        /// The server that answers.
        found: ServerUuid,
    },
    /// Two sites have one identity.
    #[error("sites \"{one}\" and \"{other}\" have the same server UUID")]
    SameServer {
        /// One of them.
        one: SiteName,
        /// The other.
        other: SiteName,
    },
    /// It follows another server, so it is no primary that was left fenced.
    #[error("site \"{site}\" has a replication channel")]
    Follows {
        /// The site.
        site: SiteName,
    },
    /// It lacks what another site has, or what is recorded.
    #[error("site \"{site}\" lacks {count} transactions of {of}: {missing}")]
    Incomplete {
        /// The site.
        site: SiteName,
        /// Who has them.
        of: String,
        /// Exactly which.
        missing: String,
        /// How many.
        count: u128,
    },
    /// A set cannot be parsed.
    #[error("the set of {of} cannot be parsed: {text:?}")]
    InvalidGtid {
        /// Whose.
        of: String,
        /// The text.
        text: String,
    },
}

/// The primary that is named for a re-assert. Most specific first: the latest run's own fence, the last failover, the last holder of the
/// write lease, the source of all others. A fence that a run could not attribute is lifted by an administrator only, whatever else names its site.
pub fn named(group: &Group, lease: Option<&WriteLease>) -> Option<Named> {
    let record = history::failover_record(group).ok()?;
    let held = |site: &SiteName| {
        let holder = lease.map(|lease| &lease.holder).filter(|holder| holder.site == *site)?;
        Some(holder.server_uuid)
    };
    let candidate = if let Some(fenced) = healing::fenced_source(group) {
        Named {
            server_uuid: Some(fenced.server_uuid),
            site: fenced.site,
            gtid_set: fenced.gtid_set,
            by: NamedBy::Run(fenced.run_id),
        }
    } else if let Some(site) = healing::last_failover_target(group) {
        Named {
            server_uuid: held(&site),
            gtid_set: record
                .filter(|record| record.target == site)
                .and_then(|record| record.promotion_gtid_executed),
            site,
            by: NamedBy::LastFailover,
        }
    } else if let Some(lease) = lease {
        Named {
            site: lease.holder.site.clone(),
            server_uuid: Some(lease.holder.server_uuid),
            gtid_set: None,
            by: NamedBy::WriteLease,
        }
    } else {
        followed(group)?
    };
    let promotable = group
        .site(&candidate.site)
        .is_some_and(|site| site.role == SiteRole::PrimaryCandidate);
    let withheld = healing::is_left_to_people(group, &candidate.site);
    (promotable && !withheld).then_some(candidate)
}

/// The primary of a group that has neither failed over nor ever had a write lease, as when its sidecar did not reach the API server from the
/// beginning: the one site that follows no other. Without a write lease only an administrator can have fenced it.
fn followed(group: &Group) -> Option<Named> {
    let sites = &group.status.sites;
    let mut sources = sites.iter().filter(|site| site.source_host.is_none());
    let (Some(site), None) = (sources.next(), sources.next()) else {
        return None;
    };
    let is_known = sites.len() > 1 && sites.len() == group.spec.sites.len();
    (group.spec.write_lease.enabled && is_known).then(|| Named {
        site: SiteName::new(site.name.as_str()),
        server_uuid: site.server_uuid,
        gtid_set: None,
        by: NamedBy::Followers,
    })
}

/// When the next re-assert may begin, by the last one's intent. It moves no role, so no cooldown keeps a group without a writer for it.
pub fn not_before(group: &Group, now: Timestamp) -> Option<Timestamp> {
    // An intent that a wrong clock has dated ahead would keep the group without a writer for as long as that clock was wrong by.
    let last = group
        .status
        .reassert
        .as_deref()
        .filter(|last| last.time.since(now) <= BACK_OFF)?;
    Some(last.time.after(BACK_OFF.min(group.spec.failover_cooldown.get())))
}

/// Judges the live answers of all sites: the named one read-only, complete and alone in its identity, every other one
/// reachable and read-only. Says which server is to be opened.
///
/// # Errors
/// Says what is in the way.
pub fn judge(group: &Group, named: &Named, answers: &Answers) -> Result<ServerUuid, NotNow> {
    let mut answered: Vec<(&SiteSpec, &ServerObservation)> = Vec::new();
    for site in &group.spec.sites {
        let unreachable = |detail: String| NotNow::Unreachable {
            site: site.name.clone(),
            detail,
        };
        match answers.get(&site.name) {
            // The named site is opened for applications when only administrators can write there.
            Some(Ok(answer)) if !(answer.is_fenced() || site.name == named.site && !answer.serves_writes()) => {
                return Err(NotNow::Writable {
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
            Some(Err(error)) => return Err(unreachable(error.clone())),
            None => return Err(unreachable("it was not asked".to_owned())),
        }
    }
    let Some((_, own)) = answered.iter().find(|(site, _)| site.name == named.site) else {
        return Err(NotNow::Unreachable {
            site: named.site.clone(),
            detail: "it is not in spec.sites".to_owned(),
        });
    };
    identity(named, own, &answered)?;
    if !own.channels.is_empty() {
        return Err(NotNow::Follows {
            site: named.site.clone(),
        });
    }
    complete(named, own, &answered)?;
    Ok(own.server_uuid)
}

fn identity(
    named: &Named,
    own: &ServerObservation,
    answered: &[(&SiteSpec, &ServerObservation)],
) -> Result<(), NotNow> {
    if let Some(expected) = named.server_uuid.filter(|expected| *expected != own.server_uuid) {
        return Err(NotNow::Replaced {
            site: named.site.clone(),
            expected,
            found: own.server_uuid,
        });
    }
    let twin = answered
        .iter()
        .find(|(site, answer)| site.name != named.site && answer.server_uuid == own.server_uuid);
    match twin {
        Some((site, _)) => Err(NotNow::SameServer {
            one: named.site.clone(),
            other: site.name.clone(),
        }),
        None => Ok(()),
    }
}

/// It holds what is recorded of it, and everything that any site has executed or received.
fn complete(
    named: &Named,
    own: &ServerObservation,
    answered: &[(&SiteSpec, &ServerObservation)],
) -> Result<(), NotNow> {
    let executed = parse(&named.site.to_string(), &own.gtid_executed)?;
    let holds = |of: &str, set: &GtidSet| {
        let missing = set.subtract(&executed);
        if missing.is_empty() {
            return Ok(());
        }
        Err(NotNow::Incomplete {
            site: named.site.clone(),
            of: of.to_owned(),
            count: missing.count(),
            missing: missing.to_string(),
        })
    };
    if let Some(recorded) = &named.gtid_set {
        holds("the recorded set", &parse("the recorded set", recorded)?)?;
    }
    for (site, answer) in answered {
        let name = format!("site \"{}\"", site.name);
        holds(&name, &parse(&name, &answer.gtid_executed)?)?;
        for channel in &answer.channels {
            holds(&name, &parse(&name, &channel.retrieved_gtid_set)?)?;
        }
    }
    Ok(())
}

fn parse(of: &str, text: &str) -> Result<GtidSet, NotNow> {
    text.parse().map_err(|_| NotNow::InvalidGtid {
        of: of.to_owned(),
        text: text.to_owned(),
    })
}

/// The status with the intent on it; the claim is taken in the same write.
#[must_use]
pub fn intended(mut status: GroupStatus, named: &Named, server_uuid: ServerUuid, now: Timestamp) -> GroupStatus {
    let run_id = match named.by {
        NamedBy::Run(run_id) => Some(run_id),
        NamedBy::LastFailover | NamedBy::WriteLease | NamedBy::Followers => None,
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
