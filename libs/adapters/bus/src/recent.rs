//! Deduplicates repeated messages. A waiting run can produce the same messages every two seconds for hours.
//!
//! Subscribers receive all of them, but the stream stores only the first: a repeat with the same payload is published
//! with the first message's id.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bloodraven_messages::v1::{Message, MessageId, Payload};
use bloodraven_types::{Revision, RunId};
use tokio::time::Instant;

/// How long repeats reuse a message's id. Must be shorter than the stream's duplicate window.
const ID_REUSE_WINDOW: Duration = Duration::from_secs(120);
/// The number of entries at which expired ones are pruned.
const PRUNE_THRESHOLD: usize = 256;

/// The latest message of each name about each state of a run.
#[derive(Debug, Default)]
pub(crate) struct RecentMessages(Mutex<HashMap<(RunId, Revision, &'static str), SentMessage>>);

#[derive(Debug)]
struct SentMessage {
    id: MessageId,
    payload: Payload,
    at: Instant,
}

impl RecentMessages {
    /// The id under which the stream should store the message: its own, or that of the message it repeats.
    pub(crate) fn stream_id(&self, message: &Message, now: Instant) -> MessageId {
        let id = message.id();
        // The map is consistent after every statement, so a poisoned lock is safe to use.
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() >= PRUNE_THRESHOLD {
            recent.retain(|_, sent| now.duration_since(sent.at) < ID_REUSE_WINDOW);
        }
        let state = (id.run_id, id.revision, id.name);
        if let Some(first) = recent.get(&state)
            && first.payload == message.payload
            && now.duration_since(first.at) < ID_REUSE_WINDOW
        {
            return first.id.clone();
        }
        let sent = SentMessage {
            id: id.clone(),
            payload: message.payload.clone(),
            at: now,
        };
        recent.insert(state, sent);
        id
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_types::fact::Waiting;
    use bloodraven_types::{Epoch, Fact, GroupKey, ObjectUid, RunRef, Timestamp, WaitReason};

    use super::*;

    fn wait_message(revision: u64, attempt: u64, detail: &str) -> Message {
        let about = RunRef {
            group: GroupKey::new("default", "orders"),
            uid: ObjectUid::new("6f2a"),
            run_id: "01890a5d-ac96-774b-bcce-b302099a8057".parse().unwrap(),
            revision: Revision::new(revision),
            epoch: Epoch::new(1),
        };
        let fact = Fact::Waiting(Waiting {
            reason: WaitReason::TargetLagging,
            detail: detail.to_owned(),
        });
        Message::fact(
            "test",
            Timestamp::from_unix_seconds(1_776_695_520),
            about,
            attempt,
            fact,
        )
    }

    /// The same payload for the same state reuses the first id for two minutes. A different payload or state gets its
    /// own.
    #[test]
    fn the_same_words_are_kept_once() {
        let (recent, begin) = (RecentMessages::default(), Instant::now());
        let kept = |message: Message, after: u64| {
            let id = recent.stream_id(&message, begin + Duration::from_secs(after));
            (id == message.id(), id.attempt)
        };
        assert_eq!(kept(wait_message(1, 1, "pdx lags"), 0), (true, 1));
        assert_eq!(kept(wait_message(1, 2, "pdx lags"), 2), (false, 1));
        assert_eq!(kept(wait_message(1, 3, "pdx lags"), 119), (false, 1));
        assert_eq!(kept(wait_message(1, 4, "pdx lags"), 121), (true, 4));
        assert_eq!(kept(wait_message(1, 5, "pdx lags"), 123), (false, 4));
        assert_eq!(kept(wait_message(1, 6, "pdx is down"), 125), (true, 6));
        assert_eq!(kept(wait_message(2, 7, "pdx is down"), 127), (true, 7));
    }
}
