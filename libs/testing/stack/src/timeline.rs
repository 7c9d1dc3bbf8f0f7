//! A run's phase times with millisecond precision, taken from the committed records on the bus.

use std::time::Duration;

use bloodraven_bus::{BusOptions, Connection, Credentials, connect, read_run};
use bloodraven_lab::{Lab, Wait};
use bloodraven_messages::v1::{Message, Payload};
use bloodraven_types::enums::Phase;
use bloodraven_types::{GroupKey, RunId, Timestamp};

use crate::error::StackError;
use crate::users;

/// Time allowed for a run's final record to reach the stream. The publisher retries until it does.
const LAST_RECORD_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between reads of the stream.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// When a phase began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PhaseTime {
    /// The phase.
    pub phase: Phase,
    /// The time at which the phase's first record was published, to the millisecond.
    pub at: Timestamp,
}

/// A run's history on the bus.
#[derive(Clone, Debug)]
pub struct Timeline {
    /// The phases in the order in which they were entered.
    pub phases: Vec<PhaseTime>,
    /// Every message of the run, in the order of the stream.
    pub messages: Vec<Message>,
}

impl Timeline {
    fn of(messages: Vec<Message>) -> Self {
        let mut phases: Vec<PhaseTime> = Vec::new();
        let mut records: Vec<&Message> = messages.iter().collect();
        // The stream is in arrival order. The revision gives the order of events.
        records.sort_by_key(|message| message.about.revision);
        for message in records {
            let Payload::Record(record) = &message.payload else {
                continue;
            };
            let phase = record.planned_failover.phase;
            if phases.iter().all(|known| known.phase != phase) {
                phases.push(PhaseTime {
                    phase,
                    at: message.time,
                });
            }
        }
        Self { phases, messages }
    }

    /// Whether the timeline includes the run's final record.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.phases.iter().any(|known| known.phase.is_terminal())
    }

    /// The time between the starts of two phases.
    #[must_use]
    pub fn between(&self, from: Phase, to: Phase) -> Option<Duration> {
        let at = |phase: Phase| {
            self.phases
                .iter()
                .find(|known| known.phase == phase)
                .map(|known| known.at)
        };
        Some(at(to)?.since(at(from)?))
    }
}

/// Connects to NATS with the account that reads the stream.
pub(crate) async fn connect_to(lab: &Lab) -> Result<Connection, StackError> {
    let account = users::reader_account(lab);
    let options = BusOptions {
        urls: lab
            .nats_nodes()
            .iter()
            .map(|node| format!("nats://{}", node.address()))
            .collect(),
        credentials: Some(Credentials {
            user: account.user,
            password: account.password.into(),
        }),
        certificates: None,
        // With per-component users, the client name determines the reply inbox that the user may use.
        name: "kubectl-bloodraven".to_owned(),
    };
    Ok(connect(options).await?)
}

/// Polls the stream until it has the run's final record.
pub(crate) async fn read(connection: &Connection, group: &GroupKey, run_id: RunId) -> Result<Timeline, StackError> {
    let what = format!("the last record of run {run_id} on the stream");
    let wait = Wait::new(what, LAST_RECORD_TIMEOUT).every(POLL_INTERVAL);
    loop {
        match read_run(connection, group, Some(run_id)).await {
            Ok(messages) => {
                let timeline = Timeline::of(messages);
                if timeline.is_complete() {
                    return Ok(timeline);
                }
                wait.retry_after(format!("{} messages", timeline.messages.len()))
                    .await?;
            }
            Err(error) => wait.retry().await.or(Err(error))?,
        }
    }
}
