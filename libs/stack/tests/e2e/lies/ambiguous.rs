//! Writes of which it is not known whether they were taken.

use std::time::Duration;

use bloodraven_stack::Stack;
use bloodraven_stack::lab::HttpFault;

use crate::lies::scene::{WRITES, Written, played, settlements};
use crate::support::{TestResult, judge};

/// How long a run may take of which one write is settled by a look and a token.
const QUICK: Duration = Duration::from_secs(20);
/// How long a run may take of which one write is waited for to its timeout.
const SLOW: Duration = Duration::from_secs(40);
/// Writes whose connection is cut at once: the request is lost, its reply is, or it commits a little or much later.
const CUTS: [HttpFault; 4] = [
    HttpFault::CutRequest,
    HttpFault::CutReply,
    HttpFault::LateCommit(Duration::from_millis(8)),
    HttpFault::LateCommit(Duration::from_millis(400)),
];
/// Silence, before and after the fence and at the end. The client gives up after ten seconds.
const SILENCES: [(Written, HttpFault); 4] = [
    (Written::Phase("Fencing"), HttpFault::DropReply),
    (Written::Phase("Draining"), HttpFault::DropRequest),
    (
        Written::Phase("Promoting"),
        HttpFault::LateReply(Duration::from_secs(3)),
    ),
    (Written::Phase("Succeeded"), HttpFault::DropReply),
];

/// Every write of a run, each lost on its way, unheard, and committed after its sender has looked: the run ends as if
/// nothing had been, nothing is done twice, and each time the writer of the record proves first what became of the write.
/// A write that commits late finds that it can not.
/// spec: PF-DUR-02, PF-CLM-06, PF-PUB-01
pub(super) async fn a_write_of_unknown_fate_changes_no_outcome(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;
    let cuts = WRITES.iter().flat_map(|write| CUTS.map(|fault| (*write, fault, QUICK)));
    let silences = SILENCES.map(|(write, fault)| (write, fault, SLOW));
    for (write, fault, limit) in cuts.chain(silences) {
        let before = settlements(stack);
        let done = played(stack, write.rule(fault).times(1), limit).await;
        let (rule, took) = done.map_err(|error| format!("{write:?} with {fault:?}: {error}"))?;
        println!("{write:?} {fault:?}: ended after {took:?}");
        assert_eq!(rule.hits(), 1, "{write:?} with {fault:?} was not met");
        let late = matches!(fault, HttpFault::LateReply(_));
        assert!(
            late || settlements(stack) > before,
            "{write:?} with {fault:?} was not settled"
        );
    }
    judge(stack, ledger).await?;
    Ok(())
}
