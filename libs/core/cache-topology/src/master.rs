//! What the probes show about the master.

use bloodraven_types::SiteName;

/// The state of the master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MasterState {
    /// The master is serving clients.
    Serving {
        /// The site.
        site: SiteName,
        /// Its replication ID.
        replication_id: Option<String>,
        /// Whether this is the recorded master, or is known to have the recorded master's data.
        is_complete: bool,
    },
    /// The recorded master does not serve clients.
    Unavailable {
        /// The site.
        site: SiteName,
    },
    /// The recorded master has restarted without data that another cache has (report B66).
    RestartedWithDataLoss {
        /// The site.
        site: SiteName,
        /// The cache that has the data.
        by: SiteName,
    },
    /// All caches respond, and all are replicas.
    NoMaster {
        /// The recorded master.
        before: Option<SiteName>,
    },
    /// The master cannot be determined, for the given reason.
    Unknown(&'static str),
}
