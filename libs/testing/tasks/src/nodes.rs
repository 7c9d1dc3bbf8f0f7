//! The command lines of the tasks that need three Kubernetes nodes.

use clap::{Args, ValueEnum};

/// The cluster to use.
#[derive(Debug, Args)]
pub struct ThreeNodes {
    /// The Bloodraven image in the local Docker daemon.
    #[arg(long, value_name = "IMAGE", default_value = "bloodraven:dev")]
    pub image: String,
    /// Use this cluster of `cargo xtask cluster up`, and leave it running.
    #[arg(long, value_name = "NAME")]
    pub running: Option<String>,
}

/// What `cargo xtask cluster node` does to a node.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum NodeAction {
    /// Kill it without closing any connection.
    PowerOff,
    /// Start it again on the same disk.
    Boot,
    /// Silently drop its packets.
    Partition,
    /// End the partition.
    Reconnect,
}

/// The options of `cargo xtask cluster faults`.
#[derive(Debug, Args)]
pub struct NodeFaults {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ThreeNodes,
    /// Run only these scenarios.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<NodeScenario>,
    /// How long the scenario `transient` lasts.
    #[arg(long, default_value_t = 2)]
    pub transient_minutes: u16,
}

/// The options of `cargo xtask cluster chaos`.
#[derive(Debug, Args)]
pub struct NodeChaos {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ThreeNodes,
    /// Run the scenarios whose name contains this string. Can be repeated. By default, partitions and one fault of each other kind.
    #[arg(long, value_name = "NAME")]
    pub only: Vec<String>,
}

/// The scenarios of `cargo xtask cluster faults`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum NodeScenario {
    /// The kubelet stops the primary's pod without deleting it, as in a node shutdown.
    Shutdown,
    /// The primary's node loses power, with a client behind the proxy.
    PowerLoss,
    /// On the defaults, the primary's node is partitioned for 3 s together with a client, and then loses power.
    PartitionThenPowerLoss,
    /// Nodes freeze for 2 s and are starved of CPU.
    Transient,
    /// The primary's node is partitioned together with a client, with and without the write lease.
    SplitBrain,
    /// The controllers are uninstalled and installed again.
    Reinstall,
    /// A new group goes from one site to three under load, and then its first node loses power.
    Growth,
}
