//! Tests of the findings and steps for typical server configurations.

use bloodraven_prerequisites::{Account, Action, Role, Server, Severity, Stage, steps};
use bloodraven_types::SiteRole;
use serde_json::json;

use crate::world::{Execute as _, UUIDS, World, details, group, site};

/// Three servers from the official image with position-based replication become a group. The first run installs no
/// guard on the primary, because no sidecar is running. A run with sidecars and controllers installs it, and the next
/// run has nothing to do.
#[test]
fn servers_of_the_official_image_become_a_group() {
    let mut world = World::with_default_servers();
    let first = world.prepare();
    assert!(!first.contains("Guard iad"), "{first}");
    let order = [
        "Tables iad",
        "Settings iad",
        "Warn iad",
        "Watch iad",
        "Enforce iad",
        "OffPermissive iad",
        "OffPermissive pdx",
        "OnPermissive iad",
        "OnPermissive pdx",
        "NoAnonymous iad",
        "Applied pdx",
        "On iad",
        "Channels ord",
    ];
    let places: Vec<usize> = order
        .iter()
        .map(|step| first.find(step).unwrap_or_else(|| panic!("no {step} in {first}")))
        .collect();
    assert!(places.is_sorted(), "{first}");
    assert!(
        !first.contains("Boot iad run\n  SET PERSIST_ONLY relay_log_recovery = ON\n  SET PERSIST_ONLY super_read_only"),
        "{first}"
    );
    // Only administrators can write to an unfenced replica, and their statements are not in its binary log.
    assert!(
        first.contains("Tables pdx opened") && !first.contains("logged"),
        "{first}"
    );

    world.is_managed = true;
    let early = world.prepare();
    assert!(
        !early.contains("super_read_only"),
        "the controllers do not make a primary writable again if it has no sidecar, and therefore no guard: {early}"
    );
    for server in world.servers.values_mut() {
        server.has_sidecar = true;
    }
    let second = world.prepare();
    assert!(
        second.contains("Guard iad run") && second.contains("SET PERSIST_ONLY super_read_only = ON"),
        "{second}"
    );
    assert!(!second.contains("pdx") && !second.contains("ord"), "{second}");

    assert_eq!(world.prepare(), "");
    let left = world.needs();
    assert!(
        left.iter().all(|need| need.finding.severity == Severity::Note),
        "{}",
        details(&left)
    );
}

/// A problem that needs an administrator's decision has a finding with a command, and no steps.
#[test]
fn manual_fixes_have_no_steps() {
    type Change = fn(&mut World);
    let cases: [(&str, Change, &str, &str); 9] = [
        (
            "an external replica",
            |world| world.server_mut("iad").replicas.push("another".to_owned()),
            "would stop once it is ON",
            "detach them",
        ),
        (
            "a copied data directory",
            |world| {
                let uuid = UUIDS[0].to_owned();
                world
                    .server_mut("pdx")
                    .settings
                    .variables
                    .insert("server_uuid".to_owned(), uuid);
            },
            "same server_uuid",
            "auto.cnf",
        ),
        (
            "no binary log",
            |world| {
                drop(
                    world
                        .server_mut("pdx")
                        .settings
                        .variables
                        .insert("log_bin".to_owned(), "OFF".to_owned()),
                )
            },
            "log_bin=OFF",
            "configuration file",
        ),
        (
            "no copy of the data",
            |world| {
                world.server_mut("iad").has_data = true;
                world.server_mut("ord").settings.channels.clear();
            },
            "does not replicate from iad, and has no copy",
            "reclone orders ord --cold",
        ),
        (
            "replication without the data that predates it",
            |world| world.server_mut("iad").has_data = true,
            "the server replicates, and has no copy",
            "reclone orders ord --cold",
        ),
        (
            "errant transactions",
            |world| {
                let server = world.server_mut("ord");
                server.settings.channels.clear();
                server.executed = format!("{}:1-3", UUIDS[2]).parse().unwrap();
            },
            "has 3 errant transactions",
            "reclone orders ord --gtid-prefix",
        ),
        (
            "replication has stopped",
            |world| {
                let channel = &mut world.server_mut("ord").settings.channels[0];
                channel.runs = false;
                channel.errors = vec!["1050: Table 't' already exists".to_owned()];
            },
            "1050: Table 't' already exists",
            "START REPLICA",
        ),
        (
            "no password",
            |world| world.accounts[2].has_password = false,
            "missing account 'fence'@'localhost' and 'fence'@'127.0.0.1' for the sidecar",
            "--account sidecar=SECRET",
        ),
        (
            "an administrative port",
            |world| {
                world.group.spec.sites[0].admin_port = Some(33062);
            },
            "adminPort 33062",
            "admin_address",
        ),
    ];
    for (name, change, detail, fix) in cases {
        let mut world = World::with_default_servers();
        change(&mut world);
        let all = world.needs();
        let need = all.iter().find(|need| need.finding.detail.contains(detail));
        let need = need.unwrap_or_else(|| panic!("{name}: {}", details(&all)));
        assert_eq!(need.steps, [], "{name}");
        assert!(
            need.finding.fix.as_ref().unwrap().contains(fix),
            "{name}: {:?}",
            need.finding
        );
    }
}

/// Covers the findings that no other test produces. `World::needs` asserts that each one suggests a command.
#[test]
fn each_finding_names_its_command() {
    type Change = fn(&mut Server);
    let cases: [(Change, &str); 10] = [
        (
            |server| {
                let mut channel = server.settings.channels[0].clone();
                channel.name = "second".to_owned();
                server.settings.channels.push(channel);
            },
            "on the channel \"second\"",
        ),
        (
            |server| server.settings.channels[0].name = "other".to_owned(),
            "on the channel \"other\"",
        ),
        (
            |server| server.settings.channels[0].runs = false,
            "replication is not running",
        ),
        (
            |server| set(server, "event_scheduler", "DISABLED"),
            "the guard cannot run",
        ),
        (|server| set(server, "event_scheduler", "OFF"), "the guard does not run"),
        (
            |server| set(server, "log_replica_updates", "OFF"),
            "log_replica_updates=OFF",
        ),
        (|server| set(server, "sync_binlog", "0"), "a power failure"),
        (|server| set(server, "server_id", "0"), "server_id=0"),
        (
            |server| server.guard.as_mut().unwrap().enabled = false,
            "the guard is disabled",
        ),
        (
            |server| server.guard.as_mut().unwrap().body = "BEGIN END".to_owned(),
            "from another release",
        ),
    ];
    for (change, detail) in cases {
        let mut world = World::with_default_servers();
        world.prepare();
        change(world.server_mut("pdx"));
        let output = details(&world.needs());
        assert!(output.contains(detail), "{detail}: {output}");
    }
    let mut world = World::with_default_servers();
    world.prepare();
    let source = world.server_mut("pdx").settings.channels[0].clone();
    let primary = world.server_mut("iad");
    primary.settings.channels.push(source);
    (primary.has_sidecar, primary.guard) = (true, None);
    world.group.status.active_site = Some(site("iad"));
    let output = details(&world.needs());
    assert!(output.contains("the intended primary replicates from"), "{output}");
}

/// `prepare` does not start a scheduler that would run the application's dormant events, and names them.
#[test]
fn dormant_events_are_not_started() {
    let mut world = World::with_default_servers();
    world.prepare();
    set(world.server_mut("iad"), "event_scheduler", "OFF");
    world.server_mut("iad").enabled_events = Some("shop.purge".to_owned());
    assert!(details(&world.needs()).contains("shop.purge"));
    assert!(!world.prepare().contains("event_scheduler"));
}

fn set(server: &mut Server, name: &str, value: &str) {
    server.settings.variables.insert(name.to_owned(), value.to_owned());
}

/// Each reason why an existing account fails has its own finding and fix.
#[test]
fn each_account_failure_has_its_finding() {
    type Change = fn(&mut Account);
    let cases: [(Change, &str, &str); 6] = [
        (|account| account.locked = true, "is locked", "ACCOUNT UNLOCK"),
        (
            |account| account.expired = true,
            "has expired",
            "IDENTIFIED BY '<hidden>' PASSWORD EXPIRE NEVER",
        ),
        (
            |account| account.expires = true,
            "has an expiry date",
            "PASSWORD EXPIRE NEVER",
        ),
        (
            |account| account.plugin = "mysql_native_password".to_owned(),
            "mysql_native_password, which is not loaded",
            "WITH caching_sha2_password",
        ),
        (
            |account| drop(account.granted.remove("bloodraven")),
            "lacks SELECT, INSERT, UPDATE on the schema bloodraven",
            "ON bloodraven.* TO 'fence'@'127.0.0.1'",
        ),
        (
            |account| account.host = "localhost".to_owned(),
            "skip_name_resolve is ON",
            "CREATE USER IF NOT EXISTS 'fence'@'127.0.0.1'",
        ),
    ];
    for (change, detail, sql) in cases {
        let mut world = World::with_default_servers();
        world.prepare();
        let account = world
            .server_mut("iad")
            .accounts
            .iter_mut()
            .find(|account| account.user == "fence" && account.host == "127.0.0.1");
        change(account.unwrap());
        let all = world.needs();
        let need = all.iter().find(|need| need.finding.detail.contains(detail));
        let need = need.unwrap_or_else(|| panic!("{detail}: {}", details(&all)));
        let plan = steps(std::slice::from_ref(need));
        let [step] = plan.as_slice() else { panic!("{plan:?}") };
        let Action::Run(statements) = &step.act else {
            panic!("{step:?}")
        };
        assert!(
            statements.iter().any(|one| one.display_text().contains(sql)),
            "{statements:?}"
        );
        assert_eq!(step.stage, Stage::Tables);
    }
    let mut world = World::with_default_servers();
    world.prepare();
    world
        .refused
        .insert((site("iad"), Role::Controllers), "Access denied".to_owned());
    let plan = steps(&world.needs());
    let all = format!("{plan:?}");
    assert!(all.contains("RETAIN CURRENT PASSWORD"), "{all}");
}

/// By default, the sidecar's account allows only the socket and loopback TCP. An existing account for any host is kept,
/// and a host that the user specifies is used.
#[test]
fn the_sidecars_account_is_local_by_default() {
    let hosts = |world: &mut World| {
        world.prepare();
        let accounts = world
            .server_mut("pdx")
            .accounts
            .iter()
            .filter(|account| account.user == "fence");
        accounts.map(|account| account.host.clone()).collect::<Vec<_>>()
    };
    assert_eq!(hosts(&mut World::with_default_servers()), ["localhost", "127.0.0.1"]);

    let mut world = World::with_default_servers();
    world.server_mut("pdx").accounts.push(Account {
        user: "fence".to_owned(),
        host: "%".to_owned(),
        plugin: "caching_sha2_password".to_owned(),
        ..Account::default()
    });
    assert_eq!(hosts(&mut world), ["%"]);

    let mut world = World::with_default_servers();
    world.accounts[2].from = Some("10.1.%".to_owned());
    assert_eq!(hosts(&mut world), ["10.1.%"]);

    let mut world = World::with_default_servers();
    for site in &mut world.group.spec.sites {
        site.admin_port = Some(33062);
    }
    assert_eq!(hosts(&mut world), ["%"]);
}

/// A sidecar that connects by host name does not come from loopback. If no sidecar is running, the fix names the option
/// for that case. If other sites' sidecars connect remotely, a site without an account gets their host pattern.
#[test]
fn a_sidecar_may_connect_from_another_host() {
    let output = |world: &World| {
        let fixes = world.needs().into_iter().filter_map(|need| need.finding.fix);
        fixes.collect::<String>()
    };
    let advice = "prepare orders --from sidecar=ADDRESS";
    let mut world = World::with_default_servers();
    assert!(output(&world).contains(advice), "{}", output(&world));
    world.prepare();
    assert!(output(&world).contains(advice), "{}", output(&world));
    world.accounts[2].from = Some("10.1.%".to_owned());
    world.prepare();
    assert!(!output(&world).contains(advice), "{}", output(&world));

    world.accounts[2].from = None;
    for server in world.servers.values_mut() {
        server
            .accounts
            .retain(|account| account.user != "fence" || account.host == "10.1.%");
        server.has_sidecar = true;
    }
    let ord = world.server_mut("ord");
    ord.has_sidecar = false;
    ord.accounts.clear();
    let plan = world.prepare();
    assert!(plan.contains("CREATE USER IF NOT EXISTS 'fence'@'10.1.%'"), "{plan}");
}

/// A new account is for the address from which the other sites' sidecars actually connect, even if their accounts allow
/// more.
#[test]
fn an_account_is_for_the_address_that_is_used() {
    for (from, expected) in [
        ("127.0.0.1", &["localhost", "127.0.0.1"][..]),
        ("localhost", &["localhost", "127.0.0.1"]),
        ("10.1.2.3", &["10.1.%"]),
        ("10.2.2.3", &["%"]),
    ] {
        let mut world = World::with_default_servers();
        for host in ["%", "10.1.%"] {
            world.server_mut("iad").accounts.push(Account {
                user: "fence".to_owned(),
                host: host.to_owned(),
                plugin: "caching_sha2_password".to_owned(),
                ..Account::default()
            });
        }
        world.server_mut("iad").has_sidecar = true;
        world.server_mut("iad").sidecar_from = Some(from.to_owned());
        world.prepare();
        let accounts = world
            .server_mut("pdx")
            .accounts
            .iter()
            .filter(|account| account.user == "fence");
        let hosts: Vec<&str> = accounts.map(|account| account.host.as_str()).collect();
        assert_eq!(hosts, expected, "{from}");
    }
}

/// A denied login applies to the account that matches its client address. The sidecar's loopback accounts get the new
/// password together, and are not changed if the login came from another address.
#[test]
fn a_denied_login_is_attributed_to_the_matching_account() {
    let altered = |given: Option<&str>, from: &str| {
        let mut world = World::with_default_servers();
        world.accounts[2].from = given.map(str::to_owned);
        world.prepare();
        let refusal = format!("Access denied for user 'fence'@'{from}' (using password: YES)");
        world.refused.insert((site("iad"), Role::Sidecar), refusal);
        let plan = world.prepare();
        let lines = plan.lines().filter(|line| line.contains("RETAIN CURRENT PASSWORD"));
        let accounts = lines.filter_map(|line| line.split_whitespace().nth(2));
        accounts.map(str::to_owned).collect::<Vec<_>>()
    };
    let own_machine = ["'fence'@'localhost'", "'fence'@'127.0.0.1'"];
    assert_eq!(altered(None, "127.0.0.1"), own_machine);
    assert_eq!(altered(None, "localhost"), own_machine);
    assert_eq!(altered(None, "10.1.2.3"), [""; 0]);
    assert_eq!(altered(Some("10.1.%"), "10.1.2.3"), ["'fence'@'10.1.%'"]);
    assert_eq!(altered(Some("10.1.%"), "10.2.2.3"), [""; 0]);
    assert_eq!(altered(Some("%"), "10.1.2.3"), ["'fence'@'%'"]);
}

/// The semi-sync plugins from before 8.0.26 are accepted without a finding, and a missing one is installed under its
/// old name too.
#[test]
fn old_semi_sync_plugins_are_accepted() {
    let mut world = World::with_default_servers();
    world.group = group(&json!({ "durability": "SemiSync" }));
    for name in ["rpl_semi_sync_master", "rpl_semi_sync_slave"] {
        world.server_mut("iad").execute(&format!("INSTALL PLUGIN {name}"));
    }
    world.server_mut("pdx").execute("INSTALL PLUGIN rpl_semi_sync_master");
    let plan = world.prepare();
    let installed: Vec<&str> = plan.lines().filter(|line| line.contains("semi_sync")).collect();
    let expected = [
        "  INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'",
        "  INSTALL PLUGIN rpl_semi_sync_replica SONAME 'semisync_replica.so'",
        "  INSTALL PLUGIN rpl_semi_sync_slave SONAME 'semisync_slave.so'",
    ];
    assert_eq!(installed, expected);
    let left = details(&world.needs());
    assert!(!left.contains("semisync"), "{left}");
}

/// A replica that parallelizes by schema, the default before 8.0.27, cannot start once it preserves commit order. Both
/// settings are therefore changed while the applier is stopped. The applier runs even while the source is unreachable.
#[test]
fn commit_order_also_changes_the_parallel_type() {
    let mut world = World::with_default_servers();
    let replica = world.server_mut("pdx");
    for (name, value) in [
        ("replica_parallel_type", "DATABASE"),
        ("replica_preserve_commit_order", "OFF"),
    ] {
        replica.settings.variables.insert(name.to_owned(), value.to_owned());
    }
    let channel = &mut replica.settings.channels[0];
    (channel.runs, channel.applies) = (false, true);
    let plan = world.prepare();
    let wanted = "  STOP REPLICA SQL_THREAD\n  SET PERSIST replica_parallel_type = LOGICAL_CLOCK\n  \
                  SET PERSIST replica_preserve_commit_order = ON\n  START REPLICA SQL_THREAD\n";
    assert!(plan.contains(wanted), "{plan}");
    assert!(!world.prepare().contains("preserve_commit_order"));
}

/// A replica with a running sidecar cannot be unfenced. Accounts are then created through replication, and the rest
/// waits until the sidecar is stopped.
#[test]
fn a_replica_with_a_sidecar_is_not_unfenced() {
    let mut world = World::with_default_servers();
    world.prepare();
    let pdx = world.server_mut("pdx");
    pdx.has_sidecar = true;
    pdx.accounts.clear();
    pdx.plugins.remove("clone");
    let all = world.needs();
    let plan = steps(&all);
    let logged: Vec<_> = plan
        .iter()
        .filter(|step| matches!(step.act, Action::RunLogged(_)))
        .collect();
    assert!(
        logged.iter().all(|step| step.site == site("iad")) && !logged.is_empty(),
        "{plan:?}"
    );
    assert!(
        plan.iter().all(|step| !matches!(step.act, Action::RunUnfenced(_))),
        "{plan:?}"
    );
    let clone = all
        .iter()
        .find(|need| need.finding.detail.contains("plugin clone"))
        .unwrap();
    assert!(
        clone.finding.fix.as_ref().unwrap().contains("stop the sidecar of pdx"),
        "{clone:?}"
    );
}

/// A replication filter is rated by the site's role, and `prepare` never removes it.
#[test]
fn a_filter_is_rated_by_the_role() {
    for (role, severity) in [
        (SiteRole::PrimaryCandidate, Severity::Error),
        (SiteRole::DisasterRecovery, Severity::Warning),
        (SiteRole::ReadOnly, Severity::Note),
    ] {
        let mut world = World::with_default_servers();
        world.group.spec.sites[2].role = role;
        world.server_mut("ord").settings.replication_filters = vec!["REPLICATE_IGNORE_DB=(audit)".to_owned()];
        let needs = world.needs();
        let need = needs.iter().find(|need| need.finding.detail.contains("audit")).unwrap();
        assert_eq!((need.finding.severity, need.steps.len()), (severity, 0));
    }
}

/// `prepare` does not restart an applier that stopped at an `UNTIL` condition, which would undo a point-in-time
/// recovery.
#[test]
fn an_until_condition_is_left_alone() {
    let mut world = World::with_default_servers();
    world.prepare();
    let channel = &mut world.server_mut("ord").settings.channels[0];
    (channel.runs, channel.until) = (false, Some("SQL_BEFORE_GTIDS".to_owned()));
    assert_eq!(world.prepare(), "");
}

/// The replication account gets `CONNECTION_ADMIN` only if `init_connect` writes.
#[test]
fn the_replication_account_skips_an_init_connect_that_writes() {
    for (sql, is_granted) in [
        ("SET NAMES utf8mb4", false),
        ("insert into audit.logins values ()", true),
    ] {
        let mut world = World::with_default_servers();
        world.prepare();
        set(world.server_mut("iad"), "init_connect", sql);
        assert_eq!(world.prepare().contains("GRANT CONNECTION_ADMIN"), is_granted, "{sql}");
    }
}

/// The replication account gets its privileges for backups once, and only when the group has an archive.
#[test]
fn backups_add_privileges() {
    let mut world = World::with_default_servers();
    assert!(!world.prepare().contains("LOCK TABLES"));
    world.group.status.backup = Some(Box::default());
    let statements = world.prepare();
    assert!(
        statements.contains("SELECT, LOCK TABLES ON *.*") && statements.contains(r"DROP ON `restored\_%`.*"),
        "{statements}"
    );
    assert_eq!(world.prepare(), "");
}
