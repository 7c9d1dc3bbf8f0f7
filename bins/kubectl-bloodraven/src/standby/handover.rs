//! `cutover --from`: moves the primary from one group to its standby, which may be on another API server.
//!
//! ```text
//! check ─► the first group becomes a standby of the second, and yields ─► its writes have stopped ─► request on the second
//! ```
//!
//! Each step is derived from the two objects, so the command continues after an interruption, and the opposite command undoes it.
//!
//! Both groups are standbys for a moment, and only one may be cut over. So a group's mark that it yields takes the place of its
//! own request, and a request is written only if that annotation is unchanged since before the other group was marked.

use std::time::Instant;

use anyhow::{Context as _, bail, ensure};
use bloodraven_failover::ownership::claim::{self, Claim};
use bloodraven_failover::standby::{self, series};
use bloodraven_types::annotation::CUTOVER;
use bloodraven_types::latest::{CutoverRequest, CutoverState, Group, SourceSpec, SourceState, WritesStopped};
use bloodraven_types::names::CREDENTIALS_LABEL;
use serde_json::json;

use super::cutover::{self, MAX_ATTEMPTS, RESPONSE_TIMEOUT};
use super::{parse_address, wait_for};
use crate::api::{CONFLICT_MESSAGE, Server};
use crate::args::Cluster;
use crate::args::standby::Cutover;
use crate::exit::{self, report_error};
use crate::promote::print_progress;

/// Runs the command. `name` is the group that is the source.
pub(super) async fn run(server: &Server, cluster: &Cluster, options: &Cutover, name: &str) -> anyhow::Result<u8> {
    let other = &options.other;
    let place = Cluster {
        kubeconfig: other.from_kubeconfig.clone().or_else(|| cluster.kubeconfig.clone()),
        context: other
            .from_context
            .clone()
            .or_else(|| cluster.context.clone().filter(|_| other.from_kubeconfig.is_none())),
        namespace: other.from_namespace.clone().or_else(|| cluster.namespace.clone()),
    };
    let first_server = Server::connect(&place).await?;
    let second = server.group(&options.group).await?;
    let first = first_server.group(name).await.map_err(|error| {
        anyhow::anyhow!(
            "nothing was changed: cannot read the group {name} at {}: {error:#}. If it is lost, see what is known with kubectl \
             bloodraven cutover {} --dry-run",
            first_server.address(),
            options.group
        )
    })?;
    if !standby::is_standby(&second) && standby::is_standby(&first) && follows(&first, &second) != Some(false) {
        return cutover::await_primary(server, &options.group, &format!("{} has yielded already", first.key)).await;
    }
    let mut request = cutover::new_request(&second, options)?;
    let back = match check(server, &first_server, &first, &second, options).await {
        Ok(back) => back,
        Err(problem) => {
            return Ok(report_error(
                exit::NOT_STARTED,
                &format!("nothing was changed: {problem:#}"),
            ));
        }
    };
    if options.dry_run {
        println!(
            "{} would be fenced, {} cut over, and the first would then follow {}",
            first.key,
            second.key,
            back.address()
        );
        return Ok(exit::SUCCESS);
    }

    let start = Instant::now();
    yield_to(&first_server, &first, &back, &request).await?;
    print_progress(
        start,
        &format!("fencing {}; if this command is interrupted, run it again", first.key),
    );
    let is_complete = |stopped: &&WritesStopped| {
        stopped.gtid_executed.is_some() || stopped.former_primary.is_none() || options.accept_loss
    };
    let stopped = wait_for(&first_server, name, options.timeout, |group| {
        standby::status(group)?
            .writes_stopped
            .as_ref()
            .filter(is_complete)
            .cloned()
    });
    let undo = format!(
        "Neither group accepts writes. Run this command again, or the opposite one to make {} writable again",
        first.key
    );
    let Some(stopped) = stopped.await? else {
        let problem = format!(
            "the last primary of {} has not been seen behind its fence; --accept-loss does without it. {undo}",
            first.key
        );
        return Ok(report_error(exit::OPERATION_FAILED, &problem));
    };
    request.source_gtid_set = Some(stopped.gtid_executed.unwrap_or_default());
    cutover::write_request(server, &second, CUTOVER, Some(&request)).await?;
    match cutover::follow(server, &second, &request, true).await? {
        exit::SUCCESS => {}
        exit::NOT_STARTED => return Ok(report_error(exit::OPERATION_FAILED, &undo)),
        code => return Ok(code),
    }
    let followed = wait_for(&first_server, name, RESPONSE_TIMEOUT / 3, |group| {
        (standby::status(group)?.state == SourceState::Following).then_some(())
    });
    if followed.await?.is_some() {
        println!("{} follows {}", first.key, back.address());
    } else {
        let now = first_server.group(name).await?;
        let cause = standby::status(&now)
            .map(|status| status.message.as_str())
            .unwrap_or_default();
        eprintln!("warning: {} does not follow {} yet: {cause}", first.key, back.address());
    }
    Ok(exit::SUCCESS)
}

/// Whether the server that a standby last saw at its source's address is a site of `other`. `None` if it has seen none.
fn follows(standby: &Group, other: &Group) -> Option<bool> {
    let seen = standby::status(standby)?.server_uuid?;
    Some(other.status.sites.iter().any(|site| site.server_uuid == Some(seen)))
}

/// Finds what would make the move fail before anything is fenced. Returns the first group's `spec.source`.
async fn check(
    server: &Server,
    first_server: &Server,
    first: &Group,
    second: &Group,
    options: &Cutover,
) -> anyhow::Result<SourceSpec> {
    ensure!(
        first.uid != second.uid,
        "--from names this group itself; pass --from-context or --from-namespace"
    );
    let forward =
        standby::source_spec(second).with_context(|| format!("{} is not a standby with a spec.source", second.key))?;
    let status = standby::status(second).context("the group has no head yet")?;
    // After an interrupted move, the group that yielded may not have reached the other one.
    let has_yielded = second
        .annotation(CUTOVER)
        .is_some_and(|value| CutoverRequest::parse(value).is_ok_and(|mark| mark.yields));
    let is_undo = has_yielded && follows(first, second) == Some(true) && follows(second, first) != Some(false);
    ensure!(
        is_undo || follows(second, first) == Some(true),
        "{} does not follow {}: {}",
        second.key,
        first.key,
        status.message
    );
    if standby::is_standby(first) {
        ensure!(
            follows(first, second) != Some(false),
            "{} is itself the standby of another source",
            first.key
        );
    } else {
        ensure!(
            status.state == SourceState::Following,
            "{} does not replicate at the moment: {}",
            second.key,
            status.message
        );
        let limit = second.spec.planned_failover.max_lag_at_fence;
        ensure!(
            status
                .seconds_behind_source
                .is_some_and(|lag| lag <= limit.get().as_secs()),
            "{} lags by more than spec.plannedFailover.maxLagAtFence ({limit}), and writes would pause for that long",
            second.key
        );
        ensure!(
            first.spec.write_lease.enabled,
            "{} has no write lease, which a standby needs",
            first.key
        );
        let mut probe = cutover::new_request(second, options)?;
        probe.source_gtid_set = Some(String::new());
        let answer = cutover::ask(server, second, &probe).await?;
        ensure!(
            answer.state == CutoverState::Waiting && answer.awaits_source,
            "{}",
            answer.message
        );
    }
    let back = back_source(first, second, forward, options)?;
    let secrets: kube::Api<k8s_openapi::api::core::v1::Secret> =
        kube::Api::namespaced(first_server.client(), first_server.namespace());
    match secrets.get_metadata_opt(&back.secret_name).await {
        Ok(secret) => ensure!(
            secret
                .and_then(|secret| secret.metadata.labels?.remove(CREDENTIALS_LABEL))
                .as_ref()
                == Some(&first.key.name),
            "{} needs the Secret {} with the label {CREDENTIALS_LABEL}={}, to follow this group",
            first.key,
            back.secret_name,
            first.key.name
        ),
        Err(error) => eprintln!(
            "warning: cannot check the Secret {} of {}: {error}",
            back.secret_name, first.key
        ),
    }
    Ok(back)
}

fn back_source(first: &Group, second: &Group, forward: &SourceSpec, options: &Cutover) -> anyhow::Result<SourceSpec> {
    let address = options.other.back_address.as_deref().map(parse_address).transpose()?;
    let mut back = match (first.added_spec.source.clone(), &address) {
        (Some(own), _) => own,
        (None, Some(_)) => forward.clone(),
        (None, None) => bail!(
            "pass --back-address, the address at which {} reaches this group's primary",
            first.key
        ),
    };
    if let Some(address) = address {
        (back.host, back.port) = address;
    }
    if let Some(secret) = &options.other.back_secret {
        back.secret_name.clone_from(secret);
    }
    back.generation = standby::next_generation(first);
    let newest = |group: &Group| {
        group
            .status
            .sites
            .iter()
            .filter_map(|site| series(site.version.as_ref()?))
            .max()
    };
    if newest(second) > newest(first) && !back.allow_newer_series {
        eprintln!(
            "warning: {} runs an older release series, and follows this group only with spec.source.allowNewerSeries",
            first.key
        );
    }
    Ok(back)
}

/// Makes the first group a standby that yields, in one write.
async fn yield_to(server: &Server, known: &Group, back: &SourceSpec, request: &CutoverRequest) -> anyhow::Result<()> {
    let mut mark = CutoverRequest::default();
    (mark.id, mark.generation, mark.yields) = (request.id.clone(), back.generation, true);
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(&known.key.name).await?;
        let is_same = group.uid == known.uid && standby::generation(&group) == standby::generation(known);
        ensure!(
            is_same,
            "nothing was changed: another cutover has changed {} meanwhile",
            group.key
        );
        let holder = claim::holder(&group);
        let is_idle = holder == Claim::Free && claim::live_run(&group).is_none() || standby::is_standby(&group);
        ensure!(
            is_idle,
            "nothing was changed: {} is busy with a failover or another operation ({holder})",
            group.key
        );
        let patch = |dry_run| {
            server.patch_spec_and_annotation(&group, json!({ "source": back }), (CUTOVER, mark.to_string()), dry_run)
        };
        // An older CRD would drop the field without an error.
        let Some(tried) = patch(true).await? else { continue };
        ensure!(
            tried.added_spec.source.is_some(),
            "nothing was changed: the CRD of {} has no spec.source; upgrade Bloodraven there",
            group.key
        );
        if patch(false).await?.is_some() {
            return Ok(());
        }
    }
    bail!(CONFLICT_MESSAGE)
}
