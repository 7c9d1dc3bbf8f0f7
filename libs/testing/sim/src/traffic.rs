//! Delivery of a statement to its server, and of the response to its sender.

use std::time::Duration;

use bloodraven_ports::DatabaseError;

use crate::call::{Call, Fate};
use crate::fault_point::FaultPoint;
use crate::journal::Event;
use crate::processes::PROBER;
use crate::server::{Link, Server};
use crate::statement::{Answer, Kind, no_answer, refused};
use crate::world::{Outcome, WorldState};

impl WorldState {
    /// Handles a statement that reaches its server.
    pub(crate) fn arrive(&mut self, call: Call) {
        if let Some(outcome) = self.missed(&call) {
            self.hand_over(&call, outcome);
            return;
        }
        let kind = call.statement.kind();
        self.fire(&FaultPoint::Before(call.site.clone(), kind));
        if kind == Kind::ResetReplicaAll {
            self.judge_reset(&call);
        }
        let result = match (call.fate, call.statement.under_locks()) {
            (Fate::Refused(code), _) => {
                if kind == Kind::FenceUnacknowledged {
                    // The parts of the statement before the refused one still take effect.
                    self.change(call.site.as_str(), Server::shut_out);
                }
                Err(refused(&call.site, kind, code, "as the test wants it"))
            }
            (Fate::Answered | Fate::Unanswered | Fate::Lost, Some(statement)) => {
                self.begin_call(call, statement);
                return;
            }
            (Fate::Answered | Fate::Unanswered | Fate::Lost, None) => self.execute(&call, kind),
        };
        self.conclude(&call, result);
    }

    /// Completes a statement, and delivers the result unless the response is lost.
    pub(crate) fn conclude(&mut self, call: &Call, result: Result<Answer, DatabaseError>) {
        let kind = call.statement.kind();
        self.record_statement(call, kind, result.is_ok());
        self.fire(&FaultPoint::After(call.site.clone(), kind));
        let silent = call.fate == Fate::Unanswered || !self.hears_site(call.by, &call.site);
        self.hand_over(
            call,
            if silent {
                Outcome::Silence
            } else {
                Outcome::Call(result)
            },
        );
    }

    fn hand_over(&mut self, call: &Call, outcome: Outcome) {
        if let Some(server) = self.servers.get_mut(&call.site) {
            let ended = server.sessions.get_mut(&call.session).is_some_and(|session| {
                session.pending = session.pending.saturating_sub(1);
                session.orphaned && !session.lingers && session.pending == 0
            });
            if ended {
                server.end_session(call.session);
            }
        }
        self.results.insert(call.ticket, outcome);
    }

    /// The outcome of a statement that cannot reach its server or session, or `None` if it can.
    fn missed(&self, call: &Call) -> Option<Outcome> {
        let kind = call.statement.kind();
        let site = &call.site;
        let Some(server) = self.servers.get(site) else {
            return Some(Outcome::Silence);
        };
        match (server.answers(), call.fate) {
            (Link::Silent, _) | (Link::Up, Fate::Lost) => return Some(Outcome::Silence),
            (Link::Refusing | Link::Up, _) if !self.reaches_site(call.by, site) => return Some(Outcome::Silence),
            (Link::Refusing, _) => return Some(Outcome::Call(Err(no_answer(site, kind, "the connection is broken")))),
            (Link::Up, Fate::Answered | Fate::Unanswered | Fate::Refused(_)) => {}
        }
        if !server.sessions.contains_key(&call.session) {
            // The session was killed before the statement arrived, so the statement is known to have no effect.
            let site = site.clone();
            return Some(Outcome::Call(Err(if kind.changes() {
                DatabaseError::Killed {
                    site,
                    statement: kind.text().to_owned(),
                    timeout: Duration::ZERO,
                }
            } else {
                DatabaseError::Unreachable {
                    site,
                    detail: "the session was ended".to_owned(),
                }
            })));
        }
        None
    }

    fn record_statement(&mut self, call: &Call, kind: Kind, done: bool) {
        if done && kind == Kind::Observe && call.fate == Fate::Answered {
            let now = self.now;
            self.witness.observed.insert((call.by, call.site.clone()), now);
            if call.by == PROBER && self.servers.get(&call.site).is_some_and(Server::serves_writes) {
                self.witness.seen_serving.insert(call.site.clone(), now);
            }
        }
        if done {
            self.judge_statement(call, kind);
        }
        let phase = self.api.group().run().map(|run| run.phase);
        self.note(|| Event::Statement {
            site: call.site.clone(),
            by: call.by,
            session: call.session,
            kind,
            done,
            phase,
        });
        self.judge_writers((kind == Kind::OpenForWrites && done).then_some(call));
    }
}
