//! Probes, fences and guards the MySQL server next to a sidecar. Nothing in this module makes the server writable.
//!
//! ```text
//! probe ── fence ── shut ── guard ── renewal ── events ── space ── logs ── semi-sync ── activity
//! ```
//!
//! The connections are separate, so that a hung one blocks no other.
//!
//! The guard connection holds `GET_LOCK('bloodraven.lease')` with a `wait_timeout` chosen by the caller. An event
//! inside mysqld fences the server when the lock is free, the server is writable (X-LEASE-03), and the lease time last
//! reported to the guard has expired (X-LEASE-06). The account needs `SYSTEM_VARIABLES_ADMIN`, `CONNECTION_ADMIN` and
//! access to the guard's table, but no privileges on other data. Only the purge of binary logs needs more.

mod activity;
mod binary_logs;
mod semi_sync;
mod shutdown;

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::PoisonError;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use bloodraven_ports::{LocalDatabase, LocalError, LocalProbe, LocalSemiSync, Password, SemiSyncWaits};
use bloodraven_types::sql::grants::Grants;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder, ServerError};
use secrecy::ExposeSecret as _;
use tokio::sync::Mutex;

pub use self::activity::Activity;
pub use self::binary_logs::{BinaryLogs, PurgeBlocker, PurgeSuspect, VolumeSpace};
use self::shutdown::WriteState;
use crate::connection::query;
use crate::connector::client_tls;
use crate::error_text::error_text;
use crate::free_space::FreeSpace;
use crate::guard::{self, GUARD_LOCK, RESTART_EVENT_SCHEDULER, ServerClock};
use crate::host::Host;
use crate::login::{self, LoginAttempt};
use crate::options::ClientTls;
use crate::process::ServerProcess;
use crate::rows::{column, only_row, parse_column};
use crate::semi_sync::{STATE_QUERY, parse_state};
use crate::version;

/// The address of the local server and the account to use.
#[derive(Clone, Debug)]
pub struct LocalOptions {
    /// The server's Unix socket. If unset, `host` and `port` are used.
    pub socket: Option<PathBuf>,
    /// A host name or IP address.
    pub host: String,
    /// The TCP port: the administrative port, if the server has one.
    pub port: u16,
    /// TLS settings. Not used over the socket.
    pub tls: ClientTls,
    /// The sidecar's account.
    pub user: String,
    /// The password of the sidecar's account.
    pub password: Password,
    /// Timeout for a probe, including the time to connect.
    pub probe_timeout: Duration,
    /// Timeout for a fencing statement, including the time to connect.
    pub fence_timeout: Duration,
    /// mysqld's PID file. Without it, the process is never considered exited and is never killed.
    pub pid_file: Option<PathBuf>,
}

/// The MySQL server next to the sidecar.
#[derive(Debug)]
pub struct LocalServer {
    options: LocalOptions,
    process: ServerProcess,
    clock: std::sync::Mutex<Option<ServerClock>>,
    /// The error from the most recent login, if the server rejected it.
    refusal: std::sync::Mutex<Option<String>>,
    write_state: std::sync::Mutex<WriteState>,
    probe: Mutex<Option<Conn>>,
    fence: Mutex<Option<Conn>>,
    shut: Mutex<Option<Conn>>,
    guard: Mutex<Option<Conn>>,
    renewal: Mutex<Option<Conn>>,
    events: Mutex<Option<Conn>>,
    space: Mutex<Option<Conn>>,
    logs: Mutex<Option<Conn>>,
    semi_sync: Mutex<Option<Conn>>,
    activity: Mutex<Option<Conn>>,
    /// Whether the last statement about semi-sync needed the names of the old plugin.
    has_legacy_plugin: AtomicBool,
}

impl LocalDatabase for LocalServer {
    async fn probe(&self) -> Result<LocalProbe, LocalError> {
        const QUERY: &str = "SELECT @@server_uuid AS server_uuid, @@GLOBAL.offline_mode AS offline_mode, \
                            NOT (@@GLOBAL.read_only = 1 AND @@GLOBAL.super_read_only = 1) AND NOT (@@GLOBAL.read_only = 1 AND @@GLOBAL.offline_mode = 1 \
                            AND IS_USED_LOCK('bloodraven.clone') IS NOT NULL) AS writable, \
                            IS_USED_LOCK('bloodraven.guard') IS NOT NULL AS guard_watches, \
                            IS_USED_LOCK('bloodraven.fenced') IS NOT NULL AS guard_has_fenced, \
                            TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) AS clock";
        let answer = self.run(&self.probe, QUERY, QUERY, self.options.probe_timeout).await?;
        let read = || {
            let row = only_row(&answer, 0)?;
            let clock = ServerClock {
                reading: column(row, "clock")?,
                received_at: Instant::now(),
            };
            *self.clock.lock().unwrap_or_else(PoisonError::into_inner) = Some(clock);
            Ok(LocalProbe {
                server_uuid: parse_column(row, "server_uuid")?,
                writable: column(row, "writable")?,
                offline_mode: column(row, "offline_mode")?,
                guard_is_running: column(row, "guard_watches")?,
                guard_has_fenced: column(row, "guard_has_fenced")?,
            })
        };
        let probe = read().map_err(LocalError::Unresponsive)?;
        self.record_probe(&probe);
        Ok(probe)
    }

    async fn fence(&self) -> Result<(), LocalError> {
        const FENCE: &str = "SET GLOBAL super_read_only = ON";
        let scheduler = if self.is_event_scheduler_on(&self.fence).await? {
            RESTART_EVENT_SCHEDULER
        } else {
            ""
        };
        let text = format!("SET SESSION lock_wait_timeout = 1; {scheduler} {FENCE}");
        self.run(&self.fence, &text, FENCE, self.options.fence_timeout).await?;
        self.record_accepts_writes(false);
        Ok(())
    }

    async fn enable_offline_mode(&self) -> Result<Option<SemiSyncWaits>, LocalError> {
        const ENABLE_OFFLINE_MODE: &str = "SET GLOBAL offline_mode = ON";
        let text = format!("{ENABLE_OFFLINE_MODE}; {STATE_QUERY}");
        let answer = self
            .run(&self.shut, &text, ENABLE_OFFLINE_MODE, self.options.fence_timeout)
            .await?;
        self.record_accepts_writes(false);
        let found = parse_state(answer.get(1), answer.get(2)).map_err(LocalError::Unresponsive)?;
        Ok(found.source.map(|source| SemiSyncWaits {
            enabled: source.enabled,
            waiting: source.waiting,
        }))
    }

    async fn kill_unprivileged_sessions(&self) -> Result<(), LocalError> {
        const DISCONNECT_APPLICATIONS: &str = "SET GLOBAL offline_mode = ON, GLOBAL offline_mode = @offline";
        let text = format!("SET @offline = @@GLOBAL.offline_mode; {DISCONNECT_APPLICATIONS}");
        self.run(&self.shut, &text, DISCONNECT_APPLICATIONS, self.options.fence_timeout)
            .await
            .map(drop)
    }

    async fn release_waiting_commits(&self) -> Result<(), LocalError> {
        self.set_semi_sync("SET GLOBAL rpl_semi_sync_source_enabled = OFF")
            .await
    }

    async fn disable_offline_mode(&self, semi_sync: bool) -> Result<(), LocalError> {
        const DISABLE_OFFLINE_MODE: &str = "SET GLOBAL offline_mode = OFF";
        const RESTORE_SEMI_SYNC_AND_GO_ONLINE: &str =
            "SET GLOBAL rpl_semi_sync_source_enabled = ON, GLOBAL offline_mode = OFF";
        self.set_semi_sync(if semi_sync {
            RESTORE_SEMI_SYNC_AND_GO_ONLINE
        } else {
            DISABLE_OFFLINE_MODE
        })
        .await
    }

    async fn hold_guard_lock(&self, wait_timeout_seconds: u32) -> Result<bool, LocalError> {
        const ACQUIRE_GUARD_LOCK: &str = "SELECT GET_LOCK('bloodraven.lease', 0)";
        // With this lock, `doctor` needs only its connection to the server to find the library.
        const LIBRARY_LOCK: &str = "bloodraven.shutdown_library";
        let has_library = self.has_shutdown_library();
        let text = format!(
            "SET SESSION wait_timeout = {wait_timeout_seconds}; \
             SELECT IF(IS_USED_LOCK('{GUARD_LOCK}') = CONNECTION_ID(), 1, GET_LOCK('{GUARD_LOCK}', 0)) AS held, \
             IF({has_library} AND IS_FREE_LOCK('{LIBRARY_LOCK}'), GET_LOCK('{LIBRARY_LOCK}', 0), 0)"
        );
        let answer = self
            .run(&self.guard, &text, ACQUIRE_GUARD_LOCK, self.options.probe_timeout)
            .await?;
        let held: Result<Option<bool>, _> = only_row(&answer, 1).and_then(|row| column(row, "held"));
        held.map(|held| held.unwrap_or(false)).map_err(LocalError::Unresponsive)
    }

    async fn read_semi_sync(&self, with_status: bool) -> Result<Option<LocalSemiSync>, LocalError> {
        Self::read_semi_sync(self, with_status).await
    }

    async fn restore_semi_sync(&self, wait_count: u32, has_fallen_back: bool) -> Result<(), LocalError> {
        Self::restore_semi_sync(self, wait_count, has_fallen_back).await
    }

    async fn set_guard_deadline(&self, left: Duration) -> Result<(), LocalError> {
        const RENEW_GUARD: &str = "INSERT INTO bloodraven.lease";
        let clock = *self.clock.lock().unwrap_or_else(PoisonError::into_inner);
        let clock =
            clock.ok_or_else(|| LocalError::Unresponsive("the server's clock has not been read yet".to_owned()))?;
        let text = guard::renewal_statement(left, clock.lower_bound_after(left));
        self.run(&self.renewal, &text, RENEW_GUARD, self.options.probe_timeout)
            .await
            .map(drop)
    }

    async fn trigger_guard_fence(&self) -> Result<(), LocalError> {
        const RELEASE_GUARD_LOCK: &str = "DO RELEASE_LOCK('bloodraven.lease')";
        let (notified, released) = tokio::join!(
            self.set_guard_deadline(Duration::ZERO),
            self.run(
                &self.guard,
                RELEASE_GUARD_LOCK,
                RELEASE_GUARD_LOCK,
                self.options.probe_timeout
            )
        );
        // Even if the lease table could not be updated, the guard sees that the lock is free.
        drop(notified);
        released.map(drop)
    }

    async fn restart_event_scheduler(&self) -> Result<(), LocalError> {
        // Hold the lock long enough for the event to fire once.
        let text = format!(
            "SELECT GET_LOCK('bloodraven.anew', 0); {RESTART_EVENT_SCHEDULER} DO SLEEP(1.2); DO RELEASE_LOCK('bloodraven.anew')"
        );
        if !self.is_event_scheduler_on(&self.events).await? {
            return Ok(());
        }
        self.run(&self.events, &text, RESTART_EVENT_SCHEDULER, self.options.fence_timeout)
            .await
            .map(drop)
    }

    async fn missing_privileges(&self) -> Result<Vec<&'static str>, LocalError> {
        const SHOW_GRANTS: &str = "SHOW GRANTS";
        let answer = self
            .run(&self.probe, SHOW_GRANTS, SHOW_GRANTS, self.options.probe_timeout)
            .await?;
        let grants: Vec<String> = answer
            .into_iter()
            .flatten()
            .filter_map(|row| row.get_opt::<String, _>(0)?.ok())
            .collect();
        let grants = Grants::parse(grants);
        Ok(["SYSTEM_VARIABLES_ADMIN", "CONNECTION_ADMIN"]
            .into_iter()
            .filter(|privilege| !grants.has_global(privilege))
            .collect())
    }

    fn kill_process(&self) {
        let Some(pid) = self.running_pid().and_then(|pid| i32::try_from(pid).ok()) else {
            return;
        };
        let killed = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL);
        if let Err(error) = killed {
            tracing::warn!(%error, pid, "mysqld could not be killed");
        }
    }
}

impl LocalServer {
    /// Creates the adapter. Connections are opened on first use.
    pub fn new(options: LocalOptions) -> Self {
        Self {
            process: ServerProcess::new(options.pid_file.clone()),
            options,
            clock: std::sync::Mutex::default(),
            refusal: std::sync::Mutex::default(),
            write_state: std::sync::Mutex::default(),
            probe: Mutex::default(),
            fence: Mutex::default(),
            shut: Mutex::default(),
            guard: Mutex::default(),
            renewal: Mutex::default(),
            events: Mutex::default(),
            space: Mutex::default(),
            logs: Mutex::default(),
            semi_sync: Mutex::default(),
            activity: Mutex::default(),
            has_legacy_plugin: AtomicBool::default(),
        }
    }

    /// Renews the report of the server's [`FreeSpace`] whenever its process is visible. Never returns.
    pub async fn report_free_space(&self) {
        loop {
            if let Err(error) = self.renew_free_space().await {
                tracing::debug!(%error, "cannot report the server's free space");
            }
            tokio::time::sleep(FreeSpace::REPORT_INTERVAL).await;
        }
    }

    async fn renew_free_space(&self) -> std::io::Result<()> {
        // A hung disk must block neither the thread nor the lock that a fence needs.
        let process = ServerProcess::new(self.options.pid_file.clone());
        let measured = tokio::task::spawn_blocking(move || process.running_pid().map(FreeSpace::measure));
        let Some(space) = measured.await?.transpose()? else {
            return Ok(());
        };
        let (text, limit) = (space.report_statement(), FreeSpace::REPORT_INTERVAL);
        let reported = self.run(&self.space, &text, "SET", limit).await;
        reported.map(drop).map_err(std::io::Error::other)
    }

    async fn is_event_scheduler_on(&self, slot: &Mutex<Option<Conn>>) -> Result<bool, LocalError> {
        const QUERY: &str = "SELECT @@GLOBAL.event_scheduler = 'ON' AS is_on";
        let answer = self.run(slot, QUERY, QUERY, self.options.probe_timeout).await?;
        only_row(&answer, 0)
            .and_then(|row| column(row, "is_on"))
            .map_err(LocalError::Unresponsive)
    }

    async fn run(
        &self,
        slot: &Mutex<Option<Conn>>,
        text: &str,
        shown: &'static str,
        timeout: Duration,
    ) -> Result<crate::rows::ResultSets, LocalError> {
        let sent = async {
            // The wait for the mutex is bounded, because an earlier call on this connection has the same timeout. The
            // connection is taken out of its slot, so that a cancelled call closes it instead of leaving it for reuse.
            let mut slot = slot.lock().await;
            let kept = slot.take();
            let was_kept = kept.is_some();
            let mut connection = match kept {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            let mut outcome = query(&mut connection, text).await;
            // The server closes idle sessions, and a fence cannot wait for a later attempt, so reconnect and retry now.
            // All statements sent here are safe to execute twice.
            if was_kept && outcome.as_ref().is_err_and(is_session_lost) {
                connection = self.connect().await?;
                outcome = query(&mut connection, text).await;
            }
            match outcome {
                Ok(answer) => {
                    *slot = Some(connection);
                    Ok(answer)
                }
                Err(mysql_async::Error::Server(error)) => {
                    *slot = Some(connection);
                    Err(LocalError::Refused {
                        statement: shown,
                        code: error.code,
                        detail: error.message,
                    })
                }
                Err(error) => Err(LocalError::Unresponsive(error_text(&error))),
            }
        };
        match tokio::time::timeout(timeout, sent).await {
            Ok(outcome) => outcome,
            Err(_) => Err(LocalError::Unresponsive(format!(
                "no response to {shown:?} within {timeout:?}"
            ))),
        }
    }

    async fn connect(&self) -> Result<Conn, LocalError> {
        let options = &self.options;
        let builder = OptsBuilder::default()
            .user(Some(options.user.clone()))
            .pass(Some(options.password.current().expose_secret()))
            .prefer_socket(false)
            .tcp_nodelay(true)
            .stmt_cache_size(0)
            .max_allowed_packet(Some(1024 * 1024))
            .wait_timeout(Some(60))
            .connect_attribute("program_name", "bloodraven-sidecar".to_owned());
        let builder = match &options.socket {
            Some(socket) => builder.socket(Some(socket.display().to_string())),
            None => {
                let host = Host::parse(&options.host).map_err(|error| LocalError::Unresponsive(error.to_string()))?;
                builder
                    .ip_or_hostname(host.as_str())
                    .tcp_port(options.port)
                    .ssl_opts(client_tls(&options.tls, &host))
            }
        };
        let connected = Conn::new(builder).await.map_err(login::normalize_error);
        let mut connection = connected.map_err(|error| self.connect_error(error))?;
        // An empty `sql_mode` makes quoting predictable. `wait_timeout` keeps the session open if a probe is late.
        let settings = "SET SESSION sql_mode = '', SESSION autocommit = 1, SESSION wait_timeout = 60, \
                        SESSION max_execution_time = 0";
        match connection.query_drop(settings).await {
            Ok(()) => {
                self.record_refusal(None);
                // Record the process now, to distinguish a later exit from a process that was never visible.
                self.process.running_pid();
                Ok(connection)
            }
            Err(mysql_async::Error::Server(refusal)) => {
                let unsupported = version::explain_rejection(query(&mut connection, version::QUERY).await);
                Err(self.login_error(&refusal, unsupported))
            }
            Err(error) => Err(LocalError::Unresponsive(error.to_string())),
        }
    }

    /// Builds the error for a rejected login, naming the account and the address.
    fn login_error(&self, refusal: &ServerError, unsupported: Option<String>) -> LocalError {
        let options = &self.options;
        let (place, attempt) = match &options.socket {
            Some(socket) => (socket.display().to_string(), LoginAttempt::by_socket(&options.user)),
            None => {
                let attempt = LoginAttempt::new(&options.user, &options.tls, Some("sidecar.tls"));
                (format!("{}:{}", options.host, options.port), attempt)
            }
        };
        let why = unsupported.unwrap_or_else(|| login::explain(refusal, &attempt));
        let detail = format!("{} at {place}: {why}", options.user);
        self.record_refusal(Some(detail.clone()));
        LocalError::Refused {
            statement: LocalError::LOGIN_STATEMENT,
            code: refusal.code,
            detail,
        }
    }

    /// Logs each new login error once, and logs the recovery. While logins fail, nothing stops the guard from fencing
    /// the server.
    fn record_refusal(&self, refusal: Option<String>) {
        let mut known = self.refusal.lock().unwrap_or_else(PoisonError::into_inner);
        match &refusal {
            Some(error) if known.as_ref() != Some(error) => {
                tracing::warn!(user = self.options.user, error, "MySQL rejects the sidecar's login");
            }
            None if known.is_some() => {
                tracing::info!(user = self.options.user, "MySQL accepts the sidecar's login again");
            }
            Some(_) | None => {}
        }
        *known = refusal;
    }

    /// Classifies a connection error. If nothing is listening, the server counts as gone only if its process was seen
    /// running and has since exited.
    fn connect_error(&self, error: mysql_async::Error) -> LocalError {
        let no_process_listens = if let mysql_async::Error::Io(mysql_async::IoError::Io(io)) = &error {
            matches!(io.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound)
        } else {
            false
        };
        if no_process_listens {
            self.record_missing_listener();
        }
        if let mysql_async::Error::Server(refusal) = error {
            return self.login_error(&refusal, None);
        }
        let detail = error_text(&error);
        if no_process_listens && self.process.has_exited() {
            LocalError::Exited(detail)
        } else {
            LocalError::Unresponsive(detail)
        }
    }

    /// Returns mysqld's PID if the PID file names a process that still has a running thread.
    pub fn running_pid(&self) -> Option<u32> {
        self.process.running_pid()
    }
}

/// Whether the error means that the session is closed: any client-side error, or the server's idle timeout.
const fn is_session_lost(error: &mysql_async::Error) -> bool {
    match error {
        mysql_async::Error::Server(error) => error.code == CLIENT_INTERACTION_TIMEOUT,
        mysql_async::Error::Driver(_)
        | mysql_async::Error::Io(_)
        | mysql_async::Error::Other(_)
        | mysql_async::Error::Url(_) => true,
    }
}

/// `ER_CLIENT_INTERACTION_TIMEOUT`.
const CLIENT_INTERACTION_TIMEOUT: u16 = 4031;
