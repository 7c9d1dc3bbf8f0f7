//! Stops the receivers that have lost contact with the primary, shortly before its lease expires.
//!
//! After `replica_net_timeout`, a receiver reconnects to its source. While it waits for a host that does not respond,
//! `STOP REPLICA` takes two seconds: the receiver ignores the server's first signal, and the second follows that much
//! later. Left to the promoter, those seconds would be added to the write outage.

use std::time::Duration;

use bloodraven_ports::{Bus, Channel, Clock, Ports, Sidecars};
use bloodraven_types::Group;
use futures::future::join_all;

use super::LeaseRevocation;
use crate::common::probe::probe_site;
use crate::common::stop_receiver::{is_channel_from, managed_replicas, stop_receiver_if, stop_under_role_lock};
use crate::common::time::timeout;

/// How long before the expiry the receivers are stopped. Until then, a link that recovers still delivers the primary's
/// last transactions.
const LEAD_TIME: Duration = Duration::from_secs(3);
/// With less time than this, the attempt would only be cancelled.
const MIN_LEAD_TIME: Duration = Duration::from_millis(1_500);
/// A connected receiver has lost contact after this long without an event. Heartbeats are at most a second apart.
const MAX_SILENCE: Duration = Duration::from_millis(1_200);

impl<P: Ports, X: Sidecars, B: Bus> LeaseRevocation<'_, P, X, B> {
    /// Makes one attempt when the expiry is near, and returns by the expiry. The promoter stops any receiver left.
    pub(super) async fn stop_disconnected_receivers(&mut self, group: &Group) {
        let (ctx, about, cancel) = (self.ctx, &self.given.about, self.cancel);
        let lost = self.given.command.source.as_ref().and_then(|name| group.site(name));
        let (Some(lost), Some(expiry)) = (lost, self.expires_at) else {
            return;
        };
        let left = expiry.saturating_sub(ctx.clock.monotonic());
        // Before the revocation is recorded, this command is about to be replaced.
        let is_due = self.given.command.revoked.is_some() && (MIN_LEAD_TIME..=LEAD_TIME).contains(&left);
        if !is_due || std::mem::replace(&mut self.has_stopped_receivers, true) {
            return;
        }
        let replicas = managed_replicas(group, &lost.name).filter_map(|name| group.site(name));
        let stops = replicas.map(|site| async move {
            let Ok(before) = probe_site(ctx, group, site).await else {
                return;
            };
            if before.channels.iter().any(|channel| channel.io_running) {
                ctx.clock.sleep(MAX_SILENCE).await;
            }
            let is_cut_off = |channel: &Channel| {
                is_channel_from(group, lost, channel) && has_lost_contact(&before.channels, channel)
            };
            let stop = |session| stop_receiver_if(session, is_cut_off);
            stop_under_role_lock(ctx, about, cancel, &site.name, left, stop).await;
        });
        timeout(&ctx.clock, left, join_all(stops)).await;
    }
}

/// Whether the receiver got neither a transaction nor a heartbeat since `before`. Its own report is not enough: without
/// the Performance Schema that covers only heartbeats, which a busy source does not send.
fn has_lost_contact(before: &[Channel], channel: &Channel) -> bool {
    let silence = channel.source_heard_milliseconds.map(Duration::from_millis);
    let is_silent = silence.is_none_or(|silence| silence >= MAX_SILENCE);
    is_silent && matches!(before, [before] if before.retrieved_gtid_set == channel.retrieved_gtid_set)
}
