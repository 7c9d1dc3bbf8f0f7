//! The admission process: the production loop, fed by the simulated watch.

use std::sync::Arc;

use bloodraven_controllers::admission::{AdmissionInput, Holds, Requests, Triggers, run_admission};
use bloodraven_ports::{HoldStore, StoreError};
use bloodraven_types::RunId;
use bloodraven_types::hold::DeploymentHold;
use futures::StreamExt;
use uuid::Uuid;

use super::context::ProcessContext;
use super::groups::versions;
use crate::bus::Inbox;
use crate::world::World;

/// The deployment holds of a world.
#[derive(Clone)]
pub struct SimHolds(pub World);

impl HoldStore for SimHolds {
    async fn delete_hold(&self, hold: &DeploymentHold) -> Result<bool, StoreError> {
        let holds = &mut self.0.state().api.holds;
        let before = holds.len();
        holds.retain(|existing| existing != hold);
        Ok(holds.len() < before)
    }
}

/// Watches for annotations until the process exits. The script controls how long holds last, so admission receives no
/// hold events.
pub(super) async fn serve(mut role: ProcessContext, inbox: Inbox) {
    let world = role.world.clone();
    let ids = move || RunId::new(Uuid::from_u64_pair(role.random.next(), role.random.next()));
    let requests = Requests::new(world.bus(), ids);
    let holds = Holds::new(SimHolds(world.clone()), world.store(), world.clock());
    let inputs = versions(&world, inbox).map(|group| AdmissionInput::Group(Box::new(Arc::unwrap_or_clone(group))));
    let triggers = Triggers::new(world.store(), world.clock());
    run_admission(requests, holds, triggers, world.clock(), inputs, || {}).await;
}
