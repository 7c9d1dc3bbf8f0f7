//! `bloodraven-publisher`: keeps labels and DNS in sync with the group's status.

mod groups;
mod publications;

use std::process::ExitCode;

use bloodraven_controllers::publisher;
use bloodraven_kubernetes::KubernetesStore;
use bloodraven_runtime::{BusOnlyConfig, Clients, run_as_leader, serve};
use bloodraven_service::{BoxError, Context, Service, SystemClock};

use crate::publications::Publications;

/// The publisher with its production clients.
type Publisher = publisher::Publisher<KubernetesStore, Publications, SystemClock>;

fn main() -> ExitCode {
    Service::new(
        "publisher",
        env!("CARGO_PKG_VERSION"),
        "Keeps role labels and DNS in sync with the group's status.",
    )
    .describe(publications::describe_metrics)
    .run(|context| run_as_leader(context, start))
}

/// Starts serving commands and watching groups when this replica becomes the leader.
async fn start(context: Context<BusOnlyConfig>, clients: Clients) -> Result<(), BoxError> {
    let publisher = Publisher {
        store: clients.store.clone(),
        publication: Publications::new(&clients),
        clock: clients.clock,
    };
    groups::spawn(&context, &clients, publisher.clone());
    let (cancel, sweep) = (context.cancel.clone(), publisher.clone().sweep_taints());
    context.tasks.spawn("former taints", async move {
        cancel.run_until_cancelled(sweep).await;
    });
    serve(&context, &clients, publisher).await
}
