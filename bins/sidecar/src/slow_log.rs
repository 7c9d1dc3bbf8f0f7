//! `bloodraven-sidecar slow-log`: moves the entries of MySQL's slow query log to standard output, without their literals.
//!
//! mysqld writes that log only to a regular file. A pod's log reaches more people than its data does, so no value is printed.

use std::ffi::OsString;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bloodraven_types::sql::tokens::tokens;
use clap::Parser;
use serde::Serialize;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_STATEMENT_BYTES: usize = 2048;

/// Prints each entry of a slow query log as a line of JSON, with ? for each literal, and empties the file.
#[derive(Parser)]
struct SlowLog {
    /// mysqld's slow_query_log_file
    file: PathBuf,
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Entry<'a> {
    time: &'a str,
    user: &'a str,
    session: u64,
    seconds: f64,
    lock_seconds: f64,
    rows_sent: u64,
    rows_examined: u64,
    statement: String,
}

/// Survives every error, because a container that exits would make the server's pod unready.
pub(crate) fn run(arguments: impl Iterator<Item = OsString>) -> ! {
    let SlowLog { file } = SlowLog::parse_from(arguments);
    let (mut left, mut last_error) = (0, None);
    loop {
        std::thread::sleep(POLL_INTERVAL);
        let error = drain(&file, &mut left, &mut std::io::stdout()).err();
        let error = error.filter(|error| error.kind() != std::io::ErrorKind::NotFound);
        if let Some(error) = error.as_ref().filter(|error| last_error != Some(error.kind())) {
            eprintln!("cannot copy {}: {error}", file.display());
        }
        last_error = error.map(|error| error.kind());
    }
}

/// `left` is the number of bytes that the previous call has left in the file, because mysqld was in the middle of an entry.
fn drain(path: &Path, left: &mut usize, output: &mut impl std::io::Write) -> std::io::Result<()> {
    let mut file = std::fs::OpenOptions::new().read(true).write(true).open(path)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    // On a full volume, the rest of an entry never comes.
    if bytes.is_empty() || !bytes.ends_with(b";\n") && std::mem::replace(left, bytes.len()) != bytes.len() {
        return Ok(());
    }
    // mysqld appends, so it continues at the start. An entry that it writes between these two calls is lost.
    file.set_len(0)?;
    *left = 0;
    let mut output = std::io::BufWriter::new(output);
    let text = format!("\n{}", String::from_utf8_lossy(&bytes));
    for entry in text.split("\n# Time: ").skip(1).filter_map(parse) {
        serde_json::to_writer(&mut output, &entry)?;
        writeln!(output)?;
    }
    output.flush()
}

fn parse(text: &str) -> Option<Entry<'_>> {
    let (header, rest) = text.split_once("\nSET ")?;
    let field = |name: &str| header.rsplit_once(name)?.1.split_whitespace().next();
    Some(Entry {
        time: header.lines().next()?,
        user: header.split_once("# User@Host: ")?.1.split_once('[')?.0,
        session: field(" Id: ")?.parse().ok()?,
        seconds: field("# Query_time: ")?.parse().ok()?,
        lock_seconds: field(" Lock_time: ")?.parse().ok()?,
        rows_sent: field(" Rows_sent: ")?.parse().ok()?,
        rows_examined: field(" Rows_examined: ")?.parse().ok()?,
        statement: without_literals(rest.split_once('\n')?.1),
    })
}

fn without_literals(statement: &str) -> String {
    let (mut text, mut end) = (String::new(), 0);
    // mysqld adds the semicolon, and after a restart or FLUSH LOGS a heading follows it.
    for token in tokens(statement).take_while(|token| !token.is(";")) {
        if token.start > end && !text.is_empty() {
            text.push(' ');
        }
        end = token.end();
        let is_literal = token
            .text
            .starts_with(|first: char| first.is_ascii_digit() || first == '\'' || first == '"');
        text.push_str(if is_literal { "?" } else { token.text });
        // Whether such a quote ends the string depends on the session's sql_mode, so what follows may be part of a value.
        let is_ambiguous = token.text.contains("\\'") || token.text.contains("\\\"");
        if is_ambiguous || text.len() >= MAX_STATEMENT_BYTES {
            text.truncate(text.floor_char_boundary(MAX_STATEMENT_BYTES));
            return text + " ...";
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "# Time: 2027-01-08T15:00:00.123456Z\n# User@Host: app[app] @  [10.0.0.1]  Id:    46\n\
                          # Query_time: 2.000351  Lock_time: 0.000002 Rows_sent: 1  Rows_examined: 7\nuse app;\nSET timestamp=1799420400;\n";

    /// No string, number or comment is printed, however it is quoted.
    #[test]
    fn literals_are_removed() {
        for (statement, expected) in [
            (
                "SELECT `a b`, t1.c FROM t1 /* card 4111 */ WHERE d = 'it''s;\nsecret' AND e IN (-1.5, 0xFF, \"x\");",
                "SELECT `a b`, t1.c FROM t1 WHERE d = ? AND e IN (-?.?, ?, ?)",
            ),
            (r"SELECT 'C:\', 'secret';", "SELECT ? ..."),
            (
                "SELECT */* don't */ FROM t WHERE a = 'secret';",
                "SELECT * FROM t WHERE a = ?",
            ),
            ("SELECT 'cut off", "SELECT ?"),
        ] {
            assert_eq!(without_literals(statement), expected);
        }
    }

    /// An entry is printed once, when it is complete, and the rest of one whose start is gone is dropped.
    #[test]
    fn entries_leave_the_file() {
        let (file, mut left, mut output) = (tempfile::NamedTempFile::new().unwrap(), 0, Vec::new());
        for text in [
            format!("secret');\n{HEADER}SELECT"),
            format!("secret');\n{HEADER}SELECT SLEEP(2);\n"),
        ] {
            assert!(output.is_empty());
            std::fs::write(file.path(), text).unwrap();
            drain(file.path(), &mut left, &mut output).unwrap();
        }
        drain(file.path(), &mut left, &mut output).unwrap();
        assert_eq!(
            String::from_utf8(output).unwrap(),
            "{\"time\":\"2027-01-08T15:00:00.123456Z\",\"user\":\"app\",\"session\":46,\"seconds\":2.000351,\"lockSeconds\":2e-6,\
             \"rowsSent\":1,\"rowsExamined\":7,\"statement\":\"SELECT SLEEP(?)\"}\n"
        );
    }
}
