//! Tests the report against histories with known outcomes.

use bloodraven_ledger::{Report, ServerUuid, SurvivingRow, SurvivingTable, UnconfirmedKind, evaluate};

use crate::support::{HistoryBuilder, at};

/// A planned failover: iad serves until 100 ms, pdx from 120 ms.
fn clean_failover() -> HistoryBuilder {
    let mut builder = HistoryBuilder::with_duration(200);
    builder.add_intact_series("iad", 0, 0, 100);
    builder.add_intact_series("iad", 1, 5, 100);
    builder.add_intact_series("pdx", 2, 120, 200);
    builder.add_intact_series("pdx", 3, 125, 200);
    builder
}

/// In a clean handover every write is intact, there is no overlap, and the outage lasts from the old primary's last
/// acknowledgement to the new primary's first (spec: SB-03, X-PERF-01).
#[test]
fn a_clean_hand_over_is_clean() {
    let report = clean_failover().evaluate();
    assert!(report.is_clean(), "{report}");
    assert_eq!(
        (report.acknowledged, report.intact, report.gone, report.stolen),
        (36, 36, 0, 0)
    );
    assert_eq!(report.overlap_ms, 0.0);
    assert_eq!(
        report.write_outage_ms, 25.0,
        "the last ack of iad is at 96 ms, the first of pdx at 121 ms"
    );
    let outage = report.outage_between(at(90), at(130)).unwrap();
    assert_eq!((outage.from, outage.to, outage.ended), (at(96), at(121), true));
    assert_eq!(
        (&outage.before, &outage.after),
        (&Some("iad".into()), &Some("pdx".into()))
    );
    let servers: Vec<_> = report
        .per_server
        .iter()
        .map(|server| (server.name.as_str(), server.writes))
        .collect();
    assert_eq!(servers, [("mysql-iad:3306", 20), ("mysql-pdx:3306", 16)]);
    let iad = &report.per_server[0];
    assert_eq!(
        (iad.first_ack, iad.last_ack, iad.min_id, iad.max_id),
        (at(1), at(96), 1, 20)
    );
}

/// A failover and failback are two handovers and no overlap. Each outage is found in its own window
/// (spec: SB-03, X-PERF-01).
#[test]
fn a_failback_is_not_an_overlap() {
    let mut builder = HistoryBuilder::with_duration(400);
    builder.add_intact_series("iad", 0, 0, 100);
    builder.add_intact_series("iad", 1, 5, 100);
    builder.add_intact_series("pdx", 2, 120, 200);
    builder.add_intact_series("pdx", 3, 125, 200);
    builder.add_intact_series("iad", 4, 240, 400);
    builder.add_intact_series("iad", 5, 245, 400);
    let report = builder.evaluate();
    assert!(report.is_clean(), "{report}");
    let periods: Vec<_> = report
        .periods
        .iter()
        .map(|period| (period.server.as_str(), period.writes))
        .collect();
    assert_eq!(periods, [("iad", 20), ("pdx", 16), ("iad", 32)]);
    assert_eq!(report.outage_between(at(95), at(121)).unwrap().ms, 25.0);
    assert_eq!(report.outage_between(at(195), at(241)).unwrap().ms, 45.0);
    assert_eq!(report.write_outage_ms, 45.0);
}

/// A small version of the published experiment: the old primary keeps serving an existing session while a restarted
/// client writes to the new one. The overlap lasts from the new primary's first acknowledgement to the old one's last
/// write (spec: SB-03).
#[test]
fn a_session_on_the_old_primary_is_an_overlap() {
    let mut builder = HistoryBuilder::with_duration(300);
    builder.add_intact_series("iad", 0, 0, 200);
    builder.add_intact_series("iad", 1, 5, 50);
    builder.add_intact_series("pdx", 2, 100, 300);
    let report = builder.evaluate();
    assert!(!report.is_clean());
    assert_eq!(report.overlaps.len(), 1);
    assert_eq!((report.overlaps[0].start, report.overlaps[0].end), (at(101), at(190)));
    assert_eq!(report.overlap_ms, 89.0);
    let servers: Vec<&str> = report.overlaps[0].servers.iter().map(ServerUuid::as_str).collect();
    assert_eq!(servers, ["iad", "pdx"]);
}

/// A single write to another server between two writes of one session is an overlap already (spec: SB-03).
#[test]
fn one_foreign_write_within_a_session_is_an_overlap() {
    let mut builder = HistoryBuilder::with_duration(100);
    builder.add_intact_series("iad", 0, 0, 100);
    builder.add_intact("pdx", 1, 1_000, 52, 53);
    let report = builder.evaluate();
    assert!(!report.is_clean());
    assert_eq!((report.overlaps[0].start, report.overlaps[0].end), (at(52), at(53)));
    assert_eq!(report.overlap_ms, 1.0);
}

/// An acknowledgement of the old primary that arrives after the new one's first proves nothing: it was sent before
/// (spec: SB-03).
#[test]
fn a_late_acknowledgement_is_no_overlap() {
    let mut builder = HistoryBuilder::with_duration(300);
    builder.add_intact_series("iad", 0, 0, 90);
    builder.add_intact("iad", 0, 500, 90, 180);
    builder.add_intact_series("pdx", 1, 120, 300);
    let report = builder.evaluate();
    assert!(report.is_clean(), "{report}");
}

/// A write that stays in flight during a failover and failback keeps its session open, and is not an overlap
/// (spec: SB-03).
#[test]
fn a_write_in_flight_during_a_failback_is_not_an_overlap() {
    let mut builder = HistoryBuilder::with_duration(300);
    builder.add_intact_series("iad", 0, 0, 50);
    builder.add_intact("iad", 0, 500, 50, 200);
    builder.add_intact_series("pdx", 1, 100, 150);
    builder.add_intact("iad", 0, 501, 210, 211);
    let report = builder.evaluate();
    assert!(report.is_clean(), "{report}");
}

/// An overlap is detected even if each write takes longer than a tick (spec: SB-03).
#[test]
fn slow_writes_still_show_an_overlap() {
    let mut builder = HistoryBuilder::with_duration(4_000);
    for round in 0..10 {
        builder.add_intact(
            "iad",
            0,
            100 + u64::try_from(round).unwrap(),
            round * 300,
            round * 300 + 250,
        );
        builder.add_intact(
            "pdx",
            1,
            200 + u64::try_from(round).unwrap(),
            1_000 + round * 300,
            1_000 + round * 300 + 250,
        );
    }
    let report = builder.evaluate();
    assert_eq!(
        (report.overlaps[0].start, report.overlaps[0].end),
        (at(1_250), at(2_700))
    );
}

/// An acknowledged write whose id is nowhere in the surviving history is GONE, and is shown (spec: SB-03).
#[test]
fn an_absent_id_is_gone() {
    let mut builder = clean_failover();
    let key = builder.add_acknowledged("iad", 0, 777, 97, 98);
    let report = builder.evaluate();
    assert!(!report.is_clean());
    assert_eq!((report.gone, report.stolen, report.intact), (1, 0, 36));
    assert_eq!((report.gone_samples[0].id, &report.gone_samples[0].key), (777, &key));
    assert_eq!(report.per_server[0].gone, 1);
    assert_eq!(report.per_writer[0].gone, 1);
}

/// An acknowledged write whose id holds another key is STOLEN, by whichever write (spec: SB-03).
#[test]
fn a_reassigned_id_is_stolen() {
    let mut builder = clean_failover();
    builder.add_acknowledged("iad", 0, 777, 97, 98);
    builder.add_intact("pdx", 2, 777, 210, 211);
    let report = builder.evaluate();
    assert!(!report.is_clean());
    assert_eq!((report.gone, report.stolen, report.intact), (0, 1, 37));
    assert!(report.stolen_samples[0].holder.is_some());
}

/// An acknowledgement covers the id: a key that survives under another id is not intact (spec: SB-03).
#[test]
fn a_key_under_another_id_is_not_intact() {
    let mut builder = clean_failover();
    let key = builder.add_acknowledged("iad", 0, 777, 97, 98);
    builder.add_surviving_row(778, key.as_str());
    assert_eq!(builder.evaluate().gone, 1);
}

/// Refused writes and writes of unknown outcome never count as data loss, whether present or absent
/// (spec: SB-01, SB-03).
#[test]
fn an_unknown_write_is_no_damage() {
    let mut builder = clean_failover();
    let present = builder.add_unconfirmed(UnconfirmedKind::Unknown, "iad", "connection-lost", 97, 99);
    builder.add_surviving_row(901, present.as_str());
    builder.add_unconfirmed(UnconfirmedKind::Unknown, "iad", "connection-lost", 98, 99);
    builder.add_unconfirmed(UnconfirmedKind::Refused, "iad", "1290", 100, 101);
    let report = builder.evaluate();
    assert!(report.is_clean(), "{report}");
    assert_eq!((report.unknown.present, report.unknown.absent), (1, 1));
    assert_eq!((report.refused.present, report.refused.absent), (0, 1));
    let errors: Vec<_> = report
        .errors
        .iter()
        .map(|error| (error.code.as_str(), &*error.phase, error.count))
        .collect();
    assert_eq!(errors, [("connection-lost", "write", 2), ("1290", "write", 1)]);
}

/// Writers that never write again are in an outage until the run ends (spec: X-PERF-01).
#[test]
fn an_outage_that_never_ends_is_an_outage() {
    let mut builder = HistoryBuilder::with_duration(1_000);
    builder.add_intact_series("iad", 0, 0, 100);
    let report = builder.evaluate();
    assert_eq!(report.write_outage_ms, 909.0);
    assert!(!report.outage_between(at(500), at(600)).unwrap().ended);
}

/// A gap within a run is an outage, but the time between two runs in one store is not.
#[test]
fn the_time_between_runs_is_no_outage() {
    let mut builder = HistoryBuilder::with_duration(100);
    builder.add_intact_series("iad", 0, 0, 100);
    let mut second = builder.history.activities[0].clone();
    (second.started, second.stopped) = (at(5_000), Some(at(5_100)));
    builder.history.activities.push(second);
    builder.add_intact_series("iad", 1, 5_000, 5_050);
    assert_eq!(builder.evaluate().write_outage_ms, 59.0);
}

/// A row of the run that the store does not know of, written just before a kill of the ledger, is counted and harmless.
#[test]
fn an_unrecorded_row_is_counted() {
    let mut builder = clean_failover();
    builder.add_surviving_row(5_000, "run-3-99");
    builder.add_surviving_row(5_001, "another-run-3-99");
    let report = builder.evaluate();
    assert!(report.is_clean());
    assert_eq!(report.unrecorded, 1);
}

/// A second survivor whose rows differ from the first makes the verdict unclean; one with the same rows does not.
#[test]
fn survivors_that_differ_are_not_clean() {
    let builder = clean_failover();
    let first = SurvivingTable {
        name: "pdx".to_owned(),
        rows: builder.rows.clone(),
    };
    let same = SurvivingTable {
        name: "iad".to_owned(),
        rows: builder.rows.clone(),
    };
    let mut rows = builder.rows.clone();
    rows.pop();
    rows[0].key = "another".to_owned();
    rows.push(SurvivingRow {
        id: 9_999,
        key: "extra".to_owned(),
    });
    let forked = SurvivingTable {
        name: "dr".to_owned(),
        rows,
    };
    let report = evaluate(builder.history, &[first, same, forked]).unwrap();
    let differences: Vec<_> = report
        .survivors
        .iter()
        .map(|found| (found.missing, found.extra, found.different))
        .collect();
    assert_eq!(differences, [(0, 0, 0), (0, 0, 0), (1, 1, 1)]);
    assert!(!report.is_clean());
    assert_eq!(report.reasons.len(), 1);
}

/// A run without any acknowledged write proves nothing and is not clean (spec: SB-06).
#[test]
fn a_run_without_acknowledged_writes_is_not_clean() {
    let report = HistoryBuilder::with_duration(1_000).evaluate();
    assert!(!report.is_clean());
    assert_eq!(report.write_outage_ms, 1_000.0);
}

/// The JSON has the fields that the demo reads, and the table shows the verdict and the reasons (spec: SB-06).
#[test]
fn the_report_is_json_and_a_table() {
    let mut builder = clean_failover();
    builder.add_acknowledged("iad", 0, 777, 97, 98);
    let report = builder.evaluate();
    let json = serde_json::to_value(&report).unwrap();
    for field in [
        "acknowledged",
        "intact",
        "gone",
        "stolen",
        "overlap_ms",
        "write_outage_ms",
        "per_server",
        "errors",
        "clean",
    ] {
        assert!(json.get(field).is_some(), "{field} is missing");
    }
    assert_eq!(json["per_server"][0]["first_ack"], "2026-01-01T10:00:00.001Z");
    // Other programs read what this one has written.
    let read: Report = serde_json::from_value(json.clone()).unwrap();
    assert_eq!(serde_json::to_value(&read).unwrap(), json);
    let table = report.to_string();
    assert!(table.contains("mysql-iad:3306"));
    assert!(
        table.contains("verdict: NOT CLEAN: 1 acknowledged writes are gone"),
        "{table}"
    );
}
