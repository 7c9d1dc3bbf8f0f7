//! `KILL` with a server's connection ID.

use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{Fixture, assert_error, run, value};

/// An ID from before a move is refused in each form and by each proxy, although another session has it now.
#[tokio::test(flavor = "multi_thread")]
async fn a_stale_id_kills_no_other_session() {
    let mut fixture = Fixture::start("proxy-kills").await;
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
