//! User-facing messages for API server errors: the server's own message, or its address and a hint.

use std::error::Error as _;

use anyhow::anyhow;

/// `401 Unauthorized`.
const UNAUTHORIZED: u16 = 401;

/// Rewrites an API error in the chain as a user-facing message. `address` is the API server's URL.
pub(crate) fn explain_api_error(error: anyhow::Error, address: &str) -> anyhow::Error {
    let mut contexts = Vec::new();
    for cause in error.chain() {
        let Some(failure) = cause.downcast_ref::<kube::Error>() else {
            contexts.push(cause.to_string());
            continue;
        };
        let is_unauthorized = matches!(failure, kube::Error::Api(status) if status.code == UNAUTHORIZED);
        // A missing object has the reason `NotFound`. A missing CRD returns a plain 404 page without that reason.
        let is_crd_missing =
            matches!(failure, kube::Error::Api(status) if status.code == 404 && status.reason != "NotFound");
        let is_unreachable = matches!(failure, kube::Error::Service(_) | kube::Error::HyperError(_));
        let advice = if is_unauthorized {
            format!(
                "the API server {address} rejected your credentials; renew them, and verify with: kubectl auth whoami"
            )
        } else if is_crd_missing {
            format!("the API server {address} has no MysqlFailoverGroup CRD; the bloodraven Helm chart installs it")
        } else if is_unreachable {
            format!(
                "the API server {address} is unreachable ({}); check that it is running and reachable from here, or \
                 select another with --context or --kubeconfig",
                root_cause(failure)
            )
        } else {
            root_cause(failure)
        };
        contexts.push(advice);
        return anyhow!(contexts.join(": "));
    }
    error
}

/// The root cause alone. The client's own message includes the whole response or every layer of the connection error.
pub(crate) fn root_cause(failure: &kube::Error) -> String {
    if let kube::Error::Api(status) = failure {
        return status.message.clone();
    }
    let mut cause = failure.source();
    let mut text = failure.to_string();
    while let Some(inner) = cause {
        text = inner.to_string();
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use kube::{Client, Config};
    use serde_json::json;

    use super::*;
    use crate::cluster::api::ApiServer;
    use crate::cluster::mock::{api_server, error_response};

    const GROUPS: &str = "GET /apis/shipstream.io/v1alpha1/namespaces/default/mysqlfailovergroups";

    /// An unreachable server is named with a hint. A refusal is quoted without the rest of the response.
    #[tokio::test]
    async fn api_server_errors_are_explained() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let client = Client::try_from(Config::new(format!("http://{closed}").parse().unwrap())).unwrap();
        let silent = ApiServer::new(client, "default".to_owned());
        let cases = [
            (
                silent,
                "listing groups: the API server https://a is unreachable (Connection refused",
            ),
            (
                api_server(vec![(GROUPS, error_response(401))]).await,
                "https://a rejected your credentials",
            ),
            (
                api_server(vec![(GROUPS, json!({ "code": 404 }))]).await,
                "https://a has no MysqlFailoverGroup CRD",
            ),
            (
                api_server(vec![(GROUPS, error_response(403))]).await,
                "listing groups: refused",
            ),
        ];
        for (server, expected) in cases {
            let error = explain_api_error(server.list_raw_groups(false).await.unwrap_err(), "https://a");
            let said = format!("{error:#}");
            assert!(said.contains(expected) && !said.contains("Status {"), "{said}");
        }
    }
}
