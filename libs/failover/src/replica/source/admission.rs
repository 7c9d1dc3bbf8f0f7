//! Decides how much of its relay log the head of a standby may apply.
//!
//! MySQL reconnects once after a lost connection, whatever the channel's settings, and the source's address may lead to a server
//! with another history by then. Each connection begins a new relay log file. So the applier always has a limit, the first file
//! that nobody has looked at, and stops there. That also happens whenever the source begins a new binary log file.

use bloodraven_gtid::GtidSet;
use bloodraven_types::latest::{RelayLogFile, RelayLogFiles};

use crate::view::ServerView;

/// The files that are known to continue the head's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trusted {
    /// A comparison has covered all of them.
    All,
    /// Those from the server with this `server_id`, which passed an earlier comparison.
    SentBy(Option<u32>),
}

/// The next limit of a stopped applier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Admission {
    /// The name of the first file that it must not apply.
    pub(super) limit: String,
    /// The transactions that the head has received from there on. `None` if that file does not exist yet, or was not listed.
    pub(super) withheld: Option<GtidSet>,
}

/// Judges files that were listed before `head` was observed. `None` if the applier was still running then.
pub(super) fn admit(log: &RelayLogFiles, head: &ServerView, trusted: Trusted) -> Option<Admission> {
    let last = log.files.last()?;
    let is_trusted = |file: &RelayLogFile| match (trusted, file.sender) {
        (Trusted::All, _) => true,
        (Trusted::SentBy(known), Some(sender)) => known == Some(sender),
        // Only the last file can still get events.
        (Trusted::SentBy(_), None) => file.number < last.number,
    };
    // The receiver connects to the source only while the applier has a limit. Without one, the files are from the group.
    let is_foreign = |file: &&RelayLogFile| log.limit.is_some_and(|limit| file.number >= limit) && !is_trusted(file);
    Some(match log.files.iter().find(is_foreign) {
        Some(file) => Admission {
            limit: log.name(file.number),
            withheld: Some((head.unapplied()).subtract(&file.previous_gtids.parse().unwrap_or_default())),
        },
        None => Admission {
            limit: log.name(log.limit.unwrap_or_default().max(last.number + 1)),
            withheld: None,
        },
    })
}
