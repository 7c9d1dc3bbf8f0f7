//! Server responses of a healthy group, for the checks that use live evidence.

use bloodraven_group::probe_results::{ProbeError, ProbeResults};
use bloodraven_types::emergency::{Consent, SurveyAnswer, SurveyedSite};
use bloodraven_types::observation::{Channel, GtidMode, ServerObservation};
use bloodraven_types::{ConfigDuration, SiteRole};

use super::groups::{AMS, FRA, IAD, PDX, server, site};

/// A read-only replica of `iad` with both threads running, everything applied.
pub(crate) fn replica(name: &str) -> ServerObservation {
    ServerObservation {
        server_uuid: server(name),
        read_only: true,
        super_read_only: true,
        offline_mode: false,
        clone_session: None,
        gtid_mode: GtidMode::On,
        gtid_executed: super::facts::fenced_set(),
        channels: vec![channel()],
    }
}

/// The replication channel of a healthy replica of `iad`.
pub(crate) fn channel() -> Channel {
    Channel {
        source_host: "iad.example".to_owned(),
        source_port: 3306,
        source_uuid: Some(server(IAD)),
        io_running: true,
        sql_running: true,
        ..Channel::default()
    }
}

/// A primary.
pub(crate) fn primary(name: &str) -> ServerObservation {
    ServerObservation {
        read_only: false,
        super_read_only: false,
        channels: Vec::new(),
        ..replica(name)
    }
}

/// A read-only server without a channel: a fenced source, or a target after `RESET REPLICA ALL`.
pub(crate) fn detached(name: &str) -> ServerObservation {
    ServerObservation {
        channels: Vec::new(),
        ..replica(name)
    }
}

/// The responses when `iad` is the primary and all other sites replicate from it.
pub(crate) fn healthy() -> ProbeResults {
    let mut answers = replicas();
    answers.insert(site(IAD), Ok(primary(IAD)));
    answers
}

/// Like `healthy`, with `iad` fenced and without `pdx`, which is read separately on a pinned session.
pub(crate) fn fenced() -> ProbeResults {
    let mut answers = replicas();
    answers.insert(site(IAD), Ok(detached(IAD)));
    answers.remove(&site(PDX));
    answers
}

fn replicas() -> ProbeResults {
    [PDX, FRA, AMS]
        .into_iter()
        .map(|name| (site(name), Ok(replica(name))))
        .collect()
}

/// The response of a site.
pub(crate) fn observation_mut<'a>(answers: &'a mut ProbeResults, name: &str) -> &'a mut ServerObservation {
    answers.get_mut(&site(name)).unwrap().as_mut().unwrap()
}

/// Makes a site unreachable.
pub(crate) fn make_unreachable(answers: &mut ProbeResults, name: &str) {
    answers.insert(site(name), Err(ProbeError::Failed("connection refused".to_owned())));
}

/// A site's survey response in an emergency failover. A candidate's sidecar consents.
pub(crate) fn surveyed(name: &str, executed: &str, received: &str) -> SurveyedSite {
    let (role, consent) = match name {
        FRA => (SiteRole::DisasterRecovery, Consent::NotNeeded),
        AMS => (SiteRole::ReadOnly, Consent::NotNeeded),
        _ => (
            SiteRole::PrimaryCandidate,
            Consent::Given {
                promise_left: ConfigDuration::default(),
            },
        ),
    };
    SurveyedSite {
        site: site(name),
        role,
        answer: SurveyAnswer::Answered {
            server_uuid: server(name),
            writable: false,
            executed: executed.to_owned(),
            received: received.to_owned(),
            applier_error: None,
            heard_source: true,
        },
        consent,
        start_time: None,
        problems: None,
        purged: None,
        replication_login_error: None,
        source_server_uuid: None,
        harmless_gtid: None,
        source_delay_seconds: None,
    }
}

/// A site that is unreachable in an emergency failover's survey.
pub(crate) fn unreachable_site(name: &str) -> SurveyedSite {
    let detail = "no route".to_owned();
    SurveyedSite {
        answer: SurveyAnswer::Silent { detail },
        ..surveyed(name, "", "")
    }
}
