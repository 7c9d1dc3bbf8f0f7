//! A reader outside the group has received a tail, which is then discarded.

use bloodraven_stack::lab::BinlogReader;

use super::*;

const TABLE: &str = "app.orders";
const NEW_ROWS: u64 = 30;

/// Lets a reader receive the primary's tail, with the row `id`. Then promotes that site again, and requires that the
/// reader continues with every new row. Returns whether the site was recloned.
async fn read_across_a_tail(stack: &Stack, statements: &'static str, id: u64) -> TestResult<bool> {
    let (reader, primary) = (BinlogReader::of(&[TABLE]), stack.wait_until_settled().await?);
    let mut session = stack.lab().mysql(&primary).await?;
    reader.skip_to_end(&mut session).await?;
    let stream = reader.request(session).await?;
    let kill = async |site: &str| {
        let has_tail = async || Ok(reader.has_row(TABLE, id).then_some(()));
        eventually("the tail at the reader", SCENARIO_TIMEOUT, has_tail).await?;
        Ok(stack.lab().kill(&mysqld(site)).await?)
    };
    let (_, lost) = tokio::join!(
        reader.receive(stream, SCENARIO_TIMEOUT),
        Box::pin(fail_during(stack, statements, &[], kill))
    );
    stack.start_server(&lost?).await?;
    let group = assert_rejoined(stack).await?;
    assert!(status(&group, &primary).is_some_and(|site| site.full_copy.is_some()));
    // The reader follows the Service. A cloned site has no logs from before its clone.
    read_to_end(stack, &reader, &stack.wait_until_settled().await?).await?;
    let ended = crate::support::run_failover(stack, &primary).await?;
    assert_eq!(stack.wait_until_settled().await?, primary, "{ended:#?}");
    // The first of these would get the tail's GTID.
    insert(stack, &primary, NEW_ROWS).await?;

    let mut session = stack.lab().mysql(&primary).await?;
    let newest = format!("SELECT id FROM {TABLE} ORDER BY id DESC LIMIT {NEW_ROWS}");
    let mut skipped: Vec<u64> = session.query(newest).await?;
    read_to_end(stack, &reader, &primary).await?;
    skipped.retain(|id| !reader.has_row(TABLE, *id));
    assert_eq!(skipped, [0; 0], "the reader has skipped these rows");
    Ok(group.status.reclone.is_some())
}

async fn read_to_end(stack: &Stack, reader: &BinlogReader, site: &str) -> TestResult {
    let mut session = stack.lab().mysql(site).await?;
    let stream = reader.request(stack.lab().mysql(site).await?).await?;
    let caught_up = async || Ok(reader.has_caught_up(&mut session).await?.then_some(()));
    tokio::select! {
        ended = reader.receive(stream, SCENARIO_TIMEOUT) => panic!("the stream ended: {ended:?}"),
        result = eventually("the reader to catch up", SCENARIO_TIMEOUT, caught_up) => result,
    }
}

/// The GTIDs of a tail are not assigned again, whether the server is rewound or recloned.
#[tokio::test(flavor = "multi_thread")]
async fn a_reader_of_a_discarded_tail_skips_nothing() -> TestResult {
    let stack = start_group(automatic("readers")).await?;
    let rewindable = "INSERT INTO app.orders (id) VALUES (1000)";
    assert!(!read_across_a_tail(&stack, rewindable, 1000).await?);
    let compressed = "SET binlog_transaction_compression = ON; \
        INSERT INTO app.orders (id) WITH RECURSIVE n (id) AS (SELECT 2000 UNION SELECT id + 1 FROM n WHERE id < 2900) TABLE n";
    assert!(read_across_a_tail(&stack, compressed, 2000).await?);
    Ok(stack.down().await?)
}

/// A site that has the same lost writes stays diverged after the primary has reserved their GTIDs, even if the status is lost.
#[tokio::test(flavor = "multi_thread")]
async fn reserved_gtids_hide_no_divergence() -> TestResult {
    let stack = start_group(options("reserved").with_async().with_manual_rejoin().with_network()).await?;
    let delay = stack.network()?.delay_replica(PDX, FOREVER);
    as_root(&stack, IAD, &[INCREMENT]).await?;
    catch_up(&stack, ORD, IAD).await?;
    stack.lab().kill(&mysqld(ORD)).await?;
    stack.lab().kill(&mysqld(IAD)).await?;
    stack.wait_for_emergency(None, SCENARIO_TIMEOUT).await?;
    drop(delay);
    wait_for_commit(&stack, PDX).await?;
    let reclone = async |site: &str| {
        wait_for_site(&stack, site, "diverged", |site| site.divergent_gtid.is_some()).await?;
        let server = &stack.lab().site(IAD)?.server_uuid;
        run(&stack, &format!("reclone orders {site} --gtid-prefix {server}")).await?;
        let has_rejoined = |group: &Group| {
            let reclone = group.status.reclone.as_deref();
            reclone.is_some_and(|reclone| reclone.site.as_str() == site && reclone.phase.is_terminal())
        };
        stack.wait_until("the reclone", REJOIN_TIMEOUT, has_rejoined).await?;
        TestResult::Ok(())
    };
    stack.lab().start(&mysqld(IAD)).await?;
    reclone(IAD).await?;
    wait_for_problem(&stack, ORD, "DiscardedTransactions").await?;
    stack
        .kubectl(["apply", "--filename", &delete_group(&stack).await?])
        .await?;
    stack.lab().start(&mysqld(ORD)).await?;
    reclone(ORD).await?;
    assert_rejoined(&stack).await?;
    Ok(stack.down().await?)
}
