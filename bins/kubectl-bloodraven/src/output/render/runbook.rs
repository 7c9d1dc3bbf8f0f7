//! Selects the runbook sections that `explain` links to.

use bloodraven_group::ownership::claim;
use bloodraven_group::standby::after_cutover;
use bloodraven_group::{durability, fitness};
use bloodraven_health::status::standby_conditions;
use bloodraven_prerequisites::expires_soon;
use bloodraven_types::enums::{ConvergenceReason, Outcome, Phase, RecoveryState, WaitReason};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::runbook::Section;
use bloodraven_types::{Group, SiteState, Timestamp};

use crate::cluster::queries::writable_sites;
use crate::output::ending::RunResult;

/// Runbook links for alerts that have no corresponding Event.
const SITE_UNREACHABLE: &str = "k8s/runbook.md#mysqlsiteunreachable";
const REPLICA_LAGS: &str = "k8s/runbook.md#mysqlreplicalags";
const FAILOVER_NOT_READY: &str = "k8s/runbook.md#mysqlfailovernotready";
const PRIMARY_ALONE: &str = "k8s/runbook.md#mysqlprimaryalone";
const SOURCE_NOT_FOLLOWED: &str = "k8s/runbook.md#mysqlsourcenotfollowed";
const SITE_UNFIT: &str = "k8s/runbook.md#mysqlsiteunfit";
/// The replication lag above which the alert fires.
const LAG_ALERT_SECONDS: u64 = 300;

/// Facts that the rest of the explanation has already established.
#[derive(Clone, Copy, Debug)]
pub(super) struct KnownFacts {
    /// Whether a site accepts writes, or a failover or hold accounts for the outage.
    pub(super) has_writer: bool,
    /// Whether the controllers are running and updating the status.
    pub(super) has_controllers: bool,
    /// Whether nothing else is known to block an emergency failover.
    pub(super) can_fail_over: bool,
}

/// The links to the relevant sections, most urgent first.
pub(super) fn sections(group: &Group, seen: KnownFacts, now: Timestamp) -> Vec<&'static str> {
    let sites = &group.status.sites;
    let writers = writable_sites(group).len();
    let emergency = group.status.emergency.as_deref();
    let needs_human = RunResult::of(group).is_some_and(|ending| match ending.outcome {
        Outcome::SourceLeftFenced | Outcome::PromotedUnconfirmed | Outcome::ManualRecoveryRequired => true,
        Outcome::Succeeded | Outcome::NotStarted | Outcome::RolledBack => false,
    });
    // A deferred request is waiting by design, so it is not stuck.
    let is_under_way = group
        .run()
        .is_some_and(|run| !run.phase.is_terminal() && run.phase != Phase::Deferred && RunResult::of(group).is_none());
    let lacks_controller = group.run().is_some_and(|run| {
        let waits_for = run.admission.wait_reason.filter(|_| is_under_way);
        matches!(waits_for, Some(WaitReason::ManagerAbsent | WaitReason::ExecutorAbsent))
    });
    let has_expiring_certificate =
        |site: &SiteStatus| site.sidecar_certificate_end.is_some_and(|end| expires_soon(end, now));
    let lags = |site: &SiteStatus| {
        let tolerated = LAG_ALERT_SECONDS + site.source_delay_seconds;
        site.seconds_behind_source.is_some_and(|lag| lag > tolerated)
    };
    let is_any = |wanted: RecoveryState| sites.iter().any(|site| site.recovery_state == Some(wanted));
    let has_stopped = |site: &SiteStatus| {
        site.recovery_state.is_none() && site.source_convergence_reason == Some(ConvergenceReason::MutationFailed)
    };
    [
        (writers > 1, Section::GroupWithTwoWriters.link()),
        (claim::active_hold(group).is_some(), Section::AutomationHeld.link()),
        (needs_human, Section::FailoverNeedsHuman.link()),
        (
            !seen.has_writer || emergency.is_some_and(|run| !run.phase.is_terminal()),
            Section::GroupWithoutWriter.link(),
        ),
        (!seen.has_controllers || lacks_controller, Section::WithoutLeader.link()),
        (standby_conditions::source_problem(group).is_some(), SOURCE_NOT_FOLLOWED),
        (
            after_cutover::late_writes(group).is_some(),
            Section::FormerSourceWritten.link(),
        ),
        (seen.has_writer && durability::is_alone(group), PRIMARY_ALONE),
        (!seen.can_fail_over, FAILOVER_NOT_READY),
        (is_under_way, Section::FailoverStuck.link()),
        (is_any(RecoveryState::RecoveryBlocked), Section::SiteHasParted.link()),
        (is_any(RecoveryState::NeedsReclone), Section::SiteNeedsReclone.link()),
        (sites.iter().any(has_stopped), Section::ReplicaStopped.link()),
        (
            sites.iter().any(|site| site.state == SiteState::Unreachable),
            SITE_UNREACHABLE,
        ),
        (
            sites.iter().any(|site| site.sidecar_problem.is_some()),
            Section::SidecarNotReady.link(),
        ),
        (
            sites.iter().any(|site| fitness::is_unfit_target(&site.problems)),
            SITE_UNFIT,
        ),
        (sites.iter().any(lags), REPLICA_LAGS),
        (
            sites.iter().any(has_expiring_certificate),
            Section::CertificateEnds.link(),
        ),
    ]
    .into_iter()
    .filter_map(|(applies, link)| applies.then_some(link))
    .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{Fixture, now};

    const HEALTHY: KnownFacts = KnownFacts {
        has_writer: true,
        has_controllers: true,
        can_fail_over: true,
    };

    /// A group with three reachable sites.
    fn healthy(fixture: Fixture) -> Value {
        let mut stored = fixture.value();
        stored["status"]["sites"][2]["state"] = json!("read-only");
        stored
    }

    fn headings(stored: Value, seen: KnownFacts) -> Vec<String> {
        let links = sections(&bloodraven_crd::read(stored).unwrap(), seen, now());
        let heading = |link: &str| link.split_once('#').unwrap().1.to_owned();
        links.into_iter().map(heading).collect()
    }

    /// An unreachable or lagging site, an expiring certificate and missing controllers each link to their section. A
    /// healthy group has no links.
    #[test]
    fn what_the_object_shows_has_its_section() {
        assert_eq!(headings(healthy(Fixture::idle()), HEALTHY), [""; 0]);
        for (field, value, section) in [
            ("state", json!("unreachable"), "mysqlsiteunreachable"),
            ("sidecarProblem", json!("no answer"), "mysqlsidecarnotready"),
            ("secondsBehindSource", json!(301), "mysqlreplicalags"),
            (
                "sidecarCertificateEnd",
                json!("2026-04-24T14:40:00Z"),
                "bloodravencertificateends",
            ),
            (
                "sidecarCertificateEnd",
                json!("2026-04-19T14:40:00Z"),
                "bloodravencertificateends",
            ),
        ] {
            let mut stored = healthy(Fixture::idle());
            stored["status"]["sites"][1][field] = value;
            assert_eq!(headings(stored, HEALTHY), [section], "{field}");
        }
        let mut later = healthy(Fixture::idle());
        later["status"]["sites"][1]["sidecarCertificateEnd"] = json!("2026-09-01T00:00:00Z");
        assert_eq!(headings(later, HEALTHY), [""; 0]);

        let has_controllers = false;
        let alone = headings(
            healthy(Fixture::idle()),
            KnownFacts {
                has_controllers,
                ..HEALTHY
            },
        );
        assert_eq!(alone, ["bloodravenwithoutleader"]);
        let waits = json!({ "admission": { "deadlineTime": "2026-04-20T14:42:00Z", "waitReason": "ManagerAbsent" }});
        let waiting = headings(healthy(Fixture::admitting("Admitting").run(waits)), HEALTHY);
        assert_eq!(waiting, ["bloodravenwithoutleader", "mysqlfailoverstuck"]);
    }

    /// The hard-coded links point to headings that exist in the runbook.
    #[test]
    fn links_lead_to_headings() {
        let runbook = include_str!("../../../../../k8s/runbook.md").to_lowercase();
        for link in [SITE_UNREACHABLE, REPLICA_LAGS, SITE_UNFIT, FAILOVER_NOT_READY] {
            let (_, heading) = link.split_once('#').unwrap();
            assert!(runbook.contains(&format!("\n## {heading}\n")), "{link}");
        }
    }
}
