//! `cargo xtask bench durability`: measures what waiting for a replica costs, with and without Bloodraven.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bloodraven_lab::{FaultNetwork, Lab, LabOptions, LinkFault, LinkRule};
use bloodraven_stack::Stack;
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::Durability;
use bloodraven_tasks::heartbeat::Heartbeat;
use mysql_async::prelude::Queryable as _;
use serde::Serialize;

use super::block_on;
use super::catch_up::wait_for_replicas;
use super::proxy::drivers::{number_after, run_sysbench};
use super::switchover::HOME;
use crate::comparison::{Release, compare};

const WORKLOAD: &str = "--tables=4 --table-size=25000 oltp_write_only";
const CLIENTS: u32 = 16;
const WARM_UP_SECONDS: u32 = 2;

#[derive(Serialize)]
struct Results {
    cases: Vec<Case>,
}

#[derive(Serialize)]
struct Case {
    setup: &'static str,
    rtt_ms: u32,
    transactions_per_s: f64,
    p95_ms: f64,
}

pub(crate) fn run(workspace: &Workspace, options: &Durability) -> Result<()> {
    let _heartbeat = Heartbeat::begin("measuring writes");
    compare(workspace, &options.comparison, |release| {
        let mut cases = block_on(measure_group(release, options, "default"))?;
        if !release.is_baseline {
            cases.extend(block_on(measure_group(release, options, "Async"))?);
            cases.extend(block_on(measure_plain(options))?);
        }
        Ok(Results { cases })
    })
    .map(drop)
}

async fn measure_group(release: &Release, options: &Durability, name: &'static str) -> Result<Vec<Case>> {
    let mut setup = release.stack_options("bench").with_network();
    setup.lab.on_disk = true;
    let stack = Box::pin(Stack::up(if name == "Async" { setup.with_async() } else { setup })).await?;
    stack.wait_until_settled().await?;
    let network = stack.network()?;
    let cases = measure(stack.lab(), options, name, |round_trip| {
        network.spread_sites(HOME, round_trip)
    })
    .await?;
    stack.down().await?;
    Ok(cases)
}

/// Semi-synchronous replication through the same relays, without controllers or sidecars.
async fn measure_plain(options: &Durability) -> Result<Vec<Case>> {
    let mut setup = LabOptions::for_test("plain").with_mysql();
    setup.on_disk = true;
    let (lab, relays) = (Box::pin(Lab::up(setup)).await?, FaultNetwork::default());
    let source = relays.relay(HOME, lab.site(HOME)?.address()).await?;
    for node in lab.sites().iter().filter(|node| node.site != HOME) {
        let change = format!(
            "STOP REPLICA; SET GLOBAL rpl_semi_sync_replica_enabled = ON; \
             CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}; START REPLICA",
            source.ip(),
            source.port()
        );
        lab.mysql(&node.site).await?.query_drop(change).await?;
    }
    let enable = "SET GLOBAL rpl_semi_sync_source_timeout = 4294967295, GLOBAL rpl_semi_sync_source_enabled = ON";
    lab.mysql(HOME).await?.query_drop(enable).await?;
    let spread = |round_trip: Duration| {
        relays.apply([LinkRule {
            relays: Vec::new(),
            caller: None,
            fault: LinkFault::Delay(round_trip / 2),
        }])
    };
    measure(&lab, options, "plain semi-sync", spread).await
}

async fn measure<T>(
    lab: &Lab,
    options: &Durability,
    setup: &'static str,
    spread: impl Fn(Duration) -> T,
) -> Result<Vec<Case>> {
    let address = lab.site(HOME)?.address();
    let run = async |seconds| {
        run_sysbench(
            lab,
            address,
            &format!("--threads={CLIENTS} --time={seconds} {WORKLOAD} run"),
        )
        .await
    };
    run_sysbench(lab, address, &format!("{WORKLOAD} prepare")).await?;
    run(WARM_UP_SECONDS).await?;
    let mut cases = Vec::new();
    for &rtt_ms in &options.rtt {
        wait_for_replicas(lab).await?;
        let _distance = (rtt_ms > 0).then(|| spread(Duration::from_millis(rtt_ms.into())));
        let output = run(options.seconds).await?;
        let number = |label| number_after(&output, label).with_context(|| output.clone());
        let case = Case {
            setup,
            rtt_ms,
            transactions_per_s: (number("transactions:")? / f64::from(options.seconds)).round(),
            p95_ms: number("95th percentile:")?,
        };
        eprintln!("{}", serde_json::to_string(&case)?);
        cases.push(case);
    }
    Ok(cases)
}
