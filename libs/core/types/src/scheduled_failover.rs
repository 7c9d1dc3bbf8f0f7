//! The value of the `scheduled-failover` annotation.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::annotation::{LONGEST_VALUE, PlannedFailoverRequest};
use crate::{ConfigDuration, SiteName, Timestamp};

/// A planned failover to request at a later time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ScheduledFailover {
    /// When to request the failover.
    pub time: Timestamp,
    /// The site to promote. Default: the best candidate at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteName>,
    /// Overrides `spec.plannedFailover.maxLagWait`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_lag_wait: Option<ConfigDuration>,
    /// Refuse the request unless this site is active at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<SiteName>,
    /// Do not wait for sessions that would block the fence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub end_blockers: bool,
}

/// An invalid schedule. The message appears in an Event.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// The value is longer than [`LONGEST_VALUE`].
    #[error("the value is longer than {LONGEST_VALUE} bytes")]
    TooLong,
    /// The value is not JSON with the expected fields.
    #[error(r#"{0}; use a value like {{"time":"2026-04-20T03:00:00Z","site":"pdx"}}"#)]
    Syntax(#[from] serde_json::Error),
}

impl ScheduledFailover {
    /// Schedules `request`.
    pub fn new(time: Timestamp, request: PlannedFailoverRequest) -> Self {
        Self {
            time,
            site: Some(request.target),
            max_lag_wait: request.max_lag_wait,
            expect: request.expect,
            end_blockers: request.end_blockers,
        }
    }

    /// Parses the annotation's value.
    ///
    /// # Errors
    /// When the value is too long, is not JSON, or has a missing or unknown field.
    pub fn parse(value: &str) -> Result<Self, ScheduleError> {
        if value.len() > LONGEST_VALUE {
            return Err(ScheduleError::TooLong);
        }
        Ok(serde_json::from_str(value)?)
    }

    /// The request that promotes `target` with this schedule's options.
    pub fn to_request(&self, target: SiteName) -> PlannedFailoverRequest {
        PlannedFailoverRequest {
            target,
            max_lag_wait: self.max_lag_wait,
            expect: self.expect.clone(),
            end_blockers: self.end_blockers,
        }
    }
}

impl fmt::Display for ScheduledFailover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.site {
            Some(site) => write!(f, "to {site} at {}", self.time),
            None => write!(f, "to the best candidate at {}", self.time),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// A request keeps all its options when it is stored as a schedule and read again.
    #[test]
    fn a_request_survives_the_annotation() {
        let request = PlannedFailoverRequest::parse("pdx:maxLagWait=30s:expect=iad:endBlockers=true").unwrap();
        let schedule = ScheduledFailover::new(Timestamp::from_unix_seconds(1_776_654_000), request.clone());
        let stored = ScheduledFailover::parse(&serde_json::to_string(&schedule).unwrap()).unwrap();
        assert_eq!(stored, schedule);
        assert_eq!(stored.to_request(SiteName::new("pdx")), request);
    }

    /// Only the time is required, and it is stored in UTC without the defaults.
    #[test]
    fn only_the_time_is_required() {
        let schedule = ScheduledFailover::parse(r#"{"time":"2026-04-20T05:00:00+02:00"}"#).unwrap();
        let stored = serde_json::to_string(&schedule).unwrap();
        assert_eq!(stored, r#"{"time":"2026-04-20T03:00:00Z"}"#);
    }

    /// A missing time, a time without an offset, an unknown field and an oversized value are refused.
    #[test]
    fn invalid_values_are_refused() {
        for value in [
            "pdx",
            r#"{"site":"pdx"}"#,
            r#"{"time":"2026-04-20T03:00:00"}"#,
            r#"{"time":"2026-04-20T03:00:00Z","target":"pdx"}"#,
        ] {
            let result = ScheduledFailover::parse(value);
            assert_matches!(result, Err(ScheduleError::Syntax(_)), "{value}");
        }
        let result = ScheduledFailover::parse(&" ".repeat(LONGEST_VALUE + 1));
        assert_matches!(result, Err(ScheduleError::TooLong));
    }
}
