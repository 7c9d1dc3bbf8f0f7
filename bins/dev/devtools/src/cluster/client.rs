//! Runs kubectl and helm as an administrator would.

use std::fmt::Display;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_lab::Wait;
use bloodraven_tasks::Workspace;

const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// An administrator's client for a cluster, using the charts in the checkout.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(super) kubeconfig: PathBuf,
    pub(super) kubectl: PathBuf,
    pub(super) helm: PathBuf,
    pub(super) plugin: PathBuf,
    pub(super) charts: PathBuf,
    pub(super) namespace: String,
}

impl Client {
    /// # Errors
    /// When kubectl or helm is not installed.
    pub(super) fn new(workspace: &Workspace, kubeconfig: &Path) -> anyhow::Result<Self> {
        let [helm, _] = bloodraven_server_binaries::helm_binaries()?;
        Ok(Self {
            kubeconfig: kubeconfig.to_path_buf(),
            kubectl: bloodraven_server_binaries::kubectl()?,
            helm,
            plugin: workspace.programs().join("kubectl-bloodraven"),
            charts: workspace.path("k8s/charts"),
            namespace: "bloodraven-test".to_owned(),
        })
    }

    /// Returns a client that installs the charts of another checkout.
    pub(super) fn with_charts_of(&self, checkout: &Path) -> Self {
        Self {
            charts: checkout.join("k8s/charts"),
            ..self.clone()
        }
    }

    /// Runs kubectl in the test namespace and returns its standard output.
    ///
    /// # Errors
    /// Fails if kubectl fails. The error includes its standard error.
    pub(super) fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<String> {
        capture_stdout(self.command(&self.kubectl).args(arguments))
    }

    /// Runs kubectl and returns its standard error, which includes API server warnings.
    ///
    /// # Errors
    /// When kubectl cannot be started.
    pub(super) fn warnings(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.command(&self.kubectl).args(arguments).output();
        let output = output.context("running kubectl")?;
        Ok(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Returns the command that runs kubectl in the test namespace.
    pub(super) fn kubectl_command(&self) -> Command {
        self.command(&self.kubectl)
    }

    /// Returns the command that runs the kubectl plugin in the test namespace.
    pub(super) fn plugin(&self, arguments: &[&str]) -> Command {
        let mut command = self.command(&self.plugin);
        command.args(arguments);
        command
    }

    /// Runs kubectl with `object`, in JSON or YAML, as its standard input, and returns its standard output.
    ///
    /// # Errors
    /// When the API server refuses the object.
    pub(super) fn send(&self, arguments: &[&str], object: &impl Display) -> anyhow::Result<String> {
        let (input, mut pipe) = std::io::pipe().context("creating a pipe")?;
        // The objects are smaller than a pipe's buffer.
        write!(pipe, "{object}").context("writing to kubectl")?;
        drop(pipe);
        let mut command = self.command(&self.kubectl);
        capture_stdout(command.args(arguments).arg("--filename=-").stdin(input))
    }

    /// Installs or upgrades a release of one of our charts.
    ///
    /// # Errors
    /// When helm or the API server refuses it.
    pub(super) fn install(&self, release: &str, chart: &str, values: &[String]) -> anyhow::Result<()> {
        let mut command = self.command(&self.helm);
        command
            .args(["upgrade", "--install", release])
            .arg(self.charts.join(chart));
        command.args(["--create-namespace", "--timeout=10m"]);
        command.args(value_flags(values));
        capture_stdout(&mut command).map(drop)
    }

    /// Renders a chart without access to the cluster, and applies the result as Argo CD does: the hooks before it, the objects, and the hooks
    /// after them, each time until their Jobs are complete.
    ///
    /// # Errors
    /// When helm or the API server refuses it, or a Job fails.
    pub(super) fn render_and_apply(&self, release: &str, chart: &str, values: &[String]) -> anyhow::Result<()> {
        let mut command = self.command(&self.helm);
        command
            .args(["template", release])
            .arg(self.charts.join(chart))
            .args(value_flags(values));
        let rendered = capture_stdout(&mut command)?;
        let phase_of = |object: &&str| {
            ["pre-", "post-"]
                .into_iter()
                .find(|phase| object.contains(&format!("helm.sh/hook: {phase}")))
        };
        // A sync does not run the hooks of an uninstall.
        let synced = rendered
            .split("\n---\n")
            .filter(|object| !object.contains("helm.sh/hook: post-delete"));
        for phase in [Some("pre-"), None, Some("post-")] {
            let objects = Vec::from_iter(synced.clone().filter(|object| phase_of(object) == phase));
            if objects.is_empty() {
                continue;
            }
            let mut file = tempfile::NamedTempFile::new()?;
            file.write_all(objects.join("\n---\n").as_bytes())?;
            self.kubectl(&["apply", "--filename", &file.path().to_string_lossy()])?;
            if phase.is_some() {
                let completed = self.kubectl(&["wait", "--for=condition=Complete", "jobs", "--all", "--timeout=5m"]);
                completed.with_context(|| self.diagnostics())?;
                self.kubectl(&["delete", "jobs", "--all"])?;
            }
        }
        Ok(())
    }

    /// Rolls a release back to its previous revision.
    ///
    /// # Errors
    /// When helm fails.
    pub(super) fn roll_back(&self, release: &str) -> anyhow::Result<()> {
        capture_stdout(self.command(&self.helm).args(["rollback", release, "--timeout=10m"])).map(drop)
    }

    /// Uninstalls a release and waits until its objects are gone.
    ///
    /// # Errors
    /// When helm fails.
    pub(super) fn uninstall(&self, release: &str) -> anyhow::Result<()> {
        capture_stdout(
            self.command(&self.helm)
                .args(["uninstall", release, "--wait", "--timeout=3m"]),
        )
        .map(drop)
    }

    /// Polls kubectl until its output satisfies `condition`.
    ///
    /// # Errors
    /// Fails after `limit`. The error includes the last output.
    pub(super) fn wait_until(
        &self,
        what: &str,
        limit: Duration,
        arguments: &[&str],
        condition: impl Fn(&str) -> bool,
    ) -> anyhow::Result<String> {
        let wait = Wait::new(what, limit).every(POLL_INTERVAL);
        loop {
            let answer = self.kubectl(arguments);
            if let Ok(answer) = &answer
                && condition(answer)
            {
                return Ok(answer.clone());
            }
            let last = answer.unwrap_or_else(|error| format!("{error:#}"));
            wait.retry_blocking()
                .map_err(|timeout| timeout.with_last(format!("{last}\n{}", self.diagnostics())))?;
        }
    }

    /// Returns the groups' status, the pods and the latest Warning Events, for error messages.
    pub(super) fn diagnostics(&self) -> String {
        let pods = self.kubectl(&["get", "pods", "-o=wide"]).unwrap_or_default();
        let events = self
            .kubectl(&[
                "get",
                "events",
                "--field-selector=type=Warning",
                "--sort-by=.lastTimestamp",
            ])
            .unwrap_or_default();
        let status = self
            .kubectl(&["get", "mysqlfailovergroups", "-o=jsonpath={.items[*].status}"])
            .unwrap_or_default();
        format!(
            "{status}\n{pods}\n{}",
            bloodraven_server_binaries::files::last_lines(&events, 15)
        )
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .env("KUBECONFIG", &self.kubeconfig)
            .args(["--namespace", &self.namespace]);
        command
    }
}

/// Helm's flags for `key=value` pairs. Only `true` and `false` are not strings.
pub(super) fn value_flags(values: &[impl AsRef<str>]) -> Vec<String> {
    let flag = |value: &str| {
        if value.starts_with("--values=") {
            return value.to_owned();
        }
        let is_boolean = value.ends_with("=true") || value.ends_with("=false");
        let kind = if is_boolean { "set" } else { "set-string" };
        format!("--{kind}={value}")
    };
    values.iter().map(|value| flag(value.as_ref())).collect()
}

/// Runs a command and returns its standard output. If it fails, the error includes its standard error.
pub(super) fn capture_stdout(command: &mut Command) -> anyhow::Result<String> {
    let Output { status, stdout, stderr } = command.output().with_context(|| format!("starting {command:?}"))?;
    if !status.success() {
        let words: Vec<_> = command.get_args().take(6).map(|word| word.to_string_lossy()).collect();
        bail!(
            "{} failed: {}",
            words.join(" "),
            String::from_utf8_lossy(&stderr).trim()
        );
    }
    Ok(String::from_utf8_lossy(&stdout).into_owned())
}
