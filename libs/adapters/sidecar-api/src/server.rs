//! The sidecar's server. It authenticates the client by its certificate before reading any part of the request.

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{ConnectionLimit, ConnectionSlot};
pub use bloodraven_types::lease::{SidecarAnswer as Answer, SidecarRequest as Request};
use bloodraven_types::{GroupKey, SiteName, names};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::pki_types::CertificateDer;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::credentials::Credentials;
use crate::identity::is_valid_for_name;
use crate::wire::{
    BODY_LIMIT, CONSENT_PATH, ConsentBody, ConsentedBody, PROMISE_PATH, PromiseBody, Refusal, STATUS_PATH,
};

/// Limits on the connections that have not completed their TLS handshake.
const MAX_HANDSHAKES: usize = 256;
const MAX_HANDSHAKES_PER_ADDRESS: usize = 32;
/// Twice the time after which peers and controllers abandon a request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits on authenticated connections, which are counted separately so that no stranger can displace one. Clients are
/// a few peers and controllers, each with few requests at a time.
const MAX_AUTHENTICATED: usize = 64;
const MAX_PER_CERTIFICATE: usize = 16;
/// Maximum lifetime of a connection. Requests normally complete in milliseconds.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The request handler, implemented by the sidecar.
pub trait Responder: Clone + Send + Sync + 'static {
    /// Handles one request. `from` is the authenticated site, if a sidecar sent it.
    fn handle(&self, from: Option<SiteName>, request: Request) -> impl Future<Output = Answer> + Send;
}

/// Serves requests until the returned future is dropped.
pub async fn serve(listener: TcpListener, credentials: Credentials, group: GroupKey, responder: impl Responder) {
    let handshakes = ConnectionLimit::new(MAX_HANDSHAKES, MAX_HANDSHAKES_PER_ADDRESS);
    let server = Server {
        credentials,
        group,
        responder,
        authenticated: ConnectionLimit::new(MAX_AUTHENTICATED, MAX_PER_CERTIFICATE),
    };
    let mut connections = tokio::task::JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, address)) => {
                let served = server.clone().serve_connection(stream, handshakes.admit(address.ip()));
                connections.spawn(async move {
                    if let Err(error) = served.await {
                        tracing::debug!(%address, %error, "a sidecar connection was rejected or failed");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Why a connection was not served to its end.
#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error(transparent)]
    Handshake(#[from] std::io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("timed out")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("the client has too many connections")]
    Displaced,
}

#[derive(Clone)]
struct Server<R> {
    credentials: Credentials,
    group: GroupKey,
    responder: R,
    /// Keyed by the client's certificate.
    authenticated: ConnectionLimit<Option<Vec<u8>>>,
}

impl<R: Responder> Server<R> {
    async fn serve_connection(self, stream: TcpStream, slot: ConnectionSlot) -> Result<(), ConnectionError> {
        let handshake = timeout(
            HANDSHAKE_TIMEOUT,
            TlsAcceptor::from(self.credentials.server()).accept(stream),
        );
        let stream = slot.run(handshake).await.ok_or(ConnectionError::Displaced)???;
        let chain = stream.get_ref().1.peer_certificates();
        let peer = Arc::new(chain.and_then(|chain| chain.first().cloned()));
        let slot = self.authenticated.admit(peer.as_deref().map(<[u8]>::to_vec));
        let service = service_fn(|request: http::Request<Incoming>| {
            let (peer, group, responder) = (Arc::clone(&peer), self.group.clone(), self.responder.clone());
            async move { Ok::<_, Infallible>(respond(request, peer.as_ref().as_ref(), &group, responder).await) }
        });
        let served = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        Ok(slot
            .run(timeout(CONNECTION_TIMEOUT, served))
            .await
            .ok_or(ConnectionError::Displaced)???)
    }
}

async fn respond(
    request: http::Request<Incoming>,
    peer: Option<&CertificateDer<'_>>,
    group: &GroupKey,
    responder: impl Responder,
) -> Response<Full<Bytes>> {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let Ok(body) = Limited::new(request.into_body(), BODY_LIMIT).collect().await else {
        return error_response(StatusCode::BAD_REQUEST, "cannot read the request body");
    };
    let (from, parsed) = match parse_and_authorize(&method, &path, &body.to_bytes(), peer, group) {
        Ok(parsed) => parsed,
        Err((status, detail)) => return error_response(status, &detail),
    };
    match responder.handle(from, parsed).await {
        Answer::Promise(promise) => response(StatusCode::OK, &promise),
        Answer::Consented(consented) => response(
            StatusCode::OK,
            &ConsentedBody {
                epoch: consented.epoch,
                promise_runs_for_milliseconds: ceil_milliseconds(consented.promise_runs_for),
            },
        ),
        Answer::Status(status) => response(StatusCode::OK, &status),
        Answer::Refused(detail) => error_response(StatusCode::CONFLICT, &detail),
    }
}

/// Rounds up to whole milliseconds. A promise must not appear to expire early, and an expired one must not appear
/// active.
fn ceil_milliseconds(span: Duration) -> u64 {
    u64::try_from(span.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// Parses the request and checks that the peer's certificate authorizes it.
fn parse_and_authorize(
    method: &Method,
    path: &str,
    body: &[u8],
    peer: Option<&CertificateDer<'_>>,
    group: &GroupKey,
) -> Result<(Option<SiteName>, Request), (StatusCode, String)> {
    let malformed = |error: serde_json::Error| (StatusCode::BAD_REQUEST, error.to_string());
    let forbidden = |detail: String| (StatusCode::FORBIDDEN, detail);
    let is_controller = is_valid_for_name(peer, names::CONTROLLER_CERTIFICATE);
    match (method.as_str(), path) {
        ("POST", PROMISE_PATH) => {
            let body: PromiseBody = serde_json::from_slice(body).map_err(malformed)?;
            let name = names::sidecar_certificate(group, &body.site);
            if !is_valid_for_name(peer, &name) {
                return Err(forbidden(format!("the client certificate is not valid for {name}")));
            }
            let (epoch, duration) = (body.epoch, body.duration_seconds);
            Ok((Some(body.site), Request::Promise { epoch, duration }))
        }
        ("POST", CONSENT_PATH) if is_controller => {
            let body: ConsentBody = serde_json::from_slice(body).map_err(malformed)?;
            Ok((None, Request::Consent { epoch: body.epoch }))
        }
        ("GET", STATUS_PATH) if is_controller => Ok((None, Request::Status)),
        ("POST", CONSENT_PATH) | ("GET", STATUS_PATH) => Err(forbidden(
            "the client certificate is not a controller certificate".to_owned(),
        )),
        (_, _) => Err((StatusCode::NOT_FOUND, format!("no such endpoint: {method} {path}"))),
    }
}

fn response(status: StatusCode, body: &impl serde::Serialize) -> Response<Full<Bytes>> {
    let bytes = serde_json::to_vec(body).unwrap_or_default();
    let mut response = Response::new(Full::new(Bytes::from(bytes)));
    *response.status_mut() = status;
    response
}

fn error_response(status: StatusCode, detail: &str) -> Response<Full<Bytes>> {
    response(
        status,
        &Refusal {
            detail: detail.to_owned(),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// X-LEASE-02: the remaining time of a promise is rounded up, and an expired promise always reports zero.
    #[test]
    fn an_ended_promise_has_nothing_left() {
        let rounded = [0, 1, 999_999, 1_000_000, 1_000_001].map(|left| ceil_milliseconds(Duration::from_nanos(left)));
        assert_eq!(rounded, [0, 1, 1, 1, 2]);
    }
}
