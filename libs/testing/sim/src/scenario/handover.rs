//! Runs `kubectl bloodraven cutover --from` between the simulated group and another one, whose only site is the outside server.
//!
//! The command's own function decides each step. Only the other group's controllers are played here.

use std::time::Duration;

use bloodraven_group::standby;
use bloodraven_gtid::GtidSet;
use bloodraven_reconcile::standby::handover::{Handover, Options, Step};
use bloodraven_types::annotation::CUTOVER;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::source::{CutoverState, SourceSpec, SourceState, SourceStatus, WritesStopped};
use bloodraven_types::{Group, GroupStatus, ObjectUid};

use crate::fixture::{address, uuid_of};
use crate::random::Random;
use crate::server::Server;
use crate::sites::{OUTSIDE, SOURCE};
use crate::world::WorldState;

/// In how many of a thousand polls the command is interrupted, and run again.
const INTERRUPTIONS: u64 = 20;

/// The administrator, who runs the command until it has written its request, and again if that fails.
pub(super) struct Command {
    other: Group,
    run: Option<Handover>,
    runs: u32,
    random: Random,
    /// The GTID set in the request that the other group has received.
    requested: Option<GtidSet>,
}

impl Command {
    /// For an other group that has the primary.
    pub(super) fn new(state: &WorldState, seed: u64) -> Self {
        let mut other = state.api.group().clone();
        (other.uid, other.spec.source) = (ObjectUid::new("other"), None);
        other.annotations.clear();
        other.status = GroupStatus::default();
        other.status.sites.push(SiteStatus {
            server_uuid: Some(uuid_of(OUTSIDE)),
            ..SiteStatus::default()
        });
        Self {
            other,
            run: None,
            runs: 0,
            random: Random::new(seed),
            requested: None,
        }
    }

    /// Takes one step towards the other group. Returns the transactions that it must have, once it is asked to take over.
    pub(super) fn move_out(&mut self, state: &mut WorldState) -> Option<GtidSet> {
        if self.other.spec.source.is_none() {
            let (host, port) = address(SOURCE);
            let source = SourceSpec::new(host, port, "source".to_owned());
            let mut status = SourceStatus::new(1, source.address());
            (status.state, status.seconds_behind_source) = (SourceState::Following, Some(0));
            status.server_uuid = Some(uuid_of(SOURCE));
            (self.other.spec.source, self.other.status.source) = (Some(source), Some(Box::new(status)));
        }
        if self.requested.is_none() {
            let (first, second) = (state.api.group().clone(), self.other.clone());
            match self.step(state, &first, &second, OUTSIDE) {
                Some((Step::Yield(mark), back)) => state.edit(|group| yield_to(group, back, &mark.to_string())),
                Some((Step::Request(request), _)) => self.requested = request.source_gtid_set?.parse().ok(),
                Some((Step::Wait(_) | Step::Abandon(_), _)) | None => {}
            }
        }
        self.requested.clone()
    }

    /// Takes one step back to the simulated group.
    pub(super) fn move_back(&mut self, state: &mut WorldState) {
        let second = state.api.group().clone();
        let id = self.runs.to_string();
        let is_requested =
            (second.annotation(CUTOVER)).is_some_and(|request| request.contains(&format!("\"back-{id}\"")));
        let cutover = standby::status(&second).and_then(|status| status.cutover.as_ref());
        if is_requested
            && !cutover.is_some_and(|last| last.state == CutoverState::Failed && last.id == format!("back-{id}"))
        {
            return;
        }
        let first = self.other.clone();
        match self.step(state, &first, &second, SOURCE) {
            Some((Step::Yield(mark), back)) => {
                state.change(OUTSIDE, Server::fence);
                let mut status = SourceStatus::new(back.generation, back.address());
                status.writes_stopped = Some(WritesStopped {
                    former_primary: Some(OUTSIDE.into()),
                    gtid_executed: state
                        .servers
                        .get(&OUTSIDE.into())
                        .map(|server| server.executed.to_string()),
                    ..WritesStopped::default()
                });
                self.other.status.source = Some(Box::new(status));
                yield_to(&mut self.other, back, &mark.to_string());
            }
            Some((Step::Request(request), _)) => {
                state.edit(|group| drop(group.annotations.insert(CUTOVER.to_owned(), request.to_string())));
            }
            Some((Step::Wait(_) | Step::Abandon(_), _)) | None => {}
        }
    }

    /// The next step, and the source that a group which yields gets. `back` is the site at its address.
    fn step(&mut self, state: &WorldState, first: &Group, second: &Group, back: &str) -> Option<(Step, SourceSpec)> {
        if self.run.is_none() || self.random.chance(INTERRUPTIONS) {
            self.runs += 1;
            let options = Options {
                id: format!("{}-{}", if back == OUTSIDE { "out" } else { "back" }, self.runs),
                timeout: Duration::from_secs(30),
                back_address: Some(address(back)),
                ..Options::default()
            };
            self.run = Handover::begin(first, second, options).ok();
        }
        let run = self.run.as_ref()?;
        let step = (
            run.next(first, second, state.began.after(state.now())),
            run.back.clone(),
        );
        self.run
            .take_if(|_| matches!(step.0, Step::Abandon(_) | Step::Request(_)));
        Some(step)
    }
}

fn yield_to(group: &mut Group, source: SourceSpec, mark: &str) {
    group.spec.source = Some(source);
    group.annotations.insert(CUTOVER.to_owned(), mark.to_owned());
}
