//! `KILL` with a server's connection ID.

use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{Fixture, SWITCHING, assert_error, proxy_options, run, spawn_proxy, value};

/// An ID from before a move is refused in each form and by each proxy, although another session has it now.
#[tokio::test(flavor = "multi_thread")]
async fn a_stale_id_kills_no_other_session() {
    let mut fixture = Fixture::start("proxy-kills").await;
    fixture
        .as_root(
            "CREATE PROCEDURE app.ends(id INT) BEGIN DO 'it''s stuck';KILL id;END; \
             CREATE PROCEDURE app.runs(text TEXT) BEGIN SET @text = text;PREPARE s FROM @text;EXECUTE s;END",
        )
        .await;
    let ahead = fixture.lab.mysql(fixture.sites[1]).await.unwrap().id() + 30;
    while fixture.root().await.id() < ahead {}
    let (mut moved, stale) = fixture.client_with_id("").await;
    fixture.switch().await;
    moved.ping().await.unwrap();
    let other = fixture.add_proxy(|_| {}).await;
    let mut killers = [
        fixture.client("").await,
        Conn::new(fixture.options(&other)).await.unwrap(),
    ];
    let mut bystander = loop {
        let (client, id) = fixture.client_with_id("").await;
        assert!(id <= stale);
        if id == stale {
            break client;
        }
    };
    for killer in &mut killers {
        for form in [
            "KILL QUERY ?",
            "KILL '?'",
            "KILL ? + 0",
            "DO 1; KILL ?",
            "PREPARE k FROM 'KILL ?'",
            "SET @k = CONCAT('KILL ', ?); PREPARE k FROM @k",
            "CALL ends(?)",
            "CALL sys.execute_prepared_stmt('KILL ?')",
            "CALL runs('KILL ?')",
        ] {
            let outcome = killer.query_drop(form.replace('?', &stale.to_string())).await;
            assert_error(outcome, 1094, "before a failover");
        }
        assert_error(
            killer.exec_drop(format!("KILL {stale}"), ()).await,
            1094,
            "before a failover",
        );
    }
    bystander.ping().await.unwrap();
    let current: u64 = value(&mut moved, "SELECT CONNECTION_ID()").await;
    run(&mut killers[1], &format!("KILL {current}")).await;
    fixture.wait_for_sessions(0, &format!("id = {current}")).await;
}

/// A proxy refuses the former ID of another proxy's session, although that proxy has yet to reach the new primary.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_proxy_protects_its_ids() {
    let mut fixture = Fixture::start("proxy-late").await;
    let late_route = tokio::sync::watch::Sender::new(fixture.route.borrow().clone());
    let late = spawn_proxy(proxy_options(&fixture.lab), &late_route);
    let mut moved = Conn::new(fixture.options(&late)).await.unwrap();
    let stale: u64 = value(&mut moved, "SELECT CONNECTION_ID()").await;
    let mut killer = fixture.client("").await;
    // This causes a survey, which finds the other proxy.
    assert_error(killer.query_drop("KILL 999999").await, 1094, "Unknown thread");
    late_route.send_replace(SWITCHING);
    fixture.switch().await;
    assert_error(
        killer.query_drop(format!("KILL {stale}")).await,
        1094,
        "before a failover",
    );
}
