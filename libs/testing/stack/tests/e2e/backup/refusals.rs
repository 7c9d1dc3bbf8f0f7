//! What cannot be backed up or restored completely is refused.

use bloodraven_stack::{Stack, Storage};
use bloodraven_types::backup::{Operation, OperationKind, OperationPhase};
use mysql_async::prelude::Queryable as _;

use super::checks::{Contents, assert_refused, assert_restores, commit, flip_bit_in, objects, start};
use crate::fleet::fixture::{IAD, ORD, PDX, TestResult, as_root, catch_up, insert, mysqld, options, wait_for_site};
use crate::rejoin::wait_until_redundant;

pub(super) async fn back_up(stack: &Stack) -> TestResult<Operation> {
    Ok(stack
        .wait_for_operation(&stack.request_operation(OperationKind::Backup).await?)
        .await?)
}

/// A table that the account cannot read is refused by name, and a donor with a damaged page is replaced by another site.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_complete_copy_counts() -> TestResult {
    // The last step commits while both replicas are down.
    let stack = start(options("bad-copy").with_async().with_backup(Storage::Directory)).await?;
    as_root(
        &stack,
        IAD,
        &[
            "CREATE TABLE app.old (id INT) ENGINE = MyISAM",
            &format!(
                "REVOKE LOCK TABLES ON *.* FROM {}",
                stack.lab().credentials().replication.user
            ),
        ],
    )
    .await?;
    let refused = back_up(&stack).await?;
    assert_eq!(refused.phase, OperationPhase::Failed);
    assert!(
        refused
            .message
            .contains("app.old (MyISAM), the replication account needs"),
        "{refused:#?}"
    );
    assert_eq!(objects(&stack, "manifests")?.len(), 1);

    let long_value = [
        "DROP TABLE app.old",
        "CREATE TABLE app.files (id INT PRIMARY KEY, body LONGTEXT)",
        "INSERT INTO app.files VALUES (1, REPEAT('a long value ', 10000))",
    ];
    as_root(&stack, IAD, &long_value).await?;
    catch_up(&stack, ORD, IAD).await?;
    // Until a checkpoint, the copy would rebuild the page from the redo log.
    stack.lab().stop(&mysqld(ORD)).await?;
    wait_for_site(&stack, ORD, "down", |site| !site.replicating).await?;
    flip_bit_in(&stack.lab().site(ORD)?.data_dir.join("app/files.ibd"), "a long value")?;
    stack.lab().start(&mysqld(ORD)).await?;
    wait_until_redundant(&stack).await?;
    let backup = back_up(&stack).await?;
    assert!(
        backup.warnings.iter().any(|warning| warning.contains(ORD)),
        "{backup:#?}"
    );
    assert!(
        backup.phase == OperationPhase::Succeeded && backup.message.contains(PDX),
        "{backup:#?}"
    );
    skip_unlogged_account(&stack).await?;
    Ok(stack.down().await?)
}

/// The chart creates accounts on each site without binary logging, and an administrator may change them later.
async fn skip_unlogged_account(stack: &Stack) -> TestResult {
    for replica in [PDX, ORD] {
        stack.lab().kill(&mysqld(replica)).await?;
    }
    let statements = [
        "CREATE ROLE reader; CREATE USER auditor",
        "SET sql_log_bin = 0",
        "CREATE USER reports",
        "GRANT reader TO auditor",
        "SET sql_log_bin = 1",
        // Positions begin again within the batch.
        "FLUSH BINARY LOGS",
        "ALTER USER reports ACCOUNT LOCK",
        "GRANT SELECT ON app.* TO reports",
        "REVOKE SELECT ON app.* FROM reports",
        "REVOKE ALL PRIVILEGES, GRANT OPTION FROM reports",
        "SET DEFAULT ROLE reader TO auditor",
        "INSERT INTO app.orders () VALUES ()",
    ];
    as_root(stack, IAD, &statements).await?;
    stack.wait_until_archived().await?;
    let extraction = assert_restores(stack, &[], &Contents::of(stack, IAD).await?).await?;
    assert_eq!(
        extraction.stderr.matches("which changes an account").count(),
        5,
        "{}",
        extraction.stderr
    );

    // With a table without transactions, the error of a replay with several appliers advises this option.
    let grant = "CREATE TABLE app.old (id INT) ENGINE = MyISAM; INSERT INTO app.old VALUES (1); GRANT SELECT ON app.* TO reports";
    as_root(stack, IAD, &[grant, "INSERT INTO app.old VALUES (2)"]).await?;
    stack.wait_until_archived().await?;
    stack.configure_archiver("backup.mysqld-options", r#"["--replica-parallel-workers=1"]"#);
    assert_restores(stack, &[], &Contents::of(stack, IAD).await?).await?;
    Ok(())
}

/// The window never includes a statement that cannot be replayed. A backup follows an import, and refuses encryption by name.
#[tokio::test(flavor = "multi_thread")]
async fn an_unreplayable_statement_is_a_gap() -> TestResult {
    let stack = start(options("import").with_backup(Storage::Directory)).await?;
    insert(&stack, IAD, 5).await?;
    as_root(
        &stack,
        IAD,
        &[
            "CREATE TABLE app.copy LIKE app.orders",
            "ALTER TABLE app.copy DISCARD TABLESPACE",
        ],
    )
    .await?;
    let (lab, mut exporter) = (stack.lab(), stack.lab().mysql(IAD).await?);
    exporter.query_drop("FLUSH TABLES app.orders FOR EXPORT").await?;
    for site in [IAD, PDX, ORD] {
        catch_up(&stack, site, IAD).await?;
        std::fs::copy(
            lab.site(IAD)?.data_dir.join("app/orders.ibd"),
            lab.site(site)?.data_dir.join("app/copy.ibd"),
        )?;
    }
    exporter
        .query_drop("UNLOCK TABLES; ALTER TABLE app.copy IMPORT TABLESPACE")
        .await?;
    stack.wait_until_archived().await?;
    assert_restores(&stack, &[], &Contents::of(&stack, IAD).await?).await?;

    insert(&stack, IAD, 1).await?;
    let before = Contents::of(&stack, IAD).await?;
    let skipped = commit(&stack, IAD, "ALTER SCHEMA app DEFAULT ENCRYPTION = 'Y'").await?;
    stack
        .wait_for_archiver_log(0, "cannot be backed up: new tables in app")
        .await?;
    assert_refused(&stack, &[], "has a gap").await?;
    assert_restores(&stack, &["--before", &skipped], &before).await?;
    Ok(stack.down().await?)
}
