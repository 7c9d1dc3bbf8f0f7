//! The follow-up work that a finished run leaves for the topology manager.

use bloodraven_group::run::follow_up::{fenced_source, last_failover_target, unconfirmed_target};
use bloodraven_group::run::step::{Effect, LogLine};
use bloodraven_types::fact::PromotionReach::MayBeWritable;
use bloodraven_types::fact::UnfenceObstacle;
use bloodraven_types::marker::SCHEMA_VERSION;
use bloodraven_types::{Outcome, Phase, Reason, SiteRole, TerminalMarker, annotation};

use crate::kit::{FRA, IAD, PDX, World, at, facts, groups, server, site};

fn world_with_unconfirmed_promotion(reason: Reason) -> World {
    let mut world = World::orders();
    groups::record_failover(&mut world.group, IAD, -100_000);
    world.annotate(PDX);
    world.deliver_all([facts::granted(), facts::fenced(), facts::drained(), facts::caught_up()]);
    world.advance_clock(9);
    world.deliver(facts::promotion_failed(reason, MayBeWritable));
    assert_eq!(world.ending(), (Outcome::PromotedUnconfirmed, Some(reason)));
    world
}

/// The run's own fence is named for re-assertion with its server and GTID set, and logged once. spec: PF-HEA-01
#[test]
fn an_attributable_fence_is_named() {
    let world = World::left_fenced(UnfenceObstacle::StatementsFailed);
    let named = fenced_source(&world.group).expect("named");
    assert_eq!((named.site, named.server_uuid), (site(IAD), server(IAD)));
    assert_eq!(named.gtid_set, Some(facts::fenced_set()));
    assert_eq!(world.log_lines(), [&LogLine::NamedForReassert { site: site(IAD) }]);
    let position = |wanted: fn(&Effect) -> bool| world.effects.iter().position(wanted);
    let named = position(|effect| matches!(effect, Effect::Log(_)));
    let released = position(|effect| matches!(effect, Effect::Released { .. }));
    assert!(named < released, "named before the claim is released");
}

/// No site is named if the fence is not provably the run's, the run changed nothing, a site was removed or demoted, or
/// the rollback succeeded. spec: PF-HEA-01
#[test]
fn a_fence_that_is_not_the_runs_is_never_named() {
    let not_ours = World::left_fenced(UnfenceObstacle::FenceNotAttributable);
    assert_eq!(
        (fenced_source(&not_ours.group), not_ours.log_lines()),
        (None, Vec::new())
    );
    let mut moved = World::at_phase(Phase::Fencing);
    moved.deliver(facts::fence_failed(Reason::AuthorityChanged));
    moved.deliver(facts::unfence_failed(UnfenceObstacle::StatementsFailed));
    moved.assert_ended(Outcome::SourceLeftFenced, Reason::AuthorityChanged);
    assert_eq!(fenced_source(&moved.group), None);
    let mut gone = World::at_phase(Phase::WaitingForLag);
    gone.drop_site(PDX);
    gone.tick();
    gone.assert_ended(Outcome::SourceLeftFenced, Reason::UnknownSite);
    assert_eq!(fenced_source(&gone.group), None);
    let mut back = World::at_phase(Phase::RollingBack);
    back.deliver(facts::unfenced());
    assert_eq!(fenced_source(&back.group), None);
    let mut demoted = World::left_fenced(UnfenceObstacle::StatementsFailed);
    groups::spec_of(&mut demoted.group, IAD).role = SiteRole::DisasterRecovery;
    assert_eq!(fenced_source(&demoted.group), None);
}

/// A later failover to another site cancels the re-assertion of the source, but a failover record that names the source
/// does not. spec: PF-HEA-01
#[test]
fn a_later_failover_cancels_the_reassert() {
    let mut world = World::left_fenced(UnfenceObstacle::StatementsFailed);
    groups::record_failover(&mut world.group, IAD, 50);
    assert!(fenced_source(&world.group).is_some());
    groups::record_failover(&mut world.group, FRA, 60);
    assert_eq!(fenced_source(&world.group), None);
    groups::annotate_failover(&mut world.group, "junk", FRA);
    groups::record_failover(&mut world.group, "gone", 70);
    assert_eq!(
        fenced_source(&world.group),
        None,
        "a record that cannot be read names no site"
    );
}

/// The unconfirmed target is named without changing the existing failover record, and stays named when a later request
/// replaces the run's status. spec: PF-HEA-03, PF-PUB-03
#[test]
fn an_unconfirmed_target_is_named() {
    let mut world = world_with_unconfirmed_promotion(Reason::TargetLost);
    let record = world.group.status.last_failover.clone().unwrap();
    assert_eq!(
        (record.target, record.time),
        (site(IAD), at(-100_000)),
        "no cooldown begins"
    );
    assert_eq!(last_failover_target(&world.group), Some(site(PDX)));
    assert_eq!(world.log_lines(), Vec::<&LogLine>::new());
    world.annotate(FRA);
    assert_eq!(world.ending().0, Outcome::NotStarted);
    assert_eq!(unconfirmed_target(&world.group).unwrap().target, site(PDX));
    groups::record_failover(&mut world.group, IAD, 100);
    assert_eq!(unconfirmed_target(&world.group), None, "another failover was recorded");
    assert_eq!(last_failover_target(&world.group), Some(site(IAD)));
}

/// A foreign failover recorded before the terminal write leaves the target unnamed, which is logged; the run's own
/// record does not. spec: PF-HEA-03
#[test]
fn another_failover_leaves_the_target_unnamed() {
    let marked = |record: fn(&mut World)| {
        let mut world = World::at_phase(Phase::Promoting);
        let marker = TerminalMarker {
            schema_version: SCHEMA_VERSION,
            run_id: world.run().run_id,
            outcome: Outcome::PromotedUnconfirmed,
            reason: Some(Reason::TargetLost),
            warnings: Vec::new(),
        };
        world
            .group
            .annotations
            .insert(annotation::TERMINAL.to_owned(), marker.to_string());
        assert_eq!(
            unconfirmed_target(&world.group),
            None,
            "only the terminal write has the full result"
        );
        record(&mut world);
        world.tick();
        world.assert_ended(Outcome::PromotedUnconfirmed, Reason::TargetLost);
        world
    };
    let others = marked(|world| groups::annotate_failover(&mut world.group, &at(7).to_string(), FRA));
    assert_eq!(unconfirmed_target(&others.group), None);
    assert_eq!(last_failover_target(&others.group), Some(site(FRA)));
    assert_eq!(
        others.log_lines(),
        [&LogLine::UnconfirmedTargetNotNamed { target: site(PDX) }]
    );

    let own = marked(|world| {
        groups::annotate_failover(&mut world.group, &at(7).to_string(), PDX);
        let watermark = annotation::LAST_FAILOVER_WATERMARK.to_owned();
        world.group.annotations.insert(watermark, facts::fenced_set());
    });
    assert_eq!(unconfirmed_target(&own.group).unwrap().target, site(PDX));
    assert_eq!(own.log_lines(), Vec::<&LogLine>::new());
    let undisturbed = marked(|_| {});
    assert_eq!(unconfirmed_target(&undisturbed.group).unwrap().target, site(PDX));
}

/// A run that ended without any controller checking the servers names no target. spec: PF-HEA-03, PF-CLM-07
#[test]
fn a_run_that_no_controller_probed_names_nothing() {
    let mut gone = World::at_phase(Phase::Promoting);
    gone.drop_site(IAD);
    gone.tick();
    gone.assert_ended(Outcome::PromotedUnconfirmed, Reason::UnknownSite);
    assert_eq!(unconfirmed_target(&gone.group), None);
    assert_eq!(last_failover_target(&gone.group), None);
}
