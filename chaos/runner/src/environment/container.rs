//! A container as seen from the host: its process and its network namespace.

use std::io::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, anyhow};
use nix::sched::{CloneFlags, setns};

use super::project::{Project, checked_output, docker};

/// The network by which containers of different sites reach each other.
const NETWORK: &str = "sites";
/// The prerequisites for entering a network namespace.
const PREREQUISITES: &str = "this needs root, nsenter and nft (Debian: util-linux, nftables)";

/// A running container.
#[derive(Clone, Debug)]
pub struct Container {
    /// The Compose service name.
    pub service: String,
    /// The container's address on the network between sites.
    pub address: Ipv4Addr,
    /// The PID of the container's init process.
    pub(crate) pid: u32,
}

impl Container {
    /// Looks up a service's running container.
    pub fn of(project: &Project, service: &str) -> anyhow::Result<Self> {
        let network = project.scoped_name(NETWORK);
        let template = format!("{{{{(index .NetworkSettings.Networks {network:?}).IPAddress}}}} {{{{.State.Pid}}}}");
        let response = docker(["inspect", "--format", &template, &project.container(service)?])?;
        let (address, pid) = response
            .trim()
            .split_once(' ')
            .with_context(|| format!("{service}: {response}"))?;
        let wrong = || format!("{service} is not running; Docker reports {:?}", response.trim());
        Ok(Self {
            service: service.to_owned(),
            address: address.parse().with_context(wrong)?,
            pid: pid.parse().ok().filter(|pid| *pid != 0).with_context(wrong)?,
        })
    }

    /// Loads nftables rules into the container's network namespace.
    pub fn load_nft_rules(&self, rules: &str) -> anyhow::Result<()> {
        let mut command = self.command_in_namespace("nft");
        command.args(["--file", "-"]).stdin(Stdio::piped());
        let mut child = command.spawn().context(PREREQUISITES)?;
        let mut input = child.stdin.take().context("writing rules to nft")?;
        input.write_all(rules.as_bytes()).context("writing rules to nft")?;
        drop(input);
        let output = child.wait_with_output().context("waiting for nft")?;
        checked_output("nft", output).with_context(|| format!("{}: {PREREQUISITES}", self.service))?;
        Ok(())
    }

    /// Lists the container's nftables tables whose names start with `prefix`.
    pub fn list_nft_tables(&self, prefix: &str) -> anyhow::Result<Vec<String>> {
        let output = self
            .command_in_namespace("nft")
            .args(["list", "tables"])
            .output()
            .context(PREREQUISITES)?;
        let tables = checked_output("nft list tables", output)?;
        let names = tables.split_whitespace().filter(|word| word.starts_with(prefix));
        Ok(names.map(str::to_owned).collect())
    }

    /// Builds a command that runs in the container's network namespace with the host's file system.
    pub fn command_in_namespace(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.pid)).arg("--net").arg(program);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs `work` in the container's network namespace. Sockets created there stay in that namespace.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> std::io::Result<T> + Send) -> anyhow::Result<T> {
        let path = PathBuf::from(format!("/proc/{}/ns/net", self.pid));
        let enter = || -> anyhow::Result<T> {
            let namespace = std::fs::File::open(&path).with_context(|| format!("opening {}", path.display()))?;
            setns(namespace, CloneFlags::CLONE_NEWNET).context(PREREQUISITES)?;
            Ok(work()?)
        };
        // Use a dedicated thread, because it stays in the namespace until it exits.
        let done = std::thread::scope(|scope| scope.spawn(enter).join());
        let done = done.map_err(|_| anyhow!("a thread in the network of {} panicked", self.service))?;
        done.with_context(|| format!("in the network of {}", self.service))
    }
}
