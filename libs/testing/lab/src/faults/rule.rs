//! Rules that select HTTP requests and the faults to inject into them.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use crate::error::LabError;

/// A fault to inject into a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpFault {
    /// The request reaches the server after this delay, even if the client has given up by then.
    Delay(Duration),
    /// The request never reaches the server, and the client waits indefinitely.
    DropRequest,
    /// The server executes the request, but the response is dropped and the client keeps waiting.
    DropReply,
    /// The server executes the request, and the response is delayed by this duration.
    LateReply(Duration),
    /// The connection is closed before the request reaches the server.
    CutRequest,
    /// The server executes the request, and the connection is closed instead of delivering the response.
    CutReply,
    /// The connection is closed immediately, and the request reaches the server after this delay. The request can
    /// therefore commit after the client has checked its outcome.
    LateCommit(Duration),
    /// The proxy responds with a `Status` of this code. The request never reaches the server.
    Respond(u16),
}

/// A fault and the requests that it applies to. A filter that is not set matches every request.
#[derive(Clone, Debug)]
pub struct HttpRule {
    pub(super) from: Option<String>,
    pub(super) methods: Vec<String>,
    pub(super) path: Vec<String>,
    pub(super) body: Vec<String>,
    pub(super) fault: HttpFault,
    pub(super) times: Option<u32>,
}

/// Keeps a rule in effect until the rule is lifted or used up, or the handle is dropped.
#[derive(Debug)]
pub struct RuleHandle {
    id: u64,
    rules: Rules,
    hits: watch::Receiver<u32>,
}

/// The rules of one proxy, in insertion order.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules(Arc<Mutex<Vec<ActiveRule>>>);

#[derive(Debug)]
struct ActiveRule {
    id: u64,
    rule: HttpRule,
    hits: watch::Sender<u32>,
}

/// The parts of a request that rules match on.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestParts<'a> {
    pub(super) from: &'a str,
    pub(super) method: &'a str,
    pub(super) path: &'a str,
    pub(super) body: &'a [u8],
}

impl HttpRule {
    /// Creates a rule that injects `fault` into every request until the rule is lifted.
    #[must_use]
    pub const fn new(fault: HttpFault) -> Self {
        Self {
            from: None,
            methods: Vec::new(),
            path: Vec::new(),
            body: Vec::new(),
            fault,
            times: None,
        }
    }

    /// Matches only requests from this identity.
    #[must_use]
    pub fn from(mut self, identity: &str) -> Self {
        self.from = Some(identity.to_owned());
        self
    }

    /// Matches only this method (`GET`, `PUT`, `PATCH`, …). If called repeatedly, any of the methods matches.
    #[must_use]
    pub fn method(mut self, method: &str) -> Self {
        self.methods.push(method.to_owned());
        self
    }

    /// Matches only requests whose path and query contain `part`. If called repeatedly, all parts must be present.
    #[must_use]
    pub fn path(mut self, part: &str) -> Self {
        self.path.push(part.to_owned());
        self
    }

    /// Matches only requests whose body contains `part`. If called repeatedly, all parts must be present.
    #[must_use]
    pub fn body(mut self, part: &str) -> Self {
        self.body.push(part.to_owned());
        self
    }

    /// Limits the rule to the next `times` matching requests.
    #[must_use]
    pub const fn times(mut self, times: u32) -> Self {
        self.times = Some(times);
        self
    }

    fn matches(&self, request: RequestParts<'_>) -> bool {
        let has = |part: &String| request.body.windows(part.len()).any(|window| window == part.as_bytes());
        self.from.as_ref().is_none_or(|from| from == request.from)
            && (self.methods.is_empty() || self.methods.iter().any(|method| method == request.method))
            && self.path.iter().all(|part| request.path.contains(part))
            && self.body.iter().all(has)
    }
}

impl RuleHandle {
    /// The number of requests that the rule has been applied to.
    #[must_use]
    pub fn hits(&self) -> u32 {
        *self.hits.borrow()
    }

    /// Waits until the rule has been applied to `times` requests.
    ///
    /// # Errors
    /// `FaultNotReached` if `limit` elapses first.
    pub async fn wait_for_hits(&mut self, times: u32, limit: Duration) -> Result<(), LabError> {
        let reached = tokio::time::timeout(limit, self.hits.wait_for(|hits| *hits >= times)).await;
        if matches!(reached, Ok(Ok(_))) {
            return Ok(());
        }
        drop(reached);
        Err(LabError::FaultNotReached {
            wanted: times,
            hits: self.hits(),
            waited: limit,
        })
    }

    /// Removes the rule. Requests that were already dropped are not delivered.
    pub fn remove(self) {}
}

impl Drop for RuleHandle {
    fn drop(&mut self) {
        self.rules.lock().retain(|active| active.id != self.id);
    }
}

impl Rules {
    pub(super) fn add(&self, rule: HttpRule) -> RuleHandle {
        let (sender, hits) = watch::channel(0);
        let mut active = self.lock();
        let id = active.iter().map(|active| active.id).max().map_or(0, |id| id + 1);
        active.push(ActiveRule { id, rule, hits: sender });
        drop(active);
        RuleHandle {
            id,
            rules: self.clone(),
            hits,
        }
    }

    /// The fault of the first rule that matches and is not used up.
    pub(super) fn take(&self, request: RequestParts<'_>) -> Option<HttpFault> {
        let active = self.lock();
        let left = |active: &&ActiveRule| active.rule.times.is_none_or(|times| *active.hits.borrow() < times);
        let found = active.iter().filter(left).find(|active| active.rule.matches(request))?;
        found.hits.send_modify(|hits| *hits = hits.saturating_add(1));
        Some(found.rule.fault)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<ActiveRule>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::{HttpFault, HttpRule, RequestParts, Rules};

    const WRITE: RequestParts<'static> = RequestParts {
        from: "bloodraven-status-writer",
        method: "PUT",
        path: "/apis/x/v1/namespaces/default/groups/orders/status?timeout=10000ms",
        body: br#"{"status":{"plannedFailover":{"phase":"Fencing"}}}"#,
    };

    /// A rule applies only to matching requests, and only until it is used up or lifted. Earlier rules take precedence.
    #[test]
    fn rules_take_what_they_name() {
        let rules = Rules::default();
        let any = HttpRule::new(HttpFault::Respond(500));
        let named = any
            .clone()
            .from("bloodraven-status-writer")
            .method("PATCH")
            .method("PUT");
        let named = named
            .path("/orders/")
            .path("/status")
            .body(r#""phase":"Fencing""#)
            .times(1);
        let handle = rules.add(named);
        let last = rules.add(HttpRule::new(HttpFault::CutReply));
        for other in [
            RequestParts {
                from: "bloodraven-publisher",
                ..WRITE
            },
            RequestParts { method: "GET", ..WRITE },
            RequestParts {
                path: "/apis/x/v1/namespaces/default/groups/orders",
                ..WRITE
            },
            RequestParts { body: b"{}", ..WRITE },
        ] {
            assert_eq!(rules.take(other), Some(HttpFault::CutReply), "{other:?}");
        }
        assert_eq!(rules.take(WRITE), Some(HttpFault::Respond(500)));
        assert_eq!(rules.take(WRITE), Some(HttpFault::CutReply), "the first is used up");
        assert_eq!((handle.hits(), last.hits()), (1, 5));
        last.remove();
        assert_eq!(rules.take(WRITE), None);
    }
}
