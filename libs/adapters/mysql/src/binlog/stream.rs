//! Follows a server's binary log as a replication client that never acknowledges a commit.

use std::io::{self, Write};
use std::sync::Arc;

use bloodraven_gtid::GtidSet;
use bloodraven_ports::{ServerAddress, contain_panic};
use futures::TryStreamExt as _;
use mysql_async::binlog::events::Event;
use mysql_async::binlog::{BinlogVersion, EventType};
use mysql_async::{BinlogStream, BinlogStreamRequest};

use super::print::to_sids;
use super::summary::Summary;
use super::transactions::{TransactionHeader, file_header, is_one_of, verify_checksum};
use crate::connector::Connector;
use crate::error_text::error_text;
use crate::options::MysqlOptions;
use crate::rows::{column, only_row};

/// A heartbeat each second, under both names of the variable. The server also waits while the reader is busy.
const SETUP: &str = "SELECT @@server_uuid AS uuid; \
     SET @master_heartbeat_period = 1000000000, @source_heartbeat_period = 1000000000, SESSION net_write_timeout = 600";

/// `ER_SOURCE_FATAL_ERROR_READING_BINLOG`. Only its text distinguishes a damaged log from a request that is out of date.
const FATAL_LOG_ERROR: u16 = 1236;
const UNREADABLE_LOG: [&str; 8] = [
    "truncated in the middle",
    "bogus data",
    "crc check",
    "invalid event",
    "exceeded max_allowed_packet",
    "bad magic number",
    "Could not open log file",
    "Error reading header of binary log",
];

/// The transactions of one server, in the order of its binary log.
pub struct TransactionStream {
    events: BinlogStream,
    current: Option<Unfinished>,
}

struct Unfinished {
    header: TransactionHeader,
    summary: Summary,
    missing_bytes: u64,
}

/// What the server has sent.
#[derive(Debug)]
pub enum Received {
    /// A new log begins. Its transactions belong in a file that begins with these bytes.
    FileHeader(Vec<u8>),
    /// The first event of a transaction.
    First(TransactionEvent, TransactionHeader),
    /// A later event.
    Middle(TransactionEvent),
    /// The last event.
    Last(TransactionEvent, TransactionHeader, Summary),
    /// The server has nothing to send at the moment.
    Heartbeat,
}

/// An event whose checksum is correct.
#[derive(Debug)]
pub struct TransactionEvent(Event);

impl TransactionEvent {
    /// Writes the event as the server has logged it.
    ///
    /// # Errors
    /// If the output cannot be written.
    pub fn write_to(&self, output: impl Write) -> io::Result<()> {
        self.0.write(BinlogVersion::Version4, output)
    }
}

impl TransactionStream {
    /// Requests all transactions but `known` with the replication account. `server_id` must not be 0 or a replica's.
    ///
    /// # Errors
    /// If the server does not respond, refuses the request, or is not the one with `server_uuid`.
    pub async fn open(
        options: &MysqlOptions,
        address: &ServerAddress,
        server_uuid: &str,
        server_id: u32,
        known: &GtidSet,
    ) -> io::Result<Self> {
        let connector = Connector {
            options: Arc::new(options.clone()),
            address: address.clone(),
        };
        let connected = connector.connect_as_replica(connector.deadline()).await;
        let mut connection = connected.map_err(|error| io::Error::other(error.to_string()))?;
        let answer = connection.query(SETUP).await.map_err(client_error)?;
        let found = only_row(&answer, 0).and_then(|row| column::<String>(row, "uuid"));
        if !found.is_ok_and(|found| found == server_uuid) {
            return Err(io::Error::other("another server has the site's address"));
        }
        let request = BinlogStreamRequest::new(server_id)
            .with_hostname(options.program_name.as_bytes())
            .with_gtid()
            .with_gtid_set(to_sids(known)?);
        let events = connection
            .into_inner()
            .map_err(client_error)?
            .get_binlog_stream(request);
        Ok(Self {
            events: events.await.map_err(client_error)?,
            current: None,
        })
    }

    /// Waits for the next event. Cancelling the call loses none.
    ///
    /// # Errors
    /// If the connection ends. The kind is `InvalidData` if the log itself cannot be replayed.
    pub async fn receive(&mut self) -> io::Result<Received> {
        loop {
            let next = contain_panic(self.events.try_next()).await.map_err(io::Error::other)?;
            let event = next.map_err(client_error)?.ok_or(io::ErrorKind::ConnectionAborted)?;
            let received = self.classify(event);
            if let Some(received) = received.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))? {
                return Ok(received);
            }
        }
    }

    fn classify(&mut self, event: Event) -> io::Result<Option<Received>> {
        // The library follows a compressed transaction with the events inside it, which have no checksums.
        if !event.footer().get_checksum_enabled() {
            return Ok(None);
        }
        if is_one_of(&event, &[EventType::HEARTBEAT_EVENT]) {
            return Ok(Some(Received::Heartbeat));
        }
        if is_one_of(
            &event,
            &[
                EventType::ROTATE_EVENT,
                EventType::STOP_EVENT,
                EventType::PREVIOUS_GTIDS_EVENT,
            ],
        ) {
            return Ok(None);
        }
        if is_one_of(&event, &[EventType::INCIDENT_EVENT]) {
            return Err(io::Error::other(
                "the server has logged that changes are missing from its binary log",
            ));
        }
        if self.current.is_none() && is_one_of(&event, &[EventType::FORMAT_DESCRIPTION_EVENT]) {
            return file_header(&event).map(Received::FileHeader).map(Some);
        }
        verify_checksum(&event)?;
        let wrong_length = || io::Error::other("a transaction lacks a GTID, or does not have its declared length");
        let size = u64::from(event.header().event_size());
        match (TransactionHeader::of(&event)?, self.current.take()) {
            (Some(header), None) => {
                self.current = Some(Unfinished {
                    missing_bytes: header.bytes.checked_sub(size).ok_or_else(wrong_length)?,
                    header: header.clone(),
                    summary: Summary::default(),
                });
                Ok(Some(Received::First(TransactionEvent(event), header)))
            }
            (None, Some(mut current)) => {
                current.missing_bytes = current.missing_bytes.checked_sub(size).ok_or_else(wrong_length)?;
                current.summary.add(&event);
                if current.missing_bytes == 0 {
                    return Ok(Some(Received::Last(
                        TransactionEvent(event),
                        current.header,
                        current.summary,
                    )));
                }
                self.current = Some(current);
                Ok(Some(Received::Middle(TransactionEvent(event))))
            }
            (Some(_), Some(_)) | (None, None) => Err(wrong_length()),
        }
    }
}

fn client_error(error: mysql_async::Error) -> io::Error {
    let is_unreadable = matches!(&error, mysql_async::Error::Server(refusal)
        if refusal.code == FATAL_LOG_ERROR && UNREADABLE_LOG.iter().any(|text| refusal.message.contains(text)));
    let kind = if is_unreadable {
        io::ErrorKind::InvalidData
    } else {
        io::ErrorKind::Other
    };
    io::Error::new(kind, error_text(&error))
}
