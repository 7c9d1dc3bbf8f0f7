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

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::leading::{self, Terms};
use bloodraven_failover::ownership::leadership::{Candidate, request_limit};
use bloodraven_kubernetes::KubernetesLeaders;
use bloodraven_ports::LeaderError;
use bloodraven_service::config::{CommonConfig, Config};
use bloodraven_service::{BoxError, Context, Heartbeat, ReadinessCheck, Term};
use bloodraven_types::{LeaseDuration, ReplicaIdentity};
use futures::future::{BoxFuture, FutureExt as _};

use crate::clients::{Clients, SharedContext};

/// 1 on the active replica.
const LEADER: &str = "bloodraven_leader";
/// The election loop runs several times per Lease duration, well within this limit.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60);
/// Distinguishes one boot of the machine from the next.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Starts a controller's work for one term.
type Act = Box<dyn Fn(SharedContext, Clients) -> BoxFuture<'static, Result<(), BoxError>> + Send>;

/// Connects, then calls `act` at the start of each term in which this replica leads. `act` starts the controller's work
/// and returns.
///
/// # Errors
/// If the clients cannot be created from the configuration.
pub async fn lead<C, F, Fut>(context: Context<C>, act: F) -> Result<(), BoxError>
where
    C: Config,
    F: Fn(Context<C>, Clients) -> Fut + Send + 'static,
    Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let config = Arc::clone(&context.config);
    let common = context.with_config(Arc::new(config.common().clone()));
    let act = move |term: SharedContext, clients| act(term.with_config(Arc::clone(&config)), clients).boxed();
    start(common, Box::new(act)).await
}

/// [`run_election`] as a boxed future. The body of an `async fn` would be compiled in every binary that awaits it.
fn start(context: SharedContext, act: Act) -> BoxFuture<'static, Result<(), BoxError>> {
    run_election(context, act).boxed()
}

/// The part of [`lead`] that is the same in every controller.
async fn run_election(context: SharedContext, act: Act) -> Result<(), BoxError> {
    metrics::describe_gauge!(LEADER, "1 on the leader replica of a binary, 0 on standby replicas.");
    let ready = context.health.check("leadership");
    let clients = Clients::connect(&context).await?;
    let common = &context.config;
    let duration = LeaseDuration::from_duration(common.leader.lease_duration);
    let store = KubernetesLeaders::new(
        clients.own_client.clone(),
        common.leader.namespace.as_deref(),
        &lease_name(context.binary, common),
        context.clock,
        request_limit(duration),
    );
    let (candidate, clock, binary) = (candidate(&context, duration), context.clock, context.binary);
    let (tasks, cancel) = (context.tasks.clone(), context.cancel.clone());
    metrics::gauge!(LEADER, "binary" => binary).set(0.0);
    let terms = ProcessTerms {
        lease: store.full_name(),
        term: None,
        ready,
        heartbeat: context.health.heartbeat("leadership", HEARTBEAT_TIMEOUT),
        process: context,
        clients,
        act,
    };
    tasks.spawn_loop("leadership", async move {
        let changes = store.changes();
        leading::lead(store, clock, candidate, terms, changes, cancel.cancelled()).await;
        metrics::gauge!(LEADER, "binary" => binary).set(0.0);
    });
    Ok(())
}

/// The terms of this process.
struct ProcessTerms {
    process: SharedContext,
    clients: Clients,
    act: Act,
    lease: String,
    term: Option<Term>,
    ready: ReadinessCheck,
    heartbeat: Heartbeat,
}

impl Terms for ProcessTerms {
    fn beat(&mut self) {
        self.heartbeat.beat();
    }

    fn lasts(&mut self, until: Duration) {
        self.clients.deadline.lasts(until);
    }

    fn begin(&mut self) {
        let binary = self.process.binary;
        tracing::info!(binary, lease = self.lease, "this replica leads");
        metrics::gauge!(LEADER, "binary" => binary).set(1.0);
        let (context, term) = self.process.term();
        let (ready, acts) = (self.ready.clone(), (self.act)(context.clone(), self.clients.clone()));
        context.tasks.spawn("main", async move {
            acts.await?;
            ready.ready();
            Ok::<(), BoxError>(())
        });
        self.term = Some(term);
    }

    async fn abandon(&mut self) {
        let binary = self.process.binary;
        tracing::warn!(
            binary,
            lease = self.lease,
            "lost leadership because the Lease was not renewed in time; work in progress is dropped"
        );
        metrics::gauge!(LEADER, "binary" => binary).set(0.0);
        if let Some(term) = self.term.take() {
            term.abandon();
            term.ended().await;
        }
    }

    async fn ended(&mut self) {
        if let Some(term) = &self.term {
            term.ended().await;
        }
    }

    fn follow(&mut self, leader: &ReplicaIdentity) {
        tracing::info!(binary = self.process.binary, lease = self.lease, %leader, "another replica leads; this one stands by");
        self.ready.ready();
    }

    fn unknown(&mut self, error: &LeaderError) {
        tracing::warn!(binary = self.process.binary, %error, "cannot determine the leader; retrying");
    }
}

/// This process as a candidate in its controller's election.
fn candidate(context: &SharedContext, duration: LeaseDuration) -> Candidate {
    let own = ReplicaIdentity {
        instance: context.config.instance.clone(),
        process: context.ids.fresh().to_string(),
        boot: std::fs::read_to_string(BOOT_ID).ok().map(|id| id.trim().to_owned()),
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
