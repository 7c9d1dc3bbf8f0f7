//! Restores of tables that were renamed, lost their tablespace, or were created without InnoDB's checks.

use bloodraven_stack::Storage;
use bloodraven_types::backup::RestoreRequest;

use super::checks::{commit, start};
use super::in_place::{assert_warns, restore, select};
use super::tables::read_script;
use crate::fleet::fixture::*;
use crate::support::plugin;

/// A swap completes although a renamed table has the constraints' names, and changes nothing while another one takes them. A table
/// that only fits without `innodb_strict_mode` is restored to every site.
#[tokio::test(flavor = "multi_thread")]
async fn taken_names_and_wide_rows_are_restored() -> TestResult {
    let stack = start(options("names").with_backup(Storage::Directory)).await?;
    let root = async |statements: &str| as_root(&stack, IAD, &[&format!("USE app; {statements}")]).await;
    let columns = Vec::from_iter((0..200).map(|index| format!("c{index} VARCHAR(10)"))).join(", ");
    root(&format!(
        "SET innodb_strict_mode = OFF; CREATE TABLE wide ({columns}); INSERT INTO wide (c9) VALUES ('x')"
    ))
    .await?;
    root("CREATE TABLE sale (id INT, CONSTRAINT ordered FOREIGN KEY (id) REFERENCES orders (id), CONSTRAINT positive CHECK (id > 0)); \
          CREATE TRIGGER sold AFTER DELETE ON wide FOR EACH ROW DO 0; \
          SET innodb_ft_enable_stopword = OFF; CREATE TABLE posts (body TEXT, FULLTEXT (body))")
    .await?;
    let mistake = commit(&stack, IAD, "RENAME TABLE app.sale TO app.sale_old").await?;
    root("CREATE TABLE sale LIKE sale_old").await?;
    let tables = "--table app.sale --table app.wide";
    let output = run(
        &stack,
        &format!("restore orders {tables} --into restored_one --before {mistake}"),
    )
    .await?;
    assert!(
        output.contains("now named ordered_restored1") && output.contains("now named positive_restored1"),
        "{output}"
    );
    catch_up(&stack, ORD, IAD).await?;
    assert_eq!(
        select(&stack, ORD, "CONCAT(c9, @@innodb_strict_mode) FROM restored_one.wide").await?,
        "x1"
    );

    let script = read_script(&stack).await?;
    for constraint in [
        "positive_restored1 CHECK (id > 0)",
        "Ordered_restored1 FOREIGN KEY (id) REFERENCES orders (id)",
    ] {
        root(&format!("CREATE TABLE later (id INT, CONSTRAINT {constraint})")).await?;
        let executed = select(&stack, IAD, "@@gtid_executed").await?;
        let refusal = root(&script).await.unwrap_err().to_string();
        assert!(refusal.contains("first rename or drop the constraint"), "{refusal}");
        assert_eq!(select(&stack, IAD, "@@gtid_executed").await?, executed);
        root("DROP TABLE later").await?;
    }
    root(&script).await?;
    catch_up(&stack, ORD, IAD).await?;
    let constraints = "GROUP_CONCAT(table_name, '.', constraint_name ORDER BY constraint_name) FROM information_schema.table_constraints \
         WHERE table_schema = 'app' AND table_name LIKE 'sale%'";
    let expected = "sale_old.ordered,sale.ordered_restored1,sale_old.positive,sale.positive_restored1";
    assert_eq!(select(&stack, ORD, constraints).await?, expected);
    let output = run(&stack, "restore orders --table app.posts --into restored_two").await?;
    assert!(output.contains("gets the server's stopwords"), "{output}");
    Ok(stack.down().await?)
}

/// A discarded tablespace stops no restore, with or without the option that accepts a damaged table.
#[tokio::test(flavor = "multi_thread")]
async fn a_discarded_tablespace_stops_no_restore() -> TestResult {
    let stack = start(options("tablespaces").with_backup(Storage::Directory)).await?;
    let discard = "USE app; CREATE TABLE incoming (id INT PRIMARY KEY); INSERT INTO incoming VALUES (1), (2); \
                   ALTER TABLE incoming DISCARD TABLESPACE";
    as_root(&stack, IAD, &[discard]).await?;
    insert(&stack, IAD, 3).await?;
    stack.wait_until_archived().await?;
    run(&stack, "restore orders --table app.orders --into restored_one").await?;
    assert_eq!(select(&stack, IAD, "COUNT(*) FROM restored_one.orders").await?, "3");
    let extraction = stack.extract(&["--accept-damaged", "app.incoming"]).await?;
    assert!(extraction.succeeded, "{}", extraction.stderr);
    let restored = restore(&stack, RestoreRequest::default()).await?;
    assert_warns(
        &restored,
        "app.incoming lacks the rows of a tablespace that was discarded",
    );
    Ok(stack.down().await?)
}

/// The grant that a refusal advises lets a table be restored into any schema, even if it has only generated columns.
#[tokio::test(flavor = "multi_thread")]
async fn the_advised_grant_allows_another_schema() -> TestResult {
    let stack = start(options("advised-grant").with_backup(Storage::Directory)).await?;
    let table = "CREATE TABLE app.fixed (n INT AS (6 * 7)); INSERT INTO app.fixed () VALUES (), ()";
    as_root(&stack, IAD, &[table]).await?;
    stack.wait_until_archived().await?;
    let command = "restore orders --table app.fixed --into other";
    let (_, refusal) = plugin(&stack, &Vec::from_iter(command.split(' '))).await?;
    let (_, advice) = refusal.split_once("; run ").ok_or(refusal.clone())?;
    let (grant, _) = advice.split_once(", and restore").ok_or(refusal.clone())?;
    as_root(&stack, IAD, &[grant]).await?;
    run(&stack, command).await?;
    assert_eq!(select(&stack, IAD, "SUM(n) FROM other.fixed").await?, "84");
    Ok(stack.down().await?)
}

/// Expressions on a `TIMESTAMP` keep their results in another time zone than UTC. The swap of two schemas with equal constraint names
/// completes, and changes nothing while a child is in a read-only schema.
#[tokio::test(flavor = "multi_thread")]
async fn expressions_and_several_schemas_are_restored() -> TestResult {
    let mut options = options("zones").with_backup(Storage::Directory);
    options.lab.mysqld_config.push("default_time_zone=+09:00".to_owned());
    let stack = start(options).await?;
    let root = async |statements: &str| as_root(&stack, IAD, &[statements]).await;
    root("CREATE SCHEMA two; CREATE SCHEMA locked; USE app; \
          CREATE TABLE 日 (id INT AUTO_INCREMENT PRIMARY KEY, at TIMESTAMP NULL, f FLOAT DEFAULT 1234567, UNIQUE ((DATE(at))), CONSTRAINT c CHECK (HOUR(at) <> 14)); \
          INSERT INTO 日 (at) VALUES ('2026-03-01 23:00'), ('2026-03-02 01:00'); CREATE TABLE two.t (n INT, CONSTRAINT c CHECK (n > 0)); \
          CREATE TABLE locked.child (id INT, FOREIGN KEY (id) REFERENCES app.日 (id)); ALTER SCHEMA locked READ ONLY = 1; \
          SET collation_connection = latin1_swedish_ci; CREATE TRIGGER gone AFTER DELETE ON 日 FOR EACH ROW DO 0")
    .await?;
    stack.wait_until_archived().await?;
    let output = run(
        &stack,
        "restore orders --table app.日 --table two.t --into restored_one",
    )
    .await?;
    assert!(output.contains("rounded the default of a FLOAT"), "{output}");

    let script = read_script(&stack).await?;
    let executed = select(&stack, IAD, "@@gtid_executed").await?;
    let refusal = root(&script).await.unwrap_err().to_string();
    assert!(refusal.contains("READ ONLY = 0 for the schema locked"), "{refusal}");
    assert_eq!(select(&stack, IAD, "@@gtid_executed").await?, executed);
    root("ALTER SCHEMA locked READ ONLY = 0").await?;
    root(&script).await?;
    assert_eq!(
        select(&stack, IAD, "id FROM app.日 WHERE DATE(at) = '2026-03-02'").await?,
        "2"
    );
    Ok(stack.down().await?)
}
