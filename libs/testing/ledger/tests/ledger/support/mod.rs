//! Synthetic histories: a clock in milliseconds, servers by name, sessions by number.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests; clippy knows only the test functions themselves"
)]

use std::time::Duration;

use bloodraven_ledger::{
    AcknowledgedWrite, Activity, History, MonotonicTime, Report, ServerUuid, SessionNumber, SurvivingRow,
    SurvivingTable, UnconfirmedKind, UnconfirmedWrite, WriteKey, WriterNumber, evaluate,
};

/// When every synthetic run starts, so that tables show a time of day.
pub(crate) const START: i64 = 1_767_261_600_000;

/// A history under construction and the table that survives it.
pub(crate) struct HistoryBuilder {
    pub(crate) history: History,
    pub(crate) rows: Vec<SurvivingRow>,
    next_key: u64,
}

/// The moment `ms` milliseconds into the run.
pub(crate) fn at(ms: i64) -> MonotonicTime {
    MonotonicTime::from_nanoseconds((START + ms) * 1_000_000)
}

impl HistoryBuilder {
    /// A run of a 10 ms tick that lasts `ms` milliseconds.
    pub(crate) fn with_duration(ms: i64) -> Self {
        let mut history = History::default();
        history.activities.push(Activity {
            run_id: "run".to_owned(),
            started: at(0),
            stopped: Some(at(ms)),
            tick: Duration::from_millis(10),
            last_seen: at(ms),
        });
        for (server, name) in [("iad", "mysql-iad:3306"), ("pdx", "mysql-pdx:3306")] {
            history.servers.insert(ServerUuid::from(server), name.to_owned());
        }
        Self {
            history,
            rows: Vec::new(),
            next_key: 0,
        }
    }

    /// An acknowledged write of `session` on `server`, in flight from `sent` to `acked`; not in the surviving history.
    pub(crate) fn add_acknowledged(&mut self, server: &str, session: u64, id: u64, sent: i64, acked: i64) -> WriteKey {
        let key = self.key();
        self.history.acknowledged.push(AcknowledgedWrite {
            writer: WriterNumber(u32::try_from(session % 4).unwrap()),
            session: SessionNumber(session),
            server: ServerUuid::from(server),
            key: key.clone(),
            id,
            sent: at(sent),
            acked: at(acked),
        });
        key
    }

    /// An acknowledged write that survives.
    pub(crate) fn add_intact(&mut self, server: &str, session: u64, id: u64, sent: i64, acked: i64) {
        let key = self.add_acknowledged(server, session, id, sent, acked);
        self.add_surviving_row(id, key.as_str());
    }

    /// Acknowledged writes of one session that survive: one each 10 ms from `from` until `until`, 1 ms in flight.
    pub(crate) fn add_intact_series(&mut self, server: &str, session: u64, from: i64, until: i64) {
        for sent in (from..until).step_by(10) {
            let id = u64::try_from(self.history.acknowledged.len()).unwrap() + 1;
            self.add_intact(server, session, id, sent, sent + 1);
        }
    }

    /// A write that was not acknowledged.
    pub(crate) fn add_unconfirmed(
        &mut self,
        kind: UnconfirmedKind,
        server: &str,
        code: &str,
        sent: i64,
        ended: i64,
    ) -> WriteKey {
        let key = self.key();
        self.history.unconfirmed.push(UnconfirmedWrite {
            kind,
            writer: WriterNumber(0),
            server: ServerUuid::from(server),
            key: key.clone(),
            sent: at(sent),
            ended: at(ended),
            code: code.to_owned(),
            message: format!("error {code}"),
        });
        key
    }

    /// A row of the surviving history.
    pub(crate) fn add_surviving_row(&mut self, id: u64, key: &str) {
        self.rows.push(SurvivingRow {
            id,
            key: key.to_owned(),
        });
    }

    /// The verdict, by one survivor.
    pub(crate) fn evaluate(self) -> Report {
        evaluate(
            self.history,
            &[SurvivingTable {
                name: "pdx".to_owned(),
                rows: self.rows,
            }],
        )
        .unwrap()
    }

    fn key(&mut self) -> WriteKey {
        self.next_key += 1;
        WriteKey::from(format!("run-0-{}", self.next_key))
    }
}
