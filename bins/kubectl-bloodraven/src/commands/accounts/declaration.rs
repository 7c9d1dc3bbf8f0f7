//! Reads and validates the file that declares databases and accounts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bloodraven_types::sql::{Account, SYSTEM_SCHEMAS};
use serde::Deserialize;

use crate::values::parse_duration;

/// The name that stands for all databases.
pub(super) const GLOBAL: &str = "*";
/// The privileges that can be granted on a database, which `ALL` stands for.
const DATABASE_PRIVILEGES: [&str; 18] = [
    "ALTER",
    "ALTER ROUTINE",
    "CREATE",
    "CREATE ROUTINE",
    "CREATE TEMPORARY TABLES",
    "CREATE VIEW",
    "DELETE",
    "DROP",
    "EVENT",
    "EXECUTE",
    "INDEX",
    "INSERT",
    "LOCK TABLES",
    "REFERENCES",
    "SELECT",
    "SHOW VIEW",
    "TRIGGER",
    "UPDATE",
];
/// The chart creates these at each site without binary logging, so a replicated statement for them could stop a replica.
const RESERVED_USERS: [&str; 3] = ["root", "fence", "replication"];
const RESERVED_PREFIXES: [&str; 2] = ["bloodraven", "mysql."];
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_hours(24);

/// The privileges on each database, and on [`GLOBAL`].
pub(super) type Grants = BTreeMap<String, BTreeSet<String>>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    databases: Option<Vec<String>>,
    users: Option<Vec<UserEntry>>,
    password_grace_period: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct UserEntry {
    name: String,
    host: Option<String>,
    password_secret: String,
    password_key: Option<String>,
    grants: Option<Vec<GrantEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantEntry {
    database: String,
    privileges: Vec<String>,
}

/// What the group should have.
#[derive(Debug)]
pub(super) struct Declaration {
    pub(super) databases: BTreeSet<String>,
    /// `None` leaves the accounts alone, whereas an empty list locks all that were declared before.
    pub(super) users: Option<BTreeMap<Account, User>>,
    pub(super) grace_period: Duration,
}

#[derive(Debug)]
pub(super) struct User {
    pub(super) secret: String,
    pub(super) key: String,
    pub(super) grants: Grants,
}

/// Parses YAML or JSON.
pub(super) fn parse(text: &str) -> anyhow::Result<Declaration> {
    let file: File = serde_saphyr::from_str(text)?;
    ensure!(
        file.databases.is_some() || file.users.is_some(),
        "it has neither databases nor users"
    );
    let databases = BTreeSet::from_iter(file.databases.unwrap_or_default());
    for database in &databases {
        check_name("database", database, 64, "$_-")?;
        ensure!(
            !is_system_schema(database),
            "the database {database} belongs to MySQL or Bloodraven"
        );
    }
    let grace_period = file.password_grace_period.as_deref().map(parse_duration).transpose();
    Ok(Declaration {
        databases,
        users: file.users.map(parse_users).transpose()?,
        grace_period: grace_period
            .map_err(anyhow::Error::msg)
            .context("passwordGracePeriod")?
            .unwrap_or(DEFAULT_GRACE_PERIOD),
    })
}

fn parse_users(entries: Vec<UserEntry>) -> anyhow::Result<BTreeMap<Account, User>> {
    let mut users = BTreeMap::new();
    for entry in entries {
        // MySQL stores a host in lowercase.
        let account = Account::new(entry.name, entry.host.as_deref().unwrap_or("%").to_ascii_lowercase());
        check_name("user", &account.user, 32, "$_-.")?;
        check_name("host", &account.host, 255, "%_-.:/")?;
        check_name("Secret", &entry.password_secret, 253, "-.")?;
        let is_reserved = RESERVED_USERS.contains(&account.user.as_str())
            || RESERVED_PREFIXES.iter().any(|prefix| account.user.starts_with(prefix));
        ensure!(
            !is_reserved,
            "the user name {} is reserved for MySQL or Bloodraven; choose another",
            account.user
        );
        let mut grants = Grants::new();
        for grant in entry.grants.unwrap_or_default() {
            let privileges = parse_privileges(&grant).with_context(|| account.to_string())?;
            grants.entry(grant.database).or_default().extend(privileges);
        }
        let user = User {
            secret: entry.password_secret,
            key: entry.password_key.unwrap_or_else(|| "password".to_owned()),
            grants,
        };
        ensure!(
            users.insert(account.clone(), user).is_none(),
            "{account} is listed twice; merge its grants"
        );
    }
    Ok(users)
}

/// Only the server knows its global privileges, because components add some.
fn parse_privileges(GrantEntry { database, privileges }: &GrantEntry) -> anyhow::Result<Vec<String>> {
    let normalise = |name: &String| Vec::from_iter(name.split_whitespace()).join(" ").to_ascii_uppercase();
    let mut names = Vec::from_iter(privileges.iter().map(normalise));
    let has_all = names
        .extract_if(.., |name| name == "ALL" || name == "ALL PRIVILEGES")
        .count()
        > 0;
    if database == GLOBAL {
        ensure!(
            !has_all,
            "ALL on every database would let the account write to a fenced server; list the privileges that it needs"
        );
        return Ok(names);
    }
    check_name("database", database, 64, "$_-")?;
    names.extend(DATABASE_PRIVILEGES.map(str::to_owned).into_iter().filter(|_| has_all));
    for name in &names {
        ensure!(
            DATABASE_PRIVILEGES.contains(&name.as_str()),
            "{name:?} is not a privilege on a database; use ALL, or any of {}. For a global privilege, use the database \"{GLOBAL}\"",
            DATABASE_PRIVILEGES.join(", ")
        );
        ensure!(
            !database.eq_ignore_ascii_case("information_schema"),
            "every account may read information_schema; remove the grant"
        );
        ensure!(
            name == "SELECT" || !is_system_schema(database),
            "only SELECT can be granted on {database}"
        );
    }
    Ok(names)
}

fn is_system_schema(database: &str) -> bool {
    SYSTEM_SCHEMAS
        .iter()
        .chain(&["bloodraven"])
        .any(|name| name.eq_ignore_ascii_case(database))
}

fn check_name(kind: &str, name: &str, max_length: usize, punctuation: &str) -> anyhow::Result<()> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || punctuation.contains(character);
    ensure!(
        (1..=max_length).contains(&name.len()) && name.chars().all(is_allowed),
        "the {kind} name {name:?} must have 1 to {max_length} ASCII letters, digits or any of {punctuation}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each mistake is refused with its cause.
    #[test]
    fn mistakes_are_named() {
        let user = |fields: &str| format!("users: [{{name: a, passwordSecret: s, {fields}}}]");
        let grant = |database: &str, privilege: &str| {
            user(&format!(
                "grants: [{{database: '{database}', privileges: [{privilege}]}}]"
            ))
        };
        for (text, cause) in [
            ("{}".to_owned(), "neither databases nor users"),
            ("databases: ['a`b']".to_owned(), "ASCII letters"),
            ("databases: [MySQL]".to_owned(), "belongs to MySQL"),
            (
                "databases: []\npasswordGracePeriod: soon".to_owned(),
                "passwordGracePeriod",
            ),
            ("users: [{name: root, passwordSecret: s}]".to_owned(), "reserved"),
            (user("host: H}, {name: a, passwordSecret: t, host: h"), "listed twice"),
            (user("password: x"), "unknown field"),
            (grant("d", "SELCT"), "\"SELCT\" is not a privilege"),
            (grant("d", "PROCESS"), "global privilege"),
            (grant("*", "all"), "fenced server"),
            (grant("bloodraven", "ALL"), "only SELECT"),
        ] {
            let error = format!("{:#}", parse(&text).unwrap_err());
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
