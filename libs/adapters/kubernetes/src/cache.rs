//! Labels cache pods and reads the cache password from its Secret.

use std::collections::BTreeMap;

use bloodraven_ports::{CacheLabels, CachePod, CachePublication, Policy, PublicationError};
use bloodraven_types::group::DragonflyAuthSpec;
use bloodraven_types::names::CACHE_APP_PASSWORD_KEY;
use bloodraven_types::{Group, SiteName, SiteSpec};
use kube::{Client, ResourceExt as _};
use secrecy::SecretString;

use crate::pods::{Labels, Pod, PodCache, Pods, label_value};
use crate::publication::error;
use crate::secrets::{SecretError, read_secret};

/// The label for a cache's role.
pub(crate) const ROLE_LABEL: &str = "shipstream.io/dragonfly-role";
/// The label that the group's cache Service selects by, in addition to the role.
const TRAFFIC_LABEL: &str = "shipstream.io/dragonfly-traffic";
const ENABLED: &str = "enabled";
/// The label and value by which the Dragonfly operator marks its pods.
const OPERATOR_LABEL: (&str, &str) = ("app.kubernetes.io/managed-by", "dragonfly-operator");

/// Labels the caches' pods and reads their password. Clones share connections.
#[derive(Clone)]
pub struct KubernetesCaches {
    client: Client,
    pods: PodCache,
    policy: Policy,
}

/// An error reading the cache password.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the cache password of {group} (Secret {secret}, key {key}): {cause}")]
pub struct PasswordError {
    group: String,
    secret: String,
    key: String,
    cause: SecretError,
}

impl KubernetesCaches {
    /// Creates the adapter.
    pub fn new(client: Client, policy: Policy) -> Self {
        Self {
            client,
            pods: PodCache::default(),
            policy,
        }
    }

    fn pods<'a>(&'a self, group: &'a Group) -> Pods<'a> {
        Pods {
            client: &self.client,
            known: &self.pods,
            group,
            application: "dragonfly",
            own_selector,
        }
    }

    /// Reads the cache password, or returns `None` if the group does not configure one.
    ///
    /// # Errors
    /// Fails if the Secret or its key cannot be read.
    pub async fn password(&self, group: &Group) -> Result<Option<SecretString>, PasswordError> {
        self.read(group, |auth| &auth.password_key).await
    }

    async fn read(
        &self,
        group: &Group,
        key: fn(&DragonflyAuthSpec) -> &str,
    ) -> Result<Option<SecretString>, PasswordError> {
        let Some(auth) = group.spec.dragonfly.as_ref().and_then(|cache| cache.auth.as_ref()) else {
            return Ok(None);
        };
        let failed = |cause: SecretError| PasswordError {
            group: group.key.to_string(),
            secret: auth.secret_name.clone(),
            key: key(auth).to_owned(),
            cause,
        };
        read_secret(&self.client, &group.key, &auth.secret_name, key(auth))
            .await
            .map(Some)
            .map_err(failed)
    }

    /// Reads the applications' password, or returns `None` if the group has none.
    ///
    /// # Errors
    /// Fails if the Secret cannot be read.
    pub async fn app_password(&self, group: &Group) -> Result<Option<SecretString>, PasswordError> {
        match self.read(group, |_| CACHE_APP_PASSWORD_KEY).await {
            Err(error) if matches!(error.cause, SecretError::NoSuchKey) => Ok(None),
            read => read,
        }
    }
}

impl CachePublication for KubernetesCaches {
    async fn set_cache_labels(
        &self,
        group: &Group,
        labels: &BTreeMap<SiteName, CacheLabels>,
    ) -> Result<u32, PublicationError> {
        let allowed = self.policy.check_cache_pods(group);
        allowed.map_err(|violation| error(group, "the cache's labels", violation.to_string()))?;
        let labels = labels.iter().map(|(site, labels)| (site.clone(), to_labels(*labels)));
        let (changed, problems) = self.pods(group).update_labels(&labels.collect(), |_, _| true).await;
        if problems.is_empty() {
            Ok(changed)
        } else {
            Err(error(group, "the cache's labels", problems.to_string()))
        }
    }

    async fn cache_pods(&self, group: &Group, site: &SiteName) -> Result<Vec<CachePod>, PublicationError> {
        let pods = self.pods(group).list_site_pods(site).await;
        let pods = pods.map_err(|problem| error(group, "the cache's pods", problem.to_string()))?;
        let described = |pod: &Pod| CachePod {
            uid: pod.uid().unwrap_or_default(),
            manager: (label_value(pod, OPERATOR_LABEL.0) == Some(OPERATOR_LABEL.1))
                .then(|| "the Dragonfly operator".to_owned()),
        };
        Ok(pods.iter().map(described).collect())
    }
}

fn to_labels(labels: CacheLabels) -> Labels {
    Labels::from([
        (ROLE_LABEL, Some(labels.role.as_str())),
        (TRAFFIC_LABEL, labels.traffic.then_some(ENABLED)),
    ])
}

fn own_selector(site: &SiteSpec) -> &BTreeMap<String, String> {
    static NONE: BTreeMap<String, String> = BTreeMap::new();
    site.dragonfly.as_ref().map_or(&NONE, |cache| &cache.pod_selector)
}
