//! Collects transactions in a temporary file until they are uploaded, since one can be larger than the memory.

use std::io::{self, BufWriter, Read as _, Seek as _, Take, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use bloodraven_archive::{Commit, Notable, Segment};
use bloodraven_gtid::GtidSet;
use bloodraven_mysql::binlog::Received;
use bloodraven_mysql::keyring::LogFile;

/// A larger transaction has a segment to itself.
const SEGMENT_BYTES: u64 = 32 << 20;
/// A dry run lists the transactions of at least this size.
const LARGE_TRANSACTION_BYTES: u64 = 256 << 10;
const MAX_NOTABLE: usize = 1000;

pub(super) struct Spool {
    directory: PathBuf,
    file_header: Vec<u8>,
    file: BufWriter<LogFile>,
    /// Describes the complete transactions in the file.
    segment: Segment,
    last: Option<Commit>,
    is_inside_transaction: bool,
}

impl Spool {
    pub(super) fn new(directory: &Path) -> Result<Self> {
        Ok(Self {
            file: BufWriter::new(
                tempfile::tempfile_in(directory)
                    .and_then(LogFile::temporary)
                    .with_context(|| cannot_write(directory))?,
            ),
            directory: directory.to_owned(),
            file_header: Vec::new(),
            segment: Segment::default(),
            last: None,
            is_inside_transaction: false,
        })
    }

    pub(super) const fn gtids(&self) -> &GtidSet {
        &self.segment.gtids
    }

    pub(super) const fn is_inside_transaction(&self) -> bool {
        self.is_inside_transaction
    }

    pub(super) fn must_flush_before(&self, received: &Received) -> bool {
        self.last.is_some()
            && match received {
                // Each log has its own checksum setting and logical timestamps.
                Received::FileHeader(_) => true,
                Received::First(_, header) => {
                    self.segment.bytes + header.bytes > SEGMENT_BYTES || self.segment.notable.len() >= MAX_NOTABLE
                }
                Received::Middle(_) | Received::Last(..) | Received::Heartbeat => false,
            }
    }

    pub(super) fn add(&mut self, received: Received) -> Result<()> {
        self.write(received).with_context(|| cannot_write(&self.directory))
    }

    /// Removes the complete transactions, and discards an incomplete one.
    pub(super) fn take(&mut self) -> Result<Option<(Take<LogFile>, Segment, Commit)>> {
        let Some(last) = self.last.take() else {
            return Ok(None);
        };
        let mut full = std::mem::replace(self, Self::new(&self.directory)?);
        self.file_header = full.file_header;
        full.file.rewind().with_context(|| cannot_write(&self.directory))?;
        Ok(Some((
            full.file
                .into_inner()
                .map_err(io::IntoInnerError::into_error)?
                .take(full.segment.bytes),
            full.segment,
            last,
        )))
    }

    fn write(&mut self, received: Received) -> io::Result<()> {
        match received {
            Received::FileHeader(header) => self.file_header = header,
            Received::Heartbeat => {}
            Received::First(event, _) => {
                if self.last.is_none() {
                    self.file.write_all(&self.file_header)?;
                    self.segment.bytes = self.file_header.len() as u64;
                }
                self.is_inside_transaction = true;
                event.write_to(&mut self.file)?;
            }
            Received::Middle(event) => event.write_to(&mut self.file)?,
            Received::Last(event, header, summary) => {
                event.write_to(&mut self.file)?;
                self.is_inside_transaction = false;
                let segment = &mut self.segment;
                segment.bytes += header.bytes;
                segment.gtids = segment.gtids.union(&header.gtid);
                segment.latest_time = segment.latest_time.max(header.time);
                let commit = self.last.insert(Commit {
                    gtid: header.gtid,
                    time: header.time,
                });
                if summary.is_statement() || summary.uncompressed_bytes() >= LARGE_TRANSACTION_BYTES {
                    segment.notable.push(Notable {
                        commit: commit.clone(),
                        bytes: summary.uncompressed_bytes(),
                        summary: summary.to_string(),
                    });
                }
            }
        }
        Ok(())
    }
}

fn cannot_write(directory: &Path) -> String {
    format!(
        "cannot write to backup.work-dir ({}), which needs room for the largest transaction",
        directory.display()
    )
}
