//! The work in progress on a group's servers, as its status and annotations show it.

use bloodraven_types::annotation::{TERMINATING_PRIMARY, TERMINATING_SITES};
use bloodraven_types::backup::RESTORE_CLAIM_HOLDER;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, Reclone, SiteName};

/// Whether the admission controller has seen that the site's pod is terminating.
pub fn is_terminating(group: &Group, site: &SiteName) -> bool {
    let sites = [TERMINATING_SITES, TERMINATING_PRIMARY]
        .into_iter()
        .filter_map(|name| group.annotation(name));
    sites
        .flat_map(|sites| sites.split(','))
        .any(|name| name == site.as_str())
}

/// The reclone in progress, if any.
pub fn active_reclone(group: &Group) -> Option<&Reclone> {
    group
        .status
        .reclone
        .as_deref()
        .filter(|reclone| !reclone.phase.is_terminal())
}

/// Whether `bloodraven-backup` holds the claim for a restore, and may therefore have replaced the data of some sites.
pub fn is_replacing_data(group: &Group) -> bool {
    group.status.claim.as_ref().is_some_and(|claim| {
        claim.kind == Some(ClaimKind::Restore) && claim.holder.as_deref() == Some(RESTORE_CLAIM_HOLDER)
    })
}
