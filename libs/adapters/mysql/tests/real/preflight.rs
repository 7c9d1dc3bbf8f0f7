//! The checks of admission and the fencer for cases in which MySQL's settings do not guarantee what they suggest.

use bloodraven_ports::{DatabaseSession as _, RoleStatements};
use bloodraven_types::observation::GtidMode;
use bloodraven_types::reclone::GIVEN_UP;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{SOURCE, application, create_table, one_server, root, session};

/// Shutting a server for a clone discards its prepared XA transactions, whose table locks would block the clone,
/// and creates no errant transaction by that.
#[tokio::test(flavor = "multi_thread")]
async fn prepared_transactions_are_discarded_before_a_clone() {
    let lab = one_server("mysql-given-up").await;
    create_table(&lab).await;
    let mut writer = application(&lab, SOURCE).await;
    // An XA id includes a branch qualifier and may contain arbitrary bytes.
    let id = "X'6f7264657200', X'01ff', 7";
    writer.query_drop(format!("XA START {id}")).await.unwrap();
    writer.query_drop("INSERT INTO t (n) VALUES (9)").await.unwrap();
    writer.query_drop(format!("XA END {id}")).await.unwrap();
    writer.query_drop(format!("XA PREPARE {id}")).await.unwrap();
    writer.disconnect().await.unwrap();
    let mut session = session(&lab, SOURCE).await;
    assert_eq!(session.list_prepared_xa().await.unwrap().map(|ids| ids.len()), Some(1));
    session.set_super_read_only().await.unwrap();
    let before = session.observe().await.unwrap().gtid_executed;
    session.prepare_for_clone().await.unwrap();
    let after = session.observe().await.unwrap().gtid_executed.replace('\n', "");
    assert_eq!(after, format!("{before},{GIVEN_UP}:1"));
    assert_eq!(session.list_prepared_xa().await.unwrap(), Some(Vec::new()));
    let mut root = root(&lab, SOURCE).await;
    root.query_drop("SET lock_wait_timeout = 1").await.unwrap();
    root.query_drop("DROP TABLE app.t").await.unwrap();
}

/// `super_read_only=ON` stops neither `XA PREPARE` nor `XA COMMIT` of earlier writes: they extend `gtid_executed`, and
/// each prepared transaction is listed by its id. `spec: X-FEN-04`
#[tokio::test(flavor = "multi_thread")]
async fn a_fence_does_not_stop_prepared_transactions() {
    let lab = one_server("preflight-xa").await;
    create_table(&lab).await;
    let mut session = session(&lab, SOURCE).await;
    let (mut early, mut late) = (application(&lab, SOURCE).await, application(&lab, SOURCE).await);
    for (writer, id) in [(&mut early, "early"), (&mut late, "late")] {
        writer.query_drop(format!("XA START '{id}'")).await.unwrap();
        writer.query_drop("INSERT INTO t (n) VALUES (9)").await.unwrap();
        writer.query_drop(format!("XA END '{id}'")).await.unwrap();
    }
    early.query_drop("XA PREPARE 'early'").await.unwrap();
    session.set_super_read_only().await.unwrap();
    assert_eq!(session.list_prepared_xa().await.unwrap().unwrap(), ["early"]);
    let fenced = session.observe().await.unwrap();
    assert!(fenced.is_fenced());

    late.query_drop("XA PREPARE 'late'").await.unwrap();
    let mut prepared = session.list_prepared_xa().await.unwrap().unwrap();
    prepared.sort();
    assert_eq!(prepared, ["early", "late"]);
    early.query_drop("XA COMMIT 'early'").await.unwrap();
    let after = session.observe().await.unwrap();
    assert!(
        after.is_fenced() && after.gtid_executed != fenced.gtid_executed,
        "{after:?}"
    );
}

/// An observation reports `gtid_mode`, and with GTIDs off a write leaves `gtid_executed` unchanged. `spec: X-GTID-01`
#[tokio::test(flavor = "multi_thread")]
async fn a_row_without_a_gtid_is_in_no_set() {
    let lab = one_server("preflight-gtid").await;
    create_table(&lab).await;
    let (mut session, mut admin) = (session(&lab, SOURCE).await, root(&lab, SOURCE).await);
    let before = session.observe().await.unwrap();
    assert_eq!(before.gtid_mode, GtidMode::On);
    for mode in [GtidMode::OnPermissive, GtidMode::OffPermissive, GtidMode::Off] {
        admin
            .query_drop(format!("SET GLOBAL gtid_mode = {mode}"))
            .await
            .unwrap();
        assert_eq!(session.observe().await.unwrap().gtid_mode, mode);
    }
    let mut writer = application(&lab, SOURCE).await;
    writer.query_drop("INSERT INTO t (n) VALUES (9)").await.unwrap();
    assert_eq!(session.observe().await.unwrap().gtid_executed, before.gtid_executed);
}
