//! Servers whose Performance Schema does not show all session state.

use mysql_async::prelude::Queryable as _;

use crate::fixture::{Fixture, SWITCHING};

const LOCK: &str = "DO GET_LOCK('job', 0)";
const PREPARE: &str = "PREPARE s FROM 'DO 1'";
const TABLE: &str = "CREATE TEMPORARY TABLE a (n INT) ENGINE = MEMORY";

/// A session whose state the server may not have recorded is pinned until its reset, even after the setup is repaired.
#[tokio::test(flavor = "multi_thread")]
async fn unrecorded_state_pins_its_session() {
    let fixture = Fixture::start("proxy-instruments").await;
    for (table, condition, state) in [
        ("actors", "TRUE", TABLE),
        ("instruments", "name = 'wait/lock/metadata/sql/mdl'", LOCK),
        ("instruments", "name LIKE 'memory/memory/%'", TABLE),
        ("consumers", "name = 'global_instrumentation'", PREPARE),
    ] {
        let set = |value| format!("UPDATE performance_schema.setup_{table} SET enabled = '{value}' WHERE {condition}");
        fixture.as_root(&set("NO")).await;
        let (mut client, id) = fixture.client_with_id(state).await;
        fixture.route.send_replace(SWITCHING);
        fixture.wait_until_named(id, "unknown state").await;
        fixture.as_root(&set("YES")).await;
        // Each command of a hold takes a new survey, and would wait if the session had moved.
        for _ in 0..2 {
            assert_eq!(client.query_first("SELECT CONNECTION_ID()").await.unwrap(), Some(id));
        }
        assert!(client.reset().await.unwrap());
        fixture.hold().await;
        fixture.release().await;
    }
}
