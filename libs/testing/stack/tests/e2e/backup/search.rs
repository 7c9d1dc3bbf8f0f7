//! Finding a small mistake.

use bloodraven_stack::Storage;

use super::checks::{commit, start};
use crate::fleet::fixture::{IAD, TestResult, as_root, insert, options, run};

/// A search lists a table's small and compressed changes among many others, and `show` prints the rows of one.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_mistake_is_found_and_shown() -> TestResult {
    let stack = start(options("search").with_backup(Storage::Directory)).await?;
    let prices = "CREATE TABLE app.price (id INT PRIMARY KEY, cents INT); INSERT INTO app.price SELECT n, n + 100 \
         FROM JSON_TABLE(CONCAT('[', REPEAT('0,', 1999), '0]'), '$[*]' COLUMNS (n FOR ORDINALITY)) numbers";
    as_root(&stack, IAD, &[prices]).await?;
    let mistake = commit(&stack, IAD, "UPDATE app.price SET cents = 0").await?;
    let compressed = commit(
        &stack,
        IAD,
        "SET binlog_transaction_compression = ON; DELETE FROM app.price WHERE id > 1500",
    )
    .await?;
    as_root(
        &stack,
        IAD,
        &["UPDATE app.price SET cents = cents + 1 WHERE id = 1"; 50],
    )
    .await?;
    insert(&stack, IAD, 2).await?;

    let output = run(&stack, "restore orders --dry-run --search app.price").await?;
    println!("{output}");
    for (gtid, summary) in [
        (&mistake, "UPDATE of 2000 rows in app.price"),
        (&compressed, "DELETE of 500 rows"),
    ] {
        assert!(
            output.lines().any(|line| line.contains(gtid) && line.contains(summary)),
            "{summary}"
        );
    }
    for text in [
        "CREATE TABLE app.price",
        "of 54 transactions",
        "--table app.price --namespace default --timeline 1 --before",
    ] {
        assert!(output.contains(text), "{text}");
    }
    assert!(!output.contains("app.orders"));

    for (gtid, count, line) in [
        (&mistake, 2001, "  UPDATE app.price: id=7, cents=107 -> cents=0\n"),
        (&compressed, 501, "  DELETE app.price: id=2000, cents=0\n"),
    ] {
        let shown = stack.backup_command()?.args(["show", gtid]).output().await?;
        let text = String::from_utf8(shown.stdout)?;
        assert!(
            text.contains(line),
            "{}{text:.500}",
            String::from_utf8_lossy(&shown.stderr)
        );
        assert_eq!(text.lines().count(), count);
    }
    Ok(stack.down().await?)
}
