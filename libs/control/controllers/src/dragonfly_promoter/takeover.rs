//! The cache takeover of a planned failover. It is requested once, by the process that first received the command, and
//! completes only when that process sees it succeed.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::deadlines;
use bloodraven_ports::{
    Cache, CacheAddress, CacheLabels, CacheObservation, CachePublication, CacheTakeover, Clock, GroupStore, Ports,
};
use bloodraven_types::cache::CacheSiteRole;
use bloodraven_types::command::TakeOverCache;
use bloodraven_types::fact::{CacheFailed, CacheTakenOver, Fact};
use bloodraven_types::{Group, Reason, RunId, SiteName};

use super::failure::cache_failure;
use super::gate::CompletedTakeover;
use super::{CacheContext, MysqlWatch, failed, find_other_writer, observe_with_short_timeout};
use crate::common::step_context::{CLAIM_READ_MAX_AGE, CancelFlag, ReceivedCommand, Refused};
use crate::common::time::timeout;

/// The interval between probes of an unresponsive MySQL server.
const MYSQL_RETRY_INTERVAL: Duration = Duration::from_millis(500);

struct Takeover<'a, K: Cache, L: CachePublication, P: Ports> {
    ctx: &'a CacheContext<K, L, P>,
    given: &'a ReceivedCommand<TakeOverCache>,
    cancel: &'a CancelFlag,
}

/// The group as read under the run's claim.
struct ClaimedGroup {
    group: Group,
    /// When the read began, on the monotonic clock.
    at: Duration,
}

/// Moves the cache master to the target (PF-DFY-03 to PF-DFY-07).
///
/// Unless the takeover is confirmed, this changes no further roles and restores the source's traffic label.
///
/// # Errors
/// [`Refused`] if the run no longer needs the command.
pub async fn take_over_cache<K: Cache, L: CachePublication, P: Ports>(
    ctx: &CacheContext<K, L, P>,
    given: &ReceivedCommand<TakeOverCache>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let takeover = Takeover { ctx, given, cancel };
    let claimed = takeover.read_claimed_group().await?;
    match ctx.takeovers.takeover_result(given.about.run_id) {
        Some(Some(fact)) => return Ok(fact),
        Some(None) => {
            return Ok(takeover
                .fail_unconfirmed(
                    &claimed.group,
                    "the takeover was requested, but no response was received",
                )
                .await);
        }
        None if !given.first_hand && !takeover.is_sole_requester() => {
            let detail = "a previous process may have requested the takeover, and its result is unknown";
            return Ok(takeover.fail_unconfirmed(&claimed.group, detail).await);
        }
        None => {}
    }
    let gate = ctx.gate.acquire(&given.about.group);
    let Some(_passed) = timeout(&ctx.ctx.clock, takeover.time_left_to_start(), gate).await else {
        return Ok(takeover
            .deferred_failure(&claimed.group, "timed out waiting for another operation on the caches")
            .await);
    };
    Box::pin(takeover.run_under_gate(claimed)).await
}

/// Finishes a confirmed takeover: routes the Service to the new master and disconnects the old master's clients. The
/// MySQL phases of the run do not wait for this.
pub async fn finish_takeover<K: Cache, L: CachePublication, P: Ports>(ctx: &CacheContext<K, L, P>, run: RunId) {
    let Some(CompletedTakeover {
        group,
        source,
        target,
        at,
    }) = ctx.takeovers.take_completed(run)
    else {
        return;
    };
    // The run continues concurrently. After a process pause or a slow takeover a later run may have started, and these
    // labels would be wrong for it.
    let _passed = ctx.gate.acquire(&group.key).await;
    if ctx.ctx.clock.monotonic().saturating_sub(at) > CLAIM_READ_MAX_AGE
        && let Ok(now) = ctx.ctx.store.get(&group.key).await
        && now.run().is_none_or(|latest| latest.run_id != run)
    {
        return;
    }
    let [leads, follows] = [(CacheSiteRole::Master, true), (CacheSiteRole::Replica, false)]
        .map(|(role, traffic)| CacheLabels { role, traffic });
    // The source's labels are set again because the first update may have failed.
    let labels = BTreeMap::from([(target, leads), (source.site.clone(), follows)]);
    // Clients left on a demoted cache would get errors indefinitely (report B67). A cache that has exited has none.
    let (labelled, cut) = futures::join!(
        ctx.labels.set_cache_labels(&group, &labels),
        ctx.cache.disconnect_clients(&source)
    );
    if let Err(error) = labelled {
        tracing::warn!(%run, %error, "cannot update the cache pod labels");
    }
    match cut {
        Ok(count) => tracing::info!(%run, cache = %source, count, "disconnected the clients of the demoted cache"),
        Err(error) => {
            tracing::debug!(%run, cache = %source, %error, "cannot disconnect the clients of the demoted cache")
        }
    }
}

impl<K: Cache, L: CachePublication, P: Ports> Takeover<'_, K, L, P> {
    /// The time left to request the takeover. A later request might not complete before the phase's deadline, and would
    /// move the cache after the run has continued without it (PF-DFY-07).
    fn time_left_to_start(&self) -> Duration {
        let command = &self.given.command;
        // Dragonfly may continue the takeover long after this process has stopped waiting.
        let lasts = Duration::from_secs(command.timeout_seconds) + deadlines::CACHE_REPLY_GRACE_PERIOD;
        let left = command.deadline.since(self.ctx.ctx.clock.now());
        left.saturating_sub(lasts)
    }

    /// Whether no other process can have requested the takeover. Under load, the stream's copy of a command may arrive
    /// before the copy that was sent directly.
    fn is_sole_requester(&self) -> bool {
        let now = self.ctx.ctx.clock.monotonic();
        self.ctx.takeovers.is_sole_requester(self.given.about.run_id, now)
    }

    async fn read_claimed_group(&self) -> Result<ClaimedGroup, Refused> {
        let ctx = &self.ctx.ctx;
        let at = ctx.clock.monotonic();
        let group = ctx
            .read_claimed_group(&self.given.about, self.given.command.deadline, self.cancel)
            .await?;
        Ok(ClaimedGroup { group, at })
    }

    /// Returns `claimed` if it is recent enough, and otherwise reads the claim again.
    async fn refresh_claim(&self, claimed: ClaimedGroup) -> Result<ClaimedGroup, Refused> {
        let age = self.ctx.ctx.clock.monotonic().saturating_sub(claimed.at);
        if age < CLAIM_READ_MAX_AGE {
            Ok(claimed)
        } else {
            self.read_claimed_group().await
        }
    }

    async fn run_under_gate(&self, claimed: ClaimedGroup) -> Result<Fact, Refused> {
        // The wait for the gate may have been long, and the checks must use the current group.
        let claimed = self.refresh_claim(claimed).await?;
        let group = &claimed.group;
        let command = &self.given.command;
        let (Some(source), Some(target)) = (
            CacheAddress::of(group, &command.source),
            CacheAddress::of(group, &command.target),
        ) else {
            let detail = format!(
                "\"{}\" or \"{}\" has no cache in spec.sites",
                command.source, command.target
            );
            return Ok(self.takeover_failure(group, detail).await);
        };
        let (mysql, detail) = futures::join!(self.verify_mysql(group), self.find_obstacle(&source, &target));
        if let Some(fact) = mysql? {
            return Ok(fact);
        }
        if let Some(detail) = detail {
            return Ok(self.takeover_failure(group, detail).await);
        }
        if self.time_left_to_start().is_zero() {
            return Ok(self
                .deferred_failure(group, "the pre-takeover checks took too long")
                .await);
        }
        // The claim is checked immediately before the label is removed and again before the takeover command
        // (PF-DFY-06). The second check runs concurrently with the label update, and is repeated if that update was
        // slow.
        let group = self.refresh_claim(claimed).await?.group;
        let (checked, ()) = futures::join!(
            self.read_claimed_group(),
            self.set_site_labels(&group, &command.source, CacheSiteRole::Master, false)
        );
        let checked = match checked {
            Ok(claimed) => self.refresh_claim(claimed).await,
            refused @ Err(_) => refused,
        };
        match checked {
            Ok(claimed) => self.send_takeover(claimed, source, target).await,
            Err(refused) => {
                self.set_site_labels(&group, &command.source, CacheSiteRole::Master, true)
                    .await;
                Err(refused)
            }
        }
    }

    /// Sends the takeover command and records its result.
    async fn send_takeover(
        &self,
        claimed: ClaimedGroup,
        source: CacheAddress,
        target: CacheAddress,
    ) -> Result<Fact, Refused> {
        let ClaimedGroup { group, at } = claimed;
        let command = &self.given.command;
        let run = self.given.about.run_id;
        self.ctx.takeovers.mark_requested(run);
        let request = CacheTakeover {
            source: source.clone(),
            target,
            timeout_seconds: command.timeout_seconds,
            reply_grace: deadlines::FENCED_CACHE_REPLY_GRACE_PERIOD,
        };
        tracing::info!(run = %run, cache = %request.target, seconds = request.timeout_seconds, "requesting the cache takeover");
        match self.ctx.cache.take_over(&request).await {
            Ok(taken) => {
                let fact = Fact::CacheTakenOver(CacheTakenOver {
                    target_offset: taken.target_offset,
                    method: Some(taken.method),
                    replication_id: taken.replication_id,
                });
                self.ctx.takeovers.record_result(run, &fact);
                self.ctx.takeovers.store_completed(
                    run,
                    CompletedTakeover {
                        group,
                        source,
                        target: command.target.clone(),
                        at,
                    },
                );
                Ok(fact)
            }
            Err(error) => {
                tracing::warn!(run = %run, %error, "the cache takeover failed");
                let fact = self.fail_unconfirmed(&group, &error.to_string()).await;
                self.ctx.takeovers.record_result(run, &fact);
                Ok(fact)
            }
        }
    }

    /// Verifies MySQL's roles again before a cache changes its role, because they may have changed during a restart
    /// (PF-DFY-06).
    async fn verify_mysql(&self, group: &Group) -> Result<Option<Fact>, Refused> {
        let mut watch = MysqlWatch::default();
        loop {
            let (found, writer) = futures::join!(watch.check(self.ctx, group), find_other_writer(self.ctx, group));
            if found.is_some() {
                return Ok(found);
            }
            if let Some(site) = writer {
                let detail = format!("site \"{site}\" is writable during the cache takeover");
                return Ok(Some(failed(Reason::ForeignWritable, detail)));
            }
            if watch.have_both_responded() {
                return Ok(None);
            }
            self.ctx
                .ctx
                .sleep_unless_cancelled(MYSQL_RETRY_INTERVAL, self.cancel)
                .await?;
        }
    }

    /// Why the takeover must not be attempted: the roles are not as expected, or the source has lost its replication
    /// history.
    async fn find_obstacle(&self, source: &CacheAddress, target: &CacheAddress) -> Option<String> {
        let (master, replica) = futures::join!(
            observe_with_short_timeout(self.ctx, source),
            observe_with_short_timeout(self.ctx, target)
        );
        let (master, replica) = match (master, replica) {
            (Ok(master), Ok(replica)) => (master, replica),
            (Err(error), _) | (_, Err(error)) => return Some(error.to_string()),
        };
        if !replica.is_complete_replica() {
            return Some(match replica.is_master() {
                // Either another tool's takeover or an earlier one whose response was lost. Both are unconfirmed
                // (PF-DFY-04).
                true => format!("the cache at \"{}\" is already a master", target.site),
                false => format!("the cache at \"{}\" is not synchronised", target.site),
            });
        }
        if !master.is_master() {
            return Some(format!("the cache at \"{}\" is not a master", source.site));
        }
        let known = self.ctx.takeovers.captured_replication_id(self.given.about.run_id);
        if has_lost_history(&master, &replica, known.as_ref(), self.given.command.source_offset) {
            return Some(format!(
                "the cache at \"{}\" is not the server whose offset was captured: it is at offset {} with replication ID {}",
                source.site,
                master
                    .offset
                    .map_or_else(|| "unknown".to_owned(), |offset| offset.to_string()),
                master.replication_id.as_deref().unwrap_or("unknown")
            ));
        }
        None
    }

    /// Restores the source's traffic label and reports the takeover as failed.
    async fn fail_unconfirmed(&self, group: &Group, detail: &str) -> Fact {
        let label = self.set_site_labels(group, &self.given.command.source, CacheSiteRole::Master, true);
        futures::join!(label, self.takeover_failure(group, detail.to_owned())).1
    }

    async fn takeover_failure(&self, group: &Group, detail: String) -> Fact {
        Fact::CacheFailed(cache_failure(self.ctx, group, Reason::DragonflyPromotionFailed, detail).await)
    }

    /// Reports the takeover as deferred: no command was sent to any cache.
    async fn deferred_failure(&self, group: &Group, why: &str) -> Fact {
        let failure = cache_failure(self.ctx, group, Reason::DragonflyPromotionFailed, why.to_owned()).await;
        Fact::CacheFailed(CacheFailed {
            deferred: true,
            ..failure
        })
    }

    async fn set_site_labels(&self, group: &Group, site: &SiteName, role: CacheSiteRole, traffic: bool) {
        self.set_labels(group, BTreeMap::from([(site.clone(), CacheLabels { role, traffic })]))
            .await;
    }

    /// Best effort: the cache reconciler repairs the labels if this fails.
    async fn set_labels(&self, group: &Group, labels: BTreeMap<SiteName, CacheLabels>) {
        if let Err(error) = self.ctx.labels.set_cache_labels(group, &labels).await {
            tracing::warn!(run = %self.given.about.run_id, %error, "cannot update the cache pod labels");
        }
    }
}

/// A master with a different replication ID or a lower offset is not the server whose offset was captured (report B66).
fn has_lost_history(
    master: &CacheObservation,
    replica: &CacheObservation,
    known: Option<&String>,
    captured: Option<u64>,
) -> bool {
    let rewound = captured.is_some_and(|captured| master.offset.is_some_and(|found| found < captured));
    let history = master.replication_id.as_ref();
    let another = history.is_some()
        && (history != replica.replication_id.as_ref() || known.is_some_and(|known| history != Some(known)));
    rewound || another
}
