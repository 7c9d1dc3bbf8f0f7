//! What the proxy's surveys cost the server, and what a slow one does.

use mysql_async::Conn;

use crate::fixture::{Fixture, eventually, run, value};

const REGISTRATION: &str = "SELECT IS_USED_LOCK('bloodraven.proxy.0')";

/// How often the proxy has run the statement that contains `text`, or failed in it.
async fn count(root: &mut Conn, column: &str, text: &str) -> u64 {
    let digests = "performance_schema.events_statements_summary_by_digest";
    let query = format!("SELECT COALESCE(SUM({column}), 0) FROM {digests} WHERE digest_text LIKE '%{text}%'");
    value(root, &query).await
}

/// Has the proxy survey once, as it does after a session was killed. Returns how many complete surveys it has made.
async fn complete_surveys(fixture: &Fixture) -> u64 {
    let mut root = fixture.root().await;
    let (_client, id) = fixture.client_with_id("").await;
    let before = count(&mut root, "count_star", "setup_consumers").await;
    run(&mut root, &format!("KILL {id}")).await;
    wait_for_more(&mut root, "count_star", "setup_consumers", before).await;
    count(&mut root, "count_star", "innodb_temp_table_info").await
}

async fn wait_for_more(root: &mut Conn, column: &str, text: &str, before: u64) {
    eventually(async || {
        let now = count(root, column, text).await;
        (now > before)
            .then_some(())
            .ok_or_else(|| format!("{column} of {text} is {now}"))
    })
    .await;
}

/// The sessions' state is read only while a session has hinted at some, or a trigger could create some.
#[tokio::test(flavor = "multi_thread")]
async fn sessions_without_state_are_not_surveyed() {
    let fixture = Fixture::start("proxy-surveys").await;
    let mut root = fixture.root().await;
    let _plain = fixture.client("SET NAMES utf8mb4; INSERT INTO t (n) VALUES (1)").await;
    let trigger = "CREATE TRIGGER app.audit BEFORE INSERT ON app.t FOR EACH ROW SET";
    run(&mut root, &format!("{trigger} NEW.n = 2")).await;
    // The first survey finds the new trigger, and the second is complete because of it.
    for _ in 0..2 {
        complete_surveys(&fixture).await;
    }
    let before = complete_surveys(&fixture).await;
    assert_eq!(complete_surveys(&fixture).await, before);

    let hinted = fixture.client("SET @state = 1").await;
    wait_for_more(&mut root, "count_star", "innodb_temp_table_info", before + 1).await;
    hinted.disconnect().await.unwrap();
    run(&mut root, &format!("DROP TRIGGER app.audit; {trigger} @state = 2")).await;
    let before = complete_surveys(&fixture).await;
    wait_for_more(&mut root, "count_star", "innodb_temp_table_info", before + 2).await;
}

/// A proxy whose surveys time out stays registered and keeps reporting, and its sessions move once the surveys succeed.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_survey_keeps_the_registration() {
    let mut fixture = Fixture::start("proxy-surveys").await;
    let (mut root, mut blocker) = (fixture.root().await, fixture.root().await);
    let mut client = fixture.client("SET @state = 7").await;
    let registered: Option<u64> = value(&mut root, REGISTRATION).await;
    run(&mut blocker, "LOCK TABLES performance_schema.setup_consumers WRITE").await;
    wait_for_more(&mut root, "sum_errors", "setup_consumers", 1).await;
    let reports = count(&mut root, "count_star", "SET @? = %CONCAT").await;
    wait_for_more(&mut root, "count_star", "SET @? = %CONCAT", reports).await;
    assert!(registered.is_some() && value::<Option<u64>>(&mut root, REGISTRATION).await == registered);
    run(&mut blocker, "UNLOCK TABLES").await;
    fixture.switch().await;
    assert_eq!(value::<u8>(&mut client, "SELECT @state").await, 7);
}
