//! The command line of `cargo xtask`.

use std::ffi::OsString;
use std::path::PathBuf;

use bloodraven_install::Part;
use clap::{Args, Parser, Subcommand, ValueEnum};

/// Does the chores of a Bloodraven checkout: checks, generated files, the lab, the tests and the demonstration.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", version)]
pub struct Arguments {
    /// What to do.
    #[command(subcommand)]
    pub verb: Verb,
}

/// What can be done.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Refuses every dependency arrow between crates that the architecture does not draw.
    Layers,
    /// Writes the message schemas, the channel description and the programs' permissions at NATS, or compares the committed ones with the
    /// code.
    Schema(Generated),
    /// Writes the custom resource definition, or compares the committed one with the code.
    Crd(Generated),
    /// Writes the users' reference of words, Events, metrics, annotations and log lines, or compares it with the code.
    Reference(Generated),
    /// Installs, starts, ends and shows the real servers.
    #[command(subcommand)]
    Lab(Lab),
    /// Both Helm charts on a real one-node Kubernetes of this machine's own, or on a cluster that is there.
    #[command(subcommand)]
    Cluster(Cluster),
    /// Runs the ledger with these arguments.
    #[command(disable_help_flag = true)]
    Ledger {
        /// See `cargo xtask ledger --help`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Plays planned failovers in the virtual world, under as many seeds as are asked for.
    #[command(disable_help_flag = true)]
    Sim {
        /// See `cargo xtask sim --help`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Runs every test, cheap levels first, and says how many ran at each level.
    Test(Test),
    /// Demonstrates planned failovers and an emergency failover on real servers while an application writes, and judges them.
    Demo(Demo),
    /// Builds the container image with every program.
    Images(Images),
    /// Packs the kubectl plugin with its shell completion, and writes its description for Krew.
    Package(Package),
    /// Starts, tries and ends Bloodraven in containers, by `compose/compose.yaml`.
    #[command(subcommand)]
    Compose(Compose),
    /// Breaks a group in containers in every way that `chaos/scenarios` has, and judges it by what clients were told. Needs root, except for `soak`.
    Chaos(Chaos),
    /// Prints which tenth of the long tests this commit plays, as `3/10`; `.ci/run` takes its own turns by it.
    #[command(hide = true)]
    Part,
    /// Prints the table of what tests on real servers have left in a folder; `test` asks for it.
    #[command(hide = true)]
    Situations {
        /// The folder.
        folder: PathBuf,
    },
}

/// Whether to write generated files or to compare them.
#[derive(Debug, Args)]
pub struct Generated {
    /// Compares the committed files with the code and fails when they differ.
    #[arg(long)]
    pub check: bool,
}

/// What to do with the lab.
#[derive(Debug, Subcommand)]
pub enum Lab {
    /// Brings the servers' programs into the cache folder.
    Install {
        /// `mysql`, `nats`, `kube`, `valkey`, `knot`, `faketime`, `helm`, `node`. Default: all of them.
        parts: Vec<Part>,
    },
    /// Starts a lab that stays up: three MySQL sites, three NATS servers, an API server with our manifests.
    Up {
        /// The lab's name.
        #[arg(long, default_value = "default")]
        name: String,
        /// Starts a Valkey server for each site too.
        #[arg(long)]
        valkey: bool,
    },
    /// Ends a lab and removes its files.
    Down {
        /// The lab's name.
        #[arg(long, default_value = "default")]
        name: String,
    },
    /// Shows what runs.
    Status {
        /// The lab's name. Default: every lab.
        #[arg(long)]
        name: Option<String>,
        /// As JSON, a list of labs.
        #[arg(long)]
        json: bool,
    },
}

/// What to do with the one-node Kubernetes.
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Starts it, with the images that the charts need. Needs root.
    Up {
        /// The cluster's name.
        #[arg(long, default_value = "default")]
        name: String,
        /// The image of Bloodraven, in this machine's docker.
        #[arg(long, value_name = "IMAGE", default_value = "bloodraven:dev")]
        image: String,
    },
    /// Installs both charts, writes, moves the role, loses the primary's pod, upgrades, uninstalls.
    Test(ClusterTest),
    /// Ends it and removes its files.
    Down {
        /// The cluster's name.
        #[arg(long, default_value = "default")]
        name: String,
    },
    /// The node's own process; `up` starts it.
    #[command(hide = true)]
    Node {
        /// The cluster's name.
        name: String,
    },
    /// The first process of the node's namespaces; `node` starts it.
    #[command(hide = true)]
    Inside {
        /// The cluster's name.
        name: String,
    },
}

/// Where to test the charts.
#[derive(Debug, Args)]
pub struct ClusterTest {
    /// The name of the cluster that is started for it.
    #[arg(long, default_value = "test", conflicts_with = "kubeconfig")]
    pub name: String,
    /// Leaves that cluster up afterwards.
    #[arg(long, conflicts_with = "kubeconfig")]
    pub keep: bool,
    /// Uses the cluster of this kubeconfig file instead, in the namespace `bloodraven-test`, which must not exist and is deleted at the end.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The image of Bloodraven, in this machine's docker; with `--kubeconfig`, as that cluster's nodes pull it.
    #[arg(long, value_name = "IMAGE", default_value = "bloodraven:dev")]
    pub image: String,
}

/// What to test.
#[derive(Debug, Args)]
pub struct Test {
    /// Runs only the tests whose name contains this.
    pub filter: Option<String>,
    /// Runs only this level; may be given more than once.
    #[arg(long, value_enum)]
    pub level: Vec<Level>,
    /// Plays the long tests whole: every program killed and frozen in every phase, every emergency, every simulated story. Takes about two
    /// hours; without it a tenth of them is played, another one after each commit. Tests that are asked for by name are played whole, but
    /// for the matrix of killed and frozen programs and the interleavings of a request.
    #[arg(long)]
    pub all: bool,
    /// Plays this tenth of the long tests in place of the commit's own.
    #[arg(long, value_name = "1..10", conflicts_with = "all", value_parser = clap::value_parser!(u64).range(1..=10))]
    pub part: Option<u64>,
    /// Uses `cargo test` even where cargo-nextest is installed.
    #[arg(long)]
    pub no_nextest: bool,
    /// With the filter `emergency`: plays emergencies on real servers instead, and prints what they cost as JSON.
    #[arg(long)]
    pub json: bool,
    /// With `--json`: how often mysqld is killed.
    #[arg(long, requires = "json", default_value_t = 10)]
    pub times: usize,
}

/// One level of tests, cheapest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Level {
    /// Unit and property tests.
    Unit,
    /// The examples in the documentation.
    Doc,
    /// Stories in the virtual world.
    Simulation,
    /// Tests on real servers.
    Lab,
}

/// How to demonstrate.
#[derive(Debug, Args)]
pub struct Demo {
    /// How many planned failovers, alternating between the two candidates.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
    pub switchovers: u32,
    /// Writes what happened to this file.
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Leaves everything up afterwards, until Ctrl-C.
    #[arg(long)]
    pub keep: bool,
    /// Moves MySQL alone: no cache and no sessions in one.
    #[arg(long)]
    pub without_cache: bool,
    /// Runs without sidecars, guards and the write lease, and therefore without the emergency failover.
    #[arg(long)]
    pub without_sidecars: bool,
    /// Uses optimised programs.
    #[arg(long)]
    pub release: bool,
}

/// What images to build.
#[derive(Clone, Debug, Args)]
pub struct Images {
    /// The image's name.
    #[arg(long, default_value = "bloodraven:dev")]
    pub tag: String,
    /// How the programs are built.
    #[arg(long, value_enum, default_value_t = ImageProfile::Release)]
    pub profile: ImageProfile,
    /// Also makes stand-ins for the public images that the compose file uses, out of Debian's and conda-forge's packages, under the same
    /// names: for machines that reach no registry.
    #[arg(long)]
    pub from_packages: bool,
    /// Puts the image's files into this folder and makes no image; the Dockerfile asks for it.
    #[arg(long, value_name = "FOLDER", conflicts_with = "from_packages")]
    pub tree: Option<PathBuf>,
}

/// Where the plugin is packed.
#[derive(Clone, Debug, Args)]
pub struct Package {
    /// Where people will find the archive: Krew downloads it from there.
    #[arg(long, value_name = "URL")]
    pub url: String,
    /// Where the files go. Default: `package` beside the folder of the programs.
    #[arg(long, value_name = "FOLDER")]
    pub out: Option<PathBuf>,
    /// Packs the programs of this folder, and builds none.
    #[arg(long, value_name = "FOLDER")]
    pub programs: Option<PathBuf>,
}

/// How the programs of an image are built.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ImageProfile {
    /// Optimised and without shared libraries.
    Release,
    /// As the tests use them, with this machine's C library beside them.
    Dev,
}

/// What to do with the containers.
#[derive(Debug, Subcommand)]
pub enum Compose {
    /// Starts everything and waits until it is ready.
    Up,
    /// Ends everything and removes its volumes.
    Down,
    /// Starts a project of its own, moves the role under load, cuts the primary off, kills it, and has the ledger judge.
    Test {
        /// Writes the results to this file.
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
}

/// What to break.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Chaos {
    /// An experiment of its own.
    #[command(subcommand)]
    pub experiment: Option<Experiment>,
    /// Plays only the scenarios whose name contains this; may be given more than once.
    #[arg(long, value_name = "NAME")]
    pub only: Vec<String>,
    /// Plays every scenario, for more than an hour; without it a twentieth of them is played, another one after each commit.
    #[arg(long)]
    pub all: bool,
    /// Plays this twentieth of them.
    #[arg(long, value_name = "1..20", conflicts_with = "all", value_parser = clap::value_parser!(u64).range(1..=Chaos::PARTS))]
    pub part: Option<u64>,
    /// Chooses from the matrix in place of the catalogue: each part of a group killed, stopped and frozen in each phase, and each cut under each
    /// load. All of it takes hours.
    #[arg(long)]
    pub matrix: bool,
    /// Plays on so many groups at once. Each takes a processor, and 3 GB of memory.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16))]
    pub jobs: u8,
    /// Names the scenarios, and plays none.
    #[arg(long)]
    pub list: bool,
    /// Where they are played.
    #[arg(long, value_enum, default_value_t = Driver::Containers)]
    pub driver: Driver,
    /// The namespace of the group `orders`, on a cluster.
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub namespace: String,
    /// Where the report goes. Default: `chaos` beside the folder of the programs.
    #[arg(long, value_name = "FOLDER")]
    pub report: Option<PathBuf>,
}

impl Chaos {
    /// Into how many parts the scenarios are divided, so that one takes less than eight minutes.
    pub const PARTS: u64 = 20;
}

/// What plays scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Driver {
    /// The runner itself, on containers of its own.
    Containers,
    /// Chaos Mesh, on the cluster that KUBECONFIG names, with a group of the chart `mysql-group`.
    Kubernetes,
}

/// An experiment of its own.
#[derive(Debug, Subcommand)]
pub enum Experiment {
    /// Cuts the primary off from all but its clients: without the write lease, as groups are by default, and with semi-synchronous durability.
    SplitBrain {
        /// Writes the comparison to this file.
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Replaces the programs of an earlier release by these, one pod after another, while clients write and the role is moved.
    Upgrade {
        /// The image of the earlier release.
        #[arg(long, value_name = "IMAGE")]
        from: String,
        /// The image that its pods come back with.
        #[arg(long, value_name = "IMAGE", default_value = "bloodraven:dev")]
        to: String,
    },
    /// Builds Bloodraven with one safeguard left out at a time, and checks that the scenario which is there for it breaks a bound.
    Mutants {
        /// Only those whose name contains this.
        #[arg(long, value_name = "NAME")]
        only: Option<String>,
    },
    /// Runs random combinations of server settings, administrators' actions, faults and failovers on real servers. Needs no root and no docker.
    Soak(Soak),
}

/// How to run the soak test.
#[derive(Debug, Args)]
pub struct Soak {
    /// Determines the steps of every episode.
    #[arg(long, value_name = "N")]
    pub seed: u64,
    /// Starts new episodes for this long. The last episode is completed.
    #[arg(long, value_name = "M", default_value_t = 30, value_parser = clap::value_parser!(u32).range(1..))]
    pub minutes: u32,
    /// Runs only this episode of the seed, on a new group; may be given more than once.
    #[arg(long, value_name = "K", conflicts_with = "minutes")]
    pub episode: Vec<u32>,
    /// Prints the steps of this many episodes, and runs none.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["minutes", "episode"])]
    pub list: Option<u32>,
    /// Tests the controllers, sidecar and kubectl plugin in this directory instead of building them.
    #[arg(long, value_name = "DIR")]
    pub programs: Option<PathBuf>,
    /// Seconds that are added to every time limit, for a busy machine.
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    pub slack: u32,
    /// Where the summary and the files of failed episodes go. Default: `target/soak/seed-N`.
    #[arg(long, value_name = "DIR")]
    pub report: Option<PathBuf>,
}
