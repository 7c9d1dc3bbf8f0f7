//! What was said a moment ago: a record that waits has the same things said about it every two seconds, for hours.
//!
//! All of it is heard, and the stream keeps it once: what is said again in the same words goes to the stream as a copy of the first
//! message.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bloodraven_messages::latest::{Message, MessageId, Payload};
use bloodraven_types::{Revision, RunId};
use tokio::time::Instant;

/// For how long a message stands for those after it: less than the stream's window for duplicates, in which the first one has to be.
const STANDS: Duration = Duration::from_secs(120);
/// How many messages are remembered before the old ones are looked for.
const MANY: usize = 256;

/// The latest message of each name about each state of a run.
#[derive(Debug, Default)]
pub(crate) struct RecentMessages(Mutex<HashMap<(RunId, Revision, &'static str), Sent>>);

#[derive(Debug)]
struct Sent {
    id: MessageId,
    words: Payload,
    at: Instant,
}

impl RecentMessages {
    /// The id by which the stream is to know the message: its own, or that of the message which it repeats.
    pub(crate) fn kept_as(&self, message: &Message, now: Instant) -> MessageId {
        let id = message.id();
        // The map is whole after every statement, so a thread that panicked leaves nothing half done.
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() >= MANY {
            recent.retain(|_, sent| now.duration_since(sent.at) < STANDS);
        }
        let state = (id.run_id, id.revision, id.name);
        if let Some(first) = recent.get(&state)
            && first.words == message.payload
            && now.duration_since(first.at) < STANDS
        {
            return first.id.clone();
        }
        let sent = Sent {
            id: id.clone(),
            words: message.payload.clone(),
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

    fn waiting(revision: u64, attempt: u64, detail: &str) -> Message {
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

    /// The same words about the same state are a copy of the first message for two minutes; other words, and another state, are not.
    #[test]
    fn the_same_words_are_kept_once() {
        let (recent, begin) = (RecentMessages::default(), Instant::now());
        let kept = |message: Message, after: u64| {
            let id = recent.kept_as(&message, begin + Duration::from_secs(after));
            (id == message.id(), id.attempt)
        };
        assert_eq!(kept(waiting(1, 1, "pdx lags"), 0), (true, 1));
        assert_eq!(kept(waiting(1, 2, "pdx lags"), 2), (false, 1));
        assert_eq!(kept(waiting(1, 3, "pdx lags"), 119), (false, 1));
        assert_eq!(kept(waiting(1, 4, "pdx lags"), 121), (true, 4));
        assert_eq!(kept(waiting(1, 5, "pdx lags"), 123), (false, 4));
        assert_eq!(kept(waiting(1, 6, "pdx is down"), 125), (true, 6));
        assert_eq!(kept(waiting(2, 7, "pdx is down"), 127), (true, 7));
    }
}
