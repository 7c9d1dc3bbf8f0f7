//! The findings of the previous leader, or of this process before the spec changed. Each stays in the status until it is
//! made again or contradicted, so that the conditions do not change merely because the observer has.

use std::time::Duration;

use bloodraven_group::fitness::{self};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, ProblemCode, SiteName, SiteState};

use crate::topology_manager::observe::findings::SiteFindings;

/// The problems that are found only after they have lasted, and for how long at most.
const LASTING_PROBLEMS: [(ProblemCode, Duration); 2] = [
    (ProblemCode::CommitsBlocked, Duration::from_secs(2)),
    (ProblemCode::ReceiverStalled, Duration::from_secs(10)),
];
/// The probes that it takes, in addition, to notice the beginning and the end of such a time.
const DETECTION_PROBES: u32 = 3;

pub(super) struct Inherited {
    primary: Option<SiteName>,
    /// When this process took over, on the monotonic clock.
    since: Duration,
}

impl Inherited {
    pub(super) fn new(group: &Group, now: Duration) -> Self {
        Self {
            primary: group.status.active_site.clone(),
            since: now,
        }
    }

    /// Copies the result of the last comparison with the primary, if the server, its source and the primary are the same.
    pub(super) fn add_convergence(&self, status: &mut SiteStatus, site: &SiteFindings, primary: Option<&SiteName>) {
        let applies = site.inherits_convergence && primary.is_none_or(|primary| Some(primary) == self.primary.as_ref());
        let Some(known) = recorded(site, status).filter(|_| applies && status.state == SiteState::ReadOnly) else {
            return;
        };
        // A diverged site whose transactions have changed may have been rewound.
        let is_same_data =
            known.divergent_gtid.is_none() || known.gtid_executed == status.gtid_executed || known.replicating;
        if known.source_host != status.source_host || !is_same_data {
            return;
        }
        status.source_convergence_state = known.source_convergence_state;
        status.source_convergence_reason = known.source_convergence_reason;
        status.recovery_state = known.recovery_state;
        status.divergent_gtid.clone_from(&known.divergent_gtid);
        status.divergent_transaction_count = known.divergent_transaction_count;
        status.divergent_tail = known.divergent_tail;
        if status.message.is_none() && known.recovery_state.is_some() {
            status.message.clone_from(&known.message);
        }
    }

    /// Keeps a stall until there has been time to find it again, unless the site has made progress.
    pub(super) fn add_stalls(&self, group: &Group, status: &mut SiteStatus, site: &SiteFindings, now: Duration) {
        let Some(known) = recorded(site, status).filter(|known| known.gtid_executed == status.gtid_executed) else {
            return;
        };
        let allowance = group.spec.poll_interval.get() * DETECTION_PROBES;
        for (code, threshold) in LASTING_PROBLEMS {
            if now < self.since + threshold + allowance && !fitness::has_problem(&status.problems, &code) {
                status
                    .problems
                    .extend(fitness::find_problem(&known.problems, &code).cloned());
            }
        }
    }
}

fn recorded<'a>(site: &'a SiteFindings, status: &SiteStatus) -> Option<&'a SiteStatus> {
    site.inherited
        .as_ref()
        .filter(|known| known.server_uuid == status.server_uuid && known.state == status.state)
}
