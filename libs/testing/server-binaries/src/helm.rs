//! Installs Helm and promtool, which checks and tests Prometheus alert rules.

use std::path::PathBuf;

use crate::conda::{self, CondaFiles};
use crate::error::InstallError;
use crate::package_file::PackageFile;
use crate::part::Part;
use crate::progress::Progress;

const HELM_VERSION: &str = "4.2.0";
/// promtool runs with the system's C library.
const PROMTOOL: PackageFile = PackageFile {
    part: Part::Helm,
    suite: "bookworm",
    package: "prometheus",
    file: "usr/bin/promtool",
};

/// The paths of `helm` and `promtool`.
pub(crate) fn binaries() -> [PathBuf; 2] {
    ["helm", "promtool"].map(|program| Part::Helm.dir().join("bin").join(program))
}

/// Downloads both binaries and returns the files to checksum.
pub(crate) fn install(progress: &dyn Progress) -> Result<Vec<PathBuf>, InstallError> {
    let helm = CondaFiles {
        package: "kubernetes-helm",
        version: HELM_VERSION,
        files: &["bin/helm"],
        target: Part::Helm.dir().join("bin"),
    };
    let mut installed = conda::install_files(Part::Helm, &[helm], progress)?;
    let [_, promtool] = binaries();
    PROMTOOL.install(&promtool, progress)?;
    installed.push(promtool);
    Ok(installed)
}
