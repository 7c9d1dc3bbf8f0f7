//! Request-reply inquiries, which are answered immediately or not at all. They are not stored in the stream and no run
//! depends on them: a missing reply is itself a result.

use std::future::Future;
use std::time::Duration;

use async_nats::{Client, Request};
use bloodraven_messages::v1::{cache_inquiry, rights_inquiry, site_inquiry};
use bloodraven_types::cache::{CacheInquiry, CacheObstacle};
use bloodraven_types::{GroupKey, SiteName, SiteState};
use bytes::Bytes;
use futures::StreamExt as _;

use crate::backlog::{Backlog, INQUIRY_BUDGET_BYTES};
use crate::connection::Connection;
use crate::error::{Error, Result};

/// Long enough for the dragonfly promoter to check two unresponsive caches and repair one.
const CACHE_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// How many groups' caches are checked concurrently. An unresponsive cache must not delay other groups.
const MAX_CONCURRENT_CACHE_CHECKS: usize = 64;

/// Asks a component about its permissions. Returns `None` if none of its pods responds within `limit`.
pub async fn request_permissions(
    connection: &Connection,
    binary: &str,
    question: Vec<u8>,
    limit: Duration,
) -> Option<Vec<u8>> {
    send_inquiry(&connection.client, rights_inquiry(binary), question, limit).await
}

/// Asks the group's topology manager to probe a site's server now. Returns `None` if it does not respond within
/// `limit`.
pub async fn request_site_probe(
    connection: &Connection,
    group: &GroupKey,
    site: &SiteName,
    limit: Duration,
) -> Option<SiteState> {
    let question = site.as_str().as_bytes().to_vec();
    let answer = send_inquiry(&connection.client, site_inquiry(group), question, limit).await?;
    serde_json::from_slice(&answer).ok()
}

/// Asks the dragonfly promoter whether anything blocks a cache failover.
pub(crate) async fn request_cache_check(client: &Client, inquiry: &CacheInquiry) -> Option<CacheObstacle> {
    let answer = send_inquiry(
        client,
        cache_inquiry(),
        serde_json::to_vec(inquiry).ok()?,
        CACHE_CHECK_TIMEOUT,
    )
    .await?;
    serde_json::from_slice(&answer).ok()?
}

async fn send_inquiry(client: &Client, subject: String, question: Vec<u8>, limit: Duration) -> Option<Vec<u8>> {
    // The client's own request timeout is shorter than some of these.
    let request = Request::new().payload(question.into()).timeout(None);
    let asked = client.send_request(subject.clone(), request);
    match tokio::time::timeout(limit, asked).await {
        Ok(Ok(message)) => Some(message.payload.to_vec()),
        Ok(Err(error)) => {
            tracing::debug!(subject, %error, "no response to an inquiry");
            None
        }
        Err(_elapsed) => None,
    }
}

/// Answers inquiries about this component's permissions until the connection closes. Only one of its pods answers each.
///
/// # Errors
/// Fails if the subscription cannot be created.
pub async fn serve_permission_inquiries<F: Future<Output = Vec<u8>> + Send>(
    connection: &Connection,
    answer: impl Fn(Bytes) -> F + Send + Sync,
) -> Result<()> {
    serve_inquiries(connection, rights_inquiry(&connection.name), 1, answer).await
}

/// Answers inquiries about whether a cache can fail over, until the connection closes.
///
/// # Errors
/// Fails if the subscription cannot be created.
pub async fn serve_cache_checks<F: Future<Output = Option<CacheObstacle>> + Send>(
    connection: &Connection,
    check: impl Fn(CacheInquiry) -> F + Send + Sync,
) -> Result<()> {
    serve_inquiries(connection, cache_inquiry(), MAX_CONCURRENT_CACHE_CHECKS, |question| {
        let checked = serde_json::from_slice(&question).ok().map(&check);
        async move {
            let Some(checked) = checked else { return Vec::new() };
            serde_json::to_vec(&checked.await).unwrap_or_default()
        }
    })
    .await
}

/// Answers inquiries about a group's sites, each with a fresh probe, until the connection closes.
///
/// # Errors
/// Fails if the subscription cannot be created.
pub async fn serve_site_probes<F: Future<Output = SiteState> + Send>(
    connection: &Connection,
    group: &GroupKey,
    probe: impl Fn(SiteName) -> F + Send + Sync,
) -> Result<()> {
    serve_inquiries(connection, site_inquiry(group), 1, |question| {
        let state = probe(SiteName::new(String::from_utf8_lossy(&question)));
        async move { serde_json::to_vec(&state.await).unwrap_or_default() }
    })
    .await
}

async fn serve_inquiries<F: Future<Output = Vec<u8>> + Send>(
    connection: &Connection,
    subject: String,
    concurrency: usize,
    answer: impl Fn(Bytes) -> F + Send + Sync,
) -> Result<()> {
    let subscribed = connection
        .client
        .queue_subscribe(subject.clone(), connection.name.clone())
        .await;
    let subscription = subscribed.map_err(|source| Error::Subscribe {
        subject,
        source: source.into(),
    })?;
    let questions = futures::stream::unfold(
        Backlog::of(subscription, INQUIRY_BUDGET_BYTES),
        |mut backlog| async move { Some((backlog.next().await?, backlog)) },
    );
    let answer = &answer;
    let answering = questions.for_each_concurrent(concurrency, |question| async move {
        let Some(reply) = question.reply else { return };
        let answered = answer(question.payload).await;
        if let Err(error) = connection.client.publish(reply, answered.into()).await {
            tracing::debug!(%error, "could not reply to an inquiry");
        }
    });
    answering.await;
    Ok(())
}
