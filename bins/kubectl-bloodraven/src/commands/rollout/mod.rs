//! `rollout`: an ordered update. Restarts the outdated replicas one at a time, fails over, and restarts the former
//! primary.
//!
//! The claim is held only from the last check of a pod until its deletion is accepted. That excludes failovers,
//! deployments and other rollouts at the moment of the decision, and leaves emergency failover on while the pod
//! restarts. Only a snapshot upgrade of the caches holds it for longer, and an emergency failover takes it from that.

mod cache_upgrade;
mod keys;
mod members;
mod plan;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bloodraven_group::claimant::Claimant;
use bloodraven_group::encryption::rotation_mark;
use bloodraven_group::ownership::claim::{Claim, holder};
use bloodraven_types::annotation::{ROLLING_OUT, ROTATING_KEYRING, VACATE_CACHE};
use bloodraven_types::expiring;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{ConfigDuration, EventReason, Group, SiteName, SiteState, kubectl, plugin};
use clap::Args;

use self::cache_upgrade::Outcome;
use self::members::{Member, Workload};
use self::plan::{Step, VACATE_PERIOD, controller_time, is_left_out, next_step, rollout_mark};
use crate::clock;
use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::pods;
use crate::operations::promotion::request::build_request;
use crate::operations::{claim, preparation, promotion};
use crate::output::exit::{self, report_error};
use crate::output::progress::print_progress;
use crate::output::render::durability::describe_lone_period;
use crate::servers::args::Access;
use crate::servers::passwords::{self, Administrator};
use crate::values::{Kind, parse_duration, parse_group};

/// How often the group and its pods are read.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a step must stay the same before it is taken, so that the cache's status reflects a restart too.
const CONFIRMATION_PERIOD: Duration = Duration::from_secs(3);
/// How long to wait for the StatefulSet controller before the outdated pods are listed.
const REVISION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a server may take to accept its new settings.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the claim of a killed rollout delays an emergency failover.
const CLAIM_TTL: ConfigDuration = ConfigDuration::seconds(10);

/// `rollout`.
#[derive(Debug, Args)]
pub(crate) struct Rollout {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// List the outdated pods and the next step, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Succeed at once if no pod is outdated, instead of waiting until all are healthy.
    #[arg(long)]
    pub(crate) if_outdated: bool,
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

/// One read of the group and its pods.
struct Snapshot {
    group: Group,
    members: Vec<Member>,
    step: Step,
    /// Whether the stored group names a site as rotating. `group` does not, because the pods show when that is over.
    has_rotation_mark: bool,
}

/// A step that waits for confirmation by newer probes.
struct Proposal {
    snapshot: Snapshot,
    since: Instant,
}

/// Runs the rollout and returns the exit code.
pub(crate) async fn run(server: &ApiServer, options: &Rollout) -> anyhow::Result<u8> {
    if server.get_raw_group(&options.group).await?.is_none() {
        return Ok(report_error(
            exit::USAGE,
            &server.missing_group_message(&options.group).await,
        ));
    }
    let mut first = Snapshot::read(server, options, &BTreeSet::new()).await?;
    // Right after an upgrade, the StatefulSets do not tell yet which pods are outdated.
    let deadline = Instant::now() + REVISION_TIMEOUT;
    while first.members.iter().any(|member| member.next_revision.is_none()) && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        first = Snapshot::read(server, options, &BTreeSet::new()).await?;
    }
    if first.members.is_empty() {
        let problem = format!(
            "no StatefulSet in namespace {} has pods of {}; check spec.sites[].podSelector",
            server.namespace(),
            options.group
        );
        return Ok(report_error(exit::NOT_STARTED, &problem));
    }
    first.summary().iter().for_each(|line| println!("{line}"));
    if options.dry_run {
        println!("next step: {}", first.step);
        let is_refused = matches!(first.step, Step::Refuse(_));
        return Ok(if is_refused { exit::NOT_STARTED } else { exit::SUCCESS });
    }
    let is_current =
        |member: &Member| !member.is_outdated && member.next_revision.is_some() && !member.has_rejected_settings;
    if options.if_outdated && !first.has_rotation_mark && first.members.iter().all(is_current) {
        return Ok(exit::SUCCESS);
    }
    // Prompt for the password now, so that the rest runs unattended.
    let login = passwords::administrator_credentials(server, &first.group, &options.access).await?;
    Box::pin(take_steps(server, options, login.as_ref())).await
}

async fn take_steps(server: &ApiServer, options: &Rollout, login: Option<&Administrator>) -> anyhow::Result<u8> {
    let start = Instant::now();
    let mut step_start = start;
    let mut proposal: Option<Proposal> = None;
    let (mut last_reason, mut must_restart) = (String::new(), BTreeSet::new());
    loop {
        let snapshot = Snapshot::read(server, options, &must_restart).await?;
        let earlier = proposal.take().filter(|earlier| earlier.snapshot.step == snapshot.step);
        let is_confirmed = earlier
            .as_ref()
            .is_some_and(|earlier| earlier.is_confirmed_by(&snapshot));
        let wait_reason = match &snapshot.step {
            Step::Wait(reason) => Some(reason.clone()),
            Step::Defer(reason) => {
                if *reason != last_reason {
                    emit_event(server, &snapshot.group, EventReason::DragonflyUpgradeDeferred, reason).await;
                }
                Some(reason.clone())
            }
            Step::Restart(_)
            | Step::Reconfigure(_)
            | Step::FailOver { .. }
            | Step::MoveCache(_)
            | Step::UpgradeCaches(_)
            | Step::Refuse(_)
            | Step::Done
                if !is_confirmed =>
            {
                Some("the topology manager has not reported new probes of all sites".to_owned())
            }
            Step::FailOver { .. } | Step::Done if snapshot.has_rotation_mark => {
                // After a conflict, the next pass tries again.
                server.annotate(&snapshot.group, ROTATING_KEYRING, None).await?;
                Some("ending the site's key rotation".to_owned())
            }
            Step::Done if snapshot.group.annotation(VACATE_CACHE).is_some() => {
                server.annotate(&snapshot.group, VACATE_CACHE, None).await?;
                Some("letting the cache master return to the primary's site".to_owned())
            }
            Step::Done if snapshot.group.annotation(ROLLING_OUT).is_some() => {
                server.annotate(&snapshot.group, ROLLING_OUT, None).await?;
                Some("restoring the cooldown".to_owned())
            }
            // A request is no progress, or its renewals would keep the step from timing out.
            Step::MoveCache(site) => {
                let request = expiring::request(
                    site,
                    controller_time(&snapshot.group, clock::now()).after(VACATE_PERIOD),
                );
                server.annotate(&snapshot.group, VACATE_CACHE, Some(&request)).await?;
                Some(snapshot.step.to_string())
            }
            Step::Restart(member) => restart(server, options, member, &must_restart).await?,
            Step::Reconfigure(member) => {
                print_progress(start, &snapshot.step.to_string());
                if let Err(error) = Box::pin(reconfigure(server, options, login, &snapshot.group, member)).await {
                    print_progress(start, &format!("{member} needs a restart after all: {error:#}"));
                    must_restart.insert(member.pod.clone());
                }
                None
            }
            Step::UpgradeCaches(master) => match Box::pin(cache_upgrade::run(server, options, master, start)).await? {
                Outcome::Completed => None,
                Outcome::Postponed(reason) => Some(reason),
                Outcome::Failed(problem) => return Ok(report_stop(exit::NOT_STARTED, &problem)),
            },
            Step::FailOver { source, .. } if !mark_rollout(server, &snapshot.group, source).await? => {
                Some("the group has changed".to_owned())
            }
            Step::FailOver { source, target } => {
                print_progress(start, &snapshot.step.to_string());
                let request =
                    build_request(target.as_str(), None, Some(source.as_str())).map_err(anyhow::Error::msg)?;
                match promotion::request(server, &options.group, &request, Some(options.timeout)).await? {
                    exit::SUCCESS => None,
                    // Another request came first. After a refusal or a cancellation the step would be the same.
                    exit::NOT_STARTED
                        if Snapshot::read(server, options, &must_restart).await?.step != snapshot.step =>
                    {
                        Some("another failover came first".to_owned())
                    }
                    code => return Ok(report_stop(code, "the failover did not succeed")),
                }
            }
            Step::Refuse(reason) => return Ok(report_stop(exit::NOT_STARTED, reason)),
            Step::Done => return Box::pin(complete_rollout(server, options, login, &snapshot, start)).await,
        };
        let Some(reason) = wait_reason else {
            if let Step::Restart(member) = &snapshot.step {
                print_progress(start, &snapshot.step.to_string());
                let lone = describe_lone_period(&snapshot.group, &member.site);
                if let Some(lone) = lone.filter(|_| member.workload == members::Workload::Mysql) {
                    print_progress(start, &format!("until {} is back, {lone}", member.site));
                }
            }
            step_start = Instant::now();
            continue;
        };
        if step_start.elapsed() >= options.timeout {
            let problem = format!(
                "no progress for {:?}: {reason}; see: {}; if a pod does not start, read its log: {}",
                options.timeout,
                plugin!(snapshot.group.key, "explain"),
                kubectl!(server.namespace(), "logs", "POD", "--all-containers")
            );
            return Ok(report_stop(exit::NOT_STARTED, &problem));
        }
        // Every step waits briefly for its confirmation, which is not worth a line.
        if reason != last_reason && (is_confirmed || matches!(snapshot.step, Step::Wait(_) | Step::Defer(_))) {
            print_progress(start, &format!("waiting: {reason}"));
            last_reason = reason;
        }
        let since = Instant::now();
        proposal = earlier.or(Some(Proposal { snapshot, since }));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Lets the failover ignore the cooldown. Returns `false` after a conflict.
async fn mark_rollout(server: &ApiServer, group: &Group, primary: &SiteName) -> anyhow::Result<bool> {
    let mark = rollout_mark(group, primary, clock::now());
    Ok(server.annotate(group, ROLLING_OUT, Some(&mark)).await? == WriteOutcome::Done)
}

async fn reconfigure(
    server: &ApiServer,
    options: &Rollout,
    login: Option<&Administrator>,
    group: &Group,
    member: &Member,
) -> anyhow::Result<()> {
    let login = passwords::given_or_controllers(server, group, &options.access, login).await?;
    let login = login.context("the group has no Secret with an account of its own; pass --user or --secret")?;
    let applied = settings::apply(server, group, &options.access, &login, member);
    tokio::time::timeout(SETTINGS_TIMEOUT, applied).await?
}

/// Updates the guards, or says how to. They come last, because a guard needs the sidecar of its own release.
async fn complete_rollout(
    server: &ApiServer,
    options: &Rollout,
    login: Option<&Administrator>,
    snapshot: &Snapshot,
    start: Instant,
) -> anyhow::Result<u8> {
    let has_guards = snapshot.group.spec.write_lease.enabled && !is_from_chart(server, &snapshot.members).await;
    if let Some(login) = login.filter(|_| has_guards) {
        let code = preparation::update_guards(server, &options.group, &options.access, login).await?;
        if code != exit::SUCCESS {
            let problem = "the pods are up to date, but the guards are not; resolve that and run this command again";
            return Ok(report_error(code, problem));
        }
    }
    print_progress(start, &snapshot.step.to_string());
    snapshot.skipped_sites().iter().for_each(|line| println!("{line}"));
    if has_guards && login.is_none() {
        println!("the guards were not checked; after a Bloodraven upgrade, run this command with --user or --secret");
    }
    Ok(exit::SUCCESS)
}

/// Whether all MySQL pods belong to the `mysql-group` chart, which installs the guard whenever a server starts.
async fn is_from_chart(server: &ApiServer, members: &[Member]) -> bool {
    for member in members.iter().filter(|member| member.workload == Workload::Mysql) {
        let set = pods::find_stateful_set(server, server.namespace(), &member.pod).await;
        // The answer only saves a step, so a failed request must not fail a completed rollout.
        if !set.is_ok_and(|set| set.is_some_and(|set| set.is_from_chart())) {
            return false;
        }
    }
    true
}

/// The owner is unique, because two rollouts with the same owner would share the claim.
fn claimant(kind: Kind, site: Option<SiteName>) -> Claimant {
    Claimant {
        kind: kind.to_claim_kind(),
        owner: format!("rollout-{}-{}", std::process::id(), clock::now().to_compact_string()),
        site,
        ttl: Some(CLAIM_TTL),
    }
}

/// An Event only informs, so the rollout continues without it.
async fn emit_event(server: &ApiServer, group: &Group, reason: EventReason, message: &str) {
    if let Err(error) = server.emit_event(group, reason, message).await {
        eprintln!("warning: the Event {} was not created: {error}", reason.as_str());
    }
}

/// Deletes the pod under the claim. Returns the reason if it was not deleted.
async fn restart(
    server: &ApiServer,
    options: &Rollout,
    member: &Member,
    must_restart: &BTreeSet<String>,
) -> anyhow::Result<Option<String>> {
    let (name, claimant) = (&options.group, claimant(Kind::Update, None));
    if let Err(refusal) = claim::acquire(server, name, Kind::Update, &claimant).await? {
        // The emergency failover of a group of one site may hold the claim until that very pod works again.
        let group = server.group(name).await?;
        let is_emergency = matches!(
            holder(&group),
            Claim::Other {
                kind: ClaimKind::Emergency,
                ..
            }
        );
        if is_emergency && group.spec.has_one_site() && !member.is_ready {
            return members::delete(server, member).await.map(|()| None);
        }
        return Ok(Some(refusal.to_string()));
    }
    let deletion = async {
        let Snapshot { group, step, .. } = Snapshot::read(server, options, must_restart).await?;
        let mark = member.next_key.map(|key| rotation_mark(&member.site, key));
        if step != Step::Restart(member.clone())
            || mark.is_some()
                && server.annotate(&group, ROTATING_KEYRING, mark.as_deref()).await? == WriteOutcome::Conflict
        {
            return Ok(Some("the group has changed".to_owned()));
        }
        members::delete(server, member).await.map(|()| None)
    };
    // The decision is valid only while the claim is held.
    let result = tokio::time::timeout(CLAIM_TTL.get() / 2, deletion).await;
    claim::release_if_held(server, name, Kind::Update, &claimant).await?;
    result.unwrap_or_else(|_| Ok(Some("the API server responds too slowly".to_owned())))
}

fn report_stop(code: u8, problem: &str) -> u8 {
    let message = format!("rollout stopped: {problem}\nWhen that is resolved, run this command again to continue.");
    report_error(code, &message)
}

impl Snapshot {
    /// `must_restart` has the pods whose servers did not take their new settings while running.
    async fn read(server: &ApiServer, options: &Rollout, must_restart: &BTreeSet<String>) -> anyhow::Result<Self> {
        let mut group = server.group(&options.group).await?;
        group.holds = server.active_holds(&group).await?;
        let has_rotation_mark = group.annotations.remove(ROTATING_KEYRING).is_some();
        let mut members = members::list(server, &group).await?;
        let secrets = keys::read_secrets(server, &members).await?;
        let key_step = keys::compare(&group, &mut members, &secrets);
        let may_stay = |member: &&mut Member| member.next_key.is_none() && !must_restart.contains(&member.pod);
        for member in members.iter_mut().filter(may_stay) {
            member.live_change = settings::find(server, member).await;
        }
        let step = key_step
            .or_else(|| cache_upgrade::plan::first_step(&group, &members).filter(|_| options.cache_snapshot))
            .unwrap_or_else(|| next_step(&group, &members, clock::now()));
        Ok(Self {
            group,
            members,
            step,
            has_rotation_mark,
        })
    }

    /// Lists the outdated pods, and the sites that the rollout skips.
    fn summary(&self) -> Vec<String> {
        let outdated = self.members.iter().filter(|member| member.is_outdated);
        let outdated: Vec<&str> = outdated.map(|member| member.pod.as_str()).collect();
        let mut lines = vec![if outdated.is_empty() {
            format!("no pod of {} is outdated", self.group.key)
        } else {
            format!("outdated pods of {}: {}", self.group.key, outdated.join(", "))
        }];
        lines.extend(self.skipped_sites());
        lines
    }

    /// One line for each site that is not restarted, with the reason.
    fn skipped_sites(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for site in self.group.spec.sites.iter().map(|site| &site.name) {
            let is_own = |member: &Member| member.site == *site && member.workload == Workload::Mysql;
            if !self.members.iter().any(is_own) {
                lines.push(format!(
                    "{site} is skipped: no StatefulSet in this namespace runs its server"
                ));
            } else if is_left_out(&self.group, site) {
                lines.push(format!("{site} is skipped: it is paused"));
            }
        }
        lines
    }
}

impl Proposal {
    /// Whether every reachable site has been probed again. A status can predate a restart, and is frozen while the
    /// topology manager is down.
    fn is_confirmed_by(&self, snapshot: &Snapshot) -> bool {
        let before = &self.snapshot.group.status.sites;
        let sites = snapshot.group.status.sites.iter();
        let mut reachable = sites.filter(|site| matches!(site.state, SiteState::ReadOnly | SiteState::Writable));
        self.since.elapsed() >= CONFIRMATION_PERIOD
            && reachable.all(|site| {
                let mut before = before.iter();
                !before.any(|earlier| earlier.name == site.name && earlier.last_seen == site.last_seen)
            })
    }
}
