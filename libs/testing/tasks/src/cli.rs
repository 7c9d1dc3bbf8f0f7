//! The command line of `cargo xtask`.

use std::ffi::OsString;
use std::path::PathBuf;

use bloodraven_server_binaries::Part;
use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::LongTests;
use crate::nodes::{NodeAction, NodeChaos, NodeFaults};

/// Development tasks for Bloodraven: checks, code generation, the lab, tests and the demo.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", version)]
pub struct Arguments {
    /// The subcommand to run.
    #[command(subcommand)]
    pub task: Task,
}

/// The subcommands of `cargo xtask`.
#[derive(Debug, Subcommand)]
pub enum Task {
    /// Check that dependencies between crates follow the architecture's layers.
    Layers,
    /// Generate or check the message schemas, the NATS and RBAC permissions, the lists of components and the charts' files.
    Schema(Generated),
    /// Generate or check the custom resource definition.
    Crd(Generated),
    /// Generate or check the user reference of enum values, Events, metrics, annotations and log lines.
    Reference(Generated),
    /// Install, start, stop and inspect the lab's servers.
    #[command(subcommand)]
    Lab(Lab),
    /// Run both Helm charts on a local Kubernetes cluster or on an existing cluster.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Run the ledger, which verifies acknowledged writes.
    #[command(disable_help_flag = true)]
    Ledger {
        /// See `cargo xtask ledger --help`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Run deterministic simulations of planned and emergency failovers, with any number of seeds.
    #[command(disable_help_flag = true)]
    Sim {
        /// See `cargo xtask sim --help`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Run the tests, fastest level first, and print a count for each level.
    Test(Test),
    /// Demonstrate planned and emergency failovers on real servers under write load, and verify the writes.
    Demo(Demo),
    /// Measure write outages on real servers.
    Bench(crate::bench::Bench),
    /// Build the production image, and the tools image for the compose file and the chaos suite.
    Images(Images),
    /// Package the kubectl plugin with its shell completion, and write its Krew manifest.
    Package(Package),
    /// Build, sign and publish a release: images, charts, plugin archives, checksums and SBOMs.
    Release(Release),
    /// Start, test and stop Bloodraven in containers, using `compose/compose.yaml`.
    #[command(subcommand)]
    Compose(Compose),
    /// Inject the faults in `chaos/scenarios` into a group in containers, and verify the writes acknowledged to
    /// clients. Requires root, except for `soak`.
    Chaos(Chaos),
    /// Print the table of results that tests on real servers wrote to a directory. Called by `test`.
    #[command(hide = true)]
    Situations {
        /// The results directory.
        dir: PathBuf,
    },
}

/// Whether to write generated files or to compare them.
#[derive(Debug, Args)]
pub struct Generated {
    /// Compare the committed files with the generated output, and fail if they differ.
    #[arg(long)]
    pub check: bool,
}

/// The subcommands of `cargo xtask lab`.
#[derive(Debug, Subcommand)]
pub enum Lab {
    /// Download the server binaries into the cache directory.
    Install {
        /// `mysql`, `nats`, `kube`, `valkey`, `knot`, `faketime`, `helm`, `s3`, `seaweedfs`, `node`. Default: all of them.
        parts: Vec<Part>,
    },
    /// Start a lab in the background: three MySQL sites, three NATS servers and an API server with our manifests.
    Up {
        /// The lab's name.
        #[arg(long, default_value = "default")]
        name: String,
        /// Also start a Valkey server for each site.
        #[arg(long)]
        valkey: bool,
    },
    /// Stop a lab and remove its files.
    Down {
        /// The lab's name.
        #[arg(long, default_value = "default")]
        name: String,
    },
    /// Stop the labs of tests that have exited, and remove their files.
    Prune,
    /// Show the lab's processes.
    Status {
        /// The lab's name. Default: every lab.
        #[arg(long)]
        name: Option<String>,
        /// Print a JSON list of labs.
        #[arg(long)]
        json: bool,
    },
}

/// The subcommands of `cargo xtask cluster`.
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Start the cluster and load the images that the charts need. Requires root.
    Up {
        /// The cluster's name.
        #[arg(long, default_value = "default")]
        name: String,
        /// The Bloodraven image in the local Docker daemon.
        #[arg(long, value_name = "IMAGE", default_value = "bloodraven:dev")]
        image: String,
        /// The number of nodes. Each is in a zone of its own.
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=3))]
        nodes: u8,
    },
    /// Install both charts on three nodes, and check the group through shutdowns, power losses and partitions.
    Faults(NodeFaults),
    /// Install both charts on three nodes, and run the chaos suite's Kubernetes driver against a stand-in for Chaos Mesh.
    Chaos(NodeChaos),
    /// Install both charts, write, run a planned failover, delete the primary's pod, upgrade and uninstall.
    Test(ClusterTest),
    /// Stop the cluster and remove its files.
    Down {
        /// The cluster's name.
        #[arg(long, default_value = "default")]
        name: String,
    },
    /// Inject a fault into a node of a running cluster, or end it.
    Node {
        /// What to do.
        action: NodeAction,
        /// The node, such as `node-1`.
        node: String,
        /// The cluster's name.
        #[arg(long, default_value = "default")]
        name: String,
    },
    /// Run PID 1 of a machine's namespaces. Started by `up`.
    #[command(hide = true)]
    Inside {
        /// The cluster's name.
        name: String,
        /// The machine's number.
        machine: u8,
    },
}

/// The options of `cargo xtask cluster test`.
#[derive(Debug, Args)]
pub struct ClusterTest {
    /// The name of the cluster to start for the test.
    #[arg(long, default_value = "test", conflicts_with = "kubeconfig")]
    pub name: String,
    /// Leave the cluster running after the test.
    #[arg(long, conflicts_with = "kubeconfig")]
    pub keep: bool,
    /// Use the cluster in this kubeconfig file instead. The test runs in the namespace `bloodraven-test`, which must
    /// not exist and is deleted at the end.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The Bloodraven image in the local Docker daemon or, with `--kubeconfig`, the image that the nodes pull.
    #[arg(long, value_name = "IMAGE", default_value = "bloodraven:dev")]
    pub image: String,
    /// Test the upgrade from the release in this checkout instead, with unchanged values and under load.
    #[arg(long, value_name = "DIRECTORY", requires = "old_image")]
    pub upgrade_from: Option<PathBuf>,
    /// Test a rewind, lost volumes, and adding and retiring a site instead.
    #[arg(long, conflicts_with = "upgrade_from")]
    pub rejoin: bool,
    /// Test backups, and the restore after the namespace is deleted, instead.
    #[arg(long, conflicts_with_all = ["upgrade_from", "rejoin", "kubeconfig"])]
    pub restore: bool,
    /// Test the encryption of a running group, two key rotations, and a restore into a new group instead.
    #[arg(long, conflicts_with_all = ["upgrade_from", "rejoin", "restore", "kubeconfig"])]
    pub encryption: bool,
    /// Test the caches instead: a rollout that leaves MySQL alone, and snapshot upgrades.
    #[arg(long, conflicts_with_all = ["upgrade_from", "rejoin", "restore", "encryption"])]
    pub cache: bool,
    /// Test standbys instead: a move in from a plain server, and then to a second group and back.
    #[arg(long, conflicts_with_all = ["upgrade_from", "rejoin", "restore", "encryption", "cache", "kubeconfig"])]
    pub standby: bool,
    /// Compare Helm's installation with one in Argo CD's manner instead. With `--upgrade-from`, upgrade one that has Secrets of its own.
    #[arg(long, conflicts_with_all = ["rejoin", "restore", "encryption", "cache", "standby"])]
    pub secrets: bool,
    /// Test everyday chores instead: declared accounts, a rotated password, `top` and `shell`.
    #[arg(long, conflicts_with_all = ["upgrade_from", "rejoin", "restore", "encryption", "cache", "standby", "secrets"])]
    pub chores: bool,
    /// That release's image.
    #[arg(long, value_name = "IMAGE", requires = "upgrade_from")]
    pub old_image: Option<String>,
}

/// The options of `cargo xtask test`.
#[derive(Debug, Args)]
pub struct Test {
    /// Run only the tests whose name contains this string.
    pub filter: Option<String>,
    /// Run only this level. Can be repeated.
    #[arg(long, value_enum)]
    pub level: Vec<Level>,
    /// Run every test on real servers, every simulation run and every mutant. By default, real servers run one test of each
    /// main job, or all that match the filter.
    #[arg(long)]
    pub all: bool,
    /// Add this eighth of the tests on real servers, simulation runs and mutants.
    #[arg(long, value_name = "1..8", conflicts_with = "all", value_parser = clap::value_parser!(u64).range(1..=LongTests::PARTS))]
    pub part: Option<u64>,
    /// On real servers, run the edited tests and those that cover the changed directories, for about 15 minutes at most.
    #[arg(long, conflicts_with_all = ["filter", "all", "part"])]
    pub changed: bool,
    /// With `--changed`: the commit to compare the working tree with. Default: the last one that advanced `.ci/turn`.
    #[arg(long, value_name = "COMMIT", requires = "changed")]
    pub since: Option<String>,
    /// Run the full-stack tests on a release build of the components.
    #[arg(long)]
    pub release: bool,
    /// How many full stacks run at once. Two slow cores suffice for two, and two fast ones for three.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..))]
    pub stacks: u8,
    /// Use `cargo test` even if cargo-nextest is installed.
    #[arg(long)]
    pub no_nextest: bool,
}

/// A test level. The fastest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Level {
    /// Unit and property tests.
    Unit,
    /// The examples in the documentation.
    Doc,
    /// Deterministic simulation runs.
    Simulation,
    /// Tests on real servers.
    Lab,
}

/// The options of `cargo xtask demo`.
#[derive(Debug, Args)]
pub struct Demo {
    /// The number of planned failovers, alternating between the two candidates.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
    pub switchovers: u32,
    /// Write the results to this file.
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Keep everything running afterwards, until Ctrl-C.
    #[arg(long)]
    pub keep: bool,
    /// Fail over MySQL only, without a cache or cached sessions.
    #[arg(long)]
    pub without_cache: bool,
    /// Run without sidecars, guards and the write lease, and therefore without the emergency failover.
    #[arg(long)]
    pub without_sidecars: bool,
    /// Instead, get a dropped table back under load, and restore the whole group across two failovers.
    #[arg(long, conflicts_with_all = ["switchovers", "json", "without_cache", "without_sidecars"])]
    pub restore: bool,
    /// Instead, move from a plain MySQL 8.0 into a group that runs 8.4, under load.
    #[arg(long, conflicts_with_all = ["switchovers", "json", "without_cache", "without_sidecars", "restore"])]
    pub migrate: bool,
    /// Use release builds.
    #[arg(long)]
    pub release: bool,
}

/// The options of `cargo xtask images`.
#[derive(Clone, Debug, Args)]
pub struct Images {
    /// The production image's name and tag. The tools image has the same, followed by `-tools`.
    #[arg(long, default_value = "bloodraven:dev")]
    pub tag: String,
    /// The build profile of the binaries.
    #[arg(long, value_enum, default_value_t = ImageProfile::Release)]
    pub profile: ImageProfile,
    /// Also build stand-ins for the compose file's public images from Debian and conda-forge packages, under the same
    /// names. For machines without registry access.
    #[arg(long)]
    pub from_packages: bool,
    /// Write each image's files to a subdirectory of this directory instead of building. Used by the Dockerfile.
    #[arg(long, value_name = "DIR", conflicts_with = "from_packages")]
    pub tree: Option<PathBuf>,
}

/// The options of `cargo xtask package`.
#[derive(Clone, Debug, Args)]
pub struct Package {
    /// The URL from which Krew will download the archive.
    #[arg(long, value_name = "URL")]
    pub url: String,
    /// The output directory. Default: `package`, next to the directory of the binaries.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Package the binaries in this directory instead of building them.
    #[arg(long, value_name = "DIR")]
    pub programs: Option<PathBuf>,
}

/// The options of `cargo xtask release`.
#[derive(Clone, Debug, Args)]
pub struct Release {
    /// The step to run. Default: `build`, `assemble` and, with `--key`, `sign`, none of which uploads anything.
    #[arg(value_enum)]
    pub step: Option<ReleaseStep>,
    /// The repository's home page. Krew downloads the plugin from `URL/releases/download/TAG`.
    #[arg(long, value_name = "URL", env = "BLOODRAVEN_RELEASE_REPOSITORY")]
    pub repository: String,
    /// The registry's host and path. The image is `PREFIX/bloodraven`, and the charts are in `PREFIX/charts`.
    #[arg(long, value_name = "PREFIX", env = "BLOODRAVEN_RELEASE_REGISTRY")]
    pub registry: String,
    /// The Git tag, which must be `v` followed by the workspace's version.
    #[arg(long, env = "BLOODRAVEN_RELEASE_TAG")]
    pub tag: Option<String>,
    /// The build profile of the binaries. `dev` is for rehearsals, and lets `publish` omit platforms.
    #[arg(long, value_enum, default_value_t = ImageProfile::Release)]
    pub profile: ImageProfile,
    /// Sign with this cosign key, offline. Default: keyless signing, which is recorded in Sigstore's public log.
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// The output directory. Default: `target/dist/TAG`.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Package the binaries in this directory instead of building them.
    #[arg(long, value_name = "DIR")]
    pub programs: Option<PathBuf>,
}

/// A step of a release, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReleaseStep {
    /// Check that the tag, the workspace, the charts and the manifests name the same version. Every step does this.
    Check,
    /// Build this platform's plugin archive and, on Linux, its image, each with an SBOM.
    Build,
    /// Package the charts, and write the Krew manifest and checksums for all platforms in the output directory.
    Assemble,
    /// Sign the checksums with cosign.
    Sign,
    /// Push the images and charts to the registry, and sign them.
    Publish,
}

/// The build profile of an image's binaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ImageProfile {
    /// Optimised and statically linked.
    Release,
    /// The test build, bundled with this machine's C library.
    Dev,
}

/// The subcommands of `cargo xtask compose`.
#[derive(Debug, Subcommand)]
pub enum Compose {
    /// Start all services and wait until they are ready.
    Up,
    /// Stop all services and remove their volumes.
    Down,
    /// In a separate compose project, run a planned failover under load, partition and kill the primary, and verify the
    /// writes with the ledger.
    Test {
        /// Write the results to this file.
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
}

/// The options of `cargo xtask chaos`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Chaos {
    /// A standalone experiment to run instead of the scenarios.
    #[command(subcommand)]
    pub experiment: Option<Experiment>,
    /// Run only the scenarios whose name contains this string. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub only: Vec<String>,
    /// Run every scenario, which takes more than an hour. By default a twentieth runs, which `.ci/turn` selects.
    #[arg(long)]
    pub all: bool,
    /// Run this twentieth of the scenarios.
    #[arg(long, value_name = "1..20", conflicts_with = "all", value_parser = clap::value_parser!(u64).range(1..=Chaos::PARTS))]
    pub part: Option<u64>,
    /// Select from the matrix instead of the catalogue: each component of a group killed, stopped and frozen in each
    /// phase, and each network partition under each load. The full matrix takes hours.
    #[arg(long)]
    pub matrix: bool,
    /// The number of groups to test in parallel. Each needs two CPUs and 3 GB of memory.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16))]
    pub jobs: u8,
    /// List the scenarios without running them.
    #[arg(long)]
    pub list: bool,
    /// Where to run the scenarios.
    #[arg(long, value_enum, default_value_t = Driver::Containers)]
    pub driver: Driver,
    /// The namespace of the group `orders` when running on a cluster.
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub namespace: String,
    /// The report directory. Default: `chaos`, next to the directory of the binaries.
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
}

impl Chaos {
    /// The number of parts that the scenarios are split into, chosen so that each takes less than eight minutes.
    pub const PARTS: u64 = 20;

    /// The part that runs in this turn of CI.
    #[must_use]
    pub const fn part_of_turn(turn: u64) -> u64 {
        turn % Self::PARTS + 1
    }
}

/// The backend that runs scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Driver {
    /// The built-in runner, on containers that it starts.
    Containers,
    /// Chaos Mesh, on the cluster in KUBECONFIG, with a group installed from the `mysql-group` chart.
    Kubernetes,
}

/// A standalone chaos experiment.
#[derive(Debug, Subcommand)]
pub enum Experiment {
    /// Partition the primary from everything but its clients, in three configurations: with the defaults, with `Async`,
    /// and with `Async` and no write lease.
    SplitBrain {
        /// Write the comparison to this file.
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Upgrade a group of each durability from an earlier release, one pod at a time, during client writes and failovers.
    Upgrade {
        /// The image of the earlier release.
        #[arg(long, value_name = "IMAGE")]
        from: String,
        /// The image to upgrade to.
        #[arg(long, value_name = "IMAGE", default_value = "bloodraven:dev")]
        to: String,
    },
    /// Build Bloodraven with one safeguard removed at a time, and check that the matching scenario violates a bound.
    Mutants {
        /// Run only the mutants whose name contains this string.
        #[arg(long, value_name = "NAME")]
        only: Option<String>,
    },
    /// Run random combinations of server settings, administrator actions, faults and failovers on real servers.
    /// Requires neither root nor Docker.
    Soak(Soak),
}

/// How to run the soak test.
#[derive(Debug, Args)]
pub struct Soak {
    /// The seed that determines the steps of every episode.
    #[arg(long, value_name = "N")]
    pub seed: u64,
    /// Start new episodes for this many minutes. The last episode runs to completion.
    #[arg(long, value_name = "M", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
    pub minutes: u32,
    /// Run only this episode of the seed, on a new group. Can be repeated.
    #[arg(long, value_name = "K", conflicts_with = "minutes")]
    pub episode: Vec<u32>,
    /// Print the steps of this many episodes without running them.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["minutes", "episode"])]
    pub list: Option<u32>,
    /// Test the controllers, sidecar and kubectl plugin in this directory instead of building them.
    #[arg(long, value_name = "DIR")]
    pub programs: Option<PathBuf>,
    /// The number of sites: two candidates, and with 3 also a `DisasterRecovery` site.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=3))]
    pub sites: u8,
    /// Set `spec.replication.rejoin: Automatic` under every durability, and also run `verify` and `retire`.
    #[arg(long)]
    pub rejoin: bool,
    /// Encrypt the servers, and rotate to a new key whenever one starts.
    #[arg(long, requires = "rejoin")]
    pub encrypted: bool,
    /// Seconds to add to every timeout, for a busy machine.
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    pub slack: u32,
    /// The directory for the summary and the files of failed episodes. Default: `target/soak/seed-N`.
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
}
