//! Reading a run back from the stream, for administrators.

use std::time::Duration;

use async_nats::jetstream::consumer::{DeliverPolicy, pull::OrderedConfig};
use bloodraven_messages::latest::{Message, decode, group_subjects};
use bloodraven_types::{GroupKey, RunId};
use futures::StreamExt as _;
use tracing::debug;

use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::stream::STREAM;

/// Timeout for each stored message, so that a stalled stream cannot hang the CLI.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads all stored messages of a run in stream order, or of all the group's runs if `run_id` is `None`. Messages of
/// other versions are skipped.
///
/// # Errors
/// Fails if the stream cannot be read to the end.
pub async fn read_run(connection: &Connection, group: &GroupKey, run_id: Option<RunId>) -> Result<Vec<Message>> {
    let failed = |action| {
        move |source| Error::Stream {
            stream: STREAM,
            action,
            source,
        }
    };
    let stream = connection.jetstream.get_stream(STREAM).await;
    let stream = stream.map_err(|error| failed("find it")(error.into()))?;
    let config = |name| OrderedConfig {
        name,
        filter_subject: group_subjects(group),
        deliver_policy: DeliverPolicy::All,
        ..OrderedConfig::default()
    };
    // The last token of an inbox is unique.
    let name = connection.client.new_inbox().rsplit('.').next().map(str::to_owned);
    let consumer = match stream.create_consumer(config(name)).await {
        // The permissions of release 0.3.0 and earlier allow only a consumer that the server names.
        Err(_) => stream.create_consumer(config(None)).await,
        created => created,
    };
    let consumer = consumer.map_err(|error| failed("read it")(error.into()))?;
    let mut pending = consumer.cached_info().num_pending;
    let messages = consumer.messages().await;
    let mut messages = messages.map_err(|error| failed("read it")(error.into()))?;
    let mut run = Vec::new();
    while pending > 0 {
        let next = tokio::time::timeout(READ_TIMEOUT, messages.next()).await;
        let stalled = || "timed out waiting for the next message".into();
        let stored = next
            .ok()
            .flatten()
            .ok_or_else(|| failed("read it to the end")(stalled()))?;
        let stored = stored.map_err(|error| failed("read it to the end")(error.into()))?;
        pending = stored.info().map_err(failed("read it to the end"))?.pending;
        match decode(Some(&stored.subject), &stored.payload) {
            Ok(message) if run_id.is_none_or(|id| id == message.about.run_id) => run.push(message),
            Ok(_) => {}
            Err(error) => debug!(%error, subject = %stored.subject, "skipped a message that cannot be decoded"),
        }
    }
    Ok(run)
}
