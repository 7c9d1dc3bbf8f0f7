//! The parts that can be installed, by name.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use crate::cache::cache_dir;
use crate::kube_version::{InvalidKubernetesVersion, KubernetesVersion};

/// An independently installable part of the lab.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// MySQL server, client and tools.
    Mysql,
    /// NATS server.
    Nats,
    /// Kubernetes API server, etcd and kubectl.
    Kube,
    /// Valkey server and client.
    Valkey,
    /// Knot, an authoritative DNS server, and its control tool.
    Knot,
    /// A library that gives a process its own wall clock.
    Faketime,
    /// Helm and promtool.
    Helm,
    /// MinIO, an S3 server.
    S3,
    /// A second S3 server.
    Seaweedfs,
    /// The software of a Kubernetes node.
    Node,
}

impl Part {
    /// All parts, the fastest to install first.
    pub const ALL: [Self; 10] = [
        Self::Nats,
        Self::Mysql,
        Self::Valkey,
        Self::Knot,
        Self::Faketime,
        Self::Helm,
        Self::S3,
        Self::Seaweedfs,
        Self::Kube,
        Self::Node,
    ];

    /// The parts that tests use: all but the node, which is large and is tested by `cargo xtask cluster test`.
    pub const TESTED: [Self; 9] = [
        Self::Nats,
        Self::Mysql,
        Self::Valkey,
        Self::Knot,
        Self::Faketime,
        Self::Helm,
        Self::S3,
        Self::Seaweedfs,
        Self::Kube,
    ];

    /// The part's directory in the cache. Each Kubernetes version has its own, so that selecting one does not replace
    /// the binaries of a running test.
    #[must_use]
    pub fn dir(self) -> PathBuf {
        // An invalid version is reported when the part is checked or installed.
        let version = self.kubernetes_version().ok().flatten();
        let version = version.filter(|version| !version.is_default());
        cache_dir().join(version.map_or_else(|| self.to_string(), |version| format!("{self}-{}", version.as_str())))
    }

    /// The selected Kubernetes version, if the part depends on it.
    pub(crate) fn kubernetes_version(self) -> Result<Option<KubernetesVersion>, InvalidKubernetesVersion> {
        match self {
            Self::Kube | Self::Node => KubernetesVersion::selected().map(Some),
            Self::Mysql
            | Self::Nats
            | Self::Valkey
            | Self::Knot
            | Self::Faketime
            | Self::Helm
            | Self::S3
            | Self::Seaweedfs => Ok(None),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Mysql => "mysql",
            Self::Nats => "nats",
            Self::Kube => "kube",
            Self::Valkey => "valkey",
            Self::Knot => "knot",
            Self::Faketime => "faketime",
            Self::Helm => "helm",
            Self::S3 => "s3",
            Self::Seaweedfs => "seaweedfs",
            Self::Node => "node",
        })
    }
}

/// There is no part of this name.
#[derive(Debug, thiserror::Error)]
#[error("unknown part {0}; valid parts: {known}", known = Part::ALL.map(|part| part.to_string()).join(", "))]
pub struct UnknownPart(String);

impl FromStr for Part {
    type Err = UnknownPart;

    fn from_str(text: &str) -> Result<Self, UnknownPart> {
        let found = Self::ALL.into_iter().find(|part| part.to_string() == text);
        found.ok_or_else(|| UnknownPart(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::Part;

    /// Every part reads back from its name.
    #[test]
    fn parts_round_trip() {
        for part in Part::ALL {
            assert_eq!(part.to_string().parse::<Part>().unwrap(), part);
        }
        assert!("docker".parse::<Part>().is_err());
    }
}
