//! Formats a journal as text: one line per event, with its virtual time, actor and result.

use std::collections::BTreeMap;
use std::fmt;

use bloodraven_types::group::SemiSyncStatus;
use bloodraven_types::{Command, Fact};

use crate::journal::{Entry, Event, Journal, Writer};
use crate::statement::Kind;

/// The actor name for a person, as opposed to a process.
const USER: &str = "user";

/// A journal formatted as lines of text.
#[derive(Clone, Copy, Debug)]
pub struct Trace<'a> {
    /// The journal.
    pub journal: &'a Journal,
    /// Whether to include every server probe and client transaction.
    pub verbose: bool,
}

impl Trace<'_> {
    /// Returns one line per included event.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let entries = self.journal.entries().iter();
        entries
            .filter(|entry| self.verbose || is_shown_by_default(&entry.event))
            .map(line)
    }
}

impl fmt::Display for Trace<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines().try_for_each(|line| writeln!(f, "{line}"))
    }
}

fn line(entry: &Entry) -> String {
    let (who, what) = describe_event(&entry.event);
    format!("{:>12.6}  {who:<16} {what}", entry.at.as_secs_f64())
}

fn describe_event(event: &Event) -> (String, String) {
    match event {
        Event::Statement {
            site,
            by,
            session,
            kind,
            done,
            phase: _,
        } => {
            let by = if by.is_empty() { USER } else { by };
            let mark = if kind.changes_role() { "!" } else { " " };
            let refused = if *done { "" } else { " (refused)" };
            let what = format!("{mark} {site}: {} on session {session}{refused}", kind.text());
            (by.to_owned(), what)
        }
        Event::Wrote {
            by,
            version,
            phase,
            revision,
            annotations,
        } => {
            let phase = phase.filter(|_| *by == Writer::RecordWriter);
            let record = phase.map_or_else(String::new, |phase| format!(" {phase} revision {revision}"));
            let what = format!("# version {version}{record}{}", describe_annotations(annotations));
            (writer(*by).to_owned(), what)
        }
        Event::Conflicted { by } => (writer(*by).to_owned(), "# conflict".to_owned()),
        Event::FactPublished(about, fact) => (
            "fact".to_owned(),
            format!(
                "< {} (revision {}) {}",
                fact.name(),
                about.revision,
                describe_fact(fact)
            ),
        ),
        Event::CommandSent {
            about,
            attempt,
            command,
        } => (
            "command".to_owned(),
            format!(
                "> {} (revision {}, attempt {attempt}) {}",
                command.name(),
                about.revision,
                describe_command(command)
            ),
        ),
        Event::Announced(about, phase) => ("record".to_owned(), format!("> {phase} revision {}", about.revision)),
        Event::Logged(line) => ("log".to_owned(), line.text().to_owned()),
        Event::Released(why) => (
            "log".to_owned(),
            format!("planned failover: claim released (why {why})"),
        ),
        Event::Emitted(reason, message) => ("event".to_owned(), format!("{reason}: {message}")),
        Event::Labelled(roles) => {
            let roles: Vec<String> = roles.iter().map(|(site, role)| format!("{site} {role:?}")).collect();
            ("labels".to_owned(), roles.join(", "))
        }
        Event::DnsUpdated(site) => ("dns".to_owned(), format!("points to {site}")),
        Event::LeaseWritten { by, lease } => (
            (*by).to_owned(),
            format!(
                "$ lease {} by {} epoch {} for {}",
                lease.state, lease.holder.site, lease.epoch, lease.duration
            ),
        ),
        Event::SidecarAction { site, by, what } => ((*by).to_owned(), format!("! {site}: {what}")),
        Event::PrimaryObserved(primary_state) => ("topology-manager".to_owned(), format!("observes {primary_state}")),
        Event::Emergency(about, phase, message) => (
            "record".to_owned(),
            format!("> emergency {phase:?} revision {}: {message}", about.revision),
        ),
        Event::Acknowledged(site, transaction) => (
            "client".to_owned(),
            format!("{site} committed transaction {}", transaction.number),
        ),
        Event::InSyncSet(by, record) => ((*by).to_owned(), describe_in_sync_set(record)),
        Event::Restore(message) => ("restore".to_owned(), message.clone()),
        Event::Crashed(process) => ((*process).to_owned(), "X crashed; restarting".to_owned()),
        Event::ScriptedFault(what) => ("~~~".to_owned(), what.clone()),
        Event::Violated(violation) => (
            "VIOLATED".to_owned(),
            format!("{}: {}", violation.invariant, violation.detail),
        ),
    }
}

/// Formats the count, and the members with their start times.
fn describe_in_sync_set(record: &SemiSyncStatus) -> String {
    let count = record.in_force.map_or_else(
        || "alone".to_owned(),
        |in_force| format!("count {} for {}", in_force.wait_count, in_force.server_uuid),
    );
    let members = record.ackers.iter().map(|site| {
        let start = record.servers.get(site.as_str()).and_then(|server| server.start_time);
        start.map_or_else(
            || format!(", {site} unverified"),
            |start| format!(", {site} since {start}"),
        )
    });
    format!("# {count}{}", members.collect::<String>())
}

/// Formats the annotations that a write changed.
fn describe_annotations(annotations: &BTreeMap<String, (Option<String>, Option<String>)>) -> String {
    let changes = annotations.iter().map(|(key, (before, after))| {
        let key = key.rsplit('/').next().unwrap_or(key);
        let (before, after) = (before.as_deref().unwrap_or("-"), after.as_deref().unwrap_or("-"));
        format!(" {key}: {before} -> {after}")
    });
    changes.collect()
}

const fn writer(by: Writer) -> &'static str {
    match by {
        Writer::RecordWriter => "status-writer",
        Writer::Topology => "topology-manager",
        Writer::User => USER,
    }
}

/// Formats the distinguishing details of a fact.
fn describe_fact(fact: &Fact) -> String {
    match fact {
        Fact::Requested(fact) => fact.value.clone(),
        Fact::Waiting(fact) => format!("{}: {}", fact.reason, fact.detail),
        Fact::Refused(fact) => format!("{}: {}", fact.reason, fact.detail),
        Fact::FenceFailed(fact) | Fact::DrainFailed(fact) | Fact::CatchUpFailed(fact) => {
            format!("{}: {} (sent {})", fact.reason, fact.detail, fact.sent)
        }
        Fact::PromotionFailed(fact) => format!("{}: {} ({:?})", fact.reason, fact.detail, fact.reached),
        Fact::UnfenceFailed(fact) => format!("{:?}: {}", fact.cause, fact.detail),
        Fact::TargetRestored(fact) => format!(
            "read-only {} replicating {} {}",
            fact.super_read_only, fact.replicating, fact.detail
        ),
        Fact::Unfenced(fact) => format!("already writable {}", fact.already_writable),
        Fact::Fenced(fact) => fact.gtid_set.clone(),
        Fact::CaughtUp(fact) => fact.gtid_executed.clone(),
        Fact::Lagging(fact) => format!("{} missing", fact.missing_transactions),
        Fact::Drained(fact) => format!("{:?} left", fact.remaining_connections),
        Fact::Published(fact) => format!("{:?}", fact.dns),
        Fact::Granted(fact) => format!("source {}", fact.source),
        Fact::PrimaryLost(fact) => format!("{}: {}", fact.cause, fact.detail),
        Fact::PrimaryBack(fact) => fact.site.to_string(),
        Fact::LeaseRevoked(fact) => format!("epoch {} for {}", fact.lease_epoch, fact.duration),
        Fact::WriterStopped(fact) => format!("{:?}", fact.proof),
        Fact::EmergencyWaiting(fact) => format!("{}: {}", fact.reason, fact.detail),
        Fact::Surveyed(fact) => format!("{} sites", fact.sites.len()),
        Fact::RelayNotDrained(fact) => format!("{} missing: {}", fact.missing, fact.detail),
        Fact::CandidatePromoted(fact) => fact.gtid_executed.clone(),
        Fact::CandidateNotPromoted(fact) => format!(
            "{}: {} (may be writable {})",
            fact.reason, fact.detail, fact.may_be_writable
        ),
        Fact::EmergencyPublished(fact) => format!("{:?}", fact.dns),
        Fact::RelayDrained(_)
        | Fact::Cancelled(_)
        | Fact::CacheOffset(_)
        | Fact::CacheSynced(_)
        | Fact::CacheTakenOver(_)
        | Fact::CacheFailed(_)
        | Fact::Promoted(_) => String::new(),
    }
}

fn describe_command(command: &Command) -> String {
    command
        .deadline()
        .map_or_else(String::new, |deadline| format!("until {deadline}"))
}

/// Whether the default trace includes the event. Probes and client transactions are omitted.
fn is_shown_by_default(event: &Event) -> bool {
    match event {
        Event::Statement { kind, .. } => !matches!(
            kind,
            Kind::Observe
                | Kind::Executed
                | Kind::ReleaseRoleLock
                | Kind::ApplicationSessions
                | Kind::FenceBlockers
                | Kind::Examine
                | Kind::SemiSync
                | Kind::ScheduledEvents
        ),
        Event::Acknowledged(..) => false,
        Event::Wrote { .. }
        | Event::Conflicted { .. }
        | Event::FactPublished(..)
        | Event::CommandSent { .. }
        | Event::Announced(..)
        | Event::Emitted(..)
        | Event::Logged(_)
        | Event::Released(_)
        | Event::Labelled(_)
        | Event::DnsUpdated(_)
        | Event::InSyncSet(..)
        | Event::Restore(_)
        | Event::Crashed(_)
        | Event::ScriptedFault(_)
        | Event::SidecarAction { .. }
        | Event::PrimaryObserved(_)
        | Event::Emergency(..)
        | Event::Violated(_) => true,
        Event::LeaseWritten { by, .. } => !by.starts_with("sidecar"),
    }
}
