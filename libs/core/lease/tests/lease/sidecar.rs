//! The sidecar's state machine: the work that it requests from its I/O shell in each scenario.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use bloodraven_lease::sidecar::{
    Event, GuardProbe, Notice, PersistedState, SemiSyncProbe, ServerProbe, ServerProbeError, Sidecar, SiteSettings,
    Work,
};
use bloodraven_lease::{HolderSettings, Input, PromiseRecord};
use bloodraven_types::group::SemiSyncInForce;
use bloodraven_types::lease::{SidecarAnswer, SidecarRequest};
use bloodraven_types::{LeaseDuration, LeaseEpoch, MonotonicTime, SiteName, WriteLease};

use crate::{ME, at, identity, lease, renewed, settings};

fn spec_read(enabled: bool) -> Event {
    Event::SpecRead(site_settings(enabled))
}

fn site_settings(enabled: bool) -> SiteSettings {
    SiteSettings {
        enabled,
        settings: HolderSettings {
            peers: BTreeSet::new(),
            ..settings(10)
        },
        peers: Vec::new(),
        semi_sync_in_force: None,
    }
}

fn probe_result(writable: bool, offline_mode: bool) -> Result<ServerProbe, ServerProbeError> {
    Ok(ServerProbe {
        server_uuid: identity(ME).server_uuid,
        writable,
        offline_mode,
        guard: GuardProbe::default(),
    })
}

/// The result of a server probe that was sent at `now`.
fn probed(now: u64, writable: bool, offline_mode: bool) -> Event {
    Event::Probed(at(now), probe_result(writable, offline_mode))
}

/// A newly started sidecar, with the state that its predecessor persisted.
fn start_sidecar(left: PersistedState) -> Sidecar {
    let mut sidecar = Sidecar::new(SiteName::from("iad"), left, at(0));
    sidecar.handle(at(0), spec_read(true));
    sidecar
}

/// Reads the lease and renews it at `now`.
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

/// Requests consent to epoch 5 and returns the remaining time of the sidecar's promises.
fn consent(sidecar: &mut Sidecar, now: u64) -> Option<Duration> {
    let epoch = LeaseEpoch::new(5);
    let answer = sidecar.handle_request(at(now), None, &SidecarRequest::Consent { epoch });
    let SidecarAnswer::Consented(consented) = answer else {
        return None;
    };
    Some(consented.promise_runs_for)
}

/// A sidecar whose server is writable and whose renewal was sent at 20 ms.
fn renewed_sidecar() -> Sidecar {
    let mut sidecar = start_sidecar(PersistedState::default());
    sidecar.handle(at(5), probed(1, false, false));
    sidecar.handle(at(10), probed(6, true, false));
    renew(&mut sidecar, 20);
    sidecar
}

fn restart_sidecar(sidecar: &Sidecar) -> Sidecar {
    start_sidecar(PersistedState {
        promises: sidecar.promise_record(),
        enabled_offline_mode: false,
    })
}

/// The self-test reports a rejected login as such, not as an unresponsive server, until a login succeeds.
#[test]
fn a_rejected_login_is_reported_as_such() {
    let mut sidecar = start_sidecar(PersistedState::default());
    let refusal = "the server refused \"login\" with 1045: fence at 127.0.0.1:3306: Access denied".to_owned();
    assert!(
        sidecar
            .problems(at(1))
            .iter()
            .any(|problem| problem.contains("is not responding"))
    );
    sidecar.handle(
        at(2),
        Event::Probed(at(1), Err(ServerProbeError::Refused(refusal.clone()))),
    );
    let problems = sidecar.problems(at(3));
    assert!(problems.contains(&refusal), "{problems:?}");
    assert!(
        !problems.iter().any(|problem| problem.contains("is not responding")),
        "{problems:?}"
    );
    sidecar.handle(at(5), probed(4, false, false));
    assert!(!sidecar.problems(at(6)).contains(&refusal));
}

/// The self-test explains why a server is being fenced, but reports an unresponsive server only as unresponsive.
#[test]
fn a_fence_cause_is_described() {
    let mut sidecar = renewed_sidecar();
    sidecar.handle(at(20_000), probed(19_999, true, false));
    let problems = sidecar.problems(at(20_001)).join("; ");
    assert!(
        problems.contains("being fenced: its write lease was not renewed in time"),
        "{problems}"
    );
    sidecar.handle(
        at(20_010),
        Event::Probed(at(20_005), Err(ServerProbeError::Unresponsive)),
    );
    let problems = sidecar.problems(at(20_011)).join("; ");
    assert!(
        problems.contains("the sidecar's MySQL server is not responding") && !problems.contains("being fenced"),
        "{problems}"
    );
}

/// A sidecar persists the epoch it held as a consent, so after a restart it refuses promises for older epochs.
/// X-LEASE-02
#[test]
fn a_held_epoch_is_persisted() {
    let sidecar = renewed_sidecar();
    assert_eq!(sidecar.promise_record().consented, LeaseEpoch::new(5));
    let answer = restart_sidecar(&sidecar).handle_request(at(1), Some(&"pdx".into()), &promise(4));
    assert_matches!(answer, SidecarAnswer::Refused(_));
}

/// A promise is part of the state to persist before responding, and a consent reports the promise's remaining time.
/// X-LEASE-02
#[test]
fn a_promise_is_persisted_before_it_is_sent() {
    let mut sidecar = Sidecar::new(SiteName::from("iad"), PersistedState::default(), at(0));
    assert_matches!(
        sidecar.handle_request(at(0), Some(&"pdx".into()), &promise(4)),
        SidecarAnswer::Promise(_)
    );
    let kept = PromiseRecord {
        consented: LeaseEpoch::default(),
        longest: Some(LeaseDuration::seconds(10)),
        revision: 1,
        incomplete: false,
    };
    assert_eq!(sidecar.promise_record(), kept);
    assert_eq!(consent(&mut sidecar, 500), Some(Duration::from_millis(10_000)));
}

/// The sidecar holds the guard's lock only after an accepted renewal, and an unconfirmed fence locks applications out
/// until the fence is confirmed. X-LEASE-01, X-LEASE-03
#[test]
fn the_guard_lock_and_offline_mode_follow_the_lease() {
    let mut found_open = start_sidecar(PersistedState::default());
    found_open.handle(at(1), probed(0, true, false));
    assert!(!has_guard_lock_request(&found_open.handle(at(2), Event::Tick)));

    let mut sidecar = renewed_sidecar();
    assert!(has_guard_lock_request(&sidecar.handle(at(40), Event::Tick)));
    let paused = sidecar.handle(at(60_000), Event::Tick);
    assert_matches!(
        paused.as_slice(),
        [Work::Report(Notice::FenceStarted(_)), Work::Fence, ..]
    );
    assert!(!has_guard_lock_request(&paused), "{paused:?}");
    let escalation = sidecar.handle(at(61_100), Event::Tick);
    assert!(escalation.contains(&Work::EnableOfflineMode), "{escalation:?}");
    let proven = sidecar.handle(at(61_200), probed(61_150, false, true));
    assert!(proven.contains(&Work::Report(Notice::FenceProven)), "{proven:?}");
    assert!(proven.contains(&Work::DisableOfflineMode), "{proven:?}");
    let open = sidecar.handle(at(61_300), probed(61_250, false, false));
    assert!(open.contains(&Work::RecordOnline), "{open:?}");
    sidecar.handle(at(61_310), Event::OnlineRecorded);
    let after = sidecar.handle(at(61_400), probed(61_350, false, false));
    assert!(!after.contains(&Work::RecordOnline), "{after:?}");
}

/// Whether `work` asks to hold the guard's lock.
fn has_guard_lock_request(work: &[Work]) -> bool {
    work.iter().any(|one| matches!(one, Work::HoldGuardLock(_)))
}

/// With the write lease disabled, the sidecar never fences its server but still holds the guard's lock. X-LEASE-03
#[test]
fn without_a_lease_nothing_is_fenced() {
    let mut sidecar = Sidecar::new(SiteName::from("iad"), PersistedState::default(), at(0));
    sidecar.handle(at(0), spec_read(false));
    sidecar.handle(at(1), probed(0, true, false));
    for now in (250..60_000).step_by(250) {
        let work = sidecar.handle(at(now), Event::Tick);
        assert!(!work.contains(&Work::Fence), "at {now}: {work:?}");
        sidecar.handle(at(now), Event::GuardLockChecked(true));
        sidecar.handle(at(now), probed(now, true, false));
    }
    assert!(sidecar.has_guard_lock());
    assert_eq!(sidecar.problems(at(60_000)), Vec::<String>::new());
}

/// The deadline that `work` passes to the guard, if any.
fn guard_deadline(work: &[Work]) -> Option<MonotonicTime> {
    work.iter().find_map(|one| {
        let Work::SendGuardDeadline(until) = one else {
            return None;
        };
        Some(*until)
    })
}

/// Each renewal passes a new deadline to the guard. A restarted sidecar touches neither the deadline nor the lock until
/// its own renewal is accepted, so a restart neither interrupts writes nor delays the lease's expiry. X-LEASE-06
#[test]
fn the_guard_waits_for_a_restarted_sidecar() {
    let mut sidecar = renewed_sidecar();
    assert_eq!(guard_deadline(&sidecar.handle(at(250), Event::Tick)), Some(at(9_020)));
    sidecar.handle(at(260), Event::GuardDeadlineSent(Some(true)));
    assert_eq!(
        guard_deadline(&sidecar.handle(at(500), Event::Tick)),
        None,
        "nothing new"
    );
    sidecar.handle(at(2_010), Event::Lease(renewed(2_000, "3")));
    assert_eq!(
        guard_deadline(&sidecar.handle(at(2_250), Event::Tick)),
        Some(at(11_000))
    );

    let mut restarted = restart_sidecar(&sidecar);
    restarted.handle(at(2), probed(1, true, false));
    let work = restarted.handle(at(250), Event::Tick);
    assert_eq!(
        (guard_deadline(&work), has_guard_lock_request(&work)),
        (None, false),
        "{work:?}"
    );
    renew(&mut restarted, 300);
    let work = restarted.handle(at(500), Event::Tick);
    assert_eq!(
        (guard_deadline(&work), has_guard_lock_request(&work)),
        (Some(at(9_300)), true),
        "{work:?}"
    );
}

/// A fence by the guard is reported once, and a fence that the sidecar requested is not attributed to the guard.
/// X-LEASE-05
#[test]
fn a_fence_by_the_guard_is_reported() {
    let is_reported = |sidecar: &mut Sidecar, now| {
        let guard = GuardProbe {
            is_running: true,
            has_fenced: true,
        };
        let fenced = probe_result(false, false).map(|probe| ServerProbe { guard, ..probe });
        let work = sidecar.handle(at(now), Event::Probed(at(now - 10), fenced));
        work.contains(&Work::Report(Notice::GuardFenced))
    };
    let mut sidecar = renewed_sidecar();
    assert!(is_reported(&mut sidecar, 900));
    assert!(!is_reported(&mut sidecar, 1_200));

    let mut sidecar = renewed_sidecar();
    sidecar.handle(at(60_000), Event::Tick);
    assert!(
        sidecar
            .handle(at(61_100), Event::Tick)
            .contains(&Work::EnableOfflineMode)
    );
    assert!(!is_reported(&mut sidecar, 61_300));
}

/// Applications locked out for a fence that never completed are let back in only once the lease is held again. X-OFF-01
#[test]
fn offline_mode_is_cleared_once_the_lease_is_held() {
    let mut sidecar = start_sidecar(PersistedState {
        enabled_offline_mode: true,
        ..PersistedState::default()
    });
    let work = sidecar.handle(at(2), probed(1, true, true));
    assert!(!work.contains(&Work::DisableOfflineMode), "{work:?}");
    renew(&mut sidecar, 20);
    let work = sidecar.handle(at(260), probed(250, true, true));
    assert!(work.contains(&Work::DisableOfflineMode), "{work:?}");
}

/// If the lease's epoch goes backwards with the API server's data, the sidecar reports it once, keeps its consent, and
/// renews in the epoch it held. X-LEASE-02
#[test]
fn an_epoch_regression_is_reported() {
    let older: WriteLease = lease("1", 2, ME);
    let mut sidecar = renewed_sidecar();
    let work = sidecar.handle(at(2_000), Event::Lease(Input::Read(Some(older.clone()))));
    let renews = |one: &Work| matches!(one, Work::WriteLease { content, .. } if content.epoch == LeaseEpoch::new(5));
    assert!(work.iter().any(renews), "{work:?}");
    assert_eq!(sidecar.promise_record().consented, LeaseEpoch::new(5));

    let mut peer = start_sidecar(PersistedState::default());
    assert!(consent(&mut peer, 1).is_some());
    peer.handle(at(2), Event::Lease(Input::Read(Some(older))));
    let is_regression = |one: &Work| matches!(one, Work::Report(Notice::EpochRegressed { .. }));
    let work = (250..30_000)
        .step_by(250)
        .flat_map(|now| peer.handle(at(now), Event::Tick));
    assert_eq!(work.filter(is_regression).count(), 1);
}

/// A sidecar without a record of earlier promises makes none for one lease duration, and tells a candidate how long to
/// wait. X-LEASE-02
#[test]
fn a_missing_record_is_waited_for() {
    let promises = PromiseRecord {
        incomplete: true,
        ..PromiseRecord::default()
    };
    let left = PersistedState {
        promises,
        enabled_offline_mode: false,
    };
    let mut sidecar = Sidecar::new(SiteName::from("pdx"), left, at(0));
    assert_eq!(consent(&mut sidecar, 1), None, "how long a lease is is not known");
    sidecar.handle(at(2), spec_read(true));
    assert_matches!(
        sidecar.handle_request(at(500), Some(&"pdx".into()), &promise(4)),
        SidecarAnswer::Refused(_)
    );
    assert_eq!(consent(&mut sidecar, 500), Some(Duration::from_millis(10_000)));
    assert_matches!(
        sidecar.handle_request(at(10_600), Some(&"pdx".into()), &promise(5)),
        SidecarAnswer::Promise(_)
    );
}

/// A sidecar whose own server is writable refuses promises in any epoch, and the refusal delays no candidate. An API
/// server restored from a backup may have granted the lease twice, and the first holder must then stop within one lease
/// duration. X-LEASE-01, X-LEASE-02
#[test]
fn a_writable_site_refuses_promises() {
    let mut sidecar = renewed_sidecar();
    let before = consent(&mut sidecar, 50);
    assert_matches!(
        sidecar.handle_request(at(60), Some(&"pdx".into()), &promise(9)),
        SidecarAnswer::Refused(_)
    );
    assert_eq!((before, consent(&mut sidecar, 70)), (Some(Duration::ZERO), before));
    sidecar.handle(at(300), probed(290, false, false));
    sidecar.handle(at(305), Event::Lease(Input::RequestFailed));
    assert_matches!(
        sidecar.handle_request(at(310), Some(&"pdx".into()), &promise(9)),
        SidecarAnswer::Promise(_)
    );
}

/// Another site than the known holder gets a promise only for a newer epoch, and only while the lease cannot be read.
/// X-LEASE-02
#[test]
fn only_a_possible_holder_gets_a_promise() {
    let mut sidecar = start_sidecar(PersistedState::default());
    let mut held = lease("1", 5, ME);
    held.holder.site = "pdx".into();
    for (input, expected) in [
        (Input::Read(Some(held)), [true, false, false]),
        (Input::RequestFailed, [true, false, true]),
    ] {
        sidecar.handle(at(1), Event::Lease(input));
        let granted = [("pdx", 5), ("ord", 5), ("ord", 6)].map(|(site, epoch)| {
            let answer = sidecar.handle_request(at(1), Some(&site.into()), &promise(epoch));
            matches!(answer, SidecarAnswer::Promise(_))
        });
        assert_eq!(granted, expected);
    }
}

/// Every weakening of semi-sync is undone while a failover would rely on it, and the status variables are read until no commit
/// from that time can still be waiting.
#[test]
fn weakened_semi_sync_is_restored() {
    let reads = |sidecar: &mut Sidecar, writable: bool| {
        let work = sidecar.handle(at(0), probed(0, writable, false));
        work.into_iter().find_map(|work| {
            let Work::ReadSemiSync { with_status } = work else {
                return None;
            };
            Some(with_status)
        })
    };
    let mut sidecar = start_sidecar(PersistedState::default());
    assert_eq!(reads(&mut sidecar, true), None, "nothing relies on it");
    let mut settings = site_settings(true);
    settings.semi_sync_in_force = Some(SemiSyncInForce {
        server_uuid: identity(ME).server_uuid,
        wait_count: 2,
    });
    sidecar.handle(at(0), Event::SpecRead(settings));
    assert_eq!(reads(&mut sidecar, false), None, "the server is fenced");

    let read = |is_lossless, wait_count, has_fallen_back, waiting| {
        Event::SemiSyncRead(Some(SemiSyncProbe {
            is_lossless,
            wait_count,
            has_fallen_back: Some(has_fallen_back),
            waiting_commits: Some(waiting),
        }))
    };
    for (is_lossless, wait_count, has_fallen_back) in [(false, 2, false), (true, 1, false), (true, 2, true)] {
        assert!(reads(&mut sidecar, true).is_some());
        let restore = Work::RestoreSemiSync {
            wait_count: 2,
            has_fallen_back,
        };
        assert_eq!(
            sidecar.handle(at(0), read(is_lossless, wait_count, has_fallen_back, 0)),
            [restore, Work::Report(Notice::RestoringSemiSync)]
        );
        sidecar.handle(at(0), Event::SemiSyncRestored);
        for (with_status, waiting) in [(true, 1), (true, 0), (false, 1)] {
            assert_eq!(reads(&mut sidecar, true), Some(with_status));
            assert_eq!(sidecar.handle(at(0), read(true, 2, false, waiting)), []);
        }
    }
}
