//! A decoded message: the envelope's attributes and the payload.

use bloodraven_types::annotation::{CONFIRMED, RunSince};
use bloodraven_types::group::FailoverRecord;
use bloodraven_types::{
    Command, EmergencyFailover, Fact, Group, PlannedFailover, ResourceVersion, RunRef, SiteName, Timestamp,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::id::MessageId;
use super::names::{Kind, emergency_record_name, record_name};
use super::subject::message_subject;

/// The maximum size of a GTID set in a record message, in bytes. NATS limits messages to 1 MB by default, and a record
/// has two sets. The full record is available from the API server (report B07).
pub const LARGEST_SET_BYTES: usize = 256 * 1024;

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sending controller, such as `fencer`.
    pub source: String,
    /// When the message was sent, on the sender's wall clock, to the millisecond. Informational only.
    pub time: Timestamp,
    /// The run and revision that the message refers to.
    pub about: RunRef,
    /// Distinguishes messages with the same run, revision and name. See the module `v1`.
    pub attempt: u64,
    /// W3C Trace Context, when the sender traces.
    pub traceparent: Option<String>,
    /// The payload.
    pub payload: Payload,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// An observation or result that a controller reports.
    Fact(Fact),
    /// An action that a record requires of a controller.
    Command(Command),
    /// A record that was committed.
    Record(Box<GroupRecord>),
    /// A committed emergency failover record.
    Emergency(Box<EmergencyRecord>),
}

/// A committed run record, with related data from the status and annotations.
///
/// Executors use it to warm up and to learn that a run has advanced. It is not proof: a controller reads the object
/// before it acts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupRecord {
    /// The version of the object that holds the record.
    pub resource_version: ResourceVersion,
    /// The only writable site, according to the status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub active_site: Option<SiteName>,
    /// Whether the confirmed annotation names this run, which means that the claim is released (PF-CLM-06).
    pub confirmed: bool,
    /// The last failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failover: Option<FailoverRecord>,
    /// The record.
    pub planned_failover: PlannedFailover,
    /// GTID sets that were omitted because they are too long for a message. Read them from the object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOut>,
}

/// A committed emergency failover record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EmergencyRecord {
    /// The version of the object that holds the record.
    pub resource_version: ResourceVersion,
    /// The record.
    pub emergency: EmergencyFailover,
    /// GTID sets that were omitted because they are too long for a message. Read them from the object.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOut>,
}

/// A value that was omitted from a message because of its size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LeftOut {
    /// The field path, such as `plannedFailover.fence.gtidSet`.
    pub field: String,
    /// The value's size in bytes.
    pub bytes: u64,
}

impl Message {
    /// Creates a fact message.
    pub fn fact(source: &str, time: Timestamp, about: RunRef, attempt: u64, fact: Fact) -> Self {
        Self::new(source, time, about, attempt, Payload::Fact(fact))
    }

    /// Creates a command message. `attempt` starts at 1.
    pub fn command(source: &str, time: Timestamp, about: RunRef, attempt: u64, command: Command) -> Self {
        Self::new(source, time, about, attempt, Payload::Command(command))
    }

    /// The record of the group's latest planned failover. `None` if there has been none.
    pub fn record(source: &str, time: Timestamp, group: &Group, attempt: u64) -> Option<Self> {
        let about = RunRef::of(group)?;
        let record = GroupRecord::of(group)?;
        Some(Self::new(
            source,
            time,
            about,
            attempt,
            Payload::Record(Box::new(record)),
        ))
    }

    /// The record of the group's latest emergency failover. `None` if there has been none.
    pub fn emergency(source: &str, time: Timestamp, group: &Group, attempt: u64) -> Option<Self> {
        let about = RunRef::of_emergency(group)?;
        let payload = Payload::Emergency(Box::new(EmergencyRecord::of(group)?));
        Some(Self::new(source, time, about, attempt, payload))
    }

    fn new(source: &str, time: Timestamp, about: RunRef, attempt: u64, payload: Payload) -> Self {
        let mut message = Self {
            source: source.to_owned(),
            time,
            about,
            attempt,
            traceparent: None,
            payload,
        };
        message.traceparent = Some(message.id().traceparent());
        message
    }

    /// The ID used to deduplicate the message.
    pub fn id(&self) -> MessageId {
        MessageId {
            run_id: self.about.run_id,
            revision: self.about.revision,
            name: self.payload.name(),
            attempt: self.attempt,
        }
    }

    /// The subject that the message is published to.
    pub fn subject(&self) -> String {
        message_subject(&self.about.group, self.payload.kind(), self.payload.name())
    }
}

impl Payload {
    /// Fact, command or record.
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Fact(_) => Kind::Fact,
            Self::Command(_) => Kind::Command,
            Self::Record(_) | Self::Emergency(_) => Kind::Record,
        }
    }

    /// The name of the fact or command, or the phase of the record.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Fact(fact) => fact.name(),
            Self::Command(command) => command.name(),
            Self::Record(record) => record_name(record.planned_failover.phase),
            Self::Emergency(record) => emergency_record_name(record.emergency.phase),
        }
    }

    /// Whether the payload concerns an emergency failover rather than a planned one. A group may have one of each, so
    /// code that tracks the latest run must distinguish them.
    pub const fn is_of_emergency(&self) -> bool {
        match self {
            Self::Fact(fact) => fact.is_of_emergency(),
            Self::Command(command) => command.is_of_emergency(),
            Self::Record(_) => false,
            Self::Emergency(_) => true,
        }
    }
}

impl GroupRecord {
    /// The record of the group's latest planned failover. `None` if there has been none.
    pub fn of(group: &Group) -> Option<Self> {
        let run = group.run()?;
        let confirmed = group
            .annotation(CONFIRMED)
            .and_then(|value| RunSince::parse(value).ok());
        let mut record = Self {
            resource_version: group.resource_version.clone(),
            active_site: group.status.active_site.clone(),
            confirmed: confirmed.is_some_and(|confirmed| confirmed.run_id == run.run_id),
            last_failover: group.status.last_failover.clone(),
            planned_failover: run.clone(),
            left_out: Vec::new(),
        };
        record.omit_long_sets();
        Some(record)
    }

    fn omit_long_sets(&mut self) {
        let fence = self.planned_failover.fence.as_mut().map(|fence| &mut fence.gtid_set);
        let failover = self
            .last_failover
            .as_mut()
            .map(|failover| &mut failover.promotion_gtid_executed);
        let sets = [
            ("plannedFailover.fence.gtidSet", fence),
            ("lastFailover.promotionGtidExecuted", failover),
        ];
        for (field, set) in sets {
            let Some(set) = set else { continue };
            if let Some(long) = set.take_if(|set| set.len() > LARGEST_SET_BYTES) {
                let bytes = u64::try_from(long.len()).unwrap_or(u64::MAX);
                self.left_out.push(LeftOut {
                    field: field.to_owned(),
                    bytes,
                });
            }
        }
    }
}

impl EmergencyRecord {
    /// The record of the group's latest emergency failover. `None` if there has been none.
    pub fn of(group: &Group) -> Option<Self> {
        let mut record = Self {
            resource_version: group.resource_version.clone(),
            emergency: *group.status.emergency.clone()?,
            left_out: Vec::new(),
        };
        if let Some(long) = record.emergency.gtid_set.take_if(|set| set.len() > LARGEST_SET_BYTES) {
            record.left_out.push(LeftOut {
                field: "emergency.gtidSet".to_owned(),
                bytes: u64::try_from(long.len()).unwrap_or(u64::MAX),
            });
        }
        Some(record)
    }
}
