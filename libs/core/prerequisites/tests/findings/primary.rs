//! Tests of the findings for a group whose primary cannot be determined.

use crate::world::{World, details, site};

/// While the active site cannot be inspected, the fixes that depend on it name that site, and leave the sidecars running.
#[test]
fn an_unreachable_primary_comes_first() {
    let mut world = World::with_default_servers();
    world.prepare();
    world.group.status.active_site = Some(site("iad"));
    world.servers.remove(&site("iad"));
    let pdx = world.server_mut("pdx");
    pdx.has_sidecar = true;
    pdx.accounts.clear();
    pdx.persisted.remove("super_read_only");
    let fixes = Vec::from_iter(world.needs().into_iter().filter_map(|need| need.finding.fix));
    let count = |text: &str| fixes.iter().filter(|fix| fix.contains(text)).count();
    assert!(count("fix the access to iad") >= 3, "{fixes:#?}");
    for wrong in ["stop the sidecar", "start the site's sidecar", "--primary"] {
        assert_eq!(count(wrong), 0, "{fixes:#?}");
    }
}

/// Among several servers without a source, the one with data is the primary. If that is ambiguous too, the user must
/// specify it.
#[test]
fn the_primary_is_not_guessed() {
    let mut world = World::with_default_servers();
    for server in world.servers.values_mut() {
        server.settings.channels.clear();
    }
    let output = details(&world.needs());
    assert!(output.contains("cannot determine the primary"), "{output}");
    world.server_mut("pdx").has_data = true;
    let output = details(&world.needs());
    assert!(
        output.contains("Some(SiteName(\"iad\")): the server does not replicate from pdx, and has no copy"),
        "{output}"
    );
}
