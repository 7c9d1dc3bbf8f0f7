//! The sidecar's server. It authenticates the client by its certificate before reading any part of the request.

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

pub use bloodraven_types::lease::{SidecarAnswer as Answer, SidecarRequest as Request};
use bloodraven_types::{GroupKey, names};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use rustls::pki_types::CertificateDer;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use crate::credentials::Credentials;
use crate::identity::is_valid_for_name;
use crate::wire::{
    BODY_LIMIT, CONSENT_PATH, ConsentBody, ConsentedBody, PROMISE_PATH, PromiseBody, Refusal, STATUS_PATH,
};

/// Maximum number of concurrent connections. Clients are a few peers and controllers, each with one request at a time.
const MAX_CONNECTIONS: usize = 64;
/// Maximum lifetime of a connection. Requests normally complete in milliseconds.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The request handler, implemented by the sidecar.
pub trait Responder: Clone + Send + Sync + 'static {
    /// Handles one request.
    fn handle(&self, request: Request) -> impl Future<Output = Answer> + Send;
}

/// Serves requests until the returned future is dropped.
pub async fn serve(listener: TcpListener, credentials: Credentials, group: GroupKey, responder: impl Responder) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = tokio::task::JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
            return;
        };
        match listener.accept().await {
            Ok((stream, _)) => {
                let (group, responder) = (group.clone(), responder.clone());
                let acceptor = TlsAcceptor::from(credentials.server());
                connections.spawn(async move {
                    let served = handle_connection(stream, &acceptor, &group, responder);
                    match tokio::time::timeout(CONNECTION_TIMEOUT, served).await {
                        Ok(Ok(())) | Err(_) => {}
                        Ok(Err(error)) => tracing::debug!(%error, "a sidecar connection was rejected or failed"),
                    }
                    drop(permit);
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
    Handshake(std::io::Error),
    #[error(transparent)]
    Http(hyper::Error),
}

async fn handle_connection(
    stream: TcpStream,
    acceptor: &TlsAcceptor,
    group: &GroupKey,
    responder: impl Responder,
) -> Result<(), ConnectionError> {
    let stream = acceptor.accept(stream).await.map_err(ConnectionError::Handshake)?;
    let peer: Option<CertificateDer<'static>> = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(|chain| chain.first().cloned().map(CertificateDer::into_owned));
    let peer = Arc::new(peer);
    let service = service_fn(|request: http::Request<Incoming>| {
        let (peer, group, responder) = (Arc::clone(&peer), group.clone(), responder.clone());
        async move { Ok::<_, Infallible>(respond(request, peer.as_ref().as_ref(), &group, responder).await) }
    });
    hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(stream), service)
        .await
        .map_err(ConnectionError::Http)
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
    let parsed = match parse_and_authorize(&method, &path, &body.to_bytes(), peer, group) {
        Ok(parsed) => parsed,
        Err((status, detail)) => return error_response(status, &detail),
    };
    match responder.handle(parsed).await {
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
) -> Result<Request, (StatusCode, String)> {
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
            Ok(Request::Promise {
                epoch: body.epoch,
                duration: body.duration_seconds,
            })
        }
        ("POST", CONSENT_PATH) if is_controller => {
            let body: ConsentBody = serde_json::from_slice(body).map_err(malformed)?;
            Ok(Request::Consent { epoch: body.epoch })
        }
        ("GET", STATUS_PATH) if is_controller => Ok(Request::Status),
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
