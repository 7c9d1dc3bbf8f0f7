//! A reader outside the group that follows the primary's Service by GTID, and takes a new snapshot when it is refused.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_stack::Stack;
use bloodraven_stack::lab::BinlogReader;
use mysql_async::{Conn, Error, Opts, OptsBuilder};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::oracle::{Oracle, Violation};
use super::workload::{Commit, TABLES, client_options};

const USER: &str = "reader";
/// A server that sends nothing for this long may be frozen, or no longer be the primary.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// `ER_SOURCE_FATAL_ERROR_READING_BINLOG`.
const POSITION_REFUSED: u16 = 1236;

/// It stops when this is dropped.
pub(super) struct Reader {
    pub(super) log: BinlogReader,
    state: Arc<Mutex<State>>,
    _task: JoinSet<()>,
}

#[derive(Default)]
struct State {
    /// When the last snapshot ended. Absent while the reader needs a new one.
    snapshot_time: Option<Instant>,
    /// The refusal of a server that lacks some of its own GTIDs which the reader has, and so will assign them again.
    reuse: Option<String>,
}

/// The statements that create the reader's account.
pub(super) fn account(stack: &Stack) -> [String; 2] {
    let password = &stack.lab().credentials().app.password;
    [
        format!("CREATE USER {USER} IDENTIFIED BY '{password}'"),
        format!("GRANT REPLICATION SLAVE ON *.* TO {USER}"),
    ]
}

impl Reader {
    pub(super) fn start(stack: &Stack) -> Self {
        let options = OptsBuilder::from_opts(client_options(stack, stack.service()));
        let options = Opts::from(options.user(Some(USER)).db_name(None::<String>));
        let (log, state) = (BinlogReader::of(&TABLES), Arc::default());
        let task = JoinSet::from_iter([follow(options, log.clone(), Arc::clone(&state))]);
        Self {
            log,
            state,
            _task: task,
        }
    }

    /// Checks that a reader which has caught up has every commit since its snapshot. Returns how many those are.
    pub(super) fn check(&self, commits: &[Commit]) -> Result<usize, Violation> {
        let state = lock(&self.state);
        if let Some(refusal) = &state.reuse {
            return Err(Oracle::ReaderSkipsNothing.violation(refusal.clone()));
        }
        let is_due = |commit: &&Commit| state.snapshot_time.is_some_and(|time| commit.sent > time);
        let due = commits.iter().filter(is_due);
        let mut skipped = due
            .clone()
            .filter(|commit| !self.log.has_row(commit.row.table(), commit.row.id));
        match skipped.next() {
            None => Ok(due.count()),
            Some(first) => Err(Oracle::ReaderSkipsNothing.violation(format!(
                "the reader has skipped {} acknowledged rows without an error, the first of them {} from {}",
                1 + skipped.count(),
                first.row.id,
                first.site
            ))),
        }
    }
}

async fn follow(options: Opts, log: BinlogReader, state: Arc<Mutex<State>>) {
    loop {
        let request = async {
            let mut server = Conn::new(options.clone()).await?;
            if lock(&state).snapshot_time.is_none() {
                log.skip_to_end(&mut server).await?;
                lock(&state).snapshot_time = Some(Instant::now());
            }
            log.request(server).await
        };
        if let Ok(Ok(stream)) = timeout(IDLE_TIMEOUT, Box::pin(request)).await
            && let Err(Error::Server(refusal)) = log.receive(stream, IDLE_TIMEOUT).await
            && refusal.code == POSITION_REFUSED
        {
            let mut state = lock(&state);
            if refusal.message.contains("has more GTIDs than the") {
                state.reuse = Some(refusal.message);
            } else if refusal.message.contains("purged") {
                state.snapshot_time = None;
            }
        }
        tokio::time::sleep(RECONNECT_INTERVAL).await;
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
