//! A fault-injecting proxy in front of the API server. It serves plain HTTP, forwards the clients' credentials, and
//! injects faults into requests that match its rules.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HOST, HeaderMap, TRANSFER_ENCODING};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use kube::client::Body;
use kube::{Client, Config};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::LabError;
use crate::faults::rule::{HttpFault, HttpRule, RequestParts, RuleHandle, Rules};
use crate::files;

/// Path prefix that is followed by the client's identity.
const IDENTITY_PREFIX: &str = "/from/";
/// Delay after a failed `accept`.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The error that makes hyper close a connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("connection closed by a fault rule")]
struct ConnectionCut;

/// A fault-injecting proxy in front of the API server. Dropping it closes the listener and all connections.
#[derive(Debug)]
pub struct HttpFaultProxy {
    address: SocketAddr,
    rules: Rules,
    _end: DropGuard,
}

#[derive(Clone)]
struct Relay {
    upstream: Client,
    rules: Rules,
}

impl HttpFaultProxy {
    /// Listens on a free port of 127.0.0.1. `server` supplies the API server's address and CA certificate. Its
    /// credentials are ignored, because each request carries its own.
    ///
    /// # Errors
    /// `Io` if the proxy cannot listen, `Kube` if the configuration is invalid.
    pub async fn start(server: &Config) -> Result<Self, LabError> {
        let mut config = Config::new(server.cluster_url.clone());
        config.root_cert.clone_from(&server.root_cert);
        config.root_cert_file.clone_from(&server.root_cert_file);
        config.read_timeout = None;
        // A retry by the proxy could commit a request that a rule is meant to drop.
        config.default_retry = false;
        let upstream =
            Client::try_from(config).map_err(|error| LabError::kube("creating the fault proxy's client", error))?;
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let failed = |source| LabError::io("listen on", &PathBuf::from(listen.to_string()), source);
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let rules = Rules::default();
        let end = CancellationToken::new();
        let relay = Relay {
            upstream,
            rules: rules.clone(),
        };
        tokio::spawn(
            end.clone()
                .run_until_cancelled_owned(relay.accept(listener, end.clone())),
        );
        Ok(Self {
            address,
            rules,
            _end: end.drop_guard(),
        })
    }

    /// The address that clients connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The server URL for a client that rules can match as `identity`.
    #[must_use]
    pub fn url(&self, identity: &str) -> String {
        format!("http://{}{IDENTITY_PREFIX}{identity}", self.address)
    }

    /// Writes a copy of the kubeconfig file `original` that points at this proxy.
    ///
    /// # Errors
    /// `Io` and `State` when a file cannot be read or written.
    pub fn write_kubeconfig(&self, original: &Path, identity: &str, to: &Path) -> Result<(), LabError> {
        let text = std::fs::read(original).map_err(|source| LabError::io("read", original, source))?;
        let damaged = |source| LabError::State {
            path: original.to_owned(),
            source,
        };
        let mut file: serde_json::Value = serde_json::from_slice(&text).map_err(damaged)?;
        let clusters = file.get_mut("clusters").and_then(serde_json::Value::as_array_mut);
        for cluster in clusters.into_iter().flatten() {
            if let Some(cluster) = cluster.get_mut("cluster") {
                *cluster = serde_json::json!({ "server": self.url(identity) });
            }
        }
        Ok(files::write_private(to, format!("{file:#}\n").as_bytes())?)
    }

    /// Adds a rule. Earlier rules take precedence.
    #[must_use = "a rule ends when its handle is dropped"]
    pub fn rule(&self, rule: HttpRule) -> RuleHandle {
        self.rules.add(rule)
    }
}

impl Relay {
    async fn accept(self, listener: TcpListener, end: CancellationToken) {
        loop {
            let Ok((client, _)) = listener.accept().await else {
                // The process may be temporarily out of file descriptors.
                tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await;
                continue;
            };
            tokio::spawn(end.clone().run_until_cancelled_owned(self.clone().serve(client)));
        }
    }

    async fn serve(self, client: TcpStream) {
        let _ = client.set_nodelay(true);
        let service = service_fn(move |request| self.clone().handle_request(request));
        // Connection errors are left for the client to detect.
        let _ = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(client), service)
            .await;
    }

    async fn handle_request(self, request: Request<Incoming>) -> Result<Response<Body>, ConnectionCut> {
        let (mut head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| ConnectionCut)?.to_bytes();
        let whole = head.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let (from, path) = split_identity(&whole);
        let parts = RequestParts {
            from,
            method: head.method.as_str(),
            path,
            body: &body,
        };
        let fault = self.rules.take(parts);
        if let Some(fault) = fault {
            tracing::debug!(from, method = %head.method, path, ?fault, "injecting a fault into a request");
        }
        head.uri = path.parse().map_err(|_| ConnectionCut)?;
        remove_hop_by_hop_headers(&mut head.headers);
        head.headers.remove(HOST);
        let request = Request::from_parts(head, body);
        match fault {
            None => self.forward(request, Duration::ZERO).await,
            Some(HttpFault::Delay(late)) => self.forward(request, late).await,
            Some(HttpFault::DropRequest) => std::future::pending().await,
            Some(HttpFault::DropReply) => {
                drop(self.forward(request, Duration::ZERO).await);
                std::future::pending().await
            }
            Some(HttpFault::LateReply(late)) => {
                let answer = self.forward(request, Duration::ZERO).await;
                tokio::time::sleep(late).await;
                answer
            }
            Some(HttpFault::CutRequest) => Err(ConnectionCut),
            Some(HttpFault::CutReply) => self.forward(request, Duration::ZERO).await.and(Err(ConnectionCut)),
            Some(HttpFault::LateCommit(late)) => {
                tokio::spawn(async move { self.forward(request, late).await.map(drop) });
                Err(ConnectionCut)
            }
            Some(HttpFault::Respond(code)) => error_response(code),
        }
    }

    /// Forwards a request after the delay `late`, even if the client disconnects in the meantime.
    async fn forward(&self, request: Request<Bytes>, late: Duration) -> Result<Response<Body>, ConnectionCut> {
        let upstream = self.upstream.clone();
        let sent = tokio::spawn(async move {
            tokio::time::sleep(late).await;
            upstream.send(request.map(Body::from)).await
        });
        let answer = sent.await.map_err(|_| ConnectionCut)?;
        let mut answer = answer.map_err(|error| {
            tracing::debug!(%error, "the API server is unreachable");
            ConnectionCut
        })?;
        remove_hop_by_hop_headers(answer.headers_mut());
        Ok(answer)
    }
}

/// Splits a path into the client's identity and the upstream path.
fn split_identity(path: &str) -> (&str, &str) {
    let named = path.strip_prefix(IDENTITY_PREFIX).and_then(|rest| {
        let end = rest.find('/')?;
        rest.split_at_checked(end)
    });
    named.unwrap_or(("", path))
}

/// Removes hop-by-hop headers.
fn remove_hop_by_hop_headers(headers: &mut HeaderMap) {
    headers.remove(CONNECTION);
    headers.remove(TRANSFER_ENCODING);
}

/// Builds an error response in the API server's format.
fn error_response(code: u16) -> Result<Response<Body>, ConnectionCut> {
    let reason = match code {
        403 => "Forbidden",
        404 => "NotFound",
        409 => "Conflict",
        422 => "Invalid",
        429 => "TooManyRequests",
        503 => "ServiceUnavailable",
        504 => "Timeout",
        _ => "InternalError",
    };
    let status = serde_json::json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": format!("status {code} injected by the fault proxy"),
        "reason": reason,
        "code": code,
    });
    Response::builder()
        .status(code)
        .header("content-type", "application/json")
        .body(Body::from(status.to_string().into_bytes()))
        .map_err(|_| ConnectionCut)
}

#[cfg(test)]
mod tests {
    use super::split_identity;

    /// The identity is stripped from the path. A path without an identity is unchanged.
    #[test]
    fn identities_are_cut_from_paths() {
        assert_eq!(
            split_identity("/from/fencer/api/v1?watch=1"),
            ("fencer", "/api/v1?watch=1")
        );
        assert_eq!(split_identity("/api/v1/from/x"), ("", "/api/v1/from/x"));
        assert_eq!(split_identity("/from/fencer"), ("", "/from/fencer"));
    }
}
