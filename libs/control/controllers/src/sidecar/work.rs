//! Runs the state machine's requests against the API server, the peers and MySQL, and turns each result into an event.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_lease::sidecar::{DryRunError, Event, GuardProbe, SemiSyncProbe, ServerProbe, ServerProbeError, Work};
use bloodraven_lease::{Input, PeerAnswer, PromiseRecord};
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
pub trait StateStore: Clone + Send + Sync + 'static {
    /// Persists promises and consents. Stored values never decrease, whatever the order of the writers.
    fn persist_promises(&self, record: PromiseRecord) -> impl Future<Output = io::Result<()>> + Send;

    /// Records whether application connections are blocked.
    fn record_offline_mode(&self, closed: bool) -> impl Future<Output = io::Result<()>> + Send;

    /// Records that semi-sync must be enabled again when application connections are unblocked.
    fn record_semi_sync_enabled(&self) -> impl Future<Output = io::Result<()>> + Send;

    /// Writes and removes a test file. A site whose sidecar cannot persist promises cannot be promoted.
    fn check_writable(&self) -> impl Future<Output = io::Result<()>> + Send;

    /// Whether [`record_semi_sync_enabled`](Self::record_semi_sync_enabled) has recorded that semi-sync must be enabled again.
    fn was_semi_sync_enabled(&self) -> bool;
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
    pub offline_mode_lock: Arc<Mutex<()>>,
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
            offline_mode_lock: Arc::clone(&self.offline_mode_lock),
            clock: self.clock.clone(),
            report: Arc::clone(&self.report),
            error_log: self.error_log.clone(),
        }
    }
}

/// Work in progress. Resolves to `None` when the loop does not need the result.
pub type RunningWork = BoxFuture<'static, Option<Event>>;

impl<V: LocalDatabase, L: LeaseStore, P: Sidecars, F: StateStore, C: Clock> SidecarContext<V, L, P, F, C> {
    /// The current time, on the clock that includes suspended time.
    fn now(&self) -> MonotonicTime {
        MonotonicTime::new(self.clock.monotonic())
    }

    fn probe(&self) -> RunningWork {
        let (this, sent) = (self.clone(), self.now());
        async move {
            let looked = match this.server.probe().await {
                Ok(look) => {
                    this.error_log.log_recovery(PROBE_FAILED);
                    Ok(ServerProbe {
                        server_uuid: look.server_uuid,
                        writable: look.writable,
                        offline_mode: look.offline_mode,
                        guard: GuardProbe {
                            is_running: look.guard_is_running,
                            has_fenced: look.guard_has_fenced,
                        },
                    })
                }
                Err(error) => {
                    // The MySQL client has already logged the authentication failure.
                    if !matches!(&error, LocalError::Refused { statement, .. } if *statement == LocalError::LOGIN_STATEMENT) {
                        this.error_log.log_failure(PROBE_FAILED, &error);
                    }
                    Err(match error {
                        LocalError::Exited(_) => ServerProbeError::Exited,
                        LocalError::Unresponsive(_) => ServerProbeError::Unresponsive,
                        LocalError::Refused { .. } => ServerProbeError::Refused(error.to_string()),
                    })
                }
            };
            Some(Event::Probed(sent, looked))
        }
        .boxed()
    }

    fn read_lease(&self) -> RunningWork {
        let this = self.clone();
        async move {
            Some(Event::Lease(match this.leases.read_lease(&this.group).await {
                Ok(lease) => {
                    this.error_log.log_recovery(LEASE_READ_FAILED);
                    Input::Read(lease)
                }
                Err(error) => this.log_lease_error(LEASE_READ_FAILED, &error),
            }))
        }
        .boxed()
    }

    fn write_lease(&self, over: Option<WriteLease>, content: LeaseContent) -> RunningWork {
        let (this, sent) = (self.clone(), self.now());
        async move {
            Some(Event::Lease(
                match this.leases.write_lease(&this.group, over.as_ref(), &content).await {
                    Ok(lease) => {
                        this.error_log.log_recovery(LEASE_WRITE_FAILED);
                        Input::Written { sent, lease }
                    }
                    Err(LeaseError::Conflict { .. }) => Input::Conflict,
                    Err(
                        error @ (LeaseError::Refused { .. }
                        | LeaseError::NoResponse { .. }
                        | LeaseError::Malformed { .. }),
                    ) => this.log_lease_error(LEASE_WRITE_FAILED, &error),
                },
            ))
        }
        .boxed()
    }

    fn log_lease_error(&self, what: &str, error: &LeaseError) -> Input {
        self.error_log.log_failure(what, error);
        Input::RequestFailed
    }

    fn dry_run_lease_write(&self, over: Option<WriteLease>, content: LeaseContent) -> RunningWork {
        let this = self.clone();
        async move {
            let (kept, written) = futures::join!(
                this.file.check_writable(),
                this.leases.dry_run_lease_write(&this.group, over.as_ref(), &content)
            );
            let outcome = match (kept, written) {
                (Err(error), _) => Err(DryRunError::Disk(error.to_string())),
                // A conflict only means that another writer came first: the lease is still writable.
                (Ok(()), Ok(()) | Err(LeaseError::Conflict { .. })) => Ok(()),
                (Ok(()), Err(error)) => Err(DryRunError::Lease(error.to_string())),
            };
            match &outcome {
                Ok(()) => this.error_log.log_recovery(DRY_RUN_FAILED),
                Err(problem) => this.error_log.log_failure(DRY_RUN_FAILED, problem),
            }
            Some(Event::DryRunCompleted(outcome))
        }
        .boxed()
    }

    fn check_privileges(&self) -> RunningWork {
        let server = Arc::clone(&self.server);
        async move { server.missing_privileges().await.ok().map(Event::Privileges) }.boxed()
    }

    fn request_promises(&self, peers: &[SiteSpec], epoch: LeaseEpoch, duration: LeaseDuration) -> RunningWork {
        let (this, peers, sent) = (self.clone(), peers.to_vec(), self.now());
        async move {
            let asked = peers.iter().map(|peer| async {
                let refused = format!("{PROMISE_FAILED} {}", peer.name);
                let answer = match this.peers.request_promise(&this.group, peer, epoch, duration).await {
                    Ok(_) => {
                        this.error_log.log_recovery(&refused);
                        PeerAnswer::Promised
                    }
                    Err(error) => {
                        this.error_log.log_failure(&refused, error);
                        PeerAnswer::NotPromised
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

    fn fence(&self) -> RunningWork {
        let server = Arc::clone(&self.server);
        async move {
            if let Err(error) = server.fence().await {
                tracing::warn!(%error, "could not fence the server yet");
            }
            Some(Event::FenceCompleted)
        }
        .boxed()
    }

    fn hold_guard_lock(&self, seconds: u32) -> RunningWork {
        let server = Arc::clone(&self.server);
        async move {
            Some(Event::GuardLockChecked(
                server.hold_guard_lock(seconds).await == Ok(true),
            ))
        }
        .boxed()
    }

    /// Sends the guard the deadline until which writes are allowed. The remaining time is computed when the statement
    /// is sent.
    fn send_guard_deadline(&self, until: MonotonicTime) -> RunningWork {
        let this = self.clone();
        async move {
            let result = this.server.set_guard_deadline(until.since(this.now())).await;
            if let Err(error) = &result {
                tracing::debug!(%error, "could not send the lease deadline to the guard");
            }
            Some(Event::GuardDeadlineSent(match result {
                Ok(()) => Some(true),
                Err(LocalError::Refused { code, .. }) if GUARD_NOT_INSTALLED_ERRORS.contains(&code) => Some(false),
                // A fence or a lock also makes the statement fail, so other errors say nothing about the guard.
                Err(LocalError::Refused { .. } | LocalError::Exited(_) | LocalError::Unresponsive(_)) => None,
            }))
        }
        .boxed()
    }

    fn read_semi_sync(&self, with_status: bool) -> RunningWork {
        let server = Arc::clone(&self.server);
        async move {
            let read = server.read_semi_sync(with_status).await;
            let found = read.inspect_err(|error| tracing::debug!(%error, "could not read the semi-sync settings"));
            Some(Event::SemiSyncRead(found.ok().flatten().map(|found| SemiSyncProbe {
                is_lossless: found.is_lossless,
                wait_count: found.wait_count,
                has_fallen_back: found.has_fallen_back,
                waiting_commits: found.waiting_commits,
            })))
        }
        .boxed()
    }

    fn restore_semi_sync(&self, wait_count: u32, has_fallen_back: bool) -> RunningWork {
        let this = self.clone();
        async move {
            match this.server.restore_semi_sync(wait_count, has_fallen_back).await {
                Ok(()) => this.error_log.log_recovery(SEMI_SYNC_RESTORE_FAILED),
                Err(error) => this.error_log.log_failure(SEMI_SYNC_RESTORE_FAILED, error),
            }
            Some(Event::SemiSyncRestored)
        }
        .boxed()
    }

    /// Blocks application connections.
    fn enable_offline_mode(&self) -> RunningWork {
        let this = self.clone();
        async move {
            let _held = this.offline_mode_lock.lock().await;
            // Recorded first, so that the next process still unblocks the connections if this one dies in between.
            warn_if_not_recorded(this.file.record_offline_mode(true).await);
            if let Err(error) = this.go_offline_and_trigger_guard().await {
                tracing::warn!(%error, "could not block application connections");
            }
            None
        }
        .boxed()
    }

    /// Unblocks application connections that this sidecar blocked, and restores semi-sync. The server is read-only by
    /// then.
    fn disable_offline_mode(&self) -> RunningWork {
        let (server, file, shut_out_lock) = (
            Arc::clone(&self.server),
            self.file.clone(),
            Arc::clone(&self.offline_mode_lock),
        );
        async move {
            let _held = shut_out_lock.lock().await;
            if let Err(error) = server.disable_offline_mode(file.was_semi_sync_enabled()).await {
                tracing::warn!(%error, "could not unblock application connections");
            }
            None
        }
        .boxed()
    }

    /// Kills the sessions that predate the fence. This includes the replicas' sessions, so the replicas first get a
    /// moment to receive the last writes.
    fn kill_sessions(&self) -> RunningWork {
        let this = self.clone();
        async move {
            this.clock.sleep(REPLICA_GRACE_PERIOD).await;
            let _held = this.offline_mode_lock.lock().await;
            if let Err(error) = this.server.kill_unprivileged_sessions().await {
                tracing::warn!(%error, "could not kill application sessions");
            }
            None
        }
        .boxed()
    }

    /// Reschedules the guard's event after the wall clock stepped back.
    fn restart_event_scheduler(&self) -> RunningWork {
        let server = Arc::clone(&self.server);
        async move {
            Some(Event::EventSchedulerRestarted(
                server.restart_event_scheduler().await.is_ok(),
            ))
        }
        .boxed()
    }

    fn record_online(&self) -> RunningWork {
        let file = self.file.clone();
        async move {
            match file.record_offline_mode(false).await {
                Ok(()) => Some(Event::OnlineRecorded),
                Err(error) => {
                    tracing::warn!(%error, "could not record that application connections are unblocked");
                    None
                }
            }
        }
        .boxed()
    }

    /// Persists the record, then replies to the peer or controller, if there is one.
    fn persist_promises(&self, record: PromiseRecord, answer: Option<PendingReply>) -> RunningWork {
        let file = self.file.clone();
        async move {
            let kept = file.persist_promises(record).await;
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

    fn kill(&self) -> RunningWork {
        self.server.kill_process();
        async { None }.boxed()
    }

    /// Blocks application connections and releases the commits that wait for acknowledgements.
    ///
    /// `offline_mode` does not disconnect administrators, and this account can see only its own sessions. The guard
    /// therefore acts first and kills any administrator session that is still writing. A commit released before that
    /// would be reported to its client as durable although no other site has it.
    async fn go_offline_and_trigger_guard(&self) -> Result<(), LocalError> {
        // The guard responds slowly while a fence is in progress, so block applications concurrently.
        let (shut_out, guard) =
            futures::join!(self.go_offline_and_release_commits(), self.server.trigger_guard_fence());
        if let Err(error) = guard {
            tracing::warn!(%error, "could not ask the guard to fence the server too");
        }
        shut_out
    }

    async fn go_offline_and_release_commits(&self) -> Result<(), LocalError> {
        let Some(semi_sync) = self.server.enable_offline_mode().await? else {
            return Ok(());
        };
        if timeout(&self.clock, GUARD_FENCE_TIMEOUT, self.wait_for_guard_fence()).await == Some(true) {
            (self.report)(Report::CommitsReleased(semi_sync.waiting));
            return Ok(());
        }
        // Recorded whatever the statement's result: the server may execute it even if the response is lost.
        let noted = async {
            if semi_sync.enabled {
                warn_if_not_recorded(self.file.record_semi_sync_enabled().await);
            }
        };
        let (let_go, ()) = futures::join!(self.server.release_waiting_commits(), noted);
        let_go.map(|()| (self.report)(Report::CommitsReleased(semi_sync.waiting)))
    }

    /// Waits until the server is fenced. Returns `false` immediately if no guard is running.
    async fn wait_for_guard_fence(&self) -> bool {
        loop {
            match self.server.probe().await {
                Ok(look) if !look.writable => return true,
                Ok(look) if !look.guard_is_running => return false,
                Ok(_) | Err(_) => self.clock.sleep(GUARD_POLL_INTERVAL).await,
            }
        }
    }
}

impl<V: LocalDatabase, L: LeaseStore, P: Sidecars, F: StateStore, C: Clock> WorkRunner
    for SidecarContext<V, L, P, F, C>
{
    fn begin(&self, work: Work) -> RunningWork {
        match work {
            Work::Probe => self.probe(),
            Work::ReadLease => self.read_lease(),
            Work::WriteLease { over, content } => self.write_lease(over, content),
            Work::RequestPromises { peers, epoch, duration } => self.request_promises(&peers, epoch, duration),
            Work::Fence => self.fence(),
            Work::EnableOfflineMode => self.enable_offline_mode(),
            Work::DisableOfflineMode => self.disable_offline_mode(),
            Work::KillSessions => self.kill_sessions(),
            Work::RecordOnline => self.record_online(),
            Work::Kill => self.kill(),
            Work::RestartEventScheduler => self.restart_event_scheduler(),
            Work::HoldGuardLock(seconds) => self.hold_guard_lock(seconds),
            Work::SendGuardDeadline(until) => self.send_guard_deadline(until),
            Work::ReadSemiSync { with_status } => self.read_semi_sync(with_status),
            Work::RestoreSemiSync {
                wait_count,
                has_fallen_back,
            } => self.restore_semi_sync(wait_count, has_fallen_back),
            Work::DryRunLeaseWrite { over, content } => self.dry_run_lease_write(over, content),
            Work::ReadPrivileges => self.check_privileges(),
            Work::PersistPromises(record) => self.persist_promises(record, None),
            Work::Report(notice) => {
                (self.report)(Report::Notice(&notice));
                async { None }.boxed()
            }
        }
    }

    fn persist_and_reply(&self, record: PromiseRecord, answering: PendingReply) -> RunningWork {
        self.persist_promises(record, Some(answering))
    }
}

/// A reply and the channel to send it on.
pub type PendingReply = (SidecarAnswer, oneshot::Sender<SidecarAnswer>);

fn warn_if_not_recorded(noted: io::Result<()>) {
    if let Err(error) = noted {
        tracing::warn!(%error, "could not record that application connections are blocked");
    }
}

/// Log messages for operations that are retried continuously.
const PROBE_FAILED: &str = "cannot probe the local server";
const LEASE_READ_FAILED: &str = "cannot read the write lease";
const LEASE_WRITE_FAILED: &str = "cannot renew the write lease";
const PROMISE_FAILED: &str = "cannot get a promise from site";
const SEMI_SYNC_RESTORE_FAILED: &str = "cannot restore the semi-sync settings";
const DRY_RUN_FAILED: &str = "the site cannot be promoted";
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
