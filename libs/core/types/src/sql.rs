//! Writing and reading MySQL statements.

pub mod grants;
pub mod result;
pub mod summary;
pub mod tokens;

/// The schemas that every server has its own of.
pub const SYSTEM_SCHEMAS: [&str; 5] = ["mysql", "sys", "information_schema", "performance_schema", "bloodraven"];

/// The MySQL role with which the controllers and sidecars kill an administrator's session. It is active only for that statement.
pub const KILL_ROLE: &str = "bloodraven_kill";

/// The controllers' default role, which has no privileges. A session with an active role checks its privileges without the lock
/// that a waiting `CREATE USER` holds. Any other session could neither read the semi-sync variables nor release that statement.
pub const SESSION_ROLE: &str = "bloodraven_session";

/// The global privileges with which a sidecar lists, rotates and purges binary logs, finds their readers, and stops a receiver.
pub const PURGE_PRIVILEGES: &[&str] = &[
    "BINLOG_ADMIN",
    "RELOAD",
    "PROCESS",
    "REPLICATION CLIENT",
    "REPLICATION SLAVE",
    "REPLICATION_SLAVE_ADMIN",
];

/// The privilege to commit a GTID that has a tag, from MySQL 8.3 on.
pub const GTID_TAG_PRIVILEGE: &str = "TRANSACTION_GTID_TAG";

/// The replication account's global privileges for backups. It copies the tables that a clone leaves empty with them.
pub const BACKUP_PRIVILEGES: &[&str] = &["SELECT", "LOCK TABLES"];

/// The pattern of the schemas that get restored tables by default.
pub const RESTORED_SCHEMAS: &str = r"restored\_%";

/// The replication account's privileges on a schema that gets restored tables.
pub const TABLE_RESTORE_PRIVILEGES: &[&str] = &["CREATE", "INSERT", "UPDATE", "ALTER", "DROP"];

/// [`SYSTEM_SCHEMAS`] as the right side of `IN`.
pub fn system_schemas() -> String {
    format!("('{}')", SYSTEM_SCHEMAS.join("', '"))
}

/// Quotes a name.
pub fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Whether a name may have this character without quotes.
pub fn is_plain(letter: char) -> bool {
    letter.is_alphanumeric() || ['_', '$'].contains(&letter)
}

/// A name for messages, which is quoted only if it has special characters.
pub fn plain_identifier(name: &str) -> String {
    if name.chars().all(is_plain) {
        name.to_owned()
    } else {
        identifier(name)
    }
}

/// A user or a role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account {
    /// The user name.
    pub user: String,
    /// The pattern of the hosts from which it may connect.
    pub host: String,
}

impl Account {
    /// Creates the name.
    pub fn new(user: impl Into<String>, host: impl Into<String>) -> Self {
        Self {
            user: user.into(),
            host: host.into(),
        }
    }

    /// Whether it can connect only from the server's own host.
    pub fn is_local(&self) -> bool {
        ["localhost", "127.0.0.1", "::1"].contains(&self.host.as_str())
    }
}

/// The name in a statement.
impl std::fmt::Display for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}@{}", quoted(&self.user), quoted(&self.host))
    }
}

/// Quotes a string literal with backslash escapes.
///
/// The session's `sql_mode` must not contain `NO_BACKSLASH_ESCAPES`, or an escaped quote would end the literal. Every
/// session that Bloodraven opens therefore clears `sql_mode` first.
pub fn quoted(text: &str) -> String {
    let mut literal = String::with_capacity(text.len() + 2);
    literal.push('\'');
    for character in text.chars() {
        match character {
            '\'' => literal.push_str("\\'"),
            '\\' => literal.push_str("\\\\"),
            '\0' => literal.push_str("\\0"),
            '\n' => literal.push_str("\\n"),
            '\r' => literal.push_str("\\r"),
            '\u{1a}' => literal.push_str("\\Z"),
            other => literal.push(other),
        }
    }
    literal.push('\'');
    literal
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Quotes, backslashes and control characters are escaped, and all other characters are kept.
    #[test]
    fn special_characters_are_escaped() {
        for (text, expected) in [
            ("", "''"),
            ("é\"%_", "'é\"%_'"),
            ("o'brien", r"'o\'brien'"),
            (r"a\'", r"'a\\\''"),
            ("\0\n\r\u{1a}", r"'\0\n\r\Z'"),
        ] {
            assert_eq!(quoted(text), expected);
        }
    }
}
