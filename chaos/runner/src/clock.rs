//! The time of observations.

use jiff::Timestamp;

/// Returns the current time on the clock that the containers share.
#[expect(clippy::disallowed_methods, reason = "this code never runs in the simulator")]
pub(crate) fn now() -> Timestamp {
    Timestamp::now()
}
