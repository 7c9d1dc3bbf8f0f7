//! The recorded writes as plain values: the input to the evaluation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ordered::Transaction;
use crate::{MonotonicTime, ServerUuid, UnconfirmedKind, WriteKey};

/// A writer of one run, from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WriterNumber(pub u32);

/// One connection of one writer; never used twice within a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct SessionNumber(pub u64);

/// A write the server acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcknowledgedWrite {
    /// The writer that sent the write.
    pub writer: WriterNumber,
    /// The connection that carried the write.
    pub session: SessionNumber,
    /// The server that acknowledged the write.
    pub server: ServerUuid,
    /// The write's key.
    pub key: WriteKey,
    /// The id the server assigned.
    pub id: u64,
    /// When the statement was sent.
    pub sent: MonotonicTime,
    /// When the response arrived.
    pub acked: MonotonicTime,
}

/// A write the server did not acknowledge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnconfirmedWrite {
    /// Refused or unknown.
    pub kind: UnconfirmedKind,
    /// The writer that sent the write.
    pub writer: WriterNumber,
    /// The server at the other end.
    pub server: ServerUuid,
    /// The write's key.
    pub key: WriteKey,
    /// When the statement was sent.
    pub sent: MonotonicTime,
    /// When the write was abandoned or refused.
    pub ended: MonotonicTime,
    /// The MySQL error number, or a name for a client-side error.
    pub code: String,
    /// The error's text.
    pub message: String,
}

/// A failed connection attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectFailure {
    /// When it failed.
    pub at: MonotonicTime,
    /// The MySQL error number, or a name for a client-side error.
    pub code: String,
    /// The error's text.
    pub message: String,
}

/// The interval in which one run's writers were active.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Activity {
    /// The run's id, with which each of its keys begins.
    pub run_id: String,
    /// When the run started.
    pub started: MonotonicTime,
    /// When it was stopped; none when the ledger was killed.
    pub stopped: Option<MonotonicTime>,
    /// The run's tick.
    pub tick: Duration,
    /// The last moment anything was recorded.
    pub last_seen: MonotonicTime,
}

/// The contents of a store.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The runs.
    pub activities: Vec<Activity>,
    /// A readable name of each server, `host:port`.
    pub servers: BTreeMap<ServerUuid, String>,
    /// The acknowledged writes, in any order.
    pub acknowledged: Vec<AcknowledgedWrite>,
    /// The writes that were not acknowledged.
    pub unconfirmed: Vec<UnconfirmedWrite>,
    /// The failed connection attempts.
    pub connect_failures: Vec<ConnectFailure>,
    /// The transactions in which order matters.
    pub transactions: Vec<Transaction>,
}

impl History {
    /// Merges two histories. Sessions and writers stay distinct, including the writers of different runs in `other`.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        let session = self.acknowledged.iter().map(|write| write.session.0 + 1).max();
        let session = session.unwrap_or_default();
        let first = self.writers().map(|(_, writer)| writer.0 + 1).max().unwrap_or_default();
        let started = |run: &str| other.activities.iter().position(|activity| activity.run_id == run);
        let writers: BTreeSet<_> = other.writers().map(|(run, writer)| (started(run), writer)).collect();
        let writer = |key: &WriteKey, writer: WriterNumber| {
            let before = writers.range(..(started(key.run()), writer)).count();
            WriterNumber(first.saturating_add(u32::try_from(before).unwrap_or(u32::MAX)))
        };
        self.acknowledged
            .extend(other.acknowledged.iter().map(|write| AcknowledgedWrite {
                session: SessionNumber(write.session.0 + session),
                writer: writer(&write.key, write.writer),
                ..write.clone()
            }));
        self.unconfirmed
            .extend(other.unconfirmed.iter().map(|write| UnconfirmedWrite {
                writer: writer(&write.key, write.writer),
                ..write.clone()
            }));
        self.activities.extend(other.activities);
        self.transactions.extend(other.transactions);
        self.servers.extend(other.servers);
        self.connect_failures.extend(other.connect_failures);
        self
    }

    /// Each write's run and writer.
    fn writers(&self) -> impl Iterator<Item = (&str, WriterNumber)> {
        let acknowledged = self.acknowledged.iter().map(|write| (write.key.run(), write.writer));
        acknowledged.chain(self.unconfirmed.iter().map(|write| (write.key.run(), write.writer)))
    }
}

impl WriteKey {
    /// Returns the ID of the run that wrote this key.
    pub(crate) fn run(&self) -> &str {
        self.0.split('-').next().unwrap_or_default()
    }
}

impl Activity {
    /// When the run ended, as far as is known.
    #[must_use]
    pub fn ended_at(&self) -> MonotonicTime {
        self.stopped.unwrap_or(self.last_seen).max(self.started)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{AcknowledgedWrite, Activity, History, SessionNumber, WriterNumber};
    use crate::MonotonicTime;

    /// Builds a history of these runs, each with two writers that have one acknowledged write.
    fn record(runs: &[&str]) -> History {
        let at = MonotonicTime::from_nanoseconds(0);
        let write = |run: &str, writer| AcknowledgedWrite {
            writer: WriterNumber(writer),
            session: SessionNumber(0),
            server: "server".into(),
            key: format!("{run}-{writer}-0").into(),
            id: 1,
            sent: at,
            acked: at,
        };
        let run = |run: &&str| Activity {
            run_id: (*run).to_owned(),
            started: at,
            stopped: None,
            tick: Duration::from_millis(100),
            last_seen: at,
        };
        History {
            activities: runs.iter().map(run).collect(),
            acknowledged: runs.iter().flat_map(|run| [write(run, 0), write(run, 1)]).collect(),
            ..History::default()
        }
    }

    /// In a history of several runs each client has its own number, and therefore its own row in the table. spec: SB-03
    #[test]
    fn merged_records_keep_writers_distinct() {
        let history = record(&["z"]).merge(record(&["b", "a"]));
        let writers: Vec<u32> = history.acknowledged.iter().map(|write| write.writer.0).collect();
        assert_eq!(writers, [0, 1, 2, 3, 4, 5]);
        let sessions: Vec<u64> = history.acknowledged.iter().map(|write| write.session.0).collect();
        assert_eq!(sessions, [0, 0, 1, 1, 1, 1]);
    }
}
