//! The processes by name, and what each works with.

use std::ops::RangeInclusive;
use std::time::Duration;

use bloodraven_types::SiteName;

use crate::random::Random;
use crate::sites::{PEER, SOURCE, TARGET, known_site};
use crate::world::World;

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
/// The process that looks after the sites.
pub const TOPOLOGY_MANAGER: &str = "topology-manager";
/// The part of it that carries out commands: it probes for the claim, and ends the lease of a lost primary.
pub const PROBER: &str = "prober";
/// The process that publishes on command.
pub const PUBLISHER: &str = "publisher";
/// Its level-triggered part.
pub const LABELS: &str = "labels";
/// The process that moves the cache, and looks after caches beside the runs.
pub const DRAGONFLY_PROMOTER: &str = "dragonfly-promoter";

/// The sidecar of a site.
pub(crate) fn sidecar_of(site: &SiteName) -> &'static str {
    match known_site(site) {
        Some(SOURCE) => "sidecar-iad",
        Some(TARGET) => "sidecar-pdx",
        Some(PEER) => "sidecar-ord",
        Some(_) | None => "sidecar-lax",
    }
}

/// How a story is told.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How long a process takes to start again.
    pub restart: RangeInclusive<Duration>,
    /// How often a client writes.
    pub client_pause: Option<RangeInclusive<Duration>>,
    /// Whether clients write on when nothing happens to the record.
    pub restless: bool,
    /// Whether the topology manager acts on the sites while no run holds the claim: it re-points followers and repairs.
    pub converges: bool,
}

/// What one process works with.
#[derive(Clone)]
pub(crate) struct ProcessContext {
    pub(crate) world: World,
    pub(crate) plan: Plan,
    pub(crate) random: Random,
    pub(crate) name: &'static str,
}

impl Default for Plan {
    /// No client writes.
    fn default() -> Self {
        Self {
            restart: Duration::from_millis(5)..=Duration::from_millis(1500),
            client_pause: None,
            restless: false,
            converges: false,
        }
    }
}
