//! Installs the root file system of a Kubernetes node: containerd and its tools from Debian, and the Kubernetes
//! binaries, CNI plugins and CoreDNS from conda-forge.

use std::path::PathBuf;

use crate::conda::{CondaFormat, CondaPackage};
use crate::error::InstallError;
use crate::extracted::NODE;
use crate::part::Part;
use crate::progress::Progress;

/// The packages, each with the directory in the tree for its binaries.
const PACKAGES: [(CondaPackage, &str); 4] = [
    (
        CondaPackage {
            name: "kubernetes-node-1.34.3-h6950dcc_0",
            sum: "d1f62e267993e810823d9feecd9937b0295115d285a703e345630a9df4131c16",
            format: CondaFormat::Zip,
            files: &["bin/kubelet", "bin/kube-proxy"],
        },
        "usr/local/bin",
    ),
    (
        CondaPackage {
            name: "kubernetes-server-1.34.3-h6950dcc_0",
            sum: "631a0431adb3dde7c9599b4dc0f8b8b2c53d2c7bb3b1dc558f66adef0024c907",
            format: CondaFormat::Zip,
            files: &["bin/kube-controller-manager", "bin/kube-scheduler"],
        },
        "usr/local/bin",
    ),
    (
        CondaPackage {
            name: "cni-plugins-1.3.0-ha8f183a_0",
            sum: "0bc7985c802700112d0e6de90bebf300518a7bf68d2767b5654ce7f90bc98245",
            format: CondaFormat::Zip,
            files: &["lib/cni/bridge", "lib/cni/host-local", "lib/cni/loopback"],
        },
        "usr/local/lib/cni",
    ),
    (
        CondaPackage {
            name: "coredns-1.8.4-ha8f183a_0",
            sum: "c08a38880c25d4e5ac2be81f308530d3be55a25b7ee6cbeea67552a449273c7e",
            format: CondaFormat::Tar,
            files: &["bin/coredns"],
        },
        "usr/local/bin",
    ),
];

/// The path of the static BusyBox in the tree.
pub(crate) const SHELL: &str = "usr/bin/busybox";

/// The root of the node's file system.
pub(crate) fn tree() -> PathBuf {
    Part::Node.dir().join("root")
}

/// Whether the tree has all required binaries. An earlier release may have installed fewer.
pub(crate) fn is_current() -> bool {
    [
        SHELL,
        "usr/bin/containerd",
        "usr/local/bin/kubelet",
        "usr/local/bin/coredns",
    ]
    .iter()
    .all(|path| tree().join(path).is_file())
}

/// Downloads all packages and returns the files to checksum.
pub(crate) fn install(progress: &dyn Progress) -> Result<Vec<PathBuf>, InstallError> {
    let mut installed = NODE.install(progress)?;
    for (package, folder) in &PACKAGES {
        installed.extend(package.install(Part::Node, &tree().join(folder), progress)?);
    }
    Ok(installed)
}
