//! The connections that all loops and operations share.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bloodraven_bucket::Bucket;
use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_kubernetes::{Client, ConnectOptions, GroupEvent, KubernetesStore, StoreOptions, watch_group};
use bloodraven_mysql::MysqlOptions;
use bloodraven_ports::{GroupStore as _, StoreError};
use bloodraven_service::{BoxError, Context, IdSource, SystemClock};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, GroupKey, GroupStatus};
use futures::StreamExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::config::BackupConfig;

/// A status write makes the status writer repeat its own, so it waits for a failover, unless that is stuck.
const FAILOVER_WAIT: Duration = Duration::from_secs(15);
const API_RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const API_RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) config: Arc<BackupConfig>,
    pub(crate) key: GroupKey,
    pub(crate) bucket: Bucket,
    pub(crate) client: Client,
    pub(crate) store: KubernetesStore,
    pub(crate) mysql: MysqlOptions,
    pub(crate) clock: SystemClock,
    pub(crate) ids: IdSource,
    /// The group as last seen, which may be out of date.
    pub(crate) watched: watch::Receiver<Option<Arc<Group>>>,
}

impl Clients {
    pub(crate) async fn connect(context: &Context<BackupConfig>) -> Result<Self> {
        let (common, own) = (&context.config.common, &context.config.backup);
        let bucket = own.open_bucket(&own.url)?;
        std::fs::create_dir_all(&own.work_dir)
            .with_context(|| format!("backup.work-dir = {}", own.work_dir.display()))?;
        let key = GroupKey::new(
            common.kubernetes.namespace.clone().unwrap_or_default(),
            own.group.clone(),
        );
        let client = bloodraven_kubernetes::connect(&ConnectOptions {
            kubeconfig: common.kubernetes.kubeconfig.clone(),
            component: context.binary,
        })
        .await?;
        let (sender, watched) = watch::channel(None);
        let events = watch_group(client.clone(), &key).take_until(context.cancel.clone().cancelled_owned());
        context.tasks.spawn_loop("watch", async move {
            let mut events = std::pin::pin!(events);
            while let Some(event) = events.next().await {
                match event {
                    GroupEvent::Applied(group) => drop(sender.send(Some(Arc::from(group)))),
                    GroupEvent::Deleted { .. } | GroupEvent::Unreadable { .. } => drop(sender.send(None)),
                    GroupEvent::Listed => {}
                }
            }
            Ok::<(), BoxError>(())
        });
        let mut mysql = bloodraven_runtime::mysql_options(&common.mysql, common.mysql.allowed_hosts()?);
        mysql.program_name = "bloodraven-backup".to_owned();
        Ok(Self {
            config: Arc::clone(&context.config),
            key,
            bucket,
            store: KubernetesStore::new(client.clone(), context.clock, StoreOptions::default()),
            client,
            mysql,
            clock: context.clock,
            ids: context.ids,
            watched,
        })
    }

    /// Reads the group from the API server. A short outage of that server does not end an operation.
    pub(crate) async fn group(&self) -> Result<Group> {
        let deadline = Instant::now() + API_RETRY_TIMEOUT;
        loop {
            match self.store.get(&self.key).await {
                Err(StoreError::Ambiguous { .. }) if Instant::now() < deadline => sleep(API_RETRY_DELAY).await,
                group => return Ok(group?),
            }
        }
    }

    /// Waits until the watched group satisfies the condition.
    pub(crate) async fn wait_for(&self, condition: impl Fn(&Group) -> bool) {
        let mut watched = self.watched.clone();
        if watched
            .wait_for(|group| group.as_deref().is_some_and(&condition))
            .await
            .is_err()
        {
            // The process is shutting down.
            std::future::pending::<()>().await;
        }
    }

    /// Changes the status with a conditional write, and returns the group as committed. `change` may run again after its
    /// result was committed.
    pub(crate) async fn update_status(&self, change: impl Fn(&Group, &mut GroupStatus) -> Result<()>) -> Result<Group> {
        let _ = timeout(FAILOVER_WAIT, self.wait_for(|group| !is_failing_over(group))).await;
        let deadline = Instant::now() + API_RETRY_TIMEOUT;
        loop {
            let group = self.group().await?;
            let mut status = group.status.clone();
            change(&group, &mut status)?;
            if status == group.status {
                return Ok(group);
            }
            match self.store.write_status(&group, &status).await {
                Err(StoreError::Conflict { .. } | StoreError::Ambiguous { .. }) if Instant::now() < deadline => {
                    sleep(API_RETRY_DELAY).await;
                }
                written => return Ok(written?),
            }
        }
    }
}

pub(crate) fn is_failing_over(group: &Group) -> bool {
    matches!(
        claim::holder(group),
        Claim::Planned { .. }
            | Claim::Other {
                kind: ClaimKind::Emergency,
                ..
            }
    )
}
