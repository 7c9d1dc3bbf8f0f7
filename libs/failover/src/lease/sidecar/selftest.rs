//! Whether the site could be made primary: the path of the lease, gone as far as it can be without holding it.

use std::time::Duration;

use bloodraven_types::MonotonicTime;

use super::messages::NoLook;
use crate::lease::{FenceCause, GuardTimeout, Holder, ServerState};

/// How often the path is rehearsed once it is sound, and before.
pub(super) const REHEARSE_EVERY: Duration = Duration::from_secs(30);
/// How often while it is not.
pub(super) const REHEARSE_AGAIN: Duration = Duration::from_secs(1);

/// What is known of the path.
#[derive(Clone, Debug, Default)]
pub(super) struct SelfTest {
    /// What the last rehearsed write came to; nothing yet.
    pub(super) rehearsed: Option<Result<(), String>>,
    /// Privileges that the account lacks; nothing yet.
    pub(super) missing_privileges: Option<Vec<&'static str>>,
    /// Whether the guard's lock was held at the last attempt.
    pub(super) guard_held: bool,
    /// Why the latest look at the server has failed.
    pub(super) failed_look: Option<NoLook>,
    /// The server was writable when it was first seen after its end: it does not boot read-only.
    pub(super) boots_writable: bool,
}

impl SelfTest {
    /// Everything that is wrong, as text; nothing when the site can be made primary.
    pub(super) fn problems(&self, holder: Option<&Holder>, now: MonotonicTime) -> Vec<String> {
        let mut problems = Vec::new();
        let Some(holder) = holder else {
            problems.push("the group has not been read yet".to_owned());
            return problems;
        };
        match &self.rehearsed {
            None => problems.push("writing the lease has not been rehearsed yet".to_owned()),
            Some(Err(error)) => problems.push(error.clone()),
            Some(Ok(())) => {}
        }
        match &self.missing_privileges {
            None => problems.push("the account's privileges are not known yet".to_owned()),
            Some(missing) if !missing.is_empty() => {
                problems.push(format!("the account lacks {}", missing.join(" and ")));
            }
            Some(_) => {}
        }
        if self.boots_writable {
            problems
                .push("the server was writable right after its start; it must boot with super_read_only=ON".to_owned());
        }
        if let Some(since) = holder.no_news_since() {
            problems.push(format!("no news of the lease for {:?}", now.since(since)));
        }
        match (holder.standing(), holder.guard_timeout(now)) {
            (ServerState::Unseen | ServerState::Gone { .. }, _) => problems.push(self.why_unseen()),
            // A fence of a server that is away goes on until the server is back.
            (ServerState::Fencing(_), _) if self.failed_look.is_some() => problems.push(self.why_unseen()),
            (ServerState::Fencing(fencing), _) => {
                problems.push(format!("the server is being fenced: {}", in_words(&fencing.cause)));
            }
            (ServerState::ReadOnly { .. } | ServerState::Writable { .. }, GuardTimeout::Seconds(_))
                if !self.guard_held =>
            {
                problems.push("the guard's lock is not held".to_owned());
            }
            (
                ServerState::ReadOnly { .. } | ServerState::Writable { .. },
                GuardTimeout::Seconds(_) | GuardTimeout::Nothing,
            ) => {}
        }
        problems
    }

    /// A refusal is told in the server's words, so that an administrator can mend the account.
    fn why_unseen(&self) -> String {
        match &self.failed_look {
            Some(NoLook::Refused(refusal)) => refusal.clone(),
            Some(NoLook::Gone | NoLook::Silent) | None => "the server beside the sidecar does not answer".to_owned(),
        }
    }
}

fn in_words(cause: &FenceCause) -> &'static str {
    match cause {
        FenceCause::DeadlinePassed => "its write lease was not renewed in time",
        FenceCause::NotOurs { .. } => "it does not hold the write lease",
        FenceCause::NoCandidate => "its site is no PrimaryCandidate",
    }
}
