//! The guard inside mysqld: when it fences, what cannot block it, and fencing under a backup lock.

use std::assert_matches;
use std::time::{Duration, Instant};

use bloodraven_lab::Lab;
use bloodraven_mysql::{LocalOptions, LocalServer};
use bloodraven_ports::LocalDatabase as _;
use bloodraven_ports::{DatabaseSession as _, RoleStatements};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{
    SOURCE, application, create_table, eventually, local_server, one_guarded_server, one_server, read_only_flags, root,
    session,
};

/// Timeout for the guard's fence once it is due, on a busy machine.
const FENCE_TIMEOUT: Duration = Duration::from_millis(1_500);

async fn wait_for_active_guard(sidecar: &LocalServer) {
    eventually("the guard watches", async || {
        sidecar.probe().await.is_ok_and(|probe| probe.guard_is_running)
    })
    .await;
}

/// How long it takes until both flags read ON.
async fn time_until_fenced(lab: &Lab) -> Duration {
    let began = Instant::now();
    eventually("the server is fenced", async || {
        // Reconnect each time: the guard kills sessions that may hold a lock, including this one.
        let mut root = root(lab, SOURCE).await;
        let row: mysql_async::Result<Option<(bool, bool)>> = root
            .query_first("SELECT @@GLOBAL.read_only, @@GLOBAL.super_read_only")
            .await;
        row.is_ok_and(|row| row == Some((true, true)))
    })
    .await;
    began.elapsed()
}

/// When the sidecar exits and stays down, the guard fences at the last deadline that it was given, neither earlier nor
/// later, and reports the fence as its own.
/// spec: X-LEASE-03, X-LEASE-06
#[tokio::test(flavor = "multi_thread")]
async fn the_guard_waits_for_the_lease_to_expire() {
    let (lab, sidecar) = one_guarded_server("guard-waits").await;
    wait_for_active_guard(&sidecar).await;
    let mut controller = session(&lab, SOURCE).await;
    let observed = controller.read_guard_state().await.unwrap();
    assert_eq!(observed.problem(), None, "{observed:?}");
    // The first deadline that a guard run reads may be stale. Only one that arrives while it watches counts.
    sidecar.set_guard_deadline(Duration::from_secs(9)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(600)).await;
    let requested_at = Instant::now();
    sidecar.set_guard_deadline(Duration::from_secs(4)).await.unwrap();
    tokio::time::sleep(Duration::from_millis(600)).await;
    drop(sidecar);
    let observed = controller.read_guard_state().await.unwrap();
    assert!(observed.watches, "{observed:?}");
    while requested_at.elapsed() < Duration::from_millis(3_500) {
        assert_eq!(
            read_only_flags(&mut root(&lab, SOURCE).await).await,
            (false, false),
            "after {:?}",
            requested_at.elapsed()
        );
    }
    time_until_fenced(&lab).await;
    assert!(
        requested_at.elapsed() < Duration::from_secs(4) + FENCE_TIMEOUT,
        "{:?}",
        requested_at.elapsed()
    );
    let probe = local_server(&lab, SOURCE).probe().await.unwrap();
    assert!(!probe.writable && probe.guard_has_fenced, "{probe:?}");
    eventually("applications can connect", async || {
        local_server(&lab, SOURCE)
            .probe()
            .await
            .is_ok_and(|probe| !probe.offline_mode)
    })
    .await;
}

/// Neither a backup, a long write nor a table lock, even of a privileged account, delays the guard's fence.
/// spec: X-LEASE-04
#[tokio::test(flavor = "multi_thread")]
async fn no_lock_delays_the_guard() {
    let (lab, sidecar) = one_guarded_server("guard-busy").await;
    create_table(&lab).await;
    wait_for_active_guard(&sidecar).await;
    let mut sidecar = Some(sidecar);
    for (statement, privileged) in [
        ("LOCK INSTANCE FOR BACKUP", true),
        ("INSERT INTO app.t (n) SELECT SLEEP(30)", false),
        ("INSERT INTO app.t (n) SELECT SLEEP(30)", true),
        ("LOCK TABLES app.t WRITE", true),
    ] {
        let beside = match sidecar.take() {
            Some(sidecar) => sidecar,
            None => make_writable_again(&lab).await,
        };
        let connection = if privileged {
            root(&lab, SOURCE).await
        } else {
            application(&lab, SOURCE).await
        };
        let held = start_blocking_statement(&lab, connection, statement).await;
        drop(beside);
        let took = time_until_fenced(&lab).await;
        println!("{statement} (privileged: {privileged}): fenced after {took:?}");
        assert!(took < FENCE_TIMEOUT, "{statement}: {took:?}");
        held.abort();
    }
}

/// Attaches a new sidecar and makes the server writable again.
async fn make_writable_again(lab: &Lab) -> LocalServer {
    let sidecar = local_server(lab, SOURCE);
    assert!(sidecar.hold_guard_lock(60).await.unwrap());
    session(lab, SOURCE).await.make_writable().await.unwrap();
    sidecar
}

/// Runs a blocking statement and waits until it is in effect. For a backup lock, waits until it blocks the scheduler.
async fn start_blocking_statement(
    lab: &Lab,
    mut connection: Conn,
    statement: &'static str,
) -> tokio::task::JoinHandle<()> {
    let id = connection.id();
    let works = statement.contains("SLEEP");
    if !works {
        connection.query_drop(statement).await.unwrap();
    }
    let held = tokio::spawn(async move {
        if works {
            // The test expects this statement to be killed.
            let _ = connection.query_drop(statement).await;
        }
        std::future::pending::<()>().await;
        drop(connection);
    });
    let mut root = root(lab, SOURCE).await;
    eventually("it is held", async || {
        let query = if statement.contains("BACKUP") {
            "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'Waiting for backup lock'".to_owned()
        } else if statement.contains("SLEEP") {
            format!("SELECT COUNT(*) FROM information_schema.processlist WHERE id = {id} AND state = 'User sleep'")
        } else {
            "SELECT 1".to_owned()
        };
        root.query_first::<u64, _>(query).await.unwrap() > Some(0)
    })
    .await;
    held
}

/// An event scheduler that is blocked by a backup lock holds a lock that fences need, yet delays neither the
/// controllers' fence nor the sidecar's, and is still on afterwards.
/// spec: X-FEN-02
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_delays_no_fence() {
    let lab = one_server("fence-backup").await;
    create_table(&lab).await;
    let mut admin = root(&lab, SOURCE).await;
    admin
        .query_drop("CREATE EVENT app.every_second ON SCHEDULE EVERY 1 SECOND DO SELECT 1")
        .await
        .unwrap();
    let mut controller = session(&lab, SOURCE).await;
    let sidecar = local_server(&lab, SOURCE);
    let held = start_blocking_statement(&lab, root(&lab, SOURCE).await, "LOCK INSTANCE FOR BACKUP").await;
    controller.set_super_read_only().await.unwrap();
    assert!(controller.observe().await.unwrap().is_fenced());

    controller.make_writable().await.unwrap();
    eventually("the scheduler hangs again", async || {
        let waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE state = 'Waiting for backup lock'";
        admin.query_first::<u64, _>(waiting).await.unwrap() > Some(0)
    })
    .await;
    sidecar.fence().await.unwrap();
    assert!(!sidecar.probe().await.unwrap().writable);
    let state: Option<String> = admin.query_first("SELECT @@GLOBAL.event_scheduler").await.unwrap();
    assert_eq!(state.as_deref(), Some("ON"));
    held.abort();
}

/// Restarting the events replaces the current guard run, which would oversleep after a backward step of the wall clock.
/// spec: X-LEASE-03
#[tokio::test(flavor = "multi_thread")]
async fn restarting_events_replaces_a_sleeping_guard() {
    let (lab, sidecar) = one_guarded_server("guard-anew").await;
    wait_for_active_guard(&sidecar).await;
    let mut root = root(&lab, SOURCE).await;
    const RUN: &str = "SELECT IS_USED_LOCK('bloodraven.guard')";
    let before: Option<Option<u64>> = root.query_first(RUN).await.unwrap();
    sidecar.restart_event_scheduler().await.unwrap();
    eventually("another run watches", async || {
        let now: Option<Option<u64>> = root.query_first(RUN).await.unwrap();
        now.flatten().is_some() && now != before
    })
    .await;
}

/// Making a server writable also clears `offline_mode`, which an incomplete fence may have left on. spec: X-OFF-01
#[tokio::test(flavor = "multi_thread")]
async fn making_a_server_writable_clears_offline_mode() {
    let lab = one_server("open-offline").await;
    let mut controller = session(&lab, SOURCE).await;
    let mut admin = root(&lab, SOURCE).await;
    admin.query_drop("SET GLOBAL offline_mode = ON").await.unwrap();
    assert!(!controller.observe().await.unwrap().serves_writes());
    controller.make_writable().await.unwrap();
    assert!(controller.observe().await.unwrap().serves_writes());
    drop(application(&lab, SOURCE).await);
}

/// The event scheduler stops when an event is due on a read-only server, and events, including the guard, fire again
/// once the server is made writable.
/// spec: X-LEASE-03
#[tokio::test(flavor = "multi_thread")]
async fn making_a_server_writable_resumes_events() {
    const SCHEDULER: &str = "SELECT COUNT(*) FROM information_schema.processlist WHERE user = 'event_scheduler'";
    let lab = one_server("open-events").await;
    create_table(&lab).await;
    let mut admin = root(&lab, SOURCE).await;
    let event = "CREATE EVENT app.every_second ON SCHEDULE EVERY 1 SECOND DO INSERT INTO app.t (n) VALUES (1)";
    admin.query_drop(event).await.unwrap();
    let mut controller = session(&lab, SOURCE).await;
    controller.set_super_read_only().await.unwrap();
    eventually("the scheduler has ended", async || {
        admin.query_first::<u64, _>(SCHEDULER).await.unwrap() == Some(0)
    })
    .await;
    let (_, before) = controller.read_gtid_executed().await.unwrap();
    controller.make_writable().await.unwrap();
    eventually("an event has fired", async || {
        controller.read_gtid_executed().await.unwrap().1 != before
    })
    .await;
}

/// A server that refuses connections is `Silent`, never gone, if its process cannot be inspected. spec: X-LEASE-01
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_connection_does_not_prove_an_exit() {
    let lab = one_server("gone-unseen").await;
    let account = lab.credentials().fence.clone();
    let node = lab.site(SOURCE).unwrap();
    let server = LocalServer::new(LocalOptions {
        socket: Some(lab.dir().join("no-server.sock")),
        host: String::new(),
        tls: bloodraven_mysql::ClientTls::default(),
        port: 0,
        user: account.user,
        password: account.password.into(),
        probe_timeout: Duration::from_secs(2),
        fence_timeout: Duration::from_secs(2),
        pid_file: Some(node.socket.with_extension("missing")),
    });
    let probe = server.probe().await;
    assert_matches!(probe, Err(bloodraven_ports::LocalError::Unresponsive(_)));
}
