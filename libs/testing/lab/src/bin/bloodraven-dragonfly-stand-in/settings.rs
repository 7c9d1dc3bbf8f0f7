//! Command-line flags and `CONFIG SET`.

use std::io::{Error, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

/// Flags of the real server that have no effect here. Any other unknown flag is an error, as it is there.
const IGNORED_FLAGS: &[&str] = &[
    "alsologtostderr",
    "cache_mode",
    "force_epoll",
    "logtostderr",
    "maxmemory",
    "proactor_threads",
    "snapshot_cron",
    "version_check",
];

/// The address of a master.
#[derive(Clone, Debug)]
pub(crate) struct Master {
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// How the reply to a takeover is delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TakeoverReply {
    /// The reply is sent as soon as the takeover completes.
    #[default]
    Prompt,
    /// The takeover completes, and the connection closes without a reply.
    Lost,
    /// The takeover completes, and the reply is delayed by this long.
    Late(Duration),
    /// The takeover never starts, and no reply is sent.
    Never,
}

/// The server's settings.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) bind: String,
    pub(crate) port: u16,
    /// Empty when none is required.
    pub(crate) password: String,
    pub(crate) master_user: String,
    pub(crate) master_password: String,
    pub(crate) replica_of: Option<Master>,
    directory: PathBuf,
    /// Empty when no snapshot is kept.
    snapshot_name: String,
    pub(crate) break_replication_on_master_restart: bool,
    pub(crate) takeover_reply: TakeoverReply,
    /// How long this server, as a master, takes to bring the replica up to date.
    pub(crate) takeover_delay: Duration,
    /// Simulates a client that does not read its replies, which makes a takeover from this master time out.
    pub(crate) stuck_client: bool,
    /// How long this server keeps running after a takeover.
    pub(crate) linger: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            bind: "127.0.0.1".to_owned(),
            port: 6379,
            password: String::new(),
            master_user: String::new(),
            master_password: String::new(),
            replica_of: None,
            directory: PathBuf::new(),
            snapshot_name: "dump-{timestamp}".to_owned(),
            break_replication_on_master_restart: false,
            takeover_reply: TakeoverReply::Prompt,
            takeover_delay: Duration::ZERO,
            stuck_client: false,
            // Measured on the real server: 10 to 20 ms.
            linger: Duration::from_millis(15),
        }
    }
}

impl Settings {
    /// Parses `--key=value`, and `--key` for a flag that is true.
    pub(crate) fn from_arguments(arguments: impl Iterator<Item = String>) -> std::io::Result<Self> {
        let mut settings = Self::default();
        for argument in arguments {
            let flag = argument.strip_prefix("--").ok_or_else(|| invalid(&argument))?;
            let (key, value) = flag.split_once('=').unwrap_or((flag, "true"));
            match key {
                "bind" => settings.bind = value.to_owned(),
                "port" => settings.port = value.parse().map_err(|_| invalid(&argument))?,
                "requirepass" => settings.password = value.to_owned(),
                "replicaof" => {
                    let (host, port) = value.rsplit_once(':').ok_or_else(|| invalid(&argument))?;
                    let (host, port) = (host.to_owned(), port.parse().map_err(|_| invalid(&argument))?);
                    settings.replica_of = Some(Master { host, port });
                }
                "dir" => settings.directory = PathBuf::from(value),
                // Only a flag: the real server's `CONFIG` can neither read nor change it.
                "break_replication_on_master_restart" => {
                    settings.break_replication_on_master_restart = value.parse().map_err(|_| invalid(&argument))?;
                }
                key if IGNORED_FLAGS.contains(&key) || settings.set(key, value) => {}
                _ => return Err(invalid(&argument)),
            }
        }
        Ok(settings)
    }

    pub(crate) fn snapshot_path(&self) -> Option<PathBuf> {
        (!self.snapshot_name.is_empty()).then(|| self.directory.join(&self.snapshot_name))
    }

    /// `CONFIG SET`. Returns whether the key exists.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> bool {
        let milliseconds = |text: &str| text.parse().map(Duration::from_millis).unwrap_or_default();
        match key {
            "masterauth" => self.master_password = value.to_owned(),
            "masteruser" => self.master_user = value.to_owned(),
            "dbfilename" => self.snapshot_name = value.to_owned(),
            "stand-in-takeover-delay-ms" => self.takeover_delay = milliseconds(value),
            "stand-in-linger-ms" => self.linger = milliseconds(value),
            "stand-in-stuck-client" => self.stuck_client = value == "true",
            "stand-in-takeover-reply" => {
                self.takeover_reply = match value.split_once(':') {
                    Some(("late", time)) => TakeoverReply::Late(milliseconds(time)),
                    Some(_) => TakeoverReply::Prompt,
                    None if value == "unheard" => TakeoverReply::Lost,
                    None if value == "never" => TakeoverReply::Never,
                    None => TakeoverReply::Prompt,
                };
            }
            _ => return false,
        }
        true
    }

    /// `CONFIG GET`, for the keys that clients ask for.
    pub(crate) fn get(&self, key: &str) -> Option<String> {
        match key {
            "masterauth" => Some(self.master_password.clone()),
            "masteruser" => Some(self.master_user.clone()),
            "dbfilename" => Some(self.snapshot_name.clone()),
            _ => None,
        }
    }
}

fn invalid(argument: &str) -> Error {
    Error::new(
        ErrorKind::InvalidInput,
        format!("{argument:?} is not a known flag with a valid value"),
    )
}
