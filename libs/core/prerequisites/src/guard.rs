//! Checks a server's sidecar, and the guard inside the server.
//!
//! A new guard knows of no lease, so it fences a writable server as soon as no sidecar holds the lock. It is therefore
//! installed on the primary last, and only while a sidecar is running. On the other sites it is installed while
//! only administrators can write: `prepare` holds the sidecar's lock or, if the sidecar is running, takes the server
//! offline as for a clone.

use bloodraven_types::{SiteName, kubectl, plugin};

use crate::accounts;
use crate::facts::Server;
use crate::finding::Finding;
use crate::plan::{Action, Need, Stage, Step};
use crate::sql::Sql;
use crate::survey::{Propagation, View};
use crate::variables::run;

/// The SQL file that installs the guard.
const GUARD_SQL: &str = include_str!("../../../../bins/sidecar/guard.sql");

/// Finds the problems of the sidecar and the guard.
pub(crate) fn find_needs(view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Need> {
    let mut found: Vec<Need> = check_replica_fenced(view, site, server).into_iter().collect();
    if !view.has_lease() {
        return found;
    }
    let group = &view.survey.group.key.name;
    found.extend(find_guard_needs(view, site, server));
    if !server.has_sidecar {
        let detail =
            "no sidecar holds its lock on the server, so the site can neither keep the write lease nor be promoted";
        let mut fix = format!(
            "start bloodraven-sidecar next to the server; if it is already running, check its log for the error ({}; group \
             {group}, site {site})",
            kubectl!(view.survey.group.key.namespace, "logs", "POD", "--all-containers")
        );
        if accounts::refuses_remote_sidecar(view, site, server) {
            fix.push_str(&format!(
                ". A sidecar that connects by host name, rather than the socket or 127.0.0.1, needs an account for \
                 its pod's address: {}",
                plugin!(view.survey.group.key, "prepare", "--from", "sidecar=ADDRESS")
            ));
        }
        found.push(Need::manual(Finding::error(detail).at_site(site).with_fix(fix)));
    }
    found
}

/// Finds what installs or replaces the guard, or completes a replacement that was interrupted.
pub(crate) fn find_guard_needs(
    view: &View<'_>,
    site: &SiteName,
    server: &Server,
) -> impl Iterator<Item = Need> + use<> {
    check_guard(view, site, server)
        .into_iter()
        .chain(check_offline_mode(view, site, server))
}

/// Reports a fenced replica that is still offline. Fencing preserves `offline_mode`, so nothing else clears it after an
/// interrupted [`Action::RunOffline`]. A persisted value is an administrator's choice.
fn check_offline_mode(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    let is_persisted = server.persisted.get("offline_mode").is_some_and(|value| value == "ON");
    if view.is_primary(site) || !server.is_fenced() || !server.is_on("offline_mode") || is_persisted {
        return None;
    }
    let finding = Finding::warning("offline_mode is ON, so the replica refuses its clients").at_site(site);
    // A clone that has started since the server was inspected needs `offline_mode`.
    let clear =
        Sql::new("SET GLOBAL offline_mode = @@GLOBAL.offline_mode AND IS_USED_LOCK('bloodraven.clone') IS NOT NULL");
    Some(view.automatic(finding, vec![run(Stage::Settings, site, vec![clear])]))
}

fn check_guard(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    let detail = match &server.guard {
        None => "the guard is not installed, so nothing fences the server if its sidecar is lost",
        Some(guard) if !guard.enabled => "the guard is disabled",
        Some(guard) if without_comments(&guard.body) != without_comments(body()) => "the guard is from another release",
        Some(_)
            if !server.is_fenced()
                && server.has_sidecar
                && !server.guard_watches
                && server.is_on("event_scheduler") =>
        {
            let fix = "SET GLOBAL event_scheduler = OFF, GLOBAL event_scheduler = ON";
            let finding = Finding::error("the guard is installed but not running").at_site(site);
            return Some(Need::manual(finding.with_fix(fix)));
        }
        Some(_) => return None,
    };
    let finding = Finding::error(detail).at_site(site);
    if view.is_primary(site) && !server.is_fenced() {
        if !server.has_sidecar {
            let fix = format!(
                "start bloodraven-sidecar next to the server first, or the guard would stop writes within a second; then {}",
                plugin!(view.survey.group.key, "prepare")
            );
            return Some(Need::manual(finding.with_fix(fix)));
        }
        return Some(view.automatic(finding, vec![run(Stage::Guard, site, statements())]));
    }
    if !view.is_primary(site) && server.is_fenced() && server.has_sidecar {
        let step = Step {
            stage: Stage::Tables,
            site: site.clone(),
            act: Action::RunOffline(statements()),
        };
        return Some(view.automatic(finding, vec![step]));
    }
    Some(view.needs_table_write(finding, site, Stage::Tables, statements(), Propagation::Never))
}

/// Reports a site other than the primary that is not fenced.
fn check_replica_fenced(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    if view.primary.is_none() || view.is_primary(site) || server.is_fenced() {
        return None;
    }
    let finding = Finding::error("the server accepts writes but is not the primary").at_site(site);
    let fence = vec![Sql::new("SET GLOBAL super_read_only = ON")];
    Some(view.automatic(finding, vec![run(Stage::Settings, site, fence)]))
}

/// Splits the guard's file into statements, as the `mysql` client does.
pub fn statements() -> Vec<Sql> {
    let (plain, _) = GUARD_SQL.split_once("DELIMITER $$").unwrap_or((GUARD_SQL, ""));
    let is_statement = |text: &&str| text.lines().any(|line| !line.is_empty() && !line.starts_with("--"));
    let plain = plain.split(";\n").filter(is_statement).map(|text| {
        let lines: Vec<&str> = text
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with("--"))
            .collect();
        Sql::new(lines.join("\n"))
    });
    let event = Sql::new(event()).with_display_text(
        "CREATE DEFINER = 'bloodraven_guard'@'localhost' EVENT bloodraven.lease_guard … (guard.sql of the sidecar)",
    );
    plain.chain([event]).collect()
}

/// The statement that creates the event.
fn event() -> &'static str {
    let (_, event) = GUARD_SQL.split_once("DELIMITER $$").unwrap_or(("", GUARD_SQL));
    event.split_once("$$").map_or(event, |(event, _)| event)
}

/// The event's body, as the server stores it.
fn body() -> &'static str {
    event().split_once(" DO\n").map_or("", |(_, body)| body)
}

/// Normalizes SQL for comparison, because some clients strip comments and others do not.
fn without_comments(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with("--"));
    lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file's header points to `prepare`. Its manual procedure unfences a replica only under the lock that keeps
    /// the guard and the sidecar from acting, and fences it again on any failure.
    #[test]
    fn the_file_documents_a_safe_installation() {
        let (advice, _) = GUARD_SQL.split_once("SET SESSION").unwrap();
        assert!(advice.contains("kubectl bloodraven prepare"), "{advice}");
        let opened = advice.find("super_read_only = OFF").unwrap();
        let (before, after) = advice.split_at(opened);
        assert!(before.contains("GET_LOCK('bloodraven.lease', 0)"), "{advice}");
        assert!(
            after.contains("|| mysql --execute \"SET GLOBAL super_read_only = ON\""),
            "{advice}"
        );
    }

    /// Before MySQL 9.2, a stored program caches the first result of `IS_USED_LOCK() IS NULL`. A guard that used that
    /// form would never see its lock released. spec: X-LEASE-03
    #[test]
    fn the_guard_rechecks_whether_a_lock_is_free() {
        let keeps = |rest: &str| rest.split_once(')').is_some_and(|(_, rest)| rest.starts_with(" IS"));
        let body = without_comments(body());
        assert!(!body.split("IS_USED_LOCK(").skip(1).any(keeps), "{body}");
    }

    /// The file splits into its statements with the event intact, and comparing bodies ignores comments.
    #[test]
    fn the_file_splits_into_statements() {
        let all = statements();
        let (event, others) = all.split_last().unwrap();
        let sent = event.text(|_| None).unwrap();
        assert!(
            sent.trim_start().starts_with("-- It starts") && sent.trim_end().ends_with("END"),
            "{sent}"
        );
        assert_eq!(others.len(), 7, "{others:#?}");
        assert!(
            others.iter().all(|sql| !sql.display_text().contains("--")),
            "{others:#?}"
        );
        assert!(body().starts_with("guard: BEGIN"), "{}", body());
        let stripped: String = body()
            .lines()
            .filter(|line| !line.trim().starts_with("--"))
            .collect::<Vec<_>>()
            .join("\n ");
        assert_eq!(without_comments(&stripped), without_comments(body()));
    }
}
