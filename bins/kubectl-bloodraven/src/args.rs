//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use bloodraven_types::group::ClaimKind;
use bloodraven_types::names;
use bloodraven_types::time::ConfigDuration;
use clap::{ArgGroup, Args, Parser, Subcommand, ValueEnum};

use crate::servers::args::{Doctor, Prepare};

/// Shows and asks for planned failovers of MySQL failover groups.
#[derive(Debug, Parser)]
#[command(name = "kubectl-bloodraven", bin_name = "kubectl bloodraven", version)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// Which API server and namespace.
#[derive(Debug, Args)]
pub(crate) struct Cluster {
    /// Kubeconfig file. Default: $KUBECONFIG, else ~/.kube/config.
    #[arg(long, global = true)]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Context in the kubeconfig file.
    #[arg(long, global = true)]
    pub(crate) context: Option<String>,
    /// Namespace. Default: the context's.
    #[arg(long, short, global = true, value_parser = namespace)]
    pub(crate) namespace: Option<String>,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Shows one group in detail, or all groups in a list.
    Status(Status),
    /// Asks for a planned failover: the site becomes the primary.
    ///
    /// Exit codes: 0 succeeded or already active (without --wait: asked for), 1 not started, 2 rolled back, 3 source left
    /// fenced, 4 promoted but unconfirmed, 5 manual recovery required, 6 deferred or still running at the timeout or at Ctrl-C,
    /// 64 wrong usage, 69 the API server did not answer or refused.
    Promote(Promote),
    /// Withdraws a request for a planned failover that has not begun.
    ///
    /// Exit codes: 0 withdrawn, 1 nothing is to be withdrawn, 64 wrong usage, 69 the API server did not answer or refused.
    Cancel(Cancel),
    /// Says why a failover waits, is deferred, was refused or is held, and what to do next.
    Explain(Explain),
    /// Lists the runs that the bus knows of a group, or tells the story of one, a line for each message.
    Runs(Runs),
    /// Acknowledges the automation hold after the sites were put in order by hand.
    AckPlannedFailoverHold(AckHold),
    /// Chooses the site that an emergency promotes, where any choice loses something and the emergency waits for a human.
    ///
    /// Says first what would be lost. Exit codes: 0 chosen, 1 the loss is not accepted or nothing is to be chosen, 64 wrong usage,
    /// 69 the API server did not answer or refused.
    Choose(Choose),
    /// Throws the data of a site away and replaces it by a copy of another site's.
    ///
    /// For a former primary that holds transactions which the primary does not, and for a site that lacks what the primary has purged.
    /// Never for the primary. Exit codes: 0 asked for or under way, 1 refused, 64 wrong usage, 69 the API server did not answer or
    /// refused.
    Reclone(Reclone),
    /// Pause a site, to work on it by hand.
    ///
    /// A paused site is not repaired, promoted, read from or counted as an acknowledger. It is still fenced if it is writable, and the other
    /// sites still fail over. Exit codes: 0 paused, 1 refused, 64 wrong usage, 69 the API server did not answer or refused.
    Pause(OneSite),

    /// Return a paused site to service.
    ///
    /// Exit codes: 0 resumed or not paused, 1 unknown site, 64 wrong usage, 69 the API server did not answer or refused.
    Resume(OneSite),

    /// Accept the data of a site that may differ from the primary's, instead of recloning it.
    ///
    /// Use it after you have removed a replication filter or reset GTIDs, and compared the data. Exit codes: 0 accepted, 1 nothing to accept,
    /// 64 wrong usage, 69 the API server did not answer or refused.
    AcceptData(OneSite),

    /// Takes the group's claim for an update, a restore or another work on its sites, or renews it.
    ///
    /// While it is held no planned failover starts, and nothing else takes the claim. Exit codes: 0 claimed or renewed, 1
    /// another owner holds it or a deployment is under way, 64 wrong usage, 69 the API server did not answer or refused.
    Claim(Claim),
    /// Releases the claim that the same owner took for the same kind of work.
    Release(Release),
    /// Holds planned failovers, updates and restores off while a deployment is under way, or renews the hold.
    ///
    /// It stands until it is ended or was not renewed within --ttl; emergency failover never waits for it, and any change of
    /// the primary revokes it. Exit codes: 0 held or renewed, 1 the group is not stable or another owner's hold stands, 64
    /// wrong usage, 69 the API server did not answer or refused.
    Hold(Hold),
    /// Ends the hold that the same owner took.
    Unhold(HoldName),
    /// Says whether a deployment may begin (exit code 0) or not (1) and why, and which holds stand.
    Stability(Stability),
    /// Shows what the group's MySQL servers lack for a failover, and does it after a confirmation: accounts, plugins, settings, GTIDs,
    /// replication, and the guard once sidecars run.
    ///
    /// Writes go on meanwhile. Run it again after the sidecars and controllers were started, and with each release: what is there is left
    /// alone. Exit codes: 0 everything that it can do is done, 1 nothing was done or something is left for you, 64 wrong usage, 69 the API
    /// server or a MySQL server did not answer or refused.
    Prepare(Prepare),
    /// Checks everything that a failover leans on, and names for each finding what mends it.
    ///
    /// Exit codes: 0 nothing but notes, 1 warnings, 2 errors, 64 wrong usage, 69 the API server did not answer or refused.
    Doctor(Doctor),
}

/// `status`.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// The group. Default: all of them, as a list.
    pub(crate) group: Option<String>,
    /// The groups of all namespaces.
    #[arg(long, short = 'A', conflicts_with = "group")]
    pub(crate) all_namespaces: bool,
    /// Format.
    #[arg(long, short, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

/// A format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Columns for people.
    Table,
    /// More columns.
    Wide,
    /// The objects as JSON.
    Json,
    /// The objects as YAML.
    Yaml,
}

/// `promote`.
#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// The group.
    pub(crate) group: String,
    /// The site that is to become the primary.
    pub(crate) site: String,
    /// How long the target may take to apply what the source has executed, 1s to 1h. Default: the group's.
    #[arg(long, value_name = "DURATION")]
    pub(crate) max_lag_wait: Option<String>,
    /// Refuses unless this site is active when the request is admitted.
    #[arg(long, value_name = "SITE")]
    pub(crate) expect: Option<String>,
    /// Does not wait for statements, locks and commits that would hold the fence up: the fence ends them after
    /// spec.plannedFailover.fenceGrace. Also for a run that waits already.
    #[arg(long)]
    pub(crate) end_blockers: bool,
    /// Asks every gate live and prints what would block, by session, lock and lag; nothing is claimed and nothing changed.
    /// Exit code 0 when a run would start, 1 when something blocks it.
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
    /// Format of a dry run's answer.
    #[arg(long, short, value_enum, default_value = "table", requires = "dry_run")]
    pub(crate) output: Output,
    /// Follows the run to its end.
    #[arg(long)]
    pub(crate) wait: bool,
    /// How long to follow it.
    #[arg(long, value_parser = duration, default_value = "10m")]
    pub(crate) timeout: Duration,
}

/// `cancel`.
#[derive(Debug, Args)]
pub(crate) struct Cancel {
    /// The group.
    pub(crate) group: String,
}

/// `choose`.
#[derive(Debug, Args)]
pub(crate) struct Choose {
    /// The group.
    pub(crate) group: String,
    /// The site that is to become the primary.
    pub(crate) site: String,
    /// Accepts the loss that the same command names without this.
    #[arg(long)]
    pub(crate) accept_loss: bool,
}

/// `pause`, `resume` and `accept-data`.
#[derive(Debug, Args)]
pub(crate) struct OneSite {
    /// The group.
    pub(crate) group: String,
    /// The site.
    pub(crate) site: String,
}

/// `explain`.
#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// The group.
    pub(crate) group: String,
}

/// `runs`.
#[derive(Debug, Args)]
pub(crate) struct Runs {
    /// The group.
    pub(crate) group: String,
    /// The run, or the beginning of its id, or `latest`. Default: all of them, as a list.
    #[arg(value_name = "RUN-ID")]
    pub(crate) run_id: Option<String>,
    /// A server of the bus, like nats://user:password@nats-0.nats:4222; repeat it for each.
    #[arg(
        long,
        env = "BLOODRAVEN_BUS_URL",
        value_name = "URL",
        required = true,
        hide_env_values = true
    )]
    pub(crate) bus: Vec<String>,
    /// Certificates (PEM) to trust for tls:// servers.
    #[arg(long, value_name = "FILE")]
    pub(crate) bus_ca_file: Option<PathBuf>,
}

/// `ack-planned-failover-hold`.
#[derive(Debug, Args)]
pub(crate) struct AckHold {
    /// The group.
    pub(crate) group: String,
}

/// `reclone`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("consent").required(true).args(["gtid_prefix", "cold"])))]
pub(crate) struct Reclone {
    /// The group.
    pub(crate) group: String,
    /// The site whose data is replaced.
    pub(crate) site: String,
    /// The first 8 or more characters of the site's `divergentGtid`: the transactions that only it holds, which are lost.
    #[arg(long, value_name = "PREFIX")]
    pub(crate) gtid_prefix: Option<String>,
    /// The site holds nothing of its own, so nothing is lost.
    #[arg(long)]
    pub(crate) cold: bool,
}

/// `claim`.
#[derive(Debug, Args)]
pub(crate) struct Claim {
    /// The group.
    pub(crate) group: String,
    /// What it is for.
    #[arg(long, value_enum)]
    pub(crate) kind: Kind,
    /// Who takes it: only the same owner renews and releases it.
    #[arg(long, env = "USER", hide_env_values = true)]
    pub(crate) owner: String,
    /// The site whose keyring is rotated, for keyring-rotation.
    #[arg(long)]
    pub(crate) site: Option<String>,
    /// How long it stands without a renewal. Default: until it is released.
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    pub(crate) ttl: Option<Duration>,
}

/// `release`.
#[derive(Debug, Args)]
pub(crate) struct Release {
    /// The group.
    pub(crate) group: String,
    /// What it was for.
    #[arg(long, value_enum)]
    pub(crate) kind: Kind,
    /// Who took it.
    #[arg(long, env = "USER", hide_env_values = true)]
    pub(crate) owner: String,
}

/// What a claim is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// An ordered update.
    Update,
    /// An in-place restore.
    Restore,
    /// A bootstrap.
    Bootstrap,
    /// A keyring rotation.
    KeyringRotation,
    /// The recovery of a follower.
    Recovery,
    /// A cache snapshot upgrade.
    DragonflyUpgrade,
}

impl Kind {
    /// The kind on the record.
    pub(crate) const fn of_record(self) -> ClaimKind {
        match self {
            Self::Update => ClaimKind::Update,
            Self::Restore => ClaimKind::Restore,
            Self::Bootstrap => ClaimKind::Bootstrap,
            Self::KeyringRotation => ClaimKind::KeyringRotation,
            Self::Recovery => ClaimKind::Recovery,
            Self::DragonflyUpgrade => ClaimKind::DragonflyUpgrade,
        }
    }

    /// The word on the command line.
    pub(crate) fn as_argument(self) -> String {
        self.to_possible_value()
            .map(|word| word.get_name().to_owned())
            .unwrap_or_default()
    }
}

/// `hold`.
#[derive(Debug, Args)]
pub(crate) struct Hold {
    #[command(flatten)]
    pub(crate) name: HoldName,
    /// How long it stands unless it is renewed, 5s to 2m.
    #[arg(long, value_parser = config_duration, default_value = "60s", value_name = "DURATION")]
    pub(crate) ttl: ConfigDuration,
}

/// Which hold.
#[derive(Debug, Args)]
pub(crate) struct HoldName {
    /// The group.
    pub(crate) group: String,
    /// What is being done, like deploy.
    #[arg(long)]
    pub(crate) operation: String,
    /// To what, like the name of a release.
    #[arg(long)]
    pub(crate) instance: String,
    /// Who holds it: only the same owner renews and ends it.
    #[arg(long, env = "USER", hide_env_values = true)]
    pub(crate) owner: String,
}

/// `stability`.
#[derive(Debug, Args)]
pub(crate) struct Stability {
    /// The group.
    pub(crate) group: String,
    /// Format.
    #[arg(long, short, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

pub(crate) fn namespace(text: &str) -> Result<String, String> {
    names::namespace_problem(text).map_or_else(|| Ok(text.to_owned()), |problem| Err(problem.to_owned()))
}

fn config_duration(text: &str) -> Result<ConfigDuration, String> {
    text.parse::<ConfigDuration>().map_err(|error| error.to_string())
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    text.parse::<ConfigDuration>()
        .map(ConfigDuration::get)
        .map_err(|error| error.to_string())
}
