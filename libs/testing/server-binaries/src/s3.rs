//! Installs two S3 servers that support conditional writes.

use std::path::PathBuf;

use crate::conda::{self, CondaFiles};
use crate::error::InstallError;
use crate::part::Part;
use crate::progress::Progress;

const MINIO_VERSION: &str = "2025.01.20";
const SEAWEEDFS_VERSION: &str = "4.18";

/// The path of `minio`.
///
/// # Errors
/// `NotInstalled`.
pub fn s3_server() -> Result<PathBuf, InstallError> {
    Part::S3.check()?;
    Ok(Part::S3.dir().join("bin/minio"))
}

/// Downloads the binary and returns the files to checksum.
pub(crate) fn install_minio(progress: &dyn Progress) -> Result<Vec<PathBuf>, InstallError> {
    let minio = CondaFiles {
        package: "minio-server",
        version: MINIO_VERSION,
        files: &["bin/minio"],
        target: Part::S3.dir().join("bin"),
    };
    conda::install_files(Part::S3, &[minio], progress)
}

/// The path of `weed`.
///
/// # Errors
/// `NotInstalled`.
pub fn seaweedfs() -> Result<PathBuf, InstallError> {
    Part::Seaweedfs.check()?;
    Ok(Part::Seaweedfs.dir().join("bin/weed"))
}

pub(crate) fn install_seaweedfs(progress: &dyn Progress) -> Result<Vec<PathBuf>, InstallError> {
    let weed = CondaFiles {
        package: "seaweedfs",
        version: SEAWEEDFS_VERSION,
        files: &["bin/weed"],
        target: Part::Seaweedfs.dir().join("bin"),
    };
    conda::install_files(Part::Seaweedfs, &[weed], progress)
}
