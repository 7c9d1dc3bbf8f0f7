//! What the proxy's surveys cost the server, and what a slow one does.

use std::time::Duration;

use bloodraven_ports::DatabaseSession as _;
use mysql_async::Conn;

use crate::fixture::{Fixture, SWITCHING, eventually, run, value};
use crate::raw::Raw;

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

/// Checks that a routine survey finds the lock that `statement` takes, and then removes the program with `cleanup`.
async fn assert_lock_is_found(fixture: &Fixture, statement: &str, cleanup: &str) {
    // The surveys that follow a new program are complete anyway.
    for _ in 0..3 {
        complete_surveys(fixture).await;
    }
    let ((client, id), mut controller) = (fixture.client_with_id(statement).await, fixture.controller().await);
    eventually(async || {
        let proxies = controller.proxy_reports().await.unwrap();
        let mut pinned = proxies.iter().flat_map(|proxy| &proxy.report.pinned);
        let is_named = pinned.any(|session| session.id == id && session.what.contains("GET_LOCK"));
        is_named
            .then_some(())
            .ok_or_else(|| format!("{statement}: {proxies:?}"))
    })
    .await;
    client.disconnect().await.unwrap();
    fixture.as_root(cleanup).await;
}

/// A trigger is found although its creation waited for a metadata lock while the proxy read the catalog.
#[tokio::test(flavor = "multi_thread")]
async fn a_slowly_created_trigger_is_found() {
    let fixture = Fixture::start("proxy-surveys").await;
    let (mut migration, mut blocker) = (fixture.root().await, fixture.root().await);
    run(&mut blocker, "BEGIN; SELECT * FROM app.t").await;
    let trigger = "/* V2 */ CREATE TRIGGER app.late BEFORE INSERT ON app.t FOR EACH ROW DO GET_LOCK('job', 0)";
    tokio::join!(run(&mut migration, trigger), async {
        fixture.wait_for_sessions(1, "state LIKE '%metadata lock'").await;
        for _ in 0..3 {
            complete_surveys(&fixture).await;
        }
        run(&mut blocker, "COMMIT").await;
    });
    assert_lock_is_found(&fixture, "INSERT INTO t (n) VALUES (1)", "DROP TRIGGER app.late").await;
}

/// A function's lock is found if `information_schema` truncates its body at a NUL, and if a user has put it into `sys`.
#[tokio::test(flavor = "multi_thread")]
async fn obscure_functions_are_found() {
    let fixture = Fixture::start("proxy-surveys").await;
    for (name, body) in [
        ("app.f", r"RETURN LENGTH('\0') + GET_LOCK('job', 0)"),
        ("sys.f", "RETURN GET_LOCK('job', 0)"),
    ] {
        let setup = format!("CREATE FUNCTION {name}() RETURNS INT {body}; GRANT EXECUTE ON FUNCTION {name} TO app");
        fixture.as_root(&setup).await;
        assert_lock_is_found(&fixture, &format!("DO {name}()"), &format!("DROP FUNCTION {name}")).await;
    }
}

/// A proxy whose survey connection is killed opens another, and stays registered.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_survey_keeps_the_registration() {
    let mut fixture = Fixture::start("proxy-surveys").await;
    let (mut root, mut client) = (fixture.root().await, fixture.client("SET @state = 7").await);
    let registered: u64 = value(&mut root, REGISTRATION).await;
    let other = format!(
        "user = '{}' AND id <> {registered}",
        fixture.lab.credentials().proxy.user
    );
    let killed: u64 = value(
        &mut root,
        &format!("SELECT id FROM performance_schema.processlist WHERE {other}"),
    )
    .await;
    run(&mut root, &format!("KILL {killed}")).await;
    fixture
        .wait_for_sessions(1, &format!("{other} AND id <> {killed}"))
        .await;
    assert_eq!(value::<Option<u64>>(&mut root, REGISTRATION).await, Some(registered));
    fixture.switch().await;
    assert_eq!(value::<u8>(&mut client, "SELECT @state").await, 7);
}

/// A blocked survey does not make a killed session look like one that has lost its primary, which would continue.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_survey_does_not_undo_a_kill() {
    let fixture = Fixture::start("proxy-surveys").await;
    let proxy = fixture
        .add_proxy(|options| options.statement_timeout = Duration::from_secs(5))
        .await;
    let (mut client, mut blocker) = (Raw::connect(proxy.address, 0).await, fixture.root().await);
    let id = client.server_id().await;
    run(
        &mut blocker,
        &format!("LOCK TABLES performance_schema.setup_consumers WRITE; KILL {id}"),
    )
    .await;
    client.wait_until_closed().await;
}

/// While many idle sessions wait to be saved, a client's statements run and the fencer is asked for more time. All sessions then
/// move with their state.
#[tokio::test(flavor = "multi_thread")]
async fn many_idle_sessions_are_saved_before_the_others_pause() {
    let mut fixture = Fixture::start("proxy-shedding").await;
    for site in fixture.sites {
        let mut root = fixture.lab.mysql(site).await.unwrap();
        run(&mut root, "SET GLOBAL max_connections = 400").await;
    }
    fixture.proxy = fixture.add_proxy(|options| options.max_connections = 300).await;
    let mut idle = Vec::new();
    for number in 0..250 {
        idle.push(fixture.client(&format!("SET @state = {number}; SELECT 1")).await);
    }
    fixture.wait_for_sessions(250, "user = 'app' AND time > 2").await;
    let (mut active, mut fencer) = (fixture.client("").await, fixture.controller().await);
    // No session can be saved without a survey.
    let mut blocker = fixture.root().await;
    run(&mut blocker, "LOCK TABLES performance_schema.setup_consumers WRITE").await;
    fixture.route.send_replace(SWITCHING);
    eventually(async || {
        run(&mut active, "INSERT INTO t (n) VALUES (1)").await;
        let proxies = fencer.proxy_reports().await.unwrap();
        let is_late = proxies
            .iter()
            .any(|proxy| proxy.report.is_holding && proxy.report.is_late);
        is_late.then_some(()).ok_or_else(|| format!("{proxies:?}"))
    })
    .await;
    run(&mut blocker, "UNLOCK TABLES").await;
    fixture.switch().await;
    for (number, session) in idle.iter_mut().enumerate() {
        assert_eq!(value::<usize>(session, "SELECT @state").await, number);
    }
}
