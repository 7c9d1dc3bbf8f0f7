//! `volumes`: the `mysql-group` chart's hook that expands a group's volumes before an upgrade. No pod restarts.
//!
//! ```text
//! check every claim in a dry run ─► expand the claims ─► replace each StatefulSet by a copy with the new size ─► wait for the space
//! ```
//!
//! A StatefulSet's volume template is immutable, so the upgrade could not change it.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bloodraven_kubernetes::KubernetesVolumes;
use bloodraven_types::kubectl;
use bloodraven_types::quantity::{format_bytes, parse_bytes};
use bloodraven_types::text::counted;
use clap::Args;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::{ApiResource, DeleteParams, DynamicObject, ObjectMeta, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::cluster::api::ApiServer;
use crate::output::exit::{self, report_error};

const TEMPLATE_SIZE: &str = "/spec/volumeClaimTemplates/0/spec/resources/requests/storage";
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);
/// Less than the five minutes for which Helm waits by default.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `volumes`.
#[derive(Debug, Args)]
pub(crate) struct Volumes {
    /// Name of the group.
    group: String,
    /// The StatefulSets and their new sizes. One that does not exist is skipped.
    #[arg(value_name = "STATEFULSET=SIZE", value_parser = parse_size)]
    sizes: Vec<Size>,
}

/// The size that a StatefulSet's volume should have.
#[derive(Clone, Debug)]
struct Size {
    set: String,
    /// As the upgrade will write it. A size such as `1.2Ti` is no whole number of bytes.
    text: String,
    bytes: u64,
}

impl Size {
    fn claim(&self) -> String {
        format!("data-{}-0", self.set)
    }
}

fn parse_size(argument: &str) -> Result<Size, &'static str> {
    const PROBLEM: &str = "expected a name and a size, such as mysql-orders-iad=20Gi";
    let (set, text) = argument.split_once('=').ok_or(PROBLEM)?;
    Ok(Size {
        set: set.to_owned(),
        text: text.to_owned(),
        bytes: parse_bytes(text).ok_or(PROBLEM)?,
    })
}

/// Runs the command.
pub(crate) async fn run(server: &ApiServer, options: &Volumes) -> anyhow::Result<u8> {
    let resource = ApiResource::erase::<StatefulSet>(&());
    let sets = Api::<DynamicObject>::namespaced_with(server.client(), server.namespace(), &resource);
    let claims = KubernetesVolumes::new(server.client(), server.namespace());
    let growing = match check(&sets, &claims, &options.sizes).await {
        Ok(growing) => growing,
        Err(problem) => {
            return Ok(report_error(
                exit::NOT_STARTED,
                &format!("nothing was changed: {problem:#}"),
            ));
        }
    };
    for size in &growing {
        expand_claim(&claims, size, false).await?;
    }
    for size in &growing {
        let replaced = replace(&sets, size).await;
        replaced.with_context(|| {
            format!(
                "replacing the StatefulSet {}; its pod keeps running, so repeat the upgrade",
                size.set
            )
        })?;
    }
    // The upgrade may enlarge the redo log, which a nearly full volume has no room for. Some drivers wait for a restart.
    let deadline = Instant::now() + GROWTH_TIMEOUT;
    for size in &growing {
        while claims
            .read(&size.claim())
            .await?
            .is_some_and(|claim| claim.capacity < size.bytes)
        {
            if Instant::now() >= deadline {
                let describe = kubectl!(server.namespace(), "describe", "pvc", size.claim());
                eprintln!("warning: a volume has not grown to {} yet; see {describe}", size.text);
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    println!("expanded {} of {}", counted(growing.len(), "volume"), options.group);
    Ok(exit::SUCCESS)
}

/// Returns the sizes that change.
async fn check<'a>(
    sets: &Api<DynamicObject>,
    claims: &KubernetesVolumes,
    sizes: &'a [Size],
) -> anyhow::Result<Vec<&'a Size>> {
    let mut growing = Vec::new();
    for size in sizes {
        let set = sets.get_opt(&size.set).await?;
        let current = set.and_then(|set| parse_bytes(set.data.pointer(TEMPLATE_SIZE)?.as_str()?));
        match current {
            Some(current) if current > size.bytes => bail!(
                "Kubernetes cannot shrink the volume of {} to {}; set its size to {} or more",
                size.set,
                size.text,
                format_bytes(current)
            ),
            Some(current) if current < size.bytes => {
                expand_claim(claims, size, true).await?;
                growing.push(size);
            }
            Some(_) | None => {}
        }
    }
    Ok(growing)
}

/// A claim may be large enough already, because its sidecar has made it so.
async fn expand_claim(claims: &KubernetesVolumes, size: &Size, is_dry_run: bool) -> anyhow::Result<()> {
    if let Some(claim) = claims
        .read(&size.claim())
        .await?
        .filter(|claim| claim.requested < size.bytes)
    {
        let expanded = claims.expand(&claim, size.bytes, is_dry_run).await;
        expanded.with_context(|| {
            format!(
                "cannot expand {}, whose StorageClass needs allowVolumeExpansion: true",
                claim.name
            )
        })?;
    }
    Ok(())
}

async fn replace(sets: &Api<DynamicObject>, Size { set: name, text, .. }: &Size) -> anyhow::Result<()> {
    let old = sets.get(name).await?;
    let mut new = old.clone();
    new.metadata = ObjectMeta {
        name: Some(name.clone()),
        labels: old.metadata.labels.clone(),
        annotations: old.metadata.annotations.clone(),
        owner_references: old.metadata.owner_references.clone(),
        ..ObjectMeta::default()
    };
    *new.data.pointer_mut(TEMPLATE_SIZE).context("it has no volume")? = json!(text);
    let orphan = DeleteParams::orphan().preconditions(Preconditions {
        uid: old.uid(),
        resource_version: None,
    });
    sets.delete(name, &orphan).await?;
    // The object stays until the garbage collector has released its pod.
    let deadline = Instant::now() + DELETION_TIMEOUT;
    while sets.get_opt(name).await?.is_some_and(|found| found.uid() == old.uid()) {
        ensure!(
            Instant::now() < deadline,
            "it is still being deleted after {DELETION_TIMEOUT:?}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    sets.create(&PostParams::default(), &new).await?;
    // Otherwise this command would own every field, and a server-side apply could change none of them.
    let owners = Patch::Merge(json!({ "metadata": { "managedFields": old.metadata.managed_fields } }));
    sets.patch(name, &PatchParams::default(), &owners).await?;
    Ok(())
}
