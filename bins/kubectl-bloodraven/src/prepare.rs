//! `prepare`: configures a group's MySQL servers for failover.
//!
//! ```text
//! read ─► plan ─► show ─► confirm ─► acquire the claim ─► execute ─► release the claim ─► report remaining findings
//! ```
//!
//! No planned failover, repair or recovery acts on the sites while the claim is held.

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_failover::ownership::claimant::{self, ClaimRefusal, Claimant};
use bloodraven_failover::planned::describe_unknown_site;
use bloodraven_prerequisites::{Action, Finding, Need, Step, Survey, find_needs, steps};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{ConfigDuration, Group, SiteName};

use crate::api::{Server, WriteOutcome};
use crate::args::Kind;
use crate::claim::release_if_held;
use crate::clock;
use crate::exit::{self, report_error};
use crate::render;
use crate::servers::args::Prepare;
use crate::servers::certificates;
use crate::servers::connections::{Sites, connect_to_sites};
use crate::servers::execute::{DISABLE_BINLOG, REFENCE_STATEMENTS, StepExecutor, UNFENCE_STATEMENTS};
use crate::servers::passwords::{self, KnownAccounts};

/// How long to wait for the claim.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for changes to take effect. A guard becomes active within a second or two.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The claim expires after this time if the process is killed. Each step renews it.
const CLAIM_TTL: ConfigDuration = ConfigDuration::seconds(1800);
/// A status newer than this means that controllers are managing the group.
const MAX_STATUS_AGE: Duration = Duration::from_secs(60);

/// Why the group's claim was not acquired in time.
#[derive(Debug, thiserror::Error)]
enum ClaimError {
    #[error("the group kept changing")]
    Conflict,
    #[error(transparent)]
    Refused(ClaimRefusal),
}

/// Prints the plan and, after confirmation, executes it.
pub(crate) async fn run(server: &Server, options: &Prepare) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    if let Some(problem) = usage_error(&group, options) {
        return Ok(report_error(exit::USAGE, &problem));
    }
    let known = passwords::resolve_accounts(server, &options.accounts).await?;
    let Some(login) = passwords::administrator_credentials(server, &options.access).await? else {
        return Ok(report_error(
            exit::USAGE,
            "pass a MySQL administrator's credentials with --user or --secret",
        ));
    };
    let mut sites = connect_to_sites(server, &group, &options.access, &login, &known).await?;
    if !sites.unread.is_empty() {
        print!("{}", render::findings(&sites.unread));
        return Ok(report_error(
            exit::UNAVAILABLE,
            "nothing was changed: every server must be reachable, because some steps apply to all of them together",
        ));
    }
    let found = survey_needs(&group, &sites, &known, options);
    let plan = steps(&found);
    print_plan(&found, &plan);
    let certificates = certificates::plan(server, &group, options, &mut sites).await;
    print!("{}", certificates.render(options.dry_run)?);
    if plan.is_empty() && certificates.is_empty() {
        return Ok(report_remaining(&found));
    }
    if options.dry_run {
        println!("nothing was changed (--dry-run)");
        return Ok(exit::SUCCESS);
    }
    if !options.yes && !ask_confirmation()? {
        return Ok(report_error(exit::NOT_STARTED, "nothing was changed"));
    }
    let are_certified = certificates.apply(server).await;
    let code = if plan.is_empty() {
        report_remaining(&found)
    } else {
        match apply_plan(server, options, &group, &mut sites, &known, &plan).await? {
            Ok(left) => {
                println!("\ndone; remaining findings:");
                report_remaining(&left)
            }
            Err(problem) => report_error(exit::NOT_STARTED, &format!("no server was changed: {problem}")),
        }
    };
    Ok(if are_certified { code } else { exit::NOT_STARTED })
}

/// Executes the plan under the group's claim and returns the remaining needs.
async fn apply_plan(
    server: &Server,
    options: &Prepare,
    group: &Group,
    sites: &mut Sites,
    known: &KnownAccounts,
    plan: &[Step],
) -> anyhow::Result<Result<Vec<Need>, ClaimError>> {
    let claimant = Claimant {
        kind: ClaimKind::Bootstrap,
        owner: "kubectl-bloodraven-prepare".to_owned(),
        site: None,
        ttl: Some(CLAIM_TTL),
    };
    if let Err(problem) = acquire_claim(server, &options.group, &claimant).await? {
        return Ok(Err(problem));
    }
    let done = execute_steps(server, options, &claimant, sites, known, plan).await;
    release_if_held(server, &options.group, Kind::Bootstrap, &claimant).await?;
    done?;
    sites.try_accounts(group, &options.access, known).await?;
    let started = Instant::now();
    loop {
        sites.refresh_facts(group, known).await?;
        let left = survey_needs(group, sites, known, options);
        let is_error = |need: &Need| need.finding.severity == bloodraven_prerequisites::Severity::Error;
        if !left.iter().any(is_error) || started.elapsed() > SETTLE_TIMEOUT {
            return Ok(Ok(left));
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns an error message if the arguments are invalid.
fn usage_error(group: &Group, options: &Prepare) -> Option<String> {
    let named = options.primary.as_deref().map(SiteName::new);
    if let Some(named) = named.filter(|named| group.site(named).is_none()) {
        return Some(format!("--primary: {}", describe_unknown_site(group, &named)));
    }
    options.replication.usage_error().map(str::to_owned)
}

/// Finds the requirements that the servers do not meet.
fn survey_needs(group: &Group, sites: &Sites, known: &KnownAccounts, options: &Prepare) -> Vec<Need> {
    find_needs(&Survey {
        group,
        accounts: &known.accounts,
        servers: &sites.facts,
        refused: &sites.refused,
        named_primary: options.primary.as_deref().map(SiteName::new).as_ref(),
        replication_tls: options.replication.tls().as_ref(),
        is_managed: is_managed(group),
    })
}

/// Whether controllers are currently probing the sites.
pub(crate) fn is_managed(group: &Group) -> bool {
    let now = clock::now();
    let seen = group.status.sites.iter().filter_map(|site| site.last_seen);
    seen.max().is_some_and(|seen| now.since(seen) < MAX_STATUS_AGE)
}

/// Prints the findings and the statements that fix them.
fn print_plan(found: &[Need], plan: &[Step]) {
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
        Action::RunUnfenced(statements) => {
            let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
            let inner = statements.iter().map(|sql| sql.display_text()).collect();
            (
                ", temporarily writable for administrators only".to_owned(),
                [
                    own(&[DISABLE_BINLOG]),
                    own(&UNFENCE_STATEMENTS),
                    inner,
                    own(&REFENCE_STATEMENTS),
                ]
                .concat(),
            )
        }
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

/// Prints the remaining findings and returns the exit code.
fn report_remaining(left: &[Need]) -> u8 {
    let findings: Vec<Finding> = left.iter().map(|need| need.finding.clone()).collect();
    print!("{}", render::findings(&sort_by_severity(findings)));
    let is_done = left
        .iter()
        .all(|need| need.finding.severity == bloodraven_prerequisites::Severity::Note);
    if is_done { exit::SUCCESS } else { exit::NOT_STARTED }
}

/// Sorts findings by severity, most severe first, and otherwise keeps their order.
pub(crate) fn sort_by_severity(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|finding| finding.severity);
    findings
}

fn ask_confirmation() -> anyhow::Result<bool> {
    if !std::io::stdin().is_terminal() {
        eprintln!("cannot ask for confirmation without a terminal; pass --yes");
        return Ok(false);
    }
    print!("\napply these changes? [y/N] ");
    std::io::stdout().flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("reading the answer")?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

async fn execute_steps(
    server: &Server,
    options: &Prepare,
    claimant: &Claimant,
    sites: &mut Sites,
    known: &KnownAccounts,
    plan: &[Step],
) -> anyhow::Result<()> {
    let mut work = StepExecutor {
        client: &mut sites.client,
        passwords: &known.passwords,
        watch: options.watch,
    };
    println!();
    for (number, step) in (1_u32..).zip(plan) {
        println!("step {number} of {} at {}", plan.len(), step.site);
        if let Err(problem) = acquire_claim(server, &options.group, claimant).await? {
            anyhow::bail!(
                "stopped before step {number} because a failover or another operation holds the claim: {problem}"
            );
        }
        // Release the claim while watching: the step changes nothing and may take a day.
        if step.act == Action::WatchViolations {
            release_if_held(server, &options.group, Kind::Bootstrap, claimant).await?;
        }
        let done = work.execute_step(step).await;
        done.with_context(|| {
            format!("step {number} failed; earlier steps remain applied, and running prepare again resumes from here")
        })?;
    }
    Ok(())
}

/// Acquires or renews the claim. Retries because a repair holds it only briefly, and returns the reason on timeout.
async fn acquire_claim(server: &Server, name: &str, claimant: &Claimant) -> anyhow::Result<Result<(), ClaimError>> {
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
