//! The kinds of a site's problems, and the table of their properties.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a kind of problem implies, apart from the jobs that each instance rules out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property {
    /// The problem is reported without making the group `Degraded`.
    Warning,
    /// The problem is about the site's data, so that only a reclone or an administrator's acceptance clears it.
    Persistent,
    /// The setting behind the problem leaves data missing after it is removed.
    SkipsChanges,
    /// Not even an administrator's choice promotes a site with this problem.
    NeverOverridden,
    /// An emergency failover removes the problem while it promotes the site.
    RepairedByPromoter,
}

macro_rules! codes {
    ($($(#[$doc:meta])+ $code:ident: [$($property:ident),*],)+) => {
        /// The value of `status.sites[].problems[].code`.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum ProblemCode {
            $($(#[$doc])+ $code,)+
            /// A code of a later release. It is written back unchanged, and has no property.
            Other(String),
        }

        impl ProblemCode {
            /// The value used in the API.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$code => stringify!($code),)+
                    Self::Other(code) => code,
                }
            }

            /// Whether problems of this kind have the property.
            pub fn has(&self, property: Property) -> bool {
                let properties: &[Property] = match self {
                    $(Self::$code => &[$(Property::$property),*],)+
                    Self::Other(_) => &[],
                };
                properties.contains(&property)
            }
        }

        impl From<String> for ProblemCode {
            fn from(code: String) -> Self {
                match code.as_str() {
                    $(stringify!($code) => Self::$code,)+
                    _ => Self::Other(code),
                }
            }
        }
    };
}

codes! {
    /// A replication filter or `IGNORE_SERVER_IDS` skips or rewrites changes.
    ReplicationFilter: [SkipsChanges],
    /// The applier skips transactions or errors, or truncates values.
    ApplierSkipsChanges: [SkipsChanges],
    /// Some changes are not written to the binary log.
    BinlogFilter: [SkipsChanges],
    /// Replicas cannot rely on the binary log.
    BinlogUnusable: [],
    /// A power failure can lose transactions that the server has committed.
    NotCrashSafe: [Warning],
    /// A channel that a failover cannot move.
    UnsupportedChannel: [RepairedByPromoter],
    /// The replication credentials cannot be configured.
    UnusableCredentials: [],
    /// A setting conflicts with that of another site.
    SettingsConflict: [],
    /// The keyring lacks the key of encrypted tables.
    CannotDecrypt: [],
    /// A semi-sync plugin is not loaded.
    SemiSyncPluginMissing: [NeverOverridden],
    /// Other replicas have channel options that this one lacks.
    ChannelOptionsMissing: [Warning],
    /// The event scheduler is off, and can be started.
    EventSchedulerOff: [RepairedByPromoter],
    /// The guard does not run, or could not run.
    GuardNotRunning: [NeverOverridden],
    /// The site lost the write lease right after it was made writable, and its sidecar is not ready. Only the survey of
    /// an emergency failover sets this code.
    LeaseNotKept: [NeverOverridden],
    /// The applier was started with an `UNTIL` condition.
    UntilCondition: [NeverOverridden],
    /// An administrator has paused the site.
    Paused: [NeverOverridden],
    /// A setting that skipped changes is gone, but the data may still lack them.
    DataMayDiffer: [Persistent],
    /// The server's own `gtid_executed` lost transactions.
    HistoryShrank: [Persistent],
    /// The primary's history shrank, so equal GTIDs no longer name equal transactions.
    SourceHistoryShrank: [Persistent],
    /// The group was restored, and the site still has its earlier data.
    NotRestored: [],
    /// The site has a new server, which has not caught up with its predecessor.
    ServerReplaced: [Persistent],
    /// The replica lacks tables of the primary that replication does not deliver.
    TablesMissing: [Persistent],
    /// The site may have transactions that a reclone discarded on their origin, and whose GTIDs the primary may have.
    DiscardedTransactions: [Persistent],
    /// The site belonged to a standby whose object was deleted, and applied again without its source.
    WasStandby: [Persistent],
    /// A former primary has committed transactions after it was seen to be fenced.
    WrittenAfterFence: [],
    /// A former primary was shut down while it accepted writes.
    UnfencedShutdown: [],
    /// A session has set `sql_log_bin`, so the site may have rows that no other site has.
    UnloggedWrites: [],
    /// The site's volume is filling up with binary logs that are still needed.
    BinaryLogsAtRisk: [Warning],
    /// `spec.binaryLogs.autoPurge` is set, but the site's sidecar does not purge logs.
    BinaryLogsUnmanaged: [Warning],
    /// The site is unreachable, and the primary has purged logs that it needs. A reachable one has the recovery state
    /// `NeedsReclone` instead.
    TransactionsPurged: [Warning],
    /// Commits hang.
    CommitsBlocked: [],
    /// The primary refuses new connections of applications.
    TooManyConnections: [Warning],
    /// The replica receives nothing although the primary commits.
    ReceiverStalled: [],
    /// The replica applies none of the transactions that it has received, although its applier is running.
    ApplierStalled: [Warning],
    /// The replica is further behind than `spec.replication.maxDataLossSeconds`.
    Stale: [],
    /// The site runs an older MySQL release series than the target of a planned failover. Only findings have this code.
    OlderReleaseSeries: [],
    /// A surveyed site is configured to acknowledge, although the status rules that out.
    UnlistedAcknowledger: [],
    /// A surveyed former primary was shut down without a fence. The problem's GTID set is the server's last transaction.
    ConfirmedByShutdown: [],
}

impl From<ProblemCode> for String {
    fn from(code: ProblemCode) -> Self {
        code.as_str().to_owned()
    }
}

impl fmt::Display for ProblemCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A code is stored as its name, and that of a later release survives a read and a write.
    #[test]
    fn every_code_is_read_and_written_back() {
        let other = ProblemCode::Other("OfALaterRelease".to_owned());
        for (text, code) in [(r#""Paused""#, ProblemCode::Paused), (r#""OfALaterRelease""#, other)] {
            assert_eq!(serde_json::from_str::<ProblemCode>(text).unwrap(), code);
            assert_eq!(serde_json::to_string(&code).unwrap(), text);
        }
    }
}
