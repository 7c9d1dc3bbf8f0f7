//! `restore`: a dry run, the administrator's confirmation of its plan, and then the restore itself.

use std::io::IsTerminal as _;

use anyhow::{Context as _, Result, bail};
use bloodraven_archive::{Point, check_request, running_operation};
use bloodraven_types::annotation::RESTORE_DRY_RUN;
use bloodraven_types::backup::{Operation, OperationKind, OperationPhase, RestorePlan, RestoreRequest};
use bloodraven_types::{ConfigDuration, Group, GroupKey, command_line};
use clap::Args;

use super::session::{POLL_INTERVAL, Session, Stop, new_id};
use crate::cluster::api::ApiServer;
use crate::output::exit;
use crate::output::format::Output;
use crate::output::render::backup::{describe_point, restore_plan};
use crate::values::{parse_config_duration, parse_group, parse_past_time};

/// Ends the ID of a request whose timeline comes from the dry run, and not from `--timeline`.
const PINNED_SUFFIX: &str = "-pinned";
const MAX_DRY_RUN_ATTEMPTS: u32 = 10;

const RESTORE_EXAMPLES: &str = r#"Examples:
  # Find a DROP TABLE that ran at about 14:05
  kubectl bloodraven restore orders --dry-run --time "2026-04-20 14:05 UTC"

  # Find the changes to one table in the last hour
  kubectl bloodraven restore orders --dry-run --search shop.price --around 1h

  # Load one table into a new schema, while writes continue
  kubectl bloodraven restore orders --table shop.price --time "10 minutes ago"

  # Replace all data with the state before a transaction
  kubectl bloodraven restore orders --before 3e11fa47-71ca-11e1-9e33-c80aa9429562:9182700

  # Copy the latest state of another group, without a prompt
  kubectl bloodraven restore staging --from s3://backups/orders --confirm staging"#;

/// `restore`.
#[derive(Debug, Args)]
#[command(after_long_help = RESTORE_EXAMPLES)]
pub(crate) struct Restore {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Restore the transactions committed up to this time, such as "10 minutes ago", "2026-04-20 14:05 UTC" or
    /// 2026-04-20T16:05:30.25+02:00. Default: the latest state.
    #[arg(long, value_parser = parse_past_time, conflicts_with = "before")]
    pub(crate) time: Option<jiff::Timestamp>,
    /// Restore the transactions that precede this one.
    #[arg(long, value_name = "GTID", value_parser = parse_gtid)]
    pub(crate) before: Option<String>,
    /// Begin with this base backup. Without --time and --before, restore only the backup.
    #[arg(long, value_name = "ID")]
    pub(crate) backup: Option<String>,
    /// Timeline to restore from. Each restore begins a new one. Default: the one that was current at --time, or the
    /// latest.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) timeline: Option<u64>,
    /// Read another group's archive, with this group's bucket credentials and key.
    #[arg(long, value_name = "URL")]
    pub(crate) from: Option<String>,
    /// Instead of replacing the group's data, load this table, or all tables of this schema, into a new schema. Can be
    /// repeated.
    #[arg(long, value_name = "SCHEMA[.TABLE]", conflicts_with_all = ["discard_unarchived", "restore_accounts"])]
    pub(crate) table: Vec<String>,
    /// Name of that new schema. Default: restored_DATE_TIME.
    #[arg(long, value_name = "SCHEMA", requires = "table")]
    pub(crate) into: Option<String>,
    /// List the transactions that changed this table or schema, with their numbers of rows. Can be repeated.
    #[arg(long, value_name = "SCHEMA[.TABLE]", requires = "dry_run")]
    pub(crate) search: Vec<String>,
    /// Accept that this table loses its rows if it cannot be restored. Can be repeated.
    #[arg(long, value_name = "SCHEMA[.TABLE]")]
    pub(crate) accept_damaged: Vec<String>,
    /// Also bring back the accounts, roles and privileges that were removed after the restore point.
    #[arg(long)]
    pub(crate) restore_accounts: bool,
    /// Print the plan and the DDL and large transactions around the restore point, and change no data.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// List the transactions within this time of the restore point. Default: 15m.
    #[arg(long, value_name = "DURATION", value_parser = parse_config_duration)]
    pub(crate) around: Option<ConfigDuration>,
    /// The group's name again, instead of typing it at the prompt.
    #[arg(long, value_name = "GROUP", value_parser = parse_group)]
    pub(crate) confirm: Option<String>,
    /// Restore even if the archive is behind or has a gap. The transactions that it lacks are lost permanently.
    #[arg(long, conflicts_with = "cancel")]
    pub(crate) discard_unarchived: bool,
    /// Return as soon as the restore is accepted.
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Cancel the running restore, unless it has begun to replace the sites' data.
    #[arg(long, conflicts_with_all = [
        "time", "before", "backup", "timeline", "from", "dry_run", "around", "confirm", "no_wait", "replace",
        "table", "into", "search", "accept_damaged", "restore_accounts",
    ])]
    pub(crate) cancel: bool,
    /// Supersede a running restore to a different point.
    #[arg(long)]
    pub(crate) replace: bool,
    /// Output format of the result. With json and yaml, progress goes to stderr.
    #[arg(long, short, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

/// Plans, starts, follows or cancels a restore.
pub(crate) async fn restore(server: &ApiServer, options: &Restore) -> Result<u8> {
    if let Some(other) = options.confirm.as_ref().filter(|name| **name != options.group) {
        let problem = format!(
            "not restored: --confirm names {other:?}, but the group is {}",
            options.group
        );
        return Ok(exit::report_error(exit::NOT_STARTED, &problem));
    }
    if let Err(problem) = check_request(restore_kind(options), &build_request(options)) {
        return Ok(exit::report_error(
            exit::NOT_STARTED,
            &format!("not restored: {problem}"),
        ));
    }
    let kind = if options.dry_run {
        OperationKind::DryRun
    } else {
        restore_kind(options)
    };
    let session = Session::open(server, &options.group, kind, options.output).await?;
    let work = async |session: &mut Session<'_>| {
        if options.cancel {
            let group = &session.group;
            let is_requested = |kind: &OperationKind| {
                running_operation(group, *kind).is_some() || group.annotation(kind.annotation()).is_some()
            };
            let requested = [kind, OperationKind::TableRestore].into_iter().find(is_requested);
            super::cancel(session, requested.unwrap_or(kind)).await
        } else {
            run(session, options).await
        }
    };
    Box::pin(session.run(work)).await
}

async fn run(session: &mut Session<'_>, options: &Restore) -> Result<u8> {
    session.wait_for_archiver().await?;
    let (kind, wanted) = (restore_kind(options), build_request(options));
    while !options.dry_run && session.group.annotation(kind.annotation()).is_some() {
        session.note("waiting for the archiver to accept an earlier request; --cancel withdraws it".to_owned());
        session.poll_archiver().await?;
    }
    match running_operation(&session.group, kind).filter(|_| !options.dry_run) {
        Some(running) if is_same(running, &wanted) => {
            session.note(format!(
                "this restore is already running as {}; following it",
                running.id
            ));
            return follow(session, options).await;
        }
        Some(running) if !options.replace => bail!(Stop::refused(format!(
            "not restored: a restore to {} is running; wait for it, or supersede it with --replace",
            describe_point(&running.request.clone().unwrap_or_default())
        ))),
        Some(_) | None => {}
    }
    let previous = session.latest_id(kind);
    let planned = dry_run(session, wanted.clone()).await?;
    if options.dry_run {
        session.print_document(&planned)?;
    }
    let Some(plan) = planned
        .plan
        .as_ref()
        .filter(|_| planned.phase == OperationPhase::Succeeded)
    else {
        bail!(Stop::refused(format!("cannot restore: {}", planned.message)));
    };
    if !is_same(&planned, &wanted)
        || planned
            .request
            .as_ref()
            .is_some_and(|stored| stored.search != wanted.search)
    {
        bail!(Stop::refused(
            "cannot restore: the cluster has dropped an option of the request; upgrade the CustomResourceDefinition and the controllers"
        ));
    }
    session.print_text(&restore_plan(
        &session.group,
        &planned,
        plan,
        &base_command(&session.group.key, options),
    ));
    if options.dry_run {
        session.print_text("This was a dry run; no data was changed.");
        return Ok(exit::SUCCESS);
    }
    if options.confirm.is_none() && kind == OperationKind::Restore {
        confirm(&session.group).await?;
    }
    submit(session, kind, &wanted, plan, previous).await?;
    follow(session, options).await
}

const fn restore_kind(options: &Restore) -> OperationKind {
    if options.table.is_empty() {
        OperationKind::Restore
    } else {
        OperationKind::TableRestore
    }
}

fn build_request(options: &Restore) -> RestoreRequest {
    let mut request = RestoreRequest {
        time: options.time.map(|time| time.to_string()),
        ..RestoreRequest::default()
    };
    request.before_gtid.clone_from(&options.before);
    request.backup.clone_from(&options.backup);
    request.from.clone_from(&options.from);
    (request.timeline, request.around) = (options.timeline, options.around);
    request.discard_unarchived = options.discard_unarchived.then_some(true);
    request.restore_accounts = options.restore_accounts.then_some(true);
    (request.tables, request.into) = (options.table.clone(), options.into.clone());
    (request.search, request.accept_damaged) = (options.search.clone(), options.accept_damaged.clone());
    request
}

fn is_same(operation: &Operation, wanted: &RestoreRequest) -> bool {
    operation.request.as_ref().is_some_and(|request| {
        Point::try_from(request) == Point::try_from(wanted)
            && (&request.backup, &request.from) == (&wanted.backup, &wanted.from)
            && request.discard_unarchived == wanted.discard_unarchived
            && (&request.tables, &request.into) == (&wanted.tables, &wanted.into)
            && (&request.accept_damaged, request.restore_accounts) == (&wanted.accept_damaged, wanted.restore_accounts)
            && (request.timeline == wanted.timeline
                || (wanted.timeline.is_none() && request.id.ends_with(PINNED_SUFFIX)))
    })
}

/// A new dry run supersedes the running one, which may be abandoned. A superseded requester waits for its turn.
async fn dry_run(session: &mut Session<'_>, mut request: RestoreRequest) -> Result<Operation> {
    let kind = OperationKind::DryRun;
    for _ in 0..MAX_DRY_RUN_ATTEMPTS {
        request.id = new_id()?;
        let (value, mut is_written) = (serde_json::to_string(&request)?, false);
        while !is_written || session.group.annotation(RESTORE_DRY_RUN) == Some(value.as_str()) {
            if session.group.annotation(RESTORE_DRY_RUN).is_none() {
                is_written = session.request(RESTORE_DRY_RUN, &value).await?;
            }
            session.poll_archiver().await?;
            if session.latest_id(kind).as_ref() == Some(&request.id) {
                match session.follow(kind, false).await? {
                    Some(ended) => return Ok(ended),
                    None => break,
                }
            }
        }
        session.note("waiting for another dry run, which has superseded this one".to_owned());
        while running_operation(&session.group, kind).is_some() {
            session.follow(kind, false).await?;
            // The other requester needs a poll to read its result.
            tokio::time::sleep(POLL_INTERVAL).await;
            session.poll().await?;
        }
    }
    bail!(Stop::refused("other dry runs keep superseding this one; try again"))
}

/// Even a group without GTIDs may have data, which was loaded without binary logging.
async fn confirm(group: &Group) -> Result<()> {
    let name = &group.key.name;
    if !std::io::stdin().is_terminal() {
        bail!(Stop::refused(format!(
            "not restored: cannot ask for confirmation without a terminal; pass --confirm {name}"
        )));
    }
    eprintln!(
        "This replaces the data of every site of {}, and interrupts its applications.",
        group.key
    );
    eprint!("Type the group's name to continue: ");
    // A read on this thread would block the handler for Ctrl-C.
    let answer = tokio::task::spawn_blocking(|| std::io::stdin().lines().next().transpose()).await?;
    if answer.context("reading the answer")?.unwrap_or_default().trim() != name.as_str() {
        bail!(Stop::refused(format!("not restored: the answer was not {name}")));
    }
    Ok(())
}

/// Returns when the latest restore is the wanted one. `previous` was the latest one before the dry run.
async fn submit(
    session: &mut Session<'_>,
    kind: OperationKind,
    wanted: &RestoreRequest,
    plan: &RestorePlan,
    previous: Option<String>,
) -> Result<()> {
    let mut request = wanted.clone();
    request.id = new_id()? + if wanted.timeline.is_none() { PINNED_SUFFIX } else { "" };
    // On a timeline that begins in the meantime, the same GTID is another transaction.
    (request.timeline, request.around) = (Some(plan.timeline), None);
    request.confirm = Some(session.group.uid.to_string());
    let (value, mut is_written) = (serde_json::to_string(&request)?, false);
    while session.latest_id(kind) == previous {
        match session.group.annotation(kind.annotation()) {
            Some(pending) => is_written |= pending == value,
            None if is_written => bail!(Stop::refused(
                "not restored: the request was removed before it was accepted"
            )),
            None => is_written = session.request(kind.annotation(), &value).await?,
        }
        session.poll_archiver().await?;
    }
    let latest = session.group.latest_operation(kind);
    if !latest.is_some_and(|latest| latest.id == request.id || is_same(latest, &request)) {
        bail!(Stop::refused(
            "not restored: a different restore was requested after the dry run; check the group's status"
        ));
    }
    Ok(())
}

async fn follow(session: &mut Session<'_>, options: &Restore) -> Result<u8> {
    let Some(operation) = session.follow(restore_kind(options), options.no_wait).await? else {
        bail!(Stop::new(
            exit::OPERATION_FAILED,
            "another restore has superseded this one; check the group's status"
        ));
    };
    session.report(&operation)
}

/// The command without a point.
fn base_command(key: &GroupKey, options: &Restore) -> String {
    // After a search for a table, a pasted copy must not replace all data.
    let tables = if options.table.is_empty() {
        &options.search
    } else {
        &options.table
    };
    let flags = [("--from", options.from.as_ref()), ("--into", options.into.as_ref())];
    let flags = flags
        .into_iter()
        .chain(tables.iter().map(|table| ("--table", Some(table))));
    let flags = flags
        .filter_map(|(flag, value)| Some([flag, value?.as_str()]))
        .flatten();
    let words = ["bloodraven", "restore", &key.name].into_iter().chain(flags);
    command_line::build(&key.namespace, words.map(str::to_owned))
}

fn parse_gtid(text: &str) -> Result<String, String> {
    let (gtid, mut request) = (text.trim().to_owned(), RestoreRequest::default());
    request.before_gtid = Some(gtid.clone());
    Point::try_from(&request)
        .map(|_| gtid)
        .map_err(|error| error.to_string())
}
