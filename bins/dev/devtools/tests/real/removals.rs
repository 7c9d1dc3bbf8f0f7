//! Upgrades that would take something away from a release.

use serde_json::json;

use crate::charts;
use crate::objects::ApiServer;

const GROUP: [&str; 2] = ["mysql-group", "shop"];
const CONTROLLERS: [&str; 2] = ["bloodraven", "shop"];
const BACKUP: &str = "backup.enabled=true,backup.url=s3://b/orders,backup.keySecret=key,backup.workloadIdentity=true";
const UNRELATED: &str = "podLabels.team=shop";

/// Installs `installed`. An upgrade without it must then be refused with each of `explicit`, with which it succeeds.
fn assert_removal_is_explicit(server: &ApiServer, chart: [&str; 2], installed: &[&str], explicit: &[(&str, &str)]) {
    let release = chart[0];
    server.install(release, chart, installed).unwrap();
    server
        .install(release, chart, &[installed, &[UNRELATED]].concat())
        .unwrap();
    let error = server.install(release, chart, &[UNRELATED]).unwrap_err();
    for (path, _) in explicit {
        assert!(error.contains(&format!("set {path}: ")), "{path}: {error}");
    }
    let values: Vec<String> = explicit.iter().map(|(path, off)| format!("{path}={off}")).collect();
    server.install(release, chart, &[&values.join(",")]).unwrap();
    server.install(release, chart, &[UNRELATED]).unwrap();
}

/// An upgrade removes a protection only if its values say so, and never gives the primary an older MySQL.
#[tokio::test]
async fn an_upgrade_takes_nothing_away_by_omission() {
    let server = ApiServer::up("removals", Some(charts().join("../crds"))).await;
    assert_removal_is_explicit(
        &server,
        CONTROLLERS,
        &[
            "prometheusRule.enabled=true,serviceMonitor.enabled=true,allNamespaces=true,nodeTaints=true,nats.existingSecret=nats",
        ],
        &[
            ("prometheusRule.enabled", "false"),
            ("serviceMonitor.enabled", "false"),
            ("allNamespaces", "false"),
            ("nodeTaints", "false"),
            ("nats.existingSecret", ""),
        ],
    );
    assert_removal_is_explicit(
        &server,
        GROUP,
        &[BACKUP, "proxy.enabled=true,cache.enabled=true,verify.schedule=@daily"],
        &[
            ("backup.enabled", "false"),
            ("proxy.enabled", "false"),
            ("cache.enabled", "false"),
            ("verify.schedule", ""),
        ],
    );
    the_parts_of_an_earlier_release_are_found(&server);
    settings_and_dns_are_protected(&server);
    an_older_image_is_refused(&server);
    only_a_new_group_gets_the_rollout_hook(&server);
    a_rollout_lowers_no_memory_by_omission(&server);
    server.lab.down().unwrap();
}

fn the_parts_of_an_earlier_release_are_found(server: &ApiServer) {
    server
        .install("earlier", GROUP, &[BACKUP, "proxy.enabled=true"])
        .unwrap();
    let annotation = "bloodraven.shipstream.io/values-in-use-";
    server.kubectl(&[
        "--namespace=shop",
        "annotate",
        "mysqlfailovergroup",
        "earlier",
        annotation,
    ]);
    let error = server.install("earlier", GROUP, &[UNRELATED]).unwrap_err();
    assert!(
        error.contains("backup.enabled") && error.contains("proxy.enabled"),
        "{error}"
    );
}

fn settings_and_dns_are_protected(server: &ApiServer) {
    let sites = "sites[0].name=iad,sites[0].lbIP=192.0.2.1,sites[1].name=pdx,sites[1].lbIP=192.0.2.2";
    let upgrade = |values: &str| server.install("named", GROUP, &[sites, values]);
    upgrade("mysql.settings.sql_mode=ANSI,spec.dns.hostname=db.example.com").unwrap();
    let error = upgrade(UNRELATED).unwrap_err();
    assert!(error.contains("set mysql.settings: {}"), "{error}");
    server.follow_notes(&error.replace("first run: ", "\n"));
    upgrade("mysql.settings.sql_mode=ANSI").unwrap();
}

fn an_older_image_is_refused(server: &ApiServer) {
    let upgrade = |values: &str| server.install("orders", GROUP, &[values]);
    upgrade("mysql.image.tag=9.7").unwrap();
    let sites = json!([{ "name": "iad", "state": "writable", "version": "9.7.1" }]);
    let status = json!({ "status": { "activeSite": "iad", "sites": sites } }).to_string();
    server.kubectl(&[
        "--namespace=shop",
        "patch",
        "mysqlfailovergroup",
        "orders",
        "--subresource=status",
        "--type=merge",
        "--patch",
        &status,
    ]);
    let error = upgrade(UNRELATED).unwrap_err();
    assert!(
        error.contains("MySQL 8.4 cannot open") && error.contains("9.7.1"),
        "{error}"
    );
    for tag in ["9.7.0", "9.10", "lts"] {
        upgrade(&format!("mysql.image.tag={tag}")).unwrap();
    }
}

/// A new group gets the rollout hook, and an upgrade neither adds nor removes it unless its values say so.
fn only_a_new_group_gets_the_rollout_hook(server: &ApiServer) {
    for (group, values, has_hook) in [
        ("automatic", UNRELATED, true),
        ("automatic", UNRELATED, true),
        ("manual", "rollout.afterUpgrade=false", false),
        ("manual", UNRELATED, false),
        ("manual", "rollout.afterUpgrade=true", true),
    ] {
        server.install(group, GROUP, &[values]).unwrap();
        let role = format!("role/rollout-{group}");
        let found = server.kubectl(&["--namespace=shop", "get", &role, "--ignore-not-found", "--output=name"]);
        assert_eq!(!found.is_empty(), has_hook, "{group}: {values}");
    }
}

/// An upgrade that omits a memory limit above the default is refused if its hook would restart the servers.
fn a_rollout_lowers_no_memory_by_omission(server: &ApiServer) {
    let upgrade = |values: &str| server.install("large", GROUP, &[values]);
    for explicit in ["mysql.resources.limits.memory=2048Mi", "rollout.afterUpgrade=false"] {
        upgrade("mysql.resources.limits.memory=8Gi").unwrap();
        let error = upgrade(UNRELATED).unwrap_err();
        assert!(error.contains("from 8Gi to the default"), "{error}");
        upgrade(explicit).unwrap();
    }
}
