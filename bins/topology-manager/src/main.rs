//! `bloodraven-topology-manager`: monitors every site and runs the checks that precede a claim.

mod group;
mod presence;
mod report;
mod spread;
mod watch;

use std::process::ExitCode;

use bloodraven_controllers::topology_manager::TopologyManager;
use bloodraven_controllers::topology_manager::latest_probes::LatestProbes;
use bloodraven_controllers::topology_manager::steps::Steps;
use bloodraven_runtime::{Clients, DatabaseConfig, follow_write_leases, run_as_leader, serve};
use bloodraven_service::config::Config as _;
use bloodraven_service::{BoxError, Context, Service};

/// Each probe makes hundreds of small allocations. The default allocator would take a quarter of the processor time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let purpose = "Monitors every site, checks failover preconditions and keeps replicas replicating from the primary.";
    Service::new("topology-manager", env!("CARGO_PKG_VERSION"), purpose)
        .describe(report::describe_metrics)
        .run(|context| async move {
            let latest_probes = LatestProbes::default();
            follow_write_leases(&context, latest_probes.clone());
            run_as_leader(context, move |term, clients| {
                start(term, clients, latest_probes.clone())
            })
            .await
        })
}

/// Runs once this controller pod is the leader: starts the probes and returns.
async fn start(
    context: Context<DatabaseConfig>,
    clients: Clients,
    latest_probes: LatestProbes,
) -> Result<(), BoxError> {
    let ctx = clients.step_context(context.binary, &context.config.common().mysql);
    let steps = Steps::default();
    let sidecars = context.config.sidecars.client(context.clock)?;
    let sidecars = sidecars
        .with_allowed_hosts(clients.allowed_hosts.clone())
        .with_group_secrets(clients.secrets.clone());
    latest_probes.begin_term(clients.api_failed_at);
    watch::spawn(
        &context,
        &clients,
        ctx.clone(),
        sidecars.clone(),
        steps.clone(),
        latest_probes.clone(),
        presence::spawn(&context, &clients).await?,
    );
    let work = TopologyManager::new(ctx, clients.bus.clone(), sidecars, steps, latest_probes);
    serve(&context, &clients, work).await
}
