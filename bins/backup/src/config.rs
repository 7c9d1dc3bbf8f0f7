//! The configuration keys for backups, in addition to the common ones. The bus is not used.

use std::path::PathBuf;

use anyhow::{Result, anyhow};
use bloodraven_archive::TableSelector;
use bloodraven_bucket::{Bucket, BucketOptions, Key};
use bloodraven_service::CommonArgs;
use bloodraven_service::config::{CommonConfig, Config, Problems, Sources, load};
use bloodraven_types::backup::RestoreRequest;
use serde::{Deserialize, Serialize};

/// The configuration of the archiver and its workers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct BackupConfig {
    #[serde(flatten)]
    pub(crate) common: CommonConfig,
    /// Settings for backups.
    pub(crate) backup: BackupSection,
}

/// `backup`: the group, the bucket and the scratch server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct BackupSection {
    /// The group's name, in `kubernetes.namespace`.
    pub(crate) group: String,
    /// The archive: `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix` or `file:///directory`.
    pub(crate) url: String,
    /// The URL of a storage server other than the provider's.
    endpoint: Option<String>,
    /// The region of an S3 bucket.
    region: Option<String>,
    /// CA certificates (PEM) to trust for the bucket, in addition to the public ones.
    ca_file: Option<PathBuf>,
    /// Get the bucket's credentials from the platform if the environment has no static keys.
    workload_identity: bool,
    /// A file of age identities. The first one encrypts, and any of them decrypts.
    key_file: Option<PathBuf>,
    /// For how many days every point stays restorable. With 0, only the latest and the last verified backup are kept.
    /// Default: the value with which the archive was last written, or 7.
    pub(crate) retention_days: Option<u16>,
    /// A directory with room for the largest transaction and, where operations run, for a copy of the data.
    pub(crate) work_dir: PathBuf,
    /// The share of that directory's file system that an operation leaves free, as on a node's disk.
    pub(crate) keep_free_percent: u8,
    /// A directory in memory for the scratch server's keyring. Without it, encrypted data can be neither backed up nor restored.
    pub(crate) keyring_dir: Option<PathBuf>,
    /// The scratch server's program, of the same release series as the group's servers.
    pub(crate) mysqld: PathBuf,
    /// More options for the scratch server, such as `--innodb-buffer-pool-size=2G` or `--clone-max-data-bandwidth=100`.
    pub(crate) mysqld_options: Vec<String>,
    /// The memory that one operation may use, which determines the buffer pool of a replay.
    pub(crate) scratch_memory_bytes: u64,
    /// The tables, such as `shop.visits`, whose rows may be left out if they are damaged.
    accept_damaged: Vec<String>,
    /// The manifest (JSON) of the Job that runs an operation. Default: the archiver runs operations itself.
    pub(crate) job_template_file: Option<PathBuf>,
    /// The host name or address at which the sites reach the scratch server during a restore. An IPv6 address must be a pod's.
    pub(crate) donor_host: String,
    /// The scratch server's port during a restore.
    pub(crate) donor_port: u16,
    /// The space that each server can use. A restore needs it if a site has no sidecar that reports its free space.
    pub(crate) site_volume_bytes: Option<u64>,
}

impl Default for BackupSection {
    fn default() -> Self {
        Self {
            group: String::new(),
            url: String::new(),
            endpoint: None,
            region: None,
            ca_file: None,
            workload_identity: false,
            key_file: None,
            retention_days: None,
            work_dir: "/var/lib/bloodraven-backup".into(),
            keep_free_percent: 0,
            keyring_dir: None,
            mysqld: "mysqld".into(),
            mysqld_options: Vec::new(),
            scratch_memory_bytes: 1 << 30,
            accept_damaged: Vec::new(),
            job_template_file: None,
            donor_host: String::new(),
            donor_port: 3306,
            site_volume_bytes: None,
        }
    }
}

impl BackupConfig {
    /// The settings of a command that needs no group.
    pub(crate) fn load(common: &CommonArgs) -> Result<Self> {
        let mut sources = Sources::from_process();
        common.add_to(&mut sources);
        let loaded = load::<ExtractConfig>(&sources).map_err(|errors| anyhow!("{errors}"))?;
        Ok(loaded.config.0)
    }
}

impl BackupSection {
    /// The tables whose damage is accepted here or in the request.
    pub(crate) fn accepted_damage(&self, request: Option<&RestoreRequest>) -> Result<Vec<TableSelector>> {
        let requested = request
            .map(|request| request.accept_damaged.as_slice())
            .unwrap_or_default();
        TableSelector::parse_all(&[&self.accept_damaged, requested].concat()).map_err(anyhow::Error::msg)
    }

    fn validate_standalone(&self, problems: &mut Problems) {
        problems.require("backup.url", !self.url.is_empty());
        problems.require("backup.key-file", self.key_file.is_some());
        if self.keep_free_percent > 99 {
            problems.add(
                "backup.keep-free-percent",
                "is out of bounds",
                "choose between 0 and 99",
            );
        }
        if TableSelector::parse_all(&self.accept_damaged).is_err() {
            problems.add(
                "backup.accept-damaged",
                "has an invalid name",
                "write each like shop.orders",
            );
        }
    }

    /// The archive at `url`, with the configured credentials and key.
    pub(crate) fn open_bucket(&self, url: &str) -> Result<Bucket> {
        let variables = std::env::vars_os();
        let options = BucketOptions {
            url: url.trim().to_owned(),
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            ca_file: self.ca_file.clone(),
            environment: variables
                .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?.into())))
                .collect(),
            workload_identity: self.workload_identity,
        };
        Ok(Bucket::open(
            &options,
            Key::open(&self.key_file.clone().unwrap_or_default())?,
        )?)
    }
}

impl Config for BackupConfig {
    fn common(&self) -> &CommonConfig {
        &self.common
    }

    fn common_mut(&mut self) -> &mut CommonConfig {
        &mut self.common
    }

    fn validate(&self, problems: &mut Problems) {
        let own = &self.backup;
        own.validate_standalone(problems);
        self.common.mysql.require_admin(problems);
        self.common.mysql.require_replication(problems);
        problems.require("kubernetes.namespace", self.common.kubernetes.namespace.is_some());
        problems.require("backup.group", !own.group.is_empty());
        problems.require(
            "backup.donor-host",
            own.job_template_file.is_some() || !own.donor_host.is_empty(),
        );
    }
}

/// The same keys for `extract`, `list` and `show`, which need no group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct ExtractConfig(BackupConfig);

impl Config for ExtractConfig {
    fn common(&self) -> &CommonConfig {
        &self.0.common
    }

    fn common_mut(&mut self) -> &mut CommonConfig {
        &mut self.0.common
    }

    fn validate(&self, problems: &mut Problems) {
        self.0.backup.validate_standalone(problems);
    }
}
