//! A site's entry in a survey.

use bloodraven_group::durability;
use bloodraven_group::gtids::retrieved_gtid_set;
use bloodraven_gtid::GtidSet;
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_types::SiteName;
use bloodraven_types::emergency::{Consent, SurveyAnswer, Surveyed, SurveyedSite};
use bloodraven_types::group::SiteSpec;

/// The entry for one probe. The caller adds the fields that need other queries.
pub fn surveyed_site(site: &SiteSpec, probe: &ProbeOutcome, consent: Consent) -> SurveyedSite {
    let (answer, channels) = match probe {
        ProbeOutcome::Responded(observation) => {
            let channels = observation.channels.as_slice();
            let answer = SurveyAnswer::Answered {
                server_uuid: observation.server_uuid,
                writable: observation.is_writable(),
                received: retrieved_gtid_set(observation),
                heard_source: durability::has_contacted_source(observation),
                applier_error: channels.iter().find_map(|channel| channel.sql_error.clone()),
                executed: observation.gtid_executed.clone(),
            };
            (answer, channels)
        }
        ProbeOutcome::TooManyConnections(detail)
        | ProbeOutcome::Unresponsive(detail)
        | ProbeOutcome::TimedOut(detail) => (SurveyAnswer::Silent { detail: detail.clone() }, [].as_slice()),
    };
    let delay = channels.iter().map(|channel| channel.delay_seconds).max();
    let only_channel = channels.first().filter(|_| channels.len() == 1);
    SurveyedSite {
        site: site.name.clone(),
        role: site.role,
        source_server_uuid: only_channel.and_then(|channel| channel.source_uuid),
        harmless_gtid: None,
        start_time: None,
        answer,
        consent,
        problems: None,
        purged: None,
        replication_login_error: None,
        source_delay_seconds: delay.filter(|delay| *delay > 0),
    }
}

/// The delayed replicas that must apply their backlog so that `target` gets `goal`, in part from `donor`.
pub(super) fn undelayed_sites(
    surveyed: &Surveyed,
    target: &SiteName,
    donor: Option<&SiteName>,
    goal: &GtidSet,
) -> Vec<SiteName> {
    let has_backlog = |site: &&SurveyedSite| match &site.answer {
        SurveyAnswer::Answered { executed, .. } => executed.parse::<GtidSet>().is_ok_and(|set| !set.contains(goal)),
        SurveyAnswer::Silent { .. } => false,
    };
    let needed = surveyed
        .sites
        .iter()
        .filter(|site| site.site == *target || Some(&site.site) == donor);
    let delayed = needed.filter(|site| site.source_delay_seconds.is_some());
    delayed.filter(has_backlog).map(|site| site.site.clone()).collect()
}
