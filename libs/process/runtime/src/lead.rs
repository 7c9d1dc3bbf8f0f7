//! Leader election: one replica of a controller is active, and the others stand by, connected and ready.
//!
//! ```text
//! start ─► Clients ─► Lease: Candidate ──leads──► term: the controller's work ──asked to stop──► ended ─► Lease released
//!                         ▲                          │ term expired, or another replica leads
//!                         └────────── dropped ◄──────┘
//! ```
//!
//! A leader's work starts and ends with its term. At shutdown, its tasks finish their work while the Lease is still
//! renewed, and the Lease is released once all have exited (report B46). If the term expires, they are dropped
//! immediately and their pending requests are not sent; see [`Leadership`](bloodraven_ports::Leadership).
//!
//! The election has its own thread and its own connection to the API server. If its renewals queued behind the work of
//! a busy leader, the term would expire and all of that work would start again.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::leading::{self, TermCallbacks};
use bloodraven_kubernetes::KubernetesLeaders;
use bloodraven_lease::leadership::{Candidate, request_timeout};
use bloodraven_ports::LeaderError;
use bloodraven_service::config::{CommonConfig, Config};
use bloodraven_service::{BoxError, Context, Heartbeat, ReadinessCheck, Term};
use bloodraven_types::{LeaseDuration, ReplicaIdentity};
use futures::future::{BoxFuture, FutureExt as _};
use tokio::runtime::{Builder, Handle, Runtime};
use tracing::Instrument as _;

use crate::clients::{Clients, SharedContext, connect_to_api_server};

/// 1 on the active replica.
const LEADER_METRIC: &str = "bloodraven_leader";
/// The election loop runs several times per Lease duration, well within this limit.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60);
/// Distinguishes one boot of the machine from the next.
const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// Starts a controller's work for one term.
type TermStarter = Box<dyn Fn(SharedContext, Clients) -> BoxFuture<'static, Result<(), BoxError>> + Send>;

/// Connects, then calls `act` at the start of each term in which this replica leads. `act` starts the controller's work
/// and returns.
///
/// # Errors
/// If the clients cannot be created from the configuration.
pub async fn run_as_leader<C, F, Fut>(context: Context<C>, act: F) -> Result<(), BoxError>
where
    C: Config,
    F: Fn(Context<C>, Clients) -> Fut + Send + 'static,
    Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let config = Arc::clone(&context.config);
    let common = context.with_config(Arc::new(config.common().clone()));
    let act = move |term: SharedContext, clients| act(term.with_config(Arc::clone(&config)), clients).boxed();
    run_election_boxed(common, Box::new(act)).await
}

/// [`run_election`] as a boxed future. The body of an `async fn` would be compiled in every binary that awaits it.
fn run_election_boxed(context: SharedContext, act: TermStarter) -> BoxFuture<'static, Result<(), BoxError>> {
    run_election(context, act).boxed()
}

/// The part of [`run_as_leader`] that is the same in every controller.
async fn run_election(context: SharedContext, act: TermStarter) -> Result<(), BoxError> {
    metrics::describe_gauge!(
        LEADER_METRIC,
        "1 on the leader replica of a binary, 0 on standby replicas."
    );
    let ready = context.health.register_check("leadership");
    let clients = Clients::connect(&context).await?;
    let common = &context.config;
    let duration = LeaseDuration::from_duration(common.leader.lease_duration);
    let thread = ElectionThread::start()?;
    let connecting = context.clone();
    let client = thread
        .handle
        .spawn(async move { connect_to_api_server(&connecting).await });
    let store = KubernetesLeaders::new(
        client.await??,
        common.leader.namespace.as_deref(),
        &lease_name(context.binary, common),
        context.clock,
        request_timeout(duration),
    );
    let (candidate, clock, binary) = (candidate(&context, duration), context.clock, context.binary);
    let (tasks, cancel) = (context.tasks.clone(), context.cancel.clone());
    metrics::gauge!(LEADER_METRIC, "binary" => binary).set(0.0);
    let terms = ProcessTerms {
        lease: store.full_name(),
        term: None,
        ready,
        heartbeat: context.health.register_heartbeat("leadership", HEARTBEAT_TIMEOUT),
        process: context,
        clients,
        act,
        workers: Handle::current(),
    };
    let election = async move {
        let changes = store.changes();
        leading::run_leader_election(store, clock, candidate, terms, changes, cancel.cancelled()).await;
        metrics::gauge!(LEADER_METRIC, "binary" => binary).set(0.0);
    };
    tasks.spawn_loop("leadership", async move {
        let ended = thread.handle.spawn(election.in_current_span()).await;
        drop(thread);
        ended
    });
    Ok(())
}

/// A runtime with a single thread, which stops when this is dropped.
struct ElectionThread {
    handle: Handle,
    runtime: Option<Runtime>,
}

impl ElectionThread {
    fn start() -> std::io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name("election").enable_all().build()?;
        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }
}

impl Drop for ElectionThread {
    fn drop(&mut self) {
        // A runtime's own `drop` blocks, which is not allowed in a task.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// The terms of this process.
struct ProcessTerms {
    process: SharedContext,
    clients: Clients,
    act: TermStarter,
    /// The runtime on which the work of a term runs.
    workers: Handle,
    lease: String,
    term: Option<Term>,
    ready: ReadinessCheck,
    heartbeat: Heartbeat,
}

impl TermCallbacks for ProcessTerms {
    fn heartbeat(&mut self) {
        self.heartbeat.beat();
    }

    fn set_term_end(&mut self, until: Duration) {
        self.clients.deadline.set_term_end(until);
    }

    fn begin_term(&mut self, api_failed_at: Option<Duration>) {
        self.clients.api_failed_at = api_failed_at;
        let binary = self.process.binary;
        tracing::info!(binary, lease = self.lease, "this replica leads");
        metrics::gauge!(LEADER_METRIC, "binary" => binary).set(1.0);
        let _workers = self.workers.enter();
        let (context, term) = self.process.start_term();
        let (ready, acts) = (self.ready.clone(), (self.act)(context.clone(), self.clients.clone()));
        context.tasks.spawn("main", async move {
            acts.await?;
            ready.set_ready();
            Ok::<(), BoxError>(())
        });
        self.term = Some(term);
    }

    async fn abort_term(&mut self) {
        let binary = self.process.binary;
        tracing::warn!(
            binary,
            lease = self.lease,
            "lost leadership because the Lease was not renewed in time; work in progress is dropped"
        );
        metrics::gauge!(LEADER_METRIC, "binary" => binary).set(0.0);
        if let Some(term) = self.term.take() {
            term.abort();
            term.wait_for_tasks().await;
        }
    }

    async fn wait_for_work(&mut self) {
        if let Some(term) = &self.term {
            term.wait_for_tasks().await;
        }
    }

    fn on_other_leader(&mut self, leader: &ReplicaIdentity) {
        tracing::info!(binary = self.process.binary, lease = self.lease, %leader, "another replica leads; this one stands by");
        self.ready.set_ready();
    }

    fn on_leader_unknown(&mut self, error: &LeaderError) {
        tracing::warn!(binary = self.process.binary, %error, "cannot determine the leader; retrying");
    }
}

/// This process as a candidate in its controller's election.
fn candidate(context: &SharedContext, duration: LeaseDuration) -> Candidate {
    let own = ReplicaIdentity {
        instance: context.config.instance.clone(),
        process: context.ids.next_id().to_string(),
        boot: std::fs::read_to_string(BOOT_ID_PATH)
            .ok()
            .map(|id| id.trim().to_owned()),
    };
    Candidate::new(own, duration)
}

/// The Lease's name. Replicas that watch a single namespace compete only with others for the same namespace.
fn lease_name(binary: &str, common: &CommonConfig) -> String {
    match &common.kubernetes.namespace {
        Some(namespace) => format!("bloodraven-{binary}.{namespace}"),
        None => format!("bloodraven-{binary}"),
    }
}
