//! Formatting helpers for durations, lists and missing values.

use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_types::ServerUuid;
use bloodraven_types::record::RecordedOutage;
use bloodraven_types::time::{ConfigDuration, Timestamp};

/// The placeholder for a missing value.
pub(crate) const PLACEHOLDER: &str = "-";
/// A group of three sites has this many after failovers to each.
const MAX_GTID_SOURCES: usize = 3;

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

/// A GTID set on one line. Beyond a few sources, it has the first and a summary of the rest; `-o yaml` has them all.
pub(crate) fn gtid_text(set: &str) -> String {
    gtid_text_with(set, None)
}

/// The same, but the source that is shown is `writer`, if the set has it.
pub(super) fn gtid_text_with(set: &str, writer: Option<ServerUuid>) -> String {
    let sources = Vec::from_iter(set.split(',').map(str::trim));
    let own = writer.and_then(|writer| sources.iter().find(|source| source.starts_with(&writer.to_string())));
    match own.or(sources.first()) {
        Some(shown) if sources.len() > MAX_GTID_SOURCES => {
            let count = |text: &str| text.parse::<GtidSet>().map_or_default(|set| set.count());
            let rest = count(set).saturating_sub(count(shown));
            format!("{shown} and {rest} more from {} servers", sources.len() - 1)
        }
        Some(_) | None => sources.join(","),
    }
}

/// The row for a run's write outage, once it has ended.
pub(super) fn outage_row(outage: Option<RecordedOutage>) -> Option<(&'static str, String)> {
    Some(("Write outage", format!("{} ms", outage?.milliseconds?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A set of 200 sources is reduced to the primary's and a count, which still differs between sites. A short one is complete.
    #[test]
    fn a_long_gtid_set_is_summarised() {
        let uuid = |index: u32| format!("{index:08x}-71ca-11e1-9e33-c80aa9429562");
        let set = |sources: u32| Vec::from_iter((0..sources).map(|index| format!("{}:1-10", uuid(index)))).join(",\n");
        assert_eq!(
            gtid_text_with(&set(200), uuid(77).parse().ok()),
            format!("{}:1-10 and 1990 more from 199 servers", uuid(77))
        );
        assert_eq!(gtid_text(&set(3)), set(3).replace('\n', ""));
    }
}
