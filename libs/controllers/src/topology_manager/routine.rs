//! Decides after which probes a site's settings, commits and replication are checked.
//!
//! Normally that is after every probe. In a large fleet, a healthy site whose probes and group are unchanged is checked
//! less often; see [`Pace`].

use std::time::Duration;

use bloodraven_ports::{Channel, ServerObservation};
use bloodraven_types::{Group, ResourceVersion};

use crate::common::pace::Pace;

/// What a site's prober tells the site's other tasks after each probe.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ProbeSignal {
    /// Whether the server responded.
    pub(super) has_responded: bool,
    /// How many probes differed from the one before. A count, because a busy task skips signals.
    changes: u64,
}

/// Turns a site's probes into signals.
#[derive(Default)]
pub(super) struct ChangeCounter {
    last: Option<ServerObservation>,
    changes: u64,
}

/// The schedule of one task's checks of one site.
pub(super) struct Routine {
    pace: Pace,
    /// Set while the last check found nothing to do.
    quiet: Option<QuietPeriod>,
}

struct QuietPeriod {
    changes: u64,
    version: ResourceVersion,
    until: Duration,
}

impl ChangeCounter {
    /// Records a probe, whose observation is absent if the server did not respond.
    pub(super) fn record(&mut self, observation: Option<&ServerObservation>) -> ProbeSignal {
        let both = self.last.as_ref().zip(observation);
        if !both.is_some_and(|(before, now)| has_same_role(before, now)) {
            self.changes += 1;
            self.last = observation.cloned();
        }
        ProbeSignal {
            has_responded: observation.is_some(),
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

impl Routine {
    pub(super) const fn new(pace: Pace) -> Self {
        Self { pace, quiet: None }
    }

    /// Whether the site must be checked after this probe. If so, it also must after the next, unless
    /// [`Self::record_healthy`] is called.
    pub(super) fn is_due(&mut self, signal: ProbeSignal, group: &Group, now: Duration) -> bool {
        self.quiet.take_if(|quiet| {
            quiet.changes != signal.changes || quiet.version != group.resource_version || now >= quiet.until
        });
        signal.has_responded && self.quiet.is_none()
    }

    /// Records that the check after this probe found nothing to do.
    pub(super) fn record_healthy(&mut self, signal: ProbeSignal, group: &Group, now: Duration) {
        let interval = group.spec.poll_interval.get();
        self.quiet = (self.pace.stretch(interval) > interval).then(|| QuietPeriod {
            changes: signal.changes,
            version: group.resource_version.clone(),
            until: now + self.pace.until_routine(interval, now),
        });
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;
    use bloodraven_sim::fixture::TARGET;

    use super::*;
    use crate::common::probe;

    /// In a large fleet, a healthy site is checked after every tenth probe, and immediately after any change of its role
    /// or its group. In a small one it is checked after every probe.
    #[test]
    fn only_a_quiet_site_of_a_large_fleet_is_skipped() {
        let world = WorldBuilder::new(1).build();
        let ctx = crate::StepContext::new(world.database(), world.store(), world.clock());
        let first = world.group();
        let probe = probe::probe_site(&ctx, first.site(&TARGET.into()).unwrap());
        let healthy = world.run(probe).unwrap().unwrap();
        let checked_probes = |groups, is_healthy: bool| {
            let pace = Pace::default();
            pace.set_group_count(groups);
            let (mut routine, mut counter) = (Routine::new(pace), ChangeCounter::default());
            let (mut group, mut observation) = (first.clone(), healthy.clone());
            let is_checked = |number: &u32| {
                observation.gtid_executed = number.to_string();
                observation.channels[0].sql_running = *number < 13;
                group.resource_version = ResourceVersion::new((*number < 16).to_string());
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
            (0..25).filter(is_checked).collect::<Vec<u32>>()
        };
        assert_eq!(checked_probes(1_000, true), [0, 10, 13, 16, 20]);
        assert_eq!(checked_probes(1_000, false).len(), 25);
        assert_eq!(checked_probes(100, true).len(), 25);
    }
}
