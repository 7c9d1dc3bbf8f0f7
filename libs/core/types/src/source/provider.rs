//! The tables and accounts with which a managed service runs its servers.

use crate::sql::Account;
use crate::sql::summary::{Object, Summary};

/// The providers' tables, as patterns for `LIKE` and for a replication filter.
pub const TABLE_PATTERNS: [&str; 5] = [
    r"mysql.rds\_%",
    "mysql.heartbeat",
    r"mysql.cloudsql\_%",
    r"mysql.audit\_log\_%",
    r"mysql.\_\_%",
];

/// The roles that a provider gives its customers' accounts. They cannot be changed.
pub const CUSTOMER_ROLES: [&str; 2] = ["rds_superuser_role", "cloudsqlsuperuser"];

const AMAZON_USERS: [&str; 5] = [
    "rdsadmin",
    "rdsrepladmin",
    "rdsgrprepladmin",
    "rdsproxyadmin",
    "rdswriteforwarduser",
];

/// The operator of a managed service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// RDS for MySQL and Aurora.
    Amazon,
    /// Cloud SQL.
    Google,
    /// Azure Database for MySQL.
    Microsoft,
}

impl Provider {
    /// The provider that has an account of this name.
    pub fn of_user(user: &str) -> Option<Self> {
        let is_google = |rest: &str| rest.bytes().all(|byte| byte.is_ascii_lowercase());
        if AMAZON_USERS.contains(&user) || user == "rds_superuser_role" {
            Some(Self::Amazon)
        } else if user.strip_prefix("cloudsql").is_some_and(is_google) || user == "cloudiamgroup" {
            Some(Self::Google)
        } else {
            (user == "azure_superuser").then_some(Self::Microsoft)
        }
    }

    /// The provider that has a table of this name in the schema `mysql`, if nobody else would.
    pub fn of_table(table: &str) -> Option<Self> {
        let prefixes = [
            ("rds_", Self::Amazon),
            ("cloudsql_", Self::Google),
            ("__", Self::Microsoft),
        ];
        (prefixes.into_iter()).find_map(|(prefix, provider)| table.starts_with(prefix).then_some(provider))
    }
}

/// Whether the table matches one of the [`TABLE_PATTERNS`].
pub fn is_providers_table(schema: &str, table: &str) -> bool {
    let name = format!("{schema}.{table}");
    TABLE_PATTERNS.iter().any(|pattern| {
        let pattern = pattern.replace('\\', "");
        (pattern.strip_suffix('%')).map_or(name == pattern, |prefix| name.starts_with(prefix))
    })
}

/// Whether the account has the name of a provider's own. On a managed service that includes the local `root`.
pub fn is_providers_account(account: &Account, provider: Option<Provider>) -> bool {
    Provider::of_user(&account.user).is_some() || provider.is_some() && account.user == "root" && account.is_local()
}

/// Whether the statement changes only a provider's own tables or accounts.
pub fn is_providers_statement(statement: &Summary, provider: Option<Provider>) -> bool {
    let is_providers = |object: &Object| match object {
        Object::Named { schema, name } => is_providers_table(schema, name),
        Object::Account(account) => is_providers_account(account, provider),
    };
    !statement.objects.is_empty() && statement.objects.iter().all(is_providers)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A statement is the provider's only if all of its objects are.
    #[test]
    fn a_customers_statement_is_never_the_providers() {
        for (statement, expected) in [
            ("INSERT INTO rds_heartbeat2 VALUES (1)", true),
            ("UPDATE `mysql`.`__state__` SET a = 1", true),
            ("ALTER USER 'cloudsqlreplica'@'%' ACCOUNT LOCK", true),
            ("DROP USER root@'::1'", true),
            ("INSERT INTO app.heartbeat VALUES (1)", false),
            ("INSERT INTO heartbeats VALUES (1)", false),
            ("DROP USER rdsadmin@localhost, app", false),
            ("DROP USER cloudsql_app", false),
            ("DROP USER root", false),
            ("GRANT cloudsqlsuperuser TO app", false),
            ("XA COMMIT 'a'", false),
        ] {
            let summary = Summary::of(statement, "mysql").unwrap();
            assert_eq!(
                is_providers_statement(&summary, Some(Provider::Google)),
                expected,
                "{statement}"
            );
        }
    }
}
