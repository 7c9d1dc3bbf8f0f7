//! Durations in configuration: strings with a unit in the notation of [`ConfigDuration`], such as `250ms`, `30s` or
//! `1m30s`. Bare numbers are rejected.
//!
//! Fields are plain [`std::time::Duration`]s annotated with `#[serde(with = "bloodraven_service::config::duration")]`.

use std::fmt;
use std::time::Duration;

use bloodraven_types::ConfigDuration;
use serde::de::{Error, Visitor};
use serde::{Deserializer, Serializer};

/// Formats a duration in the configuration's notation.
pub fn format(duration: Duration) -> String {
    ConfigDuration::new(duration).to_string()
}

/// The `serialize` half of `#[serde(with = …)]`.
///
/// # Errors
///
/// Returns the serializer's error.
pub fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&format(*duration))
}

/// The `deserialize` half of `#[serde(with = …)]`.
///
/// # Errors
///
/// Fails if the value is not a string with a unit.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    deserializer.deserialize_str(DurationVisitor)
}

struct DurationVisitor;

impl Visitor<'_> for DurationVisitor {
    type Value = Duration;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration with its unit, such as 250ms, 30s or 5m")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Duration, E> {
        text.parse::<ConfigDuration>()
            .map(ConfigDuration::get)
            .map_err(E::custom)
    }
}
