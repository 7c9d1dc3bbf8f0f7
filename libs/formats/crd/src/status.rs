//! The stored status, which may contain a `plannedFailover` block written by another implementation.

use std::borrow::Cow;

use bloodraven_types::{GroupStatus, PlannedFailover};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::Value;

/// The key of the run record.
const PLANNED_FAILOVER: &str = "plannedFailover";

/// The status block. It accepts any `plannedFailover` value and writes it back unchanged.
///
/// A block with no run ID or with an obsolete phase is kept in [`GroupStatus::legacy_run`] (PF-DUR-10), so that the
/// rest of the group stays readable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusBlock(pub GroupStatus);

impl StatusBlock {
    /// Parses the status as the API server sent it. Falls back to parsing `plannedFailover` separately only if the
    /// direct parse fails.
    ///
    /// # Errors
    /// When a field other than `plannedFailover` does not match its type.
    pub(crate) fn from_text(text: &str) -> Result<Self, serde_json::Error> {
        match serde_json::from_str(text) {
            Ok(status) => Ok(Self(status)),
            Err(_) => Self::from_value(serde_json::from_str(text)?),
        }
    }

    fn from_value(mut value: Value) -> Result<Self, serde_json::Error> {
        let block = value
            .as_object_mut()
            .and_then(|fields| fields.remove(PLANNED_FAILOVER))
            .filter(|block| !block.is_null());
        let mut status: GroupStatus = serde_json::from_value(value)?;
        if let Some(block) = block {
            match PlannedFailover::deserialize(&block) {
                Ok(run) => status.planned_failover = Some(run),
                Err(_) => status.legacy_run = Some(block),
            }
        }
        Ok(Self(status))
    }
}

impl<'de> Deserialize<'de> for StatusBlock {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_value(Value::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

impl Serialize for StatusBlock {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut value = serde_json::to_value(&self.0).map_err(ser::Error::custom)?;
        if let (Some(fields), Some(block)) = (value.as_object_mut(), &self.0.legacy_run)
            && self.0.planned_failover.is_none()
        {
            fields.insert(PLANNED_FAILOVER.to_owned(), block.clone());
        }
        value.serialize(serializer)
    }
}

impl JsonSchema for StatusBlock {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        GroupStatus::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        GroupStatus::json_schema(generator)
    }
}
