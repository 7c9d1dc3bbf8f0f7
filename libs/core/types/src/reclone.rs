//! A reclone discards one site's data and replaces it with a clone of another site. This module defines the request and
//! `status.reclone`.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::annotation::{RequestError, split_one_shot};
use crate::enums::ReclonePhase;
use crate::ids::{ServerUuid, SiteName};
use crate::time::Timestamp;

/// The minimum length of the `divergentGtid` prefix with which an administrator confirms a reclone.
pub const SHORTEST_PREFIX: usize = 8;

/// The source UUID of a marker transaction that a server executes before its data is discarded. The data and the GTID
/// set are not discarded atomically. Without the marker, a server whose clone was interrupted could report all
/// transactions but have no tables. No server has this UUID, and it sorts after real server UUIDs.
pub const GIVEN_UP: ServerUuid = ServerUuid::new(Uuid::from_u128(0xffff_ffff_b100_4d4a_8e4e_7265_636c_6f6e));

/// The bytes that the latest clone into a server has copied, their estimated total, and the time since it began.
pub const CLONE_PROGRESS_QUERY: &str = "SELECT IFNULL(SUM(data), 0) AS done, IFNULL(SUM(estimate), 0) AS total, \
     GREATEST(IFNULL(TIMESTAMPDIFF(SECOND, MIN(IF(estimate > 0, begin_time, NULL)), NOW()), 0), 0) AS seconds FROM performance_schema.clone_progress";

/// A parsed value of the `reclone-site` annotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecloneRequest {
    /// The site whose data is replaced.
    pub site: SiteName,
    /// The administrator's confirmation.
    pub consent: RecloneConsent,
}

/// Confirms that this particular site's data may be discarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecloneConsent {
    /// A prefix of the site's errant GTID set, as shown in its status.
    GtidPrefix(String),
    /// The group's name, for a site without errant transactions.
    Group(String),
}

/// An invalid reclone request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{problem}; use <site>:gtidPrefix=<the first {SHORTEST_PREFIX} or more characters of the site's divergentGtid>, or \
     <site>:confirm=<name of the group> for a site that has none"
)]
pub struct RecloneRequestError {
    problem: String,
}

/// `status.reclone`: the latest reclone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Reclone {
    /// The site whose data is replaced.
    pub site: SiteName,
    /// The site's `server_uuid`.
    #[serde(rename = "serverUUID")]
    pub server_uuid: ServerUuid,
    /// The current phase.
    pub phase: ReclonePhase,
    /// The site that the data is cloned from. Absent until a donor is chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub donor: Option<SiteName>,
    /// When the reclone was requested.
    pub start_time: Timestamp,
    /// When the reclone ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
    /// The most bytes that an attempt has been seen to copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_bytes: Option<u64>,
    /// When `copiedBytes` last grew. `spec.cloneTimeout` counts from then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress_time: Option<Timestamp>,
    /// The number of clone attempts.
    #[serde(default)]
    pub attempts: u32,
    /// The number of transactions that the donor had when the latest attempt started. A site with fewer has an
    /// incomplete clone.
    #[serde(default)]
    pub least_transaction_count: u64,
    /// The errant transactions that the reclone discards. Absent if there were none, or if the GTID set is too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discarded_gtid: Option<String>,
    /// The number of discarded transactions.
    #[serde(default)]
    pub discarded_transaction_count: u64,
    /// The site's `SOURCE_DELAY` before the reclone, which is restored afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_delay_seconds: Option<u64>,
    /// Whether the clone finished without the rows of some tables, which the message names.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
    /// Set if `spec.replication.rejoin` or a restore started the reclone: how many such reclones had failed in a row before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automatic_retries: Option<u32>,
    /// A human-readable message.
    #[serde(default)]
    pub message: String,
}

impl RecloneRequest {
    /// Parses the annotation's value, which follows the grammar of all one-shot actions (PF-REQ-02).
    ///
    /// # Errors
    /// When the value does not follow the grammar, or lacks the site or the confirmation.
    pub fn parse(value: &str) -> Result<Self, RecloneRequestError> {
        let wrong = |problem: String| RecloneRequestError { problem };
        let (site, pairs) = split_one_shot(value).map_err(|error| {
            wrong(match error {
                RequestError::NoSite { value } => format!("{value:?} does not name a site"),
                other @ (RequestError::TooLong
                | RequestError::Character { .. }
                | RequestError::Pair { .. }
                | RequestError::RepeatedKey { .. }
                | RequestError::UnknownKey { .. }
                | RequestError::EndBlockers { .. }
                | RequestError::MaxLagWait { .. }) => other.to_string(),
            })
        })?;
        let consent = match pairs.as_slice() {
            [("gtidPrefix", prefix)] if prefix.len() < SHORTEST_PREFIX => {
                return Err(wrong(format!(
                    "{value:?} has only {} characters of the GTID set",
                    prefix.len()
                )));
            }
            [("gtidPrefix", prefix)] => RecloneConsent::GtidPrefix((*prefix).to_owned()),
            [("confirm", group)] => RecloneConsent::Group((*group).to_owned()),
            [] => {
                return Err(wrong(format!(
                    "{value:?} does not confirm that the site's data may be discarded"
                )));
            }
            [(key, _)] => return Err(wrong(format!("{value:?} has the unknown key {key:?}"))),
            [_, _, ..] => return Err(wrong(format!("{value:?} has more than one key"))),
        };
        Ok(Self { site, consent })
    }
}

impl fmt::Display for RecloneRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.consent {
            RecloneConsent::GtidPrefix(prefix) => write!(f, "{}:gtidPrefix={prefix}", self.site),
            RecloneConsent::Group(group) => write!(f, "{}:confirm={group}", self.site),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both forms round-trip. spec: PF-REQ-02
    #[test]
    fn requests_are_read() {
        for value in ["pdx:gtidPrefix=3e11fa47-71ca", "pdx:confirm=orders"] {
            assert_eq!(RecloneRequest::parse(value).unwrap().to_string(), value);
        }
    }

    /// A value without a site and a confirmation is rejected, and the error shows the correct form. spec: PF-REQ-02
    #[test]
    fn anything_else_is_refused() {
        for value in [
            "",
            "pdx",
            ":confirm=orders",
            "pdx:3e11fa47",
            "pdx:gtidPrefix=3e11fa4",
            "pdx:gtidPrefix=3e11fa47:confirm=orders",
            "pdx:confirm=orders:confirm=orders",
            "pdx:force=yes",
            "pdx:gtidPrefix=3e11 fa47",
        ] {
            let error = RecloneRequest::parse(value).unwrap_err().to_string();
            assert!(
                error.contains(&format!("{value:?}")) && error.contains("gtidPrefix="),
                "{error}"
            );
        }
    }
}
