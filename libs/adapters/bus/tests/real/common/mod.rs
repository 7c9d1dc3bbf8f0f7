//! Shared fixtures for the bus tests: a three-server lab, messages, and inboxes that can be killed.

#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a test fails by panicking")]

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bloodraven_bus::{BusOptions, Connection, Delivery, Inbox, InboxOptions, NatsBus, connect, ensure_stream};
use bloodraven_lab::{Lab, LabOptions, Wait};
use bloodraven_messages::v1::{Payload, SubjectFilter};
use bloodraven_ports::Clock;
use bloodraven_types::command::ProbeGrant;
use bloodraven_types::group::{PlannedFailoverSpec, SidecarSpec, WriteLeaseSpec};
use bloodraven_types::run::RunRef;
use bloodraven_types::{
    Command, ConfigDuration, Epoch, Group, GroupKey, GroupSpec, GroupStatus, ObjectUid, ResourceVersion, Revision,
    RunId, Timestamp,
};
use tokio::runtime::Runtime;
use tokio::time::Instant;

/// How long a condition may take to become true on a loaded machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A clock that starts at a fixed moment, so that no test depends on the day.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TestClock(Instant);

impl TestClock {
    pub(crate) fn new() -> Self {
        Self(Instant::now())
    }
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        Timestamp::from_unix_seconds(1_776_695_520).after(self.monotonic())
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

/// Three NATS servers.
pub(crate) async fn lab(hint: &str) -> Lab {
    lab_with(LabOptions::for_test(hint)).await
}

/// Three NATS servers with custom options.
pub(crate) async fn lab_with(options: LabOptions) -> Lab {
    let _ = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::INFO)
        .with_test_writer()
        .try_init();
    Lab::up(options.with_nats()).await.expect("the lab comes up")
}

/// A connection under a binary's name.
pub(crate) async fn connection(lab: &Lab, name: &str) -> Connection {
    connect_to(lab.nats_urls(), name).await
}

/// Connects to the given servers.
pub(crate) async fn connect_to(urls: Vec<String>, name: &str) -> Connection {
    let options = BusOptions {
        urls,
        credentials: None,
        certificates: None,
        name: name.to_owned(),
    };
    let connection = connect(options).await.expect("the options are good");
    wait_until("connected", || connection.is_connected()).await;
    connection
}

/// Creates the stream and returns a publisher for it.
pub(crate) async fn publisher(lab: &Lab) -> (Connection, NatsBus<TestClock>) {
    let connection = connection(lab, "status-writer").await;
    retry_until_ok("the stream is made", || ensure_stream(&connection)).await;
    let bus = NatsBus::new(&connection, TestClock::new())
        .await
        .expect("the client takes subscriptions");
    (connection, bus)
}

/// The run of a group at a revision.
pub(crate) fn run_of(group: &str, revision: u64) -> RunRef {
    RunRef {
        group: GroupKey::new("default", group),
        uid: ObjectUid::new("6f2a"),
        run_id: run_id(group),
        revision: Revision::new(revision),
        epoch: Epoch::new(1),
    }
}

/// A run id that is unique to the group.
pub(crate) fn run_id(group: &str) -> RunId {
    let number = group.bytes().fold(0_u64, |number, byte| {
        number.wrapping_mul(31).wrapping_add(u64::from(byte))
    });
    format!("01890a5d-ac96-774b-bcce-{:012x}", number & 0xffff_ffff_ffff)
        .parse()
        .expect("a UUID")
}

/// A group that has a run at `revision`, if one is given.
pub(crate) fn group(name: &str, revision: Option<u64>) -> Group {
    let about = run_of(name, revision.unwrap_or_default());
    let run = serde_json::json!({
        "runID": about.run_id,
        "revision": about.revision,
        "phase": "Fencing",
        "targetSite": "pdx",
        "settings": { "maxLagWait": "5m0s", "drainTimeout": "30s" },
        "startTime": "2026-04-20T14:32:00Z",
    });
    let run = serde_json::from_value(run).expect("a record");
    bloodraven_types::Group {
        key: about.group,
        uid: about.uid,
        resource_version: ResourceVersion::new("1"),
        generation: 1,
        annotations: BTreeMap::new(),
        spec: GroupSpec {
            sites: Vec::new(),
            retired_sites: Vec::new(),
            failover_cooldown: ConfigDuration::seconds(60),
            poll_interval: ConfigDuration::seconds(1),
            failure_threshold: 3,
            recovery_threshold: 2,
            planned_failover: PlannedFailoverSpec::default(),
            dragonfly: None,
            dns: None,
            sidecar: SidecarSpec::default(),
            write_lease: WriteLeaseSpec { enabled: false },
            split_brain_policy: bloodraven_types::group::SplitBrainPolicySpec::default(),
            replication: bloodraven_types::group::ReplicationSpec::default(),
            durability: Some(bloodraven_types::enums::Durability::Async),
            semi_sync: bloodraven_types::group::SemiSyncSpec::default(),
            clone_timeout: ConfigDuration::seconds(3600),
            connection_drain_timeout: ConfigDuration::seconds(30),
            credentials: None,
            binary_logs: None,
            source: None,
        },
        status: GroupStatus {
            planned_failover: revision.map(|_| run),
            ..GroupStatus::default()
        },
        holds: Vec::new(),
        problems: Vec::new(),
    }
}

/// Returns a different command on each call, because the stream stores identical repeats only once.
pub(crate) fn command() -> Command {
    static SEQUENCE: AtomicI64 = AtomicI64::new(0);
    Command::ProbeGrant(ProbeGrant {
        target: "pdx".into(),
        deadline: Timestamp::from_unix_seconds(1_776_695_520 + SEQUENCE.fetch_add(1, Ordering::Relaxed)),
        max_lag_at_fence: bloodraven_types::ConfigDuration::seconds(10),
        fence_grace: bloodraven_types::ConfigDuration::seconds(2),
        end_blockers: false,
    })
}

/// Inbox options that subscribe to the commands of `command`.
pub(crate) fn options(durable: &str) -> InboxOptions {
    InboxOptions {
        durable: durable.to_owned(),
        filters: vec![SubjectFilter::command("probe-grant")],
        record_feed: false,
        keeps_stream: true,
    }
}

/// A handler's actions, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Journal(Arc<Mutex<Vec<Entry>>>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) replica: &'static str,
    pub(crate) group: String,
    pub(crate) attempt: u64,
    /// `false` when handling starts, `true` when it finishes.
    pub(crate) ended: bool,
    pub(crate) redelivered: bool,
}

impl Journal {
    pub(crate) fn write(&self, replica: &'static str, delivery: &Delivery, ended: bool) {
        let message = delivery.message();
        assert_matches!(message.payload, Payload::Command(_));
        self.0.lock().expect("no writer panicked").push(Entry {
            replica,
            group: message.about.group.name.clone(),
            attempt: message.attempt,
            ended,
            redelivered: delivery.is_redelivered(),
        });
    }

    pub(crate) fn entries(&self) -> Vec<Entry> {
        self.0.lock().expect("no writer panicked").clone()
    }

    /// The attempts for a group whose handling has started, in order.
    pub(crate) fn started_attempts(&self, group: &str) -> Vec<u64> {
        let entries = self.entries();
        entries
            .iter()
            .filter(|entry| !entry.ended && entry.group == group)
            .map(|entry| entry.attempt)
            .collect()
    }

    pub(crate) fn finished_count(&self) -> usize {
        self.entries().iter().filter(|entry| entry.ended).count()
    }
}

/// A handler that records each delivery and spends `takes` on it.
#[derive(Clone, Debug)]
pub(crate) struct Writer {
    pub(crate) replica: &'static str,
    pub(crate) journal: Journal,
    pub(crate) takes: Duration,
}

impl Writer {
    async fn handle(self, delivery: Delivery) {
        self.journal.write(self.replica, &delivery, false);
        tokio::time::sleep(self.takes).await;
        self.journal.write(self.replica, &delivery, true);
        delivery.ack();
    }
}

/// Looks like a separate process to the bus: killing it stops its tasks and drops its connection without cleanup.
#[derive(Debug)]
pub(crate) struct Replica {
    runtime: Option<Runtime>,
}

impl Replica {
    pub(crate) fn start(lab: &Lab, writer: Writer, options: InboxOptions) -> Self {
        let urls = lab.nats_urls();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = runtime.expect("a runtime");
        runtime.spawn(async move {
            let connection = connect_to(urls, writer.replica).await;
            let mut inbox = Inbox::open(&connection, options)
                .await
                .expect("the client takes subscriptions");
            while let Some(delivery) = inbox.next().await {
                tokio::spawn(writer.clone().handle(delivery));
            }
        });
        Self { runtime: Some(runtime) }
    }

    pub(crate) fn kill(mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Waits for a condition.
pub(crate) async fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let wait = Wait::new(what, WAIT_TIMEOUT).every(Duration::from_millis(10));
    while !holds() {
        wait.retry().await.unwrap();
    }
}

/// Retries a call until it succeeds.
pub(crate) async fn retry_until_ok<T, E: std::error::Error, F: Future<Output = Result<T, E>>>(
    what: &str,
    mut call: impl FnMut() -> F,
) -> T {
    let wait = Wait::new(what, WAIT_TIMEOUT);
    loop {
        match call().await {
            Ok(value) => return value,
            Err(error) => wait.retry_after(format!("{error:?}")).await.unwrap(),
        }
    }
}

/// Waits until the consumer exists on every server. Deleting it while its creation is still replicating can leave
/// JetStream unable to respond to any request about it.
pub(crate) async fn wait_for_consumer(connection: &Connection, durable: &str) {
    retry_until_ok("the consumer is made", || async {
        let stream = connection
            .jetstream()
            .get_stream_no_info(bloodraven_bus::STREAM)
            .await
            .map_err(std::io::Error::other)?;
        let info = stream.consumer_info(durable).await.map_err(std::io::Error::other)?;
        let cluster = info.cluster.unwrap_or_default();
        let behind = cluster.replicas.iter().filter(|replica| !replica.current).count();
        if cluster.leader.is_none() || behind > 0 {
            return Err(std::io::Error::other(format!("{behind} servers are behind")));
        }
        Ok(())
    })
    .await;
}
