//! Formatting helpers for durations, lists and missing values.

use std::time::Duration;

use bloodraven_types::record::RecordedOutage;
use bloodraven_types::time::{ConfigDuration, Timestamp};

/// The placeholder for a missing value.
pub(crate) const PLACEHOLDER: &str = "-";

/// A duration as text, with the precision that matters at its size: `9s`, `4m10s`, `35m`, `5h10m`, `3d`.
pub(crate) fn duration_text(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match seconds {
        0..120 => format!("{seconds}s"),
        120..600 => format!("{minutes}m{}s", seconds % 60),
        600..10_800 => format!("{minutes}m"),
        10_800..172_800 => format!("{hours}h{}m", minutes % 60),
        _ => format!("{days}d"),
    }
}

/// The time since `moment`, such as `35m`.
pub(crate) fn age(moment: Timestamp, now: Timestamp) -> String {
    duration_text(now.since(moment))
}

/// The time since `moment`, such as `35m ago`.
pub(crate) fn ago(moment: Timestamp, now: Timestamp) -> String {
    format!("{} ago", age(moment, now))
}

/// The time until `moment` to the nearest minute, such as `in 2 h` or `in 3 d 4 h 30 min`.
pub(crate) fn from_now(moment: Timestamp, now: Timestamp) -> String {
    let seconds = moment.since(now.whole_seconds()).as_secs();
    if seconds < 60 {
        return format!("in {seconds} s");
    }
    let minutes = (seconds + 30) / 60;
    let units = [(minutes / 1440, "d"), (minutes / 60 % 24, "h"), (minutes % 60, "min")];
    let parts = units.iter().filter(|(count, _)| *count > 0);
    parts.fold("in".to_owned(), |text, (count, unit)| format!("{text} {count} {unit}"))
}

/// The exact duration between two record timestamps, which are whole seconds.
pub(crate) fn duration_between(from: Timestamp, to: Timestamp) -> String {
    ConfigDuration::new(to.since(from)).to_string()
}

/// The value as text, or [`PLACEHOLDER`] if it is missing.
pub(crate) fn or_placeholder(text: Option<impl ToString>) -> String {
    text.map_or_else(|| PLACEHOLDER.to_owned(), |text| text.to_string())
}

/// A comma-separated list, or [`PLACEHOLDER`] if it is empty.
pub(crate) fn list<T: ToString>(items: &[T]) -> String {
    let texts: Vec<String> = items.iter().map(ToString::to_string).collect();
    if texts.is_empty() {
        PLACEHOLDER.to_owned()
    } else {
        texts.join(", ")
    }
}

/// The row for a run's write outage, once it has ended.
pub(super) fn outage_row(outage: Option<RecordedOutage>) -> Option<(&'static str, String)> {
    Some(("Write outage", format!("{} ms", outage?.milliseconds?)))
}
