//! The check of the logs that ends every test, whether or not it calls [`Stack::down`](crate::Stack::down).

use std::path::PathBuf;

use bloodraven_lab::Lab;

use crate::logs::{self, LogLine};
use crate::program::Component;

/// The components' logs.
#[derive(Debug, Default)]
pub(crate) struct LogCheck {
    pub(crate) logs: Vec<(Component, PathBuf)>,
    /// The lab of a test, until its logs have been checked.
    pub(crate) unchecked: Option<Lab>,
}

impl LogCheck {
    pub(crate) fn errors(&self) -> Vec<LogLine> {
        let lines = self.logs.iter().flat_map(|(program, log)| logs::read(*program, log, 0));
        lines.filter(LogLine::is_error).collect()
    }
}

impl Drop for LogCheck {
    fn drop(&mut self) {
        let Some(lab) = self.unchecked.take().filter(|_| !std::thread::panicking()) else {
            return;
        };
        let mut findings: Vec<String> = self.errors().iter().map(ToString::to_string).collect();
        findings.extend(lab.check_logs().err().map(|error| error.to_string()));
        assert!(findings.is_empty(), "the logs are not clean:\n{}", findings.join("\n"));
    }
}
