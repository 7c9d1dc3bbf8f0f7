//! The record writer: feeds facts to the decisions, commits the write that they make, and only then gives commands and tells of it.
//!
//! ```text
//! fact / tick ─► step(object, input, now) ─► conditioned write ─► commands, record, events ─► acknowledgement
//!                                                  └─ keeps failing ─► stall ─► terminal marker
//! ```

mod durability;
mod prefetch;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::claimant::{self, ClaimWatch};
use bloodraven_failover::hold::HoldWatch;
use bloodraven_failover::planned::absence::{Manager, manager_seen};
use bloodraven_failover::planned::{self, PromotionStage, promotion_stage};
use bloodraven_failover::{Effect, Illegal, Input, LogLine, Step, Verdict, Write, asks_for_holds, commands, step};
use bloodraven_ports::{Bus, Clock, GroupStore, StoreError};
use bloodraven_types::{Fact, Group, GroupKey, Phase, ResourceVersion, RunRef, SiteName, SiteState, annotation};
use futures::future::BoxFuture;

use durability::Seen;
pub use prefetch::PendingFacts;
use prefetch::Prefetched;

pub use super::record::{Handled, Listener};
use super::record::{Kind, Record, is_about};

/// A pass writes at most this often: a run's whole tail is four writes, the rest are conflicts with other writers.
const WRITES_PER_PASS: u32 = 12;

/// A status write that meets another writer this often in one pass has failed (PF-DUR-03).
const ATTEMPTS_PER_PASS: u32 = 3;

/// How many of its own versions a record writer remembers: more than a run writes.
const OWN_VERSIONS: usize = 64;

/// Writes the record of one group. One record writer a group handles one input at a time.
pub struct RecordWriter<S: GroupStore, B: Bus, C: Clock> {
    record: Record<S, B, C>,
    /// Versions that this writer made: when the watch tells of them, nothing has to be read again.
    own: VecDeque<ResourceVersion>,
    /// Since when each deployment hold stands as it is.
    holds: HoldWatch,
    /// Since when another actor's claim stands as it is.
    claim: ClaimWatch,
    /// What is told once, and what is tried at its own pace.
    seen: Seen,
    /// What was found before the record asked for it.
    prefetched: Prefetched,
    /// What waits for it.
    pending: PendingFacts,
    /// Has a server looked at for it.
    looks: Option<Looks>,
}

/// Has the server of a site looked at now. The status writer itself connects to no server.
pub type Looks = Arc<dyn Fn(SiteName) -> BoxFuture<'static, SiteState> + Send + Sync>;

impl<S: GroupStore, B: Bus, C: Clock> RecordWriter<S, B, C> {
    /// A record writer that knows nothing yet.
    pub fn new(store: S, bus: B, clock: C, key: GroupKey, listener: Listener) -> Self {
        Self {
            record: Record::new(Kind::Planned, (store, bus, clock), key, listener),
            own: VecDeque::new(),
            holds: HoldWatch::default(),
            claim: ClaimWatch::default(),
            seen: Seen::default(),
            prefetched: Prefetched::default(),
            pending: PendingFacts::default(),
            looks: None,
        }
    }

    /// Has servers looked at by a program that reaches them.
    #[must_use]
    pub fn looking(self, looks: Looks) -> Self {
        Self {
            looks: Some(looks),
            ..self
        }
    }

    /// Hears what is told while it is at a write.
    #[must_use]
    pub fn with_pending_facts(self, pending: PendingFacts) -> Self {
        Self { pending, ..self }
    }

    /// The object as it was last read or committed.
    pub fn known(&self) -> Option<&Group> {
        self.record.known.as_deref()
    }

    /// The object was changed: what was known is to be read again before it is used, unless this writer made the change.
    pub fn changed(&mut self, group: &Group) {
        let seen = self
            .record
            .known
            .as_ref()
            .is_some_and(|known| known.resource_version == group.resource_version);
        if !seen && !self.own.contains(&group.resource_version) {
            self.record.known = None;
        }
    }

    /// Takes a fact in. A fact about another object, another run, or a state that the record has not reached is dropped: it can only be
    /// late or forged.
    pub async fn fact(&mut self, about: &RunRef, fact: Fact) -> Handled {
        let mut group = match self.read().await {
            Ok(group) => group,
            Err(handled) => return handled,
        };
        if !has_seen(&group, about, &fact) {
            // What is known may be older than the fact; one uncached read decides.
            self.record.known = None;
            group = match self.read().await {
                Ok(group) => group,
                Err(handled) => return handled,
            };
        }
        if !matches!(fact, Fact::Requested(_)) && !is_about(RunRef::of(&group), about) {
            tracing::debug!(group = %self.record.key, run = %about.run_id, revision = %about.revision, fact = fact.name(), "a fact that is not about the record is dropped");
            return Handled::Done;
        }
        match Input::from_fact(about.run_id, fact) {
            Some(input) => self.feed(input).await,
            None => Handled::Done,
        }
    }

    /// Takes an input in against a new read of the object.
    pub async fn fresh(&mut self, input: Input) -> Handled {
        self.record.known = None;
        self.feed(input).await
    }

    /// Takes an input in, with everything that follows from it.
    pub async fn feed(&mut self, input: Input) -> Handled {
        let looks = input == Input::Tick;
        let handled = Box::pin(self.take_in(input, None)).await;
        if looks && handled == Handled::Done {
            self.look_at_hold().await;
        }
        handled
    }

    /// Takes in what was heard of the group's topology manager (PF-DUR-09).
    pub async fn manager(&mut self, manager: Manager) -> Handled {
        Box::pin(self.take_in(Input::Tick, Some(manager))).await
    }

    /// Takes an input in, or a sign of life in the place of the first one.
    async fn take_in(&mut self, input: Input, mut sign: Option<Manager>) -> Handled {
        let mut next = Some(input);
        let mut writes = 0;
        let mut conflicts = 0;
        while let Some(input) = next.take() {
            let group = match self.read_for(&input).await {
                Ok(group) => group,
                Err(handled) => return handled,
            };
            if self.too_soon(&group, &input) || self.prefetched.keep(&group, &input, self.record.clock.monotonic()) {
                return Handled::Done;
            }
            let verdict = match sign {
                Some(manager) => Ok(manager_seen(&group, manager, self.record.clock.now())),
                None => self.judge(&group, &input).await,
            };
            let step = match verdict {
                Ok(Verdict::Write(step)) => step,
                Ok(Verdict::Nothing(effects)) => {
                    let effects = self.not_told_yet(&group, effects);
                    self.record.say(&group, &effects).await;
                    return Handled::Done;
                }
                Err(illegal) => {
                    tracing::debug!(group = %self.record.key, %illegal, "an input without a place is dropped");
                    return Handled::Done;
                }
            };
            let first = writes == 0;
            writes += 1;
            if writes > WRITES_PER_PASS {
                return Handled::Later("too many writes in one pass".to_owned());
            }
            match self.record.commit(&group, &step.write).await {
                Ok(Some(committed)) => {
                    conflicts = 0;
                    sign = None;
                    if first && publishes_without_claim(&group, &step) {
                        (self.record.listener)(&committed, &Effect::Log(LogLine::PublishingWithoutClaim));
                    }
                    let found = match step.then {
                        Some(_) => None,
                        None => self.found_already(&committed),
                    };
                    self.speak(&committed, &step, found.is_none()).await;
                    next = step.then.or(found);
                    self.remember(committed);
                    if matches!(step.write, Write::Status(_)) {
                        Box::pin(self.status_written()).await;
                    }
                }
                // Another writer was there first: the same input meets the object as it is now.
                Ok(None) => {
                    conflicts += 1;
                    if conflicts >= ATTEMPTS_PER_PASS && matches!(step.write, Write::Status(_)) {
                        Box::pin(self.write_failed(&step, &input, "another writer was first, every time")).await;
                        return Handled::Later("the record met another writer at every attempt".to_owned());
                    }
                    next = Some(input);
                }
                Err(Handled::Later(detail)) => {
                    Box::pin(self.write_failed(&step, &input, &detail)).await;
                    return Handled::Later(detail);
                }
                Err(handled @ (Handled::Done | Handled::Gone)) => return handled,
            }
        }
        Handled::Done
    }

    /// What the input makes of the group. A request beside a source that its run left fenced is judged by a look at that server: what the
    /// status says of it may be of before the fence, or of before an administrator has lifted it (PF-ADM-16).
    async fn judge(&self, group: &Group, input: &Input) -> Result<Verdict, Illegal> {
        let fenced = planned::left_fenced(group).filter(|_| matches!(input, Input::Requested { .. }));
        let (Some(source), Some(looks)) = (fenced, &self.looks) else {
            return step(group, input.clone(), self.record.clock.now());
        };
        let state = looks(source.clone()).await;
        let known = group.status.sites.iter().find(|known| known.name == source.as_str());
        if state == SiteState::Unknown && known.is_some_and(|known| known.state == SiteState::Writable) {
            // The site could not be looked at, and the fence may have healed: the annotation stays, and admission tells of it again.
            tracing::debug!(group = %group.key, site = %source, "a request waits for a look at the site that the last failover left fenced");
            return Ok(Verdict::nothing());
        }
        let seen = planned::looked_at(group.clone(), &source, state);
        let mut verdict = step(&seen, input.clone(), self.record.clock.now());
        if let Ok(Verdict::Write(Step {
            write: Write::Status(status),
            ..
        })) = &mut verdict
        {
            // What is known of the sites is the topology manager's to write.
            status.sites.clone_from(&group.status.sites);
        }
        verdict
    }

    /// What the record waits for now, when a program has told it while the record was written or before.
    fn found_already(&mut self, committed: &Group) -> Option<Input> {
        for pending in self.pending.take() {
            if is_about(RunRef::of(committed), &pending.about) {
                self.prefetched.keep_pending(committed, pending);
            }
        }
        self.prefetched.due(committed, self.record.clock.monotonic())
    }

    fn remember(&mut self, committed: Group) {
        self.own.push_back(committed.resource_version.clone());
        if self.own.len() > OWN_VERSIONS {
            self.own.pop_front();
        }
        self.record.known = Some(Arc::new(committed));
    }

    /// Gives the record's commands again, under a number of their own, when they were given more than `interval` ago.
    pub async fn remind(&mut self, interval: Duration) {
        self.record.remind(interval).await;
    }

    /// Ends another actor's claim that has a time to live and was not renewed within it. The write is conditioned on the
    /// version that was watched, so a renewal on its way wins.
    pub async fn lapse_claim(&mut self) {
        self.lapse_beside().await;
        let Some(group) = self.record.known.clone().filter(|group| claimant::may_lapse(group)) else {
            return;
        };
        let Some(status) = self.claim.lapsed(&group, self.record.clock.monotonic()) else {
            return;
        };
        let holder = group.status.claim.as_ref().and_then(|claim| claim.holder.clone());
        match self.record.store.write_status(&group, &status).await {
            Ok(committed) => {
                tracing::warn!(group = %self.record.key, holder, epoch = %group.epoch(), "a claim was not renewed in time and has lapsed");
                self.record.known = Some(Arc::new(committed));
            }
            // Whatever became of it, the object as it is now is judged next.
            Err(error) => {
                tracing::debug!(group = %self.record.key, %error, "a claim that lapsed was not ended; it is looked at again");
                self.record.known = None;
            }
        }
    }

    /// The same for the claim of a repair beside the status, which is written where the status could not be.
    async fn lapse_beside(&mut self) {
        let Some(group) = self.record.known.clone() else { return };
        if !self.claim.lapsed_beside(&group, self.record.clock.monotonic()) {
            return;
        }
        let gone = [(annotation::RECOVERY_CLAIM.to_owned(), None)].into_iter().collect();
        match self.record.store.write_annotations(&group, &gone).await {
            Ok(committed) => {
                tracing::warn!(group = %self.record.key, "the claim of a repair beside the status was not released and has lapsed");
                self.remember(committed);
            }
            Err(error) => {
                tracing::debug!(group = %self.record.key, %error, "a claim that lapsed was not ended; it is looked at again");
                self.record.known = None;
            }
        }
    }

    async fn read(&mut self) -> Result<Arc<Group>, Handled> {
        if let Some(known) = &self.record.known {
            return Ok(Arc::clone(known));
        }
        let group = self.record.read_anew().await?;
        self.look_at(&group);
        Ok(group)
    }

    /// The object as the input is to meet it: with the deployment holds that stand now when they matter. They are listed
    /// after the object was read or written, so a hold that comes later finds the run (PF-ADM-03, PF-ADM-07).
    async fn read_for(&mut self, input: &Input) -> Result<Arc<Group>, Handled> {
        let mut group = self.read().await?;
        if !asks_for_holds(&group, input, self.record.clock.now()) {
            return Ok(group);
        }
        match self.record.store.deployment_holds(&group).await {
            Ok(holds) => {
                let (monotonic, now) = (self.record.clock.monotonic(), self.record.clock.now());
                self.holds.keep(holds.iter().map(|hold| &hold.uid));
                Arc::make_mut(&mut group).holds = holds
                    .iter()
                    .map(|hold| self.holds.standing(hold, monotonic, now))
                    .collect();
                Ok(group)
            }
            Err(StoreError::NotFound { .. }) => Err(Handled::Gone),
            Err(error) => Err(Handled::Later(error.to_string())),
        }
    }

    /// After the commit: the commands first, since they are on the write-outage path, then the record and its effects. A record whose next
    /// look has been taken already gives no command for it; should it rest there after all, the reminder does.
    async fn speak(&mut self, committed: &Group, step: &Step, asks: bool) {
        if asks && (matches!(step.write, Write::Status(_)) || !commands(committed).is_empty()) {
            self.record.give(committed).await;
        }
        self.record.announce(committed, &step.effects).await;
    }
}

/// Whether a pass begins with the write of a run whose promotion was recorded and whose claim was released before (PF-CLM-06).
fn publishes_without_claim(before: &Group, step: &Step) -> bool {
    let released = before.run().is_some_and(|run| {
        run.phase == Phase::Promoting && matches!(promotion_stage(before, run), PromotionStage::Released { .. })
    });
    match &step.write {
        Write::Status(status) => {
            released
                && status
                    .planned_failover
                    .as_ref()
                    .is_some_and(|run| run.phase == Phase::Publishing)
        }
        Write::Annotations(_) => false,
    }
}

/// Whether the object is as new as the fact. Requests are told by a process with a watch of its own, which may be ahead of this one's:
/// what it has seen of the annotation has to be there.
fn has_seen(group: &Group, about: &RunRef, fact: &Fact) -> bool {
    let asked = group.annotation(annotation::PLANNED_FAILOVER);
    if let Fact::Requested(requested) = fact {
        return group.uid == about.uid && annotation::is_told(asked, &requested.value);
    }
    let withdrawn = matches!(fact, Fact::Cancelled(_));
    is_about(RunRef::of(group), about) && !(withdrawn && asked.is_some())
}
