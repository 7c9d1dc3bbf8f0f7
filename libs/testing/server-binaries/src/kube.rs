//! Installs kube-apiserver and kubectl from conda-forge, and etcd from Debian.

use std::path::PathBuf;
use std::process::Command;

use crate::command::run;
use crate::conda::{CondaFormat, CondaPackage};
use crate::error::InstallError;
use crate::files;
use crate::package_file::PackageFile;
use crate::part::Part;
use crate::progress::Progress;

/// Environment variable that names a directory with `etcd` and `kube-apiserver` to be used instead of downloaded ones.
pub const KUBE_ASSETS_VARIABLE: &str = "KUBEBUILDER_ASSETS";

/// The packages that provide the binaries.
const PACKAGES: [CondaPackage; 2] = [
    CondaPackage {
        name: "kubernetes-server-1.34.3-h6950dcc_0",
        sum: "631a0431adb3dde7c9599b4dc0f8b8b2c53d2c7bb3b1dc558f66adef0024c907",
        format: CondaFormat::Zip,
        files: &["bin/kube-apiserver"],
    },
    CondaPackage {
        name: "kubernetes-client-1.34.3-h6950dcc_0",
        sum: "1d64241b9bc5bd6513094543b98e19ce80918b9df392cee6e001aebaafadcc8e",
        format: CondaFormat::Zip,
        files: &["bin/kubectl"],
    },
];
/// Records which packages the installed binaries came from.
const PACKAGES_FILE: &str = "packages";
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

/// Whether the installed binaries come from [`PACKAGES`].
pub(crate) fn is_current() -> bool {
    let named = std::fs::read_to_string(Part::Kube.dir().join(PACKAGES_FILE)).unwrap_or_default();
    named == packages()
}

fn packages() -> String {
    PACKAGES.map(|package| package.name).join("\n")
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
    files::create_dir(&bin)?;
    let etcd = bin.join("etcd");
    ETCD.install(&etcd, progress)?;
    let mut installed = vec![etcd];
    for package in &PACKAGES {
        installed.extend(package.install(Part::Kube, &bin, progress)?);
    }
    let version = run("kube", Command::new(bin.join("kube-apiserver")).arg("--version"))?;
    progress.step(Part::Kube, version.trim());
    files::write_private(&Part::Kube.dir().join(PACKAGES_FILE), packages().as_bytes())?;
    Ok(installed)
}

/// The directory in [`KUBE_ASSETS_VARIABLE`], if set.
pub(crate) fn assets_override() -> Option<PathBuf> {
    std::env::var_os(KUBE_ASSETS_VARIABLE)
        .filter(|value| !value.is_empty())
        .map(PathBuf::from)
}
