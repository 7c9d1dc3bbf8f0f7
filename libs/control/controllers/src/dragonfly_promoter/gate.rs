//! Serialises role changes on a group's caches, and limits each run to one takeover command.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bloodraven_ports::CacheAddress;
use bloodraven_types::fact::Fact;
use bloodraven_types::{Group, GroupKey, RunId, SiteName};
use futures::lock::{Mutex as AsyncMutex, OwnedMutexGuard};

/// How many runs are kept in memory. A process handles far fewer between restarts, and the run record covers the rest.
const MAX_RUNS: usize = 1024;
/// Shorter than the time that the bus needs to move commands to another controller pod and back.
const MIN_REASSIGNMENT_DELAY: Duration = Duration::from_secs(3);

/// A lock for each group's caches, which serialises the runs' takeovers and the reconciler's changes.
#[derive(Clone, Debug, Default)]
pub struct CacheGate(Arc<Mutex<HashMap<GroupKey, Arc<AsyncMutex<()>>>>>);

/// The takeovers that this process has requested. A takeover is never sent twice for one run, and a redelivered command
/// gets the original result (PF-DFY-04, report B64).
#[derive(Clone, Debug, Default)]
pub struct TakeoverTracker(Arc<Mutex<BTreeMap<RunId, RunState>>>);

/// The cache state of one run.
#[derive(Clone, Debug, Default)]
struct RunState {
    /// The replication ID of the captured offset. A master with a different ID is a different server (report B66).
    history: Option<String>,
    /// When this process last found the caches synchronised, on the monotonic clock.
    synced_at: Option<Duration>,
    /// `Some(None)` once the takeover was requested, and `Some(Some(_))` once its result is known.
    takeover: Option<Option<Fact>>,
    /// A takeover whose labels and clients have not been updated yet.
    moved: Option<CompletedTakeover>,
}

/// A takeover that has just succeeded.
#[derive(Clone, Debug)]
pub(super) struct CompletedTakeover {
    /// The group as read under the claim.
    pub(super) group: Group,
    /// The demoted cache.
    pub(super) source: CacheAddress,
    /// The site of the new master.
    pub(super) target: SiteName,
    /// When the group was read, on the monotonic clock. The takeover may have taken much longer than that read stays
    /// valid.
    pub(super) at: Duration,
}

impl CacheGate {
    /// Waits until no other task of this process changes roles of the group's caches.
    pub async fn acquire(&self, group: &GroupKey) -> OwnedMutexGuard<()> {
        let gate = {
            let mut gates = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(gates.entry(group.clone()).or_default())
        };
        gate.lock_owned().await
    }
}

impl TakeoverTracker {
    /// `None` if no takeover was requested, otherwise its result, if known.
    pub(super) fn takeover_result(&self, run: RunId) -> Option<Option<Fact>> {
        self.lock().get(&run)?.takeover.clone()
    }

    /// Records the replication ID under which the source's offset was captured.
    pub(super) fn record_capture(&self, run: RunId, history: Option<String>) {
        self.update_run(run, |known| known.history = history);
    }

    /// The replication ID of the captured offset, if this process captured it.
    pub(super) fn captured_replication_id(&self, run: RunId) -> Option<String> {
        self.lock().get(&run)?.history.clone()
    }

    /// Records that this process found the caches synchronised. The run requests the takeover only after this point.
    pub(super) fn record_synced(&self, run: RunId, now: Duration) {
        self.update_run(run, |known| known.synced_at = Some(now));
    }

    /// Whether no other process can have received the takeover command, whichever copy of it this process has. The
    /// takeover was not yet recorded when this process last worked on the run, and commands cannot move to another
    /// controller pod and back so quickly.
    pub(super) fn is_sole_requester(&self, run: RunId, now: Duration) -> bool {
        let synced_at = self.lock().get(&run).and_then(|known| known.synced_at);
        synced_at.is_some_and(|at| now.saturating_sub(at) < MIN_REASSIGNMENT_DELAY)
    }

    /// Marks the takeover as requested, so that it is never sent again for this run.
    pub(super) fn mark_requested(&self, run: RunId) {
        self.update_run(run, |known| known.takeover = Some(None));
    }

    /// Records the takeover's result.
    pub(super) fn record_result(&self, run: RunId, fact: &Fact) {
        self.update_run(run, |known| known.takeover = Some(Some(fact.clone())));
    }

    /// Stores a takeover whose labels and clients still need updating.
    pub(super) fn store_completed(&self, run: RunId, moved: CompletedTakeover) {
        self.update_run(run, |known| known.moved = Some(moved));
    }

    /// Removes and returns the takeover stored by `store_completed`.
    pub(super) fn take_completed(&self, run: RunId) -> Option<CompletedTakeover> {
        self.lock().get_mut(&run)?.moved.take()
    }

    fn update_run(&self, run: RunId, change: impl FnOnce(&mut RunState)) {
        let mut runs = self.lock();
        while runs.len() >= MAX_RUNS && !runs.contains_key(&run) {
            // Run IDs begin with a timestamp, so the first is the oldest.
            runs.pop_first();
        }
        change(runs.entry(run).or_default());
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RunId, RunState>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
