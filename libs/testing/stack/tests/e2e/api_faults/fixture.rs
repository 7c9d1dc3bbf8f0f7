//! Consecutive runs on one stack: the group settles before each run and is checked after it.

use std::time::{Duration, Instant};

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_stack::lab::{HttpFault, HttpRule, RuleHandle};
use bloodraven_stack::{Component, Stack, is_followed};
use bloodraven_types::{Group, Outcome, PlannedFailover};

use crate::support::{TestResult, outcome_and_reason, wait_for_run, writable_sites};

/// The message that the status writer logs before it settles an ambiguous write.
pub(crate) const AMBIGUOUS_WRITE_MESSAGE: &str = "planned failover: status write ambiguous; settling";
/// How long the group may take until the next run can begin.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(40);
/// Timeout for the removal of the run's annotations.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(15);

/// The writes of a run without a cache: one for each phase, plus the confirmation that releases the claim.
pub(crate) const WRITES: [RunWrite; 8] = [
    RunWrite::Phase("Admitting"),
    RunWrite::Phase("Fencing"),
    RunWrite::Phase("Draining"),
    RunWrite::Phase("WaitingForLag"),
    RunWrite::Phase("Promoting"),
    RunWrite::Confirmed,
    RunWrite::Phase("Publishing"),
    RunWrite::Phase("Succeeded"),
];

/// One write of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunWrite {
    /// The status with this phase.
    Phase(&'static str),
    /// The annotation that confirms the promotion.
    Confirmed,
}

impl RunWrite {
    /// A rule for this write alone.
    pub(crate) fn rule(self, fault: HttpFault) -> HttpRule {
        let rule = HttpRule::new(fault).from(Component::StatusWriter.name());
        match self {
            Self::Phase(phase) => rule
                .method("PUT")
                .path("/status")
                .body(&format!(r#""phase":"{phase}""#)),
            Self::Confirmed => rule.method("PATCH").body(r#"/planned-failover-confirmed":""#),
        }
    }
}

/// Waits until all other sites replicate from the primary, and returns the primary and the other candidate.
pub(crate) async fn wait_until_settled(stack: &Stack) -> TestResult<(String, &'static str)> {
    let source = stack.active_site().await?;
    let holds = |group: &Group| {
        // Wait for the conditions too, so that their write is not mistaken for one of the next run.
        let has_condition = |kind, status| {
            let mut conditions = group.status.conditions.iter();
            conditions.any(|condition| condition.kind == kind && condition.status == status)
        };
        is_followed(group, &source) && has_condition("Ready", "True") && has_condition("Degraded", "False")
    };
    let what = format!("{source} being active and every other site following it");
    stack.wait_until(&what, SETTLE_TIMEOUT, holds).await?;
    let target = if source == "iad" { "pdx" } else { "iad" };
    Ok((source, target))
}

/// Runs one failover with a fault rule for one write, and checks that it succeeds regardless.
pub(crate) async fn run_with_fault(
    stack: &Stack,
    rule: HttpRule,
    limit: Duration,
) -> TestResult<(RuleHandle, Duration)> {
    let (_, target) = wait_until_settled(stack).await?;
    let rule = stack.api_faults()?.rule(rule);
    let asked = stack.request_failover(target).await?;
    let started = Instant::now();
    let run = wait_for_run(stack, &asked, limit).await?;
    let took = started.elapsed();
    assert_failed_over(stack, &run).await?;
    Ok((rule, took))
}

/// Checks that the run succeeded without warnings, left no claim or annotation, and only its target is writable.
pub(crate) async fn assert_failed_over(stack: &Stack, run: &PlannedFailover) -> TestResult {
    if outcome_and_reason(run) != Some((Outcome::Succeeded, None)) {
        return Err(format!("{run:#?}").into());
    }
    let warnings = run.result.as_ref().map(|result| result.warnings.clone());
    assert_eq!(warnings, Some(Vec::new()), "{run:#?}");
    let is_cleaned_up = |group: &Group| {
        let mut keys = group.annotations.keys();
        claim::holder(group) == Claim::Free
            && !keys.any(|key| key.contains("/planned-failover") && !key.ends_with("-status-fence"))
    };
    let group = stack
        .wait_until(
            "a free claim and no annotation of the run",
            CLEANUP_TIMEOUT,
            is_cleaned_up,
        )
        .await?;
    assert_eq!(
        group.run().map(|run| run.run_id),
        Some(run.run_id),
        "no other run began"
    );
    assert_eq!(writable_sites(stack).await?, [run.target_site.as_str()]);
    Ok(())
}

/// Counts the ambiguous writes that the status writer has had to settle.
pub(crate) fn count_ambiguous_writes(stack: &Stack) -> usize {
    let lines = stack.logs(Component::StatusWriter);
    lines
        .iter()
        .filter(|line| line.message == AMBIGUOUS_WRITE_MESSAGE)
        .count()
}
