//! Publication: the role label of each site's pods.

use std::time::Duration;

use PublishedRole::{Fenced, Primary, Replica};
use bloodraven_group::primary;
use bloodraven_health::status::roles::{PublishedRole, published_roles, read_only_nodes};
use bloodraven_types::fact::PromotionReach::MayBeWritable;
use bloodraven_types::{Phase, Reason, SiteName, SiteRole, SiteState};

use crate::kit::{AMS, FRA, IAD, PDX, World, facts, groups, site};

fn roles_of(world: &World) -> Vec<(String, PublishedRole)> {
    published_roles(&world.group)
        .into_iter()
        .map(|(site, role)| (site.to_string(), role))
        .collect()
}

fn roles(iad: PublishedRole, pdx: PublishedRole) -> Vec<(String, PublishedRole)> {
    [(AMS, Replica), (FRA, Replica), (IAD, iad), (PDX, pdx)]
        .into_iter()
        .map(|(name, role)| (name.to_owned(), role))
        .collect()
}

/// The source is labeled fenced from the fence intent on, and the target becomes primary only once its promotion is
/// recorded. spec: PF-FEN-02, PF-PUB-01
#[test]
fn roles_change_at_the_fence_intent_and_the_recorded_promotion() {
    for phase in [Phase::Admitting, Phase::Deferred, Phase::Failed] {
        assert_eq!(roles_of(&World::at_phase(phase)), roles(Primary, Replica), "{phase}");
    }
    for phase in [
        Phase::Fencing,
        Phase::Draining,
        Phase::WaitingForLag,
        Phase::WaitingForDragonflySync,
        Phase::PromotingDragonfly,
        Phase::Promoting,
        Phase::RollingBack,
    ] {
        let world = World::at_phase(phase);
        assert_eq!(roles_of(&world), roles(Fenced, Replica), "{phase}");
        assert_eq!(primary::published(&world.group), None, "{phase}");
    }
    let mut world = World::at_phase(Phase::Promoting);
    world.apply_first_write(world.input_of(facts::promoted())).unwrap();
    assert_eq!(roles_of(&world), roles(Fenced, Primary), "recorded");
    world.apply_first_write(world.input_of(facts::published())).unwrap();
    assert_eq!(roles_of(&world), roles(Replica, Primary), "released");
    assert_eq!(roles_of(&World::at_phase(Phase::Publishing)), roles(Replica, Primary));
}

/// After a rollback the source is primary again even before it is probed, unless a second writer is observed.
/// spec: PF-RBK-07
#[test]
fn a_rollback_restores_the_primary_role() {
    let mut world = World::at_phase(Phase::RollingBack);
    world.group.status.active_site = None;
    world.deliver(facts::unfenced());
    assert_eq!(roles_of(&world), roles(Primary, Replica));
    groups::status_of(&mut world.group, PDX).state = SiteState::Writable;
    assert!(roles_of(&world).is_empty());
}

/// An observation from before a run ended never takes the role from the target, however late the next one comes; a
/// newer observation always counts. spec: PF-PUB-01
#[test]
fn an_older_observation_does_not_revert_the_roles() {
    let mut world = World::at_phase(Phase::Succeeded);
    let promoted = world.group.status.last_failover.clone().unwrap().time;
    assert_eq!(
        world.group.status.active_site,
        Some(site(IAD)),
        "as it was seen before the run"
    );
    for seen in [None, Some(promoted)] {
        for known in [IAD, PDX, FRA, AMS] {
            groups::status_of(&mut world.group, known).last_seen = seen;
        }
        assert_eq!(roles_of(&world), roles(Replica, Primary), "{seen:?}");
        let mut unsettled = world.clone();
        unsettled.group.status.active_site = None;
        assert_eq!(roles_of(&unsettled), roles(Replica, Primary), "{seen:?}");
    }
    groups::status_of(&mut world.group, PDX).last_seen = Some(promoted.after(Duration::from_secs(1)));
    assert_eq!(
        roles_of(&world),
        roles(Primary, Replica),
        "an administrator moved the role"
    );
    world.group.status.active_site = None;
    assert!(roles_of(&world).is_empty());
}

/// After a run, or without one, the roles follow the active site.
#[test]
fn between_runs_the_roles_follow_the_active_site() {
    let mut world = World::at_phase(Phase::Succeeded);
    world.group.status.active_site = Some(site(PDX));
    assert_eq!(roles_of(&world), roles(Replica, Primary));
    assert_eq!(roles_of(&World::orders()), roles(Primary, Replica));
}

/// With no known primary and no run in progress, the labels are left unchanged.
#[test]
fn without_a_primary_nothing_is_published() {
    let mut world = World::orders();
    world.group.status.active_site = None;
    assert!(roles_of(&world).is_empty());
    let mut world = World::at_phase(Phase::Promoting);
    world.deliver(facts::promotion_failed(Reason::TargetLost, MayBeWritable));
    world.group.status.active_site = None;
    assert!(roles_of(&world).is_empty());
}

/// Nodes are tainted read-only at every site with a selector except the primary's and the readers', and no taint
/// changes while the role is moving.
#[test]
fn the_nodes_of_other_sites_are_read_only() {
    let selecting = |phase: Phase| {
        let mut world = World::at_phase(phase);
        for site in &mut world.group.spec.sites {
            site.taint_node_selector
                .insert("site".to_owned(), site.name.to_string());
        }
        world.group
    };
    let settled = selecting(Phase::Admitting);
    let nodes = read_only_nodes(&settled).unwrap();
    assert!(settled.spec.sites.iter().any(|site| site.role == SiteRole::ReadOnly));
    for site in &settled.spec.sites {
        let wanted = (site.role != SiteRole::ReadOnly).then_some(site.name.as_str() != IAD);
        assert_eq!(nodes.get(&site.name).copied(), wanted, "{}", site.name);
    }
    assert_eq!(read_only_nodes(&selecting(Phase::Fencing)), None);
    let without = World::at_phase(Phase::Admitting);
    assert!(read_only_nodes(&without.group).unwrap().is_empty());
}

/// At most one site is published as primary in any phase.
#[test]
fn there_is_at_most_one_primary() {
    for phase in Phase::ALL.iter().copied() {
        let world = World::at_phase(phase);
        let primaries: Vec<SiteName> = published_roles(&world.group)
            .into_iter()
            .filter(|(_, role)| *role == Primary)
            .map(|(site, _)| site)
            .collect();
        assert!(primaries.len() <= 1, "{phase}: {primaries:?}");
        assert_eq!(primaries.first(), primary::published(&world.group), "{phase}");
    }
}
