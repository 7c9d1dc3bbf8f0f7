//! A run succeeds only if the promoted target is the only writer.

use std::time::Duration;

use bloodraven_sim::fixture::{PEER, READER, SOURCE, TARGET};
use bloodraven_sim::server::Server;
use bloodraven_sim::{Kind, WorldState};
use bloodraven_types::Reason::ForeignWritable;
use bloodraven_types::fact::PromotionReach::Writable;
use bloodraven_types::{Outcome, Phase, SiteName, Warning};

use crate::common::{
    after, apply_fact, assert_took, ending, execute, execute_command, hang_server, make_target_writable,
    redelivered_command, timed, world_in_phase,
};
use crate::promote::{expect_failed, expect_promoted, reason};

/// A site of any role that became writable after the gate, or a source that accepted a write and was fenced again, is
/// detected after the promotion: the run ends in a hold that names the writer, and no site is fenced.
/// spec: PF-PRO-11, PF-HLD-01
#[test]
fn a_second_writer_causes_a_hold() {
    type Write = fn(&mut WorldState);
    let cases: [(&str, Write); 4] = [
        (SOURCE, |state| state.make_writable_manually(SOURCE)),
        (PEER, |state| state.make_writable_manually(PEER)),
        (READER, |state| state.make_writable_manually(READER)),
        (SOURCE, |state| {
            state.change(SOURCE, Server::open);
            state.client_write(&SiteName::new(SOURCE)).unwrap();
            state.change(SOURCE, Server::fence);
        }),
    ];
    for (writer, write) in cases {
        let world = world_in_phase(Phase::Promoting);
        world.state().expected_writers = 2;
        world.at(after(TARGET, Kind::OpenForWrites), write);
        let fact = execute(&world);
        assert_eq!(reason(&fact).1, Writable, "{writer}");
        assert!(
            expect_failed(&fact).ambiguous_sites.contains(&SiteName::new(writer)),
            "{writer}"
        );
        let group = apply_fact(&world, fact);
        assert_eq!(ending(&group), (Outcome::ManualRecoveryRequired, Some(ForeignWritable)));
        let hold = group.status.planned_failover_hold.unwrap();
        assert!(hold.ambiguous_sites.contains(&SiteName::new(writer)), "{hold:?}");
        assert!(world.journal().role_changes(writer).is_empty(), "{writer}");
        assert!(world.journal().role_changes(TARGET).ends_with(&[Kind::OpenForWrites]));
    }
}

/// A promoter that was paused past its deadline still detects a second writer in its final check. spec: PF-PRO-11
#[test]
fn a_writer_found_by_the_last_probe_causes_a_hold() {
    let world = world_in_phase(Phase::Promoting);
    world.state().expected_writers = 2;
    let given = redelivered_command(&world);
    make_target_writable(&world);
    world.state().make_writable_manually(PEER);
    world.run(world.time.sleep(Duration::from_secs(121))).unwrap();
    let fact = execute_command(&world, given).unwrap();
    assert_eq!(reason(&fact), (ForeignWritable, Writable));
    assert_eq!(ending(&apply_fact(&world, fact)).0, Outcome::ManualRecoveryRequired);
}

/// A site that was read-only at the gate and is now unresponsive delays publication by at most half a second and
/// produces a warning. spec: PF-PRO-11, PF-OBS-02
#[test]
fn a_site_unresponsive_at_the_confirmation_is_reported() {
    for site in [SOURCE, PEER, READER] {
        let world = world_in_phase(Phase::Promoting);
        world.at(after(TARGET, Kind::OpenForWrites), move |state| {
            state.change(site, hang_server)
        });
        let (fact, took) = timed(&world, || execute(&world));
        assert_eq!(expect_promoted(&fact).unreachable_peers, [SiteName::new(site)]);
        assert_took(took, 0.0..=0.9, site);
        let run = apply_fact(&world, fact).run().unwrap().clone();
        assert_eq!(run.promotion.unwrap().warnings, [Warning::UnreachablePeers]);
    }
}
