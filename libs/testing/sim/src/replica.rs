//! A replication channel of a server: its threads, its source, and what it has received and not applied yet.

use std::collections::VecDeque;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::Channel;
use bloodraven_types::ServerUuid;

use crate::relay_files::RelayFiles;
use crate::transaction::CommittedTransaction;

/// The error of a receiver that is started without its account.
pub(crate) const NO_ACCOUNT: &str = "Invalid (empty) username when attempting to connect to the source server";

/// Network latency of a transaction between sites.
const NETWORK_LATENCY: Duration = Duration::from_millis(1);

/// A replication channel.
#[derive(Clone, Debug)]
pub struct Replica {
    /// The channel name; empty for the default channel.
    pub name: String,
    /// The configured source, host and port.
    pub source: (String, u16),
    /// The source's server UUID as last observed.
    pub source_uuid: Option<ServerUuid>,
    /// Whether the IO thread is started.
    pub io_started: bool,
    /// Whether the applier is started.
    pub sql_started: bool,
    /// Whether the IO thread acknowledges what it receives.
    pub acknowledges: bool,
    /// Whether the IO thread stops for good when it cannot reconnect at once, because the channel has no retries and no account.
    pub connects_once: bool,
    /// When the threads finish starting.
    pub up_at: Duration,
    /// When the IO thread connects to its source, if that is later than `up_at`. Until then it reports `Connecting`.
    pub connected_at: Duration,
    /// How long after its commit on the source a transaction is received here.
    pub transit: Duration,
    /// How long after its commit on the source a transaction is applied here.
    pub lag: Duration,
    /// `SOURCE_DELAY`. It delays the applier only, so the receiver still acknowledges at once.
    pub delay: Duration,
    /// The IO thread's error. An error stops the thread.
    pub io_error: Option<String>,
    /// The applier's error. An error stops the applier.
    pub sql_error: Option<String>,
    /// The number of the source's transactions that have been scanned.
    pub(crate) position: usize,
    /// The relay log: transactions received but not yet applied.
    pub(crate) relay: VecDeque<CommittedTransaction>,
    /// Its files.
    pub(crate) files: RelayFiles,
    /// All GTIDs received since the channel was created.
    pub received: GtidSet,
    /// When the channel last heard from its source.
    pub(crate) last_heartbeat_at: Option<Duration>,
}

impl Replica {
    /// A running channel from that source.
    pub fn running(source: (String, u16), lag: Duration) -> Self {
        Self {
            name: String::new(),
            source,
            source_uuid: None,
            io_started: true,
            sql_started: true,
            acknowledges: false,
            connects_once: false,
            up_at: Duration::ZERO,
            connected_at: Duration::ZERO,
            transit: NETWORK_LATENCY.min(lag),
            lag,
            delay: Duration::ZERO,
            io_error: None,
            sql_error: None,
            position: 0,
            relay: VecDeque::new(),
            files: RelayFiles::default(),
            received: GtidSet::new(),
            last_heartbeat_at: None,
        }
    }

    /// Starts both threads; they are up at `at`.
    pub fn start(&mut self, at: Duration) {
        self.io_started = true;
        self.start_applier(None, at);
    }

    /// A running applier keeps its limit.
    pub(crate) const fn start_applier(&mut self, limit: Option<u64>, at: Duration) {
        if !self.sql_started {
            self.files.limit = limit;
        }
        self.sql_started = true;
        self.up_at = at;
    }

    /// Simulates `relay_log_recovery`: unapplied transactions must be fetched again, if the source still has them.
    pub(crate) fn lose_relay_log(&mut self) {
        self.relay.clear();
        self.files = RelayFiles::default();
        self.received = GtidSet::new();
        self.position = 0;
        self.last_heartbeat_at = None;
    }

    /// Whether `CHANGE REPLICATION SOURCE TO` keeps the relay log, which it does only while a thread runs.
    pub(crate) const fn keeps_relay_log(&self) -> bool {
        (self.io_started && self.io_error.is_none()) || (self.sql_started && self.sql_error.is_none())
    }

    /// Stops both threads.
    pub const fn stop(&mut self) {
        self.io_started = false;
        self.sql_started = false;
    }

    pub(crate) fn is_receiving(&self, now: Duration) -> bool {
        now >= self.up_at.max(self.connected_at) && self.io_started && self.io_error.is_none()
    }

    pub(crate) fn is_applying(&self, now: Duration) -> bool {
        now >= self.up_at && self.sql_started && self.sql_error.is_none()
    }

    pub(crate) fn status(&self, now: Duration, connected: bool) -> Channel {
        let up = now >= self.up_at;
        Channel {
            name: self.name.clone(),
            source_host: self.source.0.clone(),
            source_port: self.source.1,
            source_uuid: self.source_uuid,
            io_running: connected && self.is_receiving(now),
            sql_running: up && self.sql_started && self.sql_error.is_none(),
            io_error: self.io_error.clone(),
            sql_error: self.sql_error.clone(),
            delay_seconds: self.delay.as_secs(),
            retrieved_gtid_set: self.received.to_string(),
            source_heard_milliseconds: self
                .last_heartbeat_at
                .and_then(|at| u64::try_from(now.saturating_sub(at).as_millis()).ok()),
            seconds_behind_source: connected.then_some(self.lag.as_secs()),
        }
    }
}
