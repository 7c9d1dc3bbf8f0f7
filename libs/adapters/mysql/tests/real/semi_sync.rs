//! Fencing while commits wait for acknowledgements that never arrive: no client is told that such a commit is durable.

use std::assert_matches;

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
    assert_matches!(refused, Err(DatabaseError::Refused { code: 1205, .. }));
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

/// With its limited privileges, the sidecar finds and undoes each weakening, including a fallback that has already happened.
/// It leaves semi-sync off if a fence or a controller turned it off.
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_restores_what_an_administrator_weakened() {
    let lab = one_server("semi-restore").await;
    create_table(&lab).await;
    let (mut session, server) = (session(&lab, SOURCE).await, local_server(&lab, SOURCE));
    let mut root = lab.mysql(SOURCE).await.unwrap();
    session.require_semi_sync_acks(2).await.unwrap();
    let healthy = server.read_semi_sync(true).await.unwrap().unwrap();
    assert!(
        healthy.is_lossless && healthy.has_fallen_back == Some(false),
        "{healthy:?}"
    );
    for (change, has_fallen_back) in [
        ("timeout = 1000", false),
        ("enabled = OFF", false),
        ("wait_point = AFTER_COMMIT", false),
        ("wait_for_replica_count = 1", false),
        ("wait_no_replica = OFF", true),
        ("timeout = 1; CREATE DATABASE unacknowledged", true),
    ] {
        let change = format!("SET GLOBAL rpl_semi_sync_source_{change}");
        root.query_drop(&change).await.unwrap();
        let found = server.read_semi_sync(true).await.unwrap().unwrap();
        assert_ne!(found, healthy, "{change}");
        assert_eq!(found.has_fallen_back, Some(has_fallen_back), "{change}");
        server.restore_semi_sync(2, has_fallen_back).await.unwrap();
        assert_eq!(server.read_semi_sync(true).await.unwrap(), Some(healthy), "{change}");
    }

    session.set_semi_sync_source(false).await.unwrap();
    for is_fence in [false, true] {
        assert_eq!(server.read_semi_sync(false).await.unwrap(), None);
        server.restore_semi_sync(2, true).await.unwrap();
        assert!(
            !session.read_semi_sync().await.unwrap().source.unwrap().enabled,
            "{is_fence}"
        );
        session.set_semi_sync_source(true).await.unwrap();
        assert!(session.read_semi_sync().await.unwrap().source.unwrap().lossless);
        server.enable_offline_mode().await.unwrap();
        server.release_waiting_commits().await.unwrap();
    }
}
