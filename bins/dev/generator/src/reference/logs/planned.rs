//! The log lines of planned failovers.

pub(super) const MEANINGS: &[(&str, &str)] = &[
    (
        "holding sessions for a planned failover",
        "A proxy has begun to pause its sessions between transactions.",
    ),
    (
        "the planned failover has not completed; sessions resume if its source is writable",
        "A proxy has held its sessions for three quarters of `proxy.hold-timeout`.",
    ),
    (
        "a planned failover is asked for",
        "A request annotation was seen. The status writer decides whether to accept it.",
    ),
    (
        "requested a planned failover",
        "The admission controller set the request annotation itself. `cause` says why: a terminating pod or a schedule.",
    ),
    (
        "cross-site action deferred: planned failover in progress",
        "A site was lost, or two sites are writable, while a planned failover holds the claim. This is handled after the run ends.",
    ),
    (
        "planned failover: claim released",
        "The run no longer holds the claim. `why` gives the cause.",
    ),
    (
        "planned failover: a failover was recorded during the run; the unconfirmed target is not named",
        "The run ended without knowing whether its target is writable, and another failover happened in the meantime. Check every site.",
    ),
    (
        "planned failover: could not record the promotion's confirmation; keeping the claim",
        "The promotion is complete and recorded. Writing the confirmed annotation is retried, and automation waits until it succeeds.",
    ),
    (
        "planned failover: named fenced source for re-assert",
        "The run left its own fence on the source. Automation will make the source writable again.",
    ),
    (
        "planned failover: promotion already recorded; publishing without the claim",
        "A restarted controller found the promotion already recorded. Only the run's bookkeeping remains.",
    ),
    (
        "planned failover: released an automation hold no durable record backs",
        "An automation hold was released because the group no longer records it, although no administrator acknowledged it.",
    ),
    (
        "planned failover: status stalled, but another run's hold marker stands; keeping the claim",
        "The run cannot end with a terminal marker, because that would replace the marker of a hold. Resolve and acknowledge the hold.",
    ),
    (
        "planned failover: status stalled, but the promotion's failover record is not durable yet; retrying",
        "A run with a confirmed promotion can end with a terminal marker only after its failover record has been read back.",
    ),
    (
        "planned failover: status stalled; ended the run with a terminal marker",
        "The group's status could not be written for too long. The terminal marker annotation records the run's result.",
    ),
    (
        "planned failover: confirming recorded side effect",
        "A restarted controller is checking the effect of its predecessor's step before it continues.",
    ),
    (
        "planned failover: could not restore the target's super_read_only",
        "A rollback found the target at `super_read_only=OFF` and could not turn it back on. The source stays fenced in the meantime.",
    ),
    (
        "planned failover: clients come back to the source as fast as their sessions are ended, or these do not end; they cannot write",
        "`drainTimeout` has expired and the run continues. `session` is one of the remaining sessions. Point the client at the primary Service.",
    ),
    (
        "planned failover: draining the source failed",
        "Sessions on the fenced source could not be listed or killed. They cannot write, and the drain continues.",
    ),
    (
        "planned failover: event",
        "An Event was emitted for the run. `event` is its reason and `message` is its text.",
    ),
    (
        "planned failover: rollback found another writable site beside the source",
        "A site that the run did not touch is also writable. Split-brain resolution handles it.",
    ),
    (
        "planned failover: the group was recreated; its claim slot starts empty",
        "The group was deleted and recreated while the old object's claim was held. The new object does not inherit the claim.",
    ),
    (
        "reconcile failed while a planned failover is in flight; retrying on the planned-failover cadence",
        "An unrelated reconcile step for the group failed. The run's deadlines are still enforced.",
    ),
    (
        "planned failover: status write ambiguous; settling",
        "The result of a status write is unknown. The run pauses until it has established whether the write was applied.",
    ),
];
