//! Runs one script on both the model, in virtual time, and a real server. After each step it compares the results, the
//! waits, and the variables that another session reads.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bloodraven_lab::{Lab, LabOptions, MysqlAccount, ProcessName, SiteOptions, SiteRole, Wait};
use bloodraven_sim::mysqld::{Mysqld, Outcome, Refusal, Statement, StatementResult, Variables, WaitState};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Error, Row};
use tokio::task::JoinHandle;

use crate::scripts::{Client, Step};

const SITE: &str = "iad";
/// A session's lock timeout: longer than the script steps that observe the wait.
const LOCK_WAIT_TIMEOUT: Duration = Duration::from_secs(3);
/// Virtual time between two steps of a script.
const STEP_INTERVAL: Duration = Duration::from_millis(1);
/// Gap between the starts of two waits on the real server, so that the earlier times out first even on a busy machine.
const WAIT_START_GAP: Duration = Duration::from_millis(500);
/// Timeout for the real server to reach the model's state.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The configuration of the lab's servers: read-only at boot.
const CONFIGURED: Variables = Variables {
    read_only: true,
    super_read_only: true,
    offline_mode: false,
    event_scheduler: true,
};
/// Resets the server before each script.
const RESET_STATEMENTS: [&str; 9] = [
    "SET GLOBAL read_only = OFF, GLOBAL offline_mode = OFF, GLOBAL event_scheduler = ON, GLOBAL max_connections = 150",
    "SET GLOBAL rpl_semi_sync_source_enabled = OFF, GLOBAL rpl_semi_sync_source_wait_no_replica = ON",
    "SET GLOBAL rpl_semi_sync_source_timeout = 3600000",
    "STOP REPLICA",
    "RESET REPLICA ALL",
    "DROP DATABASE app",
    "CREATE DATABASE app",
    "CREATE TABLE app.t (id BIGINT AUTO_INCREMENT PRIMARY KEY, n BIGINT)",
    "CREATE TABLE app.u (id BIGINT AUTO_INCREMENT PRIMARY KEY, n BIGINT)",
];

/// Receives the outcome of a session's statement on the real server.
type Slot = Arc<Mutex<Option<Outcome>>>;

struct Session {
    id: u64,
    /// `None` while a statement runs, and after the connection is lost.
    conn: Arc<tokio::sync::Mutex<Option<Conn>>>,
    statement: String,
    real: Slot,
    model: Option<Outcome>,
    /// The task that waits for the real server's response.
    task: Option<JoinHandle<()>>,
}

/// The model and the real server.
pub(crate) struct ModelAndServer {
    lab: Lab,
    observer: Conn,
    model: Mysqld,
    now: Duration,
    sessions: BTreeMap<Client, Session>,
    script: &'static str,
    compared: Vec<String>,
    differences: Vec<String>,
}

impl ModelAndServer {
    pub(crate) async fn up() -> Self {
        let options = LabOptions {
            sites: vec![SiteOptions::new(SITE, SiteRole::PrimaryCandidate)],
            ..LabOptions::for_test("conformance").with_mysql()
        };
        let lab = Lab::up(options).await.unwrap();
        Self {
            observer: lab.mysql(SITE).await.unwrap(),
            lab,
            model: Mysqld::new(Variables::default()),
            now: Duration::ZERO,
            sessions: BTreeMap::new(),
            script: "",
            compared: Vec::new(),
            differences: Vec::new(),
        }
    }

    /// Resets both servers for a new script.
    pub(crate) async fn begin(&mut self, script: &'static str) {
        self.script = script;
        for session in std::mem::take(&mut self.sessions).into_values() {
            // `KILL` fails for a session that has already closed.
            let _ = self.observer.query_drop(format!("KILL {}", session.id)).await;
        }
        let prepared: Vec<(i64, i64, i64, String)> = self.observer.query("XA RECOVER").await.unwrap();
        for (.., xid) in prepared {
            self.observer.query_drop(format!("XA ROLLBACK '{xid}'")).await.unwrap();
        }
        for statement in RESET_STATEMENTS {
            self.observer.query_drop(statement).await.unwrap();
        }
        self.model = Mysqld::new(Variables::default());
        self.now = Duration::ZERO;
        self.add_observer_to_model();
    }

    /// Adds the observer's session to the model, where it counts too.
    fn add_observer_to_model(&mut self) {
        let id = u64::from(self.observer.id());
        self.model.connect(id, true, LOCK_WAIT_TIMEOUT).unwrap();
    }

    pub(crate) fn end(self) -> (Vec<String>, Vec<String>) {
        (self.compared, self.differences)
    }

    pub(crate) async fn run_step(&mut self, step: Step) {
        // As on the real server, the session that started waiting first times out first.
        self.now += STEP_INTERVAL;
        match step {
            Step::Sends(who, statement) => {
                self.send(who, statement).await;
            }
            Step::Kills(who, victim) => {
                let id = self.sessions[&victim].id;
                self.send(who, Statement::Kill(id)).await;
            }
            Step::AwaitsResult(who) => {
                while self.sessions[&who].model.is_none() {
                    self.now = self.model.next_change_at().expect("the model waits for ever");
                    self.model.advance(self.now);
                    self.collect_model_results();
                }
                self.compare(who, "then").await;
            }
            Step::Connects(who) => self.connect(who).await,
            Step::Disconnects(who) => {
                let session = self.sessions.remove(&who).unwrap();
                self.model.close(session.id);
                // A disconnecting client does not wait for a response.
                session.task.iter().for_each(JoinHandle::abort);
                let id = session.id;
                drop(session);
                self.wait_for_disconnect(id).await;
                self.collect_model_results();
            }
            Step::SetMaxConnections(number) => {
                self.model.max_connections = number;
                let statement = format!("SET GLOBAL max_connections = {number}");
                self.observer.query_drop(statement).await.unwrap();
            }
            Step::Restarts => self.restart().await,
        }
    }

    /// Waits until the server notices a disconnect, which it does only when it reads the next statement.
    async fn wait_for_disconnect(&mut self, id: u64) {
        let query =
            format!("SELECT COUNT(*) FROM information_schema.processlist WHERE id = {id} AND command = 'Sleep'");
        for _ in 0..500 {
            if self.observer.query_first::<u64, _>(&query).await.unwrap() == Some(0) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("session {id} is still there without its client");
    }

    async fn restart(&mut self) {
        let process = ProcessName::mysql(SITE);
        self.lab.kill(&process).await.unwrap();
        self.lab.start(&process).await.unwrap();
        self.observer = self.lab.mysql(SITE).await.unwrap();
        self.model.restart(CONFIGURED);
        self.add_observer_to_model();
        self.sessions.clear();
    }

    /// Opens a session on the real server: over TCP for applications, over the Unix socket for administrators.
    async fn open(&self, who: Client) -> mysql_async::Result<Conn> {
        if !who.is_admin() {
            return Conn::new(self.lab.mysql_opts(SITE, MysqlAccount::App).unwrap()).await;
        }
        let socket = self.lab.site(SITE).unwrap().socket.display().to_string();
        let opts = mysql_async::OptsBuilder::default()
            .user(Some("root"))
            .socket(Some(socket));
        Conn::new(opts.db_name(Some("app"))).await
    }

    async fn connect(&mut self, who: Client) {
        // A refused session has no connection id.
        let expected = self
            .model
            .clone()
            .connect(u64::from(u32::MAX) + 1, who.is_admin(), LOCK_WAIT_TIMEOUT);
        let expected = expected.map_err(Refusal::number);
        let started = Instant::now();
        let mut opened = self.open(who).await;
        // The server briefly keeps counting sessions that it has refused or lost.
        while opened.as_ref().map(drop).map_err(number) != expected && started.elapsed() < WAIT_TIMEOUT {
            drop(opened);
            tokio::time::sleep(Duration::from_millis(20)).await;
            opened = self.open(who).await;
        }
        let real = opened.as_ref().map(drop).map_err(number);
        self.record_comparison(
            format!("{who:?} connects"),
            format!("{expected:?}"),
            format!("{real:?}"),
        );
        if let Ok(conn) = &opened {
            let connected = self.model.connect(conn.id().into(), who.is_admin(), LOCK_WAIT_TIMEOUT);
            connected.unwrap_or_else(|refusal| panic!("{who:?} is connected, and the model says: {refusal}"));
        }
        let Ok(mut conn) = opened else { return };
        let timeout = LOCK_WAIT_TIMEOUT.as_secs();
        conn.query_drop(format!("SET SESSION lock_wait_timeout = {timeout}"))
            .await
            .unwrap();
        let session = Session {
            id: conn.id().into(),
            conn: Arc::new(tokio::sync::Mutex::new(Some(conn))),
            statement: String::new(),
            real: Slot::default(),
            model: None,
            task: None,
        };
        self.sessions.insert(who, session);
    }

    async fn send(&mut self, who: Client, statement: Statement) {
        if !self.sessions.contains_key(&who) {
            self.connect(who).await;
        }
        let (text, id) = (statement.to_string(), self.sessions[&who].id);
        let mut ahead = self.model.clone();
        ahead.send(self.now, id, statement);
        // Skip the pause for a statement that is executing: it has no timeout, and the pause would use up its scripted
        // duration.
        let waits = |model: &Mysqld, id| model.wait_state(id).is_some_and(|waits| waits != WaitState::Executing);
        if waits(&ahead, id) && self.sessions.values().any(|other| waits(&self.model, other.id)) {
            tokio::time::sleep(WAIT_START_GAP).await;
        }
        let session = self.sessions.get_mut(&who).unwrap();
        session.real = Slot::default();
        session.model = None;
        session.statement.clone_from(&text);
        let asked = execute(Arc::clone(&session.conn), text, Arc::clone(&session.real));
        session.task = Some(tokio::spawn(asked));
        self.model.send(self.now, session.id, statement);
        self.collect_model_results();
        self.compare(who, "").await;
    }

    fn collect_model_results(&mut self) {
        for (id, outcome) in self.model.take_results() {
            for session in self.sessions.values_mut().filter(|session| session.id == id) {
                session.model = Some(outcome);
            }
        }
    }

    /// Waits until every session on the real server matches the model.
    async fn compare(&mut self, who: Client, then: &str) {
        let wait = Wait::new("the server to match the model", WAIT_TIMEOUT).every(Duration::from_millis(5));
        let model = self.describe_model();
        let mut real = self.describe_server().await;
        while real != model && wait.retry().await.is_ok() {
            real = self.describe_server().await;
        }
        let statement = format!("{who:?} {then} {}", self.sessions[&who].statement);
        self.record_comparison(statement, model, real);
    }

    fn record_comparison(&mut self, statement: String, model: String, real: String) {
        let line = format!("{}: {statement}: {model}", self.script);
        if model != real {
            self.differences.push(format!("{line}\n   the real server: {real}"));
            println!("DIFFERS {line}\n   the real server: {real}");
        }
        self.compared.push(line);
    }

    /// Describes each session's result or wait state, followed by the variables.
    fn describe_model(&self) -> String {
        let mut primary_state = Vec::new();
        for (who, session) in &self.sessions {
            let waits = self.model.wait_state(session.id);
            primary_state.push(match (&session.model, waits) {
                (Some(outcome), _) => format!("{who:?} {}", describe_outcome(outcome)),
                (None, Some(waits)) => format!("{who:?} {}", waits.state()),
                (None, None) => format!("{who:?} idle"),
            });
        }
        let shown = self.model.visible_variables();
        let Variables {
            read_only,
            super_read_only,
            offline_mode,
            event_scheduler,
        } = shown;
        let shown = [read_only, super_read_only, offline_mode, event_scheduler].map(u8::from);
        format!("{} {shown:?}", primary_state.join(", "))
    }

    async fn describe_server(&mut self) -> String {
        let mut primary_state = Vec::new();
        for (who, session) in &self.sessions {
            let answered = *session.real.lock().unwrap();
            if let Some(outcome) = answered {
                primary_state.push(format!("{who:?} {}", describe_outcome(&outcome)));
                continue;
            }
            if session.statement.is_empty() {
                primary_state.push(format!("{who:?} idle"));
                continue;
            }
            let query = format!(
                "SELECT state FROM information_schema.processlist WHERE id = {}",
                session.id
            );
            let state: Option<Option<String>> = self.observer.query_first(query).await.unwrap();
            primary_state.push(format!("{who:?} {}", state.flatten().unwrap_or_default()));
        }
        let query = "SELECT @@GLOBAL.read_only, @@GLOBAL.super_read_only, @@GLOBAL.offline_mode, @@GLOBAL.event_scheduler = 'ON'";
        let shown: (u8, u8, u8, u8) = self.observer.query_first(query).await.unwrap().unwrap();
        let shown = [shown.0, shown.1, shown.2, shown.3];
        format!("{} {shown:?}", primary_state.join(", "))
    }
}

fn describe_outcome(outcome: &Outcome) -> String {
    match outcome {
        Ok(StatementResult::Done) => "ok".to_owned(),
        Ok(StatementResult::Number(number)) => number.to_string(),
        Err(refusal) => format!("error {}", refusal.number()),
    }
}

async fn execute(conn: Arc<tokio::sync::Mutex<Option<Conn>>>, text: String, slot: Slot) {
    let mut held = conn.lock().await;
    let Some(mut conn) = held.take() else {
        *slot.lock().unwrap() = Some(Err(Refusal::Lost));
        return;
    };
    let answer = conn.query::<Row, _>(text.as_str()).await;
    let outcome = answer.as_deref().map_err(number).map(|rows| match rows.first() {
        _ if text == "XA RECOVER" => StatementResult::Number(rows.len() as u64),
        Some(row) => StatementResult::Number(row.get(0).unwrap()),
        None => StatementResult::Done,
    });
    let outcome = outcome
        .map_err(|code| Refusal::of(code).unwrap_or_else(|| panic!("{text}: error {code} is unknown to the model")));
    if outcome != Err(Refusal::Lost) {
        *held = Some(conn);
    }
    *slot.lock().unwrap() = Some(outcome);
}

/// Returns the server's error number, or that of a lost connection if there was no response.
fn number(error: &Error) -> u16 {
    match error {
        Error::Server(refused) => refused.code,
        Error::Driver(_) | Error::Io(_) | Error::Other(_) | Error::Url(_) => Refusal::Lost.number(),
    }
}
