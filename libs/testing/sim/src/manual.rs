//! Manual interventions and clock steps. Each is recorded so that the invariant checks do not blame a process for it.

use std::time::Duration;

use bloodraven_types::{SiteName, Timestamp};

use crate::history::AcknowledgedWrite;
use crate::server::Transaction;
use crate::world::WorldState;

impl WorldState {
    /// The current time on a process's wall clock.
    pub(crate) fn wall_clock_of(&self, process: &str) -> Timestamp {
        let skew = self.skews.get(process).copied().unwrap_or_default();
        let size = Duration::from_millis(skew.unsigned_abs());
        let elapsed = if skew < 0 {
            self.now().saturating_sub(size)
        } else {
            self.now() + size
        };
        self.began.after(elapsed)
    }

    /// Steps a process's wall clock forwards, or backwards if `milliseconds` is negative.
    pub fn step_clock(&mut self, process: &'static str, milliseconds: i64) {
        *self.skews.entry(process).or_default() += milliseconds;
        let now = self.now();
        self.history.stepped.insert(process, now);
    }

    /// Whether a process's clock was stepped since `since`.
    pub(crate) fn was_clock_stepped_since(&self, process: &str, since: Duration) -> bool {
        self.history.stepped.get(process).is_some_and(|at| *at >= since)
    }

    /// Makes a site writable manually, as an administrator would.
    pub fn make_writable_manually(&mut self, site: &str) {
        self.mark_disturbed(site);
        let now = self.now();
        self.history
            .made_writable_manually
            .entry(SiteName::new(site))
            .or_insert(now);
        self.change(site, crate::server::Server::open);
    }

    /// Fences a site manually, as an administrator would.
    pub fn fence_manually(&mut self, site: &str) {
        self.mark_disturbed(site);
        self.history.rival = Some(self.now());
        self.history.made_writable_manually.remove(&SiteName::new(site));
        self.change(site, crate::server::Server::fence);
    }

    /// Restarts a site's server.
    pub fn restart_server(&mut self, site: &str) {
        // A statement that has just completed did so under the locks that the restart releases.
        self.advance_servers();
        self.mark_disturbed(site);
        let now = self.now();
        self.history.made_writable_manually.remove(&SiteName::new(site));
        self.change(site, |server| server.restart(now));
    }

    /// Records that a server was restarted, replaced or changed manually.
    pub(crate) fn mark_disturbed(&mut self, site: &str) {
        let now = self.now();
        self.history.disturbed.insert(SiteName::new(site), now);
    }

    /// Records that the site is reachable again.
    pub(crate) fn mark_reachable(&mut self, site: &SiteName) {
        let now = self.now();
        self.history.back_at.insert(site.clone(), now);
    }

    /// Records that an actor other than the run took control of the group.
    pub(crate) fn record_rival(&mut self) {
        self.history.rival = Some(self.now());
    }

    pub(crate) fn was_disturbed_since(&self, site: &SiteName, since: Duration) -> bool {
        self.history.disturbed.get(site).is_some_and(|at| *at >= since)
    }

    pub(crate) fn record_acknowledged(&mut self, site: &SiteName, transaction: Transaction) {
        let is_exempt = self.history.made_writable_manually.contains_key(site) || self.is_excused(site);
        self.history.acknowledged_at = self.now();
        self.history
            .acknowledged
            .push(AcknowledgedWrite { transaction, is_exempt });
    }
}
