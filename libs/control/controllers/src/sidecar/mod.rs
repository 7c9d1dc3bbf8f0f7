//! The sidecar's event loop: feeds events to the state machine one at a time, starts the work it requests, and answers
//! peers in between.
//!
//! The loop never waits for a server, a disk or the network, so a slow dependency cannot make it late. A process that
//! resumes after a pause runs the state machine first, and therefore fences before it answers any peer.

mod settings;
mod wall_clock;
mod work;

use std::sync::Arc;

use bloodraven_lease::PromiseRecord;
use bloodraven_lease::holder::SERVER_PROBE_INTERVAL;
use bloodraven_lease::sidecar::{Event, Notice, PersistedState, Sidecar, SiteSettings, Work};
use bloodraven_ports::Clock;
use bloodraven_types::lease::{SidecarAnswer, SidecarRequest};
use bloodraven_types::{MonotonicTime, SiteName, Timestamp};
use futures::channel::oneshot;
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use futures::{FutureExt, select_biased};
pub use settings::{GroupSource, follow_settings};
use wall_clock::WallClockWatch;
pub use work::{PendingReply, RunningWork, SidecarContext, StateStore};

/// A report from the loop, for metrics and logs.
pub enum Report<'a> {
    /// An action taken on the server.
    Notice(&'a Notice),
    /// The number of commits released without acknowledgement.
    CommitsReleased(u64),
    /// The sidecar's current state.
    State(&'a Sidecar, MonotonicTime),
}

/// Receives each report.
pub type Reporter = Arc<dyn Fn(Report<'_>) + Send + Sync>;

/// A request from a peer or controller.
#[derive(Debug)]
pub struct IncomingRequest {
    /// The authenticated site, if a peer sent the request.
    pub from: Option<SiteName>,
    /// The request.
    pub request: SidecarRequest,
    /// The channel for the reply.
    pub answer: oneshot::Sender<SidecarAnswer>,
}

/// Runs the work that the state machine requests, concurrently with the loop.
pub trait WorkRunner: Send + 'static {
    /// Starts one piece of work. Its result, if any, becomes an event.
    fn begin(&self, work: Work) -> RunningWork;

    /// Persists a promise or consent, then sends the reply.
    fn persist_and_reply(&self, record: PromiseRecord, answering: PendingReply) -> RunningWork;
}

/// The loop of one server's sidecar.
pub struct SidecarLoop<W, C> {
    runner: W,
    clock: C,
    sidecar: Sidecar,
    wall: WallClockWatch,
    report: Reporter,
    /// Returns the earliest expiry time of the sidecar's certificates.
    certificate_end: Box<dyn Fn() -> Option<Timestamp> + Send + Sync>,
    running: FuturesUnordered<RunningWork>,
}

impl<W: WorkRunner, C: Clock> SidecarLoop<W, C> {
    /// Creates a site's sidecar loop from the state that an earlier process left on disk.
    pub fn new(
        runner: W,
        clock: C,
        site: SiteName,
        left: PersistedState,
        report: Reporter,
        certificate_end: impl Fn() -> Option<Timestamp> + Send + Sync + 'static,
    ) -> Self {
        Self {
            sidecar: Sidecar::new(site, left, MonotonicTime::new(clock.monotonic())),
            runner,
            clock,
            wall: WallClockWatch::default(),
            report,
            certificate_end: Box::new(certificate_end),
            running: FuturesUnordered::new(),
        }
    }

    /// Runs until the future is dropped. `specs` yields this site's settings from the group object.
    pub async fn run(
        mut self,
        questions: impl Stream<Item = IncomingRequest> + Send,
        specs: impl Stream<Item = SiteSettings> + Send,
    ) {
        let mut questions = std::pin::pin!(questions.fuse());
        let mut specs = std::pin::pin!(specs.fuse());
        let clock = self.clock.clone();
        let mut due = clock.monotonic();
        loop {
            // Ticks and completed work come first, so that replies to peers reflect the current state, even right after
            // the process was paused.
            let now = clock.monotonic();
            if now >= due {
                due = now + SERVER_PROBE_INTERVAL;
                self.handle_event(Event::Tick);
                self.check_wall_clock();
                (self.report)(Report::State(&self.sidecar, self.now()));
            }
            select_biased! {
                () = clock.sleep(due.saturating_sub(now)).fuse() => {}
                event = self.running.select_next_some() => {
                    if let Some(event) = event {
                        self.handle_event(event);
                    }
                }
                settings = specs.select_next_some() => self.handle_event(Event::SpecRead(settings)),
                question = questions.select_next_some() => self.handle_request(question),
            }
        }
    }

    /// The current time, on the clock that includes suspended time.
    fn now(&self) -> MonotonicTime {
        MonotonicTime::new(self.clock.monotonic())
    }

    /// Restarts the event scheduler when the wall clock steps back, because the guard's event is scheduled by the wall
    /// clock.
    fn check_wall_clock(&mut self) {
        if self.wall.detect_step_back(self.clock.now(), self.now()) {
            tracing::warn!("the wall clock stepped back; restarting the server's event scheduler");
            self.handle_event(Event::WallClockSteppedBack);
        }
    }

    fn handle_event(&mut self, event: Event) {
        for work in self.sidecar.handle(self.now(), event) {
            self.running.push(self.runner.begin(work));
        }
    }

    /// Answers a request. Promises and consents are persisted before the reply is sent.
    fn handle_request(&mut self, IncomingRequest { from, request, answer }: IncomingRequest) {
        let mut reply = self.sidecar.handle_request(self.now(), from.as_ref(), &request);
        if let SidecarAnswer::Status(status) = &mut reply {
            status.certificate_end = (self.certificate_end)();
        }
        if matches!(request, SidecarRequest::Status) {
            // The send fails only if the caller has stopped waiting.
            let _ = answer.send(reply);
            return;
        }
        self.running.push(
            self.runner
                .persist_and_reply(self.sidecar.promise_record(), (reply, answer)),
        );
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, PoisonError};
    use std::time::Duration;

    use bloodraven_types::{LeaseDuration, LeaseEpoch};

    use super::*;

    /// A clock whose sleeps never complete immediately, like those of a real runtime.
    #[derive(Clone)]
    struct FrozenClock;

    impl Clock for FrozenClock {
        fn now(&self) -> Timestamp {
            Timestamp::from_unix_seconds(0)
        }

        fn monotonic(&self) -> Duration {
            Duration::from_secs(60)
        }

        async fn sleep(&self, _: Duration) {
            std::future::pending().await
        }
    }

    /// Records the requested work without running it.
    #[derive(Clone, Default)]
    struct Recorder(Arc<Mutex<Vec<String>>>);

    impl Recorder {
        fn record_work(&self, what: String) -> RunningWork {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).push(what);
            std::future::pending().boxed()
        }
    }

    impl WorkRunner for Recorder {
        fn begin(&self, work: Work) -> RunningWork {
            self.record_work(format!("{work:?}"))
        }

        fn persist_and_reply(&self, _: PromiseRecord, _: PendingReply) -> RunningWork {
            self.record_work("answer".to_owned())
        }
    }

    /// A tick that is due is handled before a queued request, even right after the process resumes. spec: X-LEASE-02
    #[test]
    fn time_comes_before_questions() {
        let recorder = Recorder::default();
        let report: Reporter = Arc::new(|_| {});
        let looping = SidecarLoop::new(
            recorder.clone(),
            FrozenClock,
            "pdx".into(),
            PersistedState::default(),
            report,
            || None,
        );
        let request = SidecarRequest::Promise {
            epoch: LeaseEpoch::new(1),
            duration: LeaseDuration::seconds(3),
        };
        let (from, answer) = (Some("iad".into()), oneshot::channel().0);
        let questions =
            futures::stream::iter([IncomingRequest { from, request, answer }]).chain(futures::stream::pending());
        let lived = looping.run(questions, futures::stream::pending()).now_or_never();
        assert!(lived.is_none());
        let done = recorder.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let answered = done.iter().position(|what| what == "answer");
        let looked = done.iter().position(|what| what == "Probe");
        assert!(looked.is_some() && looked < answered, "{done:?}");
    }
}
