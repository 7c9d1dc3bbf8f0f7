//! Tests of the replacement of guards while the sidecars run.

use crate::world::World;

fn prepared_world() -> World {
    let mut world = World::with_default_servers();
    world.prepare();
    for server in world.servers.values_mut() {
        server.has_sidecar = true;
    }
    world.prepare();
    world
}

/// A replica with a sidecar is taken offline for its new guard, and the primary is not.
#[test]
fn a_guard_is_replaced_while_the_sidecar_runs() {
    let mut world = prepared_world();
    for site in ["iad", "pdx"] {
        world.server_mut(site).guard.as_mut().unwrap().body = "BEGIN END".to_owned();
    }
    let plan = world.prepare();
    let steps: Vec<&str> = plan
        .lines()
        .filter(|line| line.starts_with("Tables") || line.starts_with("Guard"))
        .collect();
    assert_eq!(steps, ["Tables pdx offline", "Guard iad run"], "{plan}");
    assert_eq!(world.prepare(), "");
}

/// A replica that was left offline is brought back, unless an administrator has persisted the setting.
#[test]
fn offline_mode_is_cleared_unless_it_is_persisted() {
    for is_persisted in [false, true] {
        let mut world = prepared_world();
        let server = world.server_mut("pdx");
        server
            .settings
            .variables
            .insert("offline_mode".to_owned(), "ON".to_owned());
        if is_persisted {
            server.persisted.insert("offline_mode".to_owned(), "ON".to_owned());
        }
        let needs = world.needs();
        let is_cleared = needs
            .iter()
            .any(|need| need.finding.detail.contains("offline_mode") && !need.steps.is_empty());
        assert_eq!(is_cleared, !is_persisted, "{needs:?}");
    }
}

/// The sidecar's account gets the privileges for a purge only once the group opts in.
#[test]
fn opting_in_to_the_purge_extends_the_sidecars_account() {
    let mut world = crate::world::World::with_default_servers();
    assert!(!world.prepare().contains("BINLOG_ADMIN"));
    world.group = crate::world::group(&serde_json::json!({ "binaryLogs": { "autoPurge": true } }));
    let plan = world.prepare();
    for grant in [
        "GRANT BINLOG_ADMIN, RELOAD",
        "GRANT bloodraven_kill TO 'fence'@'localhost'",
    ] {
        assert!(plan.contains(grant), "{plan}");
    }
    assert!(!world.prepare().contains("BINLOG_ADMIN"));
}
