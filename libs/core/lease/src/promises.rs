//! A candidate's promises to the holder, and its consent to a newer epoch. Together they make the failsafe safe.

use std::time::Duration;

use bloodraven_types::lease::{Consented, Promise, RefusedPromise};
use bloodraven_types::{LeaseDuration, LeaseEpoch, MonotonicTime};

/// The state that must be on disk before a response is sent. It contains no timestamp, so after a restart a promise
/// counts for its full duration again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PromiseRecord {
    /// The newest epoch that was consented to. No promise is made for an older one.
    pub consented: LeaseEpoch,
    /// The longest promise that may not have expired yet.
    pub longest: Option<LeaseDuration>,
    /// Counts the changes of `longest`, so that writes that complete out of order keep the latest value.
    pub revision: u64,
    /// Whether an earlier record may have been lost, so that earlier promises and consents are unknown.
    pub incomplete: bool,
}

impl PromiseRecord {
    /// The record to store when `written` is written over this one. Their order does not affect the result.
    #[must_use]
    pub fn merge(self, written: Self) -> Self {
        let (revision, longest) = (self.revision, self.longest).max((written.revision, written.longest));
        Self {
            consented: self.consented.max(written.consented),
            longest,
            revision,
            incomplete: self.incomplete && written.incomplete,
        }
    }
}

/// The promises of one candidate's sidecar. It answers a request only after [`Promises::record`] is on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promises {
    record: PromiseRecord,
    ends: Option<MonotonicTime>,
    /// When this process started. Used only if the earlier record was lost.
    began: MonotonicTime,
}

impl Promises {
    /// Loads the record of the previous process. That process may have just made a promise, so the promise runs for its
    /// full duration from `now`.
    pub fn load(record: PromiseRecord, now: MonotonicTime) -> Self {
        Self {
            record,
            ends: record.longest.map(|longest| now.after(longest.for_waiter())),
            began: now,
        }
    }

    /// Assumes the worst about a lost record: a promise of the longest duration, made just before this process started,
    /// and consent to any epoch. No promise is then made until a holder that relies on an earlier one has fenced its
    /// server, and a consent reports how long that takes.
    ///
    /// Returns the remaining time, which is zero if the record is complete.
    pub fn assume_lost_record(&mut self, now: MonotonicTime, longest: LeaseDuration) -> Duration {
        if !self.record.incomplete {
            return Duration::ZERO;
        }
        let ends = self.began.after(longest.for_waiter());
        self.ends = Some(self.ends.map_or(ends, |last| last.max(ends)));
        self.record.incomplete = now < ends;
        ends.since(now)
    }

    /// The state that must be on disk before the response to the last call is sent.
    pub const fn record(&self) -> PromiseRecord {
        self.record
    }

    /// Promises to the holder of `epoch` for `duration` from now.
    ///
    /// # Errors
    /// When a newer epoch has been consented to.
    pub fn promise(
        &mut self,
        now: MonotonicTime,
        epoch: LeaseEpoch,
        duration: LeaseDuration,
    ) -> Result<Promise, RefusedPromise> {
        if epoch < self.record.consented {
            return Err(RefusedPromise {
                asked: epoch,
                consented: self.record.consented,
            });
        }
        let ends = now.after(duration.for_waiter());
        self.ends = Some(self.ends.map_or(ends, |last| last.max(ends)));
        self.set_longest(self.record.longest.max(Some(duration)));
        Ok(Promise { epoch, duration })
    }

    /// Removes expired promises from the record, so that a restart does not count them again. Returns whether the
    /// record changed.
    pub fn forget_expired(&mut self, now: MonotonicTime) -> bool {
        self.ends.is_some_and(|ends| now >= ends) && self.set_longest(None)
    }

    fn set_longest(&mut self, longest: Option<LeaseDuration>) -> bool {
        let has_changed = std::mem::replace(&mut self.record.longest, longest) != longest;
        self.record.revision += u64::from(has_changed);
        has_changed
    }

    /// Consents to an epoch, after which no promise is made for an older one. The call is idempotent.
    pub fn consent(&mut self, now: MonotonicTime, epoch: LeaseEpoch) -> Consented {
        self.record.consented = self.record.consented.max(epoch);
        Consented {
            epoch: self.record.consented,
            promise_runs_for: self.ends.map_or(Duration::ZERO, |ends| ends.since(now)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(milliseconds: u64) -> MonotonicTime {
        MonotonicTime::new(Duration::from_millis(milliseconds))
    }

    const TEN_SECONDS: LeaseDuration = LeaseDuration::seconds(10);

    /// X-LEASE-02: consent to an epoch stops promises for older ones, reports when the last promise expires, and is
    /// idempotent.
    #[test]
    fn consent_ends_older_promises() {
        let mut book = Promises::load(PromiseRecord::default(), at(0));
        let epoch = LeaseEpoch::new(4);
        assert!(book.promise(at(1_000), epoch, TEN_SECONDS).is_ok());
        let consented = book.consent(at(3_000), epoch.next());
        assert_eq!(consented.promise_runs_for, Duration::from_millis(8_500));
        let refused = book.promise(at(3_001), epoch, TEN_SECONDS).unwrap_err();
        assert_eq!((refused.asked, refused.consented), (epoch, epoch.next()));
        assert_eq!(book.consent(at(4_000), epoch).epoch, epoch.next());
        assert_eq!(book.consent(at(60_000), epoch.next()).promise_runs_for, Duration::ZERO);
        assert!(
            book.promise(at(60_000), epoch.next(), TEN_SECONDS).is_ok(),
            "the new holder may ask"
        );
    }

    /// X-LEASE-02: a sidecar whose record is missing counts one full lease as promised, and promises nothing meanwhile.
    #[test]
    fn a_lost_record_counts_as_a_promise() {
        let lost = PromiseRecord {
            incomplete: true,
            ..PromiseRecord::default()
        };
        let mut book = Promises::load(lost, at(1_000));
        assert_eq!(
            book.assume_lost_record(at(3_000), TEN_SECONDS),
            Duration::from_millis(8_500)
        );
        let consented = book.consent(at(3_000), LeaseEpoch::new(4));
        assert_eq!(consented.promise_runs_for, Duration::from_millis(8_500));
        let mut again = Promises::load(book.record(), at(4_000));
        assert_eq!(
            again.assume_lost_record(at(4_000), TEN_SECONDS),
            TEN_SECONDS.for_waiter(),
            "a second restart"
        );
        assert_eq!(book.assume_lost_record(at(11_500), TEN_SECONDS), Duration::ZERO);
        assert!(!book.record().incomplete);
    }

    /// X-LEASE-02: a promise leaves the record only once it has expired, and a late write of that change does not erase
    /// a newer promise.
    #[test]
    fn only_expired_promises_are_forgotten() {
        let mut book = Promises::load(PromiseRecord::default(), at(0));
        book.promise(at(0), LeaseEpoch::new(1), TEN_SECONDS).unwrap();
        let long = book.record();
        assert!(!book.forget_expired(at(10_499)));
        assert!(book.forget_expired(at(10_500)));
        let empty = book.record();
        assert_eq!(long.merge(empty).longest, None);
        book.promise(at(11_000), LeaseEpoch::new(1), LeaseDuration::FLOOR)
            .unwrap();
        assert_eq!(
            long.merge(book.record()).merge(empty).longest,
            Some(LeaseDuration::FLOOR)
        );
    }

    /// X-LEASE-02: a restarted sidecar counts its last promise in full again and remembers its consent.
    #[test]
    fn a_restart_forgets_nothing() {
        let mut book = Promises::load(PromiseRecord::default(), at(0));
        book.consent(at(0), LeaseEpoch::new(7));
        assert!(book.promise(at(500), LeaseEpoch::new(7), TEN_SECONDS).is_ok());
        let mut restarted = Promises::load(book.record(), at(100));
        assert!(restarted.promise(at(100), LeaseEpoch::new(6), TEN_SECONDS).is_err());
        let consented = restarted.consent(at(100), LeaseEpoch::new(8));
        assert_eq!(consented.promise_runs_for, TEN_SECONDS.for_waiter());
    }
}
