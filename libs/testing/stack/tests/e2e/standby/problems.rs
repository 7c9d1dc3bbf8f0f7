//! What keeps a group from following its source, and the ways out.

use bloodraven_stack::lab::{Account, MysqlAccount, Series, connect};
use bloodraven_stack::{Component, OutsideServer, Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::source::SourceState;
use mysql_async::prelude::Queryable as _;
use serde_json::json;

use super::{INSERT, ORDERS, STEP_TIMEOUT, check_follows, count_orders, cut_over, follow, write_as_application};
use crate::support::*;
use crate::volume::Volume;

const SITES: [&str; 3] = ["iad", "pdx", "ord"];

/// Each problem with the source is reported by name, no site becomes writable, and the group continues where it was.
#[tokio::test(flavor = "multi_thread")]
async fn problems_are_reported_and_lose_nothing() -> TestResult {
    let (source, stack) = follow(StackOptions::for_test("problems").with_proxies(1)).await?;
    let proxied = stack.lab().mysql_opts_at(stack.proxy_addresses()[0], MysqlAccount::App);
    assert_eq!(count_orders(&mut connect(&proxied).await?).await?, Some(1));
    change_password(&source, &stack).await?;
    remove_source(&source, &stack).await?;
    restart_everything(&source, &stack).await?;
    create_colliding_account(&source, &stack).await?;
    purge_logs(&source, &stack).await?;
    apply_without_source(&source, &stack).await?;

    source.lab.kill(&source.process()).await?;
    stack.wait_for_source(SourceState::Unreachable).await?;
    cut_over(&stack, &["--wait"], 1, "the source last responded at").await?;
    assert_eq!(writable_sites(&stack).await?, [""; 0]);
    cut_over(&stack, &["--wait", "--accept-loss"], 0, "there is no proof").await?;
    eventually("a write through the proxy", WAIT_TIMEOUT, async || {
        Ok(Some(connect(&proxied).await?.query_drop(INSERT).await?))
    })
    .await?;
    write_as_application(&stack).await?;
    Ok(stack.down().await?)
}

async fn change_password(source: &OutsideServer, stack: &Stack) -> TestResult {
    let (user, password) = (
        "follower".to_owned(),
        format!("{}'\\", &source.lab.credentials().fence.password[2..]),
    );
    let literal = bloodraven_types::sql::quoted(&password);
    source
        .execute(&format!("ALTER USER {user} IDENTIFIED BY {literal}"))
        .await?;
    let message = stack.wait_for_source(SourceState::LoginRejected).await?;
    assert!(message.contains("follower"), "{message}");
    stack.store_source_account(&Account { user, password }).await?;
    source.lab.stop(&source.process()).await?;
    source.lab.start(&source.process()).await?;
    check_follows(source, stack, &SITES).await
}

async fn remove_source(source: &OutsideServer, stack: &Stack) -> TestResult {
    let spec = stack.read_group().await?.spec.source;
    patch_spec(stack, &json!({ "source": null })).await?;
    stack.wait_for_source(SourceState::SourceRemoved).await?;
    stack.restart(Component::TopologyManager).await?;
    as_root(stack, "iad", &["SET GLOBAL read_only = OFF"]).await?;
    eventually("the fence", WAIT_TIMEOUT, async || {
        Ok(writable_sites(stack).await?.is_empty().then_some(()))
    })
    .await?;
    cut_over(stack, &["--dry-run"], 1, "spec.source was removed").await?;
    patch_spec(stack, &json!({ "source": spec })).await?;
    check_follows(source, stack, &SITES).await
}

async fn restart_everything(source: &OutsideServer, stack: &Stack) -> TestResult {
    for site in SITES {
        stack.kill_sidecar(site).await?;
        stack.lab().kill(&mysqld(site)).await?;
    }
    stack.restart(Component::TopologyManager).await?;
    for site in SITES {
        stack.lab().start(&mysqld(site)).await?;
        stack.start_sidecar(site)?;
    }
    check_follows(source, stack, &SITES).await
}

/// The head must not apply the statements, which would take the controllers' account away.
async fn create_colliding_account(source: &OutsideServer, stack: &Stack) -> TestResult {
    let user = &stack.lab().credentials().bloodraven.user;
    source
        .execute(&format!("SET sql_log_bin = 0; CREATE USER {user}"))
        .await?;
    source.lab.stop(&source.process()).await?;
    source.lab.start(&source.process()).await?;
    let message = stack.wait_for_source(SourceState::Unsuitable).await?;
    assert!(message.contains(user), "{message}");
    source
        .execute(&format!("SET sql_log_bin = 0; DROP USER {user}"))
        .await?;
    check_follows(source, stack, &SITES).await
}

async fn purge_logs(source: &OutsideServer, stack: &Stack) -> TestResult {
    stack.stop(Component::TopologyManager).await?;
    as_root(stack, &stack.active_site().await?, &["STOP REPLICA IO_THREAD"]).await?;
    source.execute(INSERT).await?;
    source.lab.stop(&source.process()).await?;
    source.lab.start(&source.process()).await?;
    source
        .execute("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")
        .await?;
    stack.start(Component::TopologyManager).await?;
    let message = stack.wait_for_source(SourceState::TransactionsPurged).await?;
    assert!(message.contains("seed orders --discard"), "{message}");
    assert!(
        stack
            .seed(&[])
            .await
            .is_err_and(|error| error.to_string().contains("pass --discard"))
    );
    stack.seed(&["--discard"]).await?;
    check_follows(source, stack, &SITES).await
}

/// A GitOps prune takes the annotation and the status away.
async fn apply_without_source(source: &OutsideServer, stack: &Stack) -> TestResult {
    let group = stack.read_group().await?;
    let file = stack.dir().join("group.json");
    let stored = stack
        .kubectl(["get", "mysqlfailovergroup", "orders", "--output=json"])
        .await?;
    let mut object: serde_json::Value = serde_json::from_slice(&stored.stdout)?;
    for (path, value) in [
        ("/metadata", json!({ "name": "orders" })),
        ("/status", json!(null)),
        ("/spec/source", json!(null)),
    ] {
        *object.pointer_mut(path).ok_or(path)? = value;
    }
    std::fs::write(&file, object.to_string())?;
    stack
        .kubectl(["replace", "--force", "--filename", &file.to_string_lossy()])
        .await?;
    let is_held = |group: &Group| {
        let is_marked = |site: &SiteStatus| {
            site.problems
                .iter()
                .any(|problem| problem.code.as_str() == "WasStandby")
        };
        let run = group.status.emergency.as_ref();
        run.is_some_and(|run| run.wait_reason.is_some()) && group.status.sites.iter().all(is_marked)
    };
    stack.wait_until("a failover that waits", STEP_TIMEOUT, is_held).await?;
    assert_eq!(writable_sites(stack).await?, [""; 0]);
    patch_spec(stack, &json!({ "source": group.spec.source })).await?;
    check_follows(source, stack, &SITES).await
}

/// A source that has lost transactions, and has used their GTIDs again, is never followed.
#[tokio::test(flavor = "multi_thread")]
async fn two_histories_are_not_merged() -> TestResult {
    let (source, stack) = follow(StackOptions::for_test("diverged")).await?;
    let before: Option<String> = source
        .root()
        .await?
        .query_first("SELECT @@GLOBAL.gtid_executed")
        .await?;
    check_follows(&source, &stack, &SITES).await?;
    let rows = count_orders(&mut stack.lab().mysql("iad").await?).await?;

    let mut root = source.root().await?;
    let reset = if root.server_version() < (8, 2, 0) {
        "RESET MASTER"
    } else {
        "RESET BINARY LOGS AND GTIDS"
    };
    let before = before.unwrap_or_default();
    root.query_drop(format!("{reset}; SET GLOBAL gtid_purged = '{before}'"))
        .await?;
    let message = stack.wait_for_source(SourceState::Diverged).await?;
    assert!(
        message.contains("1 transaction") && message.contains("--discard"),
        "{message}"
    );
    root.query_drop(format!("{INSERT}; {INSERT}; SET GLOBAL super_read_only = ON"))
        .await?;
    cut_over(&stack, &["--wait"], 1, "that the source lacks").await?;
    assert_eq!(count_orders(&mut stack.lab().mysql("iad").await?).await?, rows);

    root.query_drop("SET GLOBAL read_only = OFF").await?;
    stack.seed(&["--discard"]).await?;
    check_follows(&source, &stack, &SITES).await?;
    Ok(stack.down().await?)
}

/// A head whose volume is full does not count as following, and another candidate takes over.
#[tokio::test(flavor = "multi_thread")]
async fn a_head_with_a_full_volume_is_replaced() -> TestResult {
    let Some(volume) = Volume::mount(600)? else {
        return Ok(());
    };
    let (source, stack) = follow(StackOptions::for_test("full-head")).await?;
    stack.stop(Component::TopologyManager).await?;
    volume.take_data_of(&stack, "iad").await?;
    stack.start(Component::TopologyManager).await?;
    check_follows(&source, &stack, &SITES).await?;
    patch_spec(&stack, &json!({ "replication": { "maxCommitStallSeconds": 0 } })).await?;
    let ledger = source.start_ledger(&stack).await?;
    wait_for_write(&ledger).await?;
    volume.leave_free(1)?;
    source
        .execute("CREATE TABLE app.large (b LONGBLOB); INSERT INTO app.large VALUES (REPEAT('x', 4 << 20))")
        .await?;
    let is_full = async || Ok((volume.free_mebibytes()? == 0).then_some(()));
    eventually("a full volume", STEP_TIMEOUT, is_full).await?;
    // New sessions get no space for temporary tables.
    stack.restart(Component::TopologyManager).await?;
    let message = stack.wait_for_source(SourceState::ReplicationFailed).await?;
    assert!(message.contains("the disk is full"), "{message}");
    assert_eq!(stack.active_site().await?, "iad");

    patch_spec(&stack, &json!({ "replication": { "maxCommitStallSeconds": null } })).await?;
    check_follows(&source, &stack, &["pdx", "ord"]).await?;
    source.execute("SET GLOBAL super_read_only = ON").await?;
    patch_spec(&stack, &json!({ "durability": "Async" })).await?;
    cut_over(&stack, &["--wait"], 0, "cutover succeeded").await?;
    let report = stack.verify_ledger_against(ledger, "pdx", &["ord"]).await?;
    assert!(report.is_clean(), "{report}");
    volume.leave_free(200)?;
    Ok(stack.down().await?)
}

/// A source of a newer release series is followed only on request.
#[tokio::test(flavor = "multi_thread")]
async fn a_newer_series_needs_consent() -> TestResult {
    let source = OutsideServer::up(Some(Series::CHART)).await?;
    source.execute(ORDERS).await?;
    let mut options = StackOptions::for_test("newer");
    options.lab.series = Some(Series::OLDEST);
    let stack = source.start_standby(options).await?;
    let message = stack.wait_for_source(SourceState::NewerSeries).await?;
    assert!(message.contains("allowNewerSeries"), "{message}");
    patch_spec(&stack, &json!({ "source": { "allowNewerSeries": true } })).await?;
    stack.wait_for_source(SourceState::NeedsSeed).await?;
    stack.seed(&[]).await?;
    check_follows(&source, &stack, &SITES).await?;
    Ok(stack.down().await?)
}

/// A source is verified against the CA of the first contact. Another server at its address gets no password, and too few
/// handshakes to block the controllers' address.
#[tokio::test(flavor = "multi_thread")]
async fn another_server_at_the_address_is_refused() -> TestResult {
    use crate::shared_cluster::{remove_certificates, secret_value};

    let (source, stack) = follow(StackOptions::for_test("impostor")).await?;
    let data = &source.lab.sites()[0].data_dir;
    let authority = || TestResult::Ok(std::fs::read_to_string(data.join("ca.pem"))?.replace('\0', ""));
    assert_eq!(secret_value(&stack, "orders-source", "ca.crt").await?, authority()?);
    source.lab.stop(&source.process()).await?;
    // The head's copy of the CA stays as it is.
    let pinned = authority()?;
    remove_certificates(data)?;
    source.lab.start(&source.process()).await?;
    let replaced = authority()?;
    std::fs::write(data.join("ca.pem"), pinned)?;
    let message = stack.wait_for_source(SourceState::LoginRejected).await?;
    assert!(
        message.contains("remove ca.crt from the Secret orders-source"),
        "{message}"
    );
    let failures = async || {
        let row: Option<(String, u64)> = source
            .root()
            .await?
            .query_first("SHOW GLOBAL STATUS LIKE 'Aborted_connects'")
            .await?;
        TestResult::Ok(row.ok_or("no counter")?.1)
    };
    let before = failures().await?;
    let is_refused = async || {
        Ok(stack
            .read_group()
            .await?
            .status
            .source
            .is_some_and(|source| source.state == SourceState::LoginRejected))
    };
    crate::fleet::fixture::assert_holds_for("the refusal", std::time::Duration::from_secs(15), is_refused).await?;
    let attempts = failures().await? - before;
    assert!(attempts <= 12, "{attempts} failed handshakes");

    std::fs::write(data.join("ca.pem"), replaced)?;
    stack
        .kubectl([
            "patch",
            "secret",
            "orders-source",
            "--patch",
            r#"{"data":{"ca.crt":null}}"#,
        ])
        .await?;
    check_follows(&source, &stack, &SITES).await?;
    Ok(stack.down().await?)
}
