//! Copies accounts with their password hashes and privileges.

use std::collections::BTreeMap;

use anyhow::bail;
use bloodraven_mysql::{Administrator, AdministratorError};
use bloodraven_types::sql::quoted;

use super::{Accepted, sql};

/// The accounts that every server has, and those with which Amazon RDS manages its own.
pub(super) const SYSTEM_USERS: &str = "('mysql.sys', 'mysql.session', 'mysql.infoschema', 'rdsadmin', 'rdsrepladmin')";

/// The statements that create each account. They contain password hashes, and must not be printed.
#[derive(PartialEq, Eq)]
pub(super) struct Accounts(BTreeMap<String, Definition>);

#[derive(PartialEq, Eq)]
struct Definition {
    user: String,
    create: String,
    /// The hash of a retained password in hexadecimal, which no statement shows.
    second_password: String,
    grants: Vec<String>,
    /// Whether a component of a group, or this session, logs in with it.
    is_own: bool,
}

impl Definition {
    fn has_global_privilege(&self) -> bool {
        self.grants
            .iter()
            .any(|grant| grant.contains(" ON *.* TO ") && !grant.starts_with("GRANT USAGE ON"))
    }
}

impl Accounts {
    pub(super) async fn read(session: &mut Administrator) -> anyhow::Result<Self> {
        let list = format!(
            "SET print_identified_with_as_hex = ON; SELECT user, host, HEX(user_attributes->>'$.additional_password') AS second_password, \
             user IN ('root', 'fence') OR user LIKE 'bloodraven|_%' ESCAPE '|' OR CONCAT(user, '@', host) = CURRENT_USER() \
             OR user IN (SELECT to_user FROM mysql.role_edges WHERE from_user = 'bloodraven_kill') AS is_own \
             FROM mysql.user WHERE user NOT IN {SYSTEM_USERS}"
        );
        let mut accounts = BTreeMap::new();
        for account in sql::rows(session, &list).await? {
            let name = format!("{}@{}", quoted(account.get("user")), quoted(account.get("host")));
            let definition = Definition {
                user: account.get("user").to_owned(),
                create: sql::row(session, &format!("SHOW CREATE USER {name}"))
                    .await?
                    .only()
                    .to_owned(),
                second_password: account.get("second_password").to_owned(),
                grants: sql::values(session, &format!("SHOW GRANTS FOR {name}")).await?,
                is_own: account.get("is_own") == "1",
            };
            accounts.insert(name, definition);
        }
        Ok(Self(accounts))
    }

    /// Gives the head the source's accounts in place of all but the group's own. Returns the warnings.
    pub(super) async fn replace_foreign(
        &self,
        head: &mut Administrator,
        accepted: &Accepted,
    ) -> anyhow::Result<Vec<String>> {
        let (existing, mut warnings) = (Self::read(head).await?.0, Vec::new());
        // An account with a global privilege that the source lacks may be the group's, such as its replication account.
        let is_kept = |name: &String| {
            existing
                .get(name)
                .is_some_and(|own| own.is_own || own.has_global_privilege() && !self.0.contains_key(name))
        };
        for name in existing.keys().filter(|name| !is_kept(name)) {
            head.query(&format!("DROP USER {name}")).await?;
        }
        let copied: Vec<_> = self.0.iter().filter(|(name, _)| !is_kept(name)).collect();
        let shadowed = self.0.iter().filter(|(name, account)| is_kept(name) && !account.is_own);
        warnings
            .extend(shadowed.map(|(name, _)| format!("the account {name} keeps the group's password and privileges")));
        warnings.extend(write(head, copied, &BTreeMap::new(), accepted).await?);
        Ok(warnings)
    }

    /// Gives a clone of the source the accounts that may be the group's own. Returns the warnings.
    pub(super) async fn restore_own(
        &self,
        head: &mut Administrator,
        accepted: &Accepted,
    ) -> anyhow::Result<Vec<String>> {
        let existing = Self::read(head).await?.0;
        let own = self.0.iter().filter(|(name, account)| {
            account.is_own || account.has_global_privilege() && !existing.contains_key(*name)
        });
        write(head, own.collect(), &existing, accepted).await
    }
}

/// Creates accounts, or alters them if they exist. One that lacks a privilege is only a warning, and one that has too many an error.
async fn write(
    head: &mut Administrator,
    mut accounts: Vec<(&String, &Definition)>,
    existing: &BTreeMap<String, Definition>,
    accepted: &Accepted,
) -> anyhow::Result<Vec<String>> {
    let (mut warnings, mut created) = (Vec::new(), Vec::new());
    // A default role must exist first.
    accounts.sort_by_key(|(_, account)| account.create.contains(" DEFAULT ROLE "));
    for (name, account) in accounts {
        let create = if existing.contains_key(name) {
            to_alter_statement(&account.create)
        } else {
            account.create.clone()
        };
        match run(head, &create).await? {
            None => created.push((name, account)),
            Some(error) => {
                warnings.push(accepted.require(&account.user, format!("the account {name} cannot be copied: {error}"))?)
            }
        }
    }
    for (name, account) in created {
        for grant in &account.grants {
            let Some(error) = run(head, grant).await? else { continue };
            if grant.starts_with("REVOKE") {
                bail!("{grant} failed: {error}");
            }
            warnings.extend(
                grant_one_by_one(head, grant)
                    .await?
                    .unwrap_or_else(|| vec![format!("{grant} failed: {error}")]),
            );
        }
        if !account.second_password.is_empty() {
            let retain = format!(
                "UPDATE mysql.user SET user_attributes = JSON_SET(IFNULL(user_attributes, '{{}}'), '$.additional_password', _utf8mb4 x'{}') \
                 WHERE CONCAT(QUOTE(user), '@', QUOTE(host)) = {}; FLUSH NO_WRITE_TO_BINLOG PRIVILEGES",
                account.second_password,
                quoted(name)
            );
            warnings.extend(
                run(head, &retain)
                    .await?
                    .map(|_| format!("the account {name} lacks its second password")),
            );
        }
    }
    Ok(warnings)
}

/// Grants those of a statement's global privileges that this release has. Returns a warning for each other one, or `None` if
/// the statement grants something else.
async fn grant_one_by_one(head: &mut Administrator, grant: &str) -> anyhow::Result<Option<Vec<String>>> {
    let Some((privileges, grantee)) = grant
        .strip_prefix("GRANT ")
        .and_then(|rest| rest.split_once(" ON *.* TO "))
    else {
        return Ok(None);
    };
    let mut warnings = Vec::new();
    for privilege in privileges.split(',').map(str::trim) {
        // As an upgrade to 8.4 does.
        let successors = (privilege == "SET_USER_ID").then_some("SET_ANY_DEFINER, ALLOW_NONEXISTENT_DEFINER");
        let mut error = run(head, &format!("GRANT {privilege} ON *.* TO {grantee}")).await?;
        if let Some(successors) = successors.filter(|_| error.is_some()) {
            error = run(head, &format!("GRANT {successors} ON *.* TO {grantee}")).await?;
        }
        warnings.extend(error.map(|_| format!("{privilege} cannot be granted to {grantee}")));
    }
    Ok(Some(warnings))
}

/// Turns the result of `SHOW CREATE USER` into an `ALTER USER`, which takes no default roles with a password, and would expire a
/// password that it does not name.
fn to_alter_statement(create: &str) -> String {
    const PLUGIN: &str = " IDENTIFIED WITH '";
    let mut alter = create.replacen("CREATE USER", "ALTER USER", 1);
    if let Some((start, end)) = alter
        .find(" DEFAULT ROLE ")
        .zip(alter.find(" REQUIRE "))
        .filter(|(start, end)| start < end)
    {
        alter.replace_range(start..end, "");
    }
    let parts = alter
        .split_once(PLUGIN)
        .and_then(|(start, rest)| Some((start, rest.split_once('\'')?)));
    match parts {
        Some((start, (plugin, rest))) if !rest.starts_with(" AS ") => format!("{start}{PLUGIN}{plugin}' AS ''{rest}"),
        Some(_) | None => alter,
    }
}

/// Returns the server's refusal, without a text that could quote the statement or explain a login.
async fn run(session: &mut Administrator, statement: &str) -> anyhow::Result<Option<String>> {
    const PARSE_ERROR: u16 = 1064;
    const PLUGIN_NOT_LOADED: u16 = 1524;
    match session.query(statement).await {
        Ok(_) => Ok(None),
        Err(AdministratorError::Refused { code: PARSE_ERROR, .. }) => {
            Ok(Some("the server does not know its syntax".to_owned()))
        }
        Err(AdministratorError::Refused {
            code: PLUGIN_NOT_LOADED,
            ..
        }) => Ok(Some("its authentication plugin is not loaded".to_owned())),
        Err(AdministratorError::Refused { detail, .. }) => Ok(Some(detail)),
        Err(error) => Err(error.into()),
    }
}
