//! A Compose project: the installed Docker Compose, with this project's settings.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, bail};
use bloodraven_tasks::Workspace;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use super::hardware::Hardware;

/// The compose file.
const COMPOSE_FILE: &str = "compose/compose.yaml";
/// The Compose file's variable for the Bloodraven image.
const IMAGE_VARIABLE: &str = "BLOODRAVEN_IMAGE";
/// The Compose file's variable for the image with the helper services and the ledger.
const TOOLS_IMAGE_VARIABLE: &str = "BLOODRAVEN_TOOLS_IMAGE";
/// The environment variable that selects a Compose executable.
const COMPOSE_VARIABLE: &str = "BLOODRAVEN_COMPOSE";
/// The profiles of the compose file.
const PROFILES: [&str; 6] = ["valkey", "dragonfly", "observability", "backup", "one-site", "judge"];
const PROXY_SERVICE: &str = "proxy";
/// The label on every resource that a project creates.
const PROJECT_LABEL: &str = "com.docker.compose.project";
/// The number of projects that this process has created.
static PROJECT_COUNT: AtomicUsize = AtomicUsize::new(0);
/// Lines of each service's log that a failure shows.
const LOG_LINES: &str = "5";

/// Options that extend the Compose file.
#[derive(Clone, Debug, Default)]
pub struct ProjectOptions {
    /// Overrides the Compose file's Bloodraven image.
    pub image: Option<String>,
    /// The image with which a Bloodraven component restarts after its pod is killed, as in an upgrade.
    pub next_image: Option<String>,
    /// Whether disk and clock faults can be injected.
    pub hardware: bool,
    /// Whether to disable Docker health checks. Nothing acts on them, and they account for a tenth of a group's load.
    pub without_health_checks: bool,
    /// Whether `ord` stays a candidate. Otherwise it is `DisasterRecovery`, so that a scenario knows which site is promoted.
    pub three_candidates: bool,
}

/// A project.
#[derive(Debug)]
pub struct Project {
    /// The Compose executable and its leading arguments.
    tool: Vec<OsString>,
    file: PathBuf,
    /// The project name. `None` for the project that the user starts manually, which is named in the compose directory.
    name: Option<String>,
    /// Variables of the compose file.
    settings: Vec<(&'static str, String)>,
    /// The directory to which the project writes its access files.
    dir: PathBuf,
    next_image: Option<String>,
    /// The project's dedicated disk and clocks.
    hardware: Option<Hardware>,
    /// Compose override files in the project's directory.
    overrides: Vec<PathBuf>,
    /// Cached Docker responses, valid until containers are recreated. Querying every time costs more than running the
    /// group.
    known: Mutex<BTreeMap<String, String>>,
}

impl Project {
    /// The project that the README's own commands start.
    pub fn for_user(workspace: &Workspace) -> anyhow::Result<Self> {
        Ok(Self {
            tool: compose_command()?,
            file: workspace.path(COMPOSE_FILE),
            name: None,
            settings: Vec::new(),
            dir: workspace.path("compose"),
            next_image: None,
            hardware: None,
            overrides: Vec::new(),
            known: Mutex::default(),
        })
    }

    /// Creates a separate project with its own name, ports and directory.
    pub fn for_test(workspace: &Workspace, extras: &ProjectOptions) -> anyhow::Result<Self> {
        let tool = compose_command()?;
        let tools_image = extras.image.as_deref().map(find_tools_image).transpose()?;
        let number = PROJECT_COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("bloodraven-test-{}-{number}", std::process::id());
        let dir = std::env::temp_dir().join(&name);
        std::fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
        let mut settings = free_ports(&["API_PORT", "NATS_PORT", "MYSQL_PORT", "PROXY_PORT", "PROMETHEUS_PORT"])?;
        settings.push(("BLOODRAVEN_FOLDER", dir.display().to_string()));
        settings.extend(extras.image.clone().map(|image| (IMAGE_VARIABLE, image)));
        settings.extend(tools_image.map(|image| (TOOLS_IMAGE_VARIABLE, image)));
        let hardware = extras.hardware.then(|| Hardware::create(&dir)).transpose();
        let hardware = hardware.inspect_err(|_| drop(std::fs::remove_dir_all(&dir)))?;
        let unchecked = extras
            .without_health_checks
            .then(|| without_health_checks(&workspace.path(COMPOSE_FILE)))
            .transpose()?;
        let roles = (!extras.three_candidates)
            .then(|| with_two_candidates(workspace, &dir))
            .transpose()?;
        let mut overrides = Vec::new();
        for content in hardware
            .iter()
            .map(Hardware::compose_file)
            .chain(unchecked)
            .chain(roles)
        {
            // JSON is YAML.
            let file = dir.join(format!("override-{}.json", overrides.len()));
            std::fs::write(&file, content.to_string()).with_context(|| format!("writing {}", file.display()))?;
            overrides.push(file);
        }
        Ok(Self {
            tool,
            file: workspace.path(COMPOSE_FILE),
            name: Some(name),
            settings,
            dir,
            next_image: extras.next_image.clone(),
            hardware,
            overrides,
            known: Mutex::default(),
        })
    }

    /// Returns the project's dedicated disk and clocks.
    pub fn hardware(&self) -> anyhow::Result<&Hardware> {
        self.hardware
            .as_ref()
            .context("this project has no dedicated disk or clocks")
    }

    /// The name of a network or volume of this project.
    pub fn scoped_name(&self, name: &str) -> String {
        format!("{}_{name}", self.name.as_deref().unwrap_or("bloodraven"))
    }

    /// Returns the directory to which the project writes its access files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Starts all services except `without`, and returns when all dependencies are ready.
    pub fn up(&self, without: &[&str]) -> anyhow::Result<()> {
        let absent = (!self.has_proxy()).then_some(&PROXY_SERVICE);
        let none = without
            .iter()
            .chain(absent)
            .map(|service| format!("--scale={service}=0"));
        let arguments = ["up", "--detach"].map(str::to_owned).into_iter().chain(none);
        let status = self.command(arguments).status().context("running docker compose")?;
        if !status.success() {
            bail!(
                "docker compose up failed with {status}; if images are missing and no registry is reachable, \
                 build them with `cargo xtask images --from-packages`"
            );
        }
        Ok(())
    }

    /// An upgrade runs without the proxy, which the earlier release may lack.
    const fn has_proxy(&self) -> bool {
        !self.is_upgraded()
    }

    /// Returns the proxy's address on the host, if the project has a proxy.
    pub fn proxy_address(&self) -> anyhow::Result<Option<String>> {
        self.has_proxy()
            .then(|| self.published_address(PROXY_SERVICE, "3306"))
            .transpose()
    }

    /// Whether components restart with another image.
    pub const fn is_upgraded(&self) -> bool {
        self.next_image.is_some()
    }

    /// Recreates a service's container with the next image, if one is set and the service runs the Bloodraven image.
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
        checked_output("docker compose up", output.context("running docker compose")?)?;
        Ok(true)
    }

    /// Stops all services and removes their volumes.
    pub fn down(&self) -> anyhow::Result<()> {
        // Services of profiles that are not listed would keep running.
        let profiles = PROFILES.into_iter().flat_map(|profile| ["--profile", profile]);
        let arguments = ["down", "--volumes", "--remove-orphans", "--timeout", "20"];
        let output = self
            .command(profiles.chain(arguments))
            .output()
            .context("running docker compose")?;
        checked_output("docker compose down", output)?;
        self.hardware.as_ref().map_or(Ok(()), Hardware::erase_disk)
    }

    /// Removes the project permanently.
    pub fn remove(&self) -> anyhow::Result<()> {
        let down = self.down();
        let given_back = self.hardware.as_ref().map_or(Ok(()), Hardware::remove);
        down.and(given_back)?;
        if self.name.is_some() {
            std::fs::remove_dir_all(&self.dir).with_context(|| format!("removing {}", self.dir.display()))?;
        }
        Ok(())
    }

    /// Fails if any Docker resource of this project remains.
    pub fn check_gone(&self) -> anyhow::Result<()> {
        let Some(name) = &self.name else { return Ok(()) };
        let filter = format!("label={PROJECT_LABEL}={name}");
        for kind in [&["ps", "--all"][..], &["network", "ls"], &["volume", "ls"]] {
            let left = docker(kind.iter().copied().chain(["--quiet", "--filter", &filter]))?;
            if !left.trim().is_empty() {
                bail!(
                    "`docker {}` still lists resources of {name}: {}",
                    kind.join(" "),
                    left.trim()
                );
            }
        }
        Ok(())
    }

    /// Runs a Docker Compose command and returns its output.
    pub fn compose<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> anyhow::Result<String> {
        let mut command = self.command(arguments);
        let shown = format!("{command:?}");
        checked_output(&shown, command.output().context("running docker compose")?)
    }

    /// Returns the ID of a service's container, running or not.
    pub fn container(&self, service: &str) -> anyhow::Result<String> {
        let name = self.name.as_deref().unwrap_or("bloodraven");
        let project = format!("label={PROJECT_LABEL}={name}");
        let service_label = format!("label=com.docker.compose.service={service}");
        let ids = self.query_cached(&[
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

    /// Returns a volume's path on the host, which only root can read.
    pub fn volume(&self, name: &str) -> anyhow::Result<PathBuf> {
        let text = self.query_cached(&[
            "volume",
            "inspect",
            "--format",
            "{{.Mountpoint}}",
            &self.scoped_name(name),
        ])?;
        Ok(PathBuf::from(text.trim()))
    }

    /// Returns the host address of a service's published port.
    pub fn published_address(&self, service: &str, port: &str) -> anyhow::Result<String> {
        let text = self.query_cached(&["port", &self.container(service)?, port])?;
        Ok(text.trim().to_owned())
    }

    /// Runs a Docker query and caches the result for the lifetime of the containers.
    pub(super) fn query_cached(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let question = arguments.join(" ");
        if let Some(answer) = self.query_cache().get(&question) {
            return Ok(answer.clone());
        }
        let answer = docker(arguments)?;
        self.query_cache().insert(question, answer.clone());
        Ok(answer)
    }

    fn query_cache(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prints the containers' states, and the last log lines of the unhealthy ones.
    pub fn print_logs(&self) {
        let _ = self.command(["ps", "--all"]).status();
        let _ = self.command(["logs", "--tail", LOG_LINES, "--no-color"]).status();
    }

    fn command<A: AsRef<OsStr>>(&self, arguments: impl IntoIterator<Item = A>) -> Command {
        // Any Docker Compose command may recreate containers.
        self.query_cache().clear();
        let mut command = command_from(&self.tool);
        command.arg("--file").arg(&self.file);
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

/// Builds an override that disables the health check of every service in a Compose file.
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
    // docker-compose 1.29 refuses to disable a check that has other settings, so postpone the first check indefinitely.
    let services: Value = checked
        .map(|(name, _)| (name, json!({ "healthcheck": { "interval": "240h" } })))
        .collect();
    Ok(json!({ "services": services }))
}

/// Returns the Compose override that makes `ord` a `DisasterRecovery` site.
fn with_two_candidates(workspace: &Workspace, dir: &Path) -> anyhow::Result<Value> {
    let (original, copy) = (workspace.path("compose/manifests/group.yaml"), dir.join("group.yaml"));
    let text = std::fs::read_to_string(&original).with_context(|| format!("reading {}", original.display()))?;
    let (before, after) = text
        .split_once("ord, role: PrimaryCandidate")
        .context("the compose file's group has no candidate ord")?;
    std::fs::write(&copy, format!("{before}ord, role: DisasterRecovery{after}"))
        .with_context(|| format!("writing {}", copy.display()))?;
    let volume = format!("{}:/manifests/group.yaml:ro", copy.display());
    Ok(json!({ "services": { "prepare": { "volumes": [volume] } } }))
}

/// Assigns a free port to each variable. Docker would choose a new port at every container restart.
fn free_ports(variables: &[&'static str]) -> anyhow::Result<Vec<(&'static str, String)>> {
    let listen = |_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    // Keep all listeners open until each variable has a port.
    let held: Result<Vec<_>, _> = variables.iter().map(listen).collect();
    let held = held.context("looking for a free port")?;
    let ports = variables.iter().zip(&held).map(|(name, listener)| {
        let address = listener.local_addr().context("looking for a free port")?;
        Ok((*name, address.port().to_string()))
    });
    ports.collect()
}

/// Runs `work` in a new project and removes the project afterwards, even on Ctrl-C or SIGTERM.
pub fn with_project<T>(
    workspace: &Workspace,
    extras: &ProjectOptions,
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
        project.print_logs();
    }
    let ended = project.remove().and_then(|()| project.check_gone());
    let done = done?;
    ended?;
    Ok(done)
}

/// Runs Docker and returns its output.
pub fn docker<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> anyhow::Result<String> {
    let mut command = Command::new("docker");
    command.args(arguments);
    let shown = format!("{command:?}");
    checked_output(&shown, command.output().context("running docker")?)
}

/// Returns a command's standard output, or an error with its error output.
pub fn checked_output(command: &str, output: Output) -> anyhow::Result<String> {
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    bail!("{command} exited with {}: {}", output.status, text.trim())
}

/// Returns the name of the tools image that `cargo xtask images --tag IMAGE` builds with `image`.
pub fn tools_image(image: &str) -> String {
    format!("{image}-tools")
}

/// Returns the image with the helper services of the same build as `image`. They must match, because they install that
/// build's guard.
fn find_tools_image(image: &str) -> anyhow::Result<String> {
    let tools = tools_image(image);
    docker(["image", "inspect", &tools]).with_context(|| {
        format!("{tools} is missing; build it with `cargo xtask images --tag {image}` in a checkout of that version")
    })?;
    Ok(tools)
}

/// Builds a command from an executable and its arguments.
fn command_from(words: &[OsString]) -> Command {
    let mut words = words.iter();
    let mut command = Command::new(words.next().cloned().unwrap_or_default());
    command.args(words);
    command
}

/// Returns the Compose command that the environment selects, or else the installed one.
fn compose_command() -> anyhow::Result<Vec<OsString>> {
    let responds = |words: &[OsString]| {
        let output = command_from(words).arg("version").output();
        output.is_ok_and(|output| output.status.success())
    };
    if !responds(&["docker".into()]) {
        bail!("Docker is not installed or not responding; check `docker version`");
    }
    if let Some(selected) = std::env::var_os(COMPOSE_VARIABLE).filter(|selected| !selected.is_empty()) {
        if !responds(std::slice::from_ref(&selected)) {
            bail!(
                "`{} version` failed; set {COMPOSE_VARIABLE} to a Compose executable, or unset it",
                selected.display()
            );
        }
        return Ok(vec![selected]);
    }
    let tools = [vec!["docker".into(), "compose".into()], vec!["docker-compose".into()]];
    let found = tools.into_iter().find(|tool| responds(tool));
    found.context("Docker Compose is not installed; install the plugin (https://docs.docker.com/compose/install)")
}
