//! What a restore needs from the process that runs it.

use bloodraven_ports::{DatabaseError, Ports};
use bloodraven_reconcile::restore::record::Refusal;
use bloodraven_types::{Group, GroupStatus, ServerUuid, SiteSpec};

use super::error::Result;

/// A session of an attempt.
pub type Session<A> = <<A as Attempt>::Ports as Ports>::Session;

/// One attempt at a restore. A later attempt, a cancellation or a later request takes away its right to act.
pub trait Attempt: Sync {
    /// The adapters.
    type Ports: Ports;

    /// The API server.
    fn store(&self) -> &<Self::Ports as Ports>::Store;

    /// The clock.
    fn clock(&self) -> &<Self::Ports as Ports>::Clock;

    /// The UUID of the restore's marker, which is the same for all of its attempts.
    fn marker(&self) -> ServerUuid;

    /// Connects to a site.
    fn open(&self, group: &Group, site: &SiteSpec)
    -> impl Future<Output = Result<Session<Self>, DatabaseError>> + Send;

    /// Reads the group uncached, and outlasts a short outage of the API server.
    fn read_group(&self) -> impl Future<Output = Result<Group>> + Send;

    /// Fails if this version of the group shows that the attempt is over.
    fn check_current(&self, group: &Group) -> Result<()>;

    /// Changes the status on the condition that the attempt is not over, and returns the group as committed. `change` may run
    /// again after its result was committed.
    fn update_status(
        &self,
        change: impl Fn(&Group, &mut GroupStatus) -> Result<(), Refusal> + Send + Sync,
    ) -> impl Future<Output = Result<Group>> + Send;

    /// Waits until the watched group satisfies the condition.
    fn wait_for(&self, condition: impl Fn(&Group) -> bool + Send + Sync) -> impl Future<Output = ()> + Send;

    /// Reports the beginning of a step.
    fn begin_step(&self, step: &'static str, message: &str);

    /// Reports the progress of the step.
    fn report(&self, message: String);

    /// Adds a warning to the result.
    fn warn(&self, warning: String);
}
