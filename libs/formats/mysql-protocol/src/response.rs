//! Follows a server's response frame by frame, to find its end and the session's status.

use crate::frame::MAX_PAYLOAD;
use crate::reader::{Malformed, Reader};
use crate::reply::OkPacket;
use crate::{CapabilityFlags, StatusFlags};

/// The form of a command's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// OK packets and result sets.
    Results,
    /// The response to `COM_STMT_PREPARE`.
    Prepared,
    /// Packets up to a terminator, as for `COM_STMT_FETCH` and `COM_FIELD_LIST`.
    Rows,
    /// One packet of text, as for `COM_STATISTICS`.
    Text,
}

/// The meaning of one frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// The end of a statement or of a result set.
    Ok(OkPacket<'a>),
    /// The end of a result set without `CLIENT_DEPRECATE_EOF`. The trackers' reports come with the next OK packet.
    Eof {
        /// The session's status.
        status: StatusFlags,
        /// The number of warnings.
        warnings: u16,
    },
    /// An error packet, which ends the response.
    Error,
    /// The header of a prepared statement.
    Prepared {
        /// The statement's ID on this server.
        id: u32,
        /// The number of its parameters.
        parameters: u16,
        /// The number of warnings.
        warnings: u16,
    },
    /// The request of `LOAD DATA LOCAL`. The client now sends packets, up to an empty one.
    LocalFile,
    /// A column definition of a result set.
    Column,
    /// The first frame of a row.
    Row,
    /// Any other frame.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Start(Shape),
    Columns(u64),
    ColumnsEnd,
    /// The remaining packets that describe a prepared statement.
    Definitions(u32),
    Done,
}

/// The position in one response.
#[derive(Clone, Debug)]
pub struct Response {
    state: State,
    has_eof: bool,
    is_continued: bool,
    /// An OK packet follows the `OUT` parameters of a prepared `CALL`, although their EOF packet does not announce it.
    has_out_parameters: bool,
}

impl Response {
    /// The start of a response on a connection with these capabilities.
    pub const fn new(shape: Shape, capabilities: CapabilityFlags) -> Self {
        Self {
            state: State::Start(shape),
            has_eof: !capabilities.contains(CapabilityFlags::CLIENT_DEPRECATE_EOF),
            is_continued: false,
            has_out_parameters: false,
        }
    }

    /// Whether the last frame has been read.
    pub fn is_done(&self) -> bool {
        self.state == State::Done && !self.is_continued
    }

    /// Passes over a frame of `length` bytes if its first byte shows that it belongs to a row, so that it can be streamed.
    pub fn skip_row(&mut self, first: u8, length: usize) -> bool {
        let starts_row = first < 0xfe || (first == 0xfe && length == MAX_PAYLOAD);
        let is_row = self.is_continued || (self.state == State::Start(Shape::Rows) && starts_row);
        if is_row {
            self.is_continued = length == MAX_PAYLOAD;
        }
        is_row
    }

    /// Classifies the next frame.
    pub fn advance<'a>(&mut self, frame: &'a [u8]) -> Result<Part<'a>, Malformed> {
        if std::mem::replace(&mut self.is_continued, frame.len() == MAX_PAYLOAD) {
            return Ok(Part::Other);
        }
        let rows = State::Start(Shape::Rows);
        let (state, part) = match (self.state, Reader(frame).u8()?) {
            (State::Done, _) => return Err(Malformed),
            (_, 0xff) => (State::Done, Part::Error),
            (State::Start(Shape::Text), _) | (State::Definitions(..=1), _) => (State::Done, Part::Other),
            (State::Definitions(left), _) => (State::Definitions(left - 1), Part::Other),
            (State::Start(Shape::Prepared), _) => self.start_definitions(frame)?,
            (State::Start(Shape::Results), 0x00) => end_with_ok(frame)?,
            (State::Start(Shape::Results), 0xfb) => (self.state, Part::LocalFile),
            // A row starts with the same byte if its first value has 16 MiB or more, and then fills the frame.
            (State::Start(Shape::Results | Shape::Rows), 0xfe) if !self.is_continued => {
                if self.has_eof {
                    let (status, warnings) = parse_eof(frame)?;
                    let next = if self.has_out_parameters {
                        State::Start(Shape::Results)
                    } else {
                        state_after(status)
                    };
                    (next, Part::Eof { status, warnings })
                } else {
                    end_with_ok(frame)?
                }
            }
            (State::Start(Shape::Results), _) => (State::Columns(Reader(frame).lenenc_int()?), Part::Other),
            (State::Start(Shape::Rows), _) => (rows, Part::Row),
            (State::Columns(..=1), _) => (if self.has_eof { State::ColumnsEnd } else { rows }, Part::Column),
            (State::Columns(left), _) => (State::Columns(left - 1), Part::Column),
            (State::ColumnsEnd, _) => match parse_eof(frame)? {
                (status, warnings) if status.contains(StatusFlags::SERVER_STATUS_CURSOR_EXISTS) => {
                    (State::Done, Part::Eof { status, warnings })
                }
                (status, _) => {
                    self.has_out_parameters = status.contains(StatusFlags::SERVER_PS_OUT_PARAMS);
                    (rows, Part::Other)
                }
            },
        };
        self.state = state;
        Ok(part)
    }

    fn start_definitions(&self, frame: &[u8]) -> Result<(State, Part<'static>), Malformed> {
        let mut reader = Reader(frame);
        let (_header, id, columns, parameters) = (reader.u8()?, reader.u32()?, reader.u16()?, reader.u16()?);
        let packets = |count: u16| u32::from(count) + u32::from(count > 0 && self.has_eof);
        let state = match packets(columns) + packets(parameters) {
            0 => State::Done,
            left => State::Definitions(left),
        };
        let warnings = reader.u8().and_then(|_filler| reader.u16()).unwrap_or_default();
        Ok((
            state,
            Part::Prepared {
                id,
                parameters,
                warnings,
            },
        ))
    }
}

fn end_with_ok(frame: &[u8]) -> Result<(State, Part<'_>), Malformed> {
    OkPacket::parse(frame).map(|ok| (state_after(ok.status), Part::Ok(ok)))
}

fn parse_eof(frame: &[u8]) -> Result<(StatusFlags, u16), Malformed> {
    let mut reader = Reader(frame);
    let (_header, warnings, status) = (reader.u8()?, reader.u16()?, reader.u16()?);
    Ok((StatusFlags::from_bits_retain(status), warnings))
}

fn state_after(status: StatusFlags) -> State {
    if status.contains(StatusFlags::SERVER_MORE_RESULTS_EXISTS) {
        State::Start(Shape::Results)
    } else {
        State::Done
    }
}
