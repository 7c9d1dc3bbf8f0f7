//! Drains, pauses and saves the cache master for a snapshot upgrade, and keeps it paused until it restarts.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_cache_topology::upgrade::{current_snapshot, master_to_save};
use bloodraven_ports::{
    Cache, CacheAddress, CacheError, CacheLabels, CachePublication, Clock, GroupStore, Ports, PublicationError,
    StoreError,
};
use bloodraven_types::Group;
use bloodraven_types::cache::{CacheReport, CacheSiteRole, DragonflyStatus};
use bloodraven_types::cache_snapshot::{CacheSnapshot, SnapshotState};
use tokio::sync::watch;

use super::CacheContext;
use super::cache_probes::probe_caches;

/// How long writes stay paused if this process or the rollout is killed.
const PAUSE_DURATION: Duration = Duration::from_secs(10);
/// A Service follows its labels with a delay. It has done so once no client has connected for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// Clients that do not use the Service may reconnect for ever.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the replicas may take to receive the last writes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The claim's renewals and the sites' probes change the object too.
const MAX_WRITE_ATTEMPTS: u32 = 5;

/// Why a snapshot was not saved.
#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotError {
    #[error(transparent)]
    Cache(#[from] CacheError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Labels(#[from] PublicationError),
    #[error("the snapshot upgrade no longer holds the claim")]
    ClaimLost,
    #[error("the CRD lacks status.cacheSnapshot; apply the CRD of this release")]
    OutdatedDefinition,
    #[error("the master has restarted or changed its role")]
    MasterChanged,
    #[error("the pause of the master's writes was not extended in time")]
    PauseExpired,
    #[error("the master could not write its snapshot; check its log and the free space on its volume")]
    NotWritten,
    #[error("no replica received the master's last writes within {CATCH_UP_TIMEOUT:?}")]
    NoReplica,
}

/// Serves the upgrade that holds the claim. Returns when its master has stopped, or the claim has ended.
pub(super) async fn save_and_hold<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    latest: &watch::Receiver<Arc<Group>>,
) -> Result<(), SnapshotError> {
    let group = Arc::clone(&latest.borrow());
    let Some((master, id)) = master_to_save(&group).and_then(|(site, id)| Some((CacheAddress::of(&group, site)?, id)))
    else {
        return Ok(());
    };
    let mut snapshot = CacheSnapshot::new(group.epoch(), id.clone());
    let mut pause = Pause {
        ctx,
        latest,
        master: &master,
        snapshot: &snapshot.clone(),
        until: None,
    };
    // The poll that follows reports a master that is restarting, and judges its successor.
    if pause.observe().await.is_err() {
        return Ok(());
    }
    // A predecessor's snapshot is taken again, because its pause may have expired.
    record(ctx, &group, &snapshot, None).await?;
    let saved = async {
        snapshot.keys = pause.save(&group).await?;
        snapshot.state = SnapshotState::Saved;
        record(ctx, &group, &snapshot, None).await
    };
    if let Err(error) = saved.await {
        let resumed = match pause.until {
            Some(_) => ctx.cache.resume_writes(&master).await,
            None => Ok(()),
        };
        record(ctx, &group, &snapshot.failed(error.to_string()), None).await?;
        return Ok(resumed?);
    }
    // From here on the pause is left to expire: the pod may have been deleted, and not have received its signal yet.
    while pause.extend_later().await.is_ok() {}
    Ok(())
}

/// Writes the snapshot's state while its upgrade holds the claim, together with the poll of the caches that showed it.
pub(super) async fn record<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    known: &Group,
    snapshot: &CacheSnapshot,
    caches: Option<&DragonflyStatus>,
) -> Result<(), SnapshotError> {
    let store = &ctx.ctx.store;
    let mut attempts = 0;
    loop {
        let mut group = store.get(&known.key).await?;
        if group.uid != known.uid || !is_requested(&group, snapshot) {
            return Err(SnapshotError::ClaimLost);
        }
        group.status.cache_snapshot = Some(snapshot.clone());
        if let Some(caches) = caches {
            group.status.dragonfly = Some(Box::new(caches.clone()));
        }
        attempts += 1;
        match store.write_status(&group, &group.status).await {
            Err(StoreError::Conflict { .. }) if attempts < MAX_WRITE_ATTEMPTS => {}
            written => {
                return current_snapshot(&written?)
                    .map(drop)
                    .ok_or(SnapshotError::OutdatedDefinition);
            }
        }
    }
}

fn is_requested(group: &Group, snapshot: &CacheSnapshot) -> bool {
    master_to_save(group).is_some() && group.epoch() == snapshot.epoch
}

/// A pause of the master's writes.
struct Pause<'a, K: Cache, L: CachePublication, P: Ports> {
    ctx: &'a CacheContext<K, L, P>,
    latest: &'a watch::Receiver<Arc<Group>>,
    master: &'a CacheAddress,
    snapshot: &'a CacheSnapshot,
    /// The earliest time at which it ends, on the monotonic clock.
    until: Option<Duration>,
}

impl<K: Cache, L: CachePublication, P: Ports> Pause<'_, K, L, P> {
    /// Gets every write to a replica and to the master's volume. Returns the number of keys.
    async fn save(&mut self, group: &Group) -> Result<Option<u64>, SnapshotError> {
        let (cache, clock) = (&self.ctx.cache, &self.ctx.ctx.clock);
        let mut replicas = CacheAddress::all(group);
        replicas.retain(|replica| replica != self.master);
        self.drain(group).await?;
        self.extend().await?;
        let paused = self.observe().await?;
        let deadline = clock.monotonic() + CATCH_UP_TIMEOUT;
        while !self.has_current_replica(&replicas, &paused).await {
            if clock.monotonic() >= deadline {
                return Err(SnapshotError::NoReplica);
            }
            self.extend_later().await?;
        }
        // A server with an append-only file loads that file, which already has every write.
        if !paused.has_append_only_file {
            while !cache.start_save(self.master).await? {
                self.extend_later().await?;
            }
            loop {
                match cache.save_result(self.master).await? {
                    None => self.extend_later().await?,
                    Some(false) => return Err(SnapshotError::NotWritten),
                    Some(true) => break,
                }
            }
        }
        self.extend().await?;
        Ok(paused.keys)
    }

    /// Takes the master out of its Service, and disconnects its clients. A paused write would stall its client, and Dragonfly
    /// would still apply it at shutdown, after which the snapshot differs from the replicas.
    async fn drain(&self, group: &Group) -> Result<(), SnapshotError> {
        let clock = &self.ctx.ctx.clock;
        let labels = CacheLabels {
            role: CacheSiteRole::Master,
            traffic: false,
        };
        self.ctx
            .labels
            .set_cache_labels(group, &[(self.master.site.clone(), labels)].into())
            .await?;
        let (start, mut last_client) = (clock.monotonic(), clock.monotonic());
        while clock.monotonic() < (last_client + QUIET_PERIOD).min(start + DRAIN_TIMEOUT) {
            if self.ctx.cache.disconnect_clients(self.master).await? > 0 {
                last_client = clock.monotonic();
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn has_current_replica(&self, replicas: &[CacheAddress], master: &CacheReport) -> bool {
        let probes = probe_caches(self.ctx, replicas).await;
        let mut reports = probes.values().filter_map(|probe| probe.report());
        reports.any(|seen| {
            seen.is_complete_replica() && seen.replication_id == master.replication_id && seen.offset >= master.offset
        })
    }

    /// Reads the master, which must still be the process that is saved.
    async fn observe(&self) -> Result<CacheReport, SnapshotError> {
        let seen = self.ctx.cache.observe(self.master).await?;
        let is_same = seen.is_master() && seen.replication_id.as_ref() == Some(&self.snapshot.replication_id);
        is_same.then_some(seen).ok_or(SnapshotError::MasterChanged)
    }

    async fn extend_later(&mut self) -> Result<(), SnapshotError> {
        self.ctx.ctx.clock.sleep(POLL_INTERVAL).await;
        self.extend().await
    }

    /// Starts or extends the pause. Fails if writes may have been accepted since it started.
    async fn extend(&mut self) -> Result<(), SnapshotError> {
        if !is_requested(&self.latest.borrow(), self.snapshot) {
            return Err(SnapshotError::ClaimLost);
        }
        self.observe().await?;
        let clock = &self.ctx.ctx.clock;
        let earlier = self.until.replace(clock.monotonic() + PAUSE_DURATION);
        self.ctx.cache.pause_writes(self.master, PAUSE_DURATION).await?;
        match earlier {
            Some(until) if clock.monotonic() >= until => Err(SnapshotError::PauseExpired),
            Some(_) | None => Ok(()),
        }
    }
}
