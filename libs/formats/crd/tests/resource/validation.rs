//! Validation reports all problems of a spec at once, each with its field, value and fix.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails by panicking")]

use bloodraven_crd::{Problem, read, validate, validate_group};
use bloodraven_types::{Group, GroupSpec};
use proptest::prelude::*;
use serde_json::{Value, json};

fn group(spec: Value, status: Value) -> Group {
    let object = json!({
        "apiVersion": "shipstream.io/v1alpha1",
        "kind": "MysqlFailoverGroup",
        "metadata": { "namespace": "default", "name": "orders", "uid": "u-1", "resourceVersion": "7" },
        "spec": spec,
        "status": status,
    });
    read(object).unwrap()
}

fn spec(spec: Value) -> GroupSpec {
    group(spec, json!({})).spec
}

fn valid_spec() -> Value {
    json!({
        "sites": [
            { "name": "iad", "role": "PrimaryCandidate", "host": "10.0.0.1", "adminPort": 33062, "lbIP": "192.0.2.1" },
            { "name": "pdx", "role": "PrimaryCandidate", "host": "10.0.0.2", "lbIP": "2001:db8::2" },
            { "name": "ord", "role": "DisasterRecovery", "host": "mysql-orders-ord.default.svc" },
        ],
        "dns": { "hostname": "orders.example.com" },
        "dragonfly": { "enabled": true },
        "failoverCooldown": "0s",
    })
}

fn fields(problems: &[Problem]) -> Vec<&str> {
    problems.iter().map(|problem| problem.field.as_str()).collect()
}

/// A valid spec has no problems, even with the cooldown disabled and timers at their bounds. spec: PF-SET-01
#[test]
fn a_valid_spec_has_no_problems() {
    assert_eq!(validate(&spec(valid_spec())), []);
    let mut ends = valid_spec();
    ends["plannedFailover"] = json!({ "maxLagWait": "1h", "drainTimeout": "10m" });
    ends["dragonfly"]["plannedFailover"] = json!({ "maxSyncWait": "1s" });
    assert_eq!(validate(&spec(ends)), []);
}

/// The shipped example is valid.
#[test]
fn the_shipped_example_is_valid() {
    let mut object: Value = serde_saphyr::from_str(include_str!("../../../../../k8s/examples/orders.yaml")).unwrap();
    object["metadata"]["uid"] = json!("u-1");
    object["metadata"]["resourceVersion"] = json!("7");
    assert_eq!(validate_group(&read(object).unwrap()), []);
}

/// Reading a group also yields its spec's problems, and whether they make the identity of a site ambiguous.
/// spec: PF-SET-01
#[test]
fn reading_a_group_validates_its_spec() {
    assert_eq!(group(valid_spec(), json!({})).problems, []);
    let mut timers = valid_spec();
    timers["pollInterval"] = json!("1ms");
    let read = group(timers, json!({}));
    assert!(!read.has_doubtful_sites(), "{:?}", read.problems);
    assert_eq!(
        read.problems[0].to_string(),
        "spec.pollInterval is 1ms, which is out of bounds; use a duration from 100ms to 1m"
    );
    let mut twins = valid_spec();
    twins["sites"][1]["host"] = json!("10.0.0.1");
    assert!(group(twins, json!({})).has_doubtful_sites());
}

/// Validation accepts a host name with underscores, a bracketed IPv6 address, and an admin port equal to the client
/// port.
#[test]
fn common_host_formats_are_accepted() {
    let mut sites = valid_spec();
    sites["sites"][0]["host"] = json!("orders_mysql_1");
    sites["sites"][0]["adminPort"] = json!(3306);
    sites["sites"][1]["host"] = json!("[2001:db8::1]");
    let read = group(sites, json!({}));
    assert_eq!(read.problems, []);
    assert!(!read.has_doubtful_sites());
}

/// Validation accepts what the API server accepts: durations compared in whole seconds, and a wildcard DNS name.
/// spec: PF-SET-01
#[test]
fn values_that_the_api_server_accepts_are_valid() {
    let mut taken = valid_spec();
    taken["sidecar"] = json!({ "leaseTimeout": "4s", "peerCheckInterval": "1500ms" });
    assert_eq!(group(taken, json!({})).problems, []);
    let mut named = valid_spec();
    named["dns"]["hostname"] = json!("*.db.example.com");
    assert_eq!(group(named, json!({})).problems, []);
}

/// Zero and out-of-range timers are all reported, not replaced by their defaults. spec: PF-SET-01
#[test]
fn all_timers_out_of_bounds_are_reported() {
    let mut spec_value = valid_spec();
    spec_value["plannedFailover"] = json!({ "maxLagWait": "0s", "drainTimeout": "10m1s" });
    spec_value["dragonfly"]["plannedFailover"] = json!({ "maxSyncWait": "999ms" });
    spec_value["failoverCooldown"] = json!("25h");
    spec_value["pollInterval"] = json!("1ms");
    let problems = validate(&spec(spec_value));
    assert_eq!(
        fields(&problems),
        [
            "spec.failoverCooldown",
            "spec.pollInterval",
            "spec.plannedFailover.maxLagWait",
            "spec.plannedFailover.drainTimeout",
            "spec.dragonfly.plannedFailover.maxSyncWait",
        ]
    );
    assert_eq!(
        problems[2].to_string(),
        "spec.plannedFailover.maxLagWait is 0s, which is out of bounds; use a duration from 1s to 1h"
    );
}

/// Every kind of mistake in a site is reported with that site's path.
#[test]
fn all_mistakes_in_the_sites_are_reported() {
    let problems = validate(&spec(json!({
        "sites": [
            { "name": "iad", "role": "PrimaryCandidate", "host": "db", "port": 0 },
            { "name": "iad", "role": "ReadOnly", "host": "db:3306" },
            { "name": "Pdx_1", "role": "DisasterRecovery", "host": "DB", "port": 0, "adminPort": 0, "lbIP": "here" },
        ],
        "dns": { "hostname": "192.0.2.9", "ttl": 0 },
        "failureThreshold": 0,
        "recoveryThreshold": 101,
    })));
    assert_eq!(
        fields(&problems),
        [
            "spec.sites",
            "spec.sites[0].port",
            "spec.sites[0].lbIP",
            "spec.sites[1].name",
            "spec.sites[1].host",
            "spec.sites[2]",
            "spec.sites[2].name",
            "spec.sites[2].port",
            "spec.sites[2].adminPort",
            "spec.sites[2].lbIP",
            "spec.failureThreshold",
            "spec.recoveryThreshold",
            "spec.dns.hostname",
            "spec.dns.ttl",
        ]
    );
}

/// RFC 2136 updates need a server, a zone that contains the record, and a key; all mistakes are reported at once.
#[test]
fn all_mistakes_in_dns_updates_are_reported() {
    let with = |update: Value| {
        let mut value = valid_spec();
        value["dns"]["rfc2136"] = update;
        validate(&spec(value))
    };
    let right =
        json!({ "server": "192.0.2.53", "zone": "Example.com.", "keyName": "orders_key.", "secretName": "dns" });
    assert_eq!(with(right), []);
    let wrong = json!({
        "server": "ns1:53", "port": 0, "zone": "ample.com", "keyName": "a key", "secretName": "", "secretKey": "",
    });
    let problems = with(wrong);
    assert_eq!(
        fields(&problems),
        [
            "spec.dns.rfc2136.server",
            "spec.dns.rfc2136.port",
            "spec.dns.rfc2136.zone",
            "spec.dns.rfc2136.keyName",
            "spec.dns.rfc2136.secretName",
            "spec.dns.rfc2136.secretKey",
        ]
    );
    assert!(
        problems[2]
            .to_string()
            .contains("does not contain spec.dns.hostname \"orders.example.com\""),
        "{}",
        problems[2]
    );
}

/// With `SemiSync`, `waitCount` may not exceed the number of other sites, or writes would block forever. spec: SB-05
#[test]
fn wait_count_cannot_exceed_the_other_sites() {
    let with = |durability: &str, wait_count: u32| {
        let mut value = valid_spec();
        value["durability"] = json!(durability);
        value["semiSync"] = json!({ "waitCount": wait_count });
        validate(&spec(value))
    };
    assert_eq!(with("SemiSync", 2), []);
    assert_eq!(with("Async", 3), []);
    assert_eq!(fields(&with("Async", 0)), ["spec.semiSync.waitCount"]);
    assert_eq!(
        with("SemiSync", 3)[0].to_string(),
        "spec.semiSync.waitCount is 3, which is more than the 2 PrimaryCandidate and DisasterRecovery sites other than the primary; \
         use 2 or less, or add sites: with too few, every write would block indefinitely"
    );
}

/// A group has one to sixteen sites.
#[test]
fn the_number_of_sites_is_bounded() {
    let sites = |count: usize| -> Value {
        (0..count)
            .map(|n| json!({ "name": format!("s{n}"), "role": "PrimaryCandidate", "host": format!("h{n}") }))
            .collect()
    };
    for (count, wanted) in [(0, 1), (1, 0), (2, 0), (16, 0), (17, 1)] {
        let problems = validate(&spec(json!({ "sites": sites(count) })));
        assert_eq!(problems.len(), wanted, "{count} sites: {problems:?}");
    }
}

/// Selectors must be valid labels, and the name of a group that taints nodes must fit into the taint key.
#[test]
fn selectors_must_be_valid_labels() {
    let mut value = valid_spec();
    value["sites"][0]["taintNodeSelector"] = json!({ "topology.kubernetes.io/zone": "iad-1", "db": "" });
    assert_eq!(validate(&spec(value.clone())), []);
    let mut long = group(value.clone(), json!({}));
    long.key.name = "o".repeat(52);
    assert_eq!(fields(&validate_group(&long)), ["metadata.name"]);
    value["sites"][0]["taintNodeSelector"] = json!({ "zone": "a,b=c" });
    value["sites"][1]["podSelector"] = json!({ "!zone": "a" });
    let problems = validate(&spec(value));
    assert_eq!(
        fields(&problems),
        ["spec.sites[0].taintNodeSelector", "spec.sites[1].podSelector"]
    );
}

/// A site that is in the status but no longer in the spec is reported, for API servers without transition rules.
#[test]
fn a_removed_site_is_reported() {
    let status = json!({ "sites": [{ "name": "iad", "state": "writable" }, { "name": "sjc", "state": "read-only" }] });
    let problems = validate_group(&group(valid_spec(), status));
    assert_eq!(fields(&problems), ["spec.sites"]);
    assert!(problems[0].to_string().contains("\"sjc\""), "{}", problems[0]);
}

proptest! {
    /// The Rust bounds of a timer hold for every value. spec: PF-SET-01
    #[test]
    fn timers_are_bounded_on_both_sides(seconds in 0_u64..8000) {
        let mut value = valid_spec();
        value["plannedFailover"] = json!({ "maxLagWait": format!("{seconds}s") });
        let problems = validate(&spec(value));
        prop_assert_eq!(problems.is_empty(), (1..=3600).contains(&seconds));
    }
}
