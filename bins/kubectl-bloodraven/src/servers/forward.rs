//! Forwards a loopback port to a pod through the API server, as `kubectl port-forward` does.
//!
//! ```text
//! MySQL client ─► 127.0.0.1:<ephemeral port> ─► one WebSocket per connection ─► API server ─► pod
//! ```

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, anyhow, ensure};
use futures::{Sink, SinkExt as _, Stream, StreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::core::Request;
use kube::{Client, Resource as _};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_tungstenite::tungstenite::{self, Bytes, Message};

use super::client::KEEPALIVE_INTERVAL;
use super::locate::PodPort;
use crate::cluster::api::ApiServer;
use crate::cluster::failure::root_cause;

/// `403 Forbidden`.
const FORBIDDEN: u16 = 403;
/// The first byte of a message. The only other channel carries the container runtime's error.
const DATA_CHANNEL: u8 = 0;
const MESSAGE_BYTES: usize = 32 << 10;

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
        Ok(Self {
            local: listener.local_addr()?,
            listener: tokio::spawn(accept_connections(listener, server.client(), remote.clone(), failures)),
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
    client: Client,
    remote: PodPort,
    failures: watch::Sender<Option<String>>,
) {
    while let Ok((mut connection, _)) = listener.accept().await {
        let (client, remote, failures) = (client.clone(), remote.clone(), failures.clone());
        tokio::spawn(async move {
            // The connection stays open until the failure is recorded, so the reader cannot miss the failure.
            if let Err(error) = forward_connection(&client, &remote, &mut connection).await {
                failures.send_replace(Some(format!("{error:#}")));
            }
        });
    }
}

async fn forward_connection(client: &Client, remote: &PodPort, connection: &mut TcpStream) -> anyhow::Result<()> {
    connection.set_nodelay(true)?;
    let request = Request::new(Pod::url_path(&(), Some(&remote.namespace))).portforward(&remote.pod, &[remote.port])?;
    let opened = client.connect(request).await;
    relay(
        connection,
        opened.map_err(|error| explain_refusal(&error, remote))?.into_stream(),
    )
    .await
}

/// Copies data in both directions until one end closes, or the container runtime reports an error.
///
/// The library's own relay sends no pings, so a load balancer would close the tunnel during a long statement.
async fn relay(
    local: &mut (impl AsyncRead + AsyncWrite + Unpin),
    tunnel: impl Stream<Item = tungstenite::Result<Message>> + Sink<Message>,
) -> anyhow::Result<()> {
    let ((mut reader, mut writer), (mut sink, mut stream)) = (tokio::io::split(local), tunnel.split());
    let upload = async {
        loop {
            let mut data = Vec::with_capacity(MESSAGE_BYTES);
            data.push(DATA_CHANNEL);
            let message = match tokio::time::timeout(KEEPALIVE_INTERVAL, reader.read_buf(&mut data)).await {
                Ok(Ok(1..)) => Message::binary(data),
                Ok(Ok(0) | Err(_)) => return drop(sink.close().await),
                Err(_) => Message::Ping(Bytes::new()),
            };
            if sink.send(message).await.is_err() {
                // The pod's last messages may say why.
                std::future::pending::<()>().await;
            }
        }
    };
    let download = async {
        let mut announced = Vec::new();
        // Either end reports a broken connection itself.
        while let Some(Ok(message)) = stream.next().await {
            let Message::Binary(bytes) = message else { continue };
            let Some((&channel, data)) = bytes.split_first().filter(|(_, data)| !data.is_empty()) else {
                continue;
            };
            // The first message of each channel only repeats the port.
            if !announced.contains(&channel) {
                announced.push(channel);
                continue;
            }
            ensure!(channel == DATA_CHANNEL, "{}", String::from_utf8_lossy(data));
            if writer.write_all(data).await.is_err() {
                break;
            }
        }
        Ok(())
    };
    tokio::select! {
        biased;
        result = download => result,
        () = upload => Ok(()),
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
    use tokio::io::{DuplexStream, duplex};
    use tokio_tungstenite::WebSocketStream;
    use tungstenite::protocol::Role;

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

    /// Both ends of a tunnel in which the pod has announced its port.
    async fn open_tunnel() -> (WebSocketStream<DuplexStream>, WebSocketStream<DuplexStream>) {
        let (near, far) = duplex(1024);
        let mut pod = WebSocketStream::from_raw_socket(far, Role::Server, None).await;
        for channel in [0, 1] {
            pod.send(Message::binary(vec![channel, 0xea, 0x0c])).await.unwrap();
        }
        (WebSocketStream::from_raw_socket(near, Role::Client, None).await, pod)
    }

    /// Data passes in both directions, an idle tunnel carries pings, and the client's end closes it.
    #[tokio::test(start_paused = true)]
    async fn data_is_relayed_and_an_idle_tunnel_stays_in_use() {
        let ((mut client, mut local), (tunnel, mut pod)) = (duplex(64), open_tunnel().await);
        let ends = async {
            pod.send(Message::binary(&b"\0hi"[..])).await.unwrap();
            assert_eq!(client.read_u16().await.unwrap().to_be_bytes(), *b"hi");
            client.write_all(b"login").await.unwrap();
            assert_eq!(pod.next().await.unwrap().unwrap(), Message::binary(&b"\0login"[..]));
            assert!(pod.next().await.unwrap().unwrap().is_ping());
            drop(client);
            assert!(pod.next().await.unwrap().unwrap().is_close());
        };
        tokio::join!(relay(&mut local, tunnel), ends).0.unwrap();
    }

    /// The container runtime's error is returned even if both ends have already closed.
    #[tokio::test]
    async fn an_error_in_the_pod_is_returned() {
        let (tunnel, mut pod) = open_tunnel().await;
        pod.send(Message::binary(&b"\x01connection refused"[..])).await.unwrap();
        drop(pod);
        let relayed = relay(&mut duplex(64).0, tunnel).await;
        assert_eq!(relayed.unwrap_err().to_string(), "connection refused");
    }
}
