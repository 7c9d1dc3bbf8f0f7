//! Tests of how a rollout finds its pods and chooses its steps.

mod cache_upgrade;
mod keys;

use std::assert_matches;
use std::time::Duration;

use bloodraven_types::annotation::{PAUSED_SITES, PLANNED_FAILOVER, VACATE_CACHE};
use bloodraven_types::cache::{CachePhase, CacheSiteStatus, DragonflyStatus};
use bloodraven_types::enums::Durability;
use bloodraven_types::expiring;
use bloodraven_types::group::{FailoverRecord, SiteStatus};
use bloodraven_types::hold::StandingHold;
use bloodraven_types::pods::{INSTANCE_LABEL, NAME_LABEL, SITE_LABEL};
use bloodraven_types::released_text::SETTINGS_REJECTION;
use bloodraven_types::{Group, SiteName, SiteState};
use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::members::{Member, Workload, find};
use super::plan::{Step, VACATE_PERIOD, next_step};
use crate::fixture::{Fixture, now};

const SITES: [&str; 3] = ["iad", "pdx", "ord"];
const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";

/// A StatefulSet whose latest revision is `new`.
fn stateful_set(replicas: u32, labels: &Value) -> DynamicObject {
    let set = json!({
        "metadata": { "name": "db", "generation": 2 },
        "spec": { "replicas": replicas, "template": { "metadata": { "labels": labels } } },
        "status": { "observedGeneration": 2, "updateRevision": "new" },
    });
    serde_json::from_value(set).unwrap()
}

/// A ready pod whose UID is its name.
fn pod(name: &str, revision: &str, labels: &Value) -> DynamicObject {
    let mut pod = json!({
        "metadata": { "name": name, "uid": name, "labels": labels },
        "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
    });
    pod["metadata"]["labels"]["controller-revision-hash"] = json!(revision);
    pod["metadata"]["labels"][POD_NAME_LABEL] = json!(name);
    serde_json::from_value(pod).unwrap()
}

/// A ready MySQL member whose UID is its pod's name.
fn member(site: &str, pod: &str, is_outdated: bool) -> Member {
    Member {
        site: SiteName::new(site),
        workload: Workload::Mysql,
        pod: pod.to_owned(),
        uid: Some(pod.to_owned()),
        is_ready: true,
        is_outdated,
        revision: Some(if is_outdated { "old" } else { "new" }.to_owned()),
        next_revision: Some("new".to_owned()),
        live_change: None,
        has_rejected_settings: false,
        start_problem: None,
        next_series: None,
        key_secret: None,
        key: None,
        next_key: None,
    }
}

fn absent(site: &str, pod: &str) -> Member {
    Member {
        uid: None,
        is_ready: false,
        revision: None,
        ..member(site, pod, false)
    }
}

/// A pod is outdated by its revision, and absent while it is missing, terminating or its StatefulSet is unprocessed.
#[test]
fn only_a_settled_pod_can_be_outdated() {
    let group = Fixture::idle().group();
    let labels = json!({ NAME_LABEL: "mysql", INSTANCE_LABEL: "orders", SITE_LABEL: "pdx" });
    let mut sets = [stateful_set(1, &labels)];
    let (old, new) = ([pod("db-0", "old", &labels)], [pod("db-0", "new", &labels)]);
    assert_eq!(find(&group, &sets, &old), [member("pdx", "db-0", true)]);
    assert_eq!(find(&group, &sets, &new), [member("pdx", "db-0", false)]);
    assert_eq!(find(&group, &sets, &[]), [absent("pdx", "db-0")]);

    let mut terminating = old.clone();
    terminating[0].metadata.deletion_timestamp = serde_json::from_value(json!(now())).unwrap();
    assert_eq!(find(&group, &sets, &terminating), [absent("pdx", "db-0")]);
    sets[0].metadata.generation = Some(3);
    let pending = Member {
        next_revision: None,
        ..absent("pdx", "db-0")
    };
    assert_eq!(find(&group, &sets, &new), [pending]);
}

/// Sites that select the pods of one StatefulSet by name are found, including the one whose pod is missing.
#[test]
fn one_stateful_set_can_run_all_sites() {
    let mut group = Fixture::idle().group();
    for (ordinal, site) in group.spec.sites.iter_mut().enumerate() {
        site.pod_selector = [(POD_NAME_LABEL.to_owned(), format!("db-{ordinal}"))].into();
    }
    let labels = json!({ "app": "db" });
    let pods = [("db-0", "old"), ("db-1", "new"), ("db-3", "old")].map(|(name, revision)| pod(name, revision, &labels));
    let expected = [
        member("iad", "db-0", true),
        member("pdx", "db-1", false),
        absent("ord", "db-2"),
    ];
    assert_eq!(find(&group, &[stateful_set(4, &labels)], &pods), expected);
}

/// What a rollout can read. It holds no record of earlier steps, so each state is also the start of a new rollout.
struct Cluster {
    group: Group,
    members: Vec<Member>,
}

impl Cluster {
    /// Three healthy sites with caches, `iad` active. The pods `mysql-<site>` and `cache-<site>` are all up to date.
    fn current() -> Self {
        let mysql = SITES.map(|site| member(site, &format!("mysql-{site}"), false));
        let caches = SITES.map(|site| Member {
            workload: Workload::Cache,
            ..member(site, &format!("cache-{site}"), false)
        });
        let mut cluster = Self {
            group: Fixture::idle().group(),
            members: mysql.into_iter().chain(caches).collect(),
        };
        cluster.settle("iad");
        cluster
    }

    fn outdated(is_outdated: impl Fn(&str) -> bool) -> Self {
        let mut cluster = Self::current();
        for member in &mut cluster.members {
            member.is_outdated = is_outdated(&member.pod);
        }
        cluster
    }

    /// Reports all servers and caches as healthy, with `primary` active.
    fn settle(&mut self, primary: &str) {
        let server = |site: &str| SiteStatus {
            name: site.to_owned(),
            state: if site == primary {
                SiteState::Writable
            } else {
                SiteState::ReadOnly
            },
            last_seen: Some(now()),
            replicating: site != primary,
            seconds_behind_source: (site != primary).then_some(0),
            ..SiteStatus::default()
        };
        let cache = |site: &str| CacheSiteStatus {
            name: site.to_owned(),
            ready: true,
            ..CacheSiteStatus::default()
        };
        let status = &mut self.group.status;
        status.active_site = Some(SiteName::new(primary));
        status.sites = SITES.map(server).into();
        status.dragonfly = Some(Box::new(DragonflyStatus {
            active_site: Some(SiteName::new(primary)),
            sites: SITES.map(cache).into(),
            ..DragonflyStatus::default()
        }));
    }

    fn step(&self) -> Step {
        next_step(&self.group, &self.members, now())
    }

    #[track_caller]
    fn assert_waits(&self) {
        assert_matches!(self.step(), Step::Wait(_), "{:?}", self.step());
    }

    #[track_caller]
    fn assert_restarts(&mut self, pod: &str) {
        let expected = Step::Restart(self.member(pod).clone());
        assert_eq!(self.step(), expected);
    }

    fn member(&mut self, pod: &str) -> &mut Member {
        self.members.iter_mut().find(|member| member.pod == pod).unwrap()
    }

    fn server(&mut self, site: &str) -> &mut SiteStatus {
        let mut sites = self.group.status.sites.iter_mut();
        sites.find(|status| status.name == site).unwrap()
    }

    fn caches(&mut self) -> &mut DragonflyStatus {
        self.group.status.dragonfly.as_deref_mut().unwrap()
    }

    fn record_failover(&mut self, target: &str) {
        self.group.status.last_failover = Some(FailoverRecord {
            time: now(),
            target: SiteName::new(target),
            promotion_gtid_executed: None,
            last_replica_session: None,
        });
    }

    /// Replaces a pod, and checks that the rollout waits in each state until the new pod has caught up.
    fn replace(&mut self, old: &Member) {
        let (site, pod) = (old.site.as_str(), old.pod.as_str());
        let primary = self.group.status.active_site.clone().unwrap();
        assert_ne!(old.site, primary);
        // The status does not show the restart yet.
        *self.member(pod) = Member {
            workload: old.workload,
            ..absent(site, pod)
        };
        self.assert_waits();
        self.member(pod).uid = Some("replacement".to_owned());
        self.assert_waits();
        self.member(pod).is_ready = true;
        match old.workload {
            Workload::Mysql => {
                self.server(site).state = SiteState::Unreachable;
                self.assert_waits();
                self.server(site).state = SiteState::ReadOnly;
                self.server(site).seconds_behind_source = Some(60);
            }
            Workload::Cache => {
                let mut caches = self.caches().sites.iter_mut();
                caches.find(|cache| cache.name == site).unwrap().ready = false;
            }
        }
        self.assert_waits();
        self.settle(primary.as_str());
    }

    /// Moves the primary, and checks that the rollout waits for the request and for the status to follow.
    fn fail_over(&mut self, target: &str) {
        let annotations = &mut self.group.annotations;
        annotations.insert(PLANNED_FAILOVER.to_owned(), target.to_owned());
        self.assert_waits();
        self.group.annotations.remove(PLANNED_FAILOVER);
        self.record_failover(target);
        self.assert_waits();
        self.settle(target);
    }
}

fn failover() -> Step {
    Step::FailOver {
        source: SiteName::new("iad"),
        target: SiteName::new("pdx"),
    }
}

/// A rollout takes down one pod at a time, fails over once, and restarts the former primary's site last.
#[test]
fn a_rollout_restarts_the_primary_last() {
    let mut cluster = Cluster::outdated(|_| true);
    let restart = |cluster: &mut Cluster, pod: &str| {
        cluster.assert_restarts(pod);
        let old = cluster.member(pod).clone();
        cluster.replace(&old);
    };
    for pod in ["mysql-ord", "mysql-pdx", "cache-ord", "cache-pdx"] {
        restart(&mut cluster, pod);
    }
    assert_eq!(cluster.step(), failover());
    cluster.fail_over("pdx");
    for pod in ["mysql-iad", "cache-iad"] {
        restart(&mut cluster, pod);
    }
    assert_eq!(cluster.step(), Step::Done);
}

/// A replica that does not come back stops the rollout, and is restarted first once another change outdates it.
#[test]
fn a_replica_that_does_not_come_back_stops_the_rollout() {
    let mut cluster = Cluster::outdated(|pod| pod != "mysql-pdx");
    cluster.member("mysql-pdx").is_ready = false;
    cluster.server("pdx").state = SiteState::Unreachable;
    cluster.assert_waits();
    cluster.member("mysql-pdx").is_outdated = true;
    cluster.assert_restarts("mysql-pdx");
}

/// A site without a local pod must be healthy too, unless it is paused, and a paused site is not restarted.
#[test]
fn only_a_paused_site_is_skipped() {
    let (mut local, mut external) = (Cluster::outdated(|_| true), Cluster::outdated(|_| true));
    external.members.retain(|member| member.site.as_str() != "ord");
    external.server("ord").state = SiteState::Unreachable;
    external.assert_waits();
    for cluster in [&mut local, &mut external] {
        let annotations = &mut cluster.group.annotations;
        annotations.insert(PAUSED_SITES.to_owned(), "ord".to_owned());
        cluster.assert_restarts("mysql-pdx");
    }
}

/// A cache master that has not followed the primary is not restarted.
#[test]
fn the_cache_master_is_not_restarted() {
    let mut cluster = Cluster::outdated(|pod| pod == "cache-pdx");
    cluster.assert_restarts("cache-pdx");
    cluster.caches().active_site = Some(SiteName::new("pdx"));
    cluster.assert_waits();
}

/// A change to the caches alone moves only their master, whose old pod is not restarted during a takeover.
#[test]
fn a_change_to_the_caches_leaves_the_primary() {
    let (mut cluster, iad) = (Cluster::outdated(|pod| pod == "cache-iad"), SiteName::new("iad"));
    for left in [VACATE_PERIOD / 4, VACATE_PERIOD] {
        assert_eq!(cluster.step(), Step::MoveCache(iad.clone()));
        cluster
            .group
            .annotations
            .insert(VACATE_CACHE.to_owned(), expiring::request(&iad, now().after(left)));
    }
    cluster.assert_waits();
    cluster.caches().active_site = Some(SiteName::new("pdx"));
    cluster.assert_restarts("cache-iad");
    cluster.caches().phase = CachePhase::Promoting;
    cluster.assert_waits();
}

/// Under `SemiSync`, a replica is restarted only if the other replicas can acknowledge commits without it.
#[test]
fn a_required_acknowledger_is_not_restarted() {
    let mut cluster = Cluster::outdated(|_| true);
    cluster.group.spec.durability = Some(Durability::SemiSync);
    cluster.group.spec.semi_sync.wait_count = 1;
    cluster.assert_restarts("mysql-ord");
    cluster.group.spec.semi_sync.wait_count = 2;
    assert_matches!(cluster.step(), Step::Refuse(_));
}

/// A default group of two sites restarts its only replica, fails over to it, and restarts the former primary.
#[test]
fn two_sites_roll_without_a_floor() {
    let mut cluster = Cluster::outdated(|pod| pod.starts_with("mysql"));
    cluster.group.spec.sites.truncate(2);
    cluster.members.retain(|member| member.site.as_str() != "ord");
    cluster.assert_restarts("mysql-pdx");
    cluster.member("mysql-pdx").is_outdated = false;
    assert_matches!(cluster.step(), Step::FailOver { .. }, "{:?}", cluster.step());
    cluster.settle("pdx");
    cluster.assert_restarts("mysql-iad");
}

/// Any move waits for deployment holds. A failover waits for the cooldown only after an emergency, and is refused without a candidate.
#[test]
fn the_failover_waits_for_holds_and_the_cooldown() {
    let mut cluster = Cluster::outdated(|pod| pod == "mysql-iad");
    cluster.group.holds = vec![StandingHold {
        operation: "deploy".to_owned(),
        instance: "web".to_owned(),
        holder: "ci".to_owned(),
        until: now().after(Duration::from_secs(60)),
    }];
    cluster.assert_waits();
    let mut caches = Cluster::outdated(|pod| pod == "cache-iad");
    caches.group.holds = std::mem::take(&mut cluster.group.holds);
    caches.assert_waits();
    assert_eq!(cluster.step(), failover());

    cluster.record_failover("iad");
    assert_eq!(cluster.step(), failover());
    let emergency = json!({
        "runID": "0190b3f0-0000-7000-8000-000000000001", "revision": 9, "epoch": 1, "phase": "Ended", "cause": "PrimaryUnreachable",
        "startTime": now(), "message": "", "result": { "outcome": "Promoted", "completionTime": now() },
    });
    cluster.group.status.emergency = Some(serde_json::from_value(emergency).unwrap());
    assert_eq!(cluster.step(), failover(), "that run promoted no site");
    cluster.group.status.emergency.as_mut().unwrap().target_site = Some(SiteName::new("iad"));
    cluster.assert_waits();
    let expiry = now().after(cluster.group.spec.failover_cooldown.get());
    assert_eq!(next_step(&cluster.group, &cluster.members, expiry), failover());

    let annotations = &mut cluster.group.annotations;
    annotations.insert(PAUSED_SITES.to_owned(), "pdx".to_owned());
    assert_matches!(cluster.step(), Step::Refuse(_));
}

/// Dynamic settings reach the primary last, without a failover, and the only site of a group restarts although it is the primary.
#[test]
fn a_primary_stays_if_it_need_not_or_cannot_move() {
    let mut cluster = Cluster::outdated(|pod| ["mysql-iad", "mysql-pdx"].contains(&pod));
    for member in &mut cluster.members {
        member.live_change = member.is_outdated.then(|| super::settings::LiveChange {
            assignments: [("long_query_time".to_owned(), "2".to_owned())].into(),
            option_file: String::new(),
        });
    }
    for pod in ["mysql-pdx", "mysql-iad"] {
        assert_matches!(cluster.step(), Step::Reconfigure(member) if member.pod == pod);
        let member = cluster.members.iter_mut().find(|member| member.pod == pod).unwrap();
        member.is_outdated = false;
    }
    assert_eq!(cluster.step(), Step::Done);

    for pod in ["mysql-iad", "cache-iad"] {
        let mut cluster = Cluster::outdated(|other| other == pod);
        cluster.group.spec.sites.truncate(1);
        cluster.members.retain(|member| member.site.as_str() == "iad");
        cluster.assert_restarts(pod);
    }
}

/// A pod has rejected its settings only if a container ended with the message that the chart's script writes.
#[test]
fn rejected_settings_are_read_from_the_termination_message() {
    let script = include_str!("../../../../../k8s/charts/mysql-group/files/settings.sh");
    assert!(script.contains(&format!("rejection={SETTINGS_REJECTION:?}")));
    let labels = json!({ NAME_LABEL: "mysql", INSTANCE_LABEL: "orders", SITE_LABEL: "pdx" });
    for (message, expected) in [(SETTINGS_REJECTION, true), ("", false)] {
        let mut pod = pod("db-0", "new", &labels);
        let ended = json!({ "exitCode": 1, "message": format!("{message}\n") });
        pod.data["status"]["containerStatuses"] = json!([{ "lastState": { "terminated": ended } }]);
        let members = find(&Fixture::idle().group(), &[stateful_set(1, &labels)], &[pod]);
        assert_eq!(members[0].has_rejected_settings, expected);
    }
}

/// A healthy server that fell back to its previous settings stops the rollout, which resumes once they are corrected.
#[test]
fn rejected_settings_stop_the_rollout_until_they_change() {
    let mut cluster = Cluster::outdated(|pod| ["mysql-iad", "mysql-pdx"].contains(&pod));
    cluster.member("mysql-ord").has_rejected_settings = true;
    let step = cluster.step();
    assert_matches!(&step, Step::Refuse(reason) if reason.contains("logs mysql-ord"));
    cluster.member("mysql-ord").is_outdated = true;
    cluster.member("mysql-pdx").is_outdated = false;
    cluster.assert_restarts("mysql-ord");
}

/// No pod restarts while any would get an image of an older series than its data. A tag that names no series is not judged.
#[test]
fn an_older_series_is_refused() {
    let group = Fixture::idle().group();
    let labels = json!({ NAME_LABEL: "mysql", INSTANCE_LABEL: "orders", SITE_LABEL: "pdx" });
    for (image, is_refused) in [
        ("mysql:8.4", true),
        ("example.com:5000/percona:9.6.0-1", true),
        ("mysql:9.7.0", false),
        ("mysql:9", false),
        ("mysql:1.2", false),
        ("mysql:8.4@sha256:00", false),
        ("10.0.0.1:5000/8.4", false),
    ] {
        let mut set = stateful_set(1, &labels);
        set.data["spec"]["template"]["spec"] = json!({ "containers": [{ "name": "mysql", "image": image }] });
        let mut cluster = Cluster::outdated(|_| true);
        cluster.server("iad").version = Some("9.7.4-2".to_owned());
        cluster.members[0].next_series = find(&group, &[set], &[])[0].next_series;
        let step = cluster.step();
        assert_eq!(
            matches!(&step, Step::Refuse(why) if why.contains("9.7.4")),
            is_refused,
            "{image}: {step}"
        );
    }
}
