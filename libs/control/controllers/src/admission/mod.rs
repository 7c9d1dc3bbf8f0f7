//! Admission: turns annotations, terminating pods and schedules into requests, and deletes expired deployment holds.
//!
//! A request is sent when it is first seen, and repeated until it is answered. The status writer checks it against its
//! own uncached read, so a duplicate request is evaluated twice but starts only one run.

mod holds;
mod triggers;

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bloodraven_ports::{Bus, Clock, GroupStore, HoldEvent, HoldStore, SitePod};
use bloodraven_types::annotation::{self, PlannedFailoverRequest};
use bloodraven_types::fact::{Cancelled, Requested};
use bloodraven_types::{Fact, Group, GroupKey, Phase, Revision, RunId, RunRef, SiteName};
use futures::{Stream, StreamExt};

pub use holds::Holds;
pub use triggers::Triggers;

use crate::common::time::timeout;

/// How often a pending request is sent again.
const RESEND_INTERVAL: Duration = Duration::from_secs(2);

/// An event from admission's watches.
pub enum AdmissionInput {
    /// A group was created or changed.
    Group(Box<Group>),
    /// A group was deleted.
    Deleted(GroupKey),
    /// A change to the deployment holds.
    Hold(HoldEvent),
    /// All MySQL pods in the namespaces where one is terminating.
    Terminating(Vec<SitePod>),
    /// The same for the caches' pods.
    TerminatingCaches(Vec<SitePod>),
    /// The primaries whose sidecars announce that they are about to be stopped.
    Stopping(BTreeMap<GroupKey, SiteName>),
}

/// A request that was sent. Its id stays the same as long as the same object has the same annotation value.
struct SentRequest {
    value: String,
    about: RunRef,
}

/// The watched groups, and the requests sent for their annotations.
pub struct Requests<B> {
    bus: B,
    ids: Box<dyn FnMut() -> RunId + Send + Sync>,
    sent: BTreeMap<GroupKey, SentRequest>,
    groups: BTreeMap<GroupKey, Group>,
}

/// Sends requests and deletes expired holds until `inputs` ends. Calls `alive` every two seconds, or as soon as the
/// loop can.
pub async fn run_admission<B: Bus, H: HoldStore, S: GroupStore, C: Clock>(
    mut requests: Requests<B>,
    mut holds: Holds<H, S, C>,
    mut triggers: Triggers<S, C>,
    clock: C,
    inputs: impl Stream<Item = AdmissionInput>,
    alive: impl Fn(),
) {
    let mut inputs = pin!(inputs);
    let (mut resend_at, mut poll_at) = (clock.monotonic(), clock.monotonic());
    loop {
        let now = clock.monotonic();
        if now >= resend_at {
            resend_at = now + RESEND_INTERVAL;
            alive();
            requests.resend_all().await;
        }
        if now >= poll_at {
            poll_at = now + holds::POLL_INTERVAL;
            triggers.write_due(requests.groups()).await;
            let lifted = holds.delete_expired(requests.groups()).await;
            requests.resend_for(lifted).await;
        }
        let pause = resend_at.min(poll_at).saturating_sub(clock.monotonic());
        match timeout(&clock, pause, inputs.next()).await {
            None => {}
            Some(None) => break,
            Some(Some(AdmissionInput::Group(group))) => requests.update_group(*group).await,
            Some(Some(AdmissionInput::Deleted(key))) => requests.remove_group(&key),
            Some(Some(AdmissionInput::Terminating(pods))) => {
                let changed = triggers.set_terminating(pods);
                if changed {
                    triggers.write_due(requests.groups()).await;
                }
            }
            Some(Some(AdmissionInput::TerminatingCaches(pods))) => {
                triggers.set_caches(pods);
                triggers.write_due(requests.groups()).await;
            }
            Some(Some(AdmissionInput::Stopping(primaries))) => {
                triggers.set_stopping(primaries);
                triggers.write_due(requests.groups()).await;
            }
            Some(Some(AdmissionInput::Hold(event))) => {
                let lifted = holds.apply_event(event);
                requests.resend_for(lifted).await;
            }
        }
    }
}

impl<B: Bus> Requests<B> {
    /// Creates an empty set of requests. `ids` generates the id of each new request.
    pub fn new(bus: B, ids: impl FnMut() -> RunId + Send + Sync + 'static) -> Self {
        Self {
            bus,
            ids: Box::new(ids),
            sent: BTreeMap::new(),
            groups: BTreeMap::new(),
        }
    }

    /// The groups as they were last seen.
    const fn groups(&self) -> &BTreeMap<GroupKey, Group> {
        &self.groups
    }

    /// Forgets a deleted group.
    fn remove_group(&mut self, key: &GroupKey) {
        self.sent.remove(key);
        self.groups.remove(key);
    }

    /// Stores a new or changed group. Sends its request immediately only if the annotation or UID changed, because a
    /// group changes many times while a request is pending.
    async fn update_group(&mut self, group: Group) {
        let is_changed = self.groups.get(&group.key).is_none_or(|known| {
            let asked = |group: &Group| group.annotation(annotation::PLANNED_FAILOVER).map(str::to_owned);
            asked(known) != asked(&group) || known.uid != group.uid
        });
        if is_changed {
            self.send(&group).await;
        }
        self.groups.insert(group.key.clone(), group);
    }

    /// Resends the requests of groups that lost a hold, since they may have been waiting for it.
    async fn resend_for(&mut self, groups: Vec<GroupKey>) {
        for key in groups {
            if let Some(group) = self.groups.get(&key).cloned() {
                self.send(&group).await;
            }
        }
    }

    /// Resends every pending request.
    async fn resend_all(&mut self) {
        let is_pending = |group: &&Group| {
            group.annotation(annotation::PLANNED_FAILOVER).is_some()
                || group.run().is_some_and(|run| run.phase == Phase::Deferred)
        };
        let groups: Vec<Group> = self.groups.values().filter(is_pending).cloned().collect();
        for group in groups {
            self.send(&group).await;
        }
    }

    async fn send(&mut self, group: &Group) {
        match group.annotation(annotation::PLANNED_FAILOVER) {
            Some(value) => self.send_request(group, annotation::told(value).to_owned()).await,
            None => {
                self.sent.remove(&group.key);
                self.send_cancellation(group).await;
            }
        }
    }

    async fn send_request(&mut self, group: &Group, value: String) {
        let same = self
            .sent
            .get(&group.key)
            .is_some_and(|sent| sent.value == value && sent.about.uid == group.uid);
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
                Err(error) => {
                    tracing::warn!(group = %group.key, %error, "invalid planned-failover annotation; the request will be refused")
                }
            }
            self.sent.insert(
                group.key.clone(),
                SentRequest {
                    value: value.clone(),
                    about,
                },
            );
        }
        let Some(sent) = self.sent.get(&group.key) else { return };
        if let Err(error) = self
            .bus
            .report_fact(&sent.about, Fact::Requested(Requested { value }))
            .await
        {
            tracing::warn!(group = %group.key, %error, "cannot send the request to the status writer; retrying");
        }
    }

    /// A deferred request whose annotation was removed is cancelled (PF-REQ-07).
    async fn send_cancellation(&self, group: &Group) {
        let deferred = group.run().is_some_and(|run| run.phase == Phase::Deferred);
        let (true, Some(about)) = (deferred, RunRef::of(group)) else {
            return;
        };
        if let Err(error) = self.bus.report_fact(&about, Fact::Cancelled(Cancelled {})).await {
            tracing::warn!(group = %group.key, %error, "cannot send the cancellation to the status writer; retrying");
        }
    }
}
