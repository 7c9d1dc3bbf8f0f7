//! Decides when the reason for which a request waits is reported again (PF-ADM-12).
//!
//! Servers are probed several times a second, and their responses contain session IDs, durations and counts. Reporting
//! every change of the text would write the status and emit an Event on each probe.

use std::collections::BTreeSet;

use bloodraven_types::enums::Severity;
use bloodraven_types::fact::Waiting;
use bloodraven_types::preflight::Finding;
use bloodraven_types::record::Admission;
use bloodraven_types::{SiteName, WaitReason};

use crate::checks::preflight;

/// A reason to wait, with the causes that identify it if its text can change while they stay the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdmissionWait {
    /// The fact to report.
    pub waiting: Waiting,
    causes: BTreeSet<Cause>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cause {
    kind: &'static str,
    site: Option<SiteName>,
    code: Option<String>,
}

impl AdmissionWait {
    /// The wait for the blocking findings, if there are any.
    pub fn for_findings(findings: &[Finding]) -> Option<Self> {
        let blocking = findings.iter().filter(|finding| finding.severity == Severity::Blocks);
        let causes = blocking.map(|finding| Cause {
            kind: finding.check.as_str(),
            site: finding.site.clone(),
            code: finding.code.clone(),
        });
        Some(Self {
            waiting: preflight::wait_for_findings(findings)?,
            causes: causes.collect(),
        })
    }

    /// A wait whose text contains a measurement. `kind` distinguishes it from other waits with the same reason.
    pub fn with_measurement(waiting: Waiting, kind: &'static str) -> Self {
        let causes = BTreeSet::from([Cause {
            kind,
            site: None,
            code: None,
        }]);
        Self { waiting, causes }
    }

    /// The wait that is in the status. Its causes are known only if it is `last_reported`.
    pub fn from_status(admission: &Admission, last_reported: Option<Self>) -> Option<Self> {
        let waiting = Waiting {
            reason: admission.wait_reason?,
            detail: admission.wait_detail.clone()?,
        };
        let known = last_reported.filter(|last| last.waiting == waiting);
        Some(known.unwrap_or_else(|| waiting.into()))
    }

    /// Whether this is the wait `other`, possibly with other sessions or measurements.
    pub fn is_same_as(&self, other: &Self) -> bool {
        let has_same_causes = !self.causes.is_empty() && self.causes == other.causes;
        self.waiting == other.waiting || (self.waiting.reason == other.waiting.reason && has_same_causes)
    }

    /// Takes the causes of `same`, which a process does not know for a wait that its predecessor reported.
    #[must_use]
    pub fn with_causes_of(self, same: Self) -> Self {
        Self {
            causes: same.causes,
            ..self
        }
    }
}

/// A wait that is identified by its text.
impl From<Waiting> for AdmissionWait {
    fn from(waiting: Waiting) -> Self {
        let causes = BTreeSet::new();
        Self { waiting, causes }
    }
}

/// Whether the status already has this wait.
pub fn is_recorded(admission: &Admission, reason: WaitReason, detail: &str) -> bool {
    admission.wait_reason == Some(reason) && admission.wait_detail.as_deref() == Some(detail)
}

#[cfg(test)]
mod tests {
    use bloodraven_types::enums::Check;

    use super::*;

    fn blockers(check: Check, site: &str, sessions: std::ops::Range<u64>) -> AdmissionWait {
        let finding = |id| {
            Finding::blocks(check, format!("statement {id}"))
                .at(&site.into())
                .of_session(id, "app", id)
        };
        AdmissionWait::for_findings(&sessions.map(finding).collect::<Vec<_>>()).unwrap()
    }

    fn waiting(detail: &str) -> Waiting {
        Waiting {
            reason: WaitReason::TargetNotReady,
            detail: detail.to_owned(),
        }
    }

    /// Other sessions, and more of them, are the same wait; another check or site is not. spec: PF-ADM-12; report: B28
    #[test]
    fn findings_are_compared_by_check_and_site() {
        let first = blockers(Check::FenceWouldBlock, "iad", 1..2);
        assert!(blockers(Check::FenceWouldBlock, "iad", 7..307).is_same_as(&first));
        assert!(!blockers(Check::FenceWouldBlock, "pdx", 1..2).is_same_as(&first));
        assert!(!blockers(Check::BackupLockHeld, "iad", 1..2).is_same_as(&first));
    }

    /// Another text is another wait, unless both texts contain the same kind of measurement. spec: PF-ADM-12
    #[test]
    fn only_measurements_may_change() {
        let measured = |detail, kind| AdmissionWait::with_measurement(waiting(detail), kind);
        assert!(measured("lacks 9", "gap").is_same_as(&measured("lacks 7", "gap")));
        assert!(!measured("9 s", "skew").is_same_as(&measured("lacks 7", "gap")));
        assert!(!AdmissionWait::from(waiting("dc2")).is_same_as(&waiting("dc1").into()));
    }
}
