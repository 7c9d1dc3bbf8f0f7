//! The findings for sites that would replicate from a later MySQL release series.

use bloodraven_failover::checks::site_problems as planned;
use bloodraven_health::fitness::rules::Settings;
use bloodraven_types::annotation::{PAUSED_SITES, TERMINATING_PRIMARY};
use bloodraven_types::enums::Severity;
use bloodraven_types::inspection::ServerSettings;
use bloodraven_types::{Group, ProblemCode, SiteName};

use crate::kit::{FRA, IAD, PDX, groups, site};

/// The release series findings for a failover from `iad` to `pdx`, given the versions of `iad`, `pdx` and `fra`.
fn findings(group: &Group, versions: [&str; 3]) -> Vec<(SiteName, Severity)> {
    let mut settings = Settings::new();
    for (name, version) in [IAD, PDX, FRA].into_iter().zip(versions) {
        let mut own = ServerSettings::default();
        own.variables.insert("version".to_owned(), version.to_owned());
        settings.insert(site(name), own);
    }
    planned::collect_findings(group, &site(IAD), &site(PDX), &settings)
        .into_iter()
        .filter(|finding| finding.code.as_deref() == Some(ProblemCode::OlderReleaseSeries.as_str()))
        .map(|finding| (finding.site.unwrap(), finding.severity))
        .collect()
}

/// An older replica blocks the failover, but an older source only causes a warning.
#[test]
fn an_older_replica_blocks_and_an_older_source_warns() {
    let group = groups::orders();
    let expected = [(site(FRA), Severity::Blocks), (site(IAD), Severity::Warns)];
    assert_eq!(findings(&group, ["8.4.6", "9.4.0", "8.4.6"]), expected);
    assert_eq!(findings(&group, ["8.0.36-28", "8.4.0", "8.0.43-log"]), expected);
}

/// Patch versions, an older target and an unreadable version cause no finding.
#[test]
fn only_an_older_series_counts() {
    for versions in [
        ["8.4.0", "8.4.6", "8.4.2"],
        ["9.4.0", "8.4.6", "9.4.0"],
        ["unknown", "9.4.0", ""],
    ] {
        assert!(findings(&groups::orders(), versions).is_empty(), "{versions:?}");
    }
}

/// An older replica is exempt while it is paused, and only causes a warning while the primary is terminating.
#[test]
fn a_pause_or_a_terminating_primary_unblocks_the_failover() {
    for (key, value, expected) in [
        (PAUSED_SITES, FRA, vec![]),
        (TERMINATING_PRIMARY, IAD, vec![(site(FRA), Severity::Warns)]),
        (TERMINATING_PRIMARY, PDX, vec![(site(FRA), Severity::Blocks)]),
    ] {
        let mut group = groups::orders();
        group.annotations.insert(key.to_owned(), value.to_owned());
        assert_eq!(findings(&group, ["9.4.0", "9.4.0", "8.4.6"]), expected, "{key}={value}");
    }
}
