//! Copies generated schemas, and compares them with mysqldump and with the results of their users' queries.
//!
//! `BLOODRAVEN_SEED` selects other schemas.

use bloodraven_stack::lab::ExtractedTree;
use bloodraven_stack::lab::{Lab, connect};
use bloodraven_stack::{OutsideServer, StackOptions, Storage};
use mysql_async::prelude::Queryable as _;
use mysql_async::{OptsBuilder, Row};

use super::cut_over;
use crate::support::*;

const SCHEMAS: usize = 4;
/// Each type with values that have been copied wrongly by some tool.
const TYPES: &[(&str, &[&str])] = &[
    ("FLOAT", &["1.2345678", "-0e0", "3.4e38", "1e-40"]),
    ("DOUBLE", &["0.1e0 + 0.2e0", "1.7976931348623157e308", "5e-324"]),
    ("FLOAT(7, 2)", &["12345.67", "-0.01"]),
    ("DECIMAL(65, 30)", &["-1.000000000000000000000000000001", "1e34"]),
    ("BIGINT UNSIGNED", &["~0", "0"]),
    ("INT(5) ZEROFILL", &["7", "123456"]),
    ("BIT(64)", &["~0", "39", "92"]),
    ("YEAR", &["0", "1901", "'0'"]),
    (
        "DATE DEFAULT '0000-00-00'",
        &["'0000-00-00'", "'2020-02-31'", "'2020-00-00'", "DEFAULT"],
    ),
    ("DATETIME(6)", &["'9999-12-31 23:59:59.999999'", "0"]),
    (
        "TIMESTAMP(3) NULL",
        &["0", "'2026-10-25 01:30:00.5'", "'1970-01-01 00:00:01'"],
    ),
    ("TIME(2)", &["'-838:59:58.5'", "'-00:00:00.01'"]),
    (
        "ENUM('2', '1', '', 'é') CHARSET latin1",
        &["'1'", "''", "'invalid'", "4"],
    ),
    ("SET('4', '2', 'a b')", &["'4'", "7", "''"]),
    ("CHAR(4)", &["' a '", "''", r"'\\'"]),
    ("VARCHAR(9) CHARSET latin1", &["_latin1 x'81e4'", "_latin1 x'c3a9'"]),
    ("VARCHAR(9) CHARSET utf16", &["'😀'", r"'\''"]),
    ("VARCHAR(9) CHARSET sjis", &["_sjis x'955c'", "_sjis x'955c27'"]),
    ("VARCHAR(9) CHARSET utf8mb3 COLLATE utf8mb3_bin", &["'é '", "'NULL'"]),
    ("TEXT", &[r"'a\0\r\n\Z;'", "REPEAT('😀', 9000)"]),
    ("BINARY(4)", &["x'00'", "x'275c'"]),
    ("MEDIUMBLOB", &["REPEAT(x'ff275c00', 70000)", "''"]),
    (
        "JSON",
        &[
            "JSON_OBJECT('a', 19.90, 'b', DATE'2020-01-01')",
            "'null'",
            r#"'{"": [1e300, "😀"]}'"#,
        ],
    ),
    (
        "GEOMETRY",
        &[
            "ST_GeomFromText('POINT(1 2)', 4326)",
            "ST_GeomFromText('GEOMETRYCOLLECTION()')",
        ],
    ),
    ("INT INVISIBLE DEFAULT (6 * 7)", &["DEFAULT", "1"]),
];
const TABLE_OPTIONS: [&str; 5] = [
    "",
    "ROW_FORMAT = COMPACT",
    "COLLATE = latin1_bin",
    "AUTO_INCREMENT = 900",
    "COMMENT = 'it''s'",
];
const SQL_MODES: [&str; 4] = ["", "ANSI", "NO_BACKSLASH_ESCAPES", "TRADITIONAL"];
const NAMES: [&str; 5] = ["t", "order", "a``b.c", "é ;", "Mixed"];

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    #[expect(clippy::indexing_slicing, reason = "the index is below the length")]
    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
}

/// The statements that create a schema with its accounts, and the queries that its user runs.
fn generate(random: &mut Random, schema: &str) -> (Vec<String>, Vec<String>) {
    let collation = random.pick(&["latin1_swedish_ci", "utf8mb4_bin", "utf8mb4_0900_ai_ci"]);
    let mut statements = vec![format!(
        "SET NAMES utf8mb4; CREATE SCHEMA {schema} COLLATE {collation}; USE {schema}; CREATE ROLE {schema}_inner, {schema}_outer; \
         GRANT {schema}_inner TO {schema}_outer; CREATE USER {schema}_owner ACCOUNT LOCK; GRANT ALL ON {schema}.* TO {schema}_owner; \
         CREATE USER {schema} IDENTIFIED BY '{schema}' DEFAULT ROLE {schema}_outer; CREATE TABLE log (id INT PRIMARY KEY, note TEXT)"
    )];
    let (mut queries, mut parent) = (vec!["SELECT * FROM log".to_owned()], None);
    for index in 0..5 {
        let table = format!("`{}{index}`", random.pick(&NAMES));
        let columns = Vec::from_iter((0..=random.below(8)).map(|_| random.pick(TYPES)));
        let mut parts = Vec::from_iter(
            columns
                .iter()
                .enumerate()
                .map(|(index, (kind, _))| format!("c{index} {kind}")),
        );
        parts.push(
            random
                .pick(&[
                    "twice INT AS (id2 * 2) STORED",
                    "twice INT AS (id2 * 2)",
                    "CHECK (id2 < 99)",
                ])
                .to_owned(),
        );
        parts.extend(
            parent
                .take()
                .map(|parent| format!("FOREIGN KEY (id2) REFERENCES {parent} (id)")),
        );
        let key = random.pick(&["AUTO_INCREMENT PRIMARY KEY", "AUTO_INCREMENT PRIMARY KEY", "UNIQUE"]);
        statements.push(format!(
            "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'; CREATE TABLE {table} (id INT {key}, id2 INT, {}) {}",
            parts.join(", "),
            random.pick(&TABLE_OPTIONS)
        ));
        let names = String::from_iter((0..columns.len()).map(|index| format!(", c{index}")));
        for id in 0..=random.below(8) {
            let value = |(_, values): &(&str, &[&'static str])| {
                if random.below(6) == 0 {
                    "NULL"
                } else {
                    random.pick(values)
                }
            };
            let values = Vec::from_iter(columns.iter().map(value)).join(", ");
            statements.push(format!(
                "INSERT INTO {table} (id, id2{names}) VALUES ({id}, 0, {values})"
            ));
        }
        let (mode, client) = (
            random.pick(&SQL_MODES),
            random.pick(&["utf8mb4_bin", "utf8mb4_general_ci"]),
        );
        let definer = format!(
            "DEFINER = {}",
            random.pick(&[&format!("{schema}_owner"), "root@localhost", "absent"])
        );
        let security = random.pick(&["DEFINER", "INVOKER"]);
        statements.extend([
            format!("SET sql_mode = '{mode}', collation_connection = {client}"),
            format!(r"CREATE {definer} FUNCTION f{index}(n INT) RETURNS TEXT CHARSET utf8mb4 RETURN CONCAT('a\\😀' || 'b', n / 3, 'a' = 'A')"),
            format!("CREATE {definer} PROCEDURE p{index}() SQL SECURITY {security} BEGIN DECLARE v CHAR DEFAULT 'x'; SELECT COLLATION(v), COUNT(*) FROM {table}; END"),
            format!("CREATE {definer} SQL SECURITY {security} VIEW z{index} AS SELECT id, c0, 'é' AS label FROM {table}"),
            format!("CREATE VIEW a{index} AS SELECT id FROM {table} UNION SELECT id FROM {}", if definer.ends_with("absent") { "log".to_owned() } else { format!("z{index}") }),
            format!("CREATE {definer} TRIGGER z{index} AFTER DELETE ON {table} FOR EACH ROW INSERT INTO log VALUES (OLD.id, '😀')"),
            format!("CREATE {definer} TRIGGER a{index} AFTER DELETE ON {table} FOR EACH ROW UPDATE log SET note = CONCAT(note, ';')"),
            format!("CREATE {definer} EVENT e{index} ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DISABLE DO DELETE FROM log"),
            format!("GRANT EXECUTE ON FUNCTION f{index} TO {schema}_inner; GRANT EXECUTE ON PROCEDURE p{index} TO {schema}"),
            format!("GRANT SELECT ON z{index} TO {schema}_inner; GRANT SELECT ON a{index} TO {schema}_outer"),
            format!("GRANT {} ON {table} TO {schema}", random.pick(&["SELECT", "SELECT", "SELECT (id, c0)"])),
        ]);
        queries.extend([
            format!("SELECT id{names} FROM {table} ORDER BY id"),
            format!("SELECT * FROM z{index} ORDER BY id"),
            format!("SELECT * FROM a{index} ORDER BY id"),
            format!("SELECT f{index}(1)"),
            format!("CALL p{index}()"),
        ]);
        parent = key.ends_with("KEY").then_some(table);
    }
    (statements, queries)
}

/// A server's dump of the schema, and each query's result in the binary protocol or its error number.
async fn describe(lab: &Lab, site: &str, schema: &str, queries: &[String]) -> TestResult<Vec<String>> {
    let node = lab.site(site)?;
    let mut dump = ExtractedTree::of_mysql(None)?.std_command("usr/bin/mysqldump")?;
    dump.args([
        "--no-defaults",
        "--user=root",
        "--skip-comments",
        "--hex-blob",
        "--routines",
        "--events",
        "--skip-lock-tables",
    ]);
    dump.args(["--set-gtid-purged=OFF", "--skip-extended-insert", "--socket"])
        .arg(&node.socket)
        .arg(schema);
    // A view without its definer never works, but mysqldump fails on it only once its table has been renamed.
    let orphans = "SELECT table_name, view_definition FROM information_schema.views \
         WHERE table_schema = ? AND definer = 'absent@%' AND security_type = 'DEFINER' ORDER BY 1";
    let orphans: Vec<(String, String)> = lab.mysql(site).await?.exec(orphans, (schema,)).await?;
    dump.args(
        orphans
            .iter()
            .map(|(name, _)| format!("--ignore-table={schema}.{name}")),
    );
    let dump = tokio::process::Command::from(dump).output().await?;
    assert!(dump.status.success(), "{}", String::from_utf8_lossy(&dump.stderr));
    let mut lines = Vec::from_iter(
        dump.stdout
            .split(|byte| *byte == b'\n')
            .map(|line| without_character_set(&line.escape_ascii().to_string())),
    );
    assert!(lines.iter().any(|line| line.starts_with("INSERT")));
    lines.push(format!("{orphans:?}"));
    let login = OptsBuilder::default()
        .ip_or_hostname("127.0.0.1")
        .tcp_port(node.address().port())
        .prefer_socket(false);
    let mut user = connect(&login.user(Some(schema)).pass(Some(schema)).db_name(Some(schema)).into()).await?;
    for query in queries {
        lines.push(match user.exec_map(query, (), Row::unwrap).await {
            Err(mysql_async::Error::Server(error)) => format!("{query}: error {}", error.code),
            rows => {
                let show = |value: &mysql_async::Value| value.as_sql(false);
                format!("{query}: {:?}", Vec::from_iter(rows?.concat().iter().map(show)))
            }
        });
    }
    Ok(lines)
}

/// MySQL prints a column's character set only if its collation was spelled out, as in every copy. The collation implies it.
fn without_character_set(line: &str) -> String {
    let parts = line
        .split_once(" CHARACTER SET ")
        .and_then(|(column, rest)| Some((column, rest.split_once(' ')?.1)));
    match parts.filter(|(column, rest)| column.starts_with("  `") && rest.starts_with("COLLATE ")) {
        Some((column, rest)) => format!("{column} {rest}"),
        None => line.to_owned(),
    }
}

fn assert_same(found: &[String], expected: &[String], context: &str) {
    let first = found
        .iter()
        .zip(expected)
        .position(|(found, expected)| found != expected);
    let excerpt = |lines: &[String], first: usize| {
        let short = |line: &String| String::from_iter(line.chars().take(600));
        Vec::from_iter(lines.iter().skip(first.saturating_sub(3)).take(10).map(short))
    };
    let excerpts = first.map(|first| [excerpt(found, first), excerpt(expected, first)]);
    assert!(excerpts.is_none(), "{context}, found and expected: {excerpts:#?}");
    assert_eq!(found.len(), expected.len(), "{context}");
}

/// After a seed, and after a restore of their tables, generated schemas have the same dump and give their users the same results.
#[tokio::test(flavor = "multi_thread")]
async fn copies_of_generated_schemas_are_exact() -> TestResult {
    let seed = std::env::var("BLOODRAVEN_SEED").map_or(Ok(1), |text| text.parse())?;
    let (source, mut random, mut schemas) = (OutsideServer::up(None).await?, Random(seed), Vec::new());
    let mut root = source.root().await?;
    root.query_drop("SET GLOBAL log_bin_trust_function_creators = ON")
        .await?;
    for schema in (0..SCHEMAS).map(|index| format!("s{index}")) {
        let (statements, queries) = generate(&mut random, &schema);
        for statement in statements {
            (root.query_drop(&statement).await).map_err(|error| format!("{statement}: {error}"))?;
        }
        let expected = describe(&source.lab, "source", &schema, &queries).await?;
        schemas.push((schema, queries, expected));
    }
    let options = StackOptions::for_test("generated")
        .with_two_sites()
        .with_backup(Storage::Directory);
    let stack = source.start_standby(options).await?;
    stack.seed(&[]).await?;
    for (schema, queries, expected) in &schemas {
        let found = describe(stack.lab(), "pdx", schema, queries).await?;
        assert_same(&found, expected, &format!("seed {seed}, the copy of {schema}"));
    }

    root.query_drop("SET GLOBAL super_read_only = ON").await?;
    cut_over(&stack, &["--wait"], 0, "cutover succeeded").await?;
    let primary = stack.wait_until_settled().await?;
    stack.wait_until_archived().await?;
    for (schema, queries, expected) in schemas.iter().take(2) {
        stack
            .run_verb("restore", &["--table", schema, "--into", &format!("restored_{schema}")])
            .await?;
        let query = format!("SELECT script FROM restored_{schema}._bloodraven_restore");
        let script: Option<String> = stack.lab().mysql(&primary).await?.query_first(query).await?;
        let mut client = ExtractedTree::of_mysql(None)?.std_command("usr/bin/mysql")?;
        client
            .args(["--no-defaults", "--user=root", "--socket"])
            .arg(&stack.lab().site(&primary)?.socket);
        client.arg("--execute").arg(script.ok_or("no script")?);
        let swap = tokio::process::Command::from(client).output().await?;
        assert!(swap.status.success(), "{}", String::from_utf8_lossy(&swap.stderr));
        let found = describe(stack.lab(), &primary, schema, queries).await?;
        assert_same(&found, expected, &format!("seed {seed}, the restored {schema}"));
    }
    Ok(stack.down().await?)
}
