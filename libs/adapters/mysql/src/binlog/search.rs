//! Finds the transactions that change certain tables, and counts their rows.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead};

use bloodraven_types::text::{counted, escape_controls};
use mysql_async::binlog::BinlogVersion;
use mysql_async::binlog::events::{Event, EventData};
use mysql_common::binlog::{BinlogFileHeader, EventStreamReader};

use super::contain_library_panic;
use super::print::read_printed_data;
use super::summary::{ROW_CHANGES, describe_statement};
use super::transactions::{TransactionHeader, is_one_of, read_raw_event};
use super::values::Table;

const MAX_DESCRIBED_CHANGES: usize = 3;

/// What a part of a transaction is about.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    /// The schema and the name of a table whose rows change.
    Rows(&'a str, &'a str),
    /// The default schema and the text of a statement.
    Statement(&'a str, &'a str),
}

/// A transaction with a wanted subject. It is displayed without row values.
#[derive(Debug)]
pub struct Match {
    /// The transaction.
    pub header: TransactionHeader,
    statement: Option<String>,
    /// By table and kind of change.
    rows: BTreeMap<(String, &'static str), u64>,
}

impl Match {
    /// The rows that it changes in the wanted tables. `None` for a statement, such as DDL.
    pub fn row_count(&self) -> Option<u64> {
        self.statement.is_none().then(|| self.rows.values().sum())
    }
}

impl fmt::Display for Match {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = Vec::from_iter(&self.rows);
        rows.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        let rest = (rows.len() > MAX_DESCRIBED_CHANGES).then(|| "…".to_owned());
        let changes = rows.into_iter().take(MAX_DESCRIBED_CHANGES);
        let changes = changes.map(|((table, verb), count)| format!("{verb} of {} in {table}", counted(count, "row")));
        let parts = Vec::from_iter(self.statement.clone().into_iter().chain(changes).chain(rest));
        f.write_str(&escape_controls(&parts.join(", ")))
    }
}

/// Passes each matching transaction of a binary log file to `found`.
///
/// # Errors
/// If the file is incomplete or malformed.
pub fn search(
    mut file: impl BufRead,
    is_wanted: impl Fn(Subject<'_>) -> bool,
    mut found: impl FnMut(Match),
) -> io::Result<()> {
    let mut finish = |ended: Option<Candidate>| {
        if let Some(ended) = ended.filter(|ended| ended.changes.row_count() != Some(0)) {
            found(ended.changes);
        }
    };
    contain_library_panic(|| {
        BinlogFileHeader::read(&mut file)?;
        let (mut reader, mut current) = (EventStreamReader::new(BinlogVersion::Version4), None);
        while let Some(event) = reader.read(read_raw_event(&mut file)?.as_slice())? {
            if let Some(header) = TransactionHeader::of(&event)? {
                let changes = Match {
                    header,
                    statement: None,
                    rows: BTreeMap::new(),
                };
                finish(current.replace(Candidate {
                    changes,
                    tables: BTreeMap::new(),
                }));
            } else if let Some(current) = &mut current {
                current.add(&event, &mut reader, &is_wanted)?;
            }
        }
        finish(current);
        Ok(())
    })
}

/// The transaction that is being read.
struct Candidate {
    changes: Match,
    /// Its wanted tables, by ID.
    tables: BTreeMap<u64, Table>,
}

impl Candidate {
    fn add(
        &mut self,
        event: &Event,
        reader: &mut EventStreamReader,
        is_wanted: &impl Fn(Subject<'_>) -> bool,
    ) -> io::Result<()> {
        match read_printed_data(event)? {
            Some(EventData::TransactionPayloadEvent(payload)) => {
                let mut payload = payload.decompressed()?;
                while let Some(inner) = reader.read_decompressed(&mut payload)? {
                    self.add(&inner, reader, is_wanted)?;
                }
            }
            Some(EventData::QueryEvent(query)) if self.changes.statement.is_none() => {
                let (schema, text) = (query.schema(), query.query());
                self.changes.statement =
                    describe_statement(&schema, &text).filter(|_| is_wanted(Subject::Statement(&schema, &text)));
            }
            Some(EventData::TableMapEvent(map))
                if is_wanted(Subject::Rows(&map.database_name(), &map.table_name())) =>
            {
                self.tables.insert(map.table_id(), Table::new(event, &map)?);
            }
            Some(EventData::RowsEvent(rows)) => {
                if let Some(Table { map, .. }) = self.tables.get(&rows.table_id()) {
                    let kind = ROW_CHANGES.iter().find(|(_, types)| is_one_of(event, types));
                    let name = format!("{}.{}", map.database_name(), map.table_name());
                    let count = self
                        .changes
                        .rows
                        .entry((name, kind.map_or("change", |(verb, _)| verb)))
                        .or_default();
                    // A row without columns has no bytes, so the library would return it forever.
                    for row in rows.rows(map).take(rows.rows_data().len()) {
                        *count += row.map(|_| 1)?;
                    }
                }
            }
            Some(_) | None => {}
        }
        Ok(())
    }
}
