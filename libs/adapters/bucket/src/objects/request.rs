//! Tells a store's outage from its refusal, and repeats requests during an outage.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use object_store::RetryError;
use object_store::client::{HttpError, HttpErrorKind};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::error::BucketError;
use crate::objects::Bucket;

/// The library's own retries end after about three seconds, and leave out a conditional write whose response was lost.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// A store that hangs for a while causes no error.
const SLOW_RESPONSE: Duration = Duration::from_secs(5);

/// How an operation waits for an unavailable store.
pub(crate) struct OutagePolicy {
    limit: Duration,
    report: Box<dyn Fn(&BucketError) + Send + Sync>,
    last_outage: watch::Sender<Option<Instant>>,
}

impl Bucket {
    /// A client for work that is costly to begin again. It repeats each request for up to `limit` while the store is
    /// unavailable, and passes those failures to `report`. It also relies on no manifest that was read earlier.
    #[must_use]
    pub fn for_operation(&self, limit: Duration, report: impl Fn(&BucketError) + Send + Sync + 'static) -> Self {
        let mut bucket = self.clone();
        bucket.manifests = Arc::default();
        bucket.outage_policy = Some(Arc::new(OutagePolicy {
            limit,
            report: Box::new(report),
            last_outage: watch::Sender::default(),
        }));
        bucket
    }

    /// When a client from [`Bucket::for_operation`] last found the store unavailable or slow.
    pub fn last_outage(&self) -> Option<Instant> {
        *self.outage_policy.as_ref()?.last_outage.borrow()
    }

    /// `request` must be safe to repeat.
    pub(crate) async fn send<T, F>(&self, name: &str, request: impl Fn() -> F) -> object_store::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let Some(policy) = &self.outage_policy else {
            return request().await;
        };
        let start = Instant::now();
        loop {
            let result = request().await;
            let outage = result.as_ref().err().filter(|error| is_outage(error));
            if outage.is_some() || start.elapsed() > SLOW_RESPONSE {
                policy.last_outage.send_replace(Some(Instant::now()));
            }
            match outage.filter(|_| start.elapsed() < policy.limit) {
                Some(error) => (policy.report)(&self.access_error(name, error)),
                None => return result,
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Only the innermost error has the cause. The outer ones repeat the request's URL, which may have a signature.
    pub(crate) fn access_error(&self, name: &str, error: &object_store::Error) -> BucketError {
        let cause = causes(error).last().map(ToString::to_string).unwrap_or_default();
        // The rest of a provider's response can quote the signed request, including a session token.
        let cause = cause.split_inclusive("</Message>").next().unwrap_or_default();
        let (object, detail) = (self.url_of(name), Vec::from_iter(cause.split_whitespace()).join(" "));
        if is_outage(error) {
            BucketError::Unavailable { object, detail }
        } else {
            BucketError::Access { object, detail }
        }
    }
}

/// Whether S3 has refused an upload for its lack of a checksum, as it does under Object Lock.
pub(crate) fn demands_checksum(error: &object_store::Error) -> bool {
    matches!(response(error), Some((400, body)) if body.to_ascii_lowercase().contains("content-md5"))
}

pub(crate) fn is_not_implemented(error: &object_store::Error) -> bool {
    matches!(response(error), Some((501, _)))
}

pub(crate) fn is_outage(error: &object_store::Error) -> bool {
    match response(error) {
        Some((400, body)) => body.contains("<Code>RequestTimeout</Code>"),
        // A missing feature and a full store need an administrator.
        Some((501 | 507, _)) => false,
        Some((status, _)) => matches!(status, 408 | 429 | 500..),
        None => causes(error)
            .find_map(|cause| cause.downcast_ref::<HttpError>())
            .is_some_and(|cause| cause.kind() != HttpErrorKind::InvalidRequest),
    }
}

/// The status code and the body, if the server has responded.
fn response(error: &object_store::Error) -> Option<(u16, &str)> {
    let failure = causes(error).find_map(|cause| cause.downcast_ref::<RetryError>())?;
    Some((failure.status()?.as_u16(), failure.body().unwrap_or_default()))
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| error.source())
}
