//! `rollout --cache-snapshot` on real caches. The tests replace deleted pods, as a StatefulSet and a kubelet would.

use std::sync::atomic::{AtomicBool, Ordering};

use bloodraven_stack::lab::{CacheImplementation, ProcessName, ProcessState};
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::cache_snapshot::SnapshotState;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::{Value, json};

use super::{RUN_TIMEOUT, WAIT_TIMEOUT, wait_for_session_writes, wait_until_ready_at};
use crate::support::{TestResult, events, eventually, mysqld, plugin, wait_for_event, wait_until_active};

const SITES: [&str; 3] = ["iad", "pdx", "ord"];
const ROLLOUT: [&str; 4] = ["rollout", "orders", "--cache-snapshot", "--timeout=60s"];

/// The lab starts Dragonfly with this flag, and the rollout looks for it in the pods.
const BREAK_ON_RESTART: &str = "--break_replication_on_master_restart";

/// What a deleted pod's replacement does.
#[derive(Clone, Copy, PartialEq)]
enum NewPod {
    Starts,
    StartsAfterShutdown,
    LacksSnapshot,
    LacksImage,
}

async fn up(hint: &str, engine: CacheImplementation) -> TestResult<Stack> {
    println!("cache engine: {engine:?}");
    let mut options = StackOptions::for_test(hint).with_cache(engine, json!({}));
    options.lab.apis.push("apps/v1".to_owned());
    // A running admission controller would move the master away from a pod that is deleted.
    let stack = Box::pin(Stack::provision(options)).await?;
    let pods = Api::<Pod>::default_namespaced(stack.lab().kube_client("admin").await?);
    for site in SITES {
        pods.delete(&format!("{}-0", name(site)), &DeleteParams::default())
            .await?;
        create_pod(&pods, site, "first").await?;
    }
    stack.start_components().await?;
    stack.wait_until_settled().await?;
    wait_until_ready_at(&stack, "iad").await?;
    Ok(stack)
}

async fn create_pod(pods: &Api<Pod>, site: &str, revision: &str) -> TestResult {
    let mut pod: Pod = serde_json::from_value(template(site, revision))?;
    pod.metadata.name = Some(format!("{}-0", name(site)));
    pod.labels_mut()
        .insert("controller-revision-hash".to_owned(), revision.to_owned());
    pods.create(&PostParams::default(), &pod).await?;
    Ok(())
}

fn name(site: &str) -> String {
    format!("dragonfly-orders-{site}")
}

fn template(site: &str, revision: &str) -> Value {
    json!({
        "metadata": { "labels": {
            "app.kubernetes.io/name": "dragonfly",
            "app.kubernetes.io/instance": "orders",
            "app.kubernetes.io/managed-by": "bloodraven",
            "shipstream.io/failover-group": "orders",
            "shipstream.io/site": site,
        } },
        "spec": { "automountServiceAccountToken": false, "containers": [{ "name": "cache", "image": revision, "args": [BREAK_ON_RESTART] }] },
    })
}

/// Outdates every cache's pod.
async fn change_image(stack: &Stack, revision: &str) -> TestResult {
    let client = stack.lab().kube_client("admin").await?;
    let (sets, pods) = (
        Api::<StatefulSet>::default_namespaced(client.clone()),
        Api::<Pod>::default_namespaced(client),
    );
    for site in SITES {
        let set = json!({
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": { "name": name(site) },
            "spec": { "selector": { "matchLabels": { "shipstream.io/site": site } }, "template": template(site, revision) },
        });
        let set = sets
            .patch(&name(site), &PatchParams::apply("test"), &Patch::Apply(set))
            .await?;
        let status = json!({ "status": { "replicas": 1, "observedGeneration": set.metadata.generation, "updateRevision": revision } });
        sets.patch_status(&name(site), &PatchParams::default(), &Patch::Merge(status))
            .await?;
        report_status(&pods, site, NewPod::Starts).await?;
    }
    Ok(())
}

async fn report_status(pods: &Api<Pod>, site: &str, pod: NewPod) -> TestResult {
    let status = match pod {
        NewPod::Starts | NewPod::StartsAfterShutdown | NewPod::LacksSnapshot => {
            json!({ "conditions": [{ "type": "Ready", "status": "True" }] })
        }
        NewPod::LacksImage => {
            json!({ "containerStatuses": [{ "name": "cache", "state": { "waiting": { "reason": "ErrImagePull" } } }] })
        }
    };
    let status = Patch::Merge(json!({ "status": status }));
    pods.patch_status(&format!("{}-0", name(site)), &PatchParams::default(), &status)
        .await?;
    Ok(())
}

/// Replaces the site's pod if it was deleted. The old process is usually killed, so that only the upgrade's snapshot has its data.
async fn replace_if_deleted(stack: &Stack, site: &str, revision: &str, new: NewPod) -> TestResult {
    let pods = Api::<Pod>::default_namespaced(stack.lab().kube_client("admin").await?);
    let (pod_name, cache) = (format!("{}-0", name(site)), ProcessName::valkey(site));
    if pods.get_opt(&pod_name).await?.is_some() {
        return Ok(());
    }
    if new == NewPod::StartsAfterShutdown {
        stack.lab().stop(&cache).await?;
    } else if stack.lab().process_state(&cache)? != ProcessState::Stopped {
        stack.lab().kill(&cache).await?;
    }
    if new == NewPod::LacksSnapshot {
        for file in std::fs::read_dir(stack.lab().dir().join(cache.to_string()))? {
            let file = file?;
            if file.file_name().to_string_lossy().starts_with("dump") {
                std::fs::remove_file(file.path())?;
            }
        }
    }
    create_pod(&pods, site, revision).await?;
    if new != NewPod::LacksImage {
        stack.lab().start(&cache).await?;
    }
    report_status(&pods, site, new).await
}

/// Runs `work` while deleted pods are replaced.
async fn with_kubelet<T>(
    stack: &Stack,
    revision: &str,
    new: NewPod,
    work: impl Future<Output = TestResult<T>>,
) -> TestResult<T> {
    let is_done = AtomicBool::new(false);
    let work = async {
        let result = Box::pin(work).await;
        is_done.store(true, Ordering::Relaxed);
        result
    };
    let kubelet = eventually("the end of the rollout", RUN_TIMEOUT, async || {
        for site in SITES {
            replace_if_deleted(stack, site, revision, new).await?;
        }
        Ok(is_done.load(Ordering::Relaxed).then_some(()))
    });
    let (result, replaced) = tokio::join!(work, kubelet);
    replaced.and(result)
}

async fn roll_out(stack: &Stack, revision: &str, new: NewPod) -> TestResult<(Option<i32>, String)> {
    change_image(stack, revision).await?;
    let (code, output) = with_kubelet(stack, revision, new, plugin(stack, &ROLLOUT)).await?;
    println!("{output}");
    Ok((code, output))
}

async fn keeps_every_session(engine: CacheImplementation) -> TestResult {
    let stack = up("cache-upgrade", engine).await?;
    let sessions = stack.start_sessions()?;
    wait_for_session_writes(&sessions).await?;
    Box::pin(waits_for_a_hold(&stack)).await?;
    wait_until_ready_at(&stack, "iad").await?;
    wait_for_session_writes(&sessions).await?;
    let (code, output) = roll_out(&stack, "patched", NewPod::StartsAfterShutdown).await?;
    assert_eq!(code, Some(0), "{output}");
    wait_for_session_writes(&sessions).await?;
    assert!(events(&stack, "DragonflyPromotionStarted").await?.is_empty());

    // The snapshot is missing, as it is for another engine or on another volume.
    let (code, output) = roll_out(&stack, "third", NewPod::LacksSnapshot).await?;
    assert!(
        code == Some(1) && output.contains("restarted without the saved data"),
        "{output}"
    );
    let returned = async {
        wait_for_event(&stack, "DragonflyPromotionSucceeded", "\"iad\" took over").await?;
        wait_until_ready_at(&stack, "iad").await
    };
    stack.with_cache_supervisor(returned).await??;

    let (code, output) = roll_out(&stack, "fourth", NewPod::LacksImage).await?;
    assert!(
        code == Some(1) && output.contains("does not start: ErrImagePull"),
        "{output}"
    );
    wait_for_session_writes(&sessions).await?;
    let report = sessions.stop(&stack, "pdx").await?;
    assert_eq!(report.lost(), 0, "{report:?}");
    assert_eq!(events(&stack, "DragonflyUpgradeFailed").await?.len(), 2);
    stack.down().await?;
    Ok(())
}

async fn waits_for_a_hold(stack: &Stack) -> TestResult {
    let hold = ["orders", "--operation=deploy", "--instance=web", "--owner=ci"];
    let (code, output) = plugin(stack, &[&["hold"], &hold[..]].concat()).await?;
    assert_eq!(code, Some(0), "{output}");
    let release = async {
        wait_for_event(stack, "DragonflyUpgradeDeferred", "deploy").await?;
        assert_eq!(stack.read_group().await?.status.cache_snapshot, None);
        plugin(stack, &[&["unhold"], &hold[..]].concat()).await
    };
    let (rollout, released) = tokio::join!(roll_out(stack, "second", NewPod::Starts), release);
    let ((code, output), _) = (rollout?, released?);
    assert_eq!(code, Some(0), "{output}");
    for site in SITES {
        assert!(output.contains(&format!("restarting pod {}-0", name(site))), "{output}");
    }
    wait_for_event(stack, "DragonflyUpgradeCompleted", "").await.map(drop)
}

/// An upgrade of Valkey waits for a hold and keeps every session, also if the new master has no snapshot or no image.
#[tokio::test(flavor = "multi_thread")]
async fn a_valkey_snapshot_upgrade_keeps_every_session() -> TestResult {
    Box::pin(keeps_every_session(CacheImplementation::Valkey)).await
}

/// An upgrade of Dragonfly waits for a hold and keeps every session, also if the new master has no snapshot or no image.
#[tokio::test(flavor = "multi_thread")]
async fn a_dragonfly_snapshot_upgrade_keeps_every_session() -> TestResult {
    Box::pin(keeps_every_session(CacheImplementation::any_dragonfly())).await
}

/// A snapshot that cannot be written restarts nothing, and a lost MySQL primary does not wait for an upgrade's claim.
#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_snapshot_upgrade_loses_no_session() -> TestResult {
    let stack = up("cache-abandon", CacheImplementation::Valkey).await?;
    let sessions = stack.start_sessions()?;
    wait_for_session_writes(&sessions).await?;
    let snapshot = stack
        .lab()
        .dir()
        .join(ProcessName::valkey("iad").to_string())
        .join("dump.rdb");
    std::fs::create_dir(&snapshot)?;
    let (code, output) = roll_out(&stack, "second", NewPod::Starts).await?;
    assert!(
        code == Some(1) && output.contains("could not write its snapshot"),
        "{output}"
    );
    assert!(!output.contains("restarting"), "{output}");
    wait_for_session_writes(&sessions).await?;
    std::fs::remove_dir(&snapshot)?;

    // No kubelet runs, so the rollout waits for the master with the claim.
    let kill_primary = async {
        let is_saved = |group: &Group| {
            let snapshot = group.status.cache_snapshot.as_ref();
            snapshot.is_some_and(|snapshot| snapshot.state == SnapshotState::Saved)
        };
        stack.wait_until("the snapshot", WAIT_TIMEOUT, is_saved).await?;
        stack.lab().kill(&mysqld("iad")).await?;
        wait_until_active(&stack, "pdx").await
    };
    let (rollout, promoted) = tokio::join!(plugin(&stack, &ROLLOUT), kill_primary);
    let ((code, output), _) = (rollout?, promoted?);
    assert!(code == Some(1) && output.contains("abandoned"), "{output}");
    replace_if_deleted(&stack, "iad", "second", NewPod::Starts).await?;
    wait_until_ready_at(&stack, "pdx").await?;
    wait_for_session_writes(&sessions).await?;
    assert_eq!(sessions.stop(&stack, "pdx").await?.lost(), 0);
    Ok(())
}
