//! `bloodraven-sidecar keyring`: builds a server's keyring in memory from the group's Secret, and rotates its keys at startup.
//!
//! ```text
//! once per pod:  stage ─► checks the Secret ─► records its newest key on the volume ─► copies it into memory
//! each start:    exec  ─► writes the keyring ─► mysqld rotates in its init file
//! ```
//!
//! MySQL never writes this keyring, so no key exists before it is in the Secret. A container that restarts keeps its pod's keys: a
//! crashed primary neither moves to a new key nor fails on a damaged Secret.

mod history;
pub(crate) mod monitor;

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, bail, ensure};
use bloodraven_mysql::keyring::{
    Component, KEYRING_FILE, KeyKind, SecretKeys, find_key_users, read_key_name, unless_missing,
};
use clap::Parser;

use self::history::{KeyHistory, KeyUsers};

/// With all of these, a server that lacks a key refuses to start, instead of failing on some tables.
const OPTIONS: [&str; 5] = [
    "--default-table-encryption=ON",
    "--innodb-redo-log-encrypt=ON",
    "--innodb-undo-log-encrypt=ON",
    "--binlog-encryption=ON",
    // The change buffer keeps index entries in the system tablespace, which cannot be encrypted.
    "--loose-innodb-change-buffering=none",
];
/// The pod's copy of the Secret.
const STAGED_KEYS: &str = "keys";

/// Encrypts a MySQL server with the keys of a Secret.
#[derive(Parser)]
enum Verb {
    /// Check the Secret and copy it into memory, before the server and the sidecar start
    Stage(Stage),
    /// Start mysqld with the keys that were copied
    Exec {
        #[command(flatten)]
        server: Server,
        /// mysqld and its options
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
}

// Positional, because the chart's `settings.sh` takes every option for one of mysqld.
#[derive(clap::Args)]
struct Server {
    /// The initialized data directory
    data_dir: PathBuf,
    /// A directory in memory
    run_dir: PathBuf,
}

#[derive(clap::Args)]
struct Stage {
    #[command(flatten)]
    server: Server,
    /// The mounted Secret
    #[arg(long)]
    secret_dir: PathBuf,
    /// Copy this program there, so that a container of the MySQL image can run it
    #[arg(long)]
    copy_to: Option<PathBuf>,
    /// Write the name of the newest key there
    #[arg(long)]
    report_to: Option<PathBuf>,
}

pub(crate) fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let result = match Verb::parse_from(arguments) {
        Verb::Stage(stage) => stage.run(),
        Verb::Exec { server, command } => server.exec(&command),
    };
    result.map_or_else(
        |error| {
            eprintln!("keyring: {error:#}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}

impl Stage {
    /// The kubelet may repeat an init container while the server runs.
    fn run(&self) -> Result<()> {
        let (server, staged) = (&self.server, self.server.run_dir.join(STAGED_KEYS));
        if !staged.exists() {
            let (secret, partial) = (read_secret(&self.secret_dir)?, staged.with_extension("partial"));
            secret
                .problems
                .iter()
                .for_each(|problem| eprintln!("keyring: {problem}"));
            unless_missing(fs::remove_dir_all(&partial))?;
            DirBuilder::new().recursive(true).mode(0o700).create(&partial)?;
            // A rewind reads the binary logs before `exec` runs.
            let (history, _) = server.check(&secret)?;
            server.write_keyring(&history, &secret)?;
            if let Some(file) = &self.copy_to {
                fs::copy(std::env::current_exe()?, file).with_context(|| format!("cannot write {}", file.display()))?;
            }
            secret.write(&partial)?;
            fs::rename(partial, &staged)?;
        }
        if let Some((file, (key, _))) = self.report_to.as_ref().zip(read_secret(&staged)?.newest()) {
            fs::write(file, key.to_string())?;
        }
        Ok(())
    }
}

impl Server {
    fn exec(&self, command: &[String]) -> Result<()> {
        let (mysqld, options) = command.split_first().context("the command is empty")?;
        let component =
            Component::install(mysqld.as_ref(), &self.run_dir).context("cannot load the keyring component")?;
        let secret = read_secret(&self.run_dir.join(STAGED_KEYS))?;
        let (mut history, users) = self.check(&secret)?;
        let rotations = history.plan_rotations(&users);
        self.write_keyring(&history, &secret)?;

        // An error ends the file, and is expected from the last rotation after a crash. So these statements come last.
        let own = options
            .iter()
            .rev()
            .find_map(|option| option.strip_prefix("--init-file="));
        let mut statements = own
            .map(fs::read)
            .transpose()
            .context("cannot read the init file")?
            .unwrap_or_default();
        statements.extend(b"\nSET SESSION sql_log_bin = 0;\n");
        if !is_dictionary_encrypted(&self.data_dir)? {
            statements.extend(b"ALTER TABLESPACE mysql ENCRYPTION = 'Y';\n");
        }
        statements.extend(b"ALTER INSTANCE ROTATE INNODB MASTER KEY;\n".repeat(rotations));
        // That directory is private, and the statements have passwords.
        let init_file = component.program.with_file_name("init.sql");
        fs::write(&init_file, statements)?;
        let error = Command::new(component.program)
            .args(options)
            .args(component.options)
            .args(OPTIONS)
            .arg(format!("--init-file={}", init_file.display()))
            .exec();
        bail!("cannot run {mysqld}: {error}")
    }

    /// Fails unless the Secret opens the volume.
    fn check(&self, secret: &SecretKeys) -> Result<(KeyHistory, KeyUsers)> {
        let users = find_key_users(&self.data_dir).context("cannot read the data directory")?;
        let history = KeyHistory::advance(KeyHistory::read(&self.data_dir)?, secret, &users, self.server_uuid()?)?;
        Ok((history, users))
    }

    /// Creates the UUID if there is none, as after a copy of the volume. mysqld would too, but its keys are named after it.
    fn server_uuid(&self) -> Result<String> {
        let file = self.data_dir.join("auto.cnf");
        let identity = unless_missing(fs::read_to_string(&file))
            .context("cannot read auto.cnf")?
            .unwrap_or_default();
        let mut options = identity.lines().filter_map(|line| line.split_once('='));
        if let Some((_, uuid)) = options.find(|(name, _)| matches!(name.trim(), "server-uuid" | "server_uuid")) {
            return Ok(uuid.trim().to_owned());
        }
        ensure!(
            self.data_dir.join("mysql.ibd").exists(),
            "{} is not an initialized data directory",
            self.data_dir.display()
        );
        let uuid = fs::read_to_string("/proc/sys/kernel/random/uuid").context("cannot get a UUID")?;
        fs::write(&file, format!("[auto]\nserver-uuid={uuid}"))
            .and_then(|()| fs::File::open(&file)?.sync_all())
            .context("cannot write auto.cnf")?;
        Ok(uuid.trim().to_owned())
    }

    fn write_keyring(&self, history: &KeyHistory, secret: &SecretKeys) -> Result<()> {
        history
            .write(&self.data_dir)
            .context("cannot write to the data directory")?;
        let file = self.run_dir.join(KEYRING_FILE);
        history
            .keyring(secret)?
            .write(&file, 0o400)
            .context("cannot write the keyring")?;
        // The component ignores its `read_only` setting. It does give up a change if it cannot first write this file.
        let backup = file.with_added_extension("backup");
        if !backup.is_symlink() {
            symlink("/dev/null/read-only", backup)?;
        }
        Ok(())
    }
}

fn read_secret(directory: &Path) -> Result<SecretKeys> {
    SecretKeys::read(directory).with_context(|| format!("cannot read the keys in {}", directory.display()))
}

/// After a clone, the next start replaces the file with the donor's.
fn is_dictionary_encrypted(data_dir: &Path) -> Result<bool> {
    let [cloned, own] = ["mysql.ibd.#clone", "mysql.ibd"].map(|name| data_dir.join(name));
    let key = read_key_name(if cloned.exists() { &cloned } else { &own }, KeyKind::InnoDb);
    Ok(key.context("cannot read mysql.ibd")?.is_some())
}
