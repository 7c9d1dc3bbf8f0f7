//! Logging. Each line is one event plus the fields of its spans, so a run's failover group is set once, on the span.
//!
//! ```text
//! {"time":"2026-12-01T10:00:00.123456Z","level":"INFO","msg":"promotion confirmed: site is writable","fg":"default/orders",
//!  "logger":"bloodraven_promoter::promote","binary":"promoter","runId":"…","site":"west"}
//! ```
//!
//! `time`, `level`, `msg` and `fg` (the failover group, `namespace/name`) come first, in this order. Keys are
//! camelCase, even where the code uses `run_id`. `error` fields carry the whole chain of causes. `msg` is constant, and
//! variable data goes in fields. Lines are written to standard error.

mod json;

pub use json::JsonLayer;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal;

use tracing_subscriber::filter::ParseError;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{EnvFilter, Layer};

use crate::config::{LogConfig, LogFormat};

/// Silences client libraries' own logging of failed requests. Callers log the outcome, and an expected rejection or a
/// transient outage is not an error. rustls would also warn at every login of a client that sends an IP address as the
/// server name, as PHP does. The configured filter takes precedence.
const QUIET_CLIENTS_FILTER: &str = "kube_client::client::builder=off,rustls::msgs::handshake=error";

/// The log target that is named after each component, and the modules with that component's logic.
const COMPONENT_LOG_TARGETS: [(&str, &str); 10] = [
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
    ("bloodraven_topology_manager", "bloodraven_controllers::replica"),
];

/// Why logging could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The filter is invalid. Configuration validation normally catches this first.
    #[error("the log filter {filter:?} is not valid")]
    Filter {
        /// The filter as configured.
        filter: String,
        /// The parse error.
        #[source]
        source: ParseError,
    },
    /// Logging was already initialized.
    #[error("logging is already initialized")]
    AlreadyInitialized(#[from] TryInitError),
}

/// The exit code after a panic (`EX_SOFTWARE` in sysexits).
const PANIC_EXIT_CODE: i32 = 70;

/// Initializes logging, and installs a hook that logs a panic in any thread as an error and exits the process.
///
/// # Errors
///
/// [`TelemetryError`] if the filter is invalid or logging was already initialized.
pub fn init(binary: &str, config: &LogConfig) -> Result<(), TelemetryError> {
    let directives = translate_component_targets(&config.filter) + &config.filter;
    let filter = EnvFilter::builder()
        .parse(format!("{QUIET_CLIENTS_FILTER},{directives}"))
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

/// Repeats each directive that names a component for the modules with its logic, each followed by a comma.
fn translate_component_targets(filter: &str) -> String {
    let directives = filter.split(',').map(str::trim);
    let added = directives.flat_map(|directive| {
        let end = directive.find([':', '=', '[']).unwrap_or(directive.len());
        let (name, rest) = directive.split_at(end);
        let targets = COMPONENT_LOG_TARGETS.iter().filter(move |(target, _)| *target == name);
        targets.map(move |(_, module)| format!("{module}{rest},"))
    });
    added.collect()
}

/// Logs a panic as a normal line, so that it does not break the JSON stream, and exits immediately. Every component
/// must survive being killed anyway, whereas the state after a panic is unknown and a process that silently lost a task
/// would look healthy. A panic that a server caused in its client library becomes that connection's error instead.
fn exit_on_panic(info: &std::panic::PanicHookInfo<'_>) {
    if bloodraven_ports::is_panic_contained() {
        return;
    }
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
    tracing::info!(target: "bloodraven_service::run", exitCode = PANIC_EXIT_CODE, ending = "Panicked", "ended");
    std::process::exit(PANIC_EXIT_CODE);
}

#[cfg(test)]
mod tests {
    use super::translate_component_targets;

    /// A directive for a component also applies to its logic in the controllers crate. Other directives are not
    /// rewritten.
    #[test]
    fn a_component_filter_applies_to_its_steps() {
        assert_eq!(
            translate_component_targets("warn, bloodraven_fencer=debug,kube=off,bloodraven_topology_manager=info"),
            "bloodraven_controllers::fencer=debug,bloodraven_controllers::topology_manager=info,bloodraven_controllers::replica=info,"
        );
        assert_eq!(translate_component_targets("info"), "");
    }
}
