//! The client side of the simulated sidecars. A request or its response may be delayed or lost.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Poll, Waker};
use std::time::Duration;

use bloodraven_controllers::sidecar::IncomingRequest;
use bloodraven_group::fitness;
use bloodraven_ports::{GroupAccess, SidecarError, Sidecars};
use bloodraven_reconcile::repair::rejoin;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::lease::{Consented, Promise, SidecarAnswer, SidecarRequest, SidecarStatus};
use bloodraven_types::rejoin::SavedTail;
use bloodraven_types::{GroupKey, LeaseDuration, LeaseEpoch, SiteName};
use futures::channel::oneshot;
use futures::future::{Either, select};

use crate::mutant::Mutant;
use crate::network::Node;
use crate::process_names::{PROBER, sidecar_of};
use crate::sidecar_queue::SidecarQueue;
use crate::world::{World, WorldState};

/// Timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// One-way network latency of a request.
const NETWORK_LATENCY: std::ops::RangeInclusive<Duration> = Duration::from_micros(200)..=Duration::from_micros(2_000);

/// Receives a sidecar's requests. Dropping the listener makes the sidecar unreachable.
pub(crate) struct SidecarListener {
    world: World,
    site: SiteName,
}

/// The sidecars of a world.
#[derive(Clone)]
pub struct SimSidecars(World);

impl SidecarListener {
    pub(crate) fn open(world: World, site: SiteName) -> Self {
        world
            .state()
            .sidecar_queues
            .insert(site.clone(), SidecarQueue::default());
        Self { world, site }
    }

    /// Waits for the next request.
    pub(crate) async fn next(&self) -> IncomingRequest {
        poll_fn(|context| {
            let mut state = self.world.state();
            let Some(queue) = state.sidecar_queues.get_mut(&self.site) else {
                return Poll::Pending;
            };
            match queue.requests.pop_front() {
                Some(request) => Poll::Ready(request),
                None => {
                    queue.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}

impl Drop for SidecarListener {
    fn drop(&mut self) {
        self.world.state().sidecar_queues.remove(&self.site);
    }
}

impl World {
    /// The sidecars of this world.
    pub fn sidecars(&self) -> SimSidecars {
        SimSidecars(self.clone())
    }
}

impl SimSidecars {
    async fn request(&self, site: &SiteName, request: SidecarRequest) -> Result<SidecarAnswer, SidecarError> {
        let asked = self.exchange(site, request);
        let time = self.0.time.sleep(REQUEST_TIMEOUT);
        match select(pin!(asked), pin!(time)).await {
            Either::Left((Some(answer), _)) => Ok(answer),
            Either::Left((None, time)) => {
                time.await;
                Err(self.timeout_error(site))
            }
            Either::Right(((), _)) => Err(self.timeout_error(site)),
        }
    }

    /// Sends a request and returns the response, or `None` if either is lost.
    async fn exchange(&self, site: &SiteName, request: SidecarRequest) -> Option<SidecarAnswer> {
        let (here, there) = (Node::Process(self.0.process_name()), Node::Process(sidecar_of(site)));
        let latency = self.0.state().random().duration(&NETWORK_LATENCY);
        self.0.time.sleep(latency).await;
        let answered = {
            let mut state = self.0.state();
            let certified = state
                .certificate_rejected_until
                .get(sidecar_of(site))
                .is_none_or(|until| *until <= state.now());
            if !certified || !state.network.can_reach(&here, &there) {
                return None;
            }
            let (answer, answered) = oneshot::channel();
            let mut sites = state.sidecar_queues.keys();
            let from = sites.find(|site| Node::Process(sidecar_of(site)) == here).cloned();
            let queue = state.sidecar_queues.get_mut(site)?;
            queue.requests.push_back(IncomingRequest { from, request, answer });
            queue.waker.take().into_iter().for_each(Waker::wake);
            answered
        };
        let mut answer = answered.await.ok()?;
        if let SidecarAnswer::Consented(consented) = &mut answer
            && self.0.state().has_mutant(Mutant::ConsentWithoutRest)
        {
            consented.promise_runs_for = Duration::ZERO;
        }
        self.0.time.sleep(latency).await;
        self.0.state().network.can_reach(&there, &here).then_some(answer)
    }

    fn timeout_error(&self, site: &SiteName) -> SidecarError {
        SidecarError::NoResponse {
            site: site.clone(),
            detail: "timed out".to_owned(),
        }
    }
}

fn refused(site: &SiteSpec, answer: &SidecarAnswer) -> SidecarError {
    let detail = match answer {
        SidecarAnswer::Refused(detail) => detail.clone(),
        SidecarAnswer::Promise(_) | SidecarAnswer::Consented(_) | SidecarAnswer::Status(_) => {
            "unexpected response type".to_owned()
        }
    };
    SidecarError::Refused {
        site: site.name.clone(),
        detail,
    }
}

impl Sidecars for SimSidecars {
    async fn request_promise(
        &self,
        _: &GroupKey,
        site: &SiteSpec,
        epoch: LeaseEpoch,
        duration: LeaseDuration,
    ) -> Result<Promise, SidecarError> {
        let answer = self
            .request(&site.name, SidecarRequest::Promise { epoch, duration })
            .await?;
        let SidecarAnswer::Promise(promise) = answer else {
            return Err(refused(site, &answer));
        };
        Ok(promise)
    }

    async fn request_consent(
        &self,
        _: &GroupAccess,
        site: &SiteSpec,
        epoch: LeaseEpoch,
    ) -> Result<Consented, SidecarError> {
        if self.0.process_name() == PROBER && self.0.state().has_mutant(Mutant::ConsentNotAsked) {
            return Ok(Consented {
                epoch,
                promise_runs_for: Duration::ZERO,
            });
        }
        let answer = self.request(&site.name, SidecarRequest::Consent { epoch }).await?;
        let SidecarAnswer::Consented(consented) = answer else {
            return Err(refused(site, &answer));
        };
        Ok(consented)
    }

    async fn status(&self, _: &GroupAccess, site: &SiteSpec) -> Result<SidecarStatus, SidecarError> {
        let answer = self.request(&site.name, SidecarRequest::Status).await?;
        let SidecarAnswer::Status(status) = &answer else {
            return Err(refused(site, &answer));
        };
        Ok(SidecarStatus {
            saved_tail: self.0.state().saved_tail(&site.name),
            ..status.clone()
        })
    }
}

impl WorldState {
    /// The tail that a replaced primary's sidecar would have saved from the binary logs, which are not simulated.
    fn saved_tail(&self, site: &SiteName) -> Option<SavedTail> {
        let group = self.api.group();
        let run = group
            .status
            .emergency
            .as_deref()
            .filter(|_| rejoin::is_automatic(group))?;
        let server = self
            .servers
            .get(site)
            .filter(|_| run.source_site.as_ref() == Some(site))?;
        let successor = self.servers.get(run.target_site.as_ref().filter(|_| !run.is_live())?)?;
        let tail = server
            .executed
            .only_from(server.uuid.as_uuid())
            .subtract(&successor.executed);
        let known = || fitness::status_of(group, site)?.saved_tail.clone();
        if tail.is_empty() {
            return known();
        }
        Some(SavedTail {
            verified_gtid: Some(tail.to_string()),
            ..SavedTail::new(run.run_id, tail.to_string(), String::new())
        })
    }
}
