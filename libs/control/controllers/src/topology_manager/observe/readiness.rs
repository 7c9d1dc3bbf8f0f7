//! Writes the `FailoverReady` condition. The status writer derives the other conditions, but this one must also change
//! when the status writer or the bus is down.

use std::sync::Arc;

use bloodraven_health::status::readiness::{self, Debounce};
use bloodraven_health::status::summary::ConditionState;
use bloodraven_ports::{Clock, GroupStore, Ports, StoreError};
use bloodraven_types::Group;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::common::pace::Pace;
use crate::common::step_context::StepContext;

/// Writes forecasts until cancelled or until the sender is dropped. A write that fails is repeated after the next forecast.
pub(crate) async fn write_forecasts<P: Ports>(
    ctx: StepContext<P>,
    group: watch::Receiver<Arc<Group>>,
    mut forecasts: watch::Receiver<Option<ConditionState>>,
    pace: Pace,
    cancel: CancellationToken,
) {
    let mut debounce = Debounce::default();
    while matches!(cancel.run_until_cancelled(forecasts.changed()).await, Some(Ok(()))) {
        let (known, forecast) = (group.borrow().clone(), forecasts.borrow_and_update().clone());
        let Some(forecast) = forecast.filter(|forecast| debounce.is_due(&known, forecast, ctx.clock.monotonic()))
        else {
            continue;
        };
        // In a mass failover, only a promise that has become false is worth a request.
        if (pace.is_background_busy() || pace.is_congested()) && !readiness::is_recorded_ready(&known) {
            continue;
        }
        let slot = pace.background_slot().await;
        let write = async {
            // The watched version is often older than this process's own write of the sites.
            let group = ctx.store.get(&known.key).await?;
            let forecast = forecasts.borrow().clone().unwrap_or(forecast);
            let is_current = group.uid == known.uid && group.generation == known.generation;
            if is_current && debounce.is_due(&group, &forecast, ctx.clock.monotonic()) {
                let status = readiness::with_condition(&group, forecast, ctx.clock.now());
                ctx.store.write_status(&group, &status).await?;
                debounce.record_write(ctx.clock.monotonic());
            }
            Ok::<(), StoreError>(())
        };
        if let Err(error) = slot.run(&ctx.clock, Box::pin(write)).await {
            tracing::debug!(group = %known.key, %error, "could not write the FailoverReady condition; retrying");
        }
    }
}
