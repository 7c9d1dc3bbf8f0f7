//! One unusual or damaged table, or a plugin, does not stop the backups.

use std::time::Duration;

use bloodraven_lab::{MysqlAccount, Writer, WriterOptions};
use bloodraven_stack::{Component, Storage};
use bloodraven_types::backup::{OperationPhase, RestoreRequest};
use mysql_async::prelude::Queryable as _;

use super::checks::{Contents, assert_refused, assert_restores, commit, start};
use super::in_place::{ALL_SITES, assert_warns, restore, select};
use super::refusals::back_up;
use crate::fleet::fixture::*;

const OTHER_ENGINES: &str = r"USE app;
    CREATE TABLE old (id INT AUTO_INCREMENT PRIMARY KEY, n INT, body VARCHAR(9) CHARSET latin1, FULLTEXT (body)) ENGINE = MyISAM;
    CREATE TRIGGER doubled BEFORE INSERT ON old FOR EACH ROW SET NEW.n = NEW.n * 2;
    INSERT INTO old VALUES (1, 1, 'é\\'' '), (2, 2, NULL), (90, 3, ''); DELETE FROM old WHERE id = 90;
    CREATE TABLE lines_of (invoice INT, line INT AUTO_INCREMENT, PRIMARY KEY (invoice, line)) ENGINE = MyISAM, ROW_FORMAT = FIXED;
    INSERT INTO lines_of (invoice) VALUES (1), (1), (2);
    CREATE TABLE member (n INT) ENGINE = MyISAM; CREATE TABLE merged (n INT) ENGINE = MERGE, UNION = (member), INSERT_METHOD = LAST;
    CREATE TABLE listed (n INT NOT NULL) ENGINE = CSV; INSERT INTO listed VALUES (4);
    CREATE TABLE packed (id INT AUTO_INCREMENT PRIMARY KEY) ENGINE = ARCHIVE; INSERT INTO packed VALUES (), ();
    CREATE TABLE fast (id INT PRIMARY KEY) ENGINE = MEMORY; INSERT INTO fast VALUES (1), (2)";

/// Tables of other engines that change during a backup come back exactly, and a `MEMORY` table is named.
#[tokio::test(flavor = "multi_thread")]
async fn other_engines_are_backed_up_under_load() -> TestResult {
    let stack = start(options("engines").with_backup(Storage::Directory)).await?;
    as_root(&stack, IAD, &[OTHER_ENGINES]).await?;
    let pace = WriterOptions {
        interval: Duration::from_millis(50),
        ..WriterOptions::default()
    };
    let writer = Writer::start(
        stack.lab().mysql_opts_at(stack.service(), MysqlAccount::App),
        pace,
        |number| {
            format!(
                "UPDATE app.old SET n = n + 1 WHERE id = 1; INSERT INTO app.member VALUES ({number}); INSERT INTO app.orders () VALUES ()"
            )
        },
    );
    let backup = back_up(&stack).await?;
    assert!(!writer.stop().await.acknowledged.is_empty());
    assert_eq!(
        backup.warnings,
        ["the backup may lack the rows of app.fast (MEMORY)"],
        "{backup:#?}"
    );
    as_root(&stack, IAD, &["DELETE FROM app.fast WHERE id = 1"]).await?;
    stack.wait_until_archived().await?;
    assert_restores(&stack, &[], &Contents::of(&stack, IAD).await?.with_empty("app.fast")).await?;
    for command in ["status orders", "restore orders --dry-run"] {
        let output = run(&stack, command).await?;
        assert!(output.contains("app.fast (MEMORY)"), "{output}");
    }

    let sums = "CONCAT_WS('/', (SELECT SUM(n) FROM app.merged), (SELECT SUM(line) FROM app.lines_of), (SELECT SUM(id) FROM app.packed))";
    let before = select(&stack, IAD, sums).await?;
    as_root(
        &stack,
        IAD,
        &["RENAME TABLE app.fast TO app.quick; DELETE FROM app.quick WHERE id = 2"],
    )
    .await?;
    stack.wait_until_archived().await?;
    let renamed = stack.extract(&[]).await?;
    assert!(
        renamed.succeeded && renamed.stderr.contains("app.quick (MEMORY) lacks"),
        "{}",
        renamed.stderr
    );
    // With another name and another engine, the table is not known to lack rows.
    as_root(&stack, IAD, &["ALTER TABLE app.quick ENGINE = InnoDB"]).await?;
    stack.wait_until_archived().await?;
    assert_refused(&stack, &[], "skipped changes to app.quick,").await?;
    let request = RestoreRequest {
        accept_damaged: vec!["app.quick".to_owned()],
        ..RestoreRequest::default()
    };
    restore(&stack, request).await?;
    assert_eq!(select(&stack, PDX, sums).await?, before);
    wait_for_commit(&stack, IAD).await?;
    as_root(&stack, IAD, &["INSERT INTO app.old (n) VALUES (21)"]).await?;
    assert_eq!(select(&stack, IAD, "n FROM app.old WHERE id = 91").await?, "42");
    Ok(stack.down().await?)
}

/// A table that fails its check on every site is named, and once that is accepted, backups and restores keep the rest.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_table_can_be_accepted() -> TestResult {
    let stack = start(options("damaged-table").with_backup(Storage::Directory)).await?;
    let misplace = "CREATE TABLE app.visits (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 2; \
         CREATE TABLE app.staged (id INT PRIMARY KEY); INSERT INTO app.staged VALUES (1); \
         ALTER TABLE app.visits EXCHANGE PARTITION p0 WITH TABLE app.staged WITHOUT VALIDATION";
    as_root(&stack, IAD, &[misplace]).await?;
    insert(&stack, IAD, 3).await?;
    stack.wait_until_archived().await?;
    let contents = Contents::of(&stack, IAD).await?;
    assert_refused(&stack, &["--accept-damaged", "app.orders"], "damaged in app.visits").await?;
    assert_restores(&stack, &["--accept-damaged", "app.visits"], &contents).await?;

    stack.configure_archiver("backup.accept-damaged", r#"["app.visits"]"#);
    stack.restart(Component::Backup).await?;
    let backup = back_up(&stack).await?;
    assert_eq!(backup.phase, OperationPhase::Succeeded, "{backup:#?}");
    assert_warns(&backup, "rows of app.visits (damaged, and rebuilt)");
    assert_restores(&stack, &[], &contents).await?;
    Ok(stack.down().await?)
}

/// A replay has the plugins that the servers have loaded since the base backup.
#[tokio::test(flavor = "multi_thread")]
async fn a_replay_has_the_servers_plugins() -> TestResult {
    let stack = start(options("plugins").with_backup(Storage::Directory)).await?;
    for site in ALL_SITES {
        let install = "INSTALL PLUGIN mysql_no_login SONAME 'mysql_no_login.so'";
        let unfenced = format!("SET GLOBAL super_read_only = OFF; {install}; SET GLOBAL super_read_only = ON");
        as_root(&stack, site, &[if site == IAD { install } else { &unfenced }]).await?;
    }
    as_root(&stack, IAD, &["CREATE USER owner IDENTIFIED WITH mysql_no_login"]).await?;
    insert(&stack, IAD, 1).await?;
    stack.wait_until_archived().await?;
    let extraction = stack.extract(&[]).await?;
    assert!(extraction.succeeded, "{}", extraction.stderr);
    let server = stack.start_plain_server(&extraction.directory, &[]).await?;
    let plugins: Vec<String> = server
        .connect()
        .await?
        .query("SELECT plugin FROM mysql.user WHERE user = 'owner'")
        .await?;
    assert_eq!(plugins, ["mysql_no_login"]);
    drop(server);
    Ok(stack.down().await?)
}

/// A replay follows the DDL of `FEDERATED` tables, changes no row on their server, and keeps the state of other engines.
#[tokio::test(flavor = "multi_thread")]
async fn a_federated_table_does_not_stop_the_backups() -> TestResult {
    const DESCRIPTION: &str = "SELECT CONCAT((SELECT COUNT(*) FROM app.far), ' ', GROUP_CONCAT(event_object_table)) \
        FROM information_schema.triggers WHERE trigger_schema = 'app'";
    let mut options = options("federated").with_backup(Storage::Directory);
    options.lab.mysqld_config.push("federated=ON".to_owned());
    let stack = start(options).await?;
    // Replicas repeat each write to the remote table, so it takes duplicates.
    let definition = format!(
        "(id INT) ENGINE = FEDERATED, CONNECTION = 'mysql://guest@{}/app/remote'",
        stack.lab().site(IAD)?.address()
    );
    let create = format!(
        "USE app; CREATE TABLE remote (id INT); CREATE USER guest; GRANT ALL ON remote TO guest; CREATE TABLE far {definition};
         CREATE TRIGGER noted BEFORE INSERT ON far FOR EACH ROW SET @id = NEW.id; CREATE TABLE gone {definition}"
    );
    // These statements are not logged.
    let on_each_site = async |statement: &str| -> TestResult {
        let unfenced = format!("SET GLOBAL super_read_only = OFF; {statement}; SET GLOBAL super_read_only = ON");
        for site in ALL_SITES {
            catch_up(&stack, site, IAD).await?;
            as_root(&stack, site, &[if site == IAD { statement } else { &unfenced }]).await?;
        }
        Ok(())
    };
    on_each_site("CREATE SERVER lost FOREIGN DATA WRAPPER mysql OPTIONS (HOST '127.0.0.1', PORT 1, DATABASE 'app')")
        .await?;
    let orphan = "CREATE TABLE orphan (id INT) ENGINE = FEDERATED, CONNECTION = 'lost/remote'";
    as_root(&stack, IAD, &[&format!("{create}; {orphan}")]).await?;
    on_each_site("DROP SERVER lost").await?;
    stack.wait_until_archived().await?;
    // The base backup after the gap may have begun before the last of these.
    assert_eq!(back_up(&stack).await?.phase, OperationPhase::Succeeded);
    let changes = "USE app; INSERT INTO far VALUES (1); RENAME TABLE far TO moved; DROP TABLE gone, orphan;
        CREATE TABLE fast (id INT) ENGINE = MEMORY; INSERT INTO fast VALUES (7);
        CREATE TABLE far (id INT PRIMARY KEY); INSERT INTO far VALUES (1), (2)";
    as_root(&stack, IAD, &[changes]).await?;
    eventually("each site's write", SCENARIO_TIMEOUT, async || {
        Ok((select(&stack, IAD, "COUNT(*) FROM app.remote").await? == "3").then_some(()))
    })
    .await?;
    stack.wait_until_archived().await?;
    let extraction = stack.extract(&[]).await?;
    assert_eq!(
        extraction.gtid_set,
        select(&stack, IAD, "@@gtid_executed").await?,
        "{}",
        extraction.stderr
    );
    let server = stack
        .start_plain_server(&extraction.directory, &["--federated"])
        .await?;
    let (mut copy, mut primary) = (server.connect().await?, stack.lab().mysql(IAD).await?);
    assert_eq!(copy.query::<String, _>(DESCRIPTION).await?, ["2 moved"]);
    for query in ["SHOW CREATE TABLE app.moved", "SHOW FULL TABLES IN app"] {
        let expected: Vec<(String, String)> = primary.query(query).await?;
        assert_eq!(copy.query::<(String, String), _>(query).await?, expected);
    }
    drop((copy, primary, server));

    let prepare = "XA START 'x'; INSERT INTO app.far VALUES (3); XA END 'x'; XA PREPARE 'x'";
    as_root(&stack, IAD, &[prepare]).await?;
    let gtid = commit(&stack, IAD, "XA COMMIT 'x'").await?;
    run(
        &stack,
        &format!("restore orders --table app.fast --into restored_one --before {gtid}"),
    )
    .await?;
    assert_eq!(select(&stack, IAD, "id FROM restored_one.fast").await?, "7");
    Ok(stack.down().await?)
}
