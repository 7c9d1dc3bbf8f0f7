//! The words of a scenario's annotations: what goes on beside the fault.

use std::fmt;
use std::str::FromStr;

use anyhow::bail;

/// Words, each with what it stands for.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$meaning:meta])* $variant:ident = $word:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum $name { $($(#[$meaning])* $variant),+ }

        impl $name {
            const ALL: &'static [Self] = &[$(Self::$variant),+];
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(match self { $(Self::$variant => $word),+ })
            }
        }

        impl FromStr for $name {
            type Err = anyhow::Error;

            fn from_str(text: &str) -> anyhow::Result<Self> {
                let found = Self::ALL.iter().copied().find(|word| word.to_string() == text);
                let Some(word) = found else {
                    let all: Vec<String> = Self::ALL.iter().map(ToString::to_string).collect();
                    bail!("{text:?} is unknown; there are {}", all.join(", "))
                };
                Ok(word)
            }
        }
    };
}

words!(
    /// What the primary's server does beside the clients' writes.
    Load {
        /// Nothing.
        #[default]
        None = "none",
        /// A physical backup: `LOCK INSTANCE FOR BACKUP`.
        BackupLock = "backup-lock",
        /// An `INSERT` that takes 45 s.
        LongWrite = "long-write",
        /// One `ALTER TABLE` after the other, each of which copies 262,144 rows.
        OnlineAlter = "online-alter",
        /// `FLUSH TABLES WITH READ LOCK`, for 25 s: no client writes until the primary is replaced.
        ReadLock = "read-lock",
        /// An XA transaction that stays prepared.
        PreparedXa = "prepared-xa",
        /// Every connection that the server allows is taken.
        NoConnections = "no-connections",
        /// The sidecar stands still: the server's guard is all that can fence it.
        NoSidecar = "no-sidecar",
        /// A script of an administrator opens the server as soon as a planned failover has fenced it.
        OpenedByHand = "opened-by-hand",
        /// The sidecars' authority and certificates have just been replaced.
        NewCertificates = "new-certificates",
    }
);

words!(
    /// A kind of run, in each of whose phases the matrix plays a fault.
    RunKind {
        /// A planned failover.
        #[default]
        Planned = "planned-failover",
        /// An emergency.
        Emergency = "emergency",
    }
);

words!(
    /// The way in which something is broken.
    Shape {
        /// As the object says: packets vanish, processes end.
        #[default]
        AsWritten = "as-written",
        /// A partition refuses connections and ends those that are there.
        Reset = "reset",
        /// The pods do not reach the target and are reached.
        OneWayTo = "one-way-to",
        /// The target does not reach the pods and is reached.
        OneWayFrom = "one-way-from",
        /// As `OneWayTo`, and connections are refused.
        ResetTo = "reset-to",
        /// As `OneWayFrom`, and connections are refused.
        ResetFrom = "reset-from",
        /// Pods are killed, and started again at once.
        Killed = "killed",
        /// Pods or containers are killed, and stay away for a while.
        Stopped = "stopped",
        /// Pods or containers stand still and keep their connections.
        Frozen = "frozen",
    }
);

impl Shape {
    /// Whether a partition refuses connections, where it would drop their packets.
    pub(crate) const fn resets(self) -> bool {
        matches!(self, Self::Reset | Self::ResetTo | Self::ResetFrom)
    }
}

/// Reads words with commas between them.
pub(super) fn list<T: FromStr<Err = anyhow::Error>>(text: Option<&str>) -> anyhow::Result<Vec<T>> {
    let mut seen = std::collections::BTreeSet::new();
    let words = text.into_iter().flat_map(|text| text.split(',')).map(str::trim);
    let read = |word: &str| {
        anyhow::ensure!(
            seen.insert(word.to_owned()),
            "{word} stands twice in a list; remove one"
        );
        word.parse()
    };
    words.map(read).collect()
}
