//! Prints transactions as readable row changes.

use std::collections::BTreeMap;
use std::io::{self, BufRead};

use bloodraven_gtid::GtidSet;
use bloodraven_ports::contain_panic;
use bloodraven_types::sql::quoted;
use bloodraven_types::text::escape_controls;
use futures::TryStreamExt as _;
use mysql_async::binlog::events::{Event, EventData, RowsEventData, TableMapEvent};
use mysql_async::binlog::{BinlogVersion, EventType};
use mysql_async::{BinlogStreamRequest, Sid};
use mysql_common::binlog::{BinlogFileHeader, EventStreamReader};
use uuid::Uuid;

use super::transactions::{is_one_of, read_raw_event, verify_checksum};
use super::values::Table;
use crate::administrator::{Administrator, AdministratorError};

const PRINTED_EVENTS: [EventType; 12] = [
    EventType::GTID_EVENT,
    EventType::GTID_TAGGED_LOG_EVENT,
    EventType::QUERY_EVENT,
    EventType::TRANSACTION_PAYLOAD_EVENT,
    EventType::TABLE_MAP_EVENT,
    EventType::WRITE_ROWS_EVENT,
    EventType::UPDATE_ROWS_EVENT,
    EventType::PARTIAL_UPDATE_ROWS_EVENT,
    EventType::DELETE_ROWS_EVENT,
    EventType::WRITE_ROWS_EVENT_V1,
    EventType::UPDATE_ROWS_EVENT_V1,
    EventType::DELETE_ROWS_EVENT_V1,
];

/// Why transactions could not be printed.
#[derive(Debug, thiserror::Error)]
pub enum PrintError {
    /// An event is malformed, or the output is closed.
    #[error("cannot print the binary log: {0}")]
    Io(#[from] io::Error),
    /// The server does not send its binary log.
    #[error("cannot read the binary log, which needs the privilege REPLICATION SLAVE: {0}")]
    Stream(#[from] mysql_async::Error),
    /// A query failed.
    #[error(transparent)]
    Query(#[from] AdministratorError),
}

/// Turns binary log events into lines.
pub struct Printer<F> {
    output: F,
    catalog: Option<Administrator>,
    /// The tables of the current transaction, by ID.
    tables: BTreeMap<u64, Table>,
    column_names: BTreeMap<String, Vec<String>>,
}

impl<F: FnMut(String) -> io::Result<()>> Printer<F> {
    /// By default a binary log has no column names, so they are looked up in `catalog`. Without it, the columns are numbered.
    pub const fn new(catalog: Option<Administrator>, output: F) -> Self {
        Self {
            output,
            catalog,
            tables: BTreeMap::new(),
            column_names: BTreeMap::new(),
        }
    }

    /// Prints a binary log file.
    ///
    /// # Errors
    /// If the file is incomplete or malformed.
    pub async fn print_file(&mut self, file: impl BufRead) -> Result<(), PrintError> {
        self.print_contained(file, true).await
    }

    /// Prints the output of [`copy_transactions`](super::copy_transactions), whose events have the positions of another file.
    ///
    /// # Errors
    /// If the file is incomplete or malformed.
    pub async fn print_excerpt(&mut self, file: impl BufRead) -> Result<(), PrintError> {
        self.print_contained(file, false).await
    }

    async fn print_contained(&mut self, file: impl BufRead, has_positions: bool) -> Result<(), PrintError> {
        let printed = contain_panic(Box::pin(self.print_events(file, has_positions))).await;
        printed.map_err(|_| io::Error::other("an event is malformed"))?
    }

    async fn print_events(&mut self, mut file: impl BufRead, has_positions: bool) -> Result<(), PrintError> {
        BinlogFileHeader::read(&mut file)?;
        let mut reader = EventStreamReader::new(BinlogVersion::Version4);
        let mut position = None;
        while let Some(event) = reader.read(read_raw_event(&mut file)?.as_slice())? {
            verify_checksum(&event)?;
            if has_positions {
                position = verify_position(&event, position)?;
            }
            self.print_event(&event).await?;
            if let Some(EventData::TransactionPayloadEvent(payload)) = read_printed_data(&event)? {
                let mut payload = payload.decompressed()?;
                while let Some(event) = reader.read_decompressed(&mut payload)? {
                    self.print_event(&event).await?;
                }
            }
        }
        Ok(())
    }

    /// Prints these transactions from a server's binary logs.
    ///
    /// # Errors
    /// If the server refuses, for example because it has purged them.
    pub async fn print_from_server(&mut self, mut server: Administrator, wanted: &str) -> Result<(), PrintError> {
        let parse = |text: &str| text.parse::<GtidSet>().map_err(io::Error::other);
        let executed = parse(
            &query_column(&mut server, "SELECT @@GLOBAL.gtid_executed")
                .await?
                .concat(),
        )?;
        let wanted = parse(wanted)?;
        // The ID 0 displaces no replica.
        let request = BinlogStreamRequest::new(0)
            .with_non_blocking()
            .with_gtid()
            .with_gtid_set(to_sids(&executed.subtract(&wanted))?);
        let (mut events, mut left) = (
            server.into_connection()?.get_binlog_stream(request).await?,
            wanted.intersect(&executed).count(),
        );
        while let Some(event) = events.try_next().await? {
            if let Some(EventData::GtidEvent(_)) = read_printed_data(&event)? {
                // A replica may have applied more since its set was read.
                let Some(rest) = left.checked_sub(1) else { break };
                left = rest;
            }
            self.print_event(&event).await?;
        }
        Ok(())
    }

    async fn print_event(&mut self, event: &Event) -> Result<(), PrintError> {
        match read_printed_data(event)? {
            Some(EventData::GtidEvent(gtid)) => {
                self.tables.clear();
                let tag = gtid.tag().map(|tag| format!("{}:", tag.as_str())).unwrap_or_default();
                let time = jiff::Timestamp::from_second(event.header().timestamp().into()).unwrap_or_default();
                self.print(&format!(
                    "{}:{tag}{} at {time}",
                    Uuid::from_bytes(gtid.sid()),
                    gtid.gno()
                ))?;
            }
            Some(EventData::QueryEvent(query)) if !["BEGIN", "COMMIT"].contains(&&*query.query()) => {
                let schema = (!query.schema().is_empty()).then(|| format!("in {}: ", query.schema()));
                self.print(&format!("  {}{}", schema.unwrap_or_default(), query.query()))?;
            }
            Some(EventData::TableMapEvent(table)) => {
                drop(self.tables.insert(table.table_id(), Table::new(event, &table)?))
            }
            Some(EventData::RowsEvent(rows)) => self.print_rows(&rows).await?,
            Some(_) | None => {}
        }
        Ok(())
    }

    async fn print_rows(&mut self, rows: &RowsEventData<'_>) -> Result<(), PrintError> {
        let table = self
            .tables
            .get(&rows.table_id())
            .cloned()
            .ok_or_else(|| io::Error::other("a row change has no table"))?;
        let (name, columns) = (
            format!("{}.{}", table.map.database_name(), table.map.table_name()),
            self.read_column_names(&table.map).await?,
        );
        for (count, images) in rows.rows(&table.map).enumerate() {
            // A row without columns has no bytes, so the library would return it forever.
            if count >= rows.rows_data().len() {
                return Err(io::Error::other("a row change has no columns").into());
            }
            let (before, after) = images?;
            let images = [
                before.zip(rows.columns_before_image()),
                after.zip(rows.columns_after_image()),
            ];
            let line = match images
                .map(|image| image.map(|(row, present)| table.describe_row(row, present.iter_ones(), &columns)))
            {
                [Some(before), Some(mut after)] => {
                    after.retain(|value| !before.contains(value));
                    format!("  UPDATE {name}: {} -> {}", before.join(", "), after.join(", "))
                }
                [Some(before), None] => format!("  DELETE {name}: {}", before.join(", ")),
                [None, after] => format!("  INSERT {name}: {}", after.unwrap_or_default().join(", ")),
            };
            self.print(&line)?;
        }
        Ok(())
    }

    /// Empty if the table has gained or lost columns since.
    async fn read_column_names(&mut self, table: &TableMapEvent<'_>) -> Result<Vec<String>, PrintError> {
        let query = format!(
            "SELECT column_name FROM information_schema.columns WHERE table_schema = {} AND table_name = {} ORDER BY ordinal_position",
            quoted(&table.database_name()),
            quoted(&table.table_name())
        );
        if let Some(catalog) = self
            .catalog
            .as_mut()
            .filter(|_| !self.column_names.contains_key(&query))
        {
            self.column_names
                .insert(query.clone(), query_column(catalog, &query).await?);
        }
        let names = self
            .column_names
            .get(&query)
            .filter(|names| names.len() as u64 == table.columns_count());
        Ok(names.cloned().unwrap_or_default())
    }

    /// A line break in a value must not look like another change.
    fn print(&mut self, line: &str) -> io::Result<()> {
        (self.output)(escape_controls(line))
    }
}

/// Returns where the next event must begin, because a misplaced event still has a valid checksum. A saved tail omits the
/// events between each format description and its first transaction.
fn verify_position(event: &Event, expected: Option<u32>) -> io::Result<Option<u32>> {
    let end = event.header().log_pos();
    // Positions wrap around in a log of more than 4 GiB.
    let start = end.wrapping_sub(event.header().event_size());
    match is_one_of(event, &[EventType::FORMAT_DESCRIPTION_EVENT]) {
        true if start as usize == BinlogFileHeader::LEN => Ok(None),
        false if expected.is_none_or(|expected| start == expected) => Ok(Some(end)),
        _ => Err(io::Error::other(format!(
            "the event that ends at position {end} is out of place"
        ))),
    }
}

/// Parses only the events that are printed. The library allocates whatever size a damaged set of previous GTIDs claims.
pub(super) fn read_printed_data(event: &Event) -> io::Result<Option<EventData<'_>>> {
    if is_one_of(event, &PRINTED_EVENTS) {
        event.read_data()
    } else {
        Ok(None)
    }
}

async fn query_column(server: &mut Administrator, query: &str) -> Result<Vec<String>, AdministratorError> {
    Ok(server
        .query(query)
        .await?
        .into_iter()
        .flatten()
        .flat_map(BTreeMap::into_values)
        .flatten()
        .collect())
}

/// The library wants one entry for each combination of a UUID and a tag.
pub(super) fn to_sids(set: &GtidSet) -> io::Result<Vec<Sid<'static>>> {
    let mut entries: Vec<String> = Vec::new();
    for (uuid, parts) in set
        .to_string()
        .split(',')
        .filter_map(|entry| entry.trim().split_once(':'))
    {
        for (index, part) in parts.split(':').enumerate() {
            match entries
                .last_mut()
                .filter(|_| index > 0 && part.starts_with(|first: char| first.is_ascii_digit()))
            {
                Some(entry) => entry.extend([":", part]),
                None => entries.push(format!("{uuid}:{part}")),
            }
        }
    }
    entries.iter().map(|entry| entry.parse()).collect()
}
