//! The HTTP endpoints of every component. They use plain HTTP and have no side effects:
//!
//! | path | response |
//! |---|---|
//! | `/livez` | 200 while every registered loop sends its heartbeat in time, else 503 and the stalled loops |
//! | `/readyz` | 200 when every check passes, else 503 and the failing checks |
//! | `/metrics` | Prometheus text |
//! | `/configz` | the effective configuration with origins, secrets redacted |
//!
//! A component can add its own with [`Health::serve_hook`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, DATE};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use bloodraven_ports::ConnectionLimit;
use futures::future::BoxFuture;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use jiff::fmt::rfc2822::DateTimePrinter;
use serde_json::json;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::clock::wall_clock_now;
use crate::health::{Failing, Health};
use crate::listen;
use crate::metrics::MetricsHandle;

/// Anyone may connect, so these limits keep the port from using up the process's files and memory.
const MAX_CONNECTIONS: usize = 128;
const MAX_CONNECTIONS_PER_ADDRESS: usize = 32;
const MAX_BUFFER_BYTES: usize = 32 * 1024;
/// How long a connection may wait before it sends a complete request. It is not a common scrape interval, so that a
/// connection is not closed just as it is reused.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Clone)]
struct Endpoints {
    health: Health,
    metrics: MetricsHandle,
    configuration: Arc<str>,
}

/// Binds the address and serves until `stop` is cancelled. Returns the bound address, with the actual port if 0 was
/// given.
pub(crate) fn serve(
    address: SocketAddr,
    health: Health,
    metrics: MetricsHandle,
    configuration: String,
    stop: CancellationToken,
) -> BoxFuture<'static, std::io::Result<SocketAddr>> {
    Box::pin(async move {
        let listener = listen(address).await?;
        let address = listener.local_addr()?;
        let endpoints = Endpoints {
            health,
            metrics,
            configuration: configuration.into(),
        };
        let router = Router::new()
            .route("/livez", get(livez))
            .route("/readyz", get(readyz))
            .route("/metrics", get(render_metrics))
            .route("/configz", get(configz))
            // HAProxy checks with OPTIONS by default.
            .route("/{hook}", get(hook).options(hook))
            .with_state(endpoints);
        // Not a tracked task: probes and metrics are served until the drain ends, and this task never delays shutdown.
        tokio::spawn(stop.run_until_cancelled_owned(accept_connections(listener, router)));
        Ok(address)
    })
}

async fn accept_connections(mut listener: TcpListener, router: Router) {
    let limit = ConnectionLimit::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS);
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_TIMEOUT)
        .max_buf_size(MAX_BUFFER_BYTES);
    loop {
        // This variant of `accept` retries after an error.
        let (stream, address) = axum::serve::Listener::accept(&mut listener).await;
        let served = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router.clone()));
        tokio::spawn(limit.admit(address.ip()).run(served));
    }
}

async fn livez(State(endpoints): State<Endpoints>) -> Response {
    health_response("alive", endpoints.health.liveness_failures())
}

async fn readyz(State(endpoints): State<Endpoints>) -> Response {
    health_response("ready", endpoints.health.readiness_failures())
}

async fn hook(State(endpoints): State<Endpoints>, Path(name): Path<String>, RawQuery(query): RawQuery) -> Response {
    match endpoints.health.call_hook(&name, query.as_deref().unwrap_or_default()) {
        Some(failure) => health_response(&name, failure.await.into_iter().collect()),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

fn health_response(what: &str, failing: Vec<Failing>) -> Response {
    let status = if failing.is_empty() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    // After the clock is set back, hyper keeps its cached date until the clock catches up, and would report the
    // uncorrected time.
    let date = DateTimePrinter::new()
        .timestamp_to_rfc9110_string(&wall_clock_now())
        .ok();
    (
        status,
        date.map(|date| [(DATE, date)]),
        Json(json!({ what: failing.is_empty(), "failing": failing })),
    )
        .into_response()
}

async fn render_metrics(State(endpoints): State<Endpoints>) -> Response {
    (
        [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")],
        endpoints.metrics.render(),
    )
        .into_response()
}

async fn configz(State(endpoints): State<Endpoints>) -> Response {
    (
        [(CONTENT_TYPE, "application/toml; charset=utf-8")],
        endpoints.configuration.to_string(),
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::metrics;
    use crate::testing::expect_no_errors;

    async fn start_server(health: &Health) -> (SocketAddr, CancellationToken) {
        let (_, handle) = metrics::build_recorder(&[]).unwrap();
        let stop = CancellationToken::new();
        let address = SocketAddr::from(([127, 0, 0, 1], 0));
        let text = "shutdown-grace = \"25s\" # default\n".to_owned();
        (
            serve(address, health.clone(), handle, text, stop.clone())
                .await
                .unwrap(),
            stop,
        )
    }

    /// The status line's code and the body.
    async fn fetch(admin: SocketAddr, path: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(admin).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: admin\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        tokio::time::timeout(Duration::from_secs(10), stream.read_to_string(&mut response))
            .await
            .unwrap()
            .unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
    }

    /// `/readyz` lists the checks that fail with 503 and turns to 200 when none does.
    #[tokio::test]
    async fn readiness_over_http() {
        let _errors = expect_no_errors();
        let health = Health::default();
        let (admin, _stop) = start_server(&health).await;
        let [bus, api] = [health.register_check("bus"), health.register_check("api")];
        api.set_unready("401 Unauthorized");
        let (status, body) = fetch(admin, "/readyz").await;
        assert_eq!(status, 503);
        let body: serde_json::Value = serde_json::from_str(&body).unwrap();
        let expected = json!([{"name": "api", "reason": "401 Unauthorized"}, {"name": "bus", "reason": "starting"}]);
        assert_eq!(body, json!({"ready": false, "failing": expected}));
        bus.set_ready();
        api.set_ready();
        assert_eq!(
            fetch(admin, "/readyz").await,
            (200, r#"{"failing":[],"ready":true}"#.to_owned())
        );
    }

    /// `/livez` returns 503 and names the loop when a heartbeat is overdue.
    #[tokio::test]
    async fn liveness_over_http() {
        let _errors = expect_no_errors();
        let health = Health::default();
        let (admin, _stop) = start_server(&health).await;
        assert_eq!(fetch(admin, "/livez").await.0, 200);
        let poll = health.register_heartbeat("poll", Duration::ZERO);
        let (status, body) = fetch(admin, "/livez").await;
        assert_eq!(status, 503);
        assert!(body.contains(r#""name":"poll""#), "{body}");
        drop(poll);
        assert_eq!(fetch(admin, "/livez").await.0, 200);
    }

    /// `/configz` and `/metrics` are served, and unknown paths return 404.
    #[tokio::test]
    async fn configuration_and_metrics() {
        let _errors = expect_no_errors();
        let (admin, _stop) = start_server(&Health::default()).await;
        assert_eq!(
            fetch(admin, "/configz").await,
            (200, "shutdown-grace = \"25s\" # default\n".to_owned())
        );
        assert_eq!(fetch(admin, "/metrics").await.0, 200);
        assert_eq!(fetch(admin, "/status").await.0, 404);
    }

    /// Nothing is served after the stop.
    #[tokio::test]
    async fn the_stop_closes_the_port() {
        let (admin, stop) = start_server(&Health::default()).await;
        stop.cancel();
        let refused = async {
            while TcpStream::connect(admin).await.is_ok() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), refused).await.unwrap();
    }
}
