//! The simulated groups' objects in the API server: pods, groups and write leases.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bloodraven_crd::{API_GROUP, API_VERSION, KIND, StoredGroup};
use bloodraven_kubernetes::{Client, KubernetesLeases};
use bloodraven_ports::LeaseStore;
use bloodraven_service::SystemClock;
use bloodraven_stack::Stack;
use bloodraven_types::pods::{INSTANCE_LABEL, NAME_LABEL, SITE_LABEL};
use bloodraven_types::{HolderIdentity, LeaseContent, LeaseEpoch, LeaseState};
use futures::{StreamExt, TryStreamExt, stream};
use kube::Api;
use kube::api::ListParams;
use serde_json::{Value, json};

use super::group::{LEASE_DURATION, MYSQL_PORT, SIDECAR_PORT, SITES, SimulatedGroup};

const CONCURRENT_REQUESTS: usize = 8;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time between two renewals in the whole fleet. The lab's API server cannot take the renewals of real sidecars. A
/// stale lease makes a false failover more likely, not less.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(super) struct Objects {
    pub(super) client: Client,
    leases: KubernetesLeases,
    renewals: Arc<AtomicU32>,
}

impl Objects {
    pub(super) async fn connect(stack: &Stack) -> anyhow::Result<Self> {
        let client = stack.lab().kube_client("admin").await?;
        Ok(Self {
            leases: KubernetesLeases::new(client.clone(), SystemClock::new(), REQUEST_TIMEOUT),
            client,
            renewals: Arc::default(),
        })
    }

    /// Creates the groups last, so that the controllers get many at once, as after a change of leader.
    pub(super) async fn create(&self, groups: &[Arc<SimulatedGroup>]) -> anyhow::Result<()> {
        let pods = groups.iter().flat_map(|group| SITES.map(|site| pod(group, site)));
        self.post_all("api/v1", "pods", pods).await?;
        self.renew_all(groups).await?;
        let api = format!("apis/{API_GROUP}/{API_VERSION}");
        self.post_all(&api, "mysqlfailovergroups", groups.iter().map(|group| manifest(group)))
            .await
    }

    async fn post_all(&self, api: &str, resource: &str, objects: impl Iterator<Item = Value>) -> anyhow::Result<()> {
        let post = async |object: Value| {
            let namespace = object.pointer("/metadata/namespace").and_then(Value::as_str);
            let path = format!("/{api}/namespaces/{}/{resource}", namespace.unwrap_or_default());
            let request = http::Request::post(path).header("content-type", "application/json");
            self.client
                .request_text(request.body(serde_json::to_vec(&object)?)?)
                .await?;
            anyhow::Ok(())
        };
        stream::iter(objects)
            .map(post)
            .buffer_unordered(CONCURRENT_REQUESTS)
            .try_collect()
            .await
    }

    pub(super) async fn renew_all(&self, groups: &[Arc<SimulatedGroup>]) -> anyhow::Result<()> {
        let renewals = stream::iter(groups).map(|group| self.renew(group));
        renewals.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await
    }

    /// Renews the leases of the first sites in turn, unless they are isolated.
    pub(super) async fn keep_renewing(self, groups: Vec<Arc<SimulatedGroup>>) {
        for group in groups.iter().cycle() {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            if !group.is_isolated(0)
                && let Err(error) = self.renew(group).await
            {
                eprintln!("cannot renew a write lease: {error}");
            }
        }
    }

    async fn renew(&self, group: &SimulatedGroup) -> anyhow::Result<()> {
        let content = LeaseContent {
            state: LeaseState::Held,
            holder: HolderIdentity::new(SITES[0].into(), group.server_uuid(0).parse()?),
            duration: LEASE_DURATION,
            epoch: LeaseEpoch::new(1),
            peers: Some([SITES[1].into()].into()),
        };
        let (last, sent) = (group.lock().renewal.clone().map(|(lease, _)| lease), Instant::now());
        self.renewals.fetch_add(1, Ordering::Relaxed);
        match self.leases.write_lease(&group.key, last.as_ref(), &content).await {
            Ok(lease) => group.lock().renewal = Some((lease, sent)),
            // Another renewal came first, or the lease was revoked.
            Err(bloodraven_ports::LeaseError::Conflict { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// How many requests the API server has handled for others than the simulated sidecars.
    pub(super) async fn count_requests(&self) -> anyhow::Result<f64> {
        let request = http::Request::get("/metrics").body(Vec::new())?;
        let metrics = self.client.request_text(request).await?;
        let counters = metrics
            .lines()
            .filter(|line| line.starts_with("apiserver_request_total{"));
        let total: f64 = counters
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum();
        Ok(total - f64::from(self.renewals.load(Ordering::Relaxed)))
    }

    /// How many groups have had an emergency failover, whatever its outcome.
    pub(super) async fn count_emergency_failovers(&self) -> anyhow::Result<usize> {
        let groups = Api::<StoredGroup>::all(self.client.clone())
            .list(&ListParams::default())
            .await?;
        let groups = groups
            .into_iter()
            .map(StoredGroup::read)
            .collect::<Result<Vec<_>, _>>()?;
        Ok(groups.iter().filter(|group| group.status.emergency.is_some()).count())
    }
}

fn pod(group: &SimulatedGroup, site: &str) -> Value {
    let name = &group.key.name;
    json!({
        "metadata": {
            "name": format!("mysql-{name}-{site}-0"),
            "namespace": group.key.namespace,
            "labels": { NAME_LABEL: "mysql", INSTANCE_LABEL: name, SITE_LABEL: site },
        },
        "spec": { "automountServiceAccountToken": false, "containers": [{ "name": "mysql", "image": "mysql" }] },
    })
}

fn manifest(group: &SimulatedGroup) -> Value {
    let site = |(index, name): (usize, &str)| {
        json!({
            "name": name,
            "role": if index + 1 < SITES.len() { "PrimaryCandidate" } else { "DisasterRecovery" },
            "host": group.host(index),
            "port": MYSQL_PORT,
            "sidecarPort": SIDECAR_PORT,
            "lbIP": format!("192.0.2.{}", index + 1),
        })
    };
    json!({
        "apiVersion": format!("{API_GROUP}/{API_VERSION}"),
        "kind": KIND,
        "metadata": { "name": group.key.name, "namespace": group.key.namespace },
        "spec": {
            "sites": SITES.into_iter().enumerate().map(site).collect::<Vec<_>>(),
            "dns": { "hostname": format!("{}.example.com", group.key.name) },
        },
    })
}
