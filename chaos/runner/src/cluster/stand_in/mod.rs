//! A stand-in for the controller of Chaos Mesh 2.7, for a cluster whose nodes run on this machine. It injects with the suite's
//! own faults, and reports as `controllers/common` does in that release:
//!
//! - Pods are selected once. If there are none, `Selected` stays false.
//! - `AllRecovered` is true before the injection too, and `AllInjected` only while the fault lasts.
//! - The duration counts from the creation time. A kill is never recovered until its object is deleted.
//! - A finalizer keeps a deleted object until its fault is removed.

mod faults;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use futures::StreamExt as _;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::runtime::wait::{await_condition, conditions};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::time::{sleep, timeout};

use self::faults::Experiment;
use super::group::{POLL_INTERVAL, STEP_TIMEOUT};
use super::{connect, objects};
use crate::clock::now;

const KINDS: [&str; 3] = ["NetworkChaos", "PodChaos", "StressChaos"];
/// The environment variable that names the directory of Chaos Mesh's own CRDs.
const CRD_DIR_VARIABLE: &str = "BLOODRAVEN_CHAOS_MESH";
/// Chaos Mesh takes several reconciliations and a call to its daemon, so the driver must not count on a quick injection.
const INJECTION_DELAY: Duration = Duration::from_millis(500);

/// Installs the CRDs, and serves the namespace until the returned runtime is dropped.
pub(crate) fn start(kubeconfig: &Path, namespace: &str, pause_image: &str) -> anyhow::Result<Runtime> {
    let runtime = Runtime::new().context("starting the runtime")?;
    runtime.block_on(async {
        let client = connect(Some(kubeconfig)).await?;
        for kind in KINDS {
            install_definition(&client, kind)
                .await
                .with_context(|| format!("installing the CRD of {kind}"))?;
            tokio::spawn(serve(
                client.clone(),
                objects::api(&client, namespace, kind),
                pause_image.to_owned(),
            ));
        }
        anyhow::Ok(())
    })?;
    Ok(runtime)
}

/// Uses the real definition if there is one. Neither has a status subresource.
async fn install_definition(client: &Client, kind: &str) -> anyhow::Result<()> {
    let plural = kind.to_lowercase();
    let name = format!("{plural}.chaos-mesh.org");
    let definition: Value = match std::env::var_os(CRD_DIR_VARIABLE).filter(|dir| !dir.is_empty()) {
        Some(dir) => {
            let file = Path::new(&dir).join(format!("chaos-mesh.org_{plural}.yaml"));
            serde_saphyr::from_str(
                &std::fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))?,
            )?
        }
        None => json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": { "name": name },
            "spec": {
                "group": "chaos-mesh.org",
                "scope": "Namespaced",
                "names": { "kind": kind, "plural": plural },
                "versions": [{
                    "name": "v1alpha1",
                    "served": true,
                    "storage": true,
                    "schema": { "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } },
                }],
            },
        }),
    };
    let api = Api::<CustomResourceDefinition>::all(client.clone());
    api.patch(
        &name,
        &PatchParams::apply("bloodraven-chaos").force(),
        &Patch::Apply(definition),
    )
    .await?;
    timeout(
        STEP_TIMEOUT,
        await_condition(api, &name, conditions::is_crd_established()),
    )
    .await??;
    Ok(())
}

async fn serve(client: Client, api: Api<DynamicObject>, pause_image: String) {
    let mut known = BTreeSet::new();
    let mut changes = watcher(api.clone(), watcher::Config::default())
        .default_backoff()
        .applied_objects()
        .boxed();
    while let Some(change) = changes.next().await {
        // The watcher retries after an error.
        let Some(object) = change.ok().filter(|object| known.insert(object.uid())) else {
            continue;
        };
        let (client, api, pause_image) = (client.clone(), api.clone(), pause_image.clone());
        tokio::spawn(async move {
            if let Err(error) = reconcile(&client, &api, &object, &pause_image).await {
                println!(
                    "  the stand-in for Chaos Mesh failed on {}: {error:#}",
                    object.name_any()
                );
            }
        });
    }
}

/// Takes one object from its creation to its deletion. A fault that cannot be removed keeps the finalizer.
async fn reconcile(
    client: &Client,
    api: &Api<DynamicObject>,
    object: &DynamicObject,
    pause_image: &str,
) -> anyhow::Result<()> {
    let name = object.name_any();
    let patch = async |patch: Value| {
        api.patch(&name, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .map(drop)
    };
    let is_deleted = async || anyhow::Ok(api.get(&name).await?.metadata.deletion_timestamp.is_some());
    // An object that has a status was left by an interrupted run.
    if object.data.get("status").is_none() {
        patch(json!({ "metadata": { "finalizers": ["chaos-mesh/records"] }, "status": status(&[], Stage::Selected) }))
            .await?;
        if let Some(mut experiment) = Experiment::select(client, object).await? {
            let records = experiment.records();
            let report = |stage| patch(json!({ "status": status(&records, stage) }));
            report(Stage::Selected).await?;
            sleep(INJECTION_DELAY).await;
            let injected = experiment.inject(pause_image).await;
            match &injected {
                Ok(()) => report(Stage::Injected).await?,
                Err(error) => println!("  the stand-in for Chaos Mesh cannot inject {name}: {error:#}"),
            }
            let created = object
                .creation_timestamp()
                .map(|time| bloodraven_crd::from_api_time(time.0).inner())
                .context("the object has no creation time")?;
            let end = experiment
                .duration()
                .and_then(|duration| created.checked_add(duration).ok());
            while end.is_none_or(|end| now() < end) && !is_deleted().await? {
                sleep(POLL_INTERVAL).await;
            }
            experiment.recover().await?;
            if injected.is_ok() {
                report(Stage::Recovered).await?;
            }
        }
    }
    while !is_deleted().await? {
        sleep(POLL_INTERVAL).await;
    }
    Ok(patch(json!({ "metadata": { "finalizers": null } })).await?)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Selected,
    Injected,
    Recovered,
}

/// `records` has the ID and the selector's key of each selected pod or container.
fn status(records: &[(String, &str)], stage: Stage) -> Value {
    let (is_selected, is_injected) = (!records.is_empty(), stage == Stage::Injected);
    let conditions = [
        ("Selected", is_selected),
        ("AllInjected", is_selected && is_injected),
        ("AllRecovered", is_selected && !is_injected),
        ("Paused", false),
    ];
    let records = records.iter().map(|(id, key)| {
        json!({
            "id": id,
            "selectorKey": key,
            "phase": if is_injected { "Injected" } else { "Not Injected" },
            "injectedCount": u8::from(stage >= Stage::Injected),
            "recoveredCount": u8::from(stage == Stage::Recovered),
        })
    });
    json!({
        "conditions": conditions.map(|(kind, holds)| json!({ "type": kind, "status": if holds { "True" } else { "False" } })),
        "experiment": {
            "desiredPhase": if stage == Stage::Recovered { "Stop" } else { "Run" },
            "containerRecords": is_selected.then(|| records.collect::<Vec<_>>()),
        },
    })
}
