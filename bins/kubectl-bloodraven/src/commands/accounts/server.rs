//! Reads the primary's databases, accounts and privileges.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_mysql::{Administrator as Session, AdministratorError};
use bloodraven_types::sql::Account;
use serde::{Deserialize, Serialize};

use super::declaration::Grants;
use crate::servers::rows::text;

/// The key of an account's `ATTRIBUTE` that has its [`Record`].
pub(super) const RECORD_KEY: &str = "bloodravenAccount";

/// What the command has done to an account. It is written by the statement that it describes, so a failover keeps both or neither.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Record {
    pub(super) fingerprint: String,
    /// When the password was replaced, in Unix seconds, for as long as the old one works.
    pub(super) rotated_at: Option<u64>,
    /// What was declared. Only these privileges are ever revoked. It is a list, because MySQL would merge an object with the previous one.
    pub(super) grants: Vec<(String, BTreeSet<String>)>,
    /// Whether the account was locked because it is no longer declared.
    pub(super) is_removed: bool,
}

#[derive(Debug, Default)]
pub(super) struct ExistingAccount {
    pub(super) record: Option<Record>,
    pub(super) has_password: bool,
    /// Keyed by [`ServerState::pattern`].
    pub(super) grants: Grants,
}

#[derive(Debug, Default)]
pub(super) struct ServerState {
    /// In Unix seconds.
    pub(super) now: u64,
    pub(super) has_lowercase_names: bool,
    pub(super) has_partial_revokes: bool,
    pub(super) databases: BTreeSet<String>,
    pub(super) accounts: BTreeMap<Account, ExistingAccount>,
    pub(super) known_privileges: BTreeSet<String>,
}

impl ServerState {
    pub(super) async fn read(session: &mut Session) -> Result<Self, AdministratorError> {
        let query = format!(
            "SELECT UNIX_TIMESTAMP() AS now, @@lower_case_table_names <> 0 AS lowercase, @@partial_revokes AS partial_revokes; \
             SELECT schema_name AS name FROM information_schema.schemata; \
             SELECT user, host, authentication_string <> '' AS has_password, user_attributes->>'$.metadata.{RECORD_KEY}' AS record FROM mysql.user; \
             SELECT grantee, '*' AS name, privilege_type FROM information_schema.user_privileges WHERE privilege_type <> 'USAGE'; \
             SELECT grantee, table_schema AS name, privilege_type FROM information_schema.schema_privileges; \
             SHOW PRIVILEGES"
        );
        let mut tables = session.query(&query).await?.into_iter();
        let [settings, databases, users, global, on_databases, privileges] =
            std::array::from_fn(|_| tables.next().unwrap_or_default());
        let mut grants = BTreeMap::<&str, Grants>::new();
        for row in global.iter().chain(&on_databases) {
            let of_account = grants.entry(text(row, "grantee")).or_default();
            of_account
                .entry(text(row, "name").to_owned())
                .or_default()
                .insert(text(row, "privilege_type").to_owned());
        }
        let accounts = users.iter().map(|row| {
            let account = Account::new(text(row, "user"), text(row, "host"));
            let existing = ExistingAccount {
                record: serde_json::from_str(text(row, "record")).ok(),
                has_password: text(row, "has_password") == "1",
                grants: grants.remove(account.to_string().as_str()).unwrap_or_default(),
            };
            (account, existing)
        });
        let setting = |column| settings.first().map(|row| text(row, column)).unwrap_or_default();
        Ok(Self {
            now: setting("now").parse().unwrap_or_default(),
            has_lowercase_names: setting("lowercase") == "1",
            has_partial_revokes: setting("partial_revokes") == "1",
            databases: databases.iter().map(|row| text(row, "name").to_owned()).collect(),
            accounts: accounts.collect(),
            known_privileges: privileges
                .iter()
                .map(|row| text(row, "privilege").to_ascii_uppercase())
                .collect(),
        })
    }

    /// The name under which the server stores a database.
    pub(super) fn stored_name(&self, database: &str) -> String {
        if self.has_lowercase_names {
            database.to_ascii_lowercase()
        } else {
            database.to_owned()
        }
    }

    /// The name in a grant that covers exactly this database. `_` is a wildcard unless partial revokes are enabled.
    pub(super) fn pattern(&self, database: &str) -> String {
        let name = self.stored_name(database);
        if self.has_partial_revokes {
            name
        } else {
            name.replace('_', r"\_")
        }
    }
}
