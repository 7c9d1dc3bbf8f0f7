//! Decides how much of its relay log the head of a standby may apply.
//!
//! MySQL reconnects once after a lost connection, whatever the channel's settings, and the source's address may lead to a server
//! with another history by then. Each connection begins a new relay log file. So the applier always has a limit, the first file
//! that nobody has looked at, and stops there. That also happens whenever the source begins a new binary log file.

use bloodraven_group::view::ServerView;
use bloodraven_gtid::GtidSet;
use bloodraven_types::Group;
use bloodraven_types::relay_log::{RelayLogFile, RelayLogFiles};
use bloodraven_types::source::ComparedSource;

use crate::standby::received;

/// The next limit of a stopped applier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Admission {
    /// The name of the first file that it must not apply.
    pub(super) limit: String,
    /// The transactions that the head has received from there on. `None` if nothing that was listed is in doubt.
    pub(super) withheld: Option<GtidSet>,
}

/// Judges files that were listed before `head` was observed. `None` if the applier was still running then.
pub(super) fn admit(
    group: &Group,
    log: &RelayLogFiles,
    head: &ServerView,
    compared: Option<&ComparedSource>,
) -> Option<Admission> {
    let (first, last) = (log.files.first()?, log.files.last()?);
    let uncompared = received::uncompared(group, head, compared);
    // The last file can still get more.
    let has_other_source = received::outside_channel(group, head)
        .is_some_and(|channel| channel.io_running && channel.source_uuid != compared.map(|source| source.server_uuid));
    let before = |file: &RelayLogFile| file.previous_gtids.parse::<GtidSet>().unwrap_or_default();
    let (limit, withheld) = if uncompared.is_empty() && !has_other_source {
        (last.number + 1, None)
    } else {
        let clean = (log.files.iter()).take_while(|file| before(file).intersect(&uncompared).is_empty());
        let file = clean.last().unwrap_or(first);
        let may_be_later = log.is_cut_short && file == last;
        let withheld = head.unapplied().subtract(&before(file)).union(&uncompared);
        (file.number, (!may_be_later).then_some(withheld))
    };
    Some(Admission {
        limit: log.name(limit),
        withheld,
    })
}
