//! The endpoints that the kubelet calls for the MySQL pod: `/available` for readiness, and `/prestop` before it stops
//! mysqld. Both use the group that the sidecar follows anyway, so requests cause at most one read every two seconds.
//!
//! A node shutdown stops a pod without deleting it, so only the hook knows. Anyone on the network can call an endpoint,
//! so a hook that may start a failover creates a file next to mysqld's PID file instead:
//!
//! ```text
//! the hook creates `prestop` ─► the sidecar writes into it ─► handover ─► the sidecar removes it ─► the hook returns
//! ```

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::planned::termination::{HANDOVER_START_TIMEOUT, HANDOVER_TIMEOUT, stop_delay};
use bloodraven_group::durability::manages_semi_sync;
use bloodraven_health::status::availability::Readiness;
use bloodraven_service::{Failing, Health};
use bloodraven_types::annotation::TERMINATING_PRIMARY;
use bloodraven_types::{Group, SiteName};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::shutdown::ShutdownFence;

/// The group as it was last read. `None` before the first read, and if it does not exist.
type LatestGroup = Option<Arc<Group>>;
/// Passes the group to the hooks. Only a hook that is waiting subscribes, and it needs reads instead of a watch's news.
pub(crate) type HookGroups = watch::Sender<LatestGroup>;

const HOOK_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long after the answer the hook may take to return, and mysqld to begin its shutdown.
const SHUTDOWN_START_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps a server that is about to be stopped from becoming the target of a planned failover. Only the primary can
/// announce its stop in the write lease, so two stopping candidates would hand the role back and forth.
#[derive(Clone, Default)]
pub(crate) struct PendingStop {
    until: watch::Sender<Option<Instant>>,
}

impl PendingStop {
    /// Records that the hook has begun or ended.
    pub(crate) fn record_hook(&self, is_running: bool) {
        let wait = if is_running { HANDOVER_TIMEOUT } else { Duration::ZERO };
        self.until
            .send_replace(Some(Instant::now() + wait + SHUTDOWN_START_TIMEOUT));
    }

    /// The problem to add to the sidecar's status.
    pub(crate) fn problem(&self) -> Option<String> {
        let is_pending = self.until.borrow().is_some_and(|until| Instant::now() < until);
        is_pending.then(|| "its server is about to be stopped".to_owned())
    }
}

/// Adds both endpoints. Returns the function to call after each read of the group, with `None` if it does not exist.
pub(crate) fn serve(
    health: &Health,
    site: SiteName,
    groups: HookGroups,
    fence: ShutdownFence,
) -> impl FnMut(Option<Group>) + Send + use<> {
    // Without a group the site counts as ready: an API server outage must not remove it from its Services.
    let (problem, latest_problem) = watch::channel(None::<Failing>);
    health.serve_hook("available", move |_| {
        std::future::ready(latest_problem.borrow().clone())
    });
    let (own, latest_group) = (site.clone(), groups.clone());
    health.serve_hook("prestop", move |_| {
        let (site, groups, fence) = (own.clone(), latest_group.subscribe(), fence.clone());
        async move {
            let failure = wait_for_handover(site.clone(), groups.clone()).await;
            // Only the annotation shows that the caller is the kubelet.
            let is_terminating = (groups.borrow().as_ref())
                .is_some_and(|group| group.annotation(TERMINATING_PRIMARY) == Some(site.as_str()));
            if is_terminating && may_have_waiting_commits(&groups) {
                fence.apply().await;
            }
            failure
        }
    });
    let mut readiness = Readiness::default();
    move |group| {
        let reason = group.as_ref().and_then(|group| readiness.update(group, &site));
        problem.send_replace(reason.map(|reason| Failing {
            name: "replication".to_owned(),
            reason: format!("{site} {reason}"),
        }));
        groups.send_replace(group.map(Arc::new));
    }
}

/// Answers the hook that creates `file`. Calls `announce` when the hook begins and ends.
pub(crate) async fn serve_hook_file(
    file: &Path,
    site: SiteName,
    groups: HookGroups,
    fence: ShutdownFence,
    announce: impl Fn(bool),
) {
    loop {
        sleep(HOOK_POLL_INTERVAL).await;
        let Ok(mut request) = std::fs::OpenOptions::new().write(true).open(file) else {
            continue;
        };
        // Until it has this answer, the hook itself disconnects the clients of commits that hang.
        if request.write_all(b"wait\n").is_ok() {
            tracing::info!(%site, "the server is about to be stopped");
            announce(true);
            let groups = groups.subscribe();
            wait_for_handover(site.clone(), groups.clone()).await;
            if may_have_waiting_commits(&groups) {
                fence.apply().await;
            }
            announce(false);
        }
        // A hook that has timed out removes the file itself.
        let _ = std::fs::remove_file(file);
    }
}

fn may_have_waiting_commits(groups: &watch::Receiver<LatestGroup>) -> bool {
    groups.borrow().as_deref().is_none_or(manages_semi_sync)
}

/// Waits until the server may stop. Returns a failure if it is still needed when the time is up.
async fn wait_for_handover(site: SiteName, mut groups: watch::Receiver<LatestGroup>) -> Option<Failing> {
    let began = Instant::now();
    // The last read may predate a promotion of this site, so only a new one counts.
    groups.mark_unchanged();
    let mut delay = HANDOVER_START_TIMEOUT;
    // One read is not enough: the admission controller needs a moment to mark a primary that terminates together with
    // this pod, and the handover of that primary needs this server to respond.
    let mut may_stop = false;
    while let Ok(Ok(())) = timeout_at(began + delay, groups.changed()).await {
        match groups
            .borrow_and_update()
            .as_ref()
            .map(|group| stop_delay(group, &site))
        {
            Some(longer) if !longer.is_zero() => {
                delay = delay.max(longer);
                may_stop = false;
            }
            Some(_) if !may_stop => may_stop = true,
            Some(_) | None => return None,
        }
    }
    if may_stop {
        return None;
    }
    let reason =
        format!("{site} may still be the primary after {delay:?}; stopping it may cause an emergency failover");
    tracing::warn!(detail = reason, "the primary was not moved before the shutdown");
    Some(Failing {
        name: "handover".to_owned(),
        reason,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bloodraven_types::enums::Durability;
    use bloodraven_types::{ConfigDuration, GroupKey, GroupSpec, ObjectUid, ResourceVersion};
    use serde_json::{from_value, json};

    use super::*;

    /// A healthy group with two candidates.
    fn group(primary: &str, replica: &str) -> Group {
        let site = |name: &str| json!({ "name": name, "role": "PrimaryCandidate", "host": name });
        let status = json!({
            "activeSite": primary,
            "sites": [
                { "name": primary, "state": "writable" },
                { "name": replica, "state": "read-only", "replicating": true, "secondsBehindSource": 0 },
            ],
        });
        bloodraven_types::Group {
            key: GroupKey::new("shop", "orders"),
            uid: ObjectUid::new("uid-1"),
            resource_version: ResourceVersion::new("1"),
            generation: 1,
            annotations: BTreeMap::new(),
            spec: GroupSpec {
                sites: from_value(json!([site(primary), site(replica)])).unwrap(),
                retired_sites: Vec::new(),
                failover_cooldown: ConfigDuration::seconds(300),
                poll_interval: ConfigDuration::seconds(2),
                failure_threshold: 3,
                recovery_threshold: 2,
                planned_failover: Default::default(),
                dragonfly: None,
                dns: None,
                sidecar: Default::default(),
                write_lease: Default::default(),
                split_brain_policy: Default::default(),
                replication: Default::default(),
                durability: Some(Durability::Async),
                semi_sync: Default::default(),
                clone_timeout: ConfigDuration::seconds(3600),
                connection_drain_timeout: ConfigDuration::seconds(30),
                credentials: None,
                binary_logs: None,
                source: None,
            },
            status: from_value(status).unwrap(),
            holds: Vec::new(),
            problems: Vec::new(),
        }
    }

    fn terminating() -> Group {
        let mut group = group("iad", "pdx");
        let annotations = &mut group.annotations;
        annotations.insert(TERMINATING_PRIMARY.to_owned(), "iad".to_owned());
        group
    }

    /// Runs the hook of `iad`, whose last read shows it as a replica, and delivers one of `reads` each second. Returns
    /// how long the hook took and whether it succeeded.
    async fn run_hook(reads: Vec<Option<Group>>) -> (Duration, bool) {
        let (sender, groups) = watch::channel(None);
        sender.send_replace(Some(Arc::new(group("pdx", "iad"))));
        let began = Instant::now();
        let hook = async {
            let failure = wait_for_handover(SiteName::new("iad"), groups).await;
            (began.elapsed(), failure.is_none())
        };
        let poll = async {
            for read in reads {
                tokio::time::sleep(Duration::from_secs(1)).await;
                sender.send_replace(read.map(Arc::new));
            }
        };
        tokio::join!(hook, poll).0
    }

    /// The hook returns after two consecutive new reads that show a replica, or one that shows no group.
    #[tokio::test(start_paused = true)]
    async fn a_replica_stops_after_two_new_reads() {
        let replica = || Some(group("pdx", "iad"));
        for (reads, seconds) in [
            (vec![None], 1),
            (vec![replica(), replica()], 2),
            (vec![replica(), Some(terminating()), replica(), replica()], 4),
        ] {
            assert_eq!(run_hook(reads).await, (Duration::from_secs(seconds), true));
        }
    }

    /// The hook outlasts the start timeout during a handover, and returns once the primary has moved.
    #[tokio::test(start_paused = true)]
    async fn the_primary_stops_after_the_handover() {
        let mut reads = vec![Some(terminating()); 28];
        reads.resize(30, Some(group("pdx", "iad")));
        assert_eq!(run_hook(reads).await, (Duration::from_secs(30), true));
    }

    /// The hook fails after the start timeout if the group cannot be read or no handover begins, and otherwise after
    /// the handover timeout, which later reads do not extend.
    #[tokio::test(start_paused = true)]
    async fn the_hook_gives_up() {
        for (reads, timeout) in [
            (Vec::new(), HANDOVER_START_TIMEOUT),
            (vec![Some(group("iad", "pdx")); 10], HANDOVER_START_TIMEOUT),
            (vec![Some(terminating()); 10], HANDOVER_TIMEOUT),
        ] {
            assert_eq!(run_hook(reads).await, (timeout, false));
        }
    }
}
