//! Reads one site's commits and settings after successful probes. This is a task of its own, so that a statement that hangs
//! delays neither the probes nor the repairs.

use std::collections::BTreeMap;
use std::time::Duration;

use bloodraven_failover::emergency::forecast::AccountProblems;
use bloodraven_group::fitness;
use bloodraven_ports::{Clock, Ports};
use bloodraven_types::inspection::{CommitActivity, ServerSettings};
use bloodraven_types::observation::SemiSyncSource;
use bloodraven_types::{Group, Timestamp};
use tokio::sync::watch;

use super::account_check::AccountCheck;
use super::table_comparison::TableComparison;
use crate::common::inspection;
use crate::topology_manager::routine::{Check, ProbeSignal, Routine};
use crate::topology_manager::site::{Site, SiteChange};

/// The scan of up to 10,000 statement digests is repeated after this many times its duration. A planned failover makes its own.
const DIGEST_SCAN_FACTOR: u32 = 400;
const MAX_DIGEST_SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// The checks that accompany a read of the settings, each at its own interval.
#[derive(Default)]
struct SlowChecks {
    accounts: AccountCheck,
    reported: AccountProblems,
    last_unlogged_session: Option<Timestamp>,
    digests_due: Duration,
    /// The group's annotations at the last scan. The status must show what a request's own scan has found, so that an
    /// administrator can accept it.
    annotations: BTreeMap<String, String>,
}

impl<P: Ports> Site<P> {
    /// Inspects the site until cancelled, or until the probe task stops.
    pub(crate) async fn run_inspections(self, mut signals: watch::Receiver<ProbeSignal>) {
        let [mut commits, mut configuration] =
            [Check::Commits, Check::Configuration].map(|check| Routine::new(check, self.pace.clone()));
        let (mut tables, mut slow, mut semi_sync) = (TableComparison::default(), SlowChecks::default(), None);
        loop {
            let mut with_settings = false;
            let next = self.next_check(&mut signals, |signal, known, now| {
                with_settings = configuration.is_due(signal, known, now);
                commits.is_due(signal, known, now) || with_settings
            });
            let Some((slot, signal, known)) = next.await else {
                return;
            };
            let inspection = Box::pin(inspection::inspect_for_status(
                &self.ctx,
                &known,
                &self.site,
                with_settings,
            ));
            match slot.run(&self.ctx.clock, inspection).await {
                Ok(mut found) => {
                    if let Some(settings) = &mut found.settings {
                        Box::pin(self.run_slow_checks(&known, &mut slow, settings)).await;
                    }
                    let now = self.ctx.clock.monotonic();
                    if found.commits.waiting.is_none() && !lacks_acknowledgers(&found.commits) {
                        commits.record_healthy(signal, &known, now);
                    }
                    let problems = fitness::recorded_problems(&known, &self.site.name);
                    if found.settings.as_ref().is_some_and(is_unremarkable)
                        && problems.iter().all(fitness::is_warning)
                        && !tables.is_pending()
                    {
                        configuration.record_healthy(signal, &known, now);
                    }
                    let state = semi_sync_state(&found.commits);
                    if semi_sync.replace(state).is_some_and(|before| before != state) {
                        self.changes.record();
                    }
                    let has_responded = signals.borrow().has_responded;
                    if has_responded && !self.send_update(SiteChange::Inspected(Box::new(found))).await {
                        return;
                    }
                }
                Err(error) => {
                    tracing::debug!(group = %known.key, site = %self.site.name, %error, "could not read the site's settings");
                }
            }
            match Box::pin(tables.advance(&self.ctx, &known, &self.site)).await {
                Ok(Some(compared)) => _ = self.send_update(SiteChange::TablesCompared(compared)).await,
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(group = %known.key, site = %self.site.name, %error, "could not compare the site's tables");
                }
            }
        }
    }

    /// Repeats the checks that are due, and adds the latest results to the settings.
    async fn run_slow_checks(&self, group: &Group, checks: &mut SlowChecks, settings: &mut ServerSettings) {
        let problems = checks.accounts.apply(&self.ctx, group, &self.site, settings).await;
        if std::mem::replace(&mut checks.reported, problems.clone()) != problems {
            self.send_update(SiteChange::Accounts(problems)).await;
        }
        let began = self.ctx.clock.monotonic();
        if !inspection::may_have_unlogged_sessions(settings) {
            (checks.last_unlogged_session, checks.digests_due) = (None, Duration::ZERO);
        } else if began >= checks.digests_due || checks.annotations != group.annotations {
            checks.annotations.clone_from(&group.annotations);
            match inspection::read_last_unlogged_session(&self.ctx, group, &self.site).await {
                Ok(time) => checks.last_unlogged_session = time,
                Err(error) => {
                    tracing::debug!(group = %group.key, site = %self.site.name, %error, "could not read the statement digests");
                }
            }
            let now = self.ctx.clock.monotonic();
            checks.digests_due = now + (now.saturating_sub(began) * DIGEST_SCAN_FACTOR).min(MAX_DIGEST_SCAN_INTERVAL);
        }
        settings.last_unlogged_session = checks.last_unlogged_session;
    }
}

/// The part of semi-sync whose change calls for a repair at once. Until then, a commit might not wait for its acknowledgement.
fn semi_sync_state(commits: &CommitActivity) -> Option<SemiSyncSource> {
    commits.semi_sync.map(|source| SemiSyncSource { waiting: 0, ..source })
}

fn lacks_acknowledgers(commits: &CommitActivity) -> bool {
    commits
        .semi_sync
        .is_some_and(|source| source.enabled && source.clients < source.wait_for)
}

/// Whether the settings show none of the conditions that become a problem by lasting for several probes.
fn is_unremarkable(settings: &ServerSettings) -> bool {
    settings.guard.is_none_or(|guard| guard.problem().is_none()) && !settings.is_at_connection_limit
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A lowered timeout and a fallback to asynchronous replication are changes, but the commits in progress are not.
    #[test]
    fn every_weakening_of_semi_sync_is_a_change() {
        let state = |change: fn(&mut SemiSyncSource)| {
            let mut source = SemiSyncSource {
                enabled: true,
                active: true,
                lossless: true,
                wait_for: 1,
                clients: 2,
                waiting: 0,
            };
            change(&mut source);
            let commits = CommitActivity {
                semi_sync: Some(source),
                ..CommitActivity::default()
            };
            semi_sync_state(&commits)
        };
        let healthy = state(|_| {});
        assert_eq!(state(|source| source.waiting = 5), healthy);
        assert_ne!(state(|source| source.lossless = false), healthy);
        assert_ne!(state(|source| source.active = false), healthy);
    }
}
