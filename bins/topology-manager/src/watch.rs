//! Watches the groups and runs one set of tasks per group. The tasks restart when the group's spec changes.

use std::sync::Arc;

use bloodraven_controllers::common::presence::ControllerPresence;
use bloodraven_controllers::common::watched_groups::{GroupWatchEvent, supervise_groups};
use bloodraven_controllers::topology_manager::can_keep_tasks;
use bloodraven_controllers::topology_manager::commands::dry_run_requests::serve_dry_runs;
use bloodraven_controllers::topology_manager::latest_probes::LatestProbes;
use bloodraven_controllers::topology_manager::observe::failover_slots::FailoverSlots;
use bloodraven_controllers::topology_manager::steps::Steps;
use bloodraven_runtime::{Clients, DatabaseConfig, DatabaseContext, DryRuns, TopologyContext, watch_group_events};
use bloodraven_service::Context;
use bloodraven_service::config::Config as _;
use bloodraven_sidecar_api::SidecarClient;
use bloodraven_types::RunId;
use futures::StreamExt;

use crate::{group, report, spread};

/// Watches the groups.
pub(crate) fn spawn(
    context: &Context<DatabaseConfig>,
    clients: &Clients,
    ctx: DatabaseContext,
    sidecars: SidecarClient,
    steps: Steps,
    latest_probes: LatestProbes,
    controllers: ControllerPresence,
) {
    let news = watch_group_events(context, clients, "groups").inspect({
        let latest_probes = latest_probes.clone();
        move |news| {
            if let GroupWatchEvent::Deleted(key) = news {
                latest_probes.forget(key);
            }
        }
    });
    let slots = FailoverSlots::default();
    let (cancel, tasks) = (context.cancel.clone(), context.tasks.clone());
    let (connection, bus, ids) = (clients.connection.clone(), clients.bus.clone(), context.ids);
    let dry_runs = DryRuns::new(clients, context.config.common());
    let clients = clients.clone();
    let groups = supervise_groups(news, can_keep_tasks, move |feed| {
        let placement = spread::follow(clients.clone(), feed.subscribe(), feed.pace());
        let (key, stop) = (&feed.latest().key, cancel.child_token());
        tasks.spawn(format!("placement {key}"), async move {
            stop.run_until_cancelled(placement).await;
        });
        let generation = steps.start_generation(key);
        let name = format!("dry runs {key}");
        let answers = serve_dry_runs(
            ctx.clone(),
            sidecars.clone(),
            dry_runs.clone(),
            feed.subscribe(),
            cancel.child_token(),
        );
        tasks.spawn(name, answers);
        let tools = TopologyContext {
            ctx: ctx.clone(),
            bus: bus.clone(),
            sidecars: sidecars.clone(),
            latest_probes: latest_probes.clone(),
            slots: slots.clone(),
            controllers: controllers.clone(),
            pace: feed.pace(),
            ids: Arc::new(move || RunId::new(ids.next_id())),
            owner: format!("topology-manager {}", ids.next_id()),
            report: Arc::new(report::report),
            cancel: cancel.child_token(),
        };
        group::spawn(&tasks, tools, connection.clone(), feed, generation);
    });
    context.tasks.spawn_loop("groups", groups);
}
