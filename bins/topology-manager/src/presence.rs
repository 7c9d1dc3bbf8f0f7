//! Checks the other controllers, and answers the status writer's heartbeats.

use bloodraven_bus::Presence;
use bloodraven_controllers::common::presence::{ControllerPresence, heartbeat_key};
use bloodraven_ports::Actor;
use bloodraven_runtime::{Clients, DatabaseConfig};
use bloodraven_service::{BoxError, Context};

/// Starts the checks, which last as long as the term.
pub(crate) async fn spawn(
    context: &Context<DatabaseConfig>,
    clients: &Clients,
) -> Result<ControllerPresence, BoxError> {
    let mut heartbeats = Presence::of(&clients.connection, Actor::TopologyManager(&heartbeat_key())).await?;
    let controllers = ControllerPresence::default();
    let (shared, bus, clock, cancel) = (
        controllers.clone(),
        clients.bus.clone(),
        clients.clock,
        context.cancel.clone(),
    );
    context.tasks.spawn("presence", async move {
        let answer = async {
            while heartbeats.respond(true, &clock).await {
                shared.record_heartbeat();
            }
        };
        let both = futures::future::join(shared.clone().check_controllers(bus, clock), answer);
        cancel.run_until_cancelled(both).await;
    });
    Ok(controllers)
}
