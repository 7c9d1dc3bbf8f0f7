//! One request, one answer, one deadline; and the requests for groups.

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

/// The content type of a JSON patch; kube's own type for it is behind a feature that brings a patch library.
const JSON_PATCH: HeaderValue = HeaderValue::from_static("application/json-patch+json");
const STATUS: &str = "status";

/// A request as kube builds it.
pub(crate) type Built = Result<http::Request<Vec<u8>>, kube::core::request::Error>;

/// The requests for groups.
#[derive(Clone)]
pub(crate) struct GroupRequests {
    pub(crate) client: Client,
    pub(crate) read_timeout: Duration,
    pub(crate) write_timeout: Duration,
}

impl GroupRequests {
    /// GET, from the API server's quorum read.
    pub(crate) async fn get(&self, key: &GroupKey) -> Result<StoredGroup, Failure> {
        // No resourceVersion parameter: the server must answer from storage, not from its watch cache.
        let request = resource(key).get(&key.name, &GetParams::default());
        let request = request.map_err(kube::Error::BuildRequest)?;
        within(self.read_timeout, self.client.request(request)).await
    }

    /// PUT of the status.
    pub(crate) async fn put_status(&self, key: &GroupKey, body: &Value) -> Result<StoredGroup, Failure> {
        let body = body.to_string().into_bytes();
        let request = resource(key).replace_subresource(STATUS, &key.name, &post_params(), body);
        self.write(request).await
    }

    /// Merge patch of the object beside its status.
    pub(crate) async fn merge(&self, key: &GroupKey, body: &Value) -> Result<StoredGroup, Failure> {
        let request = resource(key).patch(&key.name, &patch_params(), &Patch::Merge(body));
        self.write(request).await
    }

    /// Merge patch of the status. The server ignores a uid in it.
    pub(crate) async fn merge_status(&self, key: &GroupKey, body: &Value) -> Result<StoredGroup, Failure> {
        let request = resource(key).patch_subresource(STATUS, &key.name, &patch_params(), &Patch::Merge(body));
        self.write(request).await
    }

    /// JSON patch of the status: the only patch of a status for which the server checks a condition on the uid.
    pub(crate) async fn patch_status(&self, key: &GroupKey, operations: &Value) -> Result<StoredGroup, Failure> {
        let mut request =
            resource(key).patch_subresource(STATUS, &key.name, &patch_params(), &Patch::Merge(operations));
        if let Ok(request) = &mut request {
            request.headers_mut().insert(CONTENT_TYPE, JSON_PATCH);
        }
        self.write(request).await
    }

    async fn write(&self, request: Built) -> Result<StoredGroup, Failure> {
        let request = with_timeout(request, self.write_timeout)?;
        within(self.write_timeout, self.client.request(request)).await
    }
}

/// The answer, or that there is none in time.
pub(crate) async fn within<T>(
    limit: Duration,
    answer: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(limit, answer).await {
        Ok(answer) => Ok(answer?),
        Err(_) => Err(Failure::timed_out(limit)),
    }
}

/// Asks the server to give up when we do, so that a late commit is unlikely.
pub(crate) fn with_timeout(request: Built, limit: Duration) -> Result<http::Request<Vec<u8>>, Failure> {
    let mut request = request.map_err(kube::Error::BuildRequest)?;
    let uri = request.uri().to_string();
    let separator = if uri.contains('?') { '&' } else { '?' };
    if let Ok(bounded) = format!("{uri}{separator}timeout={}ms", limit.as_millis()).parse() {
        *request.uri_mut() = bounded;
    }
    Ok(request)
}

fn resource(key: &GroupKey) -> Request {
    Request::new(MysqlFailoverGroup::url_path(&(), Some(&key.namespace)))
}

/// Of a patch in the name of the controllers.
pub(crate) fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some(CONTROLLER.to_owned()),
        ..PatchParams::default()
    }
}

/// Of a new or a whole object in the name of the controllers.
pub(crate) fn post_params() -> PostParams {
    PostParams {
        field_manager: Some(CONTROLLER.to_owned()),
        ..PostParams::default()
    }
}
