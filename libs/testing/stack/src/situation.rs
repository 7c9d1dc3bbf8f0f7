//! The result of a failure scenario on real servers: one row of the table that `cargo xtask test` prints.
//!
//! ```text
//! a test ─► Situation::of(the ledger's report) ─► a file in $BLOODRAVEN_SITUATIONS ─► the table
//! ```

use std::path::{Path, PathBuf};
use std::time::Duration;

use bloodraven_ledger::{MonotonicTime, Report};
use serde::{Deserialize, Serialize};

use crate::error::StackError;

/// Environment variable with the directory that rows are written to. If it is unset, rows are only printed.
pub const SITUATIONS_VARIABLE: &str = "BLOODRAVEN_SITUATIONS";
/// A final outage shorter than this is tolerated. Writers stop one by one, so a ledger always ends with a short gap.
const FINAL_GAP_MS: f64 = 1_000.0;

/// The result of one scenario.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Situation {
    /// A short description of the scenario.
    pub name: String,
    /// The time during which two sites acknowledged writes concurrently.
    pub overlap_ms: f64,
    /// Acknowledged writes that are missing from the surviving history.
    pub gone: u64,
    /// Whether data loss is allowed, as it is when the primary is lost with `durability: Async`.
    pub may_lose: bool,
    /// The longest write outage, or `None` if the outage lasted until the end of the test.
    pub without_writer_seconds: Option<f64>,
    /// The longest allowed write outage.
    pub limit_seconds: f64,
    /// Any other expectation that was not met.
    pub failure: Option<String>,
}

/// The guarantees that a group must meet in a scenario.
#[derive(Clone, Copy, Debug)]
pub struct Guarantees {
    /// Whether acknowledged writes may be lost.
    pub may_lose: bool,
    /// The longest allowed write outage.
    pub without_writer: Duration,
}

impl Situation {
    /// Evaluates the ledger's report, counting outages since `began`.
    #[must_use]
    pub fn of(name: &str, report: &Report, began: MonotonicTime, promise: Guarantees) -> Self {
        let mut since = report.outages.iter().filter(|outage| outage.to > began);
        let without_writer_seconds = since.try_fold(0.0_f64, |longest, outage| {
            let ms = outage.from.max(began).milliseconds_to(outage.to);
            (outage.ended || ms < FINAL_GAP_MS).then(|| longest.max(ms / 1000.0))
        });
        Self {
            name: name.to_owned(),
            overlap_ms: report.overlap_ms,
            gone: report.gone + report.stolen,
            may_lose: promise.may_lose,
            without_writer_seconds,
            limit_seconds: promise.without_writer.as_secs_f64(),
            failure: None,
        }
    }

    /// Describes each violated guarantee. Empty if all were met.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let mut broken = Vec::new();
        if self.overlap_ms > 0.0 {
            broken.push(format!(
                "two sites accepted writes at the same time for {:.0} ms",
                self.overlap_ms
            ));
        }
        if self.gone > 0 && !self.may_lose {
            broken.push(format!("{} acknowledged writes are lost", self.gone));
        }
        match self.without_writer_seconds {
            None => broken.push("no site accepted writes at the end".to_owned()),
            Some(seconds) if seconds > self.limit_seconds => broken.push(format!(
                "no site accepted writes for {seconds:.1} s (limit {:.1} s)",
                self.limit_seconds
            )),
            Some(_) => {}
        }
        broken.extend(self.failure.clone());
        broken
    }

    /// Writes the row to the directory in [`SITUATIONS_VARIABLE`], if that is set.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn record(&self) -> Result<(), StackError> {
        let Some(folder) = std::env::var_os(SITUATIONS_VARIABLE).map(PathBuf::from) else {
            return Ok(());
        };
        std::fs::create_dir_all(&folder).map_err(|source| StackError::io("create", &folder, source))?;
        let name: String = self
            .name
            .chars()
            .map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' })
            .collect();
        let file = folder.join(format!("{name}.json"));
        let text = serde_json::to_vec_pretty(self).map_err(|error| StackError::io("write", &file, error.into()))?;
        std::fs::write(&file, text).map_err(|source| StackError::io("write", &file, source))
    }

    /// Reads the rows in a directory, sorted by name. A missing directory yields no rows.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn read_all(folder: &Path) -> Result<Vec<Self>, StackError> {
        let Ok(files) = std::fs::read_dir(folder) else {
            return Ok(Vec::new());
        };
        let mut rows = files
            .flatten()
            .map(|file| {
                let path = file.path();
                let text = std::fs::read(&path).map_err(|source| StackError::io("read", &path, source))?;
                serde_json::from_slice(&text).map_err(|error| StackError::io("read", &path, error.into()))
            })
            .collect::<Result<Vec<Self>, StackError>>()?;
        rows.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row() -> Situation {
        Situation {
            name: "a long write beside a cut".to_owned(),
            overlap_ms: 0.0,
            gone: 0,
            may_lose: false,
            without_writer_seconds: Some(4.2),
            limit_seconds: 25.0,
            failure: None,
        }
    }

    /// Each violated guarantee is reported. Data loss is reported only if it is not allowed.
    #[test]
    fn violated_guarantees_are_reported() {
        assert_eq!(row().violations(), Vec::<String>::new());
        let cases = [
            (
                Situation {
                    overlap_ms: 5600.0,
                    ..row()
                },
                "at the same time for 5600 ms",
            ),
            (Situation { gone: 606, ..row() }, "606 acknowledged writes"),
            (
                Situation {
                    without_writer_seconds: Some(300.0),
                    ..row()
                },
                "for 300.0 s",
            ),
            (
                Situation {
                    without_writer_seconds: None,
                    ..row()
                },
                "at the end",
            ),
        ];
        for (row, words) in cases {
            let broken = row.violations();
            assert!(
                broken.len() == 1 && broken.iter().all(|told| told.contains(words)),
                "{broken:?}"
            );
        }
        let lossy = Situation {
            gone: 606,
            may_lose: true,
            ..row()
        };
        assert_eq!(lossy.violations(), Vec::<String>::new());
    }
}
