//! Tests of the findings for protections that a group lacks.

use bloodraven_prerequisites::{Exposure, Finding, Severity, check_backups_exist, check_exposure};
use serde_json::json;

use crate::world::group;

/// Each missing protection is one warning, whose fix names what to change.
#[test]
fn each_missing_protection_is_named() {
    let fixes = |found: Vec<Finding>| Vec::from_iter(found.into_iter().filter_map(|finding| finding.fix));
    let source = |tls| json!({ "source": { "host": "old", "secretName": "old-login", "tls": tls } });
    assert_eq!(check_exposure(&group(&source(json!({}))), &Exposure::default()), []);
    let exposure = Exposure {
        open_pods: vec!["mysql-orders-iad-0".to_owned()],
        admin_only_cache_secret: Some("orders-cache".to_owned()),
        unused_pins: Some("orders-mysql-ca".to_owned()),
        nodes_and_zones: None,
    };
    let found = fixes(check_exposure(
        &group(&source(json!({ "mode": "required" }))),
        &exposure,
    ));
    let expected = [
        "networkPolicies.enabled=true",
        "to the Secret orders-cache",
        "mount the Secret orders-mysql-ca",
        "remove spec.source.tls.mode",
    ];
    assert_eq!(found.len(), expected.len(), "{found:?}");
    for (fix, expected) in found.iter().zip(expected) {
        assert!(fix.contains(expected), "{fix}");
    }
}

/// Sites in one place are a warning only if the cluster may have another place.
#[test]
fn a_shared_place_is_a_warning_if_it_is_avoidable() {
    for (reason, nodes_and_zones, expected) in [
        ("SingleNode", Some((1, 0)), Severity::Note),
        ("SingleNode", Some((3, 0)), Severity::Warning),
        ("SingleNode", None, Severity::Warning),
        ("SingleZone", Some((3, 1)), Severity::Note),
        ("SingleZone", Some((3, 2)), Severity::Warning),
    ] {
        let mut group = group(&json!({}));
        let condition = json!({
            "type": "SitesSpread", "status": "False", "reason": reason, "message": "",
            "lastTransitionTime": "2027-01-01T00:00:00Z",
        });
        group.status.conditions = vec![serde_json::from_value(condition).unwrap()];
        let exposure = Exposure {
            nodes_and_zones,
            ..Exposure::default()
        };
        let found = Vec::from_iter(check_exposure(&group, &exposure).iter().map(|finding| finding.severity));
        assert_eq!(found, [expected], "{reason} {nodes_and_zones:?}");
    }
}

/// The finding for a group without backups names the value that enables them.
#[test]
fn missing_backups_are_a_finding() {
    let fix = check_backups_exist(&group(&json!({}))).and_then(|finding| finding.fix);
    assert!(fix.unwrap().contains("backup.enabled"));
}
