//! The points at which a scenario's faults can start, and their annotation values.

use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use bloodraven_types::enums::{EmergencyPhase, Phase};

use super::enums::RunKind;

/// The group's activity when the fault starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Activity {
    /// The group is idle.
    #[default]
    Rest,
    /// The group is idle. A planned failover is requested once the fault is active.
    BeforePlannedFailover,
    /// The group is idle. A planned failover is requested once the faults have ended and all replicas replicate again.
    FailoverAfterwards,
    /// A planned failover has just been requested.
    PlannedFailover,
    /// A planned failover is granted, and clients briefly keep writing before the source is fenced.
    BeforeFence,
    /// A planned failover is in this phase.
    PlannedPhase(Phase),
    /// The primary's server has been killed, and an emergency failover has started.
    Emergency,
    /// An emergency failover is in this phase.
    EmergencyPhase(EmergencyPhase),
    /// This many planned failovers run consecutively.
    Failovers(usize),
    /// A second administrator requests the opposite of a planned failover that has just been requested.
    TwoRequests,
    /// Two administrators have just requested the same planned failover simultaneously.
    TwoAtOnce,
}

/// `Deferred` and `Detected` are omitted: in those phases a run holds nothing and no controller acts on it, as at rest.
const NAMES: [(&str, Activity); 25] = [
    ("rest", Activity::Rest),
    ("before-planned-failover", Activity::BeforePlannedFailover),
    ("failover-afterwards", Activity::FailoverAfterwards),
    ("planned-failover", Activity::PlannedFailover),
    ("admitting", Activity::PlannedPhase(Phase::Admitting)),
    ("before-fence", Activity::BeforeFence),
    ("fencing", Activity::PlannedPhase(Phase::Fencing)),
    ("draining", Activity::PlannedPhase(Phase::Draining)),
    ("waiting-for-lag", Activity::PlannedPhase(Phase::WaitingForLag)),
    (
        "waiting-for-dragonfly-sync",
        Activity::PlannedPhase(Phase::WaitingForDragonflySync),
    ),
    ("promoting-dragonfly", Activity::PlannedPhase(Phase::PromotingDragonfly)),
    ("promoting", Activity::PlannedPhase(Phase::Promoting)),
    ("publishing", Activity::PlannedPhase(Phase::Publishing)),
    ("rolling-back", Activity::PlannedPhase(Phase::RollingBack)),
    ("emergency", Activity::Emergency),
    ("emergency-revoking", Activity::EmergencyPhase(EmergencyPhase::Revoking)),
    (
        "emergency-waiting-for-lease",
        Activity::EmergencyPhase(EmergencyPhase::WaitingForLease),
    ),
    (
        "emergency-surveying",
        Activity::EmergencyPhase(EmergencyPhase::Surveying),
    ),
    (
        "emergency-draining-relay",
        Activity::EmergencyPhase(EmergencyPhase::DrainingRelay),
    ),
    (
        "emergency-promoting",
        Activity::EmergencyPhase(EmergencyPhase::Promoting),
    ),
    (
        "emergency-publishing",
        Activity::EmergencyPhase(EmergencyPhase::Publishing),
    ),
    ("6-failovers", Activity::Failovers(6)),
    ("24-failovers", Activity::Failovers(24)),
    ("two-requests", Activity::TwoRequests),
    ("two-at-once", Activity::TwoAtOnce),
];

impl Activity {
    /// Returns every phase of this kind of run.
    pub(super) fn phases(kind: RunKind) -> impl Iterator<Item = Self> {
        let all = NAMES.into_iter().map(|(_, during)| during);
        all.filter(move |during| match kind {
            RunKind::Planned => matches!(during, Self::PlannedPhase(_)),
            RunKind::Emergency => matches!(during, Self::EmergencyPhase(_)),
        })
    }

    /// Returns the number of consecutive planned failovers.
    pub(crate) const fn failovers(self) -> usize {
        if let Self::Failovers(count) = self { count } else { 0 }
    }

    /// Whether the primary's server is killed before the fault starts.
    pub(crate) const fn is_emergency(self) -> bool {
        matches!(self, Self::Emergency | Self::EmergencyPhase(_))
    }
}

impl fmt::Display for Activity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match NAMES.iter().find(|(_, during)| during == self) {
            Some((value_name, _)) => formatter.write_str(value_name),
            None => write!(formatter, "{self:?}"),
        }
    }
}

impl FromStr for Activity {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let found = NAMES
            .iter()
            .find(|(value_name, _)| *value_name == text)
            .map(|(_, during)| *during);
        found.with_context(|| {
            format!(
                "{text:?} is unknown; expected one of: {}",
                NAMES.map(|(value_name, _)| value_name).join(", ")
            )
        })
    }
}
