//! Faults that kill, stop or freeze pods and containers.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::injectable::InjectableFault;
use crate::environment::{Pods, Project, docker};
use crate::scenario::Shape;
use crate::scenario::object::{PodAction, PodChaos};

/// The timeout for a container to be replaced.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A process fault on a set of containers.
struct ProcessFault<'a> {
    project: &'a Project,
    services: Vec<String>,
    /// The containers, resolved in advance because Docker's lookup takes longer than a short run.
    containers: Vec<String>,
    how: FaultMode,
    /// The containers' states before the fault.
    before: Vec<State>,
    /// Whether the containers must be restored.
    is_away: bool,
    /// The thread that waits for a clean shutdown.
    shutdown: Option<JoinHandle<anyhow::Result<()>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FaultMode {
    /// The containers are asked to stop, and are killed after this grace period. Docker restarts them, as the kubelet
    /// would.
    Terminated(Duration),
    /// The containers are asked to stop, are killed after their own grace periods, and stay down.
    ShutDown,
    /// The containers are killed and stay down.
    Stopped,
    /// The containers are frozen.
    Frozen,
}

/// A snapshot of a container's state.
#[derive(Clone, Debug, PartialEq, Eq)]
struct State {
    status: String,
    pid: i32,
    started: String,
}

pub(super) fn prepare<'a>(
    project: &'a Project,
    pods: &Pods,
    chaos: &PodChaos,
    shape: Shape,
) -> anyhow::Result<Box<dyn InjectableFault + 'a>> {
    let mut services = Vec::new();
    for pod in pods.select(&chaos.selector, chaos.mode)? {
        let named = pod.containers.iter().filter(|(name, _)| match chaos.action {
            PodAction::PodKill | PodAction::PodFailure => true,
            PodAction::ContainerKill => chaos.container_names.contains(name),
        });
        services.extend(named.map(|(_, service)| service.clone()));
    }
    if services.is_empty() {
        bail!("containerNames: none of {:?} exists", chaos.container_names);
    }
    let how = match (chaos.action, shape) {
        (_, Shape::Frozen) => FaultMode::Frozen,
        (_, Shape::Killed) => FaultMode::Terminated(Duration::ZERO),
        (_, Shape::Stopped) => FaultMode::Stopped,
        (PodAction::PodFailure, _) => FaultMode::ShutDown,
        (PodAction::PodKill | PodAction::ContainerKill, _) => {
            FaultMode::Terminated(Duration::from_secs(chaos.grace_period))
        }
    };
    let containers = containers(project, &services)?;
    Ok(Box::new(ProcessFault {
        before: states(&containers)?,
        project,
        services,
        containers,
        how,
        is_away: false,
        shutdown: None,
    }))
}

impl ProcessFault<'_> {
    /// Returns the services' current containers, which an upgrade replaces.
    fn containers(&self) -> anyhow::Result<Vec<String>> {
        containers(self.project, &self.services)
    }

    fn await_shutdown(&mut self) -> anyhow::Result<()> {
        let Some(thread) = self.shutdown.take() else {
            return Ok(());
        };
        thread
            .join()
            .map_err(|_| anyhow!("a thread panicked while stopping containers"))?
    }
}

fn containers(project: &Project, services: &[String]) -> anyhow::Result<Vec<String>> {
    services.iter().map(|service| project.container(service)).collect()
}

impl InjectableFault for ProcessFault<'_> {
    fn inject(&mut self) -> anyhow::Result<()> {
        match self.how {
            FaultMode::Terminated(grace) => {
                let signal = if grace.is_zero() {
                    Signal::SIGKILL
                } else {
                    Signal::SIGTERM
                };
                for (service, state) in self.services.iter().zip(&self.before) {
                    if !self.project.upgrade(service)? {
                        state.send(signal).with_context(|| service.clone())?;
                    }
                }
                Ok(())
            }
            FaultMode::ShutDown => {
                self.is_away = true;
                // `docker stop` returns only when the containers have exited, which must not delay the other faults.
                let containers = self.containers.clone();
                self.shutdown = Some(std::thread::spawn(move || run_docker_on_all("stop", &containers)));
                Ok(())
            }
            FaultMode::Stopped => {
                self.is_away = true;
                run_docker_on_all("kill", &self.containers)
            }
            FaultMode::Frozen => {
                self.is_away = true;
                run_docker_on_all("pause", &self.containers)
            }
        }
    }

    fn verify(&mut self) -> anyhow::Result<()> {
        self.await_shutdown()?;
        let is_so = |(before, now): (&State, &State)| match self.how {
            FaultMode::Terminated(_) => now.status == "running" && now.started != before.started,
            FaultMode::ShutDown | FaultMode::Stopped => now.status == "exited",
            FaultMode::Frozen => now.status == "paused",
        };
        let began = Instant::now();
        let mut grace_period = match self.how {
            FaultMode::Terminated(grace) => Some(grace).filter(|grace| !grace.is_zero()),
            FaultMode::ShutDown | FaultMode::Stopped | FaultMode::Frozen => None,
        };
        loop {
            let now = states(&self.containers()?)?;
            if self.before.iter().zip(&now).all(is_so) {
                return Ok(());
            }
            if grace_period.take_if(|grace| began.elapsed() > *grace).is_some() {
                for state in now.iter().filter(|state| self.before.contains(state)) {
                    // The container may have just exited.
                    let _ = state.send(Signal::SIGKILL);
                }
            }
            if began.elapsed() > RESTART_TIMEOUT {
                bail!("Docker reports {now:?} after {RESTART_TIMEOUT:?}");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn remove(&mut self) -> anyhow::Result<()> {
        if !self.is_away {
            return Ok(());
        }
        let shutdown = self.await_shutdown();
        match self.how {
            FaultMode::Terminated(_) => {}
            FaultMode::ShutDown | FaultMode::Stopped => run_docker_on_all("start", &self.containers()?)?,
            FaultMode::Frozen => resume(&self.containers()?)?,
        }
        self.is_away = false;
        shutdown
    }
}

impl State {
    /// Signals the container's process directly, because a short run would complete before Docker delivered the signal.
    fn send(&self, signal: Signal) -> anyhow::Result<()> {
        // A signal to PID 0 would go to the runner's whole process group.
        if self.pid == 0 {
            bail!("the container is not running");
        }
        kill(Pid::from_raw(self.pid), signal).with_context(|| format!("sending {signal} to process {}", self.pid))
    }
}

/// Resumes the containers in parallel, so that a pod's sidecar does not stay frozen while Docker resumes the others.
fn resume(containers: &[String]) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let woken: Vec<_> = containers
            .iter()
            .map(|container| scope.spawn(move || docker(["unpause", container])))
            .collect();
        woken.into_iter().try_for_each(|one| match one.join() {
            Ok(woken) => woken.map(drop),
            Err(_) => bail!("a thread panicked while resuming a container"),
        })
    })
}

fn run_docker_on_all(verb: &str, containers: &[String]) -> anyhow::Result<()> {
    docker([verb].into_iter().chain(containers.iter().map(String::as_str))).map(drop)
}

fn states(containers: &[String]) -> anyhow::Result<Vec<State>> {
    let arguments = [
        "inspect",
        "--format",
        "{{.State.Status}} {{.State.Pid}} {{.State.StartedAt}}",
    ];
    let response = docker(arguments.into_iter().chain(containers.iter().map(String::as_str)))?;
    let state = |line: &str| {
        let mut words = line.split(' ').map(str::to_owned);
        let (status, pid, started) = (words.next()?, words.next()?.parse().ok()?, words.next()?);
        Some(State { status, pid, started })
    };
    let states = response
        .lines()
        .map(|line| state(line).with_context(|| format!("unexpected output from Docker: {line:?}")));
    states.collect()
}
