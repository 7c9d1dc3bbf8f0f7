//! Reads a table's definition. MySQL prints it in `utf8mb3`, which turns other characters into question marks.

use anyhow::{Result, ensure};
use bloodraven_mysql::Administrator;
use bloodraven_types::sql::{identifier, quoted};

use super::Table;
use crate::query;

impl Table {
    /// What follows the name in its `CREATE TABLE` statement, as MySQL prints it.
    pub async fn definition(&self, session: &mut Administrator) -> Result<String> {
        let query = format!("SET sql_quote_show_create = ON; SHOW CREATE TABLE {}", self.quoted());
        let statement: String = query::row(session, &query).await?.get("create table")?;
        Ok(statement.replacen(&format!("CREATE TABLE {} ", identifier(&self.name)), "", 1))
    }

    /// The same with every character. This creates temporary tables, so it is for a scratch server.
    pub async fn exact_definition(&self, session: &mut Administrator) -> Result<String> {
        let printed = self.definition(session).await?;
        if !printed.contains('?') {
            return Ok(printed);
        }
        let refusal = format!(
            "MySQL cannot print a literal in the definition of {self}; get the table with `bloodraven-backup extract`"
        );
        // Expressions keep their bytes unless the result is converted.
        session.query("SET character_set_results = binary").await?;
        let mut exact = self.definition(session).await?;
        session.query("SET character_set_results = utf8mb4").await?;
        let count_invalid = |text: &str| text.matches(char::REPLACEMENT_CHARACTER).count();
        ensure!(count_invalid(&exact) == count_invalid(&printed), refusal);
        let lists = format!(
            "SELECT column_name AS name, data_type AS kind, column_type AS type FROM information_schema.columns \
             WHERE {} AND data_type IN ('enum', 'set') AND column_type LIKE '%?%'",
            self.condition()
        );
        for column in query::rows(session, &lists).await? {
            let [name, kind, shown]: [String; 3] = [column.get("name")?, column.get("kind")?, column.get("type")?];
            let name = identifier(&name);
            let members = self
                .read_members(session, &name, &kind, shown.split(',').count())
                .await?;
            let line = format!("\n  {name} {shown}");
            ensure!(exact.contains(&line), refusal);
            exact = exact.replacen(&line, &format!("\n  {name} {kind}({})", members.join(",")), 1);
        }
        Ok(exact)
    }

    /// Only a stored value shows the real text of a member of an `ENUM` or `SET`. An invalid number is stored as 0.
    async fn read_members(
        &self,
        session: &mut Administrator,
        column: &str,
        kind: &str,
        at_most: usize,
    ) -> Result<Vec<String>> {
        let operator = if kind == "set" { "<<" } else { "+" };
        let numbers = Vec::from_iter((0..at_most).map(|index| format!("(1 {operator} {index})"))).join(",");
        let query = format!(
            "CREATE TEMPORARY TABLE mysql.members SELECT {column} AS item FROM {} LIMIT 0; INSERT IGNORE INTO mysql.members VALUES {numbers}; \
             SELECT item FROM mysql.members WHERE item + 0 <> 0 ORDER BY item; DROP TEMPORARY TABLE mysql.members",
            self.quoted()
        );
        let rows = query::rows(session, &query).await?;
        rows.iter().map(|row| Ok(quoted(&row.get::<String>("item")?))).collect()
    }
}
