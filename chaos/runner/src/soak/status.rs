//! Watches the group object. It is read as untyped JSON, so that the test works with earlier and later releases.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bloodraven_types::annotation::{PLANNED_FAILOVER, WAIVE_MIN_WAIT_COUNT};
use bloodraven_types::enums::DivergentTail;
use futures::StreamExt;
use kube::api::{Api, DynamicObject};
use kube::runtime::{WatchStreamExt, watcher};
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// One version of the group object; `null` while the object does not exist.
#[derive(Clone, Default)]
pub(super) struct Snapshot(Arc<Value>);

impl Snapshot {
    pub(super) fn json(&self) -> &Value {
        &self.0
    }

    pub(super) fn text(&self, pointer: &str) -> Option<&str> {
        self.0.pointer(pointer)?.as_str()
    }

    pub(super) fn emergency_id(&self) -> Option<&str> {
        self.text("/status/emergency/runID")
    }

    /// Whether a planned failover was requested and has not got past admission.
    pub(super) fn is_request_waiting(&self) -> bool {
        let annotations = self.0.pointer("/metadata/annotations");
        match self.text("/status/plannedFailover/phase") {
            Some("Admitting" | "Deferred") => true,
            Some("Succeeded" | "Failed") | None => annotations.is_some_and(|all| all.get(PLANNED_FAILOVER).is_some()),
            Some(_) => false,
        }
    }

    pub(super) fn is_waived(&self) -> bool {
        let annotations = self.0.pointer("/metadata/annotations");
        annotations.is_some_and(|all| all.get(WAIVE_MIN_WAIT_COUNT).is_some())
    }

    /// Whether the status records that the commits of this site's server wait for a replica.
    pub(super) fn is_protected(&self, name: &str) -> bool {
        let mut sites = self.list("/status/sites");
        self.protected_server()
            .is_some_and(|server| sites.any(|site| site["name"] == name && site["serverUUID"] == server))
    }

    /// The server that an emergency failover has to replace, if the status does not record that its commits waited for a replica.
    pub(super) fn lost_lone_server(&self) -> Option<&str> {
        let is_live = self.text("/status/emergency/phase") != Some("Ended");
        self.text("/status/emergency/sourceServerUUID")
            .filter(|server| is_live && Some(*server) != self.protected_server())
    }

    fn protected_server(&self) -> Option<&str> {
        self.text("/status/semiSync/inForce/serverUUID")
    }

    /// Whether a failover or a reclone is in progress.
    pub(super) fn is_busy(&self) -> bool {
        let is_running = |pointer| {
            self.text(pointer)
                .is_some_and(|phase| !matches!(phase, "Succeeded" | "Failed" | "Ended"))
        };
        let phases = [
            "/status/plannedFailover/phase",
            "/status/emergency/phase",
            "/status/reclone/phase",
        ];
        self.is_request_waiting() || phases.into_iter().any(is_running)
    }

    pub(super) fn is_replicating(&self, name: &str) -> bool {
        self.list("/status/sites").any(|site| {
            site["name"] == name && site["replicating"] == true && site["sourceConvergenceState"] == "Converged"
        })
    }

    /// Whether the status warns against copying the site's data.
    pub(super) fn is_unfit_donor(&self, name: &str) -> bool {
        let sites = self.list("/status/sites").filter(|site| site["name"] == name);
        let problems = sites.filter_map(|site| site["problems"].as_array()).flatten();
        problems
            .filter_map(|problem| problem["unfitFor"].as_array())
            .flatten()
            .any(|job| job == "Donor")
    }

    /// Whether a site is being cloned, or cannot replicate without that.
    pub(super) fn needs_clone(&self) -> bool {
        let phase = self.text("/status/reclone/phase");
        let mut sites = self.list("/status/sites");
        phase.is_some_and(|phase| !matches!(phase, "Succeeded" | "Failed"))
            || sites.any(|site| site["divergentGtid"].is_string() || site["recoveryState"] == "NeedsReclone")
    }

    pub(super) fn has_unacknowledged_tail(&self, name: &str) -> bool {
        self.list("/status/sites")
            .any(|site| site["name"] == name && site["divergentTail"] == json!(DivergentTail::NeverAcknowledged))
    }

    /// The status's messages for administrators, one on each line.
    pub(super) fn messages(&self) -> String {
        let conditions = self.list("/status/conditions").map(|condition| &condition["message"]);
        let emergency = self
            .0
            .pointer("/status/emergency")
            .filter(|run| run["phase"] != "Ended");
        let emergency = emergency
            .into_iter()
            .flat_map(|run| [&run["message"], &run["waitDetail"]]);
        let sites = self.list("/status/sites").flat_map(|site| {
            let problems = site["problems"].as_array().into_iter().flatten();
            let own = [&site["message"], &site["semiSyncProblem"], &site["sidecarProblem"]];
            own.into_iter().chain(problems.map(|problem| &problem["message"]))
        });
        let messages = emergency.chain(conditions).chain(sites).filter_map(Value::as_str);
        messages
            .filter(|message| !message.is_empty())
            .collect::<Vec<_>>()
            .join("\n")
    }

    pub(super) fn is_ready(&self) -> bool {
        self.has_condition("Ready")
    }

    fn has_condition(&self, kind: &str) -> bool {
        self.list("/status/conditions")
            .any(|condition| condition["type"] == kind && condition["status"] == "True")
    }

    fn list(&self, pointer: &str) -> impl Iterator<Item = &Value> {
        self.0.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
    }
}

/// Follows the only group of a namespace until it is dropped.
pub(super) struct GroupWatch {
    seen: Arc<Mutex<Seen>>,
    _task: JoinSet<()>,
}

#[derive(Default)]
struct Seen {
    latest: Snapshot,
    ready_since: Option<Instant>,
    failover_ready_since: Option<Instant>,
    /// The last `gtidExecuted` of each site. The status drops it when the site becomes unreachable.
    published_gtids: BTreeMap<String, String>,
    history: Vec<(Instant, Snapshot)>,
}

impl GroupWatch {
    pub(super) fn start(groups: Api<DynamicObject>) -> Self {
        let seen = Arc::new(Mutex::new(Seen::default()));
        let shared = Arc::clone(&seen);
        let mut events = watcher(groups, watcher::Config::default()).default_backoff().boxed();
        let mut task = JoinSet::new();
        task.spawn(async move {
            while let Some(event) = events.next().await {
                let json = match event {
                    Ok(watcher::Event::Apply(mut group) | watcher::Event::InitApply(mut group)) => {
                        group.metadata.managed_fields = None;
                        serde_json::to_value(group).unwrap_or_default()
                    }
                    Ok(watcher::Event::Delete(_)) => Value::Null,
                    // The watcher reconnects after an error.
                    Ok(watcher::Event::Init | watcher::Event::InitDone) | Err(_) => continue,
                };
                lock(&shared).update(Snapshot(Arc::new(json)));
            }
        });
        Self { seen, _task: task }
    }

    pub(super) fn latest(&self) -> Snapshot {
        lock(&self.seen).latest.clone()
    }

    pub(super) fn ready_since(&self) -> Option<Instant> {
        lock(&self.seen).ready_since
    }

    pub(super) fn failover_ready_since(&self) -> Option<Instant> {
        lock(&self.seen).failover_ready_since
    }

    pub(super) fn published_gtids(&self, site: &str) -> Option<String> {
        lock(&self.seen).published_gtids.get(site).cloned()
    }

    /// All versions since the previous call.
    pub(super) fn take_history(&self) -> Vec<(Instant, Snapshot)> {
        std::mem::take(&mut lock(&self.seen).history)
    }
}

impl Seen {
    fn update(&mut self, group: Snapshot) {
        let now = Instant::now();
        self.ready_since = group.is_ready().then(|| self.ready_since.unwrap_or(now));
        let is_failover_ready = group.has_condition("FailoverReady");
        self.failover_ready_since = is_failover_ready.then(|| self.failover_ready_since.unwrap_or(now));
        if group.json().is_null() {
            self.published_gtids.clear();
        }
        for site in group.list("/status/sites") {
            if let (Some(name), Some(gtids)) = (site["name"].as_str(), site["gtidExecuted"].as_str()) {
                self.published_gtids.insert(name.to_owned(), gtids.to_owned());
            }
        }
        self.history.push((now, group.clone()));
        self.latest = group;
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}
