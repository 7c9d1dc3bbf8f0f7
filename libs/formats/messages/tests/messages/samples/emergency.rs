//! The messages of an emergency failover: one of each name, with every field set at least once.

use bloodraven_messages::v1::Message;
use bloodraven_types::command::PublishAuthority;
use bloodraven_types::emergency::{
    CandidateNotPromoted, CandidatePromoted, CandidateStatus, Consent, DrainRelay, EmergencyFailover, EmergencyLease,
    EmergencyResult, EmergencyWaiting, EndLease, LeaseRevoked, LeaseSight, PrimaryBack, PrimaryLost, PromoteCandidate,
    RelayDrain, RelayDrained, RelayNotDrained, StopProof, SurveyAnswer, SurveyCandidates, Surveyed, SurveyedSite,
    WriterStopped,
};
use bloodraven_types::enums::{
    EmergencyCause, EmergencyOutcome, EmergencyPhase, EmergencyWaitReason, SiteRole, Unpromotable,
};
use bloodraven_types::fact::Published;
use bloodraven_types::group::Group;
use bloodraven_types::record::{DnsPublication, Promotion};
use bloodraven_types::{
    Command, ConfigDuration, Epoch, Fact, LeaseDuration, LeaseEpoch, Phase, Revision, StepState, Warning,
};

use super::{SET, at, run_id, run_ref, source_uuid, target_uuid};

fn lease_revoked() -> LeaseRevoked {
    LeaseRevoked {
        lease_epoch: LeaseEpoch::new(9),
        duration: LeaseDuration::seconds(10),
        revocation_time: at(4),
        holder: None,
    }
}

pub(crate) fn facts() -> Vec<Fact> {
    vec![
        Fact::PrimaryLost(PrimaryLost {
            cause: EmergencyCause::PrimaryUnreachable,
            source: Some("iad".into()),
            source_server_uuid: Some(source_uuid()),
            source_gtid_set: None,
            lease: LeaseSight::Lapsed,
            detail: "iad does not answer within 1s".to_owned(),
            commits_blocked: false,
            last_working_unix_milliseconds: None,
        }),
        Fact::PrimaryBack(PrimaryBack { site: "iad".into() }),
        Fact::LeaseRevoked(lease_revoked()),
        Fact::WriterStopped(WriterStopped {
            revoked: lease_revoked(),
            proof: StopProof::LeaseEnded {
                waited: ConfigDuration::new(std::time::Duration::from_millis(10_500)),
            },
        }),
        Fact::EmergencyWaiting(EmergencyWaiting {
            reason: EmergencyWaitReason::ConsentMissing,
            detail: "the sidecar of \"pdx\" does not answer".to_owned(),
        }),
        Fact::Surveyed(Surveyed {
            sites: surveyed_sites(),
        }),
        Fact::RelayDrained(RelayDrained {
            target_server_uuid: target_uuid(),
            killed_sessions: Vec::new(),
        }),
        Fact::RelayNotDrained(RelayNotDrained {
            detail: "1062: duplicate entry".to_owned(),
            missing: SET.to_owned(),
            superseded: false,
        }),
        Fact::CandidatePromoted(CandidatePromoted {
            target_server_uuid: target_uuid(),
            gtid_executed: SET.to_owned(),
            confirmation_time: at(16),
            last_replica_session: None,
        }),
        Fact::CandidateNotPromoted(CandidateNotPromoted {
            reason: EmergencyWaitReason::LeaseNotGranted,
            detail: "somebody else has written the lease".to_owned(),
            may_be_writable: false,
        }),
        Fact::EmergencyPublished(Published {
            dns: Some(StepState::Applied),
            dns_error: None,
            label_error: None,
            attempt_time: at(17),
        }),
    ]
}

fn surveyed_sites() -> Vec<SurveyedSite> {
    let answered = SurveyAnswer::Answered {
        server_uuid: target_uuid(),
        writable: false,
        executed: SET.to_owned(),
        received: SET.to_owned(),
        applier_error: Some("1062: duplicate entry".to_owned()),
        heard_source: true,
    };
    let silent = SurveyAnswer::Silent {
        detail: "connection refused".to_owned(),
    };
    let site = |name: &str, role, answer, consent| SurveyedSite {
        site: name.into(),
        role,
        answer,
        consent,
        start_time: None,
        problems: None,
        purged: None,
        replication_login_error: None,
        source_server_uuid: None,
        harmless_gtid: None,
        source_delay_seconds: None,
    };
    vec![
        site(
            "pdx",
            SiteRole::PrimaryCandidate,
            answered,
            Consent::Given {
                promise_left: ConfigDuration::seconds(2),
            },
        ),
        site(
            "iad",
            SiteRole::PrimaryCandidate,
            silent.clone(),
            Consent::Missing {
                detail: "no route".to_owned(),
            },
        ),
        site("ord", SiteRole::DisasterRecovery, silent, Consent::NotNeeded),
    ]
}

pub(crate) fn commands() -> Vec<Command> {
    vec![
        Command::EndLease(EndLease {
            source: Some("iad".into()),
            revoked: Some(lease_revoked()),
        }),
        Command::SurveyCandidates(SurveyCandidates {
            lease_epoch: LeaseEpoch::new(9),
            stopped: true,
            paced: true,
        }),
        Command::DrainRelay(DrainRelay {
            target: "pdx".into(),
            target_server_uuid: target_uuid(),
            gtid_set: SET.to_owned(),
            from: None,
        }),
        Command::PromoteCandidate(PromoteCandidate {
            may_be_writable: false,
            source: Some("iad".into()),
            target: "pdx".into(),
            target_server_uuid: target_uuid(),
            gtid_set: SET.to_owned(),
            left_behind: "3e11fa47-71ca-11e1-9e33-c80aa9429562:78".to_owned(),
            lease_epoch: LeaseEpoch::new(9),
        }),
        Command::PublishEmergency(PublishAuthority {
            target: "pdx".into(),
            source: "iad".into(),
        }),
    ]
}

pub(crate) fn records() -> Vec<Message> {
    let record = |phase: &EmergencyPhase| {
        let mut group: Group = super::group(Phase::Succeeded);
        group.status.emergency = Some(Box::new(emergency(*phase)));
        Message::emergency("status-writer", super::message_time(), &group, 1_776_695_529_417).unwrap()
    };
    EmergencyPhase::ALL.iter().map(record).collect()
}

fn emergency(phase: EmergencyPhase) -> EmergencyFailover {
    EmergencyFailover {
        run_id: run_id(),
        revision: Revision::new(3),
        epoch: Epoch::new(7),
        wait_count: None,
        phase,
        cause: EmergencyCause::PrimaryGone,
        source_site: Some("iad".into()),
        source_server_uuid: Some(source_uuid()),
        source_gtid_set: None,
        start_time: at(0),
        claim_time: Some(at(1)),
        wait_reason: Some(EmergencyWaitReason::IncomparableCandidates),
        wait_detail: Some("the histories have parted".to_owned()),
        wait_time: Some(at(2)),
        lease: Some(EmergencyLease {
            epoch: LeaseEpoch::new(9),
            duration: LeaseDuration::seconds(10),
            revocation_time: at(4),
            proof: Some(StopProof::FenceRead {
                server_uuid: source_uuid(),
            }),
            holder: None,
        }),
        candidates: vec![CandidateStatus {
            start_time: None,
            name: "pdx".into(),
            server_uuid: Some(target_uuid()),
            transaction_count: Some(77),
            extra_gtid: Some(SET.to_owned()),
            extra_transaction_count: Some(77),
            reason: Some(Unpromotable::ConsentMissing),
            detail: Some("the sidecar does not answer".to_owned()),
            unapplied_gtid: None,
            source_delay_seconds: None,
            unfenced_shutdown: false,
        }],
        target_site: Some("pdx".into()),
        target_server_uuid: Some(target_uuid()),
        gtid_set: Some(SET.to_owned()),
        left_behind: Some("3e11fa47-71ca-11e1-9e33-c80aa9429562:78".to_owned()),
        ackers_heard: None,
        relay: Some(RelayDrain {
            start_time: at(14),
            from_site: None,
            completion_time: Some(at(15)),
        }),
        promotion: Some(Promotion {
            wait_count: None,
            semi_sync_generation: None,
            state: StepState::Confirmed,
            intent_time: at(15),
            target_server_uuid: target_uuid(),
            confirmation_time: Some(at(16)),
            warnings: vec![Warning::DNSUpdateFailed],
            label_error: None,
        }),
        dns: Some(DnsPublication {
            state: StepState::Failed,
            attempt_time: at(17),
            last_error: Some("refused".to_owned()),
        }),
        write_outage: None,
        result: Some(EmergencyResult {
            outcome: EmergencyOutcome::Promoted,
            completion_time: at(18),
            warnings: vec![Warning::DNSUpdateFailed],
        }),
        message: format!("run {} of {}", run_id(), run_ref().group),
        commits_blocked: false,
        lost_gtid: None,
        lost_transaction_count: None,
    }
}
