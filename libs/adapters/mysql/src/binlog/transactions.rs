//! Divides binary log events into transactions, and copies chosen transactions into files that MySQL can replay.

use std::io::{self, BufRead, Read, Write};

use bloodraven_gtid::GtidSet;
use mysql_async::binlog::events::{BinlogEventHeader, Event, FormatDescriptionEvent, GtidEvent};
use mysql_async::binlog::{BinlogChecksumAlg, BinlogVersion, EventFlags, EventType};
use mysql_common::binlog::BinlogFileHeader;
use mysql_common::proto::MySerialize as _;
use uuid::Uuid;

use super::contain_library_panic;

/// The offset of the creation time in the body of a format description.
const CREATION_TIME_OFFSET: usize = 52;

/// What a transaction's first event says about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionHeader {
    /// The transaction's GTID.
    pub gtid: GtidSet,
    /// The commit time on the server where it originated. Replicas keep it, to the microsecond.
    pub time: jiff::Timestamp,
    /// The size of all of its events.
    pub bytes: u64,
}

impl TransactionHeader {
    /// `None` if the event does not begin a transaction.
    pub(super) fn of(event: &Event) -> io::Result<Option<Self>> {
        if !is_one_of(event, &[EventType::GTID_EVENT, EventType::GTID_TAGGED_LOG_EVENT]) {
            return Ok(None);
        }
        let first: GtidEvent = event.read_event()?;
        let tag = first
            .tag()
            .map(|tag| tag.as_str().parse())
            .transpose()
            .map_err(io::Error::other)?;
        let mut gtid = GtidSet::new();
        gtid.insert_interval(Uuid::from_bytes(first.sid()), tag.as_ref(), first.gno(), first.gno())
            .map_err(io::Error::other)?;
        // The original time is 0 if the transaction comes from MySQL 5.7.
        let original = Some(first.original_commit_timestamp()).filter(|time| *time != 0);
        let time = original.unwrap_or(first.immediate_commit_timestamp());
        Ok(Some(Self {
            gtid,
            time: jiff::Timestamp::from_microsecond(time.cast_signed()).map_err(io::Error::other)?,
            bytes: first.tx_length(),
        }))
    }
}

pub(super) fn is_one_of(event: &Event, types: &[EventType]) -> bool {
    event.header().event_type().is_ok_and(|own| types.contains(&own))
}

/// Whether the event's log has checksums. A format description has room for one either way.
pub(super) fn has_checksums(event: &Event) -> bool {
    event.footer().get_checksum_alg() == Ok(Some(BinlogChecksumAlg::BINLOG_CHECKSUM_ALG_CRC32))
}

/// Writing an event computes its checksum again, which would make a corrupt event look valid.
pub(super) fn verify_checksum(event: &Event) -> io::Result<()> {
    let computed = || {
        event
            .calc_checksum(BinlogChecksumAlg::BINLOG_CHECKSUM_ALG_CRC32)
            .to_le_bytes()
    };
    if has_checksums(event) && event.checksum().is_some_and(|stored| stored != computed()) {
        let position = event.header().log_pos();
        return Err(io::Error::other(format!(
            "the event that ends at position {position} has a wrong checksum"
        )));
    }
    Ok(())
}

/// The beginning of a file for the transactions that follow this format description.
pub(super) fn file_header(format: &Event) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    format.write(BinlogVersion::Version4, &mut body)?;
    body.drain(..BinlogEventHeader::LEN);
    // A creation time tells the applier that the source has restarted.
    body.iter_mut()
        .skip(CREATION_TIME_OFFSET)
        .take(4)
        .for_each(|byte| *byte = 0);
    // MySQL refuses a relay log without a set of previous GTIDs. This is the empty set, and room for the checksum.
    let previous = vec![0; if has_checksums(format) { 12 } else { 8 }];
    let mut file = BinlogFileHeader::VALUE.to_vec();
    for (kind, body) in [
        (EventType::FORMAT_DESCRIPTION_EVENT, body),
        (EventType::PREVIOUS_GTIDS_EVENT, previous),
    ] {
        let size = BinlogEventHeader::LEN + body.len();
        // The applier begins a new sequence of logical timestamps only at a format description that has a position.
        let [size, end] = [size, file.len() + size].map(|bytes| u32::try_from(bytes).unwrap_or(u32::MAX));
        let (old, mut event) = (format.header(), Vec::new());
        BinlogEventHeader::new(old.timestamp(), kind, old.server_id(), size, end, old.flags()).serialize(&mut event);
        event.extend(body);
        Event::read(format.fde(), event.as_slice())?.write(BinlogVersion::Version4, &mut file)?;
    }
    Ok(file)
}

/// Copies a file that was written from a [`TransactionStream`](super::TransactionStream), with only the transactions
/// for which `keep` returns true.
///
/// # Errors
/// If the file is incomplete or malformed, or the output cannot be written.
pub fn copy_transactions(
    mut input: impl BufRead,
    mut output: impl Write,
    mut keep: impl FnMut(&TransactionHeader) -> bool,
) -> io::Result<()> {
    BinlogFileHeader::read(&mut input)?.write(BinlogVersion::Version4, &mut output)?;
    let mut format = FormatDescriptionEvent::new(BinlogVersion::Version4);
    while !input.fill_buf()?.is_empty() {
        let raw = read_raw_event(&mut input)?;
        let event = contain_library_panic(|| Event::read(&format, raw.as_slice()))?;
        let Some(header) = contain_library_panic(|| TransactionHeader::of(&event))? else {
            format = format.with_footer(event.footer());
            output.write_all(&raw)?;
            if is_one_of(&event, &[EventType::PREVIOUS_GTIDS_EVENT]) {
                rotation_after(&event)?.write(BinlogVersion::Version4, &mut output)?;
            }
            continue;
        };
        let mut transaction = raw.as_slice().chain(&mut input).take(header.bytes);
        let copied = if keep(&header) {
            io::copy(&mut transaction, &mut output)?
        } else {
            io::copy(&mut transaction, &mut io::sink())?
        };
        if copied != header.bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    output.flush()
}

/// The applier of MySQL 8.0 accepts a new sequence of logical timestamps only after a rotation.
fn rotation_after(previous: &Event) -> io::Result<Event> {
    let position = (BinlogFileHeader::LEN as u64).to_le_bytes();
    let mut body = [position.as_slice(), b"archive.000001"].concat();
    // This only makes room: writing the event computes its checksum.
    body.extend(previous.checksum().into_iter().flatten());
    let size = u32::try_from(BinlogEventHeader::LEN + body.len()).map_err(io::Error::other)?;
    let (server_id, flags, mut event) = (
        previous.header().server_id(),
        EventFlags::LOG_EVENT_ARTIFICIAL_F,
        Vec::new(),
    );
    BinlogEventHeader::new(0, EventType::ROTATE_EVENT, server_id, size, 0, flags).serialize(&mut event);
    event.extend(body);
    Event::read(previous.fde(), event.as_slice())
}

/// The bytes of the next event, or none at the end of the input. The library panics on an incomplete event, and allocates
/// whatever size a header claims.
pub(super) fn read_raw_event(input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    if input.fill_buf()?.is_empty() {
        return Ok(Vec::new());
    }
    let mut header = [0; BinlogEventHeader::LEN];
    input.read_exact(&mut header)?;
    let [_, _, _, _, _, _, _, _, _, size @ .., _, _, _, _, _, _] = header;
    let (size, mut event) = (u64::from(u32::from_le_bytes(size)), header.to_vec());
    input
        .take(size.saturating_sub(header.len() as u64))
        .read_to_end(&mut event)?;
    if event.len() as u64 != size {
        return Err(io::Error::other("an event is incomplete, or has an impossible size"));
    }
    Ok(event)
}
