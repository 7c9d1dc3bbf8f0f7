//! The results of probing every site of a group.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::group::SiteSpec;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{Group, SiteName};

use crate::fitness::must_respond;

/// Why a site could not be probed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// The site was removed from the group.
    #[error("site \"{0}\" is not in spec.sites")]
    UnknownSite(SiteName),
    /// The connection or a statement failed, with this message from the database client.
    #[error("{0}")]
    Failed(String),
    /// The server did not respond in time.
    #[error("{site} did not respond within {limit:?}")]
    TimedOut {
        /// The site.
        site: SiteName,
        /// The timeout.
        limit: Duration,
    },
}

/// One site's probe result: an observation, or the error.
pub type ProbeResult = Result<ServerObservation, ProbeError>;

/// The probe results by site.
pub type ProbeResults = BTreeMap<SiteName, ProbeResult>;

/// The observation of a site that has responded.
pub fn observation_of<'a>(answers: &'a ProbeResults, site: &SiteName) -> Option<&'a ServerObservation> {
    answers.get(site).and_then(|answer| answer.as_ref().ok())
}

/// The sites that did not respond, and that a planned failover does not need.
pub fn find_unresponsive_readers(group: &Group, answers: &ProbeResults) -> Vec<SiteName> {
    let silent = |site: &&SiteSpec| !must_respond(group, site) && answers.get(&site.name).is_some_and(Result::is_err);
    group
        .spec
        .sites
        .iter()
        .filter(silent)
        .map(|site| site.name.clone())
        .collect()
}

/// The probe results of a run's peers, which are all sites that the caller did not exclude.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peers {
    /// Peers that are writable.
    pub writable: Vec<SiteName>,
    /// Peers that must respond but did not, each with its error.
    pub unreadable: Vec<(SiteName, String)>,
    /// Readers and paused sites that did not respond.
    pub unresponsive_readers: Vec<SiteName>,
}

/// Classifies the probe results of all sites that are not in `except`.
pub fn classify_peers(group: &Group, except: &[&SiteName], answers: &ProbeResults) -> Peers {
    let mut peers = Peers::default();
    for site in group.spec.sites.iter().filter(|site| !except.contains(&&site.name)) {
        match answers.get(&site.name) {
            Some(Ok(answer)) if answer.is_writable() => peers.writable.push(site.name.clone()),
            Some(Ok(_)) => {}
            Some(Err(error)) if must_respond(group, site) => {
                peers.unreadable.push((site.name.clone(), error.to_string()))
            }
            None if must_respond(group, site) => peers.unreadable.push((site.name.clone(), "not probed".to_owned())),
            Some(Err(_)) | None => peers.unresponsive_readers.push(site.name.clone()),
        }
    }
    peers
}
