//! Questions to a program that are answered at once or not at all. They leave no trace in the stream, and no run
//! depends on them: that a program does not answer is itself an answer.

use std::future::Future;
use std::time::Duration;

use async_nats::{Client, Request};
use bloodraven_messages::latest::{cache_inquiry, rights_inquiry, site_inquiry};
use bloodraven_types::cache::{CacheInquiry, CacheObstacle};
use bloodraven_types::{GroupKey, SiteName, SiteState};
use bytes::Bytes;
use futures::StreamExt as _;

use crate::backlog::{Backlog, QUESTIONS};
use crate::connection::Connection;
use crate::error::{Error, Result};

/// How long the dragonfly promoter may take to check two caches that do not answer, and to repair one.
const CACHE_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// How many groups' caches are checked at once. A cache that does not answer must not delay the other groups.
const CACHE_CHECKS_AT_ONCE: usize = 64;

/// Asks a program about its rights; nothing when none of its processes answers within `limit`.
pub async fn ask_rights(connection: &Connection, binary: &str, question: Vec<u8>, limit: Duration) -> Option<Vec<u8>> {
    ask(&connection.client, rights_inquiry(binary), question, limit).await
}

/// Asks the group's topology manager to look at a site's server now; nothing when it does not answer within `limit`.
pub async fn ask_site(
    connection: &Connection,
    group: &GroupKey,
    site: &SiteName,
    limit: Duration,
) -> Option<SiteState> {
    let question = site.as_str().as_bytes().to_vec();
    let answer = ask(&connection.client, site_inquiry(group), question, limit).await?;
    serde_json::from_slice(&answer).ok()
}

/// Asks the dragonfly promoter what keeps a cache from moving.
pub(crate) async fn ask_cache(client: &Client, inquiry: &CacheInquiry) -> Option<CacheObstacle> {
    let answer = ask(
        client,
        cache_inquiry(),
        serde_json::to_vec(inquiry).ok()?,
        CACHE_CHECK_TIMEOUT,
    )
    .await?;
    serde_json::from_slice(&answer).ok()?
}

async fn ask(client: &Client, subject: String, question: Vec<u8>, limit: Duration) -> Option<Vec<u8>> {
    // The client's own request timeout is shorter than some of these.
    let request = Request::new().payload(question.into()).timeout(None);
    let asked = client.send_request(subject.clone(), request);
    match tokio::time::timeout(limit, asked).await {
        Ok(Ok(message)) => Some(message.payload.to_vec()),
        Ok(Err(error)) => {
            tracing::debug!(subject, %error, "no answer to an inquiry");
            None
        }
        Err(_elapsed) => None,
    }
}

/// Answers questions about this program's rights for as long as the connection lasts. Of several processes one answers.
///
/// # Errors
/// When the bus takes no subscription.
pub async fn answer_rights<F: Future<Output = Vec<u8>> + Send>(
    connection: &Connection,
    answer: impl Fn(Bytes) -> F + Send + Sync,
) -> Result<()> {
    answer_all(connection, rights_inquiry(&connection.name), 1, answer).await
}

/// Answers whether caches can move, for as long as the connection lasts.
///
/// # Errors
/// When the bus takes no subscription.
pub async fn answer_caches<F: Future<Output = Option<CacheObstacle>> + Send>(
    connection: &Connection,
    check: impl Fn(CacheInquiry) -> F + Send + Sync,
) -> Result<()> {
    answer_all(connection, cache_inquiry(), CACHE_CHECKS_AT_ONCE, |question| {
        let checked = serde_json::from_slice(&question).ok().map(&check);
        async move {
            let Some(checked) = checked else { return Vec::new() };
            serde_json::to_vec(&checked.await).unwrap_or_default()
        }
    })
    .await
}

/// Answers what the servers of a group's sites do, each time by a new look, for as long as the connection lasts.
///
/// # Errors
/// When the bus takes no subscription.
pub async fn answer_sites<F: Future<Output = SiteState> + Send>(
    connection: &Connection,
    group: &GroupKey,
    look: impl Fn(SiteName) -> F + Send + Sync,
) -> Result<()> {
    answer_all(connection, site_inquiry(group), 1, |question| {
        let state = look(SiteName::new(String::from_utf8_lossy(&question)));
        async move { serde_json::to_vec(&state.await).unwrap_or_default() }
    })
    .await
}

async fn answer_all<F: Future<Output = Vec<u8>> + Send>(
    connection: &Connection,
    subject: String,
    at_once: usize,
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
    let questions = futures::stream::unfold(Backlog::of(subscription, QUESTIONS), |mut backlog| async move {
        Some((backlog.next().await?, backlog))
    });
    let answer = &answer;
    let answering = questions.for_each_concurrent(at_once, |question| async move {
        let Some(reply) = question.reply else { return };
        let answered = answer(question.payload).await;
        if let Err(error) = connection.client.publish(reply, answered.into()).await {
            tracing::debug!(%error, "an inquiry was not answered");
        }
    });
    answering.await;
    Ok(())
}
