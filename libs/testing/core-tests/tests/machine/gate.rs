//! The pre-write gate and the progress of an interrupted promotion, evaluated from the servers' responses.

use std::assert_matches;

use bloodraven_failover::checks::judge::{
    GateRefusal, PromotionBinding, TargetState, check_pre_write_gate, check_promotable, classify_target,
};
use bloodraven_group::probe_results::{Peers, ProbeResults, classify_peers};
use bloodraven_group::run::sites::SitePair;
use bloodraven_gtid::GtidSet;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{Reason, SiteRole};

use crate::kit::servers::{channel, detached, fenced, make_unreachable, observation_mut, primary, replica};
use crate::kit::{AMS, FRA, IAD, PDX, facts, groups, gtids, server, site};

/// A promotion bound to the servers of `iad` and `pdx` and to the `fenced` set.
fn binding(fenced: &GtidSet) -> PromotionBinding<'_> {
    PromotionBinding {
        source_server_uuid: server(IAD),
        target_server_uuid: server(PDX),
        fenced,
        harmless: None,
    }
}

fn check_gate(target: &ServerObservation, answers: &ProbeResults, fenced_set: &str) -> Result<Peers, GateRefusal> {
    let fenced = fenced_set.parse().unwrap();
    check_pre_write_gate(
        &groups::orders(),
        SitePair::new(&site(IAD), &site(PDX)),
        binding(&fenced),
        target,
        answers,
    )
}

/// The gate's refusal after `change` is applied to the target or the responses.
fn gate_refusal(change: impl FnOnce(&mut ServerObservation, &mut ProbeResults)) -> GateRefusal {
    let (mut target, mut answers) = (detached(PDX), fenced());
    change(&mut target, &mut answers);
    check_gate(&target, &answers, &facts::fenced_set()).unwrap_err()
}

fn state(target: &ServerObservation) -> TargetState {
    classify_target(target, binding(&facts::fenced_set().parse().unwrap()))
}

/// The gate opens for the recorded, detached target that has exactly the fenced set, if the source is fenced and the
/// peers are read-only. spec: PF-PRO-02
#[test]
fn the_gate_opens_when_every_check_passes() {
    assert_eq!(
        check_gate(&detached(PDX), &fenced(), &facts::fenced_set()),
        Ok(Peers::default())
    );
}

/// The gate compares GTID sets by content, handles repeated UUIDs, line breaks and tags, and rejects a subset.
/// spec: PF-PRO-02 report: B01 report: B02 report: B04
#[test]
fn the_gate_compares_sets_as_sets() {
    let (iad, fra) = (server(IAD), server(FRA));
    let open = |fenced_set: &str, executed: &str| {
        let mut target = detached(PDX);
        target.gtid_executed = executed.to_owned();
        let mut answers = fenced();
        observation_mut(&mut answers, IAD).gtid_executed = fenced_set.to_owned();
        check_gate(&target, &answers, fenced_set)
    };
    let twice = format!("{iad}:100-200,{iad}:300-400");
    assert!(open(&twice, &format!("{iad}:100-200:300-400")).is_ok());
    assert_eq!(
        open(&twice, &format!("{iad}:300-400")).unwrap_err().reason,
        Reason::TargetChanged
    );
    let lines = format!("{iad}:1-5,\n{fra}:1-9");
    assert!(open(&lines, &format!("{fra}:1-9, {iad}:1-5,\n")).is_ok());
    let tagged = format!("{iad}:1-5:sometag:1-2");
    assert!(open(&tagged, &tagged).is_ok());
    assert_eq!(
        open(&tagged, &format!("{iad}:1-5")).unwrap_err().reason,
        Reason::TargetChanged
    );
    assert!(open("", "").is_ok(), "an empty fenced set is valid");
    assert_eq!(
        open("", &format!("{iad}:1")).unwrap_err().reason,
        Reason::DivergentTarget
    );
}

/// An unparsable GTID set on the source or the target keeps the gate closed. report: B04
#[test]
fn an_unreadable_set_keeps_the_gate_closed() {
    let refused = gate_refusal(|target, _| target.gtid_executed = "mysqlsh".to_owned());
    assert_eq!(refused.reason, Reason::InvalidGTID);
    let refused = gate_refusal(|_, answers| observation_mut(answers, IAD).gtid_executed = "mysqlsh".to_owned());
    assert_eq!(refused.reason, Reason::InvalidGTID);
}

/// A target with any replication channel is refused, whether default or named, running or stopped.
/// spec: PF-PRO-02 report: B29
#[test]
fn a_target_with_any_channel_is_refused() {
    for (name, running) in [("", true), ("", false), ("analytics", true), ("analytics", false)] {
        let refused = gate_refusal(|target, _| {
            let mut channel = channel();
            channel.name = name.to_owned();
            channel.io_running = running;
            channel.sql_running = running;
            target.channels = vec![channel];
        });
        assert_eq!(refused.reason, Reason::TargetChanged, "{name:?} {running}");
    }
}

/// The gate refuses a target that gained a transaction or was replaced since the catch-up.
/// spec: PF-PRO-02 report: B29 report: B73
#[test]
fn a_target_that_changed_since_is_refused() {
    let extra = gtids(IAD, "1-101");
    assert_eq!(
        gate_refusal(|target, _| target.gtid_executed = extra).reason,
        Reason::DivergentTarget
    );
    let own = format!("{}:1-100,{}:1", server(IAD), server(PDX));
    assert_eq!(
        gate_refusal(|target, _| target.gtid_executed = own).reason,
        Reason::DivergentTarget
    );
    let replaced = gate_refusal(|target, _| target.server_uuid = server("other"));
    assert_eq!(replaced.reason, Reason::TargetChanged);
    assert!(!replaced.transient);
}

/// The source must be the same server, still fenced, with nothing beyond the fenced set; only unreachability is a
/// transient refusal. spec: PF-PRO-02, PF-PRO-03 report: B21 report: B22
#[test]
fn the_source_must_still_be_fenced() {
    let refused = gate_refusal(|_, answers| observation_mut(answers, IAD).super_read_only = false);
    assert_eq!(
        (refused.reason, refused.transient),
        (Reason::SourceUnfenced, false),
        "read_only=ON is no fence"
    );
    let refused = gate_refusal(|_, answers| {
        answers.insert(site(IAD), Ok(primary(IAD)));
    });
    assert_eq!(refused.reason, Reason::SourceUnfenced);
    let refused = gate_refusal(|_, answers| observation_mut(answers, IAD).server_uuid = server("other"));
    assert_eq!((refused.reason, refused.transient), (Reason::AuthorityChanged, false));
    let past = gtids(IAD, "1-101");
    let refused = gate_refusal(|_, answers| observation_mut(answers, IAD).gtid_executed = past);
    assert_eq!(refused.reason, Reason::AuthorityChanged);
    assert!(refused.detail.contains(&gtids(IAD, "101")), "{}", refused.detail);
    let refused = gate_refusal(|_, answers| make_unreachable(answers, IAD));
    assert_eq!((refused.reason, refused.transient), (Reason::SourceLost, true));
    let refused = gate_refusal(|_, answers| {
        answers.remove(&site(IAD));
    });
    assert_eq!((refused.reason, refused.transient), (Reason::SourceLost, true));
    assert_eq!(refused.ambiguous_sites, [site(IAD)]);
}

/// The target's own transactions that replicated back to the source do not count as writes after the fence.
/// spec: PF-PRO-02
#[test]
fn the_targets_own_writes_on_the_source_do_not_count() {
    let mut answers = fenced();
    observation_mut(&mut answers, IAD).gtid_executed = format!("{},{}:1-3", facts::fenced_set(), server(PDX));
    assert!(check_gate(&detached(PDX), &answers, &facts::fenced_set()).is_ok());
}

/// Any other site with `super_read_only` off, even a reader, counts as writable and closes the gate.
/// spec: PF-PRO-02, PF-ADM-13 report: B21
#[test]
fn another_writable_site_closes_the_gate() {
    for name in [FRA, AMS] {
        let refused = gate_refusal(|_, answers| observation_mut(answers, name).super_read_only = false);
        assert_eq!((refused.reason, refused.transient), (Reason::ForeignWritable, false));
        assert_eq!(refused.ambiguous_sites, [site(name)]);
    }
}

/// A required peer that is unreachable or unprobed closes the gate transiently; an unreachable reader is only reported.
/// spec: PF-PRO-04, PF-ADM-13
#[test]
fn an_unresponsive_peer_fails_the_gate_temporarily() {
    let refused = gate_refusal(|_, answers| make_unreachable(answers, FRA));
    assert_eq!((refused.reason, refused.transient), (Reason::PeerUnreadable, true));
    assert_eq!(refused.ambiguous_sites, [site(FRA)]);
    let refused = gate_refusal(|_, answers| {
        answers.remove(&site(FRA));
    });
    assert_eq!(refused.reason, Reason::PeerUnreadable);
    let mut answers = fenced();
    make_unreachable(&mut answers, AMS);
    let peers = check_gate(&detached(PDX), &answers, &facts::fenced_set()).unwrap();
    assert_eq!(peers.unresponsive_readers, [site(AMS)]);
}

/// A target whose role changed in the spec is refused before any other check. spec: PF-PRO-05
#[test]
fn a_target_of_another_role_is_refused() {
    for role in [SiteRole::DisasterRecovery, SiteRole::ReadOnly] {
        let mut group = groups::orders();
        groups::spec_of(&mut group, PDX).role = role;
        let refused = check_promotable(&group, &site(PDX)).unwrap_err();
        assert_eq!(refused.reason, Reason::TargetNotPromotable);
        let fenced_set = facts::fenced_set().parse().unwrap();
        let (source, target) = (site(IAD), site(PDX));
        let sites = SitePair::new(&source, &target);
        let refused = check_pre_write_gate(
            &group,
            sites,
            binding(&fenced_set),
            &detached(PDX),
            &ProbeResults::default(),
        );
        assert_eq!(refused.unwrap_err().reason, Reason::TargetNotPromotable);
    }
    assert!(check_promotable(&groups::orders(), &site(PDX)).is_ok());
    assert!(check_promotable(&groups::orders(), &site("nowhere")).is_err());
}

/// A retry determines from the target alone how far an interrupted promotion got. spec: PF-PRO-06
#[test]
fn a_rerun_detects_its_earlier_progress() {
    assert_eq!(state(&replica(PDX)), TargetState::Replica);
    assert_eq!(state(&detached(PDX)), TargetState::Detached);
    assert_eq!(state(&primary(PDX)), TargetState::Writable);
    let mut half_open = detached(PDX);
    half_open.super_read_only = false;
    assert_eq!(
        state(&half_open),
        TargetState::Writable,
        "the first statement alone makes it writable"
    );
    let mut wrote = primary(PDX);
    wrote.gtid_executed = format!("{},{}:1-9", facts::fenced_set(), server(PDX));
    assert_eq!(state(&wrote), TargetState::Writable, "with writes of its own");
}

/// A writable target in a state that the run cannot have produced is `UnexpectedlyWritable` and refused. spec: PF-PRO-09
#[test]
fn an_unexpectedly_writable_target_is_refused() {
    let mut with_channel = replica(PDX);
    with_channel.super_read_only = false;
    let mut short = primary(PDX);
    short.gtid_executed = gtids(IAD, "1-99");
    let mut foreign = primary(PDX);
    foreign.gtid_executed = format!("{},{}:1", facts::fenced_set(), server(FRA));
    let mut past = primary(PDX);
    past.gtid_executed = gtids(IAD, "1-101");
    for target in [with_channel, short, foreign, past] {
        assert_matches!(state(&target), TargetState::UnexpectedlyWritable { .. }, "{target:?}");
        let refused = check_gate(&target, &fenced(), &facts::fenced_set()).unwrap_err();
        assert_eq!(refused.reason, Reason::ExecuteFailed);
    }
}

/// Peers are classified by their responses, leaving out the named sites.
#[test]
fn peers_are_classified_by_their_response() {
    let mut answers = fenced();
    make_unreachable(&mut answers, AMS);
    answers.remove(&site(FRA));
    let group = groups::orders();
    let sorted = classify_peers(&group, &[&site(IAD), &site(PDX)], &answers);
    assert_eq!(sorted.unresponsive_readers, [site(AMS)]);
    assert_eq!(sorted.unreadable, [(site(FRA), "not probed".to_owned())]);
    assert!(sorted.writable.is_empty());
}

/// A former primary's own transactions are not errant at any promotion step as long as the source has them too, but one
/// more is. report: B09
#[test]
fn a_former_primarys_own_transactions_are_not_errant() {
    let set = |own: u64| format!("{}:1-50,{}:1-{own}", server(IAD), server(PDX));
    let fenced_set: GtidSet = set(7).parse().unwrap();
    let holding = |mut target: ServerObservation, own: u64| {
        target.gtid_executed = set(own);
        target
    };
    assert_eq!(
        classify_target(&holding(replica(PDX), 7), binding(&fenced_set)),
        TargetState::Replica
    );
    assert_eq!(
        classify_target(&holding(detached(PDX), 7), binding(&fenced_set)),
        TargetState::Detached
    );
    let mut answers = fenced();
    observation_mut(&mut answers, IAD).gtid_executed = set(7);
    let open = |own: u64| check_gate(&holding(detached(PDX), own), &answers, &set(7));
    assert_eq!(open(7), Ok(Peers::default()));
    assert_eq!(open(8).unwrap_err().reason, Reason::DivergentTarget);
}
