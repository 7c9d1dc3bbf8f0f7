//! Tracks when a record's commands were last issued, and chooses the attempt number for a resend.
//!
//! A message that reuses an attempt number is dropped as a duplicate and reaches no controller. A record writer does
//! not know which numbers its predecessor used, so resends take theirs from the wall clock instead of a counter, as
//! facts do.

use std::time::Duration;

use bloodraven_types::{RunRef, Timestamp};

/// The attempt number of commands issued right after their record's commit, and at no other time.
pub(super) const FIRST_ATTEMPT: u64 = 1;

/// The commands that were issued last.
#[derive(Debug, Default)]
pub(super) struct IssuedCommands {
    about: Option<RunRef>,
    attempt: u64,
    at: Duration,
}

impl IssuedCommands {
    /// Records that commands were issued at the monotonic time `at`.
    pub(super) fn record_issued(&mut self, about: RunRef, attempt: u64, at: Duration) {
        *self = Self {
            about: Some(about),
            attempt,
            at,
        };
    }

    /// The attempt number for resending this revision's commands, or `None` if they were issued less than `interval`
    /// ago.
    pub(super) fn next_attempt(
        &self,
        about: Option<&RunRef>,
        interval: Duration,
        now: Timestamp,
        monotonic: Duration,
    ) -> Option<u64> {
        let same = self.about.as_ref() == about;
        if same && monotonic.saturating_sub(self.at) < interval {
            return None;
        }
        let drawn = u64::try_from(now.inner().as_millisecond()).unwrap_or_default();
        let last = if same { self.attempt } else { FIRST_ATTEMPT };
        Some(drawn.max(last.saturating_add(1)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resends follow their interval, and no attempt number repeats, even across processes or while the wall clock is
    /// frozen.
    /// spec: PF-DUR-12
    #[test]
    fn no_number_is_given_twice() {
        let (interval, mut monotonic) = (Duration::from_secs(2), Duration::from_secs(7));
        let begin = Timestamp::from_unix_seconds(1_776_695_520);
        let mut numbers = vec![FIRST_ATTEMPT];
        for _process in 0..3 {
            let mut given = IssuedCommands::default();
            for _ in 0..3 {
                let attempt = given
                    .next_attempt(None, Duration::ZERO, begin.after(monotonic), monotonic)
                    .unwrap();
                numbers.push(attempt);
                given.about = None;
                given.attempt = attempt;
                given.at = monotonic;
                assert_eq!(
                    given.next_attempt(None, interval, begin.after(monotonic), monotonic),
                    None
                );
                let stood_still = given.next_attempt(None, Duration::ZERO, begin, monotonic);
                assert!(stood_still > Some(attempt));
                monotonic += interval;
            }
        }
        assert!(numbers.is_sorted_by(|earlier, later| earlier < later), "{numbers:?}");
    }
}
