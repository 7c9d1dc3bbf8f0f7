//! Finds the CAs that the running controllers trust, from the `ca.crt` of the Secrets that their pods mount.

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::ListParams;

use super::certificate_secrets::{SecretLocation, entry};
use crate::cluster::api::ApiServer;
use crate::cluster::pods;

/// The controller that talks to the sidecars, as named in its container name or command.
const CONTROLLER_NAME: &str = "topology-manager";
/// The suffix that the chart appends to the release name for the sidecar CA Secret.
const CA_SECRET_SUFFIX: &str = "-sidecar-authority";
const PEM_CERTIFICATE_HEADER: &str = "-----BEGIN CERTIFICATE-----";

/// The CAs that the controllers in one namespace trust.
pub(super) struct TrustedCas {
    /// The Secrets that contain the trusted CA certificates.
    pub(super) secrets: Vec<String>,
    authorities: Vec<String>,
}

impl TrustedCas {
    /// Inspects the controllers in a namespace. `None` if no pod is found or its Secrets cannot be read.
    pub(super) async fn of_controllers(server: &ApiServer, namespace: &str) -> Option<Self> {
        let pods = pods::list(server, namespace, &ListParams::default()).await.ok()?;
        // Skip terminating pods, which may belong to an installation that is being removed.
        let pod = pods
            .iter()
            .find(|pod| !pod.is_terminating() && pod.runs_binary(CONTROLLER_NAME))?;
        let mut trust = Self {
            secrets: Vec::new(),
            authorities: Vec::new(),
        };
        for name in pod.secrets() {
            let stored = SecretLocation::read(server, namespace, name).await.ok()?.stored;
            // The Secret with the controllers' own certificate also holds the CA certificate.
            let text = |key: &str| stored.as_ref().and_then(|stored| entry(stored, key));
            if let (Some(authority), Some(_)) = (text("ca.crt"), text("tls.crt")) {
                trust.secrets.push(format!("{namespace}/{name}"));
                trust.authorities.extend(certificates(&authority));
            }
        }
        (!trust.authorities.is_empty()).then_some(trust)
    }

    /// Whether the CA in this Secret is trusted.
    pub(super) fn is_trusted(&self, authority: &Secret) -> bool {
        let own = entry(authority, "tls.crt").and_then(|text| certificates(&text).into_iter().next());
        own.is_some_and(|own| self.authorities.contains(&own))
    }

    /// Searches the Secrets that are named like the chart's CA for one that is trusted.
    pub(super) async fn find_ca_secret(&self, server: &ApiServer, namespace: &str) -> Option<SecretLocation> {
        let api: Api<Secret> = Api::namespaced(server.client(), namespace);
        let tls = ListParams::default().fields("type=kubernetes.io/tls");
        let found = api.list(&tls).await.ok()?.items.into_iter();
        let mut places = found.filter_map(|stored| {
            Some(SecretLocation {
                namespace: namespace.to_owned(),
                name: stored.metadata.name.clone()?,
                stored: Some(stored),
            })
        });
        let is_known = |place: &SecretLocation| place.stored.as_ref().is_some_and(|stored| self.is_trusted(stored));
        places.find(|place| place.name.ends_with(CA_SECRET_SUFFIX) && is_known(place))
    }
}

/// The certificates of a PEM text, without the white space that editors and templates change.
fn certificates(text: &str) -> Vec<String> {
    let blocks = text.split(PEM_CERTIFICATE_HEADER).skip(1);
    blocks
        .map(|block| {
            block
                .split("-----END")
                .next()
                .unwrap_or(block)
                .split_whitespace()
                .collect()
        })
        .collect()
}
