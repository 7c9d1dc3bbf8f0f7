//! Keeps the condition `SitesSpread` of one group up to date.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_controllers::common::pace::Pace;
use bloodraven_health::status::spread;
use bloodraven_kubernetes::read_placement;
use bloodraven_ports::{Clock as _, GroupStore as _};
use bloodraven_runtime::Clients;
use bloodraven_service::BoxError;
use bloodraven_types::{Group, SiteState};
use tokio::sync::watch;

/// A pod moves only with a restart, which a site's state shows. This interval covers what that misses.
const INTERVAL: Duration = Duration::from_secs(300);
/// The delay after a failure, such as a conflict with another write of the status.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Runs until the group is deleted.
pub(crate) async fn follow(clients: Clients, mut groups: watch::Receiver<Arc<Group>>, pace: Pace) {
    let states = |group: &Group| -> Vec<SiteState> { group.status.sites.iter().map(|site| site.state).collect() };
    let mut delay = RETRY_DELAY;
    loop {
        let slot = pace.background_slot().await;
        let known = states(&groups.borrow_and_update());
        delay = match slot.run(&clients.clock, Box::pin(update(&clients, &groups))).await {
            Ok(()) => INTERVAL,
            Err(error) => {
                tracing::debug!(group = %groups.borrow().key, %error, "cannot update the sites' placement");
                if delay == INTERVAL {
                    RETRY_DELAY
                } else {
                    (delay * 2).min(INTERVAL / 2)
                }
            }
        };
        tokio::select! {
            () = clients.clock.sleep(delay) => {}
            is_deleted = async { groups.wait_for(|group| states(group) != known).await.is_err() } => {
                if is_deleted {
                    return;
                }
                // The change may be a failover, whose own writes come first.
                clients.clock.sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn update(clients: &Clients, groups: &watch::Receiver<Arc<Group>>) -> Result<(), BoxError> {
    let group = Arc::clone(&groups.borrow());
    let places = read_placement(clients.client.clone(), &group).await?;
    let group = Arc::clone(&groups.borrow());
    if let Some(status) = spread::updated_status(&group, &places, clients.clock.now()) {
        clients.store.write_status(&group, &status).await?;
    }
    Ok(())
}
