//! Finds problems in the servers' settings.

use std::collections::BTreeMap;

use bloodraven_types::fitness::SiteJob::{self, Acknowledger, Donor, Replica, Source, Target};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::{ChannelSettings, ServerSettings};
use bloodraven_types::{Group, SiteName, SiteRole};

use super::code;
use crate::checks::preflight::format_name_list;
use crate::durability;

/// The settings of the sites that responded.
pub type Settings = BTreeMap<SiteName, ServerSettings>;

/// Returns a site's problems. `primary` is the current or most recent primary. A `ReadOnly` site has no job in a
/// failover, so it may be configured freely: its problems only keep others from copying its data.
pub fn assess(group: &Group, site: &SiteSpec, all: &Settings, primary: Option<&SiteName>) -> Vec<SiteProblem> {
    let Some(settings) = all.get(&site.name) else {
        return Vec::new();
    };
    let server = Server {
        group,
        site,
        settings,
        is_primary: primary == Some(&site.name),
    };
    let about_data = [
        server.check_until_condition(),
        server.check_replication_filters(),
        server.check_applier(),
        server.check_binlog_filters(),
        server.check_binlog(),
    ];
    let mut problems: Vec<SiteProblem> = about_data.into_iter().flatten().collect();
    if site.role == SiteRole::ReadOnly {
        for problem in &mut problems {
            problem.unfit_for = vec![Donor];
        }
        return problems;
    }
    let others = [
        server.check_read_only_settings(),
        server.check_channels(),
        server.check_credentials(),
        server.check_conflicts(all, primary),
        server.check_semi_sync_plugins(),
        server.check_guard(),
        server.check_channel_options(all),
    ];
    problems.extend(others.into_iter().flatten());
    problems
}

/// Whether the setting behind this problem leaves data missing after it is removed.
pub(crate) fn skips_changes(problem: &SiteProblem) -> bool {
    [
        code::REPLICATION_FILTER,
        code::APPLIER_SKIPS_CHANGES,
        code::BINLOG_FILTER,
    ]
    .contains(&problem.code.as_str())
}

/// Why automation must not start or re-point a replica with these channels.
pub fn reason_to_skip_channels(channels: &[ChannelSettings]) -> Option<String> {
    until_message(channels).or_else(|| named_channel_message(channels))
}

fn until_message(channels: &[ChannelSettings]) -> Option<String> {
    let condition = channels.iter().find_map(|channel| channel.until.as_deref())?;
    Some(format!(
        "its applier was started with an UNTIL condition ({condition}), so its replication is not managed; to clear \
         the condition, run STOP REPLICA; START REPLICA on that site"
    ))
}

fn named_channel_message(channels: &[ChannelSettings]) -> Option<String> {
    let ChannelSettings { name, source, .. } = channels.iter().find(|channel| !channel.name.is_empty())?;
    Some(format!(
        "it replicates from {source} on the channel {name:?}, and a failover moves only the default channel; stop that channel and remove it \
         with RESET REPLICA ALL FOR CHANNEL"
    ))
}

/// The statement that gives a replica these channel options.
pub(super) fn options_statement(options: &[String]) -> String {
    format!(
        "STOP REPLICA; CHANGE REPLICATION SOURCE TO {}; START REPLICA",
        options.join(", ")
    )
}

/// A system variable, and the test for a harmful value.
type VariableCheck<'a> = (&'a str, &'a dyn Fn(&str) -> bool);

struct Server<'a> {
    group: &'a Group,
    site: &'a SiteSpec,
    settings: &'a ServerSettings,
    is_primary: bool,
}

impl Server<'_> {
    fn variable(&self, name: &str) -> Option<&str> {
        self.settings.variables.get(name).map(String::as_str)
    }

    /// `name=value` for each of the variables whose value is harmful.
    fn harmful_variables(&self, checks: &[VariableCheck<'_>]) -> Vec<String> {
        let check = |(name, is_harmful): &VariableCheck<'_>| {
            self.variable(name)
                .filter(|value| is_harmful(value))
                .map(|value| format!("{name}={value}"))
        };
        checks.iter().filter_map(check).collect()
    }

    /// A candidate that skips changes as a replica could never be promoted again, so it is not an acceptable replica
    /// either.
    fn jobs_of_incomplete_replica(&self) -> &'static [SiteJob] {
        match self.site.role {
            SiteRole::PrimaryCandidate => &[Target, Replica, Acknowledger, Donor],
            SiteRole::DisasterRecovery | SiteRole::ReadOnly => &[Acknowledger, Donor],
        }
    }

    fn check_until_condition(&self) -> Option<SiteProblem> {
        let message = until_message(&self.settings.channels)?;
        Some(SiteProblem::new(
            code::UNTIL_CONDITION,
            &[Target, Replica, Acknowledger, Donor],
            message,
        ))
    }

    fn check_replication_filters(&self) -> Option<SiteProblem> {
        let filters = &self.settings.replication_filters;
        (!filters.is_empty()).then(|| {
            let message = format!(
                "the replication filter {} skips or rewrites changes without a gap in gtid_executed; remove the filter, or give the site the \
                 role ReadOnly",
                format_name_list(filters)
            );
            SiteProblem::new(code::REPLICATION_FILTER, self.jobs_of_incomplete_replica(), message)
        })
    }

    fn check_applier(&self) -> Option<SiteProblem> {
        let harmful = self.harmful_variables(&[
            ("replica_skip_errors", &|value| !matches!(value, "OFF" | "")),
            ("replica_exec_mode", &|value| value != "STRICT"),
            ("replica_type_conversions", &|value| value.contains("ALL_LOSSY")),
            ("sql_replica_skip_counter", &|value| value != "0"),
        ]);
        (!harmful.is_empty()).then(|| {
            let message = format!(
                "{} lets the applier skip or truncate changes without a gap in gtid_executed; restore the default",
                harmful.join(", ")
            );
            SiteProblem::new(code::APPLIER_SKIPS_CHANGES, self.jobs_of_incomplete_replica(), message)
        })
    }

    fn check_binlog_filters(&self) -> Option<SiteProblem> {
        let mut harmful = self.settings.binlog_filters.clone();
        // Only the name is shown: the value is arbitrary SQL.
        let disables_log = |name| {
            self.variable(name)
                .is_some_and(|sql| sql.to_ascii_lowercase().contains("sql_log_bin"))
        };
        let scripts = ["init_connect", "init_replica"]
            .into_iter()
            .filter(|name| disables_log(name));
        harmful.extend(scripts.map(|name| format!("sql_log_bin in {name}")));
        (!harmful.is_empty()).then(|| {
            let message = format!(
                "{} keeps changes out of the binary log, so its replicas never receive them; remove the setting",
                harmful.join(", ")
            );
            SiteProblem::new(code::BINLOG_FILTER, self.jobs_of_unreliable_source(), message)
        })
    }

    fn jobs_of_unreliable_source(&self) -> &'static [SiteJob] {
        match self.site.role {
            SiteRole::PrimaryCandidate if self.is_primary => &[Source, Target, Donor],
            SiteRole::PrimaryCandidate => &[Target, Acknowledger, Donor],
            SiteRole::DisasterRecovery | SiteRole::ReadOnly => &[Acknowledger, Donor],
        }
    }

    fn check_binlog(&self) -> Option<SiteProblem> {
        let harmful = self.harmful_variables(&[
            ("log_bin", &|value| value != "ON"),
            ("log_replica_updates", &|value| value != "ON"),
            ("binlog_format", &|value| value != "ROW"),
            ("binlog_error_action", &|value| value == "IGNORE_ERROR"),
        ]);
        (!harmful.is_empty()).then(|| {
            let message = format!(
                "with {} its binary log may not reproduce its data on a replica; it needs log_bin=ON, log_replica_updates=ON, \
                 binlog_format=ROW and binlog_error_action=ABORT_SERVER",
                harmful.join(", ")
            );
            SiteProblem::new(code::BINLOG_UNUSABLE, self.jobs_of_unreliable_source(), message)
        })
    }

    /// Settings under which writes fail although `read_only` is off.
    fn check_read_only_settings(&self) -> Option<SiteProblem> {
        let harmful = self.harmful_variables(&[
            ("transaction_read_only", &|value| value == "ON"),
            ("innodb_read_only", &|value| value == "ON"),
            ("innodb_force_recovery", &|value| value != "0"),
        ]);
        (!harmful.is_empty()).then(|| {
            let message = format!("writes fail with {}; restore the default", harmful.join(", "));
            SiteProblem::new(code::COMMITS_BLOCKED, &[Target, Replica], message)
        })
    }

    fn check_channels(&self) -> Option<SiteProblem> {
        let channels = &self.settings.channels;
        let problem = |jobs, message| Some(SiteProblem::new(code::UNSUPPORTED_CHANNEL, jobs, message));
        if let Some(message) = named_channel_message(channels) {
            return problem(&[Replica][..], message);
        }
        let channel = channels.first()?;
        let is_site = |site: &SiteSpec| channel.source == format!("{}:{}", site.host, site.port);
        if self.is_primary && !self.group.spec.sites.iter().any(is_site) {
            let message = format!(
                "the site is the primary and also replicates from {}; a failover would stop that replication. Remove \
                 the channel with STOP REPLICA; RESET REPLICA ALL",
                channel.source
            );
            return problem(&[Source], message);
        }
        let message = "it replicates by binary log position, which is not valid on another primary; run STOP REPLICA; \
                       CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1; START REPLICA";
        problem(&[Target], message.to_owned()).filter(|_| !channel.auto_position)
    }

    fn check_credentials(&self) -> Option<SiteProblem> {
        let cause = self.settings.unusable_credentials.as_ref()?;
        let message = format!("{cause}, so the site cannot be pointed at a new primary; change the password");
        Some(SiteProblem::new(code::UNUSABLE_CREDENTIALS, &[Replica], message))
    }

    fn check_conflicts(&self, all: &Settings, primary: Option<&SiteName>) -> Option<SiteProblem> {
        let of = |site: &SiteName, name: &str| all.get(site)?.variables.get(name).map(String::as_str);
        let id = self.variable("server_id")?;
        let twin = all
            .keys()
            .find(|site| **site != self.site.name && of(site, "server_id") == Some(id));
        let names = "lower_case_table_names";
        let primary_names = primary.and_then(|primary| of(primary, names));
        let message = match (twin, self.variable(names).zip(primary_names)) {
            (Some(twin), _) => format!(
                "site \"{twin}\" also has server_id={id}, and a replica skips events with its own server_id; give \
                 each server a unique server_id"
            ),
            (None, _) if id == "0" => "server_id=0 disables replication; give the server its own server_id".to_owned(),
            (None, Some((own, other))) if own != other => format!(
                "{names} is {own} on this site and {other} on the primary, so table names are rewritten; initialise the server with the primary's value"
            ),
            (None, _) => return None,
        };
        Some(SiteProblem::new(code::SETTINGS_CONFLICT, &[Target, Replica], message))
    }

    fn check_semi_sync_plugins(&self) -> Option<SiteProblem> {
        durability::wait_count(&self.group.spec)?;
        // Every server has a server_id: without it the variables were not read.
        self.variable("server_id")?;
        let lacks = |names: [&str; 2]| {
            names
                .iter()
                .all(|name| self.variable(&format!("rpl_semi_sync_{name}_enabled")).is_none())
        };
        let (plugin, job) = if self.site.role == SiteRole::PrimaryCandidate && lacks(["source", "master"]) {
            ("semisync_source", Target)
        } else if lacks(["replica", "slave"]) {
            ("semisync_replica", Acknowledger)
        } else {
            return None;
        };
        let message = format!(
            "the plugin {plugin} is not loaded, and spec.durability is SemiSync; run kubectl bloodraven prepare {}",
            self.group.key.name
        );
        Some(SiteProblem::new(code::SEMI_SYNC_PLUGIN_MISSING, &[job], message))
    }

    fn check_guard(&self) -> Option<SiteProblem> {
        let guard = self
            .settings
            .guard
            .filter(|_| self.site.role == SiteRole::PrimaryCandidate)?;
        let (code, cause, fix) = if !guard.event_enabled {
            let fix = format!("run kubectl bloodraven prepare {}", self.group.key.name);
            (code::GUARD_NOT_RUNNING, "the guard's event is not ENABLED", fix)
        } else if self.variable("event_scheduler") == Some("DISABLED") {
            let fix = "restart the server with event_scheduler=ON".to_owned();
            (code::GUARD_NOT_RUNNING, "event_scheduler is DISABLED", fix)
        } else if !guard.scheduler_on {
            let fix = "run SET PERSIST event_scheduler = ON".to_owned();
            (code::EVENT_SCHEDULER_OFF, "the event scheduler is off", fix)
        } else {
            return None;
        };
        let message = format!("{cause}, so nothing would fence the server if its sidecar failed; {fix}");
        Some(SiteProblem::new(code, &[Target], message))
    }

    /// A former primary has no channel whose options it could keep.
    fn check_channel_options(&self, all: &Settings) -> Option<SiteProblem> {
        let own = &self.settings.channels.first()?.options;
        let is_candidate = |site: &&SiteSpec| site.role == SiteRole::PrimaryCandidate;
        // Compression suits one link and not another, so only options that protect the replica are compared.
        let is_missing = |option: &&String| {
            let name = option.split(' ').next().unwrap_or_default();
            !name.starts_with("SOURCE_") && !own.iter().any(|own| own.starts_with(name))
        };
        Some(self.site).filter(is_candidate)?;
        let (other, missing) = all.iter().find_map(|(site, settings)| {
            self.group.site(site).filter(|site| site.role.must_answer())?;
            let missing: Vec<String> = settings
                .channels
                .first()?
                .options
                .iter()
                .filter(is_missing)
                .cloned()
                .collect();
            (!missing.is_empty()).then_some((site, missing))
        })?;
        let message = format!(
            "site \"{other}\" replicates with channel options that this site lacks; to add them: {}",
            options_statement(&missing)
        );
        Some(SiteProblem::new(code::CHANNEL_OPTIONS_MISSING, &[], message))
    }
}
