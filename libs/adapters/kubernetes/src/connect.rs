//! Creates a Kubernetes client with timeouts and without hidden retries, so that callers see every failure.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bloodraven_types::requirements::{KUBERNETES, Version};
use http::header::USER_AGENT;
use hyper_timeout::TimeoutConnector;
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use kube::client::ConfigExt as _;
use kube::client::retry::RetryPolicy;
use kube::config::{InferConfigError, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use tower::retry::RetryLayer;
use tower::{BoxError, ServiceBuilder};

/// Timeout for opening a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for writing a request to the connection.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Options for connecting to the API server.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    /// A kubeconfig file. If unset, `KUBECONFIG`, `~/.kube/config` and the pod's service account are tried in order.
    pub kubeconfig: Option<PathBuf>,
    /// The component's name. The user agent in the API server's audit log is `bloodraven-` followed by this name.
    pub component: &'static str,
}

/// An error creating the client.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The specified kubeconfig file cannot be loaded.
    #[error("cannot load kubeconfig file {path}")]
    Kubeconfig {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: KubeconfigError,
    },
    /// No file was specified, and none of the default locations has a configuration.
    #[error(
        "no cluster is configured; specify a kubeconfig file with --kubeconfig or KUBECONFIG, or run in a pod with a service account"
    )]
    Infer(#[from] InferConfigError),
    /// The configuration was loaded, but no client can be created from it.
    #[error("cannot create a Kubernetes client for {server}")]
    Client {
        /// The server's address.
        server: String,
        /// The client library's error.
        #[source]
        source: Box<kube::Error>,
    },
}

/// Creates a client. Connections are opened on the first request and then reused.
///
/// # Errors
/// Fails if the configuration is missing, unreadable or invalid.
pub async fn connect(options: &ConnectOptions) -> Result<Client, ConnectError> {
    let mut config = match &options.kubeconfig {
        Some(path) => from_file(path).await?,
        None => Config::infer().await?,
    };
    // A hidden retry would turn a rejected write into one with an unknown outcome (PF-DUR-02).
    config.default_retry = false;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.write_timeout = Some(WRITE_TIMEOUT);
    // Watches are idle for long periods, so each request sets its own deadline instead.
    config.read_timeout = None;
    let program = format!("bloodraven-{}/{}", options.component, env!("CARGO_PKG_VERSION"));
    if let Ok(program) = program.parse() {
        config.headers.push((USER_AGENT, program));
    }
    let server = config.cluster_url.to_string();
    create_client(config).map_err(|source| ConnectError::Client {
        server,
        source: Box::new(source),
    })
}

/// Like [`Client::try_from`], whose sockets lack `TCP_NODELAY`. The first request of each connection would wait 40 ms for a delayed
/// acknowledgement, also within a failover.
///
/// # Errors
/// Fails if the credentials or certificates are invalid.
pub fn create_client(config: Config) -> Result<Client, kube::Error> {
    if config.proxy_url.is_some() {
        return Client::try_from(config);
    }
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    let mut connector = TimeoutConnector::new(config.rustls_https_connector_with_connector(tcp)?);
    connector.set_connect_timeout(config.connect_timeout);
    connector.set_read_timeout(config.read_timeout);
    connector.set_write_timeout(config.write_timeout);
    connector.set_reset_reader_on_write(config.reset_reader_on_write);
    let pool = legacy::Builder::new(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .build(connector);
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(
            config
                .default_retry
                .then(|| RetryLayer::new(RetryPolicy::server_retry())),
        )
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .map_err(BoxError::from)
        .service(pool);
    Ok(Client::new(service, config.default_namespace))
}

/// Returns a warning about features that the API server's version lacks, or `None` if it lacks none or does not
/// respond.
pub async fn version_hint(client: &Client) -> Option<String> {
    hint(&client.apiserver_version().await.ok()?.git_version)
}

fn hint(version: &str) -> Option<String> {
    (Version::read(version)? < KUBERNETES).then(|| {
        format!(
            "Kubernetes {version} does not enforce the validation rules of MysqlFailoverGroup; {KUBERNETES} and later check them when a group is \
             written. An invalid group is reported in its Ready condition instead"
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

    /// An API server without validation rules is supported, with a warning.
    #[test]
    fn old_api_servers_get_a_hint() {
        assert!(hint("v1.24.17-eks-1").unwrap().contains("1.25.0"));
        assert_eq!(hint("v1.25.0"), None);
        assert_eq!(hint("v1.31.2+k3s1"), None);
    }
}
