//! Command-line arguments. The doc comments in this module are the `--help` text.

pub(crate) mod backup;
pub(crate) mod standby;
mod values;

use std::path::PathBuf;
use std::time::Duration;

use bloodraven_types::group::ClaimKind;
use bloodraven_types::time::{ConfigDuration, Timestamp};
use clap::{ArgGroup, Args, Parser, Subcommand, ValueEnum};

use self::values::{parse_config_duration, parse_time};
pub(crate) use self::values::{parse_duration, parse_group, parse_namespace};
use crate::servers::args::{Access, Doctor, Prepare, Sql};

/// Inspect and operate MySQL failover groups.
#[derive(Debug, Parser)]
#[command(name = "kubectl-bloodraven", bin_name = "kubectl bloodraven", version)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// Selects the API server and the namespace.
#[derive(Debug, Args)]
pub(crate) struct Cluster {
    /// Path to the kubeconfig file. Default: $KUBECONFIG, or ~/.kube/config.
    #[arg(long, global = true)]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Name of the kubeconfig context to use.
    #[arg(long, global = true)]
    pub(crate) context: Option<String>,
    /// Namespace of the group. Default: the namespace of the context.
    #[arg(long, short, global = true, value_parser = parse_namespace)]
    pub(crate) namespace: Option<String>,
}

/// Arguments of `runbook`.
#[derive(Debug, Args)]
pub(crate) struct Runbook {
    /// The name of an alert, or a link to the runbook from an Event. Default: list the sections.
    pub(crate) section: Option<String>,
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Show one group in detail, or list all groups.
    ///
    /// Begins with the verdict: whether applications can write, and whether the group would survive the loss of its primary.
    /// For a healthy group, -o wide adds the timelines and the conditions.
    Status(Status),
    /// Serve a web console on this machine, with your own credentials.
    ///
    /// Prints a link and runs until Ctrl-C. Without --namespace it shows all namespaces or, if you may not list them,
    /// the namespace of the context.
    Ui(Ui),
    /// Request a planned failover that makes a site the primary.
    ///
    /// Exit codes: 0 succeeded or already active (without --wait: requested), 1 not started, 2 rolled back, 3 source
    /// left fenced, 4 promoted but unconfirmed, 5 manual recovery required, 6 deferred or still running at the timeout
    /// or at Ctrl-C, 64 usage error, 69 API server unreachable or request refused.
    Promote(Promote),
    /// Restart the group's outdated MySQL and cache pods one at a time, and fail over before restarting the primary.
    ///
    /// A pod is outdated if its StatefulSet has changed since it started. Each replica must catch up before the next
    /// one restarts. With --user or --secret, outdated guards are replaced at the end, which disconnects each replica's
    /// clients once. If the command is interrupted, run it again. Exit codes: 0 all pods are up to date, 1 refused or
    /// timed out, 2 to 6 the failover did not succeed (as for promote), 64 usage error, 69 API server unreachable or
    /// request refused.
    Rollout(Rollout),
    /// Cancel a planned failover that is scheduled or has not started.
    ///
    /// Exit codes: 0 canceled, 1 nothing to cancel, 64 usage error, 69 API server unreachable or request refused.
    Cancel(Cancel),
    /// Explain why a failover is waiting, deferred, refused or held, and what to do next.
    Explain(Explain),
    /// Print the runbook's section for an alert.
    Runbook(Runbook),
    /// List a group's runs that are recorded on the bus, or show the messages of one run.
    Runs(Runs),
    /// Acknowledge the automation hold after you have repaired the sites manually.
    AckPlannedFailoverHold(AckHold),
    /// Choose the site to promote when an emergency failover is waiting because every choice risks data loss.
    ///
    /// If every candidate is lost, it also promotes a DisasterRecovery site: it makes the site a candidate, and waits until the site
    /// accepts writes. If too few sites are left for the floor of spec.semiSync, it waives the floor until they are back.
    ///
    /// Without --accept-loss, only prints the data that would be lost. Exit codes: 0 chosen, 1 loss not accepted or no
    /// choice needed, 64 usage error, 69 API server unreachable or request refused.
    Choose(Choose),
    /// Discard the data of a site and replace it with a clone of another site.
    ///
    /// Use it for a former primary with errant transactions, or for a replica that needs transactions that the primary
    /// has purged. The primary cannot be recloned. Exit codes: 0 requested or in progress, 1 refused, 64 usage error,
    /// 69 API server unreachable or request refused.
    Reclone(Reclone),
    /// Pause a site for manual maintenance.
    ///
    /// A paused site is not repaired, promoted, read from or counted as an acknowledger. It is still fenced if it is
    /// writable, and the other sites still fail over. Exit codes: 0 paused, 1 refused, 64 usage error, 69 API server
    /// unreachable or request refused.
    Pause(OneSite),

    /// Return a paused site to service.
    ///
    /// Exit codes: 0 resumed or not paused, 1 unknown site, 64 usage error, 69 API server unreachable or request
    /// refused.
    Resume(OneSite),

    /// Accept the data of a site that may differ from the primary's, instead of recloning it.
    ///
    /// Use it after you have removed a replication filter or reset GTIDs, and compared the data. Exit codes: 0
    /// accepted, 1 nothing to accept, 64 usage error, 69 API server unreachable or request refused.
    AcceptData(OneSite),

    /// Acquire or renew the group's claim for an update, a restore or other maintenance.
    ///
    /// While the claim is held, no failover starts, not even in an emergency, and no other owner can acquire it.
    /// While the group has no writer, a claim that is not renewed expires after 30s, or after its --ttl up to 2m, unless
    /// its kind is restore. Exit codes: 0 claimed or
    /// renewed, 1 held by another owner or a deployment is in progress, 64 usage error, 69 API server unreachable or
    /// request refused.
    Claim(Claim),
    /// Release a claim. The owner and the kind must match those of the claim.
    Release(Release),
    /// Block planned failovers, updates and restores during a deployment, or renew the hold.
    ///
    /// The hold lasts until it is released, or expires if it is not renewed within --ttl. It never delays an emergency
    /// failover, and any change of primary revokes it. Exit codes: 0 held or renewed, 1 group not stable, hold
    /// revoked or held by another owner, 64 usage error, 69 API server unreachable or request refused.
    Hold(Hold),
    /// Release a deployment hold. The owner must match that of the hold.
    Unhold(HoldName),
    /// End any owner's deployment hold, so that urgent maintenance can start. The owner's next renewal fails.
    ///
    /// Exit codes: 0 revoked, 1 no such hold, 64 usage error, 69 API server unreachable or request refused.
    RevokeHold(RevokeHold),
    /// Report whether a deployment may start (exit code 0) or not (1) and why, and list the active holds.
    Stability(Stability),
    /// Configure the group's MySQL servers for failover: accounts, plugins, settings, GTIDs, replication and, once the
    /// sidecars run, the guard.
    ///
    /// Prints the plan and asks for confirmation. Writes are not interrupted. Run it again after starting the sidecars
    /// and controllers, and after each upgrade; it skips steps that are already done. Exit codes: 0 all automatic steps
    /// done, 1 nothing done or manual steps remain, 64 usage error, 69 API server or MySQL server unreachable, or
    /// request refused.
    Prepare(Prepare),
    /// Check failover prerequisites and suggest a fix for each problem.
    ///
    /// Exit codes: 0 no errors or warnings, 1 warnings, 2 errors, 64 usage error, 69 API server unreachable or request
    /// refused.
    Doctor(Doctor),
    /// Compare the schemas and rows of every replica with the primary's, while applications write.
    ///
    /// Writes nothing to MySQL. A site that differs is no longer promoted automatically, until you reclone it or accept
    /// its data. Exit codes: 0 all equal, 1 something could not be compared, 2 differences, 64 usage error, 69 API server or
    /// MySQL server unreachable, or request refused.
    Verify(Verify),
    /// Print a site's errant transactions as row changes or, if it has none, the last ones that were discarded automatically.
    ///
    /// Errant transactions need an account with REPLICATION SLAVE. Saved ones need access to pods/exec, and an account only for
    /// the names of the columns. Exit codes: 0 printed, 1 there are none, 64 usage error, 69 they cannot be read.
    Errant(Errant),
    /// Apply SQL files on the primary, and start again if the primary changes meanwhile.
    ///
    /// The statements must be repeatable. No statement, result or server message is printed, because they may contain
    /// passwords. Exit codes: 0 applied, 1 login refused, 2 a statement failed, 6 timed out, 64 usage error, 69 API server
    /// unreachable or request refused.
    Sql(Sql),
    /// Take a site out of service for good, so that it can be removed from the group.
    ///
    /// This cannot be undone, and deletes no data. Exit codes: 0 retired, 1 refused, 64 usage error, 69 timed out, API server
    /// unreachable or request refused.
    Retire(Retire),
    /// Take a base backup, or verify that the latest state can be restored.
    ///
    /// Waits and prints the progress. Ctrl-C leaves the operation running. Exit codes: 0 succeeded (with --no-wait:
    /// accepted), 1 not started or nothing to cancel, 2 failed, 6 interrupted or no longer reporting, 64 usage error, 69
    /// API server unreachable or request refused.
    Backup(backup::Backup),
    /// Restore all data or some tables from the backups: the latest state, at a time, or before a transaction.
    ///
    /// Prints the plan. Without --table, asks for the group's name and replaces the data of every site, once the
    /// restored copy is verified. Ctrl-C leaves the restore running, and the same command follows it while it runs. Exit
    /// codes: 0 succeeded (with --no-wait: accepted), 1 not started or not canceled, 2 failed or superseded, 6
    /// interrupted or no longer reporting, 64 usage error, 69 API server unreachable or request refused.
    Restore(backup::Restore),
    /// Check whether a MySQL server can move into a new group, and print that group's Helm values.
    ///
    /// Needs no cluster, and changes nothing. Exit codes: 0 no errors or warnings, 1 warnings, 2 errors, 64 usage error, 69 server
    /// unreachable or login refused.
    CheckSource(standby::CheckSource),
    /// Give a standby group the data of its source.
    Seed(standby::Seed),
    /// Make a standby group writable, once nobody can write to its source and the group has all of its transactions.
    Cutover(standby::Cutover),
    /// Print the version of the plugin.
    Version,
    /// The hook of a chart that was rendered without a cluster: check the installed release, and create the missing Secrets.
    #[command(hide = true)]
    Presync {
        /// The chart's plan, as JSON.
        plan: String,
    },
    /// Other tools' names for promote. It runs nothing, because their arguments mean other things.
    #[command(hide = true, alias = "switchover", disable_help_flag = true)]
    Failover {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}

/// `retire`.
#[derive(Debug, Args)]
pub(crate) struct Retire {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Name of the site.
    pub(crate) site: String,
    /// Confirm that the site's unreachable server will never run again.
    #[arg(long)]
    pub(crate) destroyed: bool,
}

/// `errant`.
#[derive(Debug, Args)]
pub(crate) struct Errant {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Name of the site.
    pub(crate) site: String,
    /// Print the saved transactions even if the site has errant ones.
    #[arg(long)]
    pub(crate) saved: bool,
    /// Print this local binary log instead, such as a copy of an earlier saved tail.
    #[arg(long, value_name = "FILE", conflicts_with = "saved")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// `status`.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Name of the group. Default: list all groups.
    #[arg(value_parser = parse_group)]
    pub(crate) group: Option<String>,
    /// List the groups in all namespaces.
    #[arg(long, short = 'A', conflicts_with = "group")]
    pub(crate) all_namespaces: bool,
    /// Keep the output up to date until Ctrl-C. Redraws a terminal, and appends each change to a pipe or a file.
    #[arg(long, short)]
    pub(crate) watch: bool,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

/// `ui`.
#[derive(Debug, Args)]
pub(crate) struct Ui {
    /// Name of the only group to show. Default: all groups.
    #[arg(value_parser = parse_group)]
    pub(crate) group: Option<String>,
    /// Show all namespaces, and fail if that is forbidden.
    #[arg(long, short = 'A', conflicts_with = "group")]
    pub(crate) all_namespaces: bool,
    /// Port on 127.0.0.1. Default: any free port.
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Disable all actions.
    #[arg(long)]
    pub(crate) read_only: bool,
}

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable table.
    Table,
    /// Table with additional columns.
    Wide,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
}

/// `promote`.
#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Site to promote. Default: the best candidate, by health, spec.splitBrainPolicy.sitePriorities and lag.
    pub(crate) site: Option<String>,
    /// Schedule the failover after a duration, such as 2h, or for a time with a zone, such as "2026-04-20 03:00 UTC",
    /// 2026-04-20T03:00+02:00 or "03:00 Europe/Berlin". Replaces an earlier schedule.
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with_all = ["wait", "dry_run"])]
    pub(crate) at: Option<Timestamp>,
    /// Maximum time for the target to catch up with the source, 1s to 1h. Default: the group's setting.
    #[arg(long, value_name = "DURATION")]
    pub(crate) max_lag_wait: Option<String>,
    /// Refuse the request unless this site is active at admission.
    #[arg(long, value_name = "SITE")]
    pub(crate) expect: Option<String>,
    /// Do not wait for statements, locks and commits that would block the fence; kill them after
    /// spec.plannedFailover.fenceGrace. Also applies to a run that is already waiting.
    #[arg(long)]
    pub(crate) end_blockers: bool,
    /// Run every check against the live servers and print the sessions, locks and lag that would block the failover.
    /// Takes no claim and changes nothing. Exit codes: 0 ready to fail over, 1 blocked.
    #[arg(long, conflicts_with = "wait")]
    pub(crate) dry_run: bool,
    /// Output format of the dry run.
    #[arg(long, short, value_enum, default_value = "table", requires = "dry_run")]
    pub(crate) output: Output,
    /// Wait for the run to complete, and print its progress.
    #[arg(long)]
    pub(crate) wait: bool,
    /// Maximum time to wait.
    #[arg(long, value_parser = parse_duration, default_value = "10m")]
    pub(crate) timeout: Duration,
}

/// `rollout`.
#[derive(Debug, Args)]
pub(crate) struct Rollout {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// List the outdated pods and the next step, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Restart the cache master from a snapshot and then its replicas, for versions that cannot replicate to each other.
    /// Clients have no cache meanwhile.
    #[arg(long)]
    pub(crate) cache_snapshot: bool,
    /// Maximum time for one step, such as a restart and the catch-up that follows it.
    #[arg(long, value_parser = parse_duration, default_value = "10m")]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// `verify`.
#[derive(Debug, Args)]
#[command(mut_group("login", |group| group.required(true)))]
pub(crate) struct Verify {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Compare only this schema or table. Can be repeated. Default: all but the system schemas.
    #[arg(long, value_name = "SCHEMA[.TABLE]")]
    pub(crate) only: Vec<String>,
    /// Leave out this schema or table. Can be repeated.
    #[arg(long, value_name = "SCHEMA[.TABLE]")]
    pub(crate) ignore: Vec<String>,
    /// Share of the time in which one query runs on each server, 1 to 100.
    #[arg(long, value_name = "PERCENT", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) load: u32,
    /// Maximum time for a replica to catch up. The comparison then continues without it.
    #[arg(long, value_parser = parse_duration, default_value = "5m", value_name = "DURATION")]
    pub(crate) max_lag_wait: Duration,
    /// Only print the differences, and mark no site as unfit.
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// `cancel`.
#[derive(Debug, Args)]
pub(crate) struct Cancel {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
}

/// `choose`.
#[derive(Debug, Args)]
pub(crate) struct Choose {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Site to promote.
    pub(crate) site: String,
    /// Accept the data loss that the command prints without this flag.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Confirm that the unreachable candidates are stopped. If they are only cut off, two sites will accept writes.
    #[arg(long)]
    pub(crate) confirm_stopped: bool,
}

/// `pause`, `resume` and `accept-data`.
#[derive(Debug, Args)]
pub(crate) struct OneSite {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Name of the site.
    pub(crate) site: String,
}

/// `explain`.
#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
}

/// `runs`.
#[derive(Debug, Args)]
pub(crate) struct Runs {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Run ID, a prefix of it, or `latest`. Default: list all runs.
    #[arg(value_name = "RUN-ID")]
    pub(crate) run_id: Option<String>,
    /// URL of a bus server, such as tls://nats-0.nats:4222. Repeat for each server. Put a URL with
    /// user:password@ in the environment variable, because other users can read arguments.
    #[arg(
        long,
        env = "BLOODRAVEN_BUS_URL",
        value_name = "URL",
        required = true,
        hide_env_values = true
    )]
    pub(crate) bus: Vec<String>,
    /// CA certificates (PEM) of the servers. With this option, TLS is required.
    #[arg(long, value_name = "FILE")]
    pub(crate) bus_ca_file: Option<PathBuf>,
}

/// `ack-planned-failover-hold`.
#[derive(Debug, Args)]
pub(crate) struct AckHold {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
}

/// `reclone`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("consent").required(true).args(["gtid_prefix", "cold"])))]
pub(crate) struct Reclone {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Site whose data is replaced.
    pub(crate) site: String,
    /// The first 8 or more characters of the site's `divergentGtid`. Confirms that these errant transactions are
    /// discarded.
    #[arg(long, value_name = "PREFIX")]
    pub(crate) gtid_prefix: Option<String>,
    /// Confirm that the site has no errant transactions, so no data is lost.
    #[arg(long)]
    pub(crate) cold: bool,
}

/// `claim`.
#[derive(Debug, Args)]
pub(crate) struct Claim {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Purpose of the claim.
    #[arg(long, value_enum)]
    pub(crate) kind: Kind,
    /// Owner of the claim. Only the same owner can renew or release it.
    #[arg(long, env = "USER", hide_env_values = true)]
    pub(crate) owner: String,
    /// Site whose keyring is rotated (keyring-rotation only).
    #[arg(long)]
    pub(crate) site: Option<String>,
    /// Time after which the claim expires unless it is renewed. Default: no expiry while the group has a writer.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) ttl: Option<Duration>,
}

/// `release`.
#[derive(Debug, Args)]
pub(crate) struct Release {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Purpose for which the claim was acquired.
    #[arg(long, value_enum)]
    pub(crate) kind: Kind,
    /// Owner of the claim.
    #[arg(long, allow_hyphen_values = true, env = "USER", hide_env_values = true)]
    pub(crate) owner: String,
    /// Release even the claim of an unfinished `restore`, which may leave the sites with different data.
    #[arg(long)]
    pub(crate) force: bool,
}

/// The purpose of a claim.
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
    /// The recovery of a replica.
    Recovery,
    /// A cache snapshot upgrade.
    DragonflyUpgrade,
}

impl Kind {
    /// Converts to the kind that is stored in the group's status.
    pub(crate) const fn to_claim_kind(self) -> ClaimKind {
        match self {
            Self::Update => ClaimKind::Update,
            Self::Restore => ClaimKind::Restore,
            Self::Bootstrap => ClaimKind::Bootstrap,
            Self::KeyringRotation => ClaimKind::KeyringRotation,
            Self::Recovery => ClaimKind::Recovery,
            Self::DragonflyUpgrade => ClaimKind::DragonflyUpgrade,
        }
    }

    /// The value of `--kind` that selects this kind.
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
    /// Time after which the hold expires unless it is renewed, 5s to 2m.
    #[arg(long, value_parser = parse_config_duration, default_value = "60s", value_name = "DURATION")]
    pub(crate) ttl: ConfigDuration,
    /// Fail if the hold has expired, instead of acquiring it again.
    #[arg(long)]
    pub(crate) renew: bool,
}

/// `revoke-hold`.
#[derive(Debug, Args)]
pub(crate) struct RevokeHold {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Operation of the hold, as `stability` lists it.
    #[arg(long)]
    pub(crate) operation: String,
    /// Instance of the hold.
    #[arg(long)]
    pub(crate) instance: String,
}

/// Identifies a deployment hold.
#[derive(Debug, Args)]
pub(crate) struct HoldName {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Name of the operation, such as deploy.
    #[arg(long)]
    pub(crate) operation: String,
    /// Subject of the operation, such as the name of a release.
    #[arg(long)]
    pub(crate) instance: String,
    /// Owner of the hold. Only the same owner can renew or release it.
    #[arg(long, env = "USER", hide_env_values = true)]
    pub(crate) owner: String,
}

/// `stability`.
#[derive(Debug, Args)]
pub(crate) struct Stability {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Output format.
    #[arg(long, short, value_enum, default_value = "table")]
    pub(crate) output: Output,
    /// Also fail unless the group would fail over promptly if its primary died now.
    #[arg(long)]
    pub(crate) strict: bool,
}
