//! A new installation has the same protection however it is installed, and an installed one keeps its settings.

use std::process::{Command, Output};

use crate::objects::ApiServer;
use crate::pods::{render_objects, render_with_presync};
use crate::{charts, helm, text};

const CONTROLLERS: [&str; 2] = ["bloodraven", "shop"];
const GROUP: [&str; 2] = ["mysql-group", "shop"];
const OWN_SECRETS: [&str; 2] = [
    "mysql.existingSecret=mysql,nats.existingSecret=nats",
    "accounts.existingSecret=accounts",
];
/// What release 0.4.0 installed with those Secrets.
const EARLIER: [&str; 2] = [
    "nats.tls=false,mysql.requireGroupMark=false,networkPolicies.enabled=false",
    "isolation.accounts=false,isolation.certificates=false,networkPolicies.enabled=false,sites[0].name=iad,sites[1].name=pdx,\
     sites[2].name=ord,sites[2].role=DisasterRecovery,rollout.afterUpgrade=false",
];
/// The signs of NATS over TLS, group marks, own passwords, an own CA, and policies.
const PROTECTIONS: [&str; 5] = [
    "cert_file",
    "require-group-mark = true",
    "accountsSecret",
    "mysqlCASecret",
    "kind: NetworkPolicy",
];

fn installed(server: &ApiServer) -> String {
    server.kubectl(&[
        "--namespace=shop",
        "get",
        "configmaps,mysqlfailovergroups,networkpolicies",
        "--output=yaml",
    ])
}

fn install(server: &ApiServer, values: [&[&str]; 2]) {
    server.install("orders-bloodraven", CONTROLLERS, values[0]).unwrap();
    server
        .install("orders", GROUP, &[values[1], &["controllers.release=orders"]].concat())
        .unwrap();
}

/// Runs the Job of a render without a cluster, with the Job's own permissions.
fn presync(server: &ApiServer, chart: &str, values: &[&str]) -> Output {
    let (_, hooks) = render_with_presync(chart, values);
    let job = hooks.iter().find(|object| object["kind"] == "Job").unwrap();
    let pod = &job["spec"]["template"]["spec"];
    let access: Vec<_> = hooks.iter().filter(|object| object["kind"] != "Job").collect();
    server.apply(
        &serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": access }).to_string(),
        &["--namespace=shop"],
    );
    let mut config: serde_json::Value =
        serde_json::from_str(&server.kubectl(&["config", "view", "--raw", "--flatten", "--output=json"])).unwrap();
    config["users"][0]["user"]["as"] = format!(
        "system:serviceaccount:shop:{}",
        pod["serviceAccountName"].as_str().unwrap()
    )
    .into();
    let file = server.lab.dir().join("presync.json");
    std::fs::write(&file, config.to_string()).unwrap();
    let mut command = Command::new(
        std::path::Path::new(env!("CARGO_BIN_EXE_bloodraven-devtools")).with_file_name("kubectl-bloodraven"),
    );
    command.env("KUBECONFIG", file).args(["--namespace=shop", "presync"]);
    command
        .arg(pod["containers"][0]["args"][0].as_str().unwrap())
        .output()
        .unwrap()
}

/// Secrets of one's own, and a render without a cluster, turn no protection off.
#[tokio::test]
async fn own_secrets_take_nothing_away() {
    let server = ApiServer::up("protected", None).await;
    install(&server, [&[OWN_SECRETS[0]], &[OWN_SECRETS[1]]]);
    let renders = [CONTROLLERS, GROUP]
        .into_iter()
        .zip(OWN_SECRETS)
        .map(|(chart, values)| text(&helm(&["template", "orders"], chart, &[values]).stdout));
    for (manner, objects) in [("helm", installed(&server)), ("template", renders.collect())] {
        for sign in PROTECTIONS {
            assert!(objects.contains(sign), "{manner}: {sign}");
        }
        assert!(!objects.contains("role: DisasterRecovery"), "{manner}");
    }
    server.kubectl(&["--namespace=shop", "create", "secret", "generic", "shared"]);
    let error = server
        .install("other", GROUP, &["controllers.mysqlSecret=shared"])
        .unwrap_err();
    assert!(error.contains("credentials-for=other"), "{error}");
    server.lab.down().unwrap();
}

/// Helm keeps the settings of a release that lacks the protections. A render cannot, so its Job names the values that do.
#[tokio::test]
async fn an_installed_release_keeps_its_settings() {
    let server = ApiServer::up("unprotected", None).await;
    install(&server, [&[OWN_SECRETS[0], EARLIER[0]], &[OWN_SECRETS[1], EARLIER[1]]]);
    install(&server, [&[OWN_SECRETS[0]], &[OWN_SECRETS[1]]]);
    for sign in PROTECTIONS {
        assert!(!installed(&server).contains(sign), "{sign}");
    }
    let volume = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-mysql-orders-iad-0}, \
                  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    server.apply(&format!("---\n{volume}"), &["--namespace=shop"]);
    server.kubectl(&["--namespace=shop", "delete", "statefulset", "mysql-orders-iad"]);
    let named = [
        &["nats.tls", "mysql.requireGroupMark", "networkPolicies.enabled"][..],
        &[
            "isolation.accounts",
            "isolation.certificates",
            "networkPolicies.enabled",
            "rollout.afterUpgrade",
            "the value sites",
        ],
    ];
    for (index, [chart, _]) in [CONTROLLERS, GROUP].into_iter().enumerate() {
        let release = ["", "controllers.release=orders"][index];
        let refused = presync(&server, chart, &[OWN_SECRETS[index], release]);
        let error = text(&refused.stderr);
        assert!(
            refused.status.code() == Some(1) && named[index].iter().all(|value| error.contains(value)),
            "{error}"
        );
        let accepted = presync(&server, chart, &[OWN_SECRETS[index], release, EARLIER[index]]);
        assert!(accepted.status.success() && accepted.stdout.is_empty(), "{accepted:?}");
    }

    // The retained volumes still have the shared passwords.
    let kubeconfig = server.lab.kubeconfig("admin").unwrap();
    let [helm, _] = bloodraven_server_binaries::helm_binaries().unwrap();
    assert!(
        Command::new(helm)
            .env("KUBECONFIG", kubeconfig)
            .args(["uninstall", "orders", "--namespace=shop"])
            .status()
            .unwrap()
            .success()
    );
    install(&server, [&[OWN_SECRETS[0]], &[OWN_SECRETS[1]]]);
    assert!(!installed(&server).contains("accountsSecret"));
    server.lab.down().unwrap();
}

/// The Jobs create every Secret that a pod needs, and later only add those of a new site.
#[tokio::test]
async fn a_sync_changes_no_secret() {
    let server = ApiServer::up("presync", Some(charts().join("../crds"))).await;
    let secrets = || {
        server.kubectl(&[
            "--namespace=shop",
            "get",
            "secrets",
            "--output=jsonpath={range .items[*]}{.metadata.name} {.data}{'\\n'}{end}",
        ])
    };
    let features = "cache.enabled=true,proxy.enabled=true";
    let sync = |values: &[&str]| {
        for (chart, values) in [("bloodraven", &[][..]), ("mysql-group", values)] {
            let output = presync(&server, chart, values);
            assert!(output.status.success(), "{chart}: {}", text(&output.stderr));
        }
    };
    sync(&[features]);
    let first = secrets();
    let renders = [
        render_objects("bloodraven", &[]),
        render_objects("mysql-group", &[features]),
    ]
    .concat();
    let volumes = renders
        .iter()
        .filter_map(|object| object.pointer("/spec/template/spec/volumes")?.as_array())
        .flatten();
    for secret in volumes
        .filter_map(|volume| volume.get("secret"))
        .filter(|secret| secret["optional"] != true)
    {
        assert!(
            first.contains(&format!("{} ", secret["secretName"].as_str().unwrap())),
            "{secret}"
        );
    }
    sync(&[
        features,
        "sites[0].name=iad,sites[1].name=pdx,sites[2].name=ord,sites[3].name=fra",
    ]);
    let second = secrets();
    let kept: Vec<_> = second
        .lines()
        .filter(|line| !line.starts_with("mysql-orders-fra-"))
        .collect();
    assert!(kept == Vec::from_iter(first.lines()), "a sync has changed a Secret");
    assert_eq!(second.lines().count(), kept.len() + 2);
    server.lab.down().unwrap();
}
