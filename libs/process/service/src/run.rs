//! The startup and shutdown sequence of every component.
//!
//! ```text
//! crypto provider ─► arguments ─► configuration ─► logging ─► metrics ─► build info line ─► signals ─► admin endpoints
//!   ─► body ─► until a signal, a failure or the end of all work ─► drain under the grace period ─► exit code
//! ```

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::admin;
use crate::args::{self, CommonArgs};
use crate::clock::SystemClock;
use crate::config::{Config, Loaded, Sources, load};
use crate::error::{BoxError, format_error_chain};
use crate::health::Health;
use crate::ids::IdSource;
use crate::metrics::{self, Buckets, MessageCounter, MetricsHandle};
use crate::shutdown::{self, ShutdownOutcome};
use crate::tasks::{TaskOutput, Tasks};
use crate::telemetry;

/// Usage error (`EX_USAGE` in sysexits).
const USAGE_EXIT_CODE: u8 = 64;
/// The operating system refused an address, a thread or a signal handler (`EX_OSERR` in sysexits).
const OS_ERROR_EXIT_CODE: u8 = 71;

/// The context passed to a component's main function.
#[derive(Clone, Debug)]
pub struct Context<C> {
    /// The configuration.
    pub config: Arc<C>,
    /// The component's name.
    pub binary: &'static str,
    /// Cancelled on shutdown; every loop must exit on it. Cancelling it stops the process.
    pub cancel: CancellationToken,
    /// Spawns supervised tasks.
    pub tasks: Tasks,
    /// Registers readiness checks and heartbeats.
    pub health: Health,
    /// Counts handled messages.
    pub messages: MessageCounter,
    /// The system clock.
    pub clock: SystemClock,
    /// Generates unique ids.
    pub ids: IdSource,
}

impl<C> Context<C> {
    /// Clones the context with a different configuration, such as only the shared sections.
    pub fn with_config<D>(&self, config: Arc<D>) -> Context<D> {
        Context {
            config,
            binary: self.binary,
            cancel: self.cancel.clone(),
            tasks: self.tasks.clone(),
            health: self.health.clone(),
            messages: self.messages.clone(),
            clock: self.clock,
            ids: self.ids,
        }
    }
}

/// A component to run.
#[derive(Clone, Debug)]
pub struct Service {
    name: &'static str,
    version: &'static str,
    purpose: &'static str,
    buckets: Vec<Buckets>,
    describe: Vec<fn()>,
    args: Option<Vec<OsString>>,
    flags: Option<CommonArgs>,
}

/// Runs a component as a [`Service`] with default options.
pub fn run<C, F, Fut>(name: &'static str, version: &'static str, purpose: &'static str, body: F) -> ExitCode
where
    C: Config,
    F: FnOnce(Context<C>) -> Fut + Send + 'static,
    Fut: Future + Send + 'static,
    Fut::Output: TaskOutput,
{
    Service::new(name, version, purpose).run(body)
}

impl Service {
    /// `purpose` is one sentence, shown in `--help` and in the first log line.
    pub fn new(name: &'static str, version: &'static str, purpose: &'static str) -> Self {
        Self {
            name,
            version,
            purpose,
            buckets: Vec::new(),
            describe: Vec::new(),
            args: None,
            flags: None,
        }
    }

    /// Gives a histogram buckets other than [`metrics::SECONDS_BUCKETS`].
    #[must_use]
    pub fn buckets(mut self, histogram: &'static str, bounds: &'static [f64]) -> Self {
        self.buckets.push((histogram, bounds));
        self
    }

    /// Calls `describe` after the metrics recorder is installed. Each crate with metrics has such a function.
    #[must_use]
    pub fn describe(mut self, describe: fn()) -> Self {
        self.describe.push(describe);
        self
    }

    /// Overrides the process arguments, for tests.
    #[must_use]
    pub fn with_args(mut self, args: Vec<OsString>) -> Self {
        self.args = Some(args);
        self
    }

    /// Passes the shared flags of a binary that parses its own command line.
    #[must_use]
    pub fn with_flags(mut self, flags: CommonArgs) -> Self {
        self.flags = Some(flags);
        self
    }

    /// Runs the body until a signal, a failure, or the end of the body and all tasks it has spawned.
    ///
    /// Exit codes: 0 clean shutdown, 1 a task failed or did not stop in time, 64 usage or configuration error, 70
    /// panic, 71 operating system error at startup, 128 + n immediate exit on a second signal n.
    pub fn run<C, F, Fut>(self, body: F) -> ExitCode
    where
        C: Config,
        F: FnOnce(Context<C>) -> Fut + Send + 'static,
        Fut: Future + Send + 'static,
        Fut::Output: TaskOutput,
    {
        ExitCode::from(self.run_to_code(body))
    }

    /// [`Service::run`] with the exit code as a number.
    pub fn run_to_code<C, F, Fut>(mut self, body: F) -> u8
    where
        C: Config,
        F: FnOnce(Context<C>) -> Fut + Send + 'static,
        Fut: Future + Send + 'static,
        Fut::Output: TaskOutput,
    {
        // An error means that a provider is already installed, which is fine.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let loaded = match self.configure::<C>() {
            Ok(loaded) => loaded,
            Err(code) => return code,
        };
        let started = telemetry::init(self.name, &loaded.config.common().log).map_err(BoxError::from);
        let metrics = match started.and_then(|()| metrics::install(&self.buckets)) {
            Ok(metrics) => metrics,
            Err(error) => return self.report_startup_failure(error.as_ref()),
        };
        metrics::register_common_metrics(self.name, self.version);
        self.describe.iter().for_each(|describe| describe());
        self.log_start(&loaded);
        if let Err(error) = crate::limits::raise_open_file_limit() {
            tracing::warn!(%error, "cannot raise the limit on open files; each group needs about ten");
        }
        let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => return self.report_startup_failure(&error),
        };
        let ending = runtime.block_on(self.run_until_shutdown(loaded, metrics, body));
        // Blocked threads must not delay the exit. The tasks have already been awaited.
        runtime.shutdown_background();
        match ending {
            Ok(ending) => {
                tracing::info!(exitCode = ending.exit_code(), ending = ?ending, "ended");
                ending.exit_code()
            }
            Err(error) => self.report_startup_failure(error.as_ref()),
        }
    }

    /// Parses the arguments and loads the configuration. `Err` holds the exit code; any output is already printed.
    fn configure<C: Config>(&mut self) -> Result<Loaded<C>, u8> {
        let args = self.args.take().unwrap_or_else(|| std::env::args_os().collect());
        let parse = || args::parse(self.name, self.version, self.purpose, args);
        let args = self.flags.take().map_or_else(parse, Ok).map_err(|error| {
            // A failed write to the terminal cannot be reported anywhere.
            let _ = error.print();
            if error.use_stderr() { USAGE_EXIT_CODE } else { 0 }
        })?;
        let mut sources = Sources::from_process();
        args.add_to(&mut sources);
        let loaded = load::<C>(&sources).map_err(|errors| {
            if let Some(effective) = errors.effective.as_ref().filter(|_| args.print_config) {
                let _ = write!(std::io::stdout(), "{effective}");
            }
            let _ = writeln!(std::io::stderr(), "{}: {errors}", self.name);
            USAGE_EXIT_CODE
        })?;
        if args.print_config {
            let _ = write!(std::io::stdout(), "{}", loaded.show());
            return Err(0);
        }
        Ok(loaded)
    }

    fn log_start<C: Config>(&self, loaded: &Loaded<C>) {
        let instance = &loaded.config.common().instance;
        tracing::info!(
            version = self.version,
            purpose = self.purpose,
            instance,
            pid = std::process::id(),
            "starting"
        );
        if !loaded.ignored_variables.is_empty() {
            tracing::warn!(
                variables = loaded.ignored_variables.join(", "),
                "ignoring environment variables that match no configuration key"
            );
        }
    }

    fn report_startup_failure(&self, error: &(dyn std::error::Error + 'static)) -> u8 {
        let text = format_error_chain(error);
        if tracing::dispatcher::has_been_set() {
            tracing::error!(error = text, "cannot start");
        } else {
            let _ = writeln!(std::io::stderr(), "{}: cannot start: {text}", self.name);
        }
        OS_ERROR_EXIT_CODE
    }

    async fn run_until_shutdown<C, F, Fut>(
        &self,
        loaded: Loaded<C>,
        metrics: MetricsHandle,
        body: F,
    ) -> Result<ShutdownOutcome, BoxError>
    where
        C: Config,
        F: FnOnce(Context<C>) -> Fut + Send + 'static,
        Fut: Future + Send + 'static,
        Fut::Output: TaskOutput,
    {
        let signals = shutdown::install_signal_handlers()?;
        metrics.spawn_upkeep();
        let grace = loaded.config.common().shutdown_grace;
        let (health, stop_admin, cancel) = (Health::default(), CancellationToken::new(), CancellationToken::new());
        let address = loaded.config.common().admin.address;
        let address = admin::serve(address, health.clone(), metrics, loaded.show(), stop_admin.clone())
            .await
            .map_err(|error| format!("admin.address = {address}: {error}"))?;
        let (tasks, failures) = Tasks::new(cancel.clone());
        let context = Context {
            config: Arc::new(loaded.config),
            binary: self.name,
            cancel: cancel.clone(),
            tasks: tasks.clone(),
            health,
            messages: MessageCounter::new(self.name),
            clock: SystemClock::new(),
            ids: IdSource::default(),
        };
        tracing::info!(%address, "admin endpoints are served");
        spawn_body(context, body);
        let ending = shutdown::supervise(&tasks, failures, &cancel, signals, grace).await;
        stop_admin.cancel();
        Ok(ending)
    }
}

/// Spawns the body as the first task, and marks the process not ready when shutdown begins.
fn spawn_body<C, F, Fut>(context: Context<C>, body: F)
where
    C: Config,
    F: FnOnce(Context<C>) -> Fut + Send + 'static,
    Fut: Future + Send + 'static,
    Fut::Output: TaskOutput,
{
    let (health, cancel) = (context.health.clone(), context.cancel.clone());
    tokio::spawn(async move {
        cancel.cancelled().await;
        health.mark_stopping();
    });
    let (health, tasks) = (context.health.clone(), context.tasks.clone());
    tasks.spawn("main", async move {
        let result = body(context).await.into_result();
        health.mark_started();
        result
    });
}
