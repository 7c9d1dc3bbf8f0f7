//! Reads and writes the fields that [`bloodraven_types::latest`] adds to the spec and the status.

use bloodraven_types::GroupStatus;
use bloodraven_types::latest::StatusAdditions;
use serde_json::Value;

pub use crate::read::read_latest as read;

/// Serialises the whole status for the API server.
///
/// # Errors
/// When serialisation fails, which the status types rule out.
pub fn status_value(status: &GroupStatus, added: &StatusAdditions) -> Result<Value, serde_json::Error> {
    let mut value = crate::read::status_value(status)?;
    if let (Some(fields), Value::Object(added)) = (value.as_object_mut(), serde_json::to_value(added)?) {
        fields.extend(added);
    }
    Ok(value)
}
