//! Which sites' servers would take writes, asked all the time. With `SemiSync` no client's record says it: a former primary that no program has
//! fenced gets no acknowledgement once its followers have turned to another one.
//!
//! ```text
//! each site: one session, by the way of the site's own clients ─► looks ─► stretches without a gap ─► were two open at once?
//! ```

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};

use crate::observer::now;

/// Pause between two looks at a site.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long an answer may take, with a new session where one is needed.
const ANSWER: Duration = Duration::from_secs(1);
/// Looks that are further apart say nothing of the time between them: the role may have gone away and come back. That takes two runs.
const APART: SignedDuration = SignedDuration::from_secs(1);
/// Whether an application could write.
const QUESTION: &str = "SELECT @@GLOBAL.read_only = 0 AND @@GLOBAL.offline_mode = 0";

/// One look at a site's server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Look {
    /// When it was asked.
    sent: Timestamp,
    /// When it had answered, or the look was given up.
    received: Timestamp,
    /// Whether it would take writes; none without an answer.
    answer: Option<bool>,
}

impl Look {
    fn is_open(&self) -> bool {
        self.answer == Some(true)
    }
}

/// The looks at each site, in the order of time.
pub(crate) type Looks = BTreeMap<&'static str, Vec<Look>>;

/// A time in which the servers of two sites would have taken writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AtOnce {
    pub(crate) sites: [&'static str; 2],
    pub(crate) from: Timestamp,
    pub(crate) to: Timestamp,
}

impl AtOnce {
    /// For how long, at least.
    pub(crate) fn lasted(&self) -> SignedDuration {
        self.to.duration_since(self.from)
    }
}

/// Looks at a server until it is stopped.
pub(crate) async fn watch(login: Opts, note: impl Fn(Look)) {
    // A step of the machine's clock must not put two looks into another order.
    let (began, anchor) = (Instant::now(), now());
    let moment = || anchor.saturating_add(began.elapsed()).unwrap_or(anchor);
    let mut session = None;
    loop {
        let sent = moment();
        let answer = tokio::time::timeout(ANSWER, ask(&mut session, &login)).await;
        let answer = answer.ok().and_then(Result::ok);
        if answer.is_none() {
            session = None;
        }
        note(Look {
            sent,
            received: moment(),
            answer,
        });
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn ask(session: &mut Option<Conn>, login: &Opts) -> Result<bool, mysql_async::Error> {
    let session = match session {
        Some(session) => session,
        None => session.insert(Conn::new(login.clone()).await?),
    };
    Ok(session.query_first(QUESTION).await?.unwrap_or(false))
}

/// Looks in a row that all found the server open, and none too late to know what was between them.
fn stretches(looks: &[Look]) -> impl Iterator<Item = &[Look]> {
    let goes_on =
        |one: &Look, next: &Look| one.is_open() && next.is_open() && next.received.duration_since(one.sent) <= APART;
    let rows = looks.chunk_by(goes_on);
    rows.filter(|row| row.iter().all(Look::is_open))
}

/// Whether the site's server has ever answered.
pub(crate) fn has_answered(looks: &[Look]) -> bool {
    looks.iter().any(|look| look.answer.is_some())
}

/// When a site's server would have taken writes.
pub(crate) fn open(looks: &[Look]) -> impl Iterator<Item = (Timestamp, Timestamp)> {
    stretches(looks).filter_map(|row| Some((row.first()?.sent, row.last()?.received)))
}

/// Every time in which two sites would certainly have taken writes at once.
pub(crate) fn at_once(looks: &Looks) -> Vec<AtOnce> {
    let mut found = Vec::new();
    for (index, (one, of_one)) in looks.iter().enumerate() {
        for (other, of_other) in looks.iter().skip(index + 1) {
            let pairs = stretches(of_one).flat_map(|row| stretches(of_other).map(move |beside| (row, beside)));
            found.extend(pairs.filter_map(|(row, beside)| {
                let (from, to) = together(row, beside)?;
                Some(AtOnce {
                    sites: [*one, *other],
                    from,
                    to,
                })
            }));
        }
    }
    found
}

/// From the first to the last look at one server that the other one was open before and after.
fn together(one: &[Look], other: &[Look]) -> Option<(Timestamp, Timestamp)> {
    let within = |look: &&Look, row: &[Look]| {
        let was_open = row.first().is_some_and(|first| first.received < look.sent);
        was_open && row.last().is_some_and(|last| look.received < last.sent)
    };
    let proven = || {
        let of_one = one.iter().filter(|look| within(look, other));
        of_one.chain(other.iter().filter(|look| within(look, one)))
    };
    Some((
        proven().map(|look| look.sent).min()?,
        proven().map(|look| look.received).max()?,
    ))
}

#[cfg(test)]
mod tests {
    use jiff::{SignedDuration, Timestamp};

    use super::{Look, Looks, at_once};

    fn at(milliseconds: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_millis(milliseconds)
    }

    /// Looks that take 10 ms each, at these moments.
    fn looks(moments: &[(i64, bool)]) -> Vec<Look> {
        let look = |(sent, is_open): &(i64, bool)| Look {
            sent: at(*sent),
            received: at(sent + 10),
            answer: Some(*is_open),
        };
        moments.iter().map(look).collect()
    }

    fn longest(iad: &[(i64, bool)], pdx: &[(i64, bool)]) -> Option<i128> {
        let looks = Looks::from([("iad", looks(iad)), ("pdx", looks(pdx))]);
        at_once(&looks).iter().map(|found| found.lasted().as_millis()).max()
    }

    /// Two sites were open at once when one was so before and after a look that found the other one open. spec: X-LEASE-01. report: B22
    #[test]
    fn two_open_sites_are_seen() {
        let iad = [(0, true), (250, true), (500, true), (750, false)];
        assert_eq!(longest(&iad, &[(100, false), (350, true), (600, true)]), Some(160));
        // The role went from one to the other between two looks.
        assert_eq!(longest(&iad, &[(350, false), (600, true), (850, true)]), None);
    }

    /// What was not looked at proves nothing: a look that failed, or a long time between two.
    #[test]
    fn a_gap_proves_nothing() {
        let pdx = [(300, true), (550, true)];
        assert_eq!(longest(&[(0, true), (250, false), (700, true)], &pdx), None);
        assert_eq!(longest(&[(0, true), (1100, true)], &pdx), None);
    }
}
