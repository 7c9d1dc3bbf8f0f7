use super::AnomalyKind::{AbortedVisible, Hole, Merged, Reordered, WrongValue};
use super::*;
use crate::MonotonicTime;
use crate::ordered::{Commit, Operation};

fn empty() -> Snapshot {
    Snapshot {
        journal: BTreeMap::new(),
        state: State::initial(),
    }
}

/// Commits these transactions on a server. A transaction's id is also its time.
fn run(tables: &mut Snapshot, server: &str, ids: impl IntoIterator<Item = u64>) -> Vec<Transaction> {
    let commit = |id: u64| {
        let operation = if id % 100 == 50 {
            Operation::Large(id)
        } else {
            Operation::small(id)
        };
        let entry = tables.state.lists[&operation.list(id)].clone().append(id, operation);
        tables.state.apply(id, &entry);
        tables.journal.insert(id, entry);
        let time = MonotonicTime::from_nanoseconds(id.cast_signed());
        let outcome = Outcome::Acknowledged(Commit {
            server: server.into(),
            server_id: 1,
            entry,
        });
        Transaction {
            id,
            sent: time,
            ended: time,
            outcome,
        }
    };
    ids.into_iter().map(commit).collect()
}

fn healthy() -> (Vec<Transaction>, Snapshot) {
    let mut tables = empty();
    (run(&mut tables, "iad", 0..200), tables)
}

/// `pdx` was promoted without the last five commits of `iad`. Returns the history, `iad` and `pdx`.
fn failed_over() -> (Vec<Transaction>, Snapshot, Snapshot) {
    let (mut history, mut iad) = healthy();
    let mut pdx = iad.clone();
    history.extend(run(&mut iad, "iad", 200..205));
    history.extend(run(&mut pdx, "pdx", 205..400));
    (history, iad, pdx)
}

fn findings(history: &[Transaction], tables: &Snapshot) -> (usize, Vec<AnomalyKind>) {
    let verdict = check(history, tables);
    (
        verdict.lost.len(),
        verdict.anomalies.iter().map(|anomaly| anomaly.kind).collect(),
    )
}

/// A serial history is clean, also if its last commits are not recorded yet.
#[test]
fn a_serial_history_is_clean() {
    let (history, tables) = healthy();
    assert!(check(&history, &tables).is_clean());
    assert!(check(&history[..100], &tables).is_clean());
}

/// The last commits of a lost primary are a loss but no anomaly, even after that server is recloned and promoted again.
#[test]
fn a_lost_tail_is_no_anomaly() {
    let (mut history, _, mut tables) = failed_over();
    assert_eq!(findings(&history, &tables), (5, vec![]));
    history.extend(run(&mut tables, "iad", 400..450));
    assert_eq!(findings(&history, &tables), (5, vec![]));
}

/// A transaction of unknown outcome may be present or absent.
#[test]
fn unknown_outcomes_are_free() {
    let (mut history, _, tables) = failed_over();
    history[195..205]
        .iter_mut()
        .for_each(|transaction| transaction.outcome = Outcome::Unknown);
    assert!(check(&history, &tables).is_clean());
}

/// Errant transactions that are applied late are a merge, although nothing is missing, and even if no client recorded them.
#[test]
fn merged_histories_are_detected() {
    let (history, iad, mut pdx) = failed_over();
    pdx.journal.extend(iad.journal);
    assert_eq!(findings(&history, &pdx), (0, vec![Merged, Reordered, WrongValue]));
    assert_eq!(findings(&[], &pdx), (0, vec![Merged, WrongValue]));
}

/// A skipped transaction is a hole, because a later one has read its append.
#[test]
fn a_skipped_transaction_is_a_hole() {
    let (_, mut tables) = healthy();
    tables.journal.remove(&20);
    assert_eq!(findings(&[], &tables), (0, vec![Hole, WrongValue]));
}

/// A missing transaction that no other one has read is still a hole if a later commit of its primary survives.
#[test]
fn an_unread_hole_is_no_tail() {
    let (mut history, mut tables) = healthy();
    history.extend(run(&mut tables.clone(), "iad", [200]));
    history.extend(run(&mut tables, "iad", [201]));
    assert_eq!(findings(&history, &tables), (1, vec![Hole]));
}

/// A serial order is rejected if it contradicts the values that clients read, or real time.
#[test]
fn another_order_is_detected() {
    let mut reversed = empty();
    let against_time = run(&mut reversed, "iad", (0..200).rev());
    assert_eq!(findings(&against_time, &reversed), (0, vec![Reordered]));

    let (mut concurrent, _) = healthy();
    concurrent
        .iter_mut()
        .for_each(|transaction| transaction.sent = MonotonicTime::from_nanoseconds(0));
    assert_eq!(findings(&concurrent, &reversed), (0, vec![Reordered]));
}

/// A refused transaction must not be stored.
#[test]
fn an_aborted_transaction_must_be_invisible() {
    let (mut history, tables) = healthy();
    history[7].outcome = Outcome::Aborted;
    assert_eq!(findings(&history, &tables), (0, vec![AbortedVisible]));
}

/// Old row images are detected in each table, although the journal is complete.
#[test]
fn old_row_images_are_detected() {
    let reverts: [fn(&mut State, State); 4] = [
        |new, old| new.lists = old.lists,
        |new, old| new.balances = old.balances,
        |new, old| new.tickets = old.tickets,
        |new, old| new.bulk = old.bulk,
    ];
    for revert in reverts {
        let (mut history, old) = healthy();
        let mut tables = old.clone();
        history.extend(run(&mut tables, "iad", 200..400));
        revert(&mut tables.state, old.state);
        assert_eq!(findings(&history, &tables), (0, vec![WrongValue]));
    }
}
