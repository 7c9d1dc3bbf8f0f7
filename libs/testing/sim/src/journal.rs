//! The ordered log of a simulation: statements, object writes, messages and acknowledged commits.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::run::step::LogLine;
use bloodraven_ports::PodRole;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::{Command, EventReason, Fact, Phase, RunRef, SiteName, WriteLease};

use crate::server::Transaction;
use crate::statement::Kind;
use crate::violation::Violation;

/// The author of a write to the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// The record writer.
    RecordWriter,
    /// The topology manager's observations.
    Topology,
    /// An administrator, or another controller.
    User,
}

/// An event in a simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A statement reached a server.
    Statement {
        /// The server's site.
        site: SiteName,
        /// The process that sent the statement.
        by: &'static str,
        /// The session.
        session: u64,
        /// The statement.
        kind: Kind,
        /// Whether the statement took effect.
        done: bool,
        /// The phase of the latest run at that moment.
        phase: Option<Phase>,
    },
    /// A write of the object was committed.
    Wrote {
        /// The author.
        by: Writer,
        /// The resulting resource version.
        version: u64,
        /// The phase of the latest run as committed.
        phase: Option<Phase>,
        /// The run's revision as committed.
        revision: u64,
        /// Annotations that changed: value before, value after.
        annotations: BTreeMap<String, (Option<String>, Option<String>)>,
    },
    /// A write to the object was rejected because of a resource version or UID conflict.
    Conflicted {
        /// The author.
        by: Writer,
    },
    /// A fact was published.
    FactPublished(RunRef, Fact),
    /// A command was sent.
    CommandSent {
        /// The run and revision that the command belongs to.
        about: RunRef,
        /// The attempt number.
        attempt: u64,
        /// The command.
        command: Command,
    },
    /// A record was announced.
    Announced(RunRef, Phase),
    /// A Kubernetes Event.
    Emitted(EventReason, String),
    /// A log line that the contract names.
    Logged(LogLine),
    /// The claim was released, and why.
    Released(&'static str),
    /// Role labels were set.
    Labelled(BTreeMap<SiteName, PodRole>),
    /// The DNS record was pointed to this site.
    DnsUpdated(SiteName),
    /// The write lease was written.
    LeaseWritten {
        /// The process that wrote the lease.
        by: &'static str,
        /// The new lease.
        lease: Box<WriteLease>,
    },
    /// A server was changed by its sidecar, or by the guard inside it.
    SidecarAction {
        /// The server's site.
        site: SiteName,
        /// The sidecar or guard that made the change.
        by: &'static str,
        /// A description of the change.
        what: &'static str,
    },
    /// The topology manager's view of the primary changed.
    PrimaryObserved(String),
    /// An emergency failover record was announced.
    Emergency(RunRef, EmergencyPhase, String),
    /// A process changed the record of the in-sync set.
    InSyncSet(&'static str, Box<bloodraven_types::group::SemiSyncStatus>),
    /// A restore reported its progress or its result.
    Restore(String),
    /// A commit was acknowledged to a client.
    Acknowledged(SiteName, Transaction),
    /// A process crashed.
    Crashed(&'static str),
    /// A scripted fault started or ended.
    ScriptedFault(String),
    /// An invariant was violated.
    Violated(Violation),
}

/// An event and when it happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Virtual time since the simulation started.
    pub at: Duration,
    /// The event.
    pub event: Event,
}

/// All events in order. A closed journal records nothing.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    entries: Vec<Entry>,
    closed: bool,
}

impl Journal {
    /// A journal that records nothing, for simulations where only the result matters.
    pub const fn disabled() -> Self {
        Self {
            entries: Vec::new(),
            closed: true,
        }
    }

    pub(crate) const fn is_kept(&self) -> bool {
        !self.closed
    }

    pub(crate) fn push(&mut self, at: Duration, event: Event) {
        if !self.closed {
            self.entries.push(Entry { at, event });
        }
    }

    /// All entries, in order.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The statements that took effect on a site, in order.
    pub fn statements(&self, at: &str) -> Vec<Kind> {
        self.of_site(at, true)
    }

    /// The role-changing statements that reached a site, whether or not they took effect.
    pub fn role_changes(&self, at: &str) -> Vec<Kind> {
        let mut kinds = self.of_site(at, false);
        kinds.retain(|kind| kind.changes_role());
        kinds
    }

    /// The number of times a statement took effect on a site.
    pub fn count_applied(&self, at: &str, kind: Kind) -> usize {
        self.statements(at).into_iter().filter(|found| *found == kind).count()
    }

    /// The facts that were published.
    pub fn facts(&self) -> Vec<&Fact> {
        let facts = self.entries.iter().filter_map(|entry| {
            let Event::FactPublished(_, fact) = &entry.event else {
                return None;
            };
            Some(fact)
        });
        facts.collect()
    }

    /// The Kubernetes Events that were emitted.
    pub fn emitted_events(&self) -> Vec<EventReason> {
        let emitted = self.entries.iter().filter_map(|entry| {
            let Event::Emitted(reason, _) = &entry.event else {
                return None;
            };
            Some(*reason)
        });
        emitted.collect()
    }

    /// The index of the first matching event.
    pub fn position(&self, matches: impl Fn(&Event) -> bool) -> Option<usize> {
        self.entries.iter().position(|entry| matches(&entry.event))
    }

    /// Formats the journal with one line per event, for test failure output.
    pub fn text(&self) -> String {
        let lines = self
            .entries
            .iter()
            .map(|entry| format!("{:?} {:?}", entry.at, entry.event));
        lines.collect::<Vec<_>>().join("\n")
    }

    fn of_site(&self, at: &str, only_done: bool) -> Vec<Kind> {
        let kinds = self.entries.iter().filter_map(|entry| {
            let Event::Statement { site, kind, done, .. } = &entry.event else {
                return None;
            };
            (site.as_str() == at && (*done || !only_done)).then_some(*kind)
        });
        kinds.collect()
    }
}
