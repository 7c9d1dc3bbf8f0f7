//! Recognizes transactions that change no data in the binary log, and commits empty transactions.
//!
//! `FLUSH` and empty transactions are logged with a GTID even under `super_read_only`, as is `ANALYZE TABLE` under
//! `read_only`. Routine maintenance on a replica can therefore leave errant transactions.

use bloodraven_gtid::GtidSet;
use bloodraven_ports::DatabaseError;

use super::MysqlSession;
use crate::blockers::first_word;
use crate::rows::{ResultSets, RowParseError, column, rows};
use crate::statement::{Statement, quoted};

/// Events per round trip, which bounds the memory for one result set.
const EVENTS_PER_PAGE: usize = 10_000;
/// Statements that change no rows and no schema.
const NO_DATA: [&str; 4] = ["BEGIN", "COMMIT", "FLUSH", "ANALYZE"];

/// A row of `SHOW BINLOG EVENTS`.
struct Event {
    kind: String,
    end: u64,
    info: String,
}

/// The state of a binary log scan for a set of transactions.
struct Search {
    /// The transactions that have not been found yet.
    wanted: GtidSet,
    /// Whether the current event belongs to one of the transactions.
    is_inside: bool,
}

impl MysqlSession {
    /// Returns whether the binary log proves that `transactions` change no data. Searches the newest file first, and
    /// skips files that contain none of the transactions according to `Previous_gtids`.
    pub(super) async fn prove_no_data(&self, transactions: &GtidSet) -> Result<bool, DatabaseError> {
        let names = |answer: &ResultSets| rows(answer, 0).iter().map(|row| column(row, "Log_name")).collect();
        let list = Statement::read_only("SHOW BINARY LOGS");
        let files: Vec<String> = self.read(list, self.statement_timeout(), names).await?;
        let mut earlier = transactions.clone();
        for file in files.iter().rev() {
            let header = self.read_events(file, 4, 2).await?;
            let previous = header.iter().find(|event| event.kind == "Previous_gtids");
            let Some(previous) = previous.and_then(|event| event.info.parse::<GtidSet>().ok()) else {
                return Ok(false);
            };
            if !self.file_proves_no_data(file, earlier.subtract(&previous)).await? {
                return Ok(false);
            }
            earlier = earlier.intersect(&previous);
            if earlier.is_empty() {
                return Ok(true);
            }
        }
        // The remaining transactions have been purged.
        Ok(false)
    }

    async fn file_proves_no_data(&self, file: &str, wanted: GtidSet) -> Result<bool, DatabaseError> {
        let mut search = Search {
            wanted,
            is_inside: false,
        };
        let mut position = 4;
        while !search.wanted.is_empty() || search.is_inside {
            let events = self.read_events(file, position, EVENTS_PER_PAGE).await?;
            if events.iter().any(|event| search.is_wanted_change(event)) {
                return Ok(false);
            }
            match events.last() {
                // Positions wrap at 4 GiB, which only a file with one huge transaction reaches.
                Some(last) if events.len() == EVENTS_PER_PAGE && last.end <= position => return Ok(false),
                Some(last) if events.len() == EVENTS_PER_PAGE => position = last.end,
                Some(_) | None => break,
            }
        }
        Ok(search.wanted.is_empty())
    }

    async fn read_events(&self, file: &str, from: u64, limit: usize) -> Result<Vec<Event>, DatabaseError> {
        let text = format!("SHOW BINLOG EVENTS IN {} FROM {from} LIMIT {limit}", quoted(file));
        self.read(Statement::read_only(text), self.statement_timeout(), parse_events)
            .await
    }

    pub(super) async fn commit_empty_transactions(&self, transactions: &GtidSet) -> Result<(), DatabaseError> {
        let mut statements: Vec<String> = transactions
            .singletons()
            .map(|gtid| format!("SET SESSION gtid_next = {}; BEGIN; COMMIT", quoted(&gtid.to_string())))
            .collect();
        statements.push("SET SESSION gtid_next = 'AUTOMATIC'".to_owned());
        let statement = Statement::mutating(statements.join("; ")).with_display_text("COMMIT empty transactions");
        self.run(statement).await.map(drop)
    }
}

impl Search {
    /// Whether the event belongs to a wanted transaction and may change data.
    fn is_wanted_change(&mut self, event: &Event) -> bool {
        if event.kind.starts_with("Gtid") {
            let gtid = event
                .info
                .split('\'')
                .nth(1)
                .and_then(|text| text.parse::<GtidSet>().ok());
            let gtid = gtid.filter(|gtid| !gtid.is_empty() && self.wanted.contains(gtid));
            self.is_inside = gtid.is_some();
            if let Some(gtid) = gtid {
                self.wanted = self.wanted.subtract(&gtid);
            }
            return false;
        }
        self.is_inside
            && match event.kind.as_str() {
                "Query" => first_word(statement(&event.info)).is_none_or(|word| !NO_DATA.contains(&word.as_str())),
                "Xid" | "Rotate" | "Stop" => false,
                _ => true,
            }
    }
}

/// Returns the statement of a `Query` event, without the ``use `schema`; `` prefix that the server adds.
fn statement(info: &str) -> &str {
    let Some(rest) = info.strip_prefix("use `") else {
        return info;
    };
    match rest.split_once('`') {
        Some((_, rest)) if rest.starts_with("; ") => rest,
        // A schema with a backtick in its name is not worth parsing: the event counts as a change.
        Some(_) | None => info,
    }
}

fn parse_events(answer: &ResultSets) -> Result<Vec<Event>, RowParseError> {
    let event = |row| {
        let info: Option<Vec<u8>> = column(row, "Info")?;
        Ok(Event {
            kind: column(row, "Event_type")?,
            end: column(row, "End_log_pos")?,
            info: String::from_utf8_lossy(&info.unwrap_or_default()).into_owned(),
        })
    };
    rows(answer, 0).iter().map(event).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";

    fn finds_change(events: &[(&str, &str)]) -> bool {
        let mut search = Search {
            wanted: format!("{UUID}:2").parse().unwrap(),
            is_inside: false,
        };
        events.iter().any(|(kind, info)| {
            let info = if *kind == "Gtid" {
                format!("SET @@SESSION.GTID_NEXT= '{UUID}:{info}'")
            } else {
                (*info).to_owned()
            };
            search.is_wanted_change(&Event {
                kind: (*kind).to_owned(),
                end: 0,
                info,
            })
        })
    }

    /// Only maintenance statements and empty transactions count as changing no data. Unrelated transactions are
    /// ignored.
    #[test]
    fn only_maintenance_statements_change_no_data() {
        let others = [("Gtid", "3"), ("Query", "BEGIN"), ("Write_rows", "")];
        for harmless in ["flush slow logs", "use `app`; /* cron */ ANALYZE TABLE t", "BEGIN"] {
            assert!(
                !finds_change(&[&[("Gtid", "2"), ("Query", harmless)][..], &others].concat()),
                "{harmless}"
            );
        }
        for event in [
            ("Query", "/* flush */ DROP TABLE t"),
            ("Query", "use `a``; flush`; DROP TABLE t"),
            ("Write_rows", ""),
            ("Transaction_payload", ""),
        ] {
            assert!(finds_change(&[("Gtid", "2"), ("Query", "BEGIN"), event]), "{event:?}");
        }
    }
}
