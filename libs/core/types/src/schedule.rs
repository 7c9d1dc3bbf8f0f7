//! The application's Event Scheduler events: which are enabled, and on which site.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::SiteName;
use crate::released_text;

/// `status.eventSchedule`: the events that were last seen enabled. A replica does not know which events an
/// administrator disabled on the primary, so this list determines which events are enabled after a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventSchedule {
    /// The primary on which the events run.
    pub site: SiteName,
    /// The enabled events, as `schema.event`.
    #[serde(default)]
    pub enabled: Vec<String>,
    /// Events that were enabled on the former primary but are disabled on this one, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disabled: Vec<String>,
    /// Events that the topology manager has yet to enable on this primary.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<String>,
}

impl EventSchedule {
    /// Whether the event of this name has yet to be enabled.
    pub fn is_pending(&self, name: &str) -> bool {
        self.pending.iter().any(|pending| pending == name)
            || self
                .disabled
                .contains(&format!("{name}{}", released_text::EVENT_PENDING))
    }

    /// The entries of the events that could not be enabled.
    pub fn refused(&self) -> impl Iterator<Item = &String> {
        self.disabled
            .iter()
            .filter(|entry| !entry.ends_with(released_text::EVENT_PENDING))
    }
}
