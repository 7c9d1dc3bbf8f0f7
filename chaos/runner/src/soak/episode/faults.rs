//! Keeps track of the steps that are in effect, and restarts processes as a kubelet would.

use std::time::{Duration, Instant};

use bloodraven_stack::StackError;
use bloodraven_stack::lab::{ProcessName, ProcessState};

use super::Episode;
use crate::soak::inject::{self, Undo};
use crate::soak::step::{Action, Step};

/// The lab restarts a server after a clone. This delay keeps the test from starting a second one at that moment.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// The scope at whose end a step is undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Episode,
    Round,
}

/// A step that has not been undone yet.
pub(super) struct ActiveStep {
    pub(super) step: Step,
    pub(super) site: String,
    pub(super) scope: Scope,
    until: Option<Instant>,
    undo: Undo,
}

impl Episode<'_> {
    /// Executes steps. One that the server or the plugin refuses is skipped: that is a legitimate response to it.
    pub(super) async fn apply(&mut self, steps: &[Step], scope: Scope) -> anyhow::Result<()> {
        // Roles are resolved first, so that all steps mean the same sites even if the first one causes a failover.
        let sites = steps.iter().map(|step| self.bed.site(step.role));
        for (&step, site) in steps.iter().zip(sites.collect::<anyhow::Result<Vec<_>>>()?) {
            self.wait(step.delay).await?;
            let is_promised = self.is_failover_promised(step, steps.len() == 1).await?;
            self.is_primary_sound &= step.is_harmless();
            match Box::pin(inject::apply(self.bed, step.action, &site)).await {
                Ok(undo) => {
                    self.log(format!("[{site}] {step}"));
                    let until = step.duration.map(|duration| Instant::now() + duration);
                    self.active.push(ActiveStep {
                        step,
                        site,
                        scope,
                        until,
                        undo,
                    });
                }
                Err(error) => self.log(format!("[{site}] skipped: {step}: {error:#}")),
            }
            self.may_be_alone |= self.are_all_replicas_hindered()?;
            self.last_disturbance = Instant::now();
            self.promised_at = is_promised.then_some(self.last_disturbance);
        }
        Ok(())
    }

    pub(super) async fn undo(&mut self, scope: Scope) {
        self.undo_where(|active| active.scope == scope).await;
    }

    pub(super) async fn undo_due_steps(&mut self) {
        let now = Instant::now();
        self.undo_where(|active| active.until.is_some_and(|until| until <= now))
            .await;
    }

    pub(super) fn has_timed_steps(&self) -> bool {
        self.active.iter().any(|active| active.until.is_some())
    }

    /// Undoes the latest step first, so that a server runs again before its settings are restored.
    pub(super) async fn undo_where(&mut self, is_selected: impl Fn(&ActiveStep) -> bool) {
        let selected: Vec<ActiveStep> = self.active.extract_if(.., |active| is_selected(active)).collect();
        for ActiveStep { step, site, undo, .. } in selected.into_iter().rev() {
            if matches!(undo, Undo::Nothing) {
                continue;
            }
            let is_cause = !step.action.cause_keywords().is_empty();
            self.has_former_cause |= is_cause;
            match Box::pin(undo.run(self.bed, &site)).await {
                Ok(()) => self.log(format!("[{site}] undone: {step}")),
                Err(error) => {
                    self.log(format!("[{site}] not undone: {step}: {error:#}"));
                    self.outcome.is_group_reusable = false;
                    self.has_lasting_cause |= is_cause;
                }
            }
            self.last_disturbance = Instant::now();
        }
    }

    /// A sidecar kills a server that it cannot fence, and a controller may exit when it loses its leader Lease.
    pub(super) async fn restart_exited_processes(&mut self) -> anyhow::Result<()> {
        let stack = &self.bed.stack;
        if let Err(StackError::Exited { program, status, .. }) = stack.check_running() {
            self.log(format!("restarting {program}, which exited with {status}"));
            stack.restart(program).await?;
            self.last_ready_excuse = Instant::now();
        }
        for site in self.bed.sites() {
            let server = ProcessName::mysql(&site);
            let is_held_down = |active: &ActiveStep| {
                active.site == site && matches!(active.step.action, Action::KillServer | Action::FreezeServer)
            };
            if self.active.iter().any(is_held_down) || stack.lab().process_state(&server)? != ProcessState::Stopped {
                self.exited_servers.remove(&site);
            } else if self
                .exited_servers
                .entry(site.clone())
                .or_insert_with(Instant::now)
                .elapsed()
                > RESTART_DELAY
            {
                self.log(format!("[{site}] restarting mysqld, which has exited"));
                self.bed.start_server(&site).await?;
            }
        }
        Ok(())
    }
}
