//! Prints progress and findings, and marks the sites that differ as unfit.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::ensure;
use bloodraven_group::fitness::{self, annotations};
use bloodraven_types::annotation::{ACCEPTED_DATA, DIFFERING_DATA};
use bloodraven_types::{Group, ProblemCode, SiteName, plugin};

use super::schema::Object;
use crate::cluster::api::{ApiServer, WriteOutcome};
use crate::cluster::update::{Attempt, retry_conflicts};
use crate::output::exit;
use crate::output::progress::{Meter, PROGRESS_INTERVAL};

const EXIT_DIFFERENCES: u8 = 2;
/// For the time left: an empty table takes as long as this many rows.
const TABLE_COST: u64 = 2000;
/// How long the topology manager may take to record a difference.
const MARK_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Report<'a> {
    server: &'a ApiServer,
    /// The group when the comparison began.
    group: &'a Group,
    is_dry_run: bool,
    differing: BTreeSet<SiteName>,
    is_incomplete: bool,
    tables: u64,
    rows: u64,
    started: Instant,
    printed: Instant,
    meter: Meter,
}

impl<'a> Report<'a> {
    /// `estimates` has the number of rows of each table.
    pub(super) fn new(server: &'a ApiServer, group: &'a Group, is_dry_run: bool, estimates: &[u64]) -> Self {
        let (now, work) = (Instant::now(), estimates.iter().map(|rows| rows + TABLE_COST).sum());
        Self {
            server,
            group,
            is_dry_run,
            differing: BTreeSet::new(),
            is_incomplete: false,
            tables: 0,
            rows: 0,
            started: now,
            printed: now,
            meter: Meter::new("comparing", "the data".to_owned(), work),
        }
    }

    pub(super) fn add_rows(&mut self, table: &Object, count: u64) {
        self.rows += count;
        self.meter.advance(count);
        if self.printed.elapsed() >= PROGRESS_INTERVAL {
            self.printed = Instant::now();
            eprintln!("{} (at {table})", self.meter.describe());
        }
    }

    pub(super) fn add_table(&mut self) {
        self.tables += 1;
        self.meter.advance(TABLE_COST);
    }

    fn totals(&self) -> String {
        format!(
            "tables: {}, rows: {}, time: {} s",
            self.tables,
            self.rows,
            self.started.elapsed().as_secs()
        )
    }

    pub(super) fn add_gap(&mut self, what: impl std::fmt::Display, cause: &anyhow::Error) {
        self.is_incomplete = true;
        println!("NOT COMPARED  {what}: {cause:#}");
    }

    /// The site is marked at once, since the rest of the comparison may take hours.
    pub(super) async fn add_difference(&mut self, site: &SiteName, object: &Object, how: &str) -> anyhow::Result<()> {
        let is_first = self.differing.insert(site.clone());
        if is_first {
            self.read_unchanged_group(site).await?;
        }
        println!("DIFFERENT     {site}: {object}: {how}");
        if is_first
            && !self.is_dry_run
            && let Err(error) = self.mark(site, object).await
        {
            eprintln!("warning: {site} is not marked as unfit: {error:#}");
        }
        Ok(())
    }

    async fn read_unchanged_group(&self, site: &SiteName) -> anyhow::Result<Group> {
        let group = self.server.group(&self.group.key.name).await?;
        let reclone = |group: &Group| {
            group
                .status
                .reclone
                .as_ref()
                .filter(|one| one.site == *site)
                .map(|one| one.start_time)
        };
        ensure!(
            group.uid == self.group.uid
                && group.status.topology_generation == self.group.status.topology_generation
                && reclone(&group) <= reclone(self.group),
            "the group has failed over or recloned {site} during the comparison; repeat the command"
        );
        Ok(group)
    }

    /// Keys are the applications' data, so only the object's name is stored in the group.
    async fn mark(&self, site: &SiteName, object: &Object) -> anyhow::Result<()> {
        let started = Instant::now();
        loop {
            let group = self.read_unchanged_group(site).await?;
            if annotations::reported_difference(&group, site).is_none() {
                let value = annotations::with_difference(&group, site, &object.to_string());
                self.server.annotate(&group, DIFFERING_DATA, Some(&value)).await?;
            } else if fitness::has_problem(&fitness::recorded_problems(&group, site), ProblemCode::DataMayDiffer) {
                return Ok(());
            }
            ensure!(
                started.elapsed() < MARK_TIMEOUT,
                "the status does not show it; check that a topology manager of this release runs"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Clears the suspicion of unlogged writes that the site had when the comparison began, unless that would clear another problem too.
    pub(super) async fn clear_unlogged_writes(&self, site: &SiteName) -> anyhow::Result<()> {
        let problems = fitness::recorded_problems(self.group, site);
        let time = fitness::find_problem(&problems, ProblemCode::UnloggedWrites).and_then(|problem| problem.since);
        let Some(time) = time.filter(|_| !self.is_dry_run && !problems.iter().any(fitness::is_persistent)) else {
            return Ok(());
        };
        retry_conflicts(async || {
            let group = self.read_unchanged_group(site).await?;
            let value = annotations::with_acceptance(&group, site, time);
            if self.server.annotate(&group, ACCEPTED_DATA, Some(&value)).await? == WriteOutcome::Conflict {
                return Ok(Attempt::Conflict);
            }
            println!("Cleared the problem {} of {site}.", ProblemCode::UnloggedWrites);
            Ok(Attempt::Done(()))
        })
        .await
    }

    /// Prints the result and returns the exit code.
    pub(super) fn finish(&self, compared: &[&str]) -> u8 {
        if !self.differing.is_empty() {
            println!(
                "The sites differ ({}). Only the first difference in each table is shown.",
                self.totals()
            );
            println!(
                "Copy any rows that only a replica has to the primary. Then replace that replica's data, one site at a time:"
            );
            for site in &self.differing {
                println!("    {}", plugin!(self.group.key, "reclone", site, "--cold"));
            }
            EXIT_DIFFERENCES
        } else if self.group.spec.has_one_site() {
            println!("The group has one site, so there is nothing to compare.");
            exit::SUCCESS
        } else if self.is_incomplete || compared.is_empty() {
            println!(
                "No difference was found, but the comparison is incomplete ({}).",
                self.totals()
            );
            exit::NOT_STARTED
        } else {
            println!("Equal to the primary: {} ({}).", compared.join(", "), self.totals());
            exit::SUCCESS
        }
    }
}
