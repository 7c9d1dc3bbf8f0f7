//! The command line of `cargo xtask bench`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use crate::nodes::ThreeNodes;

/// The options of `cargo xtask bench`.
#[derive(Debug, Args)]
pub struct Bench {
    /// What to measure.
    #[command(subcommand)]
    pub kind: BenchKind,
    /// Use development builds, which are slower but compile sooner.
    #[arg(long, global = true)]
    pub dev: bool,
}

/// The benchmarks.
#[derive(Debug, Subcommand)]
pub enum BenchKind {
    /// Measure the write outage of planned failovers, alternating with the floor: the same SQL, sent without any checks.
    /// Every combination of the listed values is a case.
    Switchover(Switchover),
    /// Measure the write outage after the primary is killed or isolated, and print it as JSON.
    Emergency {
        /// How many times to kill mysqld.
        #[arg(long, default_value_t = 10)]
        runs: usize,
    },
    /// Measure the write outage of planned failovers and crashes on three Kubernetes nodes: directly, through the Service
    /// and through the proxy. It has the requirements of `node-loss`.
    Kubernetes(Outages),
    /// Measure the write outage after the primary is killed, with empty binary logs and with full ones that are not in memory.
    LargeLog(LargeLog),
    /// Measure sysbench's writes under the default durability and under `Async`, beside plain replication. It needs sysbench.
    Durability(Durability),
    /// Measure everything that copies or reads all data, on a disk, beside a bare clone and, if it is installed, mydumper.
    Data(Data),
    /// Measure the outages after the primary's node loses power, on three Kubernetes nodes. Requires root, and the images of
    /// `cargo xtask images --from-packages`.
    NodeLoss(NodeLoss),
    /// Measure what many groups cost the controllers: at rest, when half of them lose their primary, and when no site
    /// responds. Their servers and sidecars are simulated. One real group shows the cost on a primary and of the sidecars.
    Fleet(Fleet),
    /// Count the errors that sysbench, SQLAlchemy, Django, HikariCP and `mysql_async` get in planned failovers, through
    /// two proxies and through the Service, and in a rolling restart of the proxies. It names the Debian packages that
    /// it needs.
    Clients(Clients),
    /// Measure the proxy's latency, connection rate, throughput and memory, and print them as JSON. It needs sysbench.
    Proxy(ProxyOverhead),
    /// Measure how long a crashed primary takes to replicate again after a rewind, and how long a reclone takes.
    Rejoin {
        /// Sizes of the data, in MB. The benchmark keeps eight times as much in memory.
        #[arg(long, value_delimiter = ',', default_value = "200,2000", value_parser = clap::value_parser!(u32).range(1..=100_000))]
        megabytes: Vec<u32>,
    },
    /// Measure a backup and a restore, beside a bare clone, mysqldump and, if it is installed, mydumper.
    Backup {
        /// Sizes of the data, in MB. The benchmark needs ten times as much disk space in the cache directory.
        #[arg(long, value_delimiter = ',', default_value = "200,2000", value_parser = clap::value_parser!(u32).range(1..=10_000))]
        megabytes: Vec<u32>,
    },
}

/// The options of the benchmarks that can measure another release too.
#[derive(Debug, Args)]
pub struct Comparison {
    /// Also measure the release in this checkout. Its binaries must be in its `target/release`; on Kubernetes, its charts are used.
    #[arg(long, value_name = "DIRECTORY")]
    pub baseline: Option<PathBuf>,
    /// Also write the results to this file.
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

/// The options of `cargo xtask bench clients`.
#[derive(Debug, Args)]
pub struct Clients {
    /// Failovers for each way to connect.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    pub failovers: u32,
    /// Print the results as JSON.
    #[arg(long)]
    pub json: bool,
}

/// The options of `cargo xtask bench proxy`.
#[derive(Debug, Args)]
pub struct ProxyOverhead {
    /// Numbers of open connections. A proxy needs two open files for each.
    #[arg(long, value_delimiter = ',', default_value = "1000,10000", value_parser = clap::value_parser!(u32).range(16..=20_000))]
    pub connections: Vec<u32>,
    /// Also measure this HAProxy binary.
    #[arg(long, value_name = "PATH")]
    pub haproxy: Option<PathBuf>,
    /// Also measure this MySQL Router binary.
    #[arg(long, value_name = "PATH")]
    pub router: Option<PathBuf>,
    /// The baseline and the output.
    #[command(flatten)]
    pub comparison: Comparison,
}

/// The options of `cargo xtask bench fleet`.
#[derive(Debug, Args)]
pub struct Fleet {
    /// The number of simulated groups. Each needs about 15 open files.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(2..=5_000))]
    pub groups: u16,
    /// How long each steady state is measured. Routine checks of 1,000 groups repeat every 100 seconds.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub seconds: u64,
    /// Measure only this part.
    #[arg(long, value_enum)]
    pub only: Option<FleetPart>,
    /// The baseline and the output.
    #[command(flatten)]
    pub comparison: Comparison,
}

/// The parts of `cargo xtask bench fleet`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FleetPart {
    /// What one real group at rest costs its primary and, with its sidecars, the API server.
    OneGroup,
    /// What the simulated groups cost the controllers.
    ManyGroups,
    /// How long the plugin's verbs and the console take, before and after the simulated groups are created.
    Plugin,
}

/// The options of `cargo xtask bench switchover`.
#[derive(Debug, Args)]
pub struct Switchover {
    /// Failovers for each case.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
    pub runs: u32,
    /// Round-trip times between the sites, in milliseconds. Above 0, the controllers are measured at both ends, and the
    /// cache is left out.
    #[arg(long, value_delimiter = ',', default_value = "0,70", value_parser = clap::value_parser!(u32).range(..=500))]
    pub rtt: Vec<u32>,
    /// Numbers of idle application sessions on the source.
    #[arg(long, value_delimiter = ',', default_value = "10", value_parser = clap::value_parser!(u32).range(..=5_000))]
    pub sessions: Vec<u32>,
    /// Rates of inserts per second.
    #[arg(long, value_delimiter = ',', default_value = "200", value_parser = clap::value_parser!(u32).range(10..=20_000))]
    pub inserts: Vec<u32>,
    /// Caches to fail over together with MySQL.
    #[arg(long, value_delimiter = ',', value_enum, default_value = "none,valkey")]
    pub cache: Vec<BenchCache>,
    /// Use `spec.durability: SemiSync`. The floor stays asynchronous.
    #[arg(long)]
    pub semi_sync: bool,
    /// Also measure the graceful takeover of this Orchestrator binary, on servers with `replica_checkpoint_period=1`.
    /// Only on loopback and without a cache. MySQL 8.4 and later need Percona's fork.
    #[arg(long, value_name = "PATH")]
    pub orchestrator: Option<PathBuf>,
    /// The baseline and the output.
    #[command(flatten)]
    pub comparison: Comparison,
    /// Write a chart to this file.
    #[arg(long, value_name = "FILE")]
    pub svg: Option<PathBuf>,
}

/// The cache of a benchmark case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BenchCache {
    /// No cache.
    None,
    /// Valkey.
    Valkey,
}

/// The options of `cargo xtask bench node-loss`.
#[derive(Debug, Args)]
pub struct NodeLoss {
    /// The clusters and the output.
    #[command(flatten)]
    pub clusters: Clusters,
    /// Power losses for each case.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pub runs: u16,
    /// Measure only these cases.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<NodeLossCase>,
}

/// The options of `cargo xtask bench kubernetes`.
#[derive(Debug, Args)]
pub struct Outages {
    /// The clusters and the output.
    #[command(flatten)]
    pub clusters: Clusters,
    /// Planned failovers.
    #[arg(long, default_value_t = 30)]
    pub runs: u16,
    /// How many times to kill mysqld.
    #[arg(long, default_value_t = 5)]
    pub crashes: u16,
}

/// The options of `cargo xtask bench large-log`.
#[derive(Debug, Args)]
pub struct LargeLog {
    /// Crashes for each case.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    pub runs: u16,
    /// The baseline and the output.
    #[command(flatten)]
    pub comparison: Comparison,
}

/// The options of `cargo xtask bench durability`.
#[derive(Debug, Args)]
pub struct Durability {
    /// Round-trip times between the sites, in milliseconds.
    #[arg(long, value_delimiter = ',', default_value = "0,2,70", value_parser = clap::value_parser!(u32).range(..=500))]
    pub rtt: Vec<u32>,
    /// How long each case is measured.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    pub seconds: u32,
    /// The baseline and the output.
    #[command(flatten)]
    pub comparison: Comparison,
}

/// The options of `cargo xtask bench data`.
#[derive(Debug, Args)]
pub struct Data {
    /// Sizes of the data, in MB. There is a table for every 10 MB, and the first has half of the data. The benchmark needs
    /// four times as much disk space in the cache directory.
    #[arg(long, value_delimiter = ',', default_value = "2000,20000", value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub megabytes: Vec<u32>,
    /// Measure only these parts.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub only: Vec<DataPart>,
    /// The baseline and the output.
    #[command(flatten)]
    pub comparison: Comparison,
}

/// The parts of `cargo xtask bench data`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DataPart {
    /// `seed`, beside mydumper.
    Seed,
    /// The time that `seed` spends on each empty table at 70 ms from its source.
    DistantSeed,
    /// Encrypting the existing tables.
    Encryption,
    /// A base backup, its verification, both kinds of restore, `verify` and a reclone.
    Group,
}

/// The options of the benchmarks on Kubernetes.
#[derive(Debug, Args)]
pub struct Clusters {
    /// The cluster.
    #[command(flatten)]
    pub cluster: ThreeNodes,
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
