//! Pulls messages from the durable consumer, one request at a time.
//!
//! The client's own pull stream is not used because it hides unanswered requests (report B54).
//!
//! Messages arrive immediately on their subject, so the stream is polled periodically rather than continuously. The
//! stream's copies then arrive in batches instead of interleaved with the originals. Also, messages that a process had
//! not handled when it exited remain available to its successor, instead of being assigned to the dead process until
//! the ack wait expires.

use std::time::Duration;

use async_nats::{Message, StatusCode};
use serde_json::json;
use tokio::time::Instant;
use tracing::warn;

use crate::stream::STREAM;

/// The delay between requests when the consumer is empty. Bounds the latency of a message whose first copy was lost.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a request. The server responds immediately, whether or not it has messages.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Messages per request. They arrive together, and each may be 1 MiB.
const BATCH_SIZE: u32 = 32;
/// How many requests may go unanswered before the stream and consumer are checked.
const MAX_UNANSWERED: u32 = 2;
/// The delay after a transient rejection, such as a leader change.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The requests of one inbox.
#[derive(Debug)]
pub(super) struct Pull {
    inbox: String,
    number: u64,
    state: State,
    unanswered: u32,
}

#[derive(Debug)]
enum State {
    /// The stream and consumer are being checked or recreated.
    Stopped,
    /// The next request is due at this time.
    Due(Instant),
    /// A request is open. `since` is when it was sent or last answered, and `left` messages are outstanding.
    Open { since: Instant, left: u32 },
}

/// The action to take after a response or a timeout.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum PullOutcome {
    /// No action is needed.
    Nothing,
    /// The consumer is unresponsive, sent an unexpected response or was deleted.
    Gone,
}

/// A request to send.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) subject: String,
    pub(super) reply: String,
    pub(super) payload: Vec<u8>,
}

impl Pull {
    pub(super) const fn new(inbox: String) -> Self {
        Self {
            inbox,
            number: 0,
            state: State::Stopped,
            unanswered: 0,
        }
    }

    pub(super) fn start(&mut self, at: Instant) {
        self.unanswered = 0;
        self.state = State::Due(at);
    }

    pub(super) const fn stop(&mut self) {
        self.state = State::Stopped;
    }

    /// Resends an open request, which was lost with the old connection.
    pub(super) const fn on_reconnect(&mut self, now: Instant) {
        if matches!(self.state, State::Open { .. }) {
            self.state = State::Due(now);
        }
    }

    /// When to call [`wake`](Self::wake) next.
    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        match self.state {
            State::Stopped => None,
            State::Due(at) => Some(at),
            State::Open { since, .. } => Some(since + RESPONSE_TIMEOUT),
        }
    }

    /// Handles the timer. An open request has timed out, so a new one becomes due.
    pub(super) fn wake(&mut self, now: Instant) -> PullOutcome {
        if matches!(self.state, State::Open { .. }) {
            self.unanswered += 1;
            self.state = State::Due(now);
            if self.unanswered >= MAX_UNANSWERED {
                return PullOutcome::Gone;
            }
        }
        PullOutcome::Nothing
    }

    /// The next request, when it is time for one.
    pub(super) fn request(&mut self, durable: &str, now: Instant) -> Option<Request> {
        let State::Due(at) = self.state else { return None };
        if at > now {
            return None;
        }
        self.number += 1;
        self.state = State::Open {
            since: now,
            left: BATCH_SIZE,
        };
        let request = json!({ "batch": BATCH_SIZE, "no_wait": true });
        Some(Request {
            subject: format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.{durable}"),
            reply: format!("{}.{}", self.inbox, self.number),
            payload: request.to_string().into_bytes(),
        })
    }

    /// Records a received message. After the last one of a batch, the next request is due.
    pub(super) fn on_message(&mut self, now: Instant) {
        self.unanswered = 0;
        if let State::Open { since, left } = &mut self.state {
            // Measure the timeout from the last message, so that a slow reader is not mistaken for an unresponsive
            // server.
            *since = now;
            *left = left.saturating_sub(1);
            if *left == 0 {
                self.state = State::Due(now);
            }
        }
    }

    /// Handles a status response.
    pub(super) fn on_status(&mut self, status: StatusCode, message: &Message, now: Instant) -> PullOutcome {
        let number = message
            .subject
            .rsplit('.')
            .next()
            .and_then(|number| number.parse::<u64>().ok());
        let State::Open { since, .. } = self.state else {
            return PullOutcome::Nothing;
        };
        if number != Some(self.number) {
            return PullOutcome::Nothing;
        }
        let text = message.description.as_deref().unwrap_or_default();
        self.unanswered = 0;
        self.state = State::Due(now);
        match status {
            StatusCode::TIMEOUT | StatusCode::NOT_FOUND => {
                self.state = State::Due(now + POLL_INTERVAL);
                PullOutcome::Nothing
            }
            StatusCode::NO_RESPONDERS => PullOutcome::Gone,
            StatusCode::REQUEST_TERMINATED if !text.contains("Deleted") => {
                self.state = State::Due(now + RETRY_DELAY);
                PullOutcome::Nothing
            }
            StatusCode::REQUEST_TERMINATED => PullOutcome::Gone,
            StatusCode::IDLE_HEARTBEAT => {
                self.state = State::Open {
                    since,
                    left: BATCH_SIZE,
                };
                PullOutcome::Nothing
            }
            _ => {
                warn!(%status, text, "the consumer rejected the pull request");
                PullOutcome::Gone
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Answers the latest request with "no messages".
    fn respond_no_messages(pull: &mut Pull, now: Instant) -> PullOutcome {
        let message = Message {
            subject: format!("inbox.{}", pull.number).into(),
            reply: None,
            payload: Vec::new().into(),
            headers: None,
            status: Some(StatusCode::NOT_FOUND),
            description: None,
            length: 0,
        };
        pull.on_status(StatusCode::NOT_FOUND, &message, now)
    }

    fn pull_with_open_request(now: Instant) -> Pull {
        let mut pull = Pull::new("inbox".to_owned());
        pull.start(now);
        assert!(pull.request("fencer", now).is_some());
        pull
    }

    /// The next pull follows a full batch immediately, however slowly it is read, and an empty response after a delay.
    #[test]
    fn an_empty_stream_is_asked_once_in_a_while() {
        let mut now = Instant::now();
        let mut pull = pull_with_open_request(now);
        for _ in 0..BATCH_SIZE {
            assert_eq!(pull.next_wakeup(), Some(now + RESPONSE_TIMEOUT));
            now += POLL_INTERVAL;
            assert!(pull.request("fencer", now).is_none(), "one request at a time");
            pull.on_message(now);
        }
        assert!(pull.request("fencer", now).is_some());
        assert_eq!(respond_no_messages(&mut pull, now), PullOutcome::Nothing);
        assert!(pull.request("fencer", now).is_none());
        assert_eq!(pull.next_wakeup(), Some(now + POLL_INTERVAL));
        assert!(pull.request("fencer", now + POLL_INTERVAL).is_some());
    }

    /// Two unanswered requests trigger a check of the stream and consumer. report: B54
    #[test]
    fn silence_is_noticed() {
        let now = Instant::now();
        let mut pull = pull_with_open_request(now);
        let late = now + RESPONSE_TIMEOUT;
        assert_eq!(pull.next_wakeup(), Some(late));
        assert_eq!(pull.wake(late), PullOutcome::Nothing);
        assert!(pull.request("fencer", late).is_some());
        assert_eq!(pull.wake(late + RESPONSE_TIMEOUT), PullOutcome::Gone);
    }
}
