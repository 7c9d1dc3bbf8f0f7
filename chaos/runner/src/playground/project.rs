//! One compose project: docker compose as it is installed here, with the settings of this project.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, bail};
use bloodraven_xtask::Workspace;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use super::hardware::Hardware;

/// The compose file.
const FILE: &str = "compose/compose.yaml";
/// The compose file's variable for the image of Bloodraven's programs.
const IMAGE_VARIABLE: &str = "BLOODRAVEN_IMAGE";
/// The profiles of the compose file.
const PROFILES: [&str; 5] = ["valkey", "dragonfly", "observability", "one-site", "judge"];
/// Label of everything that a project makes.
const PROJECT_LABEL: &str = "com.docker.compose.project";
/// How many projects this process has made.
static MADE: AtomicUsize = AtomicUsize::new(0);
/// Lines of each service's log that a failure shows.
const LOG_LINES: &str = "5";

/// What a project has that the compose file alone does not give.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    /// The image of Bloodraven's programs, where it is not the compose file's.
    pub image: Option<String>,
    /// The image that a program of Bloodraven comes back with when its pod is killed, as in an upgrade.
    pub next_image: Option<String>,
    /// Whether a disk and wall clocks can be broken.
    pub hardware: bool,
    /// Whether docker runs no health checks. Nothing acts on them, and they take a tenth of what a group needs.
    pub without_health_checks: bool,
}

/// A project.
#[derive(Debug)]
pub struct Project {
    /// `docker compose`, or `docker-compose` where that is all there is.
    tool: &'static [&'static str],
    file: PathBuf,
    /// Its name; none for the one that the user starts by hand, whose name is in the compose folder.
    name: Option<String>,
    /// Variables of the compose file.
    settings: Vec<(&'static str, String)>,
    /// Where it leaves the way in.
    folder: PathBuf,
    next_image: Option<String>,
    /// What can be broken of its containers alone.
    hardware: Option<Hardware>,
    /// Files that change the compose file, in its folder.
    overrides: Vec<PathBuf>,
    /// Answers of docker that hold until containers are made anew. Asking for them each time took more than the group's own work.
    known: Mutex<BTreeMap<String, String>>,
}

impl Project {
    /// The project that the README's own commands start.
    pub fn of_user(workspace: &Workspace) -> anyhow::Result<Self> {
        Ok(Self {
            tool: tool()?,
            file: workspace.path(FILE),
            name: None,
            settings: Vec::new(),
            folder: workspace.path("compose"),
            next_image: None,
            hardware: None,
            overrides: Vec::new(),
            known: Mutex::default(),
        })
    }

    /// A project beside that one: another name, other ports, another folder.
    pub fn for_test(workspace: &Workspace, extras: &Extras) -> anyhow::Result<Self> {
        let tool = tool()?;
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let name = format!("bloodraven-test-{}-{number}", std::process::id());
        let folder = std::env::temp_dir().join(&name);
        std::fs::create_dir_all(&folder).with_context(|| format!("making {}", folder.display()))?;
        let mut settings = free_ports(&["API_PORT", "NATS_PORT", "MYSQL_PORT", "PROMETHEUS_PORT"])?;
        settings.push(("BLOODRAVEN_FOLDER", folder.display().to_string()));
        settings.extend(extras.image.clone().map(|image| (IMAGE_VARIABLE, image)));
        let hardware = extras.hardware.then(|| Hardware::make(&folder)).transpose();
        let hardware = hardware.inspect_err(|_| drop(std::fs::remove_dir_all(&folder)))?;
        let unchecked = extras
            .without_health_checks
            .then(|| without_health_checks(&workspace.path(FILE)))
            .transpose()?;
        let mut overrides = Vec::new();
        for content in hardware.iter().map(Hardware::compose_file).chain(unchecked) {
            // JSON is YAML.
            let file = folder.join(format!("override-{}.json", overrides.len()));
            std::fs::write(&file, content.to_string()).with_context(|| format!("writing {}", file.display()))?;
            overrides.push(file);
        }
        Ok(Self {
            tool,
            file: workspace.path(FILE),
            name: Some(name),
            settings,
            folder,
            next_image: extras.next_image.clone(),
            hardware,
            overrides,
            known: Mutex::default(),
        })
    }

    /// What can be broken of its containers alone.
    pub fn hardware(&self) -> anyhow::Result<&Hardware> {
        self.hardware
            .as_ref()
            .context("this project has no disk and no clocks of its own")
    }

    /// The name of a network or volume of this project.
    pub fn scoped(&self, name: &str) -> String {
        format!("{}_{name}", self.name.as_deref().unwrap_or("bloodraven"))
    }

    /// Where it leaves the way in.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Starts everything but these services, and returns when all that others wait for is ready.
    pub fn up(&self, without: &[&str]) -> anyhow::Result<()> {
        let none = without.iter().map(|service| format!("--scale={service}=0"));
        let arguments = ["up", "--detach"].map(str::to_owned).into_iter().chain(none);
        let status = self.command(arguments).status().context("running docker compose")?;
        if !status.success() {
            bail!(
                "docker compose up ended with {status}; where images are missing and no registry is reached, \
                 `cargo xtask images --from-packages` makes them all"
            );
        }
        Ok(())
    }

    /// Whether its programs come back with another image.
    pub const fn is_upgraded(&self) -> bool {
        self.next_image.is_some()
    }

    /// Starts a service's container anew with the next image, when there is one and the service has Bloodraven's image.
    pub fn upgrade(&self, service: &str) -> anyhow::Result<bool> {
        let Some(image) = &self.next_image else {
            return Ok(false);
        };
        let runs = docker(["inspect", "--format", "{{.Config.Image}}", &self.container(service)?])?;
        let own = self.settings.iter().find(|(name, _)| *name == IMAGE_VARIABLE);
        if own.is_none_or(|(_, own)| runs.trim() != own) {
            return Ok(false);
        }
        let mut command = self.command(["up", "--detach", "--no-deps", "--force-recreate", service]);
        let output = command.env(IMAGE_VARIABLE, image).output();
        checked("docker compose up", output.context("running docker compose")?)?;
        Ok(true)
    }

    /// Ends everything and removes its volumes.
    pub fn down(&self) -> anyhow::Result<()> {
        // Services of profiles that are not asked for would stay.
        let profiles = PROFILES.into_iter().flat_map(|profile| ["--profile", profile]);
        let arguments = ["down", "--volumes", "--remove-orphans", "--timeout", "20"];
        let output = self
            .command(profiles.chain(arguments))
            .output()
            .context("running docker compose")?;
        checked("docker compose down", output)?;
        self.hardware.as_ref().map_or(Ok(()), Hardware::empty)
    }

    /// Ends everything for good.
    pub fn remove(&self) -> anyhow::Result<()> {
        let down = self.down();
        let given_back = self.hardware.as_ref().map_or(Ok(()), Hardware::remove);
        down.and(given_back)?;
        if self.name.is_some() {
            std::fs::remove_dir_all(&self.folder).with_context(|| format!("removing {}", self.folder.display()))?;
        }
        Ok(())
    }

    /// An error when docker still has something of this project.
    pub fn check_gone(&self) -> anyhow::Result<()> {
        let Some(name) = &self.name else { return Ok(()) };
        let filter = format!("label={PROJECT_LABEL}={name}");
        for kind in [&["ps", "--all"][..], &["network", "ls"], &["volume", "ls"]] {
            let left = docker(kind.iter().copied().chain(["--quiet", "--filter", &filter]))?;
            if !left.trim().is_empty() {
                bail!(
                    "`docker {}` still shows something of {name}: {}",
                    kind.join(" "),
                    left.trim()
                );
            }
        }
        Ok(())
    }

    /// Runs a verb of docker compose and gives what it prints.
    pub fn compose<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> anyhow::Result<String> {
        let mut command = self.command(arguments);
        let shown = format!("{command:?}");
        checked(&shown, command.output().context("running docker compose")?)
    }

    /// The id of a service's container, whether it runs or not.
    pub fn container(&self, service: &str) -> anyhow::Result<String> {
        let name = self.name.as_deref().unwrap_or("bloodraven");
        let project = format!("label={PROJECT_LABEL}={name}");
        let service_label = format!("label=com.docker.compose.service={service}");
        let ids = self.ask_once(&[
            "ps",
            "--all",
            "--quiet",
            "--no-trunc",
            "--filter",
            &project,
            "--filter",
            &service_label,
        ])?;
        let id = ids
            .lines()
            .next()
            .with_context(|| format!("{service} has no container"))?;
        Ok(id.to_owned())
    }

    /// Where the host finds the files of a volume. Only root may look there.
    pub fn volume(&self, name: &str) -> anyhow::Result<PathBuf> {
        let said = self.ask_once(&["volume", "inspect", "--format", "{{.Mountpoint}}", &self.scoped(name)])?;
        Ok(PathBuf::from(said.trim()))
    }

    /// Where the host finds a port of a service.
    pub fn published(&self, service: &str, port: &str) -> anyhow::Result<String> {
        let said = self.ask_once(&["port", &self.container(service)?, port])?;
        Ok(said.trim().to_owned())
    }

    /// Asks docker for what stays the same as long as the containers do.
    pub(super) fn ask_once(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let question = arguments.join(" ");
        if let Some(answer) = self.known().get(&question) {
            return Ok(answer.clone());
        }
        let answer = docker(arguments)?;
        self.known().insert(question, answer.clone());
        Ok(answer)
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prints how the containers are, and the end of what those said that are not well.
    pub fn tell_logs(&self) {
        let _ = self.command(["ps", "--all"]).status();
        let _ = self.command(["logs", "--tail", LOG_LINES, "--no-color"]).status();
    }

    fn command<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Command {
        // Any verb of docker compose may make containers anew.
        self.known().clear();
        let mut words = self.tool.iter();
        let mut command = Command::new(words.next().copied().unwrap_or("docker"));
        command.args(words).arg("--file").arg(&self.file);
        for file in &self.overrides {
            command.arg("--file").arg(file);
        }
        if let Some(name) = &self.name {
            command.args(["--project-name", name]);
        }
        command.args(arguments).stdin(Stdio::null());
        command.envs(self.settings.iter().map(|(name, value)| (name, value)));
        command
    }
}

/// What switches off the health check of every service of a compose file.
fn without_health_checks(file: &Path) -> anyhow::Result<Value> {
    let reading = || format!("reading {}", file.display());
    let content: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(file).with_context(reading)?).with_context(reading)?;
    let all = content
        .get("services")
        .and_then(Value::as_object)
        .with_context(reading)?;
    let checked = all
        .iter()
        .filter(|(_, service)| service.pointer("/healthcheck/test").is_some());
    // docker-compose 1.29 refuses to disable a check that has other settings, so the first one never comes.
    let services: Value = checked
        .map(|(name, _)| (name, json!({ "healthcheck": { "interval": "240h" } })))
        .collect();
    Ok(json!({ "services": services }))
}

/// Gives each variable a free port. Docker would take another one whenever the container is started again.
fn free_ports(variables: &[&'static str]) -> anyhow::Result<Vec<(&'static str, String)>> {
    let listen = |_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    // All of them are held until each variable has one.
    let held: Result<Vec<_>, _> = variables.iter().map(listen).collect();
    let held = held.context("looking for a free port")?;
    let ports = variables.iter().zip(&held).map(|(name, listener)| {
        let address = listener.local_addr().context("looking for a free port")?;
        Ok((*name, address.port().to_string()))
    });
    ports.collect()
}

/// Works with a project of its own, and ends it however that went: neither Ctrl-C nor a plain kill leaves anything.
pub fn with_project<T>(
    workspace: &Workspace,
    extras: &Extras,
    work: impl AsyncFnOnce(&Project) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let project = Project::for_test(workspace, extras)?;
    let runtime = tokio::runtime::Runtime::new().context("starting the runtime")?;
    let done = runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt()).context("listening for Ctrl-C")?;
        let mut terminate = signal(SignalKind::terminate()).context("listening for SIGTERM")?;
        tokio::select! {
            done = work(&project) => done,
            _ = interrupt.recv() => bail!("interrupted"),
            _ = terminate.recv() => bail!("interrupted"),
        }
    });
    if done.is_err() {
        project.tell_logs();
    }
    let ended = project.remove().and_then(|()| project.check_gone());
    let done = done?;
    ended?;
    Ok(done)
}

/// Runs docker and gives what it prints.
pub fn docker<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> anyhow::Result<String> {
    let mut command = Command::new("docker");
    command.args(arguments);
    let shown = format!("{command:?}");
    checked(&shown, command.output().context("running docker")?)
}

/// What a command printed, or an error with its last words.
pub fn checked(command: &str, output: Output) -> anyhow::Result<String> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    bail!("{command} ended with {}: {}", output.status, said.trim())
}

/// Which docker compose there is.
fn tool() -> anyhow::Result<&'static [&'static str]> {
    let answers = |words: &[&str]| {
        let mut words = words.iter();
        let mut command = Command::new(words.next().copied().unwrap_or_default());
        let output = command.args(words).output();
        output.is_ok_and(|output| output.status.success())
    };
    if !answers(&["docker", "version"]) {
        bail!("docker is not installed or does not answer: see `docker version`");
    }
    let tools: [&'static [&'static str]; 2] = [&["docker", "compose"], &["docker-compose"]];
    let found = tools
        .into_iter()
        .find(|tool| answers(&[*tool, &["version"][..]].concat()));
    found.context("docker has no compose: install its plugin (https://docs.docker.com/compose/install)")
}
