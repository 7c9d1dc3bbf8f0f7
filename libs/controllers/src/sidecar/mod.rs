//! The sidecar: one input at a time into its decisions, their work out, the peers' questions in between.
//!
//! Nothing in the loop waits for a server, a disk or a network: it is never late because something else is slow. A process that
//! was paused goes through the decisions first when it wakes, and that fences before any peer is answered.

mod wall;
mod work;

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::lease::PromiseRecord;
use bloodraven_failover::lease::holder::LOOK_EVERY;
use bloodraven_failover::lease::sidecar::{Event, Notice, PersistedState, Sidecar, SiteSettings, Work};
use bloodraven_ports::{Clock, GroupStore};
use bloodraven_types::lease::{SidecarAnswer, SidecarRequest};
use bloodraven_types::{GroupKey, MonotonicTime, SiteName, Timestamp};
use futures::channel::oneshot;
use futures::stream::{FuturesUnordered, Stream, StreamExt, unfold};
use futures::{FutureExt, select_biased};

use crate::common::error_log::ErrorLog;
use wall::WallWatch;
pub use work::{Answering, Disk, Running, SidecarContext};

/// How often the group's spec is read.
const SPEC_EVERY: Duration = Duration::from_secs(2);

/// What the log says of a spec that cannot be read.
const UNREAD: &str = "the spec cannot be read; what was read last holds";

/// What the loop tells of itself.
pub enum Report<'a> {
    /// What is done to the server.
    Notice(&'a Notice),
    /// How many commits were let go without their acknowledgements.
    LetGo(u64),
    /// Everything as it is now.
    State(&'a Sidecar, MonotonicTime),
}

/// Hears each report.
pub type Reporter = Arc<dyn Fn(Report<'_>) + Send + Sync>;

/// A question of a peer or a controller, and where its answer goes.
pub type Question = (SidecarRequest, oneshot::Sender<SidecarAnswer>);

/// Carries out what the decisions ask for, each piece beside the loop.
pub trait WorkRunner: Send + 'static {
    /// Begins a piece of work. What comes of it is the next event, if any.
    fn begin(&self, work: Work) -> Running;

    /// Brings a promise or a consent to disk, and then gives the answer.
    fn answer(&self, record: PromiseRecord, answering: Answering) -> Running;
}

/// The loop of one server's sidecar.
pub struct SidecarLoop<W, C> {
    runner: W,
    clock: C,
    sidecar: Sidecar,
    wall: WallWatch,
    report: Reporter,
    /// When the first of its certificates ends.
    certificate_end: Box<dyn Fn() -> Option<Timestamp> + Send + Sync>,
    running: FuturesUnordered<Running>,
}

impl<W: WorkRunner, C: Clock> SidecarLoop<W, C> {
    /// The sidecar of a site, with what an earlier process left on disk.
    pub fn new(
        (runner, clock): (W, C),
        site: SiteName,
        left: PersistedState,
        report: Reporter,
        certificate_end: impl Fn() -> Option<Timestamp> + Send + Sync + 'static,
    ) -> Self {
        Self {
            sidecar: Sidecar::new(site, left, MonotonicTime::new(clock.monotonic())),
            runner,
            clock,
            wall: WallWatch::default(),
            report,
            certificate_end: Box::new(certificate_end),
            running: FuturesUnordered::new(),
        }
    }

    /// Lives until it is dropped. `specs` is what the group's object says of this site.
    pub async fn live(
        mut self,
        questions: impl Stream<Item = Question> + Send,
        specs: impl Stream<Item = SiteSettings> + Send,
    ) {
        let mut questions = std::pin::pin!(questions.fuse());
        let mut specs = std::pin::pin!(specs.fuse());
        let clock = self.clock.clone();
        let mut due = clock.monotonic();
        loop {
            // Time first, and what has come of the work: a peer is answered by what is true now, also right after a pause of the process.
            let now = clock.monotonic();
            if now >= due {
                due = now + LOOK_EVERY;
                self.event(Event::Tick);
                self.watch_wall();
                (self.report)(Report::State(&self.sidecar, self.now()));
            }
            select_biased! {
                () = clock.sleep(due.saturating_sub(now)).fuse() => {}
                event = self.running.select_next_some() => {
                    if let Some(event) = event {
                        self.event(event);
                    }
                }
                told = specs.select_next_some() => self.event(Event::Told(told)),
                question = questions.select_next_some() => self.answer(question),
            }
        }
    }

    /// Now, on the clock that includes suspended time.
    fn now(&self) -> MonotonicTime {
        MonotonicTime::new(self.clock.monotonic())
    }

    /// The guard's event goes by the wall clock, so a step back is told to the server.
    fn watch_wall(&mut self) {
        if self.wall.stepped_back(self.clock.now(), self.now()) {
            tracing::warn!("the wall clock was stepped back; the server's event scheduler is made to reckon anew");
            self.event(Event::WallSteppedBack);
        }
    }

    fn event(&mut self, event: Event) {
        for work in self.sidecar.handle(self.now(), event) {
            self.running.push(self.runner.begin(work));
        }
    }

    /// A promise and a consent go to disk, then to the site that asked.
    fn answer(&mut self, (request, answer): Question) {
        let mut made = self.sidecar.answer(self.now(), &request);
        if let SidecarAnswer::Status(status) = &mut made {
            status.certificate_end = (self.certificate_end)();
        }
        if matches!(request, SidecarRequest::Status) {
            // A program that has stopped waiting takes no answer.
            let _ = answer.send(made);
            return;
        }
        self.running
            .push(self.runner.answer(self.sidecar.kept(), (made, answer)));
    }
}

/// What the group's object says of a site, read again and again, and told when it has changed. What was read last holds while the API
/// server is away.
pub fn specs<S: GroupStore, C: Clock>(
    (store, clock): (S, C),
    group: GroupKey,
    site: SiteName,
    can_kill: bool,
) -> impl Stream<Item = SiteSettings> + Send {
    let error_log = ErrorLog::default();
    let first = (store, clock, group, site, None::<SiteSettings>);
    unfold(
        (first, error_log),
        move |((store, clock, group, site, last), error_log)| async move {
            if last.is_some() {
                clock.sleep(SPEC_EVERY).await;
            }
            loop {
                match store.get(&group).await {
                    Ok(object) => match SiteSettings::of(&object, &site, can_kill) {
                        Some(told) => {
                            error_log.works(UNREAD);
                            if last.as_ref() != Some(&told) {
                                let next = (store, clock, group, site, Some(told.clone()));
                                return Some((told, (next, error_log)));
                            }
                        }
                        None => error_log.failed(UNREAD, format_args!("{group} has no site {site}: see sidecar.site")),
                    },
                    // The rights are missing, or sidecar.group names no group.
                    Err(error) => error_log.failed(UNREAD, error),
                }
                clock.sleep(SPEC_EVERY).await;
            }
        },
    )
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, PoisonError};

    use bloodraven_types::{LeaseDuration, LeaseEpoch};

    use super::*;

    /// A clock whose sleeps are never over at once, as those of a runtime are not.
    #[derive(Clone)]
    struct Still;

    impl Clock for Still {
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

    /// Writes down what it is given, and does nothing of it.
    #[derive(Clone, Default)]
    struct Recorder(Arc<Mutex<Vec<String>>>);

    impl Recorder {
        fn note(&self, what: String) -> Running {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).push(what);
            std::future::pending().boxed()
        }
    }

    impl WorkRunner for Recorder {
        fn begin(&self, work: Work) -> Running {
            self.note(format!("{work:?}"))
        }

        fn answer(&self, _: PromiseRecord, _: Answering) -> Running {
            self.note("answer".to_owned())
        }
    }

    /// A tick that is due comes before a question that waits, also when the process has only just woken. spec: X-LEASE-02
    #[test]
    fn time_comes_before_questions() {
        let recorder = Recorder::default();
        let report: Reporter = Arc::new(|_| {});
        let looping = SidecarLoop::new(
            (recorder.clone(), Still),
            "pdx".into(),
            PersistedState::default(),
            report,
            || None,
        );
        let request = SidecarRequest::Promise {
            epoch: LeaseEpoch::new(1),
            duration: LeaseDuration::seconds(3),
        };
        let questions = futures::stream::iter([(request, oneshot::channel().0)]).chain(futures::stream::pending());
        let lived = looping.live(questions, futures::stream::pending()).now_or_never();
        assert!(lived.is_none());
        let done = recorder.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let answered = done.iter().position(|what| what == "answer");
        let looked = done.iter().position(|what| what == "Look");
        assert!(looked.is_some() && looked < answered, "{done:?}");
    }
}
