//! Polls each sidecar's health and certificate expiry, keeps them in the status, and reports problems before a failover
//! needs the sidecar. A site cannot be promoted without its sidecar's consent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_group::standby;
use bloodraven_ports::{CERTIFICATE_EXPIRY_WARNING_PERIOD, Clock, GroupStore, Ports, Sidecars};
use bloodraven_reconcile::binary_logs;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{EventReason, Group, SiteName, SiteRole, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::keys;
use super::log_monitor::LogMonitor;
use crate::common::pace::Pace;
use crate::common::step_context::StepContext;
use crate::topology_manager::site::{SiteChange, SiteUpdate};

/// The nominal interval at which each sidecar is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How often the Event about the same certificate expiry is repeated.
const EXPIRY_EVENT_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Polls the sidecars of one group until cancelled or until the group's task stops.
pub(crate) async fn poll_sidecars<P: Ports, K: Sidecars>(
    ctx: StepContext<P>,
    sidecars: K,
    group: watch::Receiver<Arc<Group>>,
    news: mpsc::WeakSender<SiteUpdate>,
    mut logs: LogMonitor,
    pace: Pace,
    cancel: CancellationToken,
) {
    let known = |problem: Option<String>| SidecarState {
        had_problem: problem.is_some(),
        problem,
        told: None,
    };
    let all = recorded_problems(&group.borrow()).into_iter();
    let mut all: BTreeMap<SiteName, SidecarState> = all.map(|(site, problem)| (site, known(problem))).collect();
    let (mut pause, mut is_first) = (pace.offset(POLL_INTERVAL), true);
    loop {
        if !pause.is_zero()
            && (cancel.run_until_cancelled(ctx.clock.sleep(pause)).await.is_none() || group.has_changed().is_err())
        {
            return;
        }
        logs.report_archiver(&group.borrow(), ctx.clock.now());
        // The number of groups is known only now. Each poll is a TLS handshake, and a new leader that made them all
        // within one nominal interval would be too busy to complete them in time.
        let has_problem = all.values().any(|known| known.had_problem);
        if std::mem::take(&mut is_first) && !has_problem && pace.is_large_fleet() || pace.is_congested() {
            pause = pace.until_routine(POLL_INTERVAL, ctx.clock.monotonic());
            continue;
        }
        let current = group.borrow().clone();
        for site in &current.spec.sites {
            let known = all.entry(site.name.clone()).or_default();
            let Some(found) = cancel
                .run_until_cancelled(Box::pin(known.poll(&ctx, &sidecars, &current, site, &mut logs)))
                .await
            else {
                return;
            };
            for what in found {
                let Some(listener) = news.upgrade() else { return };
                let site = site.name.clone();
                if listener.send(SiteUpdate { site, change: what }).await.is_err() {
                    return;
                }
            }
        }
        // The status must show promptly that a problem lasts, and that it is over.
        pause = if all.values().any(|known| known.had_problem) {
            pace.stretch_slightly(POLL_INTERVAL)
        } else {
            pace.until_routine(POLL_INTERVAL, ctx.clock.monotonic())
        };
    }
}

/// Each sidecar's problem according to the status. A new topology manager uses these until its first poll.
fn recorded_problems(group: &Group) -> BTreeMap<SiteName, Option<String>> {
    let sites = group.status.sites.iter();
    sites
        .map(|site| (SiteName::new(&site.name), site.sidecar_problem.clone()))
        .collect()
}

/// The tracked state of one sidecar.
#[derive(Default)]
struct SidecarState {
    /// Whether the last poll found a problem.
    had_problem: bool,
    /// The problem that is in the status.
    problem: Option<String>,
    /// The certificate expiry that was last reported, and when it was reported.
    told: Option<(Timestamp, Duration)>,
}

impl SidecarState {
    /// Polls the sidecar, emits any Events that are due, and returns the changes for the status.
    async fn poll<P: Ports, K: Sidecars>(
        &mut self,
        ctx: &StepContext<P>,
        sidecars: &K,
        group: &Group,
        site: &SiteSpec,
        logs: &mut LogMonitor,
    ) -> Vec<SiteChange> {
        let name = &site.name;
        let mut found = Vec::new();
        let answer = if group.spec.write_lease.enabled || binary_logs::is_enabled(group) {
            Some(sidecars.status(&group.into(), site).await)
        } else {
            None
        };
        logs.record_poll(group, name, answer.as_ref().and_then(|answer| answer.as_ref().ok()));
        if let Some(Ok(report)) = &answer
            && let Err(error) = Box::pin(keys::record(&ctx.store, group, name, report.needed_key.as_ref())).await
        {
            tracing::debug!(group = %group.key, %error, "could not record a site's key; the next poll tries again");
        }
        let (problem, end) = if let Some(answer) = answer.filter(|_| group.spec.write_lease.enabled) {
            match answer {
                Ok(mut status) => {
                    if standby::is_standby(group) {
                        if !status.keeps_standby() {
                            status
                                .problems
                                .push("it does not keep the standby read-only; upgrade it".to_owned());
                        }
                        status.ignore_standby();
                    }
                    found.push(SiteChange::UnfencedShutdown(status.unfenced_shutdown.is_some()));
                    found.push(SiteChange::SidecarKnowsFloor(status.knows_floor));
                    found.push(SiteChange::SavedTail(status.saved_tail));
                    let said = || format!("the sidecar of \"{name}\" is not ready: {}", status.problems.join("; "));
                    ((!status.problems.is_empty()).then(said), status.certificate_end)
                }
                Err(error) => (Some(error.to_string()), None),
            }
        } else {
            (None, None)
        };
        // If the sidecar does not respond, the last known expiry stays in the status.
        found.extend(end.map(SiteChange::Certificate));
        let begins = self.record_problem(problem.filter(|_| site.role == SiteRole::PrimaryCandidate));
        found.push(SiteChange::Sidecar(self.problem.clone()));
        if let Some(problem) = self.problem.as_ref().filter(|_| begins) {
            tracing::warn!(group = %group.key, site = %name, problem, "sidecar is not ready");
            ctx.store.emit_event(group, EventReason::SidecarNotReady, problem).await;
        }
        let now = ctx.clock.monotonic();
        if let Some(end) = end.filter(|end| end.since(ctx.clock.now()) < CERTIFICATE_EXPIRY_WARNING_PERIOD)
            && !self
                .told
                .is_some_and(|(before, at)| before == end && now.saturating_sub(at) < EXPIRY_EVENT_INTERVAL)
        {
            self.told = Some((end, now));
            let message = format!(
                "a certificate of the sidecar of \"{name}\" expires at {end}; renew it before then, or emergency failovers cannot promote a site"
            );
            tracing::warn!(group = %group.key, site = %name, %end, "a sidecar certificate is about to expire");
            ctx.store
                .emit_event(group, EventReason::SidecarCertificateEnds, &message)
                .await;
        }
        found
    }

    /// Records a poll's result and returns whether a problem begins with it. A problem counts only from the second
    /// consecutive poll, since a restarting sidecar is back sooner. A message that differs only in a number, such as an
    /// elapsed time, does not change the status.
    fn record_problem(&mut self, problem: Option<String>) -> bool {
        let lasts = std::mem::replace(&mut self.had_problem, problem.is_some());
        let problem = problem.filter(|_| lasts);
        let words = |problem: &Option<String>| {
            problem
                .as_ref()
                .map(|text| text.replace(|c: char| !c.is_alphabetic(), ""))
        };
        let begins = self.problem.is_none() && problem.is_some();
        if words(&problem) != words(&self.problem) {
            self.problem = problem;
        }
        begins
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, PoisonError};

    use bloodraven_ports::{GroupAccess, SidecarError};
    use bloodraven_sim::WorldBuilder;
    use bloodraven_sim::fixture::SOURCE;
    use bloodraven_types::group::SidecarSpec;
    use bloodraven_types::lease::{Consented, Promise, SidecarStatus};
    use bloodraven_types::{GroupKey, LeaseDuration, LeaseEpoch};

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// Sidecars of which only the source's reports a certificate expiry, the given one.
    #[derive(Clone)]
    struct SidecarsWithExpiry(Arc<Mutex<Timestamp>>);

    impl Sidecars for SidecarsWithExpiry {
        async fn request_promise(
            &self,
            _: &GroupKey,
            _: &SiteSpec,
            _: LeaseEpoch,
            _: LeaseDuration,
        ) -> Result<Promise, SidecarError> {
            std::future::pending().await
        }

        async fn request_consent(
            &self,
            _: &GroupAccess,
            _: &SiteSpec,
            _: LeaseEpoch,
        ) -> Result<Consented, SidecarError> {
            std::future::pending().await
        }

        async fn status(&self, _: &GroupAccess, site: &SiteSpec) -> Result<SidecarStatus, SidecarError> {
            let end = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
            Ok(SidecarStatus {
                site: site.name.clone(),
                server_uuid: None,
                problems: Vec::new(),
                certificate_end: (site.name.as_str() == SOURCE).then_some(end),
                saved_tail: None,
                binary_logs: None,
                unfenced_shutdown: None,
                needed_key: None,
                knows_floor: true,
                server_absent_milliseconds: None,
                standby: false,
            })
        }
    }

    /// A sidecar's certificate expiry is passed on at every poll. Once it is less than 14 days away, it raises one
    /// Event per expiry time, not one per poll.
    #[test]
    fn certificate_expiry_is_reported_in_time() {
        let world = WorldBuilder::new(1).with_lease(SidecarSpec::default()).build();
        let ctx = StepContext::new(world.database(), world.store(), world.clock());
        let (_sender, group) = watch::channel(Arc::new(world.group()));
        let (news, mut heard) = mpsc::channel(256);
        let now = world.wall_clock();
        let ends = [now.after(DAY * 15), now.after(DAY * 13), now.after(DAY * 12)];
        let (certified, cancel) = (SidecarsWithExpiry(Arc::new(Mutex::new(now))), CancellationToken::new());
        let told = || {
            let emitted = world.journal().emitted_events();
            let of_certificates = emitted
                .iter()
                .filter(|reason| **reason == EventReason::SidecarCertificateEnds);
            of_certificates.count()
        };
        let scenario = async {
            let mut counts = Vec::new();
            for end in ends {
                *certified.0.lock().unwrap_or_else(PoisonError::into_inner) = end;
                world.time.sleep(POLL_INTERVAL * 3).await;
                counts.push(told());
            }
            cancel.cancel();
            counts
        };
        // Set the first expiry before the first poll.
        *certified.0.lock().unwrap_or_else(PoisonError::into_inner) = ends[0];
        let follows = poll_sidecars(
            ctx,
            certified.clone(),
            group,
            news.downgrade(),
            LogMonitor::new(Arc::new(|_, _| {})),
            Pace::default(),
            cancel.clone(),
        );
        let (counts, ()) = world.run(async { futures::join!(scenario, follows) }).unwrap();
        assert_eq!(counts, [0, 1, 2]);
        let mut seen = Vec::new();
        while let Ok(piece) = heard.try_recv() {
            let SiteChange::Certificate(end) = piece.change else {
                continue;
            };
            assert_eq!(piece.site.as_str(), SOURCE);
            seen.push(end);
        }
        assert!(seen.len() > 6, "{seen:?}");
        seen.dedup();
        assert_eq!(seen, ends);
    }

    /// A problem begins when two consecutive polls find it. Its message is updated when the words change, but not when
    /// only numbers do.
    #[test]
    fn a_problem_that_lasts_is_reported_once() {
        let mut known = SidecarState::default();
        for (problem, begins, status) in [
            (Some("no answer"), false, None),
            (None, false, None),
            (Some("no news for 3s"), false, None),
            (Some("no news for 13s"), true, Some("no news for 13s")),
            (Some("no news for 23.5s"), false, Some("no news for 13s")),
            (Some("no answer"), false, Some("no answer")),
            (None, false, None),
        ] {
            assert_eq!(known.record_problem(problem.map(str::to_owned)), begins, "{problem:?}");
            assert_eq!(known.problem.as_deref(), status);
        }
    }
}
