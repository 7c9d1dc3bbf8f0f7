//! What one site's tasks share, and what they report to the group's task.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::emergency::forecast::AccountProblems;
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_health::fitness::Inspection;
use bloodraven_health::fitness::tables::ComparedTables;
use bloodraven_ports::{Clock, Ports};
use bloodraven_reconcile::replica::ConvergenceResult;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::rejoin::SavedTail;
use bloodraven_types::{Group, SiteName, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::report::Reporter;
use super::routine::{ProbeSignal, ServerChanges};
use crate::common::pace::{BackgroundSlot, Pace};
use crate::common::step_context::StepContext;

pub(super) const UPDATE_QUEUE_CAPACITY: usize = 64;

/// An update about one site, sent to the group's task.
pub(crate) struct SiteUpdate {
    pub(crate) site: SiteName,
    pub(crate) change: SiteChange,
}

/// The content of a [`SiteUpdate`].
pub(crate) enum SiteChange {
    /// A probe, the topology generation at which it began, and its duration.
    Probed(ProbeOutcome, u64, Duration),
    /// The site's commit activity and settings.
    Inspected(Box<Inspection>),
    /// The problems of the accounts that the site's promotion needs.
    Accounts(AccountProblems),
    /// The result of comparing the site's tables with the primary's.
    TablesCompared(ComparedTables),
    /// The result of converging the site on the named primary.
    Converged(SiteName, Box<ConvergenceResult>),
    /// The problem that keeps the site from meeting `spec.durability`, if any.
    SemiSync(Option<String>),

    /// The problem of the site's sidecar, if any.
    Sidecar(Option<String>),
    /// The earliest expiry time of the sidecar's certificates.
    Certificate(Timestamp),
    /// The latest tail that the sidecar has saved.
    SavedTail(Option<SavedTail>),
    /// Whether the sidecar saw its server shut down without a fence.
    UnfencedShutdown(bool),
    /// Whether the sidecar knows that a group without `spec.durability` is semi-synchronous.
    SidecarKnowsFloor(bool),
}

/// The clients and state shared by a site's tasks.
#[derive(Clone)]
pub(crate) struct Site<P: Ports> {
    pub(crate) ctx: StepContext<P>,
    pub(crate) site: SiteSpec,
    pub(crate) group: watch::Receiver<Arc<Group>>,
    pub(crate) updates: mpsc::Sender<SiteUpdate>,
    pub(crate) report: Reporter,
    pub(crate) pace: Pace,
    pub(crate) changes: ServerChanges,
    pub(crate) cancel: CancellationToken,
}

impl<P: Ports> Site<P> {
    /// Waits for a probe after which a check `is_due`, and then for the check's turn. `None` if the task must
    /// stop.
    pub(super) async fn next_check(
        &self,
        signals: &mut watch::Receiver<ProbeSignal>,
        mut is_due: impl FnMut(ProbeSignal, &Arc<Group>, Duration) -> bool,
    ) -> Option<(BackgroundSlot<'_>, ProbeSignal, Arc<Group>)> {
        loop {
            self.cancel.run_until_cancelled(signals.changed()).await?.ok()?;
            let (signal, known) = (*signals.borrow_and_update(), self.group.borrow().clone());
            if !self.pace.is_dormant() && is_due(signal, &known, self.ctx.clock.monotonic()) {
                let slot = self.cancel.run_until_cancelled(self.pace.site_check_slot()).await?;
                return Some((slot, signal, self.group.borrow().clone()));
            }
        }
    }

    /// Sends an update to the group's task. Returns whether that task is still running.
    pub(super) async fn send_update(&self, what: SiteChange) -> bool {
        let news = SiteUpdate {
            site: self.site.name.clone(),
            change: what,
        };
        self.updates.send(news).await.is_ok()
    }
}
