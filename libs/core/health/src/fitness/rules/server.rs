//! The checks of server settings that take more than the value of one variable.

use bloodraven_group::names::format_name_list;
use bloodraven_types::inspection::ServerSettings;

use super::{Evidence, Server};

const UNGUARDED: &str = "so nothing would fence the server if its sidecar failed";

/// Whether `init_connect` has a statement that may write. The server then rejects logins while it is read-only, except
/// those with `CONNECTION_ADMIN`.
pub fn has_writing_init_connect(settings: &ServerSettings) -> bool {
    settings.variables.get("init_connect").is_some_and(|sql| {
        sql.to_ascii_uppercase()
            .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .any(|word| ["INSERT", "REPLACE", "UPDATE", "DELETE", "CALL", "DO"].contains(&word))
    })
}

pub(super) fn check_binlog_filters(server: &Server<'_>) -> Option<Evidence> {
    let mut harmful = server.settings.binlog_filters.clone();
    for name in ["init_connect", "init_replica"] {
        // Only the name is shown: the value is arbitrary SQL.
        if server
            .variable(name)
            .is_some_and(|sql| sql.to_ascii_lowercase().contains("sql_log_bin"))
        {
            harmful.push(format!("sql_log_bin in {name}"));
        }
    }
    (!harmful.is_empty()).then(|| {
        let settings = harmful.join(", ");
        Evidence::new(
            format!("{settings} keeps changes out of the binary log, so its replicas never receive them"),
            "remove the setting",
        )
    })
}

pub(super) fn check_replication_login(server: &Server<'_>) -> Option<Evidence> {
    server.settings.replication_login_writes.then(|| {
        Evidence::new(
            "init_connect writes when a replica logs in, so after a failover to this site that login would wait for its own \
             acknowledgement, and no commit would complete",
            format!("grant CONNECTION_ADMIN to the replication account, or {}", server.prepare_command()),
        )
    })
}

pub(super) fn check_keyring(server: &Server<'_>) -> Option<Evidence> {
    let names = &server.settings.undecryptable;
    (!names.is_empty()).then(|| {
        Evidence::new(
            format!(
                "the keyring has no valid key for {}, so statements on them fail with error 3185",
                format_name_list(names)
            ),
            "restore the keyring and restart the server, or start it with a keyring and an empty data directory",
        )
    })
}

pub(super) fn check_server_id(server: &Server<'_>) -> Option<Evidence> {
    let id = server.settings.variables.get("server_id")?;
    let detail = if id == "0" {
        "server_id=0 disables replication".to_owned()
    } else {
        let mut others = server.all.iter().filter(|(site, _)| **site != server.site.name);
        let (twin, _) = others.find(|(_, other)| other.variables.get("server_id") == Some(id))?;
        format!("site \"{twin}\" also has server_id={id}, and a replica skips events with its own server_id")
    };
    Some(Evidence::new(detail, "give each server a unique server_id"))
}

pub(super) fn check_table_name_case(server: &Server<'_>) -> Option<Evidence> {
    let name = "lower_case_table_names";
    let (own, other) = (
        server.variable(name)?,
        server.all.get(server.primary?)?.variables.get(name)?,
    );
    (own != other).then(|| {
        Evidence::new(
            format!("{name} is {own} on this site and {other} on the primary, so table names are rewritten"),
            "initialise the server with the primary's value",
        )
    })
}

pub(super) fn check_semi_sync_plugin(server: &Server<'_>, side: &str, old_name: &str) -> Option<Evidence> {
    server.group.spec.wait_count()?;
    // Every server has a server_id: without it the variables were not read.
    server.variable("server_id")?;
    let lacks = |name| server.variable(&format!("rpl_semi_sync_{name}_enabled")).is_none();
    (lacks(side) && lacks(old_name)).then(|| {
        Evidence::new(
            format!("the plugin semisync_{side} is not loaded, so this site cannot protect writes with a second copy"),
            server.prepare_command(),
        )
    })
}

pub(super) fn check_guard_event(server: &Server<'_>) -> Option<Evidence> {
    (!server.settings.guard?.event_enabled).then(|| {
        Evidence::new(
            format!("the guard's event is not ENABLED, {UNGUARDED}"),
            server.prepare_command(),
        )
    })
}

pub(super) fn check_scheduler_disabled(server: &Server<'_>) -> Option<Evidence> {
    (server.group.spec.write_lease.enabled && server.variable("event_scheduler")? == "DISABLED").then(|| {
        Evidence::new(
            format!("event_scheduler is DISABLED and the guard cannot run, {UNGUARDED}"),
            "restart the server with event_scheduler=ON",
        )
    })
}

pub(super) fn check_scheduler_off(server: &Server<'_>) -> Option<Evidence> {
    let is_off = match server.variable("event_scheduler") {
        Some(value) => value == "OFF",
        None => !server.settings.guard?.scheduler_on,
    };
    (server.group.spec.write_lease.enabled && is_off).then(|| {
        Evidence::new(
            format!("the event scheduler is off and the guard does not run, {UNGUARDED}"),
            "run SET PERSIST event_scheduler = ON",
        )
    })
}

/// A replica that parallelizes by schema, the default before MySQL 8.0.27, cannot preserve the commit order.
pub(super) fn check_commit_order(server: &Server<'_>) -> Option<Evidence> {
    let harmful = [
        ("replica_preserve_commit_order", "OFF"),
        ("replica_parallel_type", "DATABASE"),
    ];
    let (name, value) = harmful
        .into_iter()
        .find(|(name, value)| server.variable(name) == Some(value))?;
    let effect = "a replica can expose states that never existed on its source, and can have gaps after a crash";
    Some(Evidence::new(
        format!("with {name}={value}, {effect}"),
        server.prepare_command(),
    ))
}
