//! Shutdowns of real servers. `BLOODRAVEN_MYSQL` selects their version.
#![expect(clippy::unwrap_used, reason = "helpers of tests may panic as tests may")]

use std::time::Duration;

use bloodraven_lab::{Lab, LabOptions, MysqlAccount, ProcessName, ProcessState, eventually};
use bloodraven_shutdown_library::LIBRARY;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::task::JoinSet;

const PRIMARY: &str = "iad";
const REPLICA: &str = "pdx";
const TIMEOUT: Duration = Duration::from_secs(60);
const CLIENTS: u64 = 16;
const RELEASED: &str = "closed the connections of replicas";
const INSERT: &str = "INSERT INTO app.t VALUES ()";

/// The first `sites` servers, with an empty table.
async fn start(sites: usize, library: Option<&'static [u8]>) -> Lab {
    let mut options = LabOptions::for_test("shutdown").with_mysql();
    options.sites.truncate(sites);
    options.shutdown_library = library;
    let lab = Lab::up(options).await.unwrap();
    run(&lab, PRIMARY, "CREATE TABLE app.t (id SERIAL)").await;
    lab
}

async fn run(lab: &Lab, site: &str, statement: &str) {
    lab.mysql(site).await.unwrap().query_drop(statement).await.unwrap();
}

async fn read(lab: &Lab, site: &str, query: &str) -> String {
    let mut root = lab.mysql(site).await.unwrap();
    root.query_first(query).await.unwrap().unwrap()
}

async fn require_acknowledgements(lab: &Lab) {
    const SETTINGS: &str = "SET GLOBAL rpl_semi_sync_source_timeout = 3600000, \
                            GLOBAL rpl_semi_sync_source_enabled = ON, GLOBAL read_only = OFF";
    run(lab, PRIMARY, SETTINGS).await;
}

async fn start_with_acknowledger() -> Lab {
    const ACKNOWLEDGE: &str =
        "SET GLOBAL rpl_semi_sync_replica_enabled = ON; STOP REPLICA IO_THREAD; START REPLICA IO_THREAD";
    let lab = start(2, Some(LIBRARY)).await;
    run(&lab, REPLICA, ACKNOWLEDGE).await;
    require_acknowledgements(&lab).await;
    run(&lab, PRIMARY, INSERT).await;
    lab
}

/// Half are applications over TCP, and half are administrators on the Unix socket, whom `offline_mode` would spare.
async fn connect_clients(lab: &Lab) -> Vec<Conn> {
    let mut clients = Vec::new();
    for _ in 0..CLIENTS / 2 {
        let application = lab.mysql_opts(PRIMARY, MysqlAccount::App).unwrap();
        clients.extend([Conn::new(application).await.unwrap(), lab.mysql(PRIMARY).await.unwrap()]);
    }
    clients
}

/// Each client repeats its commit until one fails, and returns how many were confirmed.
fn start_commits(clients: Vec<Conn>) -> JoinSet<u64> {
    let commit = async |mut client: Conn| {
        let mut confirmed = 0;
        while client.query_drop(INSERT).await.is_ok() {
            confirmed += 1;
        }
        confirmed
    };
    clients.into_iter().map(commit).collect()
}

async fn count_confirmed(commits: JoinSet<u64>) -> u64 {
    commits.join_all().await.into_iter().sum()
}

async fn wait_for(session: &mut Conn, condition: &str) {
    let query = format!("SELECT 1 FROM information_schema.processlist WHERE id <> CONNECTION_ID() {condition}");
    let find = async || Ok(session.query_first::<u8, _>(&query).await?);
    eventually(condition, TIMEOUT, find).await.unwrap();
}

async fn stall_commits(lab: &Lab) -> JoinSet<u64> {
    require_acknowledgements(lab).await;
    let mut root = lab.mysql(PRIMARY).await.unwrap();
    let commits = start_commits(connect_clients(lab).await);
    let all_wait = format!("AND state LIKE 'waiting for%' AND info = '{INSERT}' HAVING COUNT(*) = {CLIENTS}");
    wait_for(&mut root, &all_wait).await;
    commits
}

/// As systemd does, signals every process of the service.
fn signal(lab: &Lab, site: &str, signal: Signal) {
    killpg(Pid::from_raw(lab.pid(&ProcessName::mysql(site)).unwrap()), signal).unwrap();
}

/// Waits for the exit, and returns what the server has logged since the last call.
async fn wait_for_clean_exit(lab: &Lab, site: &str) -> String {
    let has_exited = async || {
        let state = lab.process_state(&ProcessName::mysql(site))?;
        Ok((state == ProcessState::Stopped).then_some(()))
    };
    eventually("the exit", TIMEOUT, has_exited).await.unwrap();
    let path = &lab.site(site).unwrap().log;
    let log = std::fs::read_to_string(path).unwrap();
    assert!(log.contains("Shutdown complete"), "{log}");
    std::fs::write(path, "").unwrap();
    log
}

async fn restart(lab: &Lab) {
    wait_for_clean_exit(lab, PRIMARY).await;
    lab.start(&ProcessName::mysql(PRIMARY)).await.unwrap();
}

/// Without the library MySQL confirms commits that no replica has, so the other tests can detect that.
#[tokio::test]
async fn a_plain_server_confirms_waiting_commits() {
    let lab = start(1, None).await;
    let commits = stall_commits(&lab).await;
    signal(&lab, PRIMARY, Signal::SIGTERM);
    assert!(count_confirmed(commits).await > 0);
}

/// No signal that shuts the server down confirms a waiting commit, and the shutdown is clean.
#[tokio::test]
async fn a_signal_confirms_no_waiting_commit() {
    let lab = start(1, Some(LIBRARY)).await;
    for kind in [Signal::SIGTERM, Signal::SIGQUIT] {
        let commits = stall_commits(&lab).await;
        signal(&lab, PRIMARY, kind);
        assert_eq!(count_confirmed(commits).await, 0, "{kind}");
        restart(&lab).await;
    }
}

/// `SHUTDOWN` and `RESTART` succeed, and confirm no waiting commit.
#[tokio::test]
async fn a_statement_confirms_no_waiting_commit() {
    let lab = start(1, Some(LIBRARY)).await;
    let commits = stall_commits(&lab).await;
    run(&lab, PRIMARY, "RESTART").await;
    assert_eq!(count_confirmed(commits).await, 0);
    let log_in = async || Ok(Some(lab.mysql(PRIMARY).await?));
    eventually("the restart", TIMEOUT, log_in).await.unwrap();
    let commits = stall_commits(&lab).await;
    run(&lab, PRIMARY, "SHUTDOWN").await;
    assert_eq!(count_confirmed(commits).await, 0);
    wait_for_clean_exit(&lab, PRIMARY).await;
}

/// Commits and logins that arrive together with the signal are not confirmed.
#[tokio::test(flavor = "multi_thread")]
async fn commits_that_arrive_with_the_signal_are_not_confirmed() {
    let lab = start(1, Some(LIBRARY)).await;
    for _ in 0..3 {
        require_acknowledgements(&lab).await;
        let clients = connect_clients(&lab).await;
        lab.pause(&ProcessName::mysql(PRIMARY)).await.unwrap();
        let mut commits = start_commits(clients);
        for _ in 0..CLIENTS {
            let login = Conn::new(lab.mysql_opts(PRIMARY, MysqlAccount::App).unwrap());
            commits.spawn(async { count_confirmed(start_commits(Vec::from_iter(login.await))).await });
        }
        signal(&lab, PRIMARY, Signal::SIGTERM);
        signal(&lab, PRIMARY, Signal::SIGCONT);
        assert_eq!(count_confirmed(commits).await, 0);
        restart(&lab).await;
    }
}

/// The guarantee and the clean shutdown need no login: it may hang, or be refused.
#[tokio::test]
async fn a_failed_login_confirms_nothing() {
    let lab = start(1, Some(LIBRARY)).await;
    require_acknowledgements(&lab).await;
    let (mut root, mut blocker) = (lab.mysql(PRIMARY).await.unwrap(), lab.mysql(PRIMARY).await.unwrap());
    let blocker = tokio::spawn(async move { blocker.query_drop("CREATE USER blocks_logins").await });
    wait_for(&mut root, "AND state LIKE '%semi-sync ACK%'").await;
    signal(&lab, PRIMARY, Signal::SIGTERM);
    assert!(blocker.await.unwrap().is_err());
    let log = wait_for_clean_exit(&lab, PRIMARY).await;
    assert!(log.contains("the server does not respond"), "{log}");

    lab.start(&ProcessName::mysql(PRIMARY)).await.unwrap();
    let password = lab.site(PRIMARY).unwrap().socket.with_file_name("fence-password");
    std::fs::write(password, "outdated").unwrap();
    let commits = stall_commits(&lab).await;
    signal(&lab, PRIMARY, Signal::SIGTERM);
    assert_eq!(count_confirmed(commits).await, 0);
    let log = wait_for_clean_exit(&lab, PRIMARY).await;
    assert!(log.contains("MySQL error 1045"), "{log}");
}

/// A write that would block `super_read_only` for minutes is rolled back in a clean shutdown.
#[tokio::test]
async fn a_long_write_does_not_cause_a_crash() {
    let lab = start(1, Some(LIBRARY)).await;
    run(&lab, PRIMARY, "INSERT INTO app.t VALUES (), ()").await;
    require_acknowledgements(&lab).await;
    let (mut root, mut writer) = (lab.mysql(PRIMARY).await.unwrap(), lab.mysql(PRIMARY).await.unwrap());
    let write = "UPDATE app.t SET id = id + 10 + SLEEP((id - 1) * 600)";
    let write = tokio::spawn(async move { writer.query_drop(write).await });
    wait_for(&mut root, "AND state = 'User sleep'").await;
    signal(&lab, PRIMARY, Signal::SIGTERM);
    assert!(write.await.unwrap().is_err());
    restart(&lab).await;
    assert_eq!(read(&lab, PRIMARY, "SELECT GROUP_CONCAT(id) FROM app.t").await, "1,2");
}

/// A busy primary keeps its replica until that has every commit, even if it is slow. A replica stops cleanly too.
#[tokio::test]
async fn a_replica_receives_the_commits_in_progress() {
    const EXECUTED: &str = "SELECT @@gtid_executed";
    let lab = start_with_acknowledger().await;
    lab.pause(&ProcessName::mysql(REPLICA)).await.unwrap();
    let commits = stall_commits(&lab).await;
    signal(&lab, PRIMARY, Signal::SIGTERM);
    assert_eq!(count_confirmed(commits).await, 0);
    let has_begun = async || {
        let log = std::fs::read_to_string(&lab.site(PRIMARY)?.log)?;
        Ok(log.contains("Shutting down mysqld").then_some(()))
    };
    eventually("the shutdown", TIMEOUT, has_begun).await.unwrap();
    lab.resume(&ProcessName::mysql(REPLICA)).await.unwrap();
    let log = wait_for_clean_exit(&lab, PRIMARY).await;
    assert!(log.contains("bloodraven: closed") && !log.contains("kept 0"), "{log}");
    assert!(!log.contains(RELEASED), "{log}");
    run(&lab, REPLICA, "STOP REPLICA IO_THREAD").await;

    lab.start(&ProcessName::mysql(PRIMARY)).await.unwrap();
    let written = read(&lab, PRIMARY, EXECUTED).await;
    let catch_up = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{written}', 30)");
    assert_eq!(read(&lab, REPLICA, &catch_up).await, "0");
    run(&lab, REPLICA, "START REPLICA").await;
    signal(&lab, REPLICA, Signal::SIGTERM);
    wait_for_clean_exit(&lab, REPLICA).await;
}

/// A primary under load does not stay in contact with a replica that has every commit, which would delay a failover.
#[tokio::test]
async fn a_replica_that_has_every_commit_is_released() {
    let lab = start_with_acknowledger().await;
    let commits = start_commits(connect_clients(&lab).await);
    let has_rows = async || {
        Ok((read(&lab, REPLICA, "SELECT IF(COUNT(*) > 100, 'yes', 'no') FROM app.t").await == "yes").then_some(()))
    };
    eventually("the load", TIMEOUT, has_rows).await.unwrap();
    signal(&lab, PRIMARY, Signal::SIGTERM);
    count_confirmed(commits).await;
    let log = wait_for_clean_exit(&lab, PRIMARY).await;
    assert!(log.contains(RELEASED), "{log}");

    run(&lab, REPLICA, "STOP REPLICA IO_THREAD").await;
    lab.start(&ProcessName::mysql(PRIMARY)).await.unwrap();
    let written = read(&lab, PRIMARY, "SELECT @@gtid_executed").await;
    let catch_up = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{written}', 30)");
    assert_eq!(read(&lab, REPLICA, &catch_up).await, "0");
}
