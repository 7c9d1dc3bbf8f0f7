//! Locates the checkout and runs Cargo in it.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

/// The checkout that this run works on.
#[derive(Clone, Debug)]
pub struct Workspace {
    root: PathBuf,
}

impl Workspace {
    /// Finds the workspace that contains the current directory.
    ///
    /// # Errors
    /// Fails if the current directory is not inside a checkout.
    pub fn find() -> anyhow::Result<Self> {
        let here = std::env::current_dir().context("reading the current directory")?;
        let root = here.ancestors().find(|dir| dir.join("Cargo.lock").is_file());
        let root = root.with_context(|| format!("{} is not inside a Bloodraven checkout", here.display()))?;
        Ok(Self { root: root.to_owned() })
    }

    /// A path in the checkout.
    #[must_use]
    pub fn path(&self, relative: impl AsRef<Path>) -> PathBuf {
        self.root.join(relative)
    }

    /// A cargo command in the checkout.
    pub fn cargo<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Command {
        let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        command.args(arguments).current_dir(&self.root);
        remove_package_env(&mut command);
        command
    }

    /// The directory of the built binaries.
    #[must_use]
    pub fn programs(&self) -> PathBuf {
        // The running binary is in that directory too, wherever the target directory is.
        let beside = std::env::current_exe()
            .ok()
            .and_then(|path| path.parent().map(Path::to_owned));
        beside.unwrap_or_else(|| self.path("target/debug"))
    }

    /// The counter by which CI rotates its tests.
    ///
    /// # Errors
    /// Fails if `.ci/turn` cannot be read or is not a number.
    pub fn turn(&self) -> anyhow::Result<u64> {
        let text = std::fs::read_to_string(self.path(".ci/turn")).context("reading .ci/turn")?;
        text.trim().parse().context("parsing .ci/turn")
    }

    /// The root of the checkout.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }
}

/// Removes the package variables that Cargo sets for xtask from a child's environment. A build script that tracks them
/// would otherwise cause its crate and all dependents to be rebuilt.
pub fn remove_package_env(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            command.env_remove(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::remove_package_env;

    /// A child process does not inherit Cargo's package variables.
    #[test]
    fn package_variables_are_removed() {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "env | grep -E '^CARGO_(PKG|MANIFEST)_'"]);
        assert!(
            command.status().unwrap().success(),
            "cargo set no package variables, so this test proves nothing"
        );
        remove_package_env(&mut command);
        assert!(!command.status().unwrap().success());
    }
}
