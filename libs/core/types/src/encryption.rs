//! The key that each site's data is encrypted with.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The number of an entry in the group's Secret: 2 for `key-2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct KeyNumber(pub u32);

impl KeyNumber {
    /// `None` for any other spelling, and for a number that MySQL cannot give to a key.
    pub fn from_name(name: &str) -> Option<Self> {
        let number = Self(name.strip_prefix("key-")?.parse().ok()?);
        ((1..i32::MAX.cast_unsigned()).contains(&number.0) && number.to_string() == name).then_some(number)
    }
}

impl fmt::Display for KeyNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key-{}", self.0)
    }
}

/// The key without which a site's volume cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NeededKey {
    /// The number of its entry in the Secret: 2 for `key-2`.
    pub key: KeyNumber,
    /// Identifies its value.
    pub fingerprint: String,
    /// Whether InnoDB has yet to move to this key. If that outlasts the server's start, a statement in its init file has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
    /// Why a new pod could not start with the Secret as it is now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl NeededKey {
    /// A key without a known problem.
    pub const fn new(key: KeyNumber, fingerprint: String) -> Self {
        Self {
            key,
            fingerprint,
            incomplete: false,
            problem: None,
        }
    }
}
