//! A worker's task as an attempt at a restore.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::restore::{Attempt, RestoreError};
use bloodraven_kubernetes::KubernetesStore;
use bloodraven_mysql::{MysqlDatabase, MysqlOptions, MysqlSession};
use bloodraven_ports::{Database as _, DatabaseError, ServerAddress};
use bloodraven_reconcile::restore::record::Refusal;
use bloodraven_service::SystemClock;
use bloodraven_types::{Group, GroupStatus, ServerUuid, SiteSpec};

use crate::task::Task;

/// Longer than the controllers' timeouts, which are chosen for failovers.
pub(super) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(90);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) type Result<T, E = RestoreError> = std::result::Result<T, E>;

pub(super) fn failure(error: anyhow::Error) -> RestoreError {
    RestoreError::Other(format!("{error:#}"))
}

pub(super) fn options(task: &Task) -> MysqlOptions {
    let mut options = task.clients.mysql.clone();
    options.statement_timeout = options.statement_timeout.max(STATEMENT_TIMEOUT);
    options.connect_timeout = options.connect_timeout.max(CONNECT_TIMEOUT);
    options
}

impl Attempt for Task {
    type Ports = (MysqlDatabase, KubernetesStore, SystemClock);

    fn store(&self) -> &KubernetesStore {
        &self.clients.store
    }

    fn clock(&self) -> &SystemClock {
        &self.clients.clock
    }

    fn marker(&self) -> ServerUuid {
        ServerUuid::new(self.uuid)
    }

    async fn open(&self, group: &Group, site: &SiteSpec) -> Result<MysqlSession, DatabaseError> {
        let mut address = ServerAddress::administrative(group, site);
        // The group's accounts are in this process's configuration. The group mark is still checked.
        if let Some(access) = &mut address.group {
            Arc::make_mut(access).credentials = None;
        }
        Box::pin(MysqlDatabase::new(options(self)).open(&address)).await
    }

    async fn read_group(&self) -> Result<Group> {
        self.clients.group().await.map_err(failure)
    }

    fn check_current(&self, group: &Group) -> Result<()> {
        self.current(group).map(drop).map_err(failure)
    }

    async fn update_status(
        &self,
        change: impl Fn(&Group, &mut GroupStatus) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<Group> {
        let updated = self.update(|group, status, _| Ok(change(group, status)?)).await;
        updated.map_err(|error| error.downcast().map_or_else(failure, RestoreError::Refused))
    }

    async fn wait_for(&self, condition: impl Fn(&Group) -> bool + Send + Sync) {
        self.clients.wait_for(condition).await;
    }

    fn begin_step(&self, step: &'static str, message: &str) {
        self.progress.begin(step, message);
    }

    fn report(&self, message: String) {
        self.progress.report(message);
    }

    fn warn(&self, warning: String) {
        self.progress.warn(warning);
    }
}
