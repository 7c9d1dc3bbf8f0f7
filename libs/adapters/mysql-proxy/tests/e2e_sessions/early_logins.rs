//! Held sessions log in to the target of a planned failover before it is writable.

use mysql_async::prelude::Queryable as _;
use tokio::task::JoinHandle;

use crate::fixture::{Fixture, eventually, run, value};

/// A held statement that returns its connection's ID, whether the server is read-only, and a variable set to 3.
type HeldStatement = JoinHandle<(u64, u8, u8)>;

/// The ID on the target of each connection that the proxy has opened there for a client.
async fn logins_on_target(fixture: &Fixture, client: u32) -> Vec<u64> {
    let query = format!(
        "SELECT processlist_id FROM performance_schema.session_connect_attrs WHERE ordinal_position = 0 AND attr_value = '{client}'"
    );
    let mut target = fixture.lab.mysql(fixture.sites[1]).await.unwrap();
    target.query(query).await.unwrap()
}

/// Fences the source and sends a statement. Returns it with the IDs of the client and of its login on the target.
async fn hold_statement(fixture: &Fixture) -> (HeldStatement, u32, u64) {
    let mut client = fixture.client("SET @a = 3").await;
    let client_id = client.id();
    fixture.fence().await;
    let held = tokio::spawn(async move { value(&mut client, "SELECT CONNECTION_ID(), @@read_only, @a").await });
    let mut ids = Vec::new();
    eventually(async || {
        ids = logins_on_target(fixture, client_id).await;
        (ids.len() == 1).then_some(()).ok_or_else(|| format!("{ids:?}"))
    })
    .await;
    (held, client_id, ids[0])
}

/// The statement runs, with the session's state, on the connection that was opened before the promotion.
#[tokio::test(flavor = "multi_thread")]
async fn the_session_continues_on_its_early_login() {
    let mut fixture = Fixture::start("proxy-early").await;
    let (held, _, id) = hold_statement(&fixture).await;
    fixture.promote().await;
    assert_eq!(held.await.unwrap(), (id, 0, 3));
}

/// The client gets no error if the target has closed that connection.
#[tokio::test(flavor = "multi_thread")]
async fn a_killed_login_is_replaced() {
    let mut fixture = Fixture::start("proxy-early").await;
    let (held, _, id) = hold_statement(&fixture).await;
    let mut target = fixture.lab.mysql(fixture.sites[1]).await.unwrap();
    run(&mut target, &format!("KILL {id}")).await;
    fixture.promote().await;
    let (_, read_only, variable) = held.await.unwrap();
    assert_eq!((read_only, variable), (0, 3));
}

/// After a rollback, the statement runs on the source, and no connection is left on the target.
#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_closes_the_login() {
    let fixture = Fixture::start("proxy-early").await;
    let (held, client_id, _) = hold_statement(&fixture).await;
    fixture.as_root("SET GLOBAL read_only = OFF").await;
    fixture.release().await;
    let (_, read_only, variable) = held.await.unwrap();
    assert_eq!((read_only, variable), (0, 3));
    eventually(async || {
        let ids = logins_on_target(&fixture, client_id).await;
        ids.is_empty().then_some(()).ok_or_else(|| format!("{ids:?}"))
    })
    .await;
}
