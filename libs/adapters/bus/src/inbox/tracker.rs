//! Tracks in-flight, deferred and handled messages. Of several copies with the same id, the first wins.
//!
//! Deferred messages wait here rather than in the stream, and each group has its own quota, so an unreadable or flooded
//! group does not affect the others (PF-DUR-13).

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_nats::Subject;
use bloodraven_messages::v1::{Message, MessageId};
use bloodraven_types::GroupKey;
use tokio::time::Instant;

use crate::backlog::MAX_SMALL_MESSAGE_BYTES;

/// How many handled ids are remembered. The stream forgets an id after minutes, and a run has about 50.
const MAX_HANDLED_IDS: usize = 8192;
/// How many messages of one group can be in flight, which is more than a run needs. Excess messages are dropped and
/// resent by the component that awaits a response.
pub(super) const MAX_PER_GROUP: usize = 64;
/// The byte budget for in-flight messages larger than [`MAX_SMALL_MESSAGE_BYTES`]. Excess messages are also dropped and resent.
const MAX_LARGE_BYTES: usize = 16 << 20;
/// How long a message can be deferred in total. By then the status writer has resent whatever the record still needs.
const DEFER_TIMEOUT: Duration = Duration::from_secs(60);

/// What to do with a copy of a message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// This is the first copy: deliver it.
    Deliver,
    /// The message is being handled or is deferred.
    InFlight,
    /// The message was already handled or exceeds a quota: only acknowledge the stream's copy.
    Discard,
}

/// A message without an outcome.
#[derive(Debug)]
struct InFlightMessage {
    message: Arc<Message>,
    /// The bytes counted against [`MAX_LARGE_BYTES`].
    bytes: usize,
    /// The reply subjects of the stream's copies received so far.
    replies: Vec<Subject>,
    /// The arrival sequence number.
    number: u64,
    since: Instant,
    /// When a deferred message is due.
    until: Option<Instant>,
}

/// The delivery state of one inbox. It reads no clock and does no I/O.
#[derive(Debug, Default)]
pub(super) struct DeliveryTracker {
    held: HashMap<MessageId, InFlightMessage>,
    per_group: HashMap<GroupKey, usize>,
    /// Deferred messages, ordered by due time.
    deferred: BTreeSet<(Instant, MessageId)>,
    /// How much of [`MAX_LARGE_BYTES`] is taken.
    bytes: usize,
    arrivals: u64,
    handled: HashSet<MessageId>,
    handled_in_order: VecDeque<MessageId>,
}

impl DeliveryTracker {
    /// How many messages are without an outcome.
    pub(super) fn in_flight_count(&self) -> usize {
        self.held.len()
    }

    /// The reply subjects for progress acknowledgements.
    pub(super) fn reply_subjects(&self) -> Vec<Subject> {
        self.held.values().flat_map(|held| &held.replies).cloned().collect()
    }

    /// Records a received copy of `size` bytes. `reply` is set if the copy came from the stream.
    pub(super) fn record_copy(
        &mut self,
        message: &Arc<Message>,
        size: usize,
        reply: Option<Subject>,
        now: Instant,
    ) -> Verdict {
        let id = message.id();
        if self.handled.contains(&id) {
            return Verdict::Discard;
        }
        if let Some(known) = self.held.get_mut(&id) {
            // The stream can hold a message twice if it was recreated or the retry came late. Each copy needs an
            // acknowledgement.
            known.replies.extend(reply);
            return Verdict::InFlight;
        }
        let bytes = if size > MAX_SMALL_MESSAGE_BYTES { size } else { 0 };
        if self.bytes + bytes > MAX_LARGE_BYTES {
            return Verdict::Discard;
        }
        let per_group = self.per_group.entry(message.about.group.clone()).or_default();
        if *per_group >= MAX_PER_GROUP {
            return Verdict::Discard;
        }
        *per_group += 1;
        self.bytes += bytes;
        self.arrivals += 1;
        let held = InFlightMessage {
            message: Arc::clone(message),
            bytes,
            replies: reply.into_iter().collect(),
            number: self.arrivals,
            since: now,
            until: None,
        };
        self.held.insert(id, held);
        Verdict::Deliver
    }

    /// Marks the message as handled and returns the subjects to acknowledge.
    pub(super) fn mark_done(&mut self, id: &MessageId) -> Vec<Subject> {
        let Some(held) = self.held.remove(id) else {
            return Vec::new();
        };
        self.bytes -= held.bytes;
        let group = &held.message.about.group;
        if let Some(per_group) = self.per_group.get_mut(group) {
            *per_group = per_group.saturating_sub(1);
            if *per_group == 0 {
                self.per_group.remove(group);
            }
        }
        if let Some(until) = held.until {
            self.deferred.remove(&(until, id.clone()));
        }
        if self.handled.insert(id.clone()) {
            self.handled_in_order.push_back(id.clone());
            if self.handled_in_order.len() > MAX_HANDLED_IDS
                && let Some(oldest) = self.handled_in_order.pop_front()
            {
                self.handled.remove(&oldest);
            }
        }
        held.replies
    }

    /// Defers the message by `delay`. Only the latest deferred message per group and name is kept, and only for a
    /// limited time. Returns the subjects to acknowledge for the messages that are dropped.
    pub(super) fn defer(&mut self, id: &MessageId, delay: Duration, now: Instant) -> Vec<Subject> {
        let Some(held) = self.held.get_mut(id) else {
            return Vec::new();
        };
        let until = now + delay;
        held.until = Some(until);
        let (given_up, group) = (
            now.duration_since(held.since) >= DEFER_TIMEOUT,
            held.message.about.group.clone(),
        );
        self.deferred.insert((until, id.clone()));
        if given_up {
            return self.mark_done(id);
        }
        let mut alike: Vec<(u64, MessageId)> = self
            .held
            .iter()
            .filter(|(other, held)| held.until.is_some() && other.name == id.name && held.message.about.group == group)
            .map(|(other, held)| (held.number, other.clone()))
            .collect();
        alike.sort_by_key(|(number, _)| *number);
        alike.pop();
        alike.iter().flat_map(|(_, older)| self.mark_done(older)).collect()
    }

    /// When the next deferred message is due.
    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        self.deferred.first().map(|(until, _)| *until)
    }

    /// Takes the next deferred message that is due.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<Arc<Message>> {
        self.next_wakeup().filter(|until| *until <= now)?;
        let (_, id) = self.deferred.pop_first()?;
        let held = self.held.get_mut(&id)?;
        held.until = None;
        Some(Arc::clone(&held.message))
    }

    /// Releases all in-flight messages and returns their reply subjects.
    pub(super) fn release_all(&mut self) -> Vec<Subject> {
        self.deferred.clear();
        self.per_group.clear();
        self.bytes = 0;
        self.held.drain().flat_map(|(_, held)| held.replies).collect()
    }
}

#[cfg(test)]
mod tests {
    use bloodraven_types::fact::Requested;
    use bloodraven_types::{Epoch, Fact, ObjectUid, Revision, RunRef, Timestamp};

    use super::*;

    fn message(group: &str, attempt: u64) -> Arc<Message> {
        let about = RunRef {
            group: GroupKey::new("default", group),
            uid: ObjectUid::new("6f2a"),
            run_id: "01890a5d-ac96-774b-bcce-b302099a8057".parse().unwrap(),
            revision: Revision::new(1),
            epoch: Epoch::new(1),
        };
        let fact = Fact::Requested(Requested {
            value: "pdx".to_owned(),
        });
        let time = Timestamp::from_unix_seconds(1_776_695_520);
        Arc::new(Message::fact("test", time, about, attempt, fact))
    }

    fn reply(text: &str) -> Option<Subject> {
        Some(Subject::from(text))
    }

    /// Of several copies the first is delivered, and the stream's copy is acknowledged once it is handled. report: B52
    #[test]
    fn the_first_copy_wins() {
        let (mut tracker, now) = (DeliveryTracker::default(), Instant::now());
        let (first, second) = (message("orders", 1), message("orders", 2));
        assert_eq!(tracker.record_copy(&first, 500, None, now), Verdict::Deliver);
        assert_eq!(tracker.record_copy(&first, 500, None, now), Verdict::InFlight);
        assert_eq!(tracker.record_copy(&first, 500, reply("ack"), now), Verdict::InFlight);
        assert_eq!(
            tracker.record_copy(&first, 500, reply("other ack"), now),
            Verdict::InFlight
        );
        assert_eq!(tracker.mark_done(&first.id()), ["ack", "other ack"].map(Subject::from));
        assert_eq!(tracker.record_copy(&first, 500, reply("again"), now), Verdict::Discard);
        assert_eq!(tracker.record_copy(&second, 500, None, now), Verdict::Deliver);
    }

    /// A deferred message is redelivered when due, regardless of copies that arrive earlier, and is eventually given
    /// up.
    #[test]
    fn what_is_put_off_comes_back() {
        let (mut tracker, mut now) = (DeliveryTracker::default(), Instant::now());
        let (delay, message) = (Duration::from_secs(2), message("orders", 1));
        assert_eq!(tracker.record_copy(&message, 500, None, now), Verdict::Deliver);
        let mut times = 0;
        while tracker.in_flight_count() > 0 {
            let answers = tracker.defer(&message.id(), delay, now);
            assert_eq!(
                tracker.record_copy(&message, 500, None, now),
                if answers.is_empty() {
                    Verdict::InFlight
                } else {
                    Verdict::Discard
                }
            );
            if times == 0 {
                assert_eq!(tracker.record_copy(&message, 500, reply("ack"), now), Verdict::InFlight);
            }
            assert!(tracker.pop_due(now).is_none());
            now += delay;
            times += 1;
            let again = tracker.pop_due(now).map(|message| message.id());
            assert_eq!(again, (tracker.in_flight_count() > 0).then(|| message.id()));
        }
        assert_eq!(times, 31, "60 s");
    }

    /// Facts that cannot be handled yet do not pile up: only the latest of each name is kept. Each group has its own
    /// quota.
    /// spec: X-ORD-01, PF-DUR-13
    #[test]
    fn no_group_takes_the_room_of_another() {
        let (mut tracker, now) = (DeliveryTracker::default(), Instant::now());
        let mut answered = 0;
        for attempt in 0..1000 {
            let message = message("broken", attempt);
            assert_eq!(tracker.record_copy(&message, 500, reply("ack"), now), Verdict::Deliver);
            answered += tracker.defer(&message.id(), Duration::from_secs(1), now).len();
        }
        assert_eq!((tracker.in_flight_count(), answered), (1, 999));
        assert_eq!(tracker.pop_due(now + Duration::from_secs(1)).unwrap().attempt, 999);
        let flood: Vec<_> = (1000..2000).map(|attempt| message("flooded", attempt)).collect();
        let taken = flood
            .iter()
            .filter(|message| tracker.record_copy(message, 500, None, now) == Verdict::Deliver)
            .count();
        assert_eq!(taken, MAX_PER_GROUP);
        assert_eq!(
            tracker.record_copy(&message("orders", 2000), 500, None, now),
            Verdict::Deliver
        );
        tracker.mark_done(&flood[0].id());
        assert_eq!(tracker.record_copy(&flood[999], 500, None, now), Verdict::Deliver);
    }

    /// The set of handled ids is bounded.
    #[test]
    fn the_memory_is_bounded() {
        let (mut tracker, now) = (DeliveryTracker::default(), Instant::now());
        for attempt in 0..=u64::try_from(MAX_HANDLED_IDS).unwrap() {
            let message = message("orders", attempt);
            tracker.record_copy(&message, 500, None, now);
            tracker.mark_done(&message.id());
        }
        assert_eq!(tracker.handled.len(), MAX_HANDLED_IDS);
        assert_eq!(
            tracker.record_copy(&message("orders", 0), 500, None, now),
            Verdict::Deliver
        );
        assert_eq!(
            tracker.record_copy(&message("orders", 1), 500, None, now),
            Verdict::Discard
        );
    }

    /// Large messages share a byte budget that is freed when they are handled. Small messages do not count against it.
    #[test]
    fn large_messages_take_no_room_of_small_ones() {
        let (mut tracker, now) = (DeliveryTracker::default(), Instant::now());
        let [first, second, small] = [1, 2, 3].map(|attempt| message("orders", attempt));
        assert_eq!(
            tracker.record_copy(&first, MAX_LARGE_BYTES, None, now),
            Verdict::Deliver
        );
        assert_eq!(
            tracker.record_copy(&second, MAX_SMALL_MESSAGE_BYTES + 1, None, now),
            Verdict::Discard
        );
        assert_eq!(
            tracker.record_copy(&small, MAX_SMALL_MESSAGE_BYTES, None, now),
            Verdict::Deliver
        );
        tracker.mark_done(&first.id());
        assert_eq!(
            tracker.record_copy(&second, MAX_LARGE_BYTES, None, now),
            Verdict::Deliver
        );
    }
}
