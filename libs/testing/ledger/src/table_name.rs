//! The validated name of a table.

use crate::LedgerError;

/// A table's full name, made of letters, digits, `_`, `-` and `$` only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableName {
    pub(crate) database: String,
    pub(crate) table: String,
}

impl TableName {
    /// A table's full name.
    ///
    /// # Errors
    /// [`LedgerError::Option`] if a part is empty, exceeds 64 characters or contains an unsupported character.
    pub fn new(database: &str, table: &str) -> Result<Self, LedgerError> {
        for (option, name) in [("database", database), ("table", table)] {
            let plain = name
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || "_-$".contains(letter));
            if name.is_empty() || name.len() > 64 || !plain {
                return Err(LedgerError::Option {
                    option,
                    value: name.to_owned(),
                    expected: "must be 1 to 64 letters, digits, _, - or $",
                });
            }
        }
        Ok(Self {
            database: database.to_owned(),
            table: table.to_owned(),
        })
    }

    /// The database, quoted.
    #[must_use]
    pub fn quoted_database(&self) -> String {
        format!("`{}`", self.database)
    }

    /// The full name, quoted.
    #[must_use]
    pub fn quoted(&self) -> String {
        format!("`{}`.`{}`", self.database, self.table)
    }
}

#[cfg(test)]
mod tests {
    use super::TableName;

    /// Table names that would need escaping are rejected, which prevents SQL injection.
    #[test]
    fn table_names_are_plain() {
        assert_eq!(TableName::new("app", "ledger").unwrap().quoted(), "`app`.`ledger`");
        for name in ["", "a`b", "a.b", "a b", "ü"] {
            assert!(
                TableName::new("app", name).is_err(),
                "{name:?} was accepted as a table name"
            );
        }
    }
}
