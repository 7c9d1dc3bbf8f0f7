//! Observing a server's replication, and pointing it at another source.

use std::assert_matches;
use std::time::Duration;

use bloodraven_lab::{Lab, ProcessName};
use bloodraven_mysql::{MysqlOptions, MysqlSession, ReplicationTls};
use bloodraven_ports::{DatabaseError, DatabaseSession as _, ReplicationSource, RoleStatements};
use bloodraven_types::ServerUuid;
use bloodraven_types::tls::ChannelTls;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{
    REPLICA, SOURCE, application, create_table, eventually, options, root, session, session_with, two_servers,
    two_servers_with_performance_schema,
};

const LONG_TIMEOUT: Duration = Duration::from_secs(15);

/// An observation has the server's identity, role and channel, and an IO thread in `Connecting` does not count as
/// running.
#[tokio::test(flavor = "multi_thread")]
async fn an_observation_reports_the_replication_state() {
    let lab = two_servers("replication-seen").await;
    let source = lab.site(SOURCE).unwrap();
    let mut on_source = session(&lab, SOURCE).await;
    let mut on_replica = session(&lab, REPLICA).await;
    let seen = on_source.observe().await.unwrap();
    assert_eq!(seen.server_uuid, source.server_uuid.parse::<ServerUuid>().unwrap());
    assert!(seen.serves_writes() && seen.channels.is_empty(), "{seen:?}");

    let seen = on_replica.observe().await.unwrap();
    assert!(seen.is_fenced() && seen.read_only && !seen.offline_mode, "{seen:?}");
    let [channel] = seen.channels.as_slice() else {
        panic!("{seen:?}")
    };
    assert!(
        channel.is_running() && channel.io_error.is_none() && channel.sql_error.is_none(),
        "{channel:?}"
    );
    assert_eq!(channel.source_uuid, Some(source.server_uuid.parse().unwrap()));
    assert_eq!(
        (channel.source_host.as_str(), channel.source_port),
        (source.host.to_string().as_str(), source.port)
    );
    assert_eq!((channel.name.as_str(), channel.delay_seconds), ("", 0));

    lab.kill(&ProcessName::mysql(SOURCE)).await.unwrap();
    eventually("the IO thread has lost its source", async || {
        let seen = on_replica.observe().await.unwrap();
        seen.channels
            .iter()
            .all(|channel| !channel.io_running && channel.sql_running && channel.io_error.is_some())
    })
    .await;
}

/// The time since a replica last heard from its source is exact to the millisecond, and not rounded to a second.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_contact_has_an_exact_age() {
    const AGE: &str = "SELECT TIMESTAMPDIFF(MICROSECOND, LAST_QUEUED_TRANSACTION_END_QUEUE_TIMESTAMP, NOW(6)) DIV 1000 \
                       FROM performance_schema.replication_connection_status WHERE LAST_QUEUED_TRANSACTION <> ''";
    let lab = two_servers_with_performance_schema("replication-age").await;
    let (mut admin, mut on_replica) = (root(&lab, REPLICA).await, session(&lab, REPLICA).await);
    let without_heartbeats = "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_HEARTBEAT_PERIOD = 0; START REPLICA";
    admin.query_drop(without_heartbeats).await.unwrap();
    create_table(&lab).await;
    let (_, executed) = session(&lab, SOURCE).await.read_gtid_executed().await.unwrap();
    let wait = format!("DO WAIT_FOR_EXECUTED_GTID_SET('{executed}', 20)");
    admin.query_drop(wait).await.unwrap();

    let before: Option<u64> = admin.query_first(AGE).await.unwrap();
    let age = on_replica.observe().await.unwrap().channels[0].source_heard_milliseconds;
    let after: Option<u64> = admin.query_first(AGE).await.unwrap();
    assert!(
        age.is_some() && (before..=after).contains(&age),
        "{before:?}, {age:?}, {after:?}"
    );
}

/// Tagged transactions appear in the executed set, parse correctly and can be waited for; `report: B04` in part.
#[tokio::test(flavor = "multi_thread")]
async fn tagged_transactions_are_executed() {
    let lab = two_servers("replication-tags").await;
    create_table(&lab).await;
    let mut admin = root(&lab, SOURCE).await;
    if admin.server_version() < (8, 3, 0) {
        eprintln!("not tested: GTIDs have tags since MySQL 8.3, and this server is older");
        return;
    }
    admin
        .query_drop("SET gtid_next = 'AUTOMATIC:moved'; INSERT INTO app.t (n) VALUES (1)")
        .await
        .unwrap();
    admin
        .query_drop("SET gtid_next = 'AUTOMATIC'; INSERT INTO app.t (n) VALUES (2)")
        .await
        .unwrap();
    let (server_uuid, executed) = session(&lab, SOURCE).await.read_gtid_executed().await.unwrap();
    let tag = "moved".parse().unwrap();
    assert!(
        executed.contains_gtid(server_uuid.as_uuid(), Some(&tag), 1),
        "{executed}"
    );
    let mut on_replica = session(&lab, REPLICA).await;
    assert!(
        on_replica
            .wait_for_executed(&executed.to_string(), LONG_TIMEOUT)
            .await
            .unwrap()
    );
    assert_eq!(on_replica.read_gtid_executed().await.unwrap().1, executed);
}

/// With `caching_sha2_password` and a cold cache, a controller logs in over plain TCP and a repointed replica
/// replicates, with and without TLS; `report: B71` in part.
#[tokio::test(flavor = "multi_thread")]
async fn a_cold_password_cache_does_not_block_replication() {
    let lab = two_servers("replication-cold").await;
    create_table(&lab).await;
    let clear = ReplicationTls::configured(ChannelTls::default());
    for replication_tls in [clear, ReplicationTls::default()] {
        let encrypted = replication_tls == ReplicationTls::default();
        let mut on_replica = session_with(
            &lab,
            REPLICA,
            MysqlOptions {
                replication_tls,
                ..options(&lab)
            },
        )
        .await;
        on_replica.stop_replica().await.unwrap();
        on_replica.reset_replica_all().await.unwrap();
        assert_eq!(on_replica.observe().await.unwrap().channels, []);
        lab.stop(&ProcessName::mysql(SOURCE)).await.unwrap();
        lab.start(&ProcessName::mysql(SOURCE)).await.unwrap();
        session(&lab, SOURCE).await.make_writable().await.unwrap();

        on_replica.change_source(&source(&lab)).await.unwrap();
        on_replica.start_replica().await.unwrap();

        wait_for_replication(&mut on_replica).await;
        let mut admin = root(&lab, REPLICA).await;
        let row: mysql_async::Row = admin.query_first("SHOW REPLICA STATUS").await.unwrap().unwrap();
        assert_eq!(row.get::<String, _>("Source_SSL_Allowed").unwrap() == "Yes", encrypted);
        application(&lab, SOURCE)
            .await
            .query_drop("INSERT INTO t (n) VALUES (5)")
            .await
            .unwrap();
        let (_, executed) = session(&lab, SOURCE).await.read_gtid_executed().await.unwrap();
        assert!(
            on_replica
                .wait_for_executed(&executed.to_string(), LONG_TIMEOUT)
                .await
                .unwrap()
        );
    }
}

/// Changing the source of a running replica fails without revealing the password, stopping twice is not an error, and
/// an invalid host is rejected before any statement is sent.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_change_reveals_no_secret() {
    let lab = two_servers("replication-secret").await;
    let password = "n0t-to-be-se'en";
    let options = MysqlOptions {
        replication_password: password.into(),
        ..options(&lab)
    };
    let mut on_replica = session_with(&lab, REPLICA, options).await;
    let refused = on_replica.change_source(&source(&lab)).await.unwrap_err();
    assert_matches!(refused, DatabaseError::Refused { code: 3081, .. }, "{refused}");
    assert!(!format!("{refused} {refused:?}").contains("n0t-to-be"), "{refused:?}");
    let invalid = ReplicationSource {
        host: "iad', SOURCE_USER='x".to_owned(),
        port: 3306,
    };
    let refused = on_replica.change_source(&invalid).await.unwrap_err();
    assert_matches!(refused, DatabaseError::Refused { code: 0, .. }, "{refused}");
    on_replica.stop_replica().await.unwrap();
    on_replica.stop_replica().await.unwrap();
    on_replica.change_source(&source(&lab)).await.unwrap();
    let mut admin = root(&lab, REPLICA).await;
    let stored: Option<String> = admin
        .query_first("SELECT User_password FROM mysql.slave_master_info")
        .await
        .unwrap();
    assert_eq!(stored.as_deref(), Some(password));
}

pub(crate) fn source(lab: &Lab) -> ReplicationSource {
    let source = lab.site(SOURCE).unwrap();
    ReplicationSource {
        host: source.host.to_string(),
        port: source.port,
    }
}

async fn wait_for_replication(session: &mut MysqlSession) {
    eventually("both threads run", async || {
        session
            .observe()
            .await
            .unwrap()
            .channels
            .iter()
            .any(bloodraven_types::observation::Channel::is_running)
    })
    .await;
}

/// An applier left waiting for the rest of a transaction from a dead source can be stopped promptly once its receiver
/// connects to any server, and then gets the whole transaction from its new source.
/// spec: PF-TOP-01
#[tokio::test(flavor = "multi_thread")]
async fn a_partial_transaction_is_discarded() {
    run_partial_transaction_scenario("replication-half", false).await;
}

/// With no server to connect to, an applier that waits for half a transaction is killed, with the default grants.
/// spec: PF-TOP-01
#[tokio::test(flavor = "multi_thread")]
async fn an_applier_without_a_source_is_killed() {
    run_partial_transaction_scenario("replication-lonely", true).await;
}

async fn run_partial_transaction_scenario(name: &str, has_no_source: bool) {
    let lab = two_servers(name).await;
    let mut admin = root(&lab, SOURCE).await;
    let table = "CREATE DATABASE IF NOT EXISTS app; CREATE TABLE app.large (content LONGBLOB)";
    admin.query_drop(table).await.unwrap();
    let mut watcher = root(&lab, REPLICA).await;
    // The receiver accepts the first row and rejects the second, so the source always dies at the same point.
    let limit = "STOP REPLICA; SET GLOBAL replica_max_allowed_packet = 1048576; START REPLICA";
    watcher.query_drop(limit).await.unwrap();
    let rows = "BEGIN; INSERT INTO app.large VALUES ('x'); INSERT INTO app.large VALUES (REPEAT('x', 2000000)); COMMIT";
    admin.query_drop(rows).await.unwrap();
    let mut on_replica = session(&lab, REPLICA).await;
    eventually("the receiver has refused the second row", async || {
        let channels = on_replica.observe().await.unwrap().channels;
        channels.iter().any(|channel| channel.io_error.is_some())
    })
    .await;
    lab.kill(&ProcessName::mysql(SOURCE)).await.unwrap();
    let unlimited = "SET GLOBAL replica_max_allowed_packet = DEFAULT";
    watcher.query_drop(unlimited).await.unwrap();

    on_replica.stop_receiver().await.unwrap();
    assert!(on_replica.has_unapplied_relay_log().await.unwrap());
    if has_no_source {
        // An applier that is still reading its relay log is not killed.
        let waiting = "SELECT id FROM information_schema.processlist WHERE state LIKE '%has read all relay log%'";
        let waits = async || watcher.query_first::<u64, _>(waiting).await.unwrap().is_some();
        eventually("the applier has read all", waits).await;
        on_replica.kill_waiting_appliers().await.unwrap();
    } else {
        lab.start(&ProcessName::mysql(SOURCE)).await.unwrap();
        on_replica.repoint_receiver(&source(&lab)).await.unwrap();
    }
    eventually("the applier has forgotten it", async || {
        !on_replica.has_unapplied_relay_log().await.unwrap()
    })
    .await;
    on_replica.stop_replica().await.unwrap();

    if has_no_source {
        lab.start(&ProcessName::mysql(SOURCE)).await.unwrap();
    }
    // As in convergence, the relay log is kept, with the partial transaction in it.
    on_replica.start_replica().await.unwrap();
    let (_, executed) = session(&lab, SOURCE).await.read_gtid_executed().await.unwrap();
    let has_all = on_replica
        .wait_for_executed(&executed.to_string(), LONG_TIMEOUT)
        .await
        .unwrap();
    assert!(has_all, "{:?}", on_replica.observe().await);
}

/// A killed replica that lacks an indexed relay log fails its first `START REPLICA`, and replicates with its previous
/// delay on the second attempt.
#[tokio::test(flavor = "multi_thread")]
async fn replication_recovers_from_a_lost_relay_log() {
    let lab = two_servers("replication-relay").await;
    let delay = "STOP REPLICA SQL_THREAD; CHANGE REPLICATION SOURCE TO SOURCE_DELAY=1; START REPLICA SQL_THREAD";
    root(&lab, REPLICA).await.query_drop(delay).await.unwrap();
    // A starting applier creates and removes the file `SQL_LOAD-<uuid>`, and never starts again if it is killed in
    // between. So wait until it is applying.
    create_table(&lab).await;
    let (_, executed) = session(&lab, SOURCE).await.read_gtid_executed().await.unwrap();
    assert!(
        session(&lab, REPLICA)
            .await
            .wait_for_executed(&executed.to_string(), LONG_TIMEOUT)
            .await
            .unwrap()
    );
    lab.kill(&ProcessName::mysql(REPLICA)).await.unwrap();
    application(&lab, SOURCE)
        .await
        .query_drop("INSERT INTO t (n) VALUES (1)")
        .await
        .unwrap();
    for file in std::fs::read_dir(&lab.site(REPLICA).unwrap().data_dir).unwrap() {
        let path = file.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if name.contains("relay-bin.0") {
            std::fs::remove_file(path).unwrap();
        }
    }
    lab.start(&ProcessName::mysql(REPLICA)).await.unwrap();
    let mut on_replica = session(&lab, REPLICA).await;
    on_replica.change_source(&source(&lab)).await.unwrap();
    let refused = on_replica.start_replica().await.unwrap_err();
    assert_matches!(refused, DatabaseError::Refused { code: 1872, .. }, "{refused}");

    on_replica.change_source(&source(&lab)).await.unwrap();
    on_replica.start_replica().await.unwrap();

    wait_for_replication(&mut on_replica).await;
    assert_eq!(on_replica.observe().await.unwrap().channels[0].delay_seconds, 1);
    let (_, executed) = session(&lab, SOURCE).await.read_gtid_executed().await.unwrap();
    assert!(
        on_replica
            .wait_for_executed(&executed.to_string(), LONG_TIMEOUT)
            .await
            .unwrap()
    );
}
