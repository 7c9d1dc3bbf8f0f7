//! Which replica of a binary acts: one process's view of the binary's Lease.
//!
//! ```text
//! Following ──its write was accepted──► Leading ──asked to stop, and all that it began has ended──► Releasing ──► Gone
//!     ▲                                    │ its time is over, or another replica has written
//!     └── all that it began has ended ── Ending
//! ```
//!
//! The leader counts from the moment at which the last accepted renewal was *sent*, on its own monotonic clock, and stops a margin before
//! the recorded duration is over. A replica that waits counts the recorded duration from the moment at which it saw that renewal, on its
//! own monotonic clock, and writes over exactly that version. Since a renewal is seen after it was sent, the second begins after the first
//! has stopped; no replica reads `renewTime` or a wall clock (reports B42, B43).
//!
//! A Lease that was given back is free at once, and so is one that an earlier process of this very replica held. One whose holder could not
//! renew in time and that no other replica has taken is its holder's again with the next accepted write.
//!
//! On a slow API server the leader records a longer duration, so that one renewal always ends before the previous one runs out.
//!
//! The bus has no part in this. A leader that loses it keeps the Lease: mostly the bus is lost to every replica at once, when a
//! change of leaders would only add to the harm, and what the leader does at the servers and in the record goes on without it.

use std::time::Duration;

use bloodraven_types::{LeaderContent, LeaderLease, LeaseDuration, ReplicaIdentity};

/// One process that leads or would.
#[derive(Clone, Debug)]
pub struct Candidate {
    own: ReplicaIdentity,
    duration: LeaseDuration,
    known: Option<Known>,
    stage: Stage,
    /// Nothing is asked before then.
    due: Duration,
    /// Whether a request is on its way.
    asked: bool,
    /// Whether it has been asked to stop.
    retiring: bool,
    /// Whether this process has seen the Lease before.
    has_looked: bool,
    /// How long the last accepted write took.
    latency: Duration,
}

/// What to ask the Lease's store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// What the Lease is now, from storage.
    Read,
    /// A write over exactly that version, or the making of the Lease.
    Write {
        /// The version.
        over: Option<Box<LeaderLease>>,
        /// What it is to say.
        content: LeaderContent,
    },
}

/// What came of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseAnswer {
    /// The Lease as it was read.
    Read(Option<LeaderLease>),
    /// The Lease as the write has made it.
    Written(LeaderLease),
    /// Another replica has written before.
    Conflict,
    /// No answer, or a refusal: a write may have been accepted.
    Failed,
}

/// How this process stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderState {
    /// It has nothing to do but to wait.
    Following,
    /// It may act before that moment, which each renewal moves on.
    Leading {
        /// The moment.
        until: Duration,
    },
    /// It may act no more: what it has begun is to be dropped, and [`Candidate::ended`] to be told.
    Ending,
    /// It was asked to stop and has nothing to give back any more.
    Gone,
}

/// A version of the Lease, and since when it is known.
#[derive(Clone, Debug)]
struct Known {
    lease: Option<LeaderLease>,
    since: Duration,
    /// Whether its holder is this replica's former process.
    of_predecessor: bool,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Following,
    Leading { until: Duration },
    Ending,
    Releasing { failures: u32 },
    Gone,
}

/// How often giving the Lease back is tried: it runs out by itself.
const RELEASES: u32 = 2;

/// The longest duration that a slow API server leads to.
const LONGEST_STRETCH: Duration = Duration::from_secs(20);

/// How long before the end of the recorded duration the holder stops: a tenth, by which two clocks may differ in speed.
fn margin(duration: LeaseDuration) -> Duration {
    duration.get() / 10
}

/// How often the holder renews, and how often a replica that waits looks without having been told of a change.
fn beat(duration: LeaseDuration) -> Duration {
    duration.get() / 5
}

/// How long a request may take, so that a renewal which hangs leaves time for two more.
pub fn request_limit(duration: LeaseDuration) -> Duration {
    duration.get() / 4
}

impl Candidate {
    /// A process that has just begun.
    pub const fn new(own: ReplicaIdentity, duration: LeaseDuration) -> Self {
        Self {
            own,
            duration,
            known: None,
            stage: Stage::Following,
            due: Duration::ZERO,
            asked: false,
            retiring: false,
            has_looked: false,
            latency: Duration::ZERO,
        }
    }

    /// How it stands.
    pub fn standing(&mut self, now: Duration) -> LeaderState {
        self.pass(now);
        match self.stage {
            Stage::Following | Stage::Releasing { .. } => LeaderState::Following,
            Stage::Leading { until } => LeaderState::Leading { until },
            Stage::Ending => LeaderState::Ending,
            Stage::Gone => LeaderState::Gone,
        }
    }

    /// Which other process leads, as far as is known. One whose Lease is free to take does not.
    pub fn other_leader(&self, now: Duration) -> Option<&ReplicaIdentity> {
        let known = self.known.as_ref()?;
        self.holder().filter(|_| !self.is_free(known, now))
    }

    /// When [`Candidate::standing`] or [`Candidate::request`] has something new to say, if nothing is heard before.
    pub fn wakes_at(&self) -> Option<Duration> {
        let due = (!self.asked).then_some(self.due);
        match self.stage {
            Stage::Following | Stage::Releasing { .. } => due,
            Stage::Leading { until } => Some(due.map_or(until, |due| due.min(until))),
            Stage::Ending | Stage::Gone => None,
        }
    }

    /// What to ask now. Until its answer is told nothing else is asked.
    pub fn request(&mut self, now: Duration) -> Option<Request> {
        self.pass(now);
        if self.asked || now < self.due {
            return None;
        }
        let request = match self.stage {
            Stage::Following => Some(self.seek(now)),
            Stage::Leading { .. } => Some(self.over_own(Some(&self.own))),
            Stage::Releasing { .. } => Some(self.over_own(None)),
            Stage::Ending | Stage::Gone => None,
        };
        self.asked = request.is_some();
        request.map(|request| self.stretched(request, now))
    }

    /// The request with a duration of four times the latency, if that is more than the configured one. The duration also covers the time that
    /// earlier renewals have granted, since a replica that waits counts only the last one.
    fn stretched(&self, mut request: Request, now: Duration) -> Request {
        let granted = match self.stage {
            Stage::Leading { until } => until.saturating_sub(now) * 10 / 9,
            Stage::Following | Stage::Ending | Stage::Releasing { .. } | Stage::Gone => Duration::ZERO,
        };
        let needed = granted.max((self.latency * 4).min(LONGEST_STRETCH));
        if let Request::Write { content, .. } = &mut request
            && needed > content.duration.get()
        {
            content.duration = LeaseDuration::from_duration(needed + Duration::from_millis(999));
        }
        request
    }

    /// The answer to the request that was sent at `sent`.
    pub fn heard(&mut self, sent: Duration, now: Duration, heard: LeaseAnswer) {
        self.pass(now);
        self.asked = false;
        match heard {
            LeaseAnswer::Read(lease) => self.read(lease, now),
            LeaseAnswer::Written(lease) => self.written(lease, sent, now),
            LeaseAnswer::Conflict => {
                self.known = None;
                self.due = now;
            }
            LeaseAnswer::Failed => {
                // The version may be another one by now; a replica that waits for another one's keeps what it has seen.
                if self.is_known_own() {
                    self.known = None;
                }
                self.due = now + beat(self.duration) / 4;
                if let Stage::Releasing { failures } = self.stage {
                    self.stage = if failures + 1 < RELEASES {
                        Stage::Releasing { failures: failures + 1 }
                    } else {
                        Stage::Gone
                    };
                }
            }
        }
    }

    /// Something seems to have happened to the Lease.
    pub fn hint(&mut self, now: Duration) {
        if let Stage::Following = self.stage {
            self.due = self.due.min(now);
        }
    }

    /// The process is to stop: it goes on to renew until all that it has begun has ended.
    pub fn retire(&mut self) {
        self.retiring = true;
        if let Stage::Following = self.stage {
            self.release();
        }
    }

    /// Nothing is left of what this process did while it led, and nothing of it is sent any more.
    pub fn ended(&mut self, now: Duration) {
        self.due = now;
        if self.retiring {
            self.release();
        } else if let Stage::Ending | Stage::Leading { .. } = self.stage {
            self.stage = Stage::Following;
        }
    }

    /// Time passes.
    fn pass(&mut self, now: Duration) {
        match self.stage {
            Stage::Leading { until } if now >= until => self.stage = Stage::Ending,
            Stage::Releasing { .. } if !self.asked && self.known.is_some() && !self.is_known_own() => {
                self.stage = Stage::Gone;
            }
            Stage::Leading { .. } | Stage::Releasing { .. } | Stage::Following | Stage::Ending | Stage::Gone => {}
        }
    }

    fn release(&mut self) {
        self.stage = if !self.has_looked && !self.asked {
            // Nothing was ever taken.
            Stage::Gone
        } else {
            Stage::Releasing { failures: 0 }
        };
    }

    fn is_known_own(&self) -> bool {
        self.holder() == Some(&self.own)
    }

    fn holder(&self) -> Option<&ReplicaIdentity> {
        self.known.as_ref()?.lease.as_ref()?.content.holder.as_ref()
    }

    /// What a follower asks: for the Lease when it is free, else what has become of it.
    fn seek(&self, now: Duration) -> Request {
        match &self.known {
            Some(known) if self.is_free(known, now) => self.write(known.lease.as_ref(), Some(&self.own)),
            Some(_) | None => Request::Read,
        }
    }

    fn is_free(&self, known: &Known, now: Duration) -> bool {
        let Some(lease) = &known.lease else { return true };
        match &lease.content.holder {
            None => true,
            Some(holder) => {
                // The recorded duration binds, not our own.
                *holder == self.own || known.of_predecessor || now >= known.since + lease.content.duration.get()
            }
        }
    }

    /// A write over our own version, which has to be known for that.
    fn over_own(&self, holder: Option<&ReplicaIdentity>) -> Request {
        match &self.known {
            Some(known) => self.write(known.lease.as_ref(), holder),
            None => Request::Read,
        }
    }

    fn write(&self, over: Option<&LeaderLease>, holder: Option<&ReplicaIdentity>) -> Request {
        let before = over.map(|lease| &lease.content);
        let changes = holder.is_some() && before.is_some_and(|before| before.holder.as_ref() != holder);
        Request::Write {
            over: over.cloned().map(Box::new),
            content: LeaderContent {
                holder: holder.cloned(),
                duration: self.duration,
                transitions: before.map_or(0, |before| before.transitions) + u64::from(changes),
            },
        }
    }

    fn read(&mut self, lease: Option<LeaderLease>, now: Duration) {
        let same = self.known.as_ref().is_some_and(|known| known.lease == lease);
        if !same {
            let holder = lease.as_ref().and_then(|lease| lease.content.holder.as_ref());
            // Only a process that has just begun has a predecessor: one that is seen later is another process under our name.
            let of_predecessor = !self.has_looked && holder.is_some_and(|holder| self.own.replaces(holder));
            self.known = Some(Known {
                lease,
                since: now,
                of_predecessor,
            });
        }
        self.has_looked = true;
        self.due = now;
        match self.stage {
            // A Lease that is not ours any more was taken by another replica, or deleted.
            Stage::Leading { .. } if !self.is_known_own() => self.stage = Stage::Ending,
            Stage::Following => self.due = self.next_look(now),
            Stage::Leading { .. } | Stage::Ending | Stage::Releasing { .. } | Stage::Gone => {}
        }
    }

    /// At once when the Lease is free, else when it will be, or with the next look.
    fn next_look(&self, now: Duration) -> Duration {
        let Some(known) = &self.known else { return now };
        if self.is_free(known, now) {
            return now;
        }
        let runs_for = known
            .lease
            .as_ref()
            .map_or(self.duration, |lease| lease.content.duration);
        (now + beat(self.duration)).min(known.since + runs_for.get())
    }

    fn written(&mut self, lease: LeaderLease, sent: Duration, now: Duration) {
        self.latency = now.saturating_sub(sent);
        let duration = lease.content.duration;
        self.known = Some(Known {
            lease: Some(lease),
            since: now,
            of_predecessor: false,
        });
        let until = sent + duration.get() - margin(duration);
        self.due = now;
        match self.stage {
            // An answer that came too late gives nothing; the Lease is ours, so the next write may come at once.
            Stage::Following if now < until => {
                self.stage = Stage::Leading { until };
                self.due = sent + beat(duration);
            }
            Stage::Leading { until: before } => {
                self.stage = Stage::Leading {
                    until: until.max(before),
                };
                self.due = sent + beat(duration);
            }
            Stage::Following | Stage::Ending | Stage::Releasing { .. } | Stage::Gone => {}
        }
    }
}
