//! The stack's archiver: its bucket, its key and its configuration.

mod extract;
mod operations;

use std::path::PathBuf;

use bloodraven_lab::S3Server;
pub use extract::{Extraction, PlainServer};
use serde_json::json;

use crate::error::StackError;
use crate::files;
use crate::options::StackOptions;
use crate::process::Plan;
use crate::program::Component;
use crate::stack::Stack;
use crate::storage::{Archive, Storage};

/// The longest temporary directory in which the path of the scratch server's socket is still valid.
const MAX_TEMPORARY_DIR_LENGTH: usize = 70;

impl StackOptions {
    /// Adds the archiver, which runs each operation in its own process. Enables the Performance Schema, in which it looks for
    /// tables that a clone would empty.
    #[must_use]
    pub fn with_backup(mut self, storage: Storage) -> Self {
        self.programs.push(Component::Backup);
        self.lab.performance_schema = true;
        self.lab.s3 = match storage {
            Storage::S3 => Some(S3Server::Minio),
            Storage::Seaweedfs => Some(S3Server::Seaweedfs),
            Storage::Directory | Storage::Existing(_) => None,
        };
        self.storage = Some(storage);
        self
    }
}

impl Stack {
    /// The stack's archive.
    ///
    /// # Errors
    /// If the stack was created without [`StackOptions::with_backup`].
    pub fn archive(&self) -> Result<&Archive, StackError> {
        self.archive.as_ref().ok_or(StackError::NoArchive)
    }

    /// Overrides a configuration key from the archiver's next start, and for each later [`Stack::extract`].
    pub fn configure_archiver(&self, key: &str, value: &str) {
        for slot in self.lock().get_mut(&Component::Backup).into_iter().flatten() {
            slot.plan
                .arguments
                .extend(["--set".to_owned(), format!("{key}={value}")]);
        }
    }

    /// Creates a file with a new encryption key, and returns its path.
    ///
    /// # Errors
    /// If `bloodraven-backup keygen` fails.
    pub async fn generate_backup_key(&self, name: &str) -> Result<PathBuf, StackError> {
        let (program, file) = (self.binary_dir.join(Component::Backup.name()), self.dir.join(name));
        let output = tokio::process::Command::new(&program).arg("keygen").output().await;
        let output = output.map_err(|source| StackError::io("run", &program, source))?;
        if !output.status.success() {
            return Err(StackError::Command {
                command: format!("{} keygen", program.display()),
                status: output.status.to_string(),
                output: String::from_utf8_lossy(&output.stderr).into_owned(),
            });
        }
        files::write_private(&file, &String::from_utf8_lossy(&output.stdout))?;
        Ok(file)
    }

    /// The `backup.work-dir` of the first archiver.
    pub fn backup_work_dir(&self) -> PathBuf {
        self.work_dir_of(&format!("{}-0", Component::Backup))
    }

    fn work_dir_of(&self, instance: &str) -> PathBuf {
        self.dir.join(format!("{instance}.work"))
    }

    pub(crate) async fn prepare_archive(&self, storage: &Storage) -> Result<Archive, StackError> {
        let (url, server) = match storage {
            Storage::Existing(archive) => return Ok(archive.clone()),
            Storage::Directory => (format!("file://{}", self.dir.join("bucket").display()), None),
            Storage::S3 | Storage::Seaweedfs => {
                let server = self.lab.s3()?;
                (
                    format!("s3://{}/{}", server.bucket, self.key.name),
                    Some(server.clone()),
                )
            }
        };
        let key_file = self.generate_backup_key("backup.key").await?;
        Ok(Archive { url, key_file, server })
    }

    pub(crate) fn backup_section(&self, instance: &str, has_sidecars: bool) -> Result<String, StackError> {
        let (archive, donor) = (self.archive()?, self.lab.spare_address());
        let mut settings = vec![
            ("group", json!(self.key.name)),
            ("url", json!(archive.url)),
            ("key-file", json!(archive.key_file)),
            ("work-dir", json!(self.work_dir_of(instance))),
            ("mysqld", json!(self.lab.mysqld_script())),
            ("donor-host", json!(donor.ip())),
            ("donor-port", json!(donor.port())),
        ];
        if let Some(server) = &archive.server {
            settings.push(("endpoint", json!(format!("http://{}", server.address))));
        }
        if self.is_encrypted() {
            settings.push(("keyring-dir", json!(self.dir.join("scratch-keyrings"))));
        }
        if !has_sidecars {
            settings.push(("site-volume-bytes", json!(1_u64 << 40)));
        }
        // These JSON values are also valid TOML.
        let lines: String = settings
            .iter()
            .map(|(key, value)| format!("{key} = {value}\n"))
            .collect();
        Ok(format!("[backup]\n{lines}"))
    }

    pub(crate) fn backup_environment(&self) -> Result<Vec<(String, String)>, StackError> {
        let mut environment = Vec::new();
        if let Some(server) = &self.archive()?.server {
            environment.push(("AWS_ACCESS_KEY_ID".to_owned(), server.keys.user.clone()));
            environment.push(("AWS_SECRET_ACCESS_KEY".to_owned(), server.keys.password.clone()));
        }
        // The files that a killed archiver leaves behind are then removed with the lab.
        if self.lab.dir().as_os_str().len() <= MAX_TEMPORARY_DIR_LENGTH {
            environment.push(("TMPDIR".to_owned(), self.lab.dir().display().to_string()));
        }
        Ok(environment)
    }

    fn archiver_plan(&self) -> Result<Plan, StackError> {
        let processes = self.lock();
        let slot = processes.get(&Component::Backup).and_then(|slots| slots.first());
        slot.map(|slot| slot.plan.clone()).ok_or(StackError::NoArchive)
    }
}
