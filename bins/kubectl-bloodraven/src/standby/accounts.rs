//! Copies accounts with their password hashes and privileges.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_mysql::{Administrator, AdministratorError};
use bloodraven_types::sql::quoted;

use super::sql;

/// The statements that create each account. They contain password hashes, and must not be printed.
pub(super) struct Accounts(BTreeMap<String, Definition>);

struct Definition {
    create: String,
    grants: Vec<String>,
    /// Whether it has a privilege on all schemas, as each of the group's own accounts has.
    is_global: bool,
}

/// What a server does with an account that it has already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    /// It keeps the account if that may be one of the group's own.
    KeepGlobal,
    Replace,
}

impl Accounts {
    pub(super) async fn read(session: &mut Administrator) -> anyhow::Result<Self> {
        let list =
            "SET print_identified_with_as_hex = ON; SELECT user, host FROM mysql.user WHERE user NOT LIKE 'mysql.%'";
        let mut accounts = BTreeMap::new();
        for account in sql::rows(session, list).await? {
            let name = format!("{}@{}", quoted(account.get("user")), quoted(account.get("host")));
            let create = sql::row(session, &format!("SHOW CREATE USER {name}"))
                .await?
                .only()
                .to_owned();
            let grants = sql::values(session, &format!("SHOW GRANTS FOR {name}")).await?;
            let is_global = grants
                .iter()
                .any(|grant| grant.contains(" ON *.* TO ") && !grant.starts_with("GRANT USAGE ON"));
            accounts.insert(
                name,
                Definition {
                    create,
                    grants,
                    is_global,
                },
            );
        }
        Ok(Self(accounts))
    }

    /// Keeps the accounts that may be the group's own.
    pub(super) fn only_global(mut self) -> Self {
        self.0.retain(|_, account| account.is_global);
        self
    }

    /// Creates the accounts, and returns a warning for each that is not copied as it is.
    pub(super) async fn write(&self, session: &mut Administrator, existing: Existing) -> anyhow::Result<Vec<String>> {
        let own = Self::read(session).await?.0;
        let (mut warnings, mut copied) = (Vec::new(), BTreeSet::new());
        // A default role must exist first.
        let (roles, users): (Vec<_>, Vec<_>) = self
            .0
            .iter()
            .partition(|(_, account)| !account.create.contains(" DEFAULT ROLE "));
        for (name, account) in roles.into_iter().chain(users) {
            let own = own.get(name);
            if existing == Existing::KeepGlobal && own.is_some_and(|own| own.is_global) {
                warnings.extend(
                    (!is_built_in(name))
                        .then(|| format!("the account {name} keeps the group's password and privileges")),
                );
                continue;
            }
            // Dropping it would also end the privileges of this session, or orphan the objects that it has defined.
            let create = match own {
                Some(_) => to_alter_statement(&account.create),
                None => account.create.clone(),
            };
            match run(session, &create).await? {
                None => drop(copied.insert(name)),
                Some(error) => warnings.push(format!("the account {name} was not copied: {error}")),
            }
        }
        for (name, account) in self.0.iter().filter(|(name, _)| copied.contains(name)) {
            if existing == Existing::KeepGlobal {
                run(session, &format!("REVOKE ALL, GRANT OPTION FROM {name}")).await?;
            }
            for grant in &account.grants {
                warnings.extend(
                    run(session, grant)
                        .await?
                        .map(|error| format!("{grant} failed: {error}")),
                );
            }
        }
        Ok(warnings)
    }
}

/// Turns the result of `SHOW CREATE USER` into an `ALTER USER`, which would expire a password that it does not name.
fn to_alter_statement(create: &str) -> String {
    const PLUGIN: &str = " IDENTIFIED WITH '";
    let alter = create.replacen("CREATE USER", "ALTER USER", 1);
    let parts = alter
        .split_once(PLUGIN)
        .and_then(|(start, rest)| Some((start, rest.split_once('\'')?)));
    match parts {
        Some((start, (plugin, rest))) if !rest.starts_with(" AS ") => format!("{start}{PLUGIN}{plugin}' AS ''{rest}"),
        Some(_) | None => alter,
    }
}

/// Whether every group, or every server, has this account.
fn is_built_in(name: &str) -> bool {
    ["'root'@", "'fence'@", "'bloodraven_"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

/// Returns the server's refusal. A syntax error would quote the statement.
async fn run(session: &mut Administrator, statement: &str) -> anyhow::Result<Option<String>> {
    const PARSE_ERROR: u16 = 1064;
    match session.query(statement).await {
        Ok(_) => Ok(None),
        Err(AdministratorError::Refused { code: PARSE_ERROR, .. }) => {
            Ok(Some("the server does not know its syntax or a privilege".to_owned()))
        }
        Err(AdministratorError::Refused { detail, .. }) => Ok(Some(detail)),
        Err(error) => Err(error.into()),
    }
}
