//! Delivery to a single controller pod: every message is handled once and none is lost.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::collections::BTreeMap;
use std::time::Duration;

use async_nats::header::NATS_MESSAGE_ID;
use bloodraven_bus::{Inbox, InboxOptions, NatsBus, Presence, STREAM, ensure_stream, read_run};
use bloodraven_lab::Wait;
use bloodraven_messages::v1::{Message, encode};
use bloodraven_ports::{Actor, Bus as _, Clock as _, PresenceReply};
use bloodraven_types::cache::{CacheInquiry, CacheObstacle, CacheObstacleKind};
use bloodraven_types::fact::Waiting;
use bloodraven_types::{Fact, Phase, WaitReason};
use tokio::time::{Instant, timeout};

use crate::common;
use crate::common::{
    Journal, Replica, TestClock, Writer, command, group, options, publisher, retry_until_ok, run_of, wait_for_consumer,
    wait_until,
};

/// Counts a consumer's unacknowledged messages, whether delivered or not.
async fn unacknowledged_count(connection: &bloodraven_bus::Connection, durable: &str) -> u64 {
    let info = retry_until_ok("the consumer is read", || async {
        let stream = connection
            .jetstream()
            .get_stream_no_info(STREAM)
            .await
            .map_err(std::io::Error::other)?;
        stream.consumer_info(durable).await.map_err(std::io::Error::other)
    })
    .await;
    info.num_pending + u64::try_from(info.num_ack_pending).unwrap()
}

async fn wait_until_all_acknowledged(connection: &bloodraven_bus::Connection, durable: &str) {
    let wait = Wait::new("every acknowledgement", common::WAIT_TIMEOUT);
    while unacknowledged_count(connection, durable).await > 0 {
        wait.retry().await.unwrap();
    }
}

/// The server reports a stream with three replicas and a consumer whose ack wait no back-off overrides, and creating
/// them again changes nothing.
/// report: B50
#[tokio::test(flavor = "multi_thread")]
async fn stream_and_consumer_read_back() {
    let lab = common::lab("bus-config").await;
    let (connection, _bus) = publisher(&lab).await;
    ensure_stream(&connection).await.unwrap();
    let _inbox = Inbox::open(&connection, options("read-back")).await.unwrap();
    wait_for_consumer(&connection, "read-back").await;
    let stream = connection.jetstream().get_stream(STREAM).await.unwrap();
    assert_eq!(stream.cached_info().config.num_replicas, 3);
    let info = retry_until_ok("the consumer is read", || stream.consumer_info("read-back")).await;
    let config = info.config;
    assert_eq!(config.ack_wait, Duration::from_secs(5));
    assert_eq!(config.backoff, Vec::<Duration>::new());
    assert_eq!(config.max_deliver, -1);
    assert_eq!(config.inactive_threshold, Duration::ZERO);
    assert_eq!(stream.cached_info().config.max_age, Duration::from_secs(7 * 24 * 3600));

    // The first release created the stream without this limit, and adding it would delete existing messages.
    let unlimited = async_nats::jetstream::stream::Config {
        max_messages_per_subject: -1,
        ..stream.cached_info().config.clone()
    };
    retry_until_ok("the limit is lifted", || {
        connection.jetstream().update_stream(&unlimited)
    })
    .await;
    ensure_stream(&connection).await.unwrap();
    let kept = connection.jetstream().get_stream(STREAM).await.unwrap();
    assert_eq!(kept.cached_info().config.max_messages_per_subject, -1);
}

/// Duplicates of a message, from the subject and from the stream, reach the handler only once, during and after
/// handling, and are all acknowledged.
/// report: B50 report: B52
#[tokio::test(flavor = "multi_thread")]
async fn duplicates_are_handled_once() {
    let lab = common::lab("bus-copies").await;
    let (connection, _bus) = publisher(&lab).await;
    let mut inbox = Inbox::open(&connection, options("copies")).await.unwrap();
    wait_for_consumer(&connection, "copies").await;
    let now = TestClock::new().now().whole_seconds();
    let message = Message::command("test", now, run_of("orders", 3), 1, command());
    for copy in 0..5 {
        // Use a different header id each time, so that the stream keeps all five.
        let mut headers = async_nats::HeaderMap::new();
        headers.insert(NATS_MESSAGE_ID, format!("copy-{copy}"));
        let bytes = encode(&message).unwrap();
        connection
            .jetstream()
            .publish_with_headers(message.subject(), headers, bytes.into())
            .await
            .unwrap()
            .await
            .unwrap();
    }
    let delivery = inbox.next().await.unwrap();
    assert_eq!(delivery.message(), &message);
    assert!(
        timeout(Duration::from_millis(300), inbox.next()).await.is_err(),
        "delivered twice while in flight"
    );
    delivery.ack();
    wait_until_all_acknowledged(&connection, "copies").await;
    assert!(
        timeout(Duration::from_millis(300), inbox.next()).await.is_err(),
        "delivered again after it was handled"
    );
}

/// A message is handled without waiting for the stream's acknowledgement, so the first step of a run is not delayed.
#[tokio::test(flavor = "multi_thread")]
async fn messages_are_handled_before_the_stream_acknowledges() {
    let lab = common::lab("bus-at-once").await;
    let (connection, bus) = publisher(&lab).await;
    let mut inbox = Inbox::open(&connection, options("at-once")).await.unwrap();
    wait_for_consumer(&connection, "at-once").await;
    let mut longest = Duration::ZERO;
    for attempt in 1..=50 {
        let sent_at = Instant::now();
        bus.send_command(&run_of("orders", 1), attempt, command())
            .await
            .unwrap();
        let delivery = inbox.next().await.unwrap();
        longest = longest.max(sent_at.elapsed());
        assert_eq!(delivery.message().attempt, attempt);
        delivery.ack();
    }
    println!("longest hop of 50: {longest:?}");
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    wait_until_all_acknowledged(&connection, "at-once").await;
}

/// A message whose handling outlasts the ack wait is not redelivered meanwhile. report: B50
#[tokio::test(flavor = "multi_thread")]
async fn a_long_step_is_not_repeated() {
    let lab = common::lab("bus-long").await;
    let (connection, bus) = publisher(&lab).await;
    let mut inbox = Inbox::open(&connection, options("long")).await.unwrap();
    wait_for_consumer(&connection, "long").await;
    bus.send_command(&run_of("orders", 1), 1, command()).await.unwrap();
    let delivery = inbox.next().await.unwrap();
    assert!(
        timeout(Duration::from_secs(8), inbox.next()).await.is_err(),
        "delivered again while in flight"
    );
    let stream = connection.jetstream().get_stream(STREAM).await.unwrap();
    assert_eq!(stream.consumer_info("long").await.unwrap().num_redelivered, 0);
    delivery.ack();
    wait_until_all_acknowledged(&connection, "long").await;
}

/// A deferred message is redelivered after its delay, and a dropped delivery is redelivered too.
#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_message_is_redelivered() {
    let lab = common::lab("bus-later").await;
    let (connection, bus) = publisher(&lab).await;
    let mut inbox = Inbox::open(&connection, options("later")).await.unwrap();
    wait_for_consumer(&connection, "later").await;
    bus.send_command(&run_of("orders", 1), 1, command()).await.unwrap();
    let deferred = Instant::now();
    inbox.next().await.unwrap().defer(Duration::from_secs(1));
    let again = timeout(common::WAIT_TIMEOUT, inbox.next()).await.unwrap().unwrap();
    assert!(deferred.elapsed() >= Duration::from_secs(1), "{:?}", deferred.elapsed());
    drop(again);
    timeout(common::WAIT_TIMEOUT, inbox.next())
        .await
        .unwrap()
        .unwrap()
        .ack();
    wait_until_all_acknowledged(&connection, "later").await;
}

/// When a process is killed while handling a message, its successor gets the message from the stream as a redelivery.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_redelivered_after_its_handler_is_killed() {
    let lab = common::lab("bus-kill").await;
    let (connection, bus) = publisher(&lab).await;
    let journal = Journal::default();
    let writer = |replica, takes| Writer {
        replica,
        journal: journal.clone(),
        takes,
    };
    let first = Replica::start(&lab, writer("first", Duration::from_secs(3600)), options("killed"));
    wait_for_consumer(&connection, "killed").await;
    bus.send_command(&run_of("orders", 1), 1, command()).await.unwrap();
    wait_until("the first has begun", || journal.started_attempts("orders") == [1]).await;
    // Only a message that the consumer has already delivered counts as redelivered.
    retry_until_ok("the stream has delivered it", || async {
        let stream = connection
            .jetstream()
            .get_stream_no_info(STREAM)
            .await
            .map_err(std::io::Error::other)?;
        let info = stream.consumer_info("killed").await.map_err(std::io::Error::other)?;
        if info.num_ack_pending == 1 {
            Ok(())
        } else {
            Err(std::io::Error::other("not yet"))
        }
    })
    .await;
    first.kill();
    let _second = Replica::start(&lab, writer("second", Duration::ZERO), options("killed"));
    wait_until("the second has handled it", || journal.finished_count() == 1).await;
    let last = journal.entries().pop().unwrap();
    assert_eq!((last.replica, last.attempt, last.redelivered), ("second", 1, true));
    wait_until_all_acknowledged(&connection, "killed").await;
}

/// The stream returns a run's messages in order, keeping distinct facts of the same name and revision and storing
/// identical repeats once.
#[tokio::test(flavor = "multi_thread")]
async fn the_messages_of_a_run_are_read_in_order() {
    let lab = common::lab("bus-runs").await;
    let (connection, bus) = publisher(&lab).await;
    let about = run_of("orders.eu", 2);
    for detail in ["pdx lags", "pdx lags", "pdx is down"] {
        let waiting = Waiting {
            reason: WaitReason::TargetLagging,
            detail: detail.to_owned(),
        };
        bus.report_fact(&about, Fact::Waiting(waiting)).await.unwrap();
    }
    bus.send_command(&run_of("orders", 2), 1, command()).await.unwrap();
    bus.send_command(&about, 1, command()).await.unwrap();
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    let run = read_run(&connection, &about.group, Some(about.run_id)).await.unwrap();
    let names: Vec<_> = run.iter().map(|message| message.payload.name()).collect();
    assert_eq!(names, ["waiting", "waiting", "probe-grant"]);
    let nothing = read_run(&connection, &run_of("unknown", 1).group, None).await.unwrap();
    assert_eq!(nothing, []);
}

/// Records published during the write outage are deferred: they are stored after the commands, in order, and before the
/// next record.
#[tokio::test(flavor = "multi_thread")]
async fn records_are_deferred_during_the_write_outage() {
    let lab = common::lab("bus-rest").await;
    let (connection, bus) = publisher(&lab).await;
    let announce = async |revision, phase| {
        let mut group = group("orders", Some(revision));
        group.status.planned_failover.as_mut().unwrap().phase = phase;
        bus.announce_record(&group).await.unwrap();
    };
    announce(2, Phase::Fencing).await;
    announce(3, Phase::Draining).await;
    announce(4, Phase::Promoting).await;
    bus.send_command(&run_of("orders", 4), 1, command()).await.unwrap();
    announce(5, Phase::Publishing).await;
    announce(6, Phase::Draining).await;
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    let run = read_run(&connection, &run_of("orders", 1).group, None).await.unwrap();
    let facts: Vec<_> = run
        .iter()
        .map(|message| (message.payload.name(), message.about.revision.get()))
        .collect();
    let expected = [
        ("fencing", 2),
        ("probe-grant", 4),
        ("draining", 3),
        ("promoting", 4),
        ("publishing", 5),
        ("draining", 6),
    ];
    assert_eq!(facts, expected);
}

/// Clones of the bus in concurrent tasks never assign the same id to two facts.
#[tokio::test(flavor = "multi_thread")]
async fn facts_never_share_an_id() {
    let lab = common::lab("bus-ids").await;
    let (connection, _) = publisher(&lab).await;
    let bus = NatsBus::new(&connection, TestClock::new()).await.unwrap();
    let publishers = (0..4).map(|publisher_number| {
        let bus = bus.clone();
        tokio::spawn(async move {
            for telling in 0..25 {
                let waiting = Waiting {
                    reason: WaitReason::TargetLagging,
                    detail: format!("{publisher_number} {telling}"),
                };
                bus.report_fact(&run_of("orders", 1), Fact::Waiting(waiting))
                    .await
                    .unwrap();
            }
        })
    });
    for publisher_number in publishers.collect::<Vec<_>>() {
        publisher_number.await.unwrap();
    }
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    assert_eq!(
        read_run(&connection, &run_of("orders", 1).group, None)
            .await
            .unwrap()
            .len(),
        100
    );
}

/// An unreadable group, with hundreds of messages that are deferred forever, does not keep another group's missed
/// message from being delivered, and its own messages are still redelivered.
/// spec: X-ORD-01, PF-DUR-13
#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_group_does_not_block_others() {
    let lab = common::lab("bus-stuck").await;
    let (connection, bus) = publisher(&lab).await;
    let before = Inbox::open(&connection, options("stuck")).await.unwrap();
    wait_for_consumer(&connection, "stuck").await;
    before.close().await;
    for attempt in 1..=600 {
        bus.send_command(&run_of("broken", 1), attempt, command())
            .await
            .unwrap();
    }
    bus.send_command(&run_of("orders", 1), 1, command()).await.unwrap();
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    let mut inbox = Inbox::open(&connection, options("stuck")).await.unwrap();
    let (mut deferred, mut received) = (0, false);
    let deadline = Instant::now() + Duration::from_secs(15);
    while !received || deferred < 100 {
        let delivery = timeout(deadline.duration_since(Instant::now()), inbox.next()).await;
        let delivery = delivery
            .unwrap_or_else(|_| panic!("received: {received}, deferred: {deferred}"))
            .unwrap();
        if delivery.message().about.group.name == "orders" {
            received = true;
            delivery.ack();
        } else {
            deferred += 1;
            delivery.defer(Duration::from_millis(20));
        }
    }
}

/// A command that is repeated during a wait is delivered every time but stored only once.
#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_command_is_stored_once() {
    let lab = common::lab("bus-waiting").await;
    let (connection, bus) = publisher(&lab).await;
    let mut inbox = Inbox::open(&connection, options("waiting")).await.unwrap();
    let (about, same) = (run_of("orders", 1), command());
    for attempt in 1..=50 {
        bus.send_command(&about, attempt, same.clone()).await.unwrap();
        let delivery = timeout(common::WAIT_TIMEOUT, inbox.next()).await.unwrap().unwrap();
        assert_eq!(delivery.message().attempt, attempt);
        delivery.ack();
    }
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    let run = read_run(&connection, &about.group, None).await.unwrap();
    assert_eq!(run.iter().map(|message| message.attempt).collect::<Vec<_>>(), [1]);
}

/// The record feed delivers each group's latest record, separately from commands, and a group without a run announces
/// nothing.
#[tokio::test(flavor = "multi_thread")]
async fn the_feed_delivers_the_latest_record_of_each_group() {
    let lab = common::lab("bus-records").await;
    let (connection, bus) = publisher(&lab).await;
    let listen = InboxOptions {
        record_feed: true,
        ..options("records")
    };
    let mut inbox = Inbox::open(&connection, listen).await.unwrap();
    connection.client().flush().await.unwrap();
    let records = inbox.records();
    bus.announce_record(&group("idle", None)).await.unwrap();
    for (name, revision) in [("orders", 1), ("orders", 2), ("carts", 7), ("orders", 3)] {
        bus.announce_record(&group(name, Some(revision))).await.unwrap();
    }
    bus.send_command(&run_of("orders", 3), 1, command()).await.unwrap();
    inbox.next().await.unwrap().ack();
    // Records and commands use separate subscriptions, so only the order within the feed is guaranteed.
    let mut latest = BTreeMap::new();
    let last = BTreeMap::from([("carts".to_owned(), 7), ("orders".to_owned(), 3)]);
    while latest != last {
        let message = timeout(common::WAIT_TIMEOUT, records.next()).await.unwrap();
        assert_eq!(message.payload.name(), "fencing");
        let revision = message.about.revision.get();
        let before = latest.insert(message.about.group.name, revision);
        assert!(
            before.is_none_or(|before| before < revision),
            "{before:?} before {revision}"
        );
    }
    assert!(bus.flush_within(common::WAIT_TIMEOUT).await);
    let history = read_run(&connection, &run_of("orders", 1).group, None).await.unwrap();
    assert_eq!(history.len(), 4);
}

/// A topology manager that is not ready yet is distinguished from an absent one. spec: PF-ADM-12
#[tokio::test(flavor = "multi_thread")]
async fn an_unready_manager_is_distinguished_from_an_absent_one() {
    let lab = common::lab("bus-signs").await;
    let (connection, bus) = publisher(&lab).await;
    let (group, clock) = (run_of("orders", 1).group, TestClock::new());
    assert_eq!(
        bus.check_liveness(Actor::TopologyManager(&group)).await,
        PresenceReply::Absent
    );
    let mut presence = Presence::of(&connection, Actor::TopologyManager(&group)).await.unwrap();
    let (_, sign) = tokio::join!(
        presence.respond(false, &clock),
        bus.check_liveness(Actor::TopologyManager(&group))
    );
    assert_eq!(sign, PresenceReply::NotReady);
}

/// A cache check that takes longer than the client's request timeout still delivers its obstacle. spec: X-CCH-02
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_cache_check_is_waited_for() {
    let lab = common::lab("bus-inquiry").await;
    let (connection, bus) = publisher(&lab).await;
    let obstacle = || CacheObstacle::new(CacheObstacleKind::Lasting, "the cache is unreachable");
    let answering = bloodraven_bus::serve_cache_checks(&connection, |_| async move {
        // As long as the probe of an unreachable cache takes.
        tokio::time::sleep(Duration::from_millis(2500)).await;
        Some(obstacle())
    });
    let inquiry = CacheInquiry::new(&run_of("orders", 1).group, &"iad".into(), &"pdx".into(), false);
    // The subscription is sent first, on the same connection.
    tokio::select! {
        biased;
        ended = answering => panic!("{ended:?}"),
        reported = bus.check_cache(&inquiry) => assert_eq!(reported, Some(obstacle())),
    }
}
