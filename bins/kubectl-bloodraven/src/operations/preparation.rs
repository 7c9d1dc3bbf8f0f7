//! Prints a plan of changes to the servers, and executes it under the group's claim.

use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_group::claimant::{self, ClaimRefusal, Claimant};
use bloodraven_group::fitness;
use bloodraven_prerequisites::{Action, Finding, Need, Sql, Step, Survey, find_guard_needs, steps};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{ConfigDuration, Group};

use super::claim::{release_if_held, while_renewing};
use crate::clock;
use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::output::exit::{self, report_error};
use crate::output::render::{self, sort_by_severity};
use crate::servers::args::{Access, Accounts};
use crate::servers::connections::{Sites, connect_to_sites};
use crate::servers::execute::{
    DISABLE_BINLOG, OFFLINE_STATEMENTS, ONLINE_STATEMENTS, REFENCE_STATEMENTS, StepExecutor, UNFENCE_STATEMENTS,
};
use crate::servers::passwords::{self, Administrator, KnownAccounts};
use crate::values::Kind;

/// How long to wait for the claim.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for changes to take effect. A guard becomes active within a second or two.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long the claim of a killed process delays failovers and repairs.
const CLAIM_TTL: ConfigDuration = ConfigDuration::seconds(15);

/// A status newer than this means that controllers are managing the group.
const MAX_STATUS_AGE: Duration = Duration::from_secs(60);

/// Why the group's claim was not acquired in time.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("every attempt to acquire the claim conflicted with another update of the group; try again")]
    Conflict,
    #[error(transparent)]
    Refused(ClaimRefusal),
}

/// Installs this release's guard on every server that lacks it, except those of paused sites, and returns the exit
/// code.
pub(crate) async fn update_guards(
    server: &ApiServer,
    name: &str,
    access: &Access,
    login: &Administrator,
) -> anyhow::Result<u8> {
    let group = server.group(name).await?;
    let known = passwords::resolve_accounts(server, &group, &Accounts::default()).await?;
    let mut sites = connect_to_sites(server, &group, access, login, &known).await?;
    let is_included = |finding: &Finding| {
        let site = finding.site.as_ref();
        site.is_none_or(|site| group.status.active_site.as_ref() == Some(site) || !fitness::is_paused(&group, site))
    };
    sites.unread.retain(is_included);
    if !sites.unread.is_empty() {
        print!("{}", render::findings(&sites.unread));
        return Ok(exit::NOT_STARTED);
    }
    let survey = |sites: &Sites| {
        let mut needs = find_guard_needs(&Survey {
            group: &group,
            accounts: &known.accounts,
            servers: &sites.facts,
            refused: &sites.refused,
            named_primary: None,
            replication_tls: None,
            is_managed: is_managed(&group),
        });
        needs.retain(|need| is_included(&need.finding));
        needs
    };
    let found = survey(&sites);
    let plan = steps(&found);
    print_plan(&found, &plan);
    if !plan.is_empty()
        && let Err(problem) = execute_under_claim(server, name, Duration::ZERO, &mut sites, &known, &plan).await?
    {
        return Ok(report_error(
            exit::NOT_STARTED,
            &format!("no guard was changed: {problem}"),
        ));
    }
    let left = await_remaining_needs(&group, &mut sites, &known, survey).await?;
    if left.is_empty() {
        println!("the guards are up to date");
        return Ok(exit::SUCCESS);
    }
    Ok(report_remaining(&left))
}

/// Acquires the claim, executes the plan, and releases the claim even if a step fails.
pub(crate) async fn execute_under_claim(
    server: &ApiServer,
    name: &str,
    watch: Duration,
    sites: &mut Sites,
    known: &KnownAccounts,
    plan: &[Step],
) -> anyhow::Result<Result<(), ClaimError>> {
    let claimant = Claimant {
        kind: ClaimKind::Bootstrap,
        owner: "kubectl-bloodraven-prepare".to_owned(),
        site: None,
        ttl: Some(CLAIM_TTL),
    };
    if let Err(problem) = acquire_claim(server, name, &claimant).await? {
        return Ok(Err(problem));
    }
    let executor = StepExecutor {
        client: &mut sites.client,
        passwords: &known.passwords,
        watch,
    };
    let done = execute_steps(server, name, &claimant, executor, plan).await;
    release_if_held(server, name, Kind::Bootstrap, &claimant).await?;
    done.map(Ok)
}

/// Inspects the servers until `survey` finds no error or [`SETTLE_TIMEOUT`] has passed, and returns what it found last.
pub(crate) async fn await_remaining_needs(
    group: &Group,
    sites: &mut Sites,
    known: &KnownAccounts,
    survey: impl Fn(&Sites) -> Vec<Need>,
) -> anyhow::Result<Vec<Need>> {
    let started = Instant::now();
    loop {
        sites.refresh_facts(group, known).await?;
        let left = survey(sites);
        let is_error = |need: &Need| need.finding.severity == bloodraven_prerequisites::Severity::Error;
        if !left.iter().any(is_error) || started.elapsed() > SETTLE_TIMEOUT {
            return Ok(left);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Whether controllers are currently probing the sites.
pub(crate) fn is_managed(group: &Group) -> bool {
    let now = clock::now();
    let seen = group.status.sites.iter().filter_map(|site| site.last_seen);
    seen.max().is_some_and(|seen| now.since(seen) < MAX_STATUS_AGE)
}

/// Prints the findings and the statements that fix them.
pub(crate) fn print_plan(found: &[Need], plan: &[Step]) {
    let findings: Vec<Finding> = found
        .iter()
        .filter(|need| !need.steps.is_empty())
        .map(|need| need.finding.clone())
        .collect();
    for finding in &findings {
        let place = finding
            .site
            .as_ref()
            .map_or_else(|| "group".to_owned(), ToString::to_string);
        println!("{place}: {}", finding.detail);
    }
    if !plan.is_empty() {
        println!("\nplanned steps, in order:");
    }
    for (number, step) in (1_u32..).zip(plan) {
        print!("{}", render_step(number, step));
    }
}

fn render_step(number: u32, step: &Step) -> String {
    let (title, lines): (String, Vec<String>) = match &step.act {
        Action::Run(statements) => (
            String::new(),
            std::iter::once(DISABLE_BINLOG.to_owned())
                .chain(statements.iter().map(|sql| sql.display_text()))
                .collect(),
        ),
        Action::RunLogged(statements) => (
            ", replicated from there to its replicas".to_owned(),
            statements.iter().map(|sql| sql.display_text()).collect(),
        ),
        Action::RunUnfenced(statements) => (
            ", temporarily writable for administrators only".to_owned(),
            enclose_statements(&UNFENCE_STATEMENTS, statements, &REFENCE_STATEMENTS),
        ),
        Action::RunOffline(statements) => (
            ", briefly offline: the replica's clients are disconnected once".to_owned(),
            enclose_statements(&OFFLINE_STATEMENTS, statements, &ONLINE_STATEMENTS),
        ),
        Action::RunStopped { statements, .. } => (
            ", once its relay log is no longer needed".to_owned(),
            enclose_statements(&["STOP REPLICA"], statements, &["START REPLICA"]),
        ),
        Action::WatchViolations => (
            ": watch for statements that violate GTID consistency".to_owned(),
            Vec::new(),
        ),
        Action::AwaitNoAnonymous => (
            ": wait for transactions without a GTID to finish".to_owned(),
            Vec::new(),
        ),
        Action::AwaitApplied { source, .. } => (format!(": wait until it has caught up with {source}"), Vec::new()),
        Action::AwaitReplication => (": wait for replication to start".to_owned(), Vec::new()),
    };
    let mut text = format!("{number:>3}. {}{title}\n", step.site);
    for line in lines {
        text.push_str(&format!("      {};\n", line.replace('\n', "\n      ")));
    }
    text
}

/// The statements of a step that unfences a server, as they are shown.
fn enclose_statements(open: &[&str], statements: &[Sql], close: &[&str]) -> Vec<String> {
    let mut lines = vec![DISABLE_BINLOG.to_owned()];
    lines.extend(open.iter().map(|text| (*text).to_owned()));
    lines.extend(statements.iter().map(Sql::display_text));
    lines.extend(close.iter().map(|text| (*text).to_owned()));
    lines
}

/// Prints the remaining findings and returns the exit code.
pub(crate) fn report_remaining(left: &[Need]) -> u8 {
    let findings: Vec<Finding> = left.iter().map(|need| need.finding.clone()).collect();
    print!("{}", render::findings(&sort_by_severity(findings)));
    let is_done = left
        .iter()
        .all(|need| need.finding.severity == bloodraven_prerequisites::Severity::Note);
    if is_done { exit::SUCCESS } else { exit::NOT_STARTED }
}

async fn execute_steps(
    server: &ApiServer,
    name: &str,
    claimant: &Claimant,
    mut executor: StepExecutor<'_>,
    plan: &[Step],
) -> anyhow::Result<()> {
    println!();
    for (number, step) in (1_u32..).zip(plan) {
        println!("step {number} of {} at {}", plan.len(), step.site);
        if let Err(problem) = acquire_claim(server, name, claimant).await? {
            anyhow::bail!(
                "stopped before step {number} because a failover or another operation holds the claim: {problem}"
            );
        }
        // Release the claim while watching: the step changes nothing and may take a day.
        let work = Box::pin(executor.execute_step(step));
        let done = if step.act == Action::WatchViolations {
            release_if_held(server, name, Kind::Bootstrap, claimant).await?;
            work.await
        } else {
            while_renewing(server, name, claimant, work).await
        };
        done.with_context(|| {
            format!("step {number} failed; earlier steps remain applied, and running prepare again resumes from here")
        })?;
    }
    Ok(())
}

/// Acquires or renews the claim. Retries because a repair holds it only briefly, and returns the reason on timeout.
async fn acquire_claim(server: &ApiServer, name: &str, claimant: &Claimant) -> anyhow::Result<Result<(), ClaimError>> {
    let started = Instant::now();
    loop {
        let group = server.group(name).await?;
        let problem = match claimant::take(&group, claimant, clock::now()) {
            Ok(taken) => {
                let claim = taken.status.claim.unwrap_or_default();
                if server.write_claim(&group, &claim).await? == WriteOutcome::Done {
                    return Ok(Ok(()));
                }
                ClaimError::Conflict
            }
            Err(problem) => ClaimError::Refused(problem),
        };
        if started.elapsed() > CLAIM_TIMEOUT {
            return Ok(Err(problem));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
