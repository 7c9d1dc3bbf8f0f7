//! JSON bodies of sidecar requests and responses. Readers ignore unknown fields.

use bloodraven_types::{LeaseDuration, LeaseEpoch, SiteName};
use serde::{Deserialize, Serialize};

/// `POST /v1/promise`
pub(crate) const PROMISE_PATH: &str = "/v1/promise";
/// `POST /v1/consent`
pub(crate) const CONSENT_PATH: &str = "/v1/consent";
/// `GET /v1/status`
pub(crate) const STATUS_PATH: &str = "/v1/status";
/// Maximum body size, in bytes.
pub(crate) const BODY_LIMIT: usize = 64 * 1024;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PromiseBody {
    /// The requesting site. It must match the client certificate.
    pub(crate) site: SiteName,
    pub(crate) epoch: LeaseEpoch,
    pub(crate) duration_seconds: LeaseDuration,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsentBody {
    pub(crate) epoch: LeaseEpoch,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsentedBody {
    pub(crate) epoch: LeaseEpoch,
    pub(crate) promise_runs_for_milliseconds: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Refusal {
    pub(crate) detail: String,
}
