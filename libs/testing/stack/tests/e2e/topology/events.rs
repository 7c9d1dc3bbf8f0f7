//! The application's scheduled MySQL events, which move with the primary role.

use std::time::Duration;

use bloodraven_stack::lab::{HttpFault, HttpRule};
use bloodraven_stack::{Program, Stack, StackOptions};
use bloodraven_types::Group;
use mysql_async::prelude::Queryable;
use serde_json::json;

use crate::deployment::patch_status;
use crate::support::{RUN, TestResult, application, as_root, ask, end, event, eventually, executed, is_active, judge};

/// How long the events may stay disabled after a promotion.
const HANDED_OVER: Duration = Duration::from_secs(20);

/// A scheduled event fires only on the current primary through failovers and failbacks, and creates no errant
/// transaction.
///
/// An event that was disabled on the primary stays disabled, although replicas show both kinds alike. An event that the
/// controllers may not enable is reported. The event also keeps firing if the role returns before the handover is
/// recorded, and after a recorded handover was interrupted.
/// report: B75
#[tokio::test(flavor = "multi_thread")]
async fn events_fire_at_the_primary_alone() -> TestResult {
    let stack = Stack::up(StackOptions::for_test("events").with_sidecars().with_api_faults()).await?;
    let ledger = stack.start_ledger().await?;
    is_active(&stack, "iad").await?;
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
    is_recorded(&stack, "iad", &["app.ofroot", "app.tick"]).await?;

    fires_at(&stack, "iad").await?;
    moves(&stack, "iad", "pdx").await?;
    is_recorded(&stack, "pdx", &["app.tick"]).await?;
    moves(&stack, "pdx", "iad").await?;
    is_recorded(&stack, "iad", &["app.ofroot", "app.tick"]).await?;

    let rule = HttpRule::new(HttpFault::Answer(409)).from(Program::TopologyManager.name());
    let mut unrecorded = stack.api_faults()?.rule(rule.body(r#""enabled":["app.tick"]"#));
    moves(&stack, "iad", "pdx").await?;
    unrecorded.reached(1, HANDED_OVER).await?;
    moves(&stack, "pdx", "iad").await?;

    as_application(&stack, &["ALTER EVENT app.tick DISABLE ON REPLICA"]).await?;
    let intent = json!({ "site": "iad", "disabled": ["app.tick: is about to be switched on"] });
    patch_status(&stack, json!({ "eventSchedule": intent })).await?;
    fires_at(&stack, "iad").await?;

    event(&stack, "EventsDisabled", "app.ofroot").await?;
    let mut root = stack.lab().mysql("iad").await?;
    let off: Option<u64> = root
        .query_first("SELECT COUNT(*) FROM app.ticks WHERE event = 'off'")
        .await?;
    assert_eq!(off, Some(0), "an event that was switched off has fired");
    root.disconnect().await?;
    // No site has a transaction that the primary lacks.
    stack.settled().await?;
    let primary = executed(&stack, "iad").await?;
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
    judge(&stack, ledger).await?;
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
async fn moves(stack: &Stack, from: &str, to: &str) -> TestResult {
    let run = ask(stack, to).await?;
    assert_eq!(end(&run).map(|end| end.1), Some(None), "{run:#?}");
    let before = rows(stack, to, from).await?;
    fires_at(stack, to).await?;
    assert_eq!(rows(stack, to, from).await?, before, "{from} has fired beside {to}");
    Ok(())
}

/// Waits until the status records these events as enabled on `site`.
async fn is_recorded(stack: &Stack, site: &str, enabled: &[&str]) -> TestResult {
    let holds = |group: &Group| {
        let schedule = group.status.event_schedule.as_deref();
        schedule.is_some_and(|schedule| schedule.site.as_str() == site && schedule.enabled == enabled)
    };
    stack.wait_until("the schedule on record", HANDED_OVER, holds).await?;
    Ok(())
}

/// Waits until the event has inserted two more rows on `site`.
async fn fires_at(stack: &Stack, site: &str) -> TestResult {
    let before = rows(stack, site, site).await?;
    eventually(&format!("the event at {site}"), HANDED_OVER + RUN, async || {
        Ok((rows(stack, site, site).await? >= before + 2).then_some(()))
    })
    .await
}

/// Counts the rows on `primary` that the event inserted at `site`.
async fn rows(stack: &Stack, primary: &str, site: &str) -> TestResult<u64> {
    let server = stack.lab().site(site)?.server_id;
    let mut root = stack.lab().mysql(primary).await?;
    let rows: Option<u64> = root
        .exec_first("SELECT COUNT(*) FROM app.ticks WHERE server = ?", (server,))
        .await?;
    root.disconnect().await?;
    Ok(rows.unwrap_or_default())
}
