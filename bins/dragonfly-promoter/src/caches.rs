//! The caches beside the runs: each group that has one is looked after in a task of its own, at its own pace.

use std::sync::Arc;

use bloodraven_controllers::common::watched_groups;
use bloodraven_controllers::dragonfly_promoter::{PassReport, check_cache, look_after, without_cache_is_gone};
use bloodraven_service::Context;
use bloodraven_types::Group;

use bloodraven_types::group::CACHE_READY_CONDITION;
use bloodraven_worker::{Clients, group_news};
use futures::StreamExt;

use crate::config::PromoterConfig;
use crate::passwords::Passwords;
use crate::work::PromoterContext;

const PROMOTIONS: &str = "bloodraven_dragonfly_promotions_total";
const SITE_UP: &str = "bloodraven_dragonfly_site_up";

const READY: &str = "bloodraven_dragonfly_ready";
const MASTER_UP: &str = "bloodraven_dragonfly_master_up";
const LOSSES: &str = "bloodraven_dragonfly_session_losses_total";

pub(crate) fn describe() {
    metrics::describe_gauge!(
        READY,
        "Whether one cache of a group is the master and all others replicate from it."
    );
    metrics::describe_gauge!(MASTER_UP, "Whether the cache master of a group responds.");
    metrics::describe_counter!(
        LOSSES,
        "Failures of a cache master that may have lost sessions, by group."
    );
    metrics::describe_counter!(
        PROMOTIONS,
        "Cache promotions outside planned failovers, by group, target site and result."
    );
    metrics::describe_gauge!(SITE_UP, "Whether a site's cache answers, by group and site.");
}

/// Watches the groups and looks after the caches of each.
pub(crate) fn spawn(context: &Context<PromoterConfig>, clients: &Clients, ctx: PromoterContext, passwords: Passwords) {
    let news = group_news(context, clients, "caches").map(without_cache_is_gone);
    answer_inquiries(context, clients, ctx.clone(), passwords.clone());
    let (cancel, tasks) = (context.cancel.clone(), context.tasks.clone());
    let caches = watched_groups::look_after(
        news,
        |_, _| true,
        move |feed| {
            let name = format!("caches {}", feed.latest().key);
            let passwords = passwords.clone();
            let read_password = move |group: Arc<Group>| {
                let passwords = passwords.clone();
                async move { passwords.refresh(&group).await }
            };
            let kept = look_after(ctx.clone(), feed.subscribe(), read_password, report);
            let (cancel, key) = (cancel.clone(), feed.latest().key.clone());
            tasks.spawn(name, async move {
                cancel.run_until_cancelled(kept).await;
                // The exporter cannot remove a series, and the last value of a deleted group would keep its alert firing.
                metrics::gauge!(MASTER_UP, "namespace" => key.namespace.clone(), "group" => key.name.clone())
                    .set(f64::NAN);
                metrics::gauge!(READY, "namespace" => key.namespace, "group" => key.name).set(f64::NAN);
            });
        },
    );
    context.tasks.spawn_loop("caches", caches);
}

/// Answers whether the caches of a group can move with a planned failover.
fn answer_inquiries(context: &Context<PromoterConfig>, clients: &Clients, ctx: PromoterContext, passwords: Passwords) {
    let (connection, cancel) = (clients.connection.clone(), context.cancel.clone());
    context.tasks.spawn("cache inquiries", async move {
        let (ctx, passwords) = (&ctx, &passwords);
        let answering = bloodraven_bus::answer_caches(&connection, |inquiry| async move {
            Box::pin(check_cache(ctx, &inquiry, |group| async move {
                passwords.refresh(&group).await
            }))
            .await
        });
        if let Some(Err(error)) = cancel.run_until_cancelled(answering).await {
            tracing::warn!(%error, "inquiries about caches are not answered");
        }
    });
}

fn report(group: &Group, tended: &PassReport) {
    let (namespace, name) = (&group.key.namespace, &group.key.name);
    // Also by zero: a counter that first appears at one shows no increase.
    metrics::counter!(LOSSES, "namespace" => namespace.clone(), "group" => name.clone())
        .increment(u64::from(tended.lost_sessions));
    metrics::gauge!(MASTER_UP, "namespace" => namespace.clone(), "group" => name.clone())
        .set(f64::from(tended.has_master));
    if let Some(ready) = group.condition(CACHE_READY_CONDITION) {
        metrics::gauge!(READY, "namespace" => namespace.clone(), "group" => name.clone())
            .set(f64::from(ready.status == "True"));
    }
    if let Some((target, result)) = &tended.promoted {
        metrics::counter!(
            PROMOTIONS,
            "namespace" => group.key.namespace.clone(), "group" => group.key.to_string(),
            "target_site" => target.to_string(), "result" => result.label()
        )
        .increment(1);
        tracing::info!(group = %group.key, site = %target, result = result.label(), "a cache promotion is over");
    }
    if let Some(site) = &tended.attached {
        tracing::info!(group = %group.key, %site, "a cache was attached");
    }
    for error in &tended.errors {
        tracing::warn!(group = %group.key, error, "the caches are not as they should be; they are looked at again");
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
