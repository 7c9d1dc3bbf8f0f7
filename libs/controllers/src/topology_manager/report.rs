//! What the topology manager tells of its looks and repairs, for metrics.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, GroupKey, SiteName, SiteRole, SiteState};

/// Something that was seen or done.
#[derive(Clone, Copy, Debug)]
pub enum Report<'a> {
    /// A site was looked at.
    Polled {
        /// The site.
        site: &'a SiteName,
        /// How long the look took, answered or not.
        took: Duration,
    },
    /// A site's state has changed.
    Transition {
        /// The site.
        site: &'a SiteName,
        /// Its state before.
        from: SiteState,
        /// Its state now.
        to: SiteState,
    },
    /// What is known of a site after a look.
    Site(SiteRole, &'a SiteStatus),
    /// How many sites take writes.
    Writable(usize),
    /// How long ago a site was last seen to take writes.
    WithoutWritable(Duration),
    /// A primary that was left read-only takes writes again.
    Reasserted(&'a SiteName),
    /// A site that must not take writes was fenced, with the cause.
    Fenced(&'a SiteName, &'static str),
    /// A second writer was fenced in favour of this site.
    SplitBrainResolved(&'a SiteName),
    /// How many transactions of a site the primary does not have.
    Divergent(&'a str, u64),
    /// Whether a site can follow the primary only once its data is replaced.
    NeedsReclone(&'a str, bool),
    /// Whether the data of a site is being replaced.
    Recloning(&'a str, bool),
    /// Whether the sidecar of a candidate does not answer, or has a problem.
    SidecarUnready(&'a str, bool),
    /// Whether an automation hold stands.
    Held(bool),
    /// Whether a run of this kind, `planned` or `emergency`, is under way. One that is deferred waits for its turn, and is not.
    InFlight(&'static str, bool),
    /// A copy was begun that replaces the data of a site.
    Recloned(&'a SiteName),
}

/// Hears each report of any group.
pub type Reporter = Arc<dyn Fn(&GroupKey, Report<'_>) + Send + Sync>;

/// Ends whatever an alert may stand on when the task that looks at the group ends, however it does: no other task would say that a deleted
/// group is not held any more.
pub(crate) struct GaugeReset {
    pub(crate) group: Arc<Group>,
    pub(crate) report: Reporter,
}

impl Drop for GaugeReset {
    fn drop(&mut self) {
        let tell = |report: Report<'_>| (self.report)(&self.group.key, report);
        tell(Report::Held(false));
        tell(Report::InFlight("planned", false));
        tell(Report::InFlight("emergency", false));
        tell(Report::WithoutWritable(Duration::ZERO));
        for site in &self.group.spec.sites {
            let name = site.name.as_str();
            let unknown = SiteStatus {
                name: name.to_owned(),
                ..SiteStatus::default()
            };
            tell(Report::Site(site.role, &unknown));
            tell(Report::Divergent(name, 0));
            tell(Report::NeedsReclone(name, false));
            tell(Report::Recloning(name, false));
            tell(Report::SidecarUnready(name, false));
        }
    }
}
