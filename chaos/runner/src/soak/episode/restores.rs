//! Restores random points of an episode from the archive, and compares each result with the clients' records.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bloodraven_gtid::GtidSet;
use bloodraven_ledger::MonotonicTime;
use bloodraven_ledger::contents::{Contents, compare};
use bloodraven_ledger::ordered::{Snapshot, Verdict, check};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use super::{Abort, Episode};
use crate::soak::oracle::Oracle;
use crate::soak::random::Random;
use crate::soak::step::{Action, Role};
use crate::soak::testbed::{Testbed, with_timeout};
use crate::soak::workload::{SCHEMAS, TABLES};

/// The clients measure time with the monotonic clock, and the servers with the wall clock.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(20);
/// The refusals that an interrupted archive explains.
const GAP_MESSAGES: [&str; 4] = [
    "has a gap",
    "does not reach",
    "has no transaction",
    "no usable base backup",
];

/// A moment from which every point must be restorable.
pub(super) struct WindowStart {
    time: MonotonicTime,
    executed: GtidSet,
}

enum Point {
    Latest,
    Time(MonotonicTime),
    /// A server's UUID, and the number of its transaction.
    Before(String, u64),
}

/// An acknowledged transaction or insert.
struct Write {
    name: String,
    sent: MonotonicTime,
    acknowledged: MonotonicTime,
}

/// What the primary or a restored server has.
struct State {
    executed: GtidSet,
    /// The names of the writes, including those of unknown outcome.
    writes: BTreeSet<String>,
    verdict: Verdict,
    contents: Contents,
}

impl Episode<'_> {
    /// Waits for the first base backup, if the group has an archiver.
    pub(super) async fn open_window(&mut self) -> Result<Option<WindowStart>> {
        if self.bed.stack.archive().is_err() {
            return Ok(None);
        }
        self.outcome.is_group_reusable = false;
        self.bed.stack.wait_until_archived().await?;
        self.log("the archive has its first base backup");
        let executed = self
            .bed
            .query::<String>(&self.bed.site(Role::Primary)?, "SELECT @@GLOBAL.gtid_executed")
            .await?;
        Ok(Some(WindowStart {
            time: self.bed.workload.ordered.now(),
            executed: executed.concat().parse()?,
        }))
    }

    pub(super) async fn check_restores(&mut self, start: &WindowStart, random: &mut Random) -> Result<(), Abort> {
        let bed = self.bed;
        let _paused = bed.workload.pause().await;
        let (end, site) = (bed.workload.ordered.now(), bed.site(Role::Primary)?);
        let mut primary = with_timeout(State::read(bed, bed.connect(&site).await?, &site)).await?;
        let steps = || self.plan.conditions.iter().chain(self.plan.rounds.iter().flatten());
        let interruption = steps().find(|step| may_interrupt_archive(step.action)).copied();

        let offset = start.time.milliseconds_to(end) * random.below(10_000) as f64 / 10_000.0;
        let mut points = vec![Point::Time(start.time.after(Duration::from_millis(offset as u64)))];
        // After a reset, a GTID no longer identifies one transaction.
        if !self.plan.resets_binary_logs() {
            points.push(pick_gtid(&primary.executed.subtract(&start.executed), random)?);
        }
        let archived = tokio::time::timeout(self.outage_limit(), bed.stack.wait_until_archived()).await;
        match (archived, interruption) {
            (Ok(Ok(_)), _) => points.push(Point::Latest),
            (_, Some(step)) => self.log(format!("the archive is behind, which this step permits: {step}")),
            (result, None) => {
                return Err(Oracle::Restorable
                    .violation(format!("the archive is behind: {result:?}"))
                    .into());
            }
        }
        // An empty transaction that released the last commits may still have waited for its acknowledgement at the first read.
        let executed = bed.query::<String>(&site, "SELECT @@GLOBAL.gtid_executed").await?;
        primary.executed = executed.concat().parse().context("reading the primary's GTID set")?;
        for point in points {
            let argument = point.argument();
            let what = format!("restore {}", argument.as_deref().unwrap_or("of the latest state"));
            let extraction = bed
                .stack
                .extract(argument.as_deref().as_slice())
                .await
                .context(what.clone())?;
            if !extraction.succeeded {
                let refusal = format!("{what}: {}", extraction.stderr.lines().last().unwrap_or_default());
                let is_gap = argument.is_some() && GAP_MESSAGES.iter().any(|message| refusal.contains(message));
                match interruption.filter(|_| is_gap) {
                    Some(step) => self.log(format!("{refusal}; this step permits that: {step}")),
                    None => return Err(Oracle::Restorable.violation(refusal).into()),
                }
                continue;
            }
            let violation = |error: anyhow::Error| Oracle::Restorable.violation(format!("{what}: {error:#}"));
            let server = bed.stack.open_extraction(&extraction, &[]).await;
            let server = server.map_err(|error| violation(error.into()))?;
            let root = with_timeout(server.connect()).await?;
            let restored = with_timeout(State::read(bed, root, "the restored server"))
                .await
                .map_err(violation)?;
            restored.check(&point, &primary, &list_writes(bed)).map_err(violation)?;
            let (count, total) = (restored.writes.len(), primary.writes.len());
            self.log(format!("{what}: the expected {count} of {total} writes"));
        }
        Ok(())
    }
}

impl Point {
    fn argument(&self) -> Option<String> {
        match self {
            Self::Latest => None,
            Self::Time(time) => Some(format!("--time={}", time.timestamp())),
            Self::Before(server, number) => Some(format!("--before={server}:{number}")),
        }
    }
}

impl State {
    async fn read(bed: &Testbed, mut root: Conn, name: &str) -> Result<Self> {
        let inserts = TABLES.map(|table| format!(" UNION ALL SELECT CONCAT('row ', id, ' ', payload) FROM {table}"));
        let writes = format!(
            "SELECT CONCAT('transaction ', id) FROM app.ledger_journal{}",
            inserts.concat()
        );
        Ok(Self {
            writes: root.query::<String, _>(writes).await?.into_iter().collect(),
            executed: root
                .query::<String, _>("SELECT @@GLOBAL.gtid_executed")
                .await?
                .concat()
                .parse()?,
            verdict: check(
                &bed.workload.ordered.history(),
                &Snapshot::read(&mut root, &bed.workload.tables).await?,
            ),
            contents: Contents::read(&mut root, name, &SCHEMAS).await?,
        })
    }

    /// Checks that this is the part of the primary's history that ends at `point`.
    fn check(&self, point: &Point, primary: &Self, writes: &[Write]) -> Result<()> {
        ensure!(self.verdict.anomalies.is_empty(), "{}", self.verdict);
        if let Some(name) = self.writes.difference(&primary.writes).next() {
            anyhow::bail!("{name} is present, but not part of the surviving history");
        }
        let (present, absent): (Vec<_>, Vec<_>) = writes.iter().partition(|write| self.writes.contains(&write.name));
        let newest = present
            .iter()
            .map(|write| write.sent)
            .max()
            .context("no write is present")?;
        let mut complete_to = newest;
        match point {
            Point::Latest => {
                let comparison = compare(&[primary.contents.clone(), self.contents.clone()]);
                ensure!(
                    self.executed == primary.executed,
                    "it has {} instead of {}",
                    self.executed,
                    primary.executed
                );
                ensure!(
                    self.writes == primary.writes && comparison.differences.is_empty(),
                    "it differs from the primary: {comparison:?}"
                );
            }
            Point::Time(time) => {
                ensure!(
                    newest <= time.after(CLOCK_TOLERANCE),
                    "a write that began at {} is present",
                    newest.timestamp()
                );
                complete_to = *time;
            }
            Point::Before(server, number) => {
                let all: GtidSet = format!("{server}:1-{}", i64::MAX - 1).parse()?;
                let later: GtidSet = format!("{server}:{number}-{}", i64::MAX - 1).parse()?;
                let omitted = primary.executed.subtract(&self.executed);
                let ends_there = self.executed.subtract(&later) == self.executed
                    && omitted.subtract(&later) == omitted.subtract(&all);
                ensure!(
                    ends_there && primary.executed.contains(&self.executed),
                    "it has {}",
                    self.executed
                );
                let missing = primary.writes.len() - self.writes.len();
                ensure!(
                    usize::try_from(omitted.count())? >= missing,
                    "it lacks {missing} writes, but only the GTIDs {omitted}"
                );
            }
        }
        for Write { name, acknowledged, .. } in absent {
            ensure!(
                acknowledged.after(CLOCK_TOLERANCE) >= complete_to,
                "{name}, acknowledged at {}, is missing",
                acknowledged.timestamp()
            );
        }
        Ok(())
    }
}

/// The acknowledged writes, except those whose loss was permitted.
fn list_writes(bed: &Testbed) -> Vec<Write> {
    let (now, instant) = (bed.workload.ordered.now().timestamp(), Instant::now());
    let convert = |moment: Instant| MonotonicTime::from_timestamp(now - (instant - moment));
    let inserts = bed.workload.commits().into_iter().map(|commit| Write {
        name: format!("row {} {}", commit.row.id, commit.row.payload()),
        sent: convert(commit.sent),
        acknowledged: convert(commit.acknowledged),
    });
    let history = bed.workload.ordered.history().into_iter();
    let transactions = history
        .filter(|transaction| transaction.commit().is_some())
        .map(|transaction| Write {
            name: format!("transaction {}", transaction.id),
            sent: transaction.sent,
            acknowledged: transaction.ended,
        });
    inserts.chain(transactions).collect()
}

fn pick_gtid(set: &GtidSet, random: &mut Random) -> Result<Point> {
    let (text, mut gtids) = (set.to_string(), Vec::new());
    for (server, ranges) in text.split(',').filter_map(|part| part.trim().split_once(':')) {
        for range in ranges.split(':') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            gtids.extend((first.parse::<u64>()?..=last.parse()?).map(|number| (server, number)));
        }
    }
    let (server, number) = gtids
        .get(random.below(gtids.len().max(1)))
        .context("the episode has committed nothing")?;
    Ok(Point::Before((*server).to_owned(), *number))
}

/// A group that is applied again has a new UID, so the archive belongs to another group.
const fn may_interrupt_archive(action: Action) -> bool {
    matches!(
        action,
        Action::PurgeBinaryLogs | Action::ResetBinaryLogs | Action::ReapplyGroup | Action::LockReplicationAccount
    )
}
