//! `prepare`: brings a group's MySQL servers to what a failover needs.
//!
//! ```text
//! read ─► needs, steps ─► show ─► confirm ─► take the group's claim ─► carry out ─► give it back ─► read again: what is left?
//! ```
//!
//! No planned failover, repair or recovery acts on the sites while the claim is held.

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use anyhow::Context;
use bloodraven_failover::claimant::{self, Claimant};
use bloodraven_failover::planned::unknown_site;
use bloodraven_setup::{Act, Finding, Need, Step, Survey, needs, steps};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{ConfigDuration, Group, SiteName};

use crate::api::{Server, Written};
use crate::args::Kind;
use crate::claim::give_back;
use crate::clock;
use crate::exit::{self, refuse};
use crate::render;
use crate::servers::args::Prepare;
use crate::servers::carry_out::{CLOSE, OPEN, UNLOGGED, Work};
use crate::servers::certificates;
use crate::servers::passwords::{self, Known};
use crate::servers::reach::{Sites, reach};

/// How long the claim is waited for.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long what was set up may take until it shows: a guard begins to watch within a second or two.
const SETTLED: Duration = Duration::from_secs(5);
/// Pause between two attempts.
const INTERVAL: Duration = Duration::from_millis(500);
/// After how long the claim lapses when this program is killed. Each step renews it.
const CLAIM: ConfigDuration = ConfigDuration::seconds(1800);
/// The status of a group that controllers look after is not older.
const FRESH: Duration = Duration::from_secs(60);

/// Shows what is missing, and does it.
pub(crate) async fn run(server: &Server, options: &Prepare) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    if let Some(problem) = misuse(&group, options) {
        return Ok(refuse(exit::USAGE, &problem));
    }
    let known = passwords::accounts(server, &options.accounts).await?;
    let Some(login) = passwords::administrator(server, &options.access).await? else {
        return Ok(refuse(
            exit::USAGE,
            "name an administrator's login: --user, or --secret with a Secret's name",
        ));
    };
    let mut sites = reach(&group, &options.access, &login, &known).await?;
    if !sites.unread.is_empty() {
        print!("{}", render::findings(&sites.unread));
        return Ok(refuse(
            exit::UNAVAILABLE,
            "nothing was done: every server has to be there, since some steps are for all at once",
        ));
    }
    let found = judge(&group, &sites, &known, options);
    let plan = steps(&found);
    show(&found, &plan);
    let certificates = certificates::plan(server, &group, options, &mut sites).await;
    print!("{}", certificates.shown(options.dry_run)?);
    if plan.is_empty() && certificates.is_empty() {
        return Ok(ending(&found));
    }
    if options.dry_run {
        println!("nothing was changed (--dry-run)");
        return Ok(exit::SUCCESS);
    }
    if !options.yes && !confirmed()? {
        return Ok(refuse(exit::NOT_STARTED, "nothing was changed"));
    }
    let are_certified = certificates.apply(server).await;
    let code = if plan.is_empty() {
        ending(&found)
    } else {
        match change(server, options, &group, &mut sites, &known, &plan).await? {
            Ok(left) => {
                println!("\ndone; what is left:");
                ending(&left)
            }
            Err(problem) => refuse(exit::NOT_STARTED, &format!("no server was changed: {problem}")),
        }
    };
    Ok(if are_certified { code } else { exit::NOT_STARTED })
}

/// Carries the steps out under the group's claim, and looks again at what is left; says who has the claim when it is not to be had.
async fn change(
    server: &Server,
    options: &Prepare,
    group: &Group,
    sites: &mut Sites,
    known: &Known,
    plan: &[Step],
) -> anyhow::Result<Result<Vec<Need>, String>> {
    let claimant = Claimant {
        kind: ClaimKind::Bootstrap,
        owner: "kubectl-bloodraven-prepare".to_owned(),
        site: None,
        ttl: Some(CLAIM),
    };
    if let Some(problem) = claim(server, &options.group, &claimant).await? {
        return Ok(Err(problem));
    }
    let done = carry_out(server, options, &claimant, sites, known, plan).await;
    give_back(server, &options.group, Kind::Bootstrap, &claimant).await?;
    done?;
    sites.try_accounts(group, &options.access, known).await?;
    let started = Instant::now();
    loop {
        sites.read(group, known).await?;
        let left = judge(group, sites, known, options);
        let is_amiss = |need: &Need| need.finding.severity == bloodraven_setup::Severity::Error;
        if !left.iter().any(is_amiss) || started.elapsed() > SETTLED {
            return Ok(Ok(left));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// What is wrong with the arguments themselves.
fn misuse(group: &Group, options: &Prepare) -> Option<String> {
    let named = options.primary.as_deref().map(SiteName::new);
    if let Some(named) = named.filter(|named| group.site(named).is_none()) {
        return Some(format!("--primary: {}", unknown_site(group, &named)));
    }
    options.replication.problem().map(str::to_owned)
}

/// What the servers lack.
fn judge(group: &Group, sites: &Sites, known: &Known, options: &Prepare) -> Vec<Need> {
    needs(&Survey {
        group,
        logins: &known.logins,
        servers: &sites.facts,
        refused: &sites.refused,
        named: options.primary.as_deref().map(SiteName::new).as_ref(),
        replication_tls: options.replication.tls().as_ref(),
        looked_after: is_looked_after(group),
    })
}

/// Whether controllers look at the sites now.
pub(crate) fn is_looked_after(group: &Group) -> bool {
    let now = clock::now();
    let seen = group.status.sites.iter().filter_map(|site| site.last_seen);
    seen.max().is_some_and(|seen| now.since(seen) < FRESH)
}

/// What is found, and the statements.
fn show(found: &[Need], plan: &[Step]) {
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
        println!("\nwhat is done about it, in this order:");
    }
    for (number, step) in (1_u32..).zip(plan) {
        print!("{}", shown(number, step));
    }
}

fn shown(number: u32, step: &Step) -> String {
    let (title, lines): (String, Vec<String>) = match &step.act {
        Act::Run(statements) => (
            String::new(),
            std::iter::once(UNLOGGED.to_owned())
                .chain(statements.iter().map(|sql| sql.shown()))
                .collect(),
        ),
        Act::Logged(statements) => (
            ", from where its followers get it".to_owned(),
            statements.iter().map(|sql| sql.shown()).collect(),
        ),
        Act::Opened(statements) => {
            let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
            let inner = statements.iter().map(|sql| sql.shown()).collect();
            (
                ", which is open for administrators alone meanwhile".to_owned(),
                [own(&[UNLOGGED]), own(&OPEN), inner, own(&CLOSE)].concat(),
            )
        }
        Act::WatchViolations => (": watch writes for statements that GTIDs forbid".to_owned(), Vec::new()),
        Act::AwaitNoAnonymous => (
            ": wait for the end of transactions without a GTID".to_owned(),
            Vec::new(),
        ),
        Act::AwaitApplied { source, .. } => (
            format!(": wait until it has applied what {source} has written"),
            Vec::new(),
        ),
        Act::AwaitReplication => (": wait until it replicates".to_owned(), Vec::new()),
    };
    let mut text = format!("{number:>3}. {}{title}\n", step.site);
    for line in lines {
        text.push_str(&format!("      {};\n", line.replace('\n', "\n      ")));
    }
    text
}

/// What is left, and the exit code.
fn ending(left: &[Need]) -> u8 {
    let findings: Vec<Finding> = left.iter().map(|need| need.finding.clone()).collect();
    print!("{}", render::findings(&sorted(findings)));
    let is_done = left
        .iter()
        .all(|need| need.finding.severity == bloodraven_setup::Severity::Note);
    if is_done { exit::SUCCESS } else { exit::NOT_STARTED }
}

/// The worst first, else as found.
pub(crate) fn sorted(mut findings: Vec<Finding>) -> Vec<Finding> {
    findings.sort_by_key(|finding| finding.severity);
    findings
}

fn confirmed() -> anyhow::Result<bool> {
    if !std::io::stdin().is_terminal() {
        eprintln!("there is no terminal to ask for a confirmation; --yes gives it");
        return Ok(false);
    }
    print!("\ndo it? [y/N] ");
    std::io::stdout().flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("reading the answer")?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

async fn carry_out(
    server: &Server,
    options: &Prepare,
    claimant: &Claimant,
    sites: &mut Sites,
    known: &Known,
    plan: &[Step],
) -> anyhow::Result<()> {
    let mut work = Work {
        client: &mut sites.client,
        passwords: &known.passwords,
        watch: options.watch,
    };
    println!();
    for (number, step) in (1_u32..).zip(plan) {
        println!("step {number} of {} at {}", plan.len(), step.site);
        if let Some(problem) = claim(server, &options.group, claimant).await? {
            anyhow::bail!("stopped before step {number}, since a run or another program has the sites: {problem}");
        }
        // Nothing is changed for as long as it is only watched, which may be a day.
        if step.act == Act::WatchViolations {
            give_back(server, &options.group, Kind::Bootstrap, claimant).await?;
        }
        let done = work.carry_out(step).await;
        done.with_context(|| {
            format!("step {number} failed; those before it stand, and running this again goes on from there")
        })?;
    }
    Ok(())
}

/// Takes the claim, or renews it; says who has it when it is not to be had. A repair gives it back soon.
async fn claim(server: &Server, name: &str, claimant: &Claimant) -> anyhow::Result<Option<String>> {
    let started = Instant::now();
    loop {
        let group = server.group(name).await?;
        let problem = match claimant::take(&group, claimant, clock::now()) {
            Ok(taken) => {
                let claim = taken.status.claim.unwrap_or_default();
                if server.write_claim(&group, &claim).await? == Written::Done {
                    return Ok(None);
                }
                "the group kept changing".to_owned()
            }
            Err(problem) => problem.to_string(),
        };
        if started.elapsed() > PATIENCE {
            return Ok(Some(problem));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
