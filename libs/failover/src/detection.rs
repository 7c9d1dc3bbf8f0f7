//! Detection: what a site's looks come to, and what all of them say about the primary.
//!
//! ```text
//! look ─► SiteDetector (debounce, one a site) ─► state    states + replicas' heartbeats + lease ─► primary() ─► PrimarySight
//! ```
//!
//! Each site is judged by its own looks alone, so that a second fault is seen as fast as the first (report B38). That a replica's thread
//! "runs" does not prove that its source runs; a heartbeat that it has just received does (report B36).

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_types::emergency::{LeaseSight, PrimaryLost};
use bloodraven_types::group::{GroupSpec, SiteSpec, SiteStatus};
use bloodraven_types::observation::{Channel, ServerObservation};
use bloodraven_types::words::EmergencyCause;
use bloodraven_types::{ServerUuid, SiteName, SiteRole, SiteState, Timestamp};

use crate::gtids;

/// Healthy looks in a row before a replica counts as replicating.
const REPLICATING_AFTER: u32 = 2;
/// A replica that has heard of its source within this long proves that the source runs: our heartbeats come every second, and one may be
/// late.
const HEARD_LATELY: Duration = Duration::from_millis(2_500);

/// The errors of a receiver whose account is denied, blocked by host, expired or locked. Any other source would reject it too.
const LOGIN_ERRORS: [&str; 5] = ["1045:", "1130:", "1820:", "1862:", "3118:"];

/// One look at a site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Look {
    /// It answered.
    Answered(Box<ServerObservation>),
    /// It answered that it takes no more connections: it runs.
    Saturated(String),
    /// It did not answer within the look's own deadline, or not as a server does.
    Silent(String),
}

/// What a detector remembers of one site between two looks.
#[derive(Clone, Debug, Default)]
pub struct SiteDetector {
    failures: u32,
    writable_looks: u32,
    healthy_looks: u32,
    /// It takes writes, if only those of administrators.
    takes_writes: bool,
    /// It shuts applications out.
    shuts_out: bool,
    /// The server that last served applications here, and what it had executed then.
    served: Option<(ServerUuid, String)>,
    status: SiteStatus,
    /// What its channels had heard of their sources at the last answer, and when that was.
    heard: Vec<SourceContact>,
    /// Whether the source has rejected the replica's login.
    refused_by_source: bool,
    /// When the last look of any kind was taken in, on the monotonic clock.
    looked_at: Option<Duration>,
}

/// What a replica has heard of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SourceContact {
    source: ServerUuid,
    /// On the looker's monotonic clock, as the replica's own clock measures the time since.
    at: Duration,
}

/// What the sites say about the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrimarySight {
    /// One promotable site takes writes.
    Present(SiteName),
    /// Not every site has been looked at, or a look has still to be repeated.
    Undecided,
    /// The primary does not answer us, but it runs.
    Alive {
        /// The primary.
        site: SiteName,
        /// How that is known, as text for logs and Events.
        detail: String,
    },
    /// It is lost, and a candidate answers.
    Lost(PrimaryLost),
    /// No site takes writes, every core site answers: a start-up, or a fence that a run or an administrator left (interface: `NoPrimary`).
    NoPrimary,
    /// No core site answers.
    TotalLoss,
    /// More than one core site takes writes.
    SplitBrain(Vec<SiteName>),
    /// A site that is never promoted takes writes.
    ForeignWritable(Vec<SiteName>),
}

/// Who had the role last, as far as the record, the lease and earlier looks tell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastPrimary {
    /// The site.
    pub site: Option<SiteName>,
    /// Its server.
    pub server_uuid: Option<ServerUuid>,
}

impl SiteDetector {
    /// A detector that has seen nothing.
    pub fn new(site: &SiteSpec) -> Self {
        Self {
            status: SiteStatus {
                name: site.name.to_string(),
                ..SiteStatus::default()
            },
            ..Self::default()
        }
    }

    /// A detector that continues from the recorded status. If the server is lost before the first probe, its identity and its last set are
    /// still known.
    pub fn resuming(site: &SiteSpec, recorded: Option<&SiteStatus>) -> Self {
        let mut detector = Self::new(site);
        if let Some(recorded) = recorded {
            detector.status.server_uuid = recorded.server_uuid;
            detector.status.gtid_executed.clone_from(&recorded.gtid_executed);
            detector.status.last_seen = recorded.last_seen;
            detector.status.source_delay_seconds = recorded.source_delay_seconds;
            let served = recorded.server_uuid.zip(recorded.gtid_executed.clone());
            detector.served = served.filter(|_| recorded.state == SiteState::Writable);
        }
        detector
    }

    /// Whether the source has rejected the replica's login.
    pub const fn is_refused_by_source(&self) -> bool {
        self.refused_by_source
    }

    /// What is known.
    pub const fn status(&self) -> &SiteStatus {
        &self.status
    }

    /// What the server had committed itself when it was last seen to serve applications: under semi-sync durability all of it had been
    /// acknowledged. A fence lets commits go that were not.
    pub fn own_set(&self) -> Option<String> {
        let (server_uuid, executed) = self.served.as_ref()?;
        let executed: GtidSet = executed.parse().ok()?;
        Some(executed.only_from(server_uuid.as_uuid()).to_string())
    }

    /// Whether the server lets no application in, readers included (X-OFF-01).
    pub const fn shuts_out(&self) -> bool {
        self.shuts_out
    }

    /// Whether the last look had no answer.
    pub const fn is_failing(&self) -> bool {
        self.failures > 0
    }

    /// Takes a look in and says whether the state changed. `monotonic` is the looker's clock at the look's end.
    pub fn look(
        &mut self,
        spec: &GroupSpec,
        site: &SiteSpec,
        look: &Look,
        now: Timestamp,
        monotonic: Duration,
    ) -> bool {
        let before = self.status.state;
        self.looked_at = Some(monotonic);
        match look {
            Look::Answered(observation) => self.answered(spec, site, observation, now, monotonic),
            Look::Saturated(detail) => {
                self.failed(detail);
                self.failures = 0;
                self.status.last_seen = Some(now.whole_seconds());
                self.status.state = SiteState::Saturated;
            }
            Look::Silent(detail) => {
                self.failed(detail);
                self.failures = self.failures.saturating_add(1);
                if self.failures >= spec.failure_threshold {
                    self.status.state = SiteState::Unreachable;
                    self.status.replicating = false;
                }
            }
        }
        before != self.status.state
    }

    fn failed(&mut self, detail: &str) {
        self.writable_looks = 0;
        self.takes_writes = false;
        self.healthy_looks = 0;
        self.heard.clear();
        self.status.message = Some(detail.to_owned());
    }

    fn answered(
        &mut self,
        spec: &GroupSpec,
        site: &SiteSpec,
        observation: &ServerObservation,
        now: Timestamp,
        monotonic: Duration,
    ) {
        self.failures = 0;
        // Told at rest, since a planned failover is refused for it (X-GTID-01).
        self.status.message = gtids::problem([(&site.name, observation.gtid_mode)]);
        self.status.last_seen = Some(now.whole_seconds());
        self.status.server_uuid = Some(observation.server_uuid);
        self.status.gtid_executed = Some(observation.gtid_executed.clone());
        if observation.serves_writes() {
            self.served = Some((observation.server_uuid, observation.gtid_executed.clone()));
        }
        self.take_in_channels(&observation.channels, monotonic);
        self.shuts_out = observation.offline_mode;
        if !observation.is_writable() {
            if observation.offline_mode {
                let before = self.status.message.take().map(|told| told + "; ");
                self.status.message = Some(before.unwrap_or_default() + shut_by(observation));
            }
            self.writable_looks = 0;
            self.takes_writes = false;
            self.status.state = SiteState::ReadOnly;
            return;
        }
        self.writable_looks = self.writable_looks.saturating_add(1);
        // A site that must never take writes is writable at the first sight of it, so that it is fenced at once.
        let threshold = match site.role {
            SiteRole::PrimaryCandidate => spec.recovery_threshold,
            SiteRole::DisasterRecovery | SiteRole::ReadOnly => 1,
        };
        self.takes_writes = self.writable_looks >= threshold;
        // Where applications cannot write there is no primary: while such a site showed as healthy, the topology manager would not open it
        // (X-OFF-01, X-NOW-01).
        if site.role == SiteRole::PrimaryCandidate && !observation.serves_writes() {
            self.status.message = Some(shut_by(observation).to_owned());
            self.status.state = SiteState::ReadOnly;
        } else if self.takes_writes {
            self.status.state = SiteState::Writable;
        }
    }

    /// Takes in how the server replicates, and what its channels have heard of their sources.
    fn take_in_channels(&mut self, channels: &[Channel], monotonic: Duration) {
        let heard = channels.iter().filter_map(|channel| {
            let age = Duration::from_millis(channel.source_heard_milliseconds?);
            Some(SourceContact {
                source: channel.source_uuid?,
                at: monotonic.checked_sub(age)?,
            })
        });
        self.heard = heard.collect();
        let channel = channels.first();
        let healthy = channel.is_some_and(|channel| channel.is_running() && !channel.source_host.is_empty());
        self.healthy_looks = if healthy {
            self.healthy_looks.saturating_add(1)
        } else {
            0
        };
        self.status.replicating = self.healthy_looks >= REPLICATING_AFTER;
        self.status.seconds_behind_source = channel.and_then(|channel| channel.seconds_behind_source);
        self.status.source_delay_seconds = channel.map_or(0, |channel| channel.delay_seconds);
        let error = channel.and_then(|channel| channel.io_error.as_deref());
        self.refused_by_source = error.is_some_and(|error| LOGIN_ERRORS.iter().any(|number| error.starts_with(number)));
        self.status.source_host = channel.map(|channel| format!("{}:{}", channel.source_host, channel.source_port));
    }

    /// Whether this replica has heard of that source lately.
    fn has_heard_of(&self, source: ServerUuid, now: Duration) -> bool {
        self.heard
            .iter()
            .any(|heard| heard.source == source && now.saturating_sub(heard.at) <= HEARD_LATELY)
    }
}

/// What all sites say about the primary at `now`, on the clock that the looks were taken in with.
pub fn primary(
    spec: &GroupSpec,
    detectors: &BTreeMap<SiteName, SiteDetector>,
    last: &LastPrimary,
    lease: LeaseSight,
    now: Duration,
) -> PrimarySight {
    let sites: Vec<(&SiteSpec, &SiteDetector)> = spec
        .sites
        .iter()
        .filter_map(|site| Some((site, detectors.get(&site.name)?)))
        .collect();
    let unknown = |(_, detector): &(&SiteSpec, &SiteDetector)| detector.status.state == SiteState::Unknown;
    if sites.len() < spec.sites.len() || sites.iter().any(unknown) {
        return PrimarySight::Undecided;
    }
    let writable = |core: bool| -> Vec<SiteName> {
        let of_kind = sites.iter().filter(|(site, detector)| {
            (site.role == SiteRole::PrimaryCandidate) == core && is(detector, SiteState::Writable)
        });
        of_kind.map(|(site, _)| site.name.clone()).collect()
    };
    let foreign = writable(false);
    if !foreign.is_empty() {
        return PrimarySight::ForeignWritable(foreign);
    }
    let mut promoted = writable(true);
    if !promoted.is_empty() {
        // Beside a primary it is one writer too many that takes writes of administrators alone.
        let others = sites.iter().filter(|(site, detector)| {
            site.role == SiteRole::PrimaryCandidate && detector.takes_writes && !is(detector, SiteState::Writable)
        });
        promoted.extend(others.map(|(site, _)| site.name.clone()));
    }
    match (promoted.pop(), promoted.is_empty()) {
        (Some(only), true) => return present(&sites, only, lease),
        (Some(one_more), false) => {
            promoted.push(one_more);
            return PrimarySight::SplitBrain(promoted);
        }
        (None, _) => {}
    }
    without_primary(&sites, last, lease, now)
}

/// What keeps applications from writing to a server that administrators can write to.
const fn shut_by(observation: &ServerObservation) -> &'static str {
    if observation.offline_mode {
        "applications are shut out (offline_mode=ON)"
    } else {
        "applications cannot write (read_only=ON)"
    }
}

/// A state that is shown is debounced, the end of a server that its own sidecar has told is not.
fn present(sites: &[(&SiteSpec, &SiteDetector)], primary: SiteName, lease: LeaseSight) -> PrimarySight {
    let failing = sites
        .iter()
        .find(|(site, detector)| site.name == primary && detector.is_failing());
    match failing {
        Some((site, detector)) if lease == LeaseSight::Released => {
            lost(sites, site, detector, EmergencyCause::PrimaryGone, lease)
        }
        Some(_) => PrimarySight::Undecided,
        None => PrimarySight::Present(primary),
    }
}

fn without_primary(
    sites: &[(&SiteSpec, &SiteDetector)],
    last: &LastPrimary,
    lease: LeaseSight,
    now: Duration,
) -> PrimarySight {
    let core: Vec<_> = sites.iter().filter(|(site, _)| site.role.must_answer()).collect();
    let silent: Vec<_> = core
        .iter()
        .filter(|(_, detector)| is(detector, SiteState::Unreachable))
        .collect();
    if silent.len() == core.len() {
        return PrimarySight::TotalLoss;
    }
    let source = last
        .site
        .as_ref()
        .and_then(|name| sites.iter().find(|(site, _)| site.name == *name));
    let Some((site, detector)) = source else {
        return match silent.iter().find(|(site, _)| site.role == SiteRole::PrimaryCandidate) {
            Some((site, detector)) => lost(sites, site, detector, EmergencyCause::PrimaryUnreachable, lease),
            None => PrimarySight::NoPrimary,
        };
    };
    let stopped = match lease {
        LeaseSight::Lapsed | LeaseSight::Released => true,
        LeaseSight::Unknown | LeaseSight::Renewed | LeaseSight::None => false,
    };
    match detector.status.state {
        SiteState::Unreachable => {}
        // It runs, and without a lease it takes no writes however many clients it has.
        SiteState::Saturated if stopped => {}
        SiteState::Saturated => {
            let detail = "it answers that it takes no more connections".to_owned();
            return alive(site, detail);
        }
        SiteState::Unknown | SiteState::Writable => return PrimarySight::Undecided,
        SiteState::ReadOnly if detector.is_failing() => {
            return match lease {
                LeaseSight::Released => lost(sites, site, detector, EmergencyCause::PrimaryGone, lease),
                LeaseSight::Unknown | LeaseSight::Renewed | LeaseSight::Lapsed | LeaseSight::None => {
                    PrimarySight::Undecided
                }
            };
        }
        SiteState::ReadOnly => return PrimarySight::NoPrimary,
    }
    let witness = last.server_uuid.and_then(|uuid| {
        sites
            .iter()
            .find(|(replica, detector)| replica.name != site.name && detector.has_heard_of(uuid, now))
    });
    match witness {
        Some((witness, _)) if !stopped => alive(site, format!("\"{}\" has just heard of it", witness.name)),
        Some(_) | None => lost(sites, site, detector, EmergencyCause::PrimaryUnreachable, lease),
    }
}

/// A loss is told only when another site could take over; a candidate that is only fenced at the moment counts.
fn lost(
    sites: &[(&SiteSpec, &SiteDetector)],
    source: &SiteSpec,
    detector: &SiteDetector,
    cause: EmergencyCause,
    lease: LeaseSight,
) -> PrimarySight {
    let heir = sites.iter().any(|(site, detector)| {
        site.name != source.name && site.role == SiteRole::PrimaryCandidate && is(detector, SiteState::ReadOnly)
    });
    if !heir {
        return PrimarySight::NoPrimary;
    }
    PrimarySight::Lost(PrimaryLost {
        cause,
        source: Some(source.name.clone()),
        source_server_uuid: detector.status.server_uuid,
        source_gtid_set: detector.own_set(),
        commits_blocked: false,
        lease,
        detail: detector.status.message.clone().unwrap_or_default(),
    })
}

fn alive(site: &SiteSpec, detail: String) -> PrimarySight {
    PrimarySight::Alive {
        site: site.name.clone(),
        detail,
    }
}

fn is(detector: &SiteDetector, state: SiteState) -> bool {
    detector.status.state == state
}
