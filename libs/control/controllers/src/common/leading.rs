//! Leader election: one replica of a controller is active and the others stand by, coordinated through the controller's
//! Lease.
//!
//! ```text
//!               ┌─► LeaderStore: reads, and conditional writes
//! Candidate ─► election ─► begin_term ─► work ──asked to stop──► wait_for_work ─► the Lease is released
//!                                        └─the term expires, or another replica leads─► abort_term
//! ```

use std::pin::pin;
use std::time::Duration;

use bloodraven_lease::leadership::{Candidate, LeaderState, LeaseResponse, Request};
use bloodraven_ports::{Clock, LeaderError, LeaderStore};
use bloodraven_types::ReplicaIdentity;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{Stream, StreamExt};

/// The loop runs at least this often.
const MAX_LOOP_INTERVAL: Duration = Duration::from_secs(30);

/// Callbacks for a replica's terms, the periods in which it is the leader.
pub trait TermCallbacks: Send {
    /// Called on every iteration of the loop, several times per Lease duration.
    fn heartbeat(&mut self);

    /// Sets the end of the term on the monotonic clock. The replica may send requests only before that time. Zero ends
    /// the term.
    fn set_term_end(&mut self, until: Duration);

    /// A term begins. `api_failed_at` is when a request for the Lease last failed, on the monotonic clock.
    fn begin_term(&mut self, api_failed_at: Option<Duration>);

    /// The term expired or another replica leads. All work started in the term is dropped immediately.
    fn abort_term(&mut self) -> impl Future<Output = ()> + Send;

    /// Completes, during shutdown, once all work started in the term has finished. Cancel safe.
    fn wait_for_work(&mut self) -> impl Future<Output = ()> + Send;

    /// Another replica leads. Called once per leader.
    fn on_other_leader(&mut self, leader: &ReplicaIdentity);

    /// The Lease cannot be accessed, so the leader is unknown. Called once until a request succeeds again.
    fn on_leader_unknown(&mut self, error: &LeaderError);
}

/// A request in flight, which yields its send time and its result.
type PendingRequest = BoxFuture<'static, (Duration, Result<LeaseResponse, LeaderError>)>;

struct ElectionLoop<S, C, T> {
    store: S,
    clock: C,
    candidate: Candidate,
    terms: T,
    is_leading: bool,
    is_retiring: bool,
    /// The leader last passed to [`TermCallbacks::on_other_leader`].
    reported_leader: Option<ReplicaIdentity>,
    is_failing: bool,
    /// When a request last failed.
    failed_at: Option<Duration>,
}

/// Leads whenever the Lease allows it, until `stop` completes and the Lease is released. `changes` yields hints that
/// the Lease has changed.
pub async fn run_leader_election<S: LeaderStore, C: Clock, T: TermCallbacks>(
    store: S,
    clock: C,
    candidate: Candidate,
    terms: T,
    changes: impl Stream<Item = ()> + Send,
    stop: impl Future<Output = ()> + Send,
) {
    let mut leader = ElectionLoop {
        store,
        clock,
        candidate,
        terms,
        is_leading: false,
        is_retiring: false,
        reported_leader: None,
        is_failing: false,
        failed_at: None,
    };
    let (mut changes, mut stop) = (pin!(changes), pin!(stop));
    let mut pending_request: Option<PendingRequest> = None;
    loop {
        leader.terms.heartbeat();
        let now = leader.clock.monotonic();
        match leader.candidate.state(now) {
            LeaderState::Leading { until } => leader.begin_or_extend_term(until),
            LeaderState::Standby => leader.report_other_leader(now),
            LeaderState::Ending => {
                leader.abort_term().await;
                continue;
            }
            LeaderState::Stopped => break,
        }
        if let Some(request) = leader.candidate.next_request(now) {
            pending_request = Some(send_request(leader.store.clone(), request, now).boxed());
        }
        let wakes_in = leader
            .candidate
            .next_wakeup()
            .map_or(MAX_LOOP_INTERVAL, |at| at.saturating_sub(now));
        tokio::select! {
            biased;
            () = &mut stop, if !leader.is_retiring => {
                leader.is_retiring = true;
                leader.candidate.begin_shutdown();
            }
            (sent, answer) = await_response(&mut pending_request) => leader.handle_response(sent, answer),
            () = leader.terms.wait_for_work(), if leader.is_retiring && leader.is_leading => leader.end_term(),
            Some(()) = changes.next() => leader.candidate.notify_changed(leader.clock.monotonic()),
            () = leader.clock.sleep(wakes_in) => {}
        }
    }
}

impl<S: LeaderStore, C: Clock, T: TermCallbacks> ElectionLoop<S, C, T> {
    fn begin_or_extend_term(&mut self, until: Duration) {
        self.terms.set_term_end(until);
        if !self.is_leading && !self.is_retiring {
            self.is_leading = true;
            self.reported_leader = None;
            self.terms.begin_term(self.failed_at);
        }
    }

    fn report_other_leader(&mut self, now: Duration) {
        let Some(leader) = self.candidate.other_leader(now) else {
            return;
        };
        if self.reported_leader.as_ref() != Some(leader) {
            self.terms.on_other_leader(leader);
            self.reported_leader = Some(leader.clone());
        }
    }

    /// Ends a term that expired, or whose Lease another replica has taken.
    async fn abort_term(&mut self) {
        self.terms.set_term_end(Duration::ZERO);
        if std::mem::take(&mut self.is_leading) {
            self.terms.abort_term().await;
        }
        self.candidate.mark_work_finished(self.clock.monotonic());
    }

    /// Ends the term after all of its work has finished, so that the Lease can be released (report B46).
    fn end_term(&mut self) {
        self.is_leading = false;
        self.terms.set_term_end(Duration::ZERO);
        self.candidate.mark_work_finished(self.clock.monotonic());
    }

    fn handle_response(&mut self, sent: Duration, answer: Result<LeaseResponse, LeaderError>) {
        let heard = match answer {
            Ok(heard) => heard,
            Err(LeaderError::Conflict { .. }) => LeaseResponse::Conflict,
            Err(error @ LeaderError::Failed { .. }) => {
                if !self.is_failing {
                    self.terms.on_leader_unknown(&error);
                }
                self.failed_at = Some(self.clock.monotonic());
                LeaseResponse::Failed
            }
        };
        self.is_failing = heard == LeaseResponse::Failed;
        self.candidate.handle_response(sent, self.clock.monotonic(), heard);
    }
}

async fn send_request<S: LeaderStore>(
    store: S,
    request: Request,
    sent: Duration,
) -> (Duration, Result<LeaseResponse, LeaderError>) {
    let answer = match request {
        Request::Read => store.read_leader_lease().await.map(LeaseResponse::Read),
        Request::Write { over, content } => store
            .write_leader_lease(over.as_deref(), &content)
            .await
            .map(LeaseResponse::Written),
    };
    (sent, answer)
}

/// Yields the response to the pending request once. Never completes if there is no request.
async fn await_response(
    pending_request: &mut Option<PendingRequest>,
) -> (Duration, Result<LeaseResponse, LeaderError>) {
    let Some(request) = pending_request else {
        return std::future::pending().await;
    };
    let answer = request.await;
    *pending_request = None;
    answer
}
