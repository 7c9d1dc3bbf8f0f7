//! The archiver, its Job template and the schedules.

use serde_json::{Value, json};

use crate::objects::ApiServer;
use crate::pods::render_objects;
use crate::{charts, helm, text};

const BACKUP: &str =
    "backup.enabled=true,backup.url=s3://b/orders,backup.keySecret=age,backup.credentialsSecret=bucket";

fn render(values: &[&str]) -> Vec<Value> {
    render_objects("mysql-group", &[&[BACKUP], values].concat())
}

/// The name of a hook's Job ends with a digest of all values.
fn render_without_digests(values: &[&str]) -> Vec<Value> {
    let mut objects = render_objects("mysql-group", values);
    for job in objects.iter_mut().filter(|object| object["kind"] == "Job") {
        let (name, _) = job["metadata"]["name"].as_str().unwrap().rsplit_once('-').unwrap();
        let name = json!(name);
        job["metadata"]["name"] = name;
    }
    objects
}

fn find<'a>(objects: &'a [Value], kind: &str, field: &str) -> &'a Value {
    let mut own = objects.iter().filter(|object| {
        object
            .pointer("/metadata/name")
            .and_then(Value::as_str)
            .unwrap()
            .starts_with("archiver-")
    });
    own.find(|object| object["kind"] == kind)
        .unwrap()
        .pointer(field)
        .unwrap()
}

fn job_template(objects: &[Value]) -> Value {
    serde_json::from_str(find(objects, "ConfigMap", "/data/job.json").as_str().unwrap()).unwrap()
}

/// The values of an earlier release render like the defaults, and enabling backups changes no existing object.
#[test]
fn backups_only_add_objects() {
    // Nothing is random with these.
    let fixed = "accounts.existingSecret=a,certificates.certManager=true,networkPolicies.enabled=false";
    let before = render_without_digests(&[fixed, "backup=null"]);
    assert!(before == render_without_digests(&[fixed]));
    assert!(!json!(before).to_string().contains("archiver"));
    let after = render_without_digests(&[BACKUP, fixed]);
    let is_group = |object: &Value| object["kind"] == "MysqlFailoverGroup";
    // The group only records that the backups exist.
    let is_kept = |object: &Value| {
        after.contains(object) || after.iter().any(|new| is_group(new) && new["spec"] == object["spec"])
    };
    assert!(before.iter().all(is_kept));
    assert!(
        after.iter().all(|object| object["kind"] != "Secret"),
        "a key was generated"
    );
}

/// Values with which the archive would not be written, or would be lost with a pod, are refused with the fix.
#[test]
fn unusable_backup_values_are_refused() {
    for (value, fix) in [
        ("backup.url=", "s3://bucket/prefix"),
        ("backup.url=https://b/orders", "url"),
        ("backup.keySecret=", "outlive the namespace"),
        ("backup.credentialsSecret=", "backup.workloadIdentity"),
        ("backup.url=file:///backups/orders", "backup.existingClaim"),
        (
            "backup.url=file:///backups/../tmp/a,backup.existingClaim=c",
            "file:///backups/",
        ),
        ("backup.schedule=null", "--reset-then-reuse-values"),
        ("backup.jobs=null", "--reset-then-reuse-values"),
        ("backup.jobs.storage.className=fast", "backup.jobs.storage.size"),
        ("backup.podLabels.app\\.kubernetes\\.io/component=x", "another key"),
    ] {
        let output = helm(&["template", "orders"], ["mysql-group", "shop"], &[BACKUP, value]);
        let error = text(&output.stderr);
        assert!(!output.status.success() && error.contains(fix), "{value}: {error}");
    }
}

/// A Job has the archiver's user, settings and placement, but neither its Deployment nor its Service selects it.
#[test]
fn jobs_share_the_archivers_access() {
    let objects = render(&["backup.nodeSelector.pool=b,backup.existingClaim=c,backup.extraEnv[0].name=A"]);
    let (archiver, job) = (find(&objects, "Deployment", "/spec/template"), job_template(&objects));
    let worker = &job["spec"]["template"];
    for field in [
        "securityContext",
        "nodeSelector",
        "volumes/0/projected/sources",
        "containers/0/env",
        "containers/0/envFrom",
    ] {
        let [own, other] = [archiver, worker].map(|pod| pod.pointer(&format!("/spec/{field}")).unwrap());
        assert_eq!(own, other, "{field}");
    }
    assert_eq!(worker["spec"]["containers"][0]["image"], "mysql:8.4");
    assert!(
        worker["spec"]["containers"][0]["args"].is_null(),
        "the archiver replaces them"
    );
    for selector in [
        find(&objects, "Deployment", "/spec/selector/matchLabels"),
        find(&objects, "Service", "/spec/selector"),
    ] {
        assert_eq!(selector, &archiver["metadata"]["labels"]);
        assert_ne!(selector, &worker["metadata"]["labels"]);
    }
}

/// A Job gets the servers' time zone unless it has its own, and none of their other variables.
#[test]
fn jobs_have_the_servers_time_zone() {
    let servers = "mysql.extraEnv[0].name=TZ,mysql.extraEnv[0].value=CET,mysql.extraEnv[1].name=LD_PRELOAD";
    for (own, zone) in [
        ("backup.extraEnv=null", "CET"),
        ("backup.extraEnv[0].name=TZ,backup.extraEnv[0].value=EET", "EET"),
    ] {
        let job = job_template(&render(&[servers, own]));
        let variables = job["spec"]["template"]["spec"]["containers"][0]["env"]
            .as_array()
            .unwrap();
        assert_eq!(variables[2..], [json!({ "name": "TZ", "value": zone })]);
    }
}

/// A Job cannot create Jobs, unless it needs the archiver's identity on the platform.
#[test]
fn jobs_cannot_create_jobs() {
    for (values, may_create) in [
        ("backup.workloadIdentity=false", false),
        ("backup.workloadIdentity=true", true),
        ("backup.workloadIdentity=true,backup.jobs.ownIdentity=true", false),
    ] {
        let objects = render(&[values]);
        let account = &job_template(&objects)["spec"]["template"]["spec"]["serviceAccountName"];
        let role = objects
            .iter()
            .find(|object| object["kind"] == "Role" && object["metadata"]["name"] == *account);
        let rules = role.unwrap()["rules"].to_string();
        assert!(
            rules.contains("mysqlfailovergroups/status") && rules.contains("batch") == may_create,
            "{values}"
        );
    }
}

/// A Job's memory and the accepted tables reach its configuration.
#[test]
fn jobs_know_their_memory() {
    for (value, line) in [
        (
            "backup.acceptDamaged={shop.visits}",
            r#"accept-damaged = ["shop.visits"]"#,
        ),
        (
            "backup.jobs.resources.limits.memory=8Gi",
            "scratch-memory-bytes = 8589934592",
        ),
        ("backup.jobs.resources.limits=null", "scratch-memory-bytes = 1073741824"),
    ] {
        let objects = render(&[value]);
        let config = find(&objects, "ConfigMap", "/data/backup.toml").as_str().unwrap();
        assert!(config.lines().any(|found| found == line), "{config}");
    }
}

/// Only the group's servers reach the port on which a Job serves the restored data.
#[test]
fn only_sites_reach_the_donor() {
    let objects = render(&["networkPolicies.enabled=true"]);
    let servers = json!({ "app.kubernetes.io/name": "mysql", "app.kubernetes.io/instance": "orders" });
    let donor = json!({ "ports": [{ "port": 3306 }], "from": [{ "podSelector": { "matchLabels": servers } }] });
    assert_eq!(
        find(&objects, "NetworkPolicy", "/spec/ingress"),
        &json!([donor, { "ports": [{ "port": 8080 }] }])
    );
}

/// Each schedule that is not empty has a CronJob with its own arguments and no Secret.
#[test]
fn each_schedule_has_a_cron_job() {
    for (value, expected) in [
        ("backup.schedule=@hourly", json!([null, ["--verify"]])),
        ("backup.schedule=", json!([["--verify"]])),
        ("backup.schedule=,backup.verificationSchedule=", json!([])),
    ] {
        let mut jobs = render(&[value]);
        jobs.retain(|object| object["kind"] == "CronJob");
        assert!(!json!(jobs).to_string().contains("secret"));
        let arguments = jobs
            .iter()
            .map(|job| job.pointer("/spec/jobTemplate/spec/template/spec/containers/0/args"));
        assert_eq!(json!(Vec::from_iter(arguments)), expected, "{value}");
    }
}

/// The age limits reach their own alerts, even if one is set to the other's default.
#[test]
fn the_age_limits_reach_the_alerts() {
    let values =
        "prometheusRule.enabled=true,prometheusRule.maxBackupAgeHours=72,prometheusRule.maxVerificationAgeHours=1000";
    let rules = json!(render_objects("bloodraven", &[values])).to_string();
    assert!(rules.contains("last_backup_timestamp_seconds) > 259200\"") && rules.contains(") > 3600000\""));
}

/// A real API server accepts the objects and the Job, and their pods meet the `restricted` Pod Security Standard.
#[tokio::test]
async fn the_api_server_accepts_the_job_template() {
    let server = ApiServer::up("backup", Some(charts().join("../crds"))).await;
    server.kubectl(&[
        "label",
        "namespace",
        "shop",
        "pod-security.kubernetes.io/warn=restricted",
    ]);
    let flags = [
        "--dry-run=server",
        "--validate=strict",
        "--warnings-as-errors",
        "--namespace=shop",
    ];
    for values in [
        &format!(
            "group={},backup.workloadIdentity=true,backup.serviceAccountAnnotations.a=b",
            "g".repeat(39)
        ),
        "group=on,networkPolicies.enabled=true,serviceMonitor.enabled=true,backup.caSecret=1e3,backup.priorityClassName=no",
        "backup.url=file:///backups/a,backup.existingClaim=no,backup.jobs.storage.size=1Ti,backup.jobs.storage.className=no",
    ] {
        let mut objects = render(&[values]);
        let mut job = job_template(&objects);
        job["metadata"]["name"] = json!("restore");
        objects.push(job);
        server.apply(
            &json!({ "apiVersion": "v1", "kind": "List", "items": objects }).to_string(),
            &flags,
        );
    }
    server.apply(
        &std::fs::read_to_string(charts().join("../examples/backup.yaml")).unwrap(),
        &flags,
    );
    server.lab.down().unwrap();
}

/// Binary logs are purged unless the values say otherwise, and the servers grant what the sidecar needs for that.
#[test]
fn binary_logs_are_purged_by_default() {
    for (values, expected) in [
        ("spec.durability=SemiSync", true),
        ("spec.binaryLogs.autoPurge=false", false),
    ] {
        let objects = render_objects("mysql-group", &[values]);
        let group = objects.iter().find(|object| object["kind"] == "MysqlFailoverGroup");
        assert_eq!(group.unwrap()["spec"]["binaryLogs"]["autoPurge"], expected);
    }
    let script = std::fs::read_to_string(charts().join("mysql-group/files/start.sh")).unwrap();
    let privileges = bloodraven_types::sql::PURGE_PRIVILEGES.join(", ");
    assert!(script.contains(&format!("GRANT {privileges} ON *.* TO 'fence'")));
}
