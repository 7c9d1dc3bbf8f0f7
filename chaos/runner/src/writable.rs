//! Continuously probes which servers are writable. While commits wait for replicas, the clients' records cannot show
//! this: an unfenced former primary acknowledges no writes once its replicas have switched to another source.
//!
//! ```text
//! one session per site, on the same route as its clients ─► probes ─► writable intervals ─► overlaps
//! ```

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};

use crate::clock::now;

/// The interval between probes of a site.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The timeout for a probe, including any reconnect.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Probes further apart than this prove nothing about the time between them: the primary may have moved away and back,
/// which takes two runs.
const MAX_PROBE_GAP: SignedDuration = SignedDuration::from_secs(1);
/// Whether an application could write.
const WRITABLE_QUERY: &str = "SELECT @@GLOBAL.read_only = 0 AND @@GLOBAL.offline_mode = 0";

/// One probe of a site's server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    /// When the probe was sent.
    sent: Timestamp,
    /// When the server responded or the probe timed out.
    received: Timestamp,
    /// Whether the server was writable; `None` if it did not respond.
    answer: Option<bool>,
}

impl Probe {
    fn is_open(&self) -> bool {
        self.answer == Some(true)
    }
}

/// Each site's probes in chronological order.
pub(crate) type Probes = BTreeMap<&'static str, Vec<Probe>>;

/// An interval in which two sites' servers were writable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WritableOverlap {
    pub(crate) sites: [&'static str; 2],
    pub(crate) from: Timestamp,
    pub(crate) to: Timestamp,
}

impl WritableOverlap {
    /// Returns a lower bound on the duration.
    pub(crate) fn min_duration(&self) -> SignedDuration {
        self.to.duration_since(self.from)
    }
}

/// Probes a server until stopped.
pub(crate) async fn watch(conn_opts: Opts, note: impl Fn(Probe)) {
    // A step of the machine's clock must not reorder probes.
    let (began, anchor) = (Instant::now(), now());
    let moment = || anchor.saturating_add(began.elapsed()).unwrap_or(anchor);
    let mut session = None;
    loop {
        let sent = moment();
        let answer = tokio::time::timeout(PROBE_TIMEOUT, query_writable(&mut session, &conn_opts)).await;
        let answer = answer.ok().and_then(Result::ok);
        if answer.is_none() {
            session = None;
        }
        note(Probe {
            sent,
            received: moment(),
            answer,
        });
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

async fn query_writable(session: &mut Option<Conn>, conn_opts: &Opts) -> Result<bool, mysql_async::Error> {
    let session = match session {
        Some(session) => session,
        None => session.insert(Conn::new(conn_opts.clone()).await?),
    };
    Ok(session.query_first(WRITABLE_QUERY).await?.unwrap_or(false))
}

/// Returns the sequences of consecutive probes that found the server writable and are close enough to rule out a change
/// between them.
fn writable_spans(probes: &[Probe]) -> impl Iterator<Item = &[Probe]> {
    let is_contiguous = |one: &Probe, next: &Probe| {
        one.is_open() && next.is_open() && next.received.duration_since(one.sent) <= MAX_PROBE_GAP
    };
    let rows = probes.chunk_by(is_contiguous);
    rows.filter(|row| row.iter().all(Probe::is_open))
}

/// Whether the site's server has ever responded.
pub(crate) fn has_responded(probes: &[Probe]) -> bool {
    probes.iter().any(|probe| probe.answer.is_some())
}

/// Returns the intervals in which a site's server was writable.
pub(crate) fn writable_intervals(probes: &[Probe]) -> impl Iterator<Item = (Timestamp, Timestamp)> {
    writable_spans(probes).filter_map(|row| Some((row.first()?.sent, row.last()?.received)))
}

/// Returns every interval in which two sites were certainly writable at once.
pub(crate) fn find_overlaps(probes: &Probes) -> Vec<WritableOverlap> {
    let mut found = Vec::new();
    for (index, (one, of_one)) in probes.iter().enumerate() {
        for (other, of_other) in probes.iter().skip(index + 1) {
            let pairs =
                writable_spans(of_one).flat_map(|row| writable_spans(of_other).map(move |beside| (row, beside)));
            found.extend(pairs.filter_map(|(row, beside)| {
                let (from, to) = overlap_span(row, beside)?;
                Some(WritableOverlap {
                    sites: [*one, *other],
                    from,
                    to,
                })
            }));
        }
    }
    found
}

/// Returns the span of one server's probes that fall between two writable probes of the other server.
fn overlap_span(one: &[Probe], other: &[Probe]) -> Option<(Timestamp, Timestamp)> {
    let within = |probe: &&Probe, row: &[Probe]| {
        let was_open = row.first().is_some_and(|first| first.received < probe.sent);
        was_open && row.last().is_some_and(|last| probe.received < last.sent)
    };
    let proven = || {
        let of_one = one.iter().filter(|probe| within(probe, other));
        of_one.chain(other.iter().filter(|probe| within(probe, one)))
    };
    Some((
        proven().map(|probe| probe.sent).min()?,
        proven().map(|probe| probe.received).max()?,
    ))
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::{Probe, Probes, find_overlaps};

    fn at(milliseconds: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_millis(milliseconds)
    }

    /// Builds probes at these times, each taking 10 ms.
    fn probes(moments: &[(i64, bool)]) -> Vec<Probe> {
        let probe = |(sent, is_open): &(i64, bool)| Probe {
            sent: at(*sent),
            received: at(sent + 10),
            answer: Some(*is_open),
        };
        moments.iter().map(probe).collect()
    }

    fn longest(iad: &[(i64, bool)], pdx: &[(i64, bool)]) -> Option<i128> {
        let probes = Probes::from([("iad", probes(iad)), ("pdx", probes(pdx))]);
        find_overlaps(&probes)
            .iter()
            .map(|found| found.min_duration().as_millis())
            .max()
    }

    /// Two sites were writable at once if one was writable both before and after a probe that found the other writable.
    /// spec: X-LEASE-01. report: B22
    #[test]
    fn two_writable_sites_are_detected() {
        let iad = [(0, true), (250, true), (500, true), (750, false)];
        assert_eq!(longest(&iad, &[(100, false), (350, true), (600, true)]), Some(160));
        // The primary moved between two probes.
        assert_eq!(longest(&iad, &[(350, false), (600, true), (850, true)]), None);
    }

    /// A failed probe, or a long gap between probes, proves nothing.
    #[test]
    fn a_gap_proves_nothing() {
        let pdx = [(300, true), (550, true)];
        assert_eq!(longest(&[(0, true), (250, false), (700, true)], &pdx), None);
        assert_eq!(longest(&[(0, true), (1100, true)], &pdx), None);
    }
}
