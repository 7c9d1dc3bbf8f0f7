//! The clients used to answer dry runs.

use bloodraven_bus::{Connection, NatsBus};
use bloodraven_controllers::topology_manager::dry_run_requests::DryRunClient;
use bloodraven_kubernetes::KubernetesStore;
use bloodraven_ports::{Bus, StoreError};
use bloodraven_service::SystemClock;
use bloodraven_types::Group;
use bloodraven_types::preflight::{DryRun, Rights};

use crate::clients::Clients;
use crate::permissions;

/// Queries the controllers over the bus, and writes the result to the API server.
#[derive(Clone)]
pub struct DryRuns {
    connection: Connection,
    bus: NatsBus<SystemClock>,
    store: KubernetesStore,
}

impl DryRuns {
    /// Uses this controller's clients.
    pub fn of(clients: &Clients) -> Self {
        Self {
            connection: clients.connection.clone(),
            bus: clients.bus.clone(),
            store: clients.store.clone(),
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

    async fn write_result(&self, group: &Group, answer: &DryRun) -> Result<(), StoreError> {
        self.store.write_dry_run(&group.key, &group.uid, answer).await
    }
}
