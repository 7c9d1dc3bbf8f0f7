//! The server beside a sidecar: looked at, fenced, guarded. Nothing here opens it for writes.
//!
//! ```text
//! look ── fence ── shut ── guard ── told ── events      connections of their own, so that one that hangs holds up no other
//! ```
//!
//! The guard's connection holds `GET_LOCK('bloodraven.lease')` with a `wait_timeout` that the caller gives; an EVENT inside mysqld fences
//! when the lock is free, the server takes writes (X-LEASE-03) and what it was told of the lease has run out (X-LEASE-06). The account
//! needs `SYSTEM_VARIABLES_ADMIN`, `CONNECTION_ADMIN` and the table that the guard reads, and nothing on other data.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use bloodraven_ports::{LocalDatabase, LocalError, LocalLook, Password, SemiSyncWaits};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder, ServerError};
use secrecy::ExposeSecret as _;
use tokio::sync::Mutex;

use crate::connector::client_tls;
use crate::error_text::error_text;
use crate::guard::{self, EVENTS_ANEW, GUARD_LOCK, ServerClock};
use crate::host::Host;
use crate::login::{self, Attempt};
use crate::options::ClientTls;
use crate::process::ServerProcess;
use crate::rows::{column, only_row, parsed};
use crate::semi_sync;
use crate::version;
use crate::worker::query;

/// How the server is reached, and with which account.
#[derive(Clone, Debug)]
pub struct LocalOptions {
    /// The server's Unix socket; else host and port.
    pub socket: Option<PathBuf>,
    /// A name or an IP address.
    pub host: String,
    /// The administrative port where there is one.
    pub port: u16,
    /// Encryption, except over the socket.
    pub tls: ClientTls,
    /// The sidecar's account.
    pub user: String,
    /// Its password.
    pub password: Password,
    /// How long a look may take, connecting included.
    pub look_timeout: Duration,
    /// How long a statement that fences may take, connecting included.
    pub fence_timeout: Duration,
    /// The file with mysqld's process id; without it the process is never taken for gone, nor killed.
    pub pid_file: Option<PathBuf>,
}

/// The server beside the sidecar.
#[derive(Debug)]
pub struct LocalServer {
    options: LocalOptions,
    process: ServerProcess,
    clock: std::sync::Mutex<Option<ServerClock>>,
    /// How the server has refused the latest login.
    refusal: std::sync::Mutex<Option<String>>,
    look: Mutex<Option<Conn>>,
    fence: Mutex<Option<Conn>>,
    shut: Mutex<Option<Conn>>,
    guard: Mutex<Option<Conn>>,
    told: Mutex<Option<Conn>>,
    events: Mutex<Option<Conn>>,
}

impl LocalDatabase for LocalServer {
    async fn look(&self) -> Result<LocalLook, LocalError> {
        const LOOK: &str = "SELECT @@server_uuid AS server_uuid, @@GLOBAL.offline_mode AS offline_mode, \
                            NOT (@@GLOBAL.read_only = 1 AND @@GLOBAL.super_read_only = 1) AND NOT (@@GLOBAL.read_only = 1 AND @@GLOBAL.offline_mode = 1 \
                            AND IS_USED_LOCK('bloodraven.clone') IS NOT NULL) AS writable, \
                            IS_USED_LOCK('bloodraven.guard') IS NOT NULL AS guard_watches, \
                            IS_USED_LOCK('bloodraven.fenced') IS NOT NULL AS guard_has_fenced, \
                            TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) AS clock";
        let answer = self.run(&self.look, LOOK, LOOK, self.options.look_timeout).await?;
        let read = || {
            let row = only_row(&answer, 0)?;
            let clock = ServerClock {
                said: column(row, "clock")?,
                answered: Instant::now(),
            };
            *self.clock.lock().unwrap_or_else(PoisonError::into_inner) = Some(clock);
            Ok(LocalLook {
                server_uuid: parsed(row, "server_uuid")?,
                writable: column(row, "writable")?,
                offline_mode: column(row, "offline_mode")?,
                guard_watches: column(row, "guard_watches")?,
                guard_has_fenced: column(row, "guard_has_fenced")?,
            })
        };
        read().map_err(LocalError::Silent)
    }

    async fn fence(&self) -> Result<(), LocalError> {
        const FENCE: &str = "SET GLOBAL super_read_only = ON";
        let scheduler = if self.events_are_on(&self.fence).await? {
            EVENTS_ANEW
        } else {
            ""
        };
        let text = format!("SET SESSION lock_wait_timeout = 1; {scheduler} {FENCE}");
        self.run(&self.fence, &text, FENCE, self.options.fence_timeout)
            .await
            .map(drop)
    }

    async fn shut_out(&self) -> Result<Option<SemiSyncWaits>, LocalError> {
        const OFFLINE: &str = "SET GLOBAL offline_mode = ON";
        let text = format!("{OFFLINE}; {}", semi_sync::STATEMENT);
        let answer = self.run(&self.shut, &text, OFFLINE, self.options.fence_timeout).await?;
        let found = semi_sync::both(answer.get(1), answer.get(2)).map_err(LocalError::Silent)?;
        Ok(found.source.map(|source| SemiSyncWaits {
            enabled: source.enabled,
            waiting: source.waiting,
        }))
    }

    async fn end_sessions(&self) -> Result<(), LocalError> {
        const END: &str = "SET GLOBAL offline_mode = ON, GLOBAL offline_mode = @offline";
        let text = format!("SET @offline = @@GLOBAL.offline_mode; {END}");
        self.run(&self.shut, &text, END, self.options.fence_timeout)
            .await
            .map(drop)
    }

    async fn let_commits_go(&self) -> Result<(), LocalError> {
        self.set_semi_sync("SET GLOBAL rpl_semi_sync_source_enabled = OFF")
            .await
    }

    async fn let_in(&self, semi_sync: bool) -> Result<(), LocalError> {
        const ONLINE: &str = "SET GLOBAL offline_mode = OFF";
        const AS_BEFORE: &str = "SET GLOBAL rpl_semi_sync_source_enabled = ON, GLOBAL offline_mode = OFF";
        self.set_semi_sync(if semi_sync { AS_BEFORE } else { ONLINE }).await
    }

    async fn guard(&self, wait_timeout_seconds: u32) -> Result<bool, LocalError> {
        const GUARD: &str = "SELECT GET_LOCK('bloodraven.lease', 0)";
        let text = format!(
            "SET SESSION wait_timeout = {wait_timeout_seconds}; \
             SELECT IF(IS_USED_LOCK('{GUARD_LOCK}') = CONNECTION_ID(), 1, GET_LOCK('{GUARD_LOCK}', 0)) AS held"
        );
        let answer = self.run(&self.guard, &text, GUARD, self.options.look_timeout).await?;
        let held: Result<Option<bool>, _> = only_row(&answer, 1).and_then(|row| column(row, "held"));
        held.map(|held| held.unwrap_or(false)).map_err(LocalError::Silent)
    }

    async fn tell_guard(&self, left: Duration) -> Result<(), LocalError> {
        const TELL: &str = "INSERT INTO bloodraven.lease";
        let clock = *self.clock.lock().unwrap_or_else(PoisonError::into_inner);
        let clock = clock.ok_or_else(|| LocalError::Silent("the server's clock was not read yet".to_owned()))?;
        let text = guard::told(left, clock.after(left));
        self.run(&self.told, &text, TELL, self.options.look_timeout)
            .await
            .map(drop)
    }

    async fn let_guard_fence(&self) -> Result<(), LocalError> {
        const RELEASE: &str = "DO RELEASE_LOCK('bloodraven.lease')";
        let (told, released) = tokio::join!(
            self.tell_guard(Duration::ZERO),
            self.run(&self.guard, RELEASE, RELEASE, self.options.look_timeout)
        );
        // A guard that cannot be told finds its lock free.
        drop(told);
        released.map(drop)
    }

    async fn restart_events(&self) -> Result<(), LocalError> {
        // Held for as long as it takes until the event has fired once.
        let text = format!(
            "SELECT GET_LOCK('bloodraven.anew', 0); {EVENTS_ANEW} DO SLEEP(1.2); DO RELEASE_LOCK('bloodraven.anew')"
        );
        if !self.events_are_on(&self.events).await? {
            return Ok(());
        }
        self.run(&self.events, &text, EVENTS_ANEW, self.options.fence_timeout)
            .await
            .map(drop)
    }

    async fn missing_privileges(&self) -> Result<Vec<&'static str>, LocalError> {
        const SHOW: &str = "SHOW GRANTS";
        let answer = self.run(&self.look, SHOW, SHOW, self.options.look_timeout).await?;
        let grants: Vec<String> = answer
            .into_iter()
            .flatten()
            .filter_map(|row| row.get_opt::<String, _>(0)?.ok())
            .collect();
        let has = |privilege: &&'static str| {
            let mut words = grants.iter().flat_map(|grant| grant.split([',', ' ']));
            words.any(|word| word == *privilege)
        };
        Ok(["SYSTEM_VARIABLES_ADMIN", "CONNECTION_ADMIN"]
            .into_iter()
            .filter(|privilege| !has(privilege))
            .collect())
    }

    fn kill(&self) {
        let Some(pid) = self.process().and_then(|pid| i32::try_from(pid).ok()) else {
            return;
        };
        let killed = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL);
        if let Err(error) = killed {
            tracing::warn!(%error, pid, "mysqld could not be killed");
        }
    }
}

impl LocalServer {
    /// Nothing is connected yet.
    pub fn new(options: LocalOptions) -> Self {
        Self {
            process: ServerProcess::new(options.pid_file.clone()),
            options,
            clock: std::sync::Mutex::default(),
            refusal: std::sync::Mutex::default(),
            look: Mutex::default(),
            fence: Mutex::default(),
            shut: Mutex::default(),
            guard: Mutex::default(),
            told: Mutex::default(),
            events: Mutex::default(),
        }
    }

    /// Sends it once more with the names of the old plugins where the server does not know those of the others.
    async fn set_semi_sync(&self, statement: &'static str) -> Result<(), LocalError> {
        let limit = self.options.fence_timeout;
        match self.run(&self.shut, statement, statement, limit).await {
            Err(LocalError::Refused {
                code: UNKNOWN_VARIABLE, ..
            }) => {
                let old = semi_sync::in_old_names(statement);
                self.run(&self.shut, &old, statement, limit).await.map(drop)
            }
            outcome => outcome.map(drop),
        }
    }

    async fn events_are_on(&self, slot: &Mutex<Option<Conn>>) -> Result<bool, LocalError> {
        const LOOK: &str = "SELECT @@GLOBAL.event_scheduler = 'ON' AS is_on";
        let answer = self.run(slot, LOOK, LOOK, self.options.look_timeout).await?;
        only_row(&answer, 0)
            .and_then(|row| column(row, "is_on"))
            .map_err(LocalError::Silent)
    }

    async fn run(
        &self,
        slot: &Mutex<Option<Conn>>,
        text: &str,
        shown: &'static str,
        timeout: Duration,
    ) -> Result<crate::rows::Answer, LocalError> {
        let sent = async {
            // An earlier call on this connection has the same timeout; a connection whose call is given up is closed, not reused.
            let mut slot = slot.lock().await;
            let kept = slot.take();
            let was_kept = kept.is_some();
            let mut connection = match kept {
                Some(connection) => connection,
                None => self.connect().await?,
            };
            let mut outcome = query(&mut connection, text).await;
            // The server ends a session that has been idle for a while, and a fence has no time for another attempt. Each of these
            // statements may be carried out twice.
            if was_kept && outcome.as_ref().is_err_and(ends_session) {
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
                Err(error) => Err(LocalError::Silent(error_text(&error))),
            }
        };
        match tokio::time::timeout(timeout, sent).await {
            Ok(outcome) => outcome,
            Err(_) => Err(LocalError::Silent(format!("no answer to {shown:?} within {timeout:?}"))),
        }
    }

    async fn connect(&self) -> Result<Conn, LocalError> {
        let options = &self.options;
        let builder = OptsBuilder::default()
            .user(Some(options.user.clone()))
            .pass(Some(options.password.now().expose_secret()))
            .prefer_socket(false)
            .tcp_nodelay(true)
            .stmt_cache_size(0)
            .max_allowed_packet(Some(1024 * 1024))
            .wait_timeout(Some(60))
            .connect_attribute("program_name", "bloodraven-sidecar".to_owned());
        let builder = match &options.socket {
            Some(socket) => builder.socket(Some(socket.display().to_string())),
            None => {
                let host = Host::parse(&options.host).map_err(|error| LocalError::Silent(error.to_string()))?;
                builder
                    .ip_or_hostname(host.as_str())
                    .tcp_port(options.port)
                    .ssl_opts(client_tls(&options.tls, &host))
            }
        };
        let connected = Conn::new(builder).await.map_err(login::outcome);
        let mut connection = connected.map_err(|error| self.unconnected(error))?;
        // The empty mode makes quoting mean what we think it means; a look may come late without ending the session.
        let settings = "SET SESSION sql_mode = '', SESSION autocommit = 1, SESSION wait_timeout = 60, \
                        SESSION max_execution_time = 0";
        match connection.query_drop(settings).await {
            Ok(()) => {
                self.note_refusal(None);
                // Seen now, so that its end can be told from a process that cannot be seen.
                self.process.running();
                Ok(connection)
            }
            Err(mysql_async::Error::Server(refusal)) => {
                let unsupported = version::ask_unsupported(&mut connection).await;
                Err(self.refused(&refusal, unsupported))
            }
            Err(error) => Err(LocalError::Silent(error.to_string())),
        }
    }

    /// A login that the server refuses, with the account and the place that it was tried at.
    fn refused(&self, refusal: &ServerError, unsupported: Option<String>) -> LocalError {
        let options = &self.options;
        let (place, attempt) = match &options.socket {
            Some(socket) => (socket.display().to_string(), Attempt::by_socket(&options.user)),
            None => {
                let attempt = Attempt::new(&options.user, &options.tls, Some("sidecar.tls"));
                (format!("{}:{}", options.host, options.port), attempt)
            }
        };
        let why = unsupported.unwrap_or_else(|| login::told(refusal, &attempt));
        let detail = format!("{} at {place}: {why}", options.user);
        self.note_refusal(Some(detail.clone()));
        LocalError::Refused {
            statement: LocalError::LOGIN,
            code: refusal.code,
            detail,
        }
    }

    /// Says once why the server cannot be used, and when it can again: until then nothing keeps the guard from fencing it.
    fn note_refusal(&self, refusal: Option<String>) {
        let mut known = self.refusal.lock().unwrap_or_else(PoisonError::into_inner);
        match &refusal {
            Some(error) if known.as_ref() != Some(error) => {
                tracing::warn!(
                    user = self.options.user,
                    error,
                    "the server refuses this sidecar's login"
                );
            }
            None if known.is_some() => {
                tracing::info!(user = self.options.user, "the server takes this sidecar's login again");
            }
            Some(_) | None => {}
        }
        *known = refusal;
    }

    /// Why there is no connection. Where no process listens, the server is gone only when its process was seen and has ended.
    fn unconnected(&self, error: mysql_async::Error) -> LocalError {
        let no_process_listens = if let mysql_async::Error::Io(mysql_async::IoError::Io(io)) = &error {
            matches!(io.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound)
        } else {
            false
        };
        if let mysql_async::Error::Server(refusal) = error {
            return self.refused(&refusal, None);
        }
        let detail = error_text(&error);
        if no_process_listens && self.process.has_ended() {
            LocalError::Gone(detail)
        } else {
            LocalError::Silent(detail)
        }
    }

    /// mysqld's process, where the file names one of which anything still runs.
    pub fn process(&self) -> Option<u32> {
        self.process.running()
    }
}

/// Whether the session is over: everything but an answer of the server's, and its error that the session was idle for too long.
const fn ends_session(error: &mysql_async::Error) -> bool {
    match error {
        mysql_async::Error::Server(error) => error.code == IDLE_FOR_TOO_LONG,
        mysql_async::Error::Driver(_)
        | mysql_async::Error::Io(_)
        | mysql_async::Error::Other(_)
        | mysql_async::Error::Url(_) => true,
    }
}

/// `ER_UNKNOWN_SYSTEM_VARIABLE`.
const UNKNOWN_VARIABLE: u16 = 1193;

/// `ER_CLIENT_INTERACTION_TIMEOUT`.
const IDLE_FOR_TOO_LONG: u16 = 4031;
