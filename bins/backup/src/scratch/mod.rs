//! A private mysqld that receives a clone, checks a copy or replays transactions.

pub(crate) mod check;
pub(crate) mod disk;
pub(crate) mod federated;
pub(crate) mod keyring;
pub(crate) mod tar_file;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bloodraven_archive::Manifest;
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::{Administrator, AdministratorError};
use bloodraven_mysql_admin::table::Table;
use secrecy::{ExposeSecret as _, SecretString};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use self::keyring::ScratchKeyring;
use crate::config::BackupSection;
use crate::sql;

/// The passwords in a copy are unknown, so each start creates this account, and each clean stop drops it.
pub(crate) const ACCOUNT: &str = "bloodraven_scratch";

/// A data directory opens only with the values that it was initialized with.
pub(crate) const FILE_SETTINGS: [&str; 3] = ["lower_case_table_names", "innodb_page_size", "innodb_data_file_path"];

/// The variables that a clone compares, that the files depend on, or that change the result of replayed DDL.
pub(crate) const INHERITED_SETTINGS: [&str; 16] = [
    "character_set_server",
    "collation_server",
    "character_set_filesystem",
    "innodb_page_size",
    "innodb_data_file_path",
    "lower_case_table_names",
    "partial_revokes",
    "innodb_default_row_format",
    "innodb_file_per_table",
    "innodb_ft_min_token_size",
    "innodb_ft_max_token_size",
    "innodb_ft_enable_stopword",
    "innodb_ft_server_stopword_table",
    "ngram_token_size",
    "div_precision_increment",
    "automatic_sp_privileges",
];

const OPTIONS: [&str; 24] = [
    // A copy has its donor's replication channel and events, which must not run.
    "--skip-networking",
    "--skip-replica-start",
    "--event-scheduler=DISABLED",
    "--loose-mysqlx=OFF",
    "--persisted-globals-load=OFF",
    "--secure-file-priv=NULL",
    "--gtid-mode=ON",
    "--enforce-gtid-consistency=ON",
    "--skip-log-bin",
    // Otherwise the applier silently skips the transactions of a former primary that had the same server_id.
    "--replicate-same-server-id",
    // The source has accepted these statements, whatever its settings were.
    "--max-allowed-packet=1G",
    "--max-heap-table-size=16G",
    "--innodb-strict-mode=OFF",
    "--loose-mysql-native-password=ON",
    "--loose-restrict-fk-on-non-standard-key=OFF",
    // The files are discarded if the machine crashes.
    "--innodb-flush-log-at-trx-commit=0",
    "--innodb-doublewrite=OFF",
    "--innodb-flush-method=fsync",
    "--innodb-buffer-pool-load-at-startup=OFF",
    "--innodb-buffer-pool-dump-at-shutdown=OFF",
    // Native AIO does not help buffered files, and its threads take half a second to notice a shutdown.
    "--innodb-use-native-aio=OFF",
    // Generating keys takes seconds.
    "--auto-generate-certs=OFF",
    "--loose-sha256-password-auto-generate-rsa-keys=OFF",
    "--loose-caching-sha2-password-auto-generate-rsa-keys=OFF",
];
/// These logs have the rows of encrypted tables.
const KEYRING_OPTIONS: [&str; 2] = ["--innodb-redo-log-encrypt=ON", "--innodb-undo-log-encrypt=ON"];
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// For this process, the server's other buffers, and the appliers' queues.
const OVERHEAD_BYTES: u64 = 768 << 20;
/// MySQL rounds the buffer pool up to a multiple of this.
const POOL_CHUNK_BYTES: u64 = 128 << 20;
const QUOTED_ERRORS: usize = 3;

/// How to start a server on one data directory. Its other files are next to that directory.
#[derive(Clone, Debug)]
pub(crate) struct Launcher {
    program: PathBuf,
    pub(crate) data: PathBuf,
    pub(crate) keyring: Option<ScratchKeyring>,
    /// Later options override earlier ones.
    pub(crate) options: Vec<String>,
    /// Whether the server runs in UTC instead of this process's time zone.
    pub(crate) uses_utc: bool,
}

/// A running server. Dropping it kills the process.
pub(crate) struct Scratch {
    pub(crate) launcher: Launcher,
    pub(crate) session: Administrator,
    /// The tables that the check has found without a tablespace.
    pub(crate) discarded: BTreeSet<Table>,
    process: Child,
    /// Holds the socket, whose path must be short.
    run: TempDir,
    password: SecretString,
}

impl Launcher {
    /// `settings` are those of the donor. Unknown ones are refused, because they could make mysqld load or run a file.
    pub(crate) fn new(config: &BackupSection, data: PathBuf, settings: &BTreeMap<String, String>) -> Result<Self> {
        if let Some(name) = settings
            .keys()
            .find(|name| !INHERITED_SETTINGS.contains(&name.as_str()))
        {
            bail!(
                "the backup's manifest has the unknown setting {name:?}; use the release that took the backup, or check who \
                 can write to the bucket"
            );
        }
        let inherited = settings.iter().map(|(name, value)| format!("--loose-{name}={value}"));
        let options = OPTIONS.map(str::to_owned).into_iter().chain(inherited);
        Ok(Self {
            program: config.mysqld.clone(),
            keyring: data.parent().and_then(|work| ScratchKeyring::of(config, work)),
            data,
            uses_utc: false,
            options: options.chain(config.mysqld_options.iter().cloned()).collect(),
        })
    }

    /// For the files of a backup.
    pub(crate) fn for_backup(config: &BackupSection, data: PathBuf, backup: &Manifest) -> Result<Self> {
        Ok(Self {
            uses_utc: backup.time_zone_offsets == Some([0, 0]),
            ..Self::new(config, data, &backup.settings)?
        })
    }

    /// Adds the memory, the appliers and the plugins for a replay. The configured options take precedence.
    pub(crate) fn for_replay(mut self, config: &BackupSection, plugins: &BTreeSet<String>) -> Result<Self> {
        let chunks = config.scratch_memory_bytes.saturating_sub(OVERHEAD_BYTES) / 4 * 3 / POOL_CHUNK_BYTES;
        // An applier spends part of its time waiting for pages. Commits in any order would save a third of the time, but
        // only the source's order corrects a dependency that its binary log does not record.
        let appliers = std::thread::available_parallelism().map_or(1, usize::from) * 4;
        let mut options = vec![
            format!("--innodb-buffer-pool-size={}", chunks.max(1) * POOL_CHUNK_BYTES),
            // With more instances, the size would be rounded up further.
            "--innodb-buffer-pool-instances=1".to_owned(),
            format!("--replica-parallel-workers={}", appliers.min(16)),
        ];
        for library in plugins {
            ensure!(
                library
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)),
                "the archive names the plugin {library:?}, which is not a file name; check who can write to the bucket"
            );
            options.push(format!("--plugin-load-add={library}"));
        }
        self.options = [options, self.options].concat();
        Ok(self)
    }

    /// Fails if the program cannot run, which would otherwise show only after the download.
    pub(crate) async fn check_program(&self) -> Result<()> {
        let mut command = Command::new(&self.program);
        let cause = match command
            .args(["--no-defaults", "--version"])
            .kill_on_drop(true)
            .output()
            .await
        {
            Ok(output) if output.status.success() => return Ok(()),
            Ok(output) => format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status),
            Err(error) => error.to_string(),
        };
        bail!("cannot run {}: {cause}; set backup.mysqld", self.program.display())
    }

    /// For a server that writes little. Its redo log would otherwise add 100 MiB to each backup.
    pub(crate) fn with_small_redo_log(mut self) -> Self {
        self.options.push("--loose-innodb-redo-log-capacity=32M".to_owned());
        self
    }

    /// Creates an empty data directory.
    pub(crate) async fn initialize(&self) -> Result<()> {
        let status = self
            .command(&self.program)?
            .arg("--initialize-insecure")
            .status()
            .await?;
        ensure!(
            status.success(),
            "cannot initialize the scratch server: {}",
            self.logged_errors()
        );
        Ok(())
    }

    /// Waits as long as the process lives, because recovery takes longer with more data.
    pub(crate) async fn start(self) -> Result<Scratch> {
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let run = tempfile::Builder::new()
            .prefix("bloodraven-scratch-")
            .permissions(private)
            .tempdir();
        let (run, password) = (run.context("cannot create a temporary directory")?, random_password()?);
        let account = format!(
            "DROP USER IF EXISTS {ACCOUNT}@localhost;\n\
             CREATE USER {ACCOUNT}@localhost IDENTIFIED BY '{}';\n\
             GRANT ALL ON *.* TO {ACCOUNT}@localhost WITH GRANT OPTION;\n",
            password.expose_secret()
        );
        std::fs::write(run.path().join("init-file"), account).context("cannot write to the temporary directory")?;
        let files = ["init-file", "socket", "pid-file"].map(|option| path_option(option, &run.path().join(option)));
        let mut command = match self.keyring.clone() {
            Some(keyring) => {
                let program = self.program.clone();
                let component = tokio::task::spawn_blocking(move || keyring.install(&program)).await??;
                let mut command = self.command(&component.program)?;
                command.args(component.options).args(KEYRING_OPTIONS);
                command
            }
            None => self.command(&self.program)?,
        };
        let mut process = command.args(files).spawn()?;
        loop {
            if process.try_wait()?.is_some() {
                bail!("the scratch server does not start: {}", self.logged_errors());
            }
            match Administrator::connect_locally(&run.path().join("socket"), ACCOUNT, &password).await {
                Err(AdministratorError::Unreachable(_)) => tokio::time::sleep(POLL_INTERVAL).await,
                session => {
                    return Ok(Scratch {
                        session: session.with_context(|| {
                            format!("cannot log in to the scratch server: {}", self.logged_errors())
                        })?,
                        launcher: self,
                        discarded: BTreeSet::new(),
                        process,
                        run,
                        password,
                    });
                }
            }
        }
    }

    /// The directory of the relay logs and temporary files.
    pub(crate) fn temporary_directory(&self) -> PathBuf {
        self.data.with_extension("tmp")
    }

    pub(crate) fn log_file(&self) -> PathBuf {
        self.data.with_extension("log")
    }

    /// The length of the server's log, for [`Self::explain`].
    pub(crate) fn log_position(&self) -> usize {
        let length = std::fs::metadata(self.log_file()).map_or(0, |file| file.len());
        usize::try_from(length).unwrap_or(usize::MAX)
    }

    /// The error of a statement, with the errors that the server has logged since that began.
    pub(crate) fn explain(&self, error: impl std::fmt::Display, since: usize) -> String {
        let log = std::fs::read(self.log_file()).unwrap_or_default();
        let errors = first_errors(&String::from_utf8_lossy(log.get(since..).unwrap_or_default()));
        errors.map_or_else(|| error.to_string(), |errors| format!("{error} ({errors})"))
    }

    /// Why the server has exited: the first errors in its log, or else its last line.
    pub(crate) fn logged_errors(&self) -> String {
        let log = std::fs::read(self.log_file()).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        // A line in MySQL's own format is about something else, whereas the loader's last words are the cause.
        let last = log.lines().last().filter(|line| !line.contains("] [MY-"));
        first_errors(&log).unwrap_or_else(|| last.unwrap_or("its log has no error").to_owned())
    }

    fn command(&self, program: &Path) -> Result<Command> {
        let temporary = self.temporary_directory();
        std::fs::create_dir_all(&temporary)?;
        // This path stays valid if an upgrade replaces the file.
        let mut command = Command::new("/proc/self/exe");
        command
            .args(["tether", &std::process::id().to_string()])
            .arg(program)
            .args([
                "--",
                "--no-defaults",
                &format!("--server-id={}", sql::unused_server_id()?),
            ])
            .args(nix::unistd::geteuid().is_root().then_some("--user=root"))
            .args(&self.options)
            .arg(path_option("datadir", &self.data))
            .arg(path_option("tmpdir", &temporary))
            .arg(path_option("relay-log", &temporary.join("relay")))
            .envs(self.uses_utc.then_some(("TZ", "UTC")))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(self.log_file())?)
            .kill_on_drop(true);
        Ok(command)
    }
}

impl Scratch {
    /// Opens another session.
    pub(crate) async fn connect(&self) -> Result<Administrator> {
        Ok(Administrator::connect_locally(&self.run.path().join("socket"), ACCOUNT, &self.password).await?)
    }

    pub(crate) async fn executed(&mut self) -> Result<GtidSet> {
        sql::value(&mut self.session, "@@GLOBAL.gtid_executed").await
    }

    pub(crate) async fn require_exactly(&mut self, expected: &GtidSet) -> Result<()> {
        let executed = self.executed().await?;
        ensure!(
            executed == *expected,
            "the copy does not have the expected transactions; missing: \"{}\", unexpected: \"{}\"",
            expected.subtract(&executed),
            executed.subtract(expected)
        );
        Ok(())
    }

    /// Starts the server again if it has crashed.
    pub(crate) async fn recover(&mut self) -> Result<()> {
        if self.session.query("DO 0").await.is_err() {
            self.process.kill().await?;
            *self = self.launcher.clone().start().await?;
        }
        Ok(())
    }

    /// The option also applies to later starts.
    async fn restart_with(&mut self, option: &str) -> Result<()> {
        shut_down(&mut self.process, &self.launcher).await?;
        self.launcher.options.push(option.to_owned());
        *self = self.launcher.clone().start().await?;
        Ok(())
    }

    /// Shuts the server down cleanly, and removes its identity from the data directory.
    pub(crate) async fn stop(mut self) -> Result<Launcher> {
        self.session
            .query(&format!("DROP USER IF EXISTS {ACCOUNT}@localhost"))
            .await?;
        // An open session would delay the shutdown by two seconds.
        self.session.close().await;
        shut_down(&mut self.process, &self.launcher).await?;
        std::fs::remove_file(self.launcher.data.join("auto.cnf"))?;
        Ok(self.launcher)
    }
}

fn first_errors(log: &str) -> Option<String> {
    // The donor's relay logs are always missing.
    let lines = log.lines().filter(|line| !line.contains("[Repl]"));
    let errors = lines.filter_map(|line| Some(line.split_once("[ERROR] ")?.1));
    Some(Vec::from_iter(errors.take(QUOTED_ERRORS)).join("; ")).filter(|errors| !errors.is_empty())
}

async fn shut_down(process: &mut Child, launcher: &Launcher) -> Result<()> {
    let id = process.id().context("the scratch server has exited")?;
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(id.cast_signed()), nix::sys::signal::SIGTERM)?;
    ensure!(
        process.wait().await?.success(),
        "the scratch server did not stop cleanly: {}",
        launcher.logged_errors()
    );
    Ok(())
}

/// Becomes `program`, which the kernel kills when `parent` dies. An orphan would keep its port and its donor.
pub(crate) fn tether(parent: i32, program: &OsStr, arguments: &[OsString]) -> Result<()> {
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_pdeathsig(nix::sys::signal::SIGKILL)?;
    ensure!(nix::unistd::getppid().as_raw() == parent, "the parent has exited");
    let error = std::process::Command::new(program).args(arguments).exec();
    bail!("cannot run {}: {error}; set backup.mysqld", program.display())
}

/// The prefix satisfies the policies of `validate_password`.
pub(crate) fn random_password() -> Result<SecretString> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| anyhow!("cannot get a random number: {error}"))?;
    Ok(format!("Aa1-Bb2_{:032x}", u128::from_le_bytes(bytes)).into())
}

fn path_option(name: &str, path: &Path) -> OsString {
    OsString::from_iter([format!("--{name}=").as_ref(), path.as_os_str()])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The buffer pool leaves room in the memory limit, and a plugin cannot come from another directory.
    #[test]
    fn a_replay_fits_its_memory() {
        let launcher = |mebibytes: u64, plugin: &str| {
            let mut config = BackupSection::default();
            config.scratch_memory_bytes = mebibytes << 20;
            Launcher::new(&config, PathBuf::new(), &BTreeMap::new())?.for_replay(&config, &[plugin.to_owned()].into())
        };
        for (memory, pool) in [(512, 128_u64), (1024, 128), (2048, 896), (8192, 5504)] {
            let expected = format!("--innodb-buffer-pool-size={}", pool << 20);
            assert!(
                launcher(memory, "mysql_no_login.so")
                    .unwrap()
                    .options
                    .contains(&expected),
                "{memory}"
            );
        }
        assert!(launcher(1024, "../other.so").is_err());
    }

    /// A manifest's known settings reach mysqld, and any other is refused by name.
    #[test]
    fn only_known_settings_are_passed_on() {
        let launcher = |name: &str| {
            let settings = [(name.to_owned(), "1".to_owned())].into();
            Launcher::new(&BackupSection::default(), PathBuf::new(), &settings)
        };
        let options = launcher("lower_case_table_names").unwrap().options;
        assert!(options.contains(&"--loose-lower_case_table_names=1".to_owned()));
        for name in ["plugin_dir", "init-file"] {
            assert!(launcher(name).unwrap_err().to_string().contains(name));
        }
    }
}
