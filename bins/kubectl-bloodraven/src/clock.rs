//! The wall clock, for ages and retry times on the terminal.

use bloodraven_types::Timestamp;

/// The current time.
#[expect(
    clippy::disallowed_methods,
    reason = "an interactive tool does not run in simulated time"
)]
pub(crate) fn now() -> Timestamp {
    Timestamp::new(jiff::Timestamp::now())
}
