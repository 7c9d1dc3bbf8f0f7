//! The sidecar client. Each request opens a new connection, so that a response always reflects the current state.

use std::sync::Arc;
use std::time::Duration;

use bloodraven_ports::{AllowedHosts, CredentialsError, GroupAccess, GroupSecrets, SecretAge, SidecarError, Sidecars};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::lease::{Consented, Promise, SidecarStatus};
use bloodraven_types::{GroupKey, LeaseDuration, LeaseEpoch, SiteName, names};
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::credentials::Credentials;
use crate::identity::{client_config_from_secret, server_name};
use crate::wire::{
    BODY_LIMIT, CONSENT_PATH, ConsentBody, ConsentedBody, PROMISE_PATH, PromiseBody, Refusal, STATUS_PATH,
};

/// A client for the sidecars of other sites.
#[derive(Clone)]
pub struct SidecarClient {
    /// For groups without a CA of their own.
    credentials: Option<Credentials>,
    secrets: Option<Arc<dyn GroupSecrets>>,
    /// The site that requests promises. `None` for controllers, which never request one.
    own_site: Option<SiteName>,
    timeout: Duration,
    allowed: AllowedHosts,
}

impl SidecarClient {
    /// Creates a client. `timeout` applies to each request, including the time to connect.
    pub fn new(credentials: Credentials, own_site: Option<SiteName>, timeout: Duration) -> Self {
        Self {
            credentials: Some(credentials),
            own_site,
            ..Self::without_identity(timeout)
        }
    }

    /// Creates a client without a certificate of its own.
    pub fn without_identity(timeout: Duration) -> Self {
        Self {
            credentials: None,
            secrets: None,
            own_site: None,
            timeout,
            allowed: AllowedHosts::default(),
        }
    }

    /// Lets the client use the certificate in a group's `spec.credentials.sidecarsSecret`.
    #[must_use]
    pub fn with_group_secrets(mut self, secrets: Arc<dyn GroupSecrets>) -> Self {
        self.secrets = Some(secrets);
        self
    }

    /// Restricts the client to `hosts`.
    #[must_use]
    pub fn with_allowed_hosts(mut self, hosts: AllowedHosts) -> Self {
        self.allowed = hosts;
        self
    }

    async fn tls_config(&self, group: &GroupAccess, age: SecretAge) -> Result<Arc<ClientConfig>, ExchangeError> {
        let own = group
            .credentials
            .as_ref()
            .and_then(|own| own.sidecars_secret.as_deref());
        match (own, &self.secrets, &self.credentials) {
            (Some(name), Some(secrets), _) => {
                Ok(client_config_from_secret(&*secrets.read(&group.key, name, age).await?)?)
            }
            (None, _, Some(credentials)) => Ok(credentials.client()),
            (Some(_), None, _) | (None, _, None) => Err(ExchangeError::NoCertificate),
        }
    }

    async fn request<T: DeserializeOwned>(
        &self,
        group: &GroupAccess,
        site: &SiteSpec,
        method: Method,
        path: &str,
        body: Vec<u8>,
    ) -> Result<T, SidecarError> {
        let no_answer = |detail: String| SidecarError::NoResponse {
            site: site.name.clone(),
            detail,
        };
        self.allowed
            .check(&site.host)
            .map_err(|refused| no_answer(format!("request not sent: {refused}")))?;
        let attempt = async {
            let config = self.tls_config(group, SecretAge::Any).await?;
            let result = exchange(config, &group.key, site, method, path, body).await;
            if matches!(&result, Err(ExchangeError::Connect(error)) if error.kind() == std::io::ErrorKind::InvalidData)
            {
                // The group's CA may have been replaced. Load it for the next request.
                self.tls_config(group, SecretAge::Recent).await?;
            }
            result
        };
        let result = tokio::time::timeout(self.timeout, Box::pin(attempt)).await;
        let (status, bytes) = result
            .map_err(|_| no_answer(format!("no response within {:?}", self.timeout)))?
            .map_err(|error| no_answer(error.to_string()))?;
        if status == StatusCode::OK {
            return serde_json::from_slice(&bytes).map_err(|error| no_answer(format!("invalid response: {error}")));
        }
        let refusal = serde_json::from_slice::<Refusal>(&bytes).map(|refusal| refusal.detail);
        Err(SidecarError::Refused {
            site: site.name.clone(),
            detail: refusal.unwrap_or_else(|_| status.to_string()),
        })
    }
}

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
enum ExchangeError {
    #[error("no client certificate is configured")]
    NoCertificate,
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error("{0} is not a valid DNS name for a certificate")]
    InvalidName(String),
    /// The TCP connection or the TLS handshake failed.
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Request(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The response's body is incomplete or too long.
    #[error(transparent)]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error("the connection was closed")]
    Closed,
}

async fn exchange(
    config: Arc<ClientConfig>,
    group: &GroupKey,
    site: &SiteSpec,
    method: Method,
    path: &str,
    body: Vec<u8>,
) -> Result<(StatusCode, Bytes), ExchangeError> {
    let name = names::sidecar_certificate(group, &site.name);
    let name = server_name(&name).ok_or_else(|| ExchangeError::InvalidName(name.clone()))?;
    let host = site.host.trim_start_matches('[').trim_end_matches(']');
    let stream = TcpStream::connect((host, site.sidecar_port)).await?;
    stream.set_nodelay(true)?;
    let connector = TlsConnector::from(config);
    let stream = connector.connect(name, stream).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = http::Request::builder()
        .method(method)
        .uri(path)
        .header("host", "sidecar")
        .header("content-type", "application/json")
        .body(Full::new(Bytes::from(body)))?;
    let answered = async {
        let answer = sender.send_request(request).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), BODY_LIMIT).collect().await;
        body.map(|body| (status, body.to_bytes())).map_err(ExchangeError::Body)
    };
    // This future drives the connection, so cancelling the request also closes the connection.
    tokio::select! {
        answered = answered => answered,
        ended = connection => Err(ended.map_or_else(ExchangeError::Http, |()| ExchangeError::Closed)),
    }
}

fn json(body: &impl Serialize) -> Vec<u8> {
    // Serializing numbers and names cannot fail.
    serde_json::to_vec(body).unwrap_or_default()
}

impl Sidecars for SidecarClient {
    async fn request_promise(
        &self,
        group: &GroupKey,
        site: &SiteSpec,
        epoch: LeaseEpoch,
        duration: LeaseDuration,
    ) -> Result<Promise, SidecarError> {
        let Some(own_site) = self.own_site.clone() else {
            let detail = "only a sidecar can request a promise".to_owned();
            return Err(SidecarError::Refused {
                site: site.name.clone(),
                detail,
            });
        };
        let body = json(&PromiseBody {
            site: own_site,
            epoch,
            duration_seconds: duration,
        });
        let group = GroupAccess {
            key: group.clone(),
            credentials: None,
        };
        let promise: Promise = self.request(&group, site, Method::POST, PROMISE_PATH, body).await?;
        if promise.epoch == epoch && promise.duration >= duration {
            return Ok(promise);
        }
        Err(SidecarError::Refused {
            site: site.name.clone(),
            detail: format!("requested a promise of {duration} in epoch {epoch}, but received {promise:?}"),
        })
    }

    async fn request_consent(
        &self,
        group: &GroupAccess,
        site: &SiteSpec,
        epoch: LeaseEpoch,
    ) -> Result<Consented, SidecarError> {
        let body = json(&ConsentBody { epoch });
        let answer: ConsentedBody = self.request(group, site, Method::POST, CONSENT_PATH, body).await?;
        Ok(Consented {
            epoch: answer.epoch,
            promise_runs_for: Duration::from_millis(answer.promise_runs_for_milliseconds),
        })
    }

    async fn status(&self, group: &GroupAccess, site: &SiteSpec) -> Result<SidecarStatus, SidecarError> {
        self.request(group, site, Method::GET, STATUS_PATH, Vec::new()).await
    }
}
