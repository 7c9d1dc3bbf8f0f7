//! The Kubernetes objects of the stack's caches.

use bloodraven_lab::{Lab, ServiceProxy};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::error::StackError;
use crate::options::{CACHE_SECRET, StackOptions};

/// Creates the cache pods, Secret and Service proxy. Returns `None` if the lab has no caches.
pub(crate) async fn create(lab: &Lab, options: &StackOptions) -> Result<Option<ServiceProxy>, StackError> {
    if lab.valkey_nodes().is_empty() {
        return Ok(None);
    }
    lab.create_cache_pods(&options.namespace, &options.group).await?;
    let api: Api<Secret> = Api::namespaced(lab.kube_client("admin").await?, &options.namespace);
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": { "name": CACHE_SECRET },
        "stringData": { "password": lab.credentials().valkey.password },
    });
    let params = PatchParams::apply("bloodraven-stack").force();
    api.patch(CACHE_SECRET, &params, &Patch::Apply(&secret))
        .await
        .map_err(|error| StackError::kube("creating the cache Secret", error))?;
    Ok(Some(lab.cache_proxy(&options.namespace, &options.group).await?))
}
