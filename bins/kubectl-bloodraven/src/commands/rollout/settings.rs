//! Applies changed MySQL settings to a running server of the `mysql-group` chart, so that its pod need not restart.
//!
//! A pod's option file is one of its annotations, which mysqld reads at each start. If nothing else differs from the StatefulSet's
//! template, the server gets `SET GLOBAL`, and then the pod gets the annotation and the template's revision. Whatever might not give the
//! state of a restarted server is left to a restart, and so is a value that the server refuses.

use std::collections::BTreeMap;

use anyhow::Context as _;
use bloodraven_types::Group;
use bloodraven_types::sql::quoted;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::members::{Member, REVISION_LABEL, Workload, api};
use crate::cluster::api::ApiServer;
use crate::cluster::pods::OPTION_FILE_ANNOTATION;
use crate::servers::args::Access;
use crate::servers::connections::target;
use crate::servers::passwords::Credentials;
use crate::servers::route::{Forwarding, open_route};

/// The variables for which `SET GLOBAL` does what the option does, and which cannot make a site unfit. Many other dynamic ones have no
/// option, change further variables, wait for a thread's restart, or belong to the controllers.
const LIVE_VARIABLES: &str = "binlog_cache_size binlog_expire_logs_seconds connect_timeout cte_max_recursion_depth eq_range_index_dive_limit \
    group_concat_max_len information_schema_stats_expiry innodb_adaptive_hash_index innodb_io_capacity innodb_lock_wait_timeout \
    innodb_lru_scan_depth innodb_max_dirty_pages_pct innodb_online_alter_log_max_size innodb_print_all_deadlocks \
    innodb_redo_log_capacity innodb_stats_persistent_sample_pages innodb_thread_concurrency interactive_timeout join_buffer_size \
    local_infile lock_wait_timeout log_error_verbosity log_queries_not_using_indexes log_slow_admin_statements \
    log_throttle_queries_not_using_indexes long_query_time max_connect_errors max_connections max_execution_time max_heap_table_size \
    max_prepared_stmt_count min_examined_row_limit net_read_timeout net_write_timeout range_optimizer_max_mem_size read_buffer_size \
    read_rnd_buffer_size slow_query_log sort_buffer_size sql_mode table_definition_cache table_open_cache temptable_max_ram \
    thread_cache_size tmp_table_size transaction_isolation wait_timeout";

/// The difference between a pod and its template, if that consists of settings alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LiveChange {
    /// Each variable with its value in SQL.
    pub(super) assignments: BTreeMap<String, String>,
    pub(super) option_file: String,
}

/// `None` also without the permission to read ControllerRevisions.
pub(super) async fn find(server: &ApiServer, member: &Member) -> Option<LiveChange> {
    // After a rejection, the server runs with other settings than its pod has.
    if !member.is_outdated || member.workload != Workload::Mysql || member.has_rejected_settings {
        return None;
    }
    let template = async |revision: &Option<String>| {
        let mut found = api::<ControllerRevision>(server).get(revision.as_ref()?).await.ok()?;
        found.data.pointer_mut("/data/spec/template").map(Value::take)
    };
    compare(
        template(&member.revision).await?,
        template(&member.next_revision).await?,
    )
}

fn compare(mut before: Value, mut after: Value) -> Option<LiveChange> {
    let take = |template: &mut Value| {
        let annotations = template.pointer_mut("/metadata/annotations")?.as_object_mut()?;
        Some(annotations.remove(OPTION_FILE_ANNOTATION)?.as_str()?.to_owned())
    };
    let (old_file, option_file) = (take(&mut before)?, take(&mut after)?);
    let (old, new) = (parse_options(&old_file)?, parse_options(&option_file)?);
    // `DEFAULT` is the compiled default, whereas a start computes some of them.
    if before != after || old.keys().any(|name| !new.contains_key(name)) {
        return None;
    }
    let changed = new.iter().filter(|(name, value)| old.get(*name) != Some(value));
    let assignments = changed.map(|(name, value)| {
        let is_dynamic = LIVE_VARIABLES.split(' ').any(|known| known == name);
        Some((name.clone(), to_sql(value).filter(|_| is_dynamic)?))
    });
    Some(LiveChange {
        assignments: assignments.collect::<Option<_>>()?,
        option_file,
    })
}

/// The value in effect for each variable. `None` if a line is not one that the chart writes for a simple value.
fn parse_options(file: &str) -> Option<BTreeMap<String, &str>> {
    let lines = file
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#') && *line != "[mysqld]");
    let options = lines.map(|line| {
        let (name, value) = line.split_once('=')?;
        let name = name.trim().replace('-', "_");
        Some((name.strip_prefix("loose_").unwrap_or(&name).to_owned(), value.trim()))
    });
    options.collect()
}

/// `None` for a value with an escape or a comment, or without any text.
fn to_sql(value: &str) -> Option<String> {
    let unquoted = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    let text = unquoted.or_else(|| Some(value).filter(|value| !value.is_empty() && !value.contains('#')))?;
    let size = (1..).zip(['k', 'm', 'g', 't']).find_map(|(power, suffix)| {
        let number: u64 = text.to_ascii_lowercase().strip_suffix(suffix)?.parse().ok()?;
        number.checked_mul(1024_u64.pow(power))
    });
    let is_number = text.parse::<f64>().is_ok_and(f64::is_finite);
    match text.to_ascii_lowercase().as_str() {
        _ if text.contains('\\') => None,
        _ if is_number => Some(text.to_owned()),
        "true" => Some(quoted("ON")),
        "false" => Some(quoted("OFF")),
        _ => Some(size.map_or_else(|| quoted(text), |size| size.to_string())),
    }
}

/// Changes the server, and then its pod. The server checks all assignments before it makes one.
pub(super) async fn apply(
    server: &ApiServer,
    group: &Group,
    access: &Access,
    login: &Credentials,
    member: &Member,
) -> anyhow::Result<()> {
    let (site, change) = group
        .site(&member.site)
        .zip(member.live_change.as_ref())
        .context("the group has changed")?;
    if !change.assignments.is_empty() {
        let assignments = change
            .assignments
            .iter()
            .map(|(name, value)| format!("GLOBAL {name} = {value}"));
        let route = open_route(server, group, access, site, Forwarding::IfUnreachable).await?;
        let mut session = target(site, &route, login).connect().await?;
        session
            .query(&format!("SET {}", Vec::from_iter(assignments).join(", ")))
            .await?;
        session.close().await;
    }
    let patch = Patch::Merge(json!({ "metadata": {
        "uid": member.uid,
        "labels": { REVISION_LABEL: member.next_revision },
        "annotations": { OPTION_FILE_ANNOTATION: change.option_file },
    } }));
    api::<Pod>(server)
        .patch(&member.pod, &PatchParams::default(), &patch)
        .await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn template(options: &str, image: &str) -> Value {
        let file = format!("[mysqld]\n# A comment\nsuper_read_only = ON\n{options}\n");
        json!({ "metadata": { "annotations": { OPTION_FILE_ANNOTATION: file } }, "spec": { "image": image } })
    }

    /// Only a change that `SET GLOBAL` makes exactly as a restart would is applied to the running server.
    #[test]
    fn only_plain_dynamic_settings_are_live() {
        for (before, after, expected) in [
            (
                "max-connections = 512",
                "max_connections = 900",
                Some("max_connections=900"),
            ),
            (
                "",
                "loose_tmp-table-size = 2G\nlong_query_time = \"0.5\"",
                Some("long_query_time=0.5 tmp_table_size=2147483648"),
            ),
            (
                "",
                "sql_mode = \"\"\nlocal_infile = true",
                Some("local_infile='ON' sql_mode=''"),
            ),
            ("a = 1\na = \"5\"", "a = 2\na = \"5\"", Some("")),
            ("", "super-read-only = OFF", None),
            ("", "time_zone = UTC", None),
            ("", "sql_mode = ANSI # why", None),
            ("", "sql_mode = \"ANSI\\s\"", None),
            ("long_query_time = 2", "", None),
        ] {
            let change = compare(template(before, "8.4"), template(after, "8.4"));
            let assignments = change.map(|change| {
                Vec::from_iter(change.assignments.iter().map(|(name, value)| format!("{name}={value}"))).join(" ")
            });
            assert_eq!(assignments.as_deref(), expected, "{after}");
        }
        assert_eq!(compare(template("", "8.4"), template("wait_timeout = 2", "9.7")), None);
    }

    /// The manual lists the same variables.
    #[test]
    fn the_live_variables_are_documented() {
        let page = include_str!("../../../../../k8s/docs/6-reference/rollouts.md");
        let (_, list) = page.rsplit_once("```text\n").unwrap();
        assert!(
            list.trim_end_matches(['`', '\n'])
                .split_whitespace()
                .eq(LIVE_VARIABLES.split(' '))
        );
    }
}
