//! `cargo xtask bench data`: times everything that copies or reads all data, on a disk.

mod encryption;
mod group;
mod seed;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::bench::{Data, DataPart};
use bloodraven_tasks::heartbeat::Heartbeat;
use serde::Serialize;

use super::orders::Orders;
use super::{block_on, memory, peers};
use crate::comparison::{Release, compare};

const MEGABYTES_PER_TABLE: u64 = 10;
/// Nine of ten tables have this size. InnoDB gives a slightly larger one a file of 9 MB, which is mostly empty.
const SMALL_TABLE_BYTES: u64 = 530_000;
/// Only a hang takes this long.
const TIMEOUT: Duration = Duration::from_hours(12);

#[derive(Serialize)]
struct Results {
    sizes: Vec<Size>,
    #[serde(skip_serializing_if = "Option::is_none")]
    distant_seed_seconds_per_table: Option<f64>,
}

/// The results for one amount of data.
#[derive(Serialize)]
struct Size {
    /// The size of the tables' files.
    megabytes: u64,
    tables: usize,
    paths: BTreeMap<&'static str, Figure>,
}

#[derive(Serialize)]
struct Figure {
    seconds: f64,
    /// Of the process that does the work, without mysqld.
    #[serde(skip_serializing_if = "Option::is_none")]
    peak_mib: Option<u64>,
}

/// A measurement in progress.
struct Case<'a> {
    release: &'a Release,
    orders: &'a mut Orders,
    paths: BTreeMap<&'static str, Figure>,
}

pub(crate) fn run(workspace: &Workspace, options: &Data) -> Result<()> {
    let _heartbeat = Heartbeat::begin("measuring the data paths");
    let includes = |part| options.only.is_empty() || options.only.contains(&part);
    let sizes = options
        .megabytes
        .iter()
        .filter(|_| options.only != [DataPart::DistantSeed]);
    // Generating the rows takes minutes, so the second release reuses any files that the first has left.
    let mut data: Vec<Orders> = sizes
        .map(|megabytes| plan_tables((*megabytes).into()))
        .collect::<Result<_>>()?;
    compare(workspace, &options.comparison, |release| {
        let distant = includes(DataPart::DistantSeed).then(|| block_on(seed::measure_distant(release)));
        let distant_seed_seconds_per_table = distant.transpose()?;
        let sizes = (data.iter_mut()).map(|orders| block_on(measure(release, orders, includes)));
        Ok(Results {
            sizes: sizes.collect::<Result<_>>()?,
            distant_seed_seconds_per_table,
        })
    })
    .map(drop)
}

fn plan_tables(megabytes: u64) -> Result<Orders> {
    let (half, tables) = (megabytes * 500_000, megabytes / MEGABYTES_PER_TABLE);
    let (medium, small) = (tables / 10, tables - tables / 10 - 1);
    let sizes = [
        (1, half),
        (medium, (half - small * SMALL_TABLE_BYTES) / medium),
        (small, SMALL_TABLE_BYTES),
    ];
    Orders::new(
        sizes
            .into_iter()
            .flat_map(|(count, bytes)| (0..count).map(move |_| bytes)),
    )
}

async fn measure(release: &Release, orders: &mut Orders, includes: impl Fn(DataPart) -> bool) -> Result<Size> {
    let mut case = Case {
        release,
        orders,
        paths: BTreeMap::new(),
    };
    if includes(DataPart::Seed) {
        Box::pin(case.measure_seed()).await?;
    }
    if includes(DataPart::Group) {
        Box::pin(case.measure_group()).await?;
    }
    if includes(DataPart::Encryption) {
        Box::pin(case.measure_encryption()).await?;
    }
    Ok(Size {
        megabytes: case.orders.bytes / 1_000_000,
        tables: case.orders.rows.len(),
        paths: case.paths,
    })
}

fn stack_options(release: &Release, sites: usize) -> StackOptions {
    let mut options = release.stack_options("bench");
    options.lab.sites.truncate(sites);
    peers::size_for_data(&mut options.lab);
    options
}

/// Runs a verb as an administrator, and returns its time and its peak memory.
async fn run_verb(stack: &Stack, verb: &str) -> Result<(Duration, Option<u64>)> {
    let (mut command, started) = (stack.kubectl_command()?, Instant::now());
    command
        .args(["bloodraven", verb, &stack.key().name])
        .args(stack.administrator());
    let (output, peak) = memory::run_sampled(&mut command).await?;
    eprint!("{}", String::from_utf8_lossy(&[output.stderr, output.stdout].concat()));
    Ok((started.elapsed(), peak))
}

impl Case<'_> {
    fn record(&mut self, path: &'static str, time: Duration, peak_mib: Option<u64>) {
        let seconds = (time.as_secs_f64() * 10.0).round() / 10.0;
        let memory = peak_mib.map(|peak| format!(", {peak} MiB")).unwrap_or_default();
        eprintln!("{} MB, {path}: {seconds} s{memory}", self.orders.bytes / 1_000_000);
        self.paths.insert(path, Figure { seconds, peak_mib });
    }
}
