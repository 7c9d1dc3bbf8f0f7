//! Request timeouts, and the API requests for groups.

use std::time::Duration;

use bloodraven_crd::{MysqlFailoverGroup, StoredGroup};
use bloodraven_types::GroupKey;
use http::header::{CONTENT_TYPE, HeaderValue};
use kube::api::{GetParams, Patch, PatchParams, PostParams};
use kube::core::Request;
use kube::{Client, Resource};
use serde_json::Value;

use crate::CONTROLLER;
use crate::failure::Failure;

/// The content type of a JSON patch. kube's own type for it requires a feature that adds a dependency.
const JSON_PATCH: HeaderValue = HeaderValue::from_static("application/json-patch+json");
const STATUS: &str = "status";

/// A request as kube builds it.
pub(crate) type BuiltRequest = Result<http::Request<Vec<u8>>, kube::core::request::Error>;

/// The API requests for groups.
#[derive(Clone)]
pub(crate) struct GroupRequests {
    pub(crate) client: Client,
    pub(crate) read_timeout: Duration,
    pub(crate) write_timeout: Duration,
}

impl GroupRequests {
    /// Reads the group with a quorum read.
    pub(crate) async fn get(&self, key: &GroupKey) -> Result<StoredGroup, Failure> {
        // No resourceVersion parameter: the server must answer from storage, not from its watch cache.
        let request = resource(key).get(&key.name, &GetParams::default());
        let request = request.map_err(kube::Error::BuildRequest)?;
        await_with_timeout(self.read_timeout, self.client.request(request)).await
    }

    /// Replaces the status.
    pub(crate) async fn put_status(&self, key: &GroupKey, body: &Value) -> Result<StoredGroup, Failure> {
        let body = body.to_string().into_bytes();
        let request = resource(key).replace_subresource(STATUS, &key.name, &post_params(), body);
        self.write(request).await
    }

    /// Applies a merge patch to the object, excluding its status.
    pub(crate) async fn merge(&self, key: &GroupKey, body: &Value) -> Result<StoredGroup, Failure> {
        let request = resource(key).patch(&key.name, &patch_params(), &Patch::Merge(body));
        self.write(request).await
    }

    /// Applies a merge patch to the status. The server ignores a UID in the patch.
    pub(crate) async fn merge_status(&self, key: &GroupKey, body: &Value) -> Result<StoredGroup, Failure> {
        let request = resource(key).patch_subresource(STATUS, &key.name, &patch_params(), &Patch::Merge(body));
        self.write(request).await
    }

    /// Applies a JSON patch to the status. This is the only kind of status patch that can have a UID precondition.
    pub(crate) async fn patch_status(&self, key: &GroupKey, operations: &Value) -> Result<StoredGroup, Failure> {
        let mut request =
            resource(key).patch_subresource(STATUS, &key.name, &patch_params(), &Patch::Merge(operations));
        if let Ok(request) = &mut request {
            request.headers_mut().insert(CONTENT_TYPE, JSON_PATCH);
        }
        self.write(request).await
    }

    async fn write(&self, request: BuiltRequest) -> Result<StoredGroup, Failure> {
        let request = with_timeout(request, self.write_timeout)?;
        await_with_timeout(self.write_timeout, self.client.request(request)).await
    }
}

/// Awaits a response for at most `limit`.
pub(crate) async fn await_with_timeout<T>(
    limit: Duration,
    answer: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(limit, answer).await {
        Ok(answer) => Ok(answer?),
        Err(_) => Err(Failure::timed_out(limit)),
    }
}

/// Sets the server-side timeout to the client's, so that a write is unlikely to commit after the client has timed out.
pub(crate) fn with_timeout(request: BuiltRequest, limit: Duration) -> Result<http::Request<Vec<u8>>, Failure> {
    let mut request = request.map_err(kube::Error::BuildRequest)?;
    let uri = request.uri().to_string();
    let separator = if uri.contains('?') { '&' } else { '?' };
    if let Ok(timed_uri) = format!("{uri}{separator}timeout={}ms", limit.as_millis()).parse() {
        *request.uri_mut() = timed_uri;
    }
    Ok(request)
}

fn resource(key: &GroupKey) -> Request {
    Request::new(MysqlFailoverGroup::url_path(&(), Some(&key.namespace)))
}

/// Returns patch parameters with the controllers' field manager.
pub(crate) fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some(CONTROLLER.to_owned()),
        ..PatchParams::default()
    }
}

/// Returns create and replace parameters with the controllers' field manager.
pub(crate) fn post_params() -> PostParams {
    PostParams {
        field_manager: Some(CONTROLLER.to_owned()),
        ..PostParams::default()
    }
}
