//! A stack without the controllers: only the servers, the group, kubectl and the plugin.

use std::process::Output;
use std::time::Duration;

use bloodraven_stack::{Stack, StackOptions};

async fn plugin(stack: &Stack, arguments: &[&str]) -> Result<Output, Box<dyn std::error::Error>> {
    let mut command = stack.kubectl_command()?;
    Ok(command.arg("bloodraven").args(arguments).output().await?)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The group is created from the lab's addresses, kubectl can annotate it, and the plugin shows it and rejects invalid
/// requests with the documented exit codes.
/// spec: PF-CLI-01, PF-CLI-02, PF-CLI-03
#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_created_and_annotated() {
    let options = StackOptions {
        programs: Vec::new(),
        ..StackOptions::for_test("stack").without_sidecars()
    };
    let stack = Stack::up(options).await.unwrap();
    let group = stack.read_group().await.unwrap();
    assert_eq!(group.spec.sites.len(), 3);
    assert_eq!(
        group.spec.sites[0].port,
        stack.lab().site("iad").unwrap().address().port()
    );

    let shown = plugin(&stack, &["status", "orders"]).await.unwrap();
    assert!(shown.status.success(), "{}", text(&shown.stderr));
    assert!(
        text(&shown.stdout).contains("Group:          default/orders"),
        "{}",
        text(&shown.stdout)
    );
    let listed = plugin(&stack, &["status", "-A", "-o", "yaml"]).await.unwrap();
    assert!(
        text(&listed.stdout).contains("kind: MysqlFailoverGroup"),
        "{}",
        text(&listed.stdout)
    );
    assert_eq!(
        plugin(&stack, &["promote", "orders", "lhr"])
            .await
            .unwrap()
            .status
            .code(),
        Some(64)
    );
    assert_eq!(
        plugin(&stack, &["ack-planned-failover-hold", "orders"])
            .await
            .unwrap()
            .status
            .code(),
        Some(1)
    );

    let asked = plugin(
        &stack,
        &[
            "promote",
            "orders",
            "pdx",
            "--max-lag-wait",
            "30s",
            "--wait",
            "--timeout",
            "2s",
        ],
    )
    .await
    .unwrap();
    assert_eq!(asked.status.code(), Some(6), "{}", text(&asked.stderr));
    assert!(
        text(&asked.stdout).contains("phase: (requested)"),
        "{}",
        text(&asked.stdout)
    );
    let key = bloodraven_types::annotation::PLANNED_FAILOVER;
    let pending = |group: &bloodraven_types::Group| group.annotation(key) == Some("pdx:maxLagWait=30s");
    stack
        .wait_until("the request", Duration::from_secs(5), pending)
        .await
        .unwrap();
    let again = plugin(&stack, &["promote", "orders", "iad"]).await.unwrap();
    assert_eq!(again.status.code(), Some(1));
    assert!(
        text(&again.stderr).contains("another request is pending"),
        "{}",
        text(&again.stderr)
    );
    stack
        .kubectl(["annotate", "mysqlfailovergroup", "orders", &format!("{key}-")])
        .await
        .unwrap();
    stack.request_failover("pdx").await.unwrap();
    stack.down().await.unwrap();
}

/// A wait that times out reports the last state that it saw.
#[tokio::test(flavor = "multi_thread")]
async fn a_timed_out_wait_reports_the_last_state() {
    let options = StackOptions {
        programs: Vec::new(),
        ..StackOptions::for_test("wait").without_sidecars()
    };
    let stack = Stack::up(options).await.unwrap();
    let error = stack
        .wait_until("an active site", Duration::from_millis(300), |group| {
            group.status.active_site.is_some()
        })
        .await;
    let message = error.unwrap_err().to_string();
    assert!(
        message.contains("waiting for an active site") && message.contains("active_site: None"),
        "{message}"
    );
    stack.down().await.unwrap();
}

/// A test that only drops its stack still fails on a logged error and on a logged password.
#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_stack_checks_its_logs() {
    let stack = Stack::provision(StackOptions::for_test("dropped")).await.unwrap();
    let password = &stack.lab().credentials().app.password;
    let line = serde_json::json!({ "level": "INFO", "msg": password });
    std::fs::write(
        stack.dir().join("bloodraven-fencer-0.log"),
        format!("panicked\n{line}\n"),
    )
    .unwrap();
    let panic = tokio::spawn(async move { drop(stack) }).await.unwrap_err().into_panic();
    let message: &String = panic.downcast_ref().unwrap();
    assert!(
        message.contains("panicked") && message.contains("fencer-0.log"),
        "{message}"
    );
}
