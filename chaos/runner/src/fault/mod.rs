//! Faults: each object of a scenario is applied to the containers that it selects, verified, and removed.
//!
//! ```text
//! object, pods ─► prepare ─► inject ─► verify from both ends ─► … ─► remove
//! ```

mod clock;
mod delay;
mod disk;
mod dns;
mod injectable;
mod link;
pub(crate) mod network;
mod process;
pub(crate) mod stress;

use anyhow::Context;

use crate::environment::{Container, Pods, Project};
use crate::scenario::Shape;
use crate::scenario::object::{Fault, Object};
pub(crate) use injectable::InjectableFault;

/// Returns the fault rules that remain in a container's network namespace.
pub(crate) fn leftover_rules(container: &Container) -> anyhow::Result<Vec<String>> {
    let mut left = container.list_nft_tables(network::TABLE_PREFIX)?;
    left.extend(delay::leftover_rules(container)?);
    Ok(left)
}

/// Verifies that both containers can connect to each other.
pub(crate) fn verify_connectivity(one: &Container, other: &Container) -> anyhow::Result<()> {
    let connect = || link::LinkProbe::new(one, other).and_then(|_| link::LinkProbe::new(other, one));
    // The kernel may need a second to resolve the MAC address of a container that has just started. A leftover fault
    // would persist beyond that.
    connect().or_else(|_| connect()).or_else(|_| connect()).map(drop)
}

/// Prepares the fault that an object describes.
pub(crate) fn prepare<'a>(
    project: &'a Project,
    pods: &Pods,
    object: &Object,
    shape: Shape,
) -> anyhow::Result<Box<dyn InjectableFault + 'a>> {
    let shape = object.fault.effective_shape(shape);
    let prepared = match &object.fault {
        Fault::NetworkChaos(chaos) => network::prepare(project, pods, chaos, shape),
        Fault::PodChaos(chaos) => process::prepare(project, pods, chaos, shape),
        Fault::StressChaos(chaos) => Ok(stress::prepare(chaos)),
        Fault::DnsChaos(chaos) => dns::prepare(project, pods, chaos),
        Fault::IoChaos(chaos) => disk::prepare(project, pods, chaos),
        Fault::TimeChaos(chaos) => clock::prepare(project, pods, chaos),
    };
    prepared.with_context(|| object.metadata.name.clone())
}
