//! A fixture for emergency failovers: a group that has lost its primary, and every possible input.

use bloodraven_failover::emergency::{IllegalInput, Input, commands, step};
use bloodraven_group::run::step::{Effect, Verdict, Write};
use bloodraven_types::emergency::{
    CandidateNotPromoted, CandidatePromoted, EmergencyFailover, EmergencyWaiting, LeaseRevoked, LeaseSight,
    PrimaryBack, PrimaryLost, RelayDrained, RelayNotDrained, StopProof, Surveyed, WriterStopped,
};
use bloodraven_types::enums::{EmergencyCause, EmergencyOutcome, EmergencyPhase, EmergencyWaitReason};
use bloodraven_types::fact::Published;
use bloodraven_types::{
    Command, EventReason, Group, LeaseDuration, LeaseEpoch, ResourceVersion, RunId, SiteState, StepState,
};
use uuid::Uuid;

use super::{IAD, PDX, at, groups, gtids, server, servers, site};

/// A group without an active site, and the effects emitted so far.
pub(crate) struct EmergencyFixture {
    pub(crate) group: Group,
    pub(crate) now: i64,
    pub(crate) effects: Vec<Effect>,
}

impl EmergencyFixture {
    pub(crate) fn new() -> Self {
        let mut group = groups::orders();
        group.status.active_site = None;
        groups::status_of(&mut group, IAD).state = SiteState::Unreachable;
        Self {
            group,
            now: 0,
            effects: Vec::new(),
        }
    }

    pub(crate) fn at_phase(phase: EmergencyPhase) -> Self {
        let mut fixture = Self::new();
        if phase == EmergencyPhase::Detected {
            set_hold(&mut fixture.group);
        }
        fixture.deliver(lost());
        let way = [
            revoked(),
            stopped(StopProof::LeaseReleased),
            surveyed(&gtids(IAD, "1-90")),
            drained(),
            promoted(),
            published(),
        ];
        for input in way {
            if fixture.phase() == phase {
                break;
            }
            fixture.deliver(input);
        }
        assert_eq!(fixture.phase(), phase);
        fixture
    }

    pub(crate) fn input(&mut self, input: Input) -> Result<(), IllegalInput> {
        match step(&self.group, input, at(self.now))? {
            Verdict::Write(step) => {
                assert!(step.next_input.is_none(), "an emergency makes one write an input");
                match step.write {
                    Write::Status(status) => self.group.status = *status,
                    Write::Annotations(changes) => panic!("{changes:?}"),
                }
                let version: u64 = self.group.resource_version.as_str().parse().unwrap();
                self.group.resource_version = ResourceVersion::new((version + 1).to_string());
                self.effects.extend(step.effects);
            }
            Verdict::Nothing(effects) => self.effects.extend(effects),
        }
        Ok(())
    }

    pub(crate) fn deliver(&mut self, input: Input) {
        self.input(input).unwrap();
    }

    pub(crate) fn run(&self) -> &EmergencyFailover {
        self.group.status.emergency.as_ref().unwrap()
    }

    pub(crate) fn phase(&self) -> EmergencyPhase {
        self.run().phase
    }

    pub(crate) fn command(&self) -> Command {
        let mut all = commands(&self.group);
        assert_eq!(all.len(), 1, "{all:?}");
        all.remove(0)
    }

    pub(crate) fn outcome(&self) -> EmergencyOutcome {
        self.run().result.as_ref().expect("it has ended").outcome
    }

    pub(crate) fn events(&self) -> Vec<EventReason> {
        let reason = |effect: &Effect| {
            let Effect::Event { reason, .. } = effect else {
                return None;
            };
            Some(*reason)
        };
        self.effects.iter().filter_map(reason).collect()
    }
}

pub(crate) fn set_hold(group: &mut Group) {
    group.status.planned_failover_hold = Some(groups::hold(RunId::new(Uuid::from_u128(77))));
}

/// A report that the primary `name` is lost.
pub(crate) fn loss(name: &str, cause: EmergencyCause, lease: LeaseSight) -> PrimaryLost {
    PrimaryLost {
        cause,
        source: Some(site(name)),
        source_server_uuid: Some(server(name)),
        source_gtid_set: None,
        lease,
        detail: format!("{name} does not answer within 1s"),
        commits_blocked: false,
        last_working_unix_milliseconds: None,
    }
}

/// The input that reports a loss under the run ID `id`.
pub(crate) fn loss_input(id: u128, lost: PrimaryLost) -> Input {
    let run_id = RunId::new(Uuid::from_u128(id));
    Input::PrimaryLost { run_id, lost }
}

pub(crate) fn lost() -> Input {
    loss_input(500, loss(IAD, EmergencyCause::PrimaryUnreachable, LeaseSight::Renewed))
}

pub(crate) fn revocation() -> LeaseRevoked {
    LeaseRevoked {
        lease_epoch: LeaseEpoch::new(9),
        duration: LeaseDuration::seconds(10),
        revocation_time: at(1),
        holder: None,
    }
}

pub(crate) fn revoked() -> Input {
    Input::Revoked(revocation())
}

pub(crate) fn stopped(proof: StopProof) -> Input {
    Input::Stopped(WriterStopped {
        revoked: revocation(),
        proof,
    })
}

/// A survey in which `pdx` has received everything and executed `executed`, and `iad` is unreachable.
pub(crate) fn surveyed(executed: &str) -> Input {
    Input::Surveyed(Surveyed {
        sites: vec![
            servers::unreachable_site(IAD),
            servers::surveyed(PDX, executed, &gtids(IAD, "1-100")),
        ],
    })
}

/// The relay log of `pdx` cannot be applied.
pub(crate) fn not_drained() -> Input {
    Input::NotDrained(RelayNotDrained {
        detail: "1062: duplicate entry".to_owned(),
        missing: gtids(IAD, "91-100"),
        superseded: false,
    })
}

pub(crate) fn drained() -> Input {
    Input::Drained(RelayDrained {
        target_server_uuid: server(PDX),
        killed_sessions: Vec::new(),
    })
}

pub(crate) fn promoted() -> Input {
    Input::Promoted(CandidatePromoted {
        target_server_uuid: server(PDX),
        gtid_executed: gtids(IAD, "1-100"),
        confirmation_time: at(3),
        last_replica_session: None,
    })
}

pub(crate) fn not_promoted(reason: EmergencyWaitReason, may_be_writable: bool) -> Input {
    Input::NotPromoted(CandidateNotPromoted {
        reason,
        detail: "injected".to_owned(),
        may_be_writable,
    })
}

pub(crate) fn published() -> Input {
    Input::Published(Published {
        dns: Some(StepState::Applied),
        dns_error: None,
        label_error: None,
        attempt_time: at(4),
    })
}

pub(crate) fn every_input() -> Vec<Input> {
    vec![
        lost(),
        Input::PrimaryRecovered(PrimaryBack { site: site(IAD) }),
        revoked(),
        stopped(StopProof::LeaseReleased),
        Input::Waiting(EmergencyWaiting {
            reason: EmergencyWaitReason::LeaseUnreachable,
            detail: "the API server does not answer".to_owned(),
        }),
        surveyed(&gtids(IAD, "1-100")),
        surveyed(&gtids(IAD, "1-90")),
        Input::Surveyed(Surveyed { sites: Vec::new() }),
        drained(),
        not_drained(),
        promoted(),
        not_promoted(EmergencyWaitReason::TargetUnreachable, true),
        not_promoted(EmergencyWaitReason::TargetUnreachable, false),
        not_promoted(EmergencyWaitReason::LeaseNotGranted, false),
        published(),
        Input::Tick,
    ]
}
