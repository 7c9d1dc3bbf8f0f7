//! Lists, rotates and purges the local server's binary logs. No statement here gets a GTID, and all work on a read-only server.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::LocalError;
use bloodraven_types::sql::grants::Grants;
use bloodraven_types::sql::{KILL_ROLE, PURGE_PRIVILEGES, quoted};

use super::LocalServer;
use crate::process::ServerProcess;
use crate::rows::{ResultSets, RowParseError, column, only_row, parse_column, rows};

/// These statements wait for the log's mutex, which a hanging commit holds. A retry would only add a waiting session.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(600);
/// A reader that keeps up is soon found waiting for new events.
const READER_SAMPLES: usize = 5;
const READER_SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// `ER_CANNOT_PURGE_BINLOG_WITH_BACKUP_LOCK`.
const BACKUP_LOCK_HELD: u16 = 4085;

/// The logs of a server.
#[derive(Clone, Debug)]
pub struct BinaryLogs {
    /// The name and size of each binary log, oldest first.
    pub files: Vec<(String, u64)>,
    /// The size of the relay logs, or 0 if all of their transactions are applied.
    pub relay_log_bytes: u64,
    /// Whether a receiver thread runs or connects.
    pub is_receiving: bool,
    /// Whether [`LocalServer::pause_receiver`] is in effect.
    pub is_receiver_paused: bool,
    /// `gtid_purged`.
    pub purged: GtidSet,
    /// Whether the server is writable, or has a running replication thread, and is not receiving a clone.
    pub is_active: bool,
    /// Their directory: absolute in mysqld's mount namespace, or relative to its data directory.
    pub directory: PathBuf,
}

/// The size and the free space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeSpace {
    /// Without the blocks that are reserved for root.
    pub capacity: u64,
    /// The space that is available to an unprivileged process.
    pub free: u64,
}

impl VolumeSpace {
    /// Measures the file system of `path`. Blocks while its disk hangs.
    ///
    /// # Errors
    /// If the path is not accessible.
    pub fn of(path: &Path) -> std::io::Result<Self> {
        let volume = nix::sys::statvfs::statvfs(path)?;
        let bytes = |blocks| u64::try_from(u128::from(blocks) * u128::from(volume.fragment_size()));
        let usable = volume.blocks().saturating_sub(volume.blocks_free()) + volume.blocks_available();
        Ok(Self {
            capacity: bytes(usable).unwrap_or(u64::MAX),
            free: bytes(volume.blocks_available()).unwrap_or(u64::MAX),
        })
    }
}

/// What prevents a purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeBlocker {
    /// A session holds `LOCK INSTANCE FOR BACKUP`.
    BackupLock,
    /// A replica or another client is reading one of the logs.
    Reader,
}

/// A session that may prevent a purge.
#[derive(Clone, Copy, Debug)]
pub struct PurgeSuspect {
    /// The connection ID.
    pub id: u64,
    /// How long the session has been in its current state.
    pub seconds: u64,
}

impl LocalServer {
    /// Lists the logs.
    ///
    /// # Errors
    /// When the server is unreachable, has no binary log, or the account lacks a privilege.
    pub async fn binary_logs(&self) -> Result<BinaryLogs, LocalError> {
        const QUERY: &str = "SHOW BINARY LOGS; SHOW REPLICA STATUS; SELECT @@GLOBAL.gtid_purged AS purged, \
             @@GLOBAL.super_read_only AS is_fenced, @@log_bin_basename AS basename, @@datadir AS datadir, \
             IS_USED_LOCK('bloodraven.receiver_paused') IS NOT NULL AS is_paused, IS_USED_LOCK('bloodraven.clone') IS NOT NULL AS is_cloning";
        let answer = self.run_on_logs(QUERY, "SHOW BINARY LOGS").await?;
        parse_logs(&answer).map_err(LocalError::Unresponsive)
    }

    /// Measures the volume of [`BinaryLogs::directory`] through mysqld's process, so the sidecar needs no mount of it.
    ///
    /// # Errors
    /// When the process is not visible, or runs as another user.
    pub async fn measure_volume(&self, directory: &Path) -> std::io::Result<VolumeSpace> {
        let (process, directory) = (ServerProcess::new(self.options.pid_file.clone()), directory.to_owned());
        // A hung disk must block neither the thread nor the lock that a fence needs.
        tokio::task::spawn_blocking(move || {
            let pid = process.running_pid();
            let pid = pid.ok_or_else(|| std::io::Error::other("mysqld's process is not visible"))?;
            let path = match directory.strip_prefix("/") {
                Ok(rest) => Path::new(&format!("/proc/{pid}/root")).join(rest),
                Err(_) => Path::new(&format!("/proc/{pid}/cwd")).join(directory),
            };
            VolumeSpace::of(&path)
        })
        .await?
    }

    /// The global privileges that a purge needs and the account lacks.
    ///
    /// # Errors
    /// When the server is unreachable.
    pub async fn missing_purge_privileges(&self) -> Result<Vec<&'static str>, LocalError> {
        let answer = self.run_on_logs("SHOW GRANTS", "SHOW GRANTS").await?;
        let grants = rows(&answer, 0).iter();
        let grants = Grants::parse(grants.filter_map(|row| row.get_opt::<String, _>(0)?.ok()));
        let missing = PURGE_PRIVILEGES.iter().filter(|name| !grants.has_global(name));
        Ok(missing.copied().collect())
    }

    /// The transactions that were logged before this file.
    ///
    /// # Errors
    /// When the server is unreachable, or cannot read the file.
    pub async fn gtids_before(&self, file: &str) -> Result<GtidSet, LocalError> {
        let query = format!("SHOW BINLOG EVENTS IN {} LIMIT 2", quoted(file));
        let answer = self.run_on_logs(&query, "SHOW BINLOG EVENTS").await?;
        let is_wanted = |row: &&_| column::<String>(row, "Event_type").is_ok_and(|kind| kind == "Previous_gtids");
        // A file that a crash has cut short has no transactions either.
        let event = rows(&answer, 0).iter().find(is_wanted);
        let gtids = event.map_or_else(|| Ok(GtidSet::new()), |row| parse_column(row, "Info"));
        gtids.map_err(LocalError::Unresponsive)
    }

    /// Begins a new log. Without `LOCAL`, the statement could become an errant transaction.
    ///
    /// # Errors
    /// When the server is unreachable, or refuses.
    pub async fn rotate_binary_log(&self) -> Result<(), LocalError> {
        const ROTATE: &str = "FLUSH LOCAL BINARY LOGS";
        self.run_on_logs(ROTATE, ROTATE).await.map(drop)
    }

    /// Purges the logs before this one, and returns what kept some of them.
    ///
    /// # Errors
    /// When the server is unreachable, or refuses for another reason.
    pub async fn purge_binary_logs(&self, first_kept: &str) -> Result<Option<PurgeBlocker>, LocalError> {
        let text = format!("PURGE BINARY LOGS TO {}; SHOW BINARY LOGS", quoted(first_kept));
        match self.run_on_logs(&text, "PURGE BINARY LOGS").await {
            Err(LocalError::Refused {
                code: BACKUP_LOCK_HELD, ..
            }) => Ok(Some(PurgeBlocker::BackupLock)),
            // A log that is being read causes only a warning.
            answer => {
                let answer = answer?;
                let mut names = rows(&answer, 1).iter().map(|row| column::<String>(row, "Log_name"));
                let position = names.position(|name| name.is_ok_and(|name| name == first_kept));
                Ok(position.is_some_and(|older| older > 0).then_some(PurgeBlocker::Reader))
            }
        }
    }

    /// Stops the receiver, and holds a lock that keeps the topology manager from starting it. The lock ends with the session.
    ///
    /// # Errors
    /// When the server is unreachable, or refuses.
    pub async fn pause_receiver(&self) -> Result<(), LocalError> {
        const PAUSE: &str = "DO GET_LOCK('bloodraven.receiver_paused', 0); STOP REPLICA IO_THREAD";
        self.run_on_logs(PAUSE, "STOP REPLICA IO_THREAD").await.map(drop)
    }

    /// Lets the topology manager start the receiver again.
    ///
    /// # Errors
    /// When the server is unreachable.
    pub async fn release_receiver(&self) -> Result<(), LocalError> {
        const RELEASE: &str = "DO RELEASE_ALL_LOCKS()";
        self.run_on_logs(RELEASE, RELEASE).await.map(drop)
    }

    /// Closes the session of these statements, and with it any pause of the receiver.
    pub async fn close_log_session(&self) {
        self.logs.lock().await.take();
    }

    /// The sessions that may block a purge, the most likely one first.
    ///
    /// # Errors
    /// When the server is unreachable, or the account lacks a privilege.
    pub async fn find_purge_blockers(&self, blocker: PurgeBlocker) -> Result<Vec<PurgeSuspect>, LocalError> {
        const LOCK_HOLDERS: &str = "SELECT t.processlist_id AS id, 0 AS seconds FROM performance_schema.metadata_locks m \
             JOIN performance_schema.threads t ON t.thread_id = m.owner_thread_id WHERE m.object_type = 'BACKUP LOCK' \
             AND m.lock_type = 'SHARED' AND m.lock_status = 'GRANTED' AND t.processlist_id IS NOT NULL";
        // If locks were instrumented, this query would see its own. A backup tool leaves the session with its lock idle.
        const POSSIBLE_HOLDERS: &str = "SELECT id, GREATEST(time, 0) AS seconds FROM information_schema.processlist \
             WHERE command IN ('Sleep', 'Query', 'Execute') \
             AND user NOT IN ('system user', SUBSTRING_INDEX(USER(), '@', 1)) AND NOT id <=> IS_USED_LOCK('bloodraven.guard') \
             AND NOT EXISTS (SELECT 1 FROM performance_schema.metadata_locks WHERE object_name = 'metadata_locks') \
             ORDER BY time DESC, id";
        // The server does not show which file a reader has open.
        const BUSY_READERS: &str = "SELECT id, 0 AS seconds FROM information_schema.processlist \
             WHERE command LIKE 'Binlog Dump%' AND COALESCE(state, '') NOT LIKE '%has sent all%'";
        match blocker {
            PurgeBlocker::BackupLock => {
                let mut holders = self.list_sessions(LOCK_HOLDERS).await?;
                holders.extend(self.list_sessions(POSSIBLE_HOLDERS).await?);
                Ok(holders)
            }
            PurgeBlocker::Reader => {
                let mut busy = self.list_sessions(BUSY_READERS).await?;
                for _ in 1..READER_SAMPLES {
                    tokio::time::sleep(READER_SAMPLE_INTERVAL).await;
                    let still_busy = self.list_sessions(BUSY_READERS).await?;
                    busy.retain(|reader| still_busy.iter().any(|other| other.id == reader.id));
                }
                Ok(busy)
            }
        }
    }

    /// Kills one of [these sessions](Self::find_purge_blockers).
    ///
    /// # Errors
    /// When the server is unreachable, or the account lacks a privilege.
    pub async fn kill_purge_blocker(&self, id: u64) -> Result<(), LocalError> {
        /// `ER_NO_SUCH_THREAD` and `ER_KILL_DENIED_ERROR`.
        const GONE: u16 = 1094;
        const DENIED: u16 = 1095;
        let mut outcome = self.run_on_logs(&format!("KILL {id}"), "KILL").await;
        if matches!(outcome, Err(LocalError::Refused { code: DENIED, .. })) {
            outcome = self
                .run_on_logs(&format!("SET ROLE {KILL_ROLE}; KILL {id}"), "KILL")
                .await;
            // Closing the session deactivates the role.
            self.close_log_session().await;
        }
        match outcome {
            Ok(_) | Err(LocalError::Refused { code: GONE, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn list_sessions(&self, query: &str) -> Result<Vec<PurgeSuspect>, LocalError> {
        let answer = self
            .run_on_logs(query, "SELECT the sessions that block a purge")
            .await?;
        let suspects = rows(&answer, 0).iter().map(|row| {
            Ok(PurgeSuspect {
                id: column(row, "id")?,
                seconds: column(row, "seconds")?,
            })
        });
        suspects.collect::<Result<_, _>>().map_err(LocalError::Unresponsive)
    }

    async fn run_on_logs(&self, text: &str, shown: &'static str) -> Result<ResultSets, LocalError> {
        self.run(&self.logs, text, shown, STATEMENT_TIMEOUT).await
    }
}

fn parse_logs(answer: &ResultSets) -> Result<BinaryLogs, RowParseError> {
    let server = only_row(answer, 2)?;
    let file = |row| Ok((column(row, "Log_name")?, column(row, "File_size")?));
    let basename = PathBuf::from(column::<String>(server, "basename")?);
    let directory = basename.parent().unwrap_or(&basename);
    let data_directory = column::<String>(server, "datadir")?;
    let mut logs = BinaryLogs {
        files: rows(answer, 0).iter().map(file).collect::<Result<_, RowParseError>>()?,
        relay_log_bytes: 0,
        is_receiving: false,
        is_receiver_paused: column(server, "is_paused")?,
        purged: parse_column(server, "purged")?,
        is_active: !column::<bool>(server, "is_fenced")?,
        // An absolute symbolic link to the data directory would be resolved in the sidecar's container.
        directory: directory.strip_prefix(data_directory).unwrap_or(directory).to_owned(),
    };
    for channel in rows(answer, 1) {
        let executed: GtidSet = parse_column(channel, "Executed_Gtid_Set")?;
        // The last relay log is deleted only after the receiver has begun another one.
        if !executed.contains(&parse_column(channel, "Retrieved_Gtid_Set")?) {
            logs.relay_log_bytes += column::<u64>(channel, "Relay_Log_Space")?;
        }
        logs.is_receiving |= column::<String>(channel, "Replica_IO_Running")? != "No";
        logs.is_active |= logs.is_receiving || column::<String>(channel, "Replica_SQL_Running")? != "No";
    }
    // A clone deletes the logs itself, and holds the backup lock.
    logs.is_active &= !column::<bool>(server, "is_cloning")?;
    Ok(logs)
}
