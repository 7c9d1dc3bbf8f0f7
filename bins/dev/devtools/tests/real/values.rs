//! How the charts render their values.

use std::collections::BTreeMap;

use crate::caches::copy;
use crate::{charts, helm, text};

/// Invalid values, each with a fragment of the expected error.
const INVALID_VALUES: [(&str, &str, &str); 24] = [
    ("mysql-group", "spec.durabilty=SemiSync", "durabilty"),
    ("mysql-group", "spec.semiSync.minWaitcount=1", "minWaitcount"),
    ("mysql-group", "spec.durability=semisync", "SemiSync"),
    ("bloodraven", "replicas=0", "replicas"),
    // A null would be rendered as 0.
    (
        "mysql-group",
        "mysql.terminationGracePeriodSeconds=null",
        "terminationGracePeriodSeconds",
    ),
    ("mysql-group", "cache.dragonfly.threads=null", "threads"),
    (
        "mysql-group",
        "podLabels.shipstream\\.io/role=primary",
        "shipstream.io/role",
    ),
    (
        "bloodraven",
        "nats.podLabels.app\\.kubernetes\\.io/component=x",
        "nats.podLabels",
    ),
    ("bloodraven", "nats.enabled=false", "bus.urls"),
    ("bloodraven", "replica=3", "replica"),
    ("bloodraven", "programs.fence.replicas=2", "fencer"),
    ("bloodraven", "bus.user=x", "bus.existingSecret"),
    (
        "bloodraven",
        "mysql.tls.mode=required,mysql.replicationTls.caFile=/ca.pem",
        "mysql.replicationTls.mode",
    ),
    (
        "bloodraven",
        "mysql.tls.caSecret=x,mysql.replicationTls.mode=verify-ca",
        "mysql.replicationTls.caFile",
    ),
    ("bloodraven", "mysql.replicationTls.certFile=/a.pem", "keyFile"),
    (
        "bloodraven",
        "mysql.tls.mode=disabled,mysql.tls.clientSecret=x",
        "mysql.tls.clientSecret",
    ),
    // Anyone who can read pods can see their arguments.
    ("bloodraven", "settings.mysql\\.password=x", "mysql.existingSecret"),
    (
        "bloodraven",
        "programs.fencer.settings.bus\\.password=x",
        "programs.fencer.settings.bus.password",
    ),
    (
        "mysql-group",
        "sidecar.settings.mysql\\.password=x",
        "accounts.existingSecret",
    ),
    (
        "mysql-group",
        "sites[0].name=replicas,sites[0].role=PrimaryCandidate,sites[1].name=a,sites[1].role=PrimaryCandidate",
        "Service",
    ),
    ("mysql-group", "firstPrimary=fra", "iad, pdx, ord"),
    ("mysql-group", "spec.sites=x", "`sites`"),
    ("mysql-group", "mysql.storage.size=much", "storage"),
    (
        "mysql-group",
        "certificates.certManager=true,controllers.namespace=elsewhere,isolation.certificates=false",
        "controllers.namespace",
    ),
];

/// Values of the `bloodraven` chart, with the text that the rendering must and must not contain.
const RENDERING_CASES: [(&[&str], &[&str], &[&str]); 9] = [
    // The `mysql-group` chart's servers have the CA at the same path as the controllers.
    (
        &[],
        &[
            r#"ca-file = "/etc/bloodraven/mysql-ca/ca.crt""#,
            r#"allowed-hosts = ["*.shop.svc","*.shop.svc.cluster.local"]"#,
        ],
        &["replication-tls"],
    ),
    // The CA path on other servers is unknown, and a replica with a wrong path could not connect to its source.
    (
        &["mysql.tls.caSecret=ca"],
        &["[mysql.replication-tls]\n    mode = \"required\"\n"],
        &[],
    ),
    (
        &["mysql.tls.caSecret=ca", "mysql.replicationTls.caFile=/etc/mysql/ca.pem"],
        &["[mysql.replication-tls]\n    ca-file = \"/etc/mysql/ca.pem\"\n"],
        &[r#"mode = "required""#],
    ),
    (
        &[
            "mysql.tls.caSecret=ca",
            "settings.mysql\\.replication-tls\\.ca-file=/etc/mysql/ca.pem",
        ],
        &["--set=mysql.replication-tls.ca-file=/etc/mysql/ca.pem"],
        &["[mysql.replication-tls]"],
    ),
    (
        &["mysql.tls.clientSecret=client"],
        &[
            "cert-file = \"/etc/bloodraven/mysql-client/tls.crt\"\n    key-file = \"/etc/bloodraven/mysql-client/tls.key\"\n",
            r#"secretName: "client""#,
        ],
        &[],
    ),
    (
        &["mysql.moreAllowedHosts={ns1.example.com}"],
        &[r#"allowed-hosts = ["*.shop.svc","*.shop.svc.cluster.local","ns1.example.com"]"#],
        &[],
    ),
    (
        &["mysql.allowedHosts={10.1.0.0/16}"],
        &[r#"allowed-hosts = ["10.1.0.0/16"]"#],
        &[],
    ),
    // External NATS servers, with an account for each component and with one shared account.
    (
        &[
            "nats.enabled=false",
            "bus.urls={nats://bus:4222}",
            "bus.existingSecret=bus",
        ],
        &[r#"user = "bloodraven-fencer""#, r#"- key: "fencer""#],
        &[r#"- key: "password""#],
    ),
    (
        &[
            "nats.enabled=false",
            "bus.urls={nats://bus:4222}",
            "bus.existingSecret=bus",
            "bus.user=all",
        ],
        &[r#"user = "all""#, r#"- key: "password""#],
        &[r#"user = "bloodraven-fencer""#, r#"- key: "fencer""#],
    ),
];

/// Values with numbers that Helm prints with an exponent by default, and the expected output.
const NUMBERS: [(&str, &str, &[&str]); 2] = [
    (
        "bloodraven",
        "settings: {a: 4294967296}\nprograms: {fencer: {settings: {b: 1000000, c: 0.5}}}\n",
        &["--set=a=4294967296", "--set=b=1000000", "--set=c=0.5"],
    ),
    (
        "mysql-group",
        "mysql: {uid: 1000660000, terminationGracePeriodSeconds: 1000000, settings: {innodb_buffer_pool_size: 4294967296, \
         long_query_time: 0.5, local_infile: true, sql_mode: ANSI}}\nsidecar: {settings: {a: 1000000}}\n",
        &[
            "innodb_buffer_pool_size = 4294967296\n",
            "long_query_time = 0.5\n",
            "local_infile = true\n",
            "sql_mode = ANSI\n",
            "runAsUser: 1000660000\n",
            "fsGroup: 1000660000\n",
            "terminationGracePeriodSeconds: 1000000\n",
            "--set=a=1000000\"",
        ],
    ),
];

/// Invalid values are rejected before anything is installed, with an error that names the value or the fix.
#[test]
fn impossible_values_are_refused() {
    for (chart, value, word) in INVALID_VALUES {
        let output = helm(&["template", "orders"], [chart, "shop"], &[value]);
        let output_text = text(&output.stderr);
        assert!(
            !output.status.success() && output_text.contains(word),
            "{value}: {output_text}"
        );
    }
}

/// A chart does not render if a file that it includes is empty or missing, and the error names the file.
#[test]
fn incomplete_charts_are_refused() {
    let optional = "nodeTaints=true,prometheusRule.enabled=true,grafanaDashboard.enabled=true";
    let controllers = [
        "files/alerts.yaml",
        "files/dashboard.json",
        "files/mysql-dashboard.json",
        "files/crds/mysqlfailovergroups.shipstream.io.yaml",
        "files/nats/permissions.conf",
        "files/optional/node-taints.yaml",
        "files/rbac/fencer.yaml",
        "files/rbac/leader.yaml",
    ];
    let group = ["files/guard.sql", "files/start.sh", "files/sidecar-rights.yaml"];
    for (chart, values, files) in [
        ("bloodraven", &[optional][..], &controllers[..]),
        ("mysql-group", &[], &group),
    ] {
        for file in files {
            let directory = tempfile::tempdir().unwrap();
            copy(&charts().join(chart), directory.path());
            let assert_refused = || {
                let output = helm(
                    &["template", "orders"],
                    [directory.path().to_str().unwrap(), "shop"],
                    values,
                );
                let error = text(&output.stderr);
                assert!(!output.status.success() && error.contains(file), "{file}: {error}");
            };
            std::fs::write(directory.path().join(file), "\n").unwrap();
            assert_refused();
            std::fs::remove_file(directory.path().join(file)).unwrap();
            assert_refused();
        }
    }
}

/// The controllers' configuration reflects the values, and has no setting that could be wrong on the MySQL hosts.
#[test]
fn values_reach_the_programs() {
    for (values, expected, unexpected) in RENDERING_CASES {
        let output = helm(&["template", "orders"], ["bloodraven", "shop"], values);
        assert!(output.status.success(), "{values:?}: {}", text(&output.stderr));
        let rendered = text(&output.stdout);
        for word in expected {
            assert!(rendered.contains(word), "{values:?}: {word} is missing");
        }
        for word in unexpected {
            assert!(!rendered.contains(word), "{values:?}: {word} is there");
        }
    }
}

/// Numbers in a values file reach the controllers and servers without exponent notation.
#[test]
fn numbers_keep_their_digits() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("values.yaml");
    for (chart, values, expected) in NUMBERS {
        std::fs::write(&file, values).unwrap();
        let output = helm(
            &["template", "orders", "--values", file.to_str().unwrap()],
            [chart, "shop"],
            &[],
        );
        assert!(output.status.success(), "{chart}: {}", text(&output.stderr));
        let rendered = text(&output.stdout);
        for word in expected {
            assert!(rendered.contains(word), "{chart}: {word:?} is missing");
        }
    }
}

/// A server keeps its `server_id` when sites are inserted, and no id collides with the former position-based ones.
#[test]
fn servers_keep_their_ids() {
    let ids = |sites: &[&str]| -> BTreeMap<String, u64> {
        let site = |(at, name)| format!("sites[{at}].name={name},sites[{at}].role=PrimaryCandidate");
        let values: Vec<String> = sites.iter().enumerate().map(site).collect();
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        let output = helm(&["template", "orders"], ["mysql-group", "shop"], &values);
        assert!(output.status.success(), "{}", text(&output.stderr));
        let rendered = text(&output.stdout);
        let ids = rendered.lines().filter_map(|line| line.split_once("- --server-id="));
        let ids = ids.map(|(_, id)| id.parse().unwrap());
        sites.iter().map(|name| (*name).to_owned()).zip(ids).collect()
    };
    let before = ids(&["iad", "pdx"]);
    let after = ids(&["ams", "iad", "ord", "pdx"]);
    assert_eq!((before.len(), after.len()), (2, 4));
    for (name, id) in &before {
        assert_eq!(after.get(name), Some(id), "{name}");
    }
    let mut distinct: Vec<u64> = after.into_values().filter(|id| *id > 16).collect();
    distinct.sort_unstable();
    distinct.dedup();
    assert_eq!(distinct.len(), 4);
}

/// Without cluster access, as in Argo CD, the charts render deterministically, and contain no Secret.
#[test]
fn argo_cd_renders_the_same_each_time() {
    for (chart, values) in [
        ("bloodraven", &[][..]),
        ("mysql-group", &["cache.enabled=true,proxy.enabled=true"]),
    ] {
        let [first, second] = [(); 2].map(|()| helm(&["template", "orders"], [chart, "shop"], values));
        assert!(first.status.success(), "{chart}: {}", text(&first.stderr));
        let first = text(&first.stdout);
        assert!(first == text(&second.stdout), "{chart} differs");
        assert!(!first.contains("kind: Secret\n"), "{chart} has a Secret");
    }
}
