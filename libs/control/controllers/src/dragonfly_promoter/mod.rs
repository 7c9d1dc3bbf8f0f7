//! Moves the cache master with the MySQL primary: captures the source's offset, waits for the target, and sends one
//! takeover.
//!
//! ```text
//! sync-cache ─► source's offset ─► target has it ─► synced        take-over-cache ─► gate ─► claim, MySQL ─► traffic off ─►
//!   claim, MySQL ─► one command ─► confirmed: target's traffic on │ anything else: source's traffic back on, failed
//! ```

mod cache_probes;
mod check;
mod failure;
mod gate;
mod promotion;
mod snapshot;
mod sync;
mod takeover;
mod topology;
mod work;

use bloodraven_group::{deadlines, probe_results};
use bloodraven_ports::{Cache, CacheAddress, CacheError, CachePublication, Clock, Ports};
use bloodraven_types::cache::CacheReport;
use bloodraven_types::fact::{CacheFailed, Fact};
use bloodraven_types::{Group, Reason, SiteName};
pub use check::check_cache;
pub use gate::{CacheGate, TakeoverTracker};
pub use sync::sync_cache;
pub use takeover::{finish_takeover, take_over_cache};
pub use topology::{CacheReconciler, PassReport, ignore_cacheless_group, run_cache_reconciler};
pub use work::DragonflyPromoter;

use crate::common::probe;
use crate::common::step_context::{LossWindow, StepContext};
use crate::common::time::timeout;

/// The dependencies of the cache operations. Clones share the gate and the memory.
#[derive(Clone)]
pub struct CacheContext<K: Cache, L: CachePublication, P: Ports> {
    /// The caches.
    pub cache: K,
    /// The cache pods' labels.
    pub labels: L,
    /// Access to MySQL, whose roles are verified again before a cache changes its role (PF-DFY-06).
    pub ctx: StepContext<P>,
    /// Serialises role changes on each group's caches.
    pub gate: CacheGate,
    /// The takeovers that this process has requested.
    pub takeovers: TakeoverTracker,
}

/// Tracks how long the source and target MySQL servers have been unresponsive while the cache moves.
#[derive(Default)]
struct MysqlWatch {
    source: LossWindow,
    target: LossWindow,
}

fn failed(reason: Reason, detail: String) -> Fact {
    Fact::CacheFailed(CacheFailed {
        reason,
        detail,
        deferred: false,
        no_loss_found: false,
    })
}

/// Disconnects the clients that would block a takeover. A failure is only logged, since most takeovers have no such client.
async fn disconnect_stalled_clients<K: Cache>(cache: &K, master: &CacheAddress) {
    match cache.disconnect_stalled_clients(master).await {
        Ok(0) => {}
        Ok(count) => {
            tracing::warn!(group = %master.group, cache = %master, count, "disconnected clients that do not read their replies");
        }
        Err(error) => tracing::warn!(group = %master.group, %error, "cannot check the cache for stalled clients"),
    }
}

/// Reads a cache with a short timeout, because MySQL is fenced and must not wait for an unresponsive cache (PF-DFY-01).
async fn observe_with_short_timeout<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    at: &CacheAddress,
) -> Result<CacheReport, CacheError> {
    let seen = timeout(&ctx.ctx.clock, deadlines::CACHE_STALL_TIMEOUT, ctx.cache.observe(at)).await;
    seen.unwrap_or_else(|| {
        Err(CacheError::Unresponsive {
            site: at.site.clone(),
            detail: format!("no response within {:?}", deadlines::CACHE_STALL_TIMEOUT),
        })
    })
}

impl MysqlWatch {
    /// Checks that the source is still fenced and the target is still read-only. Returns a failure that must end the
    /// run. An unresponsive server counts only once its loss window has elapsed (PF-LOS-01, PF-LOS-02).
    async fn check<K: Cache, L: CachePublication, P: Ports>(
        &mut self,
        ctx: &CacheContext<K, L, P>,
        group: &Group,
    ) -> Option<Fact> {
        let run = group.run()?;
        let source = run.source_site.clone()?;
        let source_uuid = run.fence.as_ref().map(|fence| fence.source_server_uuid);
        let target_uuid = run.promotion.as_ref().map(|promotion| promotion.target_server_uuid);
        let began = ctx.ctx.clock.monotonic();
        let (on_source, on_target) =
            futures::join!(observe(ctx, group, &source), observe(ctx, group, &run.target_site));
        let now = ctx.ctx.clock.monotonic();
        let answers = [
            (
                &source,
                source_uuid,
                on_source,
                &mut self.source,
                Reason::SourceUnfenced,
                Reason::SourceLost,
            ),
            (
                &run.target_site,
                target_uuid,
                on_target,
                &mut self.target,
                Reason::ForeignWritable,
                Reason::TargetLost,
            ),
        ];
        for (site, expected, answer, loss, unfenced, lost) in answers {
            match answer {
                Ok(seen) => {
                    loss.record_response();
                    if expected.is_some_and(|expected| expected != seen.server_uuid) {
                        let reason = if lost == Reason::TargetLost {
                            Reason::TargetChanged
                        } else {
                            unfenced
                        };
                        return Some(failed(
                            reason,
                            format!("the server UUID of \"{site}\" changed to {}", seen.server_uuid),
                        ));
                    }
                    if !seen.is_fenced() {
                        return Some(failed(
                            unfenced,
                            format!("\"{site}\" is not read-only during the cache takeover"),
                        ));
                    }
                }
                Err(error) => {
                    if loss.record_no_response(began, now) {
                        return Some(failed(lost, error.to_string()));
                    }
                }
            }
        }
        None
    }

    /// Whether both servers responded to the last check.
    const fn have_both_responded(&self) -> bool {
        self.source.is_responding() && self.target.is_responding()
    }
}

async fn observe<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
    site: &SiteName,
) -> probe_results::ProbeResult {
    match group.site(site) {
        Some(spec) => probe::probe_site(&ctx.ctx, group, spec).await,
        None => Err(probe_results::ProbeError::UnknownSite(site.clone())),
    }
}

/// Finds a writable site other than the run's source and target. Unresponsive sites are left to the pre-write gate.
async fn find_other_writer<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    group: &Group,
) -> Option<SiteName> {
    let run = group.run()?;
    let source = run.source_site.as_ref()?;
    let but = [source, &run.target_site];
    let answers = probe::probe_sites(&ctx.ctx, group, &but).await;
    probe_results::classify_peers(group, &but, &answers)
        .writable
        .first()
        .cloned()
}
