//! Runs one cache reconciler task for each group that has a cache.

use std::sync::Arc;

use bloodraven_controllers::common::watched_groups;
use bloodraven_controllers::dragonfly_promoter::{
    PassReport, check_cache, ignore_cacheless_group, run_cache_reconciler,
};
use bloodraven_service::Context;
use bloodraven_types::Group;

use bloodraven_runtime::{Clients, watch_group_events};
use bloodraven_types::group::CACHE_READY_CONDITION;
use futures::StreamExt;

use crate::config::PromoterConfig;
use crate::passwords::Passwords;
use crate::work::PromoterContext;

const PROMOTIONS_METRIC: &str = "bloodraven_dragonfly_promotions_total";
const SITE_UP: &str = "bloodraven_dragonfly_site_up";

const READY_METRIC: &str = "bloodraven_dragonfly_ready";
const MASTER_UP: &str = "bloodraven_dragonfly_master_up";
const SESSION_LOSSES_METRIC: &str = "bloodraven_dragonfly_session_losses_total";

pub(crate) fn describe_metrics() {
    metrics::describe_gauge!(
        READY_METRIC,
        "Whether one cache of a group is the master and all others replicate from it."
    );
    metrics::describe_gauge!(MASTER_UP, "Whether the cache master of a group responds.");
    metrics::describe_counter!(
        SESSION_LOSSES_METRIC,
        "Failures of a cache master that may have lost sessions, by group."
    );
    metrics::describe_counter!(
        PROMOTIONS_METRIC,
        "Cache promotions outside planned failovers, by group, target site and result."
    );
    metrics::describe_gauge!(SITE_UP, "Whether a site's cache responds, by group and site.");
}

/// Watches the groups and reconciles the caches of each.
pub(crate) fn spawn(context: &Context<PromoterConfig>, clients: &Clients, ctx: PromoterContext, passwords: Passwords) {
    let news = watch_group_events(context, clients, "caches").map(ignore_cacheless_group);
    answer_inquiries(context, clients, ctx.clone(), passwords.clone());
    let (cancel, tasks) = (context.cancel.clone(), context.tasks.clone());
    let caches = watched_groups::supervise_groups(
        news,
        |_, _| true,
        move |feed| {
            let name = format!("caches {}", feed.latest().key);
            let passwords = passwords.clone();
            let read_password = move |group: Arc<Group>| {
                let passwords = passwords.clone();
                async move { passwords.refresh(&group).await }
            };
            let reconciler = run_cache_reconciler(ctx.clone(), feed.subscribe(), read_password, report_pass);
            let (cancel, key) = (cancel.clone(), feed.latest().key.clone());
            tasks.spawn(name, async move {
                cancel.run_until_cancelled(Box::pin(reconciler)).await;
                // The exporter cannot remove a series, and the last value of a deleted group would keep its alert firing.
                metrics::gauge!(MASTER_UP, "namespace" => key.namespace.clone(), "group" => key.name.clone())
                    .set(f64::NAN);
                metrics::gauge!(READY_METRIC, "namespace" => key.namespace, "group" => key.name).set(f64::NAN);
            });
        },
    );
    context.tasks.spawn_loop("caches", caches);
}

/// Serves requests to check whether a group's cache can move with a planned failover.
fn answer_inquiries(context: &Context<PromoterConfig>, clients: &Clients, ctx: PromoterContext, passwords: Passwords) {
    let (connection, cancel) = (clients.connection.clone(), context.cancel.clone());
    context.tasks.spawn("cache inquiries", async move {
        let (ctx, passwords) = (&ctx, &passwords);
        let answering = bloodraven_bus::serve_cache_checks(&connection, |inquiry| async move {
            Box::pin(check_cache(ctx, &inquiry, |group| async move {
                passwords.refresh(&group).await
            }))
            .await
        });
        if let Some(Err(error)) = cancel.run_until_cancelled(answering).await {
            tracing::warn!(%error, "cannot serve cache check requests");
        }
    });
}

fn report_pass(group: &Group, outcome: &PassReport) {
    let (namespace, name) = (&group.key.namespace, &group.key.name);
    // Increment by zero too: a counter that first appears with the value 1 shows no increase.
    metrics::counter!(SESSION_LOSSES_METRIC, "namespace" => namespace.clone(), "group" => name.clone())
        .increment(u64::from(outcome.lost_sessions));
    metrics::gauge!(MASTER_UP, "namespace" => namespace.clone(), "group" => name.clone())
        .set(f64::from(outcome.has_master));
    if let Some(ready) = group.condition(CACHE_READY_CONDITION) {
        metrics::gauge!(READY_METRIC, "namespace" => namespace.clone(), "group" => name.clone())
            .set(f64::from(ready.status == "True"));
    }
    if let Some((target, result)) = &outcome.promoted {
        metrics::counter!(
            PROMOTIONS_METRIC,
            "namespace" => group.key.namespace.clone(), "group" => group.key.to_string(),
            "target_site" => target.to_string(), "result" => result.label()
        )
        .increment(1);
        tracing::info!(group = %group.key, site = %target, result = result.label(), "cache promotion finished");
    }
    if let Some(site) = &outcome.attached {
        tracing::info!(group = %group.key, %site, "attached a cache as a replica");
    }
    for error in &outcome.errors {
        tracing::warn!(group = %group.key, error, "cannot reconcile the caches; will retry");
    }
    for site in group.status.dragonfly.iter().flat_map(|status| &status.sites) {
        let up = if site.reachable { 1.0 } else { 0.0 };
        metrics::gauge!(
            SITE_UP,
            "namespace" => group.key.namespace.clone(), "group" => group.key.to_string(), "site" => site.name.clone()
        )
        .set(up);
    }
}
