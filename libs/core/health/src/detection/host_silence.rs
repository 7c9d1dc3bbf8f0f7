//! Tells a dead host from a frozen server, so that the loss of a host is detected as soon as the debounce period allows.
//!
//! Probes alone are late in two ways: the first one fails up to a poll interval after the loss, and a replica's last contact
//! counts for 2.5 s in case the server only pauses. The replicas' heartbeats show when the silence began, and a host whose
//! kernel does not respond to a TCP connection is not merely pausing. This is evidence, never proof: a failover still waits
//! until the primary has provably stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_types::inspection::ChannelSettings;
use bloodraven_types::{GroupSpec, SiteName};

use crate::detection::{LastPrimary, SiteDetector, debounce_period};

/// A replica has lost contact only after this long without an event, and after missing two heartbeats.
const MIN_REPLICA_SILENCE: Duration = Duration::from_millis(500);

/// What is known about a site's host.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HostState {
    /// When the server last responded, on the prober's clock.
    responded_at: Option<Duration>,
    /// When the host was checked since, and whether it was silent.
    checked: Option<(Duration, bool)>,
    /// How often the site, as a replica, asks its source for heartbeats.
    heartbeat_period: Option<Duration>,
}

impl HostState {
    pub(super) const fn record_response(&mut self, now: Duration) {
        (self.responded_at, self.checked) = (Some(now), None);
    }

    pub(super) fn response_age(&self, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.responded_at?))
    }

    pub(super) fn silent_at(&self) -> Option<Duration> {
        self.checked.and_then(|(at, is_silent)| is_silent.then_some(at))
    }
}

impl SiteDetector {
    /// Records the configuration of the site's replication channels.
    pub fn record_channel_settings(&mut self, channels: &[ChannelSettings]) {
        self.host.heartbeat_period = match channels {
            [channel] => channel.heartbeat_period,
            _ => None,
        };
    }

    /// Records the result of a check that [`host_check_time`] still calls for. A silent host makes the site unreachable.
    pub const fn record_host_check(&mut self, is_silent: bool, now: Duration) {
        self.host.checked = Some((now, is_silent));
        if is_silent {
            self.mark_unreachable();
        }
    }
}

/// When to check the primary's host: once the probes and every replica have had no contact with it for the whole debounce
/// period. `None` if the evidence is incomplete, or if the host was checked since the server last responded.
pub fn host_check_time(
    spec: &GroupSpec,
    detectors: &BTreeMap<SiteName, impl AsRef<SiteDetector>>,
    last: &LastPrimary,
) -> Option<Duration> {
    let (site, server) = (last.site.as_ref()?, last.server_uuid?);
    let primary = detectors.get(site)?.as_ref();
    if !primary.is_failing() || primary.host.checked.is_some() {
        return None;
    }
    let responded_at = primary.host.responded_at?;
    let mut first_missed = None;
    for (_, replica) in detectors.iter().filter(|(name, _)| *name != site) {
        let replica = replica.as_ref();
        let Some((probed_at, silence)) = replica.measured_silence(server) else {
            continue;
        };
        let period = replica.host.heartbeat_period?;
        if silence < MIN_REPLICA_SILENCE.max(period * 5 / 2) {
            return None;
        }
        first_missed = first_missed.max(Some(probed_at.saturating_sub(silence) + period));
    }
    // Replicas that lost contact while the server still responded do not show when its host went silent.
    let silent_since = Some(first_missed?)
        .filter(|missed| *missed >= responded_at)
        .unwrap_or(responded_at + spec.poll_interval.get());
    Some(silent_since + debounce_period(spec))
}
