//! The enumerated values of scenario annotations.

use std::fmt;
use std::str::FromStr;

use anyhow::bail;

/// Defines an enum with a string for each variant.
macro_rules! string_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$meaning:meta])* $variant:ident = $value_name:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum $name { $($(#[$meaning])* $variant),+ }

        impl $name {
            const ALL: &'static [Self] = &[$(Self::$variant),+];
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(match self { $(Self::$variant => $value_name),+ })
            }
        }

        impl FromStr for $name {
            type Err = anyhow::Error;

            fn from_str(text: &str) -> anyhow::Result<Self> {
                let found = Self::ALL.iter().copied().find(|value_name| value_name.to_string() == text);
                let Some(value_name) = found else {
                    let all: Vec<String> = Self::ALL.iter().map(ToString::to_string).collect();
                    bail!("{text:?} is unknown; expected one of: {}", all.join(", "))
                };
                Ok(value_name)
            }
        }
    };
}

string_enum!(
    /// Load on the primary in addition to the clients' writes.
    Load {
        /// Nothing.
        #[default]
        None = "none",
        /// A physical backup: `LOCK INSTANCE FOR BACKUP`.
        BackupLock = "backup-lock",
        /// An `INSERT` that takes 45 s.
        LongWrite = "long-write",
        /// Consecutive `ALTER TABLE` statements, each of which copies 262,144 rows.
        OnlineAlter = "online-alter",
        /// `FLUSH TABLES WITH READ LOCK`, for 25 s: no client writes until the primary is replaced.
        ReadLock = "read-lock",
        /// An XA transaction that stays prepared.
        PreparedXa = "prepared-xa",
        /// Every connection that the server allows is taken.
        NoConnections = "no-connections",
        /// The sidecar is frozen, so only the guard can fence the server.
        NoSidecar = "no-sidecar",
        /// An administrator's script makes the server writable as soon as a planned failover has fenced it.
        OpenedByHand = "opened-by-hand",
        /// The sidecars' CA and certificates have just been replaced.
        NewCertificates = "new-certificates",
    }
);

string_enum!(
    /// A kind of failover. The matrix injects a fault in each of its phases.
    RunKind {
        /// A planned failover.
        #[default]
        Planned = "planned-failover",
        /// An emergency failover.
        Emergency = "emergency",
    }
);

string_enum!(
    /// A variant of a fault.
    Shape {
        /// As Chaos Mesh injects the object.
        #[default]
        AsWritten = "as-written",
        /// A partition refuses new connections and resets established ones.
        Reset = "reset",
        /// The pods cannot reach the target, but the target can reach them.
        OneWayTo = "one-way-to",
        /// The target cannot reach the pods, but they can reach the target.
        OneWayFrom = "one-way-from",
        /// As `OneWayTo`, and connections are refused.
        ResetTo = "reset-to",
        /// As `OneWayFrom`, and connections are refused.
        ResetFrom = "reset-from",
        /// Pods are killed, and started again at once.
        Killed = "killed",
        /// Pods or containers are killed and stay down for a while.
        Stopped = "stopped",
        /// Pods or containers are frozen with their connections open.
        Frozen = "frozen",
    }
);

impl Shape {
    /// Whether a partition refuses connections instead of dropping packets.
    pub(crate) const fn is_reset(self) -> bool {
        matches!(self, Self::Reset | Self::ResetTo | Self::ResetFrom)
    }
}

/// Parses a comma-separated list.
pub(super) fn parse_list<T: FromStr<Err = anyhow::Error>>(text: Option<&str>) -> anyhow::Result<Vec<T>> {
    let mut seen = std::collections::BTreeSet::new();
    let string_enum = text.into_iter().flat_map(|text| text.split(',')).map(str::trim);
    let read = |value_name: &str| {
        anyhow::ensure!(
            seen.insert(value_name.to_owned()),
            "{value_name} appears twice in a list; remove one"
        );
        value_name.parse()
    };
    string_enum.map(read).collect()
}
