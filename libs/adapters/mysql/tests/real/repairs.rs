//! The safeguards of the statements that repairs send.

use std::time::Duration;

use bloodraven_ports::{DatabaseSession as _, RoleStatements};
use mysql_async::prelude::Queryable as _;

use crate::fixture::{
    REPLICA, SOURCE, create_table, eventually, one_server_with_performance_schema, root, session, two_servers,
};
use crate::replication::source;

/// Every call that would delete unapplied transactions is refused, unless it names them. spec: X-LAST-01
#[tokio::test(flavor = "multi_thread")]
async fn unapplied_transactions_are_deleted_only_by_name() {
    let lab = two_servers("relay-check").await;
    let mut replica = session(&lab, REPLICA).await;
    root(&lab, REPLICA)
        .await
        .query_drop("STOP REPLICA SQL_THREAD")
        .await
        .unwrap();
    create_table(&lab).await;
    let (_, all) = session(&lab, SOURCE).await.read_gtid_executed().await.unwrap();
    let mut watcher = session(&lab, REPLICA).await;
    let mut has_all = async || watcher.observe().await.unwrap().channels[0].retrieved_gtid_set == all.to_string();
    eventually("the transactions in the relay log", &mut has_all).await;
    replica.stop_replica().await.unwrap();

    for outcome in [
        replica.change_source(&source(&lab)).await,
        replica.repoint_receiver(&source(&lab)).await,
        replica.set_source_delay(5).await,
        replica.reset_replica_all().await,
        replica.detach_and_observe().await.map(drop),
    ] {
        let error = outcome.unwrap_err().to_string();
        assert!(error.contains("would delete unapplied transactions"), "{error}");
    }
    assert!(has_all().await);

    replica.change_source_discarding(&source(&lab), &all).await.unwrap();
    assert!(!has_all().await);
}

/// A raised connection limit cannot be raised again, and is restored although its caller is gone.
#[tokio::test(flavor = "multi_thread")]
async fn the_connection_limit_is_restored() {
    let lab = one_server_with_performance_schema("connection-limit").await;
    let mut admin = root(&lab, SOURCE).await;
    let mut limit = async || {
        admin
            .query_first::<u32, _>("SELECT @@max_connections")
            .await
            .unwrap()
            .unwrap()
    };
    let configured = limit().await;
    let (mut first, mut second) = (session(&lab, SOURCE).await, session(&lab, SOURCE).await);
    let caller = tokio::spawn(async move { first.raise_connection_limit(Duration::from_secs(4)).await });
    eventually("a higher limit", async || limit().await > configured).await;
    second.raise_connection_limit(Duration::ZERO).await.unwrap_err();
    caller.abort();
    eventually("the configured limit", async || limit().await == configured).await;
}

/// Writes to the binary log are visible as progress.
#[tokio::test(flavor = "multi_thread")]
async fn binary_log_writes_are_counted() {
    let lab = one_server_with_performance_schema("binlog-bytes").await;
    let mut server = session(&lab, SOURCE).await;
    let before = server.binlog_bytes_written().await.unwrap();
    create_table(&lab).await;
    assert!(server.binlog_bytes_written().await.unwrap() > before);
}
