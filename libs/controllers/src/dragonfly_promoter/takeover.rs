//! The takeover: asked for once, by the process that first heard the command, and finished only on a success that it was told.

use std::collections::BTreeMap;

use std::time::Duration;

use bloodraven_failover::deadlines;
use bloodraven_ports::{
    Cache, CacheAddress, CacheLabels, CacheObservation, CachePublication, CacheTakeover, Clock, Database, GroupStore,
};
use bloodraven_types::cache::CacheSiteRole;
use bloodraven_types::command::TakeOverCache;
use bloodraven_types::fact::{CacheFailed, CacheTakenOver, Fact};
use bloodraven_types::{Group, Reason, RunId, SiteName};

use super::failure::cache_failure;
use super::gate::Moved;
use super::{CacheContext, MysqlWatch, another_writer, failed, observe_promptly};
use crate::common::step_context::{CLAIM_HOLDS_FOR, CancelFlag, GivenCommand, Refused};
use crate::common::time::timeout;

/// Between two looks at MySQL that does not answer.
const RETRY: Duration = Duration::from_millis(500);

struct Takeover<'a, K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock> {
    ctx: &'a CacheContext<K, L, D, S, C>,
    given: &'a GivenCommand<TakeOverCache>,
    cancel: &'a CancelFlag,
}

/// The group as it was under the run's claim.
struct Claimed {
    group: Group,
    /// When it was asked for, monotonic.
    at: Duration,
}

/// Moves the cache's role to the target (PF-DFY-03 to PF-DFY-07).
///
/// Whatever is not a confirmed takeover changes no role here, and puts the source's traffic label back.
///
/// # Errors
/// [`Refused`] when the record no longer asks for it.
pub async fn take_over_cache<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
    ctx: &CacheContext<K, L, D, S, C>,
    given: &GivenCommand<TakeOverCache>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    let takeover = Takeover { ctx, given, cancel };
    let claimed = takeover.claimed().await?;
    match ctx.memory.of(given.about.run_id) {
        Some(Some(fact)) => return Ok(fact),
        Some(None) => {
            return Ok(takeover
                .unconfirmed(&claimed.group, "it was asked for and no answer was heard")
                .await);
        }
        None if !given.first_hand && !takeover.is_ours_alone() => {
            let detail = "an earlier process may have asked for it, and its answer was not heard by this one";
            return Ok(takeover.unconfirmed(&claimed.group, detail).await);
        }
        None => {}
    }
    let gate = ctx.gate.pass(&given.about.group);
    let Some(_passed) = timeout(&ctx.ctx.clock, takeover.time_to_begin(), gate).await else {
        return Ok(takeover
            .too_late(&claimed.group, "other work on the caches did not end in time")
            .await);
    };
    Box::pin(takeover.behind_the_gate(claimed)).await
}

/// What a takeover that was told of leaves to be done: the Service leads to the new master, and clients that stay on the old one are cut
/// off. The database's part of the run need not wait for it.
pub async fn follow_takeover<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock>(
    ctx: &CacheContext<K, L, D, S, C>,
    run: RunId,
) {
    let Some(Moved {
        group,
        source,
        target,
        at,
    }) = ctx.memory.moved(run)
    else {
        return;
    };
    // The run goes on meanwhile. After a pause of this process or a slow takeover there may be a later run, whose labels these are not.
    let _passed = ctx.gate.pass(&group.key).await;
    if ctx.ctx.clock.monotonic().saturating_sub(at) > CLAIM_HOLDS_FOR
        && let Ok(now) = ctx.ctx.store.get(&group.key).await
        && now.run().is_none_or(|latest| latest.run_id != run)
    {
        return;
    }
    let [leads, follows] = [(CacheSiteRole::Master, true), (CacheSiteRole::Replica, false)]
        .map(|(role, traffic)| CacheLabels { role, traffic });
    // The source's labels are set again, since the first time may have failed.
    let labels = BTreeMap::from([(target, leads), (source.site.clone(), follows)]);
    // Clients that stay on a demoted cache would be refused for ever (report B67). A gone one has none.
    let (labelled, cut) = futures::join!(
        ctx.labels.set_cache_labels(&group, &labels),
        ctx.cache.cut_clients(&source)
    );
    if let Err(error) = labelled {
        tracing::warn!(%run, %error, "the cache's labels are not as they should be");
    }
    match cut {
        Ok(count) => tracing::info!(%run, cache = %source, count, "cut the clients of the demoted cache"),
        Err(error) => tracing::debug!(%run, cache = %source, %error, "no client of the demoted cache was cut"),
    }
}

impl<K: Cache, L: CachePublication, D: Database, S: GroupStore, C: Clock> Takeover<'_, K, L, D, S, C> {
    /// How much time is left in which the takeover may be asked for: one that is asked for later could not be over by the
    /// phase's end, and would move the cache of a run that goes on without it (PF-DFY-07).
    fn time_to_begin(&self) -> Duration {
        let command = &self.given.command;
        // Dragonfly may go on with it long after this process has stopped waiting.
        let lasts = Duration::from_secs(command.timeout_seconds) + deadlines::CACHE_REPLY;
        let left = command.deadline.since(self.ctx.ctx.clock.now());
        left.saturating_sub(lasts)
    }

    /// On a busy machine the stream's copy of a command may be here before the one that was sent directly.
    fn is_ours_alone(&self) -> bool {
        let now = self.ctx.ctx.clock.monotonic();
        self.ctx.memory.is_ours_alone(self.given.about.run_id, now)
    }

    async fn claimed(&self) -> Result<Claimed, Refused> {
        let ctx = &self.ctx.ctx;
        let at = ctx.clock.monotonic();
        let group = ctx
            .claimed(&self.given.about, self.given.command.deadline, self.cancel)
            .await?;
        Ok(Claimed { group, at })
    }

    /// The claim as it is now: what was read a moment ago, or a new reading when something took its time since.
    async fn still_claimed(&self, claimed: Claimed) -> Result<Claimed, Refused> {
        let age = self.ctx.ctx.clock.monotonic().saturating_sub(claimed.at);
        if age < CLAIM_HOLDS_FOR {
            Ok(claimed)
        } else {
            self.claimed().await
        }
    }

    async fn behind_the_gate(&self, claimed: Claimed) -> Result<Fact, Refused> {
        // The wait may have been long: what is proven is proven of the group as it is now.
        let claimed = self.still_claimed(claimed).await?;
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
            return Ok(self.not_moved(group, detail).await);
        };
        let (mysql, detail) = futures::join!(self.prove_mysql(group), self.not_takeable(&source, &target));
        if let Some(fact) = mysql? {
            return Ok(fact);
        }
        if let Some(detail) = detail {
            return Ok(self.not_moved(group, detail).await);
        }
        if self.time_to_begin().is_zero() {
            return Ok(self
                .too_late(group, "the checks before the takeover took too long")
                .await);
        }
        // The claim is looked at right before the label goes and right before the one command (PF-DFY-06): the second look is taken
        // while the label goes, and once more when that took its time.
        let group = self.still_claimed(claimed).await?.group;
        let (checked, ()) = futures::join!(
            self.claimed(),
            self.label(&group, &command.source, CacheSiteRole::Master, false)
        );
        let checked = match checked {
            Ok(claimed) => self.still_claimed(claimed).await,
            refused @ Err(_) => refused,
        };
        match checked {
            Ok(claimed) => self.ask(claimed, source, target).await,
            Err(refused) => {
                self.label(&group, &command.source, CacheSiteRole::Master, true).await;
                Err(refused)
            }
        }
    }

    /// The one command, and what came of it.
    async fn ask(&self, claimed: Claimed, source: CacheAddress, target: CacheAddress) -> Result<Fact, Refused> {
        let Claimed { group, at } = claimed;
        let command = &self.given.command;
        let run = self.given.about.run_id;
        self.ctx.memory.announce(run);
        let asked = CacheTakeover {
            source: source.clone(),
            target,
            timeout_seconds: command.timeout_seconds,
            reply_grace: deadlines::CACHE_REPLY_FENCED,
        };
        tracing::info!(run = %run, cache = %asked.target, seconds = asked.timeout_seconds, "asking for the cache takeover");
        match self.ctx.cache.take_over(&asked).await {
            Ok(taken) => {
                let fact = Fact::CacheTakenOver(CacheTakenOver {
                    target_offset: taken.target_offset,
                    method: Some(taken.method),
                    replication_id: taken.replication_id,
                });
                self.ctx.memory.conclude(run, &fact);
                self.ctx.memory.leave(
                    run,
                    Moved {
                        group,
                        source,
                        target: command.target.clone(),
                        at,
                    },
                );
                Ok(fact)
            }
            Err(error) => {
                tracing::warn!(run = %run, %error, "the cache did not take over");
                let fact = self.unconfirmed(&group, &error.to_string()).await;
                self.ctx.memory.conclude(run, &fact);
                Ok(fact)
            }
        }
    }

    /// MySQL's authority is proven anew before a cache changes its role: after a restart it may have moved (PF-DFY-06).
    async fn prove_mysql(&self, group: &Group) -> Result<Option<Fact>, Refused> {
        let mut watch = MysqlWatch::default();
        loop {
            let (found, writer) = futures::join!(watch.look(self.ctx, group), another_writer(self.ctx, group));
            if found.is_some() {
                return Ok(found);
            }
            if let Some(site) = writer {
                let detail = format!("site \"{site}\" answers writable while the cache is moved");
                return Ok(Some(failed(Reason::ForeignWritable, detail)));
            }
            if watch.both_answered() {
                return Ok(None);
            }
            self.ctx.ctx.pause(RETRY, self.cancel).await?;
        }
    }

    /// Why this pair of caches is not to be touched: a role that is elsewhere, or a source that lost its history.
    async fn not_takeable(&self, source: &CacheAddress, target: &CacheAddress) -> Option<String> {
        let (master, replica) = futures::join!(observe_promptly(self.ctx, source), observe_promptly(self.ctx, target));
        let (master, replica) = match (master, replica) {
            (Ok(master), Ok(replica)) => (master, replica),
            (Err(error), _) | (_, Err(error)) => return Some(error.to_string()),
        };
        if !replica.is_complete_replica() {
            return Some(match replica.is_master() {
                // Another program's takeover, or an earlier one whose success was not heard: unconfirmed either way (PF-DFY-04).
                true => format!("the cache of \"{}\" is a master already", target.site),
                false => format!("the cache of \"{}\" is not synchronised", target.site),
            });
        }
        if !master.is_master() {
            return Some(format!("the cache of \"{}\" is no master", source.site));
        }
        let known = self.ctx.memory.history(self.given.about.run_id);
        if lost_its_history(&master, &replica, known.as_ref(), self.given.command.source_offset) {
            return Some(format!(
                "the cache of \"{}\" is not the server whose offset was captured: it is at offset {} of history {}",
                source.site,
                master
                    .offset
                    .map_or_else(|| "unknown".to_owned(), |offset| offset.to_string()),
                master.replication_id.as_deref().unwrap_or("unknown")
            ));
        }
        None
    }

    /// Nothing was proven: the source's traffic label goes back, and the record says so.
    async fn unconfirmed(&self, group: &Group, detail: &str) -> Fact {
        let label = self.label(group, &self.given.command.source, CacheSiteRole::Master, true);
        futures::join!(label, self.not_moved(group, detail.to_owned())).1
    }

    async fn not_moved(&self, group: &Group, detail: String) -> Fact {
        Fact::CacheFailed(cache_failure(self.ctx, group, Reason::DragonflyPromotionFailed, detail).await)
    }

    /// Deferred: no command was sent to any cache.
    async fn too_late(&self, group: &Group, why: &str) -> Fact {
        let failure = cache_failure(self.ctx, group, Reason::DragonflyPromotionFailed, why.to_owned()).await;
        Fact::CacheFailed(CacheFailed {
            deferred: true,
            ..failure
        })
    }

    async fn label(&self, group: &Group, site: &SiteName, role: CacheSiteRole, traffic: bool) {
        self.set_labels(group, BTreeMap::from([(site.clone(), CacheLabels { role, traffic })]))
            .await;
    }

    /// Best effort: the level-triggered topology repairs what fails here.
    async fn set_labels(&self, group: &Group, labels: BTreeMap<SiteName, CacheLabels>) {
        if let Err(error) = self.ctx.labels.set_cache_labels(group, &labels).await {
            tracing::warn!(run = %self.given.about.run_id, %error, "the cache's labels are not as they should be");
        }
    }
}

/// A master that came back with another or a shorter history is not the one that was captured (report B66).
fn lost_its_history(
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
