//! Checks how a server starts: its administrative port, the clone plugin, `super_read_only`, and the size of its binary log files.

use bloodraven_types::{SiteName, plugin};

use crate::facts::Server;
use crate::finding::Finding;
use crate::plan::{Action, Need, Stage, Step};
use crate::sql::Sql;
use crate::survey::{Propagation, View};

/// Finds the startup options and plugins that differ from the requirements.
pub(crate) fn find_needs(view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Need> {
    let checks = [
        check_admin_address,
        check_clone_plugin,
        check_starts_read_only,
        check_log_size,
    ];
    checks.iter().filter_map(|check| check(view, site, server)).collect()
}

pub(crate) fn run(stage: Stage, site: &SiteName, statements: Vec<Sql>) -> Step {
    Step {
        stage,
        site: site.clone(),
        act: Action::Run(statements),
    }
}

/// The commands that restart a server.
pub(crate) const RESTART_COMMANDS: &str = "systemctl restart mysqld (on Debian and Ubuntu: mysql), or delete its pod";

/// The fix for settings that can be changed only in the server's configuration file.
pub(crate) fn option_file_fix(lines: &str) -> String {
    format!("add {lines} to [mysqld] in the server's configuration file and restart it: {RESTART_COMMANDS}")
}

fn check_admin_address(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    let spec = view.survey.group.site(site)?;
    if !server.variable("admin_address").is_empty() {
        return None;
    }
    let Some(port) = spec.admin_port else {
        let detail =
            "admin_address is not set, so the controllers cannot connect when the server runs out of connections";
        let fix = format!(
            "{}; then set the site's adminPort in the group",
            option_file_fix(
                "admin_address = the server's own address (MySQL does not accept *) and admin_port = 33062"
            )
        );
        return Some(Need::manual(Finding::note(detail).at_site(site).with_fix(fix)));
    };
    let detail = format!(
        "the site has adminPort {port}, but the server has no admin_address, so the controllers cannot connect"
    );
    let fix = option_file_fix(&format!("admin_address and admin_port = {port}"));
    Some(Need::manual(Finding::error(detail).at_site(site).with_fix(fix)))
}

fn check_clone_plugin(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    (!server.plugins.contains("clone")).then(|| {
        let detail =
            "the plugin clone is not loaded: the site cannot be recloned if it diverges or falls too far behind";
        let install = vec![Sql::new("INSTALL PLUGIN clone SONAME 'mysql_clone.so'")];
        view.needs_table_write(
            Finding::warning(detail).at_site(site),
            site,
            Stage::Tables,
            install,
            Propagation::Never,
        )
    })
}

/// A replica that connects makes its source read the current file from the start. A size that somebody has chosen stays.
fn check_log_size(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    (server.origins.get("max_binlog_size")? == "COMPILED").then(|| {
        let detail = "max_binlog_size is 1 GiB, so the first commit after a failover to this site can wait for seconds";
        let set = vec![Sql::new("SET PERSIST max_binlog_size = 67108864")];
        view.automatic(
            Finding::note(detail).at_site(site),
            vec![run(Stage::Settings, site, set)],
        )
    })
}

/// Checks that the server starts read-only: a former primary that restarts must not accept writes before the
/// controllers have probed it. The current primary gets this setting only once controllers are running to make it
/// writable again. They do that only if it has a sidecar, which also lets the same run install the guard.
fn check_starts_read_only(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    let name = "super_read_only";
    let origin = server.origins.get(name).map_or("", String::as_str);
    let from_file = !matches!(origin, "COMPILED" | "DYNAMIC" | "PERSISTED" | "") && server.is_on(name);
    if server.persisted.get(name).is_some_and(|kept| kept == "ON") || from_file {
        return None;
    }
    let finding = if origin == "DYNAMIC" {
        Finding::note(
            "cannot determine whether the server starts read-only, because super_read_only was changed at runtime",
        )
        .at_site(site)
    } else {
        Finding::warning("the server accepts writes as soon as it starts, even if another site is the primary")
            .at_site(site)
    };
    let is_opened_again = view.survey.is_managed && (server.has_sidecar || !view.has_lease());
    if view.primary.is_none() || view.is_primary(site) && !is_opened_again {
        let fix = format!(
            "start the site's sidecar and the controllers, which make the primary writable after each restart; then {}",
            plugin!(view.survey.group.key, "prepare")
        );
        return Some(view.manual_given_primary(finding, fix));
    }
    let set = vec![Sql::new("SET PERSIST_ONLY super_read_only = ON")];
    Some(view.automatic(finding, vec![run(Stage::Boot, site, set)]))
}
