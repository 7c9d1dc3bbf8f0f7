//! Installs conda-forge packages by name with the user's conda client, which applies the user's mirrors, proxies and
//! credentials, and verifies each package against the channel's index.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{find_program, run};
use crate::error::InstallError;
use crate::files;
use crate::part::Part;
use crate::progress::Progress;

const CHANNEL: &str = "conda-forge";
/// The supported clients, fastest first. They accept the same arguments.
const CLIENTS: [&str; 3] = ["micromamba", "mamba", "conda"];
/// The variables in which a client's shell hook records its executable, which is often not in `PATH`.
const CLIENT_VARIABLES: [&str; 2] = ["MAMBA_EXE", "CONDA_EXE"];
/// The subdirectory of a package cache that holds the channel's index.
const INDEX_DIR: &str = "cache";

/// Files to take from a package. They must need no library but the C library.
pub(crate) struct CondaFiles<'a> {
    pub(crate) package: &'static str,
    /// A version, or a prefix such as `1.29` for the latest release in that series.
    pub(crate) version: &'a str,
    /// The files' paths in the package.
    pub(crate) files: &'static [&'static str],
    /// The directory to move the files into.
    pub(crate) target: PathBuf,
}

/// Installs the selected files of each package, and returns their paths.
pub(crate) fn install_files(
    part: Part,
    packages: &[CondaFiles<'_>],
    progress: &dyn Progress,
) -> Result<Vec<PathBuf>, InstallError> {
    let scratch = part.dir().join("download");
    let specs: Vec<String> = packages
        .iter()
        .map(|package| format!("{}={}", package.package, package.version))
        .collect();
    run_create(part, &scratch, &specs, &["--no-deps"], progress)?;
    let mut installed = Vec::new();
    for package in packages {
        for file in package.files {
            let source = scratch.join(file);
            let target = package.target.join(source.file_name().unwrap_or_default());
            files::replace(&source, &target)?;
            installed.push(target);
        }
    }
    files::remove_all(&scratch)?;
    Ok(installed)
}

/// Replaces `prefix` with an environment of these packages (`name=version`) and their dependencies.
pub(crate) fn create_environment(
    part: Part,
    prefix: &Path,
    specs: &[String],
    progress: &dyn Progress,
) -> Result<(), InstallError> {
    run_create(part, prefix, specs, &[], progress)
}

fn run_create(
    part: Part,
    prefix: &Path,
    specs: &[String],
    options: &[&str],
    progress: &dyn Progress,
) -> Result<(), InstallError> {
    let client = find_client().ok_or(InstallError::NoCondaClient { part })?;
    progress.step(part, &format!("downloading {}", specs.join(", ")));
    // The parts share one package cache, so that the index is downloaded once. They take turns, because each empties
    // the cache afterwards.
    let dir = crate::cache::cache_dir().join("conda");
    let package_cache = dir.join("packages");
    files::create_dir(&package_cache)?;
    let _lock = files::lock(&dir.join("lock"))?;
    files::remove_all(prefix)?;
    let mut create = Command::new(client);
    create
        .args(["create", "--yes", "--quiet", "--copy"])
        .args(["--override-channels", "--channel", CHANNEL, "--prefix"])
        .arg(prefix)
        .args(options)
        .args(specs)
        .env("CONDA_PKGS_DIRS", &package_cache)
        // conda would otherwise add the temporary prefix to the user's list of environments.
        .env("CONDA_REGISTER_ENVS", "false");
    run(&part.to_string(), &mut create)?;
    remove_packages(&package_cache)
}

fn find_client() -> Option<PathBuf> {
    CLIENTS.into_iter().find_map(find_program).or_else(|| {
        let paths = CLIENT_VARIABLES.into_iter().filter_map(std::env::var_os);
        paths.map(PathBuf::from).find(|path| path.is_file())
    })
}

/// Removes the packages from a package cache, where those of Kubernetes alone take a gigabyte, and keeps the index.
fn remove_packages(package_cache: &Path) -> Result<(), InstallError> {
    let entries = fs::read_dir(package_cache).map_err(|source| InstallError::io("read", package_cache, source))?;
    entries
        .flatten()
        .filter(|entry| entry.file_name() != INDEX_DIR)
        .try_for_each(|entry| files::remove_all(&entry.path()))
}
