//! Reporting that a run's cache did not move, and whether its sessions still exist (PF-DFY-08).

use std::future::ready;
use std::time::Duration;

use bloodraven_ports::{Cache, CacheAddress, CacheError, CachePublication, Clock, Ports};
use bloodraven_types::fact::CacheFailed;
use bloodraven_types::{Group, Reason, SiteName};
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::CacheContext;
use crate::common::time::timeout;

/// The timeout for checking whether the sessions still exist. MySQL is fenced during the check.
const SESSION_CHECK_TIMEOUT: Duration = Duration::from_millis(300);

/// Describes the failure of a run's cache phase. Sessions count as lost only if both caches are known not to have them.
/// A busy or unreachable cache may still have them, and the reconciler reports any loss that it finds later.
pub(super) async fn cache_failure<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    reason: Reason,
    detail: String,
) -> CacheFailed {
    let sites = group
        .run()
        .into_iter()
        .flat_map(|run| run.source_site.iter().chain([&run.target_site]));
    let checks: FuturesUnordered<_> = sites.map(|site| may_have_sessions(ctx, group, site)).collect();
    let may_survive = checks.any(ready);
    CacheFailed {
        reason,
        detail,
        deferred: false,
        no_loss_found: timeout(&ctx.ctx.clock, SESSION_CHECK_TIMEOUT, may_survive).await != Some(false),
    }
}

/// Whether the site's cache may be the master that the run began with, or may have become the master by the run's takeover.
async fn may_have_sessions<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    site: &SiteName,
) -> bool {
    let Some((run, address)) = group.run().zip(CacheAddress::of(group, site)) else {
        return false;
    };
    let seen = match ctx.cache.observe(&address).await {
        Ok(seen) => seen,
        Err(error) => return !matches!(error, CacheError::Exited { .. }),
    };
    let recorded = || group.status.dragonfly.as_ref()?.master_replication_id.clone();
    let original = ctx.takeovers.captured_replication_id(run.run_id).or_else(recorded);
    // A takeover changes the replication ID, and so does an aborted one on Valkey. Only the uptime distinguishes these from a restart.
    let takeover = run.dragonfly.as_ref().and_then(|cache| cache.takeover.as_ref());
    let since_takeover = takeover.map(|takeover| ctx.ctx.clock.now().since(takeover.intent_time));
    let is_same_process = seen
        .uptime
        .zip(since_takeover)
        .is_some_and(|(uptime, since)| uptime > since);
    seen.is_master() && (is_same_process || (original.is_some() && seen.replication_id == original))
}
