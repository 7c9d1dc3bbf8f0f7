//! The source's address moves to another server, and MySQL reconnects the head's receiver on its own.

use std::net::{Ipv4Addr, SocketAddr};

use bloodraven_stack::{Component, OutsideServer, Stack, StackOptions};
use bloodraven_types::Group;
use bloodraven_types::source::SourceState;
use mysql_async::prelude::Queryable as _;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::{INSERT, ORDERS, STEP_TIMEOUT, check_follows, count_orders, cut_over, follow, write_as_application};
use crate::support::*;

const SITES: [&str; 3] = ["iad", "pdx", "ord"];
/// The id of the first row that a successor writes. It is in conflict with none, so that a merge would go unnoticed.
const SUCCESSOR_ROW: u32 = 1_000;

/// The source, its successor, and a standby that reaches either through a load balancer.
struct Failover {
    source: OutsideServer,
    successor: OutsideServer,
    stack: Stack,
    target: watch::Sender<SocketAddr>,
}

impl Failover {
    async fn up(name: &str) -> TestResult<Self> {
        let (source, stack) = follow(StackOptions::for_test(name)).await?;
        let (address, target) = start_load_balancer(source.address()?).await?;
        patch_spec(
            &stack,
            &json!({ "source": { "port": address.port(), "host": address.ip() } }),
        )
        .await?;
        let has_moved =
            async || Ok((channel(&stack, "Source_Port").await? == address.port().to_string()).then_some(()));
        eventually("the head to use the load balancer", STEP_TIMEOUT, has_moved).await?;
        check_follows(&source, &stack, &SITES).await?;
        Ok(Self {
            successor: OutsideServer::up(None).await?,
            source,
            stack,
            target,
        })
    }

    /// Gives the successor what the source has now, and a row of its own. Both have the same `server_id`.
    async fn promote(&self) -> TestResult {
        let mut source = self.source.root().await?;
        let executed = executed(&mut source).await?;
        let ids: Vec<u32> = source.query("SELECT id FROM app.orders").await?;
        let rows: Vec<String> = ids.iter().map(|id| format!("({id})")).collect();
        let (rows, password) = (rows.join(", "), &self.source.lab.credentials().knot.password);
        let reset = if source.server_version() < (8, 2, 0) {
            "RESET MASTER"
        } else {
            "RESET BINARY LOGS AND GTIDS"
        };
        let statements = format!(
            "ALTER USER follower IDENTIFIED BY '{password}'; {ORDERS}; REPLACE INTO app.orders VALUES {rows}; {reset}; \
             SET GLOBAL gtid_purged = '{executed}'"
        );
        self.successor.execute(&statements).await?;
        let insert = format!("INSERT INTO app.orders VALUES ({SUCCESSOR_ROW})");
        Ok(self.successor.execute(&insert).await?)
    }

    /// Moves the address, and waits until the head has received the successor's transaction.
    async fn move_address(&self) -> TestResult {
        wait_until_received(&self.stack, &self.source).await?;
        self.target.send(self.successor.address()?)?;
        wait_until_received(&self.stack, &self.successor).await
    }

    /// Waits until every site has the rows of the source, and checks that none has the successor's.
    async fn check_not_merged(&self) -> TestResult {
        let expected = count_orders(&mut self.source.root().await?).await?;
        for site in SITES {
            let mut session = self.stack.lab().mysql(site).await?;
            let has_all = async || Ok((count_orders(&mut session).await? >= expected).then_some(()));
            eventually(&format!("{site} to have the source's rows"), STEP_TIMEOUT, has_all).await?;
            let last: Option<u32> = session.query_first("SELECT MAX(id) FROM app.orders").await?;
            assert!(last < Some(SUCCESSOR_ROW), "{site} has merged both histories");
        }
        Ok(())
    }

    /// While the topology manager is down, the source begins a new binary log, commits more, and fails over without that.
    async fn lose_transactions(&self) -> TestResult {
        self.promote().await?;
        self.stack.stop(Component::TopologyManager).await?;
        let lost = format!("{INSERT}; FLUSH BINARY LOGS; {INSERT}");
        self.source.execute(&lost).await?;
        self.move_address().await
    }

    /// The successor is then lost too, before the topology manager returns.
    async fn withhold(&self) -> TestResult {
        self.lose_transactions().await?;
        self.successor.lab.kill(&self.successor.process()).await?;
        self.stack.start(Component::TopologyManager).await?;
        let is_reported = |group: &Group| (group.status.source.as_ref()).is_some_and(|it| it.withheld_gtid.is_some());
        self.stack.wait_until("withheldGtid", STEP_TIMEOUT, is_reported).await?;
        self.check_not_merged().await
    }
}

/// Forwards connections to the current target, and closes them when that changes.
async fn start_load_balancer(first: SocketAddr) -> TestResult<(SocketAddr, watch::Sender<SocketAddr>)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let (address, (sender, target)) = (listener.local_addr()?, watch::channel(first));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut target = target.clone();
            tokio::spawn(async move {
                let server = *target.borrow_and_update();
                let forward =
                    async { tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await };
                tokio::select! { _ = forward => {}, _ = target.changed() => {} }
            });
        }
    });
    Ok((address, sender))
}

async fn executed(session: &mut mysql_async::Conn) -> TestResult<String> {
    let set: Option<String> = session.query_first("SELECT @@GLOBAL.gtid_executed").await?;
    Ok(set.unwrap_or_default())
}

/// A column of the head's `SHOW REPLICA STATUS`, or nothing if it has no channel.
async fn channel(stack: &Stack, column: &str) -> TestResult<String> {
    let mut head = stack.lab().mysql(&stack.active_site().await?).await?;
    let row: Option<mysql_async::Row> = head.query_first("SHOW REPLICA STATUS").await?;
    Ok(row.and_then(|row| row.get(column)).unwrap_or_default())
}

async fn wait_until_received(stack: &Stack, server: &OutsideServer) -> TestResult {
    let wanted: bloodraven_gtid::GtidSet = executed(&mut server.root().await?).await?.parse()?;
    eventually("the head to receive the transactions", STEP_TIMEOUT, async || {
        let received: bloodraven_gtid::GtidSet = channel(stack, "Retrieved_Gtid_Set").await?.parse()?;
        let applied = channel(stack, "Executed_Gtid_Set").await?.parse()?;
        Ok(received.union(&applied).contains(&wanted).then_some(()))
    })
    .await
}

/// The head applies everything from its source and nothing from a successor that lacks some of that, also after a restart.
#[tokio::test(flavor = "multi_thread")]
async fn a_lossy_successor_is_not_applied() -> TestResult {
    let failover = Failover::up("lossy").await?;
    let stack = &failover.stack;
    failover.lose_transactions().await?;
    stack.start(Component::TopologyManager).await?;
    let message = stack.wait_for_source(SourceState::Diverged).await?;
    assert!(message.contains("2 transactions"), "{message}");
    failover.check_not_merged().await?;
    let is_discarded = async || Ok(channel(stack, "Retrieved_Gtid_Set").await?.is_empty().then_some(()));
    eventually("the relay log to be discarded", STEP_TIMEOUT, is_discarded).await?;
    failover.check_not_merged().await?;

    // The lab's successor has its own remote `root`, and the group still has the copy of the first source's.
    stack.seed(&["--discard", "--accept-difference=root"]).await?;
    check_follows(&failover.successor, stack, &SITES).await?;
    Ok(failover.stack.down().await?)
}

/// A former head discards what it has from another server and rejoins, and the group follows its source when that returns.
#[tokio::test(flavor = "multi_thread")]
async fn another_servers_transactions_do_not_cost_a_seed() -> TestResult {
    let failover = Failover::up("detour").await?;
    let (source, stack) = (&failover.source, &failover.stack);
    failover.withhold().await?;
    let run = run_failover(stack, "pdx").await?;
    stack
        .wait_until(&run.message, STEP_TIMEOUT, |group| {
            bloodraven_stack::is_followed(group, "pdx")
        })
        .await?;
    failover.target.send(source.address()?)?;
    check_follows(source, stack, &SITES).await?;

    stack.stop(Component::TopologyManager).await?;
    failover.successor.lab.start(&failover.successor.process()).await?;
    failover.move_address().await?;
    failover.target.send(source.address()?)?;
    stack.start(Component::TopologyManager).await?;
    check_follows(source, stack, &SITES).await?;
    failover.check_not_merged().await?;
    Ok(failover.stack.down().await?)
}

/// A forced cutover keeps what a lagging head has received from its source and from a compared successor.
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_cutover_keeps_what_was_compared() -> TestResult {
    let failover = Failover::up("lagging").await?;
    let (stack, successor) = (&failover.stack, &failover.successor);
    let mut head = stack.lab().mysql(&stack.active_site().await?).await?;
    head.query_drop("LOCK TABLES app.orders READ").await?;
    failover
        .source
        .execute(&format!("{INSERT}; FLUSH BINARY LOGS; {INSERT}"))
        .await?;
    failover.promote().await?;
    failover.move_address().await?;
    let is_compared = |group: &Group| {
        let compared = group.status.source.as_ref().and_then(|source| source.compared.as_ref());
        compared.is_some_and(|compared| compared.server_uuid.to_string() == successor.lab.sites()[0].server_uuid)
    };
    stack.wait_until("the comparison", STEP_TIMEOUT, is_compared).await?;
    let expected = count_orders(&mut successor.root().await?).await?;
    successor.lab.kill(&successor.process()).await?;
    stack.wait_for_source(SourceState::Unreachable).await?;
    head.query_drop("UNLOCK TABLES").await?;
    cut_over(stack, &["--wait", "--accept-loss"], 0, "has every transaction").await?;
    assert_eq!(
        count_orders(&mut stack.lab().mysql(&stack.active_site().await?).await?).await?,
        expected
    );
    Ok(failover.stack.down().await?)
}

/// A successor that is lost before anyone has compared it contributes nothing to a forced cutover, which reports that.
#[tokio::test(flavor = "multi_thread")]
async fn a_forced_cutover_leaves_out_an_unknown_successor() -> TestResult {
    let failover = Failover::up("unknown").await?;
    let stack = &failover.stack;
    failover.withhold().await?;
    cut_over(stack, &["--wait", "--accept-loss"], 0, "the group lacks 1 transaction").await?;
    failover.check_not_merged().await?;
    write_as_application(stack).await?;
    Ok(failover.stack.down().await?)
}

/// The group keeps following, without a change of its conditions, through new binary logs and a failover without a loss. An
/// applier that an administrator has started gets its limit back.
#[tokio::test(flavor = "multi_thread")]
async fn rotations_and_a_lossless_failover_are_followed() -> TestResult {
    let failover = Failover::up("lossless").await?;
    let (source, stack) = (&failover.source, &failover.stack);
    let head = stack.wait_until_replicating().await?;
    let is_sound = |group: &Group| {
        let mut conditions = group.status.conditions.iter();
        conditions.any(|condition| condition.kind == "Degraded" && condition.status == "False")
    };
    let before = stack.wait_until("a sound group", STEP_TIMEOUT, is_sound).await?;
    for _ in 0..5 {
        source.execute("FLUSH BINARY LOGS").await?;
        check_follows(source, stack, &SITES).await?;
    }
    assert_eq!(stack.read_group().await?.status.conditions, before.status.conditions);

    as_root(stack, &head, &["STOP REPLICA SQL_THREAD", "START REPLICA SQL_THREAD"]).await?;
    let has_limit = async || Ok((channel(stack, "Until_Condition").await? == "Relay").then_some(()));
    eventually("the applier's limit", STEP_TIMEOUT, has_limit).await?;
    check_follows(source, stack, &SITES).await?;

    failover.promote().await?;
    failover.move_address().await?;
    check_follows(&failover.successor, stack, &SITES).await?;
    Ok(failover.stack.down().await?)
}

/// A head that would apply its relay log after a restart is not connected to the source until that is corrected.
#[tokio::test(flavor = "multi_thread")]
async fn a_head_needs_relay_log_recovery() -> TestResult {
    let (source, stack) = follow(StackOptions::for_test("recovery")).await?;
    let restart_with = async |value: &str| -> TestResult {
        stack.stop(Component::TopologyManager).await?;
        let statement = format!("SET PERSIST_ONLY relay_log_recovery = {value}");
        as_root(&stack, "iad", &[&statement]).await?;
        stack.lab().stop(&mysqld("iad")).await?;
        stack.lab().start(&mysqld("iad")).await?;
        Ok(stack.start(Component::TopologyManager).await?)
    };
    restart_with("OFF").await?;
    let message = stack.wait_for_source(SourceState::ReplicationFailed).await?;
    assert!(message.contains("relay_log_recovery=OFF"), "{message}");
    assert_eq!(channel(&stack, "Replica_IO_Running").await?, "No");
    restart_with("ON").await?;
    check_follows(&source, &stack, &SITES).await?;
    Ok(stack.down().await?)
}
