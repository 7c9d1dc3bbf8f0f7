//! Tests of the steps for a password that only a replica refuses.

use bloodraven_prerequisites::{Role, steps};

use crate::world::{World, site};

/// A replica gets its password through the primary, unless that would replace one of the primary's two passwords.
#[test]
fn a_rotation_keeps_both_passwords() {
    for (is_rotating, has_sidecar, changed) in [
        (false, true, Some("iad")),
        (true, true, None),
        (true, false, Some("pdx")),
    ] {
        let mut world = World::with_default_servers();
        world.prepare();
        world.server_mut("pdx").has_sidecar = has_sidecar;
        for account in &mut world.server_mut("iad").accounts {
            account.has_second_password = is_rotating;
        }
        let refusal = "Access denied".to_owned();
        world.refused.insert((site("pdx"), Role::Controllers), refusal);
        let mut needs = world.needs();
        needs.retain(|need| need.finding.detail.contains("differs from the one provided"));
        assert_eq!(needs.len(), 1);
        let sites = Vec::from_iter(steps(&needs).into_iter().map(|step| step.site));
        assert_eq!(sites, Vec::from_iter(changed.map(site)), "{needs:#?}");
    }
}
