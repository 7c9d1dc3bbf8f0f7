//! Evaluates acknowledged writes against the surviving history, without I/O or a clock.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::history::{AcknowledgedWrite, History};
use crate::report::{DamagedWrite, ErrorCount, Period, Presence, Report, ServerReport, SurvivorReport, WriterReport};
use crate::table::{SurvivingRow, SurvivingTable};
use crate::{LedgerError, MonotonicTime, ServerUuid, UnconfirmedKind, WriterNumber, outage, overlap};

/// The maximum number of samples of gone writes, and of stolen writes.
const MAX_SAMPLES: usize = 20;
/// The maximum number of periods in a report; an overlap produces thousands.
const MAX_PERIODS: usize = 100;
/// The maximum number of outages in a report.
const MAX_OUTAGES: usize = 1_000;

/// The outcome of an acknowledged write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriteOutcome {
    Intact,
    Gone,
    Stolen,
}

/// The first survivor's rows, by id and by key.
struct SurvivingRows<'a> {
    by_id: HashMap<u64, &'a str>,
    keys: HashSet<&'a str>,
}

impl<'a> SurvivingRows<'a> {
    fn new(rows: &'a [SurvivingRow]) -> Self {
        Self {
            by_id: rows.iter().map(|row| (row.id, row.key.as_str())).collect(),
            keys: rows.iter().map(|row| row.key.as_str()).collect(),
        }
    }

    /// A write is intact only if its acknowledged id holds its key.
    fn outcome_of(&self, write: &AcknowledgedWrite) -> WriteOutcome {
        match self.by_id.get(&write.id) {
            Some(key) if *key == write.key.as_str() => WriteOutcome::Intact,
            Some(_) => WriteOutcome::Stolen,
            None => WriteOutcome::Gone,
        }
    }

    fn presence<'k>(&self, keys: impl Iterator<Item = &'k str>) -> Presence {
        let mut presence = Presence::default();
        for key in keys {
            if self.keys.contains(key) {
                presence.present += 1;
            } else {
                presence.absent += 1;
            }
        }
        presence
    }
}

/// Evaluates a history against the first survivor, and compares the other survivors with the first.
///
/// # Errors
/// [`LedgerError::NothingToEvaluate`] without a survivor.
pub fn evaluate(mut history: History, survivors: &[SurvivingTable]) -> Result<Report, LedgerError> {
    let first = survivors.first().ok_or(LedgerError::NothingToEvaluate {
        missing: "no survivor was named",
    })?;
    let surviving = SurvivingRows::new(&first.rows);
    history.acknowledged.sort_by_key(|write| (write.acked, write.sent));
    let write_outcomes: Vec<WriteOutcome> = history
        .acknowledged
        .iter()
        .map(|write| surviving.outcome_of(write))
        .collect();
    let classified = || history.acknowledged.iter().zip(write_outcomes.iter().copied());

    let overlaps = overlap::find(&history.acknowledged);
    let gaps = outage::gaps(&history.activities, &history.acknowledged);
    let (periods, period_count) = periods(&history.acknowledged);
    let (per_server, per_writer) = tally(&history, classified());
    let unconfirmed = |kind| {
        let writes = history.unconfirmed.iter().filter(move |write| write.kind == kind);
        surviving.presence(writes.map(|write| write.key.as_str()))
    };
    let mut report = Report {
        clean: false,
        reasons: Vec::new(),
        acknowledged: count(write_outcomes.len()),
        intact: count_outcome(&write_outcomes, WriteOutcome::Intact),
        gone: count_outcome(&write_outcomes, WriteOutcome::Gone),
        stolen: count_outcome(&write_outcomes, WriteOutcome::Stolen),
        unknown: unconfirmed(UnconfirmedKind::Unknown),
        refused: unconfirmed(UnconfirmedKind::Refused),
        unrecorded: count_unrecorded(&history, &first.rows),
        // Folded, not summed: the sum of no floats is -0.0, and it would be printed so.
        overlap_ms: overlaps.iter().fold(0.0, |sum, overlap| sum + overlap.ms),
        overlaps,
        write_outage_ms: outage::longest(gaps.iter()).map_or(0.0, |outage| outage.ms),
        outages: significant_outages(&history, &gaps),
        per_server,
        per_writer,
        periods,
        period_count,
        errors: errors(&history),
        gone_samples: samples(&surviving, classified(), WriteOutcome::Gone),
        stolen_samples: samples(&surviving, classified(), WriteOutcome::Stolen),
        survivors: survivors.iter().map(|survivor| compare(&surviving, survivor)).collect(),
        order: None,
        gaps,
        names: history.servers,
    };
    report.reasons = failure_reasons(&report);
    report.clean = report.reasons.is_empty();
    Ok(report)
}

/// Why a report is not clean.
fn failure_reasons(report: &Report) -> Vec<String> {
    let mut reasons = Vec::new();
    if report.acknowledged == 0 {
        reasons.push("no write was acknowledged, so nothing could be verified".to_owned());
    }
    if report.gone > 0 {
        reasons.push(format!("{} acknowledged writes are gone", report.gone));
    }
    if report.stolen > 0 {
        reasons.push(format!(
            "the ids of {} acknowledged writes were reused for other writes",
            report.stolen
        ));
    }
    if !report.overlaps.is_empty() {
        reasons.push(format!(
            "two servers accepted writes at once for at least {:.3} ms",
            report.overlap_ms
        ));
    }
    for survivor in report.survivors.iter().filter(|survivor| !survivor.matches_first()) {
        reasons.push(format!(
            "survivor {} has a different history from the first survivor",
            survivor.name
        ));
    }
    reasons
}

fn tally<'a>(
    history: &History,
    classified: impl Iterator<Item = (&'a AcknowledgedWrite, WriteOutcome)>,
) -> (Vec<ServerReport>, Vec<WriterReport>) {
    let mut servers: BTreeMap<&ServerUuid, ServerReport> = BTreeMap::new();
    let mut writers: BTreeMap<WriterNumber, WriterReport> = BTreeMap::new();
    for (write, write_outcome) in classified {
        let server = servers.entry(&write.server).or_insert_with(|| ServerReport {
            server: write.server.clone(),
            name: history.servers.get(&write.server).cloned().unwrap_or_default(),
            writes: 0,
            first_ack: write.acked,
            last_ack: write.acked,
            min_id: write.id,
            max_id: write.id,
            intact: 0,
            gone: 0,
            stolen: 0,
        });
        let writer = writers.entry(write.writer).or_insert(WriterReport {
            writer: write.writer,
            acknowledged: 0,
            intact: 0,
            gone: 0,
            stolen: 0,
        });
        server.writes += 1;
        server.last_ack = server.last_ack.max(write.acked);
        server.min_id = server.min_id.min(write.id);
        server.max_id = server.max_id.max(write.id);
        writer.acknowledged += 1;
        let (of_server, of_writer) = match write_outcome {
            WriteOutcome::Intact => (&mut server.intact, &mut writer.intact),
            WriteOutcome::Gone => (&mut server.gone, &mut writer.gone),
            WriteOutcome::Stolen => (&mut server.stolen, &mut writer.stolen),
        };
        *of_server += 1;
        *of_writer += 1;
    }
    let mut servers: Vec<_> = servers.into_values().collect();
    servers.sort_by_key(|server| server.first_ack);
    (servers, writers.into_values().collect())
}

fn periods(acknowledged: &[AcknowledgedWrite]) -> (Vec<Period>, u64) {
    let mut periods = Vec::new();
    let mut total = 0;
    let mut last_ack: Option<MonotonicTime> = None;
    for stretch in acknowledged.chunk_by(|one, next| one.server == next.server) {
        let (Some(first), Some(last)) = (stretch.first(), stretch.last()) else {
            continue;
        };
        total += 1;
        if periods.len() < MAX_PERIODS {
            periods.push(Period {
                server: first.server.clone(),
                writes: count(stretch.len()),
                first_ack: first.acked,
                last_ack: last.acked,
                min_id: stretch.iter().map(|write| write.id).min().unwrap_or(first.id),
                max_id: stretch.iter().map(|write| write.id).max().unwrap_or(last.id),
                gap_before_ms: last_ack.map(|before| before.milliseconds_to(first.acked)),
            });
        }
        last_ack = Some(last.acked);
    }
    (periods, total)
}

/// Returns the gaps longer than two ticks. Shorter gaps result from the writers' own pacing.
fn significant_outages(history: &History, gaps: &[outage::Outage]) -> Vec<outage::Outage> {
    let tick = history
        .activities
        .iter()
        .map(|activity| activity.tick)
        .max()
        .unwrap_or_default();
    let shortest = tick.as_secs_f64() * 2_000.0;
    let mut outages: Vec<_> = gaps.iter().filter(|gap| gap.ms > shortest).cloned().collect();
    outages.sort_by(|one, other| other.ms.total_cmp(&one.ms));
    outages.truncate(MAX_OUTAGES);
    outages.sort_by_key(|outage| outage.from);
    outages
}

fn errors(history: &History) -> Vec<ErrorCount> {
    let on_write = history
        .unconfirmed
        .iter()
        .map(|write| ("write", &write.code, &write.message));
    let on_connect = history
        .connect_failures
        .iter()
        .map(|failure| ("connect", &failure.code, &failure.message));
    let mut counts: BTreeMap<(&'static str, &str), ErrorCount> = BTreeMap::new();
    for (phase, code, message) in on_write.chain(on_connect) {
        let entry = counts.entry((phase, code)).or_insert_with(|| ErrorCount {
            code: code.clone(),
            phase: phase.into(),
            count: 0,
            sample: message.clone(),
        });
        entry.count += 1;
    }
    let mut errors: Vec<_> = counts.into_values().collect();
    errors.sort_by_key(|error| std::cmp::Reverse(error.count));
    errors
}

fn samples<'a>(
    surviving: &SurvivingRows<'_>,
    classified: impl Iterator<Item = (&'a AcknowledgedWrite, WriteOutcome)>,
    wanted: WriteOutcome,
) -> Vec<DamagedWrite> {
    classified
        .filter(|(_, write_outcome)| *write_outcome == wanted)
        .take(MAX_SAMPLES)
        .map(|(write, _)| DamagedWrite {
            writer: write.writer,
            key: write.key.clone(),
            id: write.id,
            server: write.server.clone(),
            sent: write.sent,
            acked: write.acked,
            holder: surviving.by_id.get(&write.id).map(|key| (*key).to_owned()),
        })
        .collect()
}

fn count_unrecorded(history: &History, rows: &[SurvivingRow]) -> u64 {
    let known: HashSet<&str> = history
        .acknowledged
        .iter()
        .map(|write| write.key.as_str())
        .chain(history.unconfirmed.iter().map(|write| write.key.as_str()))
        .collect();
    let runs: HashSet<&str> = history
        .activities
        .iter()
        .map(|activity| activity.run_id.as_str())
        .collect();
    let of_these_runs = |key: &str| key.split('-').next().is_some_and(|run| runs.contains(run));
    count(
        rows.iter()
            .filter(|row| of_these_runs(&row.key) && !known.contains(row.key.as_str()))
            .count(),
    )
}

fn compare(first: &SurvivingRows<'_>, survivor: &SurvivingTable) -> SurvivorReport {
    let (mut extra, mut different) = (0, 0);
    for row in &survivor.rows {
        match first.by_id.get(&row.id) {
            None => extra += 1,
            Some(key) if *key != row.key => different += 1,
            Some(_) => {}
        }
    }
    let rows = count(survivor.rows.len());
    let missing = (count(first.by_id.len()) + extra).saturating_sub(rows);
    SurvivorReport {
        name: survivor.name.clone(),
        rows,
        missing,
        extra,
        different,
    }
}

fn count_outcome(write_outcomes: &[WriteOutcome], wanted: WriteOutcome) -> u64 {
    count(
        write_outcomes
            .iter()
            .filter(|write_outcome| **write_outcome == wanted)
            .count(),
    )
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}
