//! Reads the Leases from the API server.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bloodraven_types::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use kube::Resource as _;
use kube::api::{ListParams, ObjectList};

use super::Leases;
use crate::clock;
use crate::cluster::api::ApiServer;

/// The status is still worth showing without this evidence.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

impl Leases {
    /// Lists the Leases in all namespaces or, failing that, in the selected one. Empty if both fail.
    pub(crate) async fn read(server: &ApiServer) -> Self {
        let read = async {
            match list(server, None).await {
                Ok(all) => Ok(all),
                Err(_) => list(server, Some(server.namespace())).await,
            }
        };
        let result = tokio::time::timeout(READ_TIMEOUT, read).await;
        result.ok().and_then(Result::ok).unwrap_or_default()
    }
}

/// Sends the request without the typed client, which drops the response's `Date` header.
async fn list(server: &ApiServer, namespace: Option<&str>) -> anyhow::Result<Leases> {
    let params = ListParams::default().fields("metadata.namespace!=kube-node-lease");
    let request = kube::core::Request::new(Lease::url_path(&(), namespace)).list(&params)?;
    let response = server.client().send(request.map(kube::client::Body::from)).await?;
    ensure!(response.status().is_success(), "listing Leases: {}", response.status());
    let date = response.headers().get("date").and_then(|date| date.to_str().ok());
    let date = date.and_then(|date| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok());
    let body = response.into_body().collect_bytes().await?;
    let found: ObjectList<Lease> = serde_json::from_slice(&body).context("parsing the Leases")?;
    Ok(Leases::new(found.items, date.map_or_else(clock::now, Timestamp::new)))
}
