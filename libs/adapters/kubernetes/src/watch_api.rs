//! The API handle for watchers.
//!
//! kube's watcher times out an established watch that goes silent, but waits forever for a list, or for a watch to
//! start. A read timeout on the connection would also hit writes on a pooled connection that was idle.

use std::time::Duration;

use kube::client::Body;
use kube::core::NamespaceResourceScope;
use kube::{Api, Client, Resource};
use tower::BoxError;

/// How long a watch may take to start, and one page of a list to arrive.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the API of one namespace or of all, with a deadline on every request.
pub(crate) fn watch_api<K>(client: Client, namespace: Option<&str>) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    let client = with_deadlines(client);
    match namespace {
        Some(namespace) => Api::namespaced(client, namespace),
        None => Api::all(client),
    }
}

fn with_deadlines(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request| {
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, send(client.clone(), request));
        async move {
            let response = response
                .await
                .map_err(|_| format!("no response within {RESPONSE_TIMEOUT:?}"))?;
            Ok::<_, BoxError>(response?)
        }
    });
    Client::new(service, namespace)
}

/// Waits for the whole response, or for the headers of a watch that has started.
async fn send(client: Client, request: http::Request<Body>) -> kube::Result<http::Response<Body>> {
    let query = request.uri().query().unwrap_or_default();
    let is_watch = query.split('&').any(|parameter| parameter == "watch=true");
    let response = client.send(request).await?;
    if is_watch && response.status().is_success() {
        return Ok(response);
    }
    let (parts, body) = response.into_parts();
    Ok(http::Response::from_parts(parts, body.collect_bytes().await?.into()))
}
