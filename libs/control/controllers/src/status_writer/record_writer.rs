//! The record writer: passes facts to the state machine, commits the resulting write, and only then issues commands and
//! announces the record.
//!
//! ```text
//! fact / tick ─► step(object, input, now) ─► conditional write ─► commands, record, events ─► acknowledgement
//!                                                  └─ keeps failing ─► stall ─► terminal marker
//! ```

mod durability;
mod prefetch;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_failover::planned::absence::{ManagerLiveness, handle_manager_liveness};
use bloodraven_failover::{commands, needs_holds, needs_ticks, planned, step};
use bloodraven_group::claimant::{self, ClaimWatch};
use bloodraven_group::ownership::hold::{HoldWatch, is_revoked};
use bloodraven_group::run::stage::{PromotionStage, promotion_stage};
use bloodraven_group::run::step::{Effect, IllegalInput, Input, LogLine, Step, Verdict, Write};
use bloodraven_health::status::summary;
use bloodraven_ports::{Bus, Clock, GroupStore, StoreError};
use bloodraven_types::{
    EventReason, Fact, Group, GroupKey, Phase, ResourceVersion, RunRef, SiteName, SiteState, annotation,
};
use durability::ReportState;
use futures::future::BoxFuture;
pub use prefetch::PendingFacts;
use prefetch::Prefetched;

pub use super::record::{EffectListener, InputResult};
use super::record::{Kind, Record, is_about};

/// The most writes in one pass. The end of a run takes four; the rest allow for conflicts with other writers.
const WRITES_PER_PASS: u32 = 12;

/// A status write that conflicts this many times in one pass has failed (PF-DUR-03).
const ATTEMPTS_PER_PASS: u32 = 3;

/// How many of its own versions a record writer remembers: more than a run writes.
const MAX_OWN_VERSIONS: usize = 64;

/// Writes the planned failover record of one group, one input at a time.
pub struct RecordWriter<S: GroupStore, B: Bus, C: Clock> {
    record: Record<S, B, C>,
    /// Versions that this writer created. Their watch events do not invalidate the cached object.
    own: VecDeque<ResourceVersion>,
    /// How long each deployment hold has been unchanged.
    holds: HoldWatch,
    /// How long another actor's claim has been unchanged.
    claim: ClaimWatch,
    /// State for deduplicating reports and pacing retries.
    seen: ReportState,
    /// Results that arrived before the record requested them.
    prefetched: Prefetched,
    /// Facts that are queued for this writer.
    pending: PendingFacts,
    /// Probes a server on this writer's behalf.
    prober: Option<SiteProber>,
}

/// Probes a site's server through another controller. The status writer never connects to a server itself.
pub type SiteProber = Arc<dyn Fn(SiteName) -> BoxFuture<'static, SiteState> + Send + Sync>;

impl<S: GroupStore, B: Bus, C: Clock> RecordWriter<S, B, C> {
    /// Creates a writer that has not read the group yet.
    pub fn new(store: S, bus: B, clock: C, key: GroupKey, listener: EffectListener) -> Self {
        Self {
            record: Record::new(Kind::Planned, store, bus, clock, key, listener),
            own: VecDeque::new(),
            holds: HoldWatch::default(),
            claim: ClaimWatch::default(),
            seen: ReportState::default(),
            prefetched: Prefetched::default(),
            pending: PendingFacts::default(),
            prober: None,
        }
    }

    /// Sets the callback that probes servers through a controller that can reach them.
    #[must_use]
    pub fn with_site_prober(self, prober: SiteProber) -> Self {
        Self {
            prober: Some(prober),
            ..self
        }
    }

    /// Gives the writer access to the facts that are queued during a write.
    #[must_use]
    pub fn with_pending_facts(self, pending: PendingFacts) -> Self {
        Self { pending, ..self }
    }

    /// The object as it was last read or committed.
    pub fn cached_group(&self) -> Option<&Group> {
        self.record.cached_group.as_deref()
    }

    /// Handles a change of the object, unless this writer made it.
    ///
    /// Most changes are observations that call for no write. Those versions are cached as they are, which saves a read
    /// for each. Otherwise the cache is invalidated, because the watch may be behind.
    pub fn handle_change(&mut self, group: &Arc<Group>) {
        let known = self.cached_group();
        let is_known = known.is_some_and(|known| known.resource_version == group.resource_version);
        if is_known || self.own.contains(&group.resource_version) {
            return;
        }
        // An empty cache is the result of a failed request, unless nothing has been read yet.
        let was_idle = known.map_or(self.seen.is_new(), |known| !needs_ticks(known));
        if was_idle && !needs_ticks(group) && summary::updated_summary(group, self.record.clock.now()).is_none() {
            // This version may be older than those, so they must be able to replace it.
            self.own.clear();
            self.inspect_read(group);
            self.record.cached_group = Some(Arc::clone(group));
        } else {
            self.record.cached_group = None;
        }
    }

    /// Processes a fact. Drops a fact about another object, another run, or a revision that the record has not reached,
    /// because it can only be late or forged.
    pub async fn handle_fact(&mut self, about: &RunRef, fact: Fact) -> InputResult {
        if matches!(fact, Fact::Requested(_)) {
            // A run starts from an uncached read, never from the watch (PF-DUR-01).
            self.record.cached_group = None;
        }
        let is_cached = self.record.cached_group.is_some();
        let mut group = match self.read().await {
            Ok(group) => group,
            Err(handled) => return handled,
        };
        if is_cached && !is_current_for_fact(&group, about, &fact) {
            // The cached object may be older than the fact, so one uncached read decides.
            self.record.cached_group = None;
            group = match self.read().await {
                Ok(group) => group,
                Err(handled) => return handled,
            };
        }
        if !matches!(fact, Fact::Requested(_)) && !is_about(RunRef::of(&group), about) {
            tracing::debug!(group = %self.record.key, run = %about.run_id, revision = %about.revision, fact = fact.name(), "dropped a fact that does not match the record");
            return InputResult::Done;
        }
        match Input::from_fact(about.run_id, fact) {
            Some(input) => self.handle_input(input).await,
            None => InputResult::Done,
        }
    }

    /// Processes an input against an uncached read of the object.
    pub async fn handle_input_uncached(&mut self, input: Input) -> InputResult {
        self.record.cached_group = None;
        self.handle_input(input).await
    }

    /// Processes an input and all follow-up steps.
    pub async fn handle_input(&mut self, input: Input) -> InputResult {
        let is_tick = input == Input::Tick;
        let handled = Box::pin(self.process(input, None)).await;
        if is_tick && handled == InputResult::Done {
            self.report_hold().await;
        }
        handled
    }

    /// Processes the liveness of the group's topology manager (PF-DUR-09).
    pub async fn handle_manager_liveness(&mut self, manager: ManagerLiveness) -> InputResult {
        Box::pin(self.process(Input::Tick, Some(manager))).await
    }

    /// Processes an input and its follow-up steps. `liveness`, if present, replaces the first input.
    async fn process(&mut self, input: Input, mut liveness: Option<ManagerLiveness>) -> InputResult {
        let mut next = Some(input);
        let mut writes = 0;
        let mut conflicts = 0;
        let received_at = self.record.clock.monotonic();
        while let Some(input) = next.take() {
            let group = match self.read_for(&input).await {
                Ok(group) => group,
                Err(handled) => return handled,
            };
            if self.should_skip_tick(&group, &input)
                || self
                    .prefetched
                    .store_if_needed(&group, &input, self.record.clock.monotonic())
            {
                return InputResult::Done;
            }
            let verdict = match liveness {
                Some(manager) => Ok(handle_manager_liveness(&group, manager, self.record.clock.now())),
                None => self.evaluate_input(&group, &input).await,
            };
            let step = match verdict {
                Ok(Verdict::Write(step)) => step,
                Ok(Verdict::Nothing(effects)) => {
                    let effects = self.drop_repeated_effects(&group, effects);
                    self.record.emit_effects(&group, &effects).await;
                    return InputResult::Done;
                }
                Err(illegal) => {
                    tracing::debug!(group = %self.record.key, %illegal, "dropped an input that is not valid in the current phase");
                    return InputResult::Done;
                }
            };
            let first = writes == 0;
            writes += 1;
            if writes > WRITES_PER_PASS {
                return InputResult::Retry("too many writes in one pass".to_owned());
            }
            match self.record.commit(&group, &step.write).await {
                Ok(Some(committed)) => {
                    conflicts = 0;
                    liveness = None;
                    if first && is_publishing_without_claim(&group, &step) {
                        (self.record.listener)(&committed, &Effect::Log(LogLine::PublishingWithoutClaim));
                    }
                    if let Some(result) = planned::prefetch::result_within(&input) {
                        self.prefetched.store_if_needed(&committed, &result, received_at);
                    }
                    let found = match step.next_input {
                        Some(_) => None,
                        None => self.take_prefetched(&committed),
                    };
                    self.publish_commit(&committed, &step, found.is_none()).await;
                    next = step.next_input.or(found);
                    self.record_own_version(committed);
                    if matches!(step.write, Write::Status(_)) {
                        Box::pin(self.clear_stall()).await;
                    }
                }
                // Another writer won. Apply the same input to the current object.
                Ok(None) => {
                    conflicts += 1;
                    if conflicts >= ATTEMPTS_PER_PASS && matches!(step.write, Write::Status(_)) {
                        Box::pin(self.handle_write_failure(
                            &group,
                            &step,
                            &input,
                            "every attempt conflicted with another writer",
                        ))
                        .await;
                        return InputResult::Retry(
                            "every write of the record conflicted with another writer".to_owned(),
                        );
                    }
                    next = Some(input);
                }
                Err(InputResult::Retry(detail)) => {
                    Box::pin(self.handle_write_failure(&group, &step, &input, &detail)).await;
                    return InputResult::Retry(detail);
                }
                Err(handled @ (InputResult::Done | InputResult::GroupDeleted)) => return handled,
            }
        }
        InputResult::Done
    }

    /// Applies the input to the group. If the last run left its source fenced, a request is decided on a live probe of
    /// that server: the status may predate the fence, or predate an administrator's lifting it (PF-ADM-16).
    async fn evaluate_input(&self, group: &Group, input: &Input) -> Result<Verdict, IllegalInput> {
        let fenced = planned::source_left_fenced(group).filter(|_| matches!(input, Input::Requested { .. }));
        let (Some(source), Some(prober)) = (fenced, &self.prober) else {
            return step(group, input.clone(), self.record.clock.now());
        };
        let state = prober(source.clone()).await;
        let known = group.status.sites.iter().find(|known| known.name == source.as_str());
        if state == SiteState::Unknown && known.is_some_and(|known| known.state == SiteState::Writable) {
            // The probe failed, and the fence may have been lifted. The annotation stays, so admission sends the
            // request again.
            tracing::debug!(group = %group.key, site = %source, "the request is waiting for a probe of the site that the last failover left fenced");
            return Ok(Verdict::nothing());
        }
        let seen = planned::with_probed_state(group.clone(), &source, state);
        let mut verdict = step(&seen, input.clone(), self.record.clock.now());
        if let Ok(Verdict::Write(Step {
            write: Write::Status(status),
            ..
        })) = &mut verdict
        {
            // Only the topology manager writes `status.sites`.
            status.sites.clone_from(&group.status.sites);
        }
        verdict
    }

    /// The result that the record now waits for, if a controller reported it before or during the write.
    fn take_prefetched(&mut self, committed: &Group) -> Option<Input> {
        for pending in self.pending.take() {
            if is_about(RunRef::of(committed), &pending.about) {
                self.prefetched.store_pending(committed, pending);
            }
        }
        self.prefetched.take_due(committed, self.record.clock.monotonic())
    }

    fn record_own_version(&mut self, committed: Group) {
        self.own.push_back(committed.resource_version.clone());
        if self.own.len() > MAX_OWN_VERSIONS {
            self.own.pop_front();
        }
        self.record.cached_group = Some(Arc::new(committed));
    }

    /// Resends the record's commands with a new attempt number, if they were issued more than `interval` ago.
    pub async fn resend_commands(&mut self, interval: Duration) {
        self.record.resend_commands(interval).await;
    }

    /// Expires another actor's claim that was not renewed in time. The write is conditional on the
    /// watched version, so a concurrent renewal wins.
    pub async fn expire_claim(&mut self) {
        self.expire_recovery_claim().await;
        let Some(group) = self
            .record
            .cached_group
            .clone()
            .filter(|group| claimant::can_expire(group))
        else {
            return;
        };
        let Some(status) = self.claim.expire_if_due(&group, self.record.clock.monotonic()) else {
            return;
        };
        let holder = group.status.claim.as_ref().and_then(|claim| claim.holder.clone());
        match self.record.store.write_status(&group, &status).await {
            Ok(committed) => {
                tracing::warn!(group = %self.record.key, holder, epoch = %group.epoch(), "a claim was not renewed in time and has expired");
                self.record.cached_group = Some(Arc::new(committed));
                let message = format!("the claim of {} was not renewed in time", holder.unwrap_or_default());
                self.record
                    .store
                    .emit_event(&group, EventReason::ClaimExpired, &message)
                    .await;
            }
            // Whatever the write's outcome, the next check reads the current object.
            Err(error) => {
                tracing::debug!(group = %self.record.key, %error, "cannot remove an expired claim; will check again");
                self.record.cached_group = None;
            }
        }
    }

    /// Expires a repair's claim that is stored in an annotation, which happens when the status cannot be written.
    async fn expire_recovery_claim(&mut self) {
        let Some(group) = self.record.cached_group.clone() else {
            return;
        };
        if !self
            .claim
            .is_annotation_claim_expired(&group, self.record.clock.monotonic())
        {
            return;
        }
        let gone = [(annotation::RECOVERY_CLAIM.to_owned(), None)].into_iter().collect();
        match self.record.store.write_annotations(&group, &gone).await {
            Ok(committed) => {
                tracing::warn!(group = %self.record.key, "a repair's claim annotation was not released and has expired");
                self.record_own_version(committed);
            }
            Err(error) => {
                tracing::debug!(group = %self.record.key, %error, "cannot remove an expired claim; will check again");
                self.record.cached_group = None;
            }
        }
    }

    async fn read(&mut self) -> Result<Arc<Group>, InputResult> {
        if let Some(known) = &self.record.cached_group {
            return Ok(Arc::clone(known));
        }
        let group = self.record.read_uncached().await?;
        self.inspect_read(&group);
        Ok(group)
    }

    /// Reads the object for an input, with the current deployment holds if they matter. Holds are listed after the
    /// object was read or written, so a hold created later sees the run (PF-ADM-03, PF-ADM-07).
    async fn read_for(&mut self, input: &Input) -> Result<Arc<Group>, InputResult> {
        let mut group = self.read().await?;
        if !needs_holds(&group, input, self.record.clock.now()) {
            return Ok(group);
        }
        match self.record.store.deployment_holds(&group).await {
            Ok(mut holds) => {
                holds.retain(|hold| !is_revoked(hold, &group));
                let (monotonic, now) = (self.record.clock.monotonic(), self.record.clock.now());
                self.holds.retain(holds.iter().map(|hold| &hold.uid));
                Arc::make_mut(&mut group).holds = holds
                    .iter()
                    .map(|hold| self.holds.with_expiry(hold, monotonic, now))
                    .collect();
                Ok(group)
            }
            Err(StoreError::NotFound { .. }) => Err(InputResult::GroupDeleted),
            Err(error) => Err(InputResult::Retry(error.to_string())),
        }
    }

    /// After a commit, issues the commands first, because they are on the write-outage path, then announces the record
    /// and its effects. No command is issued if its result was prefetched; if the record stays in that phase after all,
    /// the resend issues it.
    async fn publish_commit(&mut self, committed: &Group, step: &Step, needs_commands: bool) {
        if needs_commands && (matches!(step.write, Write::Status(_)) || !commands(committed).is_empty()) {
            self.record.issue_commands(committed).await;
        }
        self.record.announce(committed, &step.effects).await;
    }
}

/// Whether a pass starts by writing a run whose promotion was already recorded and whose claim was already released
/// (PF-CLM-06).
fn is_publishing_without_claim(before: &Group, step: &Step) -> bool {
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

/// Whether the object is at least as new as the fact. Cancellations come from a process with its own watch, which may
/// be ahead of this one, so the annotation must match what that process saw.
fn is_current_for_fact(group: &Group, about: &RunRef, fact: &Fact) -> bool {
    let asked = group.annotation(annotation::PLANNED_FAILOVER);
    let withdrawn = matches!(fact, Fact::Cancelled(_));
    is_about(RunRef::of(group), about) && !(withdrawn && asked.is_some())
}
