//! Describes an applier's error without the application's data.
//!
//! MySQL's message may quote a row's key or a whole statement. The status and Events can be read by people who may not read the
//! database, so only the server's own log keeps that text.

use crate::text::escape_controls;

/// The errors whose messages are about relay logs or column types, and quote no data.
const WITHOUT_DATA: [u64; 6] = [1594, 1677, 1872, 13_121, 13_124, 13_146];

/// The error's number, followed by the transaction and the table if the message names them.
pub fn describe(number: u64, message: &str) -> String {
    if WITHOUT_DATA.contains(&number) {
        return format!("{number}: {}", escape_controls(message));
    }
    // A worker's message is "Worker 1 failed executing transaction 'GTID' at …; CAUSE", and only the cause can quote data.
    let is_from_worker = message.starts_with("Worker ") || message.starts_with("Coordinator stopped ");
    let (position, cause) = match message.split_once("; ") {
        Some(parts) if is_from_worker => parts,
        None if is_from_worker => (message, ""),
        Some(_) | None => ("", message),
    };
    let gtid = between(position, "transaction '", "'")
        .map_or_else(|| "a transaction".to_owned(), |gtid| format!("transaction {gtid}"));
    let table = (cause.strip_prefix("Could not execute ")).and_then(|event| between(event, " event on table ", "; "));
    let table = table.map(|table| format!(" to table {}", escape_controls(table)));
    format!(
        "{number}: cannot apply {gtid}{}; the server's error log has the details",
        table.unwrap_or_default()
    )
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

#[cfg(test)]
mod tests {
    use super::describe;

    /// A description has the number, the transaction and the table, but no value, even one that imitates MySQL's words.
    #[test]
    fn values_are_left_out() {
        const WORKER: &str = "Worker 1 failed executing transaction 'u:7' at source log binlog.000002, end_log_pos 9";
        const ROW: &str =
            "Could not execute Write_rows event on table app.users; Duplicate entry 'secret' for key 'users.mail'";
        const STATEMENT: &str =
            "Error 'x' on query. Query: 'DO \"transaction 'secret'; Could not execute event on table secret; \"'";
        for (message, expected) in [
            (format!("{WORKER}; {ROW}"), "transaction u:7 to table app.users"),
            (format!("{WORKER}; {STATEMENT}"), "transaction u:7"),
            (
                format!("Coordinator stopped because of errors: {WORKER}. See the log"),
                "transaction u:7",
            ),
            (ROW.to_owned(), "a transaction to table app.users"),
            (STATEMENT.to_owned(), "a transaction"),
        ] {
            let expected = format!("1062: cannot apply {expected}; the server's error log has the details");
            assert_eq!(describe(1062, &message), expected);
        }
        assert_eq!(
            describe(13_121, "Relay log read failure"),
            "13121: Relay log read failure"
        );
    }
}
