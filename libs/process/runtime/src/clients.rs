//! Builds the adapters from the configuration, and tracks their readiness.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bloodraven_bus::{BusOptions, Connection, Credentials, NatsBus};
use bloodraven_controllers::StepContext;
use bloodraven_controllers::topology_manager::group::GroupContext;
use bloodraven_kubernetes::{Client, ConnectOptions, KubernetesSecrets, KubernetesStore, StoreOptions};
use bloodraven_mysql::{ClientTls, MysqlDatabase, MysqlOptions, ReplicationTls};
use bloodraven_ports::{AllowedHosts, Clock, GroupSecrets, Leadership, Policy};
use bloodraven_service::config::{CommonConfig, MysqlConfig};
use bloodraven_service::{BoxError, Context, SystemClock};
use bloodraven_sidecar_api::SidecarClient;

use crate::{readiness, security};

/// How long a process's last messages may take to reach the stream at shutdown.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// A controller's context with only the shared configuration. It is not generic, so code that takes it is compiled
/// once.
pub(crate) type SharedContext = Context<CommonConfig>;

/// The adapters for real servers.
pub type ProductionPorts = (MysqlDatabase, KubernetesStore, SystemClock);

/// The step context of a controller that has database sessions.
pub type DatabaseContext = StepContext<ProductionPorts>;

/// The topology manager's context for one group.
pub type TopologyContext = GroupContext<ProductionPorts, NatsBus<SystemClock>, SidecarClient>;

/// The end of this replica's leadership, in nanoseconds on its monotonic clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderDeadline(Arc<AtomicU64>);

/// All of a controller's connections.
#[derive(Clone)]
pub struct Clients {
    /// The connection to the bus.
    pub connection: Connection,
    /// Sends messages on that connection.
    pub bus: NatsBus<SystemClock>,
    /// The API server client. It writes only while this replica leads.
    pub client: Client,
    /// Whether this replica leads, for adapters that the controller creates itself.
    pub leadership: Leadership,
    /// The end of the current term.
    pub(crate) deadline: LeaderDeadline,
    /// When the election last failed to reach the API server before the current term, on the monotonic clock.
    pub api_failed_at: Option<Duration>,
    instance: String,
    /// The hosts that a group's spec may direct this controller to.
    pub allowed_hosts: AllowedHosts,
    /// What a group's spec may make this controller publish.
    pub policy: Policy,
    /// The groups' own credentials.
    pub secrets: Arc<dyn GroupSecrets>,
    /// The groups' records.
    pub store: KubernetesStore,
    /// The clock.
    pub clock: SystemClock,
    /// The namespace to watch, or all namespaces if absent.
    pub namespace: Option<String>,
}

impl LeaderDeadline {
    /// Sets the end of the term. Zero ends it immediately.
    pub(crate) fn set_term_end(&self, until: Duration) {
        self.0
            .store(u64::try_from(until.as_nanos()).unwrap_or(u64::MAX), Ordering::Release);
    }

    fn leadership(&self, clock: SystemClock) -> Leadership {
        let until = Arc::clone(&self.0);
        Leadership::new(move || clock.monotonic() < Duration::from_nanos(until.load(Ordering::Acquire)))
    }
}

impl Clients {
    /// Connects to the bus and the API server, and keeps the `bus` readiness check in sync with the connection.
    pub(crate) async fn connect(context: &SharedContext) -> Result<Self, BoxError> {
        let common = &context.config;
        for problem in security::configuration_warnings(common, None) {
            tracing::warn!(problem, "INSECURE CONFIGURATION");
        }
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
        let own_client = connect_to_api_server(context).await?;
        let deadline = LeaderDeadline::default();
        let leadership = deadline.leadership(context.clock);
        let client = bloodraven_kubernetes::leader_only_client(&own_client, leadership.clone());
        let options = StoreOptions {
            instance: common.instance.clone(),
            ..StoreOptions::default()
        };
        let store = KubernetesStore::new(client.clone(), context.clock, options);
        spawn_background_tasks(context, &connection, &bus, &own_client, &store);
        Ok(Self {
            connection,
            bus,
            secrets: Arc::new(KubernetesSecrets::new(client.clone())),
            policy: common.policy.to_policy(),
            client,
            leadership,
            deadline,
            api_failed_at: None,
            instance: common.instance.clone(),
            allowed_hosts: common.mysql.allowed_hosts()?,
            store,
            clock: context.clock,
            namespace: common.kubernetes.namespace.clone(),
        })
    }

    /// The context for steps that use database sessions.
    pub fn step_context(&self, binary: &str, config: &MysqlConfig) -> DatabaseContext {
        let mut options = mysql_options(config, self.allowed_hosts.clone());
        options.program_name = format!("bloodraven-{binary}/{}", self.instance);
        options.leadership = self.leadership.clone();
        options.group_secrets = Some(Arc::clone(&self.secrets));
        StepContext::new(MysqlDatabase::new(options), self.store.clone(), self.clock)
    }
}

/// Creates a client with its own connections, which are driven by the caller's runtime.
pub(crate) async fn connect_to_api_server(context: &SharedContext) -> Result<Client, BoxError> {
    let options = ConnectOptions {
        kubeconfig: context.config.kubernetes.kubeconfig.clone(),
        component: context.binary,
    };
    Ok(bloodraven_kubernetes::connect(&options).await?)
}

/// Starts the background tasks: the bus readiness check, the API server version check, and the responder for permission
/// checks.
fn spawn_background_tasks(
    context: &SharedContext,
    connection: &Connection,
    bus: &NatsBus<SystemClock>,
    client: &Client,
    store: &KubernetesStore,
) {
    let ready = context.health.register_check("bus");
    let (checked, cancel) = (connection.clone(), context.cancel.clone());
    let (bus_to_flush, store_to_flush) = (bus.clone(), store.clone());
    context.tasks.spawn_loop("bus-readiness", async move {
        cancel
            .run_until_cancelled(readiness::track_bus_readiness(&checked, &ready))
            .await;
        tokio::join!(
            bus_to_flush.flush_within(SHUTDOWN_FLUSH_TIMEOUT),
            store_to_flush.flush_events(SHUTDOWN_FLUSH_TIMEOUT)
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
            .run_until_cancelled(crate::permissions::serve_permission_checks(asked, asking))
            .await;
    });
}

/// The TLS options for sessions and replication channels. Explicit replication settings replace those that a replica
/// already has.
fn tls_options(config: &MysqlConfig) -> (ClientTls, ReplicationTls) {
    let (own, replicas) = (&config.tls, &config.replication_tls);
    let sessions = ClientTls {
        mode: own.mode,
        ca_file: own.ca_file.clone(),
        ca_pem: None,
        server_name: None,
        advice: None,
        certificate: own.cert_file.clone().zip(own.key_file.clone()),
    };
    let channels = ReplicationTls {
        channel: config.channel_tls(),
        replaces_equal_checks: replicas.mode.is_some() || replicas.ca_file.is_some(),
    };
    (sessions, channels)
}

/// The accounts, timeouts and TLS settings of the `mysql` section.
pub fn mysql_options(config: &MysqlConfig, allowed_hosts: AllowedHosts) -> MysqlOptions {
    let mut options = MysqlOptions::new(
        config.user.clone(),
        config.admin_password(),
        config.replication_user.clone(),
        config.current_replication_password(),
    );
    options.connect_timeout = config.connect_timeout;
    options.statement_timeout = config.statement_timeout;
    (options.tls, options.replication_tls) = tls_options(config);
    options.allowed_hosts = allowed_hosts;
    options.require_group_mark = config.require_group_mark;
    options
}
