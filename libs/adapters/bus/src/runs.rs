//! Reading a run back from the stream, for administrators.

use std::ops::Range;

use async_nats::jetstream::stream::{RawMessageErrorKind, Stream};
use bloodraven_messages::v1::{Message, decode, group_subjects};
use bloodraven_types::{GroupKey, RunId};
use futures::future::try_join_all;
use tracing::debug;

use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::stream::STREAM;

/// Each message takes a round trip, so this many parts of the stream are read at once.
const PARTS: u64 = 64;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Reads all stored messages of a run in stream order, or of all the group's runs if `run_id` is `None`. Messages of
/// other versions are skipped.
///
/// # Errors
/// Fails if the stream cannot be read to the end.
pub async fn read_run(connection: &Connection, group: &GroupKey, run_id: Option<RunId>) -> Result<Vec<Message>> {
    let failed = |action, source| Error::Stream {
        stream: STREAM,
        action,
        source,
    };
    let stream = connection.jetstream.get_stream(STREAM).await;
    let stream = stream.map_err(|error| failed("find it", error.into()))?;
    let messages = read_by_sequence(&stream, &group_subjects(group)).await;
    let mut messages = messages.map_err(|cause| failed("read it to the end", cause))?;
    messages.retain(|message| run_id.is_none_or(|id| id == message.about.run_id));
    Ok(messages)
}

async fn read_by_sequence(stream: &Stream, subjects: &str) -> std::result::Result<Vec<Message>, Cause> {
    let state = &stream.cached_info().state;
    let parts = split(state.first_sequence.max(1)..state.last_sequence + 1).map(|mut part| async move {
        let mut messages = Vec::new();
        while !part.is_empty() {
            let stored = match stream.get_first_raw_message_by_subject(subjects, part.start).await {
                Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => break,
                stored => stored?,
            };
            if part.contains(&stored.sequence) {
                messages.extend(decode_or_skip(&stored.subject, &stored.payload));
            }
            part.start = stored.sequence + 1;
        }
        Ok::<_, Cause>(messages)
    });
    Ok(try_join_all(parts).await?.into_iter().flatten().collect())
}

fn split(all: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let length = all.end.saturating_sub(all.start).div_ceil(PARTS);
    let starts = (0..PARTS).map(move |part| all.start + part * length);
    starts.map(move |start| start..all.end.min(start + length))
}

fn decode_or_skip(subject: &str, payload: &[u8]) -> Option<Message> {
    decode(Some(subject), payload)
        .inspect_err(|error| debug!(%error, subject, "skipped a message that cannot be decoded"))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The parts of a stream cover each sequence number once and in order, whatever its length.
    #[test]
    fn parts_cover_the_stream() {
        for all in [1..1, 1..2, 7..70, 7..71, 7..72, 1_000..9_999] {
            assert!(split(all.clone()).flatten().eq(all));
        }
    }
}
