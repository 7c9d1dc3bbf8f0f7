//! Installs Helm and promtool, which checks and tests Prometheus alert rules.

use std::path::PathBuf;

use crate::conda::{CondaFormat, CondaPackage};
use crate::error::InstallError;
use crate::package_file::PackageFile;
use crate::part::Part;
use crate::progress::Progress;

const HELM: CondaPackage = CondaPackage {
    name: "kubernetes-helm-4.2.0-h519d9b9_0",
    sum: "3ffe57d53a8e727ac8c896efad0c2cd334bda2aa9d79332a0b63beccbbff693b",
    format: CondaFormat::Zip,
    files: &["bin/helm"],
};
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
    let [_, promtool] = binaries();
    PROMTOOL.install(&promtool, progress)?;
    let mut installed = HELM.install(Part::Helm, &Part::Helm.dir().join("bin"), progress)?;
    installed.push(promtool);
    Ok(installed)
}
