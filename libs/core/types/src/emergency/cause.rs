//! The wire format of an emergency failover's cause, in the status and in messages.
//!
//! Controllers of the first release cannot read a group or message with an unknown cause. `NoWriter` is therefore
//! written as the closest cause that they know, plus a field that they ignore.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::enums::EmergencyCause;

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Recorded {
    /// The cause of the emergency failover.
    cause: EmergencyCause,
    /// Whether the primary responded as read-only while no site was writable. `cause` is then `PrimaryGone`.
    #[serde(default, skip_serializing_if = "is_false")]
    without_writer: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields by reference")]
const fn is_false(value: &bool) -> bool {
    !*value
}

pub(super) fn serialize<S: Serializer>(cause: &EmergencyCause, serializer: S) -> Result<S::Ok, S::Error> {
    let without_writer = *cause == EmergencyCause::NoWriter;
    let cause = if without_writer {
        EmergencyCause::PrimaryGone
    } else {
        *cause
    };
    Recorded { cause, without_writer }.serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<EmergencyCause, D::Error> {
    let recorded = Recorded::deserialize(deserializer)?;
    Ok(if recorded.without_writer {
        EmergencyCause::NoWriter
    } else {
        recorded.cause
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::emergency::{EmergencyFailover, LeaseSight, PrimaryLost};

    fn record_with_cause(cause: &str) -> serde_json::Value {
        serde_json::json!({
            "runID": "00000000-0000-0000-0000-000000000009", "revision": 1, "epoch": 1, "phase": "Detected", "cause": cause,
            "startTime": "2026-01-01T00:00:00Z", "message": "",
        })
    }

    /// Only causes that the first release can read are written, and each cause round-trips.
    #[test]
    fn a_cause_is_written_as_the_first_release_knows_it() {
        for cause in EmergencyCause::ALL {
            let mut run: EmergencyFailover = serde_json::from_value(record_with_cause("PrimaryGone")).unwrap();
            run.cause = *cause;
            let written = serde_json::to_value(&run).unwrap();
            let known = ["PrimaryUnreachable", "PrimaryGone", "PromotedSiteLost"];
            assert!(known.contains(&written["cause"].as_str().unwrap()), "{written}");
            assert_eq!(
                written.get("withoutWriter").is_some(),
                *cause == EmergencyCause::NoWriter
            );
            assert_eq!(serde_json::from_value::<EmergencyFailover>(written).unwrap(), run);
        }
    }

    /// The `PrimaryLost` message also uses only causes that the first release can read.
    #[test]
    fn a_loss_is_serialised_as_in_the_first_release() {
        let lost = PrimaryLost {
            cause: EmergencyCause::NoWriter,
            source: None,
            source_server_uuid: None,
            source_gtid_set: None,
            lease: LeaseSight::Unknown,
            detail: String::new(),
            commits_blocked: false,
            last_working_unix_milliseconds: None,
        };
        let written = serde_json::to_value(&lost).unwrap();
        assert_eq!(
            (&written["cause"], &written["withoutWriter"]),
            (&"PrimaryGone".into(), &true.into())
        );
        assert_eq!(serde_json::from_value::<PrimaryLost>(written).unwrap(), lost);
    }
}
