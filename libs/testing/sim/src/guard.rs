//! Local fencing: the sidecar's statements, and the guard inside the server that fences it when no sidecar holds the
//! guard lock (X-LEASE-03).

use std::time::Duration;

use bloodraven_lease::sidecar::{GuardProbe, ServerProbe, ServerProbeError};
use bloodraven_types::SiteName;

use crate::blocking::GUARD_SESSION;
use crate::disturbance::{DisturbanceKind, ServerFault};
use crate::journal::Event;
use crate::mutant::Mutant;
use crate::mysqld::{self, Variable};
use crate::process_names::sidecar_of;
use crate::server::{Link, Server};
use crate::sites::{OUTSIDE, known_site};
use crate::violation::Invariant;
use crate::world::{Arrival, WorldState};

/// Grace period for a newly started sidecar, which knows nothing about an unresponsive server.
const SIDECAR_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// Interval between the guard's checks.
const GUARD_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the initial primary may accept writes without a renewal.
const INITIAL_LEASE_REMAINING: Duration = Duration::from_secs(5);
/// Time that the guard may take to fence.
const GUARD_FENCE_TIME: Duration = Duration::from_secs(1);
/// How long a killed server takes to boot.
const BOOT_TIME: Duration = Duration::from_secs(3);

impl WorldState {
    /// Starts the guard in every server, each at a random offset.
    pub(crate) fn start_guards(&mut self) {
        let sites: Vec<SiteName> = self
            .servers
            .keys()
            .filter(|site| site.as_str() != OUTSIDE)
            .cloned()
            .collect();
        for site in sites {
            // The sidecars have started by then.
            let first = self.now + GUARD_FENCE_TIME + self.random.duration(&(Duration::ZERO..=GUARD_POLL_INTERVAL));
            // A simulation starts in the middle of a lease, which earlier sidecars have already reported to the guard.
            let until = self.now + INITIAL_LEASE_REMAINING;
            self.change(site.as_str(), |server| server.guard_deadline = until);
            self.schedule(first, |_| Arrival::Guard(site));
        }
    }

    /// Runs the guard's event, which fences a writable server whose guard lock is free. A frozen server runs no events.
    pub(crate) fn run_guard(&mut self, site: SiteName) {
        let now = self.now;
        let hangs = self.has_mutant(Mutant::GuardHangsUnderBackup);
        let writers_stay = self.has_mutant(Mutant::WritersToldByFence);
        let begins = self.servers.get(&site).is_some_and(|server| {
            let runs =
                server.link != Link::Refusing && !server.frozen && !(hangs && server.mysqld.is_scheduler_blocked());
            let fenced = server.read_only && server.super_read_only;
            runs && !fenced
                && server.guarded_until.max(server.guard_deadline) <= now
                && !server.mysqld.is_connected(GUARD_SESSION)
        });
        if begins && !self.has_mutant(Mutant::GuardMissing) {
            self.change_as_sidecar(
                &site,
                "guard",
                "fencing because no sidecar holds the guard lock",
                |server| {
                    if server.offline_before_guard.is_none() {
                        server.offline_before_guard = Some(server.offline_mode);
                        server.waited_before_guard = server.required_acknowledgements().is_some();
                    }
                    server.go_offline();
                    // Kill the sessions that may still write first. Otherwise a client could receive an acknowledgement for
                    // a commit that only this site has.
                    if !writers_stay {
                        server.kill_writers();
                    }
                    server.release_waiting_commits();
                    server.mysqld.set_immediately(Variable::EventScheduler, false);
                },
            );
            self.send_locally(
                &site,
                GUARD_SESSION,
                mysqld::Statement::Set(Variable::SuperReadOnly, true),
            );
        }
        self.handle_guard_result(&site);
        self.undo_unfinished_fence(&site);
        self.schedule(now + GUARD_POLL_INTERVAL, |_| Arrival::Guard(site));
    }

    /// Restores the settings after a fence that has failed, once a sidecar holds the guard lock again.
    fn undo_unfinished_fence(&mut self, site: &SiteName) {
        let is_due = self.servers.get(site).is_some_and(|server| {
            server.offline_before_guard.is_some()
                && !(server.frozen || server.read_only || server.mysqld.is_connected(GUARD_SESSION))
                && server.guarded_until.max(server.guard_deadline) > self.now
        });
        if is_due {
            self.change(site.as_str(), |server| {
                if server.waited_before_guard {
                    server.switch_semi_sync(true);
                }
                server.offline_mode = server.offline_before_guard.take().unwrap_or(false);
                server.mysqld.set_immediately(Variable::EventScheduler, true);
            });
        }
    }

    /// Handles the result of the guard's fence. On success, restores the other settings; on failure, kills the blocking
    /// sessions before the next attempt.
    fn handle_guard_result(&mut self, site: &SiteName) {
        let Some(outcome) = self.take_local_result(site, GUARD_SESSION) else {
            return;
        };
        self.change(site.as_str(), |server| {
            server.mysqld.kill_session(GUARD_SESSION);
            if outcome.is_err() {
                server.kill_blocking_sessions();
                return;
            }
            server.offline_mode = server.offline_before_guard.take().unwrap_or(false);
            server.mysqld.set_immediately(Variable::EventScheduler, true);
        });
    }

    /// Probes the server as a process on the same host would.
    pub(crate) fn probe_locally(&self, site: &SiteName) -> Result<ServerProbe, ServerProbeError> {
        let Some(server) = self.servers.get(site) else {
            return Err(ServerProbeError::Unresponsive);
        };
        if server.frozen {
            return Err(ServerProbeError::Unresponsive);
        }
        match server.link {
            Link::Refusing => Err(ServerProbeError::Exited),
            Link::Unresponsive => Err(ServerProbeError::Unresponsive),
            Link::Up => Ok(ServerProbe {
                server_uuid: server.uuid,
                writable: !self.appears_fenced(server) && !server.is_shut_for_clone(),
                offline_mode: server.offline_mode,
                guard: GuardProbe {
                    is_running: !self.has_mutant(Mutant::GuardMissing),
                    has_fenced: false,
                },
            }),
        }
    }

    /// Whether the server reads as fenced. `super_read_only` alone is not enough: it reads ON while a fence still waits
    /// for its locks.
    fn appears_fenced(&self, server: &Server) -> bool {
        let shown = server.mysqld.visible_variables();
        shown.super_read_only && (shown.read_only || self.has_mutant(Mutant::OneFlagTakenForFence))
    }

    /// Records in the journal an action that a sidecar is about to take.
    pub(crate) fn record_sidecar_action(&mut self, site: &SiteName, by: &'static str, what: &'static str) {
        self.record_event(|| Event::SidecarAction {
            site: site.clone(),
            by,
            what,
        });
    }

    /// Applies a change by the sidecar or guard, and marks the server as disturbed because a run's assumptions may no
    /// longer hold.
    pub(crate) fn change_as_sidecar(
        &mut self,
        site: &SiteName,
        by: &'static str,
        what: &'static str,
        change: impl FnOnce(&mut Server),
    ) {
        self.record_sidecar_action(site, by, what);
        self.mark_disturbed(site.as_str());
        self.change(site.as_str(), change);
    }

    /// Makes the server writable for the `SidecarUnfences` mutant, and records the violation.
    pub(crate) fn make_writable_as_sidecar(&mut self, site: &SiteName, by: &'static str) {
        self.change_as_sidecar(site, by, "super_read_only=OFF", Server::open);
        self.record_violation(
            Invariant::OnlyFences,
            format_args!("\"{site}\" was made writable by its sidecar"),
        );
    }

    /// Freezes a server's process.
    pub(crate) fn freeze(&mut self, site: &str) {
        self.mark_disturbed(site);
        let now = self.now();
        self.history.frozen_at.insert(SiteName::new(site), now);
        self.change(site, |server| server.frozen = true);
    }

    /// Resumes a frozen server, which may still be writable. A running sidecar would have killed it when its permission
    /// expired. If the sidecar was also unavailable, only the guard remains, and it gets a second to fence.
    pub(crate) fn thaw(&mut self, site: &str) {
        let site = SiteName::new(site);
        let Some(since) = self.history.frozen_at.remove(&site) else {
            return;
        };
        if self.was_unavailable_since(sidecar_of(&site), since.saturating_sub(SIDECAR_GRACE_PERIOD)) {
            let until = self.now() + GUARD_FENCE_TIME + SIDECAR_GRACE_PERIOD;
            self.history.excused_until.insert(site.clone(), until);
        }
        self.change(site.as_str(), |server| server.frozen = false);
        self.check_one_writer(None);
    }

    /// Sends SIGKILL to a server, which restarts read-only shortly afterwards.
    pub(crate) fn kill_server(&mut self, site: &SiteName) {
        let Some(name) = known_site(site) else { return };
        self.restart_server(name);
        self.change(name, |server| server.link = Link::Refusing);
        let what = DisturbanceKind::Server(name, ServerFault::Down(BOOT_TIME));
        self.schedule(self.now + BOOT_TIME, |_| Arrival::DisturbanceEnd(what));
    }
}
