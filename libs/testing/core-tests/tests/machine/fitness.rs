//! Site fitness assessment: harmful settings, their lasting effects, and lag.

use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_group::lineage::tombstones::tombstones_for;
use bloodraven_group::lineage::{History, SiteData};
use bloodraven_gtid::GtidSet;
use bloodraven_health::fitness::Tracker;
use bloodraven_health::fitness::rules::Settings;
use bloodraven_health::fitness::settings::assess;
use bloodraven_health::fitness::tables::ComparedTables;
use bloodraven_reconcile::repair::reclone::reservation::Reservation;
use bloodraven_reconcile::repair::reclone::{self, DataLoss, RequestDecision, Survey};
use bloodraven_types::annotation::ACCEPTED_DATA;
use bloodraven_types::enums::Durability;
use bloodraven_types::fitness::{FullCopy, SiteJob, SiteProblem};
use bloodraven_types::inspection::{ServerSettings, TableInventory};
use bloodraven_types::{Group, HolderIdentity, ProblemCode, RecloneRequest, SiteRole, SiteState};

use crate::kit::monitor::Monitor;
use crate::kit::{AMS, FRA, IAD, PDX, at, groups, gtids, server, servers, site};

fn settings_with_filter() -> ServerSettings {
    let mut settings = ServerSettings::default();
    settings
        .replication_filters
        .push("REPLICATE_IGNORE_DB=(audit)".to_owned());
    settings
}

fn problems_of(name: &str, settings: ServerSettings) -> Vec<SiteProblem> {
    let group = groups::orders();
    let all = Settings::from([(site(name), settings)]);
    assess(&group, group.site(&site(name)).unwrap(), &all, Some(&site(IAD)))
}

/// Every variable that lets a server skip or hide changes rules out a candidate and is named, unless it has a safe
/// value.
#[test]
fn harmful_variables_rule_out_a_candidate() {
    let cases = [
        ("replica_skip_errors", "1062", "OFF"),
        ("replica_exec_mode", "IDEMPOTENT", "STRICT"),
        ("replica_type_conversions", "ALL_LOSSY,ALL_SIGNED", "ALL_NON_LOSSY"),
        ("sql_replica_skip_counter", "1", "0"),
        ("init_connect", "SET SQL_LOG_BIN = 0", "SET NAMES utf8mb4"),
        ("log_replica_updates", "OFF", "ON"),
        ("binlog_format", "STATEMENT", "ROW"),
        ("binlog_error_action", "IGNORE_ERROR", "ABORT_SERVER"),
        ("server_id", "0", "2"),
        ("transaction_read_only", "ON", "OFF"),
        ("innodb_force_recovery", "1", "0"),
    ];
    for (name, harmful, safe) in cases {
        let with = |value: &str| {
            let mut settings = ServerSettings::default();
            settings.variables.insert(name.to_owned(), value.to_owned());
            problems_of(PDX, settings)
        };
        assert_eq!(with(safe), [], "{name}={safe}");
        let problems = with(harmful);
        let problem = fitness::blocking_problem(&problems, SiteJob::Target).expect(name);
        assert!(problem.message.contains(name), "{problem:?}");
    }
}

/// A filter rules out only the jobs that the site's role can have.
#[test]
fn a_filter_affects_each_role_differently() {
    let jobs = |name| problems_of(name, settings_with_filter()).remove(0).unfit_for;
    assert!(jobs(PDX).contains(&SiteJob::Target));
    assert_eq!(jobs(FRA), [SiteJob::Acknowledger, SiteJob::Donor]);
    assert_eq!(jobs(AMS), [SiteJob::Donor]);
}

/// A removed filter is remembered across restarts until the data is accepted, and the acceptance does not cover a later
/// filter.
#[test]
fn a_removed_filter_is_remembered_until_the_data_is_accepted() {
    let mut monitor = Monitor::new();
    monitor.poll_healthy(PDX, 5);
    monitor.poll(PDX, 9, settings_with_filter(), None);
    monitor.restart();
    monitor.poll_healthy(PDX, 9);
    monitor.restart();
    monitor.poll_healthy(PDX, 10);
    assert_eq!(monitor.problem_codes(PDX), [ProblemCode::DataMayDiffer]);

    let accepted = format!("{PDX}={}", at(0));
    monitor.group.annotations.insert(ACCEPTED_DATA.to_owned(), accepted);
    monitor.poll_healthy(PDX, 10);
    assert!(monitor.problem_codes(PDX).is_empty());

    monitor.poll(PDX, 11, settings_with_filter(), None);
    monitor.poll_healthy(PDX, 11);
    assert_eq!(monitor.problem_codes(PDX), [ProblemCode::DataMayDiffer]);
}

/// A problem with a site's data that was recorded under another role rules out the promotion as soon as the role
/// changes.
#[test]
fn a_recorded_problem_applies_to_a_new_role() {
    for (name, is_removed) in [(FRA, true), (FRA, false), (AMS, true), (AMS, false)] {
        let mut monitor = Monitor::new();
        monitor.poll(name, 9, settings_with_filter(), None);
        if is_removed {
            monitor.poll_healthy(name, 9);
        }
        for spec in &mut monitor.group.spec.sites {
            spec.role = SiteRole::PrimaryCandidate;
        }
        let problems = fitness::merge_problems(&monitor.group, &site(name), Some(&[]));
        assert_eq!(
            problems[0].unfit_for,
            [SiteJob::Target, SiteJob::Acknowledger, SiteJob::Donor]
        );
    }
}

/// A replica that someone makes writable keeps its problem, which only a recorded promotion clears.
#[test]
fn being_writable_does_not_clear_a_problem() {
    let mut monitor = Monitor::new();
    monitor.poll(PDX, 9, settings_with_filter(), None);
    monitor.poll_healthy(PDX, 9);
    for primary in [IAD, PDX] {
        monitor.group.status.active_site = Some(site(primary));
        let writable = servers::primary(PDX);
        monitor
            .tracker
            .record_probe(&monitor.group, &site(PDX), &writable, at(0), Duration::ZERO);
        monitor.poll_healthy(FRA, 9);
        assert_eq!(monitor.problem_codes(PDX).is_empty(), primary == PDX);
    }
}

/// Replicas count as full copies only if the primary was seen without tables, and a restart preserves that.
#[test]
fn replicas_of_an_empty_primary_are_full_copies() {
    for has_no_tables in [false, true] {
        let mut monitor = Monitor::new();
        let settings = ServerSettings {
            has_no_tables,
            ..ServerSettings::default()
        };
        monitor.poll(IAD, 1, settings, None);
        monitor.restart();
        monitor.poll_healthy(PDX, 1);
        let found = [IAD, PDX].map(|name| groups::status_of(&mut monitor.group, name).full_copy);
        assert_eq!(
            found,
            [Some(FullCopy::Original), has_no_tables.then_some(FullCopy::Replicated)]
        );
    }
}

/// A new server that has caught up stays unfit until its tables are compared, and then for as long as some are missing.
#[test]
fn a_new_server_needs_all_tables() {
    let mut monitor = Monitor::new();
    let before = groups::status_of(&mut monitor.group, PDX);
    (before.server_uuid, before.last_seen) = (Some(server(AMS)), Some(at(0)));
    before.gtid_executed = Some(gtids(IAD, "1-5"));
    monitor.restart();
    monitor.poll_healthy(IAD, 5);
    for (of, missing, expected) in [
        (AMS, vec![], vec![ProblemCode::ServerReplaced]),
        (PDX, vec!["app.legacy".to_owned()], vec![ProblemCode::TablesMissing]),
        (PDX, vec![], vec![]),
    ] {
        let compared = ComparedTables {
            server: server(of),
            missing: Some(missing),
        };
        monitor.poll_healthy(PDX, 5);
        monitor
            .tracker
            .record_tables(&monitor.group, &site(PDX), &compared, at(0));
        monitor.poll_healthy(PDX, 5);
        assert_eq!(monitor.problem_codes(PDX), expected);
    }
}

/// The tables that a running clone has dropped do not count as missing afterwards.
#[test]
fn a_comparison_during_a_clone_is_ignored() {
    let mut monitor = Monitor::new();
    let reclone = serde_json::json!({"site": PDX, "serverUUID": server(PDX), "phase": "Cloning", "startTime": at(0)});
    monitor.group.status.reclone = serde_json::from_value(reclone).unwrap();
    monitor.poll_healthy(IAD, 5);
    monitor.poll_healthy(PDX, 5);
    let compared = ComparedTables {
        server: server(PDX),
        missing: Some(vec!["app.orders".to_owned()]),
    };
    monitor
        .tracker
        .record_tables(&monitor.group, &site(PDX), &compared, at(5));
    monitor.poll_healthy(PDX, 5);
    assert!(!monitor.problem_codes(PDX).contains(&ProblemCode::TablesMissing));
}

/// A primary's binary log filter is remembered even if it let no transaction through.
#[test]
fn unlogged_writes_are_remembered() {
    let mut monitor = Monitor::new();
    let mut settings = ServerSettings::default();
    settings.binlog_filters.push("binlog-ignore-db=app".to_owned());
    monitor.poll_healthy(IAD, 5);
    monitor.poll(IAD, 5, settings, None);
    monitor.poll_healthy(IAD, 5);
    assert_eq!(monitor.problem_codes(IAD), [ProblemCode::DataMayDiffer]);
}

/// A site that was down while a reclone discarded GTIDs is fit again only if it returns without them.
#[test]
fn discarded_gtids_are_remembered_after_their_reuse() {
    for (count, expected) in [(5, vec![]), (7, vec![ProblemCode::DiscardedTransactions])] {
        let mut monitor = Monitor::new();
        for (phase, primary) in [("Cloning", 5), ("Succeeded", 20)] {
            let reclone = serde_json::json!({
                "site": IAD, "serverUUID": server(IAD), "phase": phase, "startTime": at(0), "discardedGtid": gtids(IAD, "6-7"),
            });
            monitor.group.status.reclone = serde_json::from_value(reclone).unwrap();
            monitor.poll_healthy(IAD, primary);
            monitor.restart();
        }
        monitor.poll_healthy(FRA, count);
        monitor.poll_healthy(FRA, 20);
        assert_eq!(monitor.problem_codes(FRA), expected);
    }
}

/// A site that has discarded GTIDs is sound and fit if it also has their tombstones, even without a source. Otherwise it has
/// diverged, even if the status has no record of the reclone.
#[test]
fn tombstones_tell_empty_transactions_from_discarded_ones() {
    let set = |numbers| gtids(AMS, numbers).parse::<GtidSet>().unwrap();
    let (old, tombstones) = (set("1-7"), tombstones_for(&set("6-7")));
    let current = old.union(&tombstones);
    for (held, errant) in [
        (&current, None),
        (&set("1-5").union(&tombstones), None),
        (&old, Some(set("6-7"))),
    ] {
        let mut group = groups::orders();
        let history = History::complete(&group, HolderIdentity::new(site(IAD), server(IAD)), &current);
        let data = SiteData {
            server_uuid: server(FRA),
            transactions: held,
            problems: &[],
        };
        assert_eq!(history.classify(data).into_errant(), errant);

        let reclone = serde_json::json!({
            "site": AMS, "serverUUID": server(AMS), "phase": "Cloning", "startTime": at(0), "discardedGtid": gtids(AMS, "6-7"),
        });
        group.status.reclone = serde_json::from_value(reclone).unwrap();
        let (mut tracker, mut seen) = (Tracker::new(&group), servers::replica(FRA));
        seen.gtid_executed = held.to_string();
        tracker.record_probe(&group, &site(FRA), &seen, at(1), Duration::ZERO);
        let mut status = groups::status_of(&mut group, FRA).clone();
        tracker.fill_site_status(&group, group.site(&site(FRA)).unwrap(), &mut status);
        assert_eq!(
            fitness::has_problem(&status.problems, ProblemCode::DiscardedTransactions),
            errant.is_some()
        );
    }
}

/// A former primary that commits after it was seen to be fenced has a problem until it rejoins, also across a restart of the
/// topology manager. A rewind, which changes its UUID, keeps what is known about its data.
#[test]
fn a_former_primary_is_watched_until_it_rejoins() {
    let mut group = crate::recovery::group_after_emergency(&[PDX, FRA], "");
    let status = groups::status_of(&mut group, IAD);
    (status.state, status.source_host) = (SiteState::Unreachable, None);
    (status.server_uuid, status.full_copy) = (Some(server(IAD)), Some(FullCopy::Original));
    let probe = |group: &mut Group, server_uuid, executed: &str| {
        let (mut tracker, mut seen) = (Tracker::new(group), servers::replica(IAD));
        (seen.server_uuid, seen.gtid_executed) = (server_uuid, gtids(IAD, executed));
        tracker.record_probe(group, &site(IAD), &seen, at(20), Duration::ZERO);
        let known = group.clone();
        let status = groups::status_of(group, IAD);
        (status.state, status.last_seen) = (SiteState::ReadOnly, Some(at(20)));
        (status.server_uuid, status.gtid_executed) = (Some(server_uuid), Some(seen.gtid_executed));
        tracker.fill_site_status(&known, known.site(&site(IAD)).unwrap(), status);
        assert_eq!(status.full_copy, Some(FullCopy::Original));
        Vec::from_iter(status.problems.iter().map(|problem| problem.code.clone()))
    };
    assert!(probe(&mut group, server(IAD), "1-103").is_empty());
    assert!(probe(&mut group.clone(), server(IAD).after_rewind(), "1-103").is_empty());
    for _ in 0..2 {
        assert_eq!(
            probe(&mut group, server(IAD), "1-104"),
            [ProblemCode::WrittenAfterFence]
        );
    }
    groups::status_of(&mut group, IAD).source_host = Some("pdx:3306".to_owned());
    assert!(probe(&mut group, server(IAD), "1-104").is_empty());
}

/// A filter under which no transaction was applied is forgotten once it is removed.
#[test]
fn an_unused_filter_is_forgotten() {
    let mut monitor = Monitor::new();
    monitor.poll_healthy(PDX, 5);
    monitor.poll(PDX, 5, settings_with_filter(), None);
    monitor.poll_healthy(PDX, 5);
    assert!(monitor.problem_codes(PDX).is_empty());
}

/// After a reset of the primary, its replicas stay unfit even once the primary passes its old transaction number.
#[test]
fn a_reset_is_remembered_after_the_primary_passes_its_old_gtids() {
    let mut monitor = Monitor::new();
    monitor.poll_healthy(IAD, 300);
    monitor.poll_healthy(PDX, 300);
    monitor.poll_healthy(IAD, 2);
    monitor.poll_healthy(IAD, 500);
    monitor.poll_healthy(PDX, 500);
    assert_eq!(monitor.problem_codes(IAD), [ProblemCode::HistoryShrank]);
    assert_eq!(monitor.problem_codes(PDX), [ProblemCode::SourceHistoryShrank]);
}

/// A replica that stays ahead of the primary's own GTIDs is remembered, but one that appears ahead only once is not.
#[test]
fn only_a_replica_that_stays_ahead_is_remembered() {
    for (primary, is_remembered) in [([5, 9], false), ([5, 6], true)] {
        let mut monitor = Monitor::new();
        monitor.poll_healthy(PDX, 9);
        for count in primary {
            monitor.poll_healthy(IAD, count);
        }
        monitor.poll_healthy(PDX, 9);
        monitor.poll_healthy(IAD, 20);
        monitor.poll_healthy(PDX, 20);
        assert_eq!(
            monitor.problem_codes(PDX) == [ProblemCode::DataMayDiffer],
            is_remembered
        );
    }
}

/// A `RESET` statement between two polls counts only if it reset the binary log.
#[test]
fn only_a_reset_of_the_binary_log_counts() {
    let log = |reset_count, event: &str| {
        let mut settings = ServerSettings {
            reset_count,
            ..ServerSettings::default()
        };
        settings.first_events.push(event.to_owned());
        settings
    };
    for (event, was_reset) in [("first", false), ("other", true)] {
        let mut monitor = Monitor::new();
        monitor.poll(IAD, 5, log(0, "first"), None);
        monitor.poll(IAD, 9, log(1, event), None);
        assert_eq!(monitor.problem_codes(IAD) == [ProblemCode::HistoryShrank], was_reset);
    }
}

/// The last site that acknowledges commits is not recloned, because the clone and the commits would wait for each
/// other.
#[test]
fn the_last_acknowledger_is_not_recloned() {
    let mut group = groups::orders();
    group.spec.durability = Some(Durability::SemiSync);
    let request = RecloneRequest::parse("pdx:confirm=orders").unwrap();
    for has_other in [false, true] {
        groups::status_of(&mut group, PDX).replicating = true;
        groups::status_of(&mut group, FRA).replicating = has_other;
        let asked = reclone::evaluate_request(&group, &request, "topology-manager 1");
        assert_eq!(matches!(asked, RequestDecision::Begin), has_other, "{asked:?}");
    }
}

/// A replica that receives nothing becomes stale after `maxDataLossSeconds`, and recovers when it catches up.
#[test]
fn a_replica_that_receives_nothing_becomes_stale() {
    let mut monitor = Monitor::new();
    monitor.group.spec.replication.max_data_loss_seconds = Some(30);
    for (seconds, count, is_stale) in [(0, 5, false), (30, 5, false), (31, 5, true), (32, 9, false)] {
        monitor.seconds = seconds;
        monitor.poll_healthy(IAD, 9);
        monitor.poll_healthy(PDX, count);
        assert_eq!(
            monitor.problem_codes(PDX) == [ProblemCode::Stale],
            is_stale,
            "after {seconds} s"
        );
    }
}

/// A server that cannot decrypt a table is neither a target nor a donor, but does not keep a failover from moving away from it.
#[test]
fn a_lost_key_rules_out_a_candidate() {
    let mut settings = ServerSettings::default();
    settings.undecryptable.push("app/cards".to_owned());
    for name in [IAD, PDX] {
        let problems = problems_of(name, settings.clone());
        let problem = fitness::find_problem(&problems, ProblemCode::CannotDecrypt).unwrap();
        assert!(problem.message.contains("app/cards"), "{problem:?}");
        assert!(problem.prevents(SiteJob::Target) && problem.prevents(SiteJob::Donor));
        assert!(!problem.prevents(SiteJob::Source) && !problem.prevents(SiteJob::Replica));
    }
}

/// A clone is refused if its recipient lacks a keyring or a key, and is not taken from a donor that lacks a key.
#[test]
fn a_clone_needs_keys_on_both_sides() {
    let inventory = |is_encrypted: bool, has_keyring: bool, undecryptable: &[&str]| {
        let mut tables = TableInventory::default();
        (tables.is_encrypted, tables.has_keyring) = (is_encrypted, has_keyring);
        tables.undecryptable = undecryptable.iter().map(ToString::to_string).collect();
        tables
    };
    let (plain, sound) = (inventory(false, false, &[]), inventory(true, true, &[]));
    let (empty, lost) = (inventory(false, true, &[]), inventory(true, true, &["app/cards"]));
    let survey = Survey {
        server_uuid: server(PDX),
        errant: GtidSet::new(),
        is_empty: false,
        is_deferred: false,
        primary: GtidSet::new(),
        donors: vec![site(FRA), site(IAD)],
        reservation: Reservation::default(),
        delay_seconds: 0,
    };
    let undecryptable = DataLoss::Undecryptable(lost.undecryptable.clone());
    for (primary, replica, recipient, expected) in [
        (&sound, &sound, &empty, Ok(vec![site(FRA), site(IAD)])),
        (&lost, &sound, &sound, Ok(vec![site(FRA)])),
        (&plain, &sound, &plain, Ok(vec![site(IAD)])),
        (&sound, &sound, &plain, Err(DataLoss::NoKeyring)),
        (&sound, &sound, &lost, Err(undecryptable)),
    ] {
        let tables = [(IAD, primary), (FRA, replica), (PDX, recipient)];
        let tables = tables.map(|(name, tables)| (site(name), tables.clone())).into();
        let donors = reclone::check_tables(&groups::orders(), &site(PDX), &survey, &tables);
        assert_eq!(donors, expected, "{tables:?}");
    }
}
