//! What is seen to while the group is in order: reclones that were asked for, and the application's events. Tasks of their own, since
//! their steps may take long and nothing urgent is to wait for them.

use std::sync::Arc;
use std::time::Duration;

use super::repair::reclone::{self, Advanced};
use super::repair::{Blocked, schedule};
use bloodraven_ports::{Clock, Database, GroupStore};
use bloodraven_types::Group;
use bloodraven_types::annotation::RECLONE_SITE;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::report::{Report, Reporter};
use crate::common::step_context::StepContext;
use crate::common::time::timeout;

/// How often a reclone that is under way is looked at.
const LOOK: Duration = Duration::from_secs(1);
/// The longest pause before a copy that did not begin is tried again.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// How often the events of a primary that has not changed are looked at.
const EVENTS: Duration = Duration::from_secs(10);

/// Sees to one group.
#[derive(Clone)]
pub(crate) struct Maintenance<D: Database, S: GroupStore, C: Clock> {
    pub(crate) ctx: StepContext<D, S, C>,
    pub(crate) report: Reporter,
    /// The owner of the claim: this life of this process.
    pub(crate) owner: String,
}

impl<D: Database, S: GroupStore, C: Clock> Maintenance<D, S, C> {
    /// Takes in requests to reclone a site and carries them out, until cancelled.
    pub(crate) async fn reclones(self, mut group: watch::Receiver<Arc<Group>>, cancel: CancellationToken) {
        let (mut pause, mut told) = (LOOK, None);
        loop {
            let known = group.borrow_and_update().clone();
            let asked = known.annotation(RECLONE_SITE).is_some();
            let under_way = bloodraven_failover::reclone::live(&known).is_some();
            if asked || under_way {
                let step = self.reclone(&known, asked).await;
                let blocked = step.err().map(|blocked| blocked.to_string());
                pause = match &blocked {
                    Some(_) => (pause * 2).min(LONGEST_PAUSE),
                    None => LOOK,
                };
                if let Some(blocked) = blocked.as_ref().filter(|blocked| told.as_ref() != Some(*blocked)) {
                    tracing::warn!(group = %known.key, detail = blocked, "a reclone waits");
                }
                told = blocked;
            }
            let next = async {
                if asked || under_way {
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

    async fn reclone(&self, group: &Group, asked: bool) -> Result<(), Blocked> {
        if asked {
            reclone::begin(&self.ctx, &group.key, &self.owner).await?;
        }
        match reclone::advance(&self.ctx, &group.key, &self.owner).await? {
            Advanced::Copying(site) => (self.report)(&group.key, Report::Recloned(&site)),
            Advanced::Idle | Advanced::Waiting | Advanced::Ended(_) => {}
        }
        Ok(())
    }

    /// Lets the application's events fire at whichever site is the primary, until cancelled.
    pub(crate) async fn events(self, mut group: watch::Receiver<Arc<Group>>, cancel: CancellationToken) {
        let mut told = None;
        loop {
            let known = group.borrow_and_update().clone();
            let kept = schedule::reconcile(&self.ctx, &known.key, &self.owner).await;
            let done = kept.is_ok() && bloodraven_failover::schedule::due(&known, &self.owner).is_some();
            match kept {
                Ok(enabled) if !enabled.is_empty() => {
                    tracing::info!(group = %known.key, site = ?known.status.active_site, ?enabled, "events fire at the new primary");
                }
                Ok(_) => {}
                Err(blocked) => {
                    let blocked = Some(blocked.to_string());
                    if told != blocked {
                        tracing::warn!(group = %known.key, detail = blocked, "the events of the primary are not seen to");
                    }
                    told = blocked;
                }
            }
            if done {
                told = None;
            }
            let wait = if done { EVENTS } else { LOOK };
            if cancel
                .run_until_cancelled(news(&self.ctx.clock, &mut group, &known, wait))
                .await
                != Some(true)
            {
                break;
            }
        }
    }
}

/// Waits until another site is the primary than when the group was `last` looked at, whatever came of that look, or for so
/// long. Whether there is still a group to look after.
async fn news<C: Clock>(clock: &C, group: &mut watch::Receiver<Arc<Group>>, last: &Group, wait: Duration) -> bool {
    let moved = async {
        let moved = group.wait_for(|now| now.status.active_site != last.status.active_site);
        moved.await.is_ok()
    };
    timeout(clock, wait, moved).await.unwrap_or(true)
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::Setting;

    use super::*;

    const WAIT: Duration = Duration::from_millis(200);

    fn group(active_site: Option<&str>) -> Arc<Group> {
        let mut group = Setting::new(1).build().group();
        group.status.active_site = active_site.map(Into::into);
        Arc::new(group)
    }

    /// While a run is under way the topology manager may not touch the events, and the primary has gone: that is looked at once in a while
    /// and not in circles, which would keep the API server busy while writes stand still. A new primary is looked at at once.
    #[test]
    fn a_look_that_came_to_nothing_is_not_repeated_at_once() {
        let world = Setting::new(1).build();
        let clock = world.clock();
        let (sender, mut receiver) = watch::channel(group(Some("iad")));
        sender.send_replace(group(None));
        let known = receiver.borrow_and_update().clone();
        let looks = async {
            assert!(news(&clock, &mut receiver, &known, WAIT).await);
            assert_eq!(clock.monotonic(), WAIT);

            sender.send_replace(group(Some("pdx")));
            assert!(news(&clock, &mut receiver, &known, WAIT).await);
            assert_eq!(clock.monotonic(), WAIT);

            drop(sender);
            let known = receiver.borrow().clone();
            assert!(!news(&clock, &mut receiver, &known, WAIT).await, "the group is gone");
        };
        world.run(looks).unwrap();
    }
}
