//! Time formats in the status: RFC 3339 with whole seconds, and durations as Kubernetes writes them (`5m0s`).

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A wall-clock time with microsecond precision, serialised in whole seconds like Kubernetes' `metav1.Time`. It is
/// compared only with times from the same record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(jiff::Timestamp);

/// A duration in Go and Kubernetes notation: `250ms`, `30s`, `5m0s`, `1h30m`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigDuration(Duration);

/// An error parsing a [`Timestamp`].
#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not an RFC 3339 time (like 2026-04-20T14:32:00Z)")]
pub struct ParseTimestampError {
    text: String,
    #[source]
    source: jiff::Error,
}

/// An error parsing a [`ConfigDuration`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a duration (like 30s, 5m or 1h30m): {problem}")]
pub struct ParseDurationError {
    text: String,
    problem: &'static str,
}

impl Timestamp {
    /// Wraps a jiff timestamp.
    pub const fn new(moment: jiff::Timestamp) -> Self {
        Self(moment)
    }

    /// Converts a Unix time in seconds. A value out of range becomes the maximum timestamp.
    pub fn from_unix_seconds(seconds: i64) -> Self {
        Self(jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX))
    }

    /// The same for microseconds.
    pub fn from_unix_microseconds(microseconds: i64) -> Self {
        Self(jiff::Timestamp::from_microsecond(microseconds).unwrap_or(jiff::Timestamp::MAX))
    }

    /// The underlying jiff timestamp.
    pub const fn inner(self) -> jiff::Timestamp {
        self.0
    }

    /// The time truncated to whole seconds, which is how it reads back from the status.
    pub fn whole_seconds(self) -> Self {
        Self::from_unix_seconds(self.0.as_second())
    }

    /// The time elapsed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::try_from(self.0.duration_since(earlier.0)).unwrap_or(Duration::ZERO)
    }

    /// The time `span` later, saturating at the maximum timestamp.
    pub fn after(self, span: Duration) -> Self {
        self.0.checked_add(span).map_or(Self(jiff::Timestamp::MAX), Self)
    }

    /// RFC 3339 with milliseconds, for messages and logs, where seconds are too coarse.
    pub fn to_precise_string(self) -> String {
        format!("{:.3}", self.0)
    }

    /// The compact form that annotations use: `20260420T143200Z` (PF-DUR-03).
    pub fn to_compact_string(self) -> String {
        self.0.strftime("%Y%m%dT%H%M%SZ").to_string()
    }

    /// Parses the compact form `20260420T143200Z`.
    ///
    /// # Errors
    /// When the text has a different format.
    pub fn from_compact_str(text: &str) -> Result<Self, ParseTimestampError> {
        let failed = |source| ParseTimestampError {
            text: text.to_owned(),
            source,
        };
        let civil = jiff::civil::DateTime::strptime("%Y%m%dT%H%M%SZ", text).map_err(failed)?;
        let zoned = civil.to_zoned_datetime(jiff::tz::TimeZone::UTC).map_err(failed)?;
        Ok(Self(zoned.timestamp()))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0}", self.0)
    }
}

impl FromStr for Timestamp {
    type Err = ParseTimestampError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self).map_err(|source| ParseTimestampError {
            text: text.to_owned(),
            source,
        })
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.whole_seconds())
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<'de, str>::deserialize(deserializer)?
            .parse()
            .map_err(de::Error::custom)
    }
}

impl JsonSchema for Timestamp {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Timestamp".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "format": "date-time" })
    }
}

impl ConfigDuration {
    /// Wraps a duration.
    pub const fn new(duration: Duration) -> Self {
        Self(duration)
    }

    /// A number of whole seconds.
    pub const fn seconds(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }

    /// The duration itself.
    pub const fn get(self) -> Duration {
        self.0
    }
}

impl From<Duration> for ConfigDuration {
    fn from(duration: Duration) -> Self {
        Self(duration)
    }
}

impl fmt::Display for ConfigDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = self.0.as_secs();
        let nanos = self.0.subsec_nanos();
        if total == 0 && nanos > 0 {
            let (value, unit) = match nanos {
                1_000_000.. => (f64::from(nanos) / 1e6, "ms"),
                1_000.. => (f64::from(nanos) / 1e3, "µs"),
                _ => (f64::from(nanos), "ns"),
            };
            return write!(f, "{value}{unit}");
        }
        let (hours, minutes, seconds) = (total / 3600, total / 60 % 60, total % 60);
        if hours > 0 {
            write!(f, "{hours}h")?;
        }
        if total >= 60 {
            write!(f, "{minutes}m")?;
        }
        if nanos == 0 {
            write!(f, "{seconds}s")
        } else {
            let fraction = format!("{nanos:09}");
            write!(f, "{seconds}.{}s", fraction.trim_end_matches('0'))
        }
    }
}

impl FromStr for ConfigDuration {
    type Err = ParseDurationError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let failed = |problem| ParseDurationError {
            text: text.to_owned(),
            problem,
        };
        if text == "0" {
            return Ok(Self::default());
        }
        if text.starts_with('-') {
            return Err(failed("it is negative"));
        }
        let mut rest = text;
        let mut nanos: u128 = 0;
        while !rest.is_empty() {
            let (amount, after) = split_number(rest).ok_or_else(|| failed("a number is missing"))?;
            let (unit, after) = split_unit(after).ok_or_else(|| failed("a unit (ns, us, ms, s, m, h) is missing"))?;
            let part = scale_amount(amount, unit).ok_or_else(|| failed("a number is malformed or too large"))?;
            nanos = nanos.checked_add(part).ok_or_else(|| failed("it is too long"))?;
            rest = after;
        }
        if text.is_empty() {
            return Err(failed("it is empty"));
        }
        let seconds = u64::try_from(nanos / 1_000_000_000).map_err(|_| failed("it is too long"))?;
        let subsecond = u32::try_from(nanos % 1_000_000_000).unwrap_or_default();
        Ok(Self(Duration::new(seconds, subsecond)))
    }
}

fn split_number(text: &str) -> Option<(&str, &str)> {
    let end = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    (end > 0).then(|| text.split_at(end))
}

fn split_unit(text: &str) -> Option<(u128, &str)> {
    // "ms" precedes "m" so that the longer unit is tried first.
    const UNITS: [(&str, u128); 7] = [
        ("ns", 1),
        ("us", 1_000),
        ("µs", 1_000),
        ("ms", 1_000_000),
        ("s", 1_000_000_000),
        ("m", 60_000_000_000),
        ("h", 3_600_000_000_000),
    ];
    UNITS
        .iter()
        .find_map(|(name, nanos)| text.strip_prefix(name).map(|rest| (*nanos, rest)))
}

fn scale_amount(amount: &str, unit: u128) -> Option<u128> {
    let (whole, fraction) = amount.split_once('.').unwrap_or((amount, ""));
    if (whole.is_empty() && fraction.is_empty()) || fraction.contains('.') || fraction.len() > 18 {
        return None;
    }
    let whole: u128 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let mut total = whole.checked_mul(unit)?;
    if !fraction.is_empty() {
        let digits: u128 = fraction.parse().ok()?;
        let scale = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        total = total.checked_add(digits.checked_mul(unit)? / scale)?;
    }
    (total <= u128::from(u64::MAX) * 1_000_000_000).then_some(total)
}

impl Serialize for ConfigDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ConfigDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<'de, str>::deserialize(deserializer)?
            .parse()
            .map_err(de::Error::custom)
    }
}

impl JsonSchema for ConfigDuration {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Span".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "pattern": r"^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$|^0$" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Durations are written as Kubernetes writes them. spec: PF-OBS-06
    #[test]
    fn durations_print_like_kubernetes() {
        for (seconds, text) in [(0, "0s"), (30, "30s"), (300, "5m0s"), (3600, "1h0m0s"), (90, "1m30s")] {
            assert_eq!(ConfigDuration::seconds(seconds).to_string(), text);
        }
        assert_eq!(ConfigDuration::new(Duration::from_millis(250)).to_string(), "250ms");
        assert_eq!(ConfigDuration::new(Duration::from_millis(1500)).to_string(), "1.5s");
    }

    /// A malformed duration is rejected with an error that quotes it.
    #[test]
    fn malformed_durations_are_refused() {
        for text in ["", "5", "s", "-5s", "5x", "5s5", "1..5s", "99999999999999999999h"] {
            let error = text.parse::<ConfigDuration>().unwrap_err();
            assert!(error.to_string().contains(&format!("{text:?}")), "{error}");
        }
    }

    /// The compact time format of annotations round-trips. spec: PF-DUR-03
    #[test]
    fn compact_times_read_back() {
        let moment: Timestamp = "2026-04-20T14:32:09Z".parse().unwrap();
        assert_eq!(moment.to_compact_string(), "20260420T143209Z");
        assert_eq!(Timestamp::from_compact_str("20260420T143209Z").unwrap(), moment);
        assert!(Timestamp::from_compact_str("2026-04-20").is_err());
    }

    proptest! {
        /// Every duration round-trips.
        #[test]
        fn durations_read_back(seconds in 0_u64..10_000_000, nanos in 0_u32..1_000_000_000) {
            let span = ConfigDuration::new(Duration::new(seconds, nanos - nanos % 1000));
            prop_assert_eq!(span.to_string().parse::<ConfigDuration>().unwrap(), span);
        }
    }
}
