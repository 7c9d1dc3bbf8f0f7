//! Copies accounts with their password hashes and privileges.

use std::collections::BTreeMap;

use anyhow::bail;
use bloodraven_mysql::Administrator;
use bloodraven_mysql_admin::query;
use bloodraven_types::source::accounts::SourceAccounts;
use bloodraven_types::sql::grants::Grant;
use bloodraven_types::sql::tokens::{accounts, tokens};
use bloodraven_types::sql::{Account, quoted};

use super::differences::Difference;

const PARSE_ERROR: u16 = 1064;
const NO_SUCH_TABLE: u16 = 1146;
const PLUGIN_NOT_LOADED: u16 = 1524;
const ROLE_NOT_GRANTED: u16 = 3530;

/// The statements that create each account. They contain password hashes, and must not be printed.
#[derive(PartialEq, Eq)]
pub(crate) struct Accounts(BTreeMap<Account, Definition>);

#[derive(PartialEq, Eq)]
struct Definition {
    /// Without the default roles, which must exist first.
    create: String,
    default_roles: Option<String>,
    /// Those of them that are granted. The server still shows a role that was revoked.
    granted_default_roles: String,
    /// The hash of a retained password in hexadecimal, which no statement shows.
    second_password: String,
    /// In seconds since 1970. A password expires by its age.
    password_time: Option<u64>,
    grants: Vec<String>,
    /// Whether a component of a group logs in with it.
    is_component: bool,
    /// Whether this session has logged in with it.
    is_current: bool,
    has_password: bool,
    /// Whether it belongs to a managed service. It is copied only so that statements and definers can name it.
    is_providers: bool,
}

impl Definition {
    fn read(account: &query::Row, shown: &str, grants: Vec<String>) -> Self {
        let find = |word| tokens(shown).find(|token| token.is(word)).map(|token| token.start);
        let roles = find("DEFAULT").zip(find("REQUIRE")).filter(|(start, end)| start < end);
        let mut create = shown.to_owned();
        Self {
            default_roles: roles.map(|(start, end)| create.drain(start..end).collect()),
            granted_default_roles: account.text("granted_default_roles").to_owned(),
            create,
            second_password: account.text("second_password").to_owned(),
            password_time: account.text("password_time").parse().ok(),
            grants,
            is_component: account.text("is_component") == "1",
            is_current: account.text("is_current") == "1",
            has_password: account.text("has_password") == "1",
            is_providers: false,
        }
    }

    fn has_global_privilege(&self) -> bool {
        (self.grants.iter().filter_map(|row| Grant::parse(row)))
            .any(|grant| grant.is_global() && grant.privileges != ["USAGE"])
    }

    fn is_own(&self, name: &Account) -> bool {
        name.user == "root" || self.is_component || self.is_current
    }

    fn lock(&mut self) {
        self.create = self.create.replacen(" ACCOUNT UNLOCK", " ACCOUNT LOCK", 1);
    }
}

impl Accounts {
    pub(crate) async fn read(session: &mut Administrator) -> anyhow::Result<Self> {
        let list = "SET sql_mode = '', sql_select_limit = 18446744073709551615, sql_quote_show_create = ON, print_identified_with_as_hex = ON; \
             SELECT user, host, HEX(user_attributes->>'$.additional_password') AS second_password, UNIX_TIMESTAMP(password_last_changed) AS password_time, \
             user = 'fence' OR user LIKE 'bloodraven|_%' ESCAPE '|' \
             OR user IN (SELECT to_user FROM mysql.role_edges WHERE from_user = 'bloodraven_kill') AS is_component, \
             CONCAT(user, '@', host) = CURRENT_USER() AS is_current, authentication_string <> '' AS has_password, \
             (SELECT GROUP_CONCAT(QUOTE(default_role_user), '@', QUOTE(default_role_host) ORDER BY default_role_user, default_role_host) \
              FROM mysql.default_roles d WHERE (d.user, d.host) = (u.user, u.host) AND (default_role_user, default_role_host, u.user, u.host) \
              IN (SELECT from_user, from_host, to_user, to_host FROM mysql.role_edges)) AS granted_default_roles \
             FROM mysql.user u WHERE user NOT IN ('mysql.sys', 'mysql.session', 'mysql.infoschema')";
        let mut accounts = BTreeMap::new();
        for account in query::rows(session, list).await? {
            let name = Account::new(account.text("user"), account.text("host"));
            let shown = query::row(session, &format!("SHOW CREATE USER {name}")).await?;
            let grants = query::values(session, &format!("SHOW GRANTS FOR {name}")).await?;
            accounts.insert(name, Definition::read(&account, shown.only(), grants));
        }
        Ok(Self(accounts))
    }

    /// Locks the source's accounts that nobody should use in the group: the provider's, and a `root` that only the source's network
    /// has protected, as Cloud SQL creates it.
    pub(crate) fn for_group(mut self, known: &SourceAccounts) -> Self {
        for (name, account) in &mut self.0 {
            account.is_providers = known.is_providers(name);
            if account.is_providers || is_open_root(name, account) {
                account.lock();
            }
        }
        self
    }

    /// The source's accounts that would keep the head's password and privileges, because the head needs its own of that name.
    pub(crate) async fn find_shadowed(&self, head: &mut Administrator) -> anyhow::Result<Vec<Difference>> {
        // Two groups each have their own administrator.
        if self.0.values().any(|account| account.is_component) {
            return Ok(Vec::new());
        }
        let existing = Self::read(head).await?.0;
        let is_shadowed = |(name, account): &(&Account, &Definition)| {
            let is_expected = name.user == "root" && name.is_local() || account.is_providers;
            !is_expected && (existing.get(name)).is_some_and(|own| own.is_own(name) && own.create != account.create)
        };
        let describe = |(name, _): (&Account, _)| {
            let problem = format!(
                "the account {name} would keep the group's password and privileges, and not get the source's; give applications \
                 that use it another account"
            );
            Difference::new(&name.user, problem)
        };
        Ok(self.0.iter().filter(is_shadowed).map(describe).collect())
    }

    /// Gives the head the source's accounts in place of all but the group's own.
    pub(crate) async fn replace_foreign(&self, head: &mut Administrator) -> anyhow::Result<Vec<Difference>> {
        let existing = Self::read(head).await?.0;
        // An account with a global privilege that the source lacks may be the group's, such as its replication account.
        let is_kept = |name: &Account| {
            (existing.get(name))
                .is_some_and(|own| own.is_own(name) || own.has_global_privilege() && !self.0.contains_key(name))
        };
        // A mandatory role cannot be dropped.
        (head.query("SET @mandatory = @@GLOBAL.mandatory_roles; SET GLOBAL mandatory_roles = ''")).await?;
        let dropped = existing.keys().filter(|name| !is_kept(name));
        let drops = String::from_iter(dropped.map(|name| format!("DROP USER {name}; ")));
        let dropped = head.query(&format!("{drops}DO 0")).await;
        head.query("SET GLOBAL mandatory_roles = @mandatory").await?;
        dropped?;
        let copied = Vec::from_iter(self.0.iter().filter(|(name, _)| !is_kept(name)));
        for (name, _) in copied
            .iter()
            .filter(|(name, account)| is_open_root(name, account) && !account.is_providers)
        {
            eprintln!("warning: the account {name} has no password, so its copy is locked");
        }
        write(head, copied, &BTreeMap::new()).await
    }

    /// Gives a clone of the source the accounts that may be the group's own.
    pub(crate) async fn restore_own(&self, head: &mut Administrator) -> anyhow::Result<Vec<Difference>> {
        let existing = Self::read(head).await?.0;
        let own = (self.0.iter()).filter(|(name, account)| {
            account.is_own(name) || account.has_global_privilege() && !existing.contains_key(*name)
        });
        write(head, own.collect(), &existing).await
    }
}

fn is_open_root(name: &Account, account: &Definition) -> bool {
    name.user == "root" && !name.is_local() && !account.has_password
}

/// Creates accounts, or alters them if they exist. One that has too many privileges is an error.
async fn write(
    head: &mut Administrator,
    accounts: Vec<(&Account, &Definition)>,
    existing: &BTreeMap<Account, Definition>,
) -> anyhow::Result<Vec<Difference>> {
    let mut problems = Vec::new();
    for &(name, account) in &accounts {
        let create = if existing.contains_key(name) {
            to_alter_statement(&account.create)
        } else {
            account.create.clone()
        };
        if let Some((_, error)) = run(head, &create).await? {
            // It may be a definer, and the source may change it later.
            head.query(&format!("CREATE USER IF NOT EXISTS {name} ACCOUNT LOCK"))
                .await?;
            let is_usable = account.create.contains(" ACCOUNT UNLOCK");
            problems.extend(is_usable.then(|| (name, account, format!("cannot log in: {error}"))));
        }
    }
    for &(name, account) in &accounts {
        let mut errors = Vec::new();
        for grant in &account.grants {
            errors.extend(give(head, grant, account.is_providers).await?);
        }
        if let Some(roles) = &account.default_roles {
            let mut error = run(head, &format!("ALTER USER {name} {roles}")).await?;
            if matches!(error, Some((ROLE_NOT_GRANTED, _))) {
                let granted = Some(account.granted_default_roles.as_str()).filter(|roles| !roles.is_empty());
                error = run(
                    head,
                    &format!("ALTER USER {name} DEFAULT ROLE {}", granted.unwrap_or("NONE")),
                )
                .await?;
            }
            errors.extend(error.map(|(_, error)| format!("lacks its default roles: {error}")));
        }
        let time = account
            .password_time
            .map(|time| format!("password_last_changed = FROM_UNIXTIME({time})"));
        let second = (!account.second_password.is_empty()).then(|| {
            format!(
                "user_attributes = JSON_SET(IFNULL(user_attributes, '{{}}'), '$.additional_password', _utf8mb4 x'{}')",
                account.second_password
            )
        });
        let assignments = Vec::from_iter(time.into_iter().chain(second)).join(", ");
        if !assignments.is_empty() {
            let update = format!(
                "UPDATE mysql.user SET {assignments} WHERE user = {} AND host = {}",
                quoted(&name.user),
                quoted(&name.host)
            );
            errors.extend(
                run(head, &update)
                    .await?
                    .map(|_| "lacks the age of its password, or its second one".to_owned()),
            );
        }
        problems.extend(errors.into_iter().map(|error| (name, account, error)));
    }
    head.query("FLUSH NO_WRITE_TO_BINLOG PRIVILEGES").await?;
    let own = problems.into_iter().filter(|(_, account, _)| !account.is_providers);
    Ok(own
        .map(|(name, _, problem)| Difference::new(&name.user, format!("the copy of the account {name} {problem}")))
        .collect())
}

/// Runs a row of `SHOW GRANTS`, and returns what an application could miss.
async fn give(head: &mut Administrator, row: &str, is_quiet: bool) -> anyhow::Result<Option<String>> {
    let Some((code, error)) = run(head, row).await? else {
        return Ok(None);
    };
    let failure = Some(format!("lacks a privilege, because {row} fails: {error}"));
    let Some(grant) = Grant::parse(row) else {
        return Ok(failure);
    };
    let Grant { object, grantee, .. } = &grant;
    if grant.is_revoke {
        bail!("{row} failed: {error}");
    }
    // A privilege outlives its table, but can be granted on a missing one only together with CREATE.
    if code == NO_SUCH_TABLE && !object.starts_with("`mysql`.") {
        let account = grantee.trim_end_matches(" WITH GRANT OPTION");
        let together = format!(
            "{}; REVOKE CREATE ON {object} FROM {account}",
            row.replacen("GRANT ", "GRANT CREATE, ", 1)
        );
        return Ok(run(head, &together).await?.and(failure));
    }
    // These concern only the administration of the source.
    let is_administrative = grant.has("PROXY") && object == "``@``" || object.contains("`mysql`.");
    if let Some(insert) = to_proxy_row(&grant).filter(|_| !is_administrative) {
        return Ok(run(head, &insert).await?.and(failure));
    }
    if !grant.is_global() && !is_administrative {
        return Ok(failure);
    }
    let mut lacking = Vec::new();
    for privilege in grant.privileges.iter().filter(|_| grant.is_global()) {
        // As an upgrade to 8.4 does.
        let successors = (privilege == "SET_USER_ID").then_some("SET_ANY_DEFINER, ALLOW_NONEXISTENT_DEFINER");
        let mut error = run(head, &format!("GRANT {privilege} ON *.* TO {grantee}")).await?;
        if let Some(successors) = successors.filter(|_| error.is_some()) {
            error = run(head, &format!("GRANT {successors} ON *.* TO {grantee}")).await?;
        }
        match error {
            // A dynamic or unknown privilege belongs to a feature that this server lacks.
            Some((code, _)) if code == PARSE_ERROR || privilege.contains('_') => lacking.push(privilege.as_str()),
            Some(_) => return Ok(failure),
            None => {}
        }
    }
    lacking.extend(is_administrative.then_some(row));
    if !lacking.is_empty() && !is_quiet {
        eprintln!(
            "warning: the group cannot give {grantee} these administrative privileges: {}",
            lacking.join(", ")
        );
    }
    Ok(None)
}

/// Writes a `GRANT PROXY` into its grant table. The statement itself needs that privilege, which `ALL` does not include.
fn to_proxy_row(grant: &Grant) -> Option<String> {
    let columns = |text: &str| {
        let account = accounts(&Vec::from_iter(tokens(text))).pop()?;
        Some(format!("{}, {}", quoted(&account.host), quoted(&account.user)))
    };
    (grant.privileges == ["PROXY"]).then_some(format!(
        "REPLACE INTO mysql.proxies_priv (host, user, proxied_host, proxied_user, with_grant) VALUES ({}, {}, {})",
        columns(&grant.grantee)?,
        columns(&grant.object)?,
        grant.grantee.ends_with(" WITH GRANT OPTION")
    ))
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

/// Returns the server's refusal, without a text that could quote the statement or explain a login.
async fn run(session: &mut Administrator, statement: &str) -> anyhow::Result<Option<(u16, String)>> {
    let describe = |(code, detail)| match code {
        PARSE_ERROR => (code, "the server does not know its syntax".to_owned()),
        PLUGIN_NOT_LOADED => (code, "its authentication plugin is not loaded".to_owned()),
        _ => (code, detail),
    };
    Ok(query::refusal(session, statement).await?.map(describe))
}
