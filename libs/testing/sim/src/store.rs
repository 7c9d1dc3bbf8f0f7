//! The group store port, backed by the simulated API server.

use std::time::Duration;

use bloodraven_failover::commands;
use bloodraven_ports::{AnnotationChanges, Bus, GroupStore, SitesUpdate, StoreError};
use bloodraven_types::cache::DragonflyStatus;
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::{EventReason, Group, GroupKey, GroupStatus, ObjectUid, RunRef};

use crate::api::{ApiServer, Change, Request, WriteFault, apply};
use crate::journal::{Event, Writer};
use crate::mutant::Mutant;
use crate::network::Node;
use crate::world::{Arrival, Outcome, World, WorldState};

/// How long a request may take before its outcome counts as unknown.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// One-way network latency of a request.
pub(crate) const API_LATENCY: std::ops::RangeInclusive<Duration> =
    Duration::from_micros(500)..=Duration::from_micros(2500);

/// The API server of a world.
#[derive(Clone)]
pub struct SimStore(pub(crate) World);

/// A write that was sent.
struct SentWrite {
    ticket: u64,
    reply_at: Duration,
    fault: Option<WriteFault>,
}

impl World {
    /// The API server of this world.
    pub fn store(&self) -> SimStore {
        SimStore(self.clone())
    }
}

impl SimStore {
    async fn write(&self, group: &Group, change: Change) -> Result<Group, StoreError> {
        let mutant = self.0.state().mutant;
        let change = self.0.state().corrupt_write(self.0.process_name(), group, change);
        match mutant {
            Some(Mutant::SpokenBeforeCommit) => self.send_commands_early(group, &change).await,
            Some(Mutant::SentIsCommitted) => return Ok(self.assume_committed(group, change)),
            _ => {}
        }
        let result = Box::pin(self.send(group, change.clone())).await;
        match (mutant, result) {
            (Some(Mutant::AmbiguousIsCommitted), Err(StoreError::Ambiguous { .. })) => {
                let mut believed = group.clone();
                apply(&mut believed, change);
                Ok(believed)
            }
            (Some(Mutant::ConflictIgnored), Err(StoreError::Conflict { .. })) => {
                let now = self.0.state().api.read()?;
                Box::pin(self.send(&now, change)).await
            }
            (_, Ok(mut written)) => {
                self.0.state().corrupt_read(self.0.process_name(), &mut written);
                Ok(written)
            }
            (_, result) => result,
        }
    }

    /// Sends the commands of an uncommitted record, for the `SpokenBeforeCommit` mutant.
    async fn send_commands_early(&self, group: &Group, change: &Change) {
        let mut next = group.clone();
        apply(&mut next, change.clone());
        let bus = self.0.bus();
        if let Some(about) = RunRef::of(&next) {
            for command in commands(&next) {
                let _ = bus.send_command(&about, 1, command).await;
            }
        }
    }

    /// Sends a write and assumes that it is committed, for the `SentIsCommitted` mutant.
    fn assume_committed(&self, group: &Group, change: Change) -> Group {
        let mut believed = group.clone();
        apply(&mut believed, change.clone());
        let mut state = self.0.state();
        let who = self.0.process_name();
        let (base, uid) = (group.resource_version.clone(), group.uid.clone());
        let request = |ticket, change| Request {
            ticket,
            by: Writer::RecordWriter,
            process: who,
            overtaken: false,
            base: Some(base),
            uid,
            change,
        };
        let _ = state.submit(change, true, request);
        believed
    }

    async fn send(&self, group: &Group, change: Change) -> Result<Group, StoreError> {
        let unconditioned = self.0.state().has_mutant(Mutant::UnconditionedWrite);
        let (can_send, can_receive) = self.connectivity();
        let request = |ticket, change| Request {
            ticket,
            by: Writer::RecordWriter,
            process: self.0.process_name(),
            overtaken: false,
            base: (!unconditioned).then(|| group.resource_version.clone()),
            uid: group.uid.clone(),
            change,
        };
        let began = self.0.time.now();
        let mut sent = self.0.state().submit(change, can_send, request);
        if !can_receive && !matches!(sent.fault, Some(WriteFault::LostRequest | WriteFault::LateCommit(_))) {
            sent.fault = Some(WriteFault::LostReply);
        }
        let ambiguous = |detail: &str| StoreError::Ambiguous {
            group: group.key.to_string(),
            detail: detail.to_owned(),
        };
        self.0.time.sleep_until(sent.reply_at).await;
        let outcome = self.0.state().results.remove(&sent.ticket);
        match sent.fault {
            Some(WriteFault::LateCommit(_)) => return Err(ambiguous("the connection broke")),
            Some(WriteFault::LostReply | WriteFault::LostRequest) => {
                self.0.time.sleep_until(began + REQUEST_TIMEOUT).await;
                return Err(ambiguous("timed out"));
            }
            Some(WriteFault::Refused(code)) => {
                return Err(StoreError::Refused {
                    group: group.key.to_string(),
                    code,
                    detail: "injected fault".to_owned(),
                });
            }
            Some(WriteFault::LateReply(_) | WriteFault::Overtaken) | None => {}
        }
        match outcome {
            Some(Outcome::Request(Ok(group))) => Ok(*group),
            Some(Outcome::Request(Err(error))) => Err(error),
            Some(Outcome::Call(_) | Outcome::Lease(_) | Outcome::NoResponse) | None => Err(ambiguous("no answer")),
        }
    }

    /// Writes an observation, with only the object's UID as precondition.
    async fn observe(&self, key: &GroupKey, uid: &ObjectUid, change: Change) -> Result<(), StoreError> {
        if self.connectivity() != (true, true) {
            self.0.time.sleep(REQUEST_TIMEOUT).await;
            return Err(StoreError::Ambiguous {
                group: key.to_string(),
                detail: "timed out".to_owned(),
            });
        }
        let latency = self.0.state().random.duration(&API_LATENCY);
        let ticket = {
            let mut state = self.0.state();
            let at = state.now() + latency;
            state.schedule(at, |ticket| {
                Arrival::Request(Request {
                    ticket,
                    by: Writer::Topology,
                    process: self.0.process_name(),
                    overtaken: false,
                    base: None,
                    uid: uid.clone(),
                    change,
                })
            })
        };
        self.0.time.sleep(latency * 2).await;
        match self.0.state().results.remove(&ticket) {
            Some(Outcome::Request(result)) => result.map(drop),
            Some(Outcome::Call(_) | Outcome::Lease(_) | Outcome::NoResponse) | None => Ok(()),
        }
    }

    /// Whether requests reach the API server, and whether its responses come back.
    pub(crate) fn connectivity(&self) -> (bool, bool) {
        let state = self.0.state();
        let here = Node::Process(self.0.process_name());
        (
            state.network.can_reach(&here, &Node::Api),
            state.network.can_reach(&Node::Api, &here),
        )
    }

    pub(crate) async fn simulate_latency(&self) {
        let latency = self.0.state().random.duration(&API_LATENCY);
        self.0.time.sleep(latency).await;
    }
}

impl WorldState {
    fn submit(&mut self, change: Change, can_send: bool, request: impl FnOnce(u64, Change) -> Request) -> SentWrite {
        let counted = !ApiServer::is_status_fence(&change);
        let planned = if counted {
            let number = self.api.writes;
            self.api.writes += 1;
            self.api.faults.get(&number).copied()
        } else {
            None
        };
        let failure_per_mille = self.api.failure_per_mille;
        let fault = match planned {
            _ if !can_send => Some(WriteFault::LostRequest),
            Some(fault) => Some(fault),
            None if failure_per_mille > 0 && self.random.chance(failure_per_mille) => Some(self.random_fault()),
            None => None,
        };
        let latency = self.random.duration(&API_LATENCY);
        let mut at = self.now + latency;
        let mut reply_at = at + latency;
        match fault {
            Some(WriteFault::LostRequest | WriteFault::Refused(_)) => {
                return SentWrite {
                    ticket: 0,
                    reply_at,
                    fault,
                };
            }
            Some(WriteFault::LateReply(late)) => reply_at += late,
            Some(WriteFault::LateCommit(late)) => at += late,
            Some(WriteFault::LostReply | WriteFault::Overtaken) | None => {}
        }
        let overtaken = fault == Some(WriteFault::Overtaken);
        let ticket = self.schedule(at, |ticket| {
            Arrival::Request(Request {
                overtaken,
                ..request(ticket, change)
            })
        });
        SentWrite {
            ticket,
            reply_at,
            fault,
        }
    }

    pub(crate) fn random_fault(&mut self) -> WriteFault {
        let late = self
            .random
            .duration(&(Duration::from_millis(1)..=Duration::from_millis(400)));
        match self.random.below(6) {
            0 => WriteFault::LostRequest,
            5 => WriteFault::Overtaken,
            1 => WriteFault::LostReply,
            2 => WriteFault::LateReply(late * 5),
            3 => WriteFault::LateCommit(late),
            _ => WriteFault::Refused(500),
        }
    }
}

impl GroupStore for SimStore {
    async fn get(&self, key: &GroupKey) -> Result<Group, StoreError> {
        self.simulate_latency().await;
        if self.connectivity() != (true, true) {
            self.0.time.sleep(REQUEST_TIMEOUT).await;
            return Err(StoreError::Ambiguous {
                group: key.to_string(),
                detail: "timed out".to_owned(),
            });
        }
        let read = {
            let mut state = self.0.state();
            let now = state.now();
            if *state.api.key() == *key {
                let mut read = state.api.read();
                if let Some(stale) = state.stale_claim(self.0.process_name()) {
                    return Ok(stale);
                }
                if let Ok(group) = &mut read {
                    state.corrupt_read(self.0.process_name(), group);
                    state.history.claim_read.insert(self.0.process_name(), now);
                }
                read
            } else {
                Err(StoreError::NotFound { group: key.to_string() })
            }
        };
        self.simulate_latency().await;
        if let Ok(group) = &read
            && self.0.process_name().starts_with("sidecar-")
        {
            self.0.state().record_read(self.0.process_name(), group);
        }
        read
    }

    async fn deployment_holds(&self, group: &Group) -> Result<Vec<DeploymentHold>, StoreError> {
        self.simulate_latency().await;
        let listed = self.0.state().api.list_holds(group);
        self.simulate_latency().await;
        listed
    }

    async fn write_status(&self, group: &Group, status: &GroupStatus) -> Result<Group, StoreError> {
        let change = Change::Status(Box::new(status.clone()));
        Box::pin(self.write(group, change)).await
    }

    async fn write_annotations(&self, group: &Group, changes: &AnnotationChanges) -> Result<Group, StoreError> {
        Box::pin(self.write(group, Change::Annotations(changes.clone()))).await
    }

    async fn write_sites(&self, key: &GroupKey, uid: &ObjectUid, update: &SitesUpdate) -> Result<(), StoreError> {
        self.observe(key, uid, Change::Sites(update.clone())).await
    }

    async fn write_dragonfly(
        &self,
        key: &GroupKey,
        uid: &ObjectUid,
        dragonfly: &DragonflyStatus,
    ) -> Result<(), StoreError> {
        self.observe(key, uid, Change::Dragonfly(Box::new(dragonfly.clone())))
            .await
    }

    async fn emit_with_outcome(
        &self,
        _: &Group,
        reason: EventReason,
        message: &str,
        _: Option<bloodraven_types::Outcome>,
    ) {
        self.0
            .state()
            .record_event(|| Event::Emitted(reason, message.to_owned()));
    }
}
