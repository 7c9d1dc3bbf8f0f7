//! Checks the group's three accounts: each needs its minimal privileges, and a host from which it actually connects.

mod passwords;

use bloodraven_health::fitness::rules::has_writing_init_connect;
use bloodraven_reconcile::binary_logs;
use bloodraven_types::sql::{GTID_TAG_PRIVILEGE, KILL_ROLE, PURGE_PRIVILEGES, SESSION_ROLE, quoted};
use bloodraven_types::{SiteName, SiteState, plugin};

use crate::backups::missing_grants;
use crate::facts::{Account, Server};
use crate::finding::Finding;
use crate::mark;
use crate::plan::{Need, Stage};
use crate::role::{AccountSpec, Role};
use crate::sql::Sql;
use crate::survey::{Propagation, View};

/// A schema and the privileges on it.
type Grant = (&'static str, Vec<&'static str>);

/// The privilege needed to alter events that have another definer. `SET_USER_ID` is its name before MySQL 8.2.
const DEFINER_PRIVILEGES: [&str; 2] = ["SET_ANY_DEFINER", "SET_USER_ID"];

/// Lets the controllers list all tables without reading them. Earlier releases did not grant it.
const LIST_TABLES_PRIVILEGE: &str = "SHOW VIEW";

impl Role {
    /// The privileges that this role needs on the server.
    fn required_grants(self, view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Grant> {
        let known = |name: &&str| server.privileges.contains(*name);
        match self {
            Self::Controllers => {
                let mut all = vec![
                    "REPLICATION SLAVE",
                    "REPLICATION CLIENT",
                    "PROCESS",
                    "RELOAD",
                    "EVENT",
                    "SYSTEM_VARIABLES_ADMIN",
                    "SESSION_VARIABLES_ADMIN",
                    "CONNECTION_ADMIN",
                    "REPLICATION_SLAVE_ADMIN",
                    "SERVICE_CONNECTION_ADMIN",
                    "XA_RECOVER_ADMIN",
                    "CLONE_ADMIN",
                    LIST_TABLES_PRIVILEGE,
                ];
                all.extend(DEFINER_PRIVILEGES.into_iter().find(known));
                all.extend(Some(GTID_TAG_PRIVILEGE).filter(known));
                vec![("*", all), ("performance_schema", vec!["SELECT"])]
            }
            Self::Replication => {
                let mut all = vec!["REPLICATION SLAVE", "BACKUP_ADMIN"];
                // With this privilege a login skips `init_connect`, whose write would fail on a read-only donor, and
                // under `SemiSync` would wait for the replica that is logging in.
                all.extend(has_writing_init_connect(&server.settings).then_some("CONNECTION_ADMIN"));
                vec![("*", all)]
            }
            Self::Sidecar => {
                let mut all = vec!["SYSTEM_VARIABLES_ADMIN", "CONNECTION_ADMIN"];
                all.extend(has_admin_port(view, site).then_some("SERVICE_CONNECTION_ADMIN"));
                let mut grants = vec![("*", all), ("bloodraven", vec!["SELECT", "INSERT", "UPDATE"])];
                if binary_logs::is_enabled(view.survey.group) {
                    grants.extend([("*", PURGE_PRIVILEGES.to_vec()), ("performance_schema", vec!["SELECT"])]);
                }
                grants
            }
        }
    }

    /// What an administrator's session could block unless this role can kill it. `None` if the role kills no such session.
    fn blockable_work(self, view: &View<'_>) -> Option<&'static str> {
        match self {
            Self::Controllers => Some("a failover"),
            Self::Sidecar => binary_logs::is_enabled(view.survey.group).then_some("the purge of binary logs"),
            Self::Replication => None,
        }
    }
}

impl AccountSpec {
    /// Whether `account` matches this login.
    fn is_served_by(&self, account: &Account, server: &Server) -> bool {
        if account.user != self.user {
            return false;
        }
        if let Some(from) = &self.from {
            return account.host.eq_ignore_ascii_case(from);
        }
        let is_local = self.role == Role::Sidecar;
        match account.host.as_str() {
            "%" => true,
            // With `skip_name_resolve`, `localhost` matches only the socket. A running sidecar shows that it connects
            // that way.
            "localhost" => is_local && (server.has_sidecar || !server.is_on("skip_name_resolve")),
            "127.0.0.1" | "::1" => is_local,
            host => {
                !server.is_on("skip_name_resolve")
                    || host.starts_with(|c: char| c.is_ascii_hexdigit()) && host.contains(['.', ':'])
            }
        }
    }
}

/// Finds the missing and misconfigured accounts on a server.
pub(crate) fn find_needs(view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Need> {
    let wanted =
        view.survey.accounts.iter().filter(|login| {
            login.role != Role::Sidecar || view.has_lease() || binary_logs::is_enabled(view.survey.group)
        });
    wanted
        .flat_map(|login| {
            let is_usable = |account: &Account| login.is_served_by(account, server);
            if !server.accounts.iter().any(is_usable) {
                return vec![missing_account(view, site, server, login)];
            }
            // Also check the `localhost` account if another one matches, because a sidecar may connect through the
            // socket.
            let is_for_socket = |account: &Account| {
                is_for_any_sidecar(login) && account.user == login.user && account.host == "localhost"
            };
            server
                .accounts
                .iter()
                .filter(|account| is_usable(account) || is_for_socket(account))
                .flat_map(|account| account_problems(view, site, server, login, account))
                .collect()
        })
        .collect()
}

/// Whether this is the sidecar's login and no host was specified for it.
fn is_for_any_sidecar(login: &AccountSpec) -> bool {
    login.role == Role::Sidecar && login.from.is_none()
}

fn is_loopback(host: &str) -> bool {
    ["localhost", "127.0.0.1", "::1"].contains(&host)
}

fn name(user: &str, host: &str) -> String {
    format!("{}@{}", quoted(user), quoted(host))
}

/// The hosts for which to create a login's accounts: the specified host, or a default.
///
/// A sidecar runs next to its server, and nothing else should use its account. It connects through the socket, which is
/// `localhost` regardless of `skip_name_resolve`, or over TCP from 127.0.0.1, which is `localhost` only without that
/// option. A connection to `admin_address` comes from that address, which is not known here. A sidecar that connects by
/// host name comes from its pod's address; if the sidecars of other sites do so, this one gets the same host pattern.
fn account_hosts(view: &View<'_>, site: &SiteName, login: &AccountSpec) -> Vec<String> {
    match &login.from {
        Some(from) => vec![from.clone()],
        None if is_for_any_sidecar(login) && !has_admin_port(view, site) => match remote_sidecar_host(view, login) {
            Some(host) => vec![host],
            None => ["localhost", "127.0.0.1"].map(str::to_owned).into(),
        },
        None => vec!["%".to_owned()],
    }
}

/// The host pattern that admits a running sidecar that connects from outside its server's host, judged by its session
/// or else by its accounts. A host without a wildcard is specific to one site and is skipped.
fn remote_sidecar_host(view: &View<'_>, login: &AccountSpec) -> Option<String> {
    let mut running = view.survey.servers.values().filter(|server| server.has_sidecar);
    running.find_map(|server| {
        let from = server.sidecar_from.as_deref();
        let is_beside = match from {
            Some(from) => is_loopback(from),
            None => hosts(server, login).iter().any(|host| is_loopback(host)),
        };
        if is_beside {
            return None;
        }
        let allows_login = |account: &&Account| {
            login.is_served_by(account, server)
                && account.host.contains('%')
                && from.is_none_or(|from| is_like(&account.host, from))
        };
        let usable = server.accounts.iter().filter(allows_login);
        // MySQL uses the account with the most specific host.
        let closest = usable.max_by_key(|account| account.host.find('%'));
        closest.map(|account| account.host.clone())
    })
}

fn hosts(server: &Server, login: &AccountSpec) -> Vec<String> {
    let own = server.accounts.iter().filter(|account| account.user == login.user);
    own.map(|account| account.host.clone()).collect()
}

/// Whether a sidecar that connects by host name would be denied: it comes from its pod's address, but the accounts are
/// for loopback only.
pub(crate) fn refuses_remote_sidecar(view: &View<'_>, site: &SiteName, server: &Server) -> bool {
    let mut logins = view.survey.accounts.iter();
    logins.find(|login| is_for_any_sidecar(login)).is_some_and(|login| {
        let mut hosts = hosts(server, login);
        if hosts.is_empty() {
            hosts = account_hosts(view, site, login);
        }
        hosts.iter().all(|host| is_loopback(host))
    })
}

fn missing_account(view: &View<'_>, site: &SiteName, server: &Server, login: &AccountSpec) -> Need {
    let others: Vec<&Account> = server
        .accounts
        .iter()
        .filter(|other| other.user == login.user)
        .collect();
    let accounts: Vec<String> = account_hosts(view, site, login)
        .into_iter()
        .filter(|host| !others.iter().any(|other| other.host.eq_ignore_ascii_case(host)))
        .map(|host| name(&login.user, &host))
        .collect();
    let others: Vec<String> = others.into_iter().map(|other| name(&other.user, &other.host)).collect();
    let others = if others.is_empty() {
        String::new()
    } else {
        let why = if server.is_on("skip_name_resolve") {
            "skip_name_resolve is ON, so host names do not match TCP connections"
        } else {
            "its host does not match the client address"
        };
        format!("; {} is not sufficient: {why}", others.join(", "))
    };
    let (role, wanted) = (login.role.as_str(), accounts.join(" and "));
    let finding = Finding::error(format!("missing account {wanted} for the {role}{others}")).at_site(site);
    if !login.has_password {
        return missing_password_need(view, finding, login.role);
    }
    let grants = login.role.required_grants(view, site, server);
    // Only with this Secret are the controllers known to use TLS.
    let is_verified = (view.survey.group.spec.credentials.as_ref()).is_some_and(|own| own.mysql_ca_secret.is_some());
    let requires_tls = is_verified && login.role != Role::Sidecar;
    let statements = accounts.iter().flat_map(|account| {
        let create = Sql::new(format!(
            "CREATE USER IF NOT EXISTS {account} IDENTIFIED WITH caching_sha2_password BY "
        ))
        .password(login.role)
        .then(if requires_tls {
            " REQUIRE SSL PASSWORD EXPIRE NEVER"
        } else {
            " PASSWORD EXPIRE NEVER"
        });
        let grants = grants
            .iter()
            .map(move |(schema, privileges)| grant_statement(schema, privileges, account));
        let mark = (login.role == Role::Controllers).then(|| mark::statement(account, &view.survey.group.key));
        let role = login.role.blockable_work(view).map(|_| kill_role_statements(account));
        let default_role = (login.role == Role::Controllers).then(|| session_role_statements(account));
        std::iter::once(create)
            .chain(mark)
            .chain(grants)
            .chain(role.into_iter().chain(default_role).flatten())
    });
    view.needs_table_write(
        finding,
        site,
        Stage::Tables,
        statements.collect(),
        Propagation::ByReplication,
    )
}

fn has_admin_port(view: &View<'_>, site: &SiteName) -> bool {
    view.survey
        .group
        .site(site)
        .is_some_and(|spec| spec.admin_port.is_some())
}

fn missing_password_need(view: &View<'_>, finding: Finding, role: Role) -> Need {
    let fix = format!(
        "{}, where SECRET holds the account's password",
        plugin!(
            view.survey.group.key,
            "prepare",
            "--account",
            format!("{}=SECRET", role.as_str())
        )
    );
    Need::manual(finding.with_fix(fix))
}

fn grant_statement(schema: &str, privileges: &[&str], account: &str) -> Sql {
    let place = if schema == "*" {
        "*.*".to_owned()
    } else {
        format!("{schema}.*")
    };
    Sql::new(format!("GRANT {} ON {place} TO {account}", privileges.join(", ")))
}

/// Grants the role without making it a default role, so that drains and fences still spare administrators.
fn kill_role_statements(account: &str) -> Vec<Sql> {
    vec![
        Sql::new(format!("CREATE ROLE IF NOT EXISTS {KILL_ROLE}")),
        grant_statement("*", &["CONNECTION_ADMIN", "SYSTEM_USER"], KILL_ROLE),
        Sql::new(format!("GRANT {KILL_ROLE} TO {account}")),
    ]
}

fn session_role_statements(account: &str) -> Vec<Sql> {
    vec![
        Sql::new(format!("CREATE ROLE IF NOT EXISTS {SESSION_ROLE}")),
        Sql::new(format!("GRANT {SESSION_ROLE} TO {account}")),
        Sql::new(format!("SET DEFAULT ROLE {SESSION_ROLE} TO {account}")),
    ]
}

/// Finds the problems of an existing account.
fn account_problems(
    view: &View<'_>,
    site: &SiteName,
    server: &Server,
    login: &AccountSpec,
    account: &Account,
) -> Vec<Need> {
    let shown = name(&account.user, &account.host);
    let change = |finding: Finding, statements: Vec<Sql>| {
        view.needs_table_write(
            finding.at_site(site),
            site,
            Stage::Tables,
            statements,
            Propagation::ByReplication,
        )
    };
    let alter = |what: &str| vec![Sql::new(format!("ALTER USER {shown} {what}"))];
    let mut found = Vec::new();
    for (schema, privileges) in login.role.required_grants(view, site, server) {
        let lacks: Vec<&str> = privileges
            .into_iter()
            .filter(|privilege| !account.has_privilege(schema, privilege))
            .collect();
        if !lacks.is_empty() {
            let place = if schema == "*" {
                String::new()
            } else {
                format!(" on the schema {schema}")
            };
            let detail = format!(
                "account {shown} for the {} lacks {}{place}",
                login.role.as_str(),
                lacks.join(", ")
            );
            let finding = match lacks.as_slice() {
                [LIST_TABLES_PRIVILEGE] | [LIST_TABLES_PRIVILEGE, GTID_TAG_PRIVILEGE] => Finding::note(format!(
                    "{detail}, so a reclone may not find every table that it would leave empty"
                )),
                [GTID_TAG_PRIVILEGE] => {
                    Finding::note(format!("{detail}, so a reclone cannot discard GTIDs that have a tag"))
                }
                _ => Finding::error(detail),
            };
            found.push(change(finding, vec![grant_statement(schema, &lacks, &shown)]));
        }
    }
    if login.role == Role::Replication && view.survey.group.status.backup.is_some() {
        found.extend(missing_grants(account, &shown).map(|(finding, grant)| change(finding, vec![grant])));
    }
    if login.role == Role::Controllers && !account.is_marked {
        let detail = format!("{shown} has no group mark, so nothing identifies the server as this group's");
        found.push(change(
            Finding::warning(detail),
            vec![mark::statement(&shown, &view.survey.group.key)],
        ));
    }
    if let Some(work) = login.role.blockable_work(view).filter(|_| !account.has_kill_role) {
        let detail = format!("{shown} lacks the role {KILL_ROLE}, so a backup that runs as root can block {work}");
        found.push(change(Finding::warning(detail), kill_role_statements(&shown)));
    }
    if login.role == Role::Controllers && view.survey.group.spec.wait_count().is_some() && !account.has_default_role {
        let detail = format!(
            "{shown} has no default role, so an account change that waits for a lost replica keeps the wait count from being lowered"
        );
        found.push(change(Finding::warning(detail), session_role_statements(&shown)));
    }
    if account.locked {
        found.push(change(
            Finding::error(format!("{shown} is locked")),
            alter("ACCOUNT UNLOCK"),
        ));
    }
    if account.needs_certificate {
        found.push(Need::manual(
            client_certificate_finding(view, site, server, login, &shown).at_site(site),
        ));
    }
    if account.expires && !account.expired {
        let detail = format!("the password of {shown} has an expiry date, after which every login is denied");
        found.push(change(Finding::warning(detail), alter("PASSWORD EXPIRE NEVER")));
    }
    found.extend(passwords::find_need(view, site, server, login, account));
    found
}

/// The finding for an account that requires a client certificate. `prepare` and `doctor` have no certificate to test it
/// with, so they rely on whether its users are connected.
fn client_certificate_finding(
    view: &View<'_>,
    site: &SiteName,
    server: &Server,
    login: &AccountSpec,
    shown: &str,
) -> Finding {
    let (is_shown, by_whom, fix) = match login.role {
        Role::Controllers => (
            are_controllers_connected(view, site),
            "the controllers are logged in",
            "provide a Secret with a client certificate: helm upgrade … --set mysql.tls.clientSecret=SECRET; without \
             Helm, set mysql.tls.cert-file and mysql.tls.key-file"
                .to_owned(),
        ),
        Role::Replication => {
            let mut channels = view
                .survey
                .servers
                .values()
                .flat_map(|server| &server.settings.channels);
            let fix = "on each replica without a certificate: STOP REPLICA IO_THREAD; CHANGE REPLICATION SOURCE TO \
                 SOURCE_SSL = 1, SOURCE_SSL_CERT = 'FILE', SOURCE_SSL_KEY = 'FILE'; START REPLICA IO_THREAD";
            let is_shown = channels.clone().next().is_some() && channels.all(|channel| channel.has_certificate);
            (is_shown, "each replica has one", fix.to_owned())
        }
        Role::Sidecar => (
            server.has_sidecar,
            "the sidecar is logged in",
            format!(
                "set the sidecar's sidecar.tls.cert-file and sidecar.tls.key-file; a socket connection cannot present \
                 a certificate, so in that case: ALTER USER {shown} REQUIRE NONE"
            ),
        ),
    };
    let requirement = format!("{shown} requires a client certificate (REQUIRE X509)");
    if is_shown {
        Finding::note(format!("{requirement}, and {by_whom}"))
    } else {
        Finding::warning(format!("{requirement}, and it could not be confirmed that {by_whom}")).with_fix(fix)
    }
}

/// Whether the controllers are logged in at a site.
fn are_controllers_connected(view: &View<'_>, site: &SiteName) -> bool {
    let mut sites = view.survey.group.status.sites.iter();
    let status = sites.find(|status| status.name == site.as_str());
    view.survey.is_managed
        && status.is_some_and(|status| match status.state {
            SiteState::Writable | SiteState::ReadOnly => true,
            SiteState::Unknown | SiteState::Unreachable | SiteState::Saturated => false,
        })
}

/// Whether the server accepts this login only with a client certificate.
pub(crate) fn requires_certificate(login: &AccountSpec, server: &Server) -> bool {
    let mut usable = server
        .accounts
        .iter()
        .filter(|account| login.is_served_by(account, server));
    usable.clone().next().is_some() && usable.all(|account| account.needs_certificate)
}

/// Whether an account's host pattern, which may contain `LIKE` wildcards, matches `host`.
fn is_like(pattern: &str, host: &str) -> bool {
    if let Some(rest) = pattern.strip_prefix('%') {
        let mut ends = host.char_indices().map(|(at, _)| at).chain([host.len()]);
        return ends.any(|at| host.get(at..).is_some_and(|end| is_like(rest, end)));
    }
    let (mut pattern, mut host) = (pattern.chars(), host.chars());
    match (pattern.next(), host.next()) {
        (None, None) => true,
        (Some(one), Some(other)) => {
            (one == '_' || one.eq_ignore_ascii_case(&other)) && is_like(pattern.as_str(), host.as_str())
        }
        (Some(_), None) | (None, Some(_)) => false,
    }
}
