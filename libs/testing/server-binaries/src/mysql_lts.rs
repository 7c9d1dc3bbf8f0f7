//! Installs the older release series of MySQL and their libraries from conda-forge, because Debian does not package them.

use std::path::PathBuf;

use crate::command::run;
use crate::conda;
use crate::error::InstallError;
use crate::part::Part;
use crate::progress::Progress;

/// The environment variable for testing other MySQL versions. Set it to the directory of a MySQL release (`bin/mysqld`,
/// `lib/plugin`, `share`), or to `8.0` or `8.4` to download that version.
pub const MYSQL_VARIABLE: &str = "BLOODRAVEN_MYSQL";

/// A release series.
#[derive(Clone, Copy, Debug)]
pub struct Series {
    /// The value of [`MYSQL_VARIABLE`] that selects it instead of a directory.
    name: &'static str,
    release: &'static str,
}

impl Series {
    /// The series that the chart deploys.
    pub const CHART: Self = Self {
        name: "8.4",
        release: "8.4.2",
    };
    /// The oldest supported series.
    pub const OLDEST: Self = Self {
        name: "8.0",
        release: "8.0.33",
    };

    /// The series that the environment selects.
    pub(crate) fn selected() -> Option<Self> {
        let named = std::env::var_os(MYSQL_VARIABLE)?;
        [Self::CHART, Self::OLDEST]
            .into_iter()
            .find(|series| named == series.name)
    }

    /// The installation directory, which holds `bin`, `lib` and `share`.
    pub(crate) fn root(self) -> PathBuf {
        Part::Mysql.dir().join(self.name)
    }

    /// Installs the series if it is missing. The directory is renamed last, so a partial installation is never used.
    pub(crate) fn install(self, progress: &dyn Progress) -> Result<(), InstallError> {
        let root = self.root();
        if root.is_dir() {
            return Ok(());
        }
        let begun = Part::Mysql.dir().join(format!("{}-begun", self.name));
        let specs = ["mysql-server", "mysql-client"].map(|package| format!("{package}={}", self.release));
        conda::create_environment(Part::Mysql, &begun, &specs, progress)?;
        let version = run(
            "mysql",
            std::process::Command::new(begun.join("bin/mysqld")).arg("--version"),
        )?;
        progress.step(Part::Mysql, version.trim());
        std::fs::rename(&begun, &root).map_err(|source| InstallError::io("rename", &begun, source))
    }
}
