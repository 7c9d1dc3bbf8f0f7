//! Finds the transactions at the end of a server's binary logs that are not part of a given history.
//!
//! No large event is held in memory. One can be as large as 1 GiB, and this runs within the sidecar's memory limit.
//!
//! After a power loss, the part of the last log that was not synced can be missing, or have zeros in any of its blocks. That log
//! therefore ends at its first invalid event, as it does for the server's crash recovery.

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bloodraven_gtid::{GtidSet, Tag};
use bloodraven_types::Timestamp;
use flate2::CrcReader;
use mysql_async::binlog::BinlogVersion;
use mysql_async::binlog::events::{Event, FormatDescriptionEvent, GtidEvent};
use uuid::Uuid;

use super::contain_library_panic;
use super::transactions::has_checksums;
use crate::keyring::LogFile;

const MAGIC: [u8; 4] = *b"\xfebin";
const HEADER_BYTES: u32 = 19;
const CHECKSUM_BYTES: u32 = 4;
/// A format description or a GTID event is a fraction of this.
const MAX_SMALL_EVENT_BYTES: u64 = 4096;
/// `LOG_EVENT_BINLOG_IN_USE_F`, which the server clears in the first event when it closes the file.
const IN_USE: u16 = 1;

/// The file next to the logs in which the shutdown library records when it has disconnected the clients.
const DISCONNECTIONS: &str = ".bloodraven-disconnections";

/// Event types.
const QUERY: u8 = 2;
const STOP: u8 = 3;
const FORMAT_DESCRIPTION: u8 = 15;
const GTID: u8 = 33;
const TAGGED_GTID: u8 = 42;
/// `Xid`, `Table_map`, `Rows_query`, and the four kinds of row changes.
const ROW_TRANSACTION_EVENTS: [u8; 7] = [16, 19, 29, 30, 31, 32, 39];

/// Why a tail cannot be determined.
#[derive(Debug, thiserror::Error)]
pub enum TailError {
    /// A file cannot be read.
    #[error("cannot read the binary logs: {0}")]
    Io(#[from] io::Error),
    /// The logs have this property.
    #[error("the binary log {0}")]
    Unsupported(&'static str),
}

/// The last transactions of a server.
#[derive(Debug, Default)]
pub struct Tail {
    /// Their GTIDs.
    pub gtids: GtidSet,
    /// The time of the latest one.
    pub last_commit: Option<Timestamp>,
    /// The last start of the server before that, unless the history has a later transaction.
    pub last_start: Option<Timestamp>,
    /// The time of a clean shutdown during which some of them may have been in progress, unless the shutdown library had
    /// disconnected their clients.
    pub shutdown: Option<Timestamp>,
    /// Absent unless crash recovery could roll all of them back.
    pub cut: Option<Cut>,
    /// Whether one of their logs is encrypted, so that a copy should be too.
    pub is_encrypted: bool,
    keyring: Option<PathBuf>,
    /// Each file's format description and its events of the tail, newest file first.
    parts: Vec<(PathBuf, [Range<u64>; 2])>,
}

/// Where to truncate the last binary log.
#[derive(Debug, PartialEq, Eq)]
pub struct Cut {
    /// The file's name.
    pub name: String,
    /// Its size.
    pub size: u64,
    /// Its size without the tail.
    pub offset: u64,
}

/// The files of a server's binary logs.
#[derive(Clone, Debug)]
pub struct LogFiles {
    /// The index, with the logs next to it.
    pub index: PathBuf,
    /// The server's keyring, which encrypted logs need.
    pub keyring: Option<PathBuf>,
}

impl LogFiles {
    /// Unix times. Without the file, every shutdown counts as unprotected.
    fn read_disconnections(&self) -> Vec<u32> {
        let text = std::fs::read_to_string(self.index.with_file_name(DISCONNECTIONS)).unwrap_or_default();
        text.lines().flat_map(str::parse).collect()
    }

    /// Whether the last log was not closed. That means a crash, unless the server is running.
    ///
    /// # Errors
    /// If the log cannot be read. A new server has no index, which is not an error.
    pub fn was_left_open(&self) -> Result<bool, TailError> {
        if !self.index.try_exists()? {
            return Ok(false);
        }
        list_logs(&self.index)?
            .last()
            .map_or(Ok(false), |last| Ok(Log::open(last, self)?.is_in_use))
    }

    /// The GTID of the last transaction in the logs, or an empty set if they have none. `None` if another may
    /// follow, because the server has neither ended its log nor exited.
    ///
    /// # Errors
    /// If a log cannot be read.
    pub fn final_transaction(&self, has_exited: bool) -> Result<Option<GtidSet>, TailError> {
        let (mut gtid, mut is_final) = (GtidSet::new(), has_exited);
        for path in list_logs(&self.index)?.iter().rev() {
            let (mut log, mut last) = (Log::open(path, self)?, None);
            if log.is_in_use && !is_final {
                return Ok(None);
            }
            while let Some(header) = log.next_event(false)? {
                if header.kind == GTID || header.kind == TAGGED_GTID {
                    last = Some(log.read_gtid(header.kind)?);
                }
                // A rotation closes the file too.
                is_final |= header.kind == STOP;
            }
            if let Some((uuid, tag, number)) = &last {
                gtid.insert_interval(*uuid, tag.as_ref(), *number, *number)
                    .map_err(io::Error::other)?;
            }
            if last.is_some() || !is_final {
                break;
            }
        }
        Ok(is_final.then_some(gtid))
    }
}

impl Tail {
    /// Reads the logs back to the one that has a transaction of `history`.
    ///
    /// # Errors
    /// If a log cannot be read, or the other transactions are not at the end.
    pub fn find(logs: &LogFiles, history: &GtidSet) -> Result<Self, TailError> {
        let mut tail = Self {
            keyring: logs.keyring.clone(),
            ..Self::default()
        };
        let disconnections = logs.read_disconnections();
        for (age, path) in list_logs(&logs.index)?.into_iter().rev().enumerate() {
            let mut log = Log::open(&path, logs)?;
            let format = MAGIC.len() as u64..log.event.end;
            let found = tail.scan(&mut log, history, &disconnections)?;
            if let Some(offset) = found.start {
                let file = log.reader.get_ref().get_ref();
                tail.is_encrypted |= file.offset() > 0;
                // A rotation waits for the commits of the previous file, so only the last one has prepared transactions.
                tail.cut = (age == 0 && log.is_in_use && !found.is_irreversible).then(|| Cut {
                    name: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
                    size: file.offset() + log.size,
                    offset: file.offset() + offset,
                });
                tail.parts.push((path, [format, offset..log.event.end]));
            }
            if found.has_history {
                break;
            }
            if !tail.gtids.is_empty() {
                // This time is 0 in a file that a rotation has created.
                tail.last_start = tail.last_start.max(to_time(log.format.create_timestamp()));
            }
        }
        Ok(tail)
    }

    /// About how many bytes [`Self::write_to`] writes.
    pub fn size(&self) -> u64 {
        self.parts
            .iter()
            .flat_map(|(_, ranges)| ranges)
            .map(|range| range.end - range.start)
            .sum()
    }

    /// Writes the tail as one plain binary log.
    ///
    /// # Errors
    /// If a log has shrunk or cannot be read, or the output cannot be written.
    pub fn write_to(&self, output: &mut impl Write) -> io::Result<()> {
        output.write_all(&MAGIC)?;
        for (path, ranges) in self.parts.iter().rev() {
            let mut file = LogFile::open(path, self.keyring.as_deref())?;
            for Range { start, end } in ranges {
                file.seek(SeekFrom::Start(*start))?;
                if io::copy(&mut (&mut file).take(end - start), output)? != end - start {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
        Ok(())
    }

    fn scan(&mut self, log: &mut Log, history: &GtidSet, disconnections: &[u32]) -> Result<Scan, TailError> {
        let (mut found, mut has_rows) = (Scan::default(), false);
        while let Some(header) = log.next_event(found.start.is_some())? {
            if header.kind == GTID || header.kind == TAGGED_GTID {
                let (uuid, tag, number) = log.read_gtid(header.kind)?;
                if !history.contains_gtid(uuid, tag.as_ref(), number) {
                    found.start.get_or_insert(log.event.start);
                    self.gtids
                        .insert_interval(uuid, tag.as_ref(), number, number)
                        .map_err(io::Error::other)?;
                    (self.last_commit, has_rows) = (self.last_commit.max(to_time(header.time)), false);
                } else if found.start.is_some() {
                    return Err(TailError::Unsupported(
                        "has errant transactions between those of the group",
                    ));
                } else {
                    found.has_history = true;
                }
            } else if ROW_TRANSACTION_EVENTS.contains(&header.kind) {
                has_rows = true;
            } else if found.start.is_some() {
                // Each start of the server opens a new log, so a time within this one belongs to this shutdown.
                let is_this_shutdown = |time: &u32| log.creation_time < *time && *time <= header.time;
                if header.kind == STOP && !disconnections.iter().any(is_this_shutdown) {
                    self.shutdown = Some(Timestamp::from_unix_seconds(header.time.into()));
                }
                let text = if header.kind == QUERY {
                    log.read_statement_start()?
                } else {
                    Vec::new()
                };
                // InnoDB's transactions end with `Xid`. `COMMIT` follows the rows of an engine that cannot roll back.
                let is_harmless = text.starts_with(b"BEGIN")
                    || text.starts_with(b"SAVEPOINT")
                    || (text.starts_with(b"COMMIT") && !has_rows);
                found.is_irreversible |= !is_harmless;
            }
        }
        Ok(found)
    }
}

/// The findings in one file.
#[derive(Default)]
struct Scan {
    start: Option<u64>,
    has_history: bool,
    /// Whether the tail has more than uncompressed changes to InnoDB rows, such as DDL or an XA transaction.
    is_irreversible: bool,
}

fn to_time(unix_seconds: u32) -> Option<Timestamp> {
    (unix_seconds != 0).then(|| Timestamp::from_unix_seconds(unix_seconds.into()))
}

/// The logs are looked up next to the index, since its paths are those of the server's container.
fn list_logs(index: &Path) -> io::Result<Vec<PathBuf>> {
    let text = std::fs::read_to_string(index)?;
    Ok(text
        .lines()
        .filter_map(|line| Some(index.with_file_name(Path::new(line).file_name()?)))
        .collect())
}

struct Header {
    time: u32,
    kind: u8,
    flags: u16,
}

struct Log {
    /// Limited to the rest of the current event.
    reader: io::Take<BufReader<LogFile>>,
    size: u64,
    /// The position of the last complete event that was read.
    event: Range<u64>,
    creation_time: u32,
    is_in_use: bool,
    has_checksums: bool,
    format: FormatDescriptionEvent<'static>,
}

impl Log {
    /// Opens the file and reads its format description.
    fn open(path: &Path, logs: &LogFiles) -> Result<Self, TailError> {
        let (file, start) = (LogFile::open(path, logs.keyring.as_deref())?, MAGIC.len() as u64);
        let mut log = Self {
            size: file.size()?,
            reader: BufReader::new(file).take(start),
            event: 0..start,
            creation_time: 0,
            is_in_use: false,
            has_checksums: false,
            format: FormatDescriptionEvent::new(BinlogVersion::Version4),
        };
        let format = match log.read()? {
            MAGIC => log
                .next_event(false)?
                .filter(|header| header.kind == FORMAT_DESCRIPTION),
            _ => None,
        };
        let header = format.ok_or(TailError::Unsupported("has no valid header"))?;
        (log.creation_time, log.is_in_use) = (header.time, header.flags & IN_USE != 0);
        let event = log.read_whole_event()?;
        let format = contain_library_panic(|| event.read_event::<FormatDescriptionEvent<'_>>())?;
        log.format = format.into_owned().with_footer(event.footer());
        log.has_checksums = has_checksums(&event);
        Ok(log)
    }

    /// `None` at the end of the file, which a crash may have left in the middle of an event. Of the events before the tail,
    /// only those with a GTID are verified.
    fn next_event(&mut self, is_in_tail: bool) -> Result<Option<Header>, TailError> {
        let (start, unread) = (self.event.end, self.reader.limit());
        if start + u64::from(HEADER_BYTES) > self.size {
            return Ok(None);
        }
        self.reader.get_mut().seek_relative(unread.cast_signed())?;
        self.reader.set_limit(HEADER_BYTES.into());
        let (time, [kind, _server_id @ ..]) = (u32::from_le_bytes(self.read()?), self.read::<5>()?);
        let (length, next) = (u32::from_le_bytes(self.read()?), u32::from_le_bytes(self.read()?));
        let (flags, end) = (u16::from_le_bytes(self.read()?), start + u64::from(length));
        if length < HEADER_BYTES || end % (1 << 32) != u64::from(next) {
            return self.end_at_invalid_event();
        }
        if end > self.size {
            return Ok(None);
        }
        if self.has_checksums && (is_in_tail || kind == GTID || kind == TAGGED_GTID) && !self.verify_checksum(length)? {
            return self.end_at_invalid_event();
        }
        self.reader.set_limit((length - HEADER_BYTES).into());
        self.event = start..end;
        Ok(Some(Header { time, kind, flags }))
    }

    const fn end_at_invalid_event(&self) -> Result<Option<Header>, TailError> {
        if self.is_in_use {
            Ok(None)
        } else {
            Err(TailError::Unsupported("has a corrupt event"))
        }
    }

    /// Begins and ends right after the header of an event of this length.
    fn verify_checksum(&mut self, length: u32) -> io::Result<bool> {
        let Some(body) = length.checked_sub(HEADER_BYTES + CHECKSUM_BYTES) else {
            return Ok(false);
        };
        let (file, mut stored) = (self.reader.get_mut(), [0; CHECKSUM_BYTES as usize]);
        file.seek_relative(-i64::from(HEADER_BYTES))?;
        let mut content = CrcReader::new(file.take((HEADER_BYTES + body).into()));
        io::copy(&mut content, &mut io::sink())?;
        let computed = content.crc().sum();
        file.read_exact(&mut stored)?;
        file.seek_relative(-i64::from(length - HEADER_BYTES))?;
        Ok(computed == u32::from_le_bytes(stored))
    }

    fn read_gtid(&mut self, kind: u8) -> io::Result<(Uuid, Option<Tag>, u64)> {
        if kind == GTID {
            let [_flags, uuid @ ..] = self.read::<17>()?;
            return Ok((Uuid::from_bytes(uuid), None, u64::from_le_bytes(self.read()?)));
        }
        // A tagged GTID has a variable encoding.
        let event = self.read_whole_event()?;
        let gtid: GtidEvent = contain_library_panic(|| event.read_event())?;
        let tag = gtid
            .tag()
            .map(|tag| tag.as_str().parse())
            .transpose()
            .map_err(io::Error::other)?;
        Ok((Uuid::from_bytes(gtid.sid()), tag, gtid.gno()))
    }

    /// Only for small events, right after their header was read.
    fn read_whole_event(&mut self) -> io::Result<Event> {
        let length = self.event.end - self.event.start;
        if length > MAX_SMALL_EVENT_BYTES {
            return Err(io::Error::other("an event has an impossible size"));
        }
        self.reader.get_mut().seek_relative(-i64::from(HEADER_BYTES))?;
        self.reader.set_limit(length);
        contain_library_panic(|| Event::read(&self.format, &mut self.reader))
    }

    /// The first bytes of a `Query` event's statement, which follows the status variables and the schema's name.
    fn read_statement_start(&mut self) -> io::Result<Vec<u8>> {
        let [.., schema_length, _, _, low, high] = self.read::<13>()?;
        let skipped = u64::from(u16::from_le_bytes([low, high])) + u64::from(schema_length) + 1;
        io::copy(&mut self.reader.by_ref().take(skipped), &mut io::sink())?;
        let mut text = Vec::new();
        self.reader.by_ref().take(16).read_to_end(&mut text)?;
        Ok(text)
    }

    fn read<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes).map(|()| bytes)
    }
}
