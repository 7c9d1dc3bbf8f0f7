//! Certificate Secrets and their use by pods.

use anyhow::Context;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::ListParams;

use crate::cluster::api::ApiServer;
use crate::cluster::pods::{self, Pod};

/// The location of a certificate Secret, and the Secret if it exists.
pub(crate) struct SecretLocation {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(crate) stored: Option<Secret>,
}

impl SecretLocation {
    pub(crate) async fn read(server: &ApiServer, namespace: &str, name: &str) -> anyhow::Result<Self> {
        let api: Api<Secret> = Api::namespaced(server.client(), namespace);
        let stored = api.get_opt(name).await;
        Ok(Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            stored: stored.with_context(|| format!("reading Secret {namespace}/{name}"))?,
        })
    }

    pub(crate) fn full_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    /// Whether a site's sidecar gets its certificate elsewhere: it runs without this Secret, or has one from the
    /// `mysql-group` chart.
    pub(super) async fn has_external_certificate(
        &self,
        server: &ApiServer,
        site_pods: &[Pod],
        runs: bool,
    ) -> anyhow::Result<bool> {
        if self.stored.is_some() {
            return Ok(false);
        }
        if runs && !self.is_mounted(server, site_pods).await {
            return Ok(true);
        }
        let charts = Self::read(server, &self.namespace, &format!("mysql-{}", self.name)).await?;
        Ok(charts.stored.is_some())
    }

    /// Whether a pod mounts the Secret. Such a pod keeps running for a while after the Secret is deleted to be
    /// recreated.
    async fn is_mounted(&self, server: &ApiServer, site_pods: &[Pod]) -> bool {
        let mounts = |pods: &[Pod]| pods.iter().flat_map(Pod::secrets).any(|name| name == self.name);
        if !site_pods.is_empty() {
            return mounts(site_pods);
        }
        // An adopted server's pod may not have its labels yet.
        let all = pods::list(server, &self.namespace, &ListParams::default()).await;
        all.is_ok_and(|all| mounts(&all))
    }
}

/// An entry of a Secret, as text.
pub(crate) fn entry(secret: &Secret, key: &str) -> Option<String> {
    let bytes = secret.data.as_ref()?.get(key)?;
    String::from_utf8(bytes.0.clone()).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::mock::api_server;

    const PODS: &str = "GET /api/v1/namespaces/shop/pods";
    const OF_CHART: &str = "GET /api/v1/namespaces/shop/secrets/mysql-orders-iad-sidecar";

    /// A sidecar that runs without the Secret gets its certificate elsewhere, unless its pod mounts the Secret. In that
    /// case the Secret was deleted and is recreated.
    #[tokio::test]
    async fn a_deleted_secret_is_missing() {
        let pod = json!({ "spec": { "containers": [], "volumes": [{ "name": "c", "secret": { "secretName": "orders-iad-sidecar" } }] } });
        let pods = json!({ "apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": [pod] });
        let of_chart = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": {} });
        let cases = [
            ("no sidecar yet", false, vec![], false),
            ("a sidecar by other means", true, vec![], true),
            ("a pod that has lost it", true, vec![(PODS, pods)], false),
            ("a sidecar of the chart", false, vec![(OF_CHART, of_chart)], true),
        ];
        for (name, runs, answers, expected) in cases {
            let place = SecretLocation {
                namespace: "shop".to_owned(),
                name: "orders-iad-sidecar".to_owned(),
                stored: None,
            };
            let server = api_server(answers).await;
            assert_eq!(
                place.has_external_certificate(&server, &[], runs).await.unwrap(),
                expected,
                "{name}"
            );
        }
    }
}
