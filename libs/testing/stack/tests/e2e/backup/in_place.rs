//! Restores that replace a group's data.

use bloodraven_stack::{Component, PasswordFile, Stack, Storage};
use bloodraven_types::backup::{Operation, OperationKind, OperationPhase, RestoreRequest};
use bloodraven_types::enums::{EmergencyPhase, RecoveryState};
use bloodraven_types::{Group, annotation};
use mysql_async::prelude::Queryable as _;

use super::checks::{PADDING, THROTTLE};
use crate::fleet::fixture::*;
use crate::support::{events, set_delay, writable_sites};

pub(super) const ALL_SITES: [&str; 3] = [IAD, PDX, ORD];

pub(super) async fn select(stack: &Stack, site: &str, expression: &str) -> TestResult<String> {
    let mut root = stack.lab().mysql(site).await?;
    let value = root.query_first(format!("SELECT {expression}")).await?;
    root.disconnect().await?;
    Ok(value.ok_or("no row")?)
}

/// Runs a statement, and returns the request that undoes it.
pub(super) async fn make_mistake(stack: &Stack, site: &str, statement: &str) -> TestResult<RestoreRequest> {
    let before = select(stack, site, "@@gtid_executed").await?;
    as_root(stack, site, &[statement]).await?;
    let request = RestoreRequest {
        before_gtid: Some(select(stack, site, &format!("GTID_SUBTRACT(@@gtid_executed, '{before}')")).await?),
        ..RestoreRequest::default()
    };
    Ok(request)
}

pub(super) async fn restore(stack: &Stack, request: RestoreRequest) -> TestResult<Operation> {
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    Ok(stack.wait_for_success(&id).await?)
}

pub(super) async fn assert_restore_fails(stack: &Stack, reason: &str) -> TestResult {
    let id = stack.request_operation(OperationKind::Restore).await?;
    let ended = stack.wait_for_operation(&id).await?;
    assert!(
        ended.phase == OperationPhase::Failed && ended.message.contains(reason),
        "{ended:#?}"
    );
    assert_eq!(stack.read_group().await?.status.restore, None);
    Ok(())
}

async fn wait_for_message(stack: &Stack, text: &str) -> TestResult {
    let has_text = |group: &Group| {
        group
            .latest_operation(OperationKind::Restore)
            .is_some_and(|restore| restore.message.contains(text))
    };
    stack.wait_until(text, SCENARIO_TIMEOUT * 3, has_text).await?;
    Ok(())
}

pub(super) fn assert_warns(operation: &Operation, text: &str) {
    assert!(
        operation.warnings.iter().any(|warning| warning.contains(text)),
        "{operation:#?}"
    );
}

/// Requires the rows on these sites, a single writer, and no report of a loss.
pub(super) async fn assert_restored(stack: &Stack, sites: &[&str], rows: u64) -> TestResult {
    let group = stack.read_group().await?;
    for site in sites {
        assert_eq!(count_rows(stack, site).await?, rows, "{site}");
        let problems = &status(&group, site).ok_or("no status")?.problems;
        assert!(
            problems.iter().all(|problem| problem.unfit_for.is_empty()),
            "{site}: {problems:#?}"
        );
        assert_eq!(
            select(stack, site, "COUNT(*) FROM mysql.user WHERE user LIKE '%scratch'").await?,
            "0"
        );
    }
    assert!(events(stack, "DataLossDetected").await?.is_empty());
    for event in events(stack, "NoPrimaryDetected").await? {
        assert!(!event.message.contains("changed since"), "{}", event.message);
    }
    assert_eq!(group.status.emergency.and_then(|run| run.lost_gtid), None);
    let primary = stack.active_site().await?;
    assert_eq!(writable_sites(stack).await?, [primary.as_str()]);
    wait_for_commit(stack, &primary).await
}

/// A restore keeps rotated passwords, events and a replica's delay, and reserves the GTIDs that it discards. After a failover
/// another restore undoes it.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_the_configuration_and_can_be_undone() -> TestResult {
    let stack = start(options("restore").with_own_users().with_backup(Storage::S3)).await?;
    stack.wait_until_archived().await?;
    insert(&stack, IAD, 5).await?;
    let objects = [
        "CREATE EVENT app.tick ON SCHEDULE EVERY 1 DAY DO DO 0",
        "CREATE TABLE app.legacy (id INT PRIMARY KEY) ENGINE = MyISAM; INSERT INTO app.legacy VALUES (7)",
        "CREATE USER leaver, analyst; GRANT SELECT ON app.orders TO analyst",
    ];
    as_root(&stack, IAD, &objects).await?;
    let has_event = |group: &Group| {
        group
            .status
            .event_schedule
            .as_ref()
            .is_some_and(|events| events.enabled == ["app.tick"])
    };
    stack.wait_until("the event", SCENARIO_TIMEOUT, has_event).await?;
    stack.wait_until_archived().await?;
    let request = make_mistake(&stack, IAD, "DELETE FROM app.orders").await?;
    let changes = "DROP USER leaver; REVOKE SELECT ON app.orders FROM analyst; GRANT INSERT ON app.orders TO analyst; \
         CREATE USER joiner IDENTIFIED BY 'first'; ALTER USER joiner IDENTIFIED BY 'second' RETAIN CURRENT PASSWORD";
    as_root(&stack, IAD, &[changes]).await?;
    let credentials = stack.lab().credentials();
    for (file, account) in [
        (PasswordFile::Controllers, &credentials.bloodraven),
        (PasswordFile::Replication, &credentials.replication),
    ] {
        let rotate = format!(
            "ALTER USER {} IDENTIFIED BY 'rotated' RETAIN CURRENT PASSWORD",
            account.user
        );
        as_root(&stack, IAD, &[&rotate]).await?;
        catch_up(&stack, PDX, IAD).await?;
        catch_up(&stack, ORD, IAD).await?;
        stack.replace_password(file, "rotated")?;
    }
    let passwords = "SUM(CRC32(CONCAT_WS('/', user, authentication_string, user_attributes))) FROM mysql.user";
    let before = select(&stack, IAD, passwords).await?;
    set_delay(&stack, ORD, 2).await?;

    // The hold delays the restore, so these rows are newer than its plan.
    let hold = "orders --operation=migrate --instance=1 --owner=test";
    run(&stack, &format!("hold {hold} --ttl=2m")).await?;
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    wait_for_message(&stack, "must wait for deployments").await?;
    insert(&stack, IAD, 2).await?;
    let assigned = select(&stack, IAD, "@@gtid_executed").await?;
    let mut blocker = stack.lab().mysql(IAD).await?;
    blocker.query_drop("LOCK TABLES app.orders WRITE").await?;
    run(&stack, "revoke-hold orders --operation=migrate --instance=1").await?;
    // Kubernetes restarts a server however it has exited.
    let restored = stack.with_server_supervisor(stack.wait_for_success(&id)).await??;
    let reusable = format!("GTID_SUBTRACT('{assigned}', @@gtid_purged)");
    assert_eq!(select(&stack, IAD, &reusable).await?, "");
    assert_restored(&stack, &ALL_SITES, 5).await?;
    // The mistake, seven statements about accounts, and two rows.
    assert!(restored.message.ends_with("discarded 10 transactions"), "{restored:#?}");
    assert_warns(&restored, "converted to InnoDB: app.legacy (MyISAM)");
    assert_warns(&restored, "as the definer fail: 'leaver'@'%'");
    assert_eq!(select(&stack, PDX, passwords).await?, before);
    assert_eq!(select(&stack, PDX, "id FROM app.legacy").await?, "7");
    assert_eq!(
        select(&stack, PDX, "table_priv FROM mysql.tables_priv WHERE user = 'analyst'").await?,
        "Insert"
    );
    assert_eq!(replica_status(&stack, ORD, "SQL_Delay").await?, "2");
    let primary = stack.wait_until_settled().await?;
    eventually("the enabled event", SCENARIO_TIMEOUT, async || {
        let state = select(
            &stack,
            &primary,
            "status FROM information_schema.events WHERE event_name = 'tick'",
        )
        .await?;
        Ok((state == "ENABLED").then_some(()))
    })
    .await?;
    fail_over_to(&stack, if primary == IAD { PDX } else { IAD }).await?;

    let undo = RestoreRequest {
        timeline: Some(1),
        ..RestoreRequest::default()
    };
    stack.with_server_supervisor(restore(&stack, undo)).await??;
    assert_restored(&stack, &ALL_SITES, 2).await?;
    stack.wait_until_archived().await?;
    Ok(stack.down().await?)
}

/// Under `SemiSync`, a restore that is killed at each step ends once, and the group then survives the loss of its primary.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_continues_after_a_kill_at_each_step() -> TestResult {
    let stack = start(
        options("restore-kills")
            .with_semi_sync()
            .with_backup(Storage::Directory),
    )
    .await?;
    stack.wait_until_archived().await?;
    insert(&stack, IAD, 5).await?;
    as_root(&stack, IAD, &[PADDING]).await?;
    let request = make_mistake(&stack, IAD, "DROP TABLE app.orders").await?;
    as_root(&stack, PDX, &[THROTTLE]).await?;
    let seen = stack.logs(Component::Backup).len();
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    for step in [
        "Preflight",
        "Downloading",
        "Replaying",
        "Preparing",
        "Serving",
        "Rehearsing",
        "Claiming",
        "Fencing",
        "Archiving",
        "Closing",
        "Installing",
        "Restarting",
        "Attaching",
        "Recording",
        "Opening",
    ] {
        stack.wait_for_step(seen, step).await?;
        if step == "Installing" {
            wait_for_message(&stack, "\"pdx\": ").await?;
            assert!(
                stack
                    .read_group()
                    .await?
                    .status
                    .sites
                    .iter()
                    .all(|site| !site.serves_reads)
            );
            for site in ALL_SITES {
                assert!(application(&stack, site).await.is_err(), "{site} accepts applications");
            }
            let cancel = format!("{}={id}", annotation::CANCEL_BACKUP_OPERATION);
            assert!(
                stack
                    .kubectl(["annotate", "mysqlfailovergroup", "orders", &cancel])
                    .await?
                    .status
                    .success()
            );
        }
        stack.kill(Component::Backup).await?;
        match step {
            "Installing" => as_root(&stack, PDX, &["SET GLOBAL clone_max_data_bandwidth = 0"]).await?,
            "Restarting" => stack.restart(Component::TopologyManager).await?,
            // A second restore would discard this row.
            "Opening" => {
                wait_for_commit(&stack, IAD).await?;
                insert(&stack, IAD, 1).await?;
                catch_up(&stack, PDX, IAD).await?;
                // Its reclone does not need the restore's process.
                wait_for_site(&stack, ORD, "serving reads", |site| site.serves_reads).await?;
                catch_up(&stack, ORD, IAD).await?;
            }
            _ => {}
        }
        stack.start(Component::Backup).await?;
    }
    stack.wait_for_success(&id).await?;
    assert_restored(&stack, &ALL_SITES, 6).await?;
    stack.wait_until_settled().await?;
    // A slow re-assert overlaps with an emergency failover, which ends as not needed.
    let earlier = stack.read_group().await?.status.emergency.map(|run| run.run_id);
    stack.lab().kill(&mysqld(IAD)).await?;
    assert_eq!(
        stack.wait_for_emergency(earlier, SCENARIO_TIMEOUT).await?.lost_gtid,
        None
    );
    wait_for_commit(&stack, PDX).await?;
    assert_eq!(count_rows(&stack, PDX).await?, 6);
    let is_second = |group: &Group| {
        group
            .status
            .backup
            .as_ref()
            .is_some_and(|backup| backup.archive.timeline == Some(2))
    };
    stack.wait_until("timeline 2", SCENARIO_TIMEOUT, is_second).await?;
    Ok(stack.down().await?)
}

/// Under `Async`, writes resume while the replicas lack the restored data. These follow without a request, and keep their channels' settings.
#[tokio::test(flavor = "multi_thread")]
async fn writes_do_not_wait_for_the_replicas() -> TestResult {
    let stack = start(
        options("restore-early")
            .with_async()
            .with_manual_rejoin()
            .with_backup(Storage::Directory),
    )
    .await?;
    stack.wait_until_archived().await?;
    insert(&stack, IAD, 5).await?;
    as_root(&stack, IAD, &[PADDING]).await?;
    let request = make_mistake(&stack, IAD, "DROP TABLE app.orders").await?;
    let plain = "STOP REPLICA IO_THREAD; CHANGE REPLICATION SOURCE TO SOURCE_SSL = 0; START REPLICA IO_THREAD";
    as_root(&stack, PDX, &[THROTTLE, plain]).await?;
    as_root(&stack, ORD, &[plain]).await?;
    set_delay(&stack, ORD, 1).await?;
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    wait_for_message(&stack, "\"pdx\": ").await?;
    insert(&stack, IAD, 1).await?;
    let group = stack.read_group().await?;
    for site in [PDX, ORD] {
        assert!(status(&group, site).is_some_and(|site| !site.serves_reads));
        assert!(application(&stack, site).await.is_err(), "{site} accepts applications");
    }
    as_root(&stack, PDX, &["SET GLOBAL clone_max_data_bandwidth = 0"]).await?;
    assert_eq!(stack.wait_for_success(&id).await?.warnings, [""; 0]);
    assert_restored(&stack, &ALL_SITES, 6).await?;
    for site in [PDX, ORD] {
        assert_eq!(replica_status(&stack, site, "Source_SSL_Allowed").await?, "No");
    }
    assert_eq!(replica_status(&stack, ORD, "SQL_Delay").await?, "1");
    Ok(stack.down().await?)
}

/// A primary that dies during a restore can be paused, and after its return has no job until it is recloned.
#[tokio::test(flavor = "multi_thread")]
async fn a_site_that_misses_a_restore_needs_a_reclone() -> TestResult {
    let stack = start(
        options("restore-paused")
            .with_semi_sync()
            .with_manual_rejoin()
            .with_backup(Storage::Directory),
    )
    .await?;
    stack.wait_until_archived().await?;
    insert(&stack, IAD, 5).await?;
    let request = make_mistake(&stack, IAD, "DELETE FROM app.orders").await?;
    // The second request supersedes this one after it has replaced a site.
    stack.request_operation(OperationKind::Restore).await?;
    stack.wait_for_step(0, "Installing").await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    wait_for_message(&stack, "kubectl bloodraven pause orders iad").await?;
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    run(&stack, "pause orders iad").await?;
    assert_warns(&stack.wait_for_success(&id).await?, "reclone orders iad --cold");

    stack.lab().start(&mysqld(IAD)).await?;
    run(&stack, "resume orders iad").await?;
    wait_for_site(&stack, IAD, "in need of a reclone", |site| {
        site.recovery_state == Some(RecoveryState::NeedsReclone) && !site.serves_reads && !site.replicating
    })
    .await?;
    wait_for_problem(&stack, IAD, "NotRestored").await?;
    assert_restored(&stack, &[PDX, ORD], 5).await?;
    assert_eq!(count_rows(&stack, IAD).await?, 0);
    stack.lab().kill(&mysqld(PDX)).await?;
    wait_for_stuck_emergency(&stack).await?;
    stack.lab().start(&mysqld(PDX)).await?;
    wait_for_promotion(&stack, PDX).await?;
    wait_for_site(&stack, PDX, "writable", |site| {
        site.state == bloodraven_types::SiteState::Writable
    })
    .await?;
    wait_for_no_problem(&stack, ORD).await?;

    let reclone = format!("{}=iad:confirm=orders", annotation::RECLONE_SITE);
    assert!(
        stack
            .kubectl(["annotate", "mysqlfailovergroup", "orders", &reclone])
            .await?
            .status
            .success()
    );
    wait_for_site(&stack, IAD, "serving reads", |site| site.serves_reads).await?;
    assert_restored(&stack, &ALL_SITES, 5).await?;
    Ok(stack.down().await?)
}

async fn wait_for_stuck_emergency(stack: &Stack) -> TestResult {
    let is_stuck = |group: &Group| {
        let run = group.status.emergency.as_deref();
        run.is_some_and(|run| run.phase == EmergencyPhase::Surveying && run.wait_reason.is_some())
    };
    stack
        .wait_until("an emergency failover without a candidate", SCENARIO_TIMEOUT, is_stuck)
        .await?;
    Ok(())
}

/// A restore takes the claim from an emergency failover that finds only empty servers.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_has_lost_every_volume_is_restored() -> TestResult {
    let stack = start(options("restore-volumes").with_backup(Storage::Directory)).await?;
    insert(&stack, IAD, 5).await?;
    stack.wait_until_archived().await?;
    for site in [PDX, ORD, IAD] {
        stack.lab().kill(&mysqld(site)).await?;
    }
    assert_restore_fails(&stack, "kubectl bloodraven pause").await?;
    for site in ALL_SITES {
        stack.replace_volume(site).await?;
    }
    wait_for_stuck_emergency(&stack).await?;
    let warnings = restore(&stack, RestoreRequest::default()).await?.warnings;
    assert!(!warnings.concat().contains("every site"), "{warnings:?}");
    assert_restored(&stack, &ALL_SITES, 5).await?;
    Ok(stack.down().await?)
}

/// A new group with its own passwords takes an archive over, but only when the former group has stopped writing it.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_takes_over_an_abandoned_archive() -> TestResult {
    let former = start(options("restore-former").with_backup(Storage::Directory)).await?;
    insert(&former, IAD, 5).await?;
    former.wait_until_archived().await?;
    let storage = Storage::Existing(former.archive()?.clone());
    let stack = Box::pin(Stack::up(options("restore-new").with_backup(storage))).await?;
    stack.wait_until_settled().await?;
    assert_restore_fails(&stack, "restore with --from").await?;
    former.stop(Component::Backup).await?;

    as_root(&stack, IAD, &["CREATE TABLE app.only_here (id INT PRIMARY KEY)"]).await?;
    assert_restore_fails(&stack, "accept their loss with --discard-unarchived").await?;
    as_root(&stack, IAD, &["DROP TABLE app.only_here"]).await?;
    for site in [PDX, ORD] {
        catch_up(&stack, site, IAD).await?;
    }

    as_root(&stack, IAD, &["ALTER SCHEMA app READ ONLY = 1"]).await?;
    assert_restore_fails(&stack, "read-only schema: app").await?;
    as_root(&stack, IAD, &["ALTER SCHEMA app READ ONLY = 0"]).await?;

    // A failure after the fence gives the group back.
    let seen = stack.logs(Component::Backup).len();
    let user = &stack.lab().credentials().replication.user;
    let revoke = async {
        stack.wait_for_step(seen, "Downloading").await?;
        as_root(&stack, IAD, &[&format!("REVOKE SELECT ON *.* FROM {user}")]).await
    };
    tokio::try_join!(assert_restore_fails(&stack, "needs SELECT ON mysql.*"), revoke)?;
    let grant = format!("GRANT SELECT ON *.* TO {user}");
    eventually("a writer", SCENARIO_TIMEOUT, async || {
        as_root(&stack, IAD, &[&grant]).await.map(Some)
    })
    .await?;

    as_root(&stack, IAD, &["CREATE TABLE app.only_here (id INT PRIMARY KEY)"]).await?;
    let accepted = RestoreRequest {
        discard_unarchived: Some(true),
        ..RestoreRequest::default()
    };
    restore(&stack, accepted).await?;
    assert_restored(&stack, &ALL_SITES, 5).await?;
    stack.wait_until_archived().await?;
    let seen = former.logs(Component::Backup).len();
    former.start(Component::Backup).await?;
    former.wait_for_archiver_log(seen, "belongs to the group").await?;
    stack.down().await?;
    Ok(former.down().await?)
}
