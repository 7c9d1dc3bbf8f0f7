//! The subcommands. The doc comments here and on their arguments are the `--help` text.

use clap::{Parser, Subcommand};

use crate::cluster::kubeconfig::Cluster;
use crate::commands::accounts::DeclaredAccounts;
use crate::commands::ack_hold::AckHold;
use crate::commands::backup::Backup;
use crate::commands::backup::restore::Restore;
use crate::commands::cancel::Cancel;
use crate::commands::check_source::CheckSource;
use crate::commands::choose::Choose;
use crate::commands::claim::{Claim, Release};
use crate::commands::cutover::Cutover;
use crate::commands::doctor::Doctor;
use crate::commands::errant::Errant;
use crate::commands::explain::Explain;
use crate::commands::hold::{Hold, HoldName, RevokeHold, Stability};
use crate::commands::pause::OneSite;
use crate::commands::prepare::Prepare;
use crate::commands::promote::Promote;
use crate::commands::reclone::Reclone;
use crate::commands::retire::Retire;
use crate::commands::rollout::Rollout;
use crate::commands::rotate_passwords::RotatePasswords;
use crate::commands::runbook::Runbook;
use crate::commands::runs::Runs;
use crate::commands::seed::Seed;
use crate::commands::shell::Shell;
use crate::commands::sql::Sql;
use crate::commands::status::Status;
use crate::commands::top::Top;
use crate::commands::verify::Verify;
use crate::commands::volumes::Volumes;
use crate::console::Ui;

/// Inspect and operate MySQL failover groups.
#[derive(Debug, Parser)]
#[command(name = "kubectl-bloodraven", bin_name = "kubectl bloodraven", version)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    #[command(subcommand)]
    pub(crate) verb: Verb,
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
    /// Give the primary the databases, accounts and grants that a file declares, with passwords from Secrets.
    ///
    /// A removed grant is revoked, a removed account is locked, and nothing is dropped. After a Secret has changed, the
    /// previous password works for a grace period. Exit codes: 0 up to date, 1 refused, 2 a statement failed, 6 timed out, 64
    /// usage error, 69 API server unreachable or request refused.
    Accounts(DeclaredAccounts),
    /// Replace the passwords of the controllers' account and of the replication account, without a denied login.
    ///
    /// Every site must be reachable. If the command is interrupted, run it again. Exit codes: 0 rotated, 1 refused, 2 a statement
    /// failed, 6 timed out, 64 usage error, 69 API server unreachable or request refused.
    RotatePasswords(RotatePasswords),
    /// Open the mysql client as root on the primary, or on another site.
    ///
    /// Only for servers of the mysql-group chart, and needs access to pods/exec. Statements can be piped in. Exit codes: that of
    /// the client, 64 usage error, 69 no primary, no such pod, API server unreachable or request refused.
    Shell(Shell),
    /// Show the expensive statements, lock waits and connections of every site.
    ///
    /// Changes nothing in MySQL, and shows no values from statements. Without --user or --secret, it logs in with the
    /// controllers' account from the group's Secret. Exit codes: 0 shown, 1 a site could not be read, 64 usage error, 69 API
    /// server unreachable or request refused.
    Top(Top),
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
    Backup(Backup),
    /// Restore all data or some tables from the backups: the latest state, at a time, or before a transaction.
    ///
    /// Prints the plan. Without --table, asks for the group's name and replaces the data of every site, once the
    /// restored copy is verified. Ctrl-C leaves the restore running, and the same command follows it while it runs. Exit
    /// codes: 0 succeeded (with --no-wait: accepted), 1 not started or not canceled, 2 failed or superseded, 6
    /// interrupted or no longer reporting, 64 usage error, 69 API server unreachable or request refused.
    Restore(Restore),
    /// Check whether a MySQL server can move into a new group, and print that group's Helm values.
    ///
    /// Needs no cluster, and changes nothing. Exit codes: 0 no errors or warnings, 1 warnings, 2 errors, 64 usage error, 69 server
    /// unreachable or login refused.
    CheckSource(CheckSource),
    /// Give a standby group the data of its source.
    Seed(Seed),
    /// Make a standby group writable, once nobody can write to its source and the group has all of its transactions.
    Cutover(Cutover),
    /// Print the version of the plugin.
    Version,
    /// The hook of a chart that was rendered without a cluster: check the installed release, and create the missing Secrets.
    #[command(hide = true)]
    Presync {
        /// The chart's plan, as JSON.
        plan: String,
    },
    /// The chart's hook before an upgrade that changes the size of volumes: expand them, and replace their StatefulSets.
    #[command(hide = true)]
    Volumes(Volumes),
    /// Other tools' names for promote. It runs nothing, because their arguments mean other things.
    #[command(hide = true, alias = "switchover", disable_help_flag = true)]
    Failover {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
}
