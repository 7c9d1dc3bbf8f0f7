//! The stream that stores messages for components that missed them and for administrators.

use std::time::Duration;

use async_nats::jetstream::stream::{Config, DiscardPolicy, Info, RetentionPolicy, StorageType};
use async_nats::jetstream::{ErrorCode, context::CreateStreamErrorKind};
pub use bloodraven_messages::v1::STREAM;
use bloodraven_messages::v1::STREAM_SUBJECTS;
use tracing::{info, warn};

use crate::connection::Connection;
use crate::error::{Error, Result};

/// How long messages are retained. No component needs this long, but an administrator may inspect a run days later.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// Messages are retried under one id for at most a minute. The window is more than twice that.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(180);
/// A run has about 50 messages of a few KB. This holds a few thousand runs, limits a group that publishes endlessly,
/// and fits the smallest volume that a server is likely to get.
const MAX_BYTES: i64 = 256 * 1024 * 1024;
/// How many of the latest messages are kept per group and message name. A run needs only a few of each, and the limit
/// keeps a waiting or flooded group from evicting another group's history.
const MAX_PER_SUBJECT: i64 = 500;
/// The number of stream replicas, if the cluster has enough servers.
const REPLICAS: usize = 3;
/// How often a stream with fewer replicas is offered more.
const REPLICA_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Creates the stream or updates an existing one. Idempotent and safe to call concurrently.
///
/// Syncing to disk is a server setting. Set `sync_interval: always` there: by default an acknowledged message may not
/// survive a power loss (report B48). No run depends on that.
///
/// # Errors
/// Fails if JetStream does not respond or rejects the request.
pub async fn ensure_stream(connection: &Connection) -> Result<()> {
    match connection.jetstream.get_stream(STREAM).await {
        Ok(stream) => update_if_different(connection, stream.cached_info()).await,
        Err(_) => create(connection).await,
    }
}

/// Keeps adding replicas to a stream that was created while servers were missing, until the future is dropped.
pub(crate) async fn maintain_replicas(connection: Connection) {
    loop {
        tokio::time::sleep(REPLICA_CHECK_INTERVAL).await;
        if let Ok(stream) = connection.jetstream.get_stream(STREAM).await {
            add_missing_replicas(&connection, stream.cached_info().config.clone()).await;
        }
    }
}

fn desired_config(replicas: usize) -> Config {
    Config {
        name: STREAM.to_owned(),
        description: Some("What the binaries of Bloodraven say about planned failovers".to_owned()),
        subjects: vec![STREAM_SUBJECTS.to_owned()],
        retention: RetentionPolicy::Limits,
        storage: StorageType::File,
        discard: DiscardPolicy::Old,
        num_replicas: replicas,
        max_age: MAX_AGE,
        max_bytes: MAX_BYTES,
        max_messages: -1,
        max_messages_per_subject: MAX_PER_SUBJECT,
        max_consumers: -1,
        max_message_size: -1,
        duplicate_window: DUPLICATE_WINDOW,
        allow_direct: true,
        ..Config::default()
    }
}

async fn create(connection: &Connection) -> Result<()> {
    // Clients are not told the cluster size, so try the full replica count first.
    let created = match connection.jetstream.create_stream(desired_config(REPLICAS)).await {
        Err(error) if lacks_servers(&error.kind()) => connection.jetstream.create_stream(desired_config(1)).await,
        created => created,
    };
    let stream = created.map_err(|error| Error::Stream {
        stream: STREAM,
        action: "create it",
        source: Box::new(error),
    })?;
    let replicas = stream.cached_info().config.num_replicas;
    info!(stream = STREAM, replicas, "created the stream");
    Ok(())
}

fn lacks_servers(kind: &CreateStreamErrorKind) -> bool {
    let CreateStreamErrorKind::JetStream(error) = kind else {
        return false;
    };
    [
        ErrorCode::STREAM_REPLICAS_NOT_SUPPORTED,
        ErrorCode::CLUSTER_NO_PEERS,
        ErrorCode::INSUFFICIENT_RESOURCES,
    ]
    .contains(&error.error_code())
}

/// Updates only what differs, and keeps settings that an administrator may have chosen, such as more replicas. Limits
/// are never changed, because lowering one would delete messages.
async fn update_if_different(connection: &Connection, info: &Info) -> Result<()> {
    let found = &info.config;
    let mut config = found.clone();
    let wanted = desired_config(found.num_replicas);
    config.subjects = wanted.subjects;
    config.duplicate_window = found.duplicate_window.max(wanted.duplicate_window);
    config.allow_direct = true;
    if config != *found {
        let updated = connection.jetstream.update_stream(&config).await;
        updated.map_err(|error| Error::Stream {
            stream: STREAM,
            action: "update it",
            source: Box::new(error),
        })?;
    }
    add_missing_replicas(connection, config).await;
    Ok(())
}

async fn add_missing_replicas(connection: &Connection, mut config: Config) {
    if config.num_replicas < REPLICAS && connection.client.server_info().cluster.is_some() {
        // A cluster that has grown accepts the extra replicas. Any other rejects them, which is fine.
        config.num_replicas = REPLICAS;
        match connection.jetstream.update_stream(&config).await {
            Ok(_) => info!(
                stream = STREAM,
                replicas = REPLICAS,
                "increased the stream's replica count"
            ),
            Err(error) if matches!(error.kind(), CreateStreamErrorKind::JetStream(_)) => {}
            Err(error) => warn!(%error, stream = STREAM, "could not increase the stream's replica count"),
        }
    }
}
