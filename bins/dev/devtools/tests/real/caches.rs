//! The caches that the chart and the compose file deploy.

use std::path::Path;

use crate::objects::ApiServer;
use crate::{charts, helm, text};

const CHART: [&str; 2] = ["mysql-group", "shop"];
const ENABLED: &str = "cache.enabled=true";
const ON_DELETE: &str = "OnDelete OnDelete OnDelete";

fn render(chart: [&str; 2], values: &[&str]) -> String {
    let output = helm(&["template", "orders"], chart, values);
    assert!(output.status.success(), "{values:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

/// Valkey refuses writes before its container would be killed.
#[test]
fn valkey_stays_within_its_container() {
    for (limit, count) in [("1Gi", 3), ("null", 0)] {
        let rendered = render(CHART, &[ENABLED, &format!("cache.resources.limits.memory={limit}")]);
        assert_eq!(rendered.matches("--maxmemory").count(), count, "{limit}");
        assert_eq!(rendered.matches("--maxmemory, \"805306368\"").count(), count, "{limit}");
    }
}

/// With either engine, no cache of the chart can erase its replicas by restarting, and compose has the chart's version
/// of Dragonfly.
#[test]
fn no_cache_erases_its_replicas() {
    let dragonfly = render(CHART, &[ENABLED, "cache.engine=dragonfly"]);
    assert_eq!(
        dragonfly
            .matches("- --break_replication_on_master_restart=true\n")
            .count(),
        3
    );
    assert_eq!(render(CHART, &[ENABLED]).matches("--appendonly, \"yes\"").count(), 3);

    let images = dragonfly.lines().filter_map(|line| line.trim().strip_prefix("image: "));
    let image = images
        .map(|image| image.trim_matches('"'))
        .find(|image| image.contains("dragonfly:"));
    let compose = std::fs::read_to_string(charts().join("../../compose/compose.yaml")).unwrap();
    assert!(compose.contains(&format!(":-{}}}", image.unwrap())), "{image:?}");
}

/// Copies a chart.
pub(crate) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let copied = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &copied);
        } else {
            std::fs::copy(&path, &copied).unwrap();
        }
    }
}

/// Caches restart only when they are deleted. Caches with the default update strategy of earlier charts can be
/// upgraded, and get the new strategy from the commands that Helm prints or from a client-side apply, as with Argo CD.
#[tokio::test]
async fn an_upgrade_restarts_no_cache() {
    let server = ApiServer::up("caches", None).await;
    server.install("bloodraven", ["bloodraven", "shop"], &[]).unwrap();
    let earlier = server.lab.dir().join("earlier");
    copy(&charts().join("mysql-group"), &earlier);
    let template = earlier.join("templates/cache.yaml");
    let current = std::fs::read_to_string(&template).unwrap();
    let (before, rest) = current.split_once("  # An upgrade must not restart").unwrap();
    let (_, after) = rest.split_once("  serviceName:").unwrap();
    let after = after.replace("(not $isRolling)", "false");
    std::fs::write(&template, format!("{before}  serviceName:{after}")).unwrap();
    let earlier = [earlier.to_str().unwrap(), "shop"];
    let strategies = || {
        let path = "--output=jsonpath={.items[*].spec.updateStrategy.type}";
        let names = ["cache-orders-iad", "cache-orders-pdx", "cache-orders-ord"];
        server.kubectl(&[&["--namespace=shop", "get", "statefulsets", path], &names[..]].concat())
    };
    let scheduling = || {
        let path = "--output=jsonpath={..affinity}{..topologySpreadConstraints}{..tolerations}";
        server.kubectl(&["--namespace=shop", "get", "statefulset", "cache-orders-iad", path])
    };

    server.install("orders", earlier, &[ENABLED]).unwrap();
    assert_eq!(strategies(), "RollingUpdate RollingUpdate RollingUpdate");
    let notes = server.install("orders", CHART, &[ENABLED]).unwrap();
    // Release a1a64ec has no scheduling defaults, and adding them would restart these caches.
    assert_eq!(scheduling(), "");
    server.follow_notes(&notes);
    let notes = server.install("orders", CHART, &[ENABLED]).unwrap();
    assert!(!notes.contains(" patch "), "{notes}");
    assert!(scheduling().contains("topology.kubernetes.io/zone"));
    assert_eq!(strategies(), ON_DELETE);

    let delete = || server.kubectl(&["--namespace=shop", "delete", "statefulsets", "--all"]);
    delete();
    server.install("orders", CHART, &[ENABLED]).unwrap();
    assert_eq!(strategies(), ON_DELETE);

    delete();
    for chart in [earlier, CHART] {
        let caches = helm(
            &["template", "orders", "--show-only=templates/cache.yaml"],
            chart,
            &[ENABLED],
        );
        server.apply(&text(&caches.stdout), &["--namespace=shop"]);
    }
    assert_eq!(strategies(), ON_DELETE);
    server.lab.down().unwrap();
}
