//! How proxies and controllers coordinate a planned failover, through the primary itself.
//!
//! A proxy that may have sessions on a server holds one of [`lock_names`] there, on a connection of its own, and keeps
//! a [`ProxyReport`] in a user variable of that connection. It disconnects once it has paused every session. The server
//! releases the lock of a proxy that has died, so there is no registration to clean up.
//!
//! Any account can take such a lock. A report can therefore delay a planned failover, but never permits anything.

use std::time::Duration;

/// How many proxies a group can have.
pub const MAX_PROXIES: usize = 32;
/// The user variable with the report: the server's Unix time in milliseconds, a space, and [`ProxyReport::encode`].
pub const REPORT_VARIABLE: &str = "bloodraven_proxy";
/// How many sessions a report names.
pub const MAX_REPORTED_SESSIONS: usize = 20;
/// The length at which the texts of a report are cut, because they end up in the group's status.
const MAX_TEXT_CHARS: usize = 200;

/// The named locks with which proxies register.
pub fn lock_names() -> impl Iterator<Item = String> {
    (0..MAX_PROXIES).map(|slot| format!("bloodraven.proxy.{slot}"))
}

/// A proxy that is registered on a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisteredProxy {
    /// The age of the report on the server's clock. [`Duration::MAX`] if there is no readable report.
    pub age: Duration,
    /// The latest report.
    pub report: ProxyReport,
}

/// The sessions that a proxy cannot move now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyReport {
    /// Whether the proxy is pausing its sessions for a planned failover.
    pub is_holding: bool,
    /// Whether its clients have yet to pause for `fenceGrace`, because it has moved its idle sessions first.
    pub is_late: bool,
    /// The sessions, longest pinned first.
    pub pinned: Vec<PinnedSession>,
}

/// A session that is tied to its server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinnedSession {
    /// The connection ID on the server.
    pub id: u64,
    /// The session's user name.
    pub user: String,
    /// The state that cannot be moved, such as `a temporary table`.
    pub what: String,
    /// How long the session has had that state, in seconds.
    pub seconds: u64,
}

impl ProxyReport {
    /// The proxy's state on the first line, then a line of tab-separated fields for each session, and `late` if it is.
    pub fn encode(&self) -> String {
        let state = if self.is_holding { "holding" } else { "serving" };
        let sessions = self.pinned.iter().take(MAX_REPORTED_SESSIONS).map(|session| {
            let (user, what) = (sanitize(&session.user), sanitize(&session.what));
            format!("\n{}\t{}\t{user}\t{what}", session.id, session.seconds)
        });
        let late = self.is_late.then(|| "\nlate".to_owned());
        std::iter::once(state.to_owned()).chain(sessions).chain(late).collect()
    }

    /// Reads [`Self::encode`]'s format. Lines and fields that a later release may add are ignored.
    pub fn decode(text: &str) -> Self {
        let session = |line: &str| {
            let mut fields = line.split('\t');
            Some(PinnedSession {
                id: fields.next()?.parse().ok()?,
                seconds: fields.next()?.parse().ok()?,
                user: sanitize(fields.next()?),
                what: sanitize(fields.next()?),
            })
        };
        let mut lines = text.lines();
        Self {
            is_holding: lines.next() == Some("holding"),
            is_late: text.lines().any(|line| line == "late"),
            pinned: lines.filter_map(session).take(MAX_REPORTED_SESSIONS).collect(),
        }
    }
}

fn sanitize(text: &str) -> String {
    let printable = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    printable.take(MAX_TEXT_CHARS).collect()
}
