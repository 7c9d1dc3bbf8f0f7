//! The report that the demo and the chaos suite read, as JSON or as a table.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::outage::{Outage, longest_between};
use crate::overlap::Overlap;
use crate::{MonotonicTime, OrderReport, ServerUuid, WriteKey, WriterNumber};

/// The outcome of all recorded writes. Times are in UTC; durations are in milliseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The verdict: no write is gone or stolen, there is no overlap, the survivors agree, and there were writes to
    /// check.
    pub clean: bool,
    /// Why the verdict is not clean; empty when it is.
    pub reasons: Vec<String>,
    /// Writes a server acknowledged.
    pub acknowledged: u64,
    /// Acknowledged writes that exist under their id in the surviving history.
    pub intact: u64,
    /// Acknowledged writes whose id is absent from the surviving history.
    pub gone: u64,
    /// Acknowledged writes whose id holds another key in the surviving history.
    pub stolen: u64,
    /// Writes of unknown outcome, by presence in the surviving history. Neither case is data loss.
    pub unknown: Presence,
    /// Refused writes, by presence in the surviving history. A refused write that is present indicates a wrong server
    /// response, not a faulty failover, so it is reported but does not affect the verdict.
    pub refused: Presence,
    /// Rows of these runs that are in the surviving history but not in the store, because the ledger was killed between
    /// the acknowledgement and recording it.
    pub unrecorded: u64,
    /// A lower bound on the total time in which two servers accepted writes at once; see [`crate::overlap`].
    pub overlap_ms: f64,
    /// The intervals of overlap.
    pub overlaps: Vec<Overlap>,
    /// The longest time between two successive acknowledgements; see [`crate::outage`].
    pub write_outage_ms: f64,
    /// The 1000 longest gaps between acknowledgements that exceed two ticks, in chronological order.
    pub outages: Vec<Outage>,
    /// Results per server, ordered by first acknowledgement.
    pub per_server: Vec<ServerReport>,
    /// Results per writer. Writers from several runs in one store are grouped by writer number.
    pub per_writer: Vec<WriterReport>,
    /// The first 100 periods of consecutive acknowledgements by one server.
    pub periods: Vec<Period>,
    /// The total number of periods.
    pub period_count: u64,
    /// Errors by code.
    pub errors: Vec<ErrorCount>,
    /// The first 20 writes that are gone.
    pub gone_samples: Vec<DamagedWrite>,
    /// The first 20 writes whose id was given to another write.
    pub stolen_samples: Vec<DamagedWrite>,
    /// The survivors. The first is the reference for the surviving history.
    pub survivors: Vec<SurvivorReport>,
    /// The transactions in which order matters, if any were run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order: Option<OrderReport>,
    /// Every gap between acknowledgements, for [`Report::outage_between`].
    #[serde(skip)]
    pub(crate) gaps: Vec<Outage>,
    /// Readable names of the servers, for the table.
    #[serde(skip)]
    pub(crate) names: BTreeMap<ServerUuid, String>,
}

/// Counts of unacknowledged writes, by presence in the surviving history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// Writes that are in the surviving history.
    pub present: u64,
    /// Writes that are not in the surviving history.
    pub absent: u64,
}

/// The writes that one server acknowledged.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServerReport {
    /// `@@server_uuid`.
    pub server: ServerUuid,
    /// `@@hostname:@@port`.
    pub name: String,
    /// The number of acknowledged writes.
    pub writes: u64,
    /// When the first acknowledgement arrived.
    pub first_ack: MonotonicTime,
    /// When the last acknowledgement arrived.
    pub last_ack: MonotonicTime,
    /// The smallest id that the server assigned.
    pub min_id: u64,
    /// The largest id that the server assigned.
    pub max_id: u64,
    /// The number of intact writes.
    pub intact: u64,
    /// The number of writes whose id no longer exists.
    pub gone: u64,
    /// The number of writes whose id now belongs to another write.
    pub stolen: u64,
}

/// The writes that were acknowledged to one writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterReport {
    /// The writer.
    pub writer: WriterNumber,
    /// The number of acknowledged writes.
    pub acknowledged: u64,
    /// The number of intact writes.
    pub intact: u64,
    /// The number of writes whose id no longer exists.
    pub gone: u64,
    /// The number of writes whose id now belongs to another write.
    pub stolen: u64,
}

/// A period of consecutive acknowledgements by one server.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Period {
    /// The server.
    pub server: ServerUuid,
    /// The number of acknowledged writes.
    pub writes: u64,
    /// When the period's first acknowledgement arrived.
    pub first_ack: MonotonicTime,
    /// When the period's last acknowledgement arrived.
    pub last_ack: MonotonicTime,
    /// The smallest id in the period.
    pub min_id: u64,
    /// The largest id in the period.
    pub max_id: u64,
    /// The time since the previous period, in milliseconds.
    pub gap_before_ms: Option<f64>,
}

/// The occurrences of one error code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorCount {
    /// The MySQL error number, or a name such as `connection-lost`, `statement-timeout` or `connect-timeout`.
    pub code: String,
    /// Whether the error occurred while connecting or while writing.
    pub phase: Cow<'static, str>,
    /// The number of occurrences.
    pub count: u64,
    /// The message of the first occurrence.
    pub sample: String,
}

/// An acknowledged write that did not survive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedWrite {
    /// The writer that received the acknowledgement.
    pub writer: WriterNumber,
    /// The write's key.
    pub key: WriteKey,
    /// The acknowledged id.
    pub id: u64,
    /// The server that acknowledged the write.
    pub server: ServerUuid,
    /// When it was sent.
    pub sent: MonotonicTime,
    /// When it was acknowledged.
    pub acked: MonotonicTime,
    /// The key that holds its id now.
    pub holder: Option<String>,
}

/// A survivor compared with the first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurvivorReport {
    /// The survivor's name.
    pub name: String,
    /// The number of rows.
    pub rows: u64,
    /// Ids that the first survivor has and this one lacks.
    pub missing: u64,
    /// Ids that this survivor has and the first one lacks.
    pub extra: u64,
    /// Ids that hold another key than on the first survivor.
    pub different: u64,
}

impl Report {
    /// Includes the transactions in the report and in its verdict.
    #[must_use]
    pub fn with_order(mut self, order: OrderReport) -> Self {
        let lost = order.lost_count();
        self.reasons
            .extend((lost > 0).then(|| format!("{lost} acknowledged transactions are lost")));
        self.reasons.extend(order.violations());
        self.clean = self.reasons.is_empty();
        self.order = Some(order);
        self
    }

    /// The verdict (`SB-06`).
    #[must_use]
    pub const fn is_clean(&self) -> bool {
        self.clean
    }

    /// Returns the longest outage that intersects the window, measured between the acknowledgements on either side
    /// (`X-PERF-01`). Use this to attribute an outage to a switchover. Returns `None` if no run was active in the
    /// window.
    #[must_use]
    pub fn outage_between(&self, from: MonotonicTime, to: MonotonicTime) -> Option<&Outage> {
        longest_between(&self.gaps, from, to)
    }
}

impl SurvivorReport {
    /// True when it holds the same rows as the first survivor.
    #[must_use]
    pub const fn matches_first(&self) -> bool {
        self.missing == 0 && self.extra == 0 && self.different == 0
    }
}
