//! `kubectl bloodraven prepare` turns new servers into a group that passes `doctor`.

use std::path::Path;
use std::time::Duration;

use bloodraven_stack::lab::{Account, MysqlAccount};
use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::Outcome;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder};
use serde_json::json;

use crate::shared_cluster::{apply_accounts, apply_group_secret};
use crate::support::{
    TestResult, as_root, catch_up, eventually, mysqld, outcome_and_reason, plugin, run_failover, wait_for_event,
};
use crate::tls::make_certificates;

/// Timeout for the controllers to satisfy every check of `doctor`.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

async fn create_secret(stack: &Stack, name: &str, user: &str, account: &Account) -> TestResult {
    let entries = [
        format!("--from-literal=username={user}"),
        format!("--from-literal=password={}", account.password),
    ];
    stack
        .kubectl(["create", "secret", "generic", name, &entries[0], &entries[1]])
        .await?;
    Ok(())
}

/// Starts unprepared servers, for a group with its own credentials and controllers without an insecure setting.
async fn provision_hardened_stack(keys: &Path) -> TestResult<Stack> {
    let own = json!({ "accountsSecret": "orders-accounts", "mysqlCASecret": "orders-mysql-ca" });
    let mut options = StackOptions::for_test("prepare").with_spec("credentials", own);
    options.lab.unprepared = true;
    for component in Component::ALL {
        for (key, value) in [
            ("mysql.tls.mode", "required"),
            ("mysql.allowed-hosts", r#"["127.0.0.1"]"#),
            ("mysql.require-group-mark", "true"),
            ("policy.allowed-dns-names", r#"["*.example.com"]"#),
        ] {
            options = options.with_setting(component, key, value);
        }
    }
    options = options.with_setting(Component::Sidecar, "sidecar.tls.mode", "required");
    let file = |name: &str| keys.join(name).display().to_string();
    options.lab.mysqld_config = vec![
        format!("ssl_cert={}", file("cert.pem")),
        format!("ssl_key={}", file("key.pem")),
    ];
    let stack = Stack::provision(options).await?;
    let credentials = stack.lab().credentials();
    create_secret(&stack, "administrator", "root", &credentials.bloodraven).await?;
    create_secret(&stack, "sidecar", &credentials.fence.user, &credentials.fence).await?;
    apply_accounts(&stack, &credentials.bloodraven.password).await?;
    let ca = std::fs::read_to_string(file("ca.pem"))?;
    apply_group_secret(&stack, "orders-mysql-ca", &json!({ "ca.crt": ca })).await?;
    Ok(stack)
}

/// `prepare` turns three servers with the official image's configuration, one of them replicating by file position,
/// into a default group that passes `doctor` and survives a planned and an emergency failover without a loss.
///
/// It does what it can before the sidecars run and the rest afterwards, is then idempotent, creates the sidecars'
/// certificates once, and prints no password or key.
/// spec: X-SET-01
#[tokio::test(flavor = "multi_thread")]
async fn servers_of_the_official_image_become_a_group() -> TestResult {
    let keys = make_certificates()?;
    let stack = Box::pin(provision_hardened_stack(keys.path())).await?;
    let credentials = stack.lab().credentials().clone();
    let source = stack.lab().site("iad")?;
    let follow = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}, SOURCE_USER = 'root', SOURCE_PASSWORD = '{}', SOURCE_SSL = 1",
        source.host, source.port, credentials.bloodraven.password
    );
    as_root(&stack, "pdx", &["SET GLOBAL server_id = 2", &follow, "START REPLICA"]).await?;

    let login = ["--secret", "administrator"];
    let accounts = ["--account", "sidecar=default/sidecar"];
    let prepare = [&["prepare", "orders", "--watch", "1s", "--yes"][..], &login, &accounts].concat();
    let (code, planned) = plugin(&stack, &[&prepare[..], &["--dry-run"]].concat()).await?;
    assert_eq!(code, Some(0), "{planned}");
    assert!(
        planned.contains("SET PERSIST gtid_mode = ON_PERMISSIVE") && planned.contains("'<hidden>'"),
        "{planned}"
    );
    assert!(
        planned.contains("name: orders-iad-sidecar")
            && planned.contains("(redacted)")
            && !planned.contains("PRIVATE KEY"),
        "{planned}"
    );
    assert_eq!(planned.matches("INSTALL PLUGIN rpl_semi_sync_").count(), 6, "{planned}");
    let (code, first) = plugin(&stack, &prepare).await?;
    println!("{first}");
    assert_eq!(code, Some(1), "{first}");
    assert!(first.contains("start bloodraven-sidecar next to the server"), "{first}");
    assert!(first.contains("wrote Secret default/orders-iad-sidecar"), "{first}");
    for account in [&credentials.bloodraven, &credentials.replication, &credentials.fence] {
        assert!(
            !planned.contains(&account.password) && !first.contains(&account.password),
            "a password is shown"
        );
    }

    stack.start_components().await?;
    let (code, second) = plugin(&stack, &prepare).await?;
    println!("{second}");
    assert_eq!(code, Some(0), "{second}");
    let (code, third) = plugin(&stack, &prepare).await?;
    assert_eq!(code, Some(0), "{third}");
    assert!(!third.contains("step 1") && !third.contains("wrote Secret"), "{third}");

    let doctor = [&["doctor", "orders"][..], &login, &accounts].concat();
    wait_for_clean_doctor(&stack, &doctor).await?;
    guards_are_replaced_while_sidecars_run(&stack, &prepare).await?;
    wait_for_clean_doctor(&stack, &doctor).await?;
    as_root(
        &stack,
        "iad",
        &[
            "CREATE DATABASE app",
            "CREATE TABLE app.t (id INT PRIMARY KEY)",
            "INSERT INTO app.t VALUES (1)",
        ],
    )
    .await?;
    let run = run_failover(&stack, "pdx").await?;
    assert_eq!(
        outcome_and_reason(&run).map(|(outcome, _)| outcome),
        Some(Outcome::Succeeded),
        "{run:#?}"
    );
    wait_for_clean_doctor(&stack, &doctor).await?;
    a_dead_sidecar_is_reported(&stack, &doctor).await?;
    an_emergency_failover_succeeds(&stack).await?;
    stack.down().await?;
    Ok(())
}

/// With the sidecars running, `prepare` replaces a replica's outdated guard and completes an interrupted replacement.
/// The replicas end up fenced and online, with no new transactions.
async fn guards_are_replaced_while_sidecars_run(stack: &Stack, prepare: &[&str]) -> TestResult {
    const DROP_GUARD: [&str; 4] = [
        "SET SESSION sql_log_bin = 0",
        "DO GET_LOCK('bloodraven.clone', 0)",
        "SET GLOBAL offline_mode = ON, GLOBAL super_read_only = OFF",
        "DROP EVENT bloodraven.lease_guard",
    ];
    const INSTALL_OTHER_GUARD: [&str; 3] = [
        "CREATE EVENT bloodraven.lease_guard ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY DO SET @unused = 1",
        "SET GLOBAL super_read_only = ON",
        "SET GLOBAL offline_mode = OFF",
    ];
    as_root(stack, "pdx", &[&DROP_GUARD[..], &INSTALL_OTHER_GUARD[..]].concat()).await?;
    // This session ends as an interrupted `prepare` would, with the server unfenced and without a guard.
    as_root(stack, "ord", &DROP_GUARD).await?;
    eventually("a fence after the interruption", SETTLE_TIMEOUT, async || {
        let (is_fenced, _, _) = read_replica_state(stack, "ord").await?;
        Ok(is_fenced.then_some(()))
    })
    .await?;
    let (code, output) = plugin(stack, prepare).await?;
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("pdx: the guard is from another release"), "{output}");
    assert!(output.contains("ord: the guard is not installed"), "{output}");
    assert_eq!(output.matches("clients are disconnected once").count(), 2, "{output}");
    for site in ["pdx", "ord"] {
        assert_eq!(read_replica_state(stack, site).await?, (true, false, false), "{site}");
    }

    // An interruption after the last write leaves only `offline_mode` behind.
    as_root(stack, "ord", &["SET GLOBAL offline_mode = ON"]).await?;
    let (code, output) = plugin(stack, prepare).await?;
    assert!(
        code == Some(0) && output.contains("ord: offline_mode is ON"),
        "{output}"
    );
    assert_eq!(read_replica_state(stack, "ord").await?, (true, false, false));
    Ok(())
}

/// Whether the server is fenced, is offline, and has transactions of its own.
async fn read_replica_state(stack: &Stack, site: &str) -> TestResult<(bool, bool, bool)> {
    const QUERY: &str = "SELECT @@GLOBAL.super_read_only, @@GLOBAL.offline_mode, \
                         LOCATE(@@server_uuid, @@GLOBAL.gtid_executed) > 0";
    let mut root = stack.lab().mysql(site).await?;
    let state: Option<(bool, bool, bool)> = root.query_first(QUERY).await?;
    Ok(state.ok_or("the query returned no row")?)
}

/// An Event, `explain`, and `doctor` without credentials report a replica's dead sidecar until it is back.
async fn a_dead_sidecar_is_reported(stack: &Stack, doctor: &[&str]) -> TestResult {
    const DOWN: &str = "the sidecar of \"iad\" is unreachable";
    stack.kill_sidecar("iad").await?;
    eventually("an explanation", SETTLE_TIMEOUT, async || {
        let (_, output) = plugin(stack, &["explain", "orders"]).await?;
        Ok((output.contains(DOWN) && output.contains("#mysqlsidecarnotready")).then_some(()))
    })
    .await?;
    wait_for_event(stack, "SidecarNotReady", DOWN).await?;
    let metrics = stack.fetch_admin(Component::TopologyManager, "/metrics").await?;
    let is_unready = |line: &str| line.starts_with("bloodraven_site_sidecar_unready") && line.ends_with(" 1");
    assert_eq!(metrics.lines().filter(|line| is_unready(line)).count(), 1, "{metrics}");
    let (code, output) = plugin(stack, &["doctor", "orders"]).await?;
    assert!(code == Some(2) && output.contains(DOWN), "{output}");
    stack.start_sidecar("iad")?;
    wait_for_clean_doctor(stack, doctor).await
}

/// The accounts and the guard that `prepare` created are enough to replace a killed primary.
async fn an_emergency_failover_succeeds(stack: &Stack) -> TestResult {
    as_root(stack, "pdx", &["INSERT INTO app.t VALUES (2)"]).await?;
    catch_up(stack, "iad", "pdx").await?;
    stack.lab().kill(&mysqld("pdx")).await?;
    stack.wait_for_emergency(None, SETTLE_TIMEOUT).await?;
    let (_, report) = plugin(stack, &["explain", "orders"]).await?;
    assert!(report.contains("lost: none; proof: each commit waited"), "{report}");
    as_root(stack, "iad", &["INSERT INTO app.t VALUES (3)"]).await?;
    catch_up(stack, "ord", "iad").await?;
    let rows: Vec<u32> = stack
        .lab()
        .mysql("ord")
        .await?
        .query("SELECT id FROM app.t ORDER BY id")
        .await?;
    assert_eq!(rows, [1, 2, 3]);
    Ok(())
}

/// These sidecars connect over TLS instead of the socket, so they cannot find the shutdown library. Nothing else may be reported.
async fn wait_for_clean_doctor(stack: &Stack, doctor: &[&str]) -> TestResult {
    eventually("a group on which doctor finds nothing", SETTLE_TIMEOUT, async || {
        let (code, output) = plugin(stack, doctor).await?;
        let lacks_libraries = output.matches("install-shutdown-library").count() == 3;
        if code == Some(1) && lacks_libraries && output.contains("errors: 0, warnings: 3") {
            Ok(Some(()))
        } else {
            Err(output.into())
        }
    })
    .await
}

/// `doctor` reports a server that freezes during its inspection, instead of waiting for it.
#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_server_that_freezes() -> TestResult {
    // The first lock keeps the guard from fencing the server.
    const LOCK: &str = "DO GET_LOCK('bloodraven.lease', 10); SET GLOBAL super_read_only = OFF; \
                        LOCK TABLES mysql.default_roles WRITE";
    const WAITING: &str =
        "SELECT 1 FROM information_schema.processlist WHERE user = 'admin' AND state LIKE '%metadata lock'";
    let mut options = StackOptions::for_test("frozen-doctor");
    options.lab.performance_schema = true;
    let stack = Stack::provision(options).await?;
    stack.add_administrator().await?;
    let mut root = stack.lab().mysql("pdx").await?;
    root.query_drop(LOCK).await?;
    let freeze = async {
        let is_waiting = async || Ok(root.query_first::<u8, _>(WAITING).await?);
        eventually("the inspection", SETTLE_TIMEOUT, is_waiting).await?;
        Ok(stack.lab().pause(&mysqld("pdx")).await?)
    };
    let [user, password] = stack.administrator();
    let arguments = ["doctor", "orders", &user, &password];
    let doctor = async { tokio::time::timeout(SETTLE_TIMEOUT * 2, plugin(&stack, &arguments)).await? };
    let ((code, output), ()) = tokio::try_join!(doctor, freeze)?;
    assert_eq!(code, Some(2), "{output}");
    let unread = "cannot inspect the server: the server does not respond";
    assert_eq!(output.matches(unread).count(), 1, "{output}");
    stack.lab().resume(&mysqld("pdx")).await?;
    Ok(stack.down().await?)
}

/// With a mistyped password, even twice, `prepare` leaves the one that the controllers use on every site.
#[tokio::test(flavor = "multi_thread")]
async fn a_mistyped_password_locks_nobody_out() -> TestResult {
    let mut options = StackOptions::for_test("mistyped");
    options.lab.performance_schema = true;
    let stack = Stack::provision(options).await?;
    stack.add_administrator().await?;
    stack.start_components().await?;
    stack.wait_until_settled().await?;
    let ([user, password], file) = (stack.administrator(), stack.dir().join("password"));
    let account = format!("--account-file=controllers={}", file.display());
    let prepare = ["prepare", "orders", "--watch=1s", "--yes", &user, &password, &account];
    for (mistyped, expected) in [("first", "RETAIN CURRENT PASSWORD"), ("second", "has two passwords")] {
        std::fs::write(&file, mistyped)?;
        let (_, output) = plugin(&stack, &prepare).await?;
        assert!(output.contains(expected), "{output}");
        for site in ["iad", "pdx", "ord"] {
            catch_up(&stack, site, "iad").await?;
            let used = stack.lab().mysql_opts(site, MysqlAccount::Bloodraven)?;
            Conn::new(used.clone()).await?.disconnect().await?;
            let added = OptsBuilder::from_opts(used).pass(Some("first"));
            Conn::new(added).await?.disconnect().await?;
        }
    }
    Ok(stack.down().await?)
}
