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
use bloodraven_types::names::CREDENTIALS_LABEL;
use bloodraven_types::source::{CutoverRequest, CutoverState, SourceSpec, SourceState};
use bloodraven_types::{Group, plugin};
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
            "nothing was changed: cannot read the group {name} at {}: {error:#}. If it is lost, see what is known with {}",
            first_server.address(),
            plugin!(second.key, "cutover", "--dry-run")
        )
    })?;
    let (old, new) = (
        format!("{} at {}", first.key, first_server.address()),
        format!("{} at {}", second.key, server.address()),
    );
    let is_unrelated = follows(&first, &second) == Some(false) && follows(&second, &first) != Some(true);
    if !standby::is_standby(&second) && has_yielded(&first) && !is_unrelated {
        if let Some(address) = other.back_address.as_deref().filter(|_| !options.dry_run) {
            let (host, port) = parse_address(address)?;
            point_at(
                &first_server,
                name,
                &json!({ "source": { "host": host, "port": port } }),
            )
            .await?;
        }
        return cutover::await_primary(server, &options.group, &format!("{old} has yielded already")).await;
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
            "{old} would be fenced, {new} cut over, and the first would then follow {}",
            back.address()
        );
        return Ok(exit::SUCCESS);
    }

    let start = Instant::now();
    if let Err(problem) = yield_to(&first_server, &first, &back, &request).await? {
        return Ok(report_error(
            exit::NOT_STARTED,
            &format!("nothing was changed: {old} {problem}"),
        ));
    }
    print_progress(
        start,
        &format!("fencing {old}; if this command is interrupted, run it again"),
    );
    let undo = format!(
        "Neither group may accept writes now. Run this command again, or the opposite one to make {old} writable again"
    );
    let taken_over = async {
        request.source_gtid_set = Some(await_fence(&first_server, name, options, start).await?);
        request.time = Some(crate::clock::now());
        cutover::write_request(server, &second, CUTOVER, Some(&request)).await?;
        cutover::follow(server, &second, &request, true).await
    };
    match Box::pin(taken_over).await {
        Ok(exit::SUCCESS) => {}
        Ok(exit::NOT_STARTED) => return Ok(report_error(exit::OPERATION_FAILED, &undo)),
        Ok(code) => return Ok(code),
        Err(error) => return Ok(report_error(exit::OPERATION_FAILED, &format!("{error:#}. {undo}"))),
    }
    let followed = wait_for(&first_server, name, RESPONSE_TIMEOUT / 3, |group| {
        (standby::status(group)?.state == SourceState::Following).then_some(())
    });
    if followed.await?.is_some() {
        println!("{old} follows {}", back.address());
    } else {
        let now = first_server.group(name).await?;
        let cause = standby::status(&now)
            .map(|status| status.message.as_str())
            .unwrap_or_default();
        eprintln!(
            "warning: {old} does not follow {} yet: {cause}. To correct the address, run this command again",
            back.address()
        );
    }
    Ok(exit::SUCCESS)
}

/// Waits until the first group's writes have stopped, and returns the GTID set of its last primary.
async fn await_fence(server: &Server, name: &str, options: &Cutover, start: Instant) -> anyhow::Result<String> {
    let mut obstacle =
        "the main group's last primary has not been seen behind its fence; --accept-loss does without it".to_owned();
    let stopped = wait_for(server, name, options.timeout, |group| {
        let stopped = standby::status(group)?.writes_stopped.as_ref()?;
        if let Some(xid) = stopped.prepared_xa.as_ref().filter(|xid| !obstacle.contains(*xid)) {
            obstacle = format!(
                "the main group has the prepared XA transaction {xid}; commit it or roll it back there, which its fence allows"
            );
            print_progress(start, &obstacle);
        }
        let is_complete = stopped.gtid_executed.is_some() || stopped.former_primary.is_none() || options.accept_loss;
        is_complete.then(|| stopped.gtid_executed.clone().unwrap_or_default())
    });
    stopped.await?.context(obstacle)
}

/// Whether this command has made the group a standby.
fn has_yielded(group: &Group) -> bool {
    standby::is_standby(group)
        && group
            .annotation(CUTOVER)
            .is_some_and(|value| CutoverRequest::parse(value).is_ok_and(|mark| mark.yields))
}

/// Corrects the address of a group that has yielded.
async fn point_at(server: &Server, name: &str, spec: &serde_json::Value) -> anyhow::Result<()> {
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(name).await?;
        let mark = group
            .annotation(CUTOVER)
            .filter(|_| has_yielded(&group))
            .context("another cutover has changed the main group meanwhile")?;
        if server
            .patch_spec_and_annotation(&group, spec.clone(), (CUTOVER, mark.to_owned()), false)
            .await?
            .is_some()
        {
            return Ok(());
        }
    }
    bail!(CONFLICT_MESSAGE)
}

/// Whether the server that a standby last saw at its source's address is a site of `other`. `None` if it has seen none.
fn follows(standby: &Group, other: &Group) -> Option<bool> {
    let seen = standby.status.source.as_ref()?.server_uuid?;
    let has = |group: &Group| group.status.sites.iter().any(|site| site.server_uuid == Some(seen));
    (!has(standby)).then(|| has(other))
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
    let forward = standby::source_spec(second).context("this group is not a standby with a spec.source")?;
    let status = standby::status(second).context("this group is only becoming a standby; retry in a moment")?;
    // After an interrupted move, the group that yielded may not have reached the other one.
    let is_undo = has_yielded(second) && follows(first, second) == Some(true) && follows(second, first) != Some(false);
    ensure!(
        is_undo || follows(second, first) == Some(true),
        "this group does not follow the one in --from: {}",
        status.message
    );
    if standby::is_standby(first) {
        ensure!(
            follows(first, second) != Some(false),
            "the group in --from is itself the standby of another source"
        );
    } else {
        ensure!(
            status.state == SourceState::Following,
            "this group does not replicate at the moment: {}",
            status.message
        );
        let limit = second.spec.planned_failover.max_lag_at_fence;
        ensure!(
            status
                .seconds_behind_source
                .is_some_and(|lag| lag <= limit.get().as_secs()),
            "this group lags by more than spec.plannedFailover.maxLagAtFence ({limit}), and writes would pause for that long"
        );
        ensure!(
            first.spec.write_lease.enabled,
            "the main group has no write lease, which a standby needs"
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
    let mut back = match (first.spec.source.clone(), &address) {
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
    // Services in two clusters can have the same name.
    if back.address() == forward.address() {
        eprintln!("warning: --back-address is the address at which this group reaches the main group");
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

/// Makes the first group a standby that yields, in one write. The inner error says why it was left as it is.
async fn yield_to(
    server: &Server,
    known: &Group,
    back: &SourceSpec,
    request: &CutoverRequest,
) -> anyhow::Result<Result<(), &'static str>> {
    let mut mark = CutoverRequest::default();
    (mark.id, mark.generation, mark.yields) = (request.id.clone(), back.generation, true);
    for _ in 0..MAX_ATTEMPTS {
        let group = server.group(&known.key.name).await?;
        if group.uid != known.uid || standby::generation(&group) != standby::generation(known) {
            return Ok(Err("was changed by another cutover meanwhile"));
        }
        if !standby::is_standby(&group) && (claim::holder(&group) != Claim::Free || claim::live_run(&group).is_some()) {
            return Ok(Err("is busy with a failover or another operation"));
        }
        let patch = |dry_run| {
            server.patch_spec_and_annotation(&group, json!({ "source": back }), (CUTOVER, mark.to_string()), dry_run)
        };
        // An older CRD would drop the field without an error.
        let Some(tried) = patch(true).await? else { continue };
        if tried.spec.source.is_none() {
            return Ok(Err("has a CRD without spec.source; upgrade Bloodraven there"));
        }
        if patch(false).await?.is_some() {
            return Ok(Ok(()));
        }
    }
    bail!(CONFLICT_MESSAGE)
}
