//! The names of the simulated processes.

use bloodraven_types::SiteName;

use crate::sites::{PEER, SOURCE, TARGET, known_site};

/// The status writer's process.
pub const STATUS_WRITER: &str = "status-writer";
/// The process that watches for requests.
pub const ADMISSION: &str = "admission";
/// The process that fences, drains and unfences.
pub const FENCER: &str = "fencer";
/// The process that waits for the target.
pub const LAG_WATCHER: &str = "lag-watcher";
/// The process that promotes and restores the target.
pub const PROMOTER: &str = "promoter";
/// The process that monitors and repairs the sites.
pub const TOPOLOGY_MANAGER: &str = "topology-manager";
/// The topology manager's command executor: it probes for the claim and revokes the lease of a lost primary.
pub const PROBER: &str = "prober";
/// The process that publishes on command.
pub const PUBLISHER: &str = "publisher";
/// The publisher's level-triggered part.
pub const LABELS: &str = "labels";
/// The process that fails over the cache, and manages caches outside of runs.
pub const DRAGONFLY_PROMOTER: &str = "dragonfly-promoter";
/// The worker that runs restores.
pub const RESTORE: &str = "restore";
/// Former leaders of the topology manager that still change the sites.
pub(crate) const STALE_PLANNERS: [&str; 2] = ["stale-planner-1", "stale-planner-2"];

/// The sidecar of a site.
pub(crate) fn sidecar_of(site: &SiteName) -> &'static str {
    match known_site(site) {
        Some(SOURCE) => "sidecar-iad",
        Some(TARGET) => "sidecar-pdx",
        Some(PEER) => "sidecar-ord",
        Some(_) | None => "sidecar-lax",
    }
}
