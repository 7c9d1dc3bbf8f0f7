//! Installs individual binaries from conda-forge packages, each pinned by checksum.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::run;
use crate::error::InstallError;
use crate::files;
use crate::part::Part;
use crate::progress::Progress;

/// The channel's base URL.
const CHANNEL: &str = "https://conda.anaconda.org/conda-forge/linux-64";

/// A package and the files to extract from it.
pub(crate) struct CondaPackage {
    /// The package's file without `.conda` or `.tar.bz2`.
    pub(crate) name: &'static str,
    /// The package's SHA-256 checksum.
    pub(crate) sum: &'static str,
    pub(crate) format: CondaFormat,
    /// The paths to extract. An empty list extracts everything.
    pub(crate) files: &'static [&'static str],
}

/// The archive format of a package.
#[derive(Clone, Copy)]
pub(crate) enum CondaFormat {
    /// A zip archive with a compressed tar archive in it.
    Zip,
    /// A tar archive, used by older packages.
    Tar,
}

impl CondaPackage {
    /// Downloads the package, moves the selected files into `folder`, and returns their paths.
    pub(crate) fn install(
        &self,
        part: Part,
        folder: &Path,
        progress: &dyn Progress,
    ) -> Result<Vec<PathBuf>, InstallError> {
        progress.step(part, &format!("downloading {}", self.name));
        let scratch = part.dir().join("download");
        files::remove_all(&scratch)?;
        files::create_dir(&scratch)?;
        self.fetch(part, &scratch)?;
        let mut installed = Vec::new();
        for file in self.files {
            let source = scratch.join(file);
            let target = folder.join(source.file_name().unwrap_or_default());
            files::replace(&source, &target)?;
            installed.push(target);
        }
        files::remove_all(&scratch)?;
        Ok(installed)
    }

    /// Downloads the package and extracts it into `folder`.
    pub(crate) fn extract(&self, part: Part, folder: &Path, progress: &dyn Progress) -> Result<(), InstallError> {
        progress.step(part, &format!("downloading {}", self.name));
        files::create_dir(folder)?;
        self.fetch(part, folder)
    }

    fn fetch(&self, part: Part, scratch: &Path) -> Result<(), InstallError> {
        if !cfg!(target_arch = "x86_64") {
            let reason = format!("{} is not available for this CPU architecture", self.name);
            return Err(InstallError::Stopped { part, reason });
        }
        let command = |program: &str, arguments: &[&str]| {
            run(
                &part.to_string(),
                Command::new(program).args(arguments).current_dir(scratch),
            )
        };
        let archive = match self.format {
            CondaFormat::Zip => format!("{}.conda", self.name),
            CondaFormat::Tar => format!("{}.tar.bz2", self.name),
        };
        let address = format!("{CHANNEL}/{archive}");
        let quietly = ["--fail", "--silent", "--show-error", "--location", "--retry", "3"];
        command(
            "curl",
            &[quietly.as_slice(), &["--output", &archive, &address]].concat(),
        )?;
        files::write_private(&scratch.join("sum"), format!("{}  {archive}\n", self.sum).as_bytes())?;
        command("sha256sum", &["--check", "--quiet", "sum"])?;
        match self.format {
            CondaFormat::Zip => {
                let content = format!("pkg-{}.tar.zst", self.name);
                command("unzip", &["-q", &archive, &content])?;
                command(
                    "tar",
                    &[&["--zstd", "--extract", "--file", &content], self.files].concat(),
                )?;
                files::remove_all(&scratch.join(content))?;
            }
            // A minimal Debian system has Python but not bzip2.
            CondaFormat::Tar => {
                command("python3", &["-m", "tarfile", "--extract", &archive])?;
            }
        }
        files::remove_all(&scratch.join(archive))
    }
}
