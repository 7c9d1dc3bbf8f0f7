//! An API server with the repository's manifests, and administrator actions on it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bloodraven_kubernetes::{ConnectOptions, KubernetesStore, StoreOptions, connect};
use bloodraven_lab::{Lab, LabOptions, Wait, kubectl};
use bloodraven_ports::GroupStore;
use bloodraven_service::SystemClock;
use bloodraven_types::{Group, GroupKey};
use kube::Client;
use serde_json::Value;

/// Short timeouts, so that a paused server does not stall the tests.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// The example group that the repository ships.
pub(crate) const EXAMPLE: &str = include_str!("../../../../../k8s/examples/orders.yaml");

pub(crate) struct Cluster {
    pub(crate) lab: Lab,
}

impl Cluster {
    pub(crate) async fn up(hint: &str) -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../k8s");
        let options = LabOptions::for_test(hint)
            .with_shared_kube()
            .with_manifests(root.join("crds"))
            .with_manifests(root.join("rbac"));
        Self {
            lab: Lab::up(options).await.unwrap(),
        }
    }

    /// A client with the permissions of `admin` or of a ServiceAccount.
    pub(crate) async fn client(&self, identity: &str) -> Client {
        let options = ConnectOptions {
            kubeconfig: Some(self.lab.kubeconfig(identity).unwrap()),
            component: "test",
        };
        connect(&options).await.unwrap()
    }

    /// A store with the permissions of `admin` or of a ServiceAccount.
    pub(crate) async fn store(&self, identity: &str) -> KubernetesStore {
        let options = StoreOptions {
            read_timeout: READ_TIMEOUT,
            write_timeout: WRITE_TIMEOUT,
            instance: "test".to_owned(),
        };
        KubernetesStore::new(self.client(identity).await, SystemClock::new(), options)
    }

    /// Runs the real kubectl as `admin`. Returns standard output, or standard error on failure.
    pub(crate) fn kubectl(&self, arguments: &[&str], input: Option<&str>) -> Result<String, String> {
        let mut command = Command::new(kubectl().unwrap());
        command.arg("--kubeconfig").arg(self.lab.kubeconfig("admin").unwrap());
        command.args(arguments);
        if let Some(text) = input {
            let file = self.lab.dir().join("input.yaml");
            std::fs::write(&file, text).unwrap();
            command.arg("-f").arg(file);
        }
        let output = command.output().unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    /// Creates the example group and returns its key.
    pub(crate) fn create_example(&self) -> GroupKey {
        self.kubectl(&["create"], Some(EXAMPLE)).unwrap();
        GroupKey::new("default", "orders")
    }

    /// Deletes a case's objects so that the next case can reuse the server, whose startup takes longer than most cases.
    pub(crate) fn clear(&self) {
        let all = ["delete", "mfg,pods,dnsendpoints,nodes", "--all", "--force"];
        self.kubectl(&all, None).unwrap();
    }

    pub(crate) fn annotate(&self, annotation: &str) {
        let arguments = ["annotate", "--overwrite", "mfg", "orders", annotation];
        self.kubectl(&arguments, None).unwrap();
    }

    /// An object as the API server sends it, managed fields included.
    pub(crate) fn raw(&self, path: &str) -> Value {
        let text = self.kubectl(&["get", "--raw", path], None).unwrap();
        serde_json::from_str(&text).unwrap()
    }

    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        let text = self.kubectl(&[arguments, &["-o", "json"]].concat(), None).unwrap();
        serde_json::from_str(&text).unwrap()
    }
}

/// Polls a group until `wanted` returns true.
pub(crate) async fn wait_for_group(store: &KubernetesStore, key: &GroupKey, wanted: impl Fn(&Group) -> bool) -> Group {
    let wait = Wait::new(format!("the expected state of {key}"), Duration::from_secs(20));
    loop {
        if let Ok(group) = store.get(key).await
            && wanted(&group)
        {
            return group;
        }
        wait.retry().await.unwrap();
    }
}
