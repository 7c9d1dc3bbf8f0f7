//! The snapshot upgrade, for cache versions that cannot replicate to each other.
//!
//! ```text
//! rollout:   claim ─────────────────► restart the master ──────────────► restart the replicas ─────────► release
//! promoter:        drain, pause, save                   compare, route                          attach
//! ```
//!
//! The replicas keep running until the restarted master has proved that it has their data. Ending the claim is therefore
//! the whole rollback, at any step: the usual rules then replace a master that is down or has lost data.

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_types::cache_snapshot::{CacheSnapshot, SnapshotState};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, SiteName};

use crate::master::MasterState;

/// The site of the master that the claim's holder is upgrading. Other tools claim this kind without a site, and need
/// the caches left alone.
pub fn upgraded_site(group: &Group) -> Option<&SiteName> {
    let is_upgrade = matches!(
        claim::holder(group),
        Claim::Other {
            kind: ClaimKind::DragonflyUpgrade,
            ..
        }
    );
    group.status.claim.as_ref().filter(|_| is_upgrade)?.site.as_ref()
}

/// The snapshot of the upgrade that holds the claim.
pub fn current_snapshot(group: &Group) -> Option<&CacheSnapshot> {
    let snapshot = group.status.cache_snapshot.as_ref()?;
    (upgraded_site(group).is_some() && snapshot.epoch == group.epoch()).then_some(snapshot)
}

/// The master whose writes must be paused and saved now, with its replication ID.
pub fn master_to_save(group: &Group) -> Option<(&SiteName, &String)> {
    let caches = group.status.dragonfly.as_deref()?;
    let site = upgraded_site(group).filter(|site| caches.active_site.as_ref() == Some(site))?;
    match current_snapshot(group) {
        None => Some((site, caches.master_replication_id.as_ref()?)),
        Some(snapshot) => matches!(snapshot.state, SnapshotState::Saving | SnapshotState::Saved)
            .then_some((site, &snapshot.replication_id)),
    }
}

/// The snapshot's final state, once another process has replaced the saved master.
pub(super) fn judge_restart(group: &Group, leader: &MasterState) -> Option<CacheSnapshot> {
    let (upgraded, saved_id) = master_to_save(group)?;
    let mut snapshot = current_snapshot(group)?.clone();
    let problem = match leader {
        MasterState::Unavailable { .. } => return None,
        MasterState::Serving { replication_id, .. } if replication_id.as_ref() == Some(saved_id) => return None,
        MasterState::Serving { site, .. } if site != upgraded => {
            format!("the cache at \"{site}\" has become the master")
        }
        MasterState::Serving { .. } if snapshot.state != SnapshotState::Saved => {
            "the master restarted before its data was saved".to_owned()
        }
        MasterState::Serving { is_complete, .. } if *is_complete || snapshot.keys == Some(0) => {
            snapshot.state = SnapshotState::Loaded;
            return Some(snapshot);
        }
        MasterState::Serving { .. } => "no replica confirms that the restarted master has the saved data".to_owned(),
        MasterState::RestartedWithDataLoss { .. } | MasterState::NoMaster { .. } => {
            "the master restarted without the saved data; its new pod must run the same engine, keep the volume and \
             the snapshot's path, and not start as a replica"
                .to_owned()
        }
        MasterState::Unknown(why) => (*why).to_owned(),
    };
    Some(snapshot.failed(problem))
}
