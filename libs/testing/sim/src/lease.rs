//! The write lease in the simulated API server: conditional writes that may be lost, delayed or accepted without a
//! response.

use std::time::Duration;

use bloodraven_ports::{LeaseChange, LeaseError, LeaseStore};
use bloodraven_types::{GroupKey, LeaseContent, LeaseDuration, LeaseState, ObjectUid, ResourceVersion, WriteLease};
use futures::{Stream, StreamExt};

use crate::api::{ApiServer, LeaseWrite, WriteFault};
use crate::journal::Event;
use crate::mutant::Mutant;
use crate::process_names::{PROBER, PROMOTER};
use crate::store::{API_LATENCY, SimStore};
use crate::world::{Arrival, Outcome, WorldState};

/// Timeout of a lease request.
pub const LEASE_TIMEOUT: Duration = Duration::from_secs(1);

impl ApiServer {
    fn write_lease(
        &mut self,
        over: Option<&ResourceVersion>,
        content: &LeaseContent,
        conditioned: bool,
    ) -> Result<WriteLease, LeaseError> {
        let stale = over != self.lease.as_ref().map(|lease| &lease.version);
        if stale && conditioned {
            return Err(LeaseError::Conflict {
                group: self.key().clone(),
                version: over.map(ToString::to_string).unwrap_or_default(),
            });
        }
        let lease = WriteLease {
            uid: ObjectUid::new("write-lease"),
            version: self.next_version(),
            state: content.state,
            holder: content.holder.clone(),
            duration: content.duration,
            epoch: content.epoch,
            peers: content.peers.clone(),
        };
        self.lease = Some(lease.clone());
        Ok(lease)
    }
}

impl WorldState {
    /// Handles a lease write that reaches the API server.
    pub(crate) fn receive_lease(&mut self, write: LeaseWrite) {
        if !self.api.is_reachable {
            return;
        }
        if let Some(code) = self.api.forbids_lease {
            let refused = LeaseError::Refused {
                group: self.api.key().clone(),
                code,
                detail: "injected fault".to_owned(),
            };
            self.results.insert(write.ticket, Outcome::Lease(Err(refused)));
            return;
        }
        let conditioned = !self.has_mutant(Mutant::LeaseUnconditioned);
        let result = self.api.write_lease(write.over.as_ref(), &write.content, conditioned);
        if let Ok(lease) = &result {
            self.record_event(|| Event::LeaseWritten {
                by: write.process,
                lease: Box::new(lease.clone()),
            });
            self.record_lease(write.process, lease);
            if let Some(watch) = self.lease_watch.as_ref().filter(|_| self.allows_lease_watch) {
                // The send fails only while no topology manager is running.
                let _ = watch.unbounded_send(LeaseChange {
                    group: self.api.key().clone(),
                    version: lease.version.clone(),
                    released_by: (lease.state == LeaseState::Released).then(|| lease.holder.site.clone()),
                });
            }
        }
        self.results.insert(write.ticket, Outcome::Lease(result.map(Box::new)));
    }

    /// Sends a lease write. Returns its ticket, the time of its response, and whether the response arrives.
    fn send_lease(
        &mut self,
        can_send: bool,
        can_receive: bool,
        process: &'static str,
        over: Option<ResourceVersion>,
        content: LeaseContent,
    ) -> (Option<u64>, Duration, bool) {
        let failure_per_mille = self.api.failure_per_mille;
        let is_faulty = failure_per_mille > 0 && self.random.chance(failure_per_mille);
        let fault = is_faulty.then(|| self.random_fault());
        let latency = self.random.duration(&API_LATENCY);
        let mut at = self.now + latency;
        let mut reply_at = at + latency + self.api.lease_late;
        let mut answered = can_receive;
        match fault {
            _ if !can_send => return (None, reply_at, false),
            Some(WriteFault::LostRequest | WriteFault::Refused(_)) => return (None, reply_at, false),
            Some(WriteFault::LostReply) => answered = false,
            Some(WriteFault::LateReply(late)) => reply_at += late,
            Some(WriteFault::LateCommit(late)) => {
                at += late;
                answered = false;
            }
            Some(WriteFault::Overtaken) | None => {}
        }
        let ticket = self.schedule(at, |ticket| {
            Arrival::Lease(LeaseWrite {
                ticket,
                process,
                over,
                content,
            })
        });
        (Some(ticket), reply_at, answered)
    }
}

impl SimStore {
    /// Watches the lease. Changes are lost while the process cannot hear the API server.
    pub(crate) fn watch_lease(&self) -> impl Stream<Item = LeaseChange> {
        let (sender, changes) = futures::channel::mpsc::unbounded();
        self.0.state().lease_watch = Some(sender);
        changes.filter_map(async |change| {
            self.0.time.sleep(*API_LATENCY.end()).await;
            self.connectivity().1.then_some(change)
        })
    }

    async fn timeout_error(&self, group: &GroupKey, since: Duration) -> LeaseError {
        self.0.time.sleep_until(since + LEASE_TIMEOUT).await;
        LeaseError::NoResponse {
            group: group.clone(),
            detail: "timed out".to_owned(),
        }
    }

    /// The response that the `GrantNotSent` mutant fabricates instead of sending the write.
    fn fabricate_lease_response(&self, over: Option<&WriteLease>, content: &LeaseContent) -> Option<WriteLease> {
        let fabricates = self.0.process_name() == PROMOTER && self.0.state().has_mutant(Mutant::GrantNotSent);
        over.filter(|_| fabricates).map(|over| WriteLease {
            state: content.state,
            holder: content.holder.clone(),
            duration: content.duration,
            epoch: content.epoch,
            peers: content.peers.clone(),
            ..over.clone()
        })
    }

    /// Applies the `OwnDuration` mutant to a response.
    fn corrupt_lease_response(&self, mut lease: WriteLease) -> WriteLease {
        let state = self.0.state();
        if self.0.process_name() == PROBER && state.has_mutant(Mutant::OwnDuration) {
            lease.duration = LeaseDuration::from_duration(state.api.group().spec.sidecar.lease_timeout.get());
        }
        lease
    }
}

/// Reads and writes the versioned lease in the simulated API server.
impl LeaseStore for SimStore {
    async fn read_lease(&self, group: &GroupKey) -> Result<Option<WriteLease>, LeaseError> {
        let began = self.0.time.now();
        self.simulate_latency().await;
        if self.connectivity() != (true, true) || !self.0.state().api.is_reachable {
            return Err(self.timeout_error(group, began).await);
        }
        let lease = self.0.state().api.lease.clone();
        self.simulate_latency().await;
        Ok(lease)
    }

    async fn write_lease(
        &self,
        group: &GroupKey,
        over: Option<&WriteLease>,
        content: &LeaseContent,
    ) -> Result<WriteLease, LeaseError> {
        if let Some(fabricated) = self.fabricate_lease_response(over, content) {
            return Ok(fabricated);
        }
        let began = self.0.time.now();
        let (can_send, can_receive) = self.connectivity();
        let version = over.map(|over| over.version.clone());
        let (ticket, reply_at, answered) =
            self.0
                .state()
                .send_lease(can_send, can_receive, self.0.process_name(), version, content.clone());
        self.0.time.sleep_until(reply_at.min(began + LEASE_TIMEOUT)).await;
        let outcome = ticket.and_then(|ticket| self.0.state().results.remove(&ticket));
        match outcome {
            Some(Outcome::Lease(result)) if answered && reply_at <= began + LEASE_TIMEOUT => {
                result.map(|lease| self.corrupt_lease_response(*lease))
            }
            Some(Outcome::Call(_) | Outcome::Request(_) | Outcome::Lease(_) | Outcome::NoResponse) | None => {
                Err(self.timeout_error(group, began).await)
            }
        }
    }

    async fn dry_run_lease_write(
        &self,
        group: &GroupKey,
        _: Option<&WriteLease>,
        _: &LeaseContent,
    ) -> Result<(), LeaseError> {
        self.read_lease(group).await.map(drop)
    }
}
