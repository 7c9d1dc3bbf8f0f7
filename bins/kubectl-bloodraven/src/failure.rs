//! What people are told when the API server did not do what it was asked: its own words, or where it was looked for.

use std::error::Error as _;

use anyhow::anyhow;

/// `401 Unauthorized`.
const UNKNOWN_LOGIN: u16 = 401;

/// The error of a verb in words for people. `address` is that of the API server.
pub(crate) fn explained(error: anyhow::Error, address: &str) -> anyhow::Error {
    let mut doing = Vec::new();
    for cause in error.chain() {
        let Some(failure) = cause.downcast_ref::<kube::Error>() else {
            doing.push(cause.to_string());
            continue;
        };
        let is_unknown = matches!(failure, kube::Error::Api(status) if status.code == UNKNOWN_LOGIN);
        // An object that is missing is told as one; a kind that is missing by a page that is.
        let is_undefined =
            matches!(failure, kube::Error::Api(status) if status.code == 404 && status.reason != "NotFound");
        let is_silent = matches!(failure, kube::Error::Service(_) | kube::Error::HyperError(_));
        let advice = if is_unknown {
            format!(
                "the API server {address} does not know your login; renew it: kubectl auth whoami shows whether it is taken"
            )
        } else if is_undefined {
            format!(
                "the API server {address} knows no MysqlFailoverGroup; the chart bloodraven installs the definition"
            )
        } else if is_silent {
            format!(
                "the API server {address} does not answer ({}); see that it runs and is reached from here, or name another one by --context or \
                 --kubeconfig",
                told(failure)
            )
        } else {
            told(failure)
        };
        doing.push(advice);
        return anyhow!(doing.join(": "));
    }
    error
}

/// The cause alone: the client's own text has the whole answer in it, or each layer of the connection.
pub(crate) fn told(failure: &kube::Error) -> String {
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
    use crate::api::Server;
    use crate::api_server::{api_server, refusal};

    const GROUPS: &str = "GET /apis/shipstream.io/v1alpha1/namespaces/default/mysqlfailovergroups";

    /// A server that does not answer is named, with what to do; one that refuses is quoted, without the whole of its answer.
    #[tokio::test]
    async fn an_api_server_that_does_not_help_is_told() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let client = Client::try_from(Config::new(format!("http://{closed}").parse().unwrap())).unwrap();
        let silent = Server::new(client, "default".to_owned());
        let cases = [
            (
                silent,
                "listing groups: the API server https://a does not answer (Connection refused",
            ),
            (
                api_server(vec![(GROUPS, refusal(401))]).await,
                "https://a does not know your login",
            ),
            (
                api_server(vec![(GROUPS, json!({ "code": 404 }))]).await,
                "https://a knows no MysqlFailoverGroup",
            ),
            (
                api_server(vec![(GROUPS, refusal(403))]).await,
                "listing groups: refused",
            ),
        ];
        for (server, expected) in cases {
            let error = explained(server.all_stored(false).await.unwrap_err(), "https://a");
            let said = format!("{error:#}");
            assert!(said.contains(expected) && !said.contains("Status {"), "{said}");
        }
    }
}
