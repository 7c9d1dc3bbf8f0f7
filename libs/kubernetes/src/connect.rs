//! A client whose failures are visible: bounded in time, and without retries that the caller does not see.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bloodraven_types::requirements::{KUBERNETES, Version};
use http::header::USER_AGENT;
use kube::config::{InferConfigError, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};

/// How long opening a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the connection may refuse to take the bytes of a request.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the API server is, and which program asks.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    /// A kubeconfig file; without it `KUBECONFIG`, `~/.kube/config` and the pod's service account are tried in this order.
    pub kubeconfig: Option<PathBuf>,
    /// Which program asks, for the API server's audit log: `bloodraven-` and this.
    pub program: &'static str,
}

/// Why there is no client.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The named file cannot be used.
    #[error("{path} is no usable kubeconfig file")]
    Kubeconfig {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: KubeconfigError,
    },
    /// No file was named and none of the usual places has a configuration.
    #[error(
        "no cluster is configured; name a kubeconfig file by --kubeconfig or KUBECONFIG, or run in a pod with a service account"
    )]
    Infer(#[from] InferConfigError),
    /// The configuration is readable and makes no client.
    #[error("the client for {server} cannot be made")]
    Client {
        /// The server's address.
        server: String,
        /// What the client library said.
        #[source]
        source: Box<kube::Error>,
    },
}

/// Makes a client. Nothing is sent yet; connections are opened at the first request and kept warm.
///
/// # Errors
/// When the configuration is absent, unreadable or makes no client.
pub async fn connect(options: &ConnectOptions) -> Result<Client, ConnectError> {
    let mut config = match &options.kubeconfig {
        Some(path) => from_file(path).await?,
        None => Config::infer().await?,
    };
    // A silent second attempt would turn a refused write into one of unknown result (PF-DUR-02).
    config.default_retry = false;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.write_timeout = Some(WRITE_TIMEOUT);
    // Watches wait for long; each request has a deadline of its own instead.
    config.read_timeout = None;
    let program = format!("bloodraven-{}/{}", options.program, env!("CARGO_PKG_VERSION"));
    if let Ok(program) = program.parse() {
        config.headers.push((USER_AGENT, program));
    }
    let server = config.cluster_url.to_string();
    Client::try_from(config).map_err(|source| ConnectError::Client {
        server,
        source: Box::new(source),
    })
}

/// What an API server of its version lacks; nothing when it lacks nothing, or does not answer.
pub async fn version_hint(client: &Client) -> Option<String> {
    hint(&client.apiserver_version().await.ok()?.git_version)
}

fn hint(version: &str) -> Option<String> {
    (Version::read(version)? < KUBERNETES).then(|| {
        format!(
            "Kubernetes {version} does not know the validation rules of MysqlFailoverGroup, which {KUBERNETES} and later check when a group is \
             written; what is wrong with a group is told by its condition Ready instead"
        )
    })
}

async fn from_file(path: &Path) -> Result<Config, ConnectError> {
    let failed = |source| ConnectError::Kubeconfig {
        path: path.to_owned(),
        source,
    };
    let file = Kubeconfig::read_from(path).map_err(failed)?;
    Config::from_custom_kubeconfig(file, &KubeConfigOptions::default())
        .await
        .map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An API server without validation rules works, and is named with what it lacks.
    #[test]
    fn old_api_servers_get_a_hint() {
        assert!(hint("v1.24.17-eks-1").unwrap().contains("1.25.0"));
        assert_eq!(hint("v1.25.0"), None);
        assert_eq!(hint("v1.31.2+k3s1"), None);
    }
}
