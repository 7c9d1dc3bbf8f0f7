//! Lends API servers to one test after another, because starting one takes half of the CPU time of starting a stack.
//!
//! Each is a lab of its own, which belongs to the test runner. The next borrower deletes the objects that the previous one
//! created. A server that a test has changed in any other way is replaced.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::LabError;
use crate::lab::{Lab, SharedKube};
use crate::options::LabOptions;
use crate::process::{ProcessId, ProcessState};
use crate::{files, http, state};

/// The file with the [`Baseline`]. The borrower locks it.
const BASELINE_FILE: &str = "baseline.json";
/// Parts of the etcd keys of objects that the API server maintains for itself.
const INTERNAL_KEYS: [&str; 2] = ["/kube-system/", "/apiregistration.k8s.io/"];
/// Part of the etcd key of a CRD. The API server keeps serving a deleted one for a while.
const DEFINITION_KEY: &str = "/customresourcedefinitions/";

/// An API server before its first test.
#[derive(Serialize, Deserialize)]
struct Baseline {
    setup: Setup,
    processes: Vec<ProcessId>,
    /// The revision of each etcd key.
    objects: BTreeMap<String, String>,
}

/// The options that affect an API server.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Setup {
    apis: Vec<String>,
    manifests: Vec<PathBuf>,
    namespace: String,
}

impl SharedKube {
    /// Borrows an idle API server of this owner, or starts another.
    pub(crate) async fn borrow(owner: ProcessId, options: &LabOptions) -> Result<Self, LabError> {
        let prefix = format!("shared-{}-", owner.pid);
        let setup = Setup {
            apis: options.apis.clone(),
            manifests: options.manifests.clone(),
            namespace: options.namespace.clone(),
        };
        for (_, dir) in state::known_labs().iter().filter(|(name, _)| name.starts_with(&prefix)) {
            let Some((shared, baseline)) = Self::lock(dir) else {
                continue;
            };
            if baseline.setup == setup && reset(&shared.lab, &baseline).await.is_some() {
                return Ok(shared);
            }
            shared.lab.down()?;
        }
        let options = LabOptions {
            name: prefix + &files::random_hex(4)?,
            apis: setup.apis.clone(),
            manifests: setup.manifests.clone(),
            namespace: setup.namespace.clone(),
            ..LabOptions::for_test("").with_kube()
        };
        let mut lab = Lab::start_servers(&options, None).await?;
        let lock = save_baseline(&lab, setup).await?;
        lab.give_to(Some(owner))?;
        Ok(Self { lab, _lock: lock })
    }

    /// `None` if the server is in use, still starting or just removed.
    fn lock(dir: &Path) -> Option<(Self, Baseline)> {
        let path = dir.join(BASELINE_FILE);
        let lock = File::open(&path).ok()?;
        lock.try_lock().ok()?;
        let baseline = serde_json::from_str(&files::read_text(&path).ok()?).ok()?;
        let lab = Lab::attach_to(dir).ok()?;
        Some((Self { lab, _lock: lock }, baseline))
    }
}

/// Returns the locked file.
async fn save_baseline(lab: &Lab, setup: Setup) -> Result<File, LabError> {
    let unlisted = || LabError::kube("listing the keys in etcd", std::io::Error::other("no valid response"));
    let baseline = Baseline {
        setup,
        processes: running_processes(lab),
        objects: list_objects(lab.kube()?.etcd).await.ok_or_else(unlisted)?,
    };
    let path = lab.dir().join(BASELINE_FILE);
    let save = || -> std::io::Result<File> {
        // Another test skips the file while it is empty, so the lock is free at once.
        let file = File::create(&path)?;
        file.lock()?;
        std::fs::write(&path, serde_json::to_vec(&baseline)?)?;
        Ok(file)
    };
    save().map_err(|source| LabError::io("write", &path, source))
}

/// Returns the server to its baseline, or `None` if deleting objects is not enough for that.
async fn reset(lab: &Lab, baseline: &Baseline) -> Option<()> {
    if running_processes(lab) != baseline.processes {
        return None;
    }
    let etcd = lab.kube().ok()?.etcd;
    let objects = list_objects(etcd).await?.into_iter();
    let (kept, added): (BTreeMap<_, _>, BTreeMap<_, _>) =
        objects.partition(|(key, _)| baseline.objects.contains_key(key));
    if kept != baseline.objects || added.keys().any(|key| key.contains(DEFINITION_KEY)) {
        return None;
    }
    // Through the API, a namespace or an object with a finalizer would wait for a controller that does not run.
    for key in added.keys() {
        call(etcd, "deleterange", &json!({ "key": BASE64_STANDARD.encode(key) })).await?;
    }
    Some(())
}

fn running_processes(lab: &Lab) -> Vec<ProcessId> {
    let started = lab.state.processes.iter().filter_map(|spec| spec.last_started());
    started.filter(|id| id.state() == ProcessState::Running).collect()
}

async fn list_objects(etcd: SocketAddr) -> Option<BTreeMap<String, String>> {
    // A range ends before its last key, and `0` follows `/`.
    let [first, end] = ["/registry/", "/registry0"].map(|key| BASE64_STANDARD.encode(key));
    let response = call(
        etcd,
        "range",
        &json!({ "key": first, "range_end": end, "keys_only": true }),
    )
    .await?;
    let mut objects = BTreeMap::new();
    for entry in response.get("kvs")?.as_array()? {
        let key = String::from_utf8(BASE64_STANDARD.decode(entry.get("key")?.as_str()?).ok()?).ok()?;
        if !INTERNAL_KEYS.iter().any(|part| key.contains(part)) {
            objects.insert(key, entry.get("mod_revision")?.as_str()?.to_owned());
        }
    }
    Some(objects)
}

async fn call(etcd: SocketAddr, method: &str, request: &Value) -> Option<Value> {
    match http::post(etcd, &format!("/v3/kv/{method}"), &request.to_string()).await? {
        (200, body) => serde_json::from_str(&body).ok(),
        _ => None,
    }
}
