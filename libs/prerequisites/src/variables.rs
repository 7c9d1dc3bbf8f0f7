//! Checks the server variables and plugins that failover depends on.

use bloodraven_types::SiteName;
use bloodraven_types::enums::Durability;

use crate::facts::Server;
use crate::finding::{Finding, Severity};
use crate::plan::{Action, Need, Stage, Step};
use crate::sql::Sql;
use crate::survey::{Propagation, View};

/// The maximum `replica_net_timeout`.
const MAX_NET_TIMEOUT_SECONDS: u32 = 10;
/// Makes a replica commit in its source's order. The applier must be stopped to change this variable or [`PARALLEL_TYPE`].
const COMMIT_ORDER: &str = "replica_preserve_commit_order";
/// Selects how a replica decides which transactions to apply in parallel. MySQL 9.x no longer offers a choice.
const PARALLEL_TYPE: &str = "replica_parallel_type";

/// How a setting is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ApplyMode {
    /// `SET PERSIST`: takes effect immediately and survives restarts.
    Persist,
    /// `SET PERSIST_ONLY`: takes effect at the next start.
    NextStart,
    /// Only through this line in the server's configuration file.
    Configuration(&'static str),
}

struct RequiredSetting {
    name: &'static str,
    value: &'static str,
    severity: Severity,
    how: ApplyMode,
    why: &'static str,
}

const REQUIRED_SETTINGS: [RequiredSetting; 8] = [
    RequiredSetting {
        name: "log_bin",
        value: "ON",
        severity: Severity::Error,
        // No value is given, because it would set the base name of the log files.
        how: ApplyMode::Configuration("log_bin"),
        why: "no other site can replicate from this server",
    },
    RequiredSetting {
        name: "log_replica_updates",
        value: "ON",
        severity: Severity::Error,
        how: ApplyMode::Configuration("log_replica_updates = ON"),
        why: "replicated transactions are not written to the binary log, so no site could replicate from this server \
             after a promotion",
    },
    RequiredSetting {
        name: "binlog_format",
        value: "ROW",
        severity: Severity::Error,
        how: ApplyMode::Persist,
        why: "statement-based replication may produce different results on other sites",
    },
    RequiredSetting {
        name: "sync_binlog",
        value: "1",
        severity: Severity::Warning,
        how: ApplyMode::Persist,
        why: "a power failure can lose acknowledged writes",
    },
    RequiredSetting {
        name: "innodb_flush_log_at_trx_commit",
        value: "1",
        severity: Severity::Warning,
        how: ApplyMode::Persist,
        why: "a power failure can lose acknowledged writes",
    },
    RequiredSetting {
        name: COMMIT_ORDER,
        value: "ON",
        severity: Severity::Warning,
        how: ApplyMode::Persist,
        why: "a replica can expose states that never existed on its source, and can have gaps after a crash",
    },
    RequiredSetting {
        name: "relay_log_recovery",
        value: "ON",
        severity: Severity::Warning,
        how: ApplyMode::NextStart,
        why: "after a crash, replication may stop at a corrupt relay log",
    },
    RequiredSetting {
        name: "replica_net_timeout",
        value: "10",
        severity: Severity::Warning,
        how: ApplyMode::Persist,
        why: "an emergency failover waits until the replica times out on its unresponsive source",
    },
];

/// Finds the settings and plugins that differ from the requirements.
pub(crate) fn find_needs(view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Need> {
    let mut found: Vec<Need> = REQUIRED_SETTINGS
        .iter()
        .filter(|wanted| !is_satisfied(server, wanted))
        .map(|wanted| setting_need(view, site, server, wanted))
        .collect();
    found.extend(check_event_scheduler(view, site, server));
    found.extend(check_admin_address(view, site, server));
    found.extend(check_plugins(view, site, server));
    found.extend(check_starts_read_only(view, site, server));
    found
}

fn is_satisfied(server: &Server, wanted: &RequiredSetting) -> bool {
    let value = server.variable(wanted.name);
    if wanted.name == "replica_net_timeout" {
        return value
            .parse::<u32>()
            .is_ok_and(|seconds| seconds <= MAX_NET_TIMEOUT_SECONDS);
    }
    if wanted.name == COMMIT_ORDER && is_parallel_by_schema(server) {
        return false;
    }
    value.eq_ignore_ascii_case(wanted.value)
}

/// Whether the replica parallelizes by schema, the default before MySQL 8.0.27. A multithreaded replica that preserves
/// commit order cannot start in that mode.
fn is_parallel_by_schema(server: &Server) -> bool {
    server.variable(PARALLEL_TYPE) == "DATABASE"
}

fn setting_need(view: &View<'_>, site: &SiteName, server: &Server, wanted: &RequiredSetting) -> Need {
    let RequiredSetting { name, value, why, .. } = wanted;
    let mut current = format!("{name} is {}", server.variable(name));
    if *name == COMMIT_ORDER && is_parallel_by_schema(server) {
        current.push_str(&format!(" and {PARALLEL_TYPE} is DATABASE"));
    }
    let finding = Finding::new(wanted.severity, format!("{current}: {why}")).at_site(site);
    match wanted.how {
        ApplyMode::Configuration(line) => Need::manual(finding.with_fix(option_file_fix(line))),
        ApplyMode::NextStart if server.persisted.get(*name).is_some_and(|kept| kept == value) => Need::manual(
            Finding::note(format!("{current} until the server is restarted"))
                .at_site(site)
                .with_fix("no action needed; the setting takes effect at the next restart"),
        ),
        ApplyMode::NextStart => view.automatic(
            finding,
            vec![run(
                Stage::Boot,
                site,
                vec![Sql::new(format!("SET PERSIST_ONLY {name} = {value}"))],
            )],
        ),
        ApplyMode::Persist => {
            let set = Sql::new(format!("SET PERSIST {name} = {value}"));
            let statements = if *name == COMMIT_ORDER {
                commit_order_statements(server, set)
            } else {
                vec![set]
            };
            view.automatic(finding, vec![run(Stage::Settings, site, statements)])
        }
    }
}

fn commit_order_statements(server: &Server, set: Sql) -> Vec<Sql> {
    let applies = server.channels.iter().any(|channel| channel.applies);
    let by_schema = is_parallel_by_schema(server);
    let statements = [
        applies.then(|| Sql::new("STOP REPLICA SQL_THREAD")),
        by_schema.then(|| Sql::new(format!("SET PERSIST {PARALLEL_TYPE} = LOGICAL_CLOCK"))),
        Some(set),
        applies.then(|| Sql::new("START REPLICA SQL_THREAD")),
    ];
    statements.into_iter().flatten().collect()
}

pub(crate) fn run(stage: Stage, site: &SiteName, statements: Vec<Sql>) -> Step {
    Step {
        stage,
        site: site.clone(),
        act: Action::Run(statements),
    }
}

/// The commands that restart a server.
pub(crate) const RESTART_COMMANDS: &str =
    "systemctl restart mysqld (on Debian and Ubuntu: mysql), or kubectl delete pod POD";

/// The fix for settings that can be changed only in the server's configuration file.
pub(crate) fn option_file_fix(lines: &str) -> String {
    format!("add {lines} to [mysqld] in the server's configuration file and restart it: {RESTART_COMMANDS}")
}

/// Checks the event scheduler, which runs the guard. Enabling it also runs the application's events on the primary.
fn check_event_scheduler(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    if !view.has_lease() || server.is_on("event_scheduler") {
        return None;
    }
    if server.variable("event_scheduler") == "DISABLED" {
        let detail = "event_scheduler is DISABLED: the guard cannot run";
        return Some(Need::manual(
            Finding::error(detail)
                .at_site(site)
                .with_fix(option_file_fix("event_scheduler = ON")),
        ));
    }
    let others = match server.enabled_events {
        0 => String::new(),
        count => format!("; enabling it also starts {count} application events"),
    };
    let finding = Finding::error(format!("event_scheduler is OFF: the guard does not run{others}")).at_site(site);
    let set = vec![Sql::new("SET PERSIST event_scheduler = ON")];
    Some(view.automatic(finding, vec![run(Stage::Settings, site, set)]))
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

/// A plugin's name and library file.
type Plugin = (&'static str, &'static str);

const CLONE: Plugin = ("clone", "mysql_clone.so");
/// The semi-synchronous replication plugins, each paired with its equivalent from before MySQL 8.0.26.
const SEMI_SYNC: [(Plugin, Plugin); 2] = [
    (
        ("rpl_semi_sync_source", "semisync_source.so"),
        ("rpl_semi_sync_master", "semisync_master.so"),
    ),
    (
        ("rpl_semi_sync_replica", "semisync_replica.so"),
        ("rpl_semi_sync_slave", "semisync_slave.so"),
    ),
];

fn check_plugins(view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Need> {
    let is_loaded = |(name, _): &Plugin| server.plugins.contains(*name);
    let why = "the site cannot be recloned if it diverges or falls too far behind";
    let mut missing: Vec<_> = (!is_loaded(&CLONE))
        .then_some((CLONE, Severity::Warning, why))
        .into_iter()
        .collect();
    if view.survey.group.spec.durability == Durability::SemiSync {
        // If one old plugin is loaded, install the other old one, so that the server uses one set of variable names.
        let has_old = SEMI_SYNC.iter().any(|(_, old)| is_loaded(old));
        let lacks = SEMI_SYNC.iter().filter(|(new, old)| !is_loaded(new) && !is_loaded(old));
        let wanted = lacks.map(|(new, old)| if has_old { *old } else { *new });
        missing.extend(wanted.map(|plugin| (plugin, Severity::Error, "spec.durability is SemiSync")));
    }
    missing
        .into_iter()
        .map(|((name, library), severity, why)| {
            let finding = Finding::new(severity, format!("the plugin {name} is not loaded: {why}")).at_site(site);
            let install = Sql::new(format!("INSTALL PLUGIN {name} SONAME '{library}'"));
            view.needs_table_write(finding, site, Stage::Tables, vec![install], Propagation::Never)
        })
        .collect()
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
            "start the site's sidecar and the controllers, which make the primary writable after each restart; then \
             kubectl bloodraven prepare {}",
            view.survey.group.key.name
        );
        return Some(Need::manual(finding.with_fix(fix)));
    }
    let set = vec![Sql::new("SET PERSIST_ONLY super_read_only = ON")];
    Some(view.automatic(finding, vec![run(Stage::Boot, site, set)]))
}
