//! The accounts of a source, as far as they decide whether `read_only` stops every write.

use std::collections::{BTreeMap, BTreeSet};

use super::provider::{self, CUSTOMER_ROLES, Provider};
use crate::sql::grants::Grants;
use crate::sql::result::{Row, Table};
use crate::sql::{Account, tokens};

/// One user or role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceAccount {
    /// Whether it was granted `SUPER` itself.
    pub has_super: bool,
    /// Whether it was granted `CONNECTION_ADMIN` itself.
    pub has_connection_admin: bool,
    /// Whether it cannot log in.
    pub is_locked: bool,
    /// Whether it was created as a role, and never got a password.
    pub is_role: bool,
    /// Whether it acts without a login: as the definer of a procedure or of a running event, or through a proxy user.
    pub is_delegated: bool,
    /// The users whose sessions may have its privileges through `GRANT PROXY`.
    pub proxy_users: Vec<String>,
    /// The roles that it may activate, including the mandatory ones.
    pub roles: Vec<Account>,
    /// For one of the [`CUSTOMER_ROLES`], its privileges.
    pub grants: Grants,
}

/// All accounts of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceAccounts {
    /// The accounts by their names.
    pub accounts: BTreeMap<Account, SourceAccount>,
    /// The IDs of each user's oldest sessions and of its newest one, in order. `None` without the `PROCESS` privilege.
    pub sessions: Option<BTreeMap<String, Vec<u64>>>,
    /// The operator, if the source is a managed service.
    pub provider: Option<Provider>,
}

impl SourceAccounts {
    /// The statements for [`Self::parse`]. They need `SELECT` on the schema `mysql`. The sessions come after the privileges,
    /// so that they include every one that has logged in with a privilege that is gone.
    pub fn query() -> String {
        String::from(
            "SELECT user, host, super_priv = 'Y' AS has_super, account_locked = 'Y' AS is_locked, \
             account_locked = 'Y' AND password_expired = 'Y' AND authentication_string = '' AS is_role, \
             (user, host) IN (SELECT user, host FROM mysql.global_grants WHERE priv = 'CONNECTION_ADMIN') AS has_connection_admin FROM mysql.user; \
             SELECT from_user, from_host, to_user, to_host FROM mysql.role_edges; SELECT @@GLOBAL.mandatory_roles AS roles; \
             SELECT DISTINCT definer AS name FROM information_schema.routines \
             WHERE routine_type = 'PROCEDURE' AND security_type = 'DEFINER'; \
             SELECT DISTINCT definer AS name FROM information_schema.events WHERE status = 'ENABLED' AND @@GLOBAL.event_scheduler = 'ON'; \
             SELECT user, CONCAT(proxied_user, '@', proxied_host) AS name FROM mysql.proxies_priv; \
             SELECT table_name AS name FROM information_schema.tables WHERE table_schema = 'mysql'; SHOW GRANTS; \
             SELECT user AS user, SUBSTRING_INDEX(GROUP_CONCAT(id ORDER BY id), ',', 20) AS oldest, MAX(id) AS newest \
             FROM information_schema.processlist WHERE id <> CONNECTION_ID() GROUP BY user",
        )
    }

    /// Reads the results of [`Self::query`]. `None` if one is missing.
    pub fn parse(results: &[Table]) -> Option<Self> {
        let [
            users,
            edges,
            mandatory,
            procedures,
            events,
            proxied,
            tables,
            grants,
            sessions,
        ] = results
        else {
            return None;
        };
        let mandatory = tokens::accounts(&Vec::from_iter(tokens::tokens(text(mandatory.first()?, "roles"))));
        let delegated = BTreeSet::from_iter(
            procedures
                .iter()
                .chain(events)
                .chain(proxied)
                .map(|row| text(row, "name")),
        );
        let account = |row: &Row| {
            let name = Account::new(text(row, "user"), text(row, "host"));
            let is = |column| text(row, column) == "1";
            let definer = format!("{}@{}", name.user, name.host);
            let proxies = proxied.iter().filter(|proxy| text(proxy, "name") == definer);
            let account = SourceAccount {
                proxy_users: proxies.map(|proxy| text(proxy, "user").to_owned()).collect(),
                has_super: is("has_super"),
                has_connection_admin: is("has_connection_admin"),
                is_locked: is("is_locked"),
                is_role: is("is_role"),
                is_delegated: delegated.contains(definer.as_str()),
                roles: mandatory.clone(),
                grants: Grants::default(),
            };
            (name, account)
        };
        let mut accounts = BTreeMap::from_iter(users.iter().map(account));
        for edge in edges {
            let grantee = accounts.get_mut(&Account::new(text(edge, "to_user"), text(edge, "to_host")));
            if let Some(grantee) = grantee {
                (grantee.roles).push(Account::new(text(edge, "from_user"), text(edge, "from_host")));
            }
        }
        let ids = |row: &Row| {
            let listed = text(row, "oldest").split(',').chain([text(row, "newest")]);
            let ids = BTreeSet::from_iter(listed.filter_map(|id| id.parse::<u64>().ok()));
            (text(row, "user").to_owned(), Vec::from_iter(ids))
        };
        let sees_sessions = parse_grants(grants).has_global("PROCESS");
        let by_table = tables.iter().find_map(|row| Provider::of_table(text(row, "name")));
        Some(Self {
            sessions: sees_sessions.then(|| sessions.iter().map(ids).collect()),
            provider: by_table.or_else(|| accounts.keys().find_map(|name| Provider::of_user(&name.user))),
            accounts,
        })
    }

    /// The accounts whose [`SourceAccount::grants`] must still be read.
    pub fn customer_roles(&mut self) -> impl Iterator<Item = (&Account, &mut SourceAccount)> {
        (self.accounts.iter_mut()).filter(|(name, _)| CUSTOMER_ROLES.contains(&name.user.as_str()))
    }

    /// Whether the account is one of the provider's own. A customer may have chosen a similar name, and then has its role.
    pub fn is_providers(&self, name: &Account) -> bool {
        let is_customers = |role: &Account| CUSTOMER_ROLES.contains(&role.user.as_str());
        let has_role = (self.accounts.get(name)).is_some_and(|account| account.roles.iter().any(is_customers));
        provider::is_providers_account(name, self.provider) && (name.is_local() || !has_role)
    }
}

/// Reads the result of `SHOW GRANTS`.
pub fn parse_grants(rows: &[Row]) -> Grants {
    Grants::parse(rows.iter().flat_map(Row::values).flatten())
}

fn text<'a>(row: &'a Row, column: &str) -> &'a str {
    row.get(column).and_then(Option::as_deref).unwrap_or_default()
}
