//! Tests of the checks on a group and its related objects.

use bloodraven_prerequisites::{
    ExternalDns, Finding, LookupError, Objects, PodTolerations, Pods, Server, Severity, check_clock_skew,
    check_server_certificates, worst_severity,
};
use bloodraven_types::enums::Check;
use bloodraven_types::preflight::{self, DryRun};
use bloodraven_types::{Group, SiteName, Timestamp};
use serde_json::{Value, json};

use crate::commands;

fn now() -> Timestamp {
    "2026-04-20T14:40:00Z".parse().unwrap()
}

fn group(change: impl FnOnce(&mut Value)) -> Group {
    let mut stored = json!({
        "apiVersion": "shipstream.io/v1alpha1", "kind": "MysqlFailoverGroup",
        "metadata": { "name": "orders", "namespace": "default", "uid": "u", "resourceVersion": "1" },
        "spec": {
            "sites": [
                { "name": "iad", "role": "PrimaryCandidate", "host": "db-iad", "lbIP": "198.51.100.10" },
                { "name": "pdx", "role": "PrimaryCandidate", "host": "db-pdx", "lbIP": "198.51.100.20" },
            ],
            "dns": { "hostname": "orders.example.com" },
        },
        "status": { "activeSite": "iad", "sites": [
            { "name": "iad", "state": "writable", "sidecarCertificateEnd": "2026-09-01T00:00:00Z" },
            { "name": "pdx", "state": "read-only" },
        ]},
    });
    change(&mut stored);
    bloodraven_crd::read(stored).unwrap()
}

fn healthy() -> Objects {
    let pods = |primary| Pods { count: 1, primary };
    Objects {
        pods: Some([(SiteName::new("iad"), pods(1)), (SiteName::new("pdx"), pods(0))].into()),
        dns: Some(Some(vec!["198.51.100.10".to_owned()])),
        ..Objects::default()
    }
}

/// Runs the group checks, and asserts that every error and warning suggests a command.
fn run_group_checks(group: &Group, objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let found = bloodraven_prerequisites::judge_group(group, objects, now);
    commands::assert_fixes_have_commands(&found);
    found
}

fn dry_run(finding: preflight::Finding) -> DryRun {
    serde_json::from_value(json!({
        "request": "pdx:id=1", "targetSite": "pdx", "time": "2026-04-20T14:40:00Z", "findings": [finding],
    }))
    .unwrap()
}

/// A healthy group has no findings. Each problem produces one finding with its severity and fix.
#[test]
fn each_problem_is_found() {
    assert_eq!(run_group_checks(&group(|_| ()), &healthy(), now()), []);
    type Change = fn(&mut Value, &mut Objects);
    let cases: [(Change, Severity, &str, &str); 13] = [
        (
            |stored, _| {
                stored["status"]["sites"][1]["semiSyncProblem"] = json!("the plugin semisync_replica is not loaded")
            },
            Severity::Error,
            "semi-synchronous replication is not in effect",
            "kubectl bloodraven prepare orders",
        ),
        (
            |stored, _| stored["status"]["sites"][1]["state"] = json!("unreachable"),
            Severity::Error,
            "unreachable",
            "kubectl bloodraven prepare orders",
        ),
        (
            |stored, _| stored["status"]["sites"][1]["state"] = json!("saturated"),
            Severity::Error,
            "saturated",
            "SHOW PROCESSLIST",
        ),
        (
            |stored, _| stored["status"]["sites"][0]["sidecarCertificateEnd"] = json!("2026-04-24T14:40:00Z"),
            Severity::Warning,
            "expires in 4 days",
            "kubectl bloodraven prepare orders --namespace default, if prepare issued",
        ),
        (
            |stored, _| stored["status"]["sites"][0]["sidecarCertificateEnd"] = json!("2026-04-20T14:39:00Z"),
            Severity::Error,
            "expired at",
            "kubectl bloodraven prepare orders --namespace default, if prepare issued",
        ),
        (
            |_, seen| seen.pods.as_mut().unwrap().retain(|site, _| site.as_str() == "iad"),
            Severity::Error,
            "no pod has the site's labels",
            "shipstream.io/site=pdx",
        ),
        (
            |_, seen| seen.pods.as_mut().unwrap().clear(),
            Severity::Note,
            "no site has pods",
            "kubectl label pod POD app.kubernetes.io/name=mysql",
        ),
        (
            |_, seen| seen.dns = Some(Some(vec!["198.51.100.20".to_owned()])),
            Severity::Error,
            "not the primary's lbIP",
            "bloodraven-publisher",
        ),
        (
            |_, seen| seen.dns = Some(None),
            Severity::Error,
            "does not follow the primary",
            "bloodraven-publisher",
        ),
        (
            |_, seen| seen.dry_run_timed_out = true,
            Severity::Error,
            "no topology manager is responding",
            "get pods,leases",
        ),
        (
            |_, seen| seen.missing_secrets = vec![("orders-dns".to_owned(), "secret".to_owned())],
            Severity::Error,
            "orders-dns (secret)",
            "kubectl create secret generic orders-dns --from-file=secret=",
        ),
        (
            |_, seen| {
                let finding =
                    preflight::Finding::blocks(Check::ProgramSilent, "bloodraven-fencer does not answer on the bus");
                seen.dry_run = Some(dry_run(finding));
            },
            Severity::Error,
            "bloodraven-fencer",
            "can reach NATS",
        ),
        (
            |_, seen| seen.skipped = vec!["the sites' pods (forbidden)".to_owned()],
            Severity::Note,
            "not checked: the sites' pods",
            "",
        ),
    ];
    for (change, severity, detail, fix) in cases {
        let mut objects = healthy();
        let group = group(|stored| change(stored, &mut objects));
        let found = run_group_checks(&group, &objects, now());
        let [finding] = found.as_slice() else {
            panic!("{detail}: {found:#?}")
        };
        assert_eq!(finding.severity, severity, "{finding:?}");
        assert!(finding.detail.contains(detail), "{finding:?}");
        assert!(finding.fix.clone().unwrap_or_default().contains(fix), "{finding:?}");
    }
}

/// A command for the controllers uses their namespace if it is known, and otherwise explains the placeholder.
#[test]
fn commands_name_the_controllers_own_namespace() {
    let findings = |controllers: Option<&str>| {
        let mut objects = healthy();
        objects.dry_run_timed_out = true;
        objects.controllers = controllers.map(str::to_owned);
        objects
            .pods
            .as_mut()
            .unwrap()
            .values_mut()
            .for_each(|pods| pods.primary = 0);
        let unresponsive = preflight::Finding::blocks(Check::ProgramSilent, "bloodraven-fencer does not answer");
        objects.dry_run = Some(dry_run(unresponsive));
        let found = run_group_checks(&group(|_| ()), &objects, now());
        found
            .into_iter()
            .map(|finding| finding.fix.unwrap())
            .collect::<Vec<_>>()
    };
    for (controllers, shown) in [
        (Some("shop"), "--namespace shop"),
        (None, "with the namespace of the controllers"),
    ] {
        let commands = findings(controllers);
        assert_eq!(commands.len(), 3, "{commands:#?}");
        assert!(commands.iter().all(|command| command.contains(shown)), "{commands:#?}");
    }
}

/// A record that the controllers update directly is compared with a lookup from this machine. If the lookup fails, the
/// record is reported as not checked.
#[test]
fn an_updated_record_is_looked_up() {
    let updated = group(|stored| {
        stored["spec"]["dns"]["rfc2136"] = json!({
            "server": "ns1.example.com", "zone": "example.com", "keyName": "orders", "secretName": "orders-dns",
        });
    });
    let found = |resolved: Result<&str, &str>| {
        let resolved = resolved
            .map(|address| vec![address.parse().unwrap()])
            .map_err(|error| LookupError::Failed(error.to_owned()));
        let objects = Objects {
            resolved: Some(resolved),
            ..healthy()
        };
        run_group_checks(&updated, &objects, now())
    };
    assert_eq!(found(Ok("198.51.100.10")), []);
    let elsewhere = found(Ok("198.51.100.20"));
    assert_eq!(worst_severity(&elsewhere), Some(Severity::Warning), "{elsewhere:?}");
    assert!(
        elsewhere[0]
            .detail
            .contains("to 198.51.100.20, which is not the primary's"),
        "{elsewhere:?}"
    );
    let unknown = found(Err("no such name"));
    assert_eq!(worst_severity(&unknown), Some(Severity::Note), "{unknown:?}");
    assert!(
        unknown[0].detail.contains("not checked: whether orders.example.com"),
        "{unknown:?}"
    );
}

/// Every dry-run finding suggests a command, and so do holds, site messages, clock skew and server certificates.
#[test]
fn each_finding_names_its_command() {
    let mut objects = healthy();
    for check in Check::ALL {
        objects.dry_run = Some(dry_run(preflight::Finding::blocks(*check, "as it is")));
        run_group_checks(&group(|_| ()), &objects, now());
    }
    let reported = group(|stored| {
        stored["status"]["sites"][1]["message"] = json!("replication has stopped");
        stored["status"]["conditions"] = json!([{
            "type": "AutomaticFailoverHeld", "status": "True", "reason": "SplitBrain", "message": "",
            "lastTransitionTime": "2026-04-20T14:32:12Z",
        }]);
    });
    assert_eq!(run_group_checks(&reported, &healthy(), now()).len(), 2);
    let server = |end: &str| Server {
        certificate_end: Some(end.to_owned()),
        ..Server::default()
    };
    let servers = [
        (SiteName::new("iad"), server("Apr 21 16:33:13 2026 GMT")),
        (SiteName::new("pdx"), server("Apr 19 16:33:13 2026 GMT")),
    ];
    let mut found = check_server_certificates(&servers.into(), now());
    found.extend(check_clock_skew(
        &[(SiteName::new("iad"), 0), (SiteName::new("pdx"), 9_000_000)].into(),
    ));
    assert_eq!(found.len(), 3, "{found:?}");
    commands::assert_fixes_have_commands(&found);
}

/// A failing sidecar produces one error, whether the status, the dry run or both report it.
#[test]
fn a_sidecar_that_is_down_is_an_error() {
    for (in_status, in_answer) in [(true, false), (false, true), (true, true)] {
        let group =
            group(|stored| stored["status"]["sites"][1]["sidecarProblem"] = json!(in_status.then_some("no answer")));
        let finding = preflight::Finding::blocks(Check::Claim, "no answer").at(&SiteName::new("pdx"));
        let mut objects = healthy();
        objects.dry_run = in_answer.then(|| dry_run(finding));
        let found = run_group_checks(&group, &objects, now());
        assert_eq!(
            (found.len(), worst_severity(&found)),
            (1, Some(Severity::Error)),
            "{found:#?}"
        );
    }
}

/// Stopped replication is an error on a candidate. It is a warning on other sites, or while replication is starting.
#[test]
fn a_stopped_candidate_is_an_error() {
    for (role, reason, severity) in [
        ("PrimaryCandidate", "MutationFailed", Severity::Error),
        ("PrimaryCandidate", "SourceMismatch", Severity::Warning),
        ("ReadOnly", "MutationFailed", Severity::Warning),
    ] {
        let mut group = group(|stored| {
            stored["status"]["sites"][1]["sourceConvergenceReason"] = json!(reason);
            stored["status"]["sites"][1]["message"] = json!("its applier does not run");
        });
        group.spec.sites[1].role = serde_json::from_value(json!(role)).unwrap();
        assert_eq!(
            worst_severity(&run_group_checks(&group, &healthy(), now())),
            Some(severity),
            "{role} {reason}"
        );
    }
}

/// A disabled performance schema must be fixed in the configuration file, which `prepare` cannot edit.
#[test]
fn invisible_locks_are_fixed_in_the_option_file() {
    let mut objects = healthy();
    let finding = preflight::Finding::warns(Check::NotVisible, "any wording");
    objects.dry_run = Some(dry_run(finding));
    let found = run_group_checks(&group(|_| {}), &objects, now());
    assert!(
        found[0].fix.as_ref().unwrap().contains("performance_schema = ON"),
        "{found:#?}"
    );
}

/// A transient blocker, such as a long-running write, is not a finding about the group.
#[test]
fn transient_blockers_are_omitted() {
    let mut objects = healthy();
    objects.dry_run = Some(dry_run(preflight::Finding::blocks(Check::FenceWouldBlock, "UPDATE …")));
    assert_eq!(run_group_checks(&group(|_| ()), &objects, now()), []);
}

/// Clocks are compared with each other, and the worst finding decides the exit code.
#[test]
fn clock_skew_is_found_and_severities_are_ranked() {
    let at = |name: &str, seconds: i64| (SiteName::new(name), seconds * 1_000_000);
    assert_eq!(check_clock_skew(&[at("iad", 100), at("pdx", 104)].into()), None);
    let apart = check_clock_skew(&[at("iad", 100), at("pdx", 94)].into()).unwrap();
    assert!(apart.detail.contains("pdx and iad are 6 s apart"), "{apart:?}");
    assert_eq!(worst_severity(&[Finding::note("a"), apart]), Some(Severity::Warning));
    assert_eq!(worst_severity(&[]), None);
}

/// A degraded cache and a Dragonfly without its protective flag are errors, and flags that cannot be seen are a note. spec: X-CCH-03
#[test]
fn unsafe_caches_are_found() {
    let with_caches = |phase: &str| {
        group(|stored| {
            let site = |name| json!({ "name": name, "role": "replica", "reachable": true, "ready": true, "engine": "dragonfly" });
            stored["spec"]["dragonfly"] = json!({ "enabled": true });
            stored["status"]["dragonfly"] =
                json!({ "enabled": true, "phase": phase, "message": "no master", "sites": [site("pdx")] });
        })
    };
    for (phase, is_protected, expected) in [
        ("Ready", Some(true), None),
        ("Ready", Some(false), Some((Severity::Error, "erases its sessions"))),
        (
            "Ready",
            None,
            Some((Severity::Note, "break_replication_on_master_restart")),
        ),
        ("Degraded", Some(true), Some((Severity::Error, "no master"))),
    ] {
        let mut objects = healthy();
        objects
            .protected_caches
            .extend(is_protected.map(|is_protected| (SiteName::new("pdx"), is_protected)));
        let found = run_group_checks(&with_caches(phase), &objects, now());
        assert_eq!(
            worst_severity(&found),
            expected.map(|(severity, _)| severity),
            "{found:?}"
        );
        assert!(
            expected.is_none_or(|(_, expected_text)| found[0].detail.contains(expected_text)),
            "{found:?}"
        );
    }
}

/// With node taints, a pod is reported unless its first matching toleration has no time limit.
#[test]
fn pods_must_tolerate_the_taint() {
    const KEY: &str = "shipstream.io/db-readonly-orders";
    let tainting = group(|stored| stored["spec"]["sites"][1]["taintNodeSelector"] = json!({ "zone": "pdx" }));
    let check = |group: &Group, site: &str, tolerations: &Value| {
        let mut objects = healthy();
        objects.tolerations.push(PodTolerations {
            site: SiteName::new(site),
            pod: "db-0".to_owned(),
            tolerations: serde_json::from_value(tolerations.clone()).unwrap(),
        });
        worst_severity(&run_group_checks(group, &objects, now()))
    };
    for tolerations in [
        json!([{ "key": KEY, "operator": "Exists", "effect": "NoExecute" }]),
        json!([{ "key": "other", "operator": "Exists", "tolerationSeconds": 300 }, { "key": KEY, "value": "true" }]),
        json!([{ "operator": "Exists" }]),
    ] {
        assert_eq!(check(&tainting, "pdx", &tolerations), None, "{tolerations}");
    }
    for tolerations in [
        json!([]),
        json!([{ "key": KEY }]),
        json!([{ "key": KEY, "operator": "Exists", "effect": "NoSchedule" }]),
        json!([{ "key": "shipstream.io/db-readonly-carts", "operator": "Exists" }]),
        json!([{ "operator": "Exists", "tolerationSeconds": 60 }, { "key": KEY, "operator": "Exists" }]),
    ] {
        assert_eq!(
            check(&tainting, "pdx", &tolerations),
            Some(Severity::Error),
            "{tolerations}"
        );
        assert_eq!(
            check(&tainting, "iad", &tolerations),
            Some(Severity::Warning),
            "{tolerations}"
        );
        assert_eq!(check(&group(|_| {}), "pdx", &tolerations), None, "{tolerations}");
    }
}

/// One external-dns with the `crd` source is enough, none is a warning, and unknown sources skip the check.
#[test]
fn external_dns_must_read_the_dns_endpoint() {
    for (sources, expected) in [
        (vec![Some(false), Some(true)], None),
        (vec![Some(false)], Some(Severity::Warning)),
        (vec![Some(false), None], Some(Severity::Note)),
        (vec![], Some(Severity::Note)),
    ] {
        let deployments = sources.iter().map(|has_crd_source| ExternalDns {
            namespace: "dns".to_owned(),
            name: "external-dns".to_owned(),
            has_crd_source: *has_crd_source,
        });
        let objects = Objects {
            external_dns: Some(deployments.collect()),
            ..healthy()
        };
        assert_eq!(
            worst_severity(&run_group_checks(&group(|_| {}), &objects, now())),
            expected,
            "{sources:?}"
        );
    }
}

/// A lost archiver is reported with the command that confirms its removal, and so are one that makes no progress and schedules
/// that are gone.
#[test]
fn backups_that_have_stopped_are_reported() {
    let (recent, old) = ("2026-04-20T14:39:30Z", "2026-04-01T00:00:00Z");
    for (field, expected) in [
        ("updateTime", "backup orders --forget"),
        ("completeTime", "restarts"),
        ("lastBackupTime", "cronjobs"),
        ("lastVerificationTime", "backup orders --verify"),
    ] {
        let check = |time| {
            let group = group(|stored| stored["status"]["backup"] = json!({ "archive": { field: time } }));
            run_group_checks(&group, &healthy(), now())
        };
        assert_eq!(check(recent), []);
        let found = check(old);
        assert_eq!(worst_severity(&found), Some(Severity::Warning), "{field}");
        assert!(found[0].fix.as_ref().unwrap().contains(expected), "{found:?}");
    }
}

/// `Async` is a warning with its fix, until the group says how much loss it accepts.
#[test]
fn async_needs_a_loss_limit() {
    let mut group = group(|stored| stored["spec"]["durability"] = json!("Async"));
    let [found] = run_group_checks(&group, &healthy(), now()).try_into().unwrap();
    assert_eq!(found.severity, Severity::Warning);
    assert!(found.fix.unwrap().contains(r#"{"spec":{"durability":null}}"#));
    group.spec.replication.max_data_loss_seconds = Some(30);
    assert_eq!(run_group_checks(&group, &healthy(), now()), []);
}

const PRIMARY_UUID: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429561";

/// A lone primary is an error that names its cause, and suggests `prepare` only for a missing plugin.
#[test]
fn a_lone_primary_has_a_cause() {
    let check = |problem: &str, replica_problems: Value| {
        let group = group(|stored| {
            let sites = &mut stored["status"]["sites"];
            (sites[0]["serverUUID"], sites[0]["semiSyncProblem"]) = (json!(PRIMARY_UUID), json!(problem));
            sites[1]["problems"] = replica_problems;
        });
        let found = bloodraven_prerequisites::judge_group(&group, &healthy(), now()).remove(0);
        assert_eq!(found.severity, Severity::Error);
        (found.detail, found.fix.unwrap().contains("prepare"))
    };
    let (detail, suggests_prepare) = check("2 replicas acknowledge commits, but only 1 are known", json!([]));
    assert!(detail.contains("only 1 are known") && !suggests_prepare, "{detail}");
    let missing = json!([{ "code": "SemiSyncPluginMissing", "message": "kubectl bloodraven prepare orders" }]);
    let (detail, suggests_prepare) = check("the primary is alone", missing);
    assert!(detail.contains("not loaded on pdx") && suggests_prepare, "{detail}");
}

/// A waiver is a warning while the floor is met or if it is misspelled, and only a note while it is needed.
#[test]
fn an_unused_waiver_is_a_warning() {
    for (value, count, severity, words) in [
        ("true", 2, Severity::Warning, "not used"),
        ("yes", 2, Severity::Warning, "no effect"),
        ("true", 1, Severity::Note, "is waived"),
    ] {
        let mut group = group(|stored| {
            stored["metadata"]["annotations"] = json!({ bloodraven_types::annotation::WAIVE_MIN_WAIT_COUNT: value });
            stored["status"]["sites"][0]["serverUUID"] = json!(PRIMARY_UUID);
            stored["status"]["semiSync"] =
                json!({ "ackers": [], "inForce": { "serverUUID": PRIMARY_UUID, "waitCount": count } });
        });
        (group.spec.semi_sync.wait_count, group.spec.semi_sync.min_wait_count) = (2, Some(2));
        let [found] = run_group_checks(&group, &healthy(), now()).try_into().unwrap();
        assert!(found.severity == severity && found.detail.contains(words), "{found:?}");
    }
}
