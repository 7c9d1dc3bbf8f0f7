//! The margins of the lease: no clock agrees with another, and none is more than 1.5 % fast or slow.

use bloodraven_failover::lease::{
    Action, GuardTimeout, Holder, Input, PeerAnswer, PromiseRecord, Promises, Verdict, Waiter, change,
};
use bloodraven_types::{LeaseDuration, LeaseEpoch, MonotonicTime, WriteLease};

use crate::{ME, OTHER, at, identity, lease, looked, settings};

/// What a clock counts in a second of true time, in milliseconds: one that is slow, one that is right, one that is fast.
const SPEEDS: [u64; 3] = [985, 1000, 1015];
/// One step of true time, in milliseconds.
const STEP: usize = 10;

/// What a clock of that speed shows this many milliseconds after the beginning.
fn shows(speed: u64, milliseconds: u64) -> MonotonicTime {
    at(milliseconds * speed / 1000)
}

/// When the last write of a primary is over whose lease was renewed at the beginning, whose peers promise at `promised` and never again,
/// and whose server refuses every fence: it is killed, or the guard fences it where the sidecar has died before.
fn last_write(speed: u64, held: &WriteLease, promised: Option<u64>) -> u64 {
    let (mut holder, mut guard_fences) = (Holder::new(settings(held.duration.as_seconds()), at(0)), 0);
    holder.handle(at(0), looked(0, true));
    holder.handle(at(0), Input::Read(Some(held.clone())));
    let lease = held.clone();
    holder.handle(at(0), Input::Written { sent: at(0), lease });
    for now in (0..200_000).step_by(STEP) {
        let clock = shows(speed, now);
        if promised == Some(now) {
            holder.handle(clock, Input::NoNews);
            let peers = settings(10).peers.into_iter();
            let promise = Input::Promised {
                sent: clock,
                epoch: held.epoch,
                duration: held.duration,
                answers: peers.map(|peer| (peer, PeerAnswer::Promised)).collect(),
            };
            holder.handle(clock, promise);
        }
        if holder.handle(clock, Input::Tick).contains(&Action::Kill) {
            return guard_fences.max(now);
        }
        if let GuardTimeout::Seconds(idle) = holder.guard_timeout(clock) {
            // The guard looks every second.
            guard_fences = guard_fences.max(now + (u64::from(idle) + 1) * 1000);
        }
    }
    panic!("it is never stopped")
}

/// When a candidate may be opened whose sidecar promised at `promised` and consented right after, if the lease was revoked at the beginning.
fn first_opening((waiter, peer): (u64, u64), held: &WriteLease, promised: Option<u64>) -> u64 {
    let revoked = change::revoked(held);
    let epoch = revoked.epoch;
    let lease = WriteLease {
        state: revoked.state,
        epoch,
        ..held.clone()
    };
    let mut waiting = Waiter::revoked(lease, shows(waiter, 0));
    let mut book = Promises::load(PromiseRecord::default(), shows(peer, 0));
    let asked = promised.unwrap_or_default();
    if promised.is_some() {
        book.promise(shows(peer, asked), held.epoch, held.duration).unwrap();
    }
    let consented = book.consent(shows(peer, asked), epoch);
    let candidate = identity(OTHER);
    waiting.consented(&candidate.site, consented, shows(waiter, asked));
    let opens = |now: &u64| matches!(waiting.verdict(&candidate, shows(waiter, *now)), Verdict::Open(_));
    (asked..200_000).step_by(STEP).find(opens).expect("it is opened")
}

/// Whatever the speeds of their clocks: who renewed right before the revocation, or was promised to right before the consent, takes its
/// last write before another server may be opened, and so does one whose sidecar has died. X-LEASE-01, X-LEASE-02, X-LEASE-03; B42, B70
#[test]
fn the_old_primary_stops_before_another_is_opened() {
    for seconds in [3, 5, 10, 60] {
        let held = WriteLease {
            duration: LeaseDuration::seconds(seconds),
            epoch: LeaseEpoch::new(5),
            ..lease("2", 5, ME)
        };
        for promised in [None, Some(u64::from(seconds) * 500)] {
            let stops = SPEEDS.map(|speed| last_write(speed, &held, promised));
            let speeds = SPEEDS.into_iter().flat_map(|waiter| SPEEDS.map(|peer| (waiter, peer)));
            for speeds in speeds {
                let opens = first_opening(speeds, &held, promised);
                assert!(
                    stops.iter().all(|stops| *stops <= opens),
                    "{seconds} s, {promised:?}, {speeds:?}: {stops:?} {opens}"
                );
            }
        }
    }
}
