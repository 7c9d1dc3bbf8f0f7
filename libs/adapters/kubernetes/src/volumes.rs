//! Reads and raises the size of `PersistentVolumeClaim` objects. They are read as JSON, because their typed deserializer is large.

use bloodraven_types::quantity::{format_bytes, parse_bytes};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;

use crate::pods::with_request_timeout;

/// The claims of one namespace.
#[derive(Clone)]
pub struct KubernetesVolumes(Api<DynamicObject>);

/// One read of a claim that has a volume. Sizes are in bytes.
#[derive(Clone, Debug)]
pub struct BoundClaim {
    /// The claim's name.
    pub name: String,
    /// The size in its spec.
    pub requested: u64,
    /// The size in its status.
    pub capacity: u64,
    version: Option<String>,
}

impl KubernetesVolumes {
    /// Sends no request.
    pub fn new(client: Client, namespace: &str) -> Self {
        let resource = ApiResource::erase::<PersistentVolumeClaim>(&());
        Self(Api::namespaced_with(client, namespace, &resource))
    }

    /// `None` if the claim does not exist, or has no volume yet.
    ///
    /// # Errors
    /// If the API server refuses the request, or does not respond.
    pub async fn read(&self, name: &str) -> Result<Option<BoundClaim>, impl std::error::Error + use<>> {
        with_request_timeout(self.0.get_opt(name)).await.map(|claim| {
            let claim = claim?;
            let size = |pointer| parse_bytes(claim.data.pointer(pointer)?.as_str()?);
            Some(BoundClaim {
                name: name.to_owned(),
                requested: size("/spec/resources/requests/storage")?,
                capacity: size("/status/capacity/storage")?,
                version: claim.metadata.resource_version,
            })
        })
    }

    /// Requests a larger size, unless the claim has changed since it was read: a lower request would cancel a pending expansion.
    ///
    /// # Errors
    /// As [`Self::read`]. The API server refuses it if the claim's StorageClass cannot expand volumes.
    pub async fn expand(
        &self,
        claim: &BoundClaim,
        bytes: u64,
        is_dry_run: bool,
    ) -> Result<(), impl std::error::Error + use<>> {
        let patch = json!({
            "metadata": { "resourceVersion": claim.version },
            "spec": { "resources": { "requests": { "storage": format_bytes(bytes) } } },
        });
        let params = PatchParams {
            dry_run: is_dry_run,
            ..PatchParams::default()
        };
        with_request_timeout(self.0.patch(&claim.name, &params, &Patch::Merge(patch)))
            .await
            .map(drop)
    }
}
