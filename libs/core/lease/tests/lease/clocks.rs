//! The lease's safety margins, assuming that clocks differ but none runs more than 1.5 % fast or slow.

use bloodraven_lease::{
    Action, GuardTimeout, Holder, Input, PeerAnswer, PromiseRecord, Promises, Verdict, Waiter, change,
};
use bloodraven_types::{LeaseDuration, LeaseEpoch, MonotonicTime, WriteLease};

use crate::{ME, OTHER, at, identity, lease, probed, settings};

/// Milliseconds counted per real second by a slow, an accurate and a fast clock.
const CLOCK_SPEEDS: [u64; 3] = [985, 1000, 1015];
/// The simulation step, in milliseconds of real time.
const STEP_MILLIS: usize = 10;

/// The reading of a clock of the given speed, `milliseconds` after the start.
fn clock_reading(speed: u64, milliseconds: u64) -> MonotonicTime {
    at(milliseconds * speed / 1000)
}

/// The time by which a primary has stopped writing. Its lease was renewed at the start, its peers promise only at
/// `promised`, and its server refuses every fence. The sidecar therefore kills the server, or the guard fences it if
/// the sidecar has died.
fn last_write_time(speed: u64, held: &WriteLease, promised: Option<u64>) -> u64 {
    let (mut holder, mut guard_fences) = (Holder::new(settings(held.duration.as_seconds()), at(0)), 0);
    holder.handle(at(0), probed(0, true));
    holder.handle(at(0), Input::Read(Some(held.clone())));
    let lease = held.clone();
    holder.handle(at(0), Input::Written { sent: at(0), lease });
    for now in (0..200_000).step_by(STEP_MILLIS) {
        let clock = clock_reading(speed, now);
        if promised == Some(now) {
            holder.handle(clock, Input::RequestFailed);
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
            // The guard polls once per second.
            guard_fences = guard_fences.max(now + (u64::from(idle) + 1) * 1000);
        }
    }
    panic!("it is never stopped")
}

/// The earliest time at which a candidate may be made writable, if the lease was revoked at the start and the
/// candidate's sidecar promised at `promised` and consented right afterwards.
fn earliest_writable_time(waiter: u64, peer: u64, held: &WriteLease, promised: Option<u64>) -> u64 {
    let revoked = change::revoke_lease(held);
    let epoch = revoked.epoch;
    let lease = WriteLease {
        state: revoked.state,
        epoch,
        ..held.clone()
    };
    let mut waiting = Waiter::from_revocation(lease, clock_reading(waiter, 0));
    let mut promises = Promises::load(PromiseRecord::default(), clock_reading(peer, 0));
    let asked = promised.unwrap_or_default();
    if promised.is_some() {
        promises
            .promise(clock_reading(peer, asked), held.epoch, held.duration)
            .unwrap();
    }
    let consented = promises.consent(clock_reading(peer, asked), epoch);
    let candidate = identity(OTHER);
    waiting.record_consent(&candidate.site, consented, clock_reading(waiter, asked));
    let opens = |now: &u64| {
        matches!(
            waiting.verdict(&candidate, clock_reading(waiter, *now)),
            Verdict::MakeWritable(_)
        )
    };
    (asked..200_000)
        .step_by(STEP_MILLIS)
        .find(opens)
        .expect("the server becomes writable")
}

/// At any clock speeds, the old primary stops writing before another server may become writable, even if it renewed
/// just before the revocation, got a promise just before the consent, or lost its sidecar.
/// X-LEASE-01, X-LEASE-02, X-LEASE-03; B42, B70
#[test]
fn the_old_primary_stops_before_another_is_writable() {
    for seconds in [3, 5, 10, 60] {
        let held = WriteLease {
            duration: LeaseDuration::seconds(seconds),
            epoch: LeaseEpoch::new(5),
            ..lease("2", 5, ME)
        };
        for promised in [None, Some(u64::from(seconds) * 500)] {
            let stops = CLOCK_SPEEDS.map(|speed| last_write_time(speed, &held, promised));
            let speeds = CLOCK_SPEEDS
                .into_iter()
                .flat_map(|waiter| CLOCK_SPEEDS.map(|peer| (waiter, peer)));
            for (waiter, peer) in speeds {
                let opens = earliest_writable_time(waiter, peer, &held, promised);
                assert!(
                    stops.iter().all(|stops| *stops <= opens),
                    "{seconds} s, {promised:?}, {waiter}, {peer}: {stops:?} {opens}"
                );
            }
        }
    }
}
