//! Decides for which sessions the Performance Schema can be trusted. An instrument that was disabled or full at some time
//! has no record of the state that was created then.

use bloodraven_mysql_protocol::Malformed;
use tokio::time::Instant;

use crate::upstream::Row;

/// The memory instruments of an open table, for each engine besides InnoDB that has one per session.
pub(crate) const TABLE_INSTRUMENTS: &str = "'memory/memory/HP_SHARE', 'memory/myisam/MI_INFO', 'memory/myisammrg/MYRG_INFO', \
     'memory/archive/record_buffer', 'memory/csv/Transparent_file'";
const LOCK_INSTRUMENT: &str = "wait/lock/metadata/sql/mdl";
const BLACKHOLE_INSTRUMENT: &str = "memory/blackhole/blackhole_share";
const LOST_LOCKS: &str = "Performance_schema_metadata_lock_lost";
/// Without these, no lock is visible, and a stored function can take one without any other sign.
const LOCK_SOURCES: [&str; 3] = [LOCK_INSTRUMENT, "global_instrumentation", LOST_LOCKS];

/// The query for [`Reading::parse`]. BLACKHOLE's list of open tables keeps one allocation when it is empty again.
pub(crate) fn query() -> String {
    format!(
        "SELECT 'disabled', name, 0 FROM performance_schema.setup_instruments WHERE enabled = 'NO' AND name IN ('{LOCK_INSTRUMENT}', \
         'statement/abstract/new_packet', 'statement/abstract/Query', 'statement/sql/prepare_sql', 'statement/sp/stmt', \
         '{BLACKHOLE_INSTRUMENT}', {TABLE_INSTRUMENTS}) \
         UNION ALL SELECT 'disabled', name, 0 FROM performance_schema.setup_consumers \
         WHERE enabled = 'NO' AND name IN ('global_instrumentation', 'thread_instrumentation') \
         UNION ALL SELECT 'lost', variable_name, variable_value + 0 FROM performance_schema.global_status \
         WHERE CONCAT(variable_name) IN ('{LOST_LOCKS}', 'Performance_schema_prepared_statements_lost') AND variable_value > 0 \
         UNION ALL SELECT 'blackhole', '', count_alloc FROM performance_schema.memory_summary_global_by_event_name \
         WHERE event_name = '{BLACKHOLE_INSTRUMENT}' AND current_count_used > 1 \
         UNION ALL SELECT 'engine', engine, 0 FROM information_schema.engines WHERE support IN ('YES', 'DEFAULT') AND engine NOT IN \
         ('InnoDB', 'MEMORY', 'MyISAM', 'MRG_MYISAM', 'ARCHIVE', 'CSV', 'BLACKHOLE', 'PERFORMANCE_SCHEMA', 'FEDERATED')"
    )
}

/// A reason why a survey may be incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    Disabled(String),
    /// A counter of the objects that found no room.
    Lost(String, u64),
    /// A BLACKHOLE table is open, and this many have been opened. The server does not show by which session.
    Blackhole(u64),
    /// An engine whose temporary tables the proxy cannot find.
    Engine(String),
}

impl Reading {
    pub(crate) fn parse(row: &Row) -> Result<Self, Malformed> {
        match row.text(0).as_str() {
            "disabled" => Ok(Self::Disabled(row.text(1))),
            "lost" => Ok(Self::Lost(row.text(1), row.number(2)?)),
            "blackhole" => Ok(Self::Blackhole(row.number(2)?)),
            "engine" => Ok(Self::Engine(row.text(1))),
            _ => Err(Malformed),
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Disabled(name) => format!("unknown state, because {name} was disabled in the Performance Schema"),
            Self::Lost(name, _) => format!("unknown state, because {name} has increased"),
            Self::Blackhole(_) => "possibly a temporary table with ENGINE = BLACKHOLE".to_owned(),
            Self::Engine(name) => format!("possibly a temporary table with ENGINE = {name}"),
        }
    }
}

/// The gaps in one server's instrumentation.
#[derive(Clone, Default)]
pub(crate) struct Gaps {
    readings: Vec<Reading>,
    /// False before the first survey, whose counters may be of any age.
    has_readings: bool,
    /// The latest gap, and when it had ended at the latest.
    latest: Option<(Reading, Instant)>,
    /// The same for BLACKHOLE tables, until all of them are closed.
    blackhole: Option<(Reading, Instant)>,
    /// Why locks are invisible now.
    locks: Option<Reading>,
}

impl Gaps {
    pub(crate) fn record(&mut self, readings: Vec<Reading>, now: Instant) {
        self.locks = None;
        self.blackhole
            .take_if(|_| !readings.iter().any(|reading| matches!(reading, Reading::Blackhole(_))));
        // It may have stayed disabled until just now.
        if let Some(disabled) = self
            .readings
            .iter()
            .find(|reading| matches!(reading, Reading::Disabled(_)))
        {
            self.latest = Some((disabled.clone(), now));
        }
        for reading in &readings {
            match reading {
                Reading::Lost(..) | Reading::Blackhole(_) if self.readings.contains(reading) => {}
                Reading::Blackhole(_) => self.blackhole = Some((reading.clone(), now)),
                Reading::Disabled(name) | Reading::Lost(name, _) | Reading::Engine(name) => {
                    self.latest = Some((reading.clone(), now));
                    if LOCK_SOURCES.contains(&name.as_str())
                        && (self.has_readings || !matches!(reading, Reading::Lost(..)))
                    {
                        self.locks = Some(reading.clone());
                    }
                }
            }
        }
        (self.readings, self.has_readings) = (readings, true);
    }

    /// Why a session may have state that no survey shows.
    pub(crate) fn obstacle(&self, suspect_since: Option<Instant>) -> Option<String> {
        let gap = self
            .latest
            .iter()
            .chain(&self.blackhole)
            .find(|(_, end)| suspect_since.is_some_and(|since| since <= *end));
        self.locks
            .as_ref()
            .or(gap.map(|(reading, _)| reading))
            .map(Reading::describe)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// After a survey at each even second from 2 on, whether sessions are pinned that were never suspect, or from second 3 or 5.
    fn pinned(surveys: &[Option<Reading>]) -> [bool; 3] {
        let (mut gaps, start) = (Gaps::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        for (reading, number) in surveys.iter().zip(1..) {
            gaps.record(Vec::from_iter(reading.clone()), at(2 * number));
        }
        [None, Some(at(3)), Some(at(5))].map(|since| gaps.obstacle(since).is_some())
    }

    /// A disabled lock instrument pins every session, and afterwards those that may have locked before it was seen enabled.
    #[test]
    fn a_disabled_instrument_pins_beyond_its_repair() {
        let disabled = || Some(Reading::Disabled(LOCK_INSTRUMENT.to_owned()));
        assert_eq!(pinned(&[disabled()]), [true; 3]);
        assert_eq!(pinned(&[disabled(), None, None]), [false, true, false]);
    }

    /// A counter of lost objects matters only for the time in which it increased.
    #[test]
    fn old_losses_do_not_pin() {
        let lost = |count| Some(Reading::Lost(LOST_LOCKS.to_owned(), count));
        assert_eq!(pinned(&[lost(1)]), [false; 3]);
        assert_eq!(pinned(&[lost(1), lost(2), lost(2)]), [false, true, false]);
    }

    /// A BLACKHOLE table pins the sessions that may have created it, until it is gone.
    #[test]
    fn a_blackhole_table_pins_while_it_exists() {
        let open = || Some(Reading::Blackhole(1));
        assert_eq!(pinned(&[None, open(), open()]), [false, true, false]);
        assert_eq!(pinned(&[None, open(), None]), [false; 3]);
    }
}
