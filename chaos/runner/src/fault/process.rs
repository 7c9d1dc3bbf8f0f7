//! Pods and containers that die, stay away or stand still.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::breakage::Breakage;
use crate::playground::{Pods, Project, docker};
use crate::scenario::Shape;
use crate::scenario::object::{PodAction, PodChaos};

/// How long a container may take until another has taken its place.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two looks.
const INTERVAL: Duration = Duration::from_millis(100);

/// What happens to some containers.
struct Away<'a> {
    project: &'a Project,
    services: Vec<String>,
    /// Their containers, looked up before: docker takes longer for that than a short run lasts.
    containers: Vec<String>,
    how: How,
    /// What docker said of them before.
    before: Vec<State>,
    /// Whether they have to be brought back.
    is_away: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum How {
    /// They are asked to end, and killed when they take longer than this. Docker starts them again, as the kubelet does.
    Ended(Duration),
    /// They are killed, and stay away.
    Stopped,
    /// They stand still.
    Frozen,
}

/// A container at one moment.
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
) -> anyhow::Result<Box<dyn Breakage + 'a>> {
    let mut services = Vec::new();
    for pod in pods.select(&chaos.selector, chaos.mode)? {
        let named = pod.containers.iter().filter(|(name, _)| match chaos.action {
            PodAction::PodKill | PodAction::PodFailure => true,
            PodAction::ContainerKill => chaos.container_names.contains(name),
        });
        services.extend(named.map(|(_, service)| service.clone()));
    }
    if services.is_empty() {
        bail!("containerNames: none of {:?} is there", chaos.container_names);
    }
    let how = match (chaos.action, shape) {
        (_, Shape::Frozen) => How::Frozen,
        (_, Shape::Killed) => How::Ended(Duration::ZERO),
        (_, Shape::Stopped) | (PodAction::PodFailure, _) => How::Stopped,
        (PodAction::PodKill | PodAction::ContainerKill, _) => How::Ended(Duration::from_secs(chaos.grace_period)),
    };
    let containers = containers(project, &services)?;
    Ok(Box::new(Away {
        before: states(&containers)?,
        project,
        services,
        containers,
        how,
        is_away: false,
    }))
}

impl Away<'_> {
    /// The containers that have their places now: an upgrade makes others.
    fn containers(&self) -> anyhow::Result<Vec<String>> {
        containers(self.project, &self.services)
    }
}

fn containers(project: &Project, services: &[String]) -> anyhow::Result<Vec<String>> {
    services.iter().map(|service| project.container(service)).collect()
}

impl Breakage for Away<'_> {
    fn begin(&mut self) -> anyhow::Result<()> {
        match self.how {
            How::Ended(grace) => {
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
            How::Stopped => {
                self.is_away = true;
                all("kill", &self.containers)
            }
            How::Frozen => {
                self.is_away = true;
                all("pause", &self.containers)
            }
        }
    }

    fn prove(&mut self) -> anyhow::Result<()> {
        let is_so = |(before, now): (&State, &State)| match self.how {
            How::Ended(_) => now.status == "running" && now.started != before.started,
            How::Stopped => now.status == "exited",
            How::Frozen => now.status == "paused",
        };
        let began = Instant::now();
        let mut patience = match self.how {
            How::Ended(grace) => Some(grace).filter(|grace| !grace.is_zero()),
            How::Stopped | How::Frozen => None,
        };
        loop {
            let now = states(&self.containers()?)?;
            if self.before.iter().zip(&now).all(is_so) {
                return Ok(());
            }
            if patience.take_if(|grace| began.elapsed() > *grace).is_some() {
                for state in now.iter().filter(|state| self.before.contains(state)) {
                    // It may have ended in this moment.
                    let _ = state.send(Signal::SIGKILL);
                }
            }
            if began.elapsed() > PATIENCE {
                bail!("docker says {now:?} after {PATIENCE:?}");
            }
            std::thread::sleep(INTERVAL);
        }
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        if !self.is_away {
            return Ok(());
        }
        match self.how {
            How::Ended(_) => {}
            How::Stopped => all("start", &self.containers()?)?,
            How::Frozen => wake(&self.containers()?)?,
        }
        self.is_away = false;
        Ok(())
    }
}

impl State {
    /// Sends its process a signal. Past docker: its own way takes so long that a short run is over by then.
    fn send(&self, signal: Signal) -> anyhow::Result<()> {
        // To a process 0 it would go to the runner and all that it has started.
        if self.pid == 0 {
            bail!("it does not run");
        }
        kill(Pid::from_raw(self.pid), signal).with_context(|| format!("sending {signal} to process {}", self.pid))
    }
}

/// A pod wakes as a whole: its sidecar does not sleep on for as long as docker takes for each of the others.
fn wake(containers: &[String]) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let woken: Vec<_> = containers
            .iter()
            .map(|container| scope.spawn(move || docker(["unpause", container])))
            .collect();
        woken.into_iter().try_for_each(|one| match one.join() {
            Ok(woken) => woken.map(drop),
            Err(_) => bail!("waking a container ended in a panic"),
        })
    })
}

fn all(verb: &str, containers: &[String]) -> anyhow::Result<()> {
    docker([verb].into_iter().chain(containers.iter().map(String::as_str))).map(drop)
}

fn states(containers: &[String]) -> anyhow::Result<Vec<State>> {
    let question = [
        "inspect",
        "--format",
        "{{.State.Status}} {{.State.Pid}} {{.State.StartedAt}}",
    ];
    let said = docker(question.into_iter().chain(containers.iter().map(String::as_str)))?;
    let state = |line: &str| {
        let mut words = line.split(' ').map(str::to_owned);
        let (status, pid, started) = (words.next()?, words.next()?.parse().ok()?, words.next()?);
        Some(State { status, pid, started })
    };
    let states = said
        .lines()
        .map(|line| state(line).with_context(|| format!("docker says {line:?}")));
    states.collect()
}
