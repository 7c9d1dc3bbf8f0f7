//! `cargo xtask bench fleet`: measures what many groups cost the controllers.
//!
//! ```text
//! one real group ─► + N simulated groups ─► at rest ─► half lose their primary ─► no site responds ─► JSON
//! ```
//!
//! The simulated servers are a load, not a test of correctness: they answer the controllers' statements over the MySQL
//! protocol, and know only their roles and transaction counts.

mod group;
mod objects;
mod one_group;
mod plugin;
mod protocol;
mod sidecars;
mod statements;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bloodraven_kubernetes::{GroupEvent, watch_groups};
use bloodraven_messages::v1::{SubjectFilter, decode};
use bloodraven_stack::{Component, Stack, is_followed};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::{Fleet, FleetPart};
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_types::enums::{ConvergenceState, EmergencyOutcome};
use bloodraven_types::{Group, SiteState};
use futures::StreamExt;
use serde::Serialize;
use tokio::task::JoinSet;

use self::group::{SITES, SimulatedGroup};
use self::objects::Objects;
use self::one_group::OneGroup;
use self::usage::{Cost, Usage};
use super::block_on;
use crate::comparison::{Release, compare};

/// How long the whole fleet may take to reach a state.
const FLEET_TIMEOUT: Duration = Duration::from_secs(900);
/// How long the stack is measured without simulated groups.
const BASELINE_PERIOD: Duration = Duration::from_secs(10);
/// Lets the work that follows a change of state finish before the state is measured.
const SETTLING_PERIOD: Duration = Duration::from_secs(15);

#[derive(Debug, Serialize)]
struct Results {
    #[serde(skip_serializing_if = "Option::is_none")]
    one_group: Option<OneGroup>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plugin: Option<plugin::Times>,
    #[serde(flatten)]
    many_groups: Option<ManyGroups>,
}

#[derive(Debug, Serialize)]
struct ManyGroups {
    groups: u16,
    at_rest: Cost,
    primaries_lost: MassFailover,
    unreachable: Cost,
    /// Groups that started their first emergency failover because they missed the primary before the other sites.
    started_while_unreachable: usize,
    /// The most resident memory that each controller has had.
    peak_memory_mib: BTreeMap<&'static str, u64>,
    /// Terms of leadership that expired.
    lost_leaderships: usize,
}

#[derive(Debug, Serialize)]
struct MassFailover {
    groups: usize,
    /// When the first, the median and the last failover completed, counted from the partition.
    completed_s: [f64; 3],
    /// Emergency failovers of groups that had not lost their primary.
    false_failovers: usize,
    /// Records that arrived after a later record of the same run.
    records_out_of_order: usize,
    /// Promotions while the former primary's write lease was still valid.
    overlaps: usize,
}

/// Runs the benchmark and prints its results. Fails if a guarantee was violated.
pub(crate) fn run(workspace: &Workspace, options: &Fleet) -> anyhow::Result<()> {
    bloodraven_service::limits::raise_open_file_limit()?;
    let _heartbeat = Heartbeat::begin("measuring the fleet");
    let includes = |part| options.only.is_none_or(|only| only == part);
    let period = Duration::from_secs(options.seconds);
    let results = compare(workspace, &options.comparison, |release| {
        let one_group = includes(FleetPart::OneGroup).then(|| block_on(one_group::measure(release, period)));
        let one_group = one_group.transpose()?;
        let plugin = includes(FleetPart::Plugin).then(|| block_on(plugin::measure(release, options.groups)));
        let plugin = plugin.transpose()?;
        let many_groups = includes(FleetPart::ManyGroups).then(|| block_on(measure(release, options)));
        Ok(Results {
            one_group,
            plugin,
            many_groups: many_groups.transpose()?,
        })
    })?;
    let lost = results.many_groups.map(|many| many.primaries_lost);
    ensure!(
        lost.is_none_or(|lost| lost.false_failovers + lost.records_out_of_order + lost.overlaps == 0),
        "a guarantee was violated; see primaries_lost"
    );
    Ok(())
}

async fn measure(release: &Release, options: &Fleet) -> anyhow::Result<ManyGroups> {
    let setup = release.stack_options("fleet").with_async().with_manual_rejoin();
    let stack = Box::pin(Stack::up(setup.with_cooldown())).await?;
    stack.wait_until_settled().await?;
    let objects = Objects::connect(&stack).await?;
    let baseline = Usage::during(&stack, &objects, BASELINE_PERIOD).await?;
    let period = Duration::from_secs(options.seconds);
    let measure_state = async |name: &str| {
        tokio::time::sleep(SETTLING_PERIOD).await;
        eprintln!("measuring the fleet {name}");
        let usage = Usage::during(&stack, &objects, period).await?;
        let cost = usage.cost(&baseline, options.groups);
        eprintln!("{cost}");
        anyhow::Ok(cost)
    };

    let (groups, _servers) = create_groups(&stack, &objects, options.groups).await?;
    let at_rest = measure_state("at rest").await?;

    let mut primaries_lost = lose_primaries(&stack, &objects, &groups).await?;
    // Count now, because the next step takes every group's primary away.
    let started = objects.count_emergency_failovers().await?;
    primaries_lost.false_failovers = started - primaries_lost.groups;
    eprintln!("{}", serde_json::to_string(&primaries_lost)?);

    for group in &groups {
        (0..SITES.len()).for_each(|site| group.isolate(site));
    }
    let is_unreachable = |group: &Group| {
        group
            .status
            .sites
            .iter()
            .all(|site| site.state == SiteState::Unreachable)
    };
    wait_for_all(&objects, &groups, "are unreachable", is_unreachable).await?;
    let unreachable = measure_state("without a reachable site").await?;

    let started_while_unreachable = objects.count_emergency_failovers().await? - started;
    let logs = Component::ALL.into_iter().flat_map(|program| stack.logs(program));
    let results = ManyGroups {
        groups: options.groups,
        at_rest,
        primaries_lost,
        unreachable,
        started_while_unreachable,
        peak_memory_mib: usage::memory_mib(&stack, "VmHWM")?,
        lost_leaderships: logs.filter(|line| line.to_string().contains("lost leadership")).count(),
    };
    stack.down().await?;
    Ok(results)
}

/// Returns healthy groups, and the tasks of their servers. Dropping those stops the servers.
async fn create_groups(
    stack: &Stack,
    objects: &Objects,
    count: u16,
) -> anyhow::Result<(Vec<Arc<SimulatedGroup>>, JoinSet<()>)> {
    eprintln!("creating {count} groups");
    let namespace = &stack.key().namespace;
    let groups = (0..count).map(|number| Arc::new(SimulatedGroup::new(namespace, number)));
    let groups: Vec<_> = groups.collect();
    let mut servers = JoinSet::new();
    let ca = sidecars::Ca::of(stack)?;
    for group in &groups {
        protocol::spawn_servers(&mut servers, group).await?;
        ca.spawn_sidecars(&mut servers, group).await?;
    }
    objects.create(&groups).await?;
    servers.spawn(objects.clone().keep_renewing(groups.clone()));
    let is_healthy = |group: &Group| is_followed(group, SITES[0]) && group.status.event_schedule.is_some();
    wait_for_all(objects, &groups, "are healthy", is_healthy).await?;
    Ok((groups, servers))
}

/// Partitions the primaries of half of the groups at the same instant, and waits for their failovers.
async fn lose_primaries(stack: &Stack, objects: &Objects, all: &[Arc<SimulatedGroup>]) -> anyhow::Result<MassFailover> {
    let groups: Vec<_> = all.iter().step_by(2).cloned().collect();
    let mut records = stack.bus().client().subscribe(SubjectFilter::RECORDS.subject()).await?;
    objects.renew_all(&groups).await?;
    eprintln!("partitioning {} primaries", groups.len());
    groups.iter().for_each(|group| group.isolate(0));
    let is_promoted = |group: &Group| {
        let result = group.status.emergency.as_ref().and_then(|run| run.result.as_ref());
        result.is_some_and(|result| result.outcome == EmergencyOutcome::Promoted)
    };
    let (mut revisions, mut records_out_of_order) = (BTreeMap::new(), 0);
    let check_order = async {
        while let Some(record) = records.next().await {
            let about = decode(Some(record.subject.as_str()), &record.payload)?.about;
            // A message that the stream was slow to store is published again, and recognised as a repetition.
            let seen: &mut Vec<_> = revisions.entry(about.run_id).or_default();
            if !seen.contains(&about.revision) {
                records_out_of_order += usize::from(seen.iter().any(|earlier| *earlier > about.revision));
                seen.push(about.revision);
            }
        }
        Err(anyhow::anyhow!("the connection to NATS was closed"))
    };
    let times = tokio::select! {
        times = wait_for_all(objects, &groups, "have failed over", is_promoted) => times?,
        closed = check_order => closed?,
    };
    // A replica that cannot follow is retried without end, which would be measured as the cost of a failover.
    let has_replica = |group: &Group| {
        let mut sites = group.status.sites.iter();
        sites.any(|site| site.replicating && site.source_convergence_state == Some(ConvergenceState::Converged))
    };
    wait_for_all(objects, &groups, "have a replica again", has_replica).await?;
    let seconds = |index: usize| times.get(index).map_or(0.0, |time| usage::round(time.as_secs_f64()));
    Ok(MassFailover {
        groups: groups.len(),
        completed_s: [0, times.len() / 2, times.len() - 1].map(seconds),
        false_failovers: 0,
        records_out_of_order,
        overlaps: all.iter().filter(|group| group.lock().had_overlap).count(),
    })
}

/// Waits until each group has met the condition once. Returns how long that took for each, in ascending order.
async fn wait_for_all(
    objects: &Objects,
    groups: &[Arc<SimulatedGroup>],
    what: &str,
    condition: impl Fn(&Group) -> bool,
) -> anyhow::Result<Vec<Duration>> {
    let start = Instant::now();
    let mut pending: BTreeMap<_, _> = groups.iter().map(|group| (group.key.clone(), None)).collect();
    let mut times = Vec::new();
    let mut events = watch_groups(objects.client.clone(), None);
    // The controllers retry a statement that fails, which would be measured as their cost, or keep the wait from ending.
    let mut checked = groups.iter().cycle();
    while !pending.is_empty() {
        let unknown = checked.next().and_then(|group| group.lock().unknown_statement.clone());
        ensure!(unknown.is_none(), "the simulated servers cannot execute {unknown:?}");
        let event = tokio::time::timeout(FLEET_TIMEOUT.saturating_sub(start.elapsed()), events.next()).await;
        let event = event.ok().flatten().with_context(|| {
            let example = pending.first_key_value();
            format!(
                "only {} of {} groups {what}; one that does not: {example:#?}",
                times.len(),
                groups.len()
            )
        })?;
        if let GroupEvent::Applied(group) = event
            && pending.remove(&group.key).is_some()
        {
            if condition(&group) {
                times.push(start.elapsed());
            } else {
                pending.insert(group.key, Some(group.status));
            }
        }
    }
    eprintln!("{} groups {what} after {:.0?}", groups.len(), start.elapsed());
    Ok(times)
}
