//! `cutover --from`: moves the primary from one group to its standby, which may be on another API server.
//! [`Handover`] decides its steps.

use std::time::Instant;

use anyhow::{Context as _, bail, ensure};
use bloodraven_group::standby;
use bloodraven_reconcile::standby::handover::{self, Handover, Obstacle, Options, Step};
use bloodraven_reconcile::standby::series;
use bloodraven_types::annotation::CUTOVER;
use bloodraven_types::names::CREDENTIALS_LABEL;
use bloodraven_types::source::{CutoverRequest, CutoverState, SourceSpec, SourceState};
use bloodraven_types::{Group, plugin};
use serde_json::json;

use super::Cutover;
use crate::clock::now;
use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::kubeconfig::Cluster;
use crate::cluster::update::Attempt;
use crate::cluster::wait::{RESPONSE_TIMEOUT, wait_for};
use crate::commands::cutover;
use crate::output::exit::{self, report_error};
use crate::output::progress::print_progress;
use crate::servers::source::address::parse_address;

/// A step is repeated after a conflict with another writer.
const MAX_STEPS: u32 = 40;

/// The two API servers, and what has been done so far.
struct Run<'a> {
    first_server: &'a ApiServer,
    second_server: &'a ApiServer,
    handover: Handover,
    options: &'a Cutover,
    start: Instant,
    has_yielded: bool,
}

/// Runs the command. `name` is the group that is the source.
pub(super) async fn run(server: &ApiServer, cluster: &Cluster, options: &Cutover, name: &str) -> anyhow::Result<u8> {
    let other = &options.other;
    let place = Cluster {
        kubeconfig: other.from_kubeconfig.clone().or_else(|| cluster.kubeconfig.clone()),
        context: other
            .from_context
            .clone()
            .or_else(|| cluster.context.clone().filter(|_| other.from_kubeconfig.is_none())),
        namespace: other.from_namespace.clone().or_else(|| cluster.namespace.clone()),
    };
    let first_server = ApiServer::connect(&place).await?;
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
    if handover::is_complete(&first, &second) {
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
    let handover = match check(server, &first_server, &first, &second, options).await {
        Ok(handover) => handover,
        Err(problem) => {
            return Ok(report_error(
                exit::NOT_STARTED,
                &format!("nothing was changed: {problem:#}"),
            ));
        }
    };
    let back = handover.back.clone();
    if options.dry_run {
        println!(
            "{old} would be fenced, {new} cut over, and the first would then follow {}",
            back.address()
        );
        return Ok(exit::SUCCESS);
    }

    let mut run = Run {
        first_server: &first_server,
        second_server: server,
        handover,
        options,
        start: Instant::now(),
        has_yielded: false,
    };
    let undo = format!(
        "Neither group may accept writes now. Run this command again, or the opposite one to make {old} writable again"
    );
    let taken_over = async {
        let request = run.request(name, &old).await?;
        cutover::follow(server, &second, &request, true).await
    };
    let outcome = Box::pin(taken_over).await;
    match outcome {
        Ok(exit::SUCCESS) => {}
        Ok(exit::NOT_STARTED) => return Ok(report_error(exit::OPERATION_FAILED, &undo)),
        Ok(code) => return Ok(code),
        Err(error) if !run.has_yielded => {
            return Ok(report_error(
                exit::NOT_STARTED,
                &format!("nothing was changed: {error:#}"),
            ));
        }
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

impl Run<'_> {
    /// Takes the steps up to the request on the second group, and returns that.
    async fn request(&mut self, name: &str, first_label: &str) -> anyhow::Result<CutoverRequest> {
        for _ in 0..MAX_STEPS {
            let (first, second) = tokio::try_join!(
                self.first_server.group(name),
                self.second_server.group(&self.options.group)
            )?;
            match self.handover.next(&first, &second, now()) {
                Step::Abandon(reason) => bail!(reason),
                Step::Yield(mark) => {
                    if self.yield_to(&first, &mark).await? {
                        print_progress(
                            self.start,
                            &format!("fencing {first_label}; if this command is interrupted, run it again"),
                        );
                    }
                }
                Step::Wait(obstacle) => self.wait(name, &second, obstacle).await?,
                Step::Request(request) => {
                    if self
                        .second_server
                        .annotate(&second, CUTOVER, Some(&request.to_string()))
                        .await?
                        == WriteOutcome::Done
                    {
                        return Ok(request);
                    }
                }
            }
        }
        bail!("the groups keep changing; try again")
    }

    /// Makes the first group a standby that yields, in one write. Returns whether that has succeeded.
    async fn yield_to(&mut self, group: &Group, mark: &CutoverRequest) -> anyhow::Result<bool> {
        let (server, spec) = (self.first_server, json!({ "source": self.handover.back }));
        let patch =
            |dry_run| server.patch_spec_and_annotation(group, spec.clone(), (CUTOVER, mark.to_string()), dry_run);
        // An older CRD would drop the field without an error.
        let Some(tried) = patch(true).await? else {
            return Ok(false);
        };
        ensure!(
            tried.spec.source.is_some(),
            "{} has a CRD without spec.source; upgrade Bloodraven there",
            group.key
        );
        // A write that fails may have taken effect.
        self.has_yielded = true;
        self.has_yielded = patch(false).await?.is_some();
        Ok(self.has_yielded)
    }

    /// Waits until the first group no longer has this obstacle.
    async fn wait(&self, name: &str, second: &Group, obstacle: Obstacle) -> anyhow::Result<()> {
        if obstacle != Obstacle::Unfenced {
            print_progress(self.start, &obstacle.to_string());
        }
        let (limit, waiting) = (
            self.options.timeout.saturating_sub(self.start.elapsed()),
            Step::Wait(obstacle.clone()),
        );
        let has_passed = |first: &Group| (self.handover.next(first, second, now()) != waiting).then_some(());
        wait_for(self.first_server, name, limit, has_passed)
            .await?
            .context(obstacle)
    }
}

/// Corrects the address of a group that has yielded.
async fn point_at(server: &ApiServer, name: &str, spec: &serde_json::Value) -> anyhow::Result<()> {
    server
        .update_group(name, async |group| {
            let mark = group
                .annotation(CUTOVER)
                .filter(|_| handover::has_yielded(&group))
                .context("another cutover has changed the main group meanwhile")?;
            if server
                .patch_spec_and_annotation(&group, spec.clone(), (CUTOVER, mark.to_owned()), false)
                .await?
                .is_some()
            {
                return Ok(Attempt::Done(()));
            }
            Ok(Attempt::Conflict)
        })
        .await
}

/// Finds what would make the move fail before anything is fenced.
async fn check(
    server: &ApiServer,
    first_server: &ApiServer,
    first: &Group,
    second: &Group,
    options: &Cutover,
) -> anyhow::Result<Handover> {
    let wanted = Options {
        id: cutover::new_id()?,
        accept_loss: options.accept_loss,
        timeout: options.timeout,
        back_address: options.other.back_address.as_deref().map(parse_address).transpose()?,
        back_secret: options.other.back_secret.clone(),
    };
    let handover = Handover::begin(first, second, wanted).map_err(anyhow::Error::msg)?;
    if !standby::is_standby(first) {
        let answer = cutover::ask(server, second, &handover.request(String::new(), now())).await?;
        ensure!(
            answer.state == CutoverState::Waiting && answer.awaits_source,
            "{}",
            answer.message
        );
    }
    let back = &handover.back;
    warn_about_way_back(first, second, back);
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
    Ok(handover)
}

fn warn_about_way_back(first: &Group, second: &Group, back: &SourceSpec) {
    // Services in two clusters can have the same name.
    if standby::source_spec(second).is_some_and(|forward| forward.address() == back.address()) {
        eprintln!("warning: --back-address is the address at which this group reaches the main group");
    }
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
}
