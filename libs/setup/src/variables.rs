//! Settings that a failover leans on.

use bloodraven_types::SiteName;
use bloodraven_types::words::Durability;

use crate::facts::Server;
use crate::finding::{Finding, Severity};
use crate::plan::{Act, Need, Stage, Step};
use crate::sql::Sql;
use crate::survey::{Copies, View};

/// The longest `replica_net_timeout`, in seconds.
const NET_TIMEOUT: u32 = 10;
/// Whether a replica commits in its source's order. The applier has to stand still while this is changed, or how it works in parallel.
const COMMIT_ORDER: &str = "replica_preserve_commit_order";
/// By what a replica tells what it may apply at the same time. Servers of 9.x no longer have a choice.
const PARALLEL: &str = "replica_parallel_type";

/// How a setting comes about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum How {
    /// At once, and for every later start.
    Persist,
    /// From the next start on.
    NextStart,
    /// In the server's configuration file alone, by this line.
    Configuration(&'static str),
}

struct Wanted {
    name: &'static str,
    value: &'static str,
    severity: Severity,
    how: How,
    why: &'static str,
}

const WANTED: [Wanted; 8] = [
    Wanted {
        name: "log_bin",
        value: "ON",
        severity: Severity::Error,
        // A value would be the name of the files.
        how: How::Configuration("log_bin"),
        why: "no other site could follow it",
    },
    Wanted {
        name: "log_replica_updates",
        value: "ON",
        severity: Severity::Error,
        how: How::Configuration("log_replica_updates = ON"),
        why: "what it applies as a replica is not in its binary log, so no site could follow it as the primary",
    },
    Wanted {
        name: "binlog_format",
        value: "ROW",
        severity: Severity::Error,
        how: How::Persist,
        why: "statements may have another effect on other sites",
    },
    Wanted {
        name: "sync_binlog",
        value: "1",
        severity: Severity::Warning,
        how: How::Persist,
        why: "a power cut takes writes that were acknowledged",
    },
    Wanted {
        name: "innodb_flush_log_at_trx_commit",
        value: "1",
        severity: Severity::Warning,
        how: How::Persist,
        why: "a power cut takes writes that were acknowledged",
    },
    Wanted {
        name: COMMIT_ORDER,
        value: "ON",
        severity: Severity::Warning,
        how: How::Persist,
        why: "a replica shows states that its source never had, and has gaps after a crash",
    },
    Wanted {
        name: "relay_log_recovery",
        value: "ON",
        severity: Severity::Warning,
        how: How::NextStart,
        why: "a replica that has crashed may stop at a torn relay log",
    },
    Wanted {
        name: "replica_net_timeout",
        value: "10",
        severity: Severity::Warning,
        how: How::Persist,
        why: "an emergency waits for as long as a replica tries to reach its silent source",
    },
];

/// What is set otherwise.
pub(crate) fn needs(view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Need> {
    let mut found: Vec<Need> = WANTED
        .iter()
        .filter(|wanted| !holds(server, wanted))
        .map(|wanted| setting(view, site, server, wanted))
        .collect();
    found.extend(scheduler(view, site, server));
    found.extend(admin_address(view, site, server));
    found.extend(plugins(view, site, server));
    found.extend(boots_read_only(view, site, server));
    found
}

fn holds(server: &Server, wanted: &Wanted) -> bool {
    let value = server.variable(wanted.name);
    if wanted.name == "replica_net_timeout" {
        return value.parse::<u32>().is_ok_and(|seconds| seconds <= NET_TIMEOUT);
    }
    if wanted.name == COMMIT_ORDER && is_parallel_by_schema(server) {
        return false;
    }
    value.eq_ignore_ascii_case(wanted.value)
}

/// The default before 8.0.27. A replica with several workers that is told to keep the order of commits cannot be started then.
fn is_parallel_by_schema(server: &Server) -> bool {
    server.variable(PARALLEL) == "DATABASE"
}

fn setting(view: &View<'_>, site: &SiteName, server: &Server, wanted: &Wanted) -> Need {
    let Wanted { name, value, why, .. } = wanted;
    let mut is = format!("{name} is {}", server.variable(name));
    if *name == COMMIT_ORDER && is_parallel_by_schema(server) {
        is.push_str(&format!(" and {PARALLEL} is DATABASE"));
    }
    let finding = Finding::new(wanted.severity, format!("{is}: {why}")).at(site);
    match wanted.how {
        How::Configuration(line) => Need::by_hand(finding.mended_by(in_file(line))),
        How::NextStart if server.persisted.get(*name).is_some_and(|kept| kept == value) => Need::by_hand(
            Finding::note(format!("{is} until the server is started again"))
                .at(site)
                .mended_by("nothing has to be done; a restart brings it about"),
        ),
        How::NextStart => view.prepared(
            finding,
            vec![run(
                Stage::Boot,
                site,
                vec![Sql::new(format!("SET PERSIST_ONLY {name} = {value}"))],
            )],
        ),
        How::Persist => {
            let set = Sql::new(format!("SET PERSIST {name} = {value}"));
            let statements = if *name == COMMIT_ORDER {
                commit_order(server, set)
            } else {
                vec![set]
            };
            view.prepared(finding, vec![run(Stage::Settings, site, statements)])
        }
    }
}

fn commit_order(server: &Server, set: Sql) -> Vec<Sql> {
    let applies = server.channels.iter().any(|channel| channel.applies);
    let by_schema = is_parallel_by_schema(server);
    let statements = [
        applies.then(|| Sql::new("STOP REPLICA SQL_THREAD")),
        by_schema.then(|| Sql::new(format!("SET PERSIST {PARALLEL} = LOGICAL_CLOCK"))),
        Some(set),
        applies.then(|| Sql::new("START REPLICA SQL_THREAD")),
    ];
    statements.into_iter().flatten().collect()
}

pub(crate) fn run(stage: Stage, site: &SiteName, statements: Vec<Sql>) -> Step {
    Step {
        stage,
        site: site.clone(),
        act: Act::Run(statements),
    }
}

/// How a server is started again.
pub(crate) const RESTART: &str = "systemctl restart mysqld (on Debian and Ubuntu: mysql), or kubectl delete pod POD";

/// What is set in the server's configuration file alone.
pub(crate) fn in_file(lines: &str) -> String {
    format!("put {lines} into [mysqld] of its configuration file and start it again: {RESTART}")
}

/// The guard is an event, and the application's own events fire at whichever site is the primary.
fn scheduler(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    if !view.has_lease() || server.is_on("event_scheduler") {
        return None;
    }
    if server.variable("event_scheduler") == "DISABLED" {
        let detail = "event_scheduler is DISABLED: the guard cannot run";
        return Some(Need::by_hand(
            Finding::error(detail)
                .at(site)
                .mended_by(in_file("event_scheduler = ON")),
        ));
    }
    let others = match server.enabled_events {
        0 => String::new(),
        count => format!("; {count} events of applications fire again once it is ON"),
    };
    let finding = Finding::error(format!("event_scheduler is OFF: the guard does not run{others}")).at(site);
    let set = vec![Sql::new("SET PERSIST event_scheduler = ON")];
    Some(view.prepared(finding, vec![run(Stage::Settings, site, set)]))
}

fn admin_address(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    let spec = view.survey.group.site(site)?;
    if !server.variable("admin_address").is_empty() {
        return None;
    }
    let Some(port) = spec.admin_port else {
        let detail = "there is no admin_address: a server whose connections are used up answers no controller";
        let mend = format!(
            "{}; then set adminPort of the site in the group",
            in_file("admin_address = the server's own address (MySQL takes no *) and admin_port = 33062")
        );
        return Some(Need::by_hand(Finding::note(detail).at(site).mended_by(mend)));
    };
    let detail =
        format!("the group has adminPort {port} for it, and the server has no admin_address: no controller reaches it");
    let mend = in_file(&format!("admin_address and admin_port = {port}"));
    Some(Need::by_hand(Finding::error(detail).at(site).mended_by(mend)))
}

/// A plugin and the library that it is in.
type Plugin = (&'static str, &'static str);

const CLONE: Plugin = ("clone", "mysql_clone.so");
/// The plugins of semi-synchronous replication, each with the one from before 8.0.26, which does as well.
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

fn plugins(view: &View<'_>, site: &SiteName, server: &Server) -> Vec<Need> {
    let is_loaded = |(name, _): &Plugin| server.plugins.contains(*name);
    let why = "a site that has parted or fallen too far behind cannot be given a copy";
    let mut missing: Vec<_> = (!is_loaded(&CLONE))
        .then_some((CLONE, Severity::Warning, why))
        .into_iter()
        .collect();
    if view.survey.group.spec.durability == Durability::SemiSync {
        // Beside an old plugin comes the other old one, so that a server has one set of names.
        let has_old = SEMI_SYNC.iter().any(|(_, old)| is_loaded(old));
        let lacks = SEMI_SYNC.iter().filter(|(new, old)| !is_loaded(new) && !is_loaded(old));
        let wanted = lacks.map(|(new, old)| if has_old { *old } else { *new });
        missing.extend(wanted.map(|plugin| (plugin, Severity::Error, "spec.durability is SemiSync")));
    }
    missing
        .into_iter()
        .map(|((name, library), severity, why)| {
            let finding = Finding::new(severity, format!("the plugin {name} is not loaded: {why}")).at(site);
            let install = Sql::new(format!("INSTALL PLUGIN {name} SONAME '{library}'"));
            view.written(finding, site, Stage::Tables, vec![install], Copies::Never)
        })
        .collect()
}

/// A former primary that comes back must not take writes before the controllers have looked at it. The site that takes writes is only told so
/// once they are there to open it again, which they do beside a sidecar alone: it brings the guard in the same run.
fn boots_read_only(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    let name = "super_read_only";
    let origin = server.origins.get(name).map_or("", String::as_str);
    let from_file = !matches!(origin, "COMPILED" | "DYNAMIC" | "PERSISTED" | "") && server.is_on(name);
    if server.persisted.get(name).is_some_and(|kept| kept == "ON") || from_file {
        return None;
    }
    let finding = if origin == "DYNAMIC" {
        Finding::note("whether it starts read-only cannot be seen: super_read_only was changed while it runs").at(site)
    } else {
        Finding::warning("it takes writes as soon as it is started, whichever site is the primary then").at(site)
    };
    let is_opened_again = view.survey.looked_after && (server.has_sidecar || !view.has_lease());
    if view.primary.is_none() || view.is_primary(site) && !is_opened_again {
        let mend = format!(
            "start its sidecar and the controllers, which open the primary after each start; then kubectl bloodraven prepare {}",
            view.survey.group.key.name
        );
        return Some(Need::by_hand(finding.mended_by(mend)));
    }
    let set = vec![Sql::new("SET PERSIST_ONLY super_read_only = ON")];
    Some(view.prepared(finding, vec![run(Stage::Boot, site, set)]))
}
