//! Parts made of Debian packages that are extracted into a directory and run with their own dynamic loader and
//! libraries. They do not use the system's C library, so packages of any suite run on any distribution.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::apt::{self, PrivateApt};
use crate::command::run;
use crate::error::InstallError;
use crate::files;
use crate::mysql_lts::{MYSQL_VARIABLE, Series};
use crate::part::Part;
use crate::progress::Progress;

/// The packages and files that make up a part.
pub(crate) struct ExtractedPart {
    part: Part,
    suite: &'static str,
    packages: &'static [&'static str],
    /// Name prefixes of dependencies to skip, which only helper scripts or service management need.
    excluded_packages: &'static [&'static str],
    excluded_files: &'static [&'static str],
    /// The binaries that are checksummed and run with `--version` to verify the installation.
    programs: &'static [&'static str],
}

/// MySQL is packaged in sid only.
pub(crate) const MYSQL: ExtractedPart = ExtractedPart {
    part: Part::Mysql,
    suite: "sid",
    packages: &["mysql-server-core", "mysql-client-core"],
    excluded_packages: &["perl", "libperl", "libgdbm", "libdb5", "gcc-"],
    excluded_files: &[
        "usr/lib/*/gconv",
        "usr/bin/ibd2sdi",
        "usr/bin/innochecksum",
        "usr/bin/myisam*",
        "usr/bin/mysql_migrate_keyring",
        "usr/bin/mysqlcheck",
        "usr/bin/mysqlimport",
        "usr/bin/mysqlslap",
    ],
    programs: &["usr/sbin/mysqld", "usr/bin/mysql"],
};

/// Declared dependencies that the servers run without.
const NOT_NEEDED: [&str; 7] = [
    "gcc-",
    "systemd",
    "libsystemd-shared",
    "libmount",
    "libblkid",
    "libselinux",
    "libpcre2",
];

/// Valkey, from the same suite as MySQL so that both use the same package lists.
pub(crate) const VALKEY: ExtractedPart = ExtractedPart {
    part: Part::Valkey,
    suite: "sid",
    packages: &["valkey-server", "valkey-tools"],
    excluded_packages: &NOT_NEEDED,
    excluded_files: &["usr/lib/*/gconv", "usr/lib/systemd", "etc"],
    programs: &["usr/bin/valkey-server", "usr/bin/valkey-cli"],
};

/// Knot of the same suite.
pub(crate) const KNOT: ExtractedPart = ExtractedPart {
    part: Part::Knot,
    suite: "sid",
    packages: &["knot"],
    excluded_packages: &NOT_NEEDED,
    excluded_files: &["usr/lib/*/gconv", "usr/lib/systemd", "etc"],
    programs: &["usr/sbin/knotd", "usr/sbin/knotc"],
};

/// The Debian packages of a Kubernetes node, without administration tools; see `node.rs`.
pub(crate) const NODE: ExtractedPart = ExtractedPart {
    part: Part::Node,
    suite: "trixie",
    packages: &[
        "busybox-static",
        "catatonit",
        "containerd",
        "iproute2",
        "mount",
        "nftables",
        "runc",
    ],
    excluded_packages: &["debconf", "gcc-", "openssl-provider-legacy"],
    excluded_files: &["usr/lib/*/gconv", "usr/lib/systemd", "usr/bin/containerd-stress", "etc"],
    programs: &["usr/bin/containerd", "usr/sbin/runc"],
};

/// An extracted part that is ready to run.
#[derive(Debug)]
pub struct ExtractedTree {
    part: Part,
    root: PathBuf,
    /// Whether the user supplied this tree. If so, its binaries are in `bin` and locate their own libraries.
    is_given: bool,
}

impl ExtractedPart {
    /// Downloads and extracts the packages, checks that the binaries run, and returns the files to checksum.
    pub(crate) fn install(&self, progress: &dyn Progress) -> Result<Vec<PathBuf>, InstallError> {
        let part = self.part;
        let dir = part.dir();
        progress.step(part, &format!("reading the package lists of {}", self.suite));
        let apt = PrivateApt::update(part, &dir.join("apt"), self.suite)?;
        let mut packages = apt.closure(self.packages)?;
        packages.retain(|name| !self.excluded_packages.iter().any(|prefix| name.starts_with(prefix)));
        progress.step(part, &format!("downloading {} packages", packages.len()));
        let downloads = dir.join("downloads");
        let archives = apt.download(&packages, &downloads)?;
        // Start from an empty tree, to discard an older version or a partial extraction.
        let tree = ExtractedTree {
            part,
            root: dir.join("root"),
            is_given: false,
        };
        files::remove_all(&tree.root)?;
        progress.step(part, &format!("extracting {} packages", archives.len()));
        for archive in &archives {
            apt::extract(part, archive, &tree.root, self.excluded_files)?;
        }
        remove_other_files(&downloads, &archives)?;
        files::remove_all(&dir.join("apt"))?;
        for program in self.programs {
            progress.step(part, &format!("checking {program}"));
            let version = run(&part.to_string(), tree.std_command(program)?.arg("--version"))?;
            progress.step(part, version.trim());
        }
        let programs = self.programs.iter().map(|program| tree.root.join(program));
        Ok(programs.chain(archives).collect())
    }
}

impl ExtractedTree {
    /// The tree of an installed part.
    ///
    /// # Errors
    /// `NotInstalled`.
    pub fn of(part: Part) -> Result<Self, InstallError> {
        part.check()?;
        let given = given_mysql().filter(|_| part == Part::Mysql);
        Ok(Self {
            part,
            is_given: given.is_some(),
            root: given.unwrap_or_else(|| part.dir().join("root")),
        })
    }

    /// The tree of this release series of MySQL, which is installed if necessary, or else the one that the environment selects.
    ///
    /// # Errors
    /// `NotInstalled`, or the error of the installation.
    pub fn of_mysql(series: Option<Series>) -> Result<Self, InstallError> {
        let Some(series) = series else {
            return Self::of(Part::Mysql);
        };
        Ok(Self {
            part: Part::Mysql,
            is_given: true,
            root: crate::install_mysql_series(series, &crate::SilentProgress)?,
        })
    }

    /// Whether this installation was selected with [`MYSQL_VARIABLE`].
    #[must_use]
    pub const fn is_given(&self) -> bool {
        self.is_given
    }

    /// A directory or file of the tree.
    #[must_use]
    pub fn path(&self, relative: &str) -> PathBuf {
        self.root.join(relative)
    }

    /// Returns the command and leading arguments that run a binary in the tree.
    ///
    /// # Errors
    /// `NotInstalled`.
    pub fn command(&self, program: &str) -> Result<Vec<String>, InstallError> {
        if self.is_given {
            let name = Path::new(program).file_name().unwrap_or_default();
            let missing = self.path("bin").join(name);
            return if missing.is_file() {
                Ok(vec![missing.display().to_string()])
            } else {
                Err(InstallError::NotInstalled {
                    part: self.part,
                    missing,
                })
            };
        }
        let (folder, loader) = library_layout();
        let libraries = self.path("usr/lib").join(folder);
        let program = self.path(program);
        for path in [&libraries.join(loader), &program] {
            if !path.exists() {
                return Err(InstallError::NotInstalled {
                    part: self.part,
                    missing: path.clone(),
                });
            }
        }
        let text = |path: &Path| path.display().to_string();
        // The binary locates its files through `argv[0]`, which must be absolute.
        Ok(vec![
            text(&libraries.join(loader)),
            "--argv0".to_owned(),
            text(&program),
            "--library-path".to_owned(),
            text(&libraries),
            text(&program),
        ])
    }

    /// Like [`ExtractedTree::command`], but returns a [`Command`].
    ///
    /// # Errors
    /// `NotInstalled`.
    pub fn std_command(&self, program: &str) -> Result<Command, InstallError> {
        let mut words = self.command(program)?.into_iter();
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words);
        Ok(command)
    }
}

/// The directory that [`MYSQL_VARIABLE`] names.
pub(crate) fn given_mysql() -> Option<PathBuf> {
    let named = std::env::var_os(MYSQL_VARIABLE).filter(|value| !value.is_empty())?;
    Some(Series::selected().map_or_else(|| PathBuf::from(named), Series::root))
}

/// Removes downloads of versions that are not used any more.
fn remove_other_files(folder: &Path, kept: &[PathBuf]) -> Result<(), InstallError> {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if !kept.contains(&entry.path()) {
            files::remove_all(&entry.path())?;
        }
    }
    Ok(())
}

/// Returns the multiarch library directory under `usr/lib`, and the dynamic loader's file name.
fn library_layout() -> (&'static str, &'static str) {
    if cfg!(target_arch = "aarch64") {
        ("aarch64-linux-gnu", "ld-linux-aarch64.so.1")
    } else {
        ("x86_64-linux-gnu", "ld-linux-x86-64.so.2")
    }
}
