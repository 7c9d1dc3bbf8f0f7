//! The location of a stack's backups.

use std::path::PathBuf;

/// Where a stack keeps its backups.
#[derive(Clone, Debug)]
pub enum Storage {
    /// MinIO.
    S3,
    /// A second implementation of S3.
    Seaweedfs,
    /// A directory, in which a test can damage objects.
    Directory,
    /// The archive of another stack, which must outlive this one.
    Existing(Archive),
}

/// The location of an archive, and everything needed to open it.
#[derive(Clone, Debug)]
pub struct Archive {
    /// The value of `backup.url`.
    pub url: String,
    /// The value of `backup.key-file`.
    pub key_file: PathBuf,
    /// The server of an `s3://` URL.
    pub server: Option<bloodraven_lab::S3Node>,
}

impl Archive {
    /// The directory of a `file://` URL.
    #[must_use]
    pub fn directory(&self) -> Option<PathBuf> {
        self.url.strip_prefix("file://").map(PathBuf::from)
    }
}
