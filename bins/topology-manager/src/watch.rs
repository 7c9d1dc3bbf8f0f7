//! Watches the groups and runs one set of tasks per group. The tasks restart when the group's spec changes.

use std::sync::Arc;

use bloodraven_controllers::common::watched_groups::{GroupNews, supervise_groups};
use bloodraven_controllers::topology_manager::can_keep_tasks;
use bloodraven_controllers::topology_manager::dry_run_requests::answer_all;
use bloodraven_controllers::topology_manager::latest_probes::LatestProbes;
use bloodraven_controllers::topology_manager::steps::Steps;
use bloodraven_runtime::{Clients, DatabaseConfig, DatabaseContext, DryRuns, GroupTools, group_news};
use bloodraven_service::Context;
use bloodraven_sidecar_api::SidecarClient;
use bloodraven_types::RunId;
use futures::StreamExt;

use crate::{group, report};

/// Watches the groups.
pub(crate) fn spawn(
    context: &Context<DatabaseConfig>,
    clients: &Clients,
    ctx: DatabaseContext,
    sidecars: SidecarClient,
    steps: Steps,
    latest_probes: LatestProbes,
) {
    let news = group_news(context, clients, "groups").inspect({
        let latest_probes = latest_probes.clone();
        move |news| {
            if let GroupNews::Gone(key) = news {
                latest_probes.forget(key);
            }
        }
    });
    let (cancel, tasks) = (context.cancel.clone(), context.tasks.clone());
    let (connection, bus, ids) = (clients.connection.clone(), clients.bus.clone(), context.ids);
    let dry_runs = DryRuns::of(clients);
    let groups = supervise_groups(news, can_keep_tasks, move |feed| {
        let key = &feed.latest().key;
        let generation = steps.generation(key);
        let name = format!("dry runs {key}");
        let answers = answer_all(
            ctx.clone(),
            sidecars.clone(),
            dry_runs.clone(),
            feed.subscribe(),
            cancel.child_token(),
        );
        tasks.spawn(name, answers);
        let tools = GroupTools {
            ctx: ctx.clone(),
            bus: bus.clone(),
            sidecars: sidecars.clone(),
            latest_probes: latest_probes.clone(),
            ids: Arc::new(move || RunId::new(ids.fresh())),
            owner: format!("topology-manager {}", ids.fresh()),
            report: Arc::new(report::report),
            cancel: cancel.child_token(),
        };
        group::spawn(&tasks, tools, connection.clone(), feed, generation);
    });
    context.tasks.spawn_loop("groups", groups);
}
