//! The primary is partitioned while one of its clients runs a long write.

use bloodraven_stack::SiteLink;

use crate::one_writer::fixture::{
    FIRST, SECOND, TestResult, application, emergency_guarantees, options, run_scenario, start_statement,
};
use mysql_async::prelude::Queryable as _;

/// A primary that is partitioned from the controllers and replicas, but not from the API server, stops accepting writes
/// before another site starts, even though a 15 s write blocks `super_read_only`. `emergency::cut` covers the case
/// without the long write.
/// spec: X-FEN-02, X-FEN-03, SB-01
#[tokio::test(flavor = "multi_thread")]
async fn a_partition_during_a_long_write() -> TestResult {
    let options = options("long-write").with_async().with_lines();
    let stack = run_scenario(
        "a write of 15 s beside a cut",
        options,
        emergency_guarantees(),
        async |fixture| {
            let table = "CREATE TABLE app.slow (id BIGINT AUTO_INCREMENT PRIMARY KEY, n INT)";
            application(&fixture.stack, FIRST).await?.query_drop(table).await?;
            let write = start_statement(&fixture.stack, FIRST, "INSERT INTO app.slow (n) SELECT SLEEP(15)").await?;
            fixture.start_measuring();
            fixture
                .stack
                .site_links()?
                .cut(&[SiteLink::Replication, SiteLink::Administration]);
            fixture.wait_for_promotion().await?;
            println!("the long write: {:?}", write.await?);
            // Statements that were queued behind the long write run now.
            fixture.wait_for_writes().await?;
            Ok(SECOND.to_owned())
        },
    )
    .await?;
    stack.down().await?;
    Ok(())
}
