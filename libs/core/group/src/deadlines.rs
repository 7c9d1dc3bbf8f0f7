//! The timeouts of a planned failover. Each is measured from a timestamp in the record.

use std::time::Duration;

/// From entering `Admitting` to `AdmissionTimeout` (PF-ADM-04).
pub const ADMISSION_TIMEOUT: Duration = Duration::from_secs(120);
/// From `fence.intentTime` to `FenceFailed` (PF-FEN-03).
pub const FENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a grant remains valid. An older grant requires new probes before the source is fenced. This is also the
/// tolerated clock skew between components, because each compares the others' deadlines with its own clock.
pub const GRANT_MAX_AGE: Duration = Duration::from_secs(5);
/// How long a site may be unresponsive before it is considered lost (PF-LOS-01, PF-LOS-02).
pub const LOSS_WINDOW: Duration = Duration::from_secs(10);
/// From `promotion.intentTime` to `PromotionAborted` or `PromotionUnconfirmed` (PF-PRO-07, PF-PRO-08).
pub const PROMOTION_TIMEOUT: Duration = Duration::from_secs(120);
/// How long publication may hold the claim after the promotion is confirmed and recorded (X-NOW-01).
pub const PUBLICATION_TIMEOUT: Duration = Duration::from_secs(45);
/// From `rollback.intentTime` to `SourceLeftFenced` (PF-RBK-01).
pub const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the cache takeover may wait for its gates, in addition to `maxSyncWait` (PF-DFY-07).
pub const CACHE_GATE_TIMEOUT: Duration = Duration::from_secs(40);
/// How long the reply of a cache takeover may take beyond its own timeout (PF-DFY-03).
pub const CACHE_REPLY_GRACE_PERIOD: Duration = Duration::from_secs(12);
/// Replaces [`CACHE_REPLY_GRACE_PERIOD`] while MySQL is fenced, when any wait extends the write outage (PF-DFY-03).
pub const FENCED_CACHE_REPLY_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// The takeover timeout for a replica that is in sync. This is the shortest value that Dragonfly accepts.
pub const CACHE_TAKEOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a cache may make no progress while MySQL is fenced (PF-DFY-01).
pub const CACHE_STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A failover to a site other than the active one delays the validation of new requests for this long (PF-ADM-10).
pub const FAILOVER_SETTLING_PERIOD: Duration = Duration::from_secs(120);
/// The maximum assumed clock skew between hosts. Another host's probe counts as later than an event only beyond this
/// margin.
pub const MAX_HOST_CLOCK_SKEW: Duration = Duration::from_secs(30);
/// How long the status writer waits past a step's deadline before it ends the step itself. This gives the executing
/// component, which knows better what happened, time to report: one bus hop plus one statement timeout, rounded up.
pub const STATUS_WRITER_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// How long status writes may fail before the run ends with a terminal marker (PF-DUR-04).
pub const STATUS_STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Replaces [`STATUS_STALL_TIMEOUT`] for a run that has released the claim and has only bookkeeping left (PF-DUR-05).
pub const STATUS_STALL_TIMEOUT_AFTER_RELEASE: Duration = Duration::from_secs(10);
/// How long the topology manager may be unresponsive before a Warning Event is emitted (PF-DUR-09).
pub const MANAGER_ABSENT_WARNING_DELAY: Duration = Duration::from_secs(30);
/// How long the topology manager may be unresponsive before a run that holds the claim is ended (PF-DUR-09).
pub const MANAGER_ABSENT_TIMEOUT: Duration = Duration::from_secs(300);
/// The interval between attempts to write the terminal record of a run that was ended by a marker (PF-DUR-07).
pub const RECORD_RETRY_INTERVAL: Duration = Duration::from_secs(10);
