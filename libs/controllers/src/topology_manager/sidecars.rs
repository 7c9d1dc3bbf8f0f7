//! How the sites' sidecars are, and until when they can prove their identity: asked of each once in a while, kept in the status, and told
//! before a failover needs them. No site is promoted whose sidecar does not consent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{CERTIFICATE_END_TOLD_FROM, Clock, Database, GroupStore, Sidecars};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::{EventReason, Group, SiteName, SiteRole, Timestamp};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::site::{SiteChange, SiteUpdate};
use crate::common::step_context::StepContext;

/// How often each sidecar is asked.
const ASK_EVERY: Duration = Duration::from_secs(10);
/// How often the same end is told of.
const TOLD_EVERY: Duration = Duration::from_secs(24 * 3600);

/// Asks the sidecars of one group until cancelled, or until the group's task has ended.
pub(crate) async fn follow<D: Database, S: GroupStore, C: Clock, K: Sidecars>(
    ctx: StepContext<D, S, C>,
    sidecars: K,
    group: watch::Receiver<Arc<Group>>,
    news: mpsc::WeakSender<SiteUpdate>,
    cancel: CancellationToken,
) {
    let known = |problem: Option<String>| Known {
        had_problem: problem.is_some(),
        problem,
        told: None,
    };
    let all = problems(&group.borrow()).into_iter();
    let mut all: BTreeMap<SiteName, Known> = all.map(|(site, problem)| (site, known(problem))).collect();
    loop {
        let current = group.borrow().clone();
        for site in &current.spec.sites {
            let known = all.entry(site.name.clone()).or_default();
            let Some(found) = cancel
                .run_until_cancelled(known.ask(&ctx, &sidecars, &current, site))
                .await
            else {
                return;
            };
            for what in found {
                let Some(listener) = news.upgrade() else { return };
                let site = site.name.clone();
                if listener.send(SiteUpdate { site, what }).await.is_err() {
                    return;
                }
            }
        }
        let pause = cancel.run_until_cancelled(ctx.clock.sleep(ASK_EVERY)).await;
        if pause.is_none() || group.has_changed().is_err() {
            return;
        }
    }
}

/// What the status says of each sidecar. It holds for a topology manager that has just begun, until that has asked.
pub(super) fn problems(group: &Group) -> BTreeMap<SiteName, Option<String>> {
    let sites = group.status.sites.iter();
    sites
        .map(|site| (SiteName::new(&site.name), site.sidecar_problem.clone()))
        .collect()
}

/// What is remembered of one sidecar.
#[derive(Default)]
struct Known {
    /// Whether it had a problem when it was last asked.
    had_problem: bool,
    /// The problem that is in the status.
    problem: Option<String>,
    /// The end of a certificate that was told of, and when.
    told: Option<(Timestamp, Duration)>,
}

impl Known {
    /// Asks the sidecar, emits the Events that are due, and gives what is for the status.
    async fn ask<D: Database, S: GroupStore, C: Clock, K: Sidecars>(
        &mut self,
        ctx: &StepContext<D, S, C>,
        sidecars: &K,
        group: &Group,
        site: &SiteSpec,
    ) -> Vec<SiteChange> {
        let name = &site.name;
        let (problem, end) = if group.spec.write_lease.enabled {
            match sidecars.status(&group.key, site).await {
                Ok(status) => {
                    let said = || format!("the sidecar of \"{name}\" is not ready: {}", status.problems.join("; "));
                    ((!status.problems.is_empty()).then(said), status.certificate_end)
                }
                Err(error) => (Some(error.to_string()), None),
            }
        } else {
            (None, None)
        };
        // A sidecar that does not answer leaves the end that was known.
        let mut found: Vec<SiteChange> = end.map(SiteChange::Certificate).into_iter().collect();
        let begins = self.take_in(problem.filter(|_| site.role == SiteRole::PrimaryCandidate));
        found.push(SiteChange::Sidecar(self.problem.clone()));
        if let Some(problem) = self.problem.as_ref().filter(|_| begins) {
            tracing::warn!(group = %group.key, site = %name, problem, "a sidecar cannot do its part");
            ctx.store.emit(group, EventReason::SidecarNotReady, problem).await;
        }
        let now = ctx.clock.monotonic();
        if let Some(end) = end.filter(|end| end.since(ctx.clock.now()) < CERTIFICATE_END_TOLD_FROM)
            && !self
                .told
                .is_some_and(|(before, at)| before == end && now.saturating_sub(at) < TOLD_EVERY)
        {
            self.told = Some((end, now));
            let message = format!(
                "a certificate of the sidecar of \"{name}\" ends at {end}; replace it before, or no emergency can promote a site then"
            );
            tracing::warn!(group = %group.key, site = %name, %end, "a certificate of a sidecar is about to end");
            ctx.store
                .emit(group, EventReason::SidecarCertificateEnds, &message)
                .await;
        }
        found
    }

    /// Whether a problem begins with this answer. One counts from the second time in a row on, since a sidecar that restarts is back sooner. Another
    /// number in its text, such as a time that has passed, does not change the status.
    fn take_in(&mut self, problem: Option<String>) -> bool {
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

    use bloodraven_ports::SidecarError;
    use bloodraven_sim::Setting;
    use bloodraven_sim::setting::SOURCE;
    use bloodraven_types::group::SidecarSpec;
    use bloodraven_types::lease::{Consented, Promise, SidecarStatus};
    use bloodraven_types::{GroupKey, LeaseDuration, LeaseEpoch};

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// Sidecars of which only the first site's answers, with that end of its certificate.
    #[derive(Clone)]
    struct Certified(Arc<Mutex<Timestamp>>);

    impl Sidecars for Certified {
        async fn promise(
            &self,
            _: &GroupKey,
            _: &SiteSpec,
            _: LeaseEpoch,
            _: LeaseDuration,
        ) -> Result<Promise, SidecarError> {
            std::future::pending().await
        }

        async fn consent(&self, _: &GroupKey, _: &SiteSpec, _: LeaseEpoch) -> Result<Consented, SidecarError> {
            std::future::pending().await
        }

        async fn status(&self, _: &GroupKey, site: &SiteSpec) -> Result<SidecarStatus, SidecarError> {
            let end = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
            Ok(SidecarStatus {
                site: site.name.clone(),
                server_uuid: None,
                problems: Vec::new(),
                certificate_end: (site.name.as_str() == SOURCE).then_some(end),
            })
        }
    }

    /// The end of a sidecar's certificate is handed on each time, and told as an Event once it is less than 14 days away: once for each end, not
    /// at each question.
    #[test]
    fn the_end_of_a_certificate_is_told_in_time() {
        let world = Setting::new(1).with_lease(SidecarSpec::default()).build();
        let ctx = StepContext::new(world.database(), world.store(), world.clock());
        let (_sender, group) = watch::channel(Arc::new(world.group()));
        let (news, mut heard) = mpsc::channel(256);
        let now = world.wall_clock();
        let ends = [now.after(DAY * 15), now.after(DAY * 13), now.after(DAY * 12)];
        let (certified, cancel) = (Certified(Arc::new(Mutex::new(now))), CancellationToken::new());
        let told = || {
            let emitted = world.journal().emitted();
            let of_certificates = emitted
                .iter()
                .filter(|reason| **reason == EventReason::SidecarCertificateEnds);
            of_certificates.count()
        };
        let story = async {
            let mut counts = Vec::new();
            for end in ends {
                *certified.0.lock().unwrap_or_else(PoisonError::into_inner) = end;
                world.time.sleep(ASK_EVERY * 3).await;
                counts.push(told());
            }
            cancel.cancel();
            counts
        };
        // The first end is there before the first question.
        *certified.0.lock().unwrap_or_else(PoisonError::into_inner) = ends[0];
        let follows = follow(ctx, certified.clone(), group, news.downgrade(), cancel.clone());
        let (counts, ()) = world.run(async { futures::join!(story, follows) }).unwrap();
        assert_eq!(counts, [0, 1, 2]);
        let mut seen = Vec::new();
        while let Ok(piece) = heard.try_recv() {
            let SiteChange::Certificate(end) = piece.what else {
                continue;
            };
            assert_eq!(piece.site.as_str(), SOURCE);
            seen.push(end);
        }
        assert!(seen.len() > 6, "{seen:?}");
        seen.dedup();
        assert_eq!(seen, ends);
    }

    /// A problem begins when it is found twice in a row. Its text follows other words, and not other numbers.
    #[test]
    fn a_problem_that_lasts_is_told_once() {
        let mut known = Known::default();
        for (problem, begins, status) in [
            (Some("no answer"), false, None),
            (None, false, None),
            (Some("no news for 3s"), false, None),
            (Some("no news for 13s"), true, Some("no news for 13s")),
            (Some("no news for 23.5s"), false, Some("no news for 13s")),
            (Some("no answer"), false, Some("no answer")),
            (None, false, None),
        ] {
            assert_eq!(known.take_in(problem.map(str::to_owned)), begins, "{problem:?}");
            assert_eq!(known.problem.as_deref(), status);
        }
    }
}
