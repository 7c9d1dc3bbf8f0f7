//! Runs the state machine's requests against the API server, the peers and MySQL, and turns each result into an event.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::lease::sidecar::{DryRunError, Event, GuardProbe, ServerProbe, ServerProbeError, Work};
use bloodraven_failover::lease::{Input, PeerAnswer, PromiseRecord};
use bloodraven_ports::{Clock, LeaseError, LeaseStore, LocalDatabase, LocalError, Sidecars};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::lease::SidecarAnswer;
use bloodraven_types::{GroupKey, LeaseContent, LeaseDuration, LeaseEpoch, MonotonicTime, WriteLease};
use futures::channel::oneshot;
use futures::future::{BoxFuture, FutureExt as _, join_all};
use tokio::sync::Mutex;

use super::{Report, Reporter, WorkRunner};
use crate::common::error_log::ErrorLog;
use crate::common::time::timeout;

/// State that must survive a restart: promises, consents and the settings that a fence changed. A write is on disk when
/// the call returns.
pub trait Disk: Clone + Send + Sync + 'static {
    /// Persists promises and consents. Stored values never decrease, whatever the order of the writers.
    fn keep(&self, record: PromiseRecord) -> impl Future<Output = io::Result<()>> + Send;

    /// Records whether application connections are blocked.
    fn note_closed(&self, closed: bool) -> impl Future<Output = io::Result<()>> + Send;

    /// Records that semi-sync must be enabled again when application connections are unblocked.
    fn note_semi_sync(&self) -> impl Future<Output = io::Result<()>> + Send;

    /// Writes and removes a test file. A site whose sidecar cannot persist promises cannot be promoted.
    fn test(&self) -> impl Future<Output = io::Result<()>> + Send;

    /// Whether [`note_semi_sync`](Self::note_semi_sync) has recorded that semi-sync must be enabled again.
    fn semi_sync_was_on(&self) -> bool;
}

/// The clients and state that the sidecar's work needs.
pub struct SidecarContext<V, L, P, F, C> {
    /// The group.
    pub group: GroupKey,
    /// The local MySQL server.
    pub server: Arc<V>,
    /// The write lease.
    pub leases: L,
    /// The sidecars of other sites.
    pub peers: P,
    /// The state that survives a restart.
    pub file: F,
    /// Serialises blocking and unblocking application connections. Unblocking must see the settings that blocking
    /// recorded.
    pub shut_out_lock: Arc<Mutex<()>>,
    /// The clock.
    pub clock: C,
    /// Receives reports of actions taken on the server.
    pub report: Reporter,
    /// Suppresses repeated log lines for the same error.
    pub error_log: ErrorLog,
}

impl<V, L: Clone, P: Clone, F: Clone, C: Clone> Clone for SidecarContext<V, L, P, F, C> {
    fn clone(&self) -> Self {
        Self {
            group: self.group.clone(),
            server: Arc::clone(&self.server),
            leases: self.leases.clone(),
            peers: self.peers.clone(),
            file: self.file.clone(),
            shut_out_lock: Arc::clone(&self.shut_out_lock),
            clock: self.clock.clone(),
            report: Arc::clone(&self.report),
            error_log: self.error_log.clone(),
        }
    }
}

/// Work in progress. Resolves to `None` when the loop does not need the result.
pub type Running = BoxFuture<'static, Option<Event>>;

impl<V: LocalDatabase, L: LeaseStore, P: Sidecars, F: Disk, C: Clock> SidecarContext<V, L, P, F, C> {
    /// The current time, on the clock that includes suspended time.
    fn now(&self) -> MonotonicTime {
        MonotonicTime::new(self.clock.monotonic())
    }

    fn look(&self) -> Running {
        let (this, sent) = (self.clone(), self.now());
        async move {
            let looked = match this.server.look().await {
                Ok(look) => {
                    this.error_log.works(PROBE_FAILED);
                    Ok(ServerProbe {
                        server_uuid: look.server_uuid,
                        writable: look.writable,
                        offline_mode: look.offline_mode,
                        guard: GuardProbe {
                            watches: look.guard_watches,
                            has_fenced: look.guard_has_fenced,
                        },
                    })
                }
                Err(error) => {
                    // The MySQL client has already logged the authentication failure.
                    if !matches!(&error, LocalError::Refused { statement, .. } if *statement == LocalError::LOGIN) {
                        this.error_log.failed(PROBE_FAILED, &error);
                    }
                    Err(match error {
                        LocalError::Gone(_) => ServerProbeError::Gone,
                        LocalError::Silent(_) => ServerProbeError::Silent,
                        LocalError::Refused { .. } => ServerProbeError::Refused(error.to_string()),
                    })
                }
            };
            Some(Event::Looked(sent, looked))
        }
        .boxed()
    }

    fn read(&self) -> Running {
        let this = self.clone();
        async move {
            Some(Event::Lease(match this.leases.read_lease(&this.group).await {
                Ok(lease) => {
                    this.error_log.works(LEASE_READ_FAILED);
                    Input::Read(lease)
                }
                Err(error) => this.log_lease_error(LEASE_READ_FAILED, &error),
            }))
        }
        .boxed()
    }

    fn write(&self, over: Option<WriteLease>, content: LeaseContent) -> Running {
        let (this, sent) = (self.clone(), self.now());
        async move {
            Some(Event::Lease(
                match this.leases.write_lease(&this.group, over.as_ref(), &content).await {
                    Ok(lease) => {
                        this.error_log.works(LEASE_WRITE_FAILED);
                        Input::Written { sent, lease }
                    }
                    Err(LeaseError::Conflict { .. }) => Input::Conflict,
                    Err(
                        error @ (LeaseError::Refused { .. }
                        | LeaseError::NoAnswer { .. }
                        | LeaseError::Malformed { .. }),
                    ) => this.log_lease_error(LEASE_WRITE_FAILED, &error),
                },
            ))
        }
        .boxed()
    }

    fn log_lease_error(&self, what: &str, error: &LeaseError) -> Input {
        self.error_log.failed(what, error);
        Input::NoNews
    }

    fn rehearse(&self, over: Option<WriteLease>, content: LeaseContent) -> Running {
        let this = self.clone();
        async move {
            let (kept, written) = futures::join!(
                this.file.test(),
                this.leases.rehearse_lease(&this.group, over.as_ref(), &content)
            );
            let outcome = match (kept, written) {
                (Err(error), _) => Err(DryRunError::Disk(error.to_string())),
                // A conflict only means that another writer came first: the lease is still writable.
                (Ok(()), Ok(()) | Err(LeaseError::Conflict { .. })) => Ok(()),
                (Ok(()), Err(error)) => Err(DryRunError::Lease(error.to_string())),
            };
            match &outcome {
                Ok(()) => this.error_log.works(NOT_PROMOTABLE),
                Err(problem) => this.error_log.failed(NOT_PROMOTABLE, problem),
            }
            Some(Event::Rehearsed(outcome))
        }
        .boxed()
    }

    fn privileges(&self) -> Running {
        let server = Arc::clone(&self.server);
        async move { server.missing_privileges().await.ok().map(Event::Privileges) }.boxed()
    }

    fn ask_peers(&self, peers: &[SiteSpec], epoch: LeaseEpoch, duration: LeaseDuration) -> Running {
        let (this, peers, sent) = (self.clone(), peers.to_vec(), self.now());
        async move {
            let asked = peers.iter().map(|peer| async {
                let refused = format!("cannot get a promise from site {}", peer.name);
                let answer = match this.peers.promise(&this.group, peer, epoch, duration).await {
                    Ok(_) => {
                        this.error_log.works(&refused);
                        PeerAnswer::Promised
                    }
                    Err(error) => {
                        this.error_log.failed(&refused, error);
                        PeerAnswer::Silent
                    }
                };
                (peer.name.clone(), answer)
            });
            let answers: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
            Some(Event::Lease(Input::Promised {
                sent,
                epoch,
                duration,
                answers,
            }))
        }
        .boxed()
    }

    fn fence(&self) -> Running {
        let server = Arc::clone(&self.server);
        async move {
            if let Err(error) = server.fence().await {
                tracing::warn!(%error, "could not fence the server yet");
            }
            Some(Event::FenceAnswered)
        }
        .boxed()
    }

    fn guard(&self, seconds: u32) -> Running {
        let server = Arc::clone(&self.server);
        async move { Some(Event::Guarded(server.guard(seconds).await == Ok(true))) }.boxed()
    }

    /// Sends the guard the deadline until which writes are allowed. The remaining time is computed when the statement
    /// is sent.
    fn tell_guard(&self, until: MonotonicTime) -> Running {
        let this = self.clone();
        async move {
            let result = this.server.tell_guard(until.since(this.now())).await;
            if let Err(error) = &result {
                tracing::debug!(%error, "could not send the lease deadline to the guard");
            }
            Some(Event::GuardTold(match result {
                Ok(()) => Some(true),
                Err(LocalError::Refused { code, .. }) if GUARD_NOT_INSTALLED_ERRORS.contains(&code) => Some(false),
                // A fence or a lock also makes the statement fail, so other errors say nothing about the guard.
                Err(LocalError::Refused { .. } | LocalError::Gone(_) | LocalError::Silent(_)) => None,
            }))
        }
        .boxed()
    }

    /// Blocks application connections.
    fn shut_out(&self) -> Running {
        let this = self.clone();
        async move {
            let _held = this.shut_out_lock.lock().await;
            // Recorded first, so that the next process still unblocks the connections if this one dies in between.
            warn_if_not_recorded(this.file.note_closed(true).await);
            if let Err(error) = this.shut_out_and_guard().await {
                tracing::warn!(%error, "could not block application connections");
            }
            None
        }
        .boxed()
    }

    /// Unblocks application connections that this sidecar blocked, and restores semi-sync. The server is read-only by
    /// then.
    fn let_in(&self) -> Running {
        let (server, file, shut_out_lock) = (
            Arc::clone(&self.server),
            self.file.clone(),
            Arc::clone(&self.shut_out_lock),
        );
        async move {
            let _held = shut_out_lock.lock().await;
            if let Err(error) = server.let_in(file.semi_sync_was_on()).await {
                tracing::warn!(%error, "could not unblock application connections");
            }
            None
        }
        .boxed()
    }

    /// Kills the sessions that predate the fence. This includes the replicas' sessions, so the replicas first get a
    /// moment to receive the last writes.
    fn end_sessions(&self) -> Running {
        let this = self.clone();
        async move {
            this.clock.sleep(REPLICA_GRACE_PERIOD).await;
            let _held = this.shut_out_lock.lock().await;
            if let Err(error) = this.server.end_sessions().await {
                tracing::warn!(%error, "could not kill application sessions");
            }
            None
        }
        .boxed()
    }

    /// Reschedules the guard's event after the wall clock stepped back.
    fn restart_events(&self) -> Running {
        let server = Arc::clone(&self.server);
        async move { Some(Event::EventsRestarted(server.restart_events().await.is_ok())) }.boxed()
    }

    fn note_open(&self) -> Running {
        let file = self.file.clone();
        async move {
            match file.note_closed(false).await {
                Ok(()) => Some(Event::NotedOpen),
                Err(error) => {
                    tracing::warn!(%error, "could not record that application connections are unblocked");
                    None
                }
            }
        }
        .boxed()
    }

    /// Persists the record, then replies to the peer or controller, if there is one.
    fn keep(&self, record: PromiseRecord, answer: Option<Answering>) -> Running {
        let file = self.file.clone();
        async move {
            let kept = file.keep(record).await;
            if let Err(error) = &kept {
                tracing::warn!(%error, "cannot persist promises");
            }
            if let Some((reply, answer)) = answer {
                let result = kept.map_or_else(
                    |error| SidecarAnswer::Refused(format!("cannot persist promises: {error}")),
                    |()| reply,
                );
                // The send fails only if the peer or controller has stopped waiting.
                let _ = answer.send(result);
            }
            None
        }
        .boxed()
    }

    fn kill(&self) -> Running {
        self.server.kill();
        async { None }.boxed()
    }

    /// Blocks application connections and releases the commits that wait for acknowledgements.
    ///
    /// `offline_mode` does not disconnect administrators, and this account can see only its own sessions. The guard
    /// therefore acts first and kills any administrator session that is still writing. A commit released before that
    /// would be reported to its client as durable although no other site has it.
    async fn shut_out_and_guard(&self) -> Result<(), LocalError> {
        // The guard responds slowly while a fence is in progress, so block applications concurrently.
        let (shut_out, guard) = futures::join!(self.shut_out_first(), self.server.let_guard_fence());
        if let Err(error) = guard {
            tracing::warn!(%error, "could not ask the guard to fence the server too");
        }
        shut_out
    }

    async fn shut_out_first(&self) -> Result<(), LocalError> {
        let Some(semi_sync) = self.server.shut_out().await? else {
            return Ok(());
        };
        if timeout(&self.clock, GUARD_FENCE_TIMEOUT, self.wait_for_guard_fence()).await == Some(true) {
            (self.report)(Report::LetGo(semi_sync.waiting));
            return Ok(());
        }
        // Recorded whatever the statement's result: the server may execute it even if the response is lost.
        let noted = async {
            if semi_sync.enabled {
                warn_if_not_recorded(self.file.note_semi_sync().await);
            }
        };
        let (let_go, ()) = futures::join!(self.server.let_commits_go(), noted);
        let_go.map(|()| (self.report)(Report::LetGo(semi_sync.waiting)))
    }

    /// Waits until the server is fenced. Returns `false` immediately if no guard is running.
    async fn wait_for_guard_fence(&self) -> bool {
        loop {
            match self.server.look().await {
                Ok(look) if !look.writable => return true,
                Ok(look) if !look.guard_watches => return false,
                Ok(_) | Err(_) => self.clock.sleep(GUARD_POLL_INTERVAL).await,
            }
        }
    }
}

impl<V: LocalDatabase, L: LeaseStore, P: Sidecars, F: Disk, C: Clock> WorkRunner for SidecarContext<V, L, P, F, C> {
    fn begin(&self, work: Work) -> Running {
        match work {
            Work::Look => self.look(),
            Work::Read => self.read(),
            Work::Write { over, content } => self.write(over, content),
            Work::AskPeers { peers, epoch, duration } => self.ask_peers(&peers, epoch, duration),
            Work::Fence => self.fence(),
            Work::ShutOut => self.shut_out(),
            Work::LetIn => self.let_in(),
            Work::EndSessions => self.end_sessions(),
            Work::NoteOpen => self.note_open(),
            Work::Kill => self.kill(),
            Work::RestartEvents => self.restart_events(),
            Work::Guard(seconds) => self.guard(seconds),
            Work::TellGuard(until) => self.tell_guard(until),
            Work::Rehearse { over, content } => self.rehearse(over, content),
            Work::ReadPrivileges => self.privileges(),
            Work::Keep(record) => self.keep(record, None),
            Work::Say(notice) => {
                (self.report)(Report::Notice(&notice));
                async { None }.boxed()
            }
        }
    }

    fn answer(&self, record: PromiseRecord, answering: Answering) -> Running {
        self.keep(record, Some(answering))
    }
}

/// A reply and the channel to send it on.
pub type Answering = (SidecarAnswer, oneshot::Sender<SidecarAnswer>);

fn warn_if_not_recorded(noted: io::Result<()>) {
    if let Err(error) = noted {
        tracing::warn!(%error, "could not record that application connections are blocked");
    }
}

/// Log messages for operations that are retried continuously.
const PROBE_FAILED: &str = "cannot probe the local server";
const LEASE_READ_FAILED: &str = "cannot read the write lease";
const LEASE_WRITE_FAILED: &str = "cannot renew the write lease";
const NOT_PROMOTABLE: &str = "the site cannot be promoted";
/// MySQL errors that mean the guard's table, or the account's privileges on it, are missing: unknown schema, unknown
/// table, access denied.
const GUARD_NOT_INSTALLED_ERRORS: [u16; 5] = [1044, 1049, 1142, 1146, 1227];
/// How long the guard gets to kill administrator sessions that are still writing, before commits are released anyway.
/// The guard checks five times a second.
const GUARD_FENCE_TIMEOUT: Duration = Duration::from_millis(600);
/// How long replicas get to receive the writes that preceded a fence.
const REPLICA_GRACE_PERIOD: Duration = Duration::from_millis(300);
/// How often the server is probed while waiting for the guard to fence it.
const GUARD_POLL_INTERVAL: Duration = Duration::from_millis(20);
