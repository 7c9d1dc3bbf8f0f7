//! Settings that every tool must see, and whose effects outlast a change of role.

use bloodraven_stack::Stack;
use bloodraven_types::enums::EmergencyWaitReason::{AckersSilent, IncomparableCandidates};
use mysql_async::prelude::Queryable as _;
use serde_json::json;

use crate::fleet::fixture::*;
use crate::support::executed_gtids;

const FILTER: &str = "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('app.ord%')";

async fn patch_group(stack: &Stack, path: &str, value: &str) -> TestResult {
    let patch = json!([{ "op": "add", "path": path, "value": value }]).to_string();
    stack
        .kubectl([
            "patch",
            "mysqlfailovergroup",
            "orders",
            "--type",
            "json",
            "--patch",
            &patch,
        ])
        .await?;
    Ok(())
}

/// Stores the credentials of an administrator in the Secret `administrator`.
pub(crate) async fn create_administrator(stack: &Stack) -> TestResult {
    let password = &stack.lab().credentials().bloodraven.password;
    let create = format!("CREATE USER dba IDENTIFIED BY '{password}'");
    as_root(stack, IAD, &[&create, "GRANT ALL ON *.* TO dba WITH GRANT OPTION"]).await?;
    catch_up(stack, PDX, IAD).await?;
    catch_up(stack, ORD, IAD).await?;
    let password = format!("--from-literal=password={password}");
    stack
        .kubectl([
            "create",
            "secret",
            "generic",
            "administrator",
            "--from-literal=username=dba",
            &password,
        ])
        .await?;
    Ok(())
}

/// A site that skipped rows under another role is not promoted after it becomes a candidate.
#[tokio::test(flavor = "multi_thread")]
async fn skipped_rows_are_remembered_across_a_change_of_role() -> TestResult {
    let stack = start(options("changed-role").with_async()).await?;
    for role in ["DisasterRecovery", "ReadOnly"] {
        patch_group(&stack, "/spec/sites/2/role", role).await?;
        reconfigure(&stack, ORD, FILTER).await?;
        wait_for_problem(&stack, ORD, "ReplicationFilter").await?;
        insert(&stack, IAD, 20).await?;
        catch_up(&stack, ORD, IAD).await?;
        reconfigure(
            &stack,
            ORD,
            "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ()",
        )
        .await?;
        wait_for_problem(&stack, ORD, "DataMayDiffer").await?;

        patch_group(&stack, "/spec/sites/2/role", "PrimaryCandidate").await?;
        stack.wait_until_settled().await?;
        assert_refused(&stack, ORD, "DataMayDiffer").await?;
        run(&stack, "accept-data orders ord").await?;
        wait_for_no_problem(&stack, ORD).await?;
    }
    Ok(())
}

/// `prepare` sees a filter, the status sees `sync_binlog=0`, `doctor` reports each once, and the group still fails over.
#[tokio::test(flavor = "multi_thread")]
async fn the_status_and_the_plugin_apply_the_same_rules() -> TestResult {
    let stack = start(options("same-rules")).await?;
    create_administrator(&stack).await?;
    reconfigure(&stack, ORD, FILTER).await?;
    as_root(&stack, PDX, &["SET GLOBAL sync_binlog = 0"]).await?;

    let (_, plan) = plugin(&stack, &["prepare", "orders", "--secret", "administrator", "--dry-run"]).await?;
    assert!(
        plan.contains("app.ord%") && plan.contains("SET PERSIST sync_binlog = 1"),
        "{plan}"
    );
    wait_for_problem(&stack, PDX, "NotCrashSafe").await?;
    let (_, report) = plugin(&stack, &["doctor", "orders", "--secret", "administrator"]).await?;
    for setting in ["app.ord%", "sync_binlog=0"] {
        assert_eq!(report.matches(setting).count(), 1, "{report}");
    }
    assert!(!report.contains("shutdown library"), "{report}");
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_promotion(&stack, PDX).await.map(drop)
}

/// `prepare` switches a replica to auto-positioning only when it has applied the transactions that its source has purged,
/// and does not start a paused one.
#[tokio::test(flavor = "multi_thread")]
async fn prepare_keeps_a_relay_log_that_is_needed() -> TestResult {
    let stack = start(options("keep-relay").with_async().with_manual_rejoin()).await?;
    create_administrator(&stack).await?;
    reconfigure(
        &stack,
        ORD,
        "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0, SOURCE_DELAY = 3600",
    )
    .await?;
    insert(&stack, IAD, 5).await?;
    eventually("a connected receiver", WAIT_TIMEOUT, async || {
        Ok(Some(replica_status(&stack, ORD, "Retrieved_Gtid_Set").await?).filter(|set| !set.is_empty()))
    })
    .await?;
    let written = executed_gtids(&stack, IAD).await?;
    eventually("the purge", WAIT_TIMEOUT, async || {
        as_root(&stack, IAD, &["FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW()"]).await?;
        let is_purged = format!("SELECT 1 WHERE GTID_SUBSET('{written}', @@GLOBAL.gtid_purged)");
        Ok(stack.lab().mysql(IAD).await?.query_first::<u8, _>(is_purged).await?)
    })
    .await?;
    let prepare = ["prepare", "orders", "--secret", "administrator", "--yes"];
    let (_, output) = plugin(&stack, &prepare).await?;
    assert!(output.contains("would delete the relay log of ord"), "{output}");
    assert_eq!(replica_status(&stack, ORD, "Auto_Position").await?, "0");

    let end_delay = [
        "STOP REPLICA SQL_THREAD",
        "CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0",
        "START REPLICA",
    ];
    execute_with_retries(&stack, ORD, &end_delay).await?;
    catch_up(&stack, ORD, IAD).await?;
    let (_, output) = plugin(&stack, &prepare).await?;
    assert_eq!(replica_status(&stack, ORD, "Auto_Position").await?, "1", "{output}");

    run(&stack, "pause orders ord").await?;
    as_root(&stack, ORD, &["STOP REPLICA SQL_THREAD"]).await?;
    let (_, output) = plugin(&stack, &prepare).await?;
    assert_eq!(
        replica_status(&stack, ORD, "Replica_SQL_Running").await?,
        "No",
        "{output}"
    );
    Ok(())
}

/// Makes every login without `CONNECTION_ADMIN` insert a row.
async fn log_logins(stack: &Stack) -> TestResult {
    let user = &stack.lab().credentials().replication.user;
    let table = "CREATE TABLE app.logins (id INT AUTO_INCREMENT PRIMARY KEY)";
    as_root(stack, IAD, &[table, &format!("GRANT INSERT ON app.logins TO '{user}'")]).await?;
    for site in [IAD, PDX, ORD] {
        catch_up(stack, site, IAD).await?;
        as_root(
            stack,
            site,
            &["SET GLOBAL init_connect = 'INSERT INTO app.logins () VALUES ()'"],
        )
        .await?;
    }
    Ok(())
}

/// Under `SemiSync`, a site whose `init_connect` would block its acknowledgers is promoted only once that is cleared.
#[tokio::test(flavor = "multi_thread")]
async fn an_init_connect_that_would_block_commits_is_named() -> TestResult {
    let stack = start(options("init-blocks").with_semi_sync()).await?;
    log_logins(&stack).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_emergency_wait_reason(&stack, AckersSilent, "SET GLOBAL init_connect = ''").await?;
    as_root(&stack, PDX, &["SET GLOBAL init_connect = ''"]).await?;
    wait_for_promotion(&stack, PDX).await?;
    insert(&stack, PDX, 1).await
}

/// An `init_connect` that writes does not block a failover, except under `SemiSync`, where the status and the refusal
/// name a privilege that resolves it.
#[tokio::test(flavor = "multi_thread")]
async fn an_init_connect_that_writes_allows_a_failover() -> TestResult {
    let stack = start(options("init-connect").with_async()).await?;
    let user = &stack.lab().credentials().replication.user;
    log_logins(&stack).await?;
    run(&stack, "promote orders pdx --dry-run").await?;
    fail_over_to(&stack, PDX).await?;
    catch_up(&stack, IAD, PDX).await?;
    stack.wait_until_settled().await?;

    patch_group(&stack, "/spec/durability", "SemiSync").await?;
    let is_in_force = |group: &bloodraven_types::Group| {
        group
            .status
            .semi_sync
            .as_ref()
            .is_some_and(|status| status.in_force.is_some())
    };
    stack.wait_until("semi-sync", SCENARIO_TIMEOUT, is_in_force).await?;
    stack.wait_until_settled().await?;
    wait_for_problem(&stack, IAD, "UnusableCredentials").await?;
    assert_refused(&stack, IAD, "CONNECTION_ADMIN").await?;
    as_root(&stack, PDX, &[&format!("GRANT CONNECTION_ADMIN ON *.* TO '{user}'")]).await?;
    fail_over_to(&stack, IAD).await
}

/// After an administrator has chosen a site that lacks rows, the sites that have them are reported as different.
#[tokio::test(flavor = "multi_thread")]
async fn choosing_an_incomplete_site_marks_the_others() -> TestResult {
    let stack = start(options("chosen-filter").with_async().with_manual_rejoin()).await?;
    reconfigure(&stack, PDX, FILTER).await?;
    wait_for_problem(&stack, PDX, "ReplicationFilter").await?;
    insert(&stack, IAD, 7).await?;
    catch_up(&stack, PDX, IAD).await?;
    reconfigure(
        &stack,
        PDX,
        "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ()",
    )
    .await?;
    wait_for_problem(&stack, PDX, "DataMayDiffer").await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_emergency_wait_reason(&stack, IncomparableCandidates, "DataMayDiffer").await?;
    run(&stack, "choose orders pdx --accept-loss").await?;
    wait_for_promotion(&stack, PDX).await?;
    wait_for_problem(&stack, IAD, "DataMayDiffer").await?;
    wait_for_problem(&stack, ORD, "DataMayDiffer").await
}
