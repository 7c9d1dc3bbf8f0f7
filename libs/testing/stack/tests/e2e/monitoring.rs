//! The MySQL dashboard and its alerts, in a real Prometheus.
#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use bloodraven_stack::lab::http_get;
use bloodraven_stack::{Component, Replica, Stack};
use bloodraven_types::sql::PURGE_PRIVILEGES;
use mysql_async::prelude::Queryable as _;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::fleet::fixture::*;

const DASHBOARD: &str = include_str!("../../../../../k8s/charts/bloodraven/files/mysql-dashboard.json");
const RULES: &str = include_str!("../../../../../k8s/charts/bloodraven/files/alerts.yaml");
/// A sidecar reads its server every 15 s, and a rate needs two readings.
const TIMEOUT: Duration = Duration::from_secs(90);
const FIRING: &str =
    "ALERTS{alertstate='firing',alertname=~'MysqlConnectionsNearLimit|MysqlLockWaits|MysqlLongTransaction'}";

/// Scrapes the group with the labels of the chart's `ServiceMonitor` objects. The rules' own test checks the times that this shortens.
fn start_prometheus(stack: &Stack) -> TestResult<(Child, SocketAddr)> {
    let target = |address: SocketAddr, site: &str| json!({ "targets": [address], "labels": { "namespace": "shop", "group": "orders", "site": site } });
    let proxy = Replica {
        program: Component::Proxy,
        number: 0,
    };
    let targets = [
        target(stack.sidecar_admin_address(IAD)?, IAD),
        target(stack.sidecar_admin_address(PDX)?, PDX),
        target(stack.replica_admin_address(proxy)?, ""),
    ];
    let configuration = json!({
        "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
        "rule_files": ["rules.yaml"],
        "scrape_configs": [{ "job_name": "orders", "static_configs": targets }],
    });
    let rules = RULES.replace("transaction_seconds > 900", "transaction_seconds > 20");
    let rules = Vec::from_iter(rules.lines().filter(|line| !line.trim().starts_with("for: ")));
    std::fs::write(stack.dir().join("rules.yaml"), rules.join("\n"))?;
    std::fs::write(stack.dir().join("prometheus.yaml"), configuration.to_string())?;
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut command = Command::new("prometheus");
    command.args([
        "--config.file=prometheus.yaml",
        "--storage.tsdb.path=series",
        "--log.level=error",
    ]);
    command
        .arg(format!("--web.listen-address={address}"))
        .current_dir(stack.dir());
    Ok((command.kill_on_drop(true).spawn()?, address))
}

/// The values of a query, apart from NaN.
async fn query(prometheus: SocketAddr, expression: &str) -> TestResult<Vec<f64>> {
    let expression = expression.replace("$namespace", "shop").replace("$group", "orders");
    let encoded: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let (_, body) = http_get(prometheus, &format!("/api/v1/query?query={encoded}"))
        .await
        .ok_or("no response")?;
    let response: Value = serde_json::from_str(&body)?;
    let series = response["data"]["result"].as_array().ok_or(body.clone())?.iter();
    let values = series.filter_map(|one| one["value"][1].as_str()?.parse::<f64>().ok());
    Ok(values.filter(|value| !value.is_nan()).collect())
}

async fn wait_for(prometheus: SocketAddr, expression: &str, holds: impl Fn(&[f64]) -> bool) -> TestResult {
    eventually(expression, TIMEOUT, async || {
        Ok(holds(&query(prometheus, expression).await?).then_some(()))
    })
    .await
}

/// After a failover under load, every panel has data and no alert fires. Each fires in its situation, on the new primary's panels too.
#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_and_the_alerts_have_data() -> TestResult {
    if Command::new("prometheus").arg("--version").output().await.is_err() {
        println!("skipped: it needs the package prometheus");
        return Ok(());
    }
    let options = options("monitoring").with_two_sites().with_proxies(1);
    let stack = start(options.with_spec("binaryLogs", json!({ "autoPurge": true }))).await?;
    let sidecar = &stack.lab().credentials().fence.user;
    let privileges = PURGE_PRIVILEGES.join(", ");
    let grant =
        format!("GRANT {privileges} ON *.* TO '{sidecar}'; GRANT SELECT ON performance_schema.* TO '{sidecar}'");
    as_root(&stack, IAD, &[&grant]).await?;
    // An open session keeps its privileges.
    for site in [IAD, PDX] {
        crate::support::catch_up(&stack, site, IAD).await?;
        stack.kill_sidecar(site).await?;
        stack.start_sidecar(site)?;
    }
    stack.wait_until_settled().await?;
    let (_server, prometheus) = start_prometheus(&stack)?;
    let _ledger = stack.start_ledger_with(&stack.proxied_ledger_options()).await?;
    fail_over_to(&stack, PDX).await?;
    let dashboard: Value = serde_json::from_str(DASHBOARD)?;
    let panels = dashboard["panels"].as_array().ok_or("no panels")?.iter();
    let targets = Vec::from_iter(panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten()));
    for target in &targets {
        wait_for(prometheus, target["expr"].as_str().ok_or("no query")?, |values| {
            !values.is_empty()
        })
        .await?;
    }
    assert_eq!(query(prometheus, FIRING).await?, [0.0; 0]);

    insert(&stack, PDX, 1).await?;
    let (mut holder, mut waiter) = (stack.lab().mysql(PDX).await?, stack.lab().mysql(PDX).await?);
    holder.query_drop("BEGIN; UPDATE app.orders SET n = 1").await?;
    let blocked = "SET innodb_lock_wait_timeout = 300; UPDATE app.orders SET n = 2";
    let blocked = tokio::spawn(async move { waiter.query_drop(blocked).await });
    let mut idle = Vec::new();
    while idle.len() < 122 {
        idle.push(stack.lab().mysql(IAD).await?);
    }
    wait_for(prometheus, FIRING, |values| values.len() == 3).await?;
    let waiting = targets
        .iter()
        .find(|target| target["legendFormat"] == "waiting for a lock");
    let waiting = waiting
        .and_then(|target| target["expr"].as_str())
        .ok_or("no such panel")?;
    wait_for(prometheus, waiting, |values| values == [1.0]).await?;
    holder.query_drop("ROLLBACK").await?;
    Ok(blocked.await??)
}
