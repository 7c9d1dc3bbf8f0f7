//! Fencing while commits wait for acknowledgements that never arrive: no client is told that such a commit is durable.

use bloodraven_lab::Lab;
use bloodraven_mysql::MysqlSession;
use bloodraven_ports::{DatabaseError, DatabaseSession as _, LocalDatabase as _, RoleStatements};
use mysql_async::prelude::Queryable as _;
use tokio::task::JoinHandle;

use crate::fixture::{SOURCE, application, create_table, eventually, local_server, one_server, session};

/// Starts a semi-synchronous source without replicas, and a client whose commit is waiting.
async fn start_waiting_commit(hint: &str) -> (Lab, MysqlSession, JoinHandle<mysql_async::Result<()>>) {
    let lab = one_server(hint).await;
    create_table(&lab).await;
    let mut session = session(&lab, SOURCE).await;
    session.require_semi_sync_acks(1).await.unwrap();
    let source = session.read_semi_sync().await.unwrap().source.unwrap();
    assert!(source.enabled && source.lossless, "{source:?}");
    assert_eq!((source.wait_for, source.clients), (1, 0));
    let mut writer = application(&lab, SOURCE).await;
    let commit = tokio::spawn(async move { writer.query_drop("INSERT INTO t (n) VALUES (7)").await });
    eventually("a commit waits", async || {
        let source = session.read_semi_sync().await.unwrap().source;
        source.is_some_and(|source| source.waiting == 1)
    })
    .await;
    (lab, session, commit)
}

/// After the controllers' fence, the waiting client gets an error, and the server is fenced and accepts connections.
/// report: B19
#[tokio::test(flavor = "multi_thread")]
async fn a_fence_does_not_acknowledge_a_waiting_commit() {
    let (_lab, mut session, commit) = start_waiting_commit("semi-fence").await;
    let refused = session.set_super_read_only().await;
    assert!(
        matches!(refused, Err(DatabaseError::Refused { code: 1205, .. })),
        "{refused:?}"
    );
    session.fence_with_unacknowledged_commits().await.unwrap();
    assert!(
        commit.await.unwrap().is_err(),
        "no client is told that the commit is durable"
    );
    let observed = session.observe().await.unwrap();
    assert!(observed.is_fenced() && !observed.offline_mode, "{observed:?}");
    assert!(!session.read_semi_sync().await.unwrap().source.unwrap().enabled);
}

/// After the sidecar's fence, with its limited privileges, the waiting client gets an error, and semi-synchronous
/// replication is enabled again when applications are let back in.
/// report: B19
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecars_fence_does_not_acknowledge_a_waiting_commit() {
    let (lab, mut session, commit) = start_waiting_commit("semi-sidecar").await;
    let server = local_server(&lab, SOURCE);
    let semi_sync = server.enable_offline_mode().await.unwrap().unwrap();
    assert_eq!((semi_sync.enabled, semi_sync.waiting), (true, 1));
    server.release_waiting_commits().await.unwrap();
    assert!(
        commit.await.unwrap().is_err(),
        "no client is told that the commit is durable"
    );
    server.fence().await.unwrap();
    assert!(!session.read_semi_sync().await.unwrap().source.unwrap().enabled);
    server.disable_offline_mode(semi_sync.enabled).await.unwrap();
    let observed = session.observe().await.unwrap();
    assert!(observed.is_fenced() && !observed.offline_mode, "{observed:?}");
    assert!(session.read_semi_sync().await.unwrap().source.unwrap().enabled);
}
