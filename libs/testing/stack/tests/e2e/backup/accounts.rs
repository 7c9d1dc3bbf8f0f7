//! The accounts after a restore.

use bloodraven_stack::{StackOptions, Storage};
use bloodraven_types::backup::{OperationKind, RestoreRequest};
use mysql_async::prelude::Queryable as _;

use super::checks::{commit, start};
use crate::fleet::fixture::{IAD, ORD, PDX, TestResult, as_root, catch_up, options, run};

/// What was revoked or dropped stays away and is listed in the plan, but a dropped routine gets its privileges back.
#[tokio::test(flavor = "multi_thread")]
async fn removed_access_stays_removed() -> TestResult {
    let stack = start(options("revoked").with_backup(Storage::Directory)).await?;
    let earlier = "CREATE USER leaver, analyst; CREATE ROLE auditor; GRANT auditor TO analyst; GRANT PROCESS ON *.* TO analyst; \
         CREATE PROCEDURE app.lost() DO 0; CREATE PROCEDURE app.kept() DO 0; GRANT SELECT ON app.* TO analyst; \
         GRANT EXECUTE ON PROCEDURE app.lost TO analyst; GRANT EXECUTE ON PROCEDURE app.kept TO analyst";
    as_root(&stack, IAD, &[earlier]).await?;
    let mistake = commit(&stack, IAD, "DROP PROCEDURE app.lost").await?;
    let later = "DROP USER 'leaver'; REVOKE auditor FROM analyst; REVOKE PROCESS ON *.* FROM analyst; \
         REVOKE SELECT ON app.* FROM analyst; REVOKE EXECUTE ON PROCEDURE app.kept FROM analyst; ALTER USER analyst IDENTIFIED BY 'new'";
    as_root(&stack, IAD, &[later]).await?;

    let output = run(&stack, &format!("restore orders --confirm orders --before {mistake}")).await?;
    println!("{output}");
    let grants: Vec<String> = stack.lab().mysql(IAD).await?.query("SHOW GRANTS FOR analyst").await?;
    assert_eq!(
        grants,
        [
            "GRANT USAGE ON *.* TO `analyst`@`%`",
            "GRANT EXECUTE ON PROCEDURE `app`.`lost` TO `analyst`@`%`"
        ]
    );
    assert!(as_root(&stack, IAD, &["SHOW GRANTS FOR leaver"]).await.is_err());
    assert_eq!(output.matches("Statement:").count(), 6);
    assert!(output.contains("DROP USER 'leaver'") && !output.contains("$A$"));
    Ok(stack.down().await?)
}

/// On request, an account gets exactly the access that it has or had, even if partial revokes were enabled after the base backup.
#[tokio::test(flavor = "multi_thread")]
async fn partial_revokes_are_merged() -> TestResult {
    let stack = start(options("revokes").with_backup(Storage::Directory)).await?;
    for site in [IAD, PDX, ORD] {
        as_root(&stack, site, &["SET PERSIST partial_revokes = ON"]).await?;
    }
    let earlier = "CREATE USER analyst; GRANT SELECT, UPDATE, CREATE TEMPORARY TABLES ON *.* TO analyst; \
         REVOKE /*!80030 IF EXISTS */ SELECT, UPDATE ON hr.* FROM analyst; REVOKE CREATE TEMPORARY TABLES ON lifted.* FROM analyst";
    as_root(&stack, IAD, &[earlier]).await?;
    let request = RestoreRequest {
        before_gtid: Some(commit(&stack, IAD, "REVOKE UPDATE ON mistake.* FROM analyst").await?),
        restore_accounts: Some(true),
        ..RestoreRequest::default()
    };
    let later = "REVOKE SELECT ON *.* FROM analyst; GRANT INSERT ON *.* TO analyst; REVOKE INSERT ON mysql.* FROM analyst; \
         GRANT CREATE TEMPORARY TABLES ON lifted.* TO analyst";
    as_root(&stack, IAD, &[later]).await?;

    let id = stack.request_restore(OperationKind::Restore, request).await?;
    stack.wait_for_success(&id).await?;
    let grants: Vec<String> = stack.lab().mysql(IAD).await?.query("SHOW GRANTS FOR analyst").await?;
    assert_eq!(
        grants,
        [
            "GRANT SELECT, INSERT, UPDATE, CREATE TEMPORARY TABLES ON *.* TO `analyst`@`%`",
            "REVOKE SELECT, UPDATE ON `hr`.* FROM `analyst`@`%`",
            "REVOKE INSERT ON `mysql`.* FROM `analyst`@`%`",
        ]
    );
    Ok(stack.down().await?)
}

/// If the primary has lost its volume, the current accounts come from a replica. A component that is left out is named.
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_primary_does_not_supply_the_accounts() -> TestResult {
    let stack = start(
        StackOptions::for_test("empty-primary")
            .without_sidecars()
            .with_backup(Storage::Directory),
    )
    .await?;
    let change_replicas = async |verb| -> TestResult {
        let change = format!("{verb} COMPONENT 'file://component_log_sink_json'");
        for site in [PDX, ORD] {
            as_root(
                &stack,
                site,
                &[
                    "SET GLOBAL super_read_only = OFF",
                    &change,
                    "SET GLOBAL super_read_only = ON",
                ],
            )
            .await?;
        }
        Ok(())
    };
    change_replicas("INSTALL").await?;
    let id = stack.request_operation(OperationKind::Backup).await?;
    stack.wait_for_success(&id).await?;
    change_replicas("UNINSTALL").await?;
    let request = RestoreRequest {
        before_gtid: Some(commit(&stack, IAD, "CREATE USER joiner").await?),
        ..RestoreRequest::default()
    };
    catch_up(&stack, PDX, IAD).await?;
    stack.wait_until_archived().await?;
    stack.replace_volume(IAD).await?;

    let id = stack.request_restore(OperationKind::Restore, request).await?;
    let warnings = stack.wait_for_success(&id).await?.warnings.concat();
    as_root(&stack, IAD, &["SHOW GRANTS FOR joiner"]).await?;
    assert!(
        warnings.contains("not installed: file://component_log_sink_json"),
        "{warnings}"
    );
    Ok(stack.down().await?)
}
