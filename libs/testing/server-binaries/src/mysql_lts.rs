//! Installs MySQL 8.4 LTS and its libraries from conda-forge, because Debian does not package it.

use std::path::PathBuf;

use crate::command::run;
use crate::conda;
use crate::error::InstallError;
use crate::part::Part;
use crate::progress::Progress;

/// The value of [`MYSQL_VARIABLE`](crate::MYSQL_VARIABLE) that selects this version instead of a directory.
pub(crate) const VERSION: &str = "8.4";

const RELEASE: &str = "8.4.2";

/// The installation directory, which holds `bin`, `lib` and `share`.
pub(crate) fn root() -> PathBuf {
    Part::Mysql.dir().join(VERSION)
}

/// Installs MySQL 8.4 if it is missing. The directory is renamed last, so a partial installation is never used.
pub(crate) fn install(progress: &dyn Progress) -> Result<(), InstallError> {
    let root = root();
    if root.is_dir() {
        return Ok(());
    }
    let begun = Part::Mysql.dir().join("8.4-begun");
    let specs = ["mysql-server", "mysql-client"].map(|package| format!("{package}={RELEASE}"));
    conda::create_environment(Part::Mysql, &begun, &specs, progress)?;
    let version = run(
        "mysql",
        std::process::Command::new(begun.join("bin/mysqld")).arg("--version"),
    )?;
    progress.step(Part::Mysql, version.trim());
    std::fs::rename(&begun, &root).map_err(|source| InstallError::io("rename", &begun, source))
}
