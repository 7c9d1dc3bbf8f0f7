//! `prepare`: configures a group's MySQL servers for failover.
//!
//! ```text
//! read ─► plan ─► show ─► confirm ─► acquire the claim ─► execute ─► release the claim ─► report remaining findings
//! ```
//!
//! No planned failover, repair or recovery acts on the sites while the claim is held.

use std::io::{IsTerminal as _, Write as _};
use std::time::Duration;

use anyhow::Context;
use bloodraven_failover::planned::describe_unknown_site;
use bloodraven_group::view::work::active_reclone;
use bloodraven_prerequisites::{Finding, Need, Step, Survey, find_needs, steps};
use bloodraven_types::{Group, SiteName, plugin};
use clap::Args;

use crate::cluster::api::ApiServer;
use crate::operations::preparation::{
    ClaimError, await_remaining_needs, execute_under_claim, is_managed, print_plan, report_remaining,
};
use crate::output::exit::{self, report_error};
use crate::output::render;
use crate::servers::args::{Access, Accounts, Issuing, Replication};
use crate::servers::connections::{Sites, connect_to_sites};
use crate::servers::passwords::{self, KnownAccounts};
use crate::servers::{certificates, pins};
use crate::values::{parse_duration, parse_group};

/// `prepare`.
#[derive(Debug, Args)]
pub(crate) struct Prepare {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    #[command(flatten)]
    pub(crate) access: Access,
    #[command(flatten)]
    pub(crate) accounts: Accounts,
    /// The primary site, if it cannot be determined from the servers.
    #[arg(long, value_name = "SITE")]
    pub(crate) primary: Option<String>,
    /// How long to watch for statements that violate GTID consistency before enforcing it. Use a full day if you have
    /// nightly jobs.
    #[arg(long, value_parser = parse_duration, default_value = "30s", value_name = "DURATION")]
    pub(crate) watch: Duration,
    #[command(flatten)]
    pub(crate) issuing: Issuing,
    #[command(flatten)]
    pub(crate) replication: Replication,
    /// Print the statements and objects, without passwords and keys, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    pub(crate) yes: bool,
}

/// Prints the plan and, after confirmation, executes it.
pub(crate) async fn run(server: &ApiServer, options: &Prepare) -> anyhow::Result<u8> {
    let group = server.group(&options.group).await?;
    if let Some(problem) = usage_error(&group, options) {
        return Ok(report_error(exit::USAGE, &problem));
    }
    let known = passwords::resolve_accounts(server, &group, &options.accounts).await?;
    let Some(login) = passwords::administrator_credentials(server, &group, &options.access).await? else {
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
    if !options.dry_run {
        pins::enable_for_replicas(server, &group).await?;
    }
    let found = survey_needs(&group, &sites, &known, options);
    let plan = steps(&found);
    print_plan(&found, &plan);
    let certificates = certificates::plan(server, &group, &options.issuing, &sites).await;
    print!("{}", certificates.render(options.dry_run)?);
    if plan.is_empty() && certificates.is_empty() {
        return Ok(report_remaining(&found));
    }
    if options.dry_run {
        let manual: Vec<Need> = found.into_iter().filter(|need| need.steps.is_empty()).collect();
        if !manual.is_empty() {
            println!("\nfindings that these steps do not fix:");
            report_remaining(&manual);
        }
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
    server: &ApiServer,
    options: &Prepare,
    group: &Group,
    sites: &mut Sites,
    known: &KnownAccounts,
    plan: &[Step],
) -> anyhow::Result<Result<Vec<Need>, ClaimError>> {
    if let Err(problem) = execute_under_claim(server, &options.group, options.watch, sites, known, plan).await? {
        return Ok(Err(problem));
    }
    sites.try_accounts(group, known).await?;
    let survey = |sites: &Sites| survey_needs(group, sites, known, options);
    let error = match await_remaining_needs(group, sites, known, survey).await {
        Ok(left) => return Ok(Ok(left)),
        Err(error) => error,
    };
    // The controllers clone an empty server as soon as they can log in, which ends its sessions.
    let now = server.group(&options.group).await?;
    let Some(reclone) = active_reclone(&now) else {
        return Err(error.context("all steps are done, but their result could not be checked; run prepare again"));
    };
    let finding = Finding::skipped(format!("the result, because {} is being cloned", reclone.site)).with_fix(format!(
        "run prepare again when the clone has completed; see {}",
        plugin!(group.key, "status")
    ));
    Ok(Ok(vec![Need {
        finding,
        steps: Vec::new(),
    }]))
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
