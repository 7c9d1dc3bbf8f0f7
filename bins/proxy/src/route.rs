//! Derives the proxy's route from its group, by the rule that also determines the pods' role labels.

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::{primary, standby};
use bloodraven_kubernetes::GroupEvent;
use bloodraven_mysql_proxy::{Primary, Proxy, Route};
use bloodraven_ports::ServerAddress;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{Group, Phase};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::watch;

/// Updates the route. Like a Service, the proxy keeps its last primary while the group is unreadable or names none.
pub(crate) async fn follow(mut events: BoxStream<'static, GroupEvent>, routes: watch::Sender<Route>, proxy: &Proxy) {
    let (mut last_primary, mut exists) = (None, false);
    while let Some(event) = events.next().await {
        match event {
            GroupEvent::Applied(group) => {
                exists = true;
                proxy.set_target(target_of(&group));
                let route = route_of(&group).or(last_primary.clone()).unwrap_or(Route::Lost);
                if routes.send_replace(route.clone()) == route {
                    continue;
                }
                match &route {
                    Route::Primary(primary) => {
                        tracing::info!(site = %primary.address.site, "routing clients to the primary");
                        last_primary = Some(route);
                    }
                    Route::Switching { .. } => tracing::info!("holding sessions for a planned failover"),
                    Route::Lost => {
                        tracing::warn!("holding sessions until the group has a primary");
                        last_primary = None;
                    }
                }
            }
            GroupEvent::Unreadable { problem, .. } => {
                tracing::warn!(detail = problem, "cannot read the group; keeping the route")
            }
            GroupEvent::Listed if exists => {}
            GroupEvent::Listed | GroupEvent::Deleted { .. } => {
                tracing::warn!("the group does not exist; check proxy.group and kubernetes.namespace");
            }
        }
    }
}

fn route_of(group: &Group) -> Option<Route> {
    if let Some(site) = primary::published(group).and_then(|name| group.site(name)) {
        return Some(Route::Primary(server_of(group, site)));
    }
    if group
        .status
        .emergency
        .as_ref()
        .is_some_and(|run| run.phase.needs_claim())
    {
        return Some(Route::Lost);
    }
    let fence_grace = group.run()?.settings.fence_grace.get();
    matches!(claim::holder(group), Claim::Planned { .. }).then_some(Route::Switching { fence_grace })
}

/// The target of a planned failover, from the end of its catch-up until the run completes or starts to roll back.
fn target_of(group: &Group) -> Option<Primary> {
    let run = claim::live_run(group).filter(|run| run.phase != Phase::RollingBack)?;
    run.lag_wait.as_ref()?.catch_up_time?;
    Some(server_of(group, group.site(&run.target_site)?))
}

fn server_of(group: &Group, site: &SiteSpec) -> Primary {
    let status = group.status.sites.iter().find(|known| known.name == site.name.as_str());
    Primary {
        address: ServerAddress::client(group, site),
        uuid: status.and_then(|status| status.server_uuid),
        is_head: standby::is_standby(group),
    }
}
