//! The plans for a replica, by mandate, state of its channel, and duty.

use bloodraven_group::durability::{self, AckDuty};
use bloodraven_gtid::GtidSet;
use bloodraven_reconcile::replica::{
    Acknowledger, Action, Change, Convergence, Desired, Generation, Mandate, RecordChange, Spare,
};
use bloodraven_types::enums::{ConvergenceReason, ConvergenceState, Durability};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, Phase, ProblemCode, RunId, SiteRole};

use crate::kit::replica::{Replica, history};
use crate::kit::{FRA, IAD, PDX, World, groups, gtids, server, site};

const DUTIES: [AckDuty; 3] = [AckDuty::Acknowledge, AckDuty::StandBy, AckDuty::Never];

/// The state of the channel, then what convergence, a pass under a tool's claim, and the move of a spare do to it.
const TABLE: [(&str, &str, &str, &str); 16] = [
    ("", "", "", "stop repoint"),
    ("detached", "set-source receive start", "", ""),
    ("chained", "stop repoint receive start", "", ""),
    ("no-receiver", "stop receive start", "receive", ""),
    ("no-applier", "receive start", "", ""),
    ("no-receiver no-applier", "stop receive start", "", ""),
    ("no-receiver connecting", "", "", ""),
    ("no-receiver paused", "", "receive", ""),
    ("no-receiver denied", "stop repoint receive start", "receive", ""),
    ("no-applier until", "", "", ""),
    ("chained no-applier", "stop apply repoint receive start", "", ""),
    ("no-applier corrupt", "stop stop-both set-source receive start", "", ""),
    ("errant", "", "", "stop receive"),
    ("errant no-receiver", "", "", ""),
    ("errant no-receiver no-applier", "apply", "", ""),
    ("chained writable", "", "", ""),
];

/// A `SemiSync` group whose status agrees with this duty of `fra`.
fn group(duty: AckDuty) -> Group {
    let mut group = groups::orders();
    group.spec.durability = Some(Durability::SemiSync);
    for name in [IAD, PDX, FRA] {
        group = RecordChange::List {
            site: site(name),
            is_enabled: false,
            server: None,
        }
        .apply(&group)
        .unwrap();
    }
    match duty {
        AckDuty::Acknowledge => return group,
        AckDuty::StandBy => groups::status_of(&mut group, FRA).source_delay_seconds = 60,
        AckDuty::Never => groups::spec_of(&mut group, FRA).role = SiteRole::ReadOnly,
    }
    assert_eq!(
        durability::ack_duty(&group, &site(IAD), group.site(&site(FRA)).unwrap()),
        duty
    );
    RecordChange::Exclude(site(FRA), Generation::of(&group))
        .apply(&group)
        .unwrap()
}

fn replica(group: Group, state: &str) -> Replica {
    let mut replica = Replica::new(group);
    for word in state.split_whitespace() {
        let channel = &mut replica.server.channels[0];
        match word {
            "detached" => replica.server.channels.clear(),
            "chained" => (channel.source_host, channel.source_uuid) = ("pdx.example".to_owned(), Some(server(PDX))),
            "no-receiver" => channel.io_running = false,
            "no-applier" => channel.sql_running = false,
            "denied" => channel.io_error = Some("1045: access denied".to_owned()),
            "full" => channel.io_error = Some("1040: too many connections".to_owned()),
            "corrupt" => channel.sql_error = Some("13121: relay log read failure".to_owned()),
            "failing" => channel.sql_error = Some("1062: duplicate entry".to_owned()),
            "connecting" => replica.settings.connecting = true,
            "paused" => replica.settings.is_receiver_paused = true,
            "positions" => replica.settings.auto_position = false,
            "until" => replica.settings.until = Some("SQL_BEFORE_GTIDS".to_owned()),
            "errant" => replica.server.gtid_executed += &format!(",{}", gtids(PDX, "1")),
            "ahead" => replica.server.gtid_executed = gtids(IAD, "1-11"),
            "writable" => replica.server.super_read_only = false,
            other => panic!("unknown state {other}"),
        }
    }
    replica
}

/// The changes to the channel, without repetitions.
fn channel_changes(replica: &Replica) -> String {
    let mut words = Vec::from_iter(replica.changes().filter_map(|change| match change {
        Change::StopReceiver => Some("stop"),
        Change::StartReceiver => Some("receive"),
        Change::StartApplier => Some("apply"),
        Change::StopThreads => Some("stop-both"),
        Change::StartThreads => Some("start"),
        Change::RepointReceiver(_) => Some("repoint"),
        Change::SetSource(..) => Some("set-source"),
        Change::SetDelay(_)
        | Change::Detach
        | Change::Acknowledge(_)
        | Change::RequireAcknowledgements(_)
        | Change::SetTls(_)
        | Change::StartApplierBefore(_)
        | Change::FollowSource(..)
        | Change::StopWaiting => None,
    }));
    words.dedup();
    words.join(" ")
}

fn converging_mandates() -> [Mandate; 2] {
    [
        Mandate::Unclaimed,
        Mandate::AfterPromotion(World::at_phase(Phase::Promoting).run_ref()),
    ]
}

fn under_claim(mut group: Group) -> Group {
    group.status.claim = Some(groups::other_claim(ClaimKind::Recovery));
    groups::status_of(&mut group, IAD).problems = vec![SiteProblem::new(ProblemCode::CommitsBlocked, &[], "")];
    group
}

/// Convergence makes the smallest change for each state, and leaves exactly the listed sites acknowledging. spec: PF-TOP-04
#[test]
fn convergence_follows_the_table() {
    for (state, expected, ..) in TABLE {
        for duty in DUTIES {
            for mandate in converging_mandates() {
                let mut replica = replica(group(duty), state);
                replica.run(mandate, Convergence::default()).unwrap();
                assert_eq!(channel_changes(&replica), expected, "{state}, {duty:?}");
                assert_eq!(replica.acknowledges, duty == AckDuty::Acknowledge, "{state}, {duty:?}");
            }
        }
    }
}

/// Under a tool's claim only a receiver is started, only for hanging commits, and never on the tool's own site.
#[test]
fn a_pass_under_a_claim_follows_the_table() {
    for (state, _, expected, _) in TABLE {
        for duty in DUTIES {
            let mut helper = replica(under_claim(group(duty)), state);
            let is_connected = helper
                .server
                .channels
                .iter()
                .any(|channel| channel.io_running && channel.source_uuid == Some(server(IAD)));
            helper.run(Mandate::SemiSync, Acknowledger::default()).unwrap();
            let expected = match duty {
                AckDuty::StandBy if is_connected => "stop receive",
                AckDuty::StandBy | AckDuty::Acknowledge => expected,
                AckDuty::Never => "",
            };
            assert_eq!(channel_changes(&helper), expected, "{state}, {duty:?}");

            let (mut flowing, mut claimed) = (under_claim(group(duty)), under_claim(group(duty)));
            groups::status_of(&mut flowing, IAD).problems.clear();
            claimed.status.claim.as_mut().unwrap().site = Some(site(FRA));
            for mut replica in [flowing, claimed].map(|group| replica(group, state)) {
                assert_eq!(replica.run(Mandate::SemiSync, Acknowledger::default()), None);
                assert_eq!(replica.actions, [], "{state}, {duty:?}");
            }
        }
    }
}

/// Only a replica that follows the primary is moved, and only once the target has all of its transactions.
#[test]
fn the_move_of_a_spare_follows_the_table() {
    for (state, .., expected) in TABLE {
        for duty in DUTIES {
            let mut replica = replica(group(duty), state);
            let plan = Spare::new(server(IAD), std::slice::from_ref(&replica.settings), GtidSet::new());
            let is_moved = plan.and_then(|plan| replica.run(Mandate::Spare(RunId::UNKNOWN), plan)) == Some(true);
            assert_eq!(
                (channel_changes(&replica).as_str(), is_moved),
                (expected, state.is_empty()),
                "{state}, {duty:?}"
            );
        }
    }
}

/// A converged replica is only read: no plan locks it, changes it or writes the status.
#[test]
fn a_converged_replica_needs_no_change() {
    for duty in DUTIES {
        let mut replica = replica(group(duty), "");
        for mandate in converging_mandates() {
            assert_eq!(
                replica.run(mandate, Convergence::default()).unwrap().state,
                ConvergenceState::Converged
            );
        }
        for plan in [Acknowledger::BEFORE_ATTACHING, Acknowledger::default()] {
            assert_eq!(replica.run(Mandate::SemiSync, plan), Some(None));
        }
        assert_eq!(replica.actions, [], "{duty:?}");
    }
}

/// Transactions that the primary lacks block a replica in any state, even if they have the primary's UUID. spec: PF-TOP-04
#[test]
fn a_diverged_replica_is_blocked() {
    for divergence in ["errant", "ahead"] {
        for state in ["", "chained", "no-receiver", "chained no-receiver", "detached"] {
            let mut replica = replica(group(AckDuty::Acknowledge), &format!("{divergence} {state}"));
            let result = replica.run(Mandate::Unclaimed, Convergence::default()).unwrap();
            assert_eq!(
                (result.reason, replica.changes().count()),
                (ConvergenceReason::GTIDDiverged, 0)
            );
        }
    }
}

/// A readable relay log with transactions that the site may have acknowledged is deleted only once another site has applied them.
#[test]
fn no_relay_log_is_discarded_without_evidence() {
    let discard =
        |change: &Change| matches!(change, Change::SetSource(_, lost) if lost.to_string() == gtids(IAD, "9-10"));
    for state in [
        "chained no-applier failing",
        "chained positions",
        "no-receiver denied no-applier failing",
    ] {
        for (duty, applied) in DUTIES.into_iter().flat_map(|duty| [(duty, "1-9"), (duty, "1-10")]) {
            for mandate in converging_mandates() {
                let mut replica = replica(group(duty), state);
                replica.witnesses = [
                    (site(IAD), history()),
                    (site(PDX), gtids(IAD, applied).parse().unwrap()),
                ]
                .into();
                replica.run(mandate, Convergence::default()).unwrap();
                let is_allowed = duty != AckDuty::Acknowledge || applied == "1-10";
                assert_eq!(
                    replica.changes().any(discard),
                    is_allowed,
                    "{state}, {duty:?}, {applied}"
                );
                assert_eq!(channel_changes(&replica).contains("set-source"), is_allowed);
            }
        }
    }
}

/// A replica whose setting contradicts its duty is switched, but one that stands by only once another site has everything.
#[test]
fn acknowledgements_follow_the_duty() {
    for (duty, has_substitute, expected) in [
        (AckDuty::Acknowledge, true, true),
        (AckDuty::StandBy, true, false),
        (AckDuty::StandBy, false, true),
        (AckDuty::Never, false, false),
    ] {
        for state in ["", "no-receiver"] {
            let listed = RecordChange::List {
                site: site(FRA),
                is_enabled: false,
                server: None,
            }
            .apply(&group(duty))
            .unwrap();
            let mut replica = replica(listed, state);
            replica.acknowledges = duty != AckDuty::Acknowledge;
            replica.witnesses.extend(has_substitute.then(|| (site(PDX), history())));
            replica.run(Mandate::SemiSync, Acknowledger::default()).unwrap();
            assert_eq!(replica.acknowledges, expected, "{state}, {duty:?}");
            assert!(
                durability::is_listed_acker(&replica.group, &site(FRA)),
                "only a later pass may exclude it"
            );
        }
    }
}

/// The limit of a full primary is raised only for a site that would acknowledge its waiting commits.
#[test]
fn only_an_acknowledger_gets_into_a_full_primary() {
    for duty in DUTIES {
        let mut replica = replica(group(duty), "no-receiver full");
        replica.run(Mandate::Unclaimed, Convergence::default()).unwrap();
        assert_eq!(
            replica.actions.contains(&Action::StartReceiverOnFullSource),
            duty == AckDuty::Acknowledge
        );
    }
}

/// A spare with a write that was forced on the target returns to the primary if the status has its move, whichever process made it.
#[test]
fn only_a_recorded_spare_returns_with_a_forced_write() {
    let world = World::at_phase(Phase::Admitting);
    let run = world.run().run_id;
    for (run, name, expected) in [
        (run, FRA, "stop repoint start"),
        (run, PDX, ""),
        (RunId::UNKNOWN, FRA, ""),
    ] {
        let mut replica = replica(
            RecordChange::Spares(run, vec![site(name)]).apply(&world.group).unwrap(),
            "chained errant",
        );
        let result = replica.run(Mandate::Unclaimed, Convergence::default()).unwrap();
        assert_eq!(
            (channel_changes(&replica).as_str(), result.reason),
            (expected, ConvergenceReason::GTIDDiverged)
        );
    }
}

/// Each mandate ends when another owner takes the claim, and those that rest on the status also when the primary moves.
#[test]
fn a_mandate_ends_with_its_premise() {
    let (admitting, promoted) = (World::at_phase(Phase::Admitting), World::at_phase(Phase::Publishing));
    for (group, source, mandate) in [
        (&groups::orders(), IAD, Mandate::Unclaimed),
        (&groups::orders(), IAD, Mandate::SemiSync),
        (&admitting.group, PDX, Mandate::Spare(admitting.run().run_id)),
        (&promoted.group, PDX, Mandate::AfterPromotion(promoted.run_ref())),
    ] {
        let spec = |name| group.site(&site(name)).unwrap();
        let desired = Desired {
            group,
            site: spec(FRA),
            source: spec(source),
            mandate,
        };
        let (mut claimed, mut moved) = (group.clone(), group.clone());
        claimed.status.claim = Some(groups::other_claim(ClaimKind::Emergency));
        moved.status.active_site = Some(site(PDX));
        let allowed = [group, &claimed, &moved].map(|group| desired.is_allowed_by(group));
        assert_eq!(allowed, [true, false, source == PDX], "{:?}", desired.mandate);
    }
}

/// Without a floor, a commit whose acknowledgement was lost is released within a second, however often that has happened.
#[test]
fn releases_do_not_back_off_without_a_floor() {
    use bloodraven_reconcile::replica::{Commits, Evidence, Member, Plan as _, Read, Then};
    use bloodraven_types::inspection::{CommitActivity, CommitWait, WaitingCommit};
    use bloodraven_types::observation::{SemiSync, SemiSyncReplica, SemiSyncSource};

    let source = SemiSyncSource {
        enabled: true,
        active: true,
        lossless: true,
        wait_for: 1,
        clients: 2,
        waiting: 1,
    };
    let semi_sync = SemiSync {
        source: Some(source),
        replica: Some(SemiSyncReplica {
            enabled: true,
            active: true,
        }),
        server: None,
    };
    let longest_backoff = |durability| {
        let mut group = group(AckDuty::Acknowledge);
        group.spec.durability = durability;
        let primary = group.site(&site(IAD)).unwrap();
        let desired = Desired {
            group: &group,
            site: primary,
            source: primary,
            mandate: Mandate::SemiSync,
        };
        let mut commits = CommitActivity::default();
        (commits.gtid_executed, commits.in_progress) = (gtids(IAD, "1-10"), gtids(IAD, "11"));
        commits.waiting = Some(WaitingCommit::new(1, CommitWait::Acknowledgement));
        let member = |name| {
            let mut server = crate::kit::servers::replica(name);
            server.gtid_executed = gtids(IAD, "1-11");
            Member {
                site: site(name),
                server: server.try_into().unwrap(),
                semi_sync,
            }
        };
        let mut evidence = Evidence::default();
        (evidence.semi_sync, evidence.commits) = (Some(semi_sync), Some(commits));
        (evidence.executed, evidence.members) = (Some((server(IAD), history())), Some(vec![member(PDX), member(FRA)]));
        let mut plan = Commits::default();
        loop {
            match plan.next(&desired, &evidence, crate::kit::at(0)).map(|step| step.then) {
                Ok(Then::Stage(next)) => plan = next,
                Err(Read::MayRestart { max_backoff }) => return max_backoff.as_secs(),
                other => panic!("no release is planned: {:?}", other.err()),
            }
        }
    };
    assert_eq!(longest_backoff(None), 1);
    assert!(longest_backoff(Some(Durability::SemiSync)) > 1);
}
