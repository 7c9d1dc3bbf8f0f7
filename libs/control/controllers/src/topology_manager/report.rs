//! The topology manager's reports of probes and repairs, for metrics.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_types::group::SiteStatus;
use bloodraven_types::source::SourceStatus;
use bloodraven_types::{Group, GroupKey, SiteName, SiteRole, SiteState};

/// An observation or an action.
#[derive(Clone, Copy, Debug)]
pub enum Report<'a> {
    /// A site was probed.
    Polled {
        /// The site.
        site: &'a SiteName,
        /// How long the probe took, whether or not the site responded.
        took: Duration,
    },
    /// A site's state has changed.
    Transition {
        /// The site.
        site: &'a SiteName,
        /// The previous state.
        from: SiteState,
        /// The new state.
        to: SiteState,
    },
    /// A site's status after a probe.
    Site(SiteRole, &'a SiteStatus),
    /// The number of writable sites.
    Writable(usize),
    /// The time since any site was last seen to accept writes.
    WriteOutage(Duration),
    /// A primary that was left read-only is writable again.
    Reasserted(&'a SiteName),
    /// A site that must not accept writes was fenced, with the cause.
    Fenced(&'a SiteName, &'static str),
    /// A second writer was fenced in favour of this site.
    SplitBrainResolved(&'a SiteName),
    /// How many transactions of a site the primary does not have.
    Divergent(&'a str, u64),
    /// Whether a site must be recloned before it can replicate from the primary.
    NeedsReclone(&'a str, bool),
    /// Whether a site is being recloned.
    Recloning(&'a str, bool),
    /// Whether a candidate's sidecar is unreachable or reports a problem.
    SidecarUnready(&'a str, bool),
    /// Whether an automation hold is in effect.
    Held(bool),
    /// Whether a run of this kind, `planned` or `emergency`, is in progress. A deferred run does not count.
    InFlight(&'static str, bool),
    /// Whether another site would take over if the primary died now. `None` if that is unknown or not wanted.
    FailoverReady(Option<bool>),
    /// The primary's wait count that the status records: 0 if it is alone. `None` for an asynchronous group, a standby and a
    /// group without a primary.
    WaitCount(Option<u32>),
    /// Whether the group is asynchronous, and does not say how much loss it accepts.
    UnlimitedLoss(bool),
    /// The state of a site's binary logs.
    BinaryLogs {
        /// The site.
        site: &'a str,
        /// Whether its volume is filling up with logs that are still needed.
        is_at_risk: bool,
        /// Whether its sidecar fails to purge logs.
        is_unmanaged: bool,
    },
    /// Whether new transactions are being archived. `None` if the group has no archive.
    Archiving(Option<bool>),
    /// A clone was started to replace a site's data.
    CloneStarted(&'a SiteName),
    /// Whether the group is a standby, and its relation to its source.
    Standby(bool, Option<&'a SourceStatus>),
    /// How many transactions the former source has committed after the cutover.
    LateWrites(u64),
}

/// Receives the reports of all groups.
pub type Reporter = Arc<dyn Fn(&GroupKey, Report<'_>) + Send + Sync>;

/// Resets the gauges behind alerts when the group's task stops, for any reason. No other task would report that a
/// deleted group is no longer held.
pub(crate) struct GaugeReset {
    pub(crate) group: Arc<Group>,
    pub(crate) report: Reporter,
}

impl Drop for GaugeReset {
    fn drop(&mut self) {
        let tell = |report: Report<'_>| (self.report)(&self.group.key, report);
        tell(Report::Held(false));
        tell(Report::Standby(false, None));
        tell(Report::LateWrites(0));
        tell(Report::Archiving(None));
        tell(Report::FailoverReady(None));
        tell(Report::WaitCount(None));
        tell(Report::UnlimitedLoss(false));
        tell(Report::InFlight("planned", false));
        tell(Report::InFlight("emergency", false));
        tell(Report::WriteOutage(Duration::ZERO));
        for site in &self.group.spec.sites {
            let name = site.name.as_str();
            let unknown = SiteStatus {
                name: name.to_owned(),
                ..SiteStatus::default()
            };
            tell(Report::Site(site.role, &unknown));
            tell(Report::BinaryLogs {
                site: name,
                is_at_risk: false,
                is_unmanaged: false,
            });
            tell(Report::Divergent(name, 0));
            tell(Report::NeedsReclone(name, false));
            tell(Report::Recloning(name, false));
            tell(Report::SidecarUnready(name, false));
        }
    }
}
