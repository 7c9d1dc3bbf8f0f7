//! `gtid_mode`: whether every transaction of a server has a GTID.

use std::fmt;
use std::str::FromStr;

/// `@@GLOBAL.gtid_mode`. The variants are in the order of the steps that enable GTIDs online.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum GtidMode {
    /// New transactions are anonymous, and replicated transactions must be anonymous.
    Off,
    /// New transactions are anonymous, and replicated transactions may be of either kind.
    OffPermissive,
    /// New transactions get a GTID, and replicated transactions may be of either kind.
    OnPermissive,
    /// New transactions get a GTID, and replicated transactions must have one. Requires `enforce_gtid_consistency=ON`.
    #[default]
    On,
}

/// An unknown `gtid_mode` value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid gtid_mode")]
pub struct UnknownGtidMode(pub String);

impl GtidMode {
    /// Every mode, in the order of the steps.
    pub const ALL: [Self; 4] = [Self::Off, Self::OffPermissive, Self::OnPermissive, Self::On];

    /// The value as the server reports it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Off => "OFF",
            Self::OffPermissive => "OFF_PERMISSIVE",
            Self::OnPermissive => "ON_PERMISSIVE",
            Self::On => "ON",
        }
    }
}

impl fmt::Display for GtidMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for GtidMode {
    type Err = UnknownGtidMode;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = Self::ALL.into_iter().find(|mode| mode.as_str() == text);
        known.ok_or_else(|| UnknownGtidMode(text.to_owned()))
    }
}
