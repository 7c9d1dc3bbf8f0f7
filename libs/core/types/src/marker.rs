//! The terminal marker: annotations that record a run's result when its status cannot be written.
//!
//! ```text
//! planned-failover-terminal   the marker, in the documented format, for tools and administrators
//! planned-failover-ended      the full result, from which the next status writer rebuilds the record
//! ```
//!
//! The second annotation remains if an administrator removes the marker, so that no process resumes the run
//! (PF-DUR-07).

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::annotation;
use crate::enums::{Outcome, Reason, Warning};
use crate::group::Group;
use crate::ids::{RunId, SiteName};
use crate::record::RunResult;
use crate::time::Timestamp;

/// The only payload version that is accepted as evidence.
pub const SCHEMA_VERSION: u32 = 1;

/// The value of the annotation `planned-failover-terminal` (PF-DUR-04).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TerminalMarker {
    /// [`SCHEMA_VERSION`].
    pub schema_version: u32,
    /// The run that the marker ends.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The state in which the run left the group.
    pub outcome: Outcome,
    /// The reason for the outcome. Absent for `Succeeded`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// Warnings attached to the outcome.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

/// The value of the annotation `planned-failover-ended`: the result to copy into the run record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EndedRun {
    /// [`SCHEMA_VERSION`].
    pub schema_version: u32,
    /// The run.
    #[serde(rename = "runID")]
    pub run_id: RunId,
    /// The run's result.
    pub result: RunResult,
    /// The run's final message.
    pub message: String,
    /// For a hold: the sites that the failing step classified.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ambiguous_sites: Vec<SiteName>,
}

/// An invalid terminal marker. It is not accepted as evidence (PF-DUR-06).
#[derive(Debug, thiserror::Error)]
pub enum MarkerError {
    /// The value is not a marker payload.
    #[error("{value:?} is not a terminal marker")]
    Payload {
        /// The whole value.
        value: String,
        /// The JSON parse error.
        #[source]
        source: serde_json::Error,
    },
    /// The payload has an unsupported version.
    #[error("the terminal marker has schemaVersion {found}, not {SCHEMA_VERSION}")]
    Version {
        /// The version that was found.
        found: u32,
    },
}

impl TerminalMarker {
    /// Builds the marker for an ended run.
    pub fn of_end(ended: &EndedRun) -> Self {
        Self {
            schema_version: SCHEMA_VERSION,
            run_id: ended.run_id,
            outcome: ended.result.outcome,
            reason: ended.result.reason,
            warnings: ended.result.warnings.clone(),
        }
    }

    /// Parses the annotation's value.
    ///
    /// # Errors
    /// When the value is not a marker payload, or has an unsupported version.
    pub fn parse(value: &str) -> Result<Self, MarkerError> {
        let marker: Self = serde_json::from_str(value).map_err(|source| MarkerError::Payload {
            value: value.to_owned(),
            source,
        })?;
        if marker.schema_version == SCHEMA_VERSION {
            Ok(marker)
        } else {
            Err(MarkerError::Version {
                found: marker.schema_version,
            })
        }
    }

    /// The group's marker. `None` if it is absent or invalid.
    pub fn of(group: &Group) -> Option<Self> {
        Self::parse(group.annotation(annotation::TERMINAL)?).ok()
    }

    /// The group's marker, if it ends the given run.
    pub fn ending(group: &Group, run_id: RunId) -> Option<Self> {
        Self::of(group).filter(|marker| marker.run_id == run_id)
    }

    /// Whether the marker imposes an automation hold.
    pub fn is_hold(&self) -> bool {
        self.outcome == Outcome::ManualRecoveryRequired
    }
}

impl EndedRun {
    /// The run's result from the `planned-failover-ended` annotation, whether or not the marker is present.
    pub fn of(group: &Group, run_id: RunId) -> Option<Self> {
        let ended: Self = serde_json::from_str(group.annotation(annotation::ENDED)?).ok()?;
        (ended.run_id == run_id && ended.schema_version == SCHEMA_VERSION).then_some(ended)
    }

    /// Reconstructs the result from the marker alone. The marker lists no sites, so a hold covers every site
    /// (PF-HLD-03).
    pub fn of_marker(group: &Group, marker: TerminalMarker, now: Timestamp) -> Self {
        let message = match marker.reason {
            Some(reason) => format!("ended by the terminal marker: {}:{reason}", marker.outcome),
            None => format!("ended by the terminal marker: {}", marker.outcome),
        };
        Self {
            schema_version: SCHEMA_VERSION,
            run_id: marker.run_id,
            message,
            ambiguous_sites: group.spec.sites.iter().map(|site| site.name.clone()).collect(),
            result: RunResult {
                outcome: marker.outcome,
                reason: marker.reason,
                completion_time: now,
                warnings: marker.warnings,
            },
        }
    }
}

impl fmt::Display for TerminalMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Display for EndedRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const RUN: &str = "6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10";

    fn ended_run(warnings: Vec<Warning>) -> EndedRun {
        EndedRun {
            schema_version: SCHEMA_VERSION,
            run_id: RUN.parse().unwrap(),
            result: RunResult {
                outcome: Outcome::SourceLeftFenced,
                reason: Some(Reason::StatusStalled),
                completion_time: Timestamp::from_unix_seconds(1_776_695_520),
                warnings,
            },
            message: "status writes failed".to_owned(),
            ambiguous_sites: Vec::new(),
        }
    }

    /// The payload matches the documented format key by key, and empty warnings are omitted. spec: PF-DUR-04
    #[test]
    fn the_payload_is_the_contracts() {
        let bare = TerminalMarker::of_end(&ended_run(Vec::new())).to_string();
        assert_eq!(
            bare,
            format!(r#"{{"schemaVersion":1,"runID":"{RUN}","outcome":"SourceLeftFenced","reason":"StatusStalled"}}"#)
        );
        let qualified = TerminalMarker::of_end(&ended_run(vec![Warning::FenceNotAttributable]));
        let text = qualified.to_string();
        assert!(text.ends_with(r#","warnings":["FenceNotAttributable"]}"#), "{text}");
        assert_eq!(TerminalMarker::parse(&text).unwrap(), qualified);
        let more = text.replacen('{', r#"{"writtenBy":"a later version","#, 1);
        assert_eq!(
            TerminalMarker::parse(&more).unwrap(),
            qualified,
            "unknown keys are ignored"
        );
    }

    /// Other payloads and other versions are rejected. spec: PF-DUR-06
    #[test]
    fn other_payloads_prove_nothing() {
        let good = TerminalMarker::of_end(&ended_run(Vec::new())).to_string();
        for (bad, why) in [
            (String::new(), "not a terminal marker"),
            ("SourceLeftFenced".to_owned(), "not a terminal marker"),
            (good.replace("\"schemaVersion\":1,", ""), "not a terminal marker"),
            (good.replace(":1,", ":2,"), "schemaVersion 2"),
            (good.replace(RUN, "the-latest"), "not a terminal marker"),
            (good.replace("SourceLeftFenced", "Left"), "not a terminal marker"),
        ] {
            let error = TerminalMarker::parse(&bad).unwrap_err();
            assert!(error.to_string().contains(why), "{bad}: {error}");
        }
    }

    proptest! {
        /// The parser never panics. spec: PF-DUR-06
        #[test]
        fn any_value_is_read_or_refused(value in ".{0,80}") {
            let _read = TerminalMarker::parse(&value);
        }
    }
}
