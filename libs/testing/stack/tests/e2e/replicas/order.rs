//! The ordering of a leader change, as a MySQL server sees it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bloodraven_stack::{Component, Stack, StackOptions};
use futures::StreamExt;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Api;
use kube::api::{WatchEvent, WatchParams};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use serde_json::json;

use crate::support::{TestResult, as_root, eventually};

/// Number of leader changes.
const LEADER_CHANGES: usize = 12;
/// Minimum number of statements to wait for from each leader.
const MIN_STATEMENTS: usize = 10;
const COMPONENT: Component = Component::TopologyManager;
const LEASE_NAME: &str = "bloodraven-topology-manager.default";
/// Interval for polling session ownership. A session lasts as long as its controller pod leads.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for the API server to report the last change.
const WATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The period in which a controller pod held the Lease, in wall-clock microseconds. It has no end while still held.
#[derive(Clone, Debug)]
struct Term {
    instance: String,
    taken: i64,
    released: Option<i64>,
}

/// Results collected by a background task.
type Collected<T> = Arc<Mutex<T>>;

/// Across many leader changes, the server's general log shows that each topology manager pod sent statements only while
/// it held the Lease.
/// report: B46
#[tokio::test(flavor = "multi_thread")]
async fn the_old_leader_stops_before_the_new_one_starts() -> TestResult {
    let mut options = StackOptions::for_test("order")
        .without_sidecars()
        .with_replica(COMPONENT)
        .with_spec("pollInterval", json!("100ms"));
    // The performance schema identifies the owner of each session.
    options.lab.performance_schema = true;
    let stack = Stack::up(options).await?;
    let terms = watch_terms(&stack).await?;
    let owners = watch_owners(&stack).await?;
    let log = ["SET GLOBAL log_output = 'TABLE'", "SET GLOBAL general_log = ON"];
    as_root(&stack, "iad", &log).await?;
    let mut root = stack.lab().mysql("iad").await?;
    for _ in 0..LEADER_CHANGES {
        let leader = stack.wait_for_leader(COMPONENT).await?;
        wait_for_leader_statements(&mut root, &owners).await?;
        stack.stop_replica(leader).await?;
        stack.wait_for_leader(COMPONENT).await?;
        stack.start(COMPONENT).await?;
    }
    as_root(&stack, "iad", &["SET GLOBAL general_log = OFF"]).await?;
    let terms = eventually("the history of the Lease", WATCH_TIMEOUT, async || {
        let terms = terms.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Ok((terms.len() > LEADER_CHANGES).then_some(terms))
    })
    .await?;
    let owners = owners.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let seen = check(&stack, &terms, &owners).await?;
    println!("{seen} statements in {} terms: {terms:#?}", terms.len());
    assert!(
        seen > MIN_STATEMENTS * LEADER_CHANGES,
        "too few statements to say anything: {seen}"
    );
    stack.down().await?;
    Ok(())
}

/// Waits until the general log has more statements from the leader, the only pod that sends any.
async fn wait_for_leader_statements(root: &mut Conn, owners: &Collected<BTreeMap<u64, String>>) -> TestResult {
    let mut before = None;
    eventually("a leader at work", WATCH_TIMEOUT, async || {
        let threads: Vec<u64> = root
            .query("SELECT thread_id FROM mysql.general_log WHERE command_type = 'Query'")
            .await?;
        let owners = owners.lock().unwrap_or_else(PoisonError::into_inner);
        let sent = threads.iter().filter(|thread| owners.contains_key(thread)).count();
        Ok((sent > *before.get_or_insert(sent) + MIN_STATEMENTS).then_some(()))
    })
    .await
}

/// Checks that each pod's statements fall within one of its terms, and returns the number of statements.
async fn check(stack: &Stack, terms: &[Term], owners: &BTreeMap<u64, String>) -> TestResult<usize> {
    let mut root = stack.lab().mysql("iad").await?;
    let statements: Vec<(u64, i64, String)> = root
        .query(
            "SELECT thread_id, CAST(UNIX_TIMESTAMP(event_time) * 1000000 AS SIGNED), LEFT(CONVERT(argument USING utf8mb4), 80) \
             FROM mysql.general_log WHERE command_type = 'Query'",
        )
        .await?;
    root.disconnect().await?;
    let mut seen = 0;
    for (thread, at, text) in statements {
        let Some(instance) = owners.get(&thread) else { continue };
        seen += 1;
        let within = |term: &&Term| {
            term.instance == *instance && term.taken <= at && term.released.is_none_or(|released| at <= released)
        };
        if terms.iter().find(within).is_none() {
            return Err(format!("{instance} has sent {text:?} at {at} without leading: {terms:#?}").into());
        }
    }
    Ok(seen)
}

/// Watches the Lease and records each holder's term.
async fn watch_terms(stack: &Stack) -> TestResult<Collected<Vec<Term>>> {
    let api: Api<Lease> = Api::namespaced(stack.lab().kube_client("admin").await?, "bloodraven-system");
    let params = WatchParams::default()
        .fields(&format!("metadata.name={LEASE_NAME}"))
        .timeout(290);
    let mut events = Box::pin(api.watch(&params, "0").await?);
    let terms = Collected::<Vec<Term>>::default();
    let shared = Arc::clone(&terms);
    tokio::spawn(async move {
        while let Some(Ok(event)) = events.next().await {
            let (WatchEvent::Added(lease) | WatchEvent::Modified(lease)) = event else {
                continue;
            };
            let Some(spec) = lease.spec else { continue };
            let micros = |time: Option<MicroTime>| time.map_or(0, |time| time.0.as_microsecond());
            let mut terms = shared.lock().unwrap_or_else(PoisonError::into_inner);
            let holder = spec.holder_identity.unwrap_or_default();
            let instance = holder.rsplit_once('/').map(|(instance, _)| instance.to_owned());
            match (instance, terms.last_mut().filter(|term| term.released.is_none())) {
                (None, Some(term)) => term.released = Some(micros(spec.renew_time)),
                (Some(instance), None) => terms.push(Term {
                    instance,
                    taken: micros(spec.acquire_time),
                    released: None,
                }),
                (Some(_), Some(_)) | (None, None) => {}
            }
        }
    });
    Ok(terms)
}

/// Maps sessions to controller pods by their `program_name` connection attribute.
async fn watch_owners(stack: &Stack) -> TestResult<Collected<BTreeMap<u64, String>>> {
    let mut root: Conn = stack.lab().mysql("iad").await?;
    let owners = Collected::<BTreeMap<u64, String>>::default();
    let shared = Arc::clone(&owners);
    tokio::spawn(async move {
        let query = "SELECT PROCESSLIST_ID, SUBSTRING_INDEX(ATTR_VALUE, '/', -1) FROM performance_schema.session_connect_attrs \
                     WHERE ATTR_NAME = 'program_name' AND ATTR_VALUE LIKE 'bloodraven-topology-manager/%'";
        while let Ok(sessions) = root.query::<(u64, String), _>(query).await {
            shared.lock().unwrap_or_else(PoisonError::into_inner).extend(sessions);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    Ok(owners)
}
