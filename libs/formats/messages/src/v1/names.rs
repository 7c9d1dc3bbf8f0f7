//! The kinds of message, and the names of each kind.

use std::fmt;

use bloodraven_types::Phase;
use bloodraven_types::enums::EmergencyPhase;

/// The kind of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// An observation or result that a controller reports.
    Fact,
    /// An action that a record requires of a controller.
    Command,
    /// A record that was committed.
    Record,
}

/// The names of all facts, in the order of the domain.
pub const FACTS: [&str; 33] = [
    "requested",
    "cancelled",
    "granted",
    "waiting",
    "refused",
    "fenced",
    "fence-failed",
    "drained",
    "drain-failed",
    "caught-up",
    "lagging",
    "catch-up-failed",
    "cache-offset",
    "cache-synced",
    "cache-taken-over",
    "cache-failed",
    "promoted",
    "promotion-failed",
    "target-restored",
    "unfenced",
    "unfence-failed",
    "published",
    "primary-lost",
    "primary-back",
    "lease-revoked",
    "writer-stopped",
    "emergency-waiting",
    "surveyed",
    "relay-drained",
    "relay-not-drained",
    "candidate-promoted",
    "candidate-not-promoted",
    "emergency-published",
];

/// The names of all commands, in the order of the domain.
pub const COMMANDS: [&str; 15] = [
    "probe-grant",
    "fence",
    "drain",
    "await-catch-up",
    "sync-cache",
    "take-over-cache",
    "promote",
    "restore-target",
    "unfence",
    "publish",
    "end-lease",
    "survey-candidates",
    "drain-relay",
    "promote-candidate",
    "publish-emergency",
];

/// The names of all records: the phases of a planned failover in order, then those of an emergency failover.
pub const RECORDS: [&str; 20] = [
    "admitting",
    "deferred",
    "fencing",
    "draining",
    "waiting-for-lag",
    "waiting-for-dragonfly-sync",
    "promoting-dragonfly",
    "promoting",
    "publishing",
    "rolling-back",
    "succeeded",
    "failed",
    "emergency-detected",
    "emergency-revoking",
    "emergency-waiting-for-lease",
    "emergency-surveying",
    "emergency-draining-relay",
    "emergency-promoting",
    "emergency-publishing",
    "emergency-ended",
];

/// The name of a record of that phase.
pub const fn record_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Admitting => "admitting",
        Phase::Deferred => "deferred",
        Phase::Fencing => "fencing",
        Phase::Draining => "draining",
        Phase::WaitingForLag => "waiting-for-lag",
        Phase::WaitingForDragonflySync => "waiting-for-dragonfly-sync",
        Phase::PromotingDragonfly => "promoting-dragonfly",
        Phase::Promoting => "promoting",
        Phase::Publishing => "publishing",
        Phase::RollingBack => "rolling-back",
        Phase::Succeeded => "succeeded",
        Phase::Failed => "failed",
    }
}

/// The name prefix of emergency failover records.
pub(crate) const EMERGENCY_PREFIX: &str = "emergency-";

/// The name of an emergency failover record in that phase.
pub const fn emergency_record_name(phase: EmergencyPhase) -> &'static str {
    match phase {
        EmergencyPhase::Detected => "emergency-detected",
        EmergencyPhase::Revoking => "emergency-revoking",
        EmergencyPhase::WaitingForLease => "emergency-waiting-for-lease",
        EmergencyPhase::Surveying => "emergency-surveying",
        EmergencyPhase::DrainingRelay => "emergency-draining-relay",
        EmergencyPhase::Promoting => "emergency-promoting",
        EmergencyPhase::Publishing => "emergency-publishing",
        EmergencyPhase::Ended => "emergency-ended",
    }
}

impl Kind {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Fact, Self::Command, Self::Record];

    /// The token in subjects and types.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fact => "fact",
            Self::Command => "command",
            Self::Record => "record",
        }
    }

    /// The kind of that token.
    pub fn from_token(token: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == token)
    }

    /// Every name of this kind.
    pub const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Fact => &FACTS,
            Self::Command => &COMMANDS,
            Self::Record => &RECORDS,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bloodraven_types::{Command, Fact};
    use schemars::schema_for;
    use serde_json::Value;

    use super::*;

    fn names_in(schema: &schemars::Schema) -> Vec<String> {
        let variants = schema.get("oneOf").and_then(Value::as_array).unwrap();
        variants
            .iter()
            .map(|variant| variant["properties"]["name"]["const"].as_str().unwrap().to_owned())
            .collect()
    }

    /// The name lists match the domain enums, so that every fact and command has a channel.
    #[test]
    fn names_are_those_of_the_domain() {
        assert_eq!(names_in(&schema_for!(Fact)), FACTS);
        assert_eq!(names_in(&schema_for!(Command)), COMMANDS);
        let planned = Phase::ALL.iter().map(|phase| record_name(*phase));
        let emergency = EmergencyPhase::ALL.iter().map(|phase| emergency_record_name(*phase));
        let phases: Vec<_> = planned.chain(emergency).collect();
        assert_eq!(phases, RECORDS);
    }

    /// No name is used by two kinds, because a message ID does not include the kind.
    #[test]
    fn no_name_is_used_twice() {
        let all: Vec<_> = Kind::ALL.iter().flat_map(|kind| kind.names()).collect();
        assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len());
    }
}
