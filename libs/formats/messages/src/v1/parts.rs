//! The messages that each controller sends and receives.
//!
//! `cargo xtask schema` checks this table against the controllers' sources, and derives the NATS permissions from it.

/// One client's use of the bus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The client's name, used as the source of its messages and as the name of its durable consumer.
    pub program: &'static str,
    /// The facts that the client reports.
    pub facts: &'static [&'static str],
    /// The commands that the client executes.
    pub commands: &'static [&'static str],
    /// The client's role on the bus.
    pub role: Role,
}

/// A client's role on the bus, beyond reporting its facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Only reports facts.
    Requester,
    /// Receives every fact, publishes records and commands, and manages the stream.
    Recorder,
    /// Executes commands.
    Executor,
    /// Executes commands, responds to inquiries about each group, and sends inquiries to other controllers.
    Manager,
    /// Only reads the stream.
    Reader,
}

/// Every client of the bus.
pub static PARTS: [Part; 9] = [
    Part {
        program: "admission",
        facts: &["requested", "cancelled"],
        commands: &[],
        role: Role::Requester,
    },
    Part {
        program: "status-writer",
        facts: &[],
        commands: &[],
        role: Role::Recorder,
    },
    Part {
        program: "topology-manager",
        facts: &[
            "granted",
            "waiting",
            "refused",
            "primary-lost",
            "primary-back",
            "lease-revoked",
            "writer-stopped",
            "emergency-waiting",
            "surveyed",
        ],
        commands: &["probe-grant", "end-lease", "survey-candidates"],
        role: Role::Manager,
    },
    Part {
        program: "fencer",
        facts: &[
            "fenced",
            "fence-failed",
            "drained",
            "drain-failed",
            "unfenced",
            "unfence-failed",
        ],
        commands: &["fence", "drain", "unfence"],
        role: Role::Executor,
    },
    Part {
        program: "lag-watcher",
        facts: &[
            "caught-up",
            "lagging",
            "catch-up-failed",
            "relay-drained",
            "relay-not-drained",
        ],
        commands: &["await-catch-up", "drain-relay"],
        role: Role::Executor,
    },
    Part {
        program: "dragonfly-promoter",
        facts: &["cache-offset", "cache-synced", "cache-taken-over", "cache-failed"],
        commands: &["sync-cache", "take-over-cache"],
        role: Role::Executor,
    },
    Part {
        program: "promoter",
        facts: &[
            "promoted",
            "promotion-failed",
            "target-restored",
            "unfence-failed",
            "candidate-promoted",
            "candidate-not-promoted",
        ],
        commands: &["promote", "restore-target", "promote-candidate"],
        role: Role::Executor,
    },
    Part {
        program: "publisher",
        facts: &["published", "emergency-published"],
        commands: &["publish", "publish-emergency"],
        role: Role::Executor,
    },
    Part {
        program: "kubectl-bloodraven",
        facts: &[],
        commands: &[],
        role: Role::Reader,
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::v1::{COMMANDS, FACTS};

    /// Each command is executed by exactly one controller, and each fact is reported by at least one.
    #[test]
    fn every_name_has_a_program() {
        let executed: Vec<_> = PARTS.iter().flat_map(|part| part.commands).copied().collect();
        assert_eq!(executed.len(), COMMANDS.len());
        assert_eq!(executed.into_iter().collect::<BTreeSet<_>>(), BTreeSet::from(COMMANDS));
        let reported: BTreeSet<_> = PARTS.iter().flat_map(|part| part.facts).copied().collect();

        assert_eq!(reported, BTreeSet::from(FACTS));
    }

    /// Every controller has an entry, without which it would have no NATS user, and no other client sends messages.
    #[test]
    fn every_controller_has_an_entry() {
        let senders = PARTS.iter().filter(|part| part.role != Role::Reader);
        let controllers = bloodraven_types::components::CONTROLLERS.map(|controller| controller.name);
        assert_eq!(
            senders.map(|part| part.program).collect::<BTreeSet<_>>(),
            BTreeSet::from(controllers)
        );
    }
}
