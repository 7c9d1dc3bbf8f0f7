//! Decides what to do about a statement of the source that the head cannot apply.

use bloodraven_gtid::GtidSet;
use bloodraven_types::applier_error::ApplierError;
use bloodraven_types::source::provider::{Provider, is_providers_statement};
use bloodraven_types::{Group, plugin};

/// The errors of a `DROP` whose table or view, routine, trigger, account or event does not exist.
const DOES_NOT_EXIST: [u64; 5] = [1051, 1305, 1360, 1396, 1539];
/// `ER_CHECK_NOT_IMPLEMENTED`: the table's engine lacks a feature, such as the encryption of its schema.
const NOT_IMPLEMENTED: u64 = 1178;
/// `ER_PASSWORD_FORMAT`. MySQL 8.0 logs `CREATE USER IF NOT EXISTS` without a valid hash if the user exists.
const INVALID_HASH: u64 = 1827;
const PARSE_ERROR: u64 = 1064;
const PLUGIN_NOT_LOADED: u64 = 1524;
const UNKNOWN_TIME_ZONE: u64 = 1298;
const NO_KEYRING: u64 = 3185;

/// The failed transaction, if the application's data and accounts are the same without it.
pub fn find_harmless(error: &ApplierError, provider: Option<Provider>) -> Option<GtidSet> {
    let statement = error.statement.as_ref().filter(|_| error.is_complete)?;
    let is_maintenance =
        ["FLUSH", "ANALYZE", "OPTIMIZE"].contains(&statement.verb()) || statement.kind == "ALTER INSTANCE";
    let is_gone = statement.verb() == "DROP" && statement.objects.len() == 1 && DOES_NOT_EXIST.contains(&error.number);
    let has_existed = statement.kind == "CREATE USER" && statement.objects.len() == 1 && error.number == INVALID_HASH;
    let is_harmless = is_maintenance || is_gone || has_existed || is_providers_statement(statement, provider);
    error.gtid.as_ref().filter(|_| is_harmless)?.parse().ok()
}

/// What the administrator can do about any other one.
pub fn way_out(group: &Group, error: Option<&ApplierError>) -> String {
    let (seed, rollout) = (plugin!(group.key, "seed", "--discard"), plugin!(group.key, "rollout"));
    match error.map(|error| error.number) {
        Some(NOT_IMPLEMENTED) => {
            format!("An encrypted group can have only InnoDB tables; convert the table on the source, and run {seed}")
        }
        Some(PARSE_ERROR) => {
            format!(
                "The group's MySQL release does not accept the statement; correct its object on the source, and run {seed}"
            )
        }
        Some(NO_KEYRING) => format!("The group has no keyring; set encryption.keySecret, and run {rollout}"),
        Some(PLUGIN_NOT_LOADED) => {
            format!(
                "The group lacks a plugin; enable it in mysql.settings and run {rollout}, or stop using it and run {seed}"
            )
        }
        Some(UNKNOWN_TIME_ZONE) => "The group lacks a time zone; load the time zone tables on every site".to_owned(),
        Some(_) | None => {
            format!("The applier continues once the cause is removed on every site; otherwise run {seed}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only maintenance, a provider's own accounts, and a statement about one object that it left as it was are skipped.
    #[test]
    fn only_what_changes_nothing_is_skipped() {
        let long = format!("DROP USER rdsadmin, {}", "rdsadmin, ".repeat(100));
        for (number, statement, expected) in [
            (1064, "FLUSH HOSTS", true),
            (3185, "ALTER INSTANCE ROTATE INNODB MASTER KEY", true),
            (1396, "ALTER USER 'rdsadmin'@'localhost' ACCOUNT LOCK", true),
            (1360, "DROP TRIGGER audit", true),
            (
                1827,
                "CREATE USER IF NOT EXISTS 'a'@'%' IDENTIFIED WITH 'caching_sha2_password' AS 'x'",
                true,
            ),
            (1051, "DROP TABLE a, b", false),
            (3730, "DROP TABLE a", false),
            (1396, "ALTER USER 'app'@'%' ACCOUNT LOCK", false),
            (1178, "CREATE TABLE m (a INT) ENGINE = MEMORY", false),
            (1396, long.as_str(), false),
        ] {
            let message = format!(
                "Worker 1 failed executing transaction '3e11fa47-71ca-11e1-9e33-c80aa9429562:7' at source log; \
                 Error 'x' on query. Default database: 'app'. Query: '{statement}'"
            );
            let found = find_harmless(&ApplierError::parse(number, &message), None);
            assert_eq!(found.is_some(), expected, "{statement}");
        }
    }
}
