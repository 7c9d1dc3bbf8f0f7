//! Leading: of several replicas of a program one acts, and the others stand by, connected and ready.
//!
//! ```text
//! start ─► Clients ─► Lease: Candidate ──leads──► term: the program's own part ──asked to stop──► ended ─► Lease given back
//!                         ▲                          │ time over, or another one leads
//!                         └────────── dropped ◄──────┘
//! ```
//!
//! What a replica does while it leads is begun with its term and ends with it. When it is asked to stop, its tasks finish what they have
//! begun while the Lease is still renewed, and it is given back when nothing of them is left (report B46). When the time is over they are
//! dropped at once, and what they were about to send is not sent: [`Leadership`](bloodraven_ports::Leadership).

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::leading::{self, Terms};
use bloodraven_failover::leadership::{Candidate, request_limit};
use bloodraven_kubernetes::KubernetesLeaders;
use bloodraven_ports::LeaderError;
use bloodraven_service::config::{CommonConfig, Config};
use bloodraven_service::{BoxError, Context, Heartbeat, ReadinessCheck, Term};
use bloodraven_types::{LeaseDuration, ReplicaIdentity};
use futures::future::{BoxFuture, FutureExt as _};

use crate::clients::{Clients, SharedContext};

/// 1 for the replica that acts.
const LEADER: &str = "bloodraven_leader";
/// The loop goes round several times in each Lease.
const HEARTBEAT: Duration = Duration::from_secs(60);
/// What tells one run of the machine from the next.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Begins what a program does while it leads.
type Act = Box<dyn Fn(SharedContext, Clients) -> BoxFuture<'static, Result<(), BoxError>> + Send>;

/// Connects, and lets `act` do what this program does whenever this replica leads. `act` begins that and returns; it is called anew for
/// each term.
///
/// # Errors
/// When the configuration makes no client.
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

/// [`compete`] as a boxed future: the body of an `async fn` would be compiled in each program that awaits it.
fn start(context: SharedContext, act: Act) -> BoxFuture<'static, Result<(), BoxError>> {
    compete(context, act).boxed()
}

/// The part of [`lead`] that is the same in every program.
async fn compete(context: SharedContext, act: Act) -> Result<(), BoxError> {
    metrics::describe_gauge!(
        LEADER,
        "1 on the replica of a binary that acts, 0 on those that stand by."
    );
    let ready = context.health.check("leadership");
    let clients = Clients::connect(&context).await?;
    let common = &context.config;
    let duration = LeaseDuration::from_duration(common.leader.lease_duration);
    let store = KubernetesLeaders::new(
        clients.own_client.clone(),
        common.leader.namespace.as_deref(),
        &name(context.binary, common),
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
        heartbeat: context.health.heartbeat("leadership", HEARTBEAT),
        process: context,
        clients,
        act,
    };
    tasks.spawn_loop("leadership", async move {
        let changes = store.changes();
        leading::lead((store, clock), candidate, terms, (changes, cancel.cancelled())).await;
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
            "this replica leads no more, as it has not renewed its lease in time; what it had in hand is dropped"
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
        tracing::warn!(binary = self.process.binary, %error, "who leads is not known; it is asked for until there is an answer");
    }
}

/// This process among the replicas of its program.
fn candidate(context: &SharedContext, duration: LeaseDuration) -> Candidate {
    let own = ReplicaIdentity {
        instance: context.config.instance.clone(),
        process: context.ids.fresh().to_string(),
        boot: std::fs::read_to_string(BOOT_ID).ok().map(|id| id.trim().to_owned()),
    };
    Candidate::new(own, duration)
}

/// The Lease's name: replicas that look after one namespace only compete with others of that namespace.
fn name(binary: &str, common: &CommonConfig) -> String {
    match &common.kubernetes.namespace {
        Some(namespace) => format!("bloodraven-{binary}.{namespace}"),
        None => format!("bloodraven-{binary}"),
    }
}
