//! The facts of a successful run from `iad` to `pdx`, and the failure of each step.

use bloodraven_types::fact::{
    CacheFailed, CacheOffset, CacheSynced, CacheTakenOver, CaughtUp, Drained, Fact, Fenced, Granted, Promoted,
    PromotionFailed, PromotionReach, Published, Refused, StepFailed, TargetRestored, UnfenceFailed, UnfenceObstacle,
    Unfenced, Waiting,
};
use bloodraven_types::{Reason, StepState, Timestamp, WaitReason};

use super::groups::{IAD, PDX, at, gtids, server, site};

/// The executed GTID set of `iad` when it was fenced.
pub(crate) fn fenced_set() -> String {
    gtids(IAD, "1-100")
}

pub(crate) fn granted() -> Fact {
    granted_at(None)
}

pub(crate) fn granted_at(time: Option<Timestamp>) -> Fact {
    granted_with_change(|grant| grant.time = time)
}

pub(crate) fn granted_with_change(change: impl FnOnce(&mut Granted)) -> Fact {
    let mut grant = Granted {
        source: site(IAD),
        source_server_uuid: server(IAD),
        target_server_uuid: server(PDX),
        unreachable_readers: Vec::new(),
        warnings: Vec::new(),
        remarks: Vec::new(),
        time: None,
        cache_skip_reason: None,
    };
    change(&mut grant);
    Fact::Granted(grant)
}

pub(crate) fn waiting(reason: WaitReason, detail: &str) -> Fact {
    Fact::Waiting(Waiting {
        reason,
        detail: detail.to_owned(),
    })
}

pub(crate) fn refused(reason: Reason) -> Fact {
    Fact::Refused(Refused {
        reason,
        detail: "injected".to_owned(),
    })
}

pub(crate) fn fenced() -> Fact {
    fenced_with(&fenced_set())
}

pub(crate) fn fenced_with(gtid_set: &str) -> Fact {
    fenced_with_change(|fence| gtid_set.clone_into(&mut fence.gtid_set))
}

pub(crate) fn fenced_with_change(change: impl FnOnce(&mut Fenced)) -> Fact {
    let mut fence = Fenced {
        source_server_uuid: server(IAD),
        gtid_set: fenced_set(),
        apply_time: at(1),
        unreachable_peers: Vec::new(),
        ended_sessions: Vec::new(),
        target_caught_up: None,
    };
    change(&mut fence);
    Fact::Fenced(fence)
}

fn step_failed(reason: Reason) -> StepFailed {
    StepFailed {
        reason,
        detail: "injected".to_owned(),
        sent: false,
    }
}

pub(crate) fn fence_failed(reason: Reason) -> Fact {
    Fact::FenceFailed(step_failed(reason))
}

pub(crate) fn drained() -> Fact {
    Fact::Drained(Drained {
        remaining_connections: Some(0),
        killed: 3,
        error: None,
        protected_sessions: Vec::new(),
    })
}

pub(crate) fn drain_failed(reason: Reason) -> Fact {
    Fact::DrainFailed(step_failed(reason))
}

pub(crate) fn caught_up() -> Fact {
    caught_up_with(&fenced_set())
}

pub(crate) fn caught_up_with(gtid_executed: &str) -> Fact {
    Fact::CaughtUp(CaughtUp {
        target_server_uuid: server(PDX),
        gtid_executed: gtid_executed.to_owned(),
    })
}

pub(crate) fn catch_up_failed(reason: Reason) -> Fact {
    Fact::CatchUpFailed(step_failed(reason))
}

pub(crate) fn cache_offset(offset: Option<u64>) -> Fact {
    Fact::CacheOffset(CacheOffset { offset })
}

pub(crate) fn cache_synced(target_offset: u64) -> Fact {
    Fact::CacheSynced(CacheSynced {
        target_offset,
        source_offset: None,
        method: None,
    })
}

pub(crate) fn cache_taken_over() -> Fact {
    Fact::CacheTakenOver(CacheTakenOver {
        target_offset: Some(81_723),
        method: None,
        replication_id: Some("two".to_owned()),
    })
}

pub(crate) fn cache_failed(reason: Reason) -> Fact {
    Fact::CacheFailed(CacheFailed {
        reason,
        detail: "injected".to_owned(),
        deferred: false,
        no_loss_found: false,
    })
}

pub(crate) fn promoted() -> Fact {
    promoted_at(9)
}

pub(crate) fn promoted_at(seconds: i64) -> Fact {
    promoted_with_change(|promotion| promotion.confirmation_time = at(seconds))
}

pub(crate) fn promoted_with_change(change: impl FnOnce(&mut Promoted)) -> Fact {
    let mut promotion = Promoted {
        target_server_uuid: server(PDX),
        confirmation_time: at(9),
        unreachable_peers: Vec::new(),
        last_replica_session: None,
    };
    change(&mut promotion);
    Fact::Promoted(promotion)
}

pub(crate) fn promotion_failed(reason: Reason, reached: PromotionReach) -> Fact {
    Fact::PromotionFailed(PromotionFailed {
        reason,
        detail: "injected".to_owned(),
        reached,
        ambiguous_sites: Vec::new(),
    })
}

pub(crate) fn restored() -> Fact {
    Fact::TargetRestored(target(true, true))
}

pub(crate) fn target(super_read_only: bool, replicating: bool) -> TargetRestored {
    TargetRestored {
        super_read_only,
        replicating,
        detail: String::new(),
    }
}

pub(crate) fn unfenced() -> Fact {
    source_writable(IAD, false, target(true, true))
}

/// Reports that the source is writable again, or already was, with the target in the given state.
pub(crate) fn source_writable(source: &str, already_writable: bool, target: TargetRestored) -> Fact {
    Fact::Unfenced(Unfenced {
        source_server_uuid: server(source),
        already_writable,
        target,
    })
}

pub(crate) fn unfence_failed(cause: UnfenceObstacle) -> Fact {
    unfence_failed_with_change(cause, |_| ())
}

pub(crate) fn unfence_failed_with_change(cause: UnfenceObstacle, change: impl FnOnce(&mut UnfenceFailed)) -> Fact {
    let mut failed = UnfenceFailed {
        cause,
        detail: "injected".to_owned(),
        target_replicating: true,
        ambiguous_sites: Vec::new(),
        source_server_uuid: None,
    };
    change(&mut failed);
    Fact::UnfenceFailed(failed)
}

pub(crate) fn published() -> Fact {
    published_dns(None)
}

pub(crate) fn published_dns(dns: Option<StepState>) -> Fact {
    published_with_change(|published| {
        published.dns = dns;
        published.dns_error = (dns == Some(StepState::Failed)).then(|| "the zone answers 503".to_owned());
    })
}

pub(crate) fn published_with_change(change: impl FnOnce(&mut Published)) -> Fact {
    let mut published = Published {
        dns: None,
        dns_error: None,
        label_error: None,
        attempt_time: at(9),
    };
    change(&mut published);
    Fact::Published(published)
}

/// One plausible fact of each kind.
pub(crate) fn one_of_each() -> Vec<Fact> {
    vec![
        Fact::Requested(bloodraven_types::fact::Requested { value: PDX.to_owned() }),
        Fact::Cancelled(bloodraven_types::fact::Cancelled {}),
        granted(),
        waiting(WaitReason::PeerUnreadable, "fra does not answer"),
        refused(Reason::TargetUnhealthy),
        fenced(),
        fence_failed(Reason::FenceFailed),
        drained(),
        drain_failed(Reason::SourceLost),
        caught_up(),
        Fact::Lagging(bloodraven_types::fact::Lagging {
            missing_transactions: 7,
        }),
        catch_up_failed(Reason::LagTimeout),
        cache_offset(Some(81_723)),
        cache_synced(81_723),
        cache_taken_over(),
        cache_failed(Reason::DragonflySyncTimeout),
        promoted(),
        promotion_failed(Reason::TargetLost, PromotionReach::NothingWritten),
        restored(),
        unfenced(),
        unfence_failed(UnfenceObstacle::StatementsFailed),
        published(),
    ]
}
