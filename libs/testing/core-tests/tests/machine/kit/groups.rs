//! The test group: `orders`, with two candidates, a disaster recovery site and a reader.

use std::collections::BTreeMap;

use bloodraven_group::run::step::Write;
use bloodraven_types::enums::OnSyncTimeout;
use bloodraven_types::group::{
    ClaimKind, ClaimStatus, DragonflyPlannedFailoverSpec, DragonflySpec, FailoverRecord, PlannedFailoverHold,
    PlannedFailoverSpec, SemiSyncInForce, SemiSyncStatus, SidecarSpec, SiteSpec, SiteStatus, WriteLeaseSpec,
};
use bloodraven_types::hold::StandingHold;
use bloodraven_types::{
    ConfigDuration, Epoch, Group, GroupKey, GroupSpec, GroupStatus, ObjectUid, Reason, ResourceVersion, RunId,
    ServerUuid, SiteName, SiteRole, SiteState, Timestamp, annotation,
};
use uuid::Uuid;

/// The initial primary.
pub(crate) const IAD: &str = "iad";
/// The candidate that the tests promote.
pub(crate) const PDX: &str = "pdx";
/// The disaster recovery site.
pub(crate) const FRA: &str = "fra";
/// The reader.
pub(crate) const AMS: &str = "ams";

/// The time `seconds` after 2026-04-20T14:32:00Z.
pub(crate) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_unix_seconds(1_776_695_520 + seconds)
}

/// A site's name.
pub(crate) fn site(name: &str) -> SiteName {
    SiteName::new(name)
}

/// The UUID of a site's initial server.
pub(crate) fn server(name: &str) -> ServerUuid {
    let number = match name {
        IAD => 1,
        PDX => 2,
        FRA => 3,
        AMS => 4,
        other => 1000 + u128::try_from(other.len()).unwrap(),
    };
    ServerUuid::new(Uuid::from_u128(number))
}

/// The GTID set with `range` from the site's server, in MySQL's format.
pub(crate) fn gtids(name: &str, range: &str) -> String {
    format!("{}:{range}", server(name))
}

fn site_spec(name: &str, role: SiteRole) -> SiteSpec {
    SiteSpec {
        name: site(name),
        role,
        host: format!("{name}.example"),
        port: 3306,
        admin_port: None,
        lb_ip: None,
        pod_selector: BTreeMap::new(),
        taint_node_selector: BTreeMap::new(),
        sidecar_port: SiteSpec::SIDECAR_PORT,
        dragonfly: None,
    }
}

fn site_status(name: &str, state: SiteState) -> SiteStatus {
    SiteStatus {
        name: name.to_owned(),
        state,
        server_uuid: Some(server(name)),
        replicating: state == SiteState::ReadOnly,
        ..SiteStatus::default()
    }
}

/// `orders` with `iad` active and everything healthy.
pub(crate) fn orders() -> Group {
    Group {
        key: GroupKey::new("shop", "orders"),
        uid: ObjectUid::new("uid-1"),
        resource_version: ResourceVersion::new("1"),
        generation: 7,
        annotations: BTreeMap::new(),
        spec: GroupSpec {
            sites: vec![
                site_spec(IAD, SiteRole::PrimaryCandidate),
                site_spec(PDX, SiteRole::PrimaryCandidate),
                site_spec(FRA, SiteRole::DisasterRecovery),
                site_spec(AMS, SiteRole::ReadOnly),
            ],
            retired_sites: Vec::new(),
            failover_cooldown: ConfigDuration::seconds(300),
            poll_interval: ConfigDuration::seconds(2),
            failure_threshold: 3,
            recovery_threshold: 2,
            planned_failover: PlannedFailoverSpec::default(),
            dragonfly: None,
            dns: None,
            sidecar: SidecarSpec::default(),
            write_lease: WriteLeaseSpec { enabled: false },
            split_brain_policy: bloodraven_types::group::SplitBrainPolicySpec::default(),
            replication: bloodraven_types::group::ReplicationSpec::default(),
            durability: Some(bloodraven_types::enums::Durability::Async),
            semi_sync: bloodraven_types::group::SemiSyncSpec::default(),
            clone_timeout: ConfigDuration::seconds(3600),
            connection_drain_timeout: ConfigDuration::seconds(30),
            credentials: None,
            binary_logs: None,
            source: None,
        },
        status: GroupStatus {
            active_site: Some(site(IAD)),
            sites: vec![
                site_status(IAD, SiteState::Writable),
                site_status(PDX, SiteState::ReadOnly),
                site_status(FRA, SiteState::ReadOnly),
                site_status(AMS, SiteState::ReadOnly),
            ],
            ..GroupStatus::default()
        },
        holds: Vec::new(),
        problems: Vec::new(),
    }
}

/// Adds a cache with this policy.
pub(crate) fn with_cache(group: &mut Group, on_sync_timeout: OnSyncTimeout) {
    group.spec.dragonfly = Some(DragonflySpec {
        enabled: true,
        planned_failover: DragonflyPlannedFailoverSpec {
            on_sync_timeout,
            ..DragonflyPlannedFailoverSpec::default()
        },
        ..DragonflySpec::default()
    });
}

/// The status of a site.
pub(crate) fn status_of<'a>(group: &'a mut Group, name: &str) -> &'a mut SiteStatus {
    group.status.sites.iter_mut().find(|site| site.name == name).unwrap()
}

/// The spec of a site.
pub(crate) fn spec_of<'a>(group: &'a mut Group, name: &str) -> &'a mut SiteSpec {
    group
        .spec
        .sites
        .iter_mut()
        .find(|site| site.name.as_str() == name)
        .unwrap()
}

/// Records in the status a failover to `target`, `seconds` after the test's start (negative for before).
pub(crate) fn record_failover(group: &mut Group, target: &str, seconds: i64) {
    group.status.last_failover = Some(FailoverRecord {
        time: at(seconds),
        target: site(target),
        promotion_gtid_executed: None,
        last_replica_session: None,
    });
}

/// Records a failover to `target` in the annotations.
pub(crate) fn annotate_failover(group: &mut Group, time: &str, target: &str) {
    let record = [
        (annotation::LAST_FAILOVER, time),
        (annotation::LAST_FAILOVER_TARGET, target),
    ];
    for (key, value) in record {
        group.annotations.insert(key.to_owned(), value.to_owned());
    }
}

/// Every claim kind except a planned failover.
pub(crate) const OTHER_CLAIM_KINDS: [ClaimKind; 7] = [
    ClaimKind::Emergency,
    ClaimKind::Update,
    ClaimKind::Restore,
    ClaimKind::Bootstrap,
    ClaimKind::KeyringRotation,
    ClaimKind::Recovery,
    ClaimKind::DragonflyUpgrade,
];

/// A claim of `kind` held by another controller.
pub(crate) fn other_claim(kind: ClaimKind) -> ClaimStatus {
    ClaimStatus {
        epoch: Epoch::new(4),
        kind: Some(kind),
        holder: Some("another-program".to_owned()),
        since: Some(at(0)),
        ..ClaimStatus::default()
    }
}

/// The automation hold left by the run `run_id`.
pub(crate) fn hold(run_id: RunId) -> PlannedFailoverHold {
    PlannedFailoverHold {
        run_id,
        reason: Reason::ForeignWritable,
        source_site: Some(site(IAD)),
        target_site: site(PDX),
        ambiguous_sites: vec![site(IAD), site(PDX)],
        hold_time: at(0),
    }
}

/// A deployment hold that defers planned failovers.
pub(crate) fn deployment_hold(instance: &str, until: i64) -> StandingHold {
    StandingHold {
        operation: "deploy".to_owned(),
        instance: instance.to_owned(),
        holder: "ci".to_owned(),
        until: at(until),
    }
}

/// Applies a committed write to the group.
pub(crate) fn apply(group: &mut Group, write: Write) {
    match write {
        Write::Status(status) => group.status = *status,
        Write::Annotations(changes) => {
            for (key, value) in changes {
                match value {
                    Some(value) => group.annotations.insert(key, value),
                    None => group.annotations.remove(&key),
                };
            }
        }
    }
}

/// The record of a failover to `target`.
pub(crate) fn failover_to(target: &str) -> bloodraven_types::group::FailoverRecord {
    bloodraven_types::group::FailoverRecord {
        time: at(0),
        target: target.into(),
        promotion_gtid_executed: None,
        last_replica_session: None,
    }
}

/// Records that the commits of `primary` wait for one acknowledgement of `members`.
pub(crate) fn set_in_sync(group: &mut Group, primary: &str, members: &[&str]) {
    group.status.semi_sync = Some(SemiSyncStatus {
        ackers: members.iter().map(|name| site(name)).collect(),
        in_force: Some(SemiSyncInForce {
            server_uuid: server(primary),
            wait_count: 1,
        }),
        ..SemiSyncStatus::default()
    });
}
