//! The encryption keys that must stay in the group's Secret.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_types::Group;
use bloodraven_types::encryption::KeyNumber;

/// One row for each key, and one for each kind of problem with the Secret.
pub(super) fn key_rows(group: &Group) -> Vec<(&'static str, String)> {
    let sites = &group.status.encryption;
    let mut keys: BTreeMap<KeyNumber, Vec<String>> = BTreeMap::new();
    for (site, needed) in sites {
        keys.entry(needed.key).or_default().push(if needed.incomplete {
            format!("{site} (rotation incomplete)")
        } else {
            site.clone()
        });
    }
    let keys = keys
        .into_iter()
        .map(|(key, sites)| ("Needed key", format!("{key} at {}", sites.join(", "))));
    let problems = BTreeSet::from_iter(sites.values().filter_map(|report| report.problem.clone()));
    keys.chain(problems.into_iter().map(|problem| ("Missing key", problem)))
        .collect()
}
