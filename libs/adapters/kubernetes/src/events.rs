//! Sends Kubernetes Events in the background, on a best-effort basis, and aggregates repeats (PF-DUR-13).
//!
//! A run emits most of its Events during the write outage, when it is also waiting for the API server. Events are
//! therefore sent after a short delay, with their original timestamps.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_crd::to_micro_time;
use bloodraven_crd::{API_GROUP, API_VERSION, KIND};
use bloodraven_ports::Clock;
use bloodraven_types::{EventReason, Group, GroupKey, ObjectUid, Outcome, Timestamp};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::CONTROLLER;

/// Capacity of the queue. Further Events are dropped, because a longer queue does not help with a slow API server.
const QUEUE_CAPACITY: usize = 256;
/// Maximum number of Events tracked for aggregation.
const MAX_TRACKED: usize = 1024;
/// An Event with the same group, reason and message counts as a repeat within this time of the last occurrence.
const AGGREGATION_WINDOW: Duration = Duration::from_secs(60);
/// Delay before an Event is sent. It is longer than a planned failover takes from acceptance until writes resume.
const SEND_DELAY: Duration = Duration::from_secs(1);
/// Timeout for sending one Event.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest note that the API server accepts, in bytes.
const MAX_NOTE_LENGTH: usize = 1024;
/// The maximum length of an object name, minus the dot and the 32 digits that make an Event's name unique.
const MAX_NAME_LENGTH: usize = 253 - 33;
/// The `action` field of every Event.
const ACTION: &str = "PlannedFailover";

/// The sending end of the Event queue. Clones share one queue.
#[derive(Clone)]
pub(crate) struct EventSink {
    queue: mpsc::Sender<Item>,
    now: Arc<dyn Fn() -> Timestamp + Send + Sync>,
}

enum Item {
    Emitted(QueuedEvent),
    Flush(oneshot::Sender<()>),
}

/// Events with equal keys are aggregated.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct EventKey {
    uid: ObjectUid,
    reason: EventReason,
    note: String,
}

struct QueuedEvent {
    key: GroupKey,
    resource_version: String,
    event_key: EventKey,
    at: Timestamp,
    due: Instant,
}

/// An Event that was sent.
struct SentEvent {
    name: String,
    count: i32,
    last: Duration,
}

/// How to send an Event.
#[derive(Debug, PartialEq, Eq)]
enum SendAction {
    /// Create a new Event.
    Create,
    /// Set the count of the named existing Event.
    Count(String, i32),
}

/// The Events of the last minute.
#[derive(Default)]
struct RecentEvents {
    sent: HashMap<EventKey, SentEvent>,
}

struct Worker<C> {
    client: Client,
    clock: C,
    instance: String,
    recent: RecentEvents,
    number: u64,
}

impl EventSink {
    /// Spawns the task that sends Events. The task exits when the last sink is dropped.
    pub(crate) fn start(client: Client, clock: impl Clock, instance: String) -> Self {
        let (queue, items) = mpsc::channel(QUEUE_CAPACITY);
        let time = clock.clone();
        let worker = Worker {
            client,
            clock,
            instance,
            recent: RecentEvents::default(),
            number: 0,
        };
        tokio::spawn(worker.run(items));
        Self {
            queue,
            now: Arc::new(move || time.now()),
        }
    }

    /// Queues an Event, or drops it when the queue is full.
    pub(crate) fn emit(&self, group: &Group, reason: EventReason, message: &str, outcome: Option<Outcome>) {
        let emitted = QueuedEvent {
            key: group.key.clone(),
            resource_version: group.resource_version.to_string(),
            event_key: EventKey {
                uid: group.uid.clone(),
                reason,
                note: note(reason, message, outcome),
            },
            at: (self.now)(),
            due: Instant::now() + SEND_DELAY,
        };
        if self.queue.try_send(Item::Emitted(emitted)).is_err() {
            tracing::warn!(group = %group.key, %reason, message, "Event dropped: too many are waiting to be sent");
        }
    }

    /// Waits until all Events queued so far have been sent or dropped.
    pub(crate) async fn flush(&self) {
        let (done, waiting) = oneshot::channel();
        if self.queue.send(Item::Flush(done)).await.is_ok() {
            // The worker drops `done` only when the runtime shuts down, which also stops this caller.
            let _ = waiting.await;
        }
    }
}

impl<C: Clock> Worker<C> {
    async fn run(mut self, mut items: mpsc::Receiver<Item>) {
        while let Some(item) = items.recv().await {
            match item {
                Item::Emitted(emitted) => {
                    tokio::time::sleep_until(emitted.due).await;
                    self.send(emitted).await;
                }
                Item::Flush(done) => {
                    // The caller of `flush` may have stopped waiting.
                    let _ = done.send(());
                }
            }
        }
    }

    async fn send(&mut self, emitted: QueuedEvent) {
        let step = self.recent.next_action(&emitted.event_key, self.clock.monotonic());
        let api: Api<Event> = Api::namespaced(self.client.clone(), &emitted.key.namespace);
        let attempt = async {
            match &step {
                SendAction::Create => {
                    let event = self.event(&emitted);
                    let name = event.metadata.name.clone().unwrap_or_default();
                    api.create(&PostParams::default(), &event).await.map(|_| (name, 1))
                }
                SendAction::Count(name, count) => {
                    let patch = json!({ "series": { "count": count, "lastObservedTime": to_micro_time(emitted.at) } });
                    let answer = api.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await;
                    answer.map(|_| (name.clone(), *count))
                }
            }
        };
        let result = tokio::time::timeout(SEND_TIMEOUT, attempt).await;
        self.number += 1;
        let problem = match result {
            Ok(Ok((name, count))) => {
                self.recent
                    .record_sent(emitted.event_key, name, count, self.clock.monotonic());
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {SEND_TIMEOUT:?}"),
        };
        let EventKey { reason, note, .. } = emitted.event_key;
        tracing::warn!(group = %emitted.key, %reason, note, problem, "Event could not be sent");
    }

    fn event(&self, emitted: &QueuedEvent) -> Event {
        let QueuedEvent {
            key,
            resource_version,
            event_key,
            at,
            due: _,
        } = emitted;
        let nanoseconds = at.inner().as_nanosecond();
        let name = format!(
            "{}.{nanoseconds:016x}{:016x}",
            truncate(&key.name, MAX_NAME_LENGTH),
            self.number
        );
        Event {
            metadata: ObjectMeta {
                namespace: Some(key.namespace.clone()),
                name: Some(name),
                ..ObjectMeta::default()
            },
            event_time: Some(to_micro_time(*at)),
            reporting_controller: Some(CONTROLLER.to_owned()),
            reporting_instance: Some(truncate(&self.instance, 128).to_owned()),
            action: Some(ACTION.to_owned()),
            reason: Some(event_key.reason.to_string()),
            note: Some(event_key.note.clone()),
            type_: Some(
                if event_key.reason.is_warning() {
                    "Warning"
                } else {
                    "Normal"
                }
                .to_owned(),
            ),
            regarding: Some(ObjectReference {
                api_version: Some(format!("{API_GROUP}/{API_VERSION}")),
                kind: Some(KIND.to_owned()),
                namespace: Some(key.namespace.clone()),
                name: Some(key.name.clone()),
                uid: Some(event_key.uid.to_string()),
                resource_version: Some(resource_version.clone()),
                ..ObjectReference::default()
            }),
            ..Event::default()
        }
    }
}

impl RecentEvents {
    fn next_action(&mut self, event_key: &EventKey, now: Duration) -> SendAction {
        self.sent
            .retain(|_, sent| now.saturating_sub(sent.last) < AGGREGATION_WINDOW);
        match self.sent.get(event_key) {
            Some(sent) => SendAction::Count(sent.name.clone(), sent.count.saturating_add(1)),
            None => SendAction::Create,
        }
    }

    fn record_sent(&mut self, event_key: EventKey, name: String, count: i32, now: Duration) {
        if self.sent.len() < MAX_TRACKED || self.sent.contains_key(&event_key) {
            self.sent.insert(event_key, SentEvent { name, count, last: now });
        }
    }
}

/// Builds the Event's note: the message, followed by a link to the runbook. A rolled-back run needs no action and gets
/// no link.
fn note(reason: EventReason, message: &str, outcome: Option<Outcome>) -> String {
    let is_rolled_back = reason == EventReason::PlannedFailoverFailed && outcome == Some(Outcome::RolledBack);
    let link = match reason.runbook_link().filter(|_| !is_rolled_back) {
        Some(link) => format!(" ({link})"),
        None => String::new(),
    };
    format!("{}{link}", truncate(message, MAX_NOTE_LENGTH - link.len()))
}

/// Truncates `text` to at most `bytes` bytes, at a character boundary.
fn truncate(text: &str, bytes: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event_key(note: &str) -> EventKey {
        EventKey {
            uid: ObjectUid::new("u-1"),
            reason: EventReason::PlannedFailoverRejected,
            note: note.to_owned(),
        }
    }

    /// The same reason and message within a minute increment the count. A different message or a later repeat creates a
    /// new Event. spec: PF-DUR-13
    #[test]
    fn repeated_events_are_counted() {
        let mut recent = RecentEvents::default();
        let at = Duration::from_secs;
        assert_eq!(recent.next_action(&event_key("a"), at(0)), SendAction::Create);
        recent.record_sent(event_key("a"), "e1".to_owned(), 1, at(0));
        assert_eq!(
            recent.next_action(&event_key("a"), at(59)),
            SendAction::Count("e1".to_owned(), 2)
        );
        recent.record_sent(event_key("a"), "e1".to_owned(), 2, at(59));
        assert_eq!(recent.next_action(&event_key("b"), at(60)), SendAction::Create);
        assert_eq!(
            recent.next_action(&event_key("a"), at(118)),
            SendAction::Count("e1".to_owned(), 3)
        );
        assert_eq!(recent.next_action(&event_key("a"), at(119)), SendAction::Create);
    }

    /// The number of tracked Events is bounded.
    #[test]
    fn the_memory_is_bounded() {
        let mut recent = RecentEvents::default();
        for number in 0..MAX_TRACKED + 10 {
            recent.record_sent(event_key(&number.to_string()), "e".to_owned(), 1, Duration::ZERO);
        }
        assert_eq!(recent.sent.len(), MAX_TRACKED);
    }

    /// An Event for a state that pages an administrator starts with the message and ends with the runbook link, however
    /// long the message is. A rolled-back run does not page.
    #[test]
    fn events_lead_to_the_runbook() {
        let link = " (k8s/runbook.md#mysqlgroupwithoutwriter)";
        let lost = note(EventReason::NoPrimaryDetected, "no site is writable", None);
        assert_eq!(lost, format!("no site is writable{link}"));
        let long = note(EventReason::NoPrimaryDetected, &"é".repeat(MAX_NOTE_LENGTH), None);
        assert!(
            long.len() <= MAX_NOTE_LENGTH && long.starts_with("éé") && long.ends_with(link),
            "{long}"
        );
        assert_eq!(note(EventReason::PlannedFailoverStarted, "to pdx", None), "to pdx");
        let added = note(bloodraven_types::EventReason::BinaryLogsAtRisk, "pdx", None);
        assert_eq!(added, "pdx (k8s/runbook.md#mysqlbinarylogsatrisk)");
        for (outcome, has_link) in [(Outcome::RolledBack, false), (Outcome::SourceLeftFenced, true)] {
            let ended = note(EventReason::PlannedFailoverFailed, "the target lags", Some(outcome));
            assert_eq!(ended.contains("#mysqlfailoverneedshuman"), has_link, "{ended}");
        }
    }

    /// A long message is truncated at a character boundary.
    #[test]
    fn long_messages_are_cut_between_characters() {
        assert_eq!(truncate("aéé", 4), "aé");
        assert_eq!(truncate("short", 1024), "short");
    }
}
