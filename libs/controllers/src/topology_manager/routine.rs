//! Decides after which probes a site's settings, commits and replication are checked.
//!
//! Normally that is after every probe. In a large fleet, a healthy site whose probes and group are unchanged is checked
//! less often; see [`Pace`].

use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::health::detection::PrimaryState;
use bloodraven_ports::{Channel, ServerObservation};
use bloodraven_types::latest::Group;
use bloodraven_types::{GroupSpec, SiteName};

use crate::common::pace::Pace;

/// What a site's prober tells the site's other tasks after each probe.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ProbeSignal {
    /// Whether the server responded.
    pub(super) has_responded: bool,
    /// Whether it was read-only. Replicas are checked less often than the primary.
    is_replica: bool,
    /// How many probes differed from the one before. A count, because a busy task skips signals.
    changes: u64,
}

/// Turns a site's probes into signals.
#[derive(Default)]
pub(super) struct ChangeCounter {
    last: Option<ServerObservation>,
    changes: u64,
    /// How many probes in a row had the same result as the one before. Failures count as the same result.
    repeats: u32,
}

/// The schedule of one task's checks of one site.
pub(super) struct Routine {
    pace: Pace,
    /// Set while the last check found nothing to do.
    quiet: Option<QuietPeriod>,
}

struct QuietPeriod {
    changes: u64,
    group: Arc<Group>,
    until: Duration,
}

impl ProbeSignal {
    /// The signal of a task that counts changes itself.
    pub(super) const fn after_changes(changes: u64) -> Self {
        Self {
            has_responded: true,
            is_replica: false,
            changes,
        }
    }
}

impl ChangeCounter {
    /// Whether no failover is waiting for the site's next probe: its state is past every debounce, and either another
    /// site is a healthy primary or no site responds.
    pub(super) fn can_skip_probe(&self, spec: &GroupSpec, site: &SiteName, primary: &PrimaryState) -> bool {
        let is_bystander = matches!(primary, PrimaryState::Present(primary) if primary != site);
        self.repeats >= spec.failure_threshold.max(spec.recovery_threshold)
            && (is_bystander || *primary == PrimaryState::TotalLoss)
    }

    /// Records a probe, whose observation is absent if the server did not respond.
    pub(super) fn record(&mut self, observation: Option<&ServerObservation>) -> ProbeSignal {
        let both = self.last.as_ref().zip(observation);
        let is_same = both.is_some_and(|(before, now)| has_same_role(before, now));
        let is_repeat = is_same || (self.last.is_none() && observation.is_none());
        self.repeats = if is_repeat { self.repeats.saturating_add(1) } else { 0 };
        if !is_same {
            self.changes += 1;
            self.last = observation.cloned();
        }
        ProbeSignal {
            has_responded: observation.is_some(),
            is_replica: observation.is_some_and(|seen| !seen.is_writable()),
            changes: self.changes,
        }
    }
}

/// Whether two observations differ only in the progress of replication.
fn has_same_role(before: &ServerObservation, now: &ServerObservation) -> bool {
    let server = |seen: &ServerObservation| {
        let modes = [seen.read_only, seen.super_read_only, seen.offline_mode];
        (seen.server_uuid, modes, seen.channels.len())
    };
    let is_same_channel = |(before, now): (&Channel, &Channel)| {
        (&before.source_host, before.source_port, before.source_uuid)
            == (&now.source_host, now.source_port, now.source_uuid)
            && (before.io_running, before.sql_running, before.delay_seconds)
                == (now.io_running, now.sql_running, now.delay_seconds)
    };
    server(before) == server(now) && before.channels.iter().zip(&now.channels).all(is_same_channel)
}

/// Whether a new version of the group only records this process's own observations of the sites.
fn is_same_apart_from_sites(before: &Group, now: &Group) -> bool {
    if before.resource_version == now.resource_version {
        return true;
    }
    let mut status = before.status.clone();
    status.sites.clone_from(&now.status.sites);
    status == now.status && before.annotations == now.annotations && before.spec == now.spec
}

impl Routine {
    pub(super) const fn new(pace: Pace) -> Self {
        Self { pace, quiet: None }
    }

    /// Whether the site must be checked after this probe. If so, it also must after the next, unless
    /// [`Self::record_healthy`] is called.
    pub(super) fn is_due(&mut self, signal: ProbeSignal, group: &Arc<Group>, now: Duration) -> bool {
        self.quiet.take_if(|quiet| {
            let before = std::mem::replace(&mut quiet.group, Arc::clone(group));
            quiet.changes != signal.changes || !is_same_apart_from_sites(&before, group) || now >= quiet.until
        });
        signal.has_responded && self.quiet.is_none()
    }

    /// Records that the check after this probe found nothing to do.
    pub(super) fn record_healthy(&mut self, signal: ProbeSignal, group: &Arc<Group>, now: Duration) {
        let mut interval = group.spec.poll_interval.get();
        if signal.is_replica {
            interval = self.pace.stretch_slightly(interval);
        }
        self.quiet = (self.pace.stretch(interval) > interval).then(|| QuietPeriod {
            changes: signal.changes,
            group: Arc::clone(group),
            until: now + self.pace.until_routine(interval, now),
        });
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;
    use bloodraven_sim::fixture::{SOURCE, TARGET};
    use bloodraven_types::ResourceVersion;

    use super::*;
    use crate::common::probe;

    /// In a large fleet, a healthy replica is checked every 30 intervals, and immediately after any change of its role
    /// or its group. In a small one it is checked after every probe.
    #[test]
    fn only_a_quiet_site_of_a_large_fleet_is_skipped() {
        let world = WorldBuilder::new(1).build();
        let ctx = crate::StepContext::new(world.database(), world.store(), world.clock());
        let first = world.group();
        let probe = probe::probe_site(&ctx, &first, first.site(&TARGET.into()).unwrap());
        let healthy = world.run(probe).unwrap().unwrap();
        let checked_probes = |groups, is_healthy: bool| {
            let pace = Pace::default();
            pace.set_group_count(groups);
            let (mut routine, mut counter) = (Routine::new(pace), ChangeCounter::default());
            let (mut group, mut observation) = (first.clone(), healthy.clone());
            let is_checked = |number: &u32| {
                observation.gtid_executed = number.to_string();
                observation.channels[0].sql_running = *number < 13;
                group.resource_version = ResourceVersion::new(number.to_string());
                group.status.sites[0].gtid_executed = Some(number.to_string());
                group.status.topology_generation = u64::from(*number >= 16);
                let group = Arc::new(group.clone());
                let (signal, now) = (
                    counter.record(Some(&observation)),
                    group.spec.poll_interval.get() * *number,
                );
                let is_due = routine.is_due(signal, &group, now);
                if is_due && is_healthy {
                    routine.record_healthy(signal, &group, now);
                }
                is_due
            };
            (0..65).filter(is_checked).collect::<Vec<u32>>()
        };
        assert_eq!(checked_probes(1_000, true), [0, 13, 16, 30, 60]);
        assert_eq!(checked_probes(1_000, false).len(), 65);
        assert_eq!(checked_probes(100, true).len(), 65);
    }

    /// A probe may be skipped only after the site's state has settled, and never for the primary or while its state is
    /// in doubt.
    #[test]
    fn only_a_settled_bystander_may_skip_a_probe() {
        let spec = WorldBuilder::new(1).build().group().base.spec;
        let (site, healthy) = (SiteName::new(TARGET), PrimaryState::Present(SOURCE.into()));
        let mut counter = ChangeCounter::default();
        for _ in 0..spec.failure_threshold {
            assert!(!counter.can_skip_probe(&spec, &site, &healthy));
            counter.record(None);
        }
        for (primary, expected) in [
            (healthy, true),
            (PrimaryState::TotalLoss, true),
            (PrimaryState::Present(site.clone()), false),
            (PrimaryState::Undecided, false),
            (PrimaryState::NoPrimary, false),
        ] {
            assert_eq!(counter.can_skip_probe(&spec, &site, &primary), expected, "{primary:?}");
        }
    }
}
