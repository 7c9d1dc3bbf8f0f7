//! One machine of the cluster, seen from the host: a set of Linux namespaces that ends with its parent process.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use bloodraven_lab::Wait;
use bloodraven_server_binaries::files;
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::cgroups;
use super::configuration::{LINK, PATH};
use super::layout::Layout;

/// How long to wait for a step of the startup, allowing for a busy host.
const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// How long to wait for the processes to exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The control plane or a node, running or not.
#[derive(Clone, Debug)]
pub(crate) struct Machine(pub(super) Layout);

impl Machine {
    pub(crate) fn name(&self) -> String {
        self.0.id.name()
    }

    /// The files that contain `text`, on the PersistentVolumes and the pods' other volumes.
    pub(crate) fn search_volumes(&self, text: &str) -> anyhow::Result<Vec<String>> {
        let pid = self.init_pid()?;
        let [volumes, pods] =
            [super::configuration::VOLUMES, "/var/lib/kubelet/pods"].map(|path| format!("/proc/{pid}/root{path}"));
        Ok(bloodraven_lab::find_files_with(
            text,
            &[volumes.as_ref(), pods.as_ref()],
        )?)
    }

    /// Returns the PID of the parent process, if it is running.
    pub(super) fn pid(&self) -> Option<i32> {
        let pid = fs::read_to_string(self.0.dir.join("pid")).ok()?.trim().parse().ok()?;
        // PIDs are reused, so check the command line.
        let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
        command
            .ends_with(&format!("\0inside\0{}\0{}\0", self.0.cluster, self.0.id.0))
            .then_some(pid)
    }

    /// The host's PID for the machine's PID 1.
    pub(super) fn init_pid(&self) -> anyhow::Result<u32> {
        let parent = self.pid().with_context(|| format!("{} is not running", self.name()))?;
        let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"))?;
        children.trim().parse().context("finding the machine's first process")
    }

    /// Creates the namespaces. Their parent stays outside the machine's cgroup, whose root must have no process on cgroup v2.
    pub(super) fn start(&self, input: Stdio) -> anyhow::Result<()> {
        let log = fs::File::create(self.0.dir.join("machine.log")).context("writing the machine's log")?;
        let process = Command::new("setsid")
            .args([
                "unshare",
                "--mount",
                "--net",
                "--pid",
                "--uts",
                "--ipc",
                "--fork",
                "--kill-child=KILL",
                "--",
            ])
            .arg(std::env::current_exe().context("locating the current executable")?)
            .args(["cluster", "inside", &self.0.cluster, &self.0.id.0.to_string()])
            .stdin(input)
            .stderr(log.try_clone().context("duplicating the log file handle")?)
            .stdout(log)
            .spawn()
            .context("starting the machine")?;
        files::write_private(&self.0.dir.join("pid"), process.id().to_string().as_bytes())?;
        self.wait_for("its namespaces", || self.init_pid().map(drop))
    }

    /// Kills every process and removes the cgroups, which would keep a new kubelet from becoming ready.
    pub(super) fn kill(&self) -> anyhow::Result<()> {
        if let Some(pid) = self.pid() {
            kill(Pid::from_raw(pid), Signal::SIGKILL).context("killing the machine")?;
        }
        let name = self.0.cgroup_name();
        let wait = Wait::new(format!("the processes in cgroup {name} to exit"), SHUTDOWN_TIMEOUT).every(POLL_INTERVAL);
        // Frozen processes do not exit. A machine that is not running has no cgroup to thaw.
        let _ = cgroups::set_frozen(&name, false);
        while cgroups::exists(&name)? || self.pid().is_some() {
            cgroups::remove(&name)?;
            wait.retry_blocking()?;
        }
        Ok(())
    }

    /// Suspends every process for a while.
    pub(crate) fn freeze_for(&self, time: Duration) -> anyhow::Result<()> {
        cgroups::set_frozen(&self.0.cgroup_name(), true)?;
        std::thread::sleep(time);
        cgroups::set_frozen(&self.0.cgroup_name(), false)
    }

    /// Limits all processes together to this share of one core for a while.
    pub(crate) fn starve_for(&self, percent: u32, time: Duration) -> anyhow::Result<()> {
        cgroups::limit_cpu(&self.0.cgroup_name(), Some(percent))?;
        std::thread::sleep(time);
        cgroups::limit_cpu(&self.0.cgroup_name(), None)
    }

    /// Runs `work` on a thread in the machine's network. Threads that it starts are in that network too.
    pub(crate) fn in_network<T: Send>(&self, work: impl FnOnce() -> anyhow::Result<T> + Send) -> anyhow::Result<T> {
        let namespace = self.network()?;
        let entered = || {
            setns(namespace, CloneFlags::CLONE_NEWNET).context("entering the machine's network")?;
            work()
        };
        std::thread::scope(|scope| scope.spawn(entered).join()).map_err(|_| anyhow!("a client panicked"))?
    }

    /// Imports an image archive in `docker save` format.
    pub(crate) fn load_image(&self, archive: Stdio) -> anyhow::Result<()> {
        self.run_with_input("/usr/bin/ctr", "--namespace=k8s.io images import -", archive)
    }

    fn network(&self) -> anyhow::Result<fs::File> {
        Ok(fs::File::open(format!("/proc/{}/ns/net", self.init_pid()?))?)
    }

    /// Creates a veth pair between this machine and `node`.
    pub(super) fn link_to(&self, node: &Self) -> anyhow::Result<()> {
        let (name, mac) = (node.name(), node.0.id.mac_address());
        // The machines do not see each other's processes, so the namespace is passed as standard input.
        let add = format!("link add {name} type veth peer name {LINK} address {mac} netns /proc/self/fd/0");
        self.run_with_input("/usr/bin/ip", &add, node.network()?.into())
    }

    fn run_with_input(&self, program: &str, arguments: &str, input: Stdio) -> anyhow::Result<()> {
        let output = Command::new("nsenter")
            .args([
                "--mount",
                "--net",
                "--pid",
                "--root",
                "--wd=/",
                "--target",
                &self.init_pid()?.to_string(),
                "--",
                program,
            ])
            .args(arguments.split(' '))
            .env("PATH", PATH)
            .stdin(input)
            .output()
            .context("starting nsenter")?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "`{program} {arguments}` failed on {}: {}",
            self.name(),
            error.trim()
        );
        Ok(())
    }

    /// Runs `ip` in the machine.
    pub(super) fn ip(&self, arguments: &str) -> anyhow::Result<()> {
        self.run_with_input("/usr/bin/ip", arguments, Stdio::null())
    }

    /// Repeats `check` until it succeeds.
    pub(super) fn wait_for(&self, what: &str, mut check: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let started = Instant::now();
        while let Err(error) = check() {
            let has_exited = self.pid().is_none() && started.elapsed() > Duration::from_secs(2);
            if has_exited || started.elapsed() > READY_TIMEOUT {
                let log = fs::read_to_string(self.0.dir.join("machine.log")).unwrap_or_default();
                let how = if has_exited { "exited" } else { "timed out" };
                bail!(
                    "{} {how} while waiting for {what}: {error:#}\n{}",
                    self.name(),
                    files::last_lines(&log, 15)
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}
