//! The state that the sessions and the monitor share.

pub(crate) mod nested;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};

use bloodraven_mysql_protocol::login::Greeting;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, timeout};

use self::nested::{Activity, HeldSessions};
use crate::budget::Budget;
use crate::catalog::Catalog;
use crate::former_ids::{FormerIds, Peers};
use crate::login_checks::LoginChecks;
use crate::mutex::lock;
use crate::options::{Options, Primary};
use crate::passwords::KnownPasswords;
use crate::rsa::RsaKey;
use crate::survey::Survey;
use crate::tls::{Tls, TlsError};

/// Limits concurrent logins to the server, so that they do not all time out together after a failover.
const MAX_LOGINS: usize = 64;
/// How many of them may be for idle sessions, which must not delay the sessions with a waiting command.
const MAX_IDLE_LOGINS: usize = 2;
/// Limits the sessions that save or restore their state at once. Thousands of runnable threads would starve the
/// server's other clients, including the sidecar.
const MAX_SAVES: usize = 128;
/// The same before a hold, when the other sessions still compete for the server.
const MAX_SHEDDING: usize = 32;

/// What the sessions must do now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct View {
    /// The primary, or during a planned failover its source.
    pub(crate) primary: Option<Primary>,
    /// The target of a planned failover, once it has every transaction of the source.
    pub(crate) target: Option<Primary>,
    /// Increases whenever the existing server connections must no longer be used.
    pub(crate) generation: u64,
    /// Whether sessions must detach at their next boundary.
    pub(crate) is_holding: bool,
    /// Whether idle sessions must detach, before a hold.
    pub(crate) is_shedding: bool,
    /// When `fenceGrace` ends for a hold that has begun late, because of that.
    pub(crate) late_grace_end: Option<Instant>,
    pub(crate) drain: Drain,
}

impl View {
    /// The server to connect to, if connecting is allowed.
    pub(crate) fn open_primary(&self) -> Option<&Primary> {
        self.primary.as_ref().filter(|_| !self.is_holding)
    }
}

/// Which sessions a shutdown closes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Drain {
    #[default]
    None,
    /// Those that a pool validates or resets. The pool then replaces the connection without an error.
    Returned,
    /// Every session that is between transactions.
    All,
}

/// The monitor's information on a session that has a server connection, or is opening one.
pub(crate) struct Attachment {
    /// The client's address.
    pub(crate) host: IpAddr,
    pub(crate) user: Mutex<String>,
    pub(crate) generation: u64,
    pub(crate) status: Mutex<AttachmentStatus>,
    /// Whether the session may have state that only its server knows, and so cannot survive the loss of that server.
    pub(crate) has_hidden_state: AtomicBool,
}

#[derive(Clone, Copy)]
pub(crate) struct AttachmentStatus {
    pub(crate) activity: Activity,
    /// The connection ID on the server, or 0 during the login.
    pub(crate) server_id: u32,
    /// Why the session cannot move, and since when it could not.
    pub(crate) pin: Option<(&'static str, Instant)>,
    /// From when on the session may have had a lock, a temporary table or an SQL `PREPARE`.
    pub(crate) suspect_since: Option<Instant>,
    /// The start of the latest survey that `has_hidden_state` reflects.
    pub(crate) surveyed_at: Option<Instant>,
}

pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) tls: Mutex<Tls>,
    pub(crate) rsa: RsaKey,
    pub(crate) view: watch::Sender<View>,
    /// The greeting of the latest server that the monitor registered on.
    pub(crate) greeting: watch::Sender<Option<Greeting>>,
    /// The latest survey. `None` while the monitor is not registered.
    pub(crate) survey: watch::Sender<Option<Arc<Survey>>>,
    /// The stored programs of the latest server that the monitor registered on.
    pub(crate) catalog: watch::Sender<Arc<Catalog>>,
    pub(crate) login_checks: LoginChecks,
    pub(crate) passwords: KnownPasswords,
    pub(crate) wake_monitor: Notify,
    pub(crate) wake_surveyor: Notify,
    /// Whether a session waits for a complete survey.
    pub(crate) needs_complete_survey: AtomicBool,
    pub(crate) logins: Semaphore,
    pub(crate) idle_logins: Semaphore,
    pub(crate) saves: Semaphore,
    pub(crate) shedding: Semaphore,
    pub(crate) held: HeldSessions,
    pub(crate) budget: Budget,
    pub(crate) former_ids: FormerIds,
    pub(crate) peers: Mutex<Peers>,
    /// Keyed by the connection ID that the client knows.
    attachments: Mutex<HashMap<u32, Arc<Attachment>>>,
}

impl Shared {
    pub(crate) fn new(options: Options) -> Result<Self, TlsError> {
        Ok(Self {
            tls: Mutex::new(Tls::load(&options.tls)?),
            rsa: RsaKey::generate().map_err(|_| TlsError::Generate)?,
            budget: Budget::new(options.max_packet_bytes),
            former_ids: FormerIds::default(),
            peers: Mutex::default(),
            options,
            view: watch::Sender::default(),
            greeting: watch::Sender::default(),
            survey: watch::Sender::default(),
            catalog: watch::Sender::default(),
            login_checks: LoginChecks::default(),
            passwords: KnownPasswords::default(),
            wake_monitor: Notify::new(),
            wake_surveyor: Notify::new(),
            needs_complete_survey: AtomicBool::new(false),
            logins: Semaphore::new(MAX_LOGINS),
            idle_logins: Semaphore::new(MAX_IDLE_LOGINS),
            saves: Semaphore::new(MAX_SAVES),
            shedding: Semaphore::new(MAX_SHEDDING),
            held: HeldSessions::default(),
            attachments: Mutex::default(),
        })
    }

    /// Registers a session for the primary. During a hold, only a released session can, and only while another one is
    /// attached. The view stays locked meanwhile, so a monitor that sees a hold and then no attachment knows that none
    /// will follow.
    pub(crate) fn attach(
        self: &Arc<Self>,
        id: u32,
        host: IpAddr,
        user: &[u8],
        is_released: bool,
    ) -> Option<(Primary, Registration)> {
        let view = self.view.borrow();
        let mut all = lock(&self.attachments);
        let may_attach = !view.is_holding || (is_released && all.values().any(|one| one.generation == view.generation));
        let primary = view.primary.clone().filter(|_| may_attach)?;
        let attachment = Arc::new(Attachment {
            host,
            user: Mutex::new(String::from_utf8_lossy(user).into_owned()),
            generation: view.generation,
            status: Mutex::new(AttachmentStatus {
                activity: Activity::start(),
                server_id: 0,
                pin: None,
                suspect_since: None,
                surveyed_at: None,
            }),
            has_hidden_state: AtomicBool::new(false),
        });
        all.insert(id, Arc::clone(&attachment));
        let shared = Arc::clone(self);
        Some((primary, Registration { shared, id, attachment }))
    }

    pub(crate) fn attachments(&self, generation: u64) -> Vec<Arc<Attachment>> {
        let all = lock(&self.attachments);
        all.values()
            .filter(|one| one.generation == generation)
            .cloned()
            .collect()
    }

    /// The catalog of that generation's server, unless the monitor takes too long to read it.
    pub(crate) async fn wait_for_catalog(&self, generation: u64) -> Option<Arc<Catalog>> {
        let mut catalogs = self.catalog.subscribe();
        let current = catalogs.wait_for(|catalog| catalog.generation == generation);
        Some(timeout(self.options.connect_timeout, current).await.ok()?.ok()?.clone())
    }

    /// A survey that started after `since`, or `None` if the monitor has no writable server of that generation, or that
    /// server takes too long. Concurrent callers share one survey.
    pub(crate) async fn survey_since(&self, since: Instant, generation: u64) -> Option<Arc<Survey>> {
        self.wait_for_survey(since, generation, false).await
    }

    /// Whether the server of that generation is gone or read-only. A slow survey is no evidence while the proxy stays registered.
    pub(crate) async fn is_primary_lost(&self, generation: u64) -> bool {
        let survey = self.survey_since(Instant::now(), generation).await;
        let latest = survey.or_else(|| self.survey.borrow().clone());
        latest.is_none_or(|survey| survey.generation != generation)
    }

    /// Like [`Self::survey_since`], for a survey that looks for state even where nothing hints at it.
    pub(crate) async fn complete_survey_since(&self, since: Instant, generation: u64) -> Option<Arc<Survey>> {
        self.wait_for_survey(since, generation, true).await
    }

    async fn wait_for_survey(&self, since: Instant, generation: u64, is_complete: bool) -> Option<Arc<Survey>> {
        let mut surveys = self.survey.subscribe();
        let is_current = |survey: &Option<Arc<Survey>>| {
            survey
                .as_ref()
                .is_none_or(|survey| survey.started >= since && (survey.is_complete || !is_complete))
        };
        // A light survey may replace the complete one before this task has seen it, so each miss asks again.
        let latest = surveys.wait_for(|survey| {
            if !is_current(survey) {
                self.needs_complete_survey.fetch_or(is_complete, SeqCst);
                self.wake_surveyor.notify_one();
            }
            is_current(survey)
        });
        let latest = timeout(self.options.statement_timeout * 2, latest)
            .await
            .ok()?
            .ok()?
            .clone();
        latest.filter(|survey| survey.generation == generation)
    }
}

/// Keeps a session in the monitor's list.
pub(crate) struct Registration {
    shared: Arc<Shared>,
    id: u32,
    pub(crate) attachment: Arc<Attachment>,
}

impl Registration {
    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let was_last = {
            let mut attachments = lock(&self.shared.attachments);
            attachments.remove(&self.id);
            attachments.is_empty()
        };
        if was_last && self.shared.view.borrow().is_holding {
            self.shared.wake_monitor.notify_one();
        }
    }
}

/// Returns when the server connections of `generation` must no longer be used.
pub(crate) async fn superseded(views: &mut watch::Receiver<View>, generation: u64) {
    // The sender outlives every session.
    let _ = views.wait_for(|view| view.generation != generation).await;
}
