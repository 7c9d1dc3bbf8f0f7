//! The charts' objects on a real API server.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::Command;

use bloodraven_lab::{Lab, LabOptions, kubectl};

use crate::{charts, helm, text};

/// The renderings to check: a name; the chart, release and namespace; and the values.
const RENDERINGS: [(&str, [&str; 3], &[&str]); 11] = [
    ("controllers by default", ["bloodraven", "orders", "shop"], &[]),
    (
        "controllers with everything",
        ["bloodraven", "orders", "shop"],
        &[
            "crds.dnsEndpoint=true",
            "nodeTaints=true",
            "antiAffinity=required",
            "settings.leader\\.lease-duration=10s",
            "programs.topology-manager.replicas=3",
            "readableSecrets.caches={orders-cache}",
            "networkPolicies.enabled=true",
            "serviceMonitor.enabled=true",
            "prometheusRule.enabled=true",
            "grafanaDashboard.enabled=true",
            "mysql.tls.caSecret=mysql-ca",
            "mysql.tls.clientSecret=mysql-client",
        ],
    ),
    (
        "controllers of all namespaces with servers that are there",
        ["bloodraven", "orders", "shop"],
        &[
            "allNamespaces=true",
            "nats.enabled=false",
            "bus.urls={tls://nats.example.com:4222}",
            "bus.user=bloodraven",
            "bus.existingSecret=bus",
            "bus.caSecret=bus-ca",
        ],
    ),
    (
        "controllers with cert-manager",
        ["bloodraven", "orders", "shop"],
        &["certificates.certManager=true"],
    ),
    (
        "controllers with NATS users that are there",
        ["bloodraven", "orders", "shop"],
        &["nats.existingSecret=nats", "mysql.existingSecret=mysql"],
    ),
    ("a group by default", ["mysql-group", "orders", "shop"], &[]),
    (
        "a group with the values of an earlier release",
        ["mysql-group", "orders", "shop"],
        &[
            "accounts=null",
            "networkPolicies=null",
            "proxy=null",
            "services=null,rollout=null,verify=null,exporter=null,backup=null,sql=null",
        ],
    ),
    (
        "a group with passwords that are there",
        ["mysql-group", "orders", "shop"],
        &[
            "accounts.existingSecret=accounts",
            "cache.enabled=true",
            "proxy.enabled=true",
            "rollout.afterUpgrade=true,verify.schedule=@daily,exporter.enabled=true,services.proxy.type=LoadBalancer",
            "cache.engine=dragonfly",
            "cache.existingSecret=cache",
            "sql.existingSecret=sql",
            "networkPolicies.enabled=true",
        ],
    ),
    (
        "a group with a cache, cert-manager and semi-sync",
        ["mysql-group", "orders", "shop"],
        &[
            "cache.enabled=true",
            "proxy.enabled=true",
            "serviceMonitor.enabled=true",
            "certificates.certManager=true",
            "spec.durability=SemiSync",
            "omitUserIds=true",
            "sites[0].name=iad,sites[0].role=PrimaryCandidate,sites[0].taintNodeSelector.site=iad",
            "sites[1].name=pdx,sites[1].role=PrimaryCandidate,sites[1].taintNodeSelector.site=pdx",
        ],
    ),
    (
        "controllers with names that YAML takes for numbers and booleans",
        ["bloodraven", "no", "007"],
        &[
            "priorityClassName=no",
            "imagePullSecrets[0].name=1e3",
            "mysql.existingSecret=1e3",
            "mysql.tls.caSecret=1e3",
            "mysql.tls.clientSecret=1e3",
            "certificates.existingSecret=1e3",
            "readableSecrets.dnsKeys={1e3}",
            "nats.storage.className=no",
            "nodeTaints=true",
            "networkPolicies.enabled=true",
            "serviceMonitor.enabled=true",
        ],
    ),
    (
        "a group with names that YAML takes for numbers and booleans",
        ["mysql-group", "1e3", "007"],
        &[
            "group=on",
            "sites[0].name=no,sites[0].role=PrimaryCandidate",
            "sites[1].name=yes,sites[1].role=PrimaryCandidate",
            "sites[2].name=y,sites[2].role=ReadOnly",
            "controllers.release=1e3",
            "controllers.mysqlSecret=1e3",
            "priorityClassName=no",
            "mysql.storage.className=no",
            "cache.enabled=true",
            "proxy.enabled=true",
            "cache.storage.className=no",
            "serviceMonitor.enabled=true",
        ],
    ),
];

/// A user's typical server, to which `k8s/examples/sidecar.yaml` is applied as a patch.
const SERVER: &str = "
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mysql-orders-iad}
spec:
  serviceName: mysql-orders-iad
  selector: {matchLabels: {app: mysql-orders-iad}}
  template:
    metadata: {labels: {app: mysql-orders-iad}}
    spec:
      containers:
        - name: mysql
          image: mysql:8.4
          volumeMounts: [{name: data, mountPath: /var/lib/mysql}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";

/// Third-party kinds that the charts can create. The test's API server accepts any content for them.
const THIRD_PARTY_KINDS: [(&str, &str, &str); 4] = [
    ("monitoring.coreos.com", "ServiceMonitor", "servicemonitors"),
    ("monitoring.coreos.com", "PrometheusRule", "prometheusrules"),
    ("cert-manager.io", "Certificate", "certificates"),
    ("cert-manager.io", "Issuer", "issuers"),
];

/// An API server with the kinds that the charts use, and its admin kubeconfig.
pub(crate) struct ApiServer {
    pub(crate) lab: Lab,
    kubeconfig: PathBuf,
}

impl ApiServer {
    pub(crate) async fn up(name: &str, definitions: Option<PathBuf>) -> Self {
        let mut options = LabOptions::for_test(name)
            .with_kube()
            .with_api("apps/v1")
            .with_api("batch/v1")
            .with_api("policy/v1");
        if let Some(dir) = definitions {
            options = options.with_manifests(dir);
        }
        let lab = Lab::up(options).await.unwrap();
        let kubeconfig = lab.kubeconfig("admin").unwrap();
        let server = Self { lab, kubeconfig };
        server.apply(&third_party_manifests(), &[]);
        server.kubectl(&["wait", "--for=condition=Established", "crd", "--all", "--timeout=30s"]);
        server
    }

    pub(crate) fn kubectl(&self, arguments: &[&str]) -> String {
        let mut command = Command::new(kubectl().unwrap());
        command.env("KUBECONFIG", &self.kubeconfig).args(arguments);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    pub(crate) fn apply(&self, content: &str, flags: &[&str]) -> String {
        let file = self.lab.dir().join("rendered.yaml");
        std::fs::write(&file, content).unwrap();
        self.kubectl(&[&["apply", "--filename", file.to_str().unwrap()], flags].concat())
    }

    /// Installs or upgrades a release. Returns helm's output, or its error.
    pub(crate) fn install(
        &self,
        release: &str,
        [chart, namespace]: [&str; 2],
        values: &[&str],
    ) -> Result<String, String> {
        let kubeconfig = self.kubeconfig.to_str().unwrap();
        // No Job would ever complete on this server.
        let arguments = [
            "upgrade",
            "--install",
            release,
            "--no-hooks",
            "--kubeconfig",
            kubeconfig,
        ];
        let output = helm(&arguments, [chart, namespace], values);
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr))
        }
    }

    /// Runs the `kubectl patch` commands in Helm's notes.
    pub(crate) fn follow_notes(&self, notes: &str) {
        let commands = notes.lines().filter_map(|line| line.trim().strip_prefix("kubectl "));
        for patch in commands.filter(|command| command.contains(" patch ")) {
            self.kubectl(&patch.split(' ').map(|word| word.trim_matches('\'')).collect::<Vec<_>>());
        }
    }

    fn data(&self, secret: &str) -> String {
        self.kubectl(&["--namespace=shop", "get", "secret", secret, "--output=jsonpath={.data}"])
    }
}

/// The namespaces and the third-party CRDs.
fn third_party_manifests() -> String {
    let mut foreign = String::new();
    for namespace in ["shop", "007"] {
        write!(
            foreign,
            "---\napiVersion: v1\nkind: Namespace\nmetadata: {{name: \"{namespace}\"}}\n"
        )
        .unwrap();
    }
    for (group, kind, plural) in THIRD_PARTY_KINDS {
        write!(
            foreign,
            "---\napiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: {{name: {plural}.{group}}}\n\
             spec: {{group: {group}, scope: Namespaced, names: {{kind: {kind}, plural: {plural}}}, versions: [{{name: v1, served: true, \
             storage: true, schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}}}]}}\n"
        )
        .unwrap();
    }
    foreign
}

/// A real API server accepts every object of every rendering and example under strict field validation.
#[tokio::test]
async fn the_api_server_accepts_every_manifest() {
    let server = ApiServer::up("charts", Some(charts().join("../crds"))).await;
    for (name, [chart, release, namespace], values) in RENDERINGS {
        let output = helm(&["template", release], [chart, namespace], values);
        assert!(output.status.success(), "{name}: {}", text(&output.stderr));
        let rendered = text(&output.stdout);
        let objects = rendered.lines().filter(|line| line.starts_with("kind: ")).count();
        let taken = server.apply(
            &rendered,
            &["--dry-run=server", "--validate=strict", "--namespace", namespace],
        );
        assert_eq!(taken.lines().count(), objects, "{name}: {taken}");
    }
    for chart in ["bloodraven", "mysql-group"] {
        let file = charts().join(chart).join("values-production.yaml");
        let output = helm(
            &["template", "orders", "--values", file.to_str().unwrap()],
            [chart, "shop"],
            &[],
        );
        assert!(output.status.success(), "{chart}: {}", text(&output.stderr));
        server.apply(
            &text(&output.stdout),
            &["--dry-run=server", "--validate=strict", "--namespace=shop"],
        );
    }
    server.apply(SERVER, &[]);
    let patches = ["sidecar.yaml", "rewind.yaml"].map(|name| charts().join("../examples").join(name));
    for patch in &patches {
        server.kubectl(&[
            "patch",
            "statefulset",
            "mysql-orders-iad",
            "--warnings-as-errors",
            "--patch-file",
            patch.to_str().unwrap(),
        ]);
    }
    for dir in ["examples", "optional"] {
        for entry in std::fs::read_dir(charts().join("..").join(dir)).unwrap() {
            let file = entry.unwrap().path();
            let path = file.to_str().unwrap();
            if !patches.contains(&file) && !path.ends_with("/haproxy.cfg") {
                server.kubectl(&["apply", "--dry-run=server", "--validate=strict", "--filename", path]);
            }
        }
    }
    server.lab.down().unwrap();
}

/// An upgrade keeps passwords and CAs, even when cert-manager is enabled later, rejects volume changes that Kubernetes
/// would reject halfway, and explains how to upgrade a CRD that another release owns.
#[tokio::test]
async fn an_upgrade_goes_by_what_is_there() {
    let server = ApiServer::up("upgrades", None).await;
    let (controllers, group) = (["bloodraven", "shop"], ["mysql-group", "shop"]);
    let secrets = [
        "bloodraven-nats",
        "bloodraven-mysql",
        "bloodraven-mysql-authority",
        "bloodraven-sidecar-authority",
        "mysql-orders-accounts",
        "mysql-orders-cache",
    ];
    let all = || secrets.map(|name| server.data(name));
    server.install("bloodraven", controllers, &[]).unwrap();
    server.install("orders", group, &["cache.enabled=true"]).unwrap();
    let before = all();

    server
        .install("bloodraven", controllers, &["nats.storage.size=1024Mi"])
        .unwrap();
    let same = ["cache.enabled=true", "mysql.storage.size=10240Mi"];
    server.install("orders", group, &same).unwrap();
    assert!(before == all(), "an upgrade makes other passwords");
    for (release, chart, value, word) in [
        (
            "bloodraven",
            controllers,
            "nats.storage.size=2Gi",
            "delete statefulset bloodraven-nats",
        ),
        (
            "bloodraven",
            controllers,
            "nats.storage.enabled=false",
            "delete statefulset bloodraven-nats",
        ),
        (
            "orders",
            group,
            "mysql.storage.size=5Gi",
            "cannot shrink the volume of StatefulSet mysql-orders-iad. Set it to 10Gi",
        ),
        ("orders", group, "mysql.storage.className=fast", "mysql.storage"),
    ] {
        let refused = server.install(release, chart, &[value]).unwrap_err();
        assert!(refused.contains(word), "{value}: {refused}");
    }
    only_a_larger_volume_gets_the_hook(&server);

    // An upgrade keeps the annotation with which the controllers record a failover.
    let noted = "bloodraven.shipstream.io/last-failover-target=pdx";
    let note = ["annotate", "mysqlfailovergroup", "orders", noted, "--overwrite"];
    server.kubectl(&[&["--namespace=shop", "--field-manager=bloodraven"], &note[..]].concat());
    server.install("orders", group, &same).unwrap();
    let record = [
        "get",
        "mysqlfailovergroup",
        "orders",
        "--output=jsonpath={.metadata.annotations}",
    ];
    let record = server.kubectl(&[&["--namespace=shop"], &record[..]].concat());
    assert!(record.contains(r#"last-failover-target":"pdx""#), "{record}");

    let by_cert_manager = ["certificates.certManager=true"];
    server.install("bloodraven", controllers, &by_cert_manager).unwrap();
    server.install("bloodraven", controllers, &by_cert_manager).unwrap();
    let made = server.kubectl(&["--namespace=shop", "get", "certificates,issuers", "--output=name"]);
    assert!(before == all(), "an authority is gone");
    assert!(
        made.contains("issuer.cert-manager.io/bloodraven-mysql-authority"),
        "{made}"
    );
    assert!(
        !made.contains("certificate.cert-manager.io/bloodraven-mysql-authority"),
        "{made}"
    );

    let other = server.install("second", ["bloodraven", "007"], &[]).unwrap();
    assert!(
        other.contains("release bloodraven in shop") && other.contains("kubectl apply --server-side"),
        "{other}"
    );
    server.lab.down().unwrap();
}

/// Only renders the upgrades, because the API server refuses a new size until the hook has replaced the StatefulSets.
fn only_a_larger_volume_gets_the_hook(server: &ApiServer) {
    let kubeconfig = server.kubeconfig.to_str().unwrap();
    let arguments = [
        "template",
        "orders",
        "--is-upgrade",
        "--dry-run=server",
        "--kubeconfig",
        kubeconfig,
    ];
    for (size, has_hook) in [("10240Mi", false), ("20Gi", true)] {
        let values = format!("cache.enabled=true,mysql.storage.size={size}");
        let output = helm(&arguments, ["mysql-group", "shop"], &[&values]);
        assert!(output.status.success(), "{size}: {}", text(&output.stderr));
        let argument = format!("- mysql-orders-iad={size}\n");
        assert_eq!(text(&output.stdout).contains(&argument), has_hook, "{size}");
    }
}
