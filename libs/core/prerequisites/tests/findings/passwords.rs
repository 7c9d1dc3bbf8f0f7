//! Tests of the steps for a password that servers refuse.

use bloodraven_prerequisites::{Action, Role, steps};

use crate::world::{World, details, site};

fn refuse(world: &mut World, sites: &[&str]) {
    for name in sites {
        (world.refused).insert((site(name), Role::Controllers), "Access denied".to_owned());
    }
}

/// The site of each statement that sets the password, and whether it replicates.
fn changes(world: &World) -> Vec<(String, bool)> {
    let mut changes = Vec::new();
    for step in steps(&world.needs()) {
        if let Action::Run(all) | Action::RunUnfenced(all) | Action::RunLogged(all) = &step.act {
            let own = all.iter().filter(|sql| sql.display_text().contains("RETAIN CURRENT"));
            changes.extend(own.map(|_| (step.site.to_string(), matches!(step.act, Action::RunLogged(_)))));
        }
    }
    changes
}

/// No password is set while any server has two, whichever sites refuse the provided one.
#[test]
fn a_rotation_keeps_both_passwords() {
    for refusing in [&["pdx"][..], &["iad"], &["iad", "pdx", "ord"]] {
        for (holder, has_sidecar) in [("iad", true), ("iad", false), ("ord", true)] {
            let mut world = World::with_default_servers();
            world.prepare();
            world.server_mut("pdx").has_sidecar = has_sidecar;
            for account in &mut world.server_mut(holder).accounts {
                account.has_second_password = true;
            }
            refuse(&mut world, refusing);
            assert_eq!(changes(&world), [], "{refusing:?} {holder} {has_sidecar}");
            let output = details(&world.needs());
            assert!(output.contains("differs from the one provided"), "{output}");
        }
    }
}

/// A password that every site refuses reaches each server once, since a second time would remove the old one.
#[test]
fn a_new_password_is_set_once_on_each_server() {
    let replicated = [("iad", true)];
    let separate = [("iad", false), ("ord", false), ("pdx", false)];
    for (sidecars, expected) in [
        (&["pdx", "ord"][..], &replicated[..]),
        (&["ord"], &replicated),
        (&[], &separate),
    ] {
        let mut world = World::with_default_servers();
        world.prepare();
        for name in ["pdx", "ord"] {
            world.server_mut(name).has_sidecar = sidecars.contains(&name);
        }
        // Another of the primary's steps comes between those for the password.
        let mut accounts = world.server_mut("iad").accounts.iter_mut();
        accounts.find(|account| account.user == "fence").unwrap().locked = true;
        refuse(&mut world, &["iad", "pdx", "ord"]);
        let expected = Vec::from_iter(expected.iter().map(|&(name, is_logged)| (name.to_owned(), is_logged)));
        assert_eq!(changes(&world), expected, "{sidecars:?}");
    }
}
