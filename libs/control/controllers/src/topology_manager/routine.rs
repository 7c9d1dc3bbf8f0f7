//! Decides after which probes a site's settings, commits and replication are checked.
//!
//! A primary's commits are checked after every probe. The rest is checked after every probe while something is wrong or has
//! just changed, and otherwise every few seconds. In a large fleet these intervals are longer; see [`Pace`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bloodraven_health::detection::PrimaryState;
use bloodraven_ports::{Channel, ServerObservation};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, GroupSpec, SiteName};

use crate::common::pace::Pace;

/// The nominal interval at which the configuration of a healthy site is checked.
const CONFIGURATION_INTERVAL: Duration = Duration::from_secs(10);
/// The same for rebuilding the status and the metrics of a group in which only the GTID sets change.
const STATUS_INTERVAL: Duration = Duration::from_secs(3);
/// One change often leads to others, so for this long after it a small fleet checks after every probe.
const SETTLING_PERIOD: Duration = Duration::from_secs(10);
/// How long the check of a quiet site may be put off for the failovers of other groups.
const MAX_CONGESTION_DELAY: Duration = Duration::from_secs(120);

/// What a task checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// Whether the group's status and metrics are current.
    Status,
    /// Whether a site's commits complete.
    Commits,
    /// A site's settings, or its replication source.
    Configuration,
}

/// Counts the changes that a group's tasks have seen on its servers. A change on one site may call for a repair of another.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerChanges(Arc<AtomicU64>);

impl ServerChanges {
    pub(super) fn record(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// What a site's prober tells the site's other tasks after each probe.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ProbeSignal {
    /// Whether the server responded.
    pub(super) has_responded: bool,
    /// Whether it was read-only. Replicas are checked less often than the primary.
    is_replica: bool,
    /// Whether it reported a replication lag.
    is_lagging: bool,
    /// The number of changes so far. A count, because a busy task skips signals.
    changes: u64,
}

/// Turns a site's probes into signals.
pub(super) struct ChangeCounter {
    last: Option<ServerObservation>,
    changes: ServerChanges,
    /// How many probes in a row had the same result as the one before. Failures count as the same result.
    repeats: u32,
}

/// The schedule of one kind of check of one site.
pub(super) struct Routine {
    check: Check,
    pace: Pace,
    /// The number of changes and the group, as of the last probe.
    seen: Option<(u64, Arc<Group>)>,
    changed_at: Duration,
    /// When the next check is due, if the last one found nothing to do.
    quiet_until: Option<Duration>,
}

impl ProbeSignal {
    /// The signal of a task that counts changes itself.
    pub(super) const fn after_changes(changes: u64) -> Self {
        Self {
            has_responded: true,
            is_replica: false,
            is_lagging: false,
            changes,
        }
    }
}

impl ChangeCounter {
    pub(super) const fn new(changes: ServerChanges) -> Self {
        Self {
            last: None,
            changes,
            repeats: 0,
        }
    }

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
        if !is_repeat {
            self.changes.record();
            self.last = observation.cloned();
        }
        ProbeSignal {
            has_responded: observation.is_some(),
            is_replica: observation.is_some_and(|seen| !seen.is_writable()),
            is_lagging: observation.is_some_and(|seen| {
                seen.channels
                    .iter()
                    .any(|channel| channel.seconds_behind_source > Some(0))
            }),
            changes: self.changes.0.load(Ordering::Relaxed),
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

/// Whether a new version of the group only records the progress of replication.
fn is_same_apart_from_progress(before: &Group, now: &Group) -> bool {
    if before.resource_version == now.resource_version {
        return true;
    }
    let mut status = before.status.clone();
    status.source.clone_from(&now.status.source);
    for (site, later) in status.sites.iter_mut().zip(&now.status.sites) {
        *site = SiteStatus {
            gtid_executed: later.gtid_executed.clone(),
            last_seen: later.last_seen,
            seconds_behind_source: later.seconds_behind_source,
            ..std::mem::take(site)
        };
    }
    status == now.status && before.annotations == now.annotations && before.spec == now.spec
}

impl Routine {
    pub(super) const fn new(check: Check, pace: Pace) -> Self {
        Self {
            check,
            pace,
            seen: None,
            changed_at: Duration::ZERO,
            quiet_until: None,
        }
    }

    /// Whether the site must be checked after this probe. If so, it also must after the next, unless
    /// [`Self::record_healthy`] is called.
    pub(super) fn is_due(&mut self, signal: ProbeSignal, group: &Arc<Group>, now: Duration) -> bool {
        let before = self.seen.replace((signal.changes, Arc::clone(group)));
        if !before
            .is_some_and(|(changes, before)| changes == signal.changes && is_same_apart_from_progress(&before, group))
        {
            (self.changed_at, self.quiet_until) = (now, None);
        }
        // A replica whose commits hang falls behind.
        let may_hang = self.check == Check::Commits && signal.is_lagging && !self.pace.is_large_fleet();
        let can_wait = (self.check == Check::Configuration || signal.is_replica) && self.pace.is_congested();
        let delay = if can_wait { MAX_CONGESTION_DELAY } else { Duration::ZERO };
        self.quiet_until.take_if(|until| now >= *until + delay || may_hang);
        signal.has_responded && self.quiet_until.is_none()
    }

    /// Records that the check after this probe found nothing to do.
    pub(super) fn record_healthy(&mut self, signal: ProbeSignal, group: &Group, now: Duration) {
        let (pace, poll) = (&self.pace, group.spec.poll_interval.get());
        let is_large = pace.is_large_fleet();
        let is_settling = !is_large && now < self.changed_at + SETTLING_PERIOD;
        let interval = match self.check {
            // The sites are probed together, and one update for all of them is enough.
            Check::Status if is_settling => return self.quiet_until = Some(now + poll / 2),
            Check::Status if !is_large => poll.max(STATUS_INTERVAL),
            Check::Commits if !is_large && !signal.is_replica => return,
            Check::Configuration if is_settling => return,
            Check::Status | Check::Commits if !signal.is_replica => pace.stretch(poll),
            Check::Configuration if !signal.is_replica => pace.stretch_slightly(poll.max(CONFIGURATION_INTERVAL)),
            Check::Status | Check::Commits | Check::Configuration => pace.stretch(poll.max(CONFIGURATION_INTERVAL)),
        };
        self.quiet_until = Some(now + pace.until_turn(interval, now));
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_sim::WorldBuilder;
    use bloodraven_sim::fixture::{SOURCE, TARGET};
    use bloodraven_types::ResourceVersion;

    use super::*;
    use crate::common::probe;

    /// The probes, one a second, after which a site is checked. Its applier stops at probe 23, another site changes at
    /// probe 42, and the group's record changes at probe 61. It lags from probe 78.
    fn checked_probes(check: Check, site: &str, groups: usize, is_healthy: bool) -> Vec<u32> {
        let world = WorldBuilder::new(1).build();
        let ctx = crate::StepContext::new(world.database(), world.store(), world.clock());
        let mut group = world.group();
        let probe = probe::probe_site(&ctx, &group, group.site(&site.into()).unwrap());
        let mut observation = world.run(probe).unwrap().unwrap();
        let (pace, changes) = (Pace::default(), ServerChanges::default());
        pace.set_group_count(groups);
        let (mut routine, mut counter) = (Routine::new(check, pace), ChangeCounter::new(changes.clone()));
        let is_checked = |number: &u32| {
            observation.gtid_executed = number.to_string();
            for channel in &mut observation.channels {
                channel.sql_running = *number < 23;
                channel.seconds_behind_source = Some(u64::from(*number >= 78));
            }
            if *number == 42 {
                changes.record();
            }
            group.resource_version = ResourceVersion::new(number.to_string());
            group.status.sites[0].gtid_executed = Some(number.to_string());
            group.status.topology_generation = u64::from(*number >= 61);
            let (group, now) = (Arc::new(group.clone()), Duration::from_secs((*number).into()));
            let signal = counter.record(Some(&observation));
            let is_due = routine.is_due(signal, &group, now);
            if is_due && is_healthy {
                routine.record_healthy(signal, &group, now);
            }
            is_due
        };
        (0..80).filter(is_checked).collect()
    }

    /// A healthy site's configuration is checked every ten seconds, but after every probe for ten seconds after a change.
    /// A large fleet checks once after a change, and an unhealthy site after every probe.
    #[test]
    fn only_a_quiet_site_is_skipped() {
        let settling = [0..=10, 20..=20, 23..=33, 40..=40, 42..=52, 60..=71];
        let expected: Vec<u32> = settling.into_iter().flatten().collect();
        assert_eq!(checked_probes(Check::Configuration, TARGET, 100, true), expected);
        assert_eq!(
            checked_probes(Check::Configuration, TARGET, 1_000, true),
            [0, 23, 42, 61]
        );
        assert_eq!(checked_probes(Check::Configuration, TARGET, 1_000, false).len(), 80);
    }

    /// The commits of a primary, and those of a replica that lags, are checked after every probe.
    #[test]
    fn commits_that_may_hang_are_always_checked() {
        assert_eq!(checked_probes(Check::Commits, SOURCE, 100, true).len(), 80);
        assert!(checked_probes(Check::Commits, TARGET, 100, true).ends_with(&[61, 70, 78, 79]));
    }

    /// A probe may be skipped only after the site's state has settled, and never for the primary or while its state is
    /// in doubt.
    #[test]
    fn only_a_settled_bystander_may_skip_a_probe() {
        let spec = WorldBuilder::new(1).build().group().spec;
        let (site, healthy) = (SiteName::new(TARGET), PrimaryState::Present(SOURCE.into()));
        let mut counter = ChangeCounter::new(ServerChanges::default());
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
