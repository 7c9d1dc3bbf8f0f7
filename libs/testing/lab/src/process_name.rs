//! The names of a lab's processes.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Names one process of a lab: `mysql-iad`, `nats-1`, `etcd`, `kube-apiserver`, `valkey-iad`, `knot`, `s3`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum ProcessName {
    /// The MySQL server of a site.
    Mysql(String),
    /// A NATS server, numbered from 1.
    Nats(u8),
    /// The etcd server behind the Kubernetes API server.
    Etcd,
    /// The Kubernetes API server.
    KubeApiserver,
    /// The Valkey server of a site.
    Valkey(String),
    /// The name server.
    Knot,
    /// The S3 server.
    S3,
}

impl ProcessName {
    /// The MySQL server of `site`.
    #[must_use]
    pub fn mysql(site: &str) -> Self {
        Self::Mysql(site.to_owned())
    }

    /// The Valkey server of `site`.
    #[must_use]
    pub fn valkey(site: &str) -> Self {
        Self::Valkey(site.to_owned())
    }
}

impl fmt::Display for ProcessName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mysql(site) => write!(formatter, "mysql-{site}"),
            Self::Nats(number) => write!(formatter, "nats-{number}"),
            Self::Etcd => formatter.write_str("etcd"),
            Self::KubeApiserver => formatter.write_str("kube-apiserver"),
            Self::Valkey(site) => write!(formatter, "valkey-{site}"),
            Self::Knot => formatter.write_str("knot"),
            Self::S3 => formatter.write_str("s3"),
        }
    }
}

impl From<ProcessName> for String {
    fn from(name: ProcessName) -> Self {
        name.to_string()
    }
}
