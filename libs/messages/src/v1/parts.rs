//! Who says and hears what: the part that each program has in the conversation.
//!
//! `cargo xtask schema` compares this table with the sources of the programs, and derives from it what each may do at NATS.

/// One program's part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The program, as the source of its messages and the name of its durable consumer.
    pub program: &'static str,
    /// The facts that it tells.
    pub facts: &'static [&'static str],
    /// The commands that it carries out.
    pub commands: &'static [&'static str],
    /// What else it does on the bus.
    pub role: Role,
}

/// What a program does on the bus beside telling its facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Nothing.
    Requester,
    /// It hears every fact, announces records and gives commands, and keeps the stream.
    Recorder,
    /// It carries out commands.
    Executor,
    /// It carries out commands, answers for each group, and asks the other programs.
    Manager,
    /// It reads what was said.
    Reader,
}

/// Every part; no other client has a place on the bus.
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

    /// Every command is carried out by one program, and every fact has a program that tells it.
    #[test]
    fn every_name_has_a_program() {
        let carried_out: Vec<_> = PARTS.iter().flat_map(|part| part.commands).copied().collect();
        assert_eq!(carried_out.len(), COMMANDS.len());
        assert_eq!(
            carried_out.into_iter().collect::<BTreeSet<_>>(),
            BTreeSet::from(COMMANDS)
        );
        let told: BTreeSet<_> = PARTS.iter().flat_map(|part| part.facts).copied().collect();

        assert_eq!(told, BTreeSet::from(FACTS));
    }
}
