//! The ports, scheduling and user IDs of the charts' pods.

use serde_json::{Value, json};

use crate::{helm, text};

const CACHE: &str = "cache.enabled=true";

/// The objects of a chart, without those of the Job that stands in for Helm's lookups.
pub(crate) fn render_objects(chart: &str, values: &[&str]) -> Vec<Value> {
    render_with_presync(chart, values).0
}

pub(crate) fn render_with_presync(chart: &str, values: &[&str]) -> (Vec<Value>, Vec<Value>) {
    let output = helm(
        &["template", "orders", "--kube-version=1.29.0"],
        [chart, "shop"],
        values,
    );
    assert!(output.status.success(), "{values:?}: {}", text(&output.stderr));
    let rendered = text(&output.stdout);
    let objects = rendered.split("\n---\n").filter(|object| object.contains("\nkind: "));
    let objects = objects.map(|object| serde_saphyr::from_str(object).unwrap());
    objects.partition(|object: &Value| object["metadata"]["labels"]["app.kubernetes.io/name"] != "bloodraven-presync")
}

/// The pod templates of a chart's Deployments and StatefulSets.
pub(crate) fn render_pods(chart: &str, values: &[&str]) -> Vec<Value> {
    let mut objects = render_objects(chart, values);
    objects.retain(|object| object["kind"] != "Job");
    let pods = objects.iter().filter_map(|object| object.pointer("/spec/template"));
    let pods: Vec<Value> = pods.cloned().collect();
    assert!(!pods.is_empty());
    pods
}

/// The last value that a server's option file has for this spelling of an option.
pub(crate) fn find_option<'a>(pod: &'a Value, name: &str) -> Option<&'a str> {
    let file = &pod["metadata"]["annotations"]["bloodraven.shipstream.io/my.cnf"];
    let mut lines = file.as_str().unwrap().lines().rev();
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "))
}

/// The pod templates of both charts, with the caches.
fn render_all_pods(values: &[&str]) -> Vec<Value> {
    let group = render_pods("mysql-group", &[values, &[CACHE]].concat());
    [render_pods("bloodraven", values), group].concat()
}

/// Services and the probe refer to the native sidecar's ports by number, as Kubernetes 1.29 to 1.32 require.
#[test]
fn sidecar_ports_are_numeric() {
    let objects = render_objects("mysql-group", &[]);
    let find = |kind: &str| {
        let is_wanted = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == "mysql-orders-iad";
        objects.iter().find(is_wanted).unwrap()
    };
    let sidecar = &find("StatefulSet")["spec"]["template"]["spec"]["initContainers"][1];
    assert_eq!(sidecar["livenessProbe"]["httpGet"]["port"], 8080);
    let published = find("Service")["spec"]["ports"].as_array().unwrap();
    for port in sidecar["ports"].as_array().unwrap() {
        let service_port = published.iter().find(|other| other["name"] == port["name"]).unwrap();
        assert_eq!(service_port["targetPort"], port["containerPort"]);
    }
}

/// Each server and each cache is in exactly one disruption budget, since Kubernetes refuses to evict a pod that is in several.
#[test]
fn servers_and_caches_have_one_budget_each() {
    let objects = render_objects("mysql-group", &[CACHE, "proxy.enabled=true"]);
    let of_kind = |kind: &'static str| objects.iter().filter(move |object| object["kind"] == kind);
    assert_eq!(of_kind("StatefulSet").count(), 6);
    for set in of_kind("StatefulSet") {
        let labels = &set["spec"]["template"]["metadata"]["labels"];
        let budgets = of_kind("PodDisruptionBudget").filter(|budget| {
            let selector = budget["spec"]["selector"]["matchLabels"].as_object().unwrap();
            selector.iter().all(|(key, value)| labels[key] == *value)
        });
        let limits: Vec<&Value> = budgets.map(|budget| &budget["spec"]["maxUnavailable"]).collect();
        assert_eq!(limits, [&json!(1)], "{}", set["metadata"]["name"]);
    }
}

/// Every pod prefers another zone than its peers at all sites, and no default can leave it pending.
#[test]
fn pods_prefer_different_zones() {
    for pod in render_all_pods(&[]) {
        let constraint = &pod["spec"]["topologySpreadConstraints"][0];
        assert_eq!(constraint["topologyKey"], "topology.kubernetes.io/zone", "{pod}");
        assert_eq!(constraint["whenUnsatisfiable"], "ScheduleAnyway", "{pod}");
        for (key, value) in constraint["labelSelector"]["matchLabels"].as_object().unwrap() {
            assert_ne!(key, "shipstream.io/site");
            assert_eq!(&pod["metadata"]["labels"][key], value, "{pod}");
        }
        assert!(!pod["spec"]["affinity"].to_string().contains("required"), "{pod}");
    }
}

/// The scheduling and metadata values reach the controllers, NATS, the servers and the caches.
#[test]
fn scheduling_values_reach_every_pod() {
    let values = [
        "topologySpreadConstraints[0].maxSkew=2",
        "topologySpreadConstraints[0].topologyKey=rack",
        "topologySpreadConstraints[0].whenUnsatisfiable=DoNotSchedule",
        "affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].weight=7",
        "nodeSelector.pool=db",
        "tolerations[0].key=dedicated",
        "priorityClassName=high",
        "podLabels.team=shop",
        "podAnnotations.note=kept",
    ];
    for (chart, section) in [("bloodraven", "nats"), ("mysql-group", "cache")] {
        let both = values.map(|value| format!("{value},{section}.{value}")).join(",");
        for pod in render_pods(chart, &[&both, &format!("{section}.enabled=true")]) {
            let spec = &pod["spec"];
            let constraints = spec["topologySpreadConstraints"].as_array().unwrap();
            assert_eq!(constraints.len(), 1, "{pod}");
            assert_eq!(constraints[0]["topologyKey"], "rack");
            assert!(constraints[0]["labelSelector"].is_object(), "{pod}");
            assert!(spec["affinity"]["nodeAffinity"].is_object(), "{pod}");
            assert!(spec["affinity"]["podAntiAffinity"].is_object(), "{pod}");
            assert_eq!(spec["nodeSelector"], json!({ "pool": "db" }));
            assert!(spec["tolerations"].to_string().contains("dedicated"), "{pod}");
            assert_eq!(spec["priorityClassName"], "high");
            assert_eq!(pod["metadata"]["labels"]["team"], "shop");
            assert_eq!(pod["metadata"]["annotations"]["note"], "kept");
        }
    }
}

/// The servers, the caches, the controllers and NATS tolerate the group's node taint.
#[test]
fn pods_tolerate_the_node_taint() {
    let own = json!([{ "key": "shipstream.io/db-readonly-orders", "operator": "Exists", "effect": "NoExecute" }]);
    let controllers = render_pods("bloodraven", &["nodeTaints=true", "nodeTaintGroups={orders}"]);
    for pod in [controllers, render_pods("mysql-group", &[CACHE])].concat() {
        assert_eq!(pod["spec"]["tolerations"], own);
    }
    for pod in render_pods("bloodraven", &["nodeTaints=true"]) {
        let (last, failed_node) = pod["spec"]["tolerations"].as_array().unwrap().split_last().unwrap();
        assert_eq!(last, &json!({ "operator": "Exists", "effect": "NoExecute" }));
        let seconds: Vec<&Value> = failed_node.iter().map(|each| &each["tolerationSeconds"]).collect();
        assert_eq!(seconds, [&json!(300), &json!(300)]);
    }
}

/// A site's `taintNodeSelector` reaches the group's spec.
#[test]
fn the_chart_enables_node_taints() {
    let sites = [
        "sites[0].name=iad,sites[0].role=PrimaryCandidate,sites[0].taintNodeSelector.site=east",
        "sites[1].name=pdx,sites[1].role=PrimaryCandidate",
    ];
    let objects = render_objects("mysql-group", &sites);
    let group = objects.iter().find(|object| object["kind"] == "MysqlFailoverGroup");
    let site = &group.unwrap()["spec"]["sites"][0];
    assert_eq!(site["taintNodeSelector"], json!({ "site": "east" }));
}

/// User and group IDs are left out on request, and stay if the value is absent, as after `--reuse-values`.
#[test]
fn user_ids_can_be_omitted() {
    let omitted = render_all_pods(&["omitUserIds=true"]);
    for pod in [omitted, render_pods("mysql-group", &["mysql.uid=null"])].concat() {
        assert_eq!(pod["spec"]["securityContext"]["runAsNonRoot"], true);
        for field in ["runAsUser", "runAsGroup", "fsGroup"] {
            assert!(!pod.to_string().contains(&format!("\"{field}\"")), "{pod}");
        }
    }
    for pod in render_all_pods(&["omitUserIds=null"]) {
        assert!(pod["spec"]["securityContext"]["runAsUser"].as_u64() > Some(0), "{pod}");
    }
}

/// A new group's pods mount only Secrets of its own release, and a sidecar mounts only its own password.
#[test]
fn pods_mount_only_their_own_secrets() {
    for pod in render_pods("mysql-group", &[]) {
        let mounts = pod["spec"]["initContainers"][1]["volumeMounts"].as_array().unwrap();
        let mut passwords = Vec::new();
        for volume in pod["spec"]["volumes"].as_array().unwrap() {
            let Some(secret) = volume["secret"]["secretName"].as_str() else {
                continue;
            };
            assert!(secret.starts_with("mysql-orders-"), "{secret}");
            if mounts.iter().any(|mount| mount["name"] == volume["name"]) && !secret.ends_with("-sidecar") {
                passwords.push(&volume["secret"]["items"]);
            }
        }
        assert_eq!(
            passwords,
            [&json!([{ "key": "fence-password", "path": "fence-password" }])]
        );
    }
}

/// The network policy opens only the client and metrics ports to everyone.
#[test]
fn only_peers_reach_the_sidecars() {
    let objects = render_objects("mysql-group", &["networkPolicies.enabled=true"]);
    let policy = objects.iter().find(|object| object["kind"] == "NetworkPolicy").unwrap();
    let rules = policy["spec"]["ingress"].as_array().unwrap();
    let public = rules.iter().filter(|rule| rule["from"].is_null());
    let ports: Vec<_> = public
        .flat_map(|rule| rule["ports"].as_array().unwrap())
        .map(|port| &port["port"])
        .collect();
    assert_eq!(ports, [3306, 8080]);
}

/// A new group needs no key of the controllers' release, which a group that shares its CAs does.
#[test]
fn a_new_group_needs_no_key_of_the_controllers() {
    for (value, is_needed) in [
        ("isolation.certificates=auto", false),
        ("isolation.certificates=false", true),
    ] {
        let hooks = json!(render_with_presync("mysql-group", &[value]).1).to_string();
        assert_eq!(hooks.contains("bloodraven-sidecar-authority"), is_needed, "{value}");
    }
}

pub(crate) const TWO_SITES: &str =
    "sites[0].name=iad,sites[0].role=PrimaryCandidate,sites[1].name=pdx,sites[1].role=PrimaryCandidate";

/// Adding a site, with its own settings, changes no pod of the other sites, whereas a shared setting changes them all.
#[test]
fn a_new_site_outdates_no_pod() {
    let before = render_pods("mysql-group", &[TWO_SITES, CACHE]);
    let third = "sites[2].name=fra,sites[2].role=ReadOnly,sites[2].settings.init_connect=DO '$(POD_IP)'";
    let mut after = render_pods("mysql-group", &[TWO_SITES, CACHE, third]);
    after.retain(|pod| !before.contains(pod));
    assert_eq!(after.len(), 2, "only the new server and its cache");
    let server = after.iter().find(|pod| pod["spec"]["containers"][0]["name"] == "mysql");
    assert_eq!(find_option(server.unwrap(), "init_connect"), Some("\"DO '$(POD_IP)'\""));
    let changed = render_pods("mysql-group", &[TWO_SITES, "mysql.settings.max_connections=500"]);
    assert!(changed.iter().all(|pod| !before.contains(pod)));
}

/// The buffer pool follows the container's memory, unless that is small or a setting in any spelling decides.
#[test]
fn the_buffer_pool_follows_the_memory() {
    for (value, expected) in [
        ("mysql.resources.limits.memory=2Gi", Some("1024M")),
        ("mysql.resources.limits.memory=17179869184", Some("8192M")),
        ("mysql.resources.limits.memory=1.5G", Some("640M")),
        ("mysql.resources.limits=null", Some("256M")),
        ("sites[0].resources.limits.memory=8Gi", Some("4096M")),
        ("mysql.resources.limits.memory=512Mi", None),
        ("mysql.resources=null", None),
        ("mysql.settings.innodb-buffer-pool-size=4G", None),
        ("sites[0].settings.innodb_dedicated_server=ON", None),
        (
            "mysql.settings.innodb_dedicated_server=ON,sites[0].settings.innodb_dedicated_server=OFF",
            Some("1024M"),
        ),
        ("mysql.resources.limits.memory=4e9", Some("1792M")),
        ("mysql.resources.limits.memory=4294967296000m", Some("2048M")),
    ] {
        let pods = render_pods("mysql-group", &[TWO_SITES, value]);
        assert_eq!(find_option(&pods[0], "innodb_buffer_pool_size"), expected, "{value}");
    }
}

/// A Service that is published outside the cluster has its annotations, and no port but MySQL's.
#[test]
fn published_services_expose_only_mysql() {
    for name in ["primary", "replicas", "proxy"] {
        let values = format!("proxy.enabled=true,services.{name}.type=LoadBalancer,services.{name}.annotations.a=b");
        let mut services = render_objects("mysql-group", &[&values]);
        services.retain(|object| object["spec"]["type"] == "LoadBalancer");
        let [service] = services.as_slice() else {
            panic!("{services:?}")
        };
        assert_eq!(service["metadata"]["name"], format!("mysql-orders-{name}"));
        assert_eq!(service["metadata"]["annotations"], json!({ "a": "b" }));
        assert_eq!(
            service["spec"]["ports"],
            json!([{ "name": "mysql", "port": 3306, "targetPort": "mysql" }])
        );
    }
}

/// The Service for reads selects the primary in a group of one site, and the replicas in a larger one.
#[test]
fn the_only_site_serves_reads() {
    for (sites, count, role, healthy) in [
        ("sites[0].name=iad", 1, "primary", None),
        (TWO_SITES, 2, "replica", Some("yes")),
    ] {
        let objects = render_objects("mysql-group", &[sites]);
        let servers = objects.iter().filter(|object| object["kind"] == "StatefulSet");
        assert_eq!(servers.count(), count);
        let service = objects
            .iter()
            .find(|object| object["metadata"]["name"] == "mysql-orders-replicas");
        let selector = &service.unwrap()["spec"]["selector"];
        assert_eq!(selector["shipstream.io/role"], role);
        assert_eq!(selector["shipstream.io/healthy"].as_str(), healthy);
    }
}

/// Only `highAvailability=false` gives each controller one pod, and NATS one server that is not part of a cluster.
#[test]
fn high_availability_can_be_turned_off() {
    for (values, pods, servers) in [
        ("highAvailability=false", 1, 1),
        ("highAvailability=null,replicas=null", 2, 3),
    ] {
        let objects = render_objects("bloodraven", &[values]);
        let replicas = |kind: &str| {
            let workloads = objects.iter().filter(|object| object["kind"] == kind);
            Vec::from_iter(workloads.map(|object| object["spec"]["replicas"].as_u64().unwrap()))
        };
        assert_eq!(replicas("Deployment"), [pods; 8], "{values}");
        assert_eq!(replicas("StatefulSet"), [servers], "{values}");
        let nats = objects.iter().find(|object| object["kind"] == "StatefulSet").unwrap();
        let name = nats["metadata"]["name"].as_str().unwrap();
        assert_eq!(name.ends_with("-single"), servers == 1, "{values}");
        let first = format!("nats://{name}-0.");
        assert!(objects.iter().any(|object| object["data"].to_string().contains(&first)));
        let config = objects.iter().find_map(|object| object["data"]["nats.conf"].as_str());
        assert_eq!(config.unwrap().contains("\ncluster {"), servers > 1, "{values}");
    }
}

/// Extra containers, volumes and mounts reach the servers' pods, and mysqld stays the default container.
#[test]
fn extras_reach_the_servers() {
    let values = "exporter.enabled=true,extraContainers[0].name=logs,extraInitContainers[0].name=keys,extraVolumes[0].name=keyring,\
         mysql.extraVolumeMounts[0].name=keyring,mysql.extraEnv[0].name=TZ";
    let pod = &render_pods("mysql-group", &[values])[0]["spec"];
    let names = |list: &Value| Vec::from_iter(list.as_array().unwrap().iter().map(|item| item["name"].clone()));
    assert_eq!(names(&pod["containers"]), ["mysql", "slow-log", "exporter", "logs"]);
    assert_eq!(
        names(&pod["initContainers"]),
        ["keys", "start", "sidecar", "shutdown-library"]
    );
    let mysql = &pod["containers"][0];
    for (list, name) in [
        (&pod["volumes"], "keyring"),
        (&mysql["volumeMounts"], "keyring"),
        (&mysql["env"], "TZ"),
    ] {
        assert!(names(list).contains(&json!(name)), "{list}");
    }
}

/// The chart has the example's `preStop` script, which the full-stack tests run.
#[test]
fn a_shutdown_is_fenced() {
    let example: Value = serde_saphyr::from_str(include_str!("../../../../../k8s/examples/sidecar.yaml")).unwrap();
    let script = |pod: &Value| {
        pod.pointer("/spec/containers/0/lifecycle/preStop/exec/command/2")
            .unwrap()
            .clone()
    };
    assert_eq!(
        script(&render_pods("mysql-group", &[])[0]),
        script(&example["spec"]["template"])
    );
}
