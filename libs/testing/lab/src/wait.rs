//! Polling with a deadline.

use std::error::Error;
use std::fmt::Display;
use std::time::{Duration, Instant};

const DEFAULT_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The deadline and the interval of a polling loop. A check that is in progress is never interrupted.
///
/// ```no_run
/// # async fn example(socket: &std::path::Path) -> Result<(), Box<dyn std::error::Error>> {
/// let wait = bloodraven_lab::Wait::new("the socket", std::time::Duration::from_secs(5));
/// while !socket.try_exists()? {
///     wait.retry().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use]
pub struct Wait {
    what: String,
    started: Instant,
    limit: Duration,
    interval: Duration,
}

/// A [`Wait`] has passed its deadline.
#[derive(Debug, thiserror::Error)]
#[error("timed out after {waited:.1?} waiting for {what}{}", last_seen(.last.as_deref()))]
pub struct TimedOut {
    /// The expected condition.
    pub what: String,
    /// The time spent waiting.
    pub waited: Duration,
    /// The last observed state.
    pub last: Option<String>,
}

fn last_seen(last: Option<&str>) -> String {
    last.map(|last| format!("; last seen: {last}")).unwrap_or_default()
}

impl TimedOut {
    /// Adds the last observed state.
    #[must_use]
    pub fn with_last(self, last: impl Display) -> Self {
        Self {
            last: Some(last.to_string()),
            ..self
        }
    }
}

impl Wait {
    /// Starts a wait that polls every 50 ms. `what` completes the phrase "waiting for".
    pub fn new(what: impl Into<String>, limit: Duration) -> Self {
        Self {
            what: what.into(),
            started: Instant::now(),
            limit,
            interval: DEFAULT_POLL_INTERVAL,
        }
    }

    /// Sets the pause between two checks.
    pub fn every(self, interval: Duration) -> Self {
        Self { interval, ..self }
    }

    /// Sleeps until the next check is due.
    ///
    /// # Errors
    /// If the deadline has passed.
    pub async fn retry(&self) -> Result<(), TimedOut> {
        self.check_deadline()?;
        tokio::time::sleep(self.interval).await;
        Ok(())
    }

    /// Like [`Wait::retry`], and includes the result of the failed check in the error.
    ///
    /// # Errors
    /// If the deadline has passed.
    pub async fn retry_after(&self, last: impl Display) -> Result<(), TimedOut> {
        self.retry().await.map_err(|timeout| timeout.with_last(last))
    }

    /// Like [`Wait::retry`], for code without a runtime.
    ///
    /// # Errors
    /// If the deadline has passed.
    pub fn retry_blocking(&self) -> Result<(), TimedOut> {
        self.check_deadline()?;
        std::thread::sleep(self.interval);
        Ok(())
    }

    fn check_deadline(&self) -> Result<(), TimedOut> {
        let waited = self.started.elapsed();
        if waited > self.limit {
            return Err(TimedOut {
                what: self.what.clone(),
                waited,
                last: None,
            });
        }
        Ok(())
    }
}

/// Polls until `check` returns a value. Errors are retried.
///
/// # Errors
/// [`TimedOut`] after `limit`, with the error of the last check.
pub async fn eventually<T>(
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> Result<Option<T>, Box<dyn Error + Send + Sync>>,
) -> Result<T, Box<dyn Error + Send + Sync>> {
    let mut wait = Wait::new(what, limit);
    loop {
        let started = Instant::now();
        let checked = check().await;
        // A check that starts a program would otherwise occupy a core, and slow down what it waits for.
        wait = wait.every(started.elapsed().clamp(DEFAULT_POLL_INTERVAL, MAX_POLL_INTERVAL));
        match checked {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => wait.retry().await?,
            Err(error) => wait.retry_after(error).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Neither an error nor a missing value ends a wait before its deadline.
    #[tokio::test]
    async fn failed_checks_are_retried() {
        let mut results = [Err("refused".into()), Ok(None), Ok(Some(7))].into_iter();
        let found = eventually("a value", Duration::from_secs(30), async || results.next().unwrap()).await;
        assert_eq!(found.unwrap(), 7);
    }

    /// A timeout names the condition and the last error.
    #[tokio::test]
    async fn a_timeout_reports_the_last_error() {
        let found = eventually::<()>("a value", Duration::ZERO, async || Err("refused".into())).await;
        let message = found.unwrap_err().to_string();
        assert!(
            message.ends_with("waiting for a value; last seen: refused"),
            "{message}"
        );
    }
}
