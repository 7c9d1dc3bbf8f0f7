//! The readers of binary log files, on a real server's log and on damaged copies of it.

use std::ops::Range;
use std::path::Path;

use bloodraven_gtid::GtidSet;
use bloodraven_lab::ProcessName;
use bloodraven_mysql::binlog::{LogFiles, Printer, Tail, TailError, copy_transactions};
use bloodraven_ports::DatabaseSession as _;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{SOURCE, create_table, one_server, root, session};

const DAMAGED_COPIES: u32 = 4000;
/// The offset of the flag that shows that a log was not closed.
const IN_USE_FLAG: usize = 21;
/// The offset of the first event.
const FIRST_EVENT: usize = 4;
/// The offset of an event's length in its header.
const EVENT_LENGTH: usize = 9;

/// A log whose last two transactions are a tail.
struct Sample {
    log: Vec<u8>,
    history: GtidSet,
    tail: GtidSet,
    tail_start: usize,
}

impl Sample {
    async fn record(lab: &bloodraven_lab::Lab) -> Self {
        let mut writer = root(lab, SOURCE).await;
        let first = "USE app; /*!80300 SET gtid_next = 'AUTOMATIC:tag'*/; INSERT INTO t (n) VALUES (0)";
        writer.query_drop(first).await.unwrap();
        let data = &lab.site(SOURCE).unwrap().data_dir;
        let logs = std::fs::read_to_string(data.join("binlog.index")).unwrap();
        let read = || std::fs::read(data.join(logs.lines().last().unwrap())).unwrap();
        let executed = async || session(lab, SOURCE).await.read_gtid_executed().await.unwrap().1;
        let (history, tail_start) = (executed().await, read().len());
        let inserts = "INSERT INTO t (n) VALUES (1); SET gtid_next = 'AUTOMATIC'; INSERT INTO t (n) VALUES (2)";
        writer.query_drop(inserts).await.unwrap();
        Self {
            log: read(),
            tail: executed().await.subtract(&history),
            history,
            tail_start,
        }
    }

    fn find(&self, directory: &Path, bytes: &[u8]) -> Result<Tail, TailError> {
        let index = directory.join("log.index");
        std::fs::write(&index, "/elsewhere/log.1\n").unwrap();
        std::fs::write(directory.join("log.1"), bytes).unwrap();
        Tail::find(&plain_logs(&index), &self.history)
    }

    fn events(&self) -> Vec<Range<usize>> {
        let event_at = |start: usize| {
            let length = self.log.get(start + EVENT_LENGTH..)?.first_chunk()?;
            Some(start..start + u32::from_le_bytes(*length) as usize)
        };
        std::iter::successors(event_at(FIRST_EVENT), |event| event_at(event.end)).collect()
    }

    /// Copies with each event in the place of each other one, where its checksum is still valid.
    fn copies_with_a_misplaced_event(&self) -> impl Iterator<Item = Vec<u8>> {
        self.events().into_iter().flat_map(move |moved| {
            self.events().into_iter().map(move |place| {
                let rest = self.log.get(place.start + moved.len()..).unwrap_or_default();
                [&self.log[..place.start], &self.log[moved.clone()], rest].concat()
            })
        })
    }

    /// Copies with a few bytes changed, a range of zeros, or a range from elsewhere in the log.
    fn damaged_copies(&self) -> impl Iterator<Item = Vec<u8>> {
        let mut state = 1_u64;
        let mut below = move |limit: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from(state >> 33).unwrap() % limit
        };
        (0..DAMAGED_COPIES).map(move |_| {
            let mut copy = self.log.clone();
            for _ in 0..=below(3) {
                let start = below(copy.len());
                let length = below(300).min(copy.len() - start);
                match below(4) {
                    0 => copy[start..start + length].fill(0),
                    1 => copy.copy_within(start..start + length, below(self.log.len() - length)),
                    _ => copy[start] ^= 1 << below(8),
                }
            }
            copy
        })
    }
}

async fn print(log: &[u8]) -> (Vec<String>, bool) {
    let mut lines = Vec::new();
    let mut printer = Printer::new(None, |line| {
        lines.push(line);
        Ok(())
    });
    let is_complete = printer.print_file(log).await.is_ok();
    drop(printer);
    (lines, is_complete)
}

/// Wherever a crash has torn the log, and whether or not zeros follow, the cut is at the end of the history. A closed log that is
/// corrupt, and an encrypted one, are refused by name.
#[tokio::test(flavor = "multi_thread")]
async fn a_torn_log_is_cut_at_the_same_place() {
    let lab = one_server("mysql-tail").await;
    create_table(&lab).await;
    let (sample, copy) = (Sample::record(&lab).await, tempfile::tempdir().unwrap());
    let (log, find) = (&sample.log, |bytes: &[u8]| sample.find(copy.path(), bytes));
    assert_eq!(find(log).unwrap().gtids.count(), 2);
    for (length, zeros) in (sample.tail_start..=log.len()).flat_map(|length| [(length, 0), (length, 4096)]) {
        let tail = find(&[&log[..length], &vec![0; zeros][..]].concat()).unwrap();
        assert!(sample.tail.contains(&tail.gtids), "{length} and {zeros} zeros");
        assert_eq!(
            tail.cut.map(|cut| cut.offset),
            (!tail.gtids.is_empty()).then_some(sample.tail_start as u64),
            "{length} and {zeros} zeros"
        );
    }
    let mut closed = [log, &[0; 99][..]].concat();
    assert_eq!(find(&closed).unwrap().gtids, sample.tail);
    closed[IN_USE_FLAG] = 0;
    for (bytes, cause) in [(closed, "corrupt"), ([b"\xfdbin", &log[4..]].concat(), "encrypted")] {
        assert!(find(&bytes).unwrap_err().to_string().contains(cause));
    }
}

/// No damage makes a reader panic. With checksums, none moves the cut into the history, invents a GTID, or prints a wrong row.
#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_log_misleads_no_reader() {
    let lab = one_server("mysql-fuzz").await;
    create_table(&lab).await;
    let directory = tempfile::tempdir().unwrap();
    for checksum in ["CRC32", "NONE"] {
        let rotate = format!("SET GLOBAL binlog_checksum = {checksum}; FLUSH LOCAL BINARY LOGS");
        root(&lab, SOURCE).await.query_drop(rotate).await.unwrap();
        let sample = Sample::record(&lab).await;
        let (lines, is_complete) = print(&sample.log).await;
        assert!(is_complete);
        let events = sample.events();
        let copies = sample.copies_with_a_misplaced_event().chain(sample.damaged_copies());
        for (number, copy) in copies.enumerate() {
            let is_intact = |event: &Range<usize>| copy[..event.end] == sample.log[..event.end];
            drop(copy_transactions(copy.as_slice(), std::io::sink(), |_| true));
            let (tail, (printed, _)) = (sample.find(directory.path(), &copy), print(&copy).await);
            // The first event says whether the others have checksums.
            if checksum == "NONE" || !is_intact(&events[0]) {
                continue;
            }
            // In a saved tail, any event can be the second.
            assert!(
                !is_intact(&events[1]) || lines.starts_with(&printed),
                "{number}: {printed:?}"
            );
            let Ok(tail) = tail else { continue };
            assert!(sample.tail.contains(&tail.gtids), "{number}: {tail:?}");
            assert!(
                tail.cut
                    .as_ref()
                    .is_none_or(|cut| cut.offset >= sample.tail_start as u64),
                "{number}: {tail:?}"
            );
            let mut saved = Vec::new();
            tail.write_to(&mut saved).unwrap();
            assert!(print(&saved).await.1, "{number}: {tail:?}");
        }
    }
}

/// The last transaction is final after a crash or a shutdown but not after a rotation, and is found behind empty logs.
#[tokio::test(flavor = "multi_thread")]
async fn the_last_transaction_is_final_once_the_log_has_ended() {
    let lab = one_server("mysql-final").await;
    create_table(&lab).await;
    let executed = async || session(&lab, SOURCE).await.read_gtid_executed().await.unwrap().1;
    let (before, mut writer) = (executed().await, root(&lab, SOURCE).await);
    writer.query_drop("INSERT INTO app.t (n) VALUES (1)").await.unwrap();
    let last = Some(executed().await.subtract(&before));
    let index = lab.site(SOURCE).unwrap().data_dir.join("binlog.index");
    let before_rotation = index.with_extension("earlier");
    std::fs::copy(&index, &before_rotation).unwrap();
    writer.query_drop("FLUSH BINARY LOGS").await.unwrap();
    for index in [&before_rotation, &index] {
        assert_eq!(plain_logs(index).final_transaction(false).unwrap(), None);
        assert_eq!(plain_logs(index).final_transaction(true).unwrap(), last);
    }
    lab.stop(&ProcessName::mysql(SOURCE)).await.unwrap();
    assert_eq!(plain_logs(&index).final_transaction(false).unwrap(), last);
}

fn plain_logs(index: &std::path::Path) -> LogFiles {
    LogFiles {
        index: index.to_owned(),
        keyring: None,
    }
}
