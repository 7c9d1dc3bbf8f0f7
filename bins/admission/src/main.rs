//! `bloodraven-admission`: turns annotations into requests, and deletes expired deployment holds.

use std::future::{Ready, ready};
use std::process::ExitCode;
use std::time::Duration;

use bloodraven_controllers::admission::{AdmissionInput, Holds, Requests, Triggers, run_admission};
use bloodraven_kubernetes::{
    GroupEvent, KubernetesHolds, watch_groups, watch_holds, watch_stopping_primaries, watch_terminating_caches,
    watch_terminating_pods,
};
use bloodraven_runtime::{BusOnlyConfig, Clients, run_as_leader};
use bloodraven_service::{BoxError, Context};
use bloodraven_types::RunId;
use futures::StreamExt;
use futures::stream::select;

const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(60);

fn main() -> ExitCode {
    bloodraven_service::run(
        "admission",
        env!("CARGO_PKG_VERSION"),
        "Turns planned-failover annotations into requests and deletes expired deployment holds.",
        |context| run_as_leader(context, start),
    )
}

/// Starts watching groups and their deployment holds when this replica becomes the leader.
fn start(context: Context<BusOnlyConfig>, clients: Clients) -> Ready<Result<(), BoxError>> {
    let ready_groups = context.health.register_check("groups");
    let heartbeat = context.health.register_heartbeat("requests", HEARTBEAT_TIMEOUT);
    let ids = context.ids;
    let requests = Requests::new(clients.bus.clone(), move || RunId::new(ids.next_id()));
    let holds = Holds::new(
        KubernetesHolds::new(clients.client.clone()),
        clients.store.clone(),
        clients.clock,
    );
    let groups = watch_groups(clients.client.clone(), clients.namespace.as_deref()).filter_map(move |event| {
        let input = match event {
            GroupEvent::Listed => {
                ready_groups.set_ready();
                None
            }
            GroupEvent::Applied(group) => Some(AdmissionInput::Group(group)),
            GroupEvent::Deleted { key, .. } => Some(AdmissionInput::Deleted(key)),
            GroupEvent::Unreadable { key, problem } => {
                tracing::warn!(group = %key, problem, "cannot parse the group; its annotations are not processed until it is readable");
                None
            }
        };
        ready(input)
    });
    let hold_events = watch_holds(clients.client.clone(), clients.namespace.as_deref()).map(AdmissionInput::Hold);
    let pods = watch_terminating_pods(clients.client.clone(), clients.namespace.as_deref());
    let stopping = watch_stopping_primaries(clients.client.clone(), clients.namespace.as_deref());
    let stops = select(
        pods.map(AdmissionInput::Terminating),
        stopping.map(AdmissionInput::Stopping),
    );
    let caches = watch_terminating_caches(clients.client.clone(), clients.namespace.as_deref());
    let events = select(
        select(hold_events, stops),
        caches.map(AdmissionInput::TerminatingCaches),
    );
    let triggers = Triggers::new(clients.store.clone(), clients.clock);
    // Ending the stream, instead of dropping the task, lets a send in progress finish.
    let input = select(groups, events).take_until(context.cancel.clone().cancelled_owned());
    context.tasks.spawn_loop("requests", async move {
        Box::pin(run_admission(
            requests,
            holds,
            triggers,
            clients.clock,
            input,
            move || heartbeat.beat(),
        ))
        .await;
        Ok::<(), BoxError>(())
    });
    ready(Ok(()))
}
