//! Bloodraven's components.

use std::fmt;

/// A Bloodraven component: a controller or the sidecar.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Program {
    /// Turns annotations into requests.
    Admission,
    /// Writes the run record.
    StatusWriter,
    /// Fences, drains and unfences.
    Fencer,
    /// Waits for the target to catch up.
    LagWatcher,
    /// Promotes the target.
    Promoter,
    /// Promotes the cache.
    DragonflyPromoter,
    /// Probes the sites.
    TopologyManager,
    /// Labels pods and publishes DNS.
    Publisher,
    /// Runs next to one MySQL server. A stack identifies its sidecars by site.
    Sidecar,
}

impl Program {
    /// All controllers, that is, every component except the sidecar.
    pub const ALL: [Self; 8] = [
        Self::Admission,
        Self::StatusWriter,
        Self::Fencer,
        Self::LagWatcher,
        Self::Promoter,
        Self::DragonflyPromoter,
        Self::TopologyManager,
        Self::Publisher,
    ];

    /// The name shared by the component's package, ServiceAccount and executable.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Admission => "bloodraven-admission",
            Self::StatusWriter => "bloodraven-status-writer",
            Self::Fencer => "bloodraven-fencer",
            Self::LagWatcher => "bloodraven-lag-watcher",
            Self::Promoter => "bloodraven-promoter",
            Self::DragonflyPromoter => "bloodraven-dragonfly-promoter",
            Self::TopologyManager => "bloodraven-topology-manager",
            Self::Publisher => "bloodraven-publisher",
            Self::Sidecar => "bloodraven-sidecar",
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
