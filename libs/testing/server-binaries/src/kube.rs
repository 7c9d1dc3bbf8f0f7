//! Installs kube-apiserver and kubectl from conda-forge, and etcd from Debian.

use std::path::PathBuf;
use std::process::Command;

use crate::command::run;
use crate::conda::{self, CondaFiles};
use crate::error::InstallError;
use crate::files;
use crate::kube_version::KubernetesVersion;
use crate::package_file::PackageFile;
use crate::part::Part;
use crate::progress::Progress;

/// Environment variable that names a directory with `etcd` and `kube-apiserver` to be used instead of downloaded ones.
pub const KUBE_ASSETS_VARIABLE: &str = "KUBEBUILDER_ASSETS";

/// Records the version of the installed binaries.
const VERSION_FILE: &str = "version";
const ETCD: PackageFile = PackageFile {
    part: Part::Kube,
    suite: "trixie",
    package: "etcd-server",
    file: "usr/bin/etcd",
};

/// The directory of the binaries.
pub(crate) fn bin_dir() -> PathBuf {
    assets_override().unwrap_or_else(|| Part::Kube.dir().join("bin"))
}

/// The paths of `etcd` and `kube-apiserver`, whether downloaded or supplied by the user.
pub(crate) fn binaries() -> [PathBuf; 2] {
    ["etcd", "kube-apiserver"].map(|program| bin_dir().join(program))
}

/// Whether the binaries of `part` are of the selected version, which for the default changes between releases.
pub(crate) fn is_current(part: Part) -> bool {
    let installed = std::fs::read_to_string(part.dir().join(VERSION_FILE)).unwrap_or_default();
    KubernetesVersion::selected().is_ok_and(|version| version.as_str() == installed)
}

/// Records the version that [`is_current`] compares.
pub(crate) fn record_version(part: Part, version: &KubernetesVersion) -> Result<(), InstallError> {
    files::write_private(&part.dir().join(VERSION_FILE), version.as_str().as_bytes())
}

/// Downloads the binaries and returns the files to checksum.
pub(crate) fn install(progress: &dyn Progress) -> Result<Vec<PathBuf>, InstallError> {
    if !cfg!(target_arch = "x86_64") {
        return Err(InstallError::Stopped {
            part: Part::Kube,
            reason: format!(
                "no API server package exists for this CPU architecture; set {KUBE_ASSETS_VARIABLE} to a directory with etcd and kube-apiserver"
            ),
        });
    }
    let bin = bin_dir();
    let version = KubernetesVersion::selected()?;
    let package = |package, files| CondaFiles {
        package,
        version: version.as_str(),
        files,
        target: bin.clone(),
    };
    // The API server comes first, because its checksum identifies the images that are built from this part.
    let packages = [
        package("kubernetes-server", &["bin/kube-apiserver"]),
        package("kubernetes-client", &["bin/kubectl"]),
    ];
    let mut installed = conda::install_files(Part::Kube, &packages, progress)?;
    let etcd = bin.join("etcd");
    ETCD.install(&etcd, progress)?;
    installed.push(etcd);
    let reported = run("kube", Command::new(bin.join("kube-apiserver")).arg("--version"))?;
    progress.step(Part::Kube, reported.trim());
    record_version(Part::Kube, &version)?;
    Ok(installed)
}

/// The directory in [`KUBE_ASSETS_VARIABLE`], if set.
pub(crate) fn assets_override() -> Option<PathBuf> {
    std::env::var_os(KUBE_ASSETS_VARIABLE)
        .filter(|value| !value.is_empty())
        .map(PathBuf::from)
}
