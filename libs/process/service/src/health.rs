//! The liveness and readiness state behind `/livez` and `/readyz`.
//!
//! The process is ready when every check passes, and alive when every registered loop has sent its heartbeat in time.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Serialize;
use tokio::time::Instant;

/// Registers checks and heartbeats. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Health {
    state: Arc<Mutex<State>>,
    /// The checks that this handle and its clones have added.
    added: Arc<Mutex<Vec<String>>>,
}

#[derive(Debug, Default)]
struct State {
    stopping: bool,
    started: bool,
    /// Each check with the reason why it fails, if it does.
    checks: BTreeMap<String, Option<String>>,
    next_heartbeat: u64,
    heartbeats: BTreeMap<u64, HeartbeatState>,
    hooks: BTreeMap<&'static str, Hook>,
}

/// The handler of an endpoint that only one component has.
struct Hook(Box<dyn Fn(&str) -> HookResult + Send>);

type HookResult = BoxFuture<'static, Option<Failing>>;

impl std::fmt::Debug for Hook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hook")
    }
}

#[derive(Debug)]
struct HeartbeatState {
    name: String,
    bound: Duration,
    last: Instant,
}

/// A failing check or stalled loop, as listed by the endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Failing {
    /// The name of the check or loop.
    pub name: String,
    /// Why it is failing.
    pub reason: String,
}

/// One condition of readiness. Starts as failing.
#[derive(Clone, Debug)]
pub struct ReadinessCheck {
    name: String,
    state: Arc<Mutex<State>>,
}

/// Shows that a loop is making progress. Dropping it stops the monitoring; use [`crate::Tasks::spawn_loop`] for a loop
/// that must not exit.
#[derive(Debug)]
pub struct Heartbeat {
    id: u64,
    bound: Duration,
    state: Arc<Mutex<State>>,
}

impl Health {
    /// Adds a check, which fails as "starting" until [`ReadinessCheck::set_ready`] is called. Register it before the first
    /// await, so that the process is never ready without it.
    pub fn register_check(&self, name: impl Into<String>) -> ReadinessCheck {
        let name = name.into();
        self.added
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(name.clone());
        lock(&self.state)
            .checks
            .insert(name.clone(), Some("starting".to_owned()));
        ReadinessCheck {
            name,
            state: Arc::clone(&self.state),
        }
    }

    /// Serves `/<name>` for the kubelet or a load balancer: 200 if `handler` returns `None` for the query string, and
    /// otherwise 503 with the failure. The endpoint is not authenticated, so the handler must have no side
    /// effects.
    pub fn serve_hook<F>(&self, name: &'static str, handler: impl Fn(&str) -> F + Send + 'static)
    where
        F: Future<Output = Option<Failing>> + Send + 'static,
    {
        let hook = Hook(Box::new(move |query| handler(query).boxed()));
        lock(&self.state).hooks.insert(name, hook);
    }

    /// Calls the handler of `/<name>`, if there is one.
    pub(crate) fn call_hook(&self, name: &str, query: &str) -> Option<BoxFuture<'static, Option<Failing>>> {
        lock(&self.state).hooks.get(name).map(|hook| hook.0(query))
    }

    /// Watches a loop that calls [`Heartbeat::beat`] at least once within `bound`.
    pub fn register_heartbeat(&self, name: impl Into<String>, bound: Duration) -> Heartbeat {
        let mut state = lock(&self.state);
        let id = state.next_heartbeat;
        state.next_heartbeat += 1;
        state.heartbeats.insert(
            id,
            HeartbeatState {
                name: name.into(),
                bound,
                last: Instant::now(),
            },
        );
        Heartbeat {
            id,
            bound,
            state: Arc::clone(&self.state),
        }
    }

    /// The reasons why the process is not ready. Empty if it is ready.
    pub fn readiness_failures(&self) -> Vec<Failing> {
        let state = lock(&self.state);
        if state.stopping {
            return vec![Failing {
                name: "process".to_owned(),
                reason: "stopping".to_owned(),
            }];
        }
        if state.checks.is_empty() && !state.started {
            return vec![Failing {
                name: "process".to_owned(),
                reason: "starting".to_owned(),
            }];
        }
        let failing = |(name, reason): (&String, &Option<String>)| {
            Some(Failing {
                name: name.clone(),
                reason: reason.clone()?,
            })
        };
        state.checks.iter().filter_map(failing).collect()
    }

    /// The loops whose heartbeat is overdue.
    pub fn liveness_failures(&self) -> Vec<Failing> {
        let now = Instant::now();
        let state = lock(&self.state);
        let silent = |beat: &HeartbeatState| {
            let silence = now.saturating_duration_since(beat.last);
            (silence > beat.bound).then(|| Failing {
                name: beat.name.clone(),
                reason: format!(
                    "no heartbeat for {:.1} s (limit {:.1} s)",
                    silence.as_secs_f64(),
                    beat.bound.as_secs_f64()
                ),
            })
        };
        state.heartbeats.values().filter_map(silent).collect()
    }

    /// A handle for work that can end before the process does. [`Health::remove_scoped_checks`] removes the checks added through it.
    pub(crate) fn scope(&self) -> Self {
        Self {
            state: Arc::clone(&self.state),
            added: Arc::default(),
        }
    }

    /// Removes every check that was added through this handle.
    pub(crate) fn remove_scoped_checks(&self) {
        let added = std::mem::take(&mut *self.added.lock().unwrap_or_else(PoisonError::into_inner));
        lock(&self.state).checks.retain(|name, _| !added.contains(name));
    }

    /// Records that the body has returned. A component without checks is now ready.
    pub(crate) fn mark_started(&self) {
        lock(&self.state).started = true;
    }

    /// Marks the process as not ready from now on, regardless of its checks.
    pub(crate) fn mark_stopping(&self) {
        lock(&self.state).stopping = true;
    }
}

impl ReadinessCheck {
    /// Marks the check as passing.
    pub fn set_ready(&self) {
        lock(&self.state).checks.insert(self.name.clone(), None);
    }

    /// Marks the check as failing for `reason`.
    pub fn set_unready(&self, reason: impl Into<String>) {
        lock(&self.state).checks.insert(self.name.clone(), Some(reason.into()));
    }
}

impl Heartbeat {
    /// Records a heartbeat.
    pub fn beat(&self) {
        if let Some(beat) = lock(&self.state).heartbeats.get_mut(&self.id) {
            beat.last = Instant::now();
        }
    }

    /// Awaits something that may legitimately take long, such as the next message, and sends heartbeats meanwhile. Do
    /// not wrap work in it: the heartbeat exists to detect work that hangs.
    pub async fn beat_while_waiting<F: Future>(&self, waiting: F) -> F::Output {
        let mut waiting = pin!(waiting);
        let mut tick = tokio::time::interval((self.bound / 3).max(Duration::from_millis(1)));
        loop {
            tokio::select! {
                biased;
                output = &mut waiting => {
                    self.beat();
                    return output;
                }
                _ = tick.tick() => self.beat(),
            }
        }
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        lock(&self.state).heartbeats.remove(&self.id);
    }
}

/// No code panics while holding the lock, and what it guards has no invariant between fields.
fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(failing: Vec<Failing>) -> Vec<String> {
        failing
            .into_iter()
            .map(|failing| format!("{}: {}", failing.name, failing.reason))
            .collect()
    }

    /// A process is ready when every check is, not before its first check, and never while stopping.
    #[test]
    fn ready_means_every_check() {
        let health = Health::default();
        assert_eq!(names(health.readiness_failures()), ["process: starting"]);
        let [bus, api] = [health.register_check("bus"), health.register_check("api")];
        bus.set_ready();
        assert_eq!(names(health.readiness_failures()), ["api: starting"]);
        api.set_ready();
        assert!(health.readiness_failures().is_empty());
        bus.set_unready("no server answers");
        assert_eq!(names(health.readiness_failures()), ["bus: no server answers"]);
        bus.set_ready();
        assert!(health.readiness_failures().is_empty());
        health.mark_stopping();
        assert_eq!(names(health.readiness_failures()), ["process: stopping"]);
    }

    /// A component without checks is ready once its body has returned.
    #[test]
    fn without_checks_ready_means_started() {
        let health = Health::default();
        health.mark_started();
        assert!(health.readiness_failures().is_empty());
    }

    /// A loop is dead after its bound without a beat, alive again after one, and forgotten when it is dropped.
    #[tokio::test(start_paused = true)]
    async fn a_loop_without_heartbeats_is_not_alive() {
        let health = Health::default();
        let poll = health.register_heartbeat("poll", Duration::from_secs(5));
        tokio::time::advance(Duration::from_secs(5)).await;
        assert!(health.liveness_failures().is_empty());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(
            names(health.liveness_failures()),
            ["poll: no heartbeat for 6.0 s (limit 5.0 s)"]
        );
        poll.beat();
        assert!(health.liveness_failures().is_empty());
        tokio::time::advance(Duration::from_secs(6)).await;
        drop(poll);
        assert!(health.liveness_failures().is_empty());
    }

    /// A long wait for a message does not count as a stall.
    #[tokio::test(start_paused = true)]
    async fn an_idle_loop_is_alive() {
        let health = Health::default();
        let poll = health.register_heartbeat("poll", Duration::from_secs(3));
        let wait = poll.beat_while_waiting(tokio::time::sleep(Duration::from_secs(60)));
        let watch = async {
            for _ in 0..50 {
                tokio::time::sleep(Duration::from_secs(1)).await;
                assert!(health.liveness_failures().is_empty());
            }
        };
        tokio::join!(wait, watch);
    }
}
