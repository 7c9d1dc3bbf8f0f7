//! The candidate survey of an emergency failover: probes every site and every candidate's sidecar concurrently.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bloodraven_group::durability;
use bloodraven_group::fitness::{self};
use bloodraven_group::ownership::claim;
use bloodraven_health::detection::ProbeOutcome;
use bloodraven_health::fitness::settings::assess;
use bloodraven_ports::{Clock, DatabaseSession, GroupStore, Ports, ServerAddress, Sidecars};
use bloodraven_types::emergency::{Consent, StopProof, SurveyAnswer, SurveyCandidates, Surveyed, SurveyedSite};
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{ConfigDuration, Fact, Group, ProblemCode, SiteRole, SiteState, Timestamp};
use futures::future::{Either, select};

use super::ackers::find_unlisted_ackers;
use crate::common::step_context::{CancelFlag, ReceivedCommand, Refused, StepContext};
use crate::common::stop_receiver::OPTIONAL_PROBE_TIMEOUT;
use crate::common::time::timeout;
use crate::common::{inspection, probe};
use crate::topology_manager::observe::account_check::is_account_unusable;

/// Timeout for probing a site. It is short because the lost primary is probed too.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a site may take to report its settings. For a slower one the recorded problems apply.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a site may take to read its errant transactions, once a survey has shown that no other site will do.
const BINARY_LOG_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before repeating a survey that had no result.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Probes every site (PF-TOP-01).
///
/// # Errors
/// [`Refused`] when the status no longer calls for this command.
pub async fn survey<P: Ports, X: Sidecars>(
    ctx: &StepContext<P>,
    sidecars: &X,
    given: &ReceivedCommand<SurveyCandidates>,
    cancel: &CancelFlag,
) -> Result<Fact, Refused> {
    if given.command.paced {
        ctx.clock.sleep(RETRY_DELAY).await;
    }
    let group = ctx.store.get(&given.about.group).await.map_err(Refused::GroupDeleted)?;
    claim::check_claimed_emergency(&group, &given.about)?;
    let sites = Box::pin(survey_sites(ctx, sidecars, &group, given));
    let mut surveyed = with_source_shutdown(ctx, sidecars, &group, sites).await;
    mark_harmless_transactions(ctx, &group, &mut surveyed, given.command.paced).await;
    if cancel.is_set() {
        return Err(Refused::Cancelled);
    }
    Ok(Fact::Surveyed(surveyed))
}

async fn survey_sites<P: Ports, X: Sidecars>(
    ctx: &StepContext<P>,
    sidecars: &X,
    group: &Group,
    given: &ReceivedCommand<SurveyCandidates>,
) -> Surveyed {
    let run = group.status.emergency.as_deref();
    let state = |site| fitness::status_of(group, site).map(|site| site.state);
    let is_unreachable = |site| state(site) == Some(SiteState::Unreachable);
    // A former primary that is back may be the only way out, so it gets as much time as any other site.
    let source = run
        .and_then(|run| run.source_site.as_ref())
        .filter(|source| state(source) != Some(SiteState::ReadOnly))
        .filter(|source| given.command.stopped || (!given.command.paced && is_unreachable(source)));
    // The revocation probed the old primary a moment ago. If it has returned since, the gate finds it, and the next survey
    // includes it.
    let was_probed = run.is_some_and(|run| {
        let proof = run.lease.as_ref().and_then(|lease| lease.proof.as_ref());
        run.candidates.is_empty()
            && matches!(
                proof,
                Some(StopProof::LeaseEnded { .. } | StopProof::AckersStopped { .. })
            )
    });
    let skipped = source.filter(|source| was_probed && is_unreachable(source));
    let looks = group.spec.sites.iter().map(|site| async {
        let probe_timeout = if source == Some(&site.name) {
            OPTIONAL_PROBE_TIMEOUT
        } else {
            PROBE_TIMEOUT
        };
        let look = async {
            if skipped == Some(&site.name) {
                return ProbeOutcome::Unresponsive(format!(
                    "{} did not respond while its lease was revoked",
                    site.name
                ));
            }
            probe::probe_for_detector(ctx, group, site, probe_timeout).await
        };
        let mut start_time = None;
        let look = async {
            let look = look.await;
            if matches!(look, ProbeOutcome::Responded(_)) && durability::is_listed_acker(group, &site.name) {
                start_time = read_start_time(ctx, group, site).await;
            }
            look
        };
        let (look, consent) = probe_and_consent(look, request_consent(sidecars, group, site, given)).await;
        SurveyedSite {
            start_time,
            ..bloodraven_failover::emergency::surveyed_site(site, &look, consent)
        }
    });
    let mut sites = futures::future::join_all(looks).await;
    let responding: Vec<&SiteSpec> = group
        .spec
        .sites
        .iter()
        .zip(&sites)
        .filter_map(|(site, surveyed)| matches!(surveyed.answer, SurveyAnswer::Answered { .. }).then_some(site))
        .collect();
    let logins = responding
        .iter()
        .map(|site| async { Some((&site.name, replication_login_error(ctx, group, site).await?)) });
    let unlisted = async {
        let primary = run?.source_site.as_ref()?;
        Some(find_unlisted_ackers(ctx, group, primary).await)
    };
    let (settings, logins, unlisted) = futures::join!(
        inspection::read_sites_settings(ctx, group, responding.iter().copied(), SETTINGS_TIMEOUT),
        futures::future::join_all(logins),
        unlisted
    );
    let mut login_errors: BTreeMap<_, _> = logins.into_iter().flatten().collect();
    for (site, surveyed) in group.spec.sites.iter().zip(&mut sites) {
        let primary = run.and_then(|run| run.source_site.as_ref());
        surveyed.problems = settings
            .contains_key(&site.name)
            .then(|| assess(group, site, &settings, primary));
        if let Some(problems) = &mut surveyed.problems {
            problems.extend(check_repeated_lease_loss(sidecars, group, site).await);
        }
        if unlisted.iter().flatten().any(|(name, _)| *name == site.name) {
            let message = "it is configured to acknowledge commits, but status.semiSync.ackers does not list it";
            add_problem(
                group,
                surveyed,
                SiteProblem::new(ProblemCode::UnlistedAcknowledger, &[], message),
            );
        }
        surveyed.purged = settings.get(&site.name).map(|settings| settings.purged.clone());
        surveyed.replication_login_error = login_errors.remove(&site.name);
    }
    Surveyed { sites }
}

/// Read after the site's transactions, so that an unchanged start time shows that those are complete.
async fn read_start_time<P: Ports>(ctx: &StepContext<P>, group: &Group, site: &SiteSpec) -> Option<Timestamp> {
    let read = async {
        let mut session = ctx
            .sessions
            .take(&ServerAddress::administrative(group, site))
            .await
            .ok()?;
        let server = session.read_semi_sync().await.ok()?.server;
        ctx.sessions.put(session);
        server?.start_time
    };
    timeout(&ctx.clock, SETTINGS_TIMEOUT, read).await?
}

fn add_problem(group: &Group, site: &mut SurveyedSite, problem: SiteProblem) {
    let recorded = || fitness::recorded_problems(group, &site.site);
    site.problems.get_or_insert_with(recorded).push(problem);
}

/// Asks the former primary's sidecar, during the survey, how its server stopped. A running host refuses a connection within one
/// round trip, which can outlast the survey of nearer sites. A host that was silent before is not waited for, since that would
/// prolong the outage.
async fn with_source_shutdown<P: Ports, X: Sidecars>(
    ctx: &StepContext<P>,
    sidecars: &X,
    group: &Group,
    survey: impl Future<Output = Surveyed> + Unpin,
) -> Surveyed {
    let run = group.status.emergency.as_deref();
    let run = run.filter(|_| group.spec.write_lease.enabled && group.spec.wait_count().is_some());
    let Some(source) = run.and_then(|run| group.site(run.source_site.as_ref()?)) else {
        return survey.await;
    };
    let began = ctx.clock.monotonic();
    let is_running = Box::pin(async {
        probe::probe_for_detector(ctx, group, source, PROBE_TIMEOUT).await;
        ctx.clock.monotonic() < began + PROBE_TIMEOUT
    });
    let was_silent = fitness::status_of(group, &source.name).is_some_and(|status| status.has_timed_out());
    let access = group.into();
    let (mut surveyed, report) = match select(is_running, survey).await {
        Either::Left((true, survey)) => futures::join!(survey, sidecars.status(&access, source)),
        Either::Left((false, survey)) => return survey.await,
        Either::Right((surveyed, is_running)) => {
            if was_silent || timeout(&ctx.clock, OPTIONAL_PROBE_TIMEOUT, is_running).await != Some(true) {
                return surveyed;
            }
            (surveyed, sidecars.status(&access, source).await)
        }
    };
    let shutdown = report.ok().and_then(|report| report.unfenced_shutdown);
    let site = surveyed.sites.iter_mut().find(|site| site.site == source.name);
    if let Some((site, shutdown)) = site.zip(shutdown) {
        let message = "it was shut down without a fence";
        let mut problem = SiteProblem::new(ProblemCode::ConfirmedByShutdown, &[], message);
        problem.gtid_set = shutdown.last_gtid;
        add_problem(group, site, problem);
    }
    surveyed
}

/// Marks errant transactions that change no data. The primary may have been lost before they were repaired, and they
/// must not leave the group without a candidate.
async fn mark_harmless_transactions<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    surveyed: &mut Surveyed,
    is_retry: bool,
) {
    let limit = if is_retry { BINARY_LOG_TIMEOUT } else { PROBE_TIMEOUT };
    let errant = bloodraven_failover::emergency::errant_transactions(group, surveyed);
    let proofs = surveyed.sites.iter_mut().zip(errant).map(|(site, errant)| async move {
        let proof = async {
            let (server, errant) = errant?;
            let address = ServerAddress::administrative(group, group.site(&site.site)?);
            let mut session = ctx.sessions.take_verified(&address).await.ok()?;
            let is_harmless = ctx
                .errant_proofs
                .has_no_data_changes(group, &mut session, server, &errant)
                .await
                .ok()?;
            ctx.sessions.put(session);
            is_harmless.then(|| errant.to_string())
        };
        site.harmless_gtid = timeout(&ctx.clock, limit, proof).await.flatten();
    });
    futures::future::join_all(proofs).await;
}

/// Why a candidate would get no acknowledgements.
async fn replication_login_error<P: Ports>(ctx: &StepContext<P>, group: &Group, site: &SiteSpec) -> Option<String> {
    group
        .spec
        .wait_count()
        .filter(|_| site.role == SiteRole::PrimaryCandidate)?;
    let address = ServerAddress::client(group, site);
    let error = timeout(
        &ctx.clock,
        SETTINGS_TIMEOUT,
        ctx.sessions.try_replication_login(&address),
    )
    .await?
    .err()?;
    is_account_unusable(&error).then(|| error.to_string())
}

/// Awaits a site's probe and its sidecar's consent. A site whose server is unreachable is never promoted, so its
/// sidecar is not waited for. The sidecar probably went down with the host, and its timeout would prolong the outage.
async fn probe_and_consent(
    look: impl Future<Output = ProbeOutcome>,
    consent: impl Future<Output = Consent>,
) -> (ProbeOutcome, Consent) {
    match select(pin!(look), pin!(consent)).await {
        Either::Left((look @ ProbeOutcome::Responded(_), consent)) => (look, consent.await),
        Either::Left((
            look @ (ProbeOutcome::TooManyConnections(_) | ProbeOutcome::Unresponsive(_) | ProbeOutcome::TimedOut(_)),
            _,
        )) => {
            let detail = "did not wait for the sidecar because the server is unreachable".to_owned();
            (look, Consent::Missing { detail })
        }
        Either::Right((consent, look)) => (look.await, consent),
    }
}

async fn request_consent<X: Sidecars>(
    sidecars: &X,
    group: &Group,
    site: &SiteSpec,
    given: &ReceivedCommand<SurveyCandidates>,
) -> Consent {
    match site.role {
        SiteRole::DisasterRecovery | SiteRole::ReadOnly => return Consent::NotNeeded,
        SiteRole::PrimaryCandidate if !group.spec.write_lease.enabled => return Consent::NotNeeded,
        SiteRole::PrimaryCandidate => {}
    }

    match sidecars
        .request_consent(&group.into(), site, given.command.lease_epoch)
        .await
    {
        Ok(consented) if consented.epoch >= given.command.lease_epoch => Consent::Given {
            // The sidecar measured the time on its own clock, so add 5% for clock drift.
            promise_left: ConfigDuration::new(consented.promise_runs_for + consented.promise_runs_for / 20),
        },
        Ok(consented) => Consent::Missing {
            detail: format!("its sidecar still knows only write lease number {}", consented.epoch),
        },
        Err(error) => Consent::Missing {
            detail: error.to_string(),
        },
    }
}

/// The problem of a sidecar whose server lost the lease right after an emergency failover made it writable. A sidecar
/// that cannot reach the API server still consents, so without this check its server would be promoted and fenced over
/// and over.
async fn check_repeated_lease_loss<X: Sidecars>(sidecars: &X, group: &Group, site: &SiteSpec) -> Option<SiteProblem> {
    let run = group.status.emergency.as_deref()?;
    if run.cause != EmergencyCause::NoWriter
        || !bloodraven_failover::emergency::was_just_promoted(group, run, &site.name)
    {
        return None;
    }
    let status = sidecars.status(&group.into(), site).await.ok()?;
    let message = format!(
        "its sidecar could not keep the write lease, and is still not ready: {}",
        status.problems.first()?
    );
    Some(SiteProblem::new(ProblemCode::LeaseNotKept, &[SiteJob::Target], message))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::future::{pending, ready};

    use futures::FutureExt as _;

    use super::*;

    /// A host that is down costs the survey only the server's timeout, not the sidecar's as well.
    #[test]
    fn an_unresponsive_server_is_not_waited_for_twice() {
        let silent = ProbeOutcome::Unresponsive("no answer".to_owned());
        let (_, consent) = probe_and_consent(ready(silent), pending()).now_or_never().unwrap();
        assert_matches!(consent, Consent::Missing { .. });
        assert!(
            probe_and_consent(pending(), ready(Consent::NotNeeded))
                .now_or_never()
                .is_none()
        );
    }
}
