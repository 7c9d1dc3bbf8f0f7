//! Compares the declaration with the server, and lists the statements for the differences.
//!
//! A statement that changes nothing still takes a GTID, and a repeated `RETAIN CURRENT PASSWORD` evicts the old password. So each
//! statement is planned only if it is needed, and after any of them a new plan has exactly the rest:
//!
//! ```text
//! REVOKE what only the record has ─► CREATE or ALTER USER, with the new record ─► GRANT what the account lacks
//! ```

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use bloodraven_types::sql::{Account, identifier, quoted};
use secrecy::ExposeSecret as _;
use serde_json::json;

use super::declaration::{Declaration, GLOBAL, Grants, User};
use super::secrets::Password;
use super::server::{ExistingAccount, RECORD_KEY, Record, ServerState};
use crate::operations::on_primary::Statement;
use crate::output::render::formatting::duration_text;

/// `SHOW PRIVILEGES` lists these, but the server does not report them as it does the others.
const UNSUPPORTED_PRIVILEGES: [&str; 3] = ["GRANT OPTION", "PROXY", "USAGE"];
/// The longest database name in a grant, including its escapes.
const MAX_PATTERN_LENGTH: usize = 64;
/// Logins wait while a statement changes accounts.
const ACCOUNTS_PER_STATEMENT: usize = 50;
/// The default role of the proxy's account, which the chart creates.
const VIEWS_ROLE: &str = "bloodraven_views";

/// The accounts that get or lose the same privileges, such as ``SELECT ON `app`.*``.
type Grantees = BTreeMap<String, Vec<String>>;

/// The statements that make the server match the declaration. Each one's `place` describes it without a password.
pub(super) fn plan_all(
    declaration: &Declaration,
    passwords: &BTreeMap<Account, Password>,
    server: &ServerState,
) -> anyhow::Result<Vec<Statement>> {
    let names = BTreeSet::from_iter(declaration.databases.iter().map(|name| server.stored_name(name)));
    let mut statements = Vec::from_iter(names.difference(&server.databases).map(|name| Statement {
        place: format!("create the database {name}"),
        text: format!("CREATE DATABASE IF NOT EXISTS {}", identifier(name)),
    }));
    statements.extend(show_views_to_proxy(&names, server));
    let Some(users) = &declaration.users else {
        return Ok(statements);
    };
    let (mut revokes, mut alterations, mut grants) = (Grantees::new(), Vec::new(), Grantees::new());
    for ((account, user), password) in users.iter().filter_map(|entry| Some((entry, passwords.get(entry.0)?))) {
        let existing = server.accounts.get(account);
        check(account, user, existing, server)?;
        let recorded = existing.and_then(|existing| existing.record.as_ref());
        let has = |database: &str, privilege: &str| {
            let granted = existing.and_then(|existing| existing.grants.get(&server.pattern(database)));
            granted.is_some_and(|granted| granted.contains(privilege))
        };
        for (database, privileges) in recorded.iter().flat_map(|record| &record.grants) {
            let is_declared = |privilege: &str| is_granted_by(&user.grants, database, privilege, server);
            let removed = privileges.iter().filter(|one| has(database, one) && !is_declared(one));
            add_grantee(&mut revokes, removed, database, account, server);
        }
        let declared = Vec::from_iter(user.grants.clone());
        alterations.extend(match existing {
            None => Some(create(account, password, declared)),
            Some(existing) => alter(account, existing, password, Some(declared), declaration, server),
        });
        for (database, privileges) in &user.grants {
            let missing = privileges.iter().filter(|one| !has(database, one));
            add_grantee(&mut grants, missing, database, account, server);
        }
    }
    statements.extend(change_privileges(["REVOKE", "FROM"], &revokes));
    statements.extend(alterations);
    statements.extend(change_privileges(["GRANT", "TO"], &grants));
    for (account, existing) in server
        .accounts
        .iter()
        .filter(|(account, _)| !users.contains_key(account))
    {
        statements.extend(
            existing
                .record
                .iter()
                .filter(|record| !record.is_removed)
                .map(|record| Statement {
                    place: format!("lock {account}, which is no longer declared"),
                    text: format!(
                        "ALTER USER {account} DISCARD OLD PASSWORD ACCOUNT LOCK {}",
                        attribute(&Record {
                            is_removed: true,
                            rotated_at: None,
                            ..record.clone()
                        })
                    ),
                }),
        );
    }
    Ok(statements)
}

/// Only the statements that set and discard passwords. A run with an outdated declaration then undoes no newer change of the accounts.
pub(super) fn plan_passwords(
    declaration: &Declaration,
    passwords: &BTreeMap<Account, Password>,
    server: &ServerState,
) -> Vec<Statement> {
    let changes = passwords.iter().filter_map(|(account, password)| {
        let existing = server.accounts.get(account)?;
        existing.record.as_ref().filter(|record| !record.is_removed)?;
        alter(account, existing, password, None, declaration, server)
    });
    changes.collect()
}

fn is_granted_by(grants: &Grants, database: &str, privilege: &str, server: &ServerState) -> bool {
    let mut same = grants
        .iter()
        .filter(|(name, _)| server.stored_name(name) == server.stored_name(database));
    same.any(|(_, privileges)| privileges.contains(privilege))
}

fn check(
    account: &Account,
    user: &User,
    existing: Option<&ExistingAccount>,
    server: &ServerState,
) -> anyhow::Result<()> {
    // The controllers' and the replication account may have any name.
    ensure!(
        existing.is_none_or(|existing| existing.record.is_some() || !existing.grants.contains_key(GLOBAL)),
        "{account} already exists with global privileges, so it may be an administrator's or Bloodraven's; choose another name, or revoke them first"
    );
    for privilege in user.grants.get(GLOBAL).into_iter().flatten() {
        ensure!(
            server.known_privileges.contains(privilege) && !UNSUPPORTED_PRIVILEGES.contains(&privilege.as_str()),
            "{account}: {privilege:?} is not a privilege that can be declared; SHOW PRIVILEGES lists them, apart from {}",
            UNSUPPORTED_PRIVILEGES.join(", ")
        );
    }
    for database in user.grants.keys() {
        ensure!(
            server.pattern(database).len() <= MAX_PATTERN_LENGTH,
            "{account}: the name {database} is too long for a grant, in which each _ counts twice; shorten it"
        );
    }
    Ok(())
}

fn create(account: &Account, password: &Password, grants: Vec<(String, BTreeSet<String>)>) -> Statement {
    let record = Record {
        fingerprint: password.fingerprint.clone(),
        grants,
        ..Record::default()
    };
    Statement {
        place: format!("create {account}"),
        text: format!(
            "CREATE USER {account} IDENTIFIED BY {} {}",
            quoted(password.text.expose_secret()),
            attribute(&record)
        ),
    }
}

/// The one statement that updates an account's password, its lock and its record. Without `grants`, the recorded ones stay.
fn alter(
    account: &Account,
    existing: &ExistingAccount,
    password: &Password,
    grants: Option<Vec<(String, BTreeSet<String>)>>,
    declaration: &Declaration,
    server: &ServerState,
) -> Option<Statement> {
    let before = existing.record.clone().unwrap_or_default();
    let mut record = Record {
        fingerprint: password.fingerprint.clone(),
        rotated_at: before.rotated_at,
        grants: grants.unwrap_or_else(|| before.grants.clone()),
        is_removed: false,
    };
    let grace_period = declaration.grace_period;
    let is_due = |rotated_at: u64| server.now.saturating_sub(rotated_at) >= grace_period.as_secs();
    let (mut clauses, mut place) = (String::new(), format!("record the grants of {account}"));
    if record.fingerprint != before.fingerprint {
        clauses = format!("IDENTIFIED BY {}", quoted(password.text.expose_secret()));
        place = format!("set the password of {account}");
        // No application uses a locked account, so its previous password must not begin to work again.
        if existing.has_password && !before.is_removed {
            clauses += " RETAIN CURRENT PASSWORD";
            record.rotated_at = Some(server.now);
            place += &format!("; the previous one works for another {}", duration_text(grace_period));
        }
    } else if before.rotated_at.is_some_and(is_due) {
        (clauses, place) = (
            "DISCARD OLD PASSWORD".to_owned(),
            format!("discard the old password of {account}"),
        );
        record.rotated_at = None;
    }
    if before.is_removed {
        clauses += " ACCOUNT UNLOCK";
        place = format!("unlock {account}, which is declared again");
    }
    (record != before).then(|| Statement {
        place,
        text: format!("ALTER USER {account} {clauses} {}", attribute(&record)),
    })
}

fn add_grantee<'a>(
    grantees: &mut Grantees,
    privileges: impl Iterator<Item = &'a String>,
    database: &str,
    account: &Account,
    server: &ServerState,
) {
    let privileges = Vec::from_iter(privileges.map(String::as_str)).join(", ");
    let object = if database == GLOBAL {
        GLOBAL.to_owned()
    } else {
        identifier(&server.pattern(database))
    };
    if !privileges.is_empty() {
        let accounts = grantees.entry(format!("{privileges} ON {object}.*")).or_default();
        accounts.push(account.to_string());
    }
}

/// Each statement is a commit that waits for a replica, so accounts with the same change share one.
fn change_privileges([verb, preposition]: [&str; 2], grantees: &Grantees) -> impl Iterator<Item = Statement> {
    grantees.iter().flat_map(move |(privileges, accounts)| {
        accounts.chunks(ACCOUNTS_PER_STATEMENT).map(move |accounts| {
            let text = format!("{verb} {privileges} {preposition} {}", accounts.join(", "));
            Statement {
                place: text.clone(),
                text,
            }
        })
    })
}

/// The proxy closes a session in a failover if it cannot read a view that the session has used.
fn show_views_to_proxy(databases: &BTreeSet<String>, server: &ServerState) -> Vec<Statement> {
    let role = Account::new(VIEWS_ROLE, "%");
    let Some(existing) = server.accounts.get(&role) else {
        return Vec::new();
    };
    let missing = databases
        .iter()
        .filter(|name| !existing.grants.contains_key(&server.pattern(name)));
    // The chart creates the role without binary logging, so a replica or a standby may lack it.
    let mut create = Some(format!("CREATE ROLE IF NOT EXISTS {role}; "));
    Vec::from_iter(missing.map(|name| Statement {
        place: format!("let the proxy read the views of {name}"),
        text: format!(
            "{}GRANT SELECT, SHOW VIEW ON {}.* TO {role}",
            create.take().unwrap_or_default(),
            identifier(&server.pattern(name))
        ),
    }))
}

fn attribute(record: &Record) -> String {
    format!("ATTRIBUTE {}", quoted(&json!({ RECORD_KEY: record }).to_string()))
}
