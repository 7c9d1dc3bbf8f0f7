//! Backups and restores of an encrypted group.

use bloodraven_stack::Storage;
use bloodraven_stack::lab::find_files_with;

use super::checks::start;
use super::in_place::{ALL_SITES, assert_restore_fails, assert_restored, make_mistake, restore, select};
use crate::fleet::fixture::*;

/// Encrypted DDL leaves no gap, every kind of restore works, and no file has a plain row afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_group_is_restored() -> TestResult {
    let stack = start(
        options("backup-encrypted")
            .with_backup(Storage::Directory)
            .with_encryption(),
    )
    .await?;
    insert(&stack, IAD, 3).await?;
    let cards = "CREATE TABLESPACE vault ENCRYPTION = 'Y'; \
        CREATE TABLE app.cards (number VARCHAR(40) PRIMARY KEY) TABLESPACE vault ENCRYPTION = 'Y'; INSERT INTO app.cards VALUES ('secret-row')";
    as_root(&stack, IAD, &[cards]).await?;
    let request = make_mistake(&stack, IAD, "DROP TABLE app.cards").await?;
    let mistake = request.before_gtid.clone().unwrap_or_default();
    let find_rows = || find_files_with("secret-row", &[stack.lab().dir()]);

    run(
        &stack,
        &format!("restore orders --table app.cards --into restored_one --before {mistake}"),
    )
    .await?;
    assert_eq!(
        select(&stack, IAD, "number FROM restored_one.cards").await?,
        "secret-row"
    );

    let extraction = stack.extract(&["--before", &mistake]).await?;
    assert!(
        extraction.succeeded && extraction.stderr.contains("cannot be read without"),
        "{}",
        extraction.stderr
    );
    assert_eq!(find_rows()?, [""; 0]);

    as_root(&stack, ORD, &["SET GLOBAL innodb_redo_log_encrypt = OFF"]).await?;
    assert_restore_fails(&stack, "complete the rollout").await?;
    as_root(&stack, ORD, &["SET GLOBAL innodb_redo_log_encrypt = ON"]).await?;
    restore(&stack, request).await?;
    assert_restored(&stack, &ALL_SITES, 3).await?;
    assert_eq!(select(&stack, ORD, "number FROM app.cards").await?, "secret-row");
    assert_eq!(find_rows()?, [""; 0]);
    Ok(())
}
