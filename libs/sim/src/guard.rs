//! What happens to a server from beside it and from inside: its sidecar's statements, and the guard that fences it when no
//! sidecar holds its lock (X-LEASE-03).

use std::time::Duration;

use bloodraven_failover::lease::sidecar::{GuardLook, NoLook, ServerLook};
use bloodraven_types::SiteName;

use crate::held_up::GUARD;
use crate::invariant::Invariant;
use crate::journal::Event;
use crate::mutant::Mutant;
use crate::mysqld::{self, Variable};
use crate::processes::sidecar_of;
use crate::server::{Link, Server};
use crate::sites::known_site;
use crate::story::{OnServer, What};
use crate::world::{Arrival, WorldState};

/// A sidecar that has just begun knows nothing of a server that does not answer.
const AWAY: Duration = Duration::from_secs(2);
/// How often the guard looks.
const EVERY: Duration = Duration::from_millis(200);
/// For how long the server that takes writes at first may do so without a renewal.
const BEFORE: Duration = Duration::from_secs(5);
/// How long it may take to fence.
const FENCES_WITHIN: Duration = Duration::from_secs(1);
/// How long a killed server takes to boot.
const BOOT: Duration = Duration::from_secs(3);

impl WorldState {
    /// The guards inside the servers begin to look, each at its own moment of a second.
    pub(crate) fn post_guards(&mut self) {
        let sites: Vec<SiteName> = self.servers.keys().cloned().collect();
        for site in sites {
            // The sidecars are there by then.
            let first = self.now + FENCES_WITHIN + self.random.duration(&(Duration::ZERO..=EVERY));
            // A story begins in the middle of a lease: the sidecars of before have told of it.
            let until = self.now + BEFORE;
            self.change(site.as_str(), |server| server.told_until = until);
            self.schedule(first, |_| Arrival::Guard(site));
        }
    }

    /// The event inside mysqld: it fences a writable server whose lock is free. A server that stands still runs no events.
    pub(crate) fn guard_looks(&mut self, site: SiteName) {
        let now = self.now;
        let hangs = self.errs(Mutant::GuardHangsUnderBackup);
        let writers_stay = self.errs(Mutant::WritersToldByFence);
        let begins = self.servers.get(&site).is_some_and(|server| {
            let runs = server.link != Link::Refusing && !server.frozen && !(hangs && server.mysqld.scheduler_waits());
            let fenced = server.read_only && server.super_read_only;
            runs && !fenced && server.guarded_until.max(server.told_until) <= now && !server.mysqld.is_connected(GUARD)
        });
        if begins && !self.errs(Mutant::GuardMissing) {
            self.by_sidecar(&site, "guard", "no sidecar holds the lock: it fences", |server| {
                server
                    .offline_before_guard
                    .get_or_insert(server.mysqld.variables.offline_mode);
                server.go_offline();
                // Sessions that may still write are ended first, so that no client is told that a commit is durable which only
                // this site has.
                if !writers_stay {
                    server.end_writers();
                }
                server.let_go();
                server.mysqld.set_at_once(Variable::EventScheduler, false);
            });
            self.ask_locally(&site, GUARD, mysqld::Statement::Set(Variable::SuperReadOnly, true));
        }
        self.guard_hears(&site);
        self.schedule(now + EVERY, |_| Arrival::Guard(site));
    }

    /// The guard's fence is through: everything else is as it was. Where it was refused, the sessions in its way are ended first.
    fn guard_hears(&mut self, site: &SiteName) {
        let Some(outcome) = self.local_answer(site, GUARD) else {
            return;
        };
        self.change(site.as_str(), |server| {
            server.mysqld.kill_session(GUARD);
            if outcome.is_err() {
                server.end_blocking_sessions();
                return;
            }
            server.offline_mode = server.offline_before_guard.take().unwrap_or(false);
            server.mysqld.set_at_once(Variable::EventScheduler, true);
        });
    }

    /// What a program on the server's host sees.
    pub(crate) fn local_look(&self, site: &SiteName) -> Result<ServerLook, NoLook> {
        let Some(server) = self.servers.get(site) else {
            return Err(NoLook::Silent);
        };
        if server.frozen {
            return Err(NoLook::Silent);
        }
        match server.link {
            Link::Refusing => Err(NoLook::Gone),
            Link::Silent => Err(NoLook::Silent),
            Link::Up => Ok(ServerLook {
                server_uuid: server.uuid,
                writable: !self.reads_fenced(server) && !server.is_shut_for_clone(),
                offline_mode: server.offline_mode,
                guard: GuardLook {
                    watches: !self.errs(Mutant::GuardMissing),
                    has_fenced: false,
                },
            }),
        }
    }

    /// `super_read_only` alone reads ON while a fence still waits for its locks.
    fn reads_fenced(&self, server: &Server) -> bool {
        let shown = server.mysqld.shown();
        shown.super_read_only && (shown.read_only || self.errs(Mutant::OneFlagTakenForFence))
    }

    /// A sidecar reports what it is about to do.
    pub(crate) fn told_by_sidecar(&mut self, site: &SiteName, by: &'static str, what: &'static str) {
        self.note(|| Event::Guarded {
            site: site.clone(),
            by,
            what,
        });
    }

    /// Its sidecar or its guard changes a server. Whatever a run counted on there may be gone.
    pub(crate) fn by_sidecar(
        &mut self,
        site: &SiteName,
        by: &'static str,
        what: &'static str,
        change: impl FnOnce(&mut Server),
    ) {
        self.told_by_sidecar(site, by, what);
        self.touched(site.as_str());
        self.change(site.as_str(), change);
    }

    /// The mistake of a sidecar that opens its server.
    pub(crate) fn open_as_sidecar(&mut self, site: &SiteName, by: &'static str) {
        self.by_sidecar(site, by, "super_read_only=OFF", Server::open);
        self.violate(
            Invariant::OnlyFences,
            format_args!("\"{site}\" was opened by its sidecar"),
        );
    }

    /// A server's process stands still.
    pub(crate) fn freeze(&mut self, site: &str) {
        self.touched(site);
        let now = self.now();
        self.witness.frozen_at.insert(SiteName::new(site), now);
        self.change(site, |server| server.frozen = true);
    }

    /// It goes on, with whatever permission it believes to have. A live sidecar has killed it once that ran out; where the
    /// sidecar was away as well, nothing but the guard is left, and that has a second.
    pub(crate) fn thaw(&mut self, site: &str) {
        let site = SiteName::new(site);
        let Some(since) = self.witness.frozen_at.remove(&site) else {
            return;
        };
        if self.was_away_since(sidecar_of(&site), since.saturating_sub(AWAY)) {
            let until = self.now() + FENCES_WITHIN + AWAY;
            self.witness.excused_until.insert(site.clone(), until);
        }
        self.change(site.as_str(), |server| server.frozen = false);
        self.judge_writers(None);
    }

    /// SIGKILL to a server, which boots read-only a little later.
    pub(crate) fn kill_server(&mut self, site: &SiteName) {
        let Some(name) = known_site(site) else { return };
        self.restart_server(name);
        self.change(name, |server| server.link = Link::Refusing);
        let what = What::Server(name, OnServer::Down(BOOT));
        self.schedule(self.now + BOOT, |_| Arrival::Relief(what));
    }
}
