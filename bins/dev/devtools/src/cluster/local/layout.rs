//! The names, addresses and files of the cluster's machines.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use bloodraven_server_binaries::cache_dir;

/// The most nodes that a cluster can have.
pub(super) const MAX_NODES: u8 = 3;

/// A machine's number. Zero is the control plane, which runs no pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MachineId(pub(super) u8);

impl MachineId {
    pub(super) const CONTROL_PLANE: Self = Self(0);

    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..=MAX_NODES).map(Self)
    }

    pub(super) fn is_node(self) -> bool {
        self != Self::CONTROL_PLANE
    }

    pub(super) fn name(self) -> String {
        if self.is_node() {
            format!("node-{}", self.0)
        } else {
            "control-plane".to_owned()
        }
    }

    pub(super) fn address(self) -> String {
        format!("10.99.0.{}", self.0 + 1)
    }

    pub(super) fn mac_address(self) -> String {
        format!("02:00:00:00:00:{:02x}", self.0 + 1)
    }

    pub(super) fn pod_subnet(self) -> String {
        format!("10.98.{}.0/24", self.0)
    }
}

/// The paths of a machine's files.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) cluster: String,
    pub(super) id: MachineId,
    pub(super) dir: PathBuf,
    /// The installed root file system, which is never modified.
    pub(super) tree: PathBuf,
    /// The API server, etcd and kubectl.
    pub(super) kube: PathBuf,
}

impl Layout {
    pub(super) fn of(cluster: &str, id: MachineId) -> anyhow::Result<Self> {
        let is_plain = cluster
            .chars()
            .all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-');
        ensure!(
            (1..=30).contains(&cluster.len()) && is_plain,
            "{cluster:?} is not a valid cluster name: use up to 30 lowercase letters, digits and dashes"
        );
        let [_, api_server] = bloodraven_server_binaries::kube_binaries()?;
        Ok(Self {
            cluster: cluster.to_owned(),
            id,
            dir: cache_dir().join("clusters").join(cluster).join(id.name()),
            tree: bloodraven_server_binaries::node_tree()?,
            kube: api_server.parent().map(Path::to_path_buf).unwrap_or_default(),
        })
    }

    pub(super) fn cluster_dir(&self) -> &Path {
        self.dir.parent().unwrap_or(&self.dir)
    }

    /// This machine's files, which overlay the installed tree.
    pub(super) fn own_files(&self) -> PathBuf {
        self.dir.join("files")
    }

    pub(super) fn ca_file(&self) -> PathBuf {
        self.own_files().join("etc/kubernetes/ca.crt")
    }

    pub(super) fn var(&self) -> PathBuf {
        self.dir.join("var")
    }

    pub(super) fn cgroup_name(&self) -> String {
        format!("bloodraven-cluster-{}.{}", self.cluster, self.id.name())
    }
}
