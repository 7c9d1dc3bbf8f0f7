//! Moves a spare acknowledger to a planned failover's target.
//!
//! A spare moves only after the target has applied all that it has received, so it never holds the only copy of a commit
//! while it follows the target. It stays in `status.semiSync.ackers`, so an emergency failover stops and surveys it as
//! usual. If the run does not promote the target, convergence points it at the primary again.

use bloodraven_group::durability::spare_ackers;
use bloodraven_group::view::{ServerView, points_to};
use bloodraven_gtid::GtidSet;
use bloodraven_health::fitness::settings;
use bloodraven_types::inspection::ChannelSettings;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::{ServerUuid, Timestamp};

use crate::replica::changes::Change;
use crate::replica::desired::{Desired, Mandate};
use crate::replica::evidence::{Evidence, Read};
use crate::replica::step::{Actions, Decision, Locking, Notice, Plan};

/// Changes only the spare's receiver, which keeps the relay log. Returns whether the site was moved.
#[derive(Clone, Debug)]
pub struct Spare {
    primary: ServerUuid,
    purged_on_target: GtidSet,
    is_receiver_stopped: bool,
}

impl Spare {
    /// The plan for a replica of `primary`, unless its channels have unusual settings.
    pub fn new(primary: ServerUuid, channels: &[ChannelSettings], purged_on_target: GtidSet) -> Option<Self> {
        let is_ordinary = channels.iter().all(|channel| channel.auto_position)
            && settings::reason_to_skip_channels(channels).is_none();
        is_ordinary.then_some(Self {
            primary,
            purged_on_target,
            is_receiver_stopped: false,
        })
    }

    /// Whether the replica follows this server directly and without a delay, as a spare must.
    pub fn follows(replica: &ServerObservation, primary: ServerUuid) -> bool {
        matches!(replica.channels.as_slice(), [channel] if channel.is_running() && channel.delay_seconds == 0 && channel.source_uuid == Some(primary))
    }
}

impl Plan for Spare {
    type Output = bool;

    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, _: Timestamp) -> Decision<Self> {
        let Mandate::Spare(run) = desired.mandate else {
            return Actions::NONE.abandon();
        };
        if evidence.locked.is_none() {
            return Actions::of(Locking::Observing).then(self.clone());
        }
        let server = evidence.server()?;
        if !self.is_receiver_stopped {
            if !Self::follows(server, self.primary) {
                return Actions::NONE.done(false);
            }
            return Actions::of(Change::StopReceiver).then(Self {
                is_receiver_stopped: true,
                ..self.clone()
            });
        }
        let transactions = server.transactions();
        if transactions.contains(&self.purged_on_target)
            && evidence
                .has_source_applied
                .ok_or(Read::HasSourceApplied { transactions })?
        {
            Actions::of(Notice::MovingSpare(run))
                .and(Change::RepointReceiver(desired.source.into()))
                .done(true)
        } else {
            Actions::of(Change::StartReceiver).done(false)
        }
    }
}

/// Whether the replica is a spare that has executed a write which was forced on the target of an abandoned planned failover.
/// It needs a reclone, but must first return to the primary, whose commits would otherwise depend on the target alone. It
/// already applies the primary's transactions through the target, so returning changes no data.
///
/// Only a recorded spare counts. A replica that has the last copy of a former primary's writes looks the same.
pub(super) fn is_stranded_spare(desired: &Desired<'_>, replica: &ServerView, divergent: &GtidSet) -> bool {
    let group = desired.group;
    let Some((spares, channel)) = spare_ackers::recorded(group).zip(replica.only_channel()) else {
        return false;
    };
    spare_ackers::abandoned_targets(group).any(|target| points_to(channel, target))
        && channel.sql_running
        && channel
            .source_uuid
            .is_some_and(|source| divergent.without(source.as_uuid()).is_empty())
        && replica.executed.contains(divergent)
        && spares.sites.contains(desired.name())
}
