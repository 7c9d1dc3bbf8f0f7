//! The clients used to answer dry runs.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_bus::{Connection, NatsBus};
use bloodraven_controllers::topology_manager::commands::dry_run_requests::DryRunClient;
use bloodraven_kubernetes::{Client, KubernetesStore};
use bloodraven_ports::{Bus, StoreError};
use bloodraven_service::SystemClock;
use bloodraven_service::config::CommonConfig;
use bloodraven_types::Group;
use bloodraven_types::preflight::{DryRun, Rights};

use crate::clients::Clients;
use crate::{permissions, security};

/// How long the check for cluster-wide access may delay a dry run.
const ACCESS_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Queries the controllers over the bus, and writes the result to the API server.
#[derive(Clone)]
pub struct DryRuns {
    connection: Connection,
    bus: NatsBus<SystemClock>,
    store: KubernetesStore,
    client: Client,
    config: Arc<CommonConfig>,
}

impl DryRuns {
    /// Uses this controller's clients.
    pub fn new(clients: &Clients, config: &CommonConfig) -> Self {
        Self {
            connection: clients.connection.clone(),
            bus: clients.bus.clone(),
            store: clients.store.clone(),
            client: clients.client.clone(),
            config: Arc::new(config.clone()),
        }
    }
}

impl DryRunClient for DryRuns {
    fn bus(&self) -> &impl Bus {
        &self.bus
    }

    async fn check_permissions(&self, group: &Group) -> Rights {
        let mut programs = permissions::REQUIRED_CONTROLLERS.to_vec();
        if group.spec.dragonfly.as_ref().is_some_and(|cache| cache.enabled) {
            programs.push(permissions::CACHE_CONTROLLER);
        }
        permissions::request_permission_checks(&self.connection, &programs, group).await
    }

    async fn security_warnings(&self, group: &Group) -> Vec<String> {
        let mut warnings = security::configuration_warnings(&self.config, Some(group));
        warnings.extend(self.config.policy.to_policy().warnings(group));
        let access = tokio::time::timeout(ACCESS_CHECK_TIMEOUT, security::check_cluster_wide_access(&self.client));
        warnings.extend(access.await.ok().flatten());
        warnings
    }

    async fn write_result(&self, group: &Group, answer: &DryRun) -> Result<(), StoreError> {
        self.store.write_dry_run(&group.key, &group.uid, answer).await
    }
}
