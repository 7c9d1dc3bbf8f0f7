//! `gtid_mode`, brought to ON while everything runs: the steps and their order are those of MySQL's manual ("Enabling GTID Transactions
//! Online").

use std::collections::BTreeSet;

use bloodraven_types::SiteName;
use bloodraven_types::observation::GtidMode;

use crate::facts::Server;
use crate::finding::Finding;
use crate::plan::{Act, Need, Stage, Step};
use crate::sql::Sql;
use crate::survey::View;
use crate::variables::run;

const ENFORCE: &str = "enforce_gtid_consistency";

/// One need for the whole group, since no server may be two steps ahead of another.
pub(crate) fn needs(view: &View<'_>) -> Vec<Need> {
    let servers = view.survey.servers;
    let behind: Vec<&SiteName> = servers
        .iter()
        .filter(|(_, server)| mode(server) != GtidMode::On || server.variable(ENFORCE) != "ON")
        .map(|(site, _)| site)
        .collect();
    if behind.is_empty() {
        return servers
            .iter()
            .filter_map(|(site, server)| kept(view, site, server))
            .collect();
    }
    let names: Vec<String> = behind
        .iter()
        .filter_map(|site| Some(format!("{site} has {}", servers.get(*site).map(mode)?)))
        .collect();
    let finding = Finding::error(format!(
        "gtid_mode and {ENFORCE} are not ON everywhere ({}): rows without a GTID are in no set, and a failover would not notice their loss",
        names.join(", ")
    ));
    let strangers = strangers(view);
    if !strangers.is_empty() {
        let detail = format!(
            "{}; servers that are no sites follow this group and would stop once it is ON: {}",
            finding.detail,
            strangers.join(", ")
        );
        let mend = "make them sites, or detach them (STOP REPLICA there) until gtid_mode is ON here and there";
        return vec![Need::by_hand(Finding::error(detail).mended_by(mend))];
    }
    let stopped = stopped(view);
    if !stopped.is_empty() {
        let detail = format!(
            "{}; {} could never apply what it has not got yet, since its replication does not run",
            finding.detail,
            stopped.join(" and ")
        );
        let mend = format!(
            "START REPLICA there, or mend what stops it; then kubectl bloodraven prepare {}",
            view.survey.group.key.name
        );
        return vec![Need::by_hand(Finding::error(detail).mended_by(mend))];
    }
    vec![view.prepared(finding, steps(view))]
}

/// Followers that may still have to apply transactions without a GTID, and cannot.
fn stopped<'a>(view: &View<'a>) -> Vec<&'a str> {
    let servers = view.survey.servers.iter();
    let stands_still = |server: &Server| server.channels.iter().any(|channel| !channel.runs);
    servers
        .filter(|(_, server)| mode(server) != GtidMode::On && stands_still(server))
        .map(|(site, _)| site.as_str())
        .collect()
}

fn mode(server: &Server) -> GtidMode {
    server.variable("gtid_mode").parse().unwrap_or(GtidMode::Off)
}

/// The `server_uuid` of replicas and other readers of the binary log that are no sites.
fn strangers(view: &View<'_>) -> Vec<String> {
    let known: BTreeSet<&str> = view
        .survey
        .servers
        .values()
        .map(|server| server.variable("server_uuid"))
        .collect();
    let followers = view.survey.servers.values().flat_map(|server| &server.followers);
    let strangers: BTreeSet<&String> = followers
        .filter(|uuid| !uuid.is_empty() && !known.contains(uuid.as_str()))
        .collect();
    strangers.into_iter().cloned().collect()
}

/// Set by hand while the server runs, and gone after its next start.
fn kept(view: &View<'_>, site: &SiteName, server: &Server) -> Option<Need> {
    let lost: Vec<&str> = [ENFORCE, "gtid_mode"]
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
        "{} were set while it runs and may be gone after its next start",
        lost.join(" and ")
    );
    let set = lost
        .iter()
        .map(|name| Sql::new(format!("SET PERSIST {name} = ON")))
        .collect();
    Some(view.prepared(Finding::warning(detail).at(site), vec![run(Stage::Boot, site, set)]))
}

fn steps(view: &View<'_>) -> Vec<Step> {
    let servers = view.survey.servers;
    let mut all = Vec::new();
    let mut set = |stage, site: &SiteName, text: String| all.push(run(stage, site, vec![Sql::new(text)]));
    let mut violations_unknown = false;
    for (site, server) in servers {
        if server.variable(ENFORCE) != "ON" {
            violations_unknown = true;
            if server.variable(ENFORCE) != "WARN" {
                set(Stage::Warn, site, format!("SET GLOBAL {ENFORCE} = WARN"));
            }
            set(Stage::Enforce, site, format!("SET PERSIST {ENFORCE} = ON"));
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
        wait(Stage::Watch, primary, Act::WatchViolations);
    }
    for (site, server) in servers {
        if mode(server) != GtidMode::On {
            wait(Stage::NoAnonymous, site, Act::AwaitNoAnonymous);
        }
        for channel in server.channels.iter().filter(|channel| channel.runs) {
            let source = servers
                .iter()
                .find(|(_, source)| source.variable("server_uuid") == channel.source_uuid);
            if let Some((source, _)) = source {
                wait(
                    Stage::Applied,
                    site,
                    Act::AwaitApplied {
                        source: source.clone(),
                        channel: channel.name.clone(),
                    },
                );
            }
        }
    }
    all
}
