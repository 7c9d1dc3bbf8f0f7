//! The sentences by which components of release 0.4.0 recognise a state.
//!
//! Each state now has a field. A component of 0.4.0 does not read that, and drops it when it writes the status. So both forms
//! are written, and the methods of the types accept either. No other code decides on a text, and none of these may change.

/// Begins the `detail` of a former primary whose shutdown may have confirmed commits that no other site has.
pub const SHUT_DOWN: &str = "the primary was shut down without a fence, which confirms waiting commits, and no acknowledger is known to have its last one";
/// Is part of the message of a site whose probe got no response at all.
pub const TIMED_OUT: &str = "did not respond within";
/// Ends an entry in `status.eventSchedule.disabled` until the topology manager has tried to enable the event.
pub const EVENT_PENDING: &str = ": is about to be switched on";
/// Separates a permission from the error of the request that should have checked it.
pub const CHECK_FAILED: &str = " (check failed: ";
/// Is a problem of every sidecar of a standby, so that no controller promotes its site.
pub const SIDECAR_OF_STANDBY: &str = "the group is a standby, which only a cutover makes writable";
/// Is the termination message of a server for which the chart's `settings.sh` falls back to the previous settings. It has no field,
/// because Kubernetes offers a container no other way to report.
pub const SETTINGS_REJECTION: &str = "mysqld did not start with the new settings";

/// The message of the condition that records the acknowledgement of an automation hold.
pub fn hold_acknowledged(run_id: &str) -> String {
    format!("the automation hold of planned failover run {run_id} was acknowledged")
}

/// The message of a run in the phase `Publishing`.
pub fn publishing(target: &str, label_error: Option<&str>) -> String {
    format!("publishing \"{target}\"{}", label_error_suffix(label_error))
}

/// The error that such a message contains.
pub fn label_error<'a>(message: &'a str, target: &str) -> Option<&'a str> {
    message.strip_prefix(&publishing(target, Some("")))
}

/// The end of a message about a promotion whose role labels could not be written.
pub fn label_error_suffix(error: Option<&str>) -> String {
    error.map_or_default(|error| format!("; the role labels have not been updated yet: {error}"))
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::emergency::CandidateStatus;
    use crate::group::SiteStatus;
    use crate::lease::SidecarStatus;
    use crate::preflight::MissingRight;
    use crate::schedule::EventSchedule;

    fn read<T: DeserializeOwned>(mut base: Value, more: &Value) -> T {
        base.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        from_value(base).unwrap()
    }

    /// Each state is recognised by its field alone and by the exact sentence of 0.4.0 alone, and not without both.
    #[test]
    fn a_state_is_read_from_its_field_or_its_sentence() {
        type Reader = fn(&Value) -> bool;
        let shut_down = "the primary was shut down without a fence, which confirms waiting commits, and no acknowledger is known to have its last one; more";
        let cases: [(Reader, Value, Value); 5] = [
            (
                |more| read::<CandidateStatus>(json!({ "name": "iad" }), more).has_unfenced_shutdown(),
                json!({ "unfencedShutdown": true }),
                json!({ "detail": shut_down }),
            ),
            (
                |more| read::<SiteStatus>(json!({ "name": "iad", "state": "unreachable" }), more).has_timed_out(),
                json!({ "probeTimedOut": true }),
                json!({ "message": "iad did not respond within 2s" }),
            ),
            (
                |more| read::<EventSchedule>(json!({ "site": "iad" }), more).is_pending("a.b"),
                json!({ "pending": ["a.b"] }),
                json!({ "disabled": ["a.b: is about to be switched on"] }),
            ),
            (
                |more| {
                    read::<MissingRight>(json!({ "right": "get pods", "optional": false }), more).check_error()
                        == Some("reset")
                },
                json!({ "error": "reset" }),
                json!({ "right": "get pods (check failed: reset)" }),
            ),
            (
                |more| read::<SidecarStatus>(json!({ "site": "iad", "problems": [] }), more).keeps_standby(),
                json!({ "standby": true }),
                json!({ "problems": ["the group is a standby, which only a cutover makes writable"] }),
            ),
        ];
        for (has_state, field, sentence) in cases {
            assert!(has_state(&field), "{field}");
            assert!(has_state(&sentence), "{sentence}");
            assert!(!has_state(&json!({})), "{field}");
        }
    }

    /// The other sentences are those of 0.4.0.
    #[test]
    fn the_sentences_are_unchanged() {
        assert_eq!(
            hold_acknowledged("1"),
            "the automation hold of planned failover run 1 was acknowledged"
        );
        let message = r#"publishing "pdx"; the role labels have not been updated yet: forbidden"#;
        assert_eq!(publishing("pdx", Some("forbidden")), message);
        assert_eq!(label_error(message, "pdx"), Some("forbidden"));
        assert_eq!(label_error(&publishing("pdx", None), "pdx"), None);
        assert_eq!(SETTINGS_REJECTION, "mysqld did not start with the new settings");
    }
}
