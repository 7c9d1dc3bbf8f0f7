//! A private apt instance with its own sources, lists and empty package database in the cache directory. It resolves,
//! verifies and downloads packages of any suite without changing the system's apt.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::run;
use crate::error::InstallError;
use crate::files;
use crate::mirror::{MIRROR_VARIABLE, find_mirror};
use crate::part::Part;

/// Keys that sign Debian's archive.
pub(crate) const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// A private apt for one suite.
pub(crate) struct PrivateApt {
    part: Part,
    dir: PathBuf,
}

impl PrivateApt {
    /// Sets up a private apt for `suite` in `dir` and fetches the package lists.
    pub(crate) fn update(part: Part, dir: &Path, suite: &str) -> Result<Self, InstallError> {
        let apt = Self {
            part,
            dir: dir.to_path_buf(),
        };
        for folder in ["lists/partial", "cache/archives/partial", "parts"] {
            files::create_dir(&dir.join(folder))?;
        }
        let mirror = find_mirror(part)?;
        let source = format!("deb [signed-by={KEYRING}] {mirror} {suite} main\n");
        write(&dir.join("sources.list"), &source)?;
        write(&dir.join("status"), "")?;
        write(&apt.configuration(), &configuration(dir))?;
        run(&part.to_string(), apt.apt_get().args(["-qq", "update"])).map_err(|error| InstallError::Stopped {
            part,
            reason: format!(
                "cannot read the package lists of Debian {suite}. If a public key is missing, upgrade the package \
                 debian-archive-keyring (Ubuntu has the keys since 24.04). To use another mirror, set \
                 {MIRROR_VARIABLE}.\n{error}"
            ),
        })?;
        Ok(apt)
    }

    /// Returns `packages` and all their transitive dependencies.
    pub(crate) fn closure(&self, packages: &[&str]) -> Result<Vec<String>, InstallError> {
        let plan = run(
            &self.part.to_string(),
            self.apt_get().args(["-qq", "-s", "install"]).args(packages),
        )?;
        let names = plan
            .lines()
            .filter_map(|line| line.strip_prefix("Inst ")?.split_whitespace().next());
        Ok(names.map(str::to_owned).collect())
    }

    /// Downloads binary packages into `to` and returns their paths. Existing files are kept.
    pub(crate) fn download<S: AsRef<str>>(&self, packages: &[S], to: &Path) -> Result<Vec<PathBuf>, InstallError> {
        files::create_dir(to)?;
        let mut download = self.apt_get();
        download
            .args(["-qq", "download"])
            .args(packages.iter().map(AsRef::as_ref))
            .current_dir(to);
        run(&self.part.to_string(), &mut download)?;
        let uris = {
            let mut list = self.apt_get();
            list.args(["-qq", "--print-uris", "download"])
                .args(packages.iter().map(AsRef::as_ref));
            // Run in another directory: apt omits files that already exist in its working directory.
            run(&self.part.to_string(), list.current_dir(self.dir.join("parts")))?
        };
        // Each line is: 'URI' filename size checksum
        Ok(uris
            .lines()
            .filter_map(|line| line.split_whitespace().nth(1))
            .map(|name| to.join(name))
            .collect())
    }

    fn configuration(&self) -> PathBuf {
        self.dir.join("apt.conf")
    }

    fn apt_get(&self) -> Command {
        let mut command = Command::new("apt-get");
        // Unlike `APT_CONFIG`, this file is read after the system's configuration and so overrides it.
        command
            .arg("--config-file")
            .arg(self.configuration())
            .env("LC_ALL", "C");
        command
    }
}

/// Extracts the files of a package, without its documentation, under `root`.
pub(crate) fn extract(part: Part, package: &Path, root: &Path, excluded: &[&str]) -> Result<(), InstallError> {
    files::create_dir(root)?;
    // `dpkg-deb` writes a tar stream. A temporary file, unlike a pipe, lets us check both exit statuses.
    let tar_path = root.join(".package.tar");
    let tar_file = fs::File::create(&tar_path).map_err(|source| InstallError::io("create", &tar_path, source))?;
    let what = part.to_string();
    let mut unpack = Command::new("dpkg-deb");
    unpack.arg("--fsys-tarfile").arg(package);
    run_to_file(&what, unpack, tar_file)?;
    let mut extract = Command::new("tar");
    extract
        .arg("--directory")
        .arg(root)
        .args(["--extract", "--no-same-owner", "--file"])
        .arg(&tar_path);
    for path in [
        "usr/share/doc",
        "usr/share/man",
        "usr/share/locale",
        "usr/share/lintian",
    ]
    .iter()
    .chain(excluded)
    {
        extract.arg(format!("--exclude=./{path}"));
    }
    run(&what, &mut extract)?;
    files::remove_all(&tar_path)
}

fn run_to_file(what: &str, mut command: Command, file: fs::File) -> Result<(), InstallError> {
    let line = format!("{command:?}");
    let fail = |status: String, output: String| InstallError::Command {
        what: what.to_owned(),
        command: line.clone(),
        status,
        output,
    };
    let child = command.stdout(file).stderr(std::process::Stdio::piped()).spawn();
    let output = child
        .and_then(std::process::Child::wait_with_output)
        .map_err(|error| fail(error.to_string(), String::new()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(fail(
        output.status.to_string(),
        files::last_lines(&String::from_utf8_lossy(&output.stderr), 10),
    ))
}

fn configuration(dir: &Path) -> String {
    let dir = dir.display();
    [
        format!("Dir::Etc::SourceList \"{dir}/sources.list\";"),
        format!("Dir::Etc::SourceParts \"{dir}/parts\";"),
        format!("Dir::Etc::Preferences \"{dir}/preferences\";"),
        format!("Dir::Etc::PreferencesParts \"{dir}/parts\";"),
        format!("Dir::State::Lists \"{dir}/lists\";"),
        format!("Dir::State::status \"{dir}/status\";"),
        format!("Dir::State::extended_states \"{dir}/extended_states\";"),
        format!("Dir::Cache \"{dir}/cache\";"),
        // The system's hooks, of which Ubuntu has several, would update the system's state from our lists.
        "#clear APT::Update::Pre-Invoke;".to_owned(),
        "#clear APT::Update::Post-Invoke;".to_owned(),
        "#clear APT::Update::Post-Invoke-Success;".to_owned(),
        "#clear AptCli::Hooks;".to_owned(),
        // apt refuses to run if the system's default release is not among our sources.
        "#clear APT::Default-Release;".to_owned(),
        // By default, an unreachable mirror is only a warning.
        "APT::Update::Error-Mode \"any\";".to_owned(),
        "APT::Install-Recommends \"false\";".to_owned(),
        // A mirror may serve a snapshot of a rolling suite whose Valid-Until date has passed.
        "Acquire::Check-Valid-Until \"false\";".to_owned(),
        "Acquire::Languages \"none\";".to_owned(),
        "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled \"false\";".to_owned(),
        "Acquire::Retries \"3\";".to_owned(),
        // apt's sandbox user cannot write to our download directories.
        "APT::Sandbox::User \"\";".to_owned(),
        "Debug::NoLocking \"true\";\n".to_owned(),
    ]
    .join("\n")
}

fn write(path: &Path, content: &str) -> Result<(), InstallError> {
    fs::write(path, content).map_err(|source| InstallError::io("write", path, source))
}
