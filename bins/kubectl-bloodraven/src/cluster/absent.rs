//! The error message for a missing group, which may be misspelled, in another namespace, or deleted while its servers
//! still run.

use std::time::Duration;

use bloodraven_types::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::ListParams;

use super::api::ApiServer;
use crate::clock;

/// A write lease that was renewed within this time is held by a running sidecar.
const MAX_LEASE_AGE: Duration = Duration::from_secs(60);
/// The maximum number of group names in the message.
const MAX_LISTED_NAMES: usize = 10;

impl ApiServer {
    /// Builds the message for a missing group, with a hint at the likely cause.
    pub(crate) async fn missing_group_message(&self, name: &str) -> String {
        let missing = format!("group {name} not found in namespace {}", self.namespace());
        if let Ok(Some(lease)) = self.lease(&format!("mysql-{name}-writer")).await
            && is_held(&lease, clock::now())
        {
            return format!(
                "{missing}, but its sidecars are running, so it was deleted. Failover is unavailable, and writes stop \
                 if the primary's server or sidecar restarts. Apply it again"
            );
        }
        match self.groups().list_metadata(&ListParams::default()).await {
            Ok(found) => format!(
                "{missing}; {}",
                describe_other_groups(found.items.into_iter().filter_map(|group| group.metadata.name))
            ),
            Err(_) => missing,
        }
    }
}

fn is_held(lease: &Lease, now: Timestamp) -> bool {
    let Some(spec) = &lease.spec else { return false };
    let renewed = spec
        .renew_time
        .as_ref()
        .map(|time| bloodraven_crd::from_api_time(time.0));
    let is_fresh = renewed.is_some_and(|renewed| now.since(renewed) < MAX_LEASE_AGE);
    is_fresh && spec.holder_identity.as_ref().is_some_and(|holder| !holder.is_empty())
}

fn describe_other_groups(names: impl Iterator<Item = String>) -> String {
    let mut names: Vec<String> = names.collect();
    let more = names.len().saturating_sub(MAX_LISTED_NAMES);
    names.truncate(MAX_LISTED_NAMES);
    match (names.is_empty(), more) {
        (true, _) => "the namespace has no groups; to list all groups, run: kubectl bloodraven status --all-namespaces"
            .to_owned(),
        (false, 0) => format!("available groups: {}", names.join(", ")),
        (false, more) => format!("available groups: {} and {more} more", names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::mock::{api_server, error_response};

    const GROUPS: &str = "GET /apis/shipstream.io/v1alpha1/namespaces/default/mysqlfailovergroups";
    const LEASE: &str = "GET /apis/coordination.k8s.io/v1/namespaces/default/leases/mysql-orders-writer";

    fn lease(renewed: Timestamp) -> Value {
        let spec = json!({ "holderIdentity": "iad", "renewTime": format!("{renewed}") });
        json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {}, "spec": spec })
    }

    fn groups(names: &[&str]) -> Value {
        let items: Vec<Value> = names
            .iter()
            .map(|name| json!({ "metadata": { "name": name } }))
            .collect();
        json!({ "apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadataList", "metadata": {}, "items": items })
    }

    /// The message for a missing group gives a next step, and detects a deleted group whose sidecars still run.
    #[tokio::test]
    async fn the_message_suggests_a_next_step() {
        let long_ago = Timestamp::from_unix_seconds(0);
        let cases = [
            (
                "misspelled",
                vec![(GROUPS, groups(&["order", "web"]))],
                "; available groups: order, web",
            ),
            ("another namespace", vec![(GROUPS, groups(&[]))], "--all-namespaces"),
            (
                "no permission",
                vec![(GROUPS, error_response(403))],
                "in namespace default",
            ),
            (
                "deleted",
                vec![(LEASE, lease(clock::now())), (GROUPS, groups(&[]))],
                "Apply it again",
            ),
            (
                "deleted long ago",
                vec![(LEASE, lease(long_ago)), (GROUPS, groups(&["web"]))],
                "; available groups: web",
            ),
        ];
        for (name, answers, expected) in cases {
            let said = api_server(answers).await.missing_group_message("orders").await;
            assert!(said.contains(expected), "{name}: {said}");
        }
    }
}
