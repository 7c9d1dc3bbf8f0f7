//! Restore scripts: faults and interventions in each step of a restore, and failovers beside it.

use std::time::Duration;

use bloodraven_group::restore;
use bloodraven_reconcile::restore::record;

use super::script::{ScenarioKind, Script, one_of, random_work};
use crate::disturbance::{ApiFault, Disturbance, DisturbanceKind, ObjectChange, ProcessFault, ServerFault, StartTime};
use crate::fixture::{PEER, SOURCE, TARGET};
use crate::network::Node;
use crate::process_names::{RESTORE, STATUS_WRITER, TOPOLOGY_MANAGER, sidecar_of};
use crate::random::Random;
use crate::restore_state::RESTORE_OPERATION;
use crate::statement::{Applied, Fault, Kind};
use crate::world::WorldState;

pub(super) const BACKUP_AT: Duration = Duration::from_secs(2);
pub(super) const RESTORE_AT: Duration = Duration::from_secs(8);
/// Longer than a restore waits for a group that does not accept writes.
pub(super) const RESTORE_TIMEOUT: Duration = Duration::from_secs(400);

const STEPS: [&str; 11] = [
    "Preflight",
    "Claiming",
    "Fencing",
    "Archiving",
    "Closing",
    "Installing",
    "Restarting",
    "Attaching",
    "Recording",
    "Opening",
    "Recloning",
];
const CHANGES: [Kind; 7] = [
    Kind::AcquireRoleLock,
    Kind::SetSuperReadOnly,
    Kind::EnableOfflineMode,
    Kind::PrepareForClone,
    Kind::CloneFrom,
    Kind::ChangeSource,
    Kind::StartReplica,
];

impl Script {
    /// Generates the restore script for a seed. One in eight has no faults.
    pub fn for_restore(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x2e57_02e5_2e57_02e5);
        let mut script = Self {
            kind: ScenarioKind::Restore,
            ..Self::for_lease(seed)
        };
        if let Some(config) = &mut script.lease_config {
            config.semi_sync = random.chance(600).then_some(1);
            config.planned = None;
        }
        // The others keep the lease script's loss of the primary, at about the time of the request.
        if seed % 4 != 1 {
            script.disturbances.clear();
        }
        if seed.is_multiple_of(8) {
            return script.without_random_faults();
        }
        for _ in 0..=random.below(4) {
            let longest = Duration::from_millis(one_of(&mut random, &[10, 100, 1_500], 10));
            let after = random.duration(&(Duration::ZERO..=longest));
            let when = StartTime::Restoring(one_of(&mut random, &STEPS, "Fencing"), after);
            script.disturbances.push(Disturbance {
                when,
                what: random_fault(&mut random),
            });
        }
        // Without the write lease, only an administrator replaces a primary, so no server is lost or left out.
        if seed % 8 == 2 {
            script.lease_config = None;
            script.disturbances.retain(|fault| {
                !matches!(
                    fault.what,
                    DisturbanceKind::Server(_, ServerFault::Restarted | ServerFault::Down(_))
                        | DisturbanceKind::Object(ObjectChange::Paused(_))
                )
            });
        }
        script
    }
}

fn random_fault(random: &mut Random) -> DisturbanceKind {
    let site = one_of(random, &[SOURCE, TARGET, PEER], SOURCE);
    let length = random.duration(&(Duration::from_millis(200)..=Duration::from_secs(20)));
    let on_server = |fault| DisturbanceKind::Server(site, fault);
    match random.below(18) {
        0..=2 => DisturbanceKind::Process(RESTORE, ProcessFault::Crashed(random.below(20))),
        3 => DisturbanceKind::Process(RESTORE, ProcessFault::Stopped(length)),
        4 => DisturbanceKind::Process(RESTORE, ProcessFault::TakenOver(length)),
        5 => {
            let process = one_of(
                random,
                &[TOPOLOGY_MANAGER, STATUS_WRITER, sidecar_of(&site.into())],
                TOPOLOGY_MANAGER,
            );
            DisturbanceKind::Process(process, ProcessFault::Missing(length))
        }
        6 => DisturbanceKind::Api(ApiFault::Unresponsive(length)),
        7 => DisturbanceKind::Cut(Node::Process(RESTORE), Node::Site(site.into()), length),
        8 => on_server(ServerFault::Restarted),
        9 => on_server(ServerFault::Down(length)),
        10 => on_server(ServerFault::Hung(length)),
        11 => on_server(ServerFault::Busy(random_work(random), length)),
        12 | 13 => on_server(ServerFault::Statements {
            kind: Some(one_of(random, &CHANGES, Kind::CloneFrom)),
            skip: 0,
            times: 1,
            fault: match random.below(3) {
                0 => Fault::Refuse(1205),
                1 => Fault::Killed {
                    applied: random.chance(500),
                },
                _ => Fault::Unsettled(Applied::Later(length / 4)),
            },
        }),
        14 => DisturbanceKind::Object(ObjectChange::Paused(site)),
        15 => DisturbanceKind::Object(ObjectChange::Restore),
        16 => DisturbanceKind::Object(ObjectChange::RestoreCancelled),
        _ => DisturbanceKind::Object(ObjectChange::Request(TARGET.to_owned())),
    }
}

impl WorldState {
    pub(super) fn take_backup(&mut self) {
        self.restore.backup = self.servers.get(&SOURCE.into()).cloned();
    }

    pub(super) fn request_restore(&mut self) {
        self.restore.requests += 1;
        self.restore.result = None;
        let operation = format!("{}/0", self.restore.requests);
        self.edit(|group| drop(group.annotations.insert(RESTORE_OPERATION.to_owned(), operation)));
    }

    /// As in the archiver, one write ends the operation and releases its claim.
    pub(super) fn cancel_restore(&mut self) {
        self.edit(|group| {
            let before = group.clone();
            if restore::in_effect(&before).is_none() && record::release_unused_claim(&before, &mut group.status).is_ok()
            {
                group.annotations.remove(RESTORE_OPERATION);
            }
        });
    }

    pub(super) fn summarize_restore(&self) -> &'static str {
        match (&self.restore.result, &self.api.group().status.restore) {
            (Some(Ok(())), _) => "restored",
            (Some(Err(_)), Some(_)) => "restored with an error",
            (Some(Err(_)), None) => "given back",
            (None, _) => "no result",
        }
    }
}
