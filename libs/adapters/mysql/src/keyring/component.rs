//! Loads `component_keyring_file` without changing the MySQL installation.
//!
//! mysqld reads a manifest beside the path by which it was started, and the component its configuration in `plugin_dir`. Symbolic
//! links move both into a directory of our own.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

/// The name of the keyring in a component's directory, and of the link to it beside saved tails.
pub const KEYRING_FILE: &str = "keyring";
const NAME: &str = "component_keyring_file";

/// How to start a mysqld that loads the component.
#[derive(Clone, Debug)]
pub struct Component {
    /// Replaces the program.
    pub program: PathBuf,
    /// Must follow its other options.
    pub options: [String; 2],
}

impl Component {
    /// Prepares `directory` for servers that use the [`KEYRING_FILE`] in it. None of them may be running.
    ///
    /// # Errors
    /// If the program cannot run or has no such component, or the directory cannot be written.
    pub fn install(mysqld: &Path, directory: &Path) -> io::Result<Self> {
        let (mysqld, directory) = (locate(mysqld)?, std::path::absolute(directory)?);
        let help = Command::new(&mysqld)
            .args(["--no-defaults", "--verbose", "--help"])
            .output()?;
        let help = String::from_utf8_lossy(&help.stdout);
        let default = |option: &str| {
            let value = help
                .lines()
                .rev()
                .find_map(|line| line.strip_prefix(option)?.strip_prefix("  "));
            value
                .map(str::trim)
                .ok_or_else(|| io::Error::other(format!("{} does not report its {option}", mysqld.display())))
        };
        let installed = Path::new(default("plugin-dir")?);
        if !installed.join(NAME).with_extension("so").exists() {
            return Err(io::Error::other(format!("{} has no {NAME}.so", installed.display())));
        }
        let links = directory.join("server");
        let (program, plugins, configuration) = (links.join("mysqld"), links.join("plugin"), format!("{NAME}.cnf"));
        if links.exists() {
            fs::remove_dir_all(&links)?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&plugins)?;
        symlink(&mysqld, &program)?;
        fs::write(
            program.with_extension("my"),
            json!({ "components": format!("file://{NAME}") }).to_string(),
        )?;
        for entry in fs::read_dir(installed)? {
            let entry = entry?;
            if entry.file_name() != *configuration {
                symlink(entry.path(), plugins.join(entry.file_name()))?;
            }
        }
        let settings = json!({ "path": directory.join(KEYRING_FILE).to_string_lossy(), "read_only": false });
        fs::write(plugins.join(configuration), settings.to_string())?;
        Ok(Self {
            options: [
                format!("--basedir={}", default("basedir")?),
                format!("--plugin-dir={}", plugins.display()),
            ],
            program,
        })
    }
}

fn locate(program: &Path) -> io::Result<PathBuf> {
    if program.components().count() > 1 {
        return std::path::absolute(program);
    }
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&search_path)
        .map(|directory| directory.join(program))
        .find(|path| path.is_file());
    std::path::absolute(found.ok_or_else(|| io::Error::other(format!("{} is not in PATH", program.display())))?)
}
