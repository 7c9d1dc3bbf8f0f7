//! The results table of tests on real servers. Each test writes one row, and all rows are printed even if some tests
//! failed.

use std::path::Path;

use anyhow::Context;
use bloodraven_stack::Situation;

/// Prints the table, unless no test wrote a row.
pub(crate) fn print(dir: &Path) -> anyhow::Result<()> {
    let rows = Situation::read_all(dir).context("reading the test results")?;
    if !rows.is_empty() {
        println!("\n{}", table(&rows));
    }
    Ok(())
}

/// Formats one line per row, followed by the guarantees that the row violated.
fn table(rows: &[Situation]) -> String {
    let width = rows
        .iter()
        .map(|row| row.name.chars().count())
        .max()
        .unwrap_or_default();
    let mut lines = vec![format!(
        "{:<width$}  {:>10}  {:>9}  {:>16}  {:>9}",
        "scenario", "overlap ms", "rows lost", "write outage (s)", "limit (s)"
    )];
    for row in rows {
        let seconds = row
            .without_writer_seconds
            .map_or_else(|| "no recovery".to_owned(), |seconds| format!("{seconds:.1}"));
        let gone = if row.may_lose {
            format!("({})", row.gone)
        } else {
            row.gone.to_string()
        };
        lines.push(format!(
            "{:<width$}  {:>10.0}  {gone:>9}  {seconds:>16}  {:>9.1}",
            row.name, row.overlap_ms, row.limit_seconds
        ));
        lines.extend(
            row.violations()
                .into_iter()
                .map(|violation| format!("    BROKEN: {violation}")),
        );
    }
    if rows.iter().any(|row| row.may_lose) {
        lines.push("(n): durability Async, where a failed primary's last writes may be lost".to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row shows its measurements, followed by any violated guarantees.
    #[test]
    fn rows_are_printed() {
        let good = Situation {
            name: "a pause of 2 s".to_owned(),
            overlap_ms: 0.0,
            gone: 3,
            may_lose: true,
            without_writer_seconds: Some(2.04),
            limit_seconds: 3.0,
            failure: None,
        };
        let bad = Situation {
            name: "a long write beside a cut".to_owned(),
            overlap_ms: 7800.0,
            without_writer_seconds: None,
            ..good.clone()
        };
        let text = table(&[good, bad]);
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(
            lines.get(1).map(|line| line.ends_with(&["0", "(3)", "2.0", "3.0"])),
            Some(true),
            "{text}"
        );
        assert_eq!(
            lines
                .get(2)
                .map(|line| line.ends_with(&["7800", "(3)", "no", "recovery", "3.0"])),
            Some(true),
            "{text}"
        );
        assert_eq!(text.matches("BROKEN").count(), 2, "{text}");
    }
}
