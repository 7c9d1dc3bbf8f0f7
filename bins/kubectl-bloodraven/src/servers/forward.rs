//! Forwards a loopback port to a pod through the API server, as `kubectl port-forward` does.
//!
//! ```text
//! MySQL client ─► 127.0.0.1:<ephemeral port> ─► one WebSocket per connection ─► API server ─► pod
//! ```

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, anyhow, bail};
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::locate::PodPort;
use crate::cluster::api::ApiServer;
use crate::cluster::failure::root_cause;

/// `403 Forbidden`.
const FORBIDDEN: u16 = 403;

/// A forwarded port. Dropping it closes the listener.
#[derive(Debug)]
pub(super) struct Forward {
    pub(super) local: SocketAddr,
    pub(super) remote: PodPort,
    last_failure: watch::Receiver<Option<String>>,
    listener: JoinHandle<()>,
}

impl Forward {
    /// Starts to listen. The API server is contacted when a client connects.
    pub(super) async fn listen(server: &ApiServer, remote: PodPort) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.context("listening on 127.0.0.1")?;
        let (failures, last_failure) = watch::channel(None);
        let api = Api::namespaced(server.client(), &remote.namespace);
        Ok(Self {
            local: listener.local_addr()?,
            listener: tokio::spawn(accept_connections(listener, api, remote.clone(), failures)),
            remote,
            last_failure,
        })
    }

    /// Why a connection could not be forwarded. The MySQL client itself sees only a closed connection.
    pub(super) fn last_failure(&self) -> Option<String> {
        self.last_failure.borrow().clone()
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

async fn accept_connections(
    listener: TcpListener,
    api: Api<Pod>,
    remote: PodPort,
    failures: watch::Sender<Option<String>>,
) {
    while let Ok((mut connection, _)) = listener.accept().await {
        let (api, remote, failures) = (api.clone(), remote.clone(), failures.clone());
        tokio::spawn(async move {
            // The connection stays open until the failure is recorded, so the reader cannot miss the failure.
            if let Err(error) = forward_connection(&api, &remote, &mut connection).await {
                failures.send_replace(Some(format!("{error:#}")));
            }
        });
    }
}

async fn forward_connection(api: &Api<Pod>, remote: &PodPort, connection: &mut TcpStream) -> anyhow::Result<()> {
    connection.set_nodelay(true)?;
    let opened = api.portforward(&remote.pod, &[remote.port]).await;
    let mut tunnel = opened.map_err(|error| explain_refusal(&error, remote))?;
    let channels = tunnel.take_stream(remote.port).zip(tunnel.take_error(remote.port));
    let (mut stream, pod_error) = channels.context("the tunnel lacks the requested port")?;
    relay(connection, &mut stream, pod_error).await
}

/// Copies data in both directions until both ends close, or the container runtime reports an error.
async fn relay(
    local: &mut (impl AsyncRead + AsyncWrite + Unpin),
    remote: &mut (impl AsyncRead + AsyncWrite + Unpin),
    pod_error: impl Future<Output = Option<String>>,
) -> anyhow::Result<()> {
    tokio::select! {
        // The runtime reports an error and then closes the stream. Copying the close first would hide the error.
        biased;
        Some(message) = pod_error => bail!(message),
        // Either end reports a broken connection itself.
        _ = tokio::io::copy_bidirectional(local, remote) => Ok(()),
    }
}

fn explain_refusal(error: &kube::Error, remote: &PodPort) -> anyhow::Error {
    let cause = root_cause(error);
    if matches!(error, kube::Error::Api(status) if status.code == FORBIDDEN) {
        // A WebSocket upgrade is authorized as `get`, and since Kubernetes 1.35 also as `create`.
        let namespace = &remote.namespace;
        anyhow!("you need the permissions get and create on pods/portforward in namespace {namespace} ({cause})")
    } else {
        anyhow!(cause)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;
    use crate::cluster::mock::{api_server, error_response};

    /// The listener is on loopback, and a denied request names the permission by the time the connection closes.
    #[tokio::test]
    async fn a_missing_permission_is_named() {
        let server = api_server(vec![(
            "GET /api/v1/namespaces/shop/pods/db-0/portforward",
            error_response(403),
        )])
        .await;
        let remote = PodPort {
            namespace: "shop".to_owned(),
            pod: "db-0".to_owned(),
            port: 3306,
        };
        let forward = Forward::listen(&server, remote).await.unwrap();
        assert_eq!(forward.local.ip(), Ipv4Addr::LOCALHOST);
        let mut connection = TcpStream::connect(forward.local).await.unwrap();
        assert_eq!(connection.read(&mut [0]).await.unwrap(), 0);
        let failure = forward.last_failure().unwrap();
        assert!(failure.contains("pods/portforward in namespace shop"), "{failure}");
    }

    /// Data and the end of the stream pass in both directions, also after the error channel has closed.
    #[tokio::test]
    async fn data_is_relayed_both_ways() {
        let ((mut client, mut local), (mut remote, mut pod)) = (duplex(64), duplex(64));
        for (end, text) in [(&mut client, "login"), (&mut pod, "greeting")] {
            end.write_all(text.as_bytes()).await.unwrap();
            end.shutdown().await.unwrap();
        }
        relay(&mut local, &mut remote, async { None }).await.unwrap();
        for (end, expected) in [(&mut client, "greeting"), (&mut pod, "login")] {
            let mut received = String::new();
            end.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, expected);
        }
    }

    /// The container runtime's error is returned even if both streams have already closed.
    #[tokio::test]
    async fn an_error_in_the_pod_is_returned() {
        let (mut local, mut remote) = (duplex(64).0, duplex(64).0);
        let relayed = relay(&mut local, &mut remote, async { Some("connection refused".to_owned()) }).await;
        assert_eq!(relayed.unwrap_err().to_string(), "connection refused");
    }
}
