//! The durable consumer, which delivers the messages that a component missed.

use std::time::Duration;

use async_nats::jetstream::consumer::{AckPolicy, Consumer, DeliverPolicy, ReplayPolicy, pull};
use async_nats::jetstream::stream::ConsumerUpdateErrorKind;
use tracing::info;

use super::InboxOptions;
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::stream::{STREAM, ensure_stream};

/// How long a message may go without a progress acknowledgement before redelivery. Those are sent every [`PROGRESS_ACK_INTERVAL`],
/// so this limits how long a dead process delays a message, not how long a step may take.
pub(crate) const ACK_WAIT: Duration = Duration::from_secs(5);
/// Less than a third of [`ACK_WAIT`], so that two progress acknowledgements can be lost (report B50).
pub(crate) const PROGRESS_ACK_INTERVAL: Duration = Duration::from_millis(1500);
/// How many messages may be unacknowledged at once; matches the inbox's capacity. At this limit the consumer stops
/// delivering for all groups.
const MAX_ACK_PENDING: i64 = 4096;
/// The configuration of a component's consumer. The deliver policy is chosen on creation. `BackOff` stays unset because
/// it would override the ack wait (report B50).
pub fn durable_config(options: &InboxOptions) -> pull::Config {
    pull::Config {
        durable_name: Some(options.durable.clone()),
        description: Some(format!("What {} has to handle", options.durable)),
        ack_policy: AckPolicy::Explicit,
        ack_wait: ACK_WAIT,
        max_deliver: -1,
        filter_subjects: options.filters.iter().map(|filter| filter.subject()).collect(),
        replay_policy: ReplayPolicy::Instant,
        max_ack_pending: MAX_ACK_PENDING,
        ..pull::Config::default()
    }
}

/// Creates the consumer if it is missing, and the stream too if this component maintains it. `had_one` means that this
/// process has seen the consumer before; the new one then starts with the last message of each subject, to cover the
/// gap.
pub(crate) async fn ensure_consumer(connection: Connection, options: InboxOptions, had_one: bool) -> Result<()> {
    let durable = &options.durable;
    let failed = |action, source| Error::Consumer {
        durable: durable.clone(),
        action,
        source,
    };
    if options.keeps_stream {
        ensure_stream(&connection).await?;
    }
    let stream = connection.jetstream.get_stream(STREAM).await;
    let stream = stream.map_err(|error| failed("find its stream", error.into()))?;
    let wanted = durable_config(&options);
    // State lives in the record, so no component needs messages from before its consumer existed. The server's "new"
    // policy only starts once the consumer has a leader, and would skip messages published until then.
    let next = stream.cached_info().state.last_sequence + 1;
    let from_now_on = DeliverPolicy::ByStartSequence { start_sequence: next };
    let found: Option<Consumer<pull::Config>> = stream.get_consumer(durable).await.ok();
    if let Some(found) = &found {
        let deliver_policy = found.cached_info().config.deliver_policy;
        let updated = stream
            .update_consumer(pull::Config {
                deliver_policy,
                ..wanted.clone()
            })
            .await;
        let Err(error) = updated else { return Ok(()) };
        if !matches!(error.kind(), ConsumerUpdateErrorKind::JetStream(_)) {
            return Err(failed("update it", error.into()));
        }
        // Some settings are immutable, so recreate the consumer. Unhandled messages are derived from the record again.
        info!(consumer = %durable, %error, "recreating the consumer");
        let deleted = stream.delete_consumer(durable).await;
        deleted.map_err(|error| failed("replace it", error.into()))?;
    }
    let deliver_policy = if had_one || found.is_some() {
        DeliverPolicy::LastPerSubject
    } else {
        from_now_on
    };
    let made = stream
        .create_consumer(pull::Config {
            deliver_policy,
            ..wanted
        })
        .await;
    if let Err(error) = made {
        // Another pod may have created the consumer concurrently, with a different start position.
        let theirs = stream.get_consumer::<pull::Config>(durable).await;
        return theirs.map(drop).map_err(|_| failed("create it", error.into()));
    }
    info!(consumer = %durable, "created the consumer");
    Ok(())
}
