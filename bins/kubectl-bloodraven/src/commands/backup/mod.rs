//! `backup` and `restore`: write a request for the group's archiver, and follow it in `status.backup`.
//!
//! ```text
//! backup ─► annotate ─► accepted, or withdrawn ─► follow
//! restore ─► dry run ─► print ─► confirm ─► annotate ─► accepted, or withdrawn ─► follow
//! ```
//!
//! Both poll the group, so they need only the permissions to get and patch it. `backup --forget` patches its status.

mod forget;
pub(crate) mod restore;
mod session;

use anyhow::{Result, bail};
use bloodraven_archive::{can_cancel, running_operation};
use bloodraven_types::annotation::CANCEL_BACKUP_OPERATION;
use bloodraven_types::backup::{OperationKind, OperationPhase};
use clap::Args;

use self::session::{Session, Stop, new_id};
use crate::clock;
use crate::cluster::api::ApiServer;
use crate::output::exit;
use crate::output::format::Output;
use crate::output::render::backup::describe_stale_archiver;
use crate::values::parse_group;

const BACKUP_EXAMPLES: &str = "\
Examples:
  # Take a base backup, and wait for it
  kubectl bloodraven backup orders

  # Prove that the latest state can be restored
  kubectl bloodraven backup orders --verify

  # Confirm that backups were disabled on purpose
  kubectl bloodraven backup orders --forget";

/// `backup`.
#[derive(Debug, Args)]
#[command(after_long_help = BACKUP_EXAMPLES)]
pub(crate) struct Backup {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Instead of taking a backup, restore the latest state on a scratch server and check it.
    #[arg(long)]
    pub(crate) verify: bool,
    /// Return as soon as the request is accepted or queued.
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Cancel the running backup or, with --verify, the running verification.
    #[arg(long, conflicts_with = "no_wait")]
    pub(crate) cancel: bool,
    /// Confirm that the archiver was removed on purpose, which resolves its alert. Removes status.backup, and nothing
    /// from the bucket.
    #[arg(long, conflicts_with_all = ["verify", "no_wait", "cancel", "output"])]
    pub(crate) forget: bool,
    /// Output format of the result. With json and yaml, progress goes to stderr.
    #[arg(long, short, value_enum, default_value = "table")]
    pub(crate) output: Output,
}

/// Takes, verifies or cancels a backup.
pub(crate) async fn backup(server: &ApiServer, options: &Backup) -> Result<u8> {
    if options.forget {
        return forget::forget(server, &options.group).await;
    }
    let kind = if options.verify {
        OperationKind::Verification
    } else {
        OperationKind::Backup
    };
    let session = Session::open(server, &options.group, kind, options.output).await?;
    let work = async |session: &mut Session<'_>| {
        if options.cancel {
            cancel(session, kind).await
        } else {
            take(session, kind, options.no_wait).await
        }
    };
    Box::pin(session.run(work)).await
}

/// Any operation that begins after this command does serves it, so concurrent requesters share one.
async fn take(session: &mut Session<'_>, kind: OperationKind, no_wait: bool) -> Result<u8> {
    let (id, previous) = (new_id()?, session.latest_id(kind));
    session.wait_for_archiver().await?;
    loop {
        let is_own_pending = session.group.annotation(kind.annotation()) == Some(id.as_str());
        let latest = session.latest_id(kind);
        if latest != previous && (!is_own_pending || latest.as_ref() == Some(&id)) {
            break;
        }
        if session.group.annotation(kind.annotation()).is_none() {
            session.request(kind.annotation(), &id).await?;
        } else if session.is_queued() {
            session.note(format!(
                "queued behind {kind} {}, which began earlier",
                latest.unwrap_or_default()
            ));
            if no_wait && describe_stale_archiver(&session.group, clock::now()).is_none() {
                let id = session.group.annotation(kind.annotation());
                session.print_document(&serde_json::json!({ "kind": kind, "id": id, "phase": "Queued" }))?;
                return Ok(exit::SUCCESS);
            }
        }
        session.poll_archiver().await?;
    }
    loop {
        if let Some(operation) = session.follow(kind, no_wait).await? {
            return session.report(&operation);
        }
        session.note(format!(
            "a later {kind} has replaced the result in the status; following that one"
        ));
    }
}

async fn cancel(session: &mut Session<'_>, kind: OperationKind) -> Result<u8> {
    let id = loop {
        if let Some(running) = running_operation(&session.group, kind) {
            break running.id.clone();
        }
        if session.group.annotation(kind.annotation()).is_none() {
            bail!(Stop::refused(format!("nothing to cancel: no {kind} is running")));
        }
        if session.annotate(kind.annotation(), None).await? {
            session.note(format!("withdrew the request for a {kind}"));
            return Ok(exit::SUCCESS);
        }
        session.poll_archiver().await?;
    };
    while running_operation(&session.group, kind).is_some_and(|running| running.id == id) {
        if !can_cancel(&session.group, kind) {
            bail!(Stop::refused(
                "not canceled: the restore has begun to replace the sites' data; wait for it, or restore another point \
                 with --replace"
            ));
        }
        if session.group.annotation(CANCEL_BACKUP_OPERATION).is_none() {
            session.request(CANCEL_BACKUP_OPERATION, &id).await?;
        }
        session.poll_archiver().await?;
    }
    match session.group.latest_operation(kind).filter(|latest| latest.id == id) {
        Some(ended) if ended.phase == OperationPhase::Succeeded => {
            bail!(Stop::refused(format!(
                "not canceled: {kind} {id} has already succeeded"
            )))
        }
        Some(ended) => {
            session.print_document(ended)?;
            session.note(format!("canceled {kind} {id}"));
        }
        None if kind == OperationKind::Restore => bail!(Stop::refused(format!(
            "another restore has superseded {id}, and was not canceled"
        ))),
        None => session.note(format!("{kind} {id} has ended, and another one has begun")),
    }
    Ok(exit::SUCCESS)
}

#[cfg(test)]
mod tests;
