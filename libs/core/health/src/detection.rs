//! Failure detection: derives each site's state from its probes, and the primary's state from all sites.
//!
//! ```text
//! probe ─► SiteDetector (debounce, per site) ─► state    states + heartbeats + lease ─► PrimaryState
//! ```
//!
//! Each site is assessed from its own probes only, so that a second fault is detected as fast as the first
//! (report B38). A running replication thread does not prove that the source is alive; a recent heartbeat does
//! (report B36).

pub mod host_silence;

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_group::{durability, gtids};
use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{LeaseSight, PrimaryLost};
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::group::{GroupSpec, SiteSpec, SiteStatus};
use bloodraven_types::observation::{Channel, ServerObservation};
use bloodraven_types::{ServerUuid, SiteName, SiteRole, SiteState, Timestamp};

use self::host_silence::HostState;

/// The number of consecutive healthy probes before a replica counts as replicating.
const REPLICATING_PROBE_THRESHOLD: u32 = 2;
/// A replica's contact with its source within this time proves that the source is running. Heartbeats are at most a
/// second apart, and one may be late.
const SOURCE_CONTACT_MAX_AGE: Duration = Duration::from_millis(2_500);

/// The errors of a receiver whose account is denied, blocked by host, expired or locked. Any other source would reject
/// it too.
const LOGIN_ERRORS: [&str; 5] = ["1045:", "1130:", "1820:", "1862:", "3118:"];

/// The result of one probe of a site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The server responded.
    Responded(Box<ServerObservation>),
    /// The server is running, but rejected the probe because it has too many connections.
    TooManyConnections(String),
    /// The connection was refused or failed, or the response was invalid.
    Unresponsive(String),
    /// Nothing arrived within the probe's deadline.
    TimedOut(String),
}

/// The state that is kept for one site between probes.
#[derive(Clone, Debug, Default)]
pub struct SiteDetector {
    failures: u32,
    writable_probes: u32,
    healthy_probes: u32,
    /// Whether the server accepts writes, even if only from administrators.
    accepts_writes: bool,
    /// Whether `offline_mode` locks applications out.
    shuts_out: bool,
    /// The server that last served applications here, and what it had executed then.
    served: Option<(ServerUuid, String)>,
    status: SiteStatus,
    /// Each channel's last contact with its source, as of the last response.
    heard: Vec<SourceContact>,
    /// Whether the source has rejected the replica's login.
    refused_by_source: bool,
    /// The state of the relay log, as of the last response.
    relay_log: RelayLogState,
    /// When the server last responded. The status has this only in whole seconds.
    pub(super) responded_at: Option<Timestamp>,
    /// What is known about the host since the server last responded.
    pub(super) host: HostState,
}

/// Whether an emergency failover could rely on a replica's relay log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RelayLogState {
    /// See [`durability::has_contacted_source`].
    pub(crate) has_contacted_source: bool,
    pub(crate) is_applier_failing: bool,
    pub(crate) is_applier_running: bool,
}

/// A replica's last contact with its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SourceContact {
    source: ServerUuid,
    /// The age that the replica measured. The contact may predate the start of the prober's monotonic clock.
    age: Duration,
    probed_at: Duration,
}

/// The state of the primary, derived from all sites.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrimaryState {
    /// Exactly one promotable site accepts writes.
    Present(SiteName),
    /// Some site has not been probed yet, or a probe must still be repeated.
    Undecided,
    /// The primary does not respond to probes, but is running.
    Alive {
        /// The primary.
        site: SiteName,
        /// The evidence, as text for logs and Events.
        detail: String,
    },
    /// The primary is lost, and a candidate responds.
    Lost(PrimaryLost),
    /// No site accepts writes although every required site responds: the group is starting, or a run or an administrator
    /// left a fence (interface: `NoPrimary`).
    NoPrimary,
    /// No `PrimaryCandidate` or `DisasterRecovery` site responds.
    TotalLoss,
    /// More than one `PrimaryCandidate` accepts writes.
    SplitBrain(Vec<SiteName>),
    /// A site whose role never allows promotion accepts writes.
    ForeignWritable(Vec<SiteName>),
}

impl PrimaryState {
    /// Whether there is evidence that some site accepts writes.
    pub(super) const fn may_accept_writes(&self) -> bool {
        match self {
            Self::Present(_) | Self::Alive { .. } | Self::SplitBrain(_) | Self::ForeignWritable(_) => true,
            Self::Undecided | Self::Lost(_) | Self::NoPrimary | Self::TotalLoss => false,
        }
    }
}

/// The last primary, according to the record, the lease and earlier probes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastPrimary {
    /// The site.
    pub site: Option<SiteName>,
    /// The site's server.
    pub server_uuid: Option<ServerUuid>,
}

impl AsRef<Self> for SiteDetector {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl SiteDetector {
    /// Creates a detector with no probe history.
    pub fn new(site: &SiteSpec) -> Self {
        Self {
            status: SiteStatus {
                name: site.name.to_string(),
                ..SiteStatus::default()
            },
            ..Self::default()
        }
    }

    /// A detector that continues from the recorded status. If the server is lost before the first probe, its identity
    /// and its last set are still known.
    pub fn from_status(site: &SiteSpec, recorded: Option<&SiteStatus>) -> Self {
        let mut detector = Self::new(site);
        if let Some(recorded) = recorded {
            detector.status.server_uuid = recorded.server_uuid;
            detector.status.gtid_executed.clone_from(&recorded.gtid_executed);
            detector.status.last_seen = recorded.last_seen;
            detector.status.source_delay_seconds = recorded.source_delay_seconds;
            detector.status.replicating = recorded.replicating;
            let served = recorded.server_uuid.zip(recorded.gtid_executed.clone());
            detector.served = served.filter(|_| recorded.state == SiteState::Writable);
        }
        detector
    }

    /// Whether the source has rejected the replica's login.
    pub const fn is_refused_by_source(&self) -> bool {
        self.refused_by_source
    }

    pub(crate) const fn relay_log(&self) -> RelayLogState {
        self.relay_log
    }

    /// The current status of the site.
    pub const fn status(&self) -> &SiteStatus {
        &self.status
    }

    /// The server's own transactions when it was last seen to serve applications. Under semi-sync, all of them had been
    /// acknowledged. Later sets do not qualify, because a fence releases unacknowledged commits.
    pub fn own_gtid_set(&self) -> Option<String> {
        let (server_uuid, executed) = self.served.as_ref()?;
        let executed: GtidSet = executed.parse().ok()?;
        Some(executed.only_from(server_uuid.as_uuid()).to_string())
    }

    /// Whether the server locks out all applications, including readers (X-OFF-01).
    pub const fn is_offline(&self) -> bool {
        self.shuts_out
    }

    /// Whether the last probe got no response.
    pub const fn is_failing(&self) -> bool {
        self.failures > 0
    }

    /// Skips the debounce for a site that has never responded to this process, because other evidence shows that it
    /// has been gone for as long. Returns whether the state changed.
    pub fn skip_first_debounce(&mut self) -> bool {
        let applies = self.status.state == SiteState::Unknown && self.is_failing();
        if applies {
            self.mark_unreachable();
        }
        applies
    }

    pub(super) const fn mark_unreachable(&mut self) {
        self.status.state = SiteState::Unreachable;
        self.status.replicating = false;
    }

    /// Records a probe and returns whether the state changed. `monotonic` is the prober's clock when the probe
    /// completed.
    pub fn record_probe(
        &mut self,
        spec: &GroupSpec,
        site: &SiteSpec,
        look: &ProbeOutcome,
        now: Timestamp,
        monotonic: Duration,
    ) -> bool {
        let before = self.status.state;
        self.status.probe_timed_out = matches!(look, ProbeOutcome::TimedOut(_));
        match look {
            ProbeOutcome::Responded(observation) => self.record_response(spec, site, observation, now, monotonic),
            ProbeOutcome::TooManyConnections(detail) => {
                self.record_failure(detail);
                self.failures = 0;
                self.host.record_response(monotonic);
                self.status.last_seen = Some(now.whole_seconds());
                self.status.state = SiteState::Saturated;
            }
            ProbeOutcome::Unresponsive(detail) | ProbeOutcome::TimedOut(detail) => {
                self.record_failure(detail);
                self.failures = self.failures.saturating_add(1);
                if self.failures >= spec.failure_threshold {
                    self.mark_unreachable();
                }
            }
        }
        before != self.status.state
    }

    fn record_failure(&mut self, detail: &str) {
        self.writable_probes = 0;
        self.accepts_writes = false;
        self.healthy_probes = 0;
        self.heard.clear();
        self.status.message = Some(detail.to_owned());
    }

    fn record_response(
        &mut self,
        spec: &GroupSpec,
        site: &SiteSpec,
        observation: &ServerObservation,
        now: Timestamp,
        monotonic: Duration,
    ) {
        self.failures = 0;
        self.responded_at = Some(now);
        self.host.record_response(monotonic);
        // Report a wrong GTID mode at all times, because it blocks planned failovers (X-GTID-01).
        self.status.message = gtids::describe_gtid_mode_problem([(&site.name, observation.gtid_mode)]);
        self.status.last_seen = Some(now.whole_seconds());
        self.status.server_uuid = Some(observation.server_uuid);
        self.status.gtid_executed = Some(observation.gtid_executed.clone());
        if observation.serves_writes() {
            self.served = Some((observation.server_uuid, observation.gtid_executed.clone()));
        }
        self.record_channels(&observation.channels, monotonic);
        self.relay_log = RelayLogState {
            has_contacted_source: durability::has_contacted_source(observation),
            is_applier_failing: observation.channels.iter().any(|channel| channel.sql_error.is_some()),
            is_applier_running: observation.channels.first().is_some_and(|channel| channel.sql_running),
        };
        self.shuts_out = observation.offline_mode;
        if !observation.is_writable() {
            if observation.offline_mode {
                let before = self.status.message.take().map(|message| message + "; ");
                self.status.message = Some(before.unwrap_or_default() + describe_lockout(observation));
            }
            self.writable_probes = 0;
            self.accepts_writes = false;
            self.status.state = SiteState::ReadOnly;
            return;
        }
        self.writable_probes = self.writable_probes.saturating_add(1);
        // A site that must never accept writes counts as writable after one probe, so that it is fenced immediately.
        let threshold = match site.role {
            SiteRole::PrimaryCandidate => spec.recovery_threshold,
            SiteRole::DisasterRecovery | SiteRole::ReadOnly => 1,
        };
        self.accepts_writes = self.writable_probes >= threshold;
        // A site on which applications cannot write is not a primary. If it were shown as healthy, the topology manager
        // would never make it writable (X-OFF-01, X-NOW-01).
        if site.role == SiteRole::PrimaryCandidate && !observation.serves_writes() {
            self.status.message = Some(describe_lockout(observation).to_owned());
            self.status.state = SiteState::ReadOnly;
        } else if self.accepts_writes {
            self.status.state = SiteState::Writable;
        }
    }

    /// Records the replication state, and each channel's last contact with its source.
    fn record_channels(&mut self, channels: &[Channel], monotonic: Duration) {
        let heard = channels.iter().filter_map(|channel| {
            let age = Duration::from_millis(channel.source_heard_milliseconds?);
            Some(SourceContact {
                source: channel.source_uuid?,
                age,
                probed_at: monotonic,
            })
        });
        self.heard = heard.collect();
        let channel = channels.first();
        let healthy = channel.is_some_and(|channel| channel.is_running() && !channel.source_host.is_empty());
        self.healthy_probes = if healthy {
            self.healthy_probes.saturating_add(1)
        } else {
            0
        };
        // Neither a lost probe nor a new leader is evidence that replication had stopped.
        self.status.replicating =
            healthy && self.status.replicating || self.healthy_probes >= REPLICATING_PROBE_THRESHOLD;
        self.status.seconds_behind_source = channel.and_then(|channel| channel.seconds_behind_source);
        self.status.source_delay_seconds = channel.map_or(0, |channel| channel.delay_seconds);
        let error = channel.and_then(|channel| channel.io_error.as_deref());
        self.refused_by_source = error.is_some_and(|error| LOGIN_ERRORS.iter().any(|number| error.starts_with(number)));
        self.status.source_host = channel.map(|channel| format!("{}:{}", channel.source_host, channel.source_port));
    }

    /// The time since this replica was last in contact with `source`.
    pub(super) fn contact_age(&self, source: ServerUuid, now: Duration) -> Option<Duration> {
        let contacts = self.heard.iter().filter(|heard| heard.source == source);
        contacts
            .map(|heard| now.saturating_sub(heard.probed_at).saturating_add(heard.age))
            .min()
    }

    /// When this replica was last probed, and how long it had then been without contact with `source`.
    pub(super) fn measured_silence(&self, source: ServerUuid) -> Option<(Duration, Duration)> {
        let contacts = self.heard.iter().filter(|heard| heard.source == source);
        contacts.map(|heard| (heard.probed_at, heard.age)).min()
    }
}

/// Derives the state of the primary from all sites. `now` must come from the same clock as the probes.
pub fn derive_primary_state(
    spec: &GroupSpec,
    detectors: &BTreeMap<SiteName, impl AsRef<SiteDetector>>,
    last: &LastPrimary,
    lease: LeaseSight,
    now: Duration,
) -> PrimaryState {
    let sites: Vec<(&SiteSpec, &SiteDetector)> = spec
        .sites
        .iter()
        .filter_map(|site| Some((site, detectors.get(&site.name).map(AsRef::as_ref)?)))
        .collect();
    let unknown = |(_, detector): &(&SiteSpec, &SiteDetector)| detector.status.state == SiteState::Unknown;
    if sites.len() < spec.sites.len() || sites.iter().any(unknown) {
        return PrimaryState::Undecided;
    }
    let writable = |core: bool| -> Vec<SiteName> {
        let of_kind = sites.iter().filter(|(site, detector)| {
            (site.role == SiteRole::PrimaryCandidate) == core && has_state(detector, SiteState::Writable)
        });
        of_kind.map(|(site, _)| site.name.clone()).collect()
    };
    let foreign = writable(false);
    if !foreign.is_empty() {
        return PrimaryState::ForeignWritable(foreign);
    }
    let mut promoted = writable(true);
    if !promoted.is_empty() {
        // Alongside a primary, a site that accepts writes only from administrators also counts as split brain.
        let others = sites.iter().filter(|(site, detector)| {
            site.role == SiteRole::PrimaryCandidate
                && detector.accepts_writes
                && !has_state(detector, SiteState::Writable)
        });
        promoted.extend(others.map(|(site, _)| site.name.clone()));
    }
    match (promoted.pop(), promoted.is_empty()) {
        (Some(only), true) => return assess_writable_site(&sites, only, lease),
        (Some(one_more), false) => {
            promoted.push(one_more);
            return PrimaryState::SplitBrain(promoted);
        }
        (None, _) => {}
    }
    assess_without_primary(&sites, last, lease, now)
}

/// Describes the setting that keeps applications from writing.
const fn describe_lockout(observation: &ServerObservation) -> &'static str {
    if observation.offline_mode {
        "applications are shut out (offline_mode=ON)"
    } else {
        "applications cannot write (read_only=ON)"
    }
}

/// Assesses a site that is shown as writable. Site states are debounced, but a server exit that its own sidecar reports
/// takes effect immediately.
fn assess_writable_site(sites: &[(&SiteSpec, &SiteDetector)], primary: SiteName, lease: LeaseSight) -> PrimaryState {
    let failing = sites
        .iter()
        .find(|(site, detector)| site.name == primary && detector.is_failing());
    match failing {
        Some((site, detector)) if lease == LeaseSight::Released => {
            assess_loss(sites, site, detector, EmergencyCause::PrimaryGone, lease)
        }
        Some(_) => PrimaryState::Undecided,
        None => PrimaryState::Present(primary),
    }
}

fn assess_without_primary(
    sites: &[(&SiteSpec, &SiteDetector)],
    last: &LastPrimary,
    lease: LeaseSight,
    now: Duration,
) -> PrimaryState {
    let core: Vec<_> = sites.iter().filter(|(site, _)| site.role.must_answer()).collect();
    let silent: Vec<_> = core
        .iter()
        .filter(|(_, detector)| has_state(detector, SiteState::Unreachable))
        .collect();
    if silent.len() == core.len() {
        return PrimaryState::TotalLoss;
    }
    let source = last
        .site
        .as_ref()
        .and_then(|name| sites.iter().find(|(site, _)| site.name == *name));
    let Some((site, detector)) = source else {
        return match silent.iter().find(|(site, _)| site.role == SiteRole::PrimaryCandidate) {
            Some((site, detector)) => assess_loss(sites, site, detector, EmergencyCause::PrimaryUnreachable, lease),
            None => PrimaryState::NoPrimary,
        };
    };
    let stopped = match lease {
        LeaseSight::Lapsed | LeaseSight::Released => true,
        LeaseSight::Unknown | LeaseSight::Renewed | LeaseSight::None => false,
    };
    match detector.status.state {
        SiteState::Unreachable => {}
        // The server is running, but without a lease it accepts no writes, however many clients it has.
        SiteState::Saturated if stopped => {}
        SiteState::Saturated => {
            let detail = "it responds with a too-many-connections error".to_owned();
            return alive(site, detail);
        }
        SiteState::Unknown | SiteState::Writable => return PrimaryState::Undecided,
        SiteState::ReadOnly if detector.is_failing() => {
            return match lease {
                LeaseSight::Released => assess_loss(sites, site, detector, EmergencyCause::PrimaryGone, lease),
                LeaseSight::Unknown | LeaseSight::Renewed | LeaseSight::Lapsed | LeaseSight::None => {
                    PrimaryState::Undecided
                }
            };
        }
        SiteState::ReadOnly => return PrimaryState::NoPrimary,
    }
    // A contact from before the host was found silent says nothing about the server now.
    let since_silent = detector.host.silent_at().map(|at| now.saturating_sub(at));
    let is_recent =
        |age: Duration| !stopped && age <= since_silent.unwrap_or(Duration::MAX).min(SOURCE_CONTACT_MAX_AGE);
    let witness = last.server_uuid.and_then(|uuid| {
        sites.iter().find(|(replica, detector)| {
            replica.name != site.name && detector.contact_age(uuid, now).is_some_and(is_recent)
        })
    });
    match witness {
        Some((witness, _)) => alive(site, format!("\"{}\" was recently in contact with it", witness.name)),
        // However short the poll interval is, a server that pauses briefly is not replaced.
        None if detector.host.response_age(now).is_some_and(is_recent) => PrimaryState::Undecided,
        None => assess_loss(sites, site, detector, EmergencyCause::PrimaryUnreachable, lease),
    }
}

/// Reports a loss only if another site could take over. A candidate that is merely fenced counts.
fn assess_loss(
    sites: &[(&SiteSpec, &SiteDetector)],
    source: &SiteSpec,
    detector: &SiteDetector,
    cause: EmergencyCause,
    lease: LeaseSight,
) -> PrimaryState {
    let successors = || {
        sites.iter().filter(|(site, detector)| {
            site.name != source.name
                && site.role == SiteRole::PrimaryCandidate
                && has_state(detector, SiteState::ReadOnly)
        })
    };
    if successors().next().is_none() {
        return PrimaryState::NoPrimary;
    }
    // A prober that is cut off from all sites finds them unreachable one after another. Reporting the first would
    // revoke the lease of a healthy primary.
    if successors().all(|(_, detector)| detector.is_failing()) {
        return PrimaryState::Undecided;
    }
    PrimaryState::Lost(PrimaryLost {
        cause,
        source: Some(source.name.clone()),
        source_server_uuid: detector.status.server_uuid,
        source_gtid_set: detector.own_gtid_set(),
        commits_blocked: false,
        lease,
        detail: detector.status.message.clone().unwrap_or_default(),
        last_working_unix_milliseconds: None,
    })
}

fn alive(site: &SiteSpec, detail: String) -> PrimaryState {
    PrimaryState::Alive {
        site: site.name.clone(),
        detail,
    }
}

fn has_state(detector: &SiteDetector, state: SiteState) -> bool {
    detector.status.state == state
}

/// How long a state must last before it is acted on, the same as for an unreachable site. By then, probes from before
/// the end of a run have completed.
pub fn debounce_period(spec: &GroupSpec) -> Duration {
    spec.poll_interval.get() * spec.failure_threshold
}
