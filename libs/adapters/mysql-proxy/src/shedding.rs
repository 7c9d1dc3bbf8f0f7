//! Detaches the idle sessions before a hold, if there are many. Saving thousands of them takes seconds, in which the active ones
//! can continue.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::mutex::lock;
use crate::shared::Shared;

/// A session counts as idle after this time.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(1);
/// A hold saves this many in less time than a separate step would take.
const FEW_SESSIONS: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The remaining sessions cannot move if none has left for this long. A survey of 10,000 sessions takes half of it.
const STALL_TIME: Duration = Duration::from_millis(1500);
/// Leaves the hold and the fence enough of their phase.
const MAX_TIME: Duration = Duration::from_secs(10);

/// Whether a hold should wait for [`finish`].
pub(crate) fn is_needed(shared: &Shared) -> bool {
    count_idle(shared) > FEW_SESSIONS
}

/// Returns when the sessions that can detach have done so.
pub(crate) async fn finish(shared: &Shared) {
    let (began, mut fewest, mut since) = (Instant::now(), usize::MAX, Instant::now());
    while since.elapsed() < STALL_TIME && began.elapsed() < MAX_TIME {
        match count_idle(shared) {
            ..=FEW_SESSIONS => return,
            count if count < fewest => (fewest, since) = (count, Instant::now()),
            _ => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// None counts while the proxy is not registered, because the fencer then does not wait for it.
fn count_idle(shared: &Shared) -> usize {
    let Some(survey) = shared.survey.borrow().clone() else {
        return 0;
    };
    let attachments = shared.attachments(survey.generation);
    let statuses = attachments.iter().map(|attachment| *lock(&attachment.status));
    statuses
        .filter(|status| status.pin.is_none() && !survey.has_obstacle(status.server_id))
        .filter(|status| status.activity.finished.is_some_and(|at| at.elapsed() >= IDLE_TIME))
        .count()
}
