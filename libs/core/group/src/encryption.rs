//! The sites' encryption keys in the status, and the site whose keys are being rotated.
//!
//! A rotation is a restart. It holds no claim while that lasts, so that emergency failovers and repairs go on.

use std::collections::BTreeMap;

use bloodraven_types::annotation::ROTATING_KEYRING;
use bloodraven_types::encryption::{KeyNumber, NeededKey};
use bloodraven_types::{Group, SiteName, SiteState};

use crate::fitness;

/// The value of [`ROTATING_KEYRING`].
pub fn rotation_mark(site: &SiteName, key: KeyNumber) -> String {
    format!("{site}:key={key}")
}

/// The key that the site is rotating to. A server accepts connections only after its rotation.
pub fn pending_key(group: &Group, site: &SiteName) -> Option<KeyNumber> {
    let mark = group.annotation(ROTATING_KEYRING)?;
    let key = KeyNumber::from_name(mark.strip_prefix(site.as_str())?.strip_prefix(":key=")?)?;
    let is_back = fitness::status_of(group, site).is_some_and(|status| status.state == SiteState::ReadOnly);
    (current_key(group, site) < Some(key) || !is_back).then_some(key)
}

/// The key that the site last reported to encrypt with.
pub fn current_key(group: &Group, site: &SiteName) -> Option<KeyNumber> {
    Some(group.status.encryption.get(site.as_str())?.key)
}

/// Names a site whose next pod could not start, because the Secret lacks its key.
pub fn describe_missing_key(group: &Group) -> Option<String> {
    let mut sites = group.status.encryption.iter();
    sites.find_map(|(site, needed)| {
        Some(format!(
            "a new pod of \"{site}\" could not start: {}",
            needed.problem.as_ref()?
        ))
    })
}

/// `status.encryption` after a sidecar's report, if that changes it.
pub fn record_keys(group: &Group, site: &SiteName, report: Option<&NeededKey>) -> Option<BTreeMap<String, NeededKey>> {
    let mut sites = group.status.encryption.clone();
    let is_running = fitness::status_of(group, site)
        .is_some_and(|status| matches!(status.state, SiteState::ReadOnly | SiteState::Writable));
    match report {
        Some(needed) => sites.insert(site.to_string(), needed.clone()),
        // A pod without the Secret does not make the volume plain. Its server cannot start.
        None if !is_running => None,
        None => sites.remove(site.as_str()),
    };
    sites.retain(|name, _| group.site(&SiteName::new(name)).is_some());
    (sites != group.status.encryption).then_some(sites)
}
