//! Background maintenance of a healthy group: reclones and the application's scheduled events. Each has its
//! own task, because the steps can be slow and must not delay anything urgent.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_group::view::work::active_reclone;
use bloodraven_ports::{Clock, Ports};
use bloodraven_reconcile::repair::reclone::automatic;
use bloodraven_types::Group;
use bloodraven_types::annotation::RECLONE_SITE;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::reclone::{self, RecloneProgress};
use super::{Blocked, schedule};
use crate::common::pace::Pace;
use crate::common::step_context::StepContext;
use crate::common::time::timeout;
use crate::topology_manager::report::{Report, Reporter};

/// How often a reclone in progress is checked, and how soon a reconciliation of scheduled events is retried.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum backoff before a blocked reclone is retried.
const MAX_RECLONE_BACKOFF: Duration = Duration::from_secs(30);
/// The nominal interval at which the scheduled events are checked while the primary is unchanged.
const EVENTS_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the maintenance tasks of one group.
#[derive(Clone)]
pub(crate) struct Maintenance<P: Ports> {
    pub(crate) ctx: StepContext<P>,
    pub(crate) report: Reporter,
    /// The claim owner, unique to this process.
    pub(crate) owner: String,
}

impl<P: Ports> Maintenance<P> {
    /// Accepts and executes reclone requests until cancelled.
    pub(crate) async fn run_reclones(self, mut group: watch::Receiver<Arc<Group>>, cancel: CancellationToken) {
        let (mut pause, mut last_logged) = (POLL_INTERVAL, None);
        loop {
            let known = group.borrow_and_update().clone();
            let asked = known.annotation(RECLONE_SITE).is_some();
            let under_way = active_reclone(&known).is_some();
            let is_wanted = automatic::next_request(&known, &self.owner).is_some();
            let is_due = is_wanted && automatic::retry_time(&known) <= Some(self.ctx.clock.now());
            if asked || under_way || is_due {
                let step = Box::pin(self.advance_reclone(&known, asked)).await;
                let blocked = step.err().map(|blocked| blocked.to_string());
                pause = match &blocked {
                    Some(_) => (pause * 2).min(MAX_RECLONE_BACKOFF),
                    None => POLL_INTERVAL,
                };
                if let Some(blocked) = blocked
                    .as_ref()
                    .filter(|blocked| last_logged.as_ref() != Some(*blocked))
                {
                    tracing::warn!(group = %known.key, detail = blocked, "reclone is blocked");
                }
                last_logged = blocked;
            }
            let next = async {
                if asked || under_way || is_wanted {
                    self.ctx.clock.sleep(pause).await;
                    group.has_changed().is_ok()
                } else {
                    group.changed().await.is_ok()
                }
            };
            if cancel.run_until_cancelled(next).await != Some(true) {
                break;
            }
        }
    }

    async fn advance_reclone(&self, group: &Group, asked: bool) -> Result<(), Blocked> {
        if asked {
            reclone::begin(&self.ctx, &group.key, &self.owner).await?;
        } else if active_reclone(group).is_none() {
            reclone::begin_automatic(&self.ctx, &group.key, &self.owner).await?;
        }
        match reclone::advance(&self.ctx, &group.key, &self.owner).await? {
            RecloneProgress::CloneStarted(site) => (self.report)(&group.key, Report::CloneStarted(&site)),
            RecloneProgress::Idle | RecloneProgress::Waiting | RecloneProgress::Ended(_) => {}
        }
        Ok(())
    }

    /// Keeps the application's scheduled events enabled on the current primary until cancelled.
    pub(crate) async fn run_event_reconciler(
        self,
        mut group: watch::Receiver<Arc<Group>>,
        pace: Pace,
        cancel: CancellationToken,
    ) {
        let mut last_logged = None;
        loop {
            let known = group.borrow_and_update().clone();
            let primary = bloodraven_reconcile::repair::schedule::primary_to_reconcile(&known, &self.owner);
            let has_primary = primary.is_some();
            let kept = if let Some(primary) = primary {
                let Some(slot) = cancel.run_until_cancelled(pace.background_slot()).await else {
                    break;
                };
                let reconcile = Box::pin(async {
                    if schedule::is_current(&self.ctx, &known, primary).await {
                        return Ok(Vec::new());
                    }
                    schedule::reconcile(&self.ctx, &known.key, &self.owner).await
                });
                slot.run(&self.ctx.clock, reconcile).await
            } else {
                Ok(Vec::new())
            };
            let done = has_primary && kept.is_ok();
            match kept {
                Ok(enabled) if !enabled.is_empty() => {
                    tracing::info!(group = %known.key, site = ?known.status.active_site, ?enabled, "enabled scheduled events on the new primary");
                }
                Ok(_) => {}
                Err(blocked) => {
                    let blocked = Some(blocked.to_string());
                    if last_logged != blocked {
                        tracing::warn!(group = %known.key, detail = blocked, "cannot reconcile the primary's scheduled events");
                    }
                    last_logged = blocked;
                }
            }
            if done {
                last_logged = None;
            }
            let interval = if done { EVENTS_POLL_INTERVAL } else { POLL_INTERVAL };
            let wait = pace.until_routine(interval, self.ctx.clock.monotonic());
            if cancel
                .run_until_cancelled(wait_for_new_primary(&self.ctx.clock, &mut group, &known, wait))
                .await
                != Some(true)
            {
                break;
            }
        }
    }
}

/// Waits until the active site differs from the one in `last`, or for at most `wait`, whatever the result of the last
/// pass. Returns whether the group still exists.
async fn wait_for_new_primary<C: Clock>(
    clock: &C,
    group: &mut watch::Receiver<Arc<Group>>,
    last: &Group,
    wait: Duration,
) -> bool {
    let moved = async {
        let moved = group.wait_for(|now| now.status.active_site != last.status.active_site);
        moved.await.is_ok()
    };
    timeout(clock, wait, moved).await.unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;

    use super::*;

    const WAIT: Duration = Duration::from_millis(200);

    fn group(active_site: Option<&str>) -> Arc<Group> {
        let mut group = WorldBuilder::new(1).build().group();
        group.status.active_site = active_site.map(Into::into);
        Arc::new(group)
    }

    /// During a run there is no active site and scheduled events must not be touched. The task must then poll at its
    /// interval: a busy loop would load the API server during the write outage. A new primary is handled immediately.
    #[test]
    fn an_unsuccessful_pass_is_not_repeated_immediately() {
        let world = WorldBuilder::new(1).build();
        let clock = world.clock();
        let (sender, mut receiver) = watch::channel(group(Some("iad")));
        sender.send_replace(group(None));
        let known = receiver.borrow_and_update().clone();
        let looks = async {
            assert!(wait_for_new_primary(&clock, &mut receiver, &known, WAIT).await);
            assert_eq!(clock.monotonic(), WAIT);

            sender.send_replace(group(Some("pdx")));
            assert!(wait_for_new_primary(&clock, &mut receiver, &known, WAIT).await);
            assert_eq!(clock.monotonic(), WAIT);

            drop(sender);
            let known = receiver.borrow().clone();
            assert!(
                !wait_for_new_primary(&clock, &mut receiver, &known, WAIT).await,
                "the group is gone"
            );
        };
        world.run(looks).unwrap();
    }
}
