//! Sessions that would block a fence are identified in advance.

use std::assert_matches;
use std::time::Duration;

use bloodraven_lab::Lab;
use bloodraven_mysql::MysqlSession;
use bloodraven_ports::{BlockingSession, DatabaseError, DatabaseSession as _, RoleStatements};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{
    SOURCE, application, create_table, eventually, is_listed, one_server, one_server_with_performance_schema, root,
    session,
};

const SECOND: Duration = Duration::from_secs(1);

/// A long `UPDATE` is reported with its session and makes the fence fail, leaving the server writable, until it is
/// killed; `spec: X-PRE-01` in part, `report: B16`.
#[tokio::test(flavor = "multi_thread")]
async fn a_long_update_is_reported_and_can_be_killed() {
    let lab = one_server("blockers-update").await;
    create_table(&lab).await;
    let mut admin = root(&lab, SOURCE).await;
    let mut session = session(&lab, SOURCE).await;
    let mut application = application(&lab, SOURCE).await;
    let id = u64::from(application.id());
    let update = tokio::spawn(async move { application.query_drop("UPDATE t SET n = n + SLEEP(60)").await });

    let found = wait_for_blocker(&mut session, SECOND).await;
    assert_eq!(found.id, id);
    assert!(found.what.starts_with("UPDATE"), "{found:?}");
    assert!(found.seconds >= 1, "{found:?}");
    assert_eq!(session.fence_blockers(Duration::from_secs(3600)).await.unwrap(), []);
    let outcome = session.set_super_read_only().await;
    assert_matches!(outcome, Err(DatabaseError::Refused { code: 1205, .. }));
    assert!(session.observe().await.unwrap().serves_writes());

    session.kill(found.id).await.unwrap();
    assert!(update.await.unwrap().is_err());
    eventually("the killed session is gone", async || !is_listed(&mut admin, id).await).await;
    assert_eq!(session.fence_blockers(SECOND).await.unwrap(), []);
    session.set_super_read_only().await.unwrap();
}

/// A running event, such as the guard, is not taken for a schema change, but its writes are reported.
#[tokio::test(flavor = "multi_thread")]
async fn an_event_blocks_only_while_it_writes() {
    let lab = one_server("blockers-event").await;
    create_table(&lab).await;
    let (mut admin, mut session) = (root(&lab, SOURCE).await, session(&lab, SOURCE).await);
    let event = "DO GET_LOCK('go', 0); CREATE EVENT app.job ON SCHEDULE EVERY 1 HOUR STARTS NOW() + INTERVAL 2 SECOND DO BEGIN \
                 DO GET_LOCK('go', 600); IF EXISTS (TABLE app.t) THEN UPDATE app.t SET n = n + SLEEP(60); END IF; END; \
                 LOCK TABLES app.t WRITE; DO RELEASE_LOCK('go')";
    admin.query_drop(event).await.unwrap();
    let waiting = "SELECT id FROM information_schema.processlist WHERE state = 'Waiting for table metadata lock'";
    let is_running = async || admin.query_first::<u64, _>(waiting).await.unwrap().is_some();
    eventually("the event runs", is_running).await;
    assert_eq!(session.fence_blockers(Duration::ZERO).await.unwrap(), []);
    admin.query_drop("UNLOCK TABLES").await.unwrap();
    assert!(wait_for_blocker(&mut session, SECOND).await.what.starts_with("UPDATE"));
}

/// With the performance schema on, locks of idle sessions, which the processlist does not show, are reported with their
/// session; `spec: X-PRE-01` in part, `report: B24`.
#[tokio::test(flavor = "multi_thread")]
async fn locks_of_idle_sessions_are_reported() {
    let lab = one_server_with_performance_schema("blockers-locks").await;
    create_table(&lab).await;
    let mut session = session(&lab, SOURCE).await;
    for (lock, unlock, expected) in [
        (
            "FLUSH TABLES WITH READ LOCK",
            "UNLOCK TABLES",
            "FLUSH TABLES WITH READ LOCK",
        ),
        ("LOCK TABLES app.t WRITE", "UNLOCK TABLES", "LOCK TABLES app.t WRITE"),
        ("LOCK TABLES app.t READ", "UNLOCK TABLES", "LOCK TABLES app.t READ"),
        (
            "LOCK INSTANCE FOR BACKUP",
            "UNLOCK INSTANCE",
            "LOCK INSTANCE FOR BACKUP",
        ),
        (
            "FLUSH TABLES app.t WITH READ LOCK",
            "UNLOCK TABLES",
            "a lock that keeps others from writing to app.t",
        ),
    ] {
        let mut holder = root(&lab, SOURCE).await;
        assert_eq!(session.fence_blockers(SECOND).await.unwrap(), [], "before {lock}");
        holder.query_drop(lock).await.unwrap();
        wait_until_idle(&lab, &holder).await;
        let found = session.fence_blockers(SECOND).await.unwrap();
        let reported: Vec<_> = found
            .iter()
            .map(|blocker| (blocker.id, blocker.what.as_str()))
            .collect();
        assert_eq!(reported, [(u64::from(holder.id()), expected)]);
        holder.query_drop(unlock).await.unwrap();
    }
    // An open transaction holds nothing that a fence would wait for.
    let mut holder = application(&lab, SOURCE).await;
    holder.query_drop("BEGIN; UPDATE t SET n = n + 1").await.unwrap();
    wait_until_idle(&lab, &holder).await;
    assert_eq!(session.fence_blockers(Duration::ZERO).await.unwrap(), []);
}

/// Waits until the server lists a session as idle. A statement stays listed briefly after the client has its response.
async fn wait_until_idle(lab: &Lab, session: &Conn) {
    let mut admin = root(lab, SOURCE).await;
    let query = "SELECT id FROM information_schema.processlist WHERE id = ? AND command = 'Sleep'";
    eventually("the session is idle", async || {
        let found: Option<u64> = admin.exec_first(query, (session.id(),)).await.unwrap();
        found.is_some()
    })
    .await;
}

/// A commit that waits for a semi-synchronous acknowledgement is reported as such and makes the fence fail; killing its
/// session does not help, but disabling the wait does; `spec: X-PRE-01` in part, `report: B19` in part.
#[tokio::test(flavor = "multi_thread")]
async fn an_unacknowledged_commit_is_reported() {
    let lab = one_server("blockers-ack").await;
    create_table(&lab).await;
    require_acknowledgements(&lab).await;
    let mut session = session(&lab, SOURCE).await;
    let writer = application(&lab, SOURCE).await;
    let id = u64::from(writer.id());
    let commit = tokio::spawn(insert(writer));

    let found = wait_for_blocker(&mut session, SECOND).await;
    assert_eq!(found.id, id);
    assert!(found.what.contains("semi-sync"), "{found:?}");
    let outcome = session.set_super_read_only().await;
    assert_matches!(outcome, Err(DatabaseError::Refused { code: 1205, .. }));
    assert!(session.observe().await.unwrap().is_writable());

    // The client loses its connection, but the session on the server keeps waiting.
    session.kill(id).await.unwrap();
    drop(commit.await.unwrap());
    let found = session.fence_blockers(SECOND).await.unwrap();
    assert_eq!(found.iter().map(|blocker| blocker.id).collect::<Vec<_>>(), [id]);
    let outcome = session.set_super_read_only().await;
    assert_matches!(outcome, Err(DatabaseError::Refused { code: 1205, .. }));

    let mut admin = root(&lab, SOURCE).await;
    admin
        .query_drop("SET GLOBAL rpl_semi_sync_source_enabled = OFF")
        .await
        .unwrap();
    eventually("the commit completes", async || !is_listed(&mut admin, id).await).await;
    session.set_super_read_only().await.unwrap();
    assert!(session.observe().await.unwrap().is_fenced());
}

/// Enables semi-synchronous replication with no replica to acknowledge and no fallback to asynchronous.
async fn require_acknowledgements(lab: &Lab) {
    let mut admin = root(lab, SOURCE).await;
    for setting in ["wait_no_replica = ON", "timeout = 3600000", "enabled = ON"] {
        admin
            .query_drop(format!("SET GLOBAL rpl_semi_sync_source_{setting}"))
            .await
            .unwrap();
    }
}

async fn insert(mut writer: Conn) -> mysql_async::Result<()> {
    writer.query_drop("INSERT INTO t (n) VALUES (3)").await
}

/// Waits until there is a blocker.
async fn wait_for_blocker(session: &mut MysqlSession, longer_than: Duration) -> BlockingSession {
    let mut found = Vec::new();
    eventually("there is a blocker", async || {
        found = session.fence_blockers(longer_than).await.unwrap();
        !found.is_empty()
    })
    .await;
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}
