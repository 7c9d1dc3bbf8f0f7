//! Adapters from configuration, with their readiness.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bloodraven_bus::{BusOptions, Connection, Credentials, NatsBus};
use bloodraven_controllers::StepContext;
use bloodraven_controllers::topology_manager::group::GroupContext;
use bloodraven_kubernetes::{Client, ConnectOptions, KubernetesStore, StoreOptions};
use bloodraven_mysql::{ClientTls, MysqlDatabase, MysqlOptions, ReplicationTls};
use bloodraven_ports::{AllowedHosts, Clock, Leadership};
use bloodraven_service::config::{CommonConfig, MysqlConfig};
use bloodraven_service::{BoxError, Context, SystemClock};
use bloodraven_sidecars::SidecarClient;

use crate::readiness;

/// How long the last messages of a process may take to reach the stream.
const LAST_WORDS: Duration = Duration::from_secs(3);

/// A program's context with the configuration that all programs share. Code that takes it is compiled once.
pub(crate) type SharedContext = Context<CommonConfig>;

/// What the procedures of a program with database sessions work with.
pub type DatabaseContext = StepContext<MysqlDatabase, KubernetesStore, SystemClock>;

/// What the topology manager looks after a group with.
pub type GroupTools = GroupContext<MysqlDatabase, KubernetesStore, SystemClock, NatsBus<SystemClock>, SidecarClient>;

/// Until when this replica leads, on its monotonic clock, in nanoseconds.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderDeadline(Arc<AtomicU64>);

/// Everything that a program is connected to.
#[derive(Clone)]
pub struct Clients {
    /// The connection to the bus.
    pub connection: Connection,
    /// Sends messages on it.
    pub bus: NatsBus<SystemClock>,
    /// The client of the API server. It writes only while this replica leads.
    pub client: Client,
    /// Whether this replica leads: for adapters that are made by the program itself.
    pub leadership: Leadership,
    /// Until when it does.
    pub(crate) deadline: LeaderDeadline,
    /// The client for what every replica does.
    pub(crate) own_client: Client,
    instance: String,
    /// The hosts that a group's spec may lead this program to.
    pub allowed_hosts: AllowedHosts,
    /// The groups' records.
    pub store: KubernetesStore,
    /// Time.
    pub clock: SystemClock,
    /// The namespace to look at; all when absent.
    pub namespace: Option<String>,
}

impl LeaderDeadline {
    /// It leads until then; no more when that is zero.
    pub(crate) fn lasts(&self, until: Duration) {
        self.0
            .store(u64::try_from(until.as_nanos()).unwrap_or(u64::MAX), Ordering::Release);
    }

    fn leadership(&self, clock: SystemClock) -> Leadership {
        let until = Arc::clone(&self.0);
        Leadership::new(move || clock.monotonic() < Duration::from_nanos(until.load(Ordering::Acquire)))
    }
}

impl Clients {
    /// Connects to the bus and the API server, and keeps the readiness check `bus` true to the connection.
    pub(crate) async fn connect(context: &SharedContext) -> Result<Self, BoxError> {
        let common = &context.config;
        let credentials = common.bus.user.as_ref().map(|user| Credentials {
            user: user.clone(),
            password: common.bus.login_password(),
        });
        let connection = bloodraven_bus::connect(BusOptions {
            urls: common.bus.urls.clone(),
            credentials,
            certificates: common.bus.ca_file.clone(),
            name: context.binary.to_owned(),
        })
        .await?;
        let bus = NatsBus::new(&connection, context.clock).await?;
        let own_client = bloodraven_kubernetes::connect(&ConnectOptions {
            kubeconfig: common.kubernetes.kubeconfig.clone(),
            program: context.binary,
        })
        .await?;
        let deadline = LeaderDeadline::default();
        let leadership = deadline.leadership(context.clock);
        let client = bloodraven_kubernetes::led(&own_client, leadership.clone());
        let options = StoreOptions {
            instance: common.instance.clone(),
            ..StoreOptions::default()
        };
        let store = KubernetesStore::new(client.clone(), context.clock, options);
        in_the_background(context, (&connection, &bus), (&own_client, &store));
        Ok(Self {
            connection,
            bus,
            client,
            leadership,
            deadline,
            own_client,
            instance: common.instance.clone(),
            allowed_hosts: common.mysql.allowed_hosts()?,
            store,
            clock: context.clock,
            namespace: common.kubernetes.namespace.clone(),
        })
    }

    /// The context of steps on databases.
    pub fn step_context(&self, binary: &str, config: &MysqlConfig) -> DatabaseContext {
        let mut options = MysqlOptions::new(
            config.user.clone(),
            config.admin_password(),
            config.replication_user.clone(),
            config.replica_password(),
        );
        options.connect_timeout = config.connect_timeout;
        options.statement_timeout = config.statement_timeout;
        // Says in the server's own tables which replica a session is of.
        options.program_name = format!("bloodraven-{binary}/{}", self.instance);
        (options.tls, options.replication_tls) = encryption(config);
        options.leadership = self.leadership.clone();
        options.allowed_hosts = self.allowed_hosts.clone();
        StepContext::new(MysqlDatabase::new(options), self.store.clone(), self.clock)
    }
}

/// Begins what goes on beside the program's work: the readiness of the bus, and answers about the API server's version and this program's rights.
fn in_the_background(
    context: &SharedContext,
    (connection, bus): (&Connection, &NatsBus<SystemClock>),
    (client, store): (&Client, &KubernetesStore),
) {
    let ready = context.health.check("bus");
    let (checked, cancel) = (connection.clone(), context.cancel.clone());
    let (last_words, last_events) = (bus.clone(), store.clone());
    context.tasks.spawn_loop("bus-readiness", async move {
        cancel
            .run_until_cancelled(readiness::follow_bus(&checked, &ready))
            .await;
        tokio::join!(
            last_words.settled_within(LAST_WORDS),
            last_events.flush_events(LAST_WORDS)
        );
        Ok::<(), BoxError>(())
    });
    let (hinted, cancelled) = (client.clone(), context.cancel.clone());
    context.tasks.spawn("kubernetes-version", async move {
        let hint = cancelled.run_until_cancelled(bloodraven_kubernetes::version_hint(&hinted));
        if let Some(Some(hint)) = hint.await {
            tracing::info!(hint, "the API server is older than recommended");
        }
    });
    let (asked, asking) = (connection.clone(), client.clone());
    let cancelled = context.cancel.clone();
    context.tasks.spawn("rights", async move {
        cancelled
            .run_until_cancelled(crate::rights::answer(asked, asking))
            .await;
    });
}

/// How sessions and replicas are connected. What is configured for replicas themselves replaces what they have.
fn encryption(config: &MysqlConfig) -> (ClientTls, ReplicationTls) {
    let (own, replicas) = (&config.tls, &config.replication_tls);
    let sessions = ClientTls {
        mode: own.mode,
        authority: own.ca_file.clone(),
        certificate: own.cert_file.clone().zip(own.key_file.clone()),
    };
    let channels = ReplicationTls {
        channel: config.channel_tls(),
        replaces_equal_checks: replicas.mode.is_some() || replicas.ca_file.is_some(),
    };
    (sessions, channels)
}
