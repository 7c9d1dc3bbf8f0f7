//! Signs of life: whether an actor answers right now. They only ever delay: no decision to change a server rests on one.

use bloodraven_types::{GroupKey, Timestamp};

/// The program that is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor<'a> {
    /// Any process of that program.
    Binary(&'a str),
    /// The topology manager's actor of one group.
    TopologyManager(&'a GroupKey),
}

/// What came back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PresenceReply {
    /// It is there and can do its work. An older release does not say what its clock shows.
    Ready(Option<Timestamp>),
    /// It is there and cannot yet.
    NotReady,
    /// No answer came in time.
    Absent,
}
