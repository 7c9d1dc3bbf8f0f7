//! Invariants on the servers' data, which GTID sets alone do not show.

use super::Invariant;
use crate::world::WorldState;

impl WorldState {
    /// Checks that no server has applied a transaction of another history, and that equal GTID sets mean equal contents.
    pub(crate) fn check_contents(&mut self) {
        let servers = || self.servers.values();
        let merged = servers().find_map(|server| {
            let transaction = server.first_conflict?;
            let (site, origin, number) = (&server.site, transaction.origin, transaction.number);
            Some(format!(
                "\"{site}\" applied {origin}:{number} to a row version that this transaction had not read"
            ))
        });
        let disguised = servers().enumerate().find_map(|(index, one)| {
            let other = servers()
                .take(index)
                .find(|other| other.contents != one.contents && other.executed == one.executed)?;
            Some(format!(
                "\"{}\" and \"{}\" have the GTID set {}, but different contents",
                other.site, one.site, one.executed
            ))
        });
        for (invariant, detail) in [(Invariant::OneHistory, merged), (Invariant::EqualContents, disguised)] {
            if let Some(detail) = detail
                && self.violations().iter().all(|known| known.invariant != invariant)
            {
                self.record_violation(invariant, detail);
            }
        }
    }
}
