//! Turns a result set of any size into `INSERT` statements that keep the bytes of each value.

mod json;

use mysql_async::consts::ColumnType;
use mysql_async::prelude::Queryable as _;
use mysql_async::{QueryResult, Row, TextProtocol, Value};

pub use self::json::select_json;
use crate::administrator::{Administrator, AdministratorError, TextRows, query_error};
use crate::connection::contain;
use crate::login::LoginAttempt;
use crate::rows::row_to_text;

/// A fence waits for a running statement, and later commits wait for its acknowledgement.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_ROWS: u64 = 1000;

/// The select list for rows without a value to write, as those of a table whose columns are all generated.
pub const SELECT_DEFAULTS: &str = "NULL AS row_has_only_defaults";

/// The rest of a result set, and those of any later statements.
pub struct Inserts<'a> {
    rows: QueryResult<'a, 'static, TextProtocol>,
    attempt: &'a LoginAttempt,
    /// `None` between two result sets.
    prefix: Option<String>,
}

/// One statement.
pub struct Insert {
    /// Its text, which need not be valid UTF-8.
    pub statement: Vec<u8>,
    /// The number of its rows.
    pub rows: u64,
}

impl Administrator {
    /// Begins a query. Each statement is `prefix`, followed by some of its rows. The session converts no result to UTF-8 from
    /// now on.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects the query.
    pub async fn read_as_inserts(&mut self, query: &str, prefix: String) -> Result<Inserts<'_>, AdministratorError> {
        self.query("SET character_set_results = binary").await?;
        let attempt = &self.attempt;
        let connection = self.connection.get().map_err(|error| query_error(&error, attempt))?;
        let rows = contain(connection.query_iter(query.to_owned())).await;
        Ok(Inserts {
            rows: rows.map_err(|error| query_error(&error, attempt))?,
            attempt,
            prefix: Some(prefix),
        })
    }

    /// Executes statements that need not be valid UTF-8.
    ///
    /// # Errors
    /// Fails if the server does not respond or rejects a statement.
    pub async fn execute(&mut self, statement: &[u8]) -> Result<(), AdministratorError> {
        let executed = async { contain(self.connection.get()?.query_drop(statement)).await };
        executed.await.map_err(|error| query_error(&error, &self.attempt))
    }
}

impl Inserts<'_> {
    /// The next statement, or `None` after the last row.
    ///
    /// # Errors
    /// Fails if the query or its connection does.
    pub async fn read(&mut self) -> Result<Option<Insert>, AdministratorError> {
        let Some(prefix) = &self.prefix else { return Ok(None) };
        let (mut statement, mut rows) = (prefix.clone().into_bytes(), 0);
        while rows < BATCH_ROWS && (rows == 0 || statement.len() < BATCH_BYTES) {
            let Some(row) = self.read_row().await? else {
                self.prefix = None;
                break;
            };
            statement.push(if rows == 0 { b' ' } else { b',' });
            append_row(&mut statement, &row);
            rows += 1;
        }
        Ok((rows > 0).then_some(Insert { statement, rows }))
    }

    /// Reads the next statement's whole result as text.
    ///
    /// # Errors
    /// Fails if that statement or the connection does.
    pub async fn read_other(&mut self) -> Result<TextRows, AdministratorError> {
        let mut rows = TextRows::new();
        while let Some(row) = self.read_row().await? {
            rows.push(row_to_text(row));
        }
        Ok(rows)
    }

    /// Makes [`Self::read`] turn the next result into statements with this prefix.
    pub fn continue_with(&mut self, prefix: String) {
        self.prefix = Some(prefix);
    }

    async fn read_row(&mut self) -> Result<Option<Row>, AdministratorError> {
        let row = contain(std::pin::pin!(self.rows.next())).await;
        row.map_err(|error| query_error(&error, self.attempt))
    }
}

fn append_row(statement: &mut Vec<u8>, row: &Row) {
    if let [only] = row.columns_ref()
        && only.org_name_ref().is_empty()
        && SELECT_DEFAULTS.strip_prefix("NULL AS ") == Some(&only.name_str())
    {
        statement.extend(b"()");
        return;
    }
    let (mut separator, mut json_strings) = (b'(', None);
    for (index, column) in row.columns_ref().iter().enumerate() {
        // The text protocol returns every value except NULL as bytes.
        let bytes = if let Some(Value::Bytes(bytes)) = row.as_ref(index) {
            Some(bytes)
        } else {
            None
        };
        if column.name_ref() == json::HINT.as_bytes() {
            json_strings = bytes.and_then(|bytes| std::str::from_utf8(bytes).ok()?.parse().ok());
            continue;
        }
        statement.push(std::mem::replace(&mut separator, b','));
        let strings = json_strings.take();
        let Some(bytes) = bytes else {
            statement.extend(b"NULL");
            continue;
        };
        if let Some(expression) = strings.and_then(|strings| json::to_expression(bytes, strings)) {
            statement.extend(expression.as_bytes());
            continue;
        }
        // As a string, the index of an ENUM could name a member.
        if column.column_type() == ColumnType::MYSQL_TYPE_LONGLONG {
            statement.extend(bytes);
            continue;
        }
        let is_json = column.column_type() == ColumnType::MYSQL_TYPE_JSON;
        statement.extend(if is_json { "_utf8mb4'" } else { "_binary'" }.as_bytes());
        for part in bytes.split_inclusive(|byte| matches!(byte, b'\'' | b'\\')) {
            statement.extend_from_slice(part);
            // Both characters are escaped by doubling them.
            statement.extend(part.last().filter(|byte| matches!(byte, b'\'' | b'\\')));
        }
        statement.push(b'\'');
    }
    statement.push(b')');
}
