//! The sidecar as one machine: what its shell is told to do, as short stories.

use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_failover::lease::sidecar::{
    Event, GuardLook, NoLook, Notice, PersistedState, ServerLook, Sidecar, SiteSettings, Work,
};
use bloodraven_failover::lease::{HolderSettings, Input, PromiseRecord};
use bloodraven_types::lease::{SidecarAnswer, SidecarRequest};
use bloodraven_types::{LeaseDuration, LeaseEpoch, MonotonicTime, SiteName, WriteLease};

use crate::{ME, at, identity, lease, renewed, settings};

fn told(enabled: bool) -> Event {
    Event::Told(SiteSettings {
        enabled,
        settings: HolderSettings {
            peers: BTreeSet::new(),
            ..settings(10)
        },
        peers: Vec::new(),
    })
}

fn look(writable: bool, offline_mode: bool) -> Result<ServerLook, NoLook> {
    Ok(ServerLook {
        server_uuid: identity(ME).server_uuid,
        writable,
        offline_mode,
        guard: GuardLook::default(),
    })
}

/// A look that was sent right before found the server so.
fn looked(now: u64, writable: bool, offline_mode: bool) -> Event {
    Event::Looked(at(now), look(writable, offline_mode))
}

/// One that has just begun beside the server, with what another has left on the disk.
fn begun(left: PersistedState) -> Sidecar {
    let mut sidecar = Sidecar::new(SiteName::from("iad"), left, at(0));
    sidecar.handle(at(0), told(true));
    sidecar
}

/// The lease is read, and renewed at the same moment.
fn renew(sidecar: &mut Sidecar, now: u64) {
    sidecar.handle(at(now), Event::Lease(Input::Read(Some(lease("1", 5, ME)))));
    sidecar.handle(at(now + 10), Event::Lease(renewed(now, "2")));
}

fn promise(epoch: u64) -> SidecarRequest {
    SidecarRequest::Promise {
        epoch: LeaseEpoch::new(epoch),
        duration: LeaseDuration::seconds(10),
    }
}

/// What is left of its promises, as it says when it consents to epoch 5.
fn consent(sidecar: &mut Sidecar, now: u64) -> Option<Duration> {
    let epoch = LeaseEpoch::new(5);
    let answer = sidecar.answer(at(now), &SidecarRequest::Consent { epoch });
    let SidecarAnswer::Consented(consented) = answer else {
        return None;
    };
    Some(consented.promise_runs_for)
}

/// One whose server is open and whose renewal was sent at 20 ms.
fn holding() -> Sidecar {
    let mut sidecar = begun(PersistedState::default());
    sidecar.handle(at(5), looked(1, false, false));
    sidecar.handle(at(10), looked(6, true, false));
    renew(&mut sidecar, 20);
    sidecar
}

fn restarted(sidecar: &Sidecar) -> Sidecar {
    begun(PersistedState {
        promises: sidecar.kept(),
        shut_out: false,
    })
}

/// A server that refuses the sidecar's login is not called silent: the self-test gives its refusal, until it lets the sidecar in.
#[test]
fn a_refused_login_is_told_as_such() {
    let mut sidecar = begun(PersistedState::default());
    let refusal = "the server refused \"login\" with 1045: fence at 127.0.0.1:3306: Access denied".to_owned();
    assert!(
        sidecar
            .problems(at(1))
            .iter()
            .any(|problem| problem.contains("does not answer"))
    );
    sidecar.handle(at(2), Event::Looked(at(1), Err(NoLook::Refused(refusal.clone()))));
    let told = sidecar.problems(at(3));
    assert!(told.contains(&refusal), "{told:?}");
    assert!(
        !told.iter().any(|problem| problem.contains("does not answer")),
        "{told:?}"
    );
    sidecar.handle(at(5), looked(4, false, false));
    assert!(!sidecar.problems(at(6)).contains(&refusal));
}

/// The self-test says in words why a server is being fenced, and of a server that is away only that.
#[test]
fn a_fence_is_told_in_words() {
    let mut sidecar = holding();
    sidecar.handle(at(20_000), looked(19_999, true, false));
    let told = sidecar.problems(at(20_001)).join("; ");
    assert!(
        told.contains("being fenced: its write lease was not renewed in time"),
        "{told}"
    );
    sidecar.handle(at(20_010), Event::Looked(at(20_005), Err(NoLook::Silent)));
    let told = sidecar.problems(at(20_011)).join("; ");
    assert!(
        told.contains("the server beside the sidecar does not answer") && !told.contains("being fenced"),
        "{told}"
    );
}

/// A sidecar that has held an epoch keeps that on disk as a consent, and so makes no promise for an older one after a restart. X-LEASE-02
#[test]
fn what_was_held_is_kept() {
    let sidecar = holding();
    assert_eq!(sidecar.kept().consented, LeaseEpoch::new(5));
    let answer = restarted(&sidecar).answer(at(1), &promise(4));
    assert!(matches!(answer, SidecarAnswer::Refused(_)), "{answer:?}");
}

/// A promise is part of what has to be on disk before it is given, and a consent tells what is left of it. X-LEASE-02
#[test]
fn a_promise_is_kept_before_it_is_given() {
    let mut sidecar = Sidecar::new(SiteName::from("iad"), PersistedState::default(), at(0));
    assert!(matches!(sidecar.answer(at(0), &promise(4)), SidecarAnswer::Promise(_)));
    let kept = PromiseRecord {
        consented: LeaseEpoch::default(),
        longest: Some(LeaseDuration::seconds(10)),
        incomplete: false,
    };
    assert_eq!(sidecar.kept(), kept);
    assert_eq!(consent(&mut sidecar, 500), Some(Duration::from_millis(10_000)));
}

/// The guard's lock is not held by a sidecar that has just found its server open, and is once a renewal was accepted; a fence
/// that is not read back shuts applications out, and they are let in as soon as it is. X-LEASE-01, X-LEASE-03
#[test]
fn the_guard_and_the_fence() {
    let mut found_open = begun(PersistedState::default());
    found_open.handle(at(1), looked(0, true, false));
    assert!(!holds_guard(&found_open.handle(at(2), Event::Tick)));

    let mut sidecar = holding();
    assert!(holds_guard(&sidecar.handle(at(40), Event::Tick)));
    let paused = sidecar.handle(at(60_000), Event::Tick);
    assert!(matches!(
        paused.as_slice(),
        [Work::Say(Notice::FenceBegun(_)), Work::Fence, ..]
    ));
    assert!(!holds_guard(&paused), "{paused:?}");
    let sharper = sidecar.handle(at(61_100), Event::Tick);
    assert!(sharper.contains(&Work::ShutOut), "{sharper:?}");
    let proven = sidecar.handle(at(61_200), looked(61_150, false, true));
    assert!(proven.contains(&Work::Say(Notice::FenceProven)), "{proven:?}");
    assert!(proven.contains(&Work::LetIn), "{proven:?}");
    let open = sidecar.handle(at(61_300), looked(61_250, false, false));
    assert!(open.contains(&Work::NoteOpen), "{open:?}");
    sidecar.handle(at(61_310), Event::NotedOpen);
    let after = sidecar.handle(at(61_400), looked(61_350, false, false));
    assert!(!after.contains(&Work::NoteOpen), "{after:?}");
}

/// Whether the guard's lock is to be held.
fn holds_guard(work: &[Work]) -> bool {
    work.iter().any(|one| matches!(one, Work::Guard(_)))
}

/// A group without a write lease is looked at and never fenced, and its guard's lock is held all the same. X-LEASE-03
#[test]
fn without_a_lease_nothing_is_fenced() {
    let mut sidecar = Sidecar::new(SiteName::from("iad"), PersistedState::default(), at(0));
    sidecar.handle(at(0), told(false));
    sidecar.handle(at(1), looked(0, true, false));
    for now in (250..60_000).step_by(250) {
        let work = sidecar.handle(at(now), Event::Tick);
        assert!(!work.contains(&Work::Fence), "at {now}: {work:?}");
        sidecar.handle(at(now), Event::Guarded(true));
        sidecar.handle(at(now), looked(now, true, false));
    }
    assert!(sidecar.holds_guard());
    assert_eq!(sidecar.problems(at(60_000)), Vec::<String>::new());
}

/// Until when the guard is told to wait.
fn told_until(work: &[Work]) -> Option<MonotonicTime> {
    work.iter().find_map(|one| {
        let Work::TellGuard(until) = one else { return None };
        Some(*until)
    })
}

/// The guard is told for how long the last renewal holds, with each renewal anew. A sidecar that is started again tells it nothing and
/// leaves its lock alone before a renewal of its own was accepted, so that a restart within the lease costs no write and an end of the
/// lease is not put off. X-LEASE-06
#[test]
fn the_guard_waits_for_a_restarted_sidecar() {
    let mut sidecar = holding();
    assert_eq!(told_until(&sidecar.handle(at(250), Event::Tick)), Some(at(9_020)));
    sidecar.handle(at(260), Event::GuardTold(Some(true)));
    assert_eq!(told_until(&sidecar.handle(at(500), Event::Tick)), None, "nothing new");
    sidecar.handle(at(2_010), Event::Lease(renewed(2_000, "3")));
    assert_eq!(told_until(&sidecar.handle(at(2_250), Event::Tick)), Some(at(11_000)));

    let mut restarted = restarted(&sidecar);
    restarted.handle(at(2), looked(1, true, false));
    let work = restarted.handle(at(250), Event::Tick);
    assert_eq!((told_until(&work), holds_guard(&work)), (None, false), "{work:?}");
    renew(&mut restarted, 300);
    let work = restarted.handle(at(500), Event::Tick);
    assert_eq!(
        (told_until(&work), holds_guard(&work)),
        (Some(at(9_300)), true),
        "{work:?}"
    );
}

/// A fence of the guard is told once, also to a sidecar that was started after it; one that the sidecar has asked for is its own. X-LEASE-05
#[test]
fn a_fence_of_the_guard_is_told() {
    let is_told = |sidecar: &mut Sidecar, now| {
        let guard = GuardLook {
            watches: true,
            has_fenced: true,
        };
        let fenced = look(false, false).map(|look| ServerLook { guard, ..look });
        let work = sidecar.handle(at(now), Event::Looked(at(now - 10), fenced));
        work.contains(&Work::Say(Notice::GuardFenced))
    };
    let mut sidecar = holding();
    assert!(is_told(&mut sidecar, 900));
    assert!(!is_told(&mut sidecar, 1_200));

    let mut sidecar = holding();
    sidecar.handle(at(60_000), Event::Tick);
    assert!(sidecar.handle(at(61_100), Event::Tick).contains(&Work::ShutOut));
    assert!(!is_told(&mut sidecar, 61_300));
}

/// Applications that were shut out for a fence which never came about are let in once the lease is held again, and not before. X-OFF-01
#[test]
fn shut_out_is_never_for_good() {
    let mut sidecar = begun(PersistedState {
        shut_out: true,
        ..PersistedState::default()
    });
    let work = sidecar.handle(at(2), looked(1, true, true));
    assert!(!work.contains(&Work::LetIn), "{work:?}");
    renew(&mut sidecar, 20);
    let work = sidecar.handle(at(260), looked(250, true, true));
    assert!(work.contains(&Work::LetIn), "{work:?}");
}

/// A lease whose epoch went back with the API server's data is told once, lowers no consent, and is renewed in the epoch that was held. X-LEASE-02
#[test]
fn an_epoch_that_went_back_is_told() {
    let older: WriteLease = lease("1", 2, ME);
    let mut sidecar = holding();
    let work = sidecar.handle(at(2_000), Event::Lease(Input::Read(Some(older.clone()))));
    let renews = |one: &Work| matches!(one, Work::Write { content, .. } if content.epoch == LeaseEpoch::new(5));
    assert!(work.iter().any(renews), "{work:?}");
    assert_eq!(sidecar.kept().consented, LeaseEpoch::new(5));

    let mut peer = begun(PersistedState::default());
    assert!(consent(&mut peer, 1).is_some());
    peer.handle(at(2), Event::Lease(Input::Read(Some(older))));
    let went_back = |one: &Work| matches!(one, Work::Say(Notice::EpochWentBack { .. }));
    let work = (250..30_000)
        .step_by(250)
        .flat_map(|now| peer.handle(at(now), Event::Tick));
    assert_eq!(work.filter(went_back).count(), 1);
}

/// A sidecar without a record of earlier promises makes none for the length of a lease, and says to a candidate how long to wait. X-LEASE-02
#[test]
fn a_missing_record_is_waited_for() {
    let promises = PromiseRecord {
        incomplete: true,
        ..PromiseRecord::default()
    };
    let left = PersistedState {
        promises,
        shut_out: false,
    };
    let mut sidecar = Sidecar::new(SiteName::from("pdx"), left, at(0));
    assert_eq!(consent(&mut sidecar, 1), None, "how long a lease is is not known");
    sidecar.handle(at(2), told(true));
    assert!(matches!(
        sidecar.answer(at(500), &promise(4)),
        SidecarAnswer::Refused(_)
    ));
    assert_eq!(consent(&mut sidecar, 500), Some(Duration::from_millis(10_000)));
    assert!(matches!(
        sidecar.answer(at(10_600), &promise(5)),
        SidecarAnswer::Promise(_)
    ));
}

/// A sidecar whose own server takes writes promises nothing to another writer, whatever epoch that one names: an API server that was restored
/// from a backup may have given the lease a second time, and the first holder has to stop within a lease. The refusal costs no candidate a
/// wait. X-LEASE-01, X-LEASE-02
#[test]
fn no_writer_promises_to_another() {
    let mut sidecar = holding();
    let before = consent(&mut sidecar, 50);
    assert!(matches!(sidecar.answer(at(60), &promise(9)), SidecarAnswer::Refused(_)));
    assert_eq!((before, consent(&mut sidecar, 70)), (Some(Duration::ZERO), before));
    sidecar.handle(at(300), looked(290, false, false));
    assert!(matches!(
        sidecar.answer(at(310), &promise(9)),
        SidecarAnswer::Promise(_)
    ));
}
