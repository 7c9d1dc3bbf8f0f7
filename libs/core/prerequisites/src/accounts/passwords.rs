//! Sets the password of an existing account, without locking out the clients that use another one.

use bloodraven_types::SiteName;

use super::{is_like, is_loopback, missing_password_need, name};
use crate::facts::{Account, Server};
use crate::finding::Finding;
use crate::plan::{Action, Need, Stage, Step};
use crate::role::AccountSpec;
use crate::sql::Sql;
use crate::survey::{Propagation, View};

/// An account keeps only two passwords. So the statement must reach each server once, and none that has two already.
pub(super) fn find_need(
    view: &View<'_>,
    site: &SiteName,
    server: &Server,
    login: &AccountSpec,
    account: &Account,
) -> Option<Need> {
    let (detail, statement) = password_problem(view, site, server, login, account)?;
    let finding = Finding::error(detail).at_site(site);
    if !login.has_password {
        return Some(missing_password_need(view, finding, login.role));
    }
    let mut copies = view.survey.servers.iter().filter_map(|(site, server)| {
        let is_same = |other: &&Account| other.user == account.user && other.host == account.host;
        Some((site, server, server.accounts.iter().find(is_same)?))
    });
    if let Some((holder, ..)) = copies.clone().find(|(.., copy)| copy.has_second_password) {
        let shown = name(&account.user, &account.host);
        return Some(Need::manual(finding.with_fix(format!(
            "the account has two passwords at {holder}, and setting a third would remove one. Check the password that you \
             provided, and wait until the replicas have caught up. Once no client uses the older password, run on the \
             primary: ALTER USER {shown} DISCARD OLD PASSWORD"
        ))));
    }
    // If one replica needs the statement through replication, the primary and its other replicas get it that way too.
    let logged_on = copies.find_map(|(other, server, copy)| {
        let is_needed = server.has_sidecar && password_problem(view, other, server, login, copy).is_some();
        view.writable_source(server).filter(|_| is_needed)
    });
    let statements = vec![statement];
    Some(
        match logged_on.filter(|_| view.is_primary(site) || view.writable_source(server).is_some()) {
            Some(primary) => {
                let (stage, site, act) = (Stage::Tables, primary.clone(), Action::RunLogged(statements));
                view.automatic(finding, vec![Step { stage, site, act }])
            }
            None => view.needs_table_write(finding, site, Stage::Tables, statements, Propagation::ByReplication),
        },
    )
}

/// Finds a problem that only setting the password fixes: an authentication plugin that is not loaded, or an expired or
/// different password.
fn password_problem(
    view: &View<'_>,
    site: &SiteName,
    server: &Server,
    login: &AccountSpec,
    account: &Account,
) -> Option<(String, Sql)> {
    let shown = name(&account.user, &account.host);
    let set_password = |how: &str, end: &str| {
        Sql::new(format!("ALTER USER {shown} IDENTIFIED {how} "))
            .password(login.role)
            .then(end)
    };
    if !server.plugins.contains(&account.plugin) {
        let detail = format!(
            "{shown} uses the authentication plugin {}, which is not loaded",
            account.plugin
        );
        return Some((
            detail,
            set_password("WITH caching_sha2_password BY", " PASSWORD EXPIRE NEVER"),
        ));
    }
    if account.expired {
        return Some((
            format!("the password of {shown} has expired"),
            set_password("BY", " PASSWORD EXPIRE NEVER"),
        ));
    }
    let refusal = view.survey.refused.get(&(site.clone(), login.role))?;
    if !was_tried(server, account, refusal) || account.needs_certificate || account.locked {
        return None;
    }
    // Retain the current password, so that clients that still use it can log in.
    let detail = format!("the password of {shown} differs from the one provided: {refusal}");
    Some((detail, set_password("BY", " RETAIN CURRENT PASSWORD")))
}

/// Whether the denied login was checked against this account. The error names the client host, and MySQL uses the
/// account that matches it most specifically. The loopback accounts count as one, because they share a password and
/// `prepare` may connect differently than the sidecar.
fn was_tried(server: &Server, account: &Account, refusal: &str) -> bool {
    let named = refusal.split_once(&format!("'{}'@'", account.user));
    let Some((from, _)) = named.and_then(|(_, rest)| rest.split_once('\'')) else {
        return account.host == "%";
    };
    let allows_login = |host: &str| is_like(host, from) || from == "localhost" && is_loopback(host);
    let closest = server
        .accounts
        .iter()
        .filter(|other| other.user == account.user && allows_login(&other.host))
        .max_by_key(|other| other.host.find(['%', '_']).unwrap_or(usize::MAX));
    closest
        .is_some_and(|closest| closest.host == account.host || is_loopback(&closest.host) && is_loopback(&account.host))
}
