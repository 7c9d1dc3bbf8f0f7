//! Delivery of a statement to its server, and of the response to its sender.

use std::time::Duration;

use bloodraven_ports::DatabaseError;

use crate::call::{Call, CallOutcome};
use crate::fault_point::FaultPoint;
use crate::journal::Event;
use crate::process_names::PROBER;
use crate::server::{Link, Server};
use crate::statement::{Kind, Response, no_response_error, refused};
use crate::world::{Outcome, WorldState};

impl WorldState {
    /// Handles a statement that reaches its server.
    pub(crate) fn receive_call(&mut self, call: Call) {
        if let Some(outcome) = self.undeliverable_outcome(&call) {
            self.deliver_outcome(&call, outcome);
            return;
        }
        let kind = call.statement.kind();
        self.fire(&FaultPoint::Before(call.site.clone(), kind));
        if kind == Kind::ResetReplicaAll {
            self.check_reset(&call);
        }
        let result = match (call.call_outcome, call.statement.to_lock_model()) {
            (CallOutcome::Refused(code), _) => {
                if kind == Kind::FenceUnacknowledged {
                    // The parts of the statement before the refused one still take effect.
                    self.change(call.site.as_str(), Server::block_applications);
                }
                Err(refused(&call.site, kind, code, "injected fault"))
            }
            (CallOutcome::Answered | CallOutcome::Unanswered | CallOutcome::Lost, Some(statement)) => {
                self.begin_call(call, statement);
                return;
            }
            (CallOutcome::Answered | CallOutcome::Unanswered | CallOutcome::Lost, None) => self.execute(&call, kind),
        };
        self.finish_call(&call, result);
    }

    /// Completes a statement, and delivers the result unless the response is lost.
    pub(crate) fn finish_call(&mut self, call: &Call, result: Result<Response, DatabaseError>) {
        let kind = call.statement.kind();
        self.record_statement(call, kind, result.is_ok());
        self.fire(&FaultPoint::After(call.site.clone(), kind));
        let is_unresponsive =
            call.call_outcome == CallOutcome::Unanswered || !self.can_receive_from_site(call.by, &call.site);
        self.deliver_outcome(
            call,
            if is_unresponsive {
                Outcome::NoResponse
            } else {
                Outcome::Call(result)
            },
        );
    }

    fn deliver_outcome(&mut self, call: &Call, outcome: Outcome) {
        if let Some(server) = self.servers.get_mut(&call.site) {
            let ended = server.sessions.get_mut(&call.session).is_some_and(|session| {
                session.pending = session.pending.saturating_sub(1);
                session.orphaned && !session.lingers && session.pending == 0
            });
            if ended {
                server.kill_session(call.session);
            }
        }
        self.results.insert(call.ticket, outcome);
    }

    /// The outcome of a statement that cannot reach its server or session, or `None` if it can.
    fn undeliverable_outcome(&self, call: &Call) -> Option<Outcome> {
        let kind = call.statement.kind();
        let site = &call.site;
        let Some(server) = self.servers.get(site) else {
            return Some(Outcome::NoResponse);
        };
        match (server.reachability(), call.call_outcome) {
            (Link::Unresponsive, _) | (Link::Up, CallOutcome::Lost) => return Some(Outcome::NoResponse),
            (Link::Refusing | Link::Up, _) if !self.can_reach_site(call.by, site) => return Some(Outcome::NoResponse),
            (Link::Refusing, _) => {
                return Some(Outcome::Call(Err(no_response_error(
                    site,
                    kind,
                    "the connection is broken",
                ))));
            }
            (Link::Up, CallOutcome::Answered | CallOutcome::Unanswered | CallOutcome::Refused(_)) => {}
        }
        if !server.sessions.contains_key(&call.session) {
            // The session was killed before the statement arrived, so the statement is known to have no effect.
            let site = site.clone();
            return Some(Outcome::Call(Err(if kind.changes_state() {
                DatabaseError::Killed {
                    site,
                    statement: kind.text().to_owned(),
                    timeout: Duration::ZERO,
                }
            } else {
                DatabaseError::Unreachable {
                    site,
                    detail: "the session was killed".to_owned(),
                }
            })));
        }
        None
    }

    fn record_statement(&mut self, call: &Call, kind: Kind, done: bool) {
        if done && kind == Kind::Observe && call.call_outcome == CallOutcome::Answered {
            let now = self.now;
            self.history.observed.insert((call.by, call.site.clone()), now);
            if call.by == PROBER && self.servers.get(&call.site).is_some_and(Server::accepts_writes) {
                self.history.seen_serving.insert(call.site.clone(), now);
            }
        }
        if done {
            self.check_statement(call, kind);
        }
        if done && kind.changes_state() {
            self.check_in_sync_set();
        }
        let phase = self.api.group().run().map(|run| run.phase);
        self.record_event(|| Event::Statement {
            site: call.site.clone(),
            by: call.by,
            session: call.session,
            kind,
            done,
            phase,
        });
        self.check_one_writer((kind == Kind::OpenForWrites && done).then_some(call));
    }
}
