//! Maximum-size objects and floods on the bus: the controllers keep working within the chart's memory limit.

use std::time::Duration;

use bloodraven_messages::v1::{Message, encode};
use bloodraven_stack::{Component, Stack};
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::fact::Requested;
use bloodraven_types::{Epoch, Fact, GroupKey, Outcome, Revision, RunId, RunRef};
use serde_json::{Value, json};

use crate::support::{
    TestResult, now, outcome_and_reason, verify_ledger, wait_for_event, wait_for_request_removal, wait_for_run,
};

const KIB: usize = 1024;
/// `resources.limits.memory` of the chart, in KiB.
const MEMORY_LIMIT_KIB: usize = 256 * KIB;
/// Unoptimised controllers first work through the flood, and parse the large status after each write.
const RUN_TIMEOUT: Duration = Duration::from_secs(180);

/// A 255 KiB annotation is rejected with a short message, and failovers succeed after floods of facts and with a status
/// over 1 MiB, all within the chart's memory limit. `pdx` must be the primary at the start.
pub(crate) async fn large_inputs_stay_within_the_memory_limit(stack: &Stack) -> TestResult {
    let ledger = stack.start_ledger().await?;

    let annotations = json!({ PLANNED_FAILOVER: "x".repeat(255 * KIB) });
    patch(stack, &[], &json!({ "metadata": { "annotations": annotations } })).await?;
    wait_for_request_removal(stack).await?;
    let refusal = wait_for_event(stack, "PlannedFailoverRejected", "512").await?;
    assert!(format!("{refusal:?}").len() < 4 * KIB, "{refusal:?}");

    for (count, size) in [(10_000, 3), (500, 900 * KIB)] {
        flood(stack, count, size).await?;
    }
    fail_over_to(stack, "iad").await?;

    let mut conditions = serde_json::to_value(stack.read_group().await?.status.conditions)?;
    conditions
        .as_array_mut()
        .ok_or("no list")?
        .extend((0..36).map(|number| {
            json!({
                "type": format!("Foreign{number}"), "status": "True", "reason": "Large",
                "message": "x".repeat(32 * KIB), "lastTransitionTime": "2026-04-20T14:32:12Z",
            })
        }));
    patch(
        stack,
        &["--subresource=status"],
        &json!({ "status": { "conditions": conditions } }),
    )
    .await?;
    fail_over_to(stack, "pdx").await?;

    verify_ledger(stack, ledger).await?;
    Ok(())
}

/// Applies the patch from a file, because it is too large for a command line.
async fn patch(stack: &Stack, flags: &[&str], patch: &Value) -> TestResult {
    let file = stack.dir().join("patch.json");
    std::fs::write(&file, patch.to_string())?;
    let file = format!("--patch-file={}", file.display());
    let command = ["patch", "mysqlfailovergroup", "orders", "--type=merge", &file];
    stack.kubectl(command.iter().chain(flags)).await?;
    Ok(())
}

/// Publishes requests without a matching annotation: every tenth for the group, the rest for nonexistent groups.
async fn flood(stack: &Stack, count: u64, size: usize) -> TestResult {
    let (group, client) = (stack.read_group().await?, stack.bus().client());
    for number in 0..count {
        let invented = GroupKey::new("default", format!("invented-{size}-{number}"));
        let about = RunRef {
            group: if number % 10 == 0 { group.key.clone() } else { invented },
            uid: group.uid.clone(),
            run_id: RunId::UNKNOWN,
            revision: Revision::new(count),
            epoch: Epoch::default(),
        };
        let fact = Fact::Requested(Requested {
            value: "x".repeat(size),
        });
        let message = Message::fact("test", now(), about, number, fact);
        client.publish(message.subject(), encode(&message)?.into()).await?;
    }
    Ok(client.flush().await?)
}

async fn fail_over_to(stack: &Stack, target: &str) -> TestResult {
    let asked = stack.request_failover(target).await?;
    let run = wait_for_run(stack, &asked, RUN_TIMEOUT).await;
    for component in Component::ALL {
        let pid = stack.pids(component).pop().ok_or("it has ended")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let peak: usize = peak.ok_or("no peak")?.trim_end_matches("kB").trim().parse()?;
        println!("{component}: peak {} MiB", peak / KIB);
        assert!(peak < MEMORY_LIMIT_KIB, "{component} has needed {} MiB", peak / KIB);
    }
    let run = run?;
    assert_eq!(outcome_and_reason(&run), Some((Outcome::Succeeded, None)), "{run:#?}");
    Ok(())
}
