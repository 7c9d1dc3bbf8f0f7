//! `cutover`: asks the topology manager to make a standby writable, and follows the result.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use bloodraven_failover::{fitness, standby};
use bloodraven_types::annotation::{CUTOVER, CUTOVER_DRY_RUN};
use bloodraven_types::source::{Cutover as Progress, CutoverRequest, CutoverState};
use bloodraven_types::{ConfigDuration, Group, SiteState, plugin};

use super::{handover, wait_for};
use crate::api::{CONFLICT_MESSAGE, Server, WriteOutcome};
use crate::args::Cluster;
use crate::args::standby::Cutover;
use crate::exit::{self, report_error};
use crate::promote::print_progress;

/// The maximum number of attempts when concurrent updates of the group cause conflicts.
pub(super) const MAX_ATTEMPTS: u32 = 20;
/// How long the topology manager may take to answer, and the new primary to appear in the status.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the command.
pub(crate) async fn run(server: &Server, cluster: &Cluster, options: &Cutover) -> anyhow::Result<u8> {
    if let Some(other) = &options.other.from {
        return handover::run(server, cluster, options, other).await;
    }
    let group = server.group(&options.group).await?;
    if !standby::is_standby(&group) {
        let was_cut_over = group.status.source.is_some() && !options.cancel;
        let message = format!(
            "{} is not a standby{}",
            group.key,
            if was_cut_over { " any more" } else { "" }
        );
        return Ok(report_error(
            if was_cut_over { exit::SUCCESS } else { exit::NOT_STARTED },
            &message,
        ));
    }
    if options.cancel {
        write_request(server, &group, CUTOVER, None).await?;
        println!("{} has no cutover request now, and stays a standby", group.key);
        return Ok(exit::SUCCESS);
    }
    let request = new_request(&group, options)?;
    if options.dry_run {
        return dry_run(server, &group, &request).await;
    }
    write_request(server, &group, CUTOVER, Some(&request)).await?;
    follow(server, &group, &request, options.wait).await
}

pub(super) fn new_id() -> anyhow::Result<String> {
    Ok(format!(
        "{:016x}",
        getrandom::u64().context("generating the request's ID")?
    ))
}

fn new_request(group: &Group, options: &Cutover) -> anyhow::Result<CutoverRequest> {
    let mut request = CutoverRequest {
        id: new_id()?,
        ..CutoverRequest::default()
    };
    (request.generation, request.time) = (standby::next_generation(group), Some(crate::clock::now()));
    (request.timeout, request.accept_loss) = (Some(ConfigDuration::new(options.timeout)), options.accept_loss);
    Ok(request)
}

/// Replaces the request that `known` has, unless another command has done that first or the group has been cut over.
async fn write_request(
    server: &Server,
    known: &Group,
    annotation: &str,
    request: Option<&CutoverRequest>,
) -> anyhow::Result<()> {
    let value = request.map(ToString::to_string);
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(&known.key.name).await?;
        if group.uid != known.uid
            || standby::generation(&group) != standby::generation(known)
            || group.annotation(annotation) != known.annotation(annotation)
        {
            bail!(
                "another cutover has changed {} meanwhile; see {}",
                group.key,
                plugin!(group.key, "status")
            );
        }
        if server.annotate(&group, annotation, value.as_deref()).await? == WriteOutcome::Done {
            return Ok(());
        }
    }
    bail!(CONFLICT_MESSAGE)
}

/// The topology manager's answer to a dry run.
pub(super) async fn ask(server: &Server, group: &Group, request: &CutoverRequest) -> anyhow::Result<Progress> {
    write_request(server, group, CUTOVER_DRY_RUN, Some(request)).await?;
    let answer = wait_for(server, &group.key.name, RESPONSE_TIMEOUT, |group| {
        standby::status(group)?
            .cutover_dry_run
            .clone()
            .filter(|answer| answer.id == request.id)
    });
    answer.await?.with_context(|| describe_silence(group))
}

fn describe_silence(group: &Group) -> String {
    format!(
        "the topology manager does not answer; it must run release 0.4.0 or later. See {}",
        plugin!(group.key, "status")
    )
}

async fn dry_run(server: &Server, group: &Group, request: &CutoverRequest) -> anyhow::Result<u8> {
    let answer = ask(server, group, request).await?;
    println!(
        "Source: {}",
        super::describe_source(&server.group(&group.key.name).await?).unwrap_or_default()
    );
    let (verb, code) = match answer.state {
        CutoverState::Succeeded => ("succeed now", exit::SUCCESS),
        CutoverState::Waiting => ("wait", exit::UNFINISHED),
        CutoverState::Failed => ("be refused", exit::NOT_STARTED),
    };
    println!("a cutover of {} would {verb}: {}", group.key, answer.message);
    Ok(code)
}

/// Prints the progress of a request. Unless `waits`, it stops at the first answer.
pub(super) async fn follow(
    server: &Server,
    group: &Group,
    request: &CutoverRequest,
    waits: bool,
) -> anyhow::Result<u8> {
    let (name, start, mut shown) = (&group.key.name, Instant::now(), String::new());
    let limit = request
        .timeout
        .filter(|_| waits)
        .map(ConfigDuration::get)
        .unwrap_or_default()
        + RESPONSE_TIMEOUT;
    let value = request.to_string();
    let result = wait_for(server, name, limit, |group| {
        let status = group.status.source.as_deref();
        let cutover = status
            .and_then(|status| status.cutover.as_ref())
            .filter(|cutover| cutover.id == request.id);
        if let Some(ended) = cutover.filter(|cutover| cutover.state != CutoverState::Waiting) {
            return Some(Some(ended.clone()));
        }
        if group.annotation(CUTOVER) != Some(&value) {
            return Some(None);
        }
        let cutover = cutover.filter(|cutover| cutover.message != shown)?;
        shown.clone_from(&cutover.message);
        print_progress(start, &cutover.message);
        (!waits).then(|| Some(cutover.clone()))
    });
    let Some(result) = result.await? else {
        return Ok(report_error(
            exit::UNFINISHED,
            &format!(
                "{}. The request stands; to withdraw it, pass --cancel",
                describe_silence(group)
            ),
        ));
    };
    let Some(cutover) = result else {
        return Ok(report_error(exit::NOT_STARTED, "the request was withdrawn or replaced"));
    };
    match cutover.state {
        CutoverState::Succeeded => await_primary(server, name, &cutover.message).await,
        CutoverState::Waiting => {
            println!(
                "requested the cutover of {}; to withdraw it, run: {}",
                group.key,
                plugin!(group.key, "cutover", "--cancel")
            );
            Ok(exit::SUCCESS)
        }
        CutoverState::Failed => Ok(report_error(
            exit::NOT_STARTED,
            &format!("cutover failed, and the group is still a standby: {}", cutover.message),
        )),
    }
}

pub(super) async fn await_primary(server: &Server, name: &str, message: &str) -> anyhow::Result<u8> {
    let writable = wait_for(server, name, RESPONSE_TIMEOUT, |group| {
        let status = fitness::status_of(group, group.status.active_site.as_ref()?)?;
        (status.state == SiteState::Writable).then_some(())
    });
    if writable.await?.is_none() {
        let problem = format!(
            "the group is no longer a standby, but has no primary yet; see {}",
            plugin!(server.key(name), "explain")
        );
        return Ok(report_error(exit::UNFINISHED, &problem));
    }
    println!("cutover succeeded: {message}");
    Ok(exit::SUCCESS)
}
