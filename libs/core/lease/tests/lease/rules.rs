//! The lease holder's rules, one scenario each.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_lease::{
    Action, FenceCause, GuardTimeout, Holder, HolderSettings, Input, PeerAnswer, ServerState, change,
};
use bloodraven_types::{LeaseContent, LeaseDuration, LeaseEpoch, LeaseState, SiteName, WriteLease};

use crate::{ME, OTHER, at, lease, probed, renewed, settings};

/// A holder that saw its server fenced at 0 ms and writable at 250 ms.
fn writable_holder() -> Holder {
    let mut holder = Holder::new(settings(10), at(0));
    assert_eq!(holder.handle(at(0), probed(0, false)), [Action::Read]);
    assert_eq!(holder.handle(at(1), Input::Read(Some(lease("1", 4, OTHER)))), []);
    assert_eq!(holder.handle(at(250), probed(250, true)), [Action::Read]);
    holder
}

/// Like `writable_holder`, with an accepted renewal that was sent at 300 ms.
fn renewed_holder() -> Holder {
    let mut holder = writable_holder();
    let read = holder.handle(at(300), Input::Read(Some(lease("2", 5, ME))));
    let (over, content) = find_lease_write(&read).unwrap_or_else(|| panic!("{read:?}"));
    let over = over.as_ref().unwrap();
    assert_eq!((over.version.as_str(), content.epoch), ("2", LeaseEpoch::new(5)));
    assert_eq!(holder.handle(at(310), renewed(300, "3")), []);
    holder
}

/// The lease write among `actions`, if any.
fn find_lease_write(actions: &[Action]) -> Option<(&Option<WriteLease>, &LeaseContent)> {
    actions.iter().find_map(|action| {
        let Action::Write { over, content } = action else {
            return None;
        };
        Some((over, content))
    })
}

/// The default settings with `change` applied, as an input.
fn settings_input(change: impl FnOnce(&mut HolderSettings)) -> Input {
    let mut settings = settings(10);
    change(&mut settings);
    Input::Settings(settings)
}

/// The cause of the fence among `actions`, if any.
fn fence_cause(actions: &[Action]) -> Option<&FenceCause> {
    actions.iter().find_map(|action| {
        let Action::Fence(cause) = action else { return None };
        Some(cause)
    })
}

fn is_not_ours(actions: &[Action]) -> bool {
    matches!(fence_cause(actions), Some(FenceCause::NotOurs { .. }))
}

fn is_proven(holder: &Holder) -> bool {
    matches!(holder.server_state(), ServerState::Writable { proof: Some(_), .. })
}

/// X-LEASE-01: a server that became writable while the lease named another holder is fenced only after an uncached
/// read, and stays writable if that read shows it as the holder.
#[test]
fn a_newly_writable_server_is_fenced_only_after_a_fresh_read() {
    let fenced = writable_holder().handle(at(300), Input::Read(Some(lease("1", 4, OTHER))));
    assert!(is_not_ours(&fenced), "{fenced:?}");
    assert!(is_proven(&renewed_holder()));
}

/// X-LEASE-01: a renewal conflict triggers an immediate read, and a newer epoch (another holder's, or a revocation)
/// fences the server without asking the peers.
#[test]
fn a_newer_epoch_fences_immediately() {
    let content = change::revoke_lease(&lease("3", 5, ME));
    let revoked = WriteLease {
        state: content.state,
        epoch: content.epoch,
        ..lease("4", 5, ME)
    };
    for newer in [lease("9", 6, OTHER), revoked] {
        let mut holder = renewed_holder();
        let renewal = holder.handle(at(2_300), Input::Tick);
        assert!(find_lease_write(&renewal).is_some(), "{renewal:?}");
        assert_eq!(holder.handle(at(2_310), Input::Conflict), [Action::Read]);
        let fenced = holder.handle(at(2_320), Input::Read(Some(newer)));
        assert!(is_not_ours(&fenced), "{fenced:?}");
    }
}

/// PF-HEA-02: if an administrator makes a fenced server writable and no other server has held the lease since, the
/// sidecar reacquires the lease, conditional on the version it read. If another server released the lease, or
/// semi-synchronous replication is on, the server is fenced.
#[test]
fn a_manually_unfenced_server_reacquires_its_lease() {
    let released = |holder| {
        let state = LeaseState::Released;
        Input::Read(Some(WriteLease {
            state,
            ..lease("7", 5, holder)
        }))
    };
    let mut holder = writable_holder();
    let taken = holder.handle(at(300), released(ME));
    let (over, content) = find_lease_write(&taken).unwrap_or_else(|| panic!("{taken:?}"));
    let over = over.as_ref().unwrap();
    assert_eq!((over.version.as_str(), content.epoch), ("7", LeaseEpoch::new(6)));
    assert_eq!((content.state, &content.holder), (LeaseState::Held, &over.holder));
    assert_eq!(
        content.peers,
        Some(settings(10).peers),
        "they may be asked from then on"
    );
    let lease = lease("8", 6, ME);
    assert_eq!(holder.handle(at(310), Input::Written { sent: at(300), lease }), []);
    assert!(is_proven(&holder));

    let fenced = writable_holder().handle(at(300), released(OTHER));
    assert!(fence_cause(&fenced).is_some(), "{fenced:?}");
    let mut holder = writable_holder();
    holder.handle(at(290), settings_input(|settings| settings.semi_sync = true));
    let fenced = holder.handle(at(300), released(ME));
    assert!(
        fence_cause(&fenced).is_some(),
        "its commits may wait for no acker: {fenced:?}"
    );
}

/// The peers' responses to a promise request that was sent at 2,310 ms.
fn promised(of_sjc: PeerAnswer) -> Input {
    Input::Promised {
        sent: at(2_310),
        epoch: LeaseEpoch::new(5),
        duration: LeaseDuration::seconds(10),
        answers: BTreeMap::from([
            (SiteName::from("pdx"), PeerAnswer::Promised),
            (SiteName::from("sjc"), of_sjc),
        ]),
    }
}

/// The server accepts writes exactly until the deadline. The deadline counts from the *sending* of the last accepted
/// renewal, however late the response, or of the last request that all peers granted. Errors, reads and a single peer's
/// promise do not extend it. A shorter duration applies as soon as it is sent, because the response may be lost.
/// X-LEASE-01, X-LEASE-02; B43, B44, B45
#[test]
fn writes_continue_until_the_deadline() {
    let errors = (2_310..9_790).step_by(10).map(|now| (now, Input::RequestFailed));
    let only_read = (2_310..9_800).step_by(500).flat_map(|now| {
        let read = Input::Read(Some(lease("3", 5, ME)));
        [(now, Input::Conflict), (now + 5, read)]
    });
    let shorter = vec![
        (2_305, Input::Settings(settings(3))),
        (2_310, Input::RequestFailed),
        (2_810, Input::Tick),
    ];
    let without_peers = Input::Written {
        sent: at(300),
        lease: WriteLease {
            peers: Some(BTreeSet::new()),
            ..lease("3", 5, ME)
        },
    };
    let scenarios = [
        (
            "all promise that came after the renewal",
            vec![(2_305, without_peers), (2_400, promised(PeerAnswer::Promised))],
            300 + 9_500,
        ),
        ("a late response", vec![(9_000, renewed(2_300, "4"))], 2_300 + 9_500),
        ("errors for long", errors.collect(), 300 + 9_500),
        ("read and not written", only_read.collect(), 300 + 9_500),
        (
            "all promise",
            vec![(2_400, promised(PeerAnswer::Promised))],
            2_310 + 9_500,
        ),
        (
            "one is unresponsive",
            vec![(2_400, promised(PeerAnswer::NotPromised))],
            300 + 9_500,
        ),
        ("a shorter duration is sent", shorter, 2_810 + 2_500),
    ];
    for (what, scenario, deadline) in scenarios {
        let mut holder = renewed_holder();
        holder.handle(at(2_300), Input::Tick);
        for (now, input) in scenario {
            holder.handle(at(now), input);
        }
        holder.handle(at(deadline - 1), Input::Tick);
        assert!(is_proven(&holder), "{what}: fenced too early");
        let actions = holder.handle(at(deadline), Input::Tick);
        assert_eq!(fence_cause(&actions), Some(&FenceCause::DeadlinePassed), "{what}");
    }
}

/// X-LEASE-02, B45: when a renewal gets no response, the holder asks its peers for promises, unless `failsafe` is
/// false.
#[test]
fn peers_are_asked_when_lease_requests_fail() {
    for failsafe in [true, false] {
        let mut holder = renewed_holder();
        holder.handle(at(400), settings_input(|settings| settings.failsafe = failsafe));
        holder.handle(at(2_300), Input::Tick);
        let actions = holder.handle(at(2_310), Input::RequestFailed);
        let asked = actions
            .iter()
            .any(|action| matches!(action, Action::RequestPromises { .. }));
        assert_eq!(asked, failsafe, "{actions:?}");
    }
}

/// B42: a sidecar that was paused past its deadline fences first, even if it wakes up to a response that was sent in
/// time.
#[test]
fn a_paused_sidecar_fences_first() {
    for input in [
        Input::Tick,
        probed(40_000, true),
        Input::RequestFailed,
        renewed(2_300, "4"),
    ] {
        let mut holder = renewed_holder();
        holder.handle(at(2_300), Input::Tick);
        let actions = holder.handle(at(40_000), input);
        assert_eq!(
            actions.first(),
            Some(&Action::Fence(FenceCause::DeadlinePassed)),
            "{actions:?}"
        );
    }
}

/// The time of the first fence within a minute, if probes return `probe` from 1 s on. The API server accepts every
/// renewal.
fn first_fence_time(settings: HolderSettings, probe: impl Fn(u64) -> Input) -> Option<u64> {
    let mut holder = renewed_holder();
    holder.handle(at(400), Input::Settings(settings));
    let mut requests = Vec::new();
    for now in (1_000..60_000).step_by(250) {
        let mut actions = holder.handle(at(now), probe(now));
        actions.extend(holder.handle(at(now), Input::Tick));
        let answers: Vec<Input> = actions
            .iter()
            .filter_map(|action| match action {
                Action::Write { .. } => Some(renewed(now, &now.to_string())),
                Action::Read => Some(Input::Read(Some(lease(&now.to_string(), 5, ME)))),
                Action::RequestPromises { .. }
                | Action::Fence(_)
                | Action::EnableOfflineMode
                | Action::FenceProven
                | Action::Kill => None,
            })
            .collect();
        requests.extend(answers.iter().map(|_| now));
        if fence_cause(&actions).is_some() {
            return Some(now);
        }
        for answer in answers {
            assert_eq!(holder.handle(at(now), answer), [], "one request at a time");
        }
    }
    assert!(requests.len() < 40, "{requests:?}");
    None
}

/// A server that hangs permanently loses its lease even though its sidecar is running, so the cooldown cannot prolong
/// the write outage. The server keeps the lease if it pauses for only 1.5 lease durations, if no other site could take
/// over, or if it responds to every probe with an error. X-LEASE-01, X-LEASE-05, X-NOW-01
#[test]
fn a_permanently_hung_server_loses_its_lease() {
    let hangs = |now| Input::Unresponsive { sent: at(now - 250) };
    let fenced = first_fence_time(settings(10), hangs).expect("the lease runs out");
    assert!((15_000..=21_000).contains(&fenced), "{fenced}");
    let pause = |now| if now < 16_000 { hangs(now) } else { probed(now, true) };
    assert_eq!(first_fence_time(settings(10), pause), None);
    let refuses = |now| Input::Refused { sent: at(now - 250) };
    assert_eq!(first_fence_time(settings(10), refuses), None);
    let alone = HolderSettings {
        peers: BTreeSet::new(),
        ..settings(10)
    };
    assert_eq!(first_fence_time(alone, hangs), None);
}

/// X-LEASE-01: a newly writable server whose lease cannot be read is fenced before that lease can expire. The lease
/// was granted at most one second before the server was last seen read-only. A server that hangs before it is seen
/// writable is fenced too, but only if it was granted the lease.
#[test]
fn a_server_with_an_unreadable_lease_is_fenced_in_time() {
    let opened = [Input::RequestFailed, probed(5_250, true)];
    let hangs = |holder| {
        [
            Input::Read(Some(lease("2", 5, holder))),
            Input::Unresponsive { sent: at(5_250) },
        ]
    };
    for (inputs, bounded) in [(opened, true), (hangs(ME), true), (hangs(OTHER), false)] {
        let mut holder = Holder::new(settings(10), at(0));
        holder.handle(at(5_000), probed(5_000, false));
        for (input, now) in inputs.into_iter().zip([5_010, 6_260]) {
            holder.handle(at(now), input);
        }
        assert_eq!(matches!(holder.server_state(), ServerState::Writable { .. }), bounded);
        let deadline = 5_000 - 1_000 + 9_500;
        assert_eq!(
            fence_cause(&holder.handle(at(deadline - 1), Input::RequestFailed)),
            None
        );
        assert_eq!(
            fence_cause(&holder.handle(at(deadline), Input::Tick)).is_some(),
            bounded
        );
    }
}

/// X-LEASE-01: the holder does not release the lease merely because it assumed that a hung server was writable.
#[test]
fn the_lease_is_not_released_on_an_assumption() {
    let mut holder = Holder::new(settings(10), at(0));
    holder.handle(at(0), probed(0, false));
    holder.handle(at(10), Input::Read(Some(lease("2", 5, ME))));
    holder.handle(at(1_300), Input::Unresponsive { sent: at(250) });
    holder.handle(at(1_320), renewed(1_310, "3"));
    assert_eq!(holder.epoch_held(), None);
    let actions = holder.handle(at(1_500), probed(1_490, false));
    assert_eq!(find_lease_write(&actions), None, "it may be about to become writable");
}

/// X-LEASE-01: an unconfirmed fence escalates: it locks applications out and, if allowed, kills mysqld at the time
/// limit.
#[test]
fn a_fence_escalates() {
    for may_kill in [true, false] {
        let mut holder = renewed_holder();
        holder.handle(at(400), settings_input(|settings| settings.may_kill = may_kill));
        let mut seen = Vec::new();
        for now in (9_800..=10_300).step_by(10) {
            let escalation = |action: &Action| matches!(action, Action::EnableOfflineMode | Action::Kill);
            let actions = holder.handle(at(now), Input::Tick).into_iter().filter(escalation);
            seen.extend(actions.map(|action| (now, action)));
        }
        let mut expected = vec![(9_930, Action::EnableOfflineMode)];
        expected.extend(may_kill.then_some((10_300, Action::Kill)));
        assert_eq!(seen, expected);
        let proven = holder.handle(at(10_310), probed(10_305, false));
        assert_eq!(proven.first(), Some(&Action::FenceProven));
    }
}

/// X-LEASE-01, B46: the lease is released only after the server is seen read-only or gone, and not right after a grant,
/// when the server may be about to become writable.
#[test]
fn the_lease_is_released_after_writes_stop() {
    for ended in [probed(3_000, false), Input::Exited { sent: at(3_000) }] {
        let actions = renewed_holder().handle(at(3_010), ended);
        let (_, released) = find_lease_write(&actions).unwrap_or_else(|| panic!("{actions:?}"));
        assert_eq!(
            (released.state, released.epoch),
            (LeaseState::Released, LeaseEpoch::new(5))
        );
        assert_eq!(actions.len(), 1, "{actions:?}");
    }
    let mut granted = Holder::new(settings(10), at(0));
    granted.handle(at(0), probed(0, false));
    assert_eq!(
        find_lease_write(&granted.handle(at(10), Input::Read(Some(lease("2", 5, ME))))),
        None
    );
    assert_eq!(find_lease_write(&granted.handle(at(9_900), probed(9_900, false))), None);
    granted.handle(at(9_950), Input::Read(Some(lease("2", 5, ME))));
    assert!(find_lease_write(&granted.handle(at(10_100), probed(10_100, false))).is_some());
}

/// X-LEASE-01: a site that is not a `PrimaryCandidate` creates no lease, and its server is fenced if writable.
#[test]
fn a_reader_creates_no_lease() {
    for is_candidate in [true, false] {
        let mut holder = Holder::new(
            HolderSettings {
                is_candidate,
                ..settings(10)
            },
            at(0),
        );
        holder.handle(at(0), probed(0, true));
        let actions = holder.handle(at(10), Input::Read(None));
        assert_eq!(
            matches!(find_lease_write(&actions), Some((None, _))),
            is_candidate,
            "{actions:?}"
        );
        assert_eq!(fence_cause(&actions).is_some(), !is_candidate, "{actions:?}");
    }
}

/// X-LEASE-03: a sidecar that starts beside a writable server leaves the guard alone until its own renewal is accepted,
/// so the guard armed by its predecessor stays in effect.
#[test]
fn the_guard_lock_is_taken_only_after_a_renewal() {
    let mut holder = Holder::new(settings(10), at(0));
    assert_eq!(holder.guard_timeout(at(0)), GuardTimeout::Unchanged);
    holder.handle(at(0), probed(0, true));
    holder.handle(at(10), Input::Read(Some(lease("2", 5, ME))));
    assert_eq!(holder.guard_timeout(at(10)), GuardTimeout::Unchanged);
    holder.handle(at(20), renewed(10, "3"));
    assert_eq!(holder.guard_timeout(at(20)), GuardTimeout::Seconds(8));
}
