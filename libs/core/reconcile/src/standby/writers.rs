//! Finds out who can still write to a source that has `read_only` but not `super_read_only`, as a managed service does.
//!
//! `SUPER` and `CONNECTION_ADMIN` override `read_only`. An account has them directly or through any chain of roles. It can use
//! them if it may log in, has a session, or acts for others as a definer. A revoke takes effect in open sessions, except that they
//! keep `SUPER`:
//!
//! ```text
//! app logs in (session 7) ─► REVOKE SUPER FROM app ─► read_only = ON ─► session 7 still commits
//! ```
//!
//! So the status remembers who had `SUPER`, until the sessions of that time have ended. The advice never locks an account or takes
//! other privileges away, because the group replicates those statements.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_types::source::SuperUser;
use bloodraven_types::source::accounts::{SourceAccount, SourceAccounts};
use bloodraven_types::source::provider::{CUSTOMER_ROLES, Provider};
use bloodraven_types::sql::Account;
use bloodraven_types::text::{escape_controls, listed};

/// The most accounts in one statement. The status lists the others once these are done.
const MAX_ACCOUNTS: usize = 20;
/// The dynamic privileges that replace a provider's role. Another one could be unknown to the group, and stop its applier.
const KEPT_PRIVILEGES: [&str; 4] = [
    "APPLICATION_PASSWORD_ADMIN",
    "ROLE_ADMIN",
    "SHOW_ROUTINE",
    "XA_RECOVER_ADMIN",
];

/// Who ignores `read_only`, and how to stop them. `None` if nobody does. `known` is the latest result of [`track_super_users`].
pub fn describe(source: Option<&SourceAccounts>, known: &[SuperUser]) -> Option<String> {
    let unseen = |what: &str, privilege: &str| {
        Some(format!(
            "the source's {what} cannot be read, so one may ignore read_only; set super_read_only=ON there, or GRANT {privilege} ON *.* \
             to the account in spec.source.secretName"
        ))
    };
    let Some(source) = source else {
        return unseen("accounts", "SELECT");
    };
    let (mut writers, mut lacks_sessions) = (Vec::new(), false);
    for (name, account) in customers(source).filter(|(name, _)| !paths(source, name).is_empty()) {
        let has_session = (source.sessions.as_ref()).map(|sessions| sessions.contains_key(&name.user));
        if !account.is_locked || account.is_delegated || has_session == Some(true) {
            writers.push(name);
        }
        lacks_sessions |= has_session.is_none() && !account.is_role;
    }
    if !writers.is_empty() {
        let statements = Some(revoke_statements(source, &writers)).filter(|text| !text.is_empty());
        let managed = statements.map(|text| format!(" or, on a managed service, run as its administrator: {text}"));
        return Some(escape_controls(&format!(
            "read_only does not stop {}; set super_read_only=ON on the source{}",
            listed(&writers),
            managed.unwrap_or_default()
        )));
    }
    let former = track_super_users(source, known);
    let Some(sessions) = &source.sessions else {
        return unseen("sessions", "PROCESS").filter(|_| lacks_sessions || !former.is_empty());
    };
    let kept = former.iter().flat_map(|user| {
        let ids = sessions.get(&user.user).into_iter().flatten();
        ids.filter(|id| Some(**id) <= user.last_session)
    });
    let kill = |id| match source.provider {
        Some(Provider::Amazon) => format!("CALL mysql.rds_kill({id});"),
        Some(Provider::Microsoft) => format!("CALL mysql.az_kill({id});"),
        Some(Provider::Google) | None => format!("KILL {id};"),
    };
    let kills = Vec::from_iter(kept.take(MAX_ACCOUNTS).map(kill)).join(" ");
    let users = former.iter().filter(|user| user.last_session.is_some());
    (!kills.is_empty()).then(|| {
        escape_controls(&format!(
            "read_only does not stop the sessions that {} opened with SUPER; set super_read_only=ON on the source or, on a managed \
             service, run as its administrator: {kills}",
            listed(users.map(|user| &user.user))
        ))
    })
}

/// The users that have `SUPER`, and those of `known` that still have a session from that time.
pub fn track_super_users(source: &SourceAccounts, known: &[SuperUser]) -> Vec<SuperUser> {
    let present = customers(source).filter(|(_, account)| account.has_super && !account.is_role);
    // The process list shows the name with which a session has logged in.
    let logins = present.flat_map(|(name, account)| account.proxy_users.iter().chain([&name.user]));
    let mut users = BTreeMap::from_iter(logins.map(|user| (user, None)));
    for SuperUser { user, last_session } in known {
        let Some(sessions) = &source.sessions else {
            users.entry(user).or_insert(*last_session);
            continue;
        };
        let ids = sessions.get(user).map(Vec::as_slice).unwrap_or_default();
        let last = last_session.or(ids.last().copied());
        if ids.first().is_some_and(|oldest| Some(*oldest) <= last) {
            users.entry(user).or_insert(last);
        }
    }
    let entry = |(user, last_session): (&String, _)| SuperUser {
        user: user.clone(),
        last_session,
    };
    users.into_iter().map(entry).collect()
}

/// The accounts that a customer can use. On a managed service, only the provider can connect from the server's own host.
fn customers(source: &SourceAccounts) -> impl Iterator<Item = (&Account, &SourceAccount)> {
    source.accounts.iter().filter(|(name, _)| {
        let is_internal = ["mysql.session", "mysql.sys", "mysql.infoschema"].contains(&name.user.as_str());
        !is_internal && !(source.provider.is_some() && (name.is_local() || source.is_providers(name)))
    })
}

/// One way in which an account gets a privilege that overrides `read_only`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Path<'a> {
    /// This account or role has the privilege.
    Privilege(&'static str, &'a Account),
    /// A provider's role, which cannot be changed, is granted to this account or role.
    Role(&'a Account, &'a Account),
}

fn paths<'a>(source: &'a SourceAccounts, name: &'a Account) -> BTreeSet<Path<'a>> {
    let (mut found, mut seen, mut open) = (BTreeSet::new(), BTreeSet::from([name]), vec![name]);
    while let Some(holder) = open.pop() {
        let Some(account) = source.accounts.get(holder) else {
            continue;
        };
        let privileges = [
            ("SUPER", account.has_super),
            ("CONNECTION_ADMIN", account.has_connection_admin),
        ];
        let held = privileges.into_iter().filter(|(_, is_held)| *is_held);
        found.extend(held.map(|(privilege, _)| Path::Privilege(privilege, holder)));
        for role in &account.roles {
            let overrides = |role: &SourceAccount| role.has_super || role.has_connection_admin;
            if CUSTOMER_ROLES.contains(&role.user.as_str()) && source.accounts.get(role).is_some_and(overrides) {
                found.insert(Path::Role(role, holder));
            } else if seen.insert(role) {
                open.push(role);
            }
        }
    }
    found
}

/// The grants come first, because the administrator that runs the statements may be among the writers.
fn revoke_statements(source: &SourceAccounts, writers: &[&Account]) -> String {
    let (mut privileges, mut roles) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    let all = BTreeSet::from_iter(writers.iter().flat_map(|name| paths(source, name)));
    for path in all {
        match path {
            // The group has its own account of that name, which the statement would change too.
            Path::Privilege(_, holder) if holder.user == "root" && holder.is_local() => {}
            Path::Privilege(privilege, holder) => privileges.entry(privilege).or_default().push(holder.to_string()),
            Path::Role(role, holder) => roles.entry(role).or_default().push(holder.to_string()),
        }
    }
    let list = |holders: &[String]| holders.get(..MAX_ACCOUNTS).unwrap_or(holders).join(", ");
    let mut statements = Vec::new();
    for (role, holders) in &roles {
        let grants = source.accounts.get(*role).into_iter().flat_map(|role| &role.grants.0);
        let names = grants
            .filter(|grant| grant.is_global())
            .flat_map(|grant| &grant.privileges);
        let is_kept = |name: &&str| !name.contains('_') && *name != "SUPER" || KEPT_PRIVILEGES.contains(name);
        let names = Vec::from_iter(names.map(String::as_str).filter(is_kept)).join(", ");
        statements.push(format!("GRANT {names} ON *.* TO {} WITH GRANT OPTION;", list(holders)));
    }
    let revoke = |(privilege, holders): (&&str, &Vec<_>)| format!("REVOKE {privilege} ON *.* FROM {};", list(holders));
    statements.extend(privileges.iter().map(revoke));
    statements.extend(
        roles
            .iter()
            .map(|(role, holders)| format!("REVOKE {role} FROM {};", list(holders))),
    );
    statements.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(accounts: &[(&str, SourceAccount)], sessions: &[(&str, &[u64])]) -> SourceAccounts {
        let named = |(user, account): &(&str, SourceAccount)| (Account::new(*user, "%"), account.clone());
        SourceAccounts {
            accounts: accounts.iter().map(named).collect(),
            sessions: Some(
                sessions
                    .iter()
                    .map(|(user, ids)| ((*user).to_owned(), ids.to_vec()))
                    .collect(),
            ),
            provider: None,
        }
    }

    fn privileged() -> SourceAccount {
        SourceAccount {
            has_connection_admin: true,
            ..SourceAccount::default()
        }
    }

    /// A privilege counts through a cycle of roles, and the advice revokes it where it is granted.
    #[test]
    fn roles_are_followed() {
        let member = |role: &str, is_role| SourceAccount {
            roles: vec![Account::new(role, "%")],
            is_locked: is_role,
            is_role,
            ..SourceAccount::default()
        };
        let inner = SourceAccount {
            has_connection_admin: true,
            ..member("outer", true)
        };
        let accounts = [
            ("app", member("outer", false)),
            ("outer", member("inner", true)),
            ("inner", inner),
        ];
        let text = describe(Some(&source(&accounts, &[])), &[]).unwrap();
        assert!(
            text.contains("stop 'app'@'%';") && text.ends_with("CONNECTION_ADMIN ON *.* FROM 'inner'@'%';"),
            "{text}"
        );
        assert_eq!(describe(Some(&source(&accounts[1..], &[])), &[]), None);
    }

    /// A locked account counts while it has a session or is a definer, and what cannot be read is no evidence.
    #[test]
    fn a_locked_account_may_still_write() {
        let locked = |is_delegated| SourceAccount {
            is_locked: true,
            is_delegated,
            ..privileged()
        };
        let mut idle = source(&[("dba", locked(false))], &[]);
        assert_eq!(describe(Some(&idle), &[]), None);
        assert!(describe(Some(&source(&[("dba", locked(false))], &[("dba", &[7])])), &[]).is_some());
        assert!(describe(Some(&source(&[("dba", locked(true))], &[])), &[]).is_some());
        idle.sessions = None;
        assert!(describe(Some(&idle), &[]).unwrap().contains("GRANT PROCESS"));
        assert!(describe(None, &[]).unwrap().contains("GRANT SELECT"));
    }

    /// After a revoke of `SUPER`, the earlier sessions count and the later ones do not.
    #[test]
    fn earlier_sessions_keep_super() {
        let before = SourceAccount {
            has_super: true,
            ..SourceAccount::default()
        };
        let after = |ids| source(&[("app", SourceAccount::default())], &[("app", ids)]);
        let known = track_super_users(&source(&[("app", before)], &[]), &[]);
        let known = track_super_users(&after(&[7, 8]), &known);
        assert!(describe(Some(&after(&[8, 9])), &known).unwrap().ends_with(": KILL 8;"));
        assert_eq!(describe(Some(&after(&[9])), &known), None);
        assert_eq!(track_super_users(&after(&[9]), &known), []);
    }

    /// A proxy user's session keeps the `SUPER` of the account that it stands for.
    #[test]
    fn a_proxy_session_keeps_super() {
        let boss = SourceAccount {
            has_super: true,
            proxy_users: vec!["proxy".to_owned()],
            ..SourceAccount::default()
        };
        let known = track_super_users(&source(&[("boss", boss)], &[("proxy", &[7])]), &[]);
        let after = source(&[("boss", SourceAccount::default())], &[("proxy", &[7])]);
        assert!(describe(Some(&after), &known).unwrap().ends_with(": KILL 7;"));
    }

    /// Local accounts are exempt only on a managed service.
    #[test]
    fn only_a_provider_has_exempt_accounts() {
        let mut source = source(&[], &[]);
        source.accounts.insert(Account::new("root", "localhost"), privileged());
        assert!(
            describe(Some(&source), &[])
                .unwrap()
                .ends_with("super_read_only=ON on the source")
        );
        source.provider = Some(Provider::Google);
        source
            .accounts
            .insert(Account::new("cloudsqlimport", "%"), privileged());
        assert_eq!(describe(Some(&source), &[]), None);
    }
}
