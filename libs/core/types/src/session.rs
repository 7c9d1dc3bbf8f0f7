//! The description of a MySQL session.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A MySQL session, described for an administrator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamedSession {
    /// The connection ID.
    pub id: u64,
    /// The session's user name.
    pub user: String,
    /// The session's lock or activity.
    #[serde(default)]
    pub what: String,
}

/// `session 12 of batch: UPDATE`.
impl fmt::Display for NamedSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "session {} of {}", self.id, self.user)?;
        if self.what.is_empty() {
            Ok(())
        } else {
            write!(f, ": {}", self.what)
        }
    }
}
