//! Asks the sidecars of unreachable members whether their servers have exited, and runs [`StoppedMember`] for those that have.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_group::primary;
use bloodraven_ports::{Clock, Ports, Sidecars};
use bloodraven_reconcile::replica::{Desired, Mandate, StoppedMember};
use bloodraven_types::Group;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::common::step_context::StepContext;
use crate::replica::Pass;

/// The time between reading the group and asking a sidecar, which must have probed its server again by then.
const FIRST_DELAY: Duration = Duration::from_millis(1_500);
/// The sidecar on a lost node never answers.
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Runs until cancelled or until the group's task stops.
pub(crate) async fn remove_stopped_members<P: Ports>(
    ctx: StepContext<P>,
    sidecars: impl Sidecars,
    mut groups: watch::Receiver<Arc<Group>>,
    cancel: CancellationToken,
) {
    let work = async {
        let mut delay = FIRST_DELAY;
        while groups.has_changed().is_ok() {
            let group = groups.borrow_and_update().clone();
            if Box::pin(check(&ctx, &sidecars, &group, delay)).await {
                delay = MAX_DELAY.min(delay * 2);
            } else if groups.changed().await.is_ok() {
                delay = FIRST_DELAY;
            }
        }
    };
    cancel.run_until_cancelled(work).await;
}

/// Returns whether any member was unreachable.
async fn check<P: Ports>(ctx: &StepContext<P>, sidecars: &impl Sidecars, group: &Group, delay: Duration) -> bool {
    let Some(source) = primary::observed_site(group).filter(|_| group.spec.write_lease.enabled) else {
        return false;
    };
    let suspects = StoppedMember::suspects(group, &source.name);
    if suspects.is_empty() {
        return false;
    }
    ctx.clock.sleep(delay).await;
    let desired = Desired {
        group,
        site: source,
        source,
        mandate: Mandate::SemiSync,
    };
    for site in suspects {
        let report = sidecars.status(&group.into(), site).await.ok();
        let age = report.and_then(|report| report.server_absent_milliseconds);
        if age.is_some_and(|age| Duration::from_millis(age) < FIRST_DELAY)
            && let Err(error) = Pass::new(ctx, &desired).run(StoppedMember(site.name.clone())).await
        {
            tracing::debug!(group = %group.key, site = %site.name, %error, "could not reconcile semi-sync; retrying");
        }
    }
    true
}
