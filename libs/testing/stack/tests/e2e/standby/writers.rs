//! A source on which some accounts ignore `read_only`.

use std::time::Duration;

use bloodraven_stack::lab::{MysqlAccount, connect};
use bloodraven_stack::{Component, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::source::SourceState;
use mysql_async::prelude::Queryable as _;

use super::{INSERT, STEP_TIMEOUT, advised_statements, count_orders, cut_over, follow};
use crate::fleet::fixture::assert_holds_for;
use crate::support::*;

/// A cutover waits while an account or an earlier session can write, its advice ends that, and a later write is reported.
#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_waits_for_every_writer() -> TestResult {
    let (source, stack) = follow(StackOptions::for_test("writers").with_two_sites()).await?;
    let mut root = source.root().await?;
    root.query_drop("GRANT ALL ON *.* TO app").await?;
    let mut application = connect(&source.lab.mysql_opts_at(source.address()?, MysqlAccount::App)).await?;
    let wait_for_message = async |text: &str| -> TestResult<String> {
        let message = |group: &Group| Some(group.status.source.as_ref()?.cutover.as_ref()?.message.clone());
        let has_text = |group: &Group| message(group).is_some_and(|message| message.contains(text));
        Ok(message(&stack.wait_until(text, STEP_TIMEOUT, has_text).await?).unwrap_or_default())
    };
    cut_over(&stack, &[], 0, "requested the cutover").await?;
    root.query_drop("SET GLOBAL read_only = ON").await?;
    let is_standby = async || Ok(writable_sites(&stack).await?.is_empty());
    assert_holds_for("the wait", Duration::from_secs(3), is_standby).await?;
    let message = wait_for_message("read_only does not stop 'app'@'%', 'root'@'%', 'root'@'localhost'").await?;
    application.query_drop(INSERT).await?;

    root.query_drop(advised_statements(&message)?).await?;
    // The group has a root of its own, which the advice therefore leaves out.
    root.query_drop("SET sql_log_bin = 0; REVOKE SUPER, CONNECTION_ADMIN ON *.* FROM root@localhost")
        .await?;
    root.disconnect().await?;
    let kill = format!("KILL {};", application.id());
    let message = wait_for_message(&kill).await?;
    application.query_drop(INSERT).await?;
    assert!(advised_statements(&message)?.contains(&kill), "{message}");
    application.disconnect().await?;
    stack.wait_for_source(SourceState::CutOver).await?;
    let primary = stack.wait_until_settled().await?;
    assert_eq!(count_orders(&mut stack.lab().mysql(&primary).await?).await?, Some(3));

    let mut root = source.root().await?;
    root.query_drop("SET GLOBAL read_only = OFF; FLUSH STATUS").await?;
    let before: Option<String> = root.query_first("SELECT @@GLOBAL.gtid_executed").await?;
    root.query_drop(INSERT).await?;
    let late: Option<String> = root
        .exec_first("SELECT GTID_SUBTRACT(@@GLOBAL.gtid_executed, ?)", (before,))
        .await?;
    let late = format!(
        "1 transaction after the cutover, which the group lacks: {}.",
        late.unwrap_or_default()
    );
    wait_for_event(&stack, "FormerSourceWritten", &late).await?;
    let metric = "bloodraven_former_source_transactions";
    stack
        .wait_for_counter(Component::TopologyManager, metric, &[], 1)
        .await?;
    eventually("the verdict", STEP_TIMEOUT, async || {
        let (_, status) = plugin(&stack, &["status", "orders"]).await?;
        Ok((status.contains("Degraded") && status.contains("after the cutover")).then_some(()))
    })
    .await?;
    patch_spec(&stack, &serde_json::json!({ "source": null })).await?;
    let is_healthy = |group: &Group| {
        group
            .status
            .conditions
            .iter()
            .any(|condition| condition.reason == "Healthy")
    };
    stack
        .wait_until("the end of the watch", STEP_TIMEOUT, is_healthy)
        .await?;
    Ok(stack.down().await?)
}
