//! Logs. A line is an event; the fields of its spans come with it, so the failover group of a run is given once, on the span.
//!
//! ```text
//! {"time":"2026-12-01T10:00:00.123456Z","level":"INFO","msg":"promotion confirmed: site is writable","fg":"default/orders",
//!  "logger":"bloodraven_promoter::promote","binary":"promoter","runId":"…","site":"west"}
//! ```
//!
//! `time`, `level`, `msg` and `fg` (the failover group, `namespace/name`) come first and in this order; keys are camelCase,
//! also where the code says `run_id`. `error` fields carry the whole chain of causes. `msg` texts are stable, what varies is a
//! field. Lines go to the standard error stream.

mod json;

pub use json::JsonLayer;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal;

use tracing_subscriber::filter::ParseError;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{EnvFilter, Layer};

use crate::config::{LogConfig, LogFormat};

/// What client libraries would log by themselves, of requests whose callers log what becomes of them: a refusal that is
/// expected, or an outage that is waited out, is no error. The configured filter goes before it.
const QUIET: &str = "kube_client::client::builder=off";

/// The crates that held the programs' steps in the first release, and where these are. Filters by the old names still work.
const MOVED: [(&str, &str); 10] = [
    ("bloodraven_executor", "bloodraven_controllers"),
    ("bloodraven_admission", "bloodraven_controllers::admission"),
    (
        "bloodraven_dragonfly_promoter",
        "bloodraven_controllers::dragonfly_promoter",
    ),
    ("bloodraven_fencer", "bloodraven_controllers::fencer"),
    ("bloodraven_lag_watcher", "bloodraven_controllers::lag_watcher"),
    ("bloodraven_promoter", "bloodraven_controllers::promoter"),
    ("bloodraven_publisher", "bloodraven_controllers::publisher"),
    ("bloodraven_sidecar", "bloodraven_controllers::sidecar"),
    ("bloodraven_status_writer", "bloodraven_controllers::status_writer"),
    (
        "bloodraven_topology_manager",
        "bloodraven_controllers::topology_manager",
    ),
];

/// Why logging could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The filter is not valid; validation finds this before.
    #[error("the log filter {filter:?} is not valid")]
    Filter {
        /// The filter as configured.
        filter: String,
        /// What is wrong with it.
        #[source]
        source: ParseError,
    },
    /// Something has set up logging before.
    #[error("logging is set up already")]
    Installed(#[from] TryInitError),
}

/// The exit code after a panic: the software error of sysexits.
const PANICKED: i32 = 70;

/// Sets up logging for the process, and lets a panic in any thread be logged as an error and end the process.
///
/// # Errors
///
/// [`TelemetryError`], when the filter is wrong or logging was set up before.
pub fn init(binary: &str, config: &LogConfig) -> Result<(), TelemetryError> {
    let filter = EnvFilter::builder()
        .parse(format!("{QUIET},{}{}", moved(&config.filter), config.filter))
        .map_err(|source| TelemetryError::Filter {
            filter: config.filter.clone(),
            source,
        })?;
    let layer = match config.format {
        LogFormat::Json => {
            let json = JsonLayer::new(std::io::stderr).with_field("binary", binary);
            config
                .fields
                .iter()
                .fold(json, |json, (name, value)| json.with_field(name, value))
                .boxed()
        }
        LogFormat::Text => tracing_subscriber::fmt::layer()
            .with_writer(std::io::stderr)
            .with_ansi(std::io::stderr().is_terminal())
            .boxed(),
    };
    tracing_subscriber::registry()
        .with(layer.with_filter(filter))
        .try_init()?;
    std::panic::set_hook(Box::new(exit_on_panic));
    Ok(())
}

/// The directives that name a crate whose code has moved, once more for where it is, each with a comma behind it.
fn moved(filter: &str) -> String {
    let directives = filter.split(',').map(str::trim);
    let moved = directives.filter_map(|directive| {
        let end = directive.find([':', '=', '[']).unwrap_or(directive.len());
        let (name, rest) = directive.split_at(end);
        let (_, place) = MOVED.iter().find(|(old, _)| *old == name)?;
        Some(format!("{place}{rest},"))
    });
    moved.collect()
}

/// A panic is one line like any other, so that it does not break the JSON stream. The process ends at once, as after a kill, which every
/// program has to survive: it is not known what state the panic has left, and one that has lost a task unseen would look healthy.
/// Nothing unwinds, so a release build, which cannot, does what the tests see.
fn exit_on_panic(info: &std::panic::PanicHookInfo<'_>) {
    let location = info.location().map(ToString::to_string).unwrap_or_default();
    let message = info.payload_as_str().unwrap_or("no message");
    let thread = std::thread::current();
    // Empty unless RUST_BACKTRACE asks for it.
    let backtrace = Backtrace::capture();
    let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string());
    tracing::error!(
        error = message,
        location,
        thread = thread.name().unwrap_or("unnamed"),
        backtrace,
        "panic"
    );
    tracing::info!(target: "bloodraven_service::run", exitCode = PANICKED, ending = "Panicked", "ended");
    std::process::exit(PANICKED);
}

#[cfg(test)]
mod tests {
    use super::moved;

    /// A filter by a program's name also holds for its steps, which are in another crate; what is said of others stays alone.
    #[test]
    fn filters_by_program_hold_for_its_steps() {
        assert_eq!(
            moved("warn, bloodraven_fencer=debug,bloodraven_executor,kube=off,bloodraven_topology_manager::group=info"),
            "bloodraven_controllers::fencer=debug,bloodraven_controllers,bloodraven_controllers::topology_manager::group=info,"
        );
        assert_eq!(moved("info"), "");
    }
}
