//! Kills, pauses and starts controllers, and reads their logs and admin endpoints.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{MutexGuard, PoisonError};

use futures::future::try_join_all;
use nix::sys::signal::Signal;

use crate::error::StackError;
use crate::files;
use crate::logs::{self, LogLine};
use crate::process::{Plan, Process};
use crate::program::Component;
use crate::replicas::Replica;
use crate::stack::{Slot, Stack};
use crate::users::PasswordFile;

impl Stack {
    /// Simulates a crash by killing all replicas of a controller.
    ///
    /// # Errors
    /// If the controller is not running.
    pub async fn kill(&self, program: Component) -> Result<(), StackError> {
        self.kill_where(program, |_| true).await
    }

    pub(crate) async fn kill_where(&self, program: Component, which: impl Fn(usize) -> bool) -> Result<(), StackError> {
        let processes = self.take(program, which)?;
        let killing =
            tokio::task::spawn_blocking(move || processes.into_iter().for_each(|(_, process)| process.kill()));
        killing
            .await
            .map_err(|error| StackError::io("kill", Path::new(program.name()), error.into()))
    }

    /// Shuts down all replicas of a controller gracefully and waits for them to exit.
    ///
    /// # Errors
    /// If the controller is not running, exits with an error, or does not stop in time.
    pub async fn stop(&self, program: Component) -> Result<(), StackError> {
        try_join_all(
            self.take(program, |_| true)?
                .into_iter()
                .map(|(_, process)| process.stop()),
        )
        .await
        .map(drop)
    }

    /// Starts all stopped replicas of a controller and waits until they are ready.
    ///
    /// # Errors
    /// If no replica is stopped, or a replica fails to start.
    pub async fn start(&self, program: Component) -> Result<(), StackError> {
        let idle: Vec<(usize, Plan)> = {
            let processes = self.lock();
            let slots = processes.get(&program).map(Vec::as_slice).unwrap_or_default();
            let idle = slots.iter().enumerate().filter(|(_, slot)| slot.process.is_none());
            idle.map(|(index, slot)| (index, slot.plan.clone())).collect()
        };
        if idle.is_empty() {
            return Err(StackError::State {
                program,
                state: "is already running or is not part of this stack",
            });
        }
        let started = try_join_all(idle.into_iter().map(async |(index, plan)| {
            let mut process = Process::start(&plan)?;
            process.await_ready().await?;
            Ok::<_, StackError>((index, process))
        }))
        .await?;
        let mut processes = self.lock();
        for (index, process) in started {
            if let Some(slot) = processes.get_mut(&program).and_then(|slots| slots.get_mut(index)) {
                slot.process = Some(process);
            }
        }
        Ok(())
    }

    /// Kills and restarts a controller.
    ///
    /// # Errors
    /// As [`Stack::kill`] and [`Stack::start`].
    pub async fn restart(&self, program: Component) -> Result<(), StackError> {
        self.kill(program).await?;
        self.start(program).await
    }

    /// Freezes all replicas of a controller with `SIGSTOP`.
    ///
    /// # Errors
    /// If the controller is not running.
    pub fn pause(&self, program: Component) -> Result<(), StackError> {
        self.signal(program, |_| true, Signal::SIGSTOP)
    }

    /// Resumes a frozen controller with `SIGCONT`.
    ///
    /// # Errors
    /// If the controller is not running.
    pub fn resume(&self, program: Component) -> Result<(), StackError> {
        self.signal(program, |_| true, Signal::SIGCONT)
    }

    /// Replaces the password in a file, as an administrator would. The controllers reload it automatically.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn replace_password(&self, file: PasswordFile, password: &str) -> Result<(), StackError> {
        files::write_private(&file.path(self.dir()), password)
    }

    /// The PIDs of a controller's running replicas.
    #[must_use]
    pub fn pids(&self, program: Component) -> Vec<u32> {
        let processes = self.lock();
        let slots = processes.get(&program).into_iter().flatten();
        slots
            .filter_map(|slot| slot.process.as_ref().map(Process::pid))
            .collect()
    }

    /// Fetches an admin endpoint, such as `/metrics`, from the first replica.
    ///
    /// # Errors
    /// If the replica is not running or does not respond.
    pub async fn fetch_admin(&self, program: Component, path: &str) -> Result<String, StackError> {
        self.fetch_replica_admin(Replica { program, number: 0 }, path).await
    }

    /// All log lines of a controller, across replicas and restarts.
    #[must_use]
    pub fn logs(&self, program: Component) -> Vec<LogLine> {
        let plans: Vec<Plan> = self
            .lock()
            .get(&program)
            .into_iter()
            .flatten()
            .map(|slot| slot.plan.clone())
            .collect();
        plans
            .iter()
            .flat_map(|plan| logs::read(program, &plan.log, 0))
            .collect()
    }

    /// All errors that the components have logged.
    #[must_use]
    pub fn errors(&self) -> Vec<LogLine> {
        self.log_check.errors()
    }

    pub(crate) fn log_files(&self) -> Vec<(Component, PathBuf)> {
        let (processes, sidecars) = (self.lock(), self.sidecar_slots());
        let slots = processes.values().flatten().chain(sidecars.values());
        slots.map(|slot| (slot.plan.program, slot.plan.log.clone())).collect()
    }

    /// Checks that no controller has exited unexpectedly.
    ///
    /// # Errors
    /// `Ended`, with the log tail, for the first controller that has exited.
    pub fn check_running(&self) -> Result<(), StackError> {
        let mut processes = self.lock();
        let mut running = processes
            .values_mut()
            .flatten()
            .filter_map(|slot| slot.process.as_mut());
        running.try_for_each(Process::check_running)
    }

    pub(crate) fn signal(
        &self,
        program: Component,
        which: impl Fn(usize) -> bool,
        signal: Signal,
    ) -> Result<(), StackError> {
        let processes = self.lock();
        let slots = processes.get(&program).into_iter().flatten().enumerate();
        let mut running = slots
            .filter(|(index, _)| which(*index))
            .filter_map(|(_, slot)| slot.process.as_ref())
            .peekable();
        if running.peek().is_none() {
            return Err(StackError::State {
                program,
                state: "is not running",
            });
        }
        running.for_each(|process| process.signal(signal));
        Ok(())
    }

    /// Takes running replicas out of their slots.
    pub(crate) fn take(
        &self,
        program: Component,
        which: impl Fn(usize) -> bool,
    ) -> Result<Vec<(usize, Process)>, StackError> {
        let mut processes = self.lock();
        let slots = processes.get_mut(&program).into_iter().flatten().enumerate();
        let taken: Vec<_> = slots
            .filter(|(index, _)| which(*index))
            .filter_map(|(index, slot)| Some((index, slot.process.take()?)))
            .collect();
        if taken.is_empty() {
            return Err(StackError::State {
                program,
                state: "is not running",
            });
        }
        Ok(taken)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<Component, Vec<Slot>>> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
