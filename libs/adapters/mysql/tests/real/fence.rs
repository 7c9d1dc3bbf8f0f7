//! The writes that a fence stops, and the sessions that it does not wait for.

use std::assert_matches;
use std::time::{Duration, Instant};

use bloodraven_lab::{AfterRejection, MysqlAccount, Wait, Writer, WriterOptions};
use bloodraven_mysql::MysqlSession;
use bloodraven_ports::{DatabaseError, DatabaseSession as _, LocalDatabase as _, RoleStatements};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Opts, OptsBuilder};

use crate::fixture::{
    SOURCE, WAIT_TIMEOUT, application, create_table, error_code, eventually, local_server, one_server, read_only_flags,
    root, session,
};

/// `ER_OPTION_PREVENTS_STATEMENT`: the server is read-only.
const READ_ONLY: u16 = 1290;

/// `ER_LOCK_WAIT_TIMEOUT`.
const LOCK_WAIT_TIMEOUT: u16 = 1205;

/// The fence does not wait for an open transaction, whose commit then fails and leaves nothing.
#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_does_not_block_the_fence() {
    let lab = one_server("fence-open").await;
    create_table(&lab).await;
    let mut session = session(&lab, SOURCE).await;
    let mut application = application(&lab, SOURCE).await;
    application.query_drop("BEGIN").await.unwrap();
    application.query_drop("INSERT INTO t (n) VALUES (7)").await.unwrap();
    let before = session.read_gtid_executed().await.unwrap();

    let started = Instant::now();
    session.set_super_read_only().await.unwrap();
    let took = started.elapsed();

    assert!(took < Duration::from_millis(900), "the fence took {took:?}");
    let observed = session.observe().await.unwrap();
    assert!(observed.super_read_only && observed.read_only, "{observed:?}");
    assert_eq!(error_code(application.query_drop("COMMIT").await), READ_ONLY);
    assert_eq!(session.read_gtid_executed().await.unwrap(), before);
    let rows: Option<u64> = application
        .query_first("SELECT COUNT(*) FROM t WHERE n = 7")
        .await
        .unwrap();
    assert_eq!(rows, Some(0));

    session.make_writable().await.unwrap();
    let observed = session.observe().await.unwrap();
    assert!(!observed.super_read_only && !observed.read_only, "{observed:?}");
    application.query_drop("INSERT INTO t (n) VALUES (8)").await.unwrap();
}

/// No write of a privileged client is acknowledged after the fence, although `read_only` alone would not stop it;
/// `report: B21`.
#[tokio::test(flavor = "multi_thread")]
async fn a_privileged_writer_is_stopped() {
    let lab = one_server("fence-root").await;
    create_table(&lab).await;
    let mut session = session(&lab, SOURCE).await;
    let mut admin = root(&lab, SOURCE).await;
    admin.query_drop("SET GLOBAL read_only = ON").await.unwrap();
    assert!(session.observe().await.unwrap().is_writable());

    let socket = lab.site(SOURCE).unwrap().socket.display().to_string();
    let as_root = OptsBuilder::default().user(Some("root")).socket(Some(socket));
    let writer = start_writer(as_root, "INSERT INTO app.t (n) VALUES (1)".to_owned());
    writer.wait_for_writes(21, WAIT_TIMEOUT).await.unwrap();
    session.set_super_read_only().await.unwrap();
    let (_, fenced) = session.read_gtid_executed().await.unwrap();
    // Wait for many rejections, to prove that the writer kept trying.
    writer.wait_for_errors(201, WAIT_TIMEOUT).await.unwrap();
    let (_, later) = session.read_gtid_executed().await.unwrap();
    let acknowledged = stop_writer(writer).await;

    assert_eq!(later, fenced);
    let rows: Option<u64> = admin
        .query_first("SELECT COUNT(*) FROM app.t WHERE n = 1")
        .await
        .unwrap();
    assert_eq!(rows, Some(acknowledged));
}

/// A table lock makes the fence fail after its one-second timeout and leaves the server fully writable; `report: B16`
/// in part.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_lock_fails_the_fence() {
    let lab = one_server("fence-lock").await;
    create_table(&lab).await;
    let mut session = session(&lab, SOURCE).await;
    let mut application = application(&lab, SOURCE).await;
    application.query_drop("LOCK TABLES t WRITE").await.unwrap();

    let started = Instant::now();
    let outcome = session.set_super_read_only().await;
    let took = started.elapsed();

    assert_matches!(
        &outcome,
        Err(DatabaseError::Refused {
            code: LOCK_WAIT_TIMEOUT,
            ..
        })
    );
    assert!(took < Duration::from_millis(2500), "the refusal took {took:?}");
    let observed = session.observe().await.unwrap();
    assert!(
        !observed.read_only && !observed.super_read_only,
        "half fenced: {observed:?}"
    );
    application.query_drop("INSERT INTO t (n) VALUES (2)").await.unwrap();

    application.query_drop("UNLOCK TABLES").await.unwrap();
    session.set_super_read_only().await.unwrap();
    assert_eq!(read_only_flags(&mut root(&lab, SOURCE).await).await, (true, true));
}

/// A pending fence already shows `super_read_only=ON` with `read_only=OFF`, and neither the controllers nor the sidecar
/// mistake that for a fence: the write commits and the fence fails.
/// spec: X-FEN-02
#[tokio::test(flavor = "multi_thread")]
async fn a_pending_fence_does_not_count_as_fenced() {
    let lab = one_server("fence-waits").await;
    create_table(&lab).await;
    let (mut observer, mut fencing) = (session(&lab, SOURCE).await, session(&lab, SOURCE).await);
    let (sidecar, mut root) = (local_server(&lab, SOURCE), root(&lab, SOURCE).await);
    let mut application = application(&lab, SOURCE).await;
    let write = tokio::spawn(async move { application.query_drop("INSERT INTO t (n) SELECT SLEEP(3)").await });
    eventually("the write runs", async || {
        !observer.fence_blockers(Duration::ZERO).await.unwrap().is_empty()
    })
    .await;
    let fence = tokio::spawn(async move { fencing.set_super_read_only().await });
    eventually("the fence waits", async || {
        read_only_flags(&mut root).await == (false, true)
    })
    .await;
    let observed = observer.observe().await.unwrap();
    assert!(
        !observed.is_fenced() && observed.is_writable() && observed.serves_writes(),
        "{observed:?}"
    );
    assert!(sidecar.probe().await.unwrap().writable);
    assert!(fence.await.unwrap().is_err(), "the fence times out after a second");
    write.await.unwrap().unwrap();
    assert_eq!(read_only_flags(&mut root).await, (false, false));
}

/// Under a load of short transactions, the GTID set read after the fence never changes, without any
/// `FLUSH TABLES WITH READ LOCK`; `report: B23`.
#[tokio::test(flavor = "multi_thread")]
async fn the_fenced_set_never_changes() {
    let lab = one_server("fence-load").await;
    create_table(&lab).await;
    let mut session = session(&lab, SOURCE).await;
    let mut admin = root(&lab, SOURCE).await;
    let flushes = flush_count(&mut admin).await;
    let mut writers = Vec::new();
    for milliseconds in [0, 1, 3, 8] {
        let transaction =
            format!("BEGIN; INSERT INTO t (n) VALUES ({milliseconds}); SELECT SLEEP({milliseconds} / 1000); COMMIT");
        let server = lab.mysql_opts(SOURCE, MysqlAccount::App).unwrap();
        writers.push(start_writer(server, transaction));
    }
    for _ in 0..20 {
        let (_, open) = session.read_gtid_executed().await.unwrap();
        for writer in &writers {
            writer.wait_for_writes(4, WAIT_TIMEOUT).await.unwrap();
        }
        fence_with_retries(&mut session).await;
        let (_, fenced) = session.read_gtid_executed().await.unwrap();
        for writer in &writers {
            writer.wait_for_errors(4, WAIT_TIMEOUT).await.unwrap();
        }
        let (_, later) = session.read_gtid_executed().await.unwrap();
        assert_eq!(later, fenced);
        assert_ne!(open, fenced, "nothing was written between two fences");
        session.make_writable().await.unwrap();
    }
    let mut acknowledged = 0;
    for writer in writers {
        acknowledged += stop_writer(writer).await;
    }
    let rows: Option<u64> = admin.query_first("SELECT COUNT(*) - 1 FROM app.t").await.unwrap();
    assert_eq!(rows, Some(acknowledged), "rows, and acknowledged transactions");
    assert_eq!(flush_count(&mut admin).await, flushes);
}

/// Fences with retries, because a commit that takes a second on a slow disk makes the fence fail as a table lock does.
async fn fence_with_retries(session: &mut MysqlSession) {
    for _ in 0..5 {
        match session.set_super_read_only().await {
            Err(DatabaseError::Refused {
                code: LOCK_WAIT_TIMEOUT,
                ..
            }) => {}
            outcome => return outcome.unwrap(),
        }
    }
    panic!("five fences were refused");
}

async fn flush_count(admin: &mut Conn) -> String {
    let row: Option<(String, String)> = admin.query_first("SHOW GLOBAL STATUS LIKE 'Com_flush'").await.unwrap();
    row.unwrap().1
}

/// Starts a client that repeats one statement without a pause.
fn start_writer(server: impl Into<Opts>, statement: String) -> Writer {
    let options = WriterOptions {
        after_rejection: AfterRejection::RollBack,
        ..WriterOptions::default()
    };
    Writer::start(server, options, move |_| statement.clone())
}

/// Stops the client, checks that only fences made it fail, and returns the number of acknowledged statements.
async fn stop_writer(writer: Writer) -> u64 {
    let log = writer.stop().await;
    for error in &log.errors {
        assert_matches!(error, mysql_async::Error::Server(error) if error.code == READ_ONLY,
            "{error}");
    }
    log.acknowledged.len() as u64
}

/// The sidecar's account can restart the event scheduler, after which events still fire, and a scheduler that an
/// administrator has turned off stays off.
/// spec: X-LEASE-03
#[tokio::test(flavor = "multi_thread")]
async fn the_event_scheduler_recomputes_its_schedule() {
    let lab = one_server("fence-events").await;
    create_table(&lab).await;
    let server = local_server(&lab, SOURCE);
    let mut root = root(&lab, SOURCE).await;
    root.query_drop("CREATE EVENT app.every_second ON SCHEDULE EVERY 1 SECOND DO INSERT INTO app.t (n) VALUES (1)")
        .await
        .unwrap();
    server.restart_event_scheduler().await.unwrap();
    let before: Option<u64> = root.query_first("SELECT COUNT(*) FROM app.t").await.unwrap();
    let wait = Wait::new("an event to fire", Duration::from_secs(5));
    loop {
        let now: Option<u64> = root.query_first("SELECT COUNT(*) FROM app.t").await.unwrap();
        if now > before {
            break;
        }
        wait.retry().await.unwrap();
    }
    root.query_drop("SET GLOBAL event_scheduler = OFF").await.unwrap();
    server.restart_event_scheduler().await.unwrap();
    let state: Option<String> = root.query_first("SELECT @@GLOBAL.event_scheduler").await.unwrap();
    assert_eq!(state.as_deref(), Some("OFF"));
}
