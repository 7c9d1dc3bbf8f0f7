//! `kubectl bloodraven errant`.

use super::*;

/// Each column's type, a value, and how it is printed.
const VALUES: [[&str; 3]; 18] = [
    ["YEAR", "0", "'0000'"],
    ["CHAR(2) CHARSET latin1", "'Ã©'", "0xC3A9"],
    ["TIME(2)", "'-00:00:01.25'", "'-00:00:01.25'"],
    ["TIME(1)", "'837:59:58.5'", "'837:59:58.50'"],
    ["JSON", "JSON_ARRAY(DATE '2030-01-02')", "'[\"2030-01-02\"]'"],
    ["YEAR", "2031", "'2031'"],
    ["MEDIUMINT", "-5", "-5"],
    ["BIGINT UNSIGNED", "~0", "18446744073709551615"],
    ["DECIMAL(12, 2)", "-10.5", "'-10.50'"],
    ["TINYINT UNSIGNED", "200", "200"],
    ["TEXT", "'é\\n\u{1b}'", "'é\\n\\u001b'"],
    ["BLOB", "0xff00", "0xFF00"],
    [
        "DATETIME(3)",
        "'2030-01-02 03:04:05.678'",
        "'2030-01-02 03:04:05.678000'",
    ],
    ["TIMESTAMP", "FROM_UNIXTIME(1900000000)", "FROM_UNIXTIME(1900000000)"],
    ["JSON", "'[1, null]'", "'[1,null]'"],
    ["BIT(10)", "513", "513"],
    ["SET('a', 'b', 'c')", "'a,c'", "5"],
    ["INT", "NULL", "NULL"],
];

/// Without the policy a diverged site keeps its data, and only its errant rows are printed, with their true values.
#[tokio::test(flavor = "multi_thread")]
async fn errant_rows_are_printed() -> TestResult {
    let manual = serde_json::json!({ "rejoin": "Manual" });
    let stack = start_group(automatic("errant").with_spec("replication", manual)).await?;
    let list = |describe: fn(usize, [&str; 3]) -> String| {
        Vec::from_iter(
            VALUES
                .into_iter()
                .enumerate()
                .map(|(index, column)| describe(index, column)),
        )
        .join(", ")
    };
    let create = format!(
        "CREATE TABLE app.kinds ({})",
        list(|index, [kind, ..]| format!("c{index} {kind}"))
    );
    let fill = format!(
        "INSERT INTO app.kinds VALUES ({})",
        list(|_, [_, value, _]| value.to_owned())
    );
    as_root(&stack, IAD, &[&create, &fill]).await?;
    crash_during(
        &stack,
        "BEGIN; UPDATE app.orders SET n = 1; DELETE FROM app.kinds; COMMIT",
        &[],
    )
    .await?;
    assert!(!stack.start_server(IAD).await?);
    assert_left_diverged(&stack, IAD).await?;
    let printed = run_as_checker(&stack, "errant orders iad").await?;
    let expected = format!(
        "DELETE app.kinds: {}\n",
        list(|index, [.., text]| format!("c{index}={text}"))
    );
    assert!(printed.contains(&expected) && !printed.contains("INSERT"), "{printed}");
    Ok(())
}
