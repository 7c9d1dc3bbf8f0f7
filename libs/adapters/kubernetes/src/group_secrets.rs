//! Reads and caches the Secrets in groups' `spec.credentials`.
//!
//! Secrets are read on demand. Watching them would need a connection for each, or permission to list them all.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bloodraven_ports::{CredentialsError, GroupSecret, GroupSecrets, SecretAge};
use bloodraven_types::GroupKey;
use bloodraven_types::names::CREDENTIALS_LABEL;
use bloodraven_types::tls::{CA_KEY, PINNED_MODE_KEY, TlsMode};
use futures::future::{BoxFuture, FutureExt as _, Shared};
use k8s_openapi::api::core::v1::Secret;
use kube::api::Patch;
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use crate::pods::with_request_timeout;
use crate::requests::patch_params;
use crate::secrets::decode_value;

/// The age from which any use of a Secret refreshes it in the background.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The shortest time between two requests for one Secret.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_secs(5);
/// How long a caller waits for a refresh before it gets the last known content.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an unused Secret, such as that of a deleted group, stays in memory.
const RETENTION: Duration = Duration::from_secs(24 * 3600);

type ReadResult = Result<Arc<GroupSecret>, CredentialsError>;

/// Reads groups' Secrets from the API server.
pub struct KubernetesSecrets {
    client: Client,
    entries: Mutex<HashMap<(GroupKey, String), Entry>>,
}

#[derive(Clone)]
struct Entry {
    /// The latest request, which all callers share.
    request: Shared<BoxFuture<'static, ReadResult>>,
    requested_at: Instant,
    /// The content from before that request.
    previous: Option<Arc<GroupSecret>>,
}

impl Entry {
    fn last_known(&self) -> Option<Arc<GroupSecret>> {
        let latest = self.request.peek().and_then(|result| result.as_ref().ok());
        latest.or(self.previous.as_ref()).cloned()
    }
}

impl KubernetesSecrets {
    /// Creates the adapter.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            entries: Mutex::default(),
        }
    }

    /// Returns the Secret's entry, after starting a request if one is due.
    fn refresh_if_due(&self, group: &GroupKey, name: &str, age: SecretAge) -> Entry {
        let key = (group.clone(), name.to_owned());
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = entries.get(&key).and_then(Entry::last_known);
        let interval = match (age, &previous) {
            (SecretAge::Any, Some(_)) => REFRESH_INTERVAL,
            (SecretAge::Recent, _) | (_, None) => MIN_REQUEST_INTERVAL,
        };
        match entries.get(&key) {
            Some(entry) if entry.requested_at.elapsed() < interval => return entry.clone(),
            Some(_) => {}
            None => entries.retain(|_, entry| entry.requested_at.elapsed() < RETENTION),
        }
        let request = fetch(self.client.clone(), group.clone(), name.to_owned())
            .boxed()
            .shared();
        let (task, group) = (request.clone(), group.clone());
        // The request must outlive a caller with a short timeout.
        tokio::spawn(async move {
            if let Err(error) = task.await {
                tracing::warn!(%group, %error, "cannot read a group's credentials; any that were read earlier stay in use");
            }
        });
        let entry = Entry {
            request,
            requested_at: Instant::now(),
            previous,
        };
        entries.insert(key, entry.clone());
        entry
    }
}

impl GroupSecrets for KubernetesSecrets {
    fn read<'a>(&'a self, group: &'a GroupKey, name: &'a str, age: SecretAge) -> BoxFuture<'a, ReadResult> {
        Box::pin(async move {
            let entry = self.refresh_if_due(group, name, age);
            match (entry.last_known(), age) {
                (None, _) => entry.request.await,
                (Some(known), SecretAge::Any) => Ok(known),
                (Some(known), SecretAge::Recent) => {
                    let refreshed = tokio::time::timeout(REFRESH_TIMEOUT, entry.request).await;
                    Ok(refreshed.ok().and_then(Result::ok).unwrap_or(known))
                }
            }
        })
    }

    fn pin<'a>(
        &'a self,
        group: &'a GroupKey,
        name: &'a str,
        authority: &'a str,
        mode: TlsMode,
    ) -> BoxFuture<'a, Result<(), CredentialsError>> {
        Box::pin(async move {
            let api: Api<Secret> = Api::namespaced(self.client.clone(), &group.namespace);
            let secret = get_labelled(&api, group, name).await?;
            if !secret.data.as_ref().is_some_and(|data| data.contains_key(CA_KEY)) {
                let patch = Patch::Merge(json!({
                    "metadata": { "resourceVersion": secret.resource_version() },
                    "stringData": { CA_KEY: authority, PINNED_MODE_KEY: mode.as_str() },
                }));
                let stored = with_request_timeout(api.patch(name, &patch_params(), &patch)).await;
                stored.map_err(|failure| CredentialsError {
                    secret: name.to_owned(),
                    detail: format!("cannot store the source's CA ({failure}); add it as {CA_KEY}, or let the topology manager patch the Secret"),
                })?;
            }
            let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
            entries.remove(&(group.clone(), name.to_owned()));
            Ok(())
        })
    }
}

impl fmt::Debug for KubernetesSecrets {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("KubernetesSecrets").finish_non_exhaustive()
    }
}

async fn get_labelled(api: &Api<Secret>, group: &GroupKey, name: &str) -> Result<Secret, CredentialsError> {
    let unusable = |detail| CredentialsError {
        secret: name.to_owned(),
        detail,
    };
    let secret = with_request_timeout(api.get(name)).await.map_err(|failure| {
        let fix = "; grant the controllers `get` on it, as k8s/optional/group-credentials.yaml does";
        unusable(format!("{failure}{}", if failure.is_forbidden() { fix } else { "" }))
    })?;
    // Otherwise a group could name another group's Secret, and have its passwords sent to any host.
    if secret.labels().get(CREDENTIALS_LABEL) != Some(&group.name) {
        return Err(unusable(format!(
            "it does not have the label {CREDENTIALS_LABEL}={}",
            group.name
        )));
    }
    Ok(secret)
}

async fn fetch(client: Client, group: GroupKey, name: String) -> ReadResult {
    let secret = get_labelled(&Api::namespaced(client, &group.namespace), &group, &name).await?;
    let entries = secret
        .data
        .into_iter()
        .flatten()
        .filter(|(_, value)| !value.0.trim_ascii().is_empty());
    let values = entries
        .filter_map(|(key, value)| {
            // PEM may have any bytes around its blocks. The files that MySQL generates end with a NUL.
            let text = if key == CA_KEY {
                String::from_utf8_lossy(&value.0).into_owned().into()
            } else {
                decode_value(&value.0).ok()?
            };
            Some((key, text))
        })
        .collect();
    Ok(Arc::new(GroupSecret { name, values }))
}
