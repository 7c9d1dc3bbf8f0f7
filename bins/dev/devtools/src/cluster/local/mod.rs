//! A Kubernetes cluster with real kubelets and containerd, in private Linux namespaces. It does not affect the host's
//! containers, network or sysctls.
//!
//! ```text
//! a loopback port ─► control plane: API server, DNS, and a bridge ─┬─ node-1, in zone-1
//!                                                                  ├─ node-2, in zone-2
//!                                                                  └─ node-3, in zone-3
//! ```

mod cgroups;
mod configuration;
mod init;
mod layout;
mod machine;
mod prepare;
mod programs;

use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use bloodraven_server_binaries::{files, run};

pub(crate) use self::configuration::PAUSE_IMAGE;
use self::configuration::{API_SERVICE, ERROR_LABEL, LINK};
use self::layout::{Layout, MachineId};
pub(crate) use self::machine::Machine;

/// A running cluster.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) control_plane: Machine,
    pub(crate) nodes: Vec<Machine>,
}

/// Runs as PID 1 of a machine, until a component fails to start or exits.
pub(crate) fn run_as_init(name: &str, machine: u8) -> anyhow::Result<()> {
    init::supervise(&Layout::of(name, MachineId(machine))?)
}

impl Cluster {
    fn with_nodes(name: &str, count: u8) -> anyhow::Result<Self> {
        let machine = |number| Layout::of(name, MachineId(number)).map(Machine);
        Ok(Self {
            control_plane: machine(0)?,
            nodes: (1..=count).map(machine).collect::<Result<_, _>>()?,
        })
    }

    /// Starts a cluster and waits until it can run pods.
    pub(crate) fn up(name: &str, nodes: u8) -> anyhow::Result<Self> {
        ensure!(
            nix::unistd::geteuid().is_root(),
            "a local cluster requires root: use sudo, or select an existing cluster with --kubeconfig"
        );
        let cluster = Self::with_nodes(name, nodes)?;
        ensure!(
            cluster.control_plane.pid().is_none(),
            "cluster {name} is already running; stop it with: cargo xtask cluster down --name {name}"
        );
        Self::with_nodes(name, layout::MAX_NODES)?.down()?;
        let started = cluster.start();
        if started.is_err() {
            // Report the startup error rather than a cleanup error.
            let _ = cluster.down();
        }
        started.map(|()| cluster)
    }

    /// Attaches to the cluster called `name`, if any of its machines is running.
    pub(crate) fn attach(name: &str) -> anyhow::Result<Self> {
        let mut cluster = Self::with_nodes(name, layout::MAX_NODES)?;
        cluster.nodes.retain(|node| node.0.dir.exists());
        ensure!(
            cluster.machines().any(|machine| machine.pid().is_some()),
            "cluster {name} is not running; start it with: cargo xtask cluster up --name {name}"
        );
        Ok(cluster)
    }

    /// The administrator's kubeconfig file, for use on the host.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.control_plane.0.cluster_dir().join("kubeconfig")
    }

    pub(crate) fn node(&self, name: &str) -> anyhow::Result<&Machine> {
        self.nodes.iter().find(|node| node.name() == name).with_context(|| {
            let names: Vec<_> = self.nodes.iter().map(Machine::name).collect();
            format!("there is no node {name:?}; choose one of {}", names.join(", "))
        })
    }

    /// Stops every machine and removes its files.
    pub(crate) fn down(&self) -> anyhow::Result<()> {
        self.machines().try_for_each(Machine::kill)?;
        Ok(files::remove_all(self.control_plane.0.cluster_dir())?)
    }

    /// Silently drops all packets to and from a node.
    pub(crate) fn partition(&self, node: &Machine) -> anyhow::Result<()> {
        node.init_pid()?;
        self.control_plane.ip(&format!("link set {} nomaster", node.name()))
    }

    /// Ends a partition.
    pub(crate) fn reconnect(&self, node: &Machine) -> anyhow::Result<()> {
        node.init_pid()?;
        self.control_plane
            .ip(&format!("link set {} master {LINK} up", node.name()))
    }

    /// Kills a node without letting a FIN or RST out. Unlike in a real power loss, writes that were not flushed survive.
    pub(crate) fn power_off(&self, node: &Machine) -> anyhow::Result<()> {
        node.init_pid()?;
        self.control_plane.ip(&format!("link delete {}", node.name()))?;
        node.kill()
    }

    /// Starts a node on its existing files, and waits until it reaches the API server as its pods will.
    pub(crate) fn boot(&self, node: &Machine) -> anyhow::Result<()> {
        ensure!(node.pid().is_none(), "{} is already running", node.name());
        node.kill()?;
        node.start(Stdio::null())?;
        self.control_plane.link_to(node)?;
        self.reconnect(node)?;
        let service = SocketAddr::new(API_SERVICE.parse()?, 443);
        node.wait_for("the kubernetes Service", || {
            node.in_network(|| Ok(TcpStream::connect_timeout(&service, Duration::from_millis(300)).map(drop)?))
        })
    }

    fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.nodes.iter().chain([&self.control_plane])
    }

    fn start(&self) -> anyhow::Result<()> {
        let control = &self.control_plane;
        let socket = TcpListener::bind("127.0.0.1:0").context("binding a port for the API server")?;
        let server = format!("https://{}", socket.local_addr().context("reading the port")?);
        let token = prepare::prepare(&control.0, self.nodes.iter().map(|node| &node.0))?;
        let kubeconfig = configuration::kubeconfig(&server, &control.0.ca_file().display().to_string(), &token);
        files::write_private(&self.kubeconfig(), kubeconfig.as_bytes())?;
        control.start(OwnedFd::from(socket).into())?;
        control.wait_for("service accounts", || {
            self.kubectl(&["get", "serviceaccount", "default"])
        })?;
        let pause = prepare::pause_image(&control.0)?;
        for node in &self.nodes {
            self.boot(node)?;
            node.wait_for("containerd", || node.load_image(fs::File::open(&pause)?.into()))?;
        }
        for node in &self.nodes {
            node.wait_for("its kubelet", || {
                self.kubectl(&["wait", "--for=condition=Ready", "node", &node.name()])
            })?;
        }
        let volumes = control.0.dir.join("volumes.yaml");
        let manifest = configuration::volumes(self.nodes.iter().map(Machine::name));
        files::write_private(&volumes, manifest.as_bytes())?;
        self.kubectl(&["create", "--filename", &volumes.display().to_string()])
    }

    fn kubectl(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let mut kubectl = Command::new(bloodraven_server_binaries::kubectl()?);
        run(
            ERROR_LABEL,
            kubectl.env("KUBECONFIG", self.kubeconfig()).args(arguments),
        )?;
        Ok(())
    }
}
