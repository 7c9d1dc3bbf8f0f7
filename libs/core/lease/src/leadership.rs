//! Leader election among the pods of a controller: one process's view of the controller's Lease.
//!
//! ```text
//! Standby ────its write was accepted──► Leading ──asked to stop, and all its work has finished──► release ──► Stopped
//!     ▲                                    │ its term expired, or another pod wrote the Lease
//!     └── all its work has finished ──── Ending
//! ```
//!
//! The leader measures its term on its own monotonic clock, from the moment the last accepted renewal was *sent*, and
//! stops a safety margin before the recorded duration expires. A standby measures the recorded duration on its own
//! monotonic clock, from the moment it *saw* that renewal, and then overwrites exactly that version. A renewal is
//! always seen after it was sent, so the new leader starts after the old one has stopped. No pod reads `renewTime` or a
//! wall clock (reports B42, B43).
//!
//! A released Lease is free immediately, and so is a Lease held by an earlier process of the same pod. If the holder
//! fails to renew in time and no other pod takes the Lease, the holder regains it with its next accepted write.
//!
//! When the API server is slow, the leader records a longer duration, so that each renewal completes before the
//! previous one expires.
//!
//! The election does not involve the bus, and a leader that loses the bus keeps the Lease. A bus outage usually affects
//! all pods at once, so a leader change would only add disruption. The leader's work on the servers and the record also
//! continues without the bus.

use std::time::Duration;

use bloodraven_types::{LeaderContent, LeaderLease, LeaseDuration, ReplicaIdentity};

/// The election state of one process.
#[derive(Clone, Debug)]
pub struct Candidate {
    own: ReplicaIdentity,
    duration: LeaseDuration,
    known: Option<ObservedLease>,
    stage: Stage,
    /// The earliest time for the next request.
    due: Duration,
    /// Whether a request is in flight.
    asked: bool,
    /// Whether the process has been asked to stop.
    retiring: bool,
    /// Whether this process has seen the Lease before.
    has_read: bool,
    /// How long the last accepted write took.
    latency: Duration,
}

/// A request to the Lease store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// An uncached read of the Lease.
    Read,
    /// A conditional update of the Lease, or its creation.
    Write {
        /// The version to replace, or `None` to create the Lease.
        over: Option<Box<LeaderLease>>,
        /// The new content.
        content: LeaderContent,
    },
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseResponse {
    /// The Lease as it was read.
    Read(Option<LeaderLease>),
    /// The Lease after a successful write.
    Written(LeaderLease),
    /// Another pod wrote the Lease first.
    Conflict,
    /// The request timed out or was refused. A write may still have been accepted.
    Failed,
}

/// This process's role in the election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderState {
    /// The process is on standby.
    Standby,
    /// The process is the leader and may act.
    Leading {
        /// The end of the term. Each renewal extends it.
        until: Duration,
    },
    /// The process may no longer act. It must cancel its work and then call [`Candidate::mark_work_finished`].
    Ending,
    /// The process was asked to stop and has no Lease left to release.
    Stopped,
}

/// A version of the Lease, and when it was first seen.
#[derive(Clone, Debug)]
struct ObservedLease {
    lease: Option<LeaderLease>,
    since: Duration,
    /// Whether the holder is an earlier process of this pod.
    of_predecessor: bool,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Standby,
    Leading { until: Duration },
    Ending,
    Releasing { failures: u32 },
    Stopped,
}

/// The number of attempts to release the Lease. If all fail, the Lease simply expires.
const MAX_RELEASE_ATTEMPTS: u32 = 2;

/// The upper limit on the Lease duration when it is extended for a slow API server.
const MAX_EXTENDED_DURATION: Duration = Duration::from_secs(20);

/// How long before the recorded duration expires the holder stops. One tenth allows for differences in clock rate.
fn safety_margin(duration: LeaseDuration) -> Duration {
    duration.get() / 10
}

/// The interval at which the holder renews, and at which a standby polls without a change notification.
fn renew_interval(duration: LeaseDuration) -> Duration {
    duration.get() / 5
}

/// Returns the request timeout, which leaves time for two more attempts if a renewal hangs.
pub fn request_timeout(duration: LeaseDuration) -> Duration {
    duration.get() / 4
}

impl Candidate {
    /// Creates the state of a process that has just started.
    pub const fn new(own: ReplicaIdentity, duration: LeaseDuration) -> Self {
        Self {
            own,
            duration,
            known: None,
            stage: Stage::Standby,
            due: Duration::ZERO,
            asked: false,
            retiring: false,
            has_read: false,
            latency: Duration::ZERO,
        }
    }

    /// Returns this process's role at `now`.
    pub fn state(&mut self, now: Duration) -> LeaderState {
        self.advance_time(now);
        match self.stage {
            Stage::Standby | Stage::Releasing { .. } => LeaderState::Standby,
            Stage::Leading { until } => LeaderState::Leading { until },
            Stage::Ending => LeaderState::Ending,
            Stage::Stopped => LeaderState::Stopped,
        }
    }

    /// Returns the other process that is known to lead. The holder of a Lease that is free to take does not count.
    pub fn other_leader(&self, now: Duration) -> Option<&ReplicaIdentity> {
        let known = self.known.as_ref()?;
        self.holder().filter(|_| !self.is_free(known, now))
    }

    /// Returns when [`Candidate::state`] or [`Candidate::next_request`] next changes, unless a response arrives earlier.
    pub fn next_wakeup(&self) -> Option<Duration> {
        let due = (!self.asked).then_some(self.due);
        match self.stage {
            Stage::Standby | Stage::Releasing { .. } => due,
            Stage::Leading { until } => Some(due.map_or(until, |due| due.min(until))),
            Stage::Ending | Stage::Stopped => None,
        }
    }

    /// Returns the request to send now, if any. No further request is returned until the response has been passed in.
    pub fn next_request(&mut self, now: Duration) -> Option<Request> {
        self.advance_time(now);
        if self.asked || now < self.due {
            return None;
        }
        let request = match self.stage {
            Stage::Standby => Some(self.standby_request(now)),
            Stage::Leading { .. } => Some(self.overwrite_own_request(Some(&self.own))),
            Stage::Releasing { .. } => Some(self.overwrite_own_request(None)),
            Stage::Ending | Stage::Stopped => None,
        };
        self.asked = request.is_some();
        request.map(|request| self.extend_for_latency(request, now))
    }

    /// Extends the request's duration to four times the latency, if that exceeds the configured duration. The duration
    /// also covers the time granted by earlier renewals, because a standby considers only the latest one.
    fn extend_for_latency(&self, mut request: Request, now: Duration) -> Request {
        let granted = match self.stage {
            Stage::Leading { until } => until.saturating_sub(now) * 10 / 9,
            Stage::Standby | Stage::Ending | Stage::Releasing { .. } | Stage::Stopped => Duration::ZERO,
        };
        let needed = granted.max((self.latency * 4).min(MAX_EXTENDED_DURATION));
        if let Request::Write { content, .. } = &mut request
            && needed > content.duration.get()
        {
            content.duration = LeaseDuration::from_duration(needed + Duration::from_millis(999));
        }
        request
    }

    /// Processes the response to the request that was sent at `sent`.
    pub fn handle_response(&mut self, sent: Duration, now: Duration, heard: LeaseResponse) {
        self.advance_time(now);
        self.asked = false;
        match heard {
            LeaseResponse::Read(lease) => self.handle_read(lease, now),
            LeaseResponse::Written(lease) => self.handle_written(lease, sent, now),
            LeaseResponse::Conflict => {
                self.known = None;
                self.due = now;
            }
            LeaseResponse::Failed => {
                // The version of our own Lease may have changed. A standby keeps its observation of another pod's
                // Lease.
                if self.is_recorded_holder() {
                    self.known = None;
                }
                self.due = now + renew_interval(self.duration) / 4;
                if let Stage::Releasing { failures } = self.stage {
                    self.stage = if failures + 1 < MAX_RELEASE_ATTEMPTS {
                        Stage::Releasing { failures: failures + 1 }
                    } else {
                        Stage::Stopped
                    };
                }
            }
        }
    }

    /// Notes that the Lease may have changed, so that a standby reads it immediately.
    pub fn notify_changed(&mut self, now: Duration) {
        if let Stage::Standby = self.stage {
            self.due = self.due.min(now);
        }
    }

    /// Begins shutdown. A leader keeps renewing until all its work has finished.
    pub fn begin_shutdown(&mut self) {
        self.retiring = true;
        if let Stage::Standby = self.stage {
            self.release();
        }
    }

    /// Notes that all work started as leader has finished, and that it sends nothing more.
    pub fn mark_work_finished(&mut self, now: Duration) {
        self.due = now;
        if self.retiring {
            self.release();
        } else if let Stage::Ending | Stage::Leading { .. } = self.stage {
            self.stage = Stage::Standby;
        }
    }

    /// Applies the transitions that need no response, such as the expiry of the term.
    fn advance_time(&mut self, now: Duration) {
        match self.stage {
            Stage::Leading { until } if now >= until => self.stage = Stage::Ending,
            Stage::Releasing { .. } if !self.asked && self.known.is_some() && !self.is_recorded_holder() => {
                self.stage = Stage::Stopped;
            }
            Stage::Leading { .. } | Stage::Releasing { .. } | Stage::Standby | Stage::Ending | Stage::Stopped => {}
        }
    }

    fn release(&mut self) {
        self.stage = if !self.has_read && !self.asked {
            // This process never acquired the Lease.
            Stage::Stopped
        } else {
            Stage::Releasing { failures: 0 }
        };
    }

    fn is_recorded_holder(&self) -> bool {
        self.holder() == Some(&self.own)
    }

    fn holder(&self) -> Option<&ReplicaIdentity> {
        self.known.as_ref()?.lease.as_ref()?.content.holder.as_ref()
    }

    /// Returns a standby's next request: a write if the Lease is free, otherwise a read.
    fn standby_request(&self, now: Duration) -> Request {
        match &self.known {
            Some(known) if self.is_free(known, now) => self.write_request(known.lease.as_ref(), Some(&self.own)),
            Some(_) | None => Request::Read,
        }
    }

    fn is_free(&self, known: &ObservedLease, now: Duration) -> bool {
        let Some(lease) = &known.lease else { return true };
        match &lease.content.holder {
            None => true,
            Some(holder) => {
                // The duration recorded in the Lease applies, not our configured one.
                *holder == self.own || known.of_predecessor || now >= known.since + lease.content.duration.get()
            }
        }
    }

    /// Returns a write over our own version of the Lease, or a read if that version is unknown.
    fn overwrite_own_request(&self, holder: Option<&ReplicaIdentity>) -> Request {
        match &self.known {
            Some(known) => self.write_request(known.lease.as_ref(), holder),
            None => Request::Read,
        }
    }

    fn write_request(&self, over: Option<&LeaderLease>, holder: Option<&ReplicaIdentity>) -> Request {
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

    fn handle_read(&mut self, lease: Option<LeaderLease>, now: Duration) {
        let same = self.known.as_ref().is_some_and(|known| known.lease == lease);
        if !same {
            let holder = lease.as_ref().and_then(|lease| lease.content.holder.as_ref());
            // Only the first read can show a predecessor. A holder seen later is another live process with our name.
            let of_predecessor = !self.has_read && holder.is_some_and(|holder| self.own.replaces(holder));
            self.known = Some(ObservedLease {
                lease,
                since: now,
                of_predecessor,
            });
        }
        self.has_read = true;
        self.due = now;
        match self.stage {
            // The Lease is no longer ours: another pod took it, or it was deleted.
            Stage::Leading { .. } if !self.is_recorded_holder() => self.stage = Stage::Ending,
            Stage::Standby => self.due = self.next_request_time(now),
            Stage::Leading { .. } | Stage::Ending | Stage::Releasing { .. } | Stage::Stopped => {}
        }
    }

    /// Returns the time of the next request: now if the Lease is free, otherwise its expiry or the next poll, whichever
    /// is first.
    fn next_request_time(&self, now: Duration) -> Duration {
        let Some(known) = &self.known else { return now };
        if self.is_free(known, now) {
            return now;
        }
        let runs_for = known
            .lease
            .as_ref()
            .map_or(self.duration, |lease| lease.content.duration);
        (now + renew_interval(self.duration)).min(known.since + runs_for.get())
    }

    fn handle_written(&mut self, lease: LeaderLease, sent: Duration, now: Duration) {
        self.latency = now.saturating_sub(sent);
        let duration = lease.content.duration;
        self.known = Some(ObservedLease {
            lease: Some(lease),
            since: now,
            of_predecessor: false,
        });
        let until = sent + duration.get() - safety_margin(duration);
        self.due = now;
        match self.stage {
            // A response that arrives after `until` grants no term. The Lease is ours, so the next write can follow at
            // once.
            Stage::Standby if now < until => {
                self.stage = Stage::Leading { until };
                self.due = sent + renew_interval(duration);
            }
            Stage::Leading { until: before } => {
                self.stage = Stage::Leading {
                    until: until.max(before),
                };
                self.due = sent + renew_interval(duration);
            }
            Stage::Standby | Stage::Ending | Stage::Releasing { .. } | Stage::Stopped => {}
        }
    }
}
