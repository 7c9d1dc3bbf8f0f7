//! Identifiers. Each kind has its own type, so that they cannot be mixed up.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(transparent)]
        pub struct $name(String);

        impl $name {
            /// Wraps the text without validating it.
            pub fn new(text: impl Into<String>) -> Self {
                Self(text.into())
            }

            /// The text of the id.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(text.to_owned())
            }
        }
    };
}

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(transparent)]
        pub struct $name(Uuid);

        impl $name {
            /// Wraps a UUID.
            pub const fn new(uuid: Uuid) -> Self {
                Self(uuid)
            }

            /// The UUID itself.
            pub const fn as_uuid(&self) -> Uuid {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = uuid::Error;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.parse().map(Self)
            }
        }
    };
}

text_id!(
    /// The name of a site, from `spec.sites[].name`.
    SiteName
);
text_id!(
    /// The `metadata.uid` of a group. A group that is deleted and recreated under the same name gets a new UID
    /// (PF-CLM-08).
    ObjectUid
);
text_id!(
    /// `metadata.resourceVersion`: an opaque value that is only compared for equality.
    ResourceVersion
);

uuid_id!(
    /// The ID of one run of a planned failover (PF-REQ-01).
    RunId
);
uuid_id!(
    /// The `@@server_uuid` of a MySQL server, which identifies it regardless of its address (report B08, B73).
    ServerUuid
);

impl ServerUuid {
    /// The UUID that this server gets when it is rewound, so that it never assigns the GTIDs of its tail again. It is derived
    /// from the old one, which lets every component recognise that the data is the same.
    #[must_use]
    pub fn after_rewind(self) -> Self {
        Self(Uuid::new_v5(&self.0, b"rewind"))
    }

    /// The UUID of the tombstones for this server's discarded transactions. Each has the number of the one that it stands for.
    #[must_use]
    pub fn for_tombstones(self) -> Self {
        Self(Uuid::new_v5(&self.0, b"tombstone"))
    }
}

impl RunId {
    /// The ID used for a legacy block that has none (PF-DUR-10).
    pub const UNKNOWN: Self = Self(Uuid::nil());
}

/// Namespace and name of a `MysqlFailoverGroup`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct GroupKey {
    /// The Kubernetes namespace.
    pub namespace: String,
    /// The object's name.
    pub name: String,
}

impl GroupKey {
    /// Creates a key from a namespace and a name.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
        }
    }
}

impl fmt::Display for GroupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// The number of times that a run has updated its record, starting at 1 (architecture, choice 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Revision(u64);

/// The number of times that the group's claim has been taken. A later claim has a higher epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Epoch(u64);

macro_rules! counter {
    ($name:ident) => {
        impl $name {
            /// Wraps a number.
            pub const fn new(number: u64) -> Self {
                Self(number)
            }

            /// The number.
            pub const fn get(self) -> u64 {
                self.0
            }

            /// The next number. It saturates at a maximum that no group reaches.
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

counter!(Revision);
counter!(Epoch);
