//! Finds the DDL whose result depends on something outside the data directory and the binary log.

use super::lexer::{Dialect, Token, Tokens};

/// The clause that makes the statement need a file, a directory or a keyring of the server that first executed it, or another server.
/// With `has_keyring`, encryption does not count, since any key will do.
pub fn external_storage_clause(statement: &[u8], has_keyring: bool) -> Option<&'static str> {
    let mut tokens = Tokens::new(statement, Dialect::default()).filter(|token| !token.is("="));
    let (verb, object) = (tokens.next()?, tokens.next()?);
    if !verb.is_any(&["CREATE", "ALTER"]) || !object.is_any(&["TABLE", "TABLESPACE", "DATABASE", "SCHEMA", "INSTANCE"])
    {
        return None;
    }
    let (mut earlier, mut previous, mut depth) = (Token::NONE, object, 0_isize);
    for token in tokens {
        depth += isize::from(token.is("(")) - isize::from(token.is(")"));
        let value = if token.is_string() { token.unquoted() } else { &[] };
        // None of these keywords is reserved, so each can also be the name of a table or a column.
        let is_name = earlier.is_any(&["TABLE", "."]) || depth > 0;
        if previous.is("IMPORT") && token.is_any(&["TABLESPACE", "PARTITION"]) && !is_name {
            return Some("IMPORT TABLESPACE");
        } else if previous.is("ENCRYPTION") && value.eq_ignore_ascii_case(b"Y") && !is_name && !has_keyring {
            return Some("ENCRYPTION='Y'");
        } else if previous.is("ENGINE")
            && (token.is("FEDERATED") || value.eq_ignore_ascii_case(b"FEDERATED"))
            && !is_name
        {
            return Some("ENGINE=FEDERATED");
        } else if earlier.is("DATA") && previous.is("DIRECTORY") && !value.is_empty() {
            return Some("DATA DIRECTORY");
        } else if previous.is("DATAFILE") && (value.starts_with(b"/") || value.starts_with(b"../")) {
            return Some("ADD DATAFILE with a path");
        } else if object.is("INSTANCE") && previous.is("ROTATE") && !has_keyring {
            return Some("ROTATE INNODB MASTER KEY");
        }
        (earlier, previous) = (previous, token);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A keyring excuses encryption, but no other clause of the same statement.
    #[test]
    fn a_keyring_allows_encryption() {
        for (statement, clause) in [
            ("ALTER INSTANCE ROTATE INNODB MASTER KEY", None),
            ("CREATE TABLE t (id INT) ENCRYPTION='Y'", None),
            (
                "CREATE TABLE t (id INT) ENCRYPTION='Y' DATA DIRECTORY '/mnt'",
                Some("DATA DIRECTORY"),
            ),
        ] {
            assert_eq!(external_storage_clause(statement.as_bytes(), true), clause);
        }
    }

    /// The clauses are found in any spelling, but not in names, comments, literals and stored programs.
    #[test]
    fn only_storage_clauses_are_found() {
        for statement in [
            "/* app */ alter table `a`.`t`\nimport  tablespace",
            "ALTER TABLE t IMPORT PARTITION p1, p2 TABLESPACE",
            "CREATE TABLE t (id INT) /*!80016 ENCRYPTION='Y' */",
            "ALTER TABLESPACE mysql encryption \"y\"",
            "CREATE SCHEMA s DEFAULT ENCRYPTION = 'Y'",
            "CREATE TABLE t (id INT) ENGINE = federated CONNECTION = 'other/t'",
            "CREATE TABLE t (id INT) PARTITION BY HASH (id) (PARTITION p DATA DIRECTORY = '/mnt')",
            "CREATE TABLESPACE s ADD DATAFILE '/mnt/s.ibd'",
            "ALTER INSTANCE ROTATE INNODB MASTER KEY",
        ] {
            assert!(
                external_storage_clause(statement.as_bytes(), false).is_some(),
                "{statement}"
            );
        }
        for statement in [
            "BEGIN",
            "CREATE DATABASE s /*!80016 DEFAULT ENCRYPTION='N' */",
            "CREATE TABLE t (encryption CHAR(1), CHECK (encryption = 'Y')) COMMENT 'IMPORT TABLESPACE'",
            "ALTER TABLE import TABLESPACE innodb_system",
            "ALTER TABLE app.import PARTITION BY HASH (id) -- DATA DIRECTORY '/mnt'",
            "CREATE TABLESPACE s ADD DATAFILE 's.ibd'",
            "CREATE DEFINER=`root`@`%` PROCEDURE p() ALTER TABLE t IMPORT TABLESPACE",
            "UPDATE t SET encryption = 'Y'",
        ] {
            assert_eq!(
                external_storage_clause(statement.as_bytes(), false),
                None,
                "{statement}"
            );
        }
    }
}
