//! OK and error packets, the reports of the session trackers, and text result sets.

use mysql_common::constants::ColumnFlags;
use mysql_common::constants::ColumnType::{MYSQL_TYPE_DOUBLE, MYSQL_TYPE_LONGLONG, MYSQL_TYPE_NEWDECIMAL};
use mysql_common::io::BufMutExt as _;

use crate::StatusFlags;
use crate::reader::{Malformed, Reader};

/// An error packet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error {code}: {}", String::from_utf8_lossy(message))]
pub struct ServerError {
    /// The error number.
    pub code: u16,
    /// The SQLSTATE. An error that replaces the greeting has none.
    pub state: Option<[u8; 5]>,
    /// The message, in the session's character set.
    pub message: Vec<u8>,
}

impl ServerError {
    /// Parses an error packet.
    pub fn parse(packet: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(packet);
        let (_header, code) = (reader.u8()?, reader.u16()?);
        let marked = reader.0.strip_prefix(b"#").and_then(<[u8]>::split_first_chunk);
        Ok(Self {
            code,
            state: marked.map(|(state, _)| *state),
            message: marked.map_or(reader.0, |(_, message)| message).to_vec(),
        })
    }

    /// The packet.
    pub fn encode(&self) -> Vec<u8> {
        let state = self.state.map(|state| [b"#", &state[..]].concat()).unwrap_or_default();
        [&[0xff][..], &self.code.to_le_bytes(), &state, &self.message].concat()
    }
}

/// An OK packet on a connection with `CLIENT_SESSION_TRACK`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OkPacket<'a> {
    /// The header, the affected rows and the insert ID, as received.
    head: &'a [u8],
    /// The number of rows that the statement changed.
    pub affected_rows: u64,
    /// The `AUTO_INCREMENT` value of the statement, or 0.
    pub last_insert_id: u64,
    /// The session's status.
    pub status: StatusFlags,
    /// The number of warnings.
    pub warnings: u16,
    info: &'a [u8],
    changes: &'a [u8],
}

/// One report of a session tracker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// A system variable's name and new value.
    Variable(&'a [u8], &'a [u8]),
    /// The new default schema.
    Schema(&'a [u8]),
    /// Some state has changed, possibly state that no other tracker reports.
    State,
    /// The statements that would start the current or next transaction again.
    TransactionCharacteristics(&'a [u8]),
    /// One character for each property of the transaction.
    TransactionState(&'a [u8]),
    /// GTIDs, or the report of a future tracker.
    Other,
}

impl<'a> OkPacket<'a> {
    /// Whether it takes the place of an EOF packet.
    pub fn ends_result_set(&self) -> bool {
        self.head.starts_with(&[0xfe])
    }

    /// Parses an OK packet.
    pub fn parse(packet: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(packet);
        let (_header, affected_rows, last_insert_id) = (reader.u8()?, reader.lenenc_int()?, reader.lenenc_int()?);
        let ok = Self {
            head: Reader(packet).bytes(packet.len() - reader.0.len())?,
            affected_rows,
            last_insert_id,
            status: StatusFlags::from_bits_retain(reader.u16()?),
            warnings: reader.u16()?,
            info: reader.optional_lenenc_bytes()?,
            changes: reader.optional_lenenc_bytes()?,
        };
        let mut changes = Reader(ok.changes);
        while !changes.0.is_empty() {
            read_change(&mut changes)?;
        }
        Ok(ok)
    }

    /// The trackers' reports.
    pub fn changes(&self) -> impl Iterator<Item = Change<'a>> + use<'a> {
        self.encoded_changes().map(|(change, _)| change)
    }

    fn encoded_changes(&self) -> impl Iterator<Item = (Change<'a>, &'a [u8])> + use<'a> {
        let mut reader = Reader(self.changes);
        std::iter::from_fn(move || {
            let before = reader.0;
            let change = read_change(&mut reader).ok()?;
            Some((change, before.get(..before.len() - reader.0.len())?))
        })
    }

    /// The packet with only the reports that `keep` selects. Without any, it suits a client that does not track state.
    pub fn encode(&self, keep: impl Fn(Change<'_>) -> bool) -> Vec<u8> {
        let kept = self.encoded_changes().filter(|(change, _)| keep(*change));
        let changes: Vec<u8> = kept.flat_map(|(_, encoded)| encoded).copied().collect();
        let mut status = self.status;
        status.set(StatusFlags::SERVER_SESSION_STATE_CHANGED, !changes.is_empty());
        let mut out = [self.head, &status.bits().to_le_bytes(), &self.warnings.to_le_bytes()].concat();
        if !self.info.is_empty() || !changes.is_empty() {
            out.put_lenenc_str(self.info);
        }
        if !changes.is_empty() {
            out.put_lenenc_str(&changes);
        }
        out
    }
}

fn read_change<'a>(reader: &mut Reader<'a>) -> Result<Change<'a>, Malformed> {
    let (tracker, mut data) = (reader.u8()?, Reader(reader.lenenc_bytes()?));
    Ok(match tracker {
        0 => Change::Variable(data.lenenc_bytes()?, data.lenenc_bytes()?),
        1 => Change::Schema(data.lenenc_bytes()?),
        2 => Change::State,
        4 => Change::TransactionCharacteristics(data.lenenc_bytes()?),
        5 => Change::TransactionState(data.lenenc_bytes()?),
        _ => Change::Other,
    })
}

/// The types that a user variable can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// `BIGINT`.
    Signed,
    /// `BIGINT UNSIGNED`.
    Unsigned,
    /// `DECIMAL`.
    Decimal,
    /// `DOUBLE`.
    Double,
    /// A binary or nonbinary string.
    String,
}

/// The type in a column definition.
pub fn parse_column_type(packet: &[u8]) -> Result<ValueType, Malformed> {
    let mut reader = Reader(packet);
    for _name in 0..6 {
        reader.lenenc_bytes()?;
    }
    let (_collation_and_length, kind, flags) = (reader.bytes(7)?, reader.u8()?, reader.u16()?);
    let is_unsigned = flags & ColumnFlags::UNSIGNED_FLAG.bits() != 0;
    Ok(match kind.try_into() {
        Ok(MYSQL_TYPE_LONGLONG) if is_unsigned => ValueType::Unsigned,
        Ok(MYSQL_TYPE_LONGLONG) => ValueType::Signed,
        Ok(MYSQL_TYPE_NEWDECIMAL) => ValueType::Decimal,
        Ok(MYSQL_TYPE_DOUBLE) => ValueType::Double,
        Ok(_) | Err(_) => ValueType::String,
    })
}

/// The values of a row of the text protocol.
pub fn parse_text_row(packet: &[u8]) -> Result<Vec<Option<Vec<u8>>>, Malformed> {
    let (mut reader, mut values) = (Reader(packet), Vec::new());
    while let Some((first, rest)) = reader.0.split_first() {
        if *first == 0xfb {
            reader.0 = rest;
            values.push(None);
        } else {
            values.push(Some(reader.lenenc_bytes()?.to_vec()));
        }
    }
    Ok(values)
}
