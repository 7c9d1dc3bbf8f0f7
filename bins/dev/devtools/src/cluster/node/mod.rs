//! A single-node Kubernetes cluster, with kubelet and containerd, in private Linux namespaces. It does not affect the
//! host's containers, network or sysctls, and killing one process stops all of it.
//!
//! ```text
//! up ── setsid ─► enter: its control group ── unshare ─► inside: first process of the node
//!  └─ a loopback port, which the first process forwards to the API server
//! ```

mod cgroups;
mod configuration;
mod init;
mod prepare;
mod programs;

use std::fs;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_server_binaries::{cache_dir, files, run};

/// The label in error messages.
const ERROR_LABEL: &str = "cluster";
/// The number of PersistentVolumes.
const VOLUMES: usize = 16;
/// How long to wait for the node to become ready, allowing for a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// How long to wait for the node's processes to exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The paths of a node's files.
#[derive(Clone, Debug)]
struct Layout {
    name: String,
    dir: PathBuf,
    /// The installed root file system, which is never modified.
    tree: PathBuf,
    /// The API server, etcd and kubectl.
    kube: PathBuf,
}

/// A running node.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    layout: Layout,
}

impl Layout {
    fn of(name: &str) -> anyhow::Result<Self> {
        let is_plain = name
            .chars()
            .all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-');
        if name.is_empty() || name.len() > 30 || !is_plain {
            bail!("{name:?} is not a valid cluster name: use up to 30 lowercase letters, digits and dashes");
        }
        let [_, api_server] = bloodraven_server_binaries::kube_binaries()?;
        Ok(Self {
            name: name.to_owned(),
            dir: cache_dir().join("clusters").join(name),
            tree: bloodraven_server_binaries::node_tree()?,
            kube: api_server.parent().map(Path::to_path_buf).unwrap_or_default(),
        })
    }

    /// This node's files, which overlay the installed tree.
    fn own_files(&self) -> PathBuf {
        self.dir.join("files")
    }

    fn var(&self) -> PathBuf {
        self.dir.join("var")
    }

    fn kubeconfig(&self) -> PathBuf {
        self.dir.join("kubeconfig")
    }

    /// The name of the node's cgroups.
    fn cgroup_name(&self) -> String {
        format!("bloodraven-cluster-{}", self.name)
    }

    /// Returns the PID of the node's parent process, if it is running. Killing that process stops the node.
    fn pid(&self) -> Option<u32> {
        let pid: u32 = fs::read_to_string(self.dir.join("pid")).ok()?.trim().parse().ok()?;
        // PIDs are reused, so check the command line.
        let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let is_ours = command
            .split(|byte| *byte == 0)
            .any(|word| word == self.name.as_bytes());
        is_ours.then_some(pid)
    }
}

/// The first startup stage: joins the node's cgroup and creates its namespaces. Returns only on failure.
///
/// # Errors
/// Fails if the host does not permit these operations.
pub(crate) fn enter(name: &str) -> anyhow::Result<()> {
    let layout = Layout::of(name)?;
    cgroups::enter(&layout.cgroup_name())?;
    let own = std::env::current_exe().context("locating the current executable")?;
    let error = Command::new("unshare")
        .args([
            "--mount",
            "--net",
            "--pid",
            "--uts",
            "--ipc",
            "--cgroup",
            "--fork",
            "--kill-child=KILL",
            "--",
        ])
        .arg(own)
        .args(["cluster", "inside", name])
        .exec();
    Err(error).context("creating the node's namespaces")
}

/// The second startup stage, which runs as PID 1 of the namespaces.
///
/// # Errors
/// Fails if a component does not start, or exits.
pub(crate) fn run_as_init(name: &str) -> anyhow::Result<()> {
    init::supervise(&Layout::of(name)?)
}

impl Node {
    /// Starts a node and waits until it can run pods.
    ///
    /// # Errors
    /// Fails if a node of this name is already running, or if startup fails. Startup errors include the end of the
    /// node's log.
    pub(crate) fn up(name: &str) -> anyhow::Result<Self> {
        if !nix::unistd::geteuid().is_root() {
            bail!("a local cluster requires root: use sudo, or select an existing cluster with --kubeconfig");
        }
        let layout = Layout::of(name)?;
        if layout.pid().is_some() {
            bail!("cluster {name} is already running; stop it with: cargo xtask cluster down --name {name}");
        }
        let node = Self { layout };
        node.remove()?;
        let started = node.start();
        if started.is_err() {
            // Report the startup error rather than a cleanup error.
            let _ = node.down();
        }
        started.map(|()| node)
    }

    /// Attaches to the running node called `name`.
    ///
    /// # Errors
    /// Fails if no such node is running.
    pub(crate) fn attach(name: &str) -> anyhow::Result<Self> {
        let layout = Layout::of(name)?;
        if layout.pid().is_none() {
            bail!("cluster {name} is not running; start it with: cargo xtask cluster up --name {name}");
        }
        Ok(Self { layout })
    }

    /// The administrator's kubeconfig file, for use on this machine.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.layout.kubeconfig()
    }

    /// Imports an image archive in `docker save` format into the node.
    ///
    /// # Errors
    /// Fails if containerd rejects the archive.
    pub(crate) fn load_image(&self, archive: Stdio) -> anyhow::Result<()> {
        let mut import = self.command("/usr/bin/ctr")?;
        import
            .args(["--namespace=k8s.io", "images", "import", "-"])
            .stdin(archive);
        let output = import.output().context("importing an image into the node")?;
        if !output.status.success() {
            bail!(
                "failed to import the image into the node: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            );
        }
        Ok(())
    }

    /// Stops the node and removes its cgroups and files.
    ///
    /// # Errors
    /// Fails if processes or files remain.
    pub(crate) fn down(&self) -> anyhow::Result<()> {
        if let Some(pid) = self.layout.pid() {
            let pid = nix::unistd::Pid::from_raw(i32::try_from(pid).context("process ID out of range")?);
            nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL).context("killing the node")?;
        }
        self.remove()
    }

    fn start(&self) -> anyhow::Result<()> {
        let layout = &self.layout;
        let socket = TcpListener::bind("127.0.0.1:0").context("binding a port for the API server")?;
        let port = socket.local_addr().context("reading the port")?.port();
        let token = prepare::prepare(layout)?;
        let ca_file = layout.own_files().join("etc/kubernetes/ca.crt");
        let kubeconfig = configuration::kubeconfig(
            &format!("https://127.0.0.1:{port}"),
            &ca_file.display().to_string(),
            &token,
        );
        files::write_private(&layout.kubeconfig(), kubeconfig.as_bytes())?;
        let log = fs::File::create(layout.dir.join("node.log")).context("writing the node's log")?;
        let errors = log.try_clone().context("duplicating the log file handle")?;
        let own = std::env::current_exe().context("locating the current executable")?;
        let process = Command::new("setsid")
            .arg(own)
            .args(["cluster", "node", &layout.name])
            .stdin(OwnedFd::from(socket))
            .stdout(log)
            .stderr(errors)
            .spawn()
            .context("starting the node")?;
        files::write_private(&layout.dir.join("pid"), process.id().to_string().as_bytes())?;
        self.wait_for("containerd", |node| {
            node.command("/usr/bin/ctr")?
                .arg("version")
                .output()
                .map_err(Into::into)
                .map(|output| output.status.success())
        })?;
        let pause = fs::File::open(prepare::pause_image(layout)?).context("reading the pause image")?;
        self.load_image(pause.into())?;
        let output_contains = |node: &Self, arguments: &[&str], wanted: &str| {
            let stdout = run(ERROR_LABEL, node.kubectl()?.args(arguments));
            Ok(stdout.is_ok_and(|stdout| stdout.contains(wanted)))
        };
        let condition = "-o=jsonpath={.status.conditions[?(@.type=='Ready')].status}";
        self.wait_for("the node to be ready", |node| {
            output_contains(node, &["get", "node", "node", condition], "True")
        })?;
        self.wait_for("service accounts", |node| {
            output_contains(node, &["get", "serviceaccount", "default", "-o=name"], "default")
        })?;
        let volumes = layout.dir.join("volumes.yaml");
        files::write_private(&volumes, configuration::volumes(VOLUMES).as_bytes())?;
        run(ERROR_LABEL, self.kubectl()?.args(["apply", "-f"]).arg(volumes))?;
        Ok(())
    }

    fn kubectl(&self) -> anyhow::Result<Command> {
        let mut kubectl = Command::new(bloodraven_server_binaries::kubectl()?);
        kubectl.env("KUBECONFIG", self.kubeconfig());
        Ok(kubectl)
    }

    fn wait_for(&self, what: &str, mut holds: impl FnMut(&Self) -> anyhow::Result<bool>) -> anyhow::Result<()> {
        let started = Instant::now();
        while !holds(self).unwrap_or(false) {
            let has_exited = self.layout.pid().is_none() && started.elapsed() > Duration::from_secs(2);
            if has_exited || started.elapsed() > READY_TIMEOUT {
                let log = fs::read_to_string(self.layout.dir.join("node.log")).unwrap_or_default();
                let how = if has_exited { "the node exited" } else { "timed out" };
                bail!(
                    "{how} while waiting for {what}; last lines of the node's log:\n{}",
                    files::last_lines(&log, 15)
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// A command that runs in the node.
    fn command(&self, program: &str) -> anyhow::Result<Command> {
        let process = self.layout.pid().context("the node is not running")?;
        let first = fs::read_to_string(format!("/proc/{process}/task/{process}/children"))
            .context("finding the node's first process")?;
        let mut command = Command::new("nsenter");
        command
            .args([
                "--mount",
                "--net",
                "--pid",
                "--root",
                "--wd=/",
                "--target",
                first.trim(),
                "--",
                program,
            ])
            .env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin");
        Ok(command)
    }

    /// Removes the node's cgroups once they are empty, and then its files.
    fn remove(&self) -> anyhow::Result<()> {
        let started = Instant::now();
        while cgroups::exists(&self.layout.cgroup_name())? || self.layout.pid().is_some() {
            cgroups::remove(&self.layout.cgroup_name())?;
            if started.elapsed() > SHUTDOWN_TIMEOUT {
                bail!(
                    "processes of cluster {} are still running: see cgroup.procs of {}",
                    self.layout.name,
                    self.layout.cgroup_name()
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(files::remove_all(&self.layout.dir)?)
    }
}
