//! Enables `gtid_mode` without downtime, following the procedure "Enabling GTID Transactions Online" in the MySQL
//! manual.

use std::collections::BTreeSet;

use bloodraven_types::observation::GtidMode;
use bloodraven_types::{SiteName, plugin};

use crate::facts::Server;
use crate::finding::Finding;
use crate::plan::{Action, Need, Stage, Step};
use crate::sql::Sql;
use crate::survey::View;
use crate::variables::run;

const ENFORCE_GTID_CONSISTENCY: &str = "enforce_gtid_consistency";

/// Enabling GTIDs is one need for the whole group, because no server may be two modes ahead of another.
pub(crate) fn find_needs(view: &View<'_>) -> Vec<Need> {
    let servers = view.survey.servers;
    let behind: Vec<&SiteName> = servers
        .iter()
        .filter(|(_, server)| mode(server) != GtidMode::On || server.variable(ENFORCE_GTID_CONSISTENCY) != "ON")
        .map(|(site, _)| site)
        .collect();
    if behind.is_empty() {
        return servers
            .iter()
            .filter_map(|(site, server)| check_persisted(view, site, server))
            .collect();
    }
    let names: Vec<String> = behind
        .iter()
        .filter_map(|site| Some(format!("{site} has {}", servers.get(*site).map(mode)?)))
        .collect();
    let finding = Finding::error(format!(
        "gtid_mode and {ENFORCE_GTID_CONSISTENCY} are not ON everywhere ({}): transactions without a GTID are not tracked, so a \
         failover could lose them unnoticed",
        names.join(", ")
    ));
    let external_replicas = external_replicas(view);
    if !external_replicas.is_empty() {
        let detail = format!(
            "{}; replicas outside the group would stop once it is ON: {}",
            finding.detail,
            external_replicas.join(", ")
        );
        let fix = "add them as sites, or detach them (STOP REPLICA there) until gtid_mode is ON on both sides";
        return vec![Need::manual(Finding::error(detail).with_fix(fix))];
    }
    let stopped_replicas = stopped_replicas(view);
    if !stopped_replicas.is_empty() {
        let detail = format!(
            "{}; replication is stopped on {}, and pending transactions without a GTID could not be applied afterwards",
            finding.detail,
            stopped_replicas.join(" and ")
        );
        let fix = format!(
            "START REPLICA there, or fix the error that stops it; then {}",
            plugin!(view.survey.group.key, "prepare")
        );
        return vec![Need::manual(Finding::error(detail).with_fix(fix))];
    }
    vec![view.automatic(finding, steps(view))]
}

/// Replicas that may still have to apply transactions without a GTID, but whose replication is stopped.
fn stopped_replicas<'a>(view: &View<'a>) -> Vec<&'a str> {
    let servers = view.survey.servers.iter();
    let is_stopped = |server: &Server| server.settings.channels.iter().any(|channel| !channel.runs);
    servers
        .filter(|(_, server)| mode(server) != GtidMode::On && is_stopped(server))
        .map(|(site, _)| site.as_str())
        .collect()
}

fn mode(server: &Server) -> GtidMode {
    server.variable("gtid_mode").parse().unwrap_or(GtidMode::Off)
}

/// The `server_uuid` of replicas and other binary log readers that are not sites of the group.
fn external_replicas(view: &View<'_>) -> Vec<String> {
    let known: BTreeSet<&str> = view
        .survey
        .servers
        .values()
        .map(|server| server.variable("server_uuid"))
        .collect();
    let replicas = view.survey.servers.values().flat_map(|server| &server.replicas);
    let external_replicas: BTreeSet<&String> = replicas
        .filter(|uuid| !uuid.is_empty() && !known.contains(uuid.as_str()))
        .collect();
    external_replicas.into_iter().cloned().collect()
}

/// Reports GTID settings that were set at runtime and not persisted, so that a restart may revert them.
fn check_persisted(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    let lost: Vec<&str> = [ENFORCE_GTID_CONSISTENCY, "gtid_mode"]
        .into_iter()
        .filter(|name| {
            let is_dynamic = server.origins.get(*name).is_some_and(|origin| origin == "DYNAMIC");
            is_dynamic && server.persisted.get(*name).is_none_or(|value| value != "ON")
        })
        .collect();
    if lost.is_empty() {
        return None;
    }
    let detail = format!(
        "{} set at runtime but not persisted; a restart may revert the change",
        lost.join(" and ")
    );
    let set = lost
        .iter()
        .map(|name| Sql::new(format!("SET PERSIST {name} = ON")))
        .collect();
    Some(view.automatic(
        Finding::warning(detail).at_site(site),
        vec![run(Stage::Boot, site, set)],
    ))
}

fn steps(view: &View<'_>) -> Vec<Step> {
    let servers = view.survey.servers;
    let mut all = Vec::new();
    let mut set = |stage, site: &SiteName, text: String| all.push(run(stage, site, vec![Sql::new(text)]));
    let mut violations_unknown = false;
    for (site, server) in servers {
        if server.variable(ENFORCE_GTID_CONSISTENCY) != "ON" {
            violations_unknown = true;
            if server.variable(ENFORCE_GTID_CONSISTENCY) != "WARN" {
                set(
                    Stage::Warn,
                    site,
                    format!("SET GLOBAL {ENFORCE_GTID_CONSISTENCY} = WARN"),
                );
            }
            set(
                Stage::Enforce,
                site,
                format!("SET PERSIST {ENFORCE_GTID_CONSISTENCY} = ON"),
            );
        }
        for (step, stage) in [
            (GtidMode::OffPermissive, Stage::OffPermissive),
            (GtidMode::OnPermissive, Stage::OnPermissive),
            (GtidMode::On, Stage::On),
        ] {
            if mode(server) < step {
                set(stage, site, format!("SET PERSIST gtid_mode = {step}"));
            }
        }
    }
    let mut wait = |stage, site: &SiteName, act| {
        all.push(Step {
            stage,
            site: site.clone(),
            act,
        });
    };
    if let Some(primary) = view.primary.as_ref().filter(|_| violations_unknown) {
        wait(Stage::Watch, primary, Action::WatchViolations);
    }
    for (site, server) in servers {
        if mode(server) != GtidMode::On {
            wait(Stage::NoAnonymous, site, Action::AwaitNoAnonymous);
        }
        for channel in server.settings.channels.iter().filter(|channel| channel.runs) {
            let source = servers
                .iter()
                .find(|(_, source)| source.variable("server_uuid") == channel.source_uuid);
            if let Some((source, _)) = source {
                wait(
                    Stage::Applied,
                    site,
                    Action::AwaitApplied {
                        source: source.clone(),
                        channel: channel.name.clone(),
                    },
                );
            }
        }
    }
    all
}
