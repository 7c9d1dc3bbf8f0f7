//! The bus loses its data, its leader or its servers: messages are still delivered, and it recovers automatically.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::Error;
use std::process::Command;
use std::time::Duration;

use bloodraven_bus::{BusOptions, Connection, Inbox, InboxOptions, STREAM, connect, read_run};
use bloodraven_lab::{LabOptions, ProcessName};
use bloodraven_messages::v1::{Message, SubjectFilter};
use bloodraven_ports::Bus as _;
use bloodraven_types::Fact;
use bloodraven_types::fact::Lagging;
use tokio::time::{Instant, timeout};

use crate::common;
use crate::common::{command, connection, options, publisher, retry_until_ok, run_of, wait_for_consumer, wait_until};

/// Returns a group's stored messages once there are `at_least`. The responding server may still be catching up.
async fn wait_for_stored_messages(connection: &Connection, group: &str, at_least: usize) -> Vec<Message> {
    let group = run_of(group, 1).group;
    retry_until_ok("the stream is read", || async {
        let read = read_run(connection, &group, None).await.map_err(Error::other)?;
        let few = Error::other(format!("{} messages", read.len()));
        (read.len() >= at_least).then_some(read).ok_or(few)
    })
    .await
}

/// When the stream and its consumers are deleted, new messages are still delivered immediately, both are recreated, and
/// no handled message is delivered again.
/// spec: X-BUS-01 report: B55
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_stream_is_recreated() {
    let lab = common::lab("bus-wipe").await;
    let (connection, bus) = publisher(&lab).await;
    let mut inbox = Inbox::open(&connection, options("wiped")).await.unwrap();
    wait_for_consumer(&connection, "wiped").await;
    for attempt in 1..=5 {
        bus.send_command(&run_of("orders", 1), attempt, command())
            .await
            .unwrap();
        inbox.next().await.unwrap().ack();
    }
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    retry_until_ok("the stream is deleted", || connection.jetstream().delete_stream(STREAM)).await;

    // Publish while there is no stream. Sequence numbers restart, but message ids do not.
    let sent_at = Instant::now();
    bus.send_command(&run_of("orders", 1), 6, command()).await.unwrap();
    let delivery = timeout(common::WAIT_TIMEOUT, inbox.next()).await.unwrap().unwrap();
    assert!(sent_at.elapsed() < Duration::from_secs(1), "{:?}", sent_at.elapsed());
    assert_eq!(delivery.message().attempt, 6);
    // Deferring a message does not depend on the stream either.
    delivery.defer(Duration::from_millis(200));
    let again = timeout(common::WAIT_TIMEOUT, inbox.next()).await.unwrap().unwrap();
    assert_eq!(again.message().attempt, 6);
    println!("back after {:?}", sent_at.elapsed());
    again.ack();
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    wait_for_consumer(&connection, "wiped").await;
    let left = wait_for_stored_messages(&connection, "orders", 1).await;
    assert_eq!(left.iter().map(|message| message.attempt).collect::<Vec<_>>(), [6]);
    assert!(
        timeout(Duration::from_secs(1), inbox.next()).await.is_err(),
        "handled twice"
    );
}

/// A binary whose consumer is deleted misses no message.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_consumer_is_recreated() {
    let lab = common::lab("bus-consumer").await;
    let (connection, bus) = publisher(&lab).await;
    let mut inbox = Inbox::open(&connection, options("deleted")).await.unwrap();
    wait_for_consumer(&connection, "deleted").await;
    bus.send_command(&run_of("orders", 1), 1, command()).await.unwrap();
    inbox.next().await.unwrap().ack();
    let stream = connection.jetstream().get_stream(STREAM).await.unwrap();
    retry_until_ok("the consumer is deleted", || stream.delete_consumer("deleted")).await;
    let sent_at = Instant::now();
    bus.send_command(&run_of("orders", 1), 2, command()).await.unwrap();
    let delivery = timeout(common::WAIT_TIMEOUT, inbox.next()).await.unwrap().unwrap();
    assert_eq!(delivery.message().attempt, 2);
    println!("back after {:?}", sent_at.elapsed());
    delivery.ack();
}

/// With two of three servers down, publishing does not block, the subscriber receives each fact immediately, and the
/// stream stores each fact once after the servers return.
/// report: B48 report: B53
#[tokio::test(flavor = "multi_thread")]
async fn a_leaderless_stream_does_not_block_publishing() {
    let lab = common::lab("bus-leaderless").await;
    let (connection, bus) = publisher(&lab).await;
    let listen = InboxOptions {
        filters: vec![SubjectFilter::FACTS],
        ..options("leaderless")
    };
    let mut inbox = Inbox::open(&connection, listen).await.unwrap();
    wait_for_consumer(&connection, "leaderless").await;
    let mine = connection.client().server_info().server_name;
    let others: Vec<_> = (1..=3)
        .filter(|number| format!("n{number}") != mine)
        .map(ProcessName::Nats)
        .collect();
    for other in &others {
        lab.kill(other).await.unwrap();
    }
    for missing in 1..=20 {
        let published_at = Instant::now();
        let lagging = Fact::Lagging(Lagging {
            missing_transactions: missing,
        });
        bus.report_fact(&run_of("orders", 1), lagging.clone()).await.unwrap();
        assert!(
            published_at.elapsed() < Duration::from_millis(50),
            "telling took {:?}",
            published_at.elapsed()
        );
        let delivery = timeout(Duration::from_secs(2), inbox.next()).await.unwrap().unwrap();
        assert!(
            published_at.elapsed() < Duration::from_millis(500),
            "hearing took {:?}",
            published_at.elapsed()
        );
        delivery.ack();
    }
    assert!(!bus.flush_within(Duration::from_millis(500)).await);
    for other in &others {
        lab.start(other).await.unwrap();
    }
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    let run = wait_for_stored_messages(&connection, "orders", 20).await;
    assert_eq!(run.len(), 20);
    assert!(
        timeout(Duration::from_secs(1), inbox.next()).await.is_err(),
        "handled twice"
    );
}

/// Frozen servers do not count as connected until they resume, even though their sockets stay open. report: B53
#[tokio::test(flavor = "multi_thread")]
async fn frozen_servers_do_not_count_as_connected() {
    let lab = common::lab("bus-frozen").await;
    let connection = connection(&lab, "fencer").await;
    wait_until("connected", || connection.is_connected()).await;
    let all = [1, 2, 3].map(ProcessName::Nats);
    for server in &all {
        lab.pause(server).await.unwrap();
    }
    wait_until("the frozen servers are detected", || !connection.is_connected()).await;
    for server in &all {
        lab.resume(server).await.unwrap();
    }
    wait_until("connected again", || connection.is_connected()).await;
}

/// After all servers restart, the connection, subscriptions and consumer recover, and a message published meanwhile is
/// delivered once.
/// report: B54
#[tokio::test(flavor = "multi_thread")]
async fn everything_resumes_after_a_restart_of_all_servers() {
    let lab = common::lab("bus-restart").await;
    let (publisher_connection, bus) = publisher(&lab).await;
    let listens = connection(&lab, "fencer").await;
    let mut inbox = Inbox::open(&listens, options("restarted")).await.unwrap();
    wait_for_consumer(&publisher_connection, "restarted").await;
    bus.send_command(&run_of("orders", 1), 1, command()).await.unwrap();
    inbox.next().await.unwrap().ack();
    let all = [1, 2, 3].map(ProcessName::Nats);
    for server in &all {
        lab.kill(server).await.unwrap();
    }
    bus.send_command(&run_of("orders", 1), 2, command()).await.unwrap();
    for server in &all {
        lab.start(server).await.unwrap();
    }
    let started = Instant::now();
    let delivery = timeout(common::WAIT_TIMEOUT, inbox.next()).await.unwrap().unwrap();
    assert_eq!(delivery.message().attempt, 2);
    println!("resumed {:?} after the servers were up", started.elapsed());
    delivery.ack();
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    for attempt in 3..=5 {
        bus.send_command(&run_of("orders", 1), attempt, command())
            .await
            .unwrap();
        let delivery = timeout(common::WAIT_TIMEOUT, inbox.next()).await.unwrap().unwrap();
        assert_eq!(delivery.message().attempt, attempt);
        delivery.ack();
    }
    assert!(
        timeout(Duration::from_secs(1), inbox.next()).await.is_err(),
        "handled twice"
    );
}

/// Messages of a run's later revision supersede those of an earlier one that the stream has not stored yet.
#[tokio::test(flavor = "multi_thread")]
async fn superseded_messages_are_not_republished() {
    let lab = common::lab("bus-superseded").await;
    let (connection, bus) = publisher(&lab).await;
    retry_until_ok("the stream is deleted", || connection.jetstream().delete_stream(STREAM)).await;
    bus.send_command(&run_of("orders", 1), 1, command()).await.unwrap();
    bus.send_command(&run_of("carts", 1), 1, command()).await.unwrap();
    bus.send_command(&run_of("orders", 2), 1, command()).await.unwrap();
    retry_until_ok("the stream is made", || bloodraven_bus::ensure_stream(&connection)).await;
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    let revisions: Vec<_> = wait_for_stored_messages(&connection, "orders", 1)
        .await
        .iter()
        .map(|message| message.about.revision.get())
        .collect();
    assert_eq!(revisions, [2]);
    assert_eq!(wait_for_stored_messages(&connection, "carts", 1).await.len(), 1);
}

/// A stream with one replica, as when it was created while NATS was starting, gets three without a reconnection.
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_regains_its_replicas() {
    let lab = common::lab("bus-replicas").await;
    let (connection, _bus) = publisher(&lab).await;
    let _inbox = Inbox::open(&connection, options("replicas")).await.unwrap();
    wait_for_consumer(&connection, "replicas").await;
    let stream = retry_until_ok("the stream is read", || connection.jetstream().get_stream(STREAM)).await;
    let mut config = stream.cached_info().config.clone();
    config.num_replicas = 1;
    let shrunk = retry_until_ok("the stream shrinks", || connection.jetstream().update_stream(&config)).await;
    assert_eq!(shrunk.config.num_replicas, 1);
    retry_until_ok("the stream has three replicas", || async {
        let replicas = stream.get_info().await.map_err(Error::other)?.config.num_replicas;
        (replicas == 3)
            .then_some(())
            .ok_or(Error::other(format!("{replicas} replicas")))
    })
    .await;
}

/// With a CA, a server without TLS is refused by name, and is used once it has a certificate.
#[tokio::test(flavor = "multi_thread")]
async fn a_ca_requires_tls() {
    let lab = common::lab_with(LabOptions {
        single_nats: true,
        ..LabOptions::for_test("bus-tls")
    })
    .await;
    let server = ProcessName::Nats(1);
    let dir = lab.dir().join(server.to_string());
    let request = "req -config /dev/null -x509 -newkey rsa:2048 -nodes -subj /CN=nats -keyout key.pem -out cert.pem \
                   -addext subjectAltName=IP:127.0.0.1";
    let issued = Command::new("openssl")
        .args(request.split(' '))
        .current_dir(&dir)
        .output()
        .unwrap();
    assert!(issued.status.success(), "{issued:?}");
    let options = BusOptions {
        urls: lab.nats_urls(),
        credentials: None,
        certificates: Some(dir.join("cert.pem")),
        name: "fencer".to_owned(),
    };
    let connection = connect(options).await.unwrap();
    let problem = retry_until_ok("a problem is named", || async {
        connection.problem().await.ok_or(Error::other("none"))
    })
    .await;
    assert!(
        problem.contains("does not offer TLS") && !connection.is_connected(),
        "{problem}"
    );

    lab.kill(&server).await.unwrap();
    let config = std::fs::read_to_string(dir.join("nats.conf")).unwrap();
    let tls = format!(
        "tls {{ cert_file: \"{0}/cert.pem\", key_file: \"{0}/key.pem\" }}\n",
        dir.display()
    );
    std::fs::write(dir.join("nats.conf"), config + &tls).unwrap();
    lab.start(&server).await.unwrap();
    wait_until("connected with TLS", || connection.is_connected()).await;
}
