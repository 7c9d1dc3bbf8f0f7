//! Measures what a real group with default settings costs at rest: first with the group, then after it has been removed.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bloodraven_crd::StoredGroup;
use bloodraven_lab::ProcessName;
use bloodraven_stack::Stack;
use kube::Api;
use kube::api::DeleteParams;
use mysql_async::prelude::Queryable as _;
use serde::Serialize;

use super::SETTLING_PERIOD;
use super::objects::Objects;
use super::usage::{MILLISECONDS_PER_TICK, parse_ticks, round};
use crate::comparison::Release;

/// What `performance_schema_digests_size` is on a server with default settings. The lab's small servers would choose less.
const DIGESTS: usize = 10_000;

#[derive(Debug, Serialize)]
pub(super) struct OneGroup {
    /// What the controllers, the sidecar, the guard and the replicas' heartbeats add to the primary's mysqld.
    added_millicores_on_primary: f64,
    idle_mysqld_millicores: f64,
    /// Including the sidecars.
    api_requests_per_s: f64,
}

pub(super) async fn measure(release: &Release, period: Duration) -> anyhow::Result<OneGroup> {
    let mut options = release.stack_options("fleet").with_cooldown();
    options.lab.performance_schema = true;
    let size = format!("performance_schema_digests_size={DIGESTS}");
    options.lab.mysqld_config.push(size);
    let stack = Box::pin(Stack::up(options)).await?;
    let (primary, objects) = (stack.wait_until_settled().await?, Objects::connect(&stack).await?);
    fill_digests(&stack, &primary).await?;
    let stat = format!("/proc/{}/stat", stack.lab().pid(&ProcessName::mysql(&primary))?);
    let read = async || {
        let ticks = parse_ticks(&std::fs::read_to_string(&stat)?).with_context(|| format!("cannot parse {stat}"))?;
        anyhow::Ok([ticks * MILLISECONDS_PER_TICK, objects.count_requests().await?])
    };
    let rates = async || {
        tokio::time::sleep(SETTLING_PERIOD).await;
        let ([milliseconds, requests], start) = (read().await?, Instant::now());
        tokio::time::sleep(period).await;
        let [later_milliseconds, later_requests] = read().await?;
        let used = [later_milliseconds - milliseconds, later_requests - requests];
        anyhow::Ok(used.map(|amount| amount / start.elapsed().as_secs_f64()))
    };
    eprintln!("measuring one real group");
    let [millicores, requests] = rates().await?;
    remove_group(&stack, &objects).await?;
    let [idle_millicores, idle_requests] = rates().await?;
    // The components complain about the removal.
    stack.down_ignoring(|_| true).await?;
    let result = OneGroup {
        added_millicores_on_primary: round(millicores - idle_millicores),
        idle_mysqld_millicores: round(idle_millicores),
        api_requests_per_s: round(requests - idle_requests),
    };
    eprintln!("{}", serde_json::to_string(&result)?);
    Ok(result)
}

/// Each statement has another alias, and is about as long as an ORM's.
async fn fill_digests(stack: &Stack, primary: &str) -> anyhow::Result<()> {
    let mut session = stack.lab().mysql(primary).await?;
    let columns: String = (0..20).map(|number| format!(", 0 AS column_{number}")).collect();
    for number in 0..DIGESTS {
        session
            .query_drop(format!("SELECT 0 AS statement_{number}{columns}"))
            .await?;
    }
    let count = "SELECT COUNT(*) FROM performance_schema.events_statements_summary_by_digest";
    let count: Option<usize> = session.query_first(count).await?;
    ensure!(
        count >= Some(DIGESTS),
        "the primary has only {count:?} statement digests"
    );
    Ok(())
}

/// Leaves the controllers with nothing to manage, and the servers on their own.
async fn remove_group(stack: &Stack, objects: &Objects) -> anyhow::Result<()> {
    let key = stack.key();
    let groups = Api::<StoredGroup>::namespaced(objects.client.clone(), &key.namespace);
    groups.delete(&key.name, &DeleteParams::default()).await?;
    for node in stack.lab().sites() {
        stack.kill_sidecar(&node.site).await?;
        let mut session = stack.lab().mysql(&node.site).await?;
        session
            .query_drop("STOP REPLICA; SET GLOBAL event_scheduler = OFF")
            .await?;
    }
    Ok(())
}
