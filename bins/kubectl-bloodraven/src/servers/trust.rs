//! Which authorities running controllers trust: those beside the certificates that their pods have out of Secrets.

use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::ListParams;

use super::place::{Place, entry};
use crate::api::Server;
use crate::pods;

/// The program that knows the sidecars, as its container is called or started.
const PROGRAM: &str = "topology-manager";
/// How the chart calls the Secret of an authority of sidecars, behind its release's name.
const AUTHORITIES: &str = "-sidecar-authority";
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// What the controllers of a namespace trust.
pub(super) struct Trust {
    /// The Secrets that say so.
    pub(super) secrets: Vec<String>,
    authorities: Vec<String>,
}

impl Trust {
    /// Looks at the controllers of a namespace; nothing where none of their pods is found, or their Secrets may not be read.
    pub(super) async fn of_controllers(server: &Server, namespace: &str) -> Option<Self> {
        let pods = pods::list(server, namespace, &ListParams::default()).await.ok()?;
        // Those of an installation that is just going say nothing.
        let pod = pods.iter().find(|pod| !pod.is_terminating() && pod.runs(PROGRAM))?;
        let mut trust = Self {
            secrets: Vec::new(),
            authorities: Vec::new(),
        };
        for name in pod.secrets() {
            let stored = Place::read(server, namespace, name).await.ok()?.stored;
            // The Secret of the programs' own certificate has the authority beside it.
            let text = |key: &str| stored.as_ref().and_then(|stored| entry(stored, key));
            if let (Some(authority), Some(_)) = (text("ca.crt"), text("tls.crt")) {
                trust.secrets.push(format!("{namespace}/{name}"));
                trust.authorities.extend(certificates(&authority));
            }
        }
        (!trust.authorities.is_empty()).then_some(trust)
    }

    /// Whether the authority of a Secret is among them.
    pub(super) fn knows(&self, authority: &Secret) -> bool {
        let own = entry(authority, "tls.crt").and_then(|text| certificates(&text).into_iter().next());
        own.is_some_and(|own| self.authorities.contains(&own))
    }

    /// The Secret of an authority that is among them, under a name that the chart gives.
    pub(super) async fn look_for(&self, server: &Server, namespace: &str) -> Option<Place> {
        let api: Api<Secret> = Api::namespaced(server.client(), namespace);
        let tls = ListParams::default().fields("type=kubernetes.io/tls");
        let found = api.list(&tls).await.ok()?.items.into_iter();
        let mut places = found.filter_map(|stored| {
            Some(Place {
                namespace: namespace.to_owned(),
                name: stored.metadata.name.clone()?,
                stored: Some(stored),
            })
        });
        let is_known = |place: &Place| place.stored.as_ref().is_some_and(|stored| self.knows(stored));
        places.find(|place| place.name.ends_with(AUTHORITIES) && is_known(place))
    }
}

/// The certificates of a PEM text, without the white space that editors and templates change.
fn certificates(text: &str) -> Vec<String> {
    let blocks = text.split(BEGIN).skip(1);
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
