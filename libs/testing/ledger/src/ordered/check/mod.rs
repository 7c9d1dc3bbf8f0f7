//! Checks a server's tables against the clients' history, without I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::model::{Entry, Outcome, Snapshot, State, Transaction, TransactionId};

#[cfg(test)]
mod tests;

/// A defect that the loss of a primary's last commits does not explain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AnomalyKind {
    /// Two transactions appended to the same version of a list, so they come from two histories.
    Merged,
    /// A transaction is missing, although a later one of the same history is present.
    Hole,
    /// The stored order differs from the order that clients saw.
    Reordered,
    /// A transaction is present although it was rolled back or refused.
    AbortedVisible,
    /// A row differs from the result of replaying the journal: an update was overwritten, skipped or applied twice.
    WrongValue,
}

/// All occurrences of one kind of anomaly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Anomaly {
    /// The kind.
    pub kind: AnomalyKind,
    /// The number of occurrences.
    pub count: u64,
    /// The evidence for the first one.
    pub example: String,
}

/// The result of [`check`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The number of acknowledged transactions.
    pub acknowledged: usize,
    /// Acknowledged transactions that the server lacks. If there are no anomalies, these were the last commits of their primary,
    /// which a lagging replica lacks and an emergency failover with asynchronous replication may lose.
    pub lost: Vec<Transaction>,
    /// The anomalies, which no durability mode permits.
    pub anomalies: Vec<Anomaly>,
}

impl Verdict {
    /// Whether the server has one history with every acknowledged transaction.
    #[must_use]
    pub const fn is_clean(&self) -> bool {
        self.lost.is_empty() && self.anomalies.is_empty()
    }

    fn add(&mut self, kind: AnomalyKind, example: String) {
        match self.anomalies.iter_mut().find(|anomaly| anomaly.kind == kind) {
            Some(anomaly) => anomaly.count += 1,
            None => self.anomalies.push(Anomaly {
                kind,
                count: 1,
                example,
            }),
        }
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problem = match self.kind {
            AnomalyKind::Merged => "two histories were merged",
            AnomalyKind::Hole => "the history has holes",
            AnomalyKind::Reordered => "transactions were reordered",
            AnomalyKind::AbortedVisible => "aborted transactions are visible",
            AnomalyKind::WrongValue => "rows have wrong values",
        };
        write!(formatter, "{problem} ({} found; first: {})", self.count, self.example)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} of {} acknowledged transactions are missing",
            self.lost.len(),
            self.acknowledged
        )?;
        self.anomalies
            .iter()
            .try_for_each(|anomaly| write!(formatter, "; {anomaly}"))
    }
}

/// Checks that `snapshot` is the result of one serial order of transactions, and that this order agrees with `history`.
///
/// Stored transactions that `history` does not mention count as of unknown outcome. Each transaction belongs to one list, and
/// transactions of different lists commute, so it is sufficient to check the order of each list.
#[must_use]
pub fn check(history: &[Transaction], snapshot: &Snapshot) -> Verdict {
    let mut order: Vec<(TransactionId, &Entry)> = snapshot.journal.iter().map(|(id, entry)| (*id, entry)).collect();
    order.sort_by_key(|(_, entry)| (entry.list, entry.position));
    let mut verdict = Verdict::default();
    check_outcomes(history, snapshot, &mut verdict);
    check_chains(&order, snapshot, &mut verdict);
    check_real_time(&order, history, &mut verdict);
    check_losses_are_tails(history, snapshot, &mut verdict);
    check_values(&order, &snapshot.state, &mut verdict);
    verdict.anomalies.sort_by_key(|anomaly| anomaly.kind);
    verdict
}

fn check_outcomes(history: &[Transaction], snapshot: &Snapshot, verdict: &mut Verdict) {
    for transaction in history {
        let id = transaction.id;
        verdict.acknowledged += usize::from(transaction.commit().is_some());
        match (&transaction.outcome, snapshot.journal.get(&id)) {
            (Outcome::Acknowledged(_), None) => verdict.lost.push(transaction.clone()),
            (Outcome::Acknowledged(commit), Some(stored)) if commit.entry != *stored => {
                let example = format!(
                    "transaction {id} committed {:?}, but the journal has {stored:?}",
                    commit.entry
                );
                verdict.add(AnomalyKind::Reordered, example);
            }
            (Outcome::Aborted, Some(_)) => verdict.add(AnomalyKind::AbortedVisible, format!("transaction {id}")),
            (Outcome::Acknowledged(_) | Outcome::Aborted | Outcome::Unknown, _) => {}
        }
    }
}

/// Each version of a list must have at most one successor, and each version that was read must exist.
fn check_chains(order: &[(TransactionId, &Entry)], snapshot: &Snapshot, verdict: &mut Verdict) {
    let mut holders = BTreeMap::new();
    for (
        id,
        Entry {
            list,
            position,
            previous,
            ..
        },
    ) in order
    {
        if let Some(other) = holders.insert((list, position), id) {
            let example = format!("transactions {other} and {id} both have position {position} of list {list}");
            verdict.add(AnomalyKind::Merged, example);
        }
        if let Some(previous) = previous.filter(|previous| !snapshot.contains(*previous)) {
            let example = format!("transaction {id} read {previous} in list {list}, which is missing");
            verdict.add(AnomalyKind::Hole, example);
        }
    }
}

/// A transaction must not follow one that began after its own acknowledgement.
fn check_real_time(order: &[(TransactionId, &Entry)], history: &[Transaction], verdict: &mut Verdict) {
    let recorded: BTreeMap<_, _> = history
        .iter()
        .map(|transaction| (transaction.id, transaction))
        .collect();
    let mut last_begun: BTreeMap<u64, &Transaction> = BTreeMap::new();
    for (id, Entry { list, .. }) in order {
        let Some(&transaction) = recorded.get(id) else { continue };
        let last = last_begun.entry(*list).or_insert(transaction);
        if transaction.commit().is_some() && transaction.ended < last.sent {
            let example = format!(
                "transaction {id} was acknowledged before {} began, but follows it in list {list}",
                last.id
            );
            verdict.add(AnomalyKind::Reordered, example);
        }
        if transaction.sent > last.sent {
            *last = transaction;
        }
    }
}

/// Within one primary's term, nothing may survive that began after a lost transaction was acknowledged. A later term of the same
/// server is separate, because the server may have been recloned.
fn check_losses_are_tails(history: &[Transaction], snapshot: &Snapshot, verdict: &mut Verdict) {
    let mut commits: Vec<_> = history
        .iter()
        .filter_map(|transaction| Some((&transaction.commit()?.server, transaction)))
        .collect();
    commits.sort_by_key(|(_, transaction)| transaction.sent);
    for term in commits.chunk_by(|(one, _), (next, _)| one == next) {
        let Some((server, survivor)) = term.iter().rfind(|(_, transaction)| snapshot.contains(transaction.id)) else {
            continue;
        };
        for (_, Transaction { id, ended, .. }) in term {
            if !snapshot.contains(*id) && *ended < survivor.sent {
                let example = format!(
                    "transaction {id} is missing, but {}, which {server} committed later, is present",
                    survivor.id
                );
                verdict.add(AnomalyKind::Hole, example);
            }
        }
    }
}

fn check_values(order: &[(TransactionId, &Entry)], stored: &State, verdict: &mut Verdict) {
    let mut expected = State::initial();
    for (id, entry) in order {
        expected.apply(*id, entry);
    }
    compare_rows("list", &expected.lists, &stored.lists, verdict);
    compare_rows("the balance of account", &expected.balances, &stored.balances, verdict);
    compare_rows("the ticket for seat", &expected.tickets, &stored.tickets, verdict);
    compare_rows(
        "the row count of large transaction",
        &expected.bulk,
        &stored.bulk,
        verdict,
    );
}

fn compare_rows<K: Ord + fmt::Debug, V: PartialEq + fmt::Debug>(
    subject: &str,
    expected: &BTreeMap<K, V>,
    stored: &BTreeMap<K, V>,
    verdict: &mut Verdict,
) {
    let show = |value: Option<&V>| value.map_or_else(|| "absent".to_owned(), |value| format!("{value:?}"));
    for key in expected.keys().chain(stored.keys()).collect::<BTreeSet<_>>() {
        let (expected, stored) = (expected.get(key), stored.get(key));
        if expected != stored {
            let example = format!("{subject} {key:?} is {}, expected {}", show(stored), show(expected));
            verdict.add(AnomalyKind::WrongValue, example);
        }
    }
}
