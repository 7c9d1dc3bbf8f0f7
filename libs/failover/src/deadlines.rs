//! Every deadline of a planned run, each counted from a time on the record.

use std::time::Duration;

/// From entering `Admitting` to `AdmissionTimeout` (PF-ADM-04).
pub const ADMISSION: Duration = Duration::from_secs(120);
/// From `fence.intentTime` to `FenceFailed` (PF-FEN-03).
pub const FENCE: Duration = Duration::from_secs(30);
/// How long a grant is evidence: what the probes saw is looked at again before a fence rests on something older. The clocks of the
/// programs may differ by as much, since each compares deadlines of the others with its own.
pub const EVIDENCE: Duration = Duration::from_secs(5);
/// How long a site may be silent before it counts as lost (PF-LOS-01, PF-LOS-02).
pub const LOSS_WINDOW: Duration = Duration::from_secs(10);
/// From `promotion.intentTime` to `PromotionAborted` or `PromotionUnconfirmed` (PF-PRO-07, PF-PRO-08).
pub const PROMOTION: Duration = Duration::from_secs(120);
/// How long publication may keep the claim of a promotion that is confirmed and recorded (X-NOW-01).
pub const CONFIRMED_TAIL: Duration = Duration::from_secs(45);
/// From `rollback.intentTime` to `SourceLeftFenced` (PF-RBK-01).
pub const ROLLBACK: Duration = Duration::from_secs(30);
/// How long the cache takeover may wait for its gates, beside `maxSyncWait` (PF-DFY-07).
pub const CACHE_GATES: Duration = Duration::from_secs(40);
/// How long the reply of a cache takeover may take beyond its own timeout (PF-DFY-03).
pub const CACHE_REPLY: Duration = Duration::from_secs(12);
/// The same while MySQL is fenced: every moment of waiting is a moment without writes (PF-DFY-03).
pub const CACHE_REPLY_FENCED: Duration = Duration::from_millis(500);
/// The timeout of a takeover by a replica that has kept up. It is the shortest that Dragonfly accepts.
pub const CACHE_TAKEOVER: Duration = Duration::from_secs(1);
/// How long a cache may make no progress while MySQL is fenced (PF-DFY-01).
pub const CACHE_STALL: Duration = Duration::from_secs(1);
/// A new request waits, unvalidated, for a failover recorded this recently elsewhere (PF-ADM-10).
pub const UNSETTLED_AFTER_FAILOVER: Duration = Duration::from_secs(120);
/// How far two machines' clocks may be apart: a look by another one's clock counts as later only beyond this.
pub const CLOCKS_APART: Duration = Duration::from_secs(30);
/// How much longer than the program that carries a step out the status writer waits before it ends that step by itself: that program knows
/// better what happened, so it is given the time to say so. One bus hop and one statement timeout, rounded up.
pub const RECORD_WRITER_GRACE: Duration = Duration::from_secs(3);
/// How long status writes may fail before the run ends with a terminal marker (PF-DUR-04).
pub const STALL: Duration = Duration::from_secs(120);
/// The same for a run that has released its claim, so that only its bookkeeping is left (PF-DUR-05).
pub const STALL_AFTER_RELEASE: Duration = Duration::from_secs(10);
/// How long no topology manager may answer before that is told (PF-DUR-09).
pub const MANAGER_ABSENT_TOLD: Duration = Duration::from_secs(30);
/// How long no topology manager may answer before a run that holds the claim ends (PF-DUR-09).
pub const MANAGER_ABSENT: Duration = Duration::from_secs(300);
/// How often the terminal record of a run that a marker ended is tried (PF-DUR-07).
pub const RECORD_RETRY: Duration = Duration::from_secs(10);
