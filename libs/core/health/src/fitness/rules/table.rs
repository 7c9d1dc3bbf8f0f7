//! The table of rules, in the order in which violations are reported.

use bloodraven_group::durability;
use bloodraven_types::ProblemCode;
use bloodraven_types::fitness::SiteJob::{Acknowledger, Donor, Replica, Source, Target};

use super::Check::{Variable, With};
use super::Impact::{IncompleteReplica, Prevents, PreventsCandidate, UnreliableSource};
use super::{Remedy, Rule, channels, server};

const SKIPS: &str = "the applier can skip or truncate changes without a gap in gtid_executed";
const LOSES_WRITES: &str = "a power failure can lose acknowledged writes";

pub(super) const RULES: &[Rule] = &[
    Rule {
        problem: Some((
            ProblemCode::UntilCondition,
            Prevents(&[Target, Replica, Acknowledger, Donor]),
        )),
        check: With(|server| channels::find_until_condition(&server.settings.channels)),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::ReplicationFilter, IncompleteReplica)),
        check: With(channels::check_filters),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::ApplierSkipsChanges, IncompleteReplica)),
        check: Variable(
            "replica_skip_errors",
            |value| !matches!(value, "OFF" | ""),
            "OFF",
            SKIPS,
        ),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::ApplierSkipsChanges, IncompleteReplica)),
        check: Variable("replica_exec_mode", |value| value != "STRICT", "STRICT", SKIPS),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::ApplierSkipsChanges, IncompleteReplica)),
        check: Variable(
            "replica_type_conversions",
            |value| value.contains("ALL_LOSSY"),
            "''",
            SKIPS,
        ),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::ApplierSkipsChanges, IncompleteReplica)),
        check: Variable("sql_replica_skip_counter", |value| value != "0", "0", SKIPS),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::BinlogFilter, UnreliableSource)),
        check: With(server::check_binlog_filters),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::BinlogUnusable, UnreliableSource)),
        check: Variable(
            "log_bin",
            |value| value != "ON",
            "ON",
            "no other site can replicate from this server",
        ),
        remedy: Remedy::OptionFile("log_bin"),
    },
    Rule {
        problem: Some((ProblemCode::BinlogUnusable, UnreliableSource)),
        check: Variable(
            "log_replica_updates",
            |value| value != "ON",
            "ON",
            "no other site can get replicated transactions from this server",
        ),
        remedy: Remedy::OptionFile("log_replica_updates = ON"),
    },
    Rule {
        problem: Some((ProblemCode::BinlogUnusable, UnreliableSource)),
        check: Variable(
            "binlog_format",
            |value| value != "ROW",
            "ROW",
            "statements may produce different results on other sites",
        ),
        remedy: Remedy::Persist("binlog_format", "ROW"),
    },
    Rule {
        problem: Some((ProblemCode::BinlogUnusable, UnreliableSource)),
        check: Variable(
            "binlog_error_action",
            |value| value != "ABORT_SERVER",
            "ABORT_SERVER",
            "commits continue without a binary log after a write error",
        ),
        remedy: Remedy::Persist("binlog_error_action", "ABORT_SERVER"),
    },
    Rule {
        problem: Some((ProblemCode::CommitsBlocked, Prevents(&[Target, Replica]))),
        check: Variable("transaction_read_only", |value| value != "OFF", "OFF", "writes fail"),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::CommitsBlocked, Prevents(&[Target, Replica]))),
        check: Variable("innodb_read_only", |value| value != "OFF", "OFF", "writes fail"),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::CommitsBlocked, Prevents(&[Target, Replica]))),
        check: Variable("innodb_force_recovery", |value| value != "0", "0", "writes fail"),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::CannotDecrypt, Prevents(&[Target, Acknowledger, Donor]))),
        check: With(server::check_keyring),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::UnsupportedChannel, Prevents(&[Replica]))),
        check: With(|server| channels::find_named(&server.settings.channels)),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::UnsupportedChannel, Prevents(&[Source]))),
        check: With(channels::check_external_source),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::UnsupportedChannel, Prevents(&[Target]))),
        check: With(channels::check_auto_position),
        remedy: Remedy::AutoPosition,
    },
    Rule {
        problem: Some((ProblemCode::UnusableCredentials, Prevents(&[Replica]))),
        check: With(channels::check_credentials),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::UnusableCredentials, PreventsCandidate(&[]))),
        check: With(server::check_replication_login),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::SettingsConflict, Prevents(&[Target, Replica]))),
        check: With(server::check_server_id),
        remedy: Remedy::NewServerId,
    },
    Rule {
        problem: Some((ProblemCode::SettingsConflict, Prevents(&[Target, Replica]))),
        check: With(server::check_table_name_case),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::SemiSyncPluginMissing, PreventsCandidate(&[Target]))),
        check: With(|server| {
            server::check_semi_sync_plugin(server, "source", "master").filter(|_| durability::floor(server.group) > 0)
        }),
        remedy: Remedy::InstallSemiSync("source", "master"),
    },
    // Without a floor, a primary that runs alone is better than none.
    Rule {
        problem: Some((ProblemCode::SemiSyncPluginMissing, PreventsCandidate(&[]))),
        check: With(|server| {
            server::check_semi_sync_plugin(server, "source", "master").filter(|_| durability::floor(server.group) == 0)
        }),
        remedy: Remedy::InstallSemiSync("source", "master"),
    },
    Rule {
        problem: Some((ProblemCode::SemiSyncPluginMissing, Prevents(&[Acknowledger]))),
        check: With(|server| server::check_semi_sync_plugin(server, "replica", "slave")),
        remedy: Remedy::InstallSemiSync("replica", "slave"),
    },
    Rule {
        problem: Some((ProblemCode::GuardNotRunning, PreventsCandidate(&[Target]))),
        check: With(server::check_guard_event),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::GuardNotRunning, PreventsCandidate(&[Target]))),
        check: With(server::check_scheduler_disabled),
        remedy: Remedy::OptionFile("event_scheduler = ON"),
    },
    Rule {
        problem: Some((ProblemCode::EventSchedulerOff, PreventsCandidate(&[Target]))),
        check: With(server::check_scheduler_off),
        remedy: Remedy::StartScheduler,
    },
    Rule {
        problem: Some((ProblemCode::ChannelOptionsMissing, PreventsCandidate(&[]))),
        check: With(channels::check_options),
        remedy: Remedy::Manual,
    },
    Rule {
        problem: Some((ProblemCode::NotCrashSafe, Prevents(&[]))),
        check: Variable("sync_binlog", |value| value != "1", "1", LOSES_WRITES),
        remedy: Remedy::Persist("sync_binlog", "1"),
    },
    Rule {
        problem: Some((ProblemCode::NotCrashSafe, Prevents(&[]))),
        check: Variable(
            "innodb_flush_log_at_trx_commit",
            |value| value != "1",
            "1",
            LOSES_WRITES,
        ),
        remedy: Remedy::Persist("innodb_flush_log_at_trx_commit", "1"),
    },
    Rule {
        problem: None,
        check: With(server::check_commit_order),
        remedy: Remedy::PreserveCommitOrder,
    },
    Rule {
        problem: None,
        check: Variable(
            "relay_log_recovery",
            |value| value != "ON",
            "ON",
            "replication may stop at a corrupt relay log after a crash",
        ),
        remedy: Remedy::NextStart("relay_log_recovery", "ON"),
    },
    Rule {
        problem: None,
        check: Variable(
            "replica_net_timeout",
            |value| !matches!(value.parse::<u32>(), Ok(..=10)),
            "10",
            "an emergency failover waits until the replica times out on its unresponsive source",
        ),
        remedy: Remedy::Persist("replica_net_timeout", "10"),
    },
];

#[cfg(test)]
mod tests {
    use bloodraven_types::inspection::query::VARIABLES;

    use super::*;

    /// Every variable that a rule tests is in the snapshot, and the suggested value satisfies the rule.
    #[test]
    fn variables_are_read_and_their_fixes_work() {
        for rule in RULES {
            if let Variable(name, is_harmful, safe, _) = rule.check {
                assert!(VARIABLES.contains(&name) && !is_harmful(safe), "{name}");
                if let Remedy::Persist(set, value) | Remedy::NextStart(set, value) = rule.remedy {
                    assert_eq!((set, value), (name, safe));
                }
            }
        }
    }
}
