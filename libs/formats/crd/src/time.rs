//! Converts the times of Kubernetes objects, for which `k8s_openapi` has its own major version of `jiff`.

use bloodraven_types::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp as ApiTime;

/// A time as a Lease or an Event stores it.
pub fn to_micro_time(time: Timestamp) -> MicroTime {
    // Both versions have the same range.
    MicroTime(ApiTime::from_microsecond(time.inner().as_microsecond()).unwrap_or(ApiTime::MAX))
}

/// The value of a `Time` or a `MicroTime`.
pub fn from_api_time(time: ApiTime) -> Timestamp {
    Timestamp::from_unix_microseconds(time.as_microsecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A time keeps its microseconds in both directions.
    #[test]
    fn a_time_is_converted_exactly() {
        let text = "2026-04-20T14:32:00.123456Z";
        let time: Timestamp = text.parse().unwrap();
        assert_eq!(serde_json::to_value(to_micro_time(time)).unwrap(), text);
        assert_eq!(from_api_time(to_micro_time(time).0), time);
    }
}
