//! Recognizes transactions that change no data, and commits empty transactions.

use bloodraven_gtid::GtidSet;
use bloodraven_ports::DatabaseError;

use super::MysqlSession;
use crate::change_search::{ChangeSearch, Origin};
use crate::rows::ResultSets;
use crate::statement::{Statement, quoted};

impl MysqlSession {
    /// Returns whether the binary log proves that `transactions` change no data.
    pub(super) async fn prove_no_data(&self, transactions: &GtidSet) -> Result<bool, DatabaseError> {
        let mut search = ChangeSearch::new(transactions, Origin::Site, None);
        while let Some(query) = search.next_query().filter(|_| !search.has_found_change()) {
            let feed = |answer: &ResultSets| search.feed(answer);
            (self.read(Statement::read_only(query), self.statement_timeout(), feed)).await?;
        }
        Ok(search.changes().is_empty())
    }

    pub(super) async fn commit_empty_transactions(&self, transactions: &GtidSet) -> Result<(), DatabaseError> {
        let mut statements: Vec<String> = transactions
            .singletons()
            .map(|gtid| format!("SET SESSION gtid_next = {}; BEGIN; COMMIT", quoted(&gtid.to_string())))
            .collect();
        statements.push("SET SESSION gtid_next = 'AUTOMATIC'".to_owned());
        let statement = Statement::mutating(statements.join("; ")).with_display_text("COMMIT empty transactions");
        self.run(statement).await.map(drop)
    }
}
