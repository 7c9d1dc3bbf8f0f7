//! Installs the root file system of a Kubernetes node: containerd and its tools from Debian, and the Kubernetes
//! binaries, CNI plugins and CoreDNS from conda-forge.

use std::path::PathBuf;

use crate::conda::{self, CondaFiles};
use crate::error::InstallError;
use crate::extracted::NODE;
use crate::kube;
use crate::kube_version::KubernetesVersion;
use crate::part::Part;
use crate::progress::Progress;

/// The path of the static BusyBox in the tree.
pub(crate) const SHELL: &str = "usr/bin/busybox";

/// The root of the node's file system.
pub(crate) fn tree() -> PathBuf {
    Part::Node.dir().join("root")
}

/// Downloads all packages and returns the files to checksum.
pub(crate) fn install(progress: &dyn Progress) -> Result<Vec<PathBuf>, InstallError> {
    let version = KubernetesVersion::selected()?;
    let mut installed = NODE.install(progress)?;
    let bin = tree().join("usr/local/bin");
    let packages = [
        CondaFiles {
            package: "kubernetes-node",
            version: version.as_str(),
            files: &["bin/kubelet", "bin/kube-proxy"],
            target: bin.clone(),
        },
        CondaFiles {
            package: "kubernetes-server",
            version: version.as_str(),
            files: &["bin/kube-controller-manager", "bin/kube-scheduler"],
            target: bin.clone(),
        },
        CondaFiles {
            package: "cni-plugins",
            version: "1.3.0",
            files: &["lib/cni/bridge", "lib/cni/host-local", "lib/cni/loopback"],
            target: tree().join("usr/local/lib/cni"),
        },
        CondaFiles {
            package: "coredns",
            version: "1.8.4",
            files: &["bin/coredns"],
            target: bin,
        },
    ];
    installed.extend(conda::install_files(Part::Node, &packages, progress)?);
    kube::record_version(Part::Node, &version)?;
    Ok(installed)
}
