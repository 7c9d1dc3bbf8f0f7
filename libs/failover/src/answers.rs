//! What the sites of a group answered to a look at every one of them.

use std::collections::BTreeMap;

use bloodraven_types::group::SiteSpec;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{Group, SiteName};

use crate::fitness::must_respond;

/// What one site answered; the text says why when it did not.
pub type Answer = Result<ServerObservation, String>;

/// What the sites answered.
pub type Answers = BTreeMap<SiteName, Answer>;

pub(crate) fn answered<'a>(answers: &'a Answers, site: &SiteName) -> Option<&'a ServerObservation> {
    answers.get(site).and_then(|answer| answer.as_ref().ok())
}

pub(crate) fn silent_readers(group: &Group, answers: &Answers) -> Vec<SiteName> {
    let silent = |site: &&SiteSpec| !must_respond(group, site) && answers.get(&site.name).is_some_and(Result::is_err);
    group
        .spec
        .sites
        .iter()
        .filter(silent)
        .map(|site| site.name.clone())
        .collect()
}

/// What the peers of a run answered. Peers are all sites but those named.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peers {
    /// Peers that answered writable.
    pub writable: Vec<SiteName>,
    /// Peers that must answer and did not, with the error.
    pub unreadable: Vec<(SiteName, String)>,
    /// Readers and paused sites that did not answer.
    pub silent_readers: Vec<SiteName>,
}

/// Sorts the answers of every site but `except`.
pub fn peers(group: &Group, except: &[&SiteName], answers: &Answers) -> Peers {
    let mut peers = Peers::default();
    for site in group.spec.sites.iter().filter(|site| !except.contains(&&site.name)) {
        match answers.get(&site.name) {
            Some(Ok(answer)) if answer.is_writable() => peers.writable.push(site.name.clone()),
            Some(Ok(_)) => {}
            Some(Err(error)) if must_respond(group, site) => peers.unreadable.push((site.name.clone(), error.clone())),
            None if must_respond(group, site) => peers.unreadable.push((site.name.clone(), "not probed".to_owned())),
            Some(Err(_)) | None => peers.silent_readers.push(site.name.clone()),
        }
    }
    peers
}
