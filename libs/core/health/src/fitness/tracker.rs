//! Tracks the probes of all sites over time, and derives `status.sites[].problems` from them.

mod comparisons;

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::fitness::{annotations, apply_role, find_problem, has_problem, is_persistent, skips_changes};
use bloodraven_group::view::recorded::{self, status_of};
use bloodraven_group::{gtids, primary, restore, site_data, standby, tail};
use bloodraven_gtid::GtidSet;
use bloodraven_types::data_problems::DataProblems;
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::{SiteSpec, SiteStatus};
use bloodraven_types::inspection::{CommitActivity, ServerSettings};
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{Group, ProblemCode, ServerUuid, SiteName, SiteState, Timestamp};

use super::full_copy::FullCopies;
use super::memory::{ProblemHistory, Subject};
use super::receive_lag::PrimaryHistory;
use super::reuse::{GtidsAheadOfPrimary, LogIdentity};
use super::settings::{Settings, assess};
use super::stall::Stall;
use super::tables::TableCheck;
use super::unlogged;

/// A replica that has received nothing for this long, while it lacks older transactions, has stalled.
const RECEIVER_STALL_THRESHOLD: Duration = Duration::from_secs(10);
/// A replica that has applied nothing for this long, while its relay log has transactions, has stalled.
const APPLIER_STALL_THRESHOLD: Duration = Duration::from_secs(10);
/// Probes in a row that must find the primary's guard idle. A sidecar that restarts is back sooner.
const IDLE_GUARD_PROBE_THRESHOLD: u32 = 5;
/// Probes in a row that must find the primary at its connection limit. A burst passes sooner.
const FULL_PROBE_THRESHOLD: u32 = 3;

/// The details that a server reports in addition to a probe.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The server's commit activity.
    pub commits: CommitActivity,
    /// The server's settings. `None` if they were not due, or were not read because commits hang.
    pub settings: Option<ServerSettings>,
}

/// The assessment of one group's sites.
#[derive(Clone, Debug, Default)]
pub struct Tracker {
    sites: BTreeMap<SiteName, Site>,
    settings: Settings,
    history: PrimaryHistory,
    full_copies: FullCopies,
    /// The site that was last seen to accept writes.
    primary: Option<SiteName>,
    /// The problems that an earlier object of this group recorded, until their site responds.
    restored: DataProblems,
}

#[derive(Clone, Debug, Default)]
struct Site {
    sample: Option<Sample>,
    memory: ProblemHistory,
    /// The recorded problems, which stay in effect until this process has read the settings itself.
    inherited: Vec<SiteProblem>,
    /// Whether the latest probe succeeded.
    responds: bool,
    stall: Option<Stall>,
    /// Whether the last inspection found the server stuck on its disk. Failed probes keep this, since a full disk can abort mysqld.
    is_disk_stuck: bool,
    tables: TableCheck,
    unguarded_probes: u32,
    /// Inspections in a row that found the server at its connection limit.
    full_probes: u32,
    /// From the last inspection, if the server was a primary without a channel then.
    log: Option<LogIdentity>,
    lead: GtidsAheadOfPrimary,
    /// When the site was first seen further behind than `maxDataLossSeconds`.
    stale_since: Option<Timestamp>,
}

/// The last successful probe of a site.
#[derive(Clone, Debug)]
struct Sample {
    server_uuid: ServerUuid,
    executed: GtidSet,
    /// Executed or in the relay log.
    received: GtidSet,
    /// What a former primary had executed when it was first seen to be fenced. Absent once it has rejoined.
    fenced_at: Option<GtidSet>,
    is_writable: bool,
    time: Timestamp,
    /// When the site was last probed, with or without success, and when `received` last changed. Both are monotonic.
    probed: Duration,
    progressed: Duration,
    /// Since when `executed` has been the same, and less than `received`.
    unapplied_since: Option<Duration>,
}

impl Tracker {
    /// Creates a tracker that continues from the recorded status.
    pub fn new(group: &Group) -> Self {
        let site = |spec: &SiteSpec| {
            (
                spec.name.clone(),
                status_of(group, &spec.name).map(Site::from_status).unwrap_or_default(),
            )
        };
        Self {
            sites: group.spec.sites.iter().map(site).collect(),
            full_copies: FullCopies::from_status(group),
            primary: group.status.active_site.clone(),
            ..Self::default()
        }
    }

    /// Continues with the [kept problems](super::data_problems) of the sites that have not responded yet.
    pub fn restore(&mut self, problems: DataProblems) {
        self.restored = problems;
    }

    /// Records a failed probe.
    pub fn record_failed_probe(&mut self, name: &SiteName, monotonic: Duration) {
        let Some(site) = self.sites.get_mut(name) else { return };
        (site.responds, site.stall) = (false, None);
        if let Some(sample) = &mut site.sample {
            sample.probed = monotonic;
        }
    }

    /// Records a successful probe.
    pub fn record_probe(
        &mut self,
        group: &Group,
        name: &SiteName,
        observation: &ServerObservation,
        now: Timestamp,
        monotonic: Duration,
    ) {
        let sets = observation
            .gtid_executed
            .parse::<GtidSet>()
            .ok()
            .zip(gtids::executed_or_received(observation));
        let (Some((executed, received)), Some(site)) = (sets, self.sites.get_mut(name)) else {
            return;
        };
        let is_head = primary::is_head(group, name);
        if is_head && standby::is_being_seeded(group) {
            // Nothing that is known about the earlier data applies to the seeded data.
            *site = Site::default();
        }
        let subject = Subject { group, site: name, now };
        let is_writable = observation.serves_writes();
        let restored = self
            .restored
            .remove(name)
            .filter(|kept| kept.server_uuid == observation.server_uuid);
        site.memory
            .problems
            .extend(restored.into_iter().flat_map(|kept| kept.problems));
        if standby::is_standby(group) {
            site.memory
                .problems
                .retain(|problem| problem.code != ProblemCode::WasStandby);
        }
        let mut before = site.sample.take();
        if let Some(rewound) = &mut before
            && rewound.server_uuid.after_rewind() == observation.server_uuid
        {
            rewound.server_uuid = observation.server_uuid;
        }
        if let Some(replaced) = before
            .as_ref()
            .filter(|before| before.server_uuid != observation.server_uuid)
        {
            // The predecessor may itself have been catching up.
            let pending = find_problem(&site.memory.problems, ProblemCode::ServerReplaced)
                .and_then(|problem| problem.transaction_count);
            let count = pending.unwrap_or_else(|| recorded::count_transactions(&replaced.executed));
            *site = Site::default();
            site.memory.record_replacement(subject, count);
        }
        let mut before = before.filter(|before| before.server_uuid == observation.server_uuid);
        let has_missed_restore = restore::has_missed(group, &executed);
        if !has_missed_restore
            && before
                .take_if(|before| restore::has_missed(group, &before.executed))
                .is_some()
        {
            // Nothing that was known about the earlier data applies to the restored data.
            *site = Site::default();
        }
        let has_shrunk = before
            .as_ref()
            .is_some_and(|before| !executed.contains(&before.executed) && !was_recloned(group, name, before));
        let became_writable = is_writable && before.as_ref().is_none_or(|before| !before.is_writable);
        let was_marked = find_problem(&site.memory.problems, ProblemCode::HistoryShrank)
            .is_some_and(|problem| !problem.unfit_for.is_empty());
        let is_primary = (is_writable || is_head) && subject.is_recorded_primary();
        self.full_copies
            .record_probe(group, name, observation.server_uuid, is_primary);
        site.responds = true;
        let lacks_rows = is_primary
            && is_writable
            && site
                .memory
                .was_chosen_without_rows(subject, recorded::count_transactions(&executed));
        if is_primary && is_writable {
            site.memory.record_promotion();
        }
        if became_writable {
            site.stall = None;
        }
        if has_shrunk && !is_writable {
            site.memory.record_history_shrank(subject, false);
        }
        if !has_missed_restore && site.lead.is_proven_by(&executed) {
            site.memory.record_ahead_of_primary(subject);
            site.lead = GtidsAheadOfPrimary::default();
        }
        if is_writable || is_head {
            self.history.record(monotonic, &executed);
            self.primary = Some(name.clone());
        }
        let former_server = tail::replacement_of(group, name).map(|(replaced, _)| replaced.server_uuid);
        let first_fence = before.as_ref().and_then(|before| before.fenced_at.clone());
        let fenced_at = first_fence.or_else(|| observation.is_fenced().then(|| executed.clone()));
        let has_committed = former_server.map(|server| {
            let own = executed.only_from(server.as_uuid());
            fenced_at.as_ref().is_some_and(|fenced| !fenced.contains(&own))
        });
        site.memory.record_late_commits(subject, has_committed);
        let unchanged = before.as_ref().filter(|before| before.received == received);
        let idle = before.as_ref().filter(|before| before.executed == executed);
        let unapplied_since = idle.and_then(|before| before.unapplied_since).unwrap_or(monotonic);
        site.sample = Some(Sample {
            unapplied_since: (executed != received).then_some(unapplied_since),
            server_uuid: observation.server_uuid,
            fenced_at: fenced_at.filter(|_| former_server.is_some()),
            progressed: unchanged.map_or(monotonic, |before| before.progressed),
            executed,
            received,
            is_writable,
            time: now,
            probed: monotonic,
        });
        if lacks_rows {
            self.record_incomplete_primary(subject);
        }
        if has_shrunk && is_writable {
            self.record_primary_history_shrank(subject, |_| true);
        } else if let Some(before) = before.filter(|_| became_writable && was_marked) {
            let own = before.server_uuid.as_uuid();
            self.record_primary_history_shrank(subject, |replica| {
                !before.executed.contains(&replica.received.only_from(own))
            });
        } else if !is_writable && !has_missed_restore {
            self.check_rejection(subject, &observation.channels);
            self.compare_with_history(subject);
        }
        self.update_group_state(group, now);
    }

    /// Records an inspection, which follows a successful probe.
    pub fn record_inspection(
        &mut self,
        group: &Group,
        name: &SiteName,
        inspection: Inspection,
        now: Timestamp,
        monotonic: Duration,
    ) {
        let (Some(spec), Some(site)) = (group.site(name), self.sites.get_mut(name)) else {
            return;
        };
        let Some(sample) = &site.sample else { return };
        let (server_uuid, is_writable, has_history) =
            (sample.server_uuid, sample.is_writable, !sample.executed.is_empty());
        site.stall = Stall::from_probe(site.stall.take(), &inspection.commits, is_writable, monotonic, now);
        site.is_disk_stuck = site.stall.as_ref().is_some_and(Stall::is_disk_stuck);
        if is_writable {
            self.compare_replicas(server_uuid, &inspection.commits);
        }
        let (Some(settings), Some(site)) = (inspection.settings, self.sites.get_mut(name)) else {
            return;
        };

        let is_unguarded = is_writable && settings.guard.is_some_and(|guard| guard.problem().is_some());
        site.unguarded_probes = if is_unguarded {
            site.unguarded_probes.saturating_add(1)
        } else {
            0
        };
        site.full_probes = if settings.is_at_connection_limit {
            site.full_probes.saturating_add(1)
        } else {
            0
        };
        let log = (is_writable && settings.channels.is_empty()).then(|| LogIdentity::of(&settings));
        let was_reset = log
            .as_ref()
            .zip(site.log.as_ref())
            .is_some_and(|(now, before)| now.was_reset_since(before));
        site.log = log.filter(|_| has_history);
        if is_writable && settings.has_no_tables {
            self.full_copies.record_empty_primary(name);
        }
        if let Some(problem) = unlogged::find_problem(group, name, &settings) {
            site.memory.problems.retain(|known| known.code != problem.code);
            site.memory.problems.push(problem);
        }
        self.settings.insert(name.clone(), settings);

        let subject = Subject { group, site: name, now };
        // A malformed set leaves the remembered settings in effect.
        if let Ok(executed) = inspection.commits.gtid_executed.parse() {
            let live = assess(group, spec, &self.settings, self.primary.as_ref());
            let count = recorded::count_transactions(&executed);
            site.memory.record_inspection(subject, &live, count, is_writable);
        }
        if was_reset {
            self.record_primary_history_shrank(subject, |_| true);
        }
        self.update_group_state(group, now);
    }

    /// Whether an inspection shows the settings that are known already, and no commit waits or has been waiting.
    pub fn is_confirmed_by(&self, name: &SiteName, inspection: &Inspection) -> bool {
        let is_steady = |site: &Site| site.stall.is_none() && site.unguarded_probes == 0 && site.full_probes == 0;
        let is_known = |settings| self.settings.get(name) == Some(settings);
        inspection.commits.waiting.is_none()
            && self.sites.get(name).is_some_and(is_steady)
            && inspection.settings.as_ref().is_none_or(is_known)
    }

    /// Whether a replica has been seen without a transaction for more than a second.
    pub fn has_lagging_replica(&self) -> bool {
        self.sites
            .values()
            .any(|site| self.lag(site) > Some(Duration::from_secs(1)))
    }

    /// The site whose commits hang although it is writable, and the stall.
    pub fn stalled_primary(&self) -> Option<(&SiteName, &Stall)> {
        let (name, site) = self.sites.get_key_value(self.primary.as_ref()?)?;
        site.sample.as_ref().filter(|sample| sample.is_writable)?;
        Some((name, site.stall.as_ref()?))
    }

    /// The site's `gtid_purged` at its last inspection.
    pub fn purged(&self, name: &SiteName) -> Option<&str> {
        Some(&self.settings.get(name)?.purged)
    }

    /// The age of the oldest transaction that the site lacked at its last probe.
    pub fn receive_lag(&self, name: &SiteName) -> Option<Duration> {
        self.lag(self.sites.get(name)?)
    }

    /// Writes the problems, the version and the measured lag into the status of a site.
    pub fn fill_site_status(&self, group: &Group, spec: &SiteSpec, status: &mut SiteStatus) {
        let Some(site) = self.sites.get(&spec.name) else { return };
        let is_writable = site.sample.as_ref().is_some_and(|sample| sample.is_writable);
        let live = if self.settings.contains_key(&spec.name) {
            assess(group, spec, &self.settings, self.primary.as_ref())
        } else {
            site.inherited.clone()
        };
        let mut problems: Vec<SiteProblem> = annotations::pause_problem(group, &spec.name).into_iter().collect();
        problems.extend(site.check_restored(group, &spec.name));
        if let Some(stall) = &site.stall {
            problems.extend(stall.problem(group, is_writable, &self.full_replicas(group, &spec.name)));
        }
        problems.extend(site.memory.problems.iter().cloned());
        problems.extend(live.into_iter().filter(|problem| !skips_changes(problem)));
        let is_named = has_problem(&problems, ProblemCode::GuardNotRunning)
            || has_problem(&problems, ProblemCode::EventSchedulerOff);
        problems.extend(
            self.check_idle_guard(&spec.name, site)
                .filter(|_| !is_named && status.state == SiteState::Writable),
        );
        problems.extend(site.stale_since.map(stale_problem));

        let lag = self.lag(site).unwrap_or_default();
        if status.state == SiteState::ReadOnly && status.source_host.is_some() && lag.as_secs() > 0 {
            status.seconds_behind_source = status.seconds_behind_source.max(Some(lag.as_secs()));
            let idle = site
                .sample
                .as_ref()
                .map(|sample| sample.probed.saturating_sub(sample.progressed));
            if status.replicating && lag.min(idle.unwrap_or_default()) >= RECEIVER_STALL_THRESHOLD {
                let message = if status.divergent_gtid.is_some() {
                    "it receives no transactions from the primary, from which it has diverged"
                } else {
                    "it receives no transactions although its replication threads are running; check the network to the \
                     primary and the replica's disk"
                };
                problems.push(SiteProblem::new(ProblemCode::ReceiverStalled, &[], message));
            }
        }
        problems.extend(site.check_applier(status));
        if status.state == SiteState::Writable && site.full_probes >= FULL_PROBE_THRESHOLD {
            let message = "it refuses new connections with error 1040; close idle sessions, or raise max_connections";
            problems.push(SiteProblem::new(ProblemCode::TooManyConnections, &[], message));
        }
        apply_role(&mut problems, spec.role);
        status.problems = problems;
        let version = self
            .settings
            .get(&spec.name)
            .and_then(|settings| settings.variables.get("version"));
        let recorded = || status_of(group, &spec.name)?.version.as_ref();
        status.version = version.or_else(recorded).cloned();
        status.full_copy = self.full_copies.get(&spec.name);
        status.tables_verified = site.tables == TableCheck::Verified;
    }

    /// The quoted names of the sites that could acknowledge the commits of `primary`, but for their disks.
    fn full_replicas(&self, group: &Group, primary: &SiteName) -> Vec<String> {
        // A sidecar stops the receiver before relay logs fill the volume.
        let was_stopped =
            |status: &SiteStatus| !status.replicating && has_problem(&status.problems, ProblemCode::BinaryLogsAtRisk);
        let is_full = |name: &SiteName| {
            self.sites.get(name).is_some_and(|site| site.is_disk_stuck)
                || status_of(group, name).is_some_and(was_stopped)
        };
        let ackers = group.spec.sites.iter().filter(|site| {
            site.name != *primary && site.role.may_acknowledge() && !annotations::is_paused(group, &site.name)
        });
        let full = ackers.filter(|site| is_full(&site.name));
        full.map(|site| format!("\"{}\"", site.name)).collect()
    }

    fn check_idle_guard(&self, name: &SiteName, site: &Site) -> Option<SiteProblem> {
        let cause = self
            .settings
            .get(name)?
            .guard?
            .problem()
            .filter(|_| site.unguarded_probes >= IDLE_GUARD_PROBE_THRESHOLD)?;
        let message = format!(
            "{cause}; check its sidecar, and run SET GLOBAL event_scheduler = OFF, GLOBAL event_scheduler = ON"
        );
        Some(SiteProblem::new(ProblemCode::GuardNotRunning, &[], message))
    }

    /// The receive lag of a replica; absent until a primary was seen.
    fn lag(&self, site: &Site) -> Option<Duration> {
        let sample = site.sample.as_ref()?;
        let lag = self.history.lag(&sample.received, sample.probed)?;
        Some(if sample.is_writable { Duration::ZERO } else { lag })
    }

    /// Updates the state that depends on several sites or on the group.
    fn update_group_state(&mut self, group: &Group, now: Timestamp) {
        let limit = group
            .spec
            .replication
            .max_data_loss_seconds
            .map(|limit| Duration::from_secs(limit.into()));
        let lags: Vec<Option<Duration>> = self.sites.values().map(|site| self.lag(site)).collect();
        for ((name, site), lag) in self.sites.iter_mut().zip(lags) {
            let subject = Subject { group, site: name, now };
            let lacked_tables = has_problem(&site.memory.problems, ProblemCode::TablesMissing);
            site.memory.drop_cleared_problems(subject);
            // Another comparison would undo an administrator's acceptance.
            if lacked_tables && !has_problem(&site.memory.problems, ProblemCode::TablesMissing) {
                site.tables = TableCheck::Verified;
            }
            site.memory
                .record_reclone(subject, site.sample.as_ref().map(|sample| sample.server_uuid));
            if self.primary.as_ref() != Some(name) {
                site.memory.record_reported_difference(subject);
                let current = site.sample.as_ref().filter(|_| site.responds);
                site.memory
                    .record_discarded(subject, current.map(|sample| &sample.received));
            }
            // A new process keeps the recorded state until it has measured the lag itself.
            let is_stale = limit.is_some_and(|limit| lag.map_or(site.stale_since.is_some(), |lag| lag > limit));
            site.stale_since = is_stale.then(|| site.stale_since.unwrap_or(now));
        }
        if !self
            .sites
            .values()
            .any(|site| has_problem(&site.memory.problems, ProblemCode::SourceHistoryShrank))
        {
            for site in self.sites.values_mut() {
                site.memory
                    .problems
                    .retain(|problem| problem.code != ProblemCode::HistoryShrank || !problem.unfit_for.is_empty());
            }
        }
        // A site that was never seen may lack anything.
        let has_received =
            |site: &Site, set: &GtidSet| site.sample.as_ref().is_some_and(|sample| sample.received.contains(set));
        self.history
            .prune(|set| self.sites.values().all(|site| has_received(site, set)));
    }
}

impl Site {
    fn check_applier(&self, status: &SiteStatus) -> Option<SiteProblem> {
        let sample = self.sample.as_ref().filter(|_| self.responds && status.replicating)?;
        let idle = sample.probed.saturating_sub(sample.unapplied_since?);
        let message = "it applies none of the transactions that it has received; a lock or a long transaction holds up \
                       its applier, which SHOW PROCESSLIST shows";
        (status.source_delay_seconds == 0 && idle >= APPLIER_STALL_THRESHOLD)
            .then(|| SiteProblem::new(ProblemCode::ApplierStalled, &[], message))
    }

    fn from_status(status: &SiteStatus) -> Self {
        let sample = || {
            let executed = recorded::executed(status)?;
            Some(Sample {
                server_uuid: status.server_uuid?,
                received: executed.clone(),
                fenced_at: (status.state == SiteState::ReadOnly).then(|| executed.clone()),
                executed,
                is_writable: status.state == SiteState::Writable,
                time: status.last_seen?,
                probed: Duration::ZERO,
                progressed: Duration::ZERO,
                unapplied_since: None,
            })
        };
        let is_inherited = |problem: &&SiteProblem| {
            problem.since.is_none()
                && !is_persistent(problem)
                && ![
                    ProblemCode::Paused,
                    ProblemCode::ReceiverStalled,
                    ProblemCode::ApplierStalled,
                    ProblemCode::TooManyConnections,
                ]
                .contains(&problem.code)
        };
        Self {
            sample: sample(),
            tables: if status.tables_verified {
                TableCheck::Verified
            } else {
                TableCheck::Pending
            },
            memory: ProblemHistory::from_status(&status.problems),
            inherited: status.problems.iter().filter(is_inherited).cloned().collect(),
            stale_since: find_problem(&status.problems, ProblemCode::Stale).and_then(|problem| problem.since),
            ..Self::default()
        }
    }
}

/// Whether a reclone explains that the site's set shrank since this sample.
fn was_recloned(group: &Group, site: &SiteName, before: &Sample) -> bool {
    let latest = group.status.reclone.as_deref().filter(|reclone| reclone.site == *site);
    site_data::has_discarded_data(&before.executed)
        || latest.is_some_and(|reclone| {
            reclone
                .completion_time
                .is_none_or(|end| before.time.whole_seconds() <= end)
        })
}

fn stale_problem(since: Timestamp) -> SiteProblem {
    let message = "it lacks transactions that are older than spec.replication.maxDataLossSeconds, so an emergency failover to it waits for an \
                   administrator; restore its replication";
    SiteProblem::new(ProblemCode::Stale, &[], message).first_seen(since)
}
