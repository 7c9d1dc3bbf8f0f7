//! A server's state, with its GTID sets parsed.

use std::ops::Deref;

use bloodraven_gtid::GtidSet;
use bloodraven_types::SiteSpec;
use bloodraven_types::observation::{Channel, ServerObservation};

/// One observation of a server. It dereferences to the fields that need no parsing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerView {
    observation: ServerObservation,
    /// `gtid_executed`.
    pub executed: GtidSet,
    /// The transactions that any channel has received.
    pub received: GtidSet,
}

/// The text that a server returned in place of a GTID set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid GTID set")]
pub struct InvalidGtidSet(String);

pub(super) fn parse(text: &str) -> Result<GtidSet, InvalidGtidSet> {
    text.parse().map_err(|_| InvalidGtidSet(text.to_owned()))
}

impl TryFrom<ServerObservation> for ServerView {
    type Error = InvalidGtidSet;

    fn try_from(observation: ServerObservation) -> Result<Self, InvalidGtidSet> {
        let (executed, mut received) = (parse(&observation.gtid_executed)?, GtidSet::new());
        for channel in &observation.channels {
            received = received.union(&parse(&channel.retrieved_gtid_set)?);
        }
        Ok(Self {
            observation,
            executed,
            received,
        })
    }
}

impl Deref for ServerView {
    type Target = ServerObservation;

    fn deref(&self) -> &ServerObservation {
        &self.observation
    }
}

impl ServerView {
    /// The transactions that the server has executed or received.
    pub fn transactions(&self) -> GtidSet {
        self.executed.union(&self.received)
    }

    /// The transactions that are only in the relay log.
    pub fn unapplied(&self) -> GtidSet {
        self.received.subtract(&self.executed)
    }

    /// The channel of a server that has exactly one.
    pub fn only_channel(&self) -> Option<&Channel> {
        self.channels.first().filter(|_| self.channels.len() == 1)
    }

    /// Whether any receiver is connected.
    pub fn is_receiving(&self) -> bool {
        self.channels.iter().any(|channel| channel.io_running)
    }

    /// Whether no applier is stopped.
    pub fn is_applying(&self) -> bool {
        self.channels.iter().all(|channel| channel.sql_running)
    }
}

/// Whether the channel is configured with the site's address.
pub fn points_to(channel: &Channel, site: &SiteSpec) -> bool {
    channel.source_host == site.host && channel.source_port == site.port
}
