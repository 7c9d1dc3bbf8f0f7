//! Deduplicates the log lines of operations that are retried several times a second: logs each new error once, and logs
//! the recovery.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::sync::{Arc, Mutex, PoisonError};

/// How many errors are remembered per operation. Some contain a time or a version, and would otherwise grow without
/// bound.
const MAX_ERRORS_PER_OPERATION: usize = 16;

/// The operations that are currently failing, each with the errors already logged. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct ErrorLog(Arc<Mutex<BTreeMap<String, VecDeque<String>>>>);

impl ErrorLog {
    /// Logs a warning, unless the same error was already logged since `what` last succeeded.
    pub fn log_failure(&self, what: &str, error: impl Display) {
        let error = error.to_string();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let logged = all.entry(what.to_owned()).or_default();
        if logged.contains(&error) {
            return;
        }
        tracing::warn!(error, "{what}");
        if logged.len() == MAX_ERRORS_PER_OPERATION {
            logged.pop_front();
        }
        logged.push_back(error);
    }

    /// Logs that `what` has recovered, if an error was logged for it.
    pub fn log_recovery(&self, what: &str) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.remove(what).is_some() {
            tracing::info!("resolved: {what}");
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing::field::{Field, Visit};
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Level, Metadata, Subscriber};

    use super::*;

    /// Collects log lines.
    #[derive(Clone, Default)]
    struct Log(Arc<Mutex<Vec<(Level, String)>>>);

    struct Text(String);

    impl Visit for Text {
        fn record_debug(&mut self, _: &Field, value: &dyn std::fmt::Debug) {
            self.0.push_str(&format!("{value:?} "));
        }
    }

    impl Subscriber for Log {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}

        fn record_follows_from(&self, _: &Id, _: &Id) {}

        fn event(&self, event: &Event<'_>) {
            let mut text = Text(String::new());
            event.record(&mut text);
            self.0.lock().unwrap().push((*event.metadata().level(), text.0));
        }

        fn enter(&self, _: &Id) {}

        fn exit(&self, _: &Id) {}
    }

    /// Each distinct error is logged once however often it recurs, and so is the recovery. An error after the recovery
    /// is logged again.
    #[test]
    fn each_error_and_its_recovery_are_logged_once() {
        let (log, error_log) = (Log::default(), ErrorLog::default());
        tracing::subscriber::with_default(log.clone(), || {
            error_log.log_recovery("no news");
            for error in ["403", "timeout", "403", "timeout", "403"] {
                error_log.log_failure("no news", error);
            }
            error_log.log_failure("no promise", "403");
            error_log.log_recovery("no news");
            error_log.log_recovery("no news");
            error_log.log_failure("no news", "403");
        });
        let levels: Vec<Level> = log.0.lock().unwrap().iter().map(|(level, _)| *level).collect();
        let expected = [Level::WARN, Level::WARN, Level::WARN, Level::INFO, Level::WARN];
        assert_eq!(levels, expected, "{:?}", log.0.lock().unwrap());
    }
}
