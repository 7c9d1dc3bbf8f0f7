//! The stream that keeps what was said, for programs that missed it and for administrators.

use std::time::Duration;

use async_nats::jetstream::stream::{Config, DiscardPolicy, Info, RetentionPolicy, StorageType};
use async_nats::jetstream::{ErrorCode, context::CreateStreamErrorKind};
pub use bloodraven_messages::latest::STREAM;
use bloodraven_messages::latest::STREAM_SUBJECTS;
use tracing::{info, warn};

use crate::connection::Connection;
use crate::error::{Error, Result};

/// How long a run can be read back. No program needs it that long; an administrator may look at a run days later.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// A message is repeated under one id for a minute at most; the window is twice that and more.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(180);
/// A run takes some 50 messages of a few KB. This is room for some thousand runs, bounds a group that has messages without end, and fits
/// the smallest volume that an administrator gives a server.
const MAX_BYTES: i64 = 256 * 1024 * 1024;
/// How much of what is said of one group under one name is kept, the latest: a run needs a few of each, and no group that waits, or is
/// flooded, pushes out the history of another.
const MAX_PER_SUBJECT: i64 = 500;
/// How many copies are kept when the cluster has as many servers.
const REPLICAS: usize = 3;

/// Makes the stream, or brings an existing one to what it should be. Can be repeated, and by many at once.
///
/// How often a server writes it to disk is for its own configuration to say. `sync_interval: always` belongs there: by default an
/// acknowledged message may not survive a power loss (report B48). No run depends on it.
///
/// # Errors
/// When JetStream does not answer, or refuses.
pub async fn ensure_stream(connection: &Connection) -> Result<()> {
    match connection.jetstream.get_stream(STREAM).await {
        Ok(stream) => adjust(connection, stream.cached_info()).await,
        Err(_) => create(connection).await,
    }
}

fn wanted(replicas: usize) -> Config {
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
    // How many servers the cluster has is not told to a client; asking for the copies is the way to find out.
    let created = match connection.jetstream.create_stream(wanted(REPLICAS)).await {
        Err(error) if lacks_servers(&error.kind()) => connection.jetstream.create_stream(wanted(1)).await,
        created => created,
    };
    let stream = created.map_err(|error| Error::Stream {
        stream: STREAM,
        action: "make it",
        source: Box::new(error),
    })?;
    let replicas = stream.cached_info().config.num_replicas;
    info!(stream = STREAM, replicas, "made the stream");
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

/// Changes only what differs, and nothing that an administrator may have set on purpose, like more copies. A smaller limit would delete
/// messages, so each limit stays what it is.
async fn adjust(connection: &Connection, info: &Info) -> Result<()> {
    let found = &info.config;
    let mut config = found.clone();
    let wanted = wanted(found.num_replicas);
    config.subjects = wanted.subjects;
    config.duplicate_window = found.duplicate_window.max(wanted.duplicate_window);
    config.allow_direct = true;
    if config != *found {
        let updated = connection.jetstream.update_stream(&config).await;
        updated.map_err(|error| Error::Stream {
            stream: STREAM,
            action: "bring it up to date",
            source: Box::new(error),
        })?;
    }
    if found.num_replicas < REPLICAS {
        // A cluster that has grown since takes the further copies; any other refuses, and that is well.
        config.num_replicas = REPLICAS;
        match connection.jetstream.update_stream(&config).await {
            Ok(_) => {}
            Err(error) if matches!(error.kind(), CreateStreamErrorKind::JetStream(_)) => {}
            Err(error) => warn!(%error, stream = STREAM, "could not ask for more copies"),
        }
    }
    Ok(())
}
