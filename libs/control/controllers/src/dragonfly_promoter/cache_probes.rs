//! Probes a group's caches and reads the master's pod.

use std::time::Duration;

use bloodraven_cache_topology as cache_topology;
use bloodraven_cache_topology::{CacheProbe, CacheProbes};
use bloodraven_ports::{Cache, CacheAddress, CacheError, CachePod, CachePublication, Clock, Ports};
use bloodraven_types::{Group, SiteName, Timestamp};

use super::CacheContext;

/// How often the master's pod is read while its process stays the same.
const POD_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The pods of the master's site as they were last read.
#[derive(Debug)]
pub(super) struct MasterPods {
    /// The master and its replication ID at that time.
    master: (SiteName, Option<String>),
    pods: Vec<CachePod>,
    /// When the pods were read, on the monotonic clock.
    at: Duration,
}

/// Probes these caches concurrently.
pub(super) async fn probe_caches<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    addresses: &[CacheAddress],
) -> CacheProbes {
    let probes = addresses.iter().map(|address| async {
        let probe = match ctx.cache.observe(address).await {
            Ok(mut seen) => {
                seen.start_time = seen.uptime.map(|uptime| time_before(ctx.ctx.clock.now(), uptime));
                CacheProbe::Responded(Box::new(seen))
            }
            Err(CacheError::Exited { .. }) => CacheProbe::Gone,
            Err(CacheError::Loading { .. }) => CacheProbe::Loading,
            Err(error @ CacheError::Unresponsive { .. }) => CacheProbe::Unresponsive(error.to_string()),
            Err(error @ (CacheError::Refused { .. } | CacheError::Malformed { .. })) => {
                CacheProbe::Refused(error.to_string())
            }
        };
        (address.site.clone(), probe)
    });
    futures::future::join_all(probes).await.into_iter().collect()
}

fn time_before(now: Timestamp, span: Duration) -> Timestamp {
    now.inner().checked_sub(span).map_or(now, Timestamp::new)
}

/// If the master has restarted, finds out whether it still has its replica's keys.
pub(super) async fn compare_restarted_master<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    probes: &mut CacheProbes,
) -> Result<(), CacheError> {
    let sites = cache_topology::sites_to_compare(group, probes, ctx.ctx.clock.now());
    let addresses =
        sites.and_then(|(master, replica)| CacheAddress::of(group, &master).zip(CacheAddress::of(group, &replica)));
    if let Some((master, replica)) = addresses
        && let Some(CacheProbe::Responded(seen)) = probes.get_mut(&master.site)
    {
        seen.has_replica_keys = Some(ctx.cache.has_keys_of(&master, &replica).await?);
    }
    Ok(())
}

/// Keeps the replicas from copying their master after its next restart, and notes in its probe if that is impossible.
pub(super) async fn protect_replicas<K: Cache>(
    cache: &K,
    group: &Group,
    probes: &mut CacheProbes,
) -> Result<(), CacheError> {
    if let Some((site, replication_id, replicas)) = cache_topology::sites_to_protect(group, probes)
        && let Some(master) = CacheAddress::of(group, site)
        && let Some(CacheProbe::Responded(seen)) = probes.get_mut(site)
    {
        let replicas: Vec<_> = replicas
            .iter()
            .filter_map(|site| CacheAddress::of(group, site))
            .collect();
        seen.has_unprotected_replica = !cache.protect_replicas(&master, replication_id, &replicas).await?;
    }
    Ok(())
}

/// Adds information from the API server to the master's probe: its pod UID, any other manager, and whether the pod was
/// deleted.
pub(super) async fn add_pod_details<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    probes: &mut CacheProbes,
    known: &mut Option<MasterPods>,
) {
    let Some(status) = group.status.dragonfly.as_deref() else {
        return;
    };
    let Some((site, probe)) = status
        .active_site
        .as_ref()
        .and_then(|site| Some((site, probes.get_mut(site)?)))
    else {
        return;
    };
    let now = ctx.ctx.clock.monotonic();
    match probe {
        CacheProbe::Responded(seen) => {
            let master = (site.clone(), seen.replication_id.clone());
            known.take_if(|known| known.master != master);
            if known.as_ref().is_none_or(|known| now >= known.at + POD_POLL_INTERVAL)
                && let Ok(pods) = ctx.labels.cache_pods(group, site).await
            {
                *known = Some(MasterPods { master, pods, at: now });
            }
            let pods = known.as_ref().map_or(&[][..], |known| &known.pods);
            seen.manager = seen
                .manager
                .take()
                .or_else(|| pods.iter().find_map(|pod| pod.manager.clone()));
            // With several pods, the one that responded is unknown.
            if let [pod] = pods {
                seen.pod_uid = Some(pod.uid.clone());
            }
        }
        // Connections to a deleted pod may time out indefinitely, whereas an exited process refuses them.
        CacheProbe::Unresponsive(_) => {
            let recorded = status.sites.iter().find(|one| one.name == site.as_str());
            if let Some(uid) = recorded.and_then(|one| one.pod_uid.as_ref())
                && let Ok(pods) = ctx.labels.cache_pods(group, site).await
                && pods.iter().all(|pod| pod.uid != *uid)
            {
                *probe = CacheProbe::Gone;
            }
        }
        CacheProbe::Gone | CacheProbe::Loading | CacheProbe::Refused(_) => {}
    }
}
