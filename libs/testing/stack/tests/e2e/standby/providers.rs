//! Moves off imitations of four managed services with the commands of `k8s/docs/2-set-up/migration.md`.
//!
//! Each imitation is a plain server with the privileges, tables, accounts and settings that its provider documents. The lab's
//! `root@localhost` plays the provider, and the customer has only the account `master`.

use std::time::Duration;

use bloodraven_stack::lab::{Series, connect};
use bloodraven_stack::{OutsideServer, Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::source::SourceState;
use mysql_async::OptsBuilder;
use mysql_async::prelude::Queryable as _;

use super::{ORDERS, STEP_TIMEOUT, advised_statements, check_follows, wait_for_value};
use crate::support::*;

const GUIDE: &str = include_str!("../../../../../../k8s/docs/2-set-up/migration.md");
/// What every provider gives its customer's administrator.
const ADMINISTRATOR: &str = "SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, RELOAD, PROCESS, REFERENCES, INDEX, ALTER, SHOW DATABASES, \
     CREATE TEMPORARY TABLES, LOCK TABLES, EXECUTE, REPLICATION SLAVE, REPLICATION CLIENT, CREATE VIEW, SHOW VIEW, CREATE ROUTINE, \
     ALTER ROUTINE, CREATE USER, EVENT, TRIGGER";
const AMAZON: &str = "CREATE USER rdsadmin@localhost IDENTIFIED BY RANDOM PASSWORD; GRANT ALL ON *.* TO rdsadmin@localhost WITH GRANT OPTION; \
     CREATE TABLE mysql.rds_heartbeat2 (id INT PRIMARY KEY, value BIGINT); CREATE TABLE mysql.rds_sysinfo (name VARCHAR(25)) ENGINE = MyISAM; \
     CREATE TABLE mysql.rds_configuration (name VARCHAR(100) PRIMARY KEY, value VARCHAR(100)); \
     INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL); \
     CREATE DEFINER = rdsadmin@localhost PROCEDURE mysql.rds_set_configuration(item VARCHAR(30), hours INT) \
     BEGIN SET sql_log_bin = 0; UPDATE mysql.rds_configuration SET value = hours WHERE name = item; SET sql_log_bin = 1; END";
const AMAZON_HEARTBEAT: &str = "SET binlog_format = STATEMENT; INSERT INTO mysql.rds_heartbeat2 VALUES (1, 0) ON DUPLICATE KEY UPDATE value = value + 1";

struct Imitation {
    series: Series,
    settings: &'static [&'static str],
    /// Creates the provider's tables and accounts.
    setup: &'static str,
    /// The role with `CONNECTION_ADMIN` from which the customer's accounts get their privileges.
    role: Option<&'static str>,
    heartbeat: &'static str,
    /// An account that the provider creates without a binary log after the seed, and then changes with one.
    later_account: &'static str,
    /// What `check-source` must report, each with the provider's statement for the parameter that the customer then changes.
    obstacles: &'static [(&'static str, &'static str)],
}

/// An application moves off RDS for MySQL, which keeps no binary logs and has `binlog_format=MIXED`.
#[tokio::test(flavor = "multi_thread")]
async fn an_application_moves_off_rds() -> TestResult {
    Box::pin(move_off(&Imitation {
        series: Series::CHART,
        settings: &[
            "binlog_format=MIXED",
            "sql_mode=NO_ENGINE_SUBSTITUTION",
            "log_bin_trust_function_creators=ON",
        ],
        setup: AMAZON,
        role: None,
        heartbeat: AMAZON_HEARTBEAT,
        later_account: "rdsrepladmin",
        obstacles: &[
            ("binlog_format=MIXED", "SET GLOBAL binlog_format = ROW"),
            ("retention of binary logs is zero", "DO 0"),
        ],
    }))
    .await
}

/// An application moves off Aurora, whose master role ignores `read_only` and whose accounts have `mysql_native_password`.
#[tokio::test(flavor = "multi_thread")]
async fn an_application_moves_off_aurora() -> TestResult {
    Box::pin(move_off(&Imitation {
        series: Series::OLDEST,
        settings: &["default_authentication_plugin=mysql_native_password", "sql_mode="],
        setup: AMAZON,
        role: Some("rds_superuser_role"),
        heartbeat: AMAZON_HEARTBEAT,
        later_account: "rdsrepladmin",
        obstacles: &[
            ("rds_set_configuration", "DO 0"),
            ("read_only does not stop 'app'@'%', 'master'@'%'", "DO 0"),
        ],
    }))
    .await
}

/// An application moves off Cloud SQL, where every account ignores `read_only` and `root` has no password.
#[tokio::test(flavor = "multi_thread")]
async fn an_application_moves_off_cloud_sql() -> TestResult {
    Box::pin(move_off(&Imitation {
        series: Series::OLDEST,
        settings: &["partial_revokes=ON", "skip_name_resolve=ON"],
        setup: "CREATE USER root@'::1', cloudsqlimport@localhost, cloudsqlreplica IDENTIFIED BY RANDOM PASSWORD, cloudiamgroup, root; \
             GRANT ALL ON *.* TO root@'::1', cloudsqlimport@localhost, cloudsqlreplica; GRANT cloudsqlsuperuser TO root; \
             REVOKE INSERT, UPDATE, DELETE, CREATE, DROP, ALTER, LOCK TABLES ON mysql.* FROM cloudsqlsuperuser; \
             CREATE TABLE mysql.heartbeat (id INT PRIMARY KEY, master_time DATETIME(6)); CREATE TABLE mysql.cloudsql_replica_index (id INT); \
             CREATE TABLE mysql.audit_log_rules (id INT)",
        role: Some("cloudsqlsuperuser"),
        heartbeat: "REPLACE INTO mysql.heartbeat VALUES (1, NOW(6))",
        later_account: "cloudsqloneshot",
        obstacles: &[("read_only does not stop 'app'@'%', 'master'@'%', 'root'@'%'", "DO 0")],
    }))
    .await
}

/// An application moves off Azure, which keeps no binary logs, ignores the case of names and adds primary keys.
#[tokio::test(flavor = "multi_thread")]
async fn an_application_moves_off_azure() -> TestResult {
    Box::pin(move_off(&Imitation {
        series: Series::CHART,
        settings: &[
            "lower_case_table_names=1",
            "binlog_expire_logs_seconds=0",
            "sql_generate_invisible_primary_key=ON",
            "log_bin_trust_function_creators=ON",
        ],
        setup: "CREATE TABLE mysql.__az_action_history__ (id INT AUTO_INCREMENT PRIMARY KEY)",
        role: None,
        heartbeat: "INSERT INTO mysql.__az_action_history__ () VALUES ()",
        later_account: "azure_superuser@'127.0.0.1'",
        obstacles: &[(
            "retention of binary logs is zero",
            "SET GLOBAL binlog_expire_logs_seconds = 604800",
        )],
    }))
    .await
}

async fn move_off(provider: &Imitation) -> TestResult {
    let source = imitate(provider).await?;
    let password = source.follower().password;
    let login = OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .tcp_port(source.address()?.port());
    let mut master = connect(
        &login
            .prefer_socket(false)
            .user(Some("master"))
            .pass(Some(&password))
            .into(),
    )
    .await?;
    let create = GUIDE
        .split("```sql\n")
        .nth(1)
        .and_then(|block| block.split("```").next());
    master
        .query_drop(create.ok_or("the guide creates no account")?.replace('…', &password))
        .await?;
    let objects = "CREATE TABLE app.Notes (n INT); CREATE VIEW app.recent AS SELECT n FROM app.Notes; INSERT INTO app.Notes VALUES (7)";
    master.query_drop(format!("{ORDERS}; {objects}")).await?;

    let (_, report) = check_source(&source).await?;
    for (obstacle, parameter) in provider.obstacles {
        assert!(report.contains(obstacle), "no {obstacle:?} in: {report}");
        source.execute(parameter).await?;
    }
    if let Some(call) = report.lines().find_map(|line| line.split_once("run there: ")) {
        master.query_drop(call.1).await?;
    }
    if provider.role.is_some() {
        master.query_drop(advised_statements(&report)?).await?;
    }
    let (code, report) = check_source(&source).await?;
    assert_eq!(code, Some(0), "{report}");

    let mut options = StackOptions::for_test("provider").with_two_sites();
    options.lab.series = Some(Series::CHART);
    for setting in report
        .split("  settings:\n")
        .nth(1)
        .unwrap_or_default()
        .lines()
        .filter(|line| line.starts_with("    "))
    {
        let (name, value) = setting.trim().split_once(": ").ok_or("no value")?;
        (options.lab.mysqld_config).push(format!("{name}={}", serde_json::from_str::<String>(value)?));
    }
    let stack = source.start_standby(options).await?;
    let heartbeats = async {
        loop {
            source.execute(provider.heartbeat).await?;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        moved = Box::pin(seed_and_cut_over(provider, &source, &stack)) => moved?,
        stopped = heartbeats => return stopped,
    }
    Ok(stack.down().await?)
}

async fn imitate(provider: &Imitation) -> TestResult<OutsideServer> {
    let source = OutsideServer::up_with(|lab| {
        lab.series = Some(provider.series);
        lab.mysqld_config
            .extend(provider.settings.iter().map(|line| (*line).to_owned()));
    })
    .await?;
    let privileges = match provider.role {
        Some(role) => format!(
            "CREATE ROLE {role}; GRANT {ADMINISTRATOR}, CONNECTION_ADMIN, ROLE_ADMIN, SET_USER_ID ON *.* TO {role} WITH GRANT OPTION; \
             GRANT {role} TO master, app; SET DEFAULT ROLE {role} TO master, app; REVOKE ALL ON app.* FROM app"
        ),
        None => format!("GRANT {ADMINISTRATOR} ON *.* TO master WITH GRANT OPTION"),
    };
    let master = format!("CREATE USER master IDENTIFIED BY '{}'", source.follower().password);
    (source.execute(&format!(
        "SET sql_log_bin = 0; DROP USER follower, root@'%'; {master}; {privileges}; {}",
        provider.setup
    )))
    .await?;
    Ok(source)
}

/// The guide's command with this verb, from the verb on.
fn guide_command(verb: &str) -> TestResult<Vec<&'static str>> {
    let mut commands = GUIDE.lines().filter(|line| line.starts_with("kubectl bloodraven "));
    let words = commands
        .find(|line| line.contains(&format!(" {verb} ")))
        .ok_or("the guide lacks a command")?
        .split(' ');
    Ok(words.skip_while(|word| *word != verb).collect())
}

async fn check_source(source: &OutsideServer) -> TestResult<(Option<i32>, String)> {
    let (directory, address) = (tempfile::tempdir()?, source.address()?.to_string());
    std::fs::write(directory.path().join("follower-password"), source.follower().password)?;
    let words = guide_command("check-source")?
        .into_iter()
        .map(|word| word.replace("legacy.example.com", &address));
    let mut command = source.plugin_command()?;
    let output = command.args(words).current_dir(&directory).output().await?;
    Ok((
        output.status.code(),
        String::from_utf8([output.stdout, output.stderr].concat())?,
    ))
}

async fn seed_and_cut_over(provider: &Imitation, source: &OutsideServer, stack: &Stack) -> TestResult {
    let ledger = source.start_ledger(stack).await?;
    wait_for_write(&ledger).await?;
    // The lab's administrator has another name than the guide's.
    let seed = guide_command("seed")?;
    stack
        .seed(&Vec::from_iter(
            seed.into_iter().skip(2).take_while(|word| *word != "--user"),
        ))
        .await?;
    let account = provider.later_account;
    (source.execute(&format!(
        "SET sql_log_bin = 0; CREATE USER {account}; SET sql_log_bin = 1; ALTER USER {account} ACCOUNT LOCK"
    )))
    .await?;
    check_follows(source, stack, &["iad", "pdx"]).await?;
    let open = "SELECT COUNT(*) FROM mysql.user WHERE account_locked = 'N' AND (user REGEXP '^(rds|cloud)' OR user = 'root' AND host <> 'localhost')";
    wait_for_value(stack, &["pdx"], open, "0").await?;

    let (code, output) = plugin(stack, &guide_command("cutover")?).await?;
    assert_eq!(code, Some(0), "{output}");
    source
        .execute("SET GLOBAL event_scheduler = OFF, GLOBAL read_only = ON")
        .await?;
    stack.wait_for_source(SourceState::CutOver).await?;
    wait_for_write(&ledger).await?;
    wait_for_value(stack, &["pdx"], "SELECT n FROM app.recent", "7").await?;
    let examined = |group: &Group| {
        group
            .status
            .source
            .as_ref()
            .and_then(|source| source.gtid_executed.clone())
    };
    let at_cutover = examined(&stack.read_group().await?);
    let watched = stack.wait_until("a look at the former source", STEP_TIMEOUT, |group| {
        examined(group) != at_cutover
    });
    assert_eq!(watched.await?.status.source.and_then(|source| source.late_gtid), None);
    let report = stack.verify_ledger_against(ledger, "iad", &["pdx"]).await?;
    assert!(report.is_clean(), "{report}");
    Ok(())
}
