//! Classifies failed requests by whether they may have taken effect.

use std::error::Error as _;
use std::fmt::Write as _;
use std::time::Duration;

use bloodraven_ports::StoreError;
use bloodraven_types::GroupKey;
use kube::core::Status;

/// A failed API request.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The API server returned an error status.
    Status(Box<Status>),
    /// There was no response, or it could not be parsed.
    NoResponse(String),
}

impl Failure {
    /// Creates the failure for a request that timed out.
    pub(crate) fn timed_out(after: Duration) -> Self {
        Self::NoResponse(format!("no response within {after:?}"))
    }

    /// Whether the API server reports that the object does not exist. A server that does not serve the resource type
    /// also returns 404, but without naming the object.
    pub(crate) fn is_absent(&self, name: &str) -> bool {
        match self {
            Self::Status(status) => {
                status.code == 404 && status.details.as_ref().is_some_and(|details| details.name == name)
            }
            Self::NoResponse(_) => false,
        }
    }

    /// Whether the write's resource version precondition failed.
    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Status(status) if status.code == 409)
    }

    /// Whether the request was denied for lack of permission.
    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, Self::Status(status) if status.code == 403)
    }

    /// Whether the request was malformed, such as by an invalid selector.
    pub(crate) fn is_bad_request(&self) -> bool {
        matches!(self, Self::Status(status) if status.code == 400)
    }

    /// Whether a PUT without a resource version was refused because the object exists.
    pub(crate) fn lacks_resource_version(&self) -> bool {
        matches!(self, Self::Status(status) if Self::has_invalid_field(status, "metadata.resourceVersion"))
    }

    /// Whether `field` is among the causes of an invalid write (422).
    fn has_invalid_field(status: &Status, field: &str) -> bool {
        status
            .details
            .iter()
            .flat_map(|details| &details.causes)
            .any(|cause| cause.field == field)
    }

    /// Maps the failure of a group request that was conditional on `version` to a [`StoreError`].
    pub(crate) fn into_store_error(self, key: &GroupKey, version: &str) -> StoreError {
        let group = key.to_string();
        if self.is_absent(&key.name) {
            return StoreError::NotFound { group };
        }
        match self {
            Self::NoResponse(detail) => StoreError::Ambiguous { group, detail },
            Self::Status(status) => {
                // A merge patch with a different UID is rejected as a change to an immutable field, not with 409.
                let other_object = status.code == 422 && Self::has_invalid_field(&status, "metadata.uid");
                match status.code {
                    409 => StoreError::Conflict {
                        group,
                        version: version.to_owned(),
                    },
                    422 if other_object => StoreError::Conflict {
                        group,
                        version: version.to_owned(),
                    },
                    400..=407 | 410..=499 => StoreError::Refused {
                        group,
                        code: status.code,
                        detail: status.message.clone(),
                    },
                    // 408 and 5xx: the server may have applied the request before failing.
                    code => StoreError::Ambiguous {
                        group,
                        detail: format!("{code}: {}", status.message),
                    },
                }
            }
        }
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        if let kube::Error::Api(status) = error {
            return Self::Status(status);
        }
        let mut text = error.to_string();
        let mut source = error.source();
        while let Some(cause) = source {
            // Writing to a string cannot fail.
            let _ = write!(text, ": {cause}");
            source = cause.source();
        }
        Self::NoResponse(text)
    }
}

impl std::error::Error for Failure {}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Status(status) => write!(f, "{}: {}", status.code, status.message),
            Self::NoResponse(detail) => f.write_str(detail),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use rstest::rstest;
    use serde_json::json;

    fn key() -> GroupKey {
        GroupKey::new("default", "orders")
    }

    fn status_failure(code: u16) -> Failure {
        Failure::Status(Status::failure("why", "Reason").with_code(code).boxed())
    }

    /// A 4xx response means that the write was not applied; 408, 5xx and no response are ambiguous. spec: PF-DUR-02
    #[rstest]
    #[case(400, "Refused")]
    #[case(401, "Refused")]
    #[case(403, "Refused")]
    #[case(408, "Ambiguous")]
    #[case(409, "Conflict")]
    #[case(413, "Refused")]
    #[case(422, "Refused")]
    #[case(429, "Refused")]
    #[case(500, "Ambiguous")]
    #[case(503, "Ambiguous")]
    #[case(504, "Ambiguous")]
    fn responses_are_distinguished(#[case] code: u16, #[case] wanted: &str) {
        let error = status_failure(code).into_store_error(&key(), "7");
        assert!(format!("{error:?}").starts_with(wanted), "{code}: {error:?}");
    }

    /// A request without a response may have been applied. spec: PF-DUR-02
    #[test]
    fn silence_is_ambiguous() {
        let error = Failure::timed_out(Duration::from_secs(5)).into_store_error(&key(), "7");
        assert_matches!(error, StoreError::Ambiguous { .. });
    }

    /// Only a 404 that names the object means that it was deleted. A 404 for an unserved resource type does not.
    #[test]
    fn an_unserved_resource_is_no_deleted_group() {
        let details = serde_json::from_value(json!({ "name": "orders" })).unwrap();
        let absent = Status::failure("gone", "NotFound").with_code(404).with_details(details);
        let error = Failure::Status(absent.boxed()).into_store_error(&key(), "7");
        assert_matches!(error, StoreError::NotFound { .. });
        let error = status_failure(404).into_store_error(&key(), "7");
        assert_matches!(error, StoreError::Refused { code: 404, .. });
    }

    /// Patching a group that was recreated under the same name is a conflict, not an invalid write. spec: PF-CLM-08
    #[test]
    fn another_uid_is_a_conflict() {
        let details = serde_json::from_value(json!({ "causes": [{ "field": "metadata.uid" }] })).unwrap();
        let status = Status::failure("immutable", "Invalid")
            .with_code(422)
            .with_details(details);
        let error = Failure::Status(status.boxed()).into_store_error(&key(), "7");
        assert_matches!(error, StoreError::Conflict { .. });
    }
}
