//! Overlap: two servers accepting writes at once, proven from acknowledgements alone.
//!
//! # Definition
//!
//! A server commits an acknowledged write at an unknown instant between *sent* and *acked*. A late acknowledgement
//! therefore proves nothing: the order of writes A and B is proven only if one was acked before the other was sent.
//!
//! Order alone cannot distinguish two primaries from a failover and failback, because both show A, B, A. The *session*
//! can. A writer attempts one write per tick and drops its connection at the first unacknowledged write. A server that
//! stops accepting writes, even for one tick, thus loses every writer's session, and later writes use a new one. Hence:
//!
//! 1. A session **serves** from its first ack until it sends its last acknowledged write. Throughout, its server
//!    accepted writes.
//! 2. Two sessions on different servers **overlap** while both serve. They also overlap if the lifetime of one, from its
//!    first send to its last ack, lies within the time the other serves (a session may be a single write).
//! 3. The exception is a lifetime that lies within *one write in flight* of the other session. A failover and a failback
//!    may have happened during that write, so this proves nothing.
//!
//! If two sessions serve at the same instant, each has committed both before and after that instant. In any order of
//! those four commits, one session commits on both sides of a commit on the other server. Clean handovers never produce
//! that pattern, however many there are. The reported time is a lower bound: it omits overlaps that no client saw or
//! that lasted less than about two ticks. Writes lost to those are still counted, as GONE or STOLEN.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::history::AcknowledgedWrite;
use crate::{MonotonicTime, ServerUuid, SessionNumber};

/// An interval in which two or more servers accepted writes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Overlap {
    /// The servers.
    pub servers: BTreeSet<ServerUuid>,
    /// The first instant at which the overlap is proven.
    pub start: MonotonicTime,
    /// The last instant at which the overlap is proven.
    pub end: MonotonicTime,
    /// From start to end, in milliseconds.
    pub ms: f64,
}

/// One session's writes, in order.
struct Session<'a> {
    server: &'a ServerUuid,
    writes: Vec<(MonotonicTime, MonotonicTime)>,
    first_sent: MonotonicTime,
    first_acked: MonotonicTime,
    last_sent: MonotonicTime,
    last_acked: MonotonicTime,
}

impl<'a> Session<'a> {
    fn new(write: &'a AcknowledgedWrite) -> Self {
        Self {
            server: &write.server,
            writes: Vec::new(),
            first_sent: write.sent,
            first_acked: write.acked,
            last_sent: write.sent,
            last_acked: write.acked,
        }
    }

    fn add(&mut self, write: &AcknowledgedWrite) {
        self.writes.push((write.sent, write.acked));
        self.first_sent = self.first_sent.min(write.sent);
        self.first_acked = self.first_acked.min(write.acked);
        self.last_sent = self.last_sent.max(write.sent);
        self.last_acked = self.last_acked.max(write.acked);
    }

    /// True when the lifetime of `other` lies within the time this session serves.
    fn encloses(&self, other: &Self) -> bool {
        self.first_acked < other.first_sent && other.last_acked < self.last_sent
    }

    /// True when the lifetime of `other` lies within one write in flight of this session.
    fn was_waiting_throughout(&self, other: &Self) -> bool {
        let later = self.writes.partition_point(|(sent, _)| *sent <= other.first_sent);
        let in_flight = later.checked_sub(1).and_then(|index| self.writes.get(index));
        in_flight.is_some_and(|(_, acked)| other.last_acked <= *acked)
    }

    /// The time both sessions are proven to serve.
    fn overlap(&self, other: &Self) -> Option<(MonotonicTime, MonotonicTime)> {
        if self.server == other.server || self.was_waiting_throughout(other) || other.was_waiting_throughout(self) {
            return None;
        }
        let start = self.first_acked.max(other.first_acked);
        let end = self.last_sent.min(other.last_sent);
        if start < end {
            Some((start, end))
        } else if self.encloses(other) {
            Some((other.first_sent, other.last_acked))
        } else if other.encloses(self) {
            Some((self.first_sent, self.last_acked))
        } else {
            None
        }
    }
}

/// Returns all overlaps in a history chronologically, merging those that touch.
#[must_use]
pub fn find(acknowledged: &[AcknowledgedWrite]) -> Vec<Overlap> {
    let sessions = sessions(acknowledged);
    let mut found = Vec::new();
    let mut alive: Vec<&Session<'_>> = Vec::new();
    for session in &sessions {
        alive.retain(|earlier| earlier.last_acked >= session.first_sent);
        for earlier in &alive {
            if let Some((start, end)) = earlier.overlap(session) {
                let servers = BTreeSet::from([earlier.server.clone(), session.server.clone()]);
                found.push(Overlap {
                    servers,
                    start,
                    end,
                    ms: start.milliseconds_to(end),
                });
            }
        }
        alive.push(session);
    }
    merge(found)
}

/// Returns the sessions ordered by first send, each with its writes in send order.
fn sessions(acknowledged: &[AcknowledgedWrite]) -> Vec<Session<'_>> {
    let mut by_number: BTreeMap<SessionNumber, Session<'_>> = BTreeMap::new();
    for write in acknowledged {
        by_number
            .entry(write.session)
            .or_insert_with(|| Session::new(write))
            .add(write);
    }
    let mut sessions: Vec<_> = by_number.into_values().collect();
    for session in &mut sessions {
        session.writes.sort_unstable();
    }
    sessions.sort_by_key(|session| session.first_sent);
    sessions
}

fn merge(mut overlaps: Vec<Overlap>) -> Vec<Overlap> {
    overlaps.sort_by_key(|overlap| (overlap.start, overlap.end));
    let mut merged: Vec<Overlap> = Vec::new();
    for overlap in overlaps {
        match merged.last_mut() {
            Some(last) if overlap.start <= last.end => {
                last.end = last.end.max(overlap.end);
                last.ms = last.start.milliseconds_to(last.end);
                last.servers.extend(overlap.servers);
            }
            Some(_) | None => merged.push(overlap),
        }
    }
    merged
}
