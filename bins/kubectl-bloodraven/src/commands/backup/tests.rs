//! The commands against an in-memory API server and the archiver's real rules for requests, in simulated time.

use std::assert_matches;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::http::{Method, StatusCode};
use bloodraven_archive::{RequestStep, next_request_step};
use bloodraven_types::Group;
use bloodraven_types::backup::{Operation, OperationKind};
use clap::Parser as _;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::args::Arguments;
use crate::cluster::api::ApiServer;
use crate::cluster::mock::error_response;
use crate::fixture::{Fixture, now};

const RESTORE: &str = "restore orders --confirm orders --time 2026-04-20T16:05:30.25+02:00";

#[derive(Clone)]
struct Cluster(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    stored: Value,
    version: u32,
    requests: u32,
    /// Every patch and every third read takes effect, but returns an error.
    is_flaky: bool,
    failing: Option<OperationKind>,
    started: Vec<Operation>,
}

impl State {
    fn group(&self) -> Group {
        bloodraven_crd::read(self.stored.clone()).unwrap()
    }

    fn bump_version(&mut self) {
        self.version += 1;
        self.stored["metadata"]["resourceVersion"] = json!(self.version.to_string());
    }

    fn annotate(&mut self, changes: &Value) {
        let annotations = self.stored["metadata"]["annotations"].as_object_mut().unwrap();
        annotations.extend(changes.as_object().unwrap().clone());
        annotations.retain(|_, value| !value.is_null());
        self.bump_version();
    }

    fn record(&mut self, operation: Operation) {
        let mut backup = self.group().status.backup.unwrap();
        backup.record(operation);
        self.stored["status"]["backup"] = json!(backup);
        self.bump_version();
    }

    fn respond(&mut self, method: &Method, body: &str) -> (StatusCode, String) {
        self.requests += 1;
        let error = |code: StatusCode, reason: &str| {
            let mut status = error_response(code.as_u16());
            status["reason"] = json!(reason);
            (code, status.to_string())
        };
        if method == Method::PATCH {
            let patch: Value = serde_json::from_str(body).unwrap();
            if patch["metadata"]["resourceVersion"] != self.stored["metadata"]["resourceVersion"] {
                return error(StatusCode::CONFLICT, "Conflict");
            }
            match patch.pointer("/status/backup") {
                Some(backup) => self.stored["status"]["backup"] = backup.clone(),
                None => self.annotate(&patch["metadata"]["annotations"]),
            }
        }
        if self.is_flaky && (method == Method::PATCH || self.requests % 3 == 1) {
            return error(StatusCode::INTERNAL_SERVER_ERROR, "InternalError");
        }
        (StatusCode::OK, self.stored.to_string())
    }

    /// A dry run takes 3 s, and every other operation 90 s.
    fn run_archiver(&mut self, elapsed: Duration) {
        let (time, operations) = (
            now().after(elapsed),
            Vec::from_iter(
                OperationKind::ALL
                    .iter()
                    .filter_map(|kind| self.group().latest_operation(*kind).cloned()),
            ),
        );
        for mut operation in operations.into_iter().filter(Operation::is_running) {
            let seconds = time.since(operation.start_time).as_secs();
            operation.message = format!("{seconds} MiB");
            operation.plan.get_or_insert_default().timeline = 3;
            if self.failing == Some(operation.kind) {
                operation.end(Err("the disk is full".to_owned()), time);
            } else if seconds >= if operation.kind == OperationKind::DryRun { 3 } else { 90 } {
                operation.end(Ok("done".to_owned()), time);
            }
            self.record(operation);
        }
        while let Some(step) = next_request_step(&self.group(), time) {
            match step {
                RequestStep::Record(operation) => {
                    self.started
                        .extend(operation.is_running().then(|| (*operation).clone()));
                    self.record(*operation);
                }
                RequestStep::Remove(key) => self.annotate(&json!({ key: null })),
            }
        }
    }
}

impl Cluster {
    fn without_archiver(backup: Value) -> Self {
        let stored = Fixture::healthy().status("backup", backup).value();
        Self(Arc::new(Mutex::new(State {
            stored,
            ..State::default()
        })))
    }

    fn start() -> Self {
        let cluster = Self::without_archiver(json!({}));
        let (archiver, start) = (cluster.clone(), tokio::time::Instant::now());
        tokio::spawn(async move {
            loop {
                sleep(Duration::from_millis(330)).await;
                archiver.state().run_archiver(start.elapsed());
            }
        });
        cluster
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn started(&self, kind: OperationKind) -> Vec<Operation> {
        self.state()
            .started
            .iter()
            .filter(|operation| operation.kind == kind)
            .cloned()
            .collect()
    }

    async fn run(&self, command: &str) -> u8 {
        let cluster = self.clone();
        let respond = move |method: Method, body: String| std::future::ready(cluster.state().respond(&method, &body));
        let router: axum::Router = axum::Router::new().fallback(respond);
        let server = ApiServer::new(kube::Client::new(router, "default"), "default".to_owned());
        let arguments = Arguments::try_parse_from(["plugin"].into_iter().chain(command.split(' '))).unwrap();
        Box::pin(crate::dispatch(&server, &arguments)).await.unwrap()
    }

    async fn run_after(&self, seconds: u64, command: &str) -> u8 {
        sleep(Duration::from_secs(seconds)).await;
        self.run(command).await
    }
}

/// Requesters share a backup only if it begins after their request, and all of them get a result.
#[tokio::test(start_paused = true)]
async fn concurrent_backups_all_succeed() {
    let cluster = Cluster::start();
    let commands = [0, 0, 5, 6].map(|delay| cluster.run_after(delay, "backup orders"));
    assert_eq!(futures::future::join_all(commands).await, [0; 4]);
    assert_eq!(cluster.started(OperationKind::Backup).len(), 2);
}

/// A restore of tables needs no confirmation, replaces no data, and can be canceled.
#[tokio::test(start_paused = true)]
async fn tables_are_restored_without_a_prompt() {
    let cluster = Cluster::start();
    assert_eq!(cluster.run("restore orders --table a.b.c").await, 1);
    assert_eq!(cluster.run("restore orders --table shop.price").await, 0);
    let canceled = tokio::join!(
        cluster.run("restore orders --table shop"),
        cluster.run_after(30, "restore orders --cancel")
    );
    assert_eq!(canceled, (2, 0));
    assert_eq!(cluster.started(OperationKind::TableRestore).len(), 2);
    assert_eq!(cluster.started(OperationKind::Restore), []);
}

/// Dry runs that supersede each other take turns.
#[tokio::test(start_paused = true)]
async fn concurrent_dry_runs_all_succeed() {
    let cluster = Cluster::start();
    let commands = [0, 0, 1].map(|delay| cluster.run_after(delay, "restore orders --dry-run"));
    assert_eq!(futures::future::join_all(commands).await, [0; 3]);
    assert_eq!(cluster.started(OperationKind::Restore), []);
}

/// A group whose archiver is absent or dead keeps no request.
#[tokio::test(start_paused = true)]
async fn an_unanswered_request_is_withdrawn() {
    for backup in [Value::Null, json!({})] {
        let cluster = Cluster::without_archiver(backup);
        for command in ["backup orders", "backup orders --verify --no-wait", RESTORE] {
            assert_eq!(cluster.run(command).await, 1, "{command}");
            assert_eq!(cluster.state().stored["metadata"]["annotations"], json!({}));
        }
    }
}

/// Failed reads and writes with an unknown result neither end a command nor repeat its operation.
#[tokio::test(start_paused = true)]
async fn api_errors_are_survived() {
    let cluster = Cluster::start();
    cluster.state().is_flaky = true;
    assert_eq!((cluster.run("backup orders").await, cluster.run(RESTORE).await), (0, 0));
    assert_eq!(cluster.state().started.len(), 3);
}

/// The command that follows a canceled operation fails, and a second cancellation finds nothing.
#[tokio::test(start_paused = true)]
async fn a_canceled_operation_fails() {
    let (cluster, cancel) = (Cluster::start(), "backup orders --verify --cancel");
    assert_eq!(
        tokio::join!(cluster.run("backup orders --verify"), cluster.run_after(5, cancel)),
        (2, 0)
    );
    assert_eq!(cluster.run(cancel).await, 1);
}

/// Neither a wrong name nor a failed dry run leads to a restore.
#[tokio::test(start_paused = true)]
async fn a_restore_needs_a_plan_and_the_name() {
    let cluster = Cluster::start();
    assert_eq!(cluster.run("restore orders --confirm staging").await, 1);
    cluster.state().failing = Some(OperationKind::DryRun);
    assert_eq!(cluster.run(RESTORE).await, 1);
    assert_eq!(cluster.started(OperationKind::Restore), []);
}

/// The same point in any spelling follows the one restore, which has the dry run's timeline.
#[tokio::test(start_paused = true)]
async fn the_same_restore_is_followed() {
    let cluster = Cluster::start();
    let again = cluster.run_after(30, "restore orders --time 2026-04-20T14:05:30.250Z");
    assert_eq!(
        tokio::join!(cluster.run(RESTORE), cluster.run(RESTORE), again),
        (0, 0, 0)
    );
    let [only] = <[Operation; 1]>::try_from(cluster.started(OperationKind::Restore)).unwrap();
    let request = only.request.unwrap();
    assert_eq!(
        (request.timeline, request.time.as_deref()),
        (Some(3), Some("2026-04-20T14:05:30.25Z"))
    );
}

/// Another point supersedes a restore only with --replace, and the first command then fails.
#[tokio::test(start_paused = true)]
async fn a_different_restore_needs_replace() {
    let cluster = Cluster::start();
    let codes = tokio::join!(
        cluster.run("restore orders --confirm orders --timeline 3"),
        cluster.run_after(20, "restore orders --confirm orders"),
        cluster.run_after(30, "restore orders --confirm orders --replace"),
    );
    assert_eq!(codes, (2, 1, 0));
}

/// Of two different restores that are planned at the same time, only one starts.
#[tokio::test(start_paused = true)]
async fn racing_restores_do_not_supersede_each_other() {
    let cluster = Cluster::start();
    let codes = tokio::join!(cluster.run(RESTORE), cluster.run("restore orders --confirm orders"));
    assert_matches!(codes, (0, 1) | (1, 0));
    assert_eq!(cluster.started(OperationKind::Restore).len(), 1);
}

/// A restore that has begun to discard data can be neither canceled nor released.
#[tokio::test(start_paused = true)]
async fn a_restore_keeps_its_claim() {
    let cluster = Cluster::start();
    assert_eq!(cluster.run("restore orders --no-wait --confirm orders").await, 0);
    cluster.state().stored["status"]["claim"] = json!({ "kind": "Restore", "holder": "bloodraven-backup", "epoch": 4 });
    cluster.state().stored["status"]["restore"] =
        json!({ "marker": "3e11fa47-71ca-11e1-9e33-c80aa9429562", "epoch": 4, "startTime": "2026-03-01T14:05:00Z" });
    assert_eq!(cluster.run("restore orders --cancel").await, 1);
    assert_eq!(
        cluster
            .run("release orders --kind restore --owner bloodraven-backup")
            .await,
        1
    );
}

/// Only the archive of an archiver that has stopped reporting can be forgotten, and doing it twice is no error.
#[tokio::test(start_paused = true)]
async fn only_a_lost_archiver_is_forgotten() {
    for (reported, code) in [
        (crate::clock::now(), 1),
        (bloodraven_types::Timestamp::from_unix_seconds(0), 0),
    ] {
        let cluster = Cluster::without_archiver(json!({ "archive": { "updateTime": reported } }));
        for _ in 0..2 {
            assert_eq!(cluster.run("backup orders --forget").await, code);
            assert_eq!(cluster.state().group().status.backup.is_none(), code == 0);
        }
    }
}
