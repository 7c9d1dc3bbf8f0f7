//! `cargo xtask bench kubernetes`: measures the write outage of planned failovers and of crashes, for each way to connect.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bloodraven_lab::{AfterRejection, WriterOptions};
use bloodraven_tasks::bench::Outages;
use bloodraven_types::annotation::PLANNED_FAILOVER;
use bloodraven_types::enums::Durability;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;
use serde::Serialize;
use tokio::runtime::Runtime;

use super::clients::{Clients, connection_options, proxy_options, read_password, start_runtime};
use super::testbed::Testbed;
use crate::applications::{CREATE_PROBE_TABLE, Probe};
use crate::cluster::maintenance::GROUP;
use crate::percentiles::Percentiles;

/// The resolution of an outage. Faster clients would take a small machine's processors from the failover.
const INTERVAL: Duration = Duration::from_millis(25);

/// Begins a failover from the first site to the second.
type FailOver<'a> = dyn Fn(&str, &str) -> Result<()> + 'a;

#[derive(Serialize)]
pub(crate) struct Results {
    planned: Case,
    crash: Case,
}

#[derive(Serialize)]
struct Case {
    runs: u16,
    /// A client with a connection to each candidate, which does not depend on kube-proxy.
    direct_ms: Percentiles,
    service_ms: Percentiles,
    proxy_ms: Percentiles,
}

/// Measures both cases under `SemiSync`, whose commits wait like those of the default. Fails if an acknowledged write is lost.
pub(crate) fn run(bed: &Testbed<'_>, options: &Outages) -> Result<Results> {
    bed.configure(Some(Durability::SemiSync), "0s")?;
    let (ledger, password) = (Clients::start(bed)?, read_password(bed)?);
    let runtime = bed.cluster.control_plane.in_network(|| Ok(start_runtime()?))?;
    let primary = connection_options(&bed.service("primary")?, &password)?;
    let create = async { Conn::new(primary).await?.query_drop(CREATE_PROBE_TABLE).await };
    runtime.block_on(runtime.spawn(create))??;
    let measure = |runs, fail_over: &FailOver<'_>| {
        let outages = (0..runs).map(|_| measure_once(bed, &runtime, &password, fail_over));
        let outages = outages.collect::<Result<Vec<_>>>()?;
        anyhow::Ok(Case {
            runs,
            direct_ms: Percentiles::of(outages.iter().map(|[direct, _, _]| *direct)),
            service_ms: Percentiles::of(outages.iter().map(|[_, service, _]| *service)),
            proxy_ms: Percentiles::of(outages.iter().map(|[_, _, proxy]| *proxy)),
        })
    };
    let planned = measure(options.runs, &|_, target| {
        let request = format!("{PLANNED_FAILOVER}={target}");
        bed.client
            .kubectl(&["annotate", "mysqlfailovergroup", GROUP, &request])
            .map(drop)
    })?;
    let crash = measure(options.crashes, &|source, _| {
        // The shell may die with its container, so only the failover shows the result.
        drop(bed.group.kill_mysqld(source));
        Ok(())
    })?;
    let writes = ledger.finish()?.writes;
    ensure!(writes.is_clean(), "{writes}");
    Ok(Results { planned, crash })
}

fn measure_once(
    bed: &Testbed<'_>,
    runtime: &Runtime,
    password: &str,
    fail_over: &FailOver<'_>,
) -> Result<[Duration; 3]> {
    let source = bed.group.primary()?;
    let target = if source == "iad" { "pdx" } else { "iad" };
    let login = |service| anyhow::Ok(connection_options(&bed.service(service)?, password)?.into());
    let (direct, service) = (vec![login(&source)?, login(target)?], vec![login("primary")?]);
    let proxy = vec![proxy_options(bed, password)?.into()];
    let pace = |after_rejection| WriterOptions {
        interval: INTERVAL,
        retry_interval: INTERVAL,
        after_rejection,
    };
    let probes = runtime.spawn(async move {
        tokio::try_join!(
            Probe::start_on(direct, pace(AfterRejection::Continue)),
            Probe::start_on(service, pace(AfterRejection::Reconnect)),
            Probe::start_on(proxy, pace(AfterRejection::Continue)),
        )
    });
    let ((direct, service, proxy), start) = (runtime.block_on(probes)??, Instant::now());
    fail_over(&source, target)?;
    // Polling the API server meanwhile would take CPU from the failover.
    let gaps = runtime.spawn(async move {
        direct.wait_for_last_server().await?;
        tokio::try_join!(
            direct.longest_gap_since(start),
            service.longest_gap_since(start),
            proxy.longest_gap_since(start)
        )
    });
    let outages: [Duration; 3] = runtime.block_on(gaps)??.into();
    let shown = outages.map(|outage| outage.as_millis());
    eprintln!("to {target}: directly, through the Service and through the proxy: {shown:?} ms");
    bed.wait_until_replaced(&source)?;
    bed.rejoin(&source)?;
    Ok(outages)
}
