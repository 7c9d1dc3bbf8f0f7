//! What a group's tasks get from their process.

use bloodraven_ports::Ports;
use tokio_util::sync::CancellationToken;

use super::latest_probes::LatestProbes;
use super::observe::failover_slots::FailoverSlots;
use super::observe::loss_detector::RunIdGenerator;
use super::report::Reporter;
use crate::common::pace::Pace;
use crate::common::presence::ControllerPresence;
use crate::common::step_context::StepContext;

/// Replies to presence requests on the bus: the group has a topology manager, which is ready once it has probed every
/// site.
pub trait PresenceResponder: Send + 'static {
    /// Replies to the next request. Returns `false` once no more requests can arrive. Cancel safe.
    fn reply(&mut self, is_ready: bool) -> impl Future<Output = bool> + Send;
}

/// The clients and state shared by a group's tasks.
#[derive(Clone)]
pub struct GroupContext<P: Ports, B, K> {
    /// The database sessions, the group store and the clock.
    pub ctx: StepContext<P>,
    /// The bus on which a primary loss is reported.
    pub bus: B,
    /// The sites' sidecars.
    pub sidecars: K,
    /// The latest probe results, shared with this process's command handlers.
    pub latest_probes: LatestProbes,
    /// Limits the emergency failovers that this process starts at a time.
    pub slots: FailoverSlots,
    /// Which of the other controllers respond.
    pub controllers: ControllerPresence,
    /// The pace of the group's periodic work.
    pub pace: Pace,
    /// Generates run IDs for emergency failovers.
    pub ids: RunIdGenerator,
    /// The claim owner for repairs. Unique to this process, so that two controller pods never share a claim.
    pub owner: String,
    /// Receives observations and actions, for metrics.
    pub report: Reporter,
    /// Stops the tasks.
    pub cancel: CancellationToken,
}
