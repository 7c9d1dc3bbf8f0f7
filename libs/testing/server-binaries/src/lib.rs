//! Installs the lab's servers from package repositories into the cache directory, without root and without changing the
//! system. Installation is idempotent and resumable: `SHA256SUMS` marks a part as complete, and a lock serialises
//! installations of the same part.
//!
//! Kubernetes, Helm, MinIO and MySQL 8 come from conda-forge. Debian provides the servers that conda-forge lacks in the
//! tested version, and those that container images are built from, which need their own C library.
//!
//! This is a separate crate with almost no dependencies, so that `cargo xtask` can start downloading before anything
//! else is built.

mod apt;
mod cache;
mod command;
mod conda;
mod error;
mod extracted;
pub mod files;
mod helm;
mod kube;
mod kube_version;
mod mirror;
mod mysql_lts;
mod node;
mod package_file;
mod part;
mod progress;
mod s3;
mod template;

use std::fs;
use std::path::{Path, PathBuf};

pub use cache::cache_dir;
pub use command::run;
pub use error::InstallError;
pub use extracted::ExtractedTree;
pub use kube::KUBE_ASSETS_VARIABLE;
pub use kube_version::{InvalidKubernetesVersion, KUBERNETES_VARIABLE, KubernetesVersion};
pub use mysql_lts::{MYSQL_VARIABLE, Series};
use package_file::PackageFile;
pub use part::{Part, UnknownPart};
pub use progress::{Progress, SilentProgress};
pub use s3::{s3_server, seaweedfs};
pub use template::{mysql_folders, mysql_template, mysql_template_of};

/// The packages that a bare Debian or Ubuntu needs for building the workspace, for [`install`] and for the tests.
pub const SYSTEM_PACKAGES: &[&str] = &[
    "build-essential",
    "ca-certificates",
    "curl",
    "debian-archive-keyring",
    "debootstrap",
    "git",
    "openssl",
    "python3",
    "util-linux",
];

/// The tools that the lab runs, and the Debian package that provides each.
const TOOLS: &[(&str, &str)] = &[
    ("curl", "curl"),
    ("dpkg-deb", "dpkg"),
    ("openssl", "openssl"),
    ("setsid", "util-linux"),
    ("sha256sum", "coreutils"),
    ("tar", "tar"),
];
/// The checksums of a completely installed part, relative to the part's directory.
const SUMS_FILE: &str = "SHA256SUMS";

impl Part {
    /// Whether the part is installed. This is cheap, because it only checks that files exist.
    #[must_use]
    pub fn is_installed(self) -> bool {
        self.check().is_ok()
    }

    /// Like [`Part::is_installed`], with the reason.
    ///
    /// # Errors
    /// `NotInstalled` naming the first file that is missing, or `InvalidKubernetesVersion`.
    pub fn check(self) -> Result<(), InstallError> {
        self.kubernetes_version()?;
        let missing = match self {
            Self::Kube if kube::assets_override().is_some() => {
                kube::binaries().into_iter().find(|path| !path.is_file())
            }
            Self::Mysql if extracted::given_mysql().is_some() => extracted::given_mysql()
                .map(|folder| folder.join("bin/mysqld"))
                .filter(|path| !path.is_file()),
            Self::Kube
            | Self::Mysql
            | Self::Nats
            | Self::Valkey
            | Self::Knot
            | Self::Faketime
            | Self::Helm
            | Self::S3
            | Self::Seaweedfs
            | Self::Node => {
                let sums = self.dir().join(SUMS_FILE);
                (!sums.is_file()).then_some(sums)
            }
        };
        missing.map_or(Ok(()), |missing| {
            Err(InstallError::NotInstalled { part: self, missing })
        })
    }
}

/// Installs the missing parts in parallel and verifies the checksums of the others. Blocks until all are done.
///
/// # Errors
/// `MissingTools` before any work starts; otherwise the first part's error, after all parts have finished. Calling the
/// function again resumes the installation.
pub fn install(parts: &[Part], progress: &dyn Progress) -> Result<(), InstallError> {
    check_tools()?;
    let results = std::thread::scope(|scope| {
        let running: Vec<_> = parts
            .iter()
            .map(|part| scope.spawn(move || install_part(*part, progress)))
            .collect();
        // A panic in a thread has already been printed.
        running
            .into_iter()
            .filter_map(|thread| thread.join().ok())
            .collect::<Vec<_>>()
    });
    results.into_iter().collect()
}

/// Installs a release series unless it is already installed, and returns the directory that holds `bin`, `lib` and `share`.
///
/// # Errors
/// The error of the step that failed.
pub fn install_mysql_series(series: Series, progress: &dyn Progress) -> Result<PathBuf, InstallError> {
    let _lock = lock(Part::Mysql, progress)?;
    series.install(progress)?;
    Ok(series.root())
}

/// Installs the name service module `myhostname` unless it is already installed, and returns its path.
///
/// # Errors
/// The error of the step that failed.
pub fn install_myhostname(progress: &dyn Progress) -> Result<PathBuf, InstallError> {
    let _lock = lock(Part::Mysql, progress)?;
    let module = Part::Mysql.dir().join("libnss_myhostname.so.2");
    if !module.is_file() {
        package_file::MYHOSTNAME.install(&module, progress)?;
    }
    Ok(module)
}

/// Installs one part unless it is already installed. Call [`check_tools`] first to check the prerequisites.
///
/// # Errors
/// The error of the step that failed.
pub fn install_part(part: Part, progress: &dyn Progress) -> Result<(), InstallError> {
    part.kubernetes_version()?;
    let _lock = lock(part, progress)?;
    if part == Part::Kube && kube::assets_override().is_some() {
        part.check()?;
        progress.done(part, &format!("taken from {KUBE_ASSETS_VARIABLE}"));
        return Ok(());
    }
    if part == Part::Mysql && extracted::given_mysql().is_some() {
        if let Some(series) = Series::selected() {
            series.install(progress)?;
        }
        part.check()?;
        mysql_template()?;
        progress.done(part, &format!("taken from {MYSQL_VARIABLE}"));
        return Ok(());
    }
    progress.step(part, "checking the existing installation");
    if is_intact(part) {
        progress.done(part, "already installed");
        return Ok(());
    }
    files::remove_all(&part.dir().join(SUMS_FILE))?;
    let files = match part {
        Part::Mysql => extracted::MYSQL.install(progress)?,
        Part::Valkey => extracted::VALKEY.install(progress)?,
        Part::Knot => extracted::KNOT.install(progress)?,
        Part::Nats => one_file(&package_file::NATS, nats_file(), progress)?,
        Part::Faketime => one_file(&package_file::FAKETIME, faketime_file(), progress)?,
        Part::Kube => kube::install(progress)?,
        Part::Helm => helm::install(progress)?,
        Part::S3 => s3::install_minio(progress)?,
        Part::Seaweedfs => s3::install_seaweedfs(progress)?,
        Part::Node => node::install(progress)?,
    };
    write_sums(part, &files)?;
    if part == Part::Mysql {
        progress.step(part, "initialising the template data directory");
        mysql_template()?;
    }
    progress.done(part, "installed");
    Ok(())
}

fn one_file(file: &PackageFile, target: PathBuf, progress: &dyn Progress) -> Result<Vec<PathBuf>, InstallError> {
    file.install(&target, progress)?;
    Ok(vec![target])
}

fn nats_file() -> PathBuf {
    Part::Nats.dir().join("bin/nats-server")
}

fn faketime_file() -> PathBuf {
    Part::Faketime.dir().join("libfaketime.so")
}

/// The `valkey-cli` command-line client as program and leading arguments.
///
/// # Errors
/// `NotInstalled`.
pub fn valkey_client() -> Result<Vec<String>, InstallError> {
    Part::Valkey.check()?;
    ExtractedTree::of(Part::Valkey)?.command("usr/bin/valkey-cli")
}

/// The library to preload to give a process its own wall clock.
///
/// # Errors
/// `NotInstalled`.
pub fn faketime_library() -> Result<PathBuf, InstallError> {
    Part::Faketime.check()?;
    Ok(faketime_file())
}

/// `kubectl`: the one in [`KUBE_ASSETS_VARIABLE`]'s directory, else the installed one, else the system's.
///
/// # Errors
/// `NotInstalled` if none of them exists.
pub fn kubectl() -> Result<PathBuf, InstallError> {
    let own = kube::bin_dir().join("kubectl");
    if own.is_file() {
        return Ok(own);
    }
    command::find_program("kubectl").ok_or(InstallError::NotInstalled {
        part: Part::Kube,
        missing: own,
    })
}

/// The path of `nats-server`.
///
/// # Errors
/// `NotInstalled`.
pub fn nats_server() -> Result<PathBuf, InstallError> {
    Part::Nats.check()?;
    Ok(nats_file())
}

/// The paths of `etcd` and `kube-apiserver`.
///
/// # Errors
/// `NotInstalled`.
pub fn kube_binaries() -> Result<[PathBuf; 2], InstallError> {
    Part::Kube.check()?;
    Ok(kube::binaries())
}

/// The paths of `helm` and `promtool`.
///
/// # Errors
/// `NotInstalled`.
pub fn helm_binaries() -> Result<[PathBuf; 2], InstallError> {
    Part::Helm.check()?;
    Ok(helm::binaries())
}

/// The root file system of a Kubernetes node. Callers must not modify it.
///
/// # Errors
/// `NotInstalled`.
pub fn node_tree() -> Result<PathBuf, InstallError> {
    Part::Node.check()?;
    Ok(node::tree())
}

/// The path of a static BusyBox, for images without a shell or libraries.
///
/// # Errors
/// `NotInstalled`.
pub fn static_shell() -> Result<PathBuf, InstallError> {
    Ok(node_tree()?.join(node::SHELL))
}

/// Checks that the required tools are installed, and reports all missing ones together.
///
/// # Errors
/// `MissingTools`, or `UnsupportedSystem` if the system has no apt.
pub fn check_tools() -> Result<(), InstallError> {
    let has_program = |program: &str| command::find_program(program).is_some();
    let missing = missing_tools(has_program, Path::new(apt::KEYRING).is_file());
    missing.map_or(Ok(()), Err)
}

/// Returns an error that lists the missing tools and the command to install them, if any are missing.
fn missing_tools(has_program: impl Fn(&str) -> bool, has_keyring: bool) -> Option<InstallError> {
    if !has_program("apt-get") {
        return Some(InstallError::UnsupportedSystem);
    }
    let programs = TOOLS.iter().copied().filter(|(program, _)| !has_program(program));
    let keyring = (!has_keyring).then_some((apt::KEYRING, "debian-archive-keyring"));
    let missing: Vec<(&str, &str)> = programs.chain(keyring).collect();
    let mut packages: Vec<&str> = missing.iter().map(|(_, package)| *package).collect();
    packages.sort_unstable();
    packages.dedup();
    (!missing.is_empty()).then(|| InstallError::MissingTools {
        programs: missing.into_iter().map(|(program, _)| program.to_owned()).collect(),
        cure: format!("apt-get install --yes --no-install-recommends {}", packages.join(" ")),
    })
}

/// Acquires the part's lock, which is released when the file is closed.
fn lock(part: Part, progress: &dyn Progress) -> Result<fs::File, InstallError> {
    files::create_dir(&part.dir())?;
    let path = part.dir().join("lock");
    let file = fs::File::create(&path).map_err(|source| InstallError::io("create", &path, source))?;
    if file.try_lock().is_err() {
        progress.step(part, "waiting for another installation to finish");
        file.lock().map_err(|source| InstallError::io("lock", &path, source))?;
    }
    Ok(file)
}

fn is_intact(part: Part) -> bool {
    let mut check = std::process::Command::new("sha256sum");
    check.args(["--check", "--status", SUMS_FILE]).current_dir(part.dir());
    // Another xtask release may have installed a different API server, or used different paths.
    let is_current = match part {
        Part::Kube | Part::Node => kube::is_current(part),
        Part::Nats => nats_file().is_file(),
        Part::Faketime => faketime_file().is_file(),
        Part::Mysql | Part::Valkey | Part::Knot | Part::Helm | Part::S3 | Part::Seaweedfs => true,
    };
    is_current && part.dir().join(SUMS_FILE).is_file() && run(&part.to_string(), &mut check).is_ok()
}

fn write_sums(part: Part, files: &[PathBuf]) -> Result<(), InstallError> {
    let mut sums = std::process::Command::new("sha256sum");
    sums.current_dir(part.dir());
    for file in files {
        sums.arg(file.strip_prefix(part.dir()).unwrap_or(file));
    }
    let output = run(&part.to_string(), &mut sums)?;
    files::write_private(&part.dir().join(SUMS_FILE), output.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::{InstallError, SYSTEM_PACKAGES, TOOLS, missing_tools};

    /// All missing tools are reported together, with one install command that lists each package once.
    #[test]
    fn missing_programs_are_told_together() {
        assert!(missing_tools(|_| true, true).is_none());
        let error = missing_tools(|program| !matches!(program, "openssl" | "dpkg-deb"), false).unwrap();
        let text = error.to_string();
        for word in ["openssl", "dpkg-deb", "apt-get install"] {
            assert!(text.contains(word), "{text}");
        }
        let cure = "debian-archive-keyring dpkg openssl";
        assert!(text.ends_with(cure), "{text}");
    }

    /// A system without apt is told where the servers can run, and not to run apt.
    #[test]
    fn a_system_without_apt_is_unsupported() {
        let error = missing_tools(|program| program != "apt-get", false);
        assert_matches!(error, Some(InstallError::UnsupportedSystem));
    }

    /// Every tool that a minimal Debian system lacks is in the package list of CI and the README.
    #[test]
    fn system_packages_bring_the_programs() {
        let always_there = ["dpkg", "coreutils", "tar"];
        for (program, package) in TOOLS {
            assert!(
                always_there.contains(package) || SYSTEM_PACKAGES.contains(package),
                "{program}"
            );
        }
    }
}
