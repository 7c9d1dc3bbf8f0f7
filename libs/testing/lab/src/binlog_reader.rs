//! A reader outside the group that follows the binary log by GTID, as Debezium and `mysqlbinlog` do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::TryStreamExt as _;
use mysql_async::binlog::events::{EventData, RowsEventData};
use mysql_async::binlog::value::BinlogValue;
use mysql_async::prelude::Queryable as _;
use mysql_async::{BinlogStream, BinlogStreamRequest, Conn, Error, GnoInterval, Sid, from_value_opt};

/// No server of a lab has this `server_id`.
const SERVER_ID: u32 = 4711;

/// A server's UUID and a transaction's number.
type Gtid = ([u8; 16], u64);
/// A table as `schema.table`, and the first column of a row.
type Row = (String, u64);

/// Remembers its position and the inserted rows that it has received. Clones share both. Tagged GTIDs are not supported.
#[derive(Clone, Debug, Default)]
pub struct BinlogReader(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    tables: Vec<String>,
    position: BTreeSet<Gtid>,
    rows: BTreeSet<Row>,
}

impl BinlogReader {
    /// A reader of the rows in these tables, whose first column must be an integer.
    #[must_use]
    pub fn of(tables: &[&str]) -> Self {
        Self(Arc::new(Mutex::new(State {
            tables: tables.iter().map(|table| (*table).to_owned()).collect(),
            ..State::default()
        })))
    }

    /// Continues after the transactions that the server has now, as after a snapshot.
    ///
    /// # Errors
    /// If the server does not respond.
    pub async fn skip_to_end(&self, server: &mut Conn) -> Result<(), Error> {
        let executed = read_executed(server).await?;
        self.state().position = executed;
        Ok(())
    }

    /// Whether the position includes every GTID that the server has now.
    ///
    /// # Errors
    /// If the server does not respond.
    pub async fn has_caught_up(&self, server: &mut Conn) -> Result<bool, Error> {
        let executed = read_executed(server).await?;
        Ok(self.state().position.is_superset(&executed))
    }

    /// Whether the insert of this row was received.
    #[must_use]
    pub fn has_row(&self, table: &str, id: u64) -> bool {
        self.state().rows.contains(&(table.to_owned(), id))
    }

    /// Requests the transactions after the position.
    ///
    /// # Errors
    /// If the server does not respond. A refusal arrives in the stream.
    pub async fn request(&self, server: Conn) -> Result<BinlogStream, Error> {
        let mut ranges = BTreeMap::<_, Vec<(u64, u64)>>::new();
        for &(uuid, number) in &self.state().position {
            let own = ranges.entry(uuid).or_default();
            match own.last_mut().filter(|(_, end)| *end == number) {
                Some((_, end)) => *end += 1,
                None => own.push((number, number + 1)),
            }
        }
        let sids = ranges.into_iter().map(|(uuid, ranges)| {
            let intervals = ranges.into_iter().map(|(start, end)| GnoInterval::new(start, end));
            Sid::new(uuid).with_intervals(intervals.collect())
        });
        let request = BinlogStreamRequest::new(SERVER_ID).with_gtid().with_gtid_set(sids);
        server.get_binlog_stream(request).await
    }

    /// Receives transactions until the stream ends, or has no event for `idle`.
    ///
    /// # Errors
    /// If the server refuses the position, or the connection is lost.
    pub async fn receive(&self, mut stream: BinlogStream, idle: Duration) -> Result<(), Error> {
        let (mut gtid, mut rows) = (None, Vec::new());
        while let Some(event) = tokio::time::timeout(idle, stream.try_next())
            .await
            .unwrap_or(Ok(None))?
        {
            let is_last = match event.read_data()? {
                Some(EventData::GtidEvent(first)) => {
                    gtid = Some((first.sid(), first.gno()));
                    false
                }
                Some(EventData::RowsEvent(inserts @ RowsEventData::WriteRowsEvent(_))) => {
                    rows.extend(self.read_rows(&stream, &inserts)?);
                    false
                }
                Some(EventData::QueryEvent(query)) => !["BEGIN", "SAVEPOINT", "ROLLBACK TO"]
                    .iter()
                    .any(|start| query.query().starts_with(start)),
                other => matches!(other, Some(EventData::XidEvent(_))),
            };
            if is_last {
                let mut state = self.state();
                state.position.extend(gtid.take());
                state.rows.extend(rows.drain(..));
            }
        }
        Ok(())
    }

    fn read_rows(&self, stream: &BinlogStream, inserts: &RowsEventData<'_>) -> Result<Vec<Row>, Error> {
        let mut found = Vec::new();
        let Some(map) = stream.get_tme(inserts.table_id()) else {
            return Ok(found);
        };
        let table = format!("{}.{}", map.database_name(), map.table_name());
        if self.state().tables.contains(&table) {
            for images in inserts.rows(map) {
                if let Some(mut row) = images?.1
                    && let Some(BinlogValue::Value(id)) = row.take(0)
                {
                    found.extend(from_value_opt(id).ok().map(|id| (table.clone(), id)));
                }
            }
        }
        Ok(found)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn read_executed(server: &mut Conn) -> Result<BTreeSet<Gtid>, Error> {
    let text: Option<String> = server.query_first("SELECT @@GLOBAL.gtid_executed").await?;
    let mut gtids = BTreeSet::new();
    for entry in text.unwrap_or_default().split_terminator(',') {
        let sid: Sid<'_> = entry.trim().parse()?;
        let numbers = sid.intervals().iter().flat_map(|range| range.start()..range.end());
        gtids.extend(numbers.map(|number| (sid.uuid(), number)));
    }
    Ok(gtids)
}
