//! The command lines of the tasks that need three Kubernetes nodes.

use clap::{Args, ValueEnum};

use crate::bench::Comparison;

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
}

/// The options of `cargo xtask bench node-loss`.
#[derive(Debug, Args)]
pub struct NodeLoss {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ThreeNodes,
    /// Power losses for each case.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pub runs: u16,
    /// Measure only these cases.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<NodeLossCase>,
    /// The baseline and the output.
    #[command(flatten)]
    pub comparison: Comparison,
    /// The baseline's image. It is measured on a cluster of its own.
    #[arg(long, value_name = "IMAGE", default_value = "bloodraven:baseline")]
    pub baseline_image: String,
}

/// The cases of `cargo xtask bench node-loss`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum NodeLossCase {
    /// `SemiSync`, with the default settings.
    SemiSync,
    /// `SemiSync`, with a `pollInterval` of 250 ms.
    FastPolling,
    /// `SemiSync`, and every controller's leader dies with the node.
    SemiSyncWithLeaders,
    /// `Async`, within the cooldown.
    Async,
    /// The same, and every controller's leader dies with the node.
    AsyncWithLeaders,
}
