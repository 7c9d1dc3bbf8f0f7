//! The application's scheduled MySQL events, which move with the primary role.

use std::time::Duration;

use bloodraven_stack::lab::{HttpFault, HttpRule};
use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::Group;
use mysql_async::prelude::Queryable;
use serde_json::json;

use crate::deployment::patch_status;
use crate::support::{
    RUN_TIMEOUT, TestResult, application, as_root, eventually, executed_gtids, outcome_and_reason, run_failover,
    verify_ledger, wait_for_event, wait_until_active,
};

/// How long the events may stay disabled after a promotion.
const EVENT_HANDOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// A scheduled event fires only on the current primary through failovers and failbacks, and creates no errant
/// transaction.
///
/// An event that was disabled on the primary stays disabled, although replicas show both kinds alike. An event that the
/// controllers may not enable is reported. The event also keeps firing if the role returns before the handover is
/// recorded, and after a recorded handover was interrupted.
/// report: B75
#[tokio::test(flavor = "multi_thread")]
async fn events_fire_only_on_the_primary() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("events").with_api_faults()).await?;
    let ledger = stack.start_ledger().await?;
    wait_until_active(&stack, "iad").await?;
    let statements = [
        "CREATE TABLE app.ticks (id BIGINT AUTO_INCREMENT PRIMARY KEY, server INT, event VARCHAR(9))",
        "CREATE EVENT app.tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO app.ticks (server, event) VALUES (@@server_id, 'tick')",
        "CREATE EVENT app.off ON SCHEDULE EVERY 1 SECOND DISABLE DO INSERT INTO app.ticks (server, event) VALUES (@@server_id, 'off')",
    ];
    as_application(&stack, &statements).await?;
    as_root(
        &stack,
        "iad",
        &["CREATE EVENT app.ofroot ON SCHEDULE EVERY 1 HOUR DO DO 0"],
    )
    .await?;
    wait_for_recorded_events(&stack, "iad", &["app.ofroot", "app.tick"]).await?;

    wait_for_event_rows(&stack, "iad").await?;
    fail_over_to(&stack, "iad", "pdx").await?;
    wait_for_recorded_events(&stack, "pdx", &["app.ofroot", "app.tick"]).await?;
    fail_over_to(&stack, "pdx", "iad").await?;
    wait_for_recorded_events(&stack, "iad", &["app.ofroot", "app.tick"]).await?;

    as_root(&stack, "iad", &["DROP ROLE bloodraven_kill"]).await?;
    fail_over_to(&stack, "iad", "pdx").await?;
    wait_for_recorded_events(&stack, "pdx", &["app.tick"]).await?;
    fail_over_to(&stack, "pdx", "iad").await?;
    wait_for_recorded_events(&stack, "iad", &["app.ofroot", "app.tick"]).await?;

    let rule = HttpRule::new(HttpFault::Respond(409)).from(Component::TopologyManager.name());
    let mut unrecorded = stack.api_faults()?.rule(rule.body(r#""enabled":["app.tick"]"#));
    fail_over_to(&stack, "iad", "pdx").await?;
    unrecorded.wait_for_hits(1, EVENT_HANDOVER_TIMEOUT).await?;
    fail_over_to(&stack, "pdx", "iad").await?;

    as_application(&stack, &["ALTER EVENT app.tick DISABLE ON REPLICA"]).await?;
    let intent = json!({ "site": "iad", "disabled": ["app.tick: is about to be switched on"] });
    patch_status(&stack, json!({ "eventSchedule": intent })).await?;
    wait_for_event_rows(&stack, "iad").await?;

    wait_for_event(&stack, "EventsDisabled", "app.ofroot").await?;
    let mut root = stack.lab().mysql("iad").await?;
    let off: Option<u64> = root
        .query_first("SELECT COUNT(*) FROM app.ticks WHERE event = 'off'")
        .await?;
    assert_eq!(off, Some(0), "an event that was switched off has fired");
    root.disconnect().await?;
    // No site has a transaction that the primary lacks.
    stack.wait_until_settled().await?;
    let primary = executed_gtids(&stack, "iad").await?;
    for site in ["pdx", "ord"] {
        let mut root = stack.lab().mysql(site).await?;
        let extra: Option<String> = root
            .exec_first("SELECT GTID_SUBTRACT(@@GLOBAL.gtid_executed, ?)", (&primary,))
            .await?;
        root.disconnect().await?;
        // Any newer transactions originate from the primary.
        let uuid = stack.lab().site("iad")?.server_uuid.clone();
        assert!(
            extra
                .as_ref()
                .is_none_or(|extra| extra.is_empty() || extra.starts_with(&uuid)),
            "{extra:?}"
        );
    }
    verify_ledger(&stack, ledger).await?;
    stack.down().await?;
    Ok(())
}

/// Runs statements at `iad` as the application, which makes it the definer of an event.
async fn as_application(stack: &Stack, statements: &[&str]) -> TestResult {
    let mut session = application(stack, "iad").await?;
    for statement in statements {
        session.query_drop(*statement).await?;
    }
    Ok(session.disconnect().await?)
}

/// Moves the primary role, and waits until the event fires at the new primary alone.
async fn fail_over_to(stack: &Stack, from: &str, to: &str) -> TestResult {
    let run = run_failover(stack, to).await?;
    assert_eq!(outcome_and_reason(&run).map(|end| end.1), Some(None), "{run:#?}");
    let before = count_rows(stack, to, from).await?;
    wait_for_event_rows(stack, to).await?;
    assert_eq!(
        count_rows(stack, to, from).await?,
        before,
        "{from} has fired beside {to}"
    );
    Ok(())
}

/// Waits until the status records these events as enabled on `site`.
async fn wait_for_recorded_events(stack: &Stack, site: &str, enabled: &[&str]) -> TestResult {
    let holds = |group: &Group| {
        let schedule = group.status.event_schedule.as_deref();
        schedule.is_some_and(|schedule| schedule.site.as_str() == site && schedule.enabled == enabled)
    };
    stack
        .wait_until("the schedule on record", EVENT_HANDOVER_TIMEOUT, holds)
        .await?;
    Ok(())
}

/// Waits until the event has inserted two more rows on `site`.
async fn wait_for_event_rows(stack: &Stack, site: &str) -> TestResult {
    let before = count_rows(stack, site, site).await?;
    eventually(
        &format!("the event at {site}"),
        EVENT_HANDOVER_TIMEOUT + RUN_TIMEOUT,
        async || Ok((count_rows(stack, site, site).await? >= before + 2).then_some(())),
    )
    .await
}

/// Counts the rows on `primary` that the event inserted at `site`.
async fn count_rows(stack: &Stack, primary: &str, site: &str) -> TestResult<u64> {
    let server = stack.lab().site(site)?.server_id;
    let mut root = stack.lab().mysql(primary).await?;
    let rows: Option<u64> = root
        .exec_first("SELECT COUNT(*) FROM app.ticks WHERE server = ?", (server,))
        .await?;
    root.disconnect().await?;
    Ok(rows.unwrap_or_default())
}
