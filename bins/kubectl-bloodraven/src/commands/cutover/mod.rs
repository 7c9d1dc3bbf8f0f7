//! `cutover`: asks the topology manager to make a standby writable, and follows the result.

mod handover;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use bloodraven_group::{fitness, standby};
use bloodraven_types::annotation::{CUTOVER, CUTOVER_DRY_RUN};
use bloodraven_types::source::{Cutover as Progress, CutoverRequest, CutoverState};
use bloodraven_types::{ConfigDuration, Group, SiteState, plugin};
use clap::Args;

use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::kubeconfig::Cluster;
use crate::cluster::update::Attempt;
use crate::cluster::wait::{RESPONSE_TIMEOUT, wait_for};
use crate::output::exit::{self, report_error};
use crate::output::progress::print_progress;
use crate::output::render::summaries::describe_source;
use crate::values::{parse_duration, parse_group, parse_namespace};

/// `cutover`.
#[derive(Debug, Args)]
pub(crate) struct Cutover {
    /// Name of the standby group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Go ahead without proof that the source has stopped, and that the group has all of its transactions.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Show what would happen now, and change nothing.
    #[arg(long, conflicts_with_all = ["wait", "cancel"])]
    pub(crate) dry_run: bool,
    /// Wait for the result. With --from, the command always does.
    #[arg(long)]
    pub(crate) wait: bool,
    /// Withdraw a request that is waiting.
    #[arg(long, conflicts_with_all = ["wait", "accept_loss", "from"])]
    pub(crate) cancel: bool,
    /// How long the request waits for the source to become read-only, and for the group to catch up.
    #[arg(long, value_parser = parse_duration, default_value = "5m")]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub(crate) other: OtherGroup,
}

/// The source of a cutover, if that is a group too.
#[derive(Debug, Args)]
#[command(next_help_heading = "Between two groups")]
pub(crate) struct OtherGroup {
    /// The group that is the source. It is fenced first, and follows this group afterwards.
    #[arg(long, value_name = "GROUP", value_parser = parse_group)]
    pub(crate) from: Option<String>,
    /// The kubeconfig context of that group. Default: that of this group.
    #[arg(long, value_name = "CONTEXT", requires = "from")]
    pub(crate) from_context: Option<String>,
    /// The kubeconfig file of that group. Default: that of this group.
    #[arg(long, value_name = "FILE", requires = "from")]
    pub(crate) from_kubeconfig: Option<PathBuf>,
    /// The namespace of that group. Default: that of --namespace, or else its context's.
    #[arg(long, value_name = "NAMESPACE", requires = "from", value_parser = parse_namespace)]
    pub(crate) from_namespace: Option<String>,
    /// The address at which that group reaches this group's primary. Default: the one in its spec.source.
    #[arg(long, value_name = "HOST[:PORT]", requires = "from")]
    pub(crate) back_address: Option<String>,
    /// That group's Secret with an account on this group. Default: the one in its spec.source, or else the name of this group's.
    #[arg(long, value_name = "NAME", requires = "from")]
    pub(crate) back_secret: Option<String>,
}

/// Runs the command.
pub(crate) async fn run(server: &ApiServer, cluster: &Cluster, options: &Cutover) -> anyhow::Result<u8> {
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
    server: &ApiServer,
    known: &Group,
    annotation: &str,
    request: Option<&CutoverRequest>,
) -> anyhow::Result<()> {
    let value = request.map(ToString::to_string);
    server
        .update_group(&known.key.name, async |group| {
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
                return Ok(Attempt::Done(()));
            }
            Ok(Attempt::Conflict)
        })
        .await
}

/// The topology manager's answer to a dry run.
pub(super) async fn ask(server: &ApiServer, group: &Group, request: &CutoverRequest) -> anyhow::Result<Progress> {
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

async fn dry_run(server: &ApiServer, group: &Group, request: &CutoverRequest) -> anyhow::Result<u8> {
    let answer = ask(server, group, request).await?;
    println!(
        "Source: {}",
        describe_source(&server.group(&group.key.name).await?).unwrap_or_default()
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
    server: &ApiServer,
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

pub(super) async fn await_primary(server: &ApiServer, name: &str, message: &str) -> anyhow::Result<u8> {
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
