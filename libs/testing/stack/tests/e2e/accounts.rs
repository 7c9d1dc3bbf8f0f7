//! `kubectl bloodraven accounts` on real servers.
#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bloodraven_stack::Stack;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder};
use serde_json::{Value, json};

use crate::fleet::fixture::*;
use crate::shared_cluster::apply_group_secret;
use crate::support::executed_gtids;

/// With characters that SQL and JSON escape.
const PASSWORDS: [&str; 3] = ["horse'one\\", "horse\"two é", "horse three"];
const ACCESS_DENIED: u16 = 1045;
const ACCOUNT_LOCKED: u16 = 3118;

async fn start_with_administrator(hint: &str) -> TestResult<Stack> {
    let stack = start(options(hint)).await?;
    let password = &stack.lab().credentials().knot.password;
    std::fs::write(stack.dir().join("password"), password)?;
    let account = format!("CREATE USER deployer IDENTIFIED BY '{password}'");
    as_root(
        &stack,
        IAD,
        &[&account, "GRANT ALL ON *.* TO deployer WITH GRANT OPTION"],
    )
    .await?;
    set_password(&stack, 0).await?;
    Ok(stack)
}

async fn set_password(stack: &Stack, index: usize) -> TestResult {
    apply_group_secret(stack, "reporter", &json!({ "password": PASSWORDS[index] })).await
}

fn reporter(grants: &Value) -> Value {
    json!({ "name": "reporter", "passwordSecret": "reporter", "grants": grants })
}

async fn apply(stack: &Stack, declaration: &Value, flags: &[&str], expected_code: i32) -> TestResult<String> {
    let file = stack.dir().join("accounts.yaml");
    std::fs::write(&file, declaration.to_string())?;
    let file = format!("--file={}", file.display());
    let password = format!("--password-file={}", stack.dir().join("password").display());
    let arguments = [&["accounts", "orders", "--user=deployer", &password, &file], flags].concat();
    let (code, output) = plugin(stack, &arguments).await?;
    assert_eq!(code, Some(expected_code), "{output}");
    assert!(!output.contains("horse"), "{output}");
    Ok(output)
}

/// The server's error, or `None` if the login succeeds or no server responds.
async fn login_error(address: std::net::SocketAddr, index: usize) -> Option<u16> {
    let options = OptsBuilder::default()
        .ip_or_hostname(address.ip().to_string())
        .tcp_port(address.port());
    let options = options
        .user(Some("reporter"))
        .pass(Some(PASSWORDS[index]))
        .prefer_socket(false);
    match Conn::new(options).await {
        Ok(session) => session.disconnect().await.ok().and(None),
        Err(mysql_async::Error::Server(error)) => Some(error.code),
        Err(_) => None,
    }
}

async fn grants(stack: &Stack) -> TestResult<String> {
    let rows: Vec<String> = stack.lab().mysql(IAD).await?.query("SHOW GRANTS FOR reporter").await?;
    Ok(rows.join("\n"))
}

/// The primary follows the declaration, and loses nothing that was not declared. Neither a repetition nor bad input adds a GTID.
#[tokio::test(flavor = "multi_thread")]
async fn accounts_follow_their_declaration() -> TestResult {
    let stack = start_with_administrator("accounts").await?;
    let all = reporter(
        &json!([{ "database": "my_reports", "privileges": ["all"] }, { "database": "*", "privileges": ["PROCESS", "SHOW_ROUTINE"] }]),
    );
    let first = json!({ "databases": ["my_reports"], "users": [all] });
    // As the chart does for the proxy, on a site that has restarted since.
    as_root(&stack, IAD, &["SET sql_log_bin = 0", "CREATE ROLE bloodraven_views"]).await?;
    apply(&stack, &first, &[], 0).await?;
    catch_up(&stack, PDX, IAD).await?;
    let of_proxy: Vec<String> = stack
        .lab()
        .mysql(PDX)
        .await?
        .query("SHOW GRANTS FOR bloodraven_views")
        .await?;
    assert!(
        of_proxy.concat().contains(r"SELECT, SHOW VIEW ON `my\_reports`.*"),
        "{of_proxy:?}"
    );
    assert!(grants(&stack).await?.contains(r"ALL PRIVILEGES ON `my\_reports`.*"));
    assert_eq!(login_error(stack.service(), 0).await, None);

    let before = executed_gtids(&stack, IAD).await?;
    apply(&stack, &first, &[], 0).await?;
    apply(&stack, &json!({ "users": [] }), &["--dry-run"], 0).await?;
    apply(&stack, &json!({ "databases": [] }), &[], 0).await?;
    for (user, cause) in [
        (
            reporter(&json!([{ "database": "*", "privileges": ["PROCES"] }])),
            "\"PROCES\" is not a privilege",
        ),
        (
            json!({ "name": "other", "passwordSecret": "missing" }),
            "Secret missing does not exist",
        ),
        (
            json!({ "name": "deployer", "passwordSecret": "reporter" }),
            "already exists with global privileges",
        ),
    ] {
        let output = apply(&stack, &json!({ "databases": ["unwanted"], "users": [user] }), &[], 1).await?;
        assert!(output.contains(cause), "{output}");
    }
    assert_eq!(executed_gtids(&stack, IAD).await?, before);

    as_root(
        &stack,
        IAD,
        &[
            "GRANT INSERT ON app.* TO reporter",
            r"REVOKE SELECT ON `my\_reports`.* FROM reporter",
        ],
    )
    .await?;
    let reading = json!({ "users": [reporter(&json!([{ "database": "my_reports", "privileges": ["SELECT"] }]))] });
    apply(&stack, &reading, &[], 0).await?;
    let expected = [r"USAGE ON *.*", r"INSERT ON `app`.*", r"SELECT ON `my\_reports`.*"];
    let found = grants(&stack).await?;
    assert!(
        found.lines().count() == 3 && expected.iter().all(|one| found.contains(&format!("GRANT {one}"))),
        "{found}"
    );

    apply(&stack, &json!({ "users": [] }), &[], 0).await?;
    assert_eq!(login_error(stack.service(), 0).await, Some(ACCOUNT_LOCKED));
    as_root(&stack, IAD, &["USE my_reports"]).await?;
    set_password(&stack, 1).await?;
    apply(&stack, &reading, &[], 0).await?;
    assert_eq!(login_error(stack.service(), 0).await, Some(ACCESS_DENIED));
    assert_eq!(login_error(stack.service(), 1).await, None);
    catch_up(&stack, PDX, IAD).await?;
    a_watch_sets_each_password(&stack).await?;
    Ok(stack.down().await?)
}

/// The deadline is shorter than the minute after which the command would look again without a watch.
async fn a_watch_sets_each_password(stack: &Stack) -> TestResult {
    let mut command = stack.kubectl_command()?;
    let flags = [("file", "accounts.yaml"), ("password-file", "password")];
    command.args([
        "bloodraven",
        "accounts",
        "orders",
        "--user=deployer",
        "--passwords-only",
        "--watch",
    ]);
    command.args(flags.map(|(flag, name)| format!("--{flag}={}", stack.dir().join(name).display())));
    let _watch = command.kill_on_drop(true).spawn()?;
    for index in [2, 0] {
        set_password(stack, index).await?;
        let works = async || Ok(login_error(stack.service(), index).await.is_none().then_some(()));
        eventually("the new password", Duration::from_secs(30), works).await?;
    }
    Ok(())
}

/// A client that reconnects ten times a second is never denied through two rotations, although each is repeated and the primary is
/// killed during one. The old password ends with its grace period, also without replicas.
#[tokio::test(flavor = "multi_thread")]
async fn no_login_fails_in_a_rotation() -> TestResult {
    let stack = start_with_administrator("rotation").await?;
    let declaration = json!({ "users": [reporter(&json!([]))] });
    apply(&stack, &declaration, &[], 0).await?;
    let (in_use, service) = (Arc::new(AtomicUsize::new(0)), stack.service());
    let client = tokio::spawn({
        let in_use = Arc::clone(&in_use);
        async move {
            while login_error(service, in_use.load(Ordering::SeqCst)).await != Some(ACCESS_DENIED) {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    });
    for index in [1, 2] {
        set_password(&stack, index).await?;
        let kill = async {
            if index == 2 {
                stack.lab().kill(&mysqld(IAD)).await?;
            }
            TestResult::Ok(())
        };
        tokio::try_join!(apply(&stack, &declaration, &["--passwords-only"], 0), kill)?;
        apply(&stack, &declaration, &[], 0).await?;
        let primary = stack.lab().site(if index == 2 { PDX } else { IAD })?.address();
        assert_eq!(
            [login_error(primary, index - 1).await, login_error(primary, index).await],
            [None; 2]
        );
        in_use.store(index, Ordering::SeqCst);
    }
    // The primary is then alone.
    stack.lab().kill(&mysqld(ORD)).await?;
    let expired = json!({ "users": declaration["users"], "passwordGracePeriod": "1s" });
    let primary = stack.lab().site(PDX)?.address();
    eventually("the end of the old password", SCENARIO_TIMEOUT, async || {
        apply(&stack, &expired, &["--passwords-only"], 0).await?;
        Ok(login_error(primary, 1).await.filter(|code| *code == ACCESS_DENIED))
    })
    .await?;
    assert_eq!(login_error(primary, 2).await, None);
    assert!(!client.is_finished(), "a login was denied");
    client.abort();
    Ok(stack.down().await?)
}
