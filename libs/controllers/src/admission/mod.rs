//! Admission: turns annotations into requests, and ends the deployment holds that are over.
//!
//! A request is told when it is seen and again while it stands unanswered: the status writer judges it against its own
//! uncached read, so a request told twice is judged twice and begins once.

mod holds;

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bloodraven_ports::{Bus, Clock, GroupStore, HoldEvent, HoldStore};
use bloodraven_types::annotation::{self, PlannedFailoverRequest};
use bloodraven_types::fact::{Cancelled, Requested};
use bloodraven_types::{Fact, Group, GroupKey, Phase, Revision, RunId, RunRef};
use futures::{Stream, StreamExt};

pub use holds::Holds;

use crate::common::time::timeout;

/// How often a request that still stands is told again.
const REMINDER: Duration = Duration::from_secs(2);

/// What admission hears from its watches.
pub enum AdmissionInput {
    /// A group is there or has changed.
    Group(Box<Group>),
    /// A group was deleted.
    Gone(GroupKey),
    /// News of deployment holds.
    Hold(HoldEvent),
}

/// A request as it was told: the id stays the same for as long as the same value stands on the same object.
struct SentRequest {
    value: String,
    about: RunRef,
}

/// The groups that are watched, and what was told of their annotations.
pub struct Requests<B> {
    bus: B,
    ids: Box<dyn FnMut() -> RunId + Send + Sync>,
    told: BTreeMap<GroupKey, SentRequest>,
    groups: BTreeMap<GroupKey, Group>,
}

/// Tells requests and ends holds until `heard` ends. `alive` is called every two seconds, or whenever the loop comes to it.
pub async fn admit<B: Bus, H: HoldStore, S: GroupStore, C: Clock>(
    mut requests: Requests<B>,
    mut holds: Holds<H, S, C>,
    clock: C,
    heard: impl Stream<Item = AdmissionInput>,
    alive: impl Fn(),
) {
    let mut heard = pin!(heard);
    let (mut remind_at, mut look_at) = (clock.monotonic(), clock.monotonic());
    loop {
        let now = clock.monotonic();
        if now >= remind_at {
            remind_at = now + REMINDER;
            alive();
            requests.remind().await;
        }
        if now >= look_at {
            look_at = now + holds::LOOK;
            let lifted = holds.look(requests.groups()).await;
            requests.lifted(lifted).await;
        }
        let pause = remind_at.min(look_at).saturating_sub(clock.monotonic());
        match timeout(&clock, pause, heard.next()).await {
            None => {}
            Some(None) => break,
            Some(Some(AdmissionInput::Group(group))) => requests.seen(*group).await,
            Some(Some(AdmissionInput::Gone(key))) => requests.gone(&key),
            Some(Some(AdmissionInput::Hold(event))) => {
                let lifted = holds.seen(event);
                requests.lifted(lifted).await;
            }
        }
    }
}

impl<B: Bus> Requests<B> {
    /// Knows of no group yet. `ids` makes the id of each new request.
    pub fn new(bus: B, ids: impl FnMut() -> RunId + Send + Sync + 'static) -> Self {
        Self {
            bus,
            ids: Box::new(ids),
            told: BTreeMap::new(),
            groups: BTreeMap::new(),
        }
    }

    /// The groups as they were last seen.
    const fn groups(&self) -> &BTreeMap<GroupKey, Group> {
        &self.groups
    }

    /// The group was deleted.
    fn gone(&mut self, key: &GroupKey) {
        self.told.remove(key);
        self.groups.remove(key);
    }

    /// The group is there or has changed. Only news is told at once: a group changes many times while a request of it stands.
    async fn seen(&mut self, group: Group) {
        let news = self.groups.get(&group.key).is_none_or(|known| {
            let asked = |group: &Group| group.annotation(annotation::PLANNED_FAILOVER).map(str::to_owned);
            asked(known) != asked(&group) || known.uid != group.uid
        });
        if news {
            self.tell(&group).await;
        }
        self.groups.insert(group.key.clone(), group);
    }

    /// A hold is lifted: a request that may have waited for it is told again at once.
    async fn lifted(&mut self, groups: Vec<GroupKey>) {
        for key in groups {
            if let Some(group) = self.groups.get(&key).cloned() {
                self.tell(&group).await;
            }
        }
    }

    /// Tells again whatever still stands.
    async fn remind(&mut self) {
        let standing: Vec<Group> = self.groups.values().cloned().collect();
        for group in standing {
            self.tell(&group).await;
        }
    }

    async fn tell(&mut self, group: &Group) {
        match group.annotation(annotation::PLANNED_FAILOVER) {
            Some(value) => self.requested(group, annotation::told(value).to_owned()).await,
            None => {
                self.told.remove(&group.key);
                self.cancelled(group).await;
            }
        }
    }

    async fn requested(&mut self, group: &Group, value: String) {
        let same = self
            .told
            .get(&group.key)
            .is_some_and(|told| told.value == value && told.about.uid == group.uid);
        if !same {
            let about = RunRef {
                group: group.key.clone(),
                uid: group.uid.clone(),
                run_id: (self.ids)(),
                revision: Revision::default(),
                epoch: group.epoch(),
            };
            match PlannedFailoverRequest::parse(&value) {
                Ok(request) => {
                    tracing::info!(group = %group.key, run = %about.run_id, request = %request, "a planned failover is asked for")
                }
                Err(error) => tracing::warn!(group = %group.key, %error, "an annotation cannot be read; it is refused"),
            }
            self.told.insert(
                group.key.clone(),
                SentRequest {
                    value: value.clone(),
                    about,
                },
            );
        }
        let Some(told) = self.told.get(&group.key) else { return };
        if let Err(error) = self.bus.tell(&told.about, Fact::Requested(Requested { value })).await {
            tracing::warn!(group = %group.key, %error, "a request was not told; it is told again");
        }
    }

    /// A deferred request whose annotation was removed is cancelled (PF-REQ-07).
    async fn cancelled(&self, group: &Group) {
        let deferred = group.run().is_some_and(|run| run.phase == Phase::Deferred);
        let (true, Some(about)) = (deferred, RunRef::of(group)) else {
            return;
        };
        if let Err(error) = self.bus.tell(&about, Fact::Cancelled(Cancelled {})).await {
            tracing::warn!(group = %group.key, %error, "a cancellation was not told; it is told again");
        }
    }
}
