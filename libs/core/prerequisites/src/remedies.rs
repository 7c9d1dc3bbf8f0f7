//! Turns the rules that the servers' settings violate into findings, and plans the statements of their remedies.

use bloodraven_health::fitness::rules::{Remedy, Settings, Violation, find_violations};
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::{SiteName, SiteRole};

use crate::facts::Server;
use crate::finding::{Finding, Severity};
use crate::plan::{Need, Stage};
use crate::sql::Sql;
use crate::survey::{Propagation, View};
use crate::variables::{option_file_fix, run};
use crate::{channel, identity};

/// Checks every server against the rules.
pub(crate) fn find_needs(view: &View<'_>) -> Vec<Need> {
    let (group, servers) = (view.survey.group, view.survey.servers);
    let all: Settings = servers
        .iter()
        .map(|(site, server)| (site.clone(), server.settings.clone()))
        .collect();
    let mut found = Vec::new();
    for (site, server) in servers {
        let Some(spec) = group.site(site) else { continue };
        for violation in find_violations(group, spec, &all, view.primary.as_ref()) {
            let (severity, detail) = (rate(&violation, spec.role), &violation.evidence.detail);
            let finding = match &violation.problem {
                Some(problem) => Finding::of_problem(severity, problem.code.as_str(), detail),
                None => Finding::new(severity, detail),
            };
            let finding = finding.at_site(site).with_fix(violation.evidence.fix);
            found.extend(plan_remedy(view, site, server, violation.remedy, finding));
        }
    }
    found
}

/// A setting that may be deliberate is an error only if it stops a failover, given the site's role.
fn rate(violation: &Violation, role: SiteRole) -> Severity {
    let mut jobs = violation.problem.iter().flat_map(|problem| &problem.unfit_for);
    let stops_failover = jobs.any(|job| [SiteJob::Source, SiteJob::Target, SiteJob::Replica].contains(job));
    let is_manual = violation.remedy == Remedy::Manual;
    if is_manual && (role == SiteRole::ReadOnly || violation.is_advisory) {
        Severity::Note
    } else if violation.is_advisory || is_manual && !stops_failover {
        Severity::Warning
    } else {
        Severity::Error
    }
}

/// Returns `None` if the remedy is applied to another site, or must wait for another need.
fn plan_remedy(
    view: &View<'_>,
    site: &SiteName,
    server: &Server,
    remedy: Remedy,
    mut finding: Finding,
) -> Option<Need> {
    let persist = |name: &str, value: &str| vec![Sql::new(format!("SET PERSIST {name} = {value}"))];
    let (stage, statements) = match remedy {
        Remedy::Manual => return Some(Need::manual(finding)),
        Remedy::OptionFile(line) => return Some(Need::manual(finding.with_fix(option_file_fix(line)))),
        Remedy::Persist(name, value) => (Stage::Settings, persist(name, value)),
        Remedy::NextStart(name, value) if server.persisted.get(name).is_some_and(|kept| kept == value) => {
            let note = Finding::note(format!(
                "{name} is {} until the server is restarted",
                server.variable(name)
            ));
            let fix = "no action needed; the setting takes effect at the next restart";
            return Some(Need::manual(note.at_site(site).with_fix(fix)));
        }
        Remedy::NextStart(name, value) => (
            Stage::Boot,
            vec![Sql::new(format!("SET PERSIST_ONLY {name} = {value}"))],
        ),
        Remedy::PreserveCommitOrder => (Stage::Settings, commit_order_statements(server)),
        Remedy::StartScheduler => {
            if let Some(events) = &server.enabled_events {
                finding.detail = format!(
                    "{}; enabling the scheduler would start the events {events}",
                    finding.detail
                );
                let fix = "disable those that must not run with ALTER EVENT … DISABLE; if the others may: \
                           SET PERSIST event_scheduler = ON";
                return Some(Need::manual(finding.with_fix(fix)));
            }
            (Stage::Settings, persist("event_scheduler", "ON"))
        }
        Remedy::NewServerId => {
            let id = identity::new_server_id(view, site, server)?;
            (Stage::Settings, persist("server_id", &id.to_string()))
        }
        Remedy::InstallSemiSync(name, old_name) => {
            // If one old plugin is loaded, install the other old one, so that the server uses one set of variable names.
            let has_old = ["rpl_semi_sync_master", "rpl_semi_sync_slave"]
                .iter()
                .any(|old| server.plugins.contains(*old));
            let side = if has_old { old_name } else { name };
            let install = Sql::new(format!(
                "INSTALL PLUGIN rpl_semi_sync_{side} SONAME 'semisync_{side}.so'"
            ));
            return Some(view.needs_table_write(finding, site, Stage::Tables, vec![install], Propagation::Never));
        }
        Remedy::AutoPosition => {
            return Some(view.automatic(finding, channel::auto_position_steps(view, site, server)?));
        }
    };
    Some(view.automatic(finding, vec![run(stage, site, statements)]))
}

/// The applier must be stopped to change these variables. MySQL 9.x has no `replica_parallel_type`.
fn commit_order_statements(server: &Server) -> Vec<Sql> {
    let applies = server.settings.channels.iter().any(|channel| channel.applies);
    let is_by_schema = server.variable("replica_parallel_type") == "DATABASE";
    let statements = [
        applies.then_some("STOP REPLICA SQL_THREAD"),
        is_by_schema.then_some("SET PERSIST replica_parallel_type = LOGICAL_CLOCK"),
        Some("SET PERSIST replica_preserve_commit_order = ON"),
        applies.then_some("START REPLICA SQL_THREAD"),
    ];
    statements.into_iter().flatten().map(Sql::new).collect()
}
