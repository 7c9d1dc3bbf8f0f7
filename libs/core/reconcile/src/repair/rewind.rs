//! Decides when a former primary's tail, the transactions that its successor lacks, is saved and cut from its binary log.
//!
//! A commit that waits for an acknowledgement is in the binary log, but only prepared in InnoDB. Crash recovery commits it if the
//! log has it, and otherwise rolls it back. InnoDB keeps the GTIDs of what it had committed, so a cut cannot hide those.
//! The sidecar therefore cuts only after a crash, and only a tail of uncommitted, uncompressed changes to InnoDB rows.
//!
//! Replicas and other readers may have received the tail. The server therefore gets a new UUID with the cut, and the tail's GTIDs
//! are never assigned again.
//!
//! # Example
//!
//! The group has the defaults: semi-synchronous replication, and automatic rejoin.
//!
//! ```text
//! iad commits iad:1-40. It writes iad:41 to its binary log, waits for an acknowledgement, and crashes
//! the failover hears from enough acknowledgers. None has iad:41, so its client was never told of a success. pdx is promoted
//! iad's pod restarts. Before mysqld starts, rewind.sh asks the sidecar, which calls decide_start
//! the sidecar saves iad:41. The script writes the new UUID, and then truncates the log after iad:40
//! crash recovery does not find iad:41 in the log, and rolls it back. iad has a prefix of pdx's history, and replicates
//! ```
//!
//! The decision must precede the start, because recovery would commit `iad:41`, and only a reclone could then remove it. That is why a
//! former primary [waits](StartDecision::Wait) while a failover may still replace it. It does not wait if none can, because it may
//! be the only possible writer.
//!
//! The two mistakes are not equally bad. Starting unchanged costs a reclone at worst, whereas a wrong cut loses an acknowledged
//! write. So the cut needs a [proof](bloodraven_group::tail::prove_unacknowledged), and every doubt or timeout starts the server
//! unchanged.

use bloodraven_group::tail::replacement_of;
use bloodraven_group::{fitness, primary, restore, site_data, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{DivergentTail, EmergencyWaitReason};
use bloodraven_types::{Group, RunId, ServerUuid, SiteName, SiteRole, SiteSpec, SiteState, Timestamp};

use super::rejoin::is_automatic;

/// The point at which the group went on without a former primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fork {
    /// The emergency failover.
    pub run_id: RunId,
    /// The transactions that the successor had at its promotion.
    pub history: GtidSet,
    /// The UUID that the server gets if it is rewound.
    pub next_server_uuid: ServerUuid,
    /// A later commit may be an administrator's, which only a probe of the running server can tell.
    pub fenced_by: Timestamp,
}

/// What to do before a crashed server starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartDecision {
    /// Wait for the failover that replaces the server.
    Wait,
    /// Start the server unchanged, for this reason.
    Unchanged(&'static str),
    /// Cut the tail, if it was [never acknowledged](bloodraven_group::tail::prove_unacknowledged).
    Rewind(Fork),
}

impl Fork {
    /// The fork at which a failover replaced the site, if the status has the successor's GTID set.
    pub fn of(group: &Group, site: &SiteName) -> Option<Self> {
        let (replaced, history) = replacement_of(group, site)?;
        Some(Self {
            run_id: replaced.run_id,
            history: history?.parse().ok()?,
            next_server_uuid: replaced.server_uuid.after_rewind(),
            fenced_by: replaced.promotion_time.after(group.spec.sidecar.lease_timeout.get()),
        })
    }
}

/// Decides on a group that was read after the server had stopped.
pub fn decide_start(group: &Group, site: &SiteName) -> StartDecision {
    if !is_automatic(group) || group.spec.wait_count().is_none() {
        return StartDecision::Unchanged(
            "a rewind needs spec.replication.rejoin: Automatic and semi-synchronous replication",
        );
    }
    if fitness::is_paused(group, site) {
        return StartDecision::Unchanged("the site is paused");
    }
    if restore::is_replacing_data(group) {
        return StartDecision::Unchanged("a restore is replacing the group's data");
    }
    if let Some(fork) = Fork::of(group, site) {
        return StartDecision::Rewind(fork);
    }
    let live = group.status.emergency.as_deref().filter(|run| run.is_live());
    let was_primary = primary::last_promoted(group).is_some_and(|last| last.site == *site)
        || live.is_some_and(|run| run.source_site.as_ref() == Some(site));
    if !was_primary {
        StartDecision::Unchanged("no failover proves that it has unacknowledged transactions")
    } else if live
        .and_then(|run| run.wait_reason)
        .is_some_and(|reason| reason != EmergencyWaitReason::LeaseNotEnded)
    {
        StartDecision::Unchanged("the failover cannot proceed, and may need this server")
    } else if live.is_some_and(|run| run.target_site.as_ref().is_some_and(|target| target != site)) {
        // The status may already describe the successor as the primary.
        StartDecision::Wait
    } else {
        obstacle_to_succession(group, site).map_or(StartDecision::Wait, StartDecision::Unchanged)
    }
}

/// Why no failover will replace this primary with a proof of its tail. Most of these keep one from being recorded at all, so
/// no wait reason would ever show them. Starting unchanged is always safe, and at worst costs a reclone.
fn obstacle_to_succession(group: &Group, site: &SiteName) -> Option<&'static str> {
    let server = fitness::status_of(group, site).and_then(|status| status.server_uuid);
    let in_force = group.status.semi_sync.as_ref().and_then(|status| status.in_force);
    let could_succeed = |other: &SiteSpec| {
        let is_down = fitness::status_of(group, &other.name).is_some_and(|seen| seen.state == SiteState::Unreachable);
        other.name != *site
            && other.role == SiteRole::PrimaryCandidate
            && !is_down
            && !fitness::is_paused(group, &other.name)
    };
    if standby::is_standby(group) {
        Some("the group is a standby")
    } else if !primary::is_replaced_automatically(group) {
        Some("spec.writeLease.enabled is false, so no site replaces it automatically")
    } else if in_force.is_none_or(|in_force| server.is_some_and(|server| server != in_force.server_uuid)) {
        Some("its commits did not wait for a replica, so it may have the only copy of them")
    } else if !group.spec.sites.iter().any(could_succeed) {
        Some("no other candidate is available to replace it")
    } else {
        None
    }
}

/// The errant transactions of a running former primary, which must be saved before it can be recloned automatically.
/// They are saved under either policy, because only the logs show a shutdown that the sidecar has missed.
pub fn tail_to_save<'a>(group: &'a Group, site: &SiteName) -> Option<&'a str> {
    let status = fitness::status_of(group, site)?;
    let is_due =
        status.divergent_tail == Some(DivergentTail::NeverAcknowledged) && replacement_of(group, site).is_some();
    // A reclone has begun, and its mark is in no log.
    let is_marked = |errant: &str| {
        errant
            .parse()
            .is_ok_and(|errant| site_data::has_discarded_data(&errant))
    };
    status
        .divergent_gtid
        .as_deref()
        .filter(|errant| is_due && !is_marked(errant))
}
