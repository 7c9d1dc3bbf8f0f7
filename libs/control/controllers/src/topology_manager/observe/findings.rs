//! Everything that the topology manager knows about one site.

use std::time::Duration;

use bloodraven_failover::emergency::forecast::AccountProblems;
use bloodraven_group::fitness::{self};
use bloodraven_health::detection::{ProbeOutcome, SiteDetector};
use bloodraven_reconcile::replica::ConvergenceResult;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::rejoin::SavedTail;
use bloodraven_types::{Group, ProblemCode, SiteSpec, Timestamp};

pub(super) struct SiteFindings {
    pub(super) detector: SiteDetector,
    /// The last successful probe.
    pub(super) probe: Option<ProbeOutcome>,
    /// The duration of the fastest recent probe.
    pub(super) round_trip: Option<Duration>,
    /// The topology generation at which that probe began.
    pub(super) generation: Option<u64>,
    /// Whether the site has been probed since its metrics were reported.
    pub(super) is_unreported: bool,
    pub(super) converged: Option<ConvergenceResult>,
    /// Why the site cannot meet `spec.durability`.
    pub(super) semi_sync_problem: Option<String>,
    pub(super) accounts: AccountProblems,
    /// The sidecar's problem, once it is known whether there is one.
    pub(super) sidecar: Option<Option<String>>,
    /// When the sidecar's certificate expires.
    pub(super) certificate_end: Option<Timestamp>,
    pub(super) sidecar_knows_floor: Option<bool>,
    pub(super) saved_tail: Option<SavedTail>,
    pub(super) had_unfenced_shutdown: bool,
    /// The site's status when this process took over.
    pub(super) inherited: Option<SiteStatus>,
    /// Whether the comparison with the primary in that status is still the latest.
    pub(super) inherits_convergence: bool,
}

impl SiteFindings {
    /// Begins with the previous leader's findings, so that the conditions do not change merely because the observer has.
    pub(super) fn new(group: &Group, site: &SiteSpec) -> Self {
        let status = fitness::status_of(group, &site.name);
        Self {
            detector: SiteDetector::from_status(site, status),
            probe: None,
            round_trip: None,
            generation: None,
            is_unreported: false,
            converged: None,
            semi_sync_problem: status.and_then(|status| status.semi_sync_problem.clone()),
            accounts: AccountProblems::default(),
            sidecar: status.map(|status| status.sidecar_problem.clone()),
            certificate_end: status.and_then(|status| status.sidecar_certificate_end),
            sidecar_knows_floor: status.and_then(|status| status.sidecar_knows_floor),
            saved_tail: status.and_then(|status| status.saved_tail.clone()),
            had_unfenced_shutdown: status
                .is_some_and(|status| fitness::has_problem(&status.problems, ProblemCode::UnfencedShutdown)),
            inherited: status.cloned(),
            inherits_convergence: true,
        }
    }

    /// The estimate follows a slower network within seconds, but not a single probe that waited for a busy server.
    pub(super) fn record_probe_time(&mut self, took: Duration) {
        self.round_trip = Some(
            self.round_trip
                .map_or(took, |known| took.min(known + known / 4 + Duration::from_millis(1))),
        );
    }

    pub(super) fn set_convergence(&mut self, result: Option<ConvergenceResult>) {
        (self.converged, self.inherits_convergence) = (result, false);
    }
}

impl AsRef<SiteDetector> for SiteFindings {
    fn as_ref(&self) -> &SiteDetector {
        &self.detector
    }
}
