//! Dynamic updates against a real name server: Knot from Debian, with its own TSIG key.
#![expect(clippy::unwrap_used, reason = "a helper of a test fails by panicking")]

mod site;

use std::time::{Duration, Instant};

use bloodraven_dns::DnsUpdates;
use bloodraven_lab::ProcessName;
use bloodraven_ports::{StaleDecision, always_valid};
use bloodraven_service::SystemClock;
use futures::FutureExt as _;
use serde_json::json;

use crate::site::Site;

/// The record is created, left alone while correct, follows the primary between IPv4 and IPv6, gets a new TTL when it
/// moves, and is removed from its old name when the hostname changes.
/// spec: PF-PUB-01
#[tokio::test]
async fn the_record_follows_the_primary_and_the_spec() {
    let site = Site::up("follows").await;
    assert!(site.point("iad").await.unwrap());
    assert_eq!(site.records("orders"), ["60 A 192.0.2.10"]);
    assert!(!site.point("iad").await.unwrap());
    assert!(site.point("pdx").await.unwrap());
    assert_eq!(site.records("orders"), ["60 AAAA 2001:db8::20"]);
    assert!(!site.point("pdx").await.unwrap());
    assert!(site.point("iad").await.unwrap());
    assert_eq!(site.records("orders"), ["60 A 192.0.2.10"]);

    // Knot keeps the TTL of an unchanged address, and the publisher does not retry that forever.
    for _ in 0..2 {
        assert!(!site.point_with("iad", json!({ "ttl": 30 })).await.unwrap());
        assert_eq!(site.records("orders"), ["60 A 192.0.2.10"]);
    }
    assert!(site.point_with("pdx", json!({ "ttl": 30 })).await.unwrap());
    assert_eq!(site.records("orders"), ["30 AAAA 2001:db8::20"]);
    let renamed = json!({ "hostname": "Sales.example.com" });
    assert!(site.point_with("iad", renamed).await.unwrap());
    assert_eq!(site.records("sales"), ["60 A 192.0.2.10"]);
    assert_eq!(site.records("orders"), Vec::<String>::new());
}

/// Any manual change of the record is repaired, and other names are untouched.
#[tokio::test]
async fn a_manually_changed_record_is_repaired() {
    let site = Site::up("by-hand").await;
    assert!(site.point("iad").await.unwrap());
    for change in [
        ["zone-unset", "orders 60 A 192.0.2.10"],
        ["zone-set", "orders 60 A 198.51.100.1"],
        ["zone-set", "orders 60 AAAA 2001:db8::bad"],
    ] {
        site.edit_zone(change);
        assert_ne!(site.records("orders"), ["60 A 192.0.2.10"], "{change:?}");
        assert!(site.point("iad").await.unwrap(), "{change:?}");
        assert_eq!(site.records("orders"), ["60 A 192.0.2.10"], "{change:?}");
    }
    assert_eq!(site.records("ns"), ["3600 A 127.0.0.1"]);
}

/// A name that a wildcard covers still gets its own record.
#[tokio::test]
async fn a_wildcard_does_not_replace_the_record() {
    let site = Site::up("wildcard").await;
    site.edit_zone(["zone-set", "* 60 A 198.51.100.1"]);
    assert!(site.point("iad").await.unwrap());
    assert_eq!(site.records("orders"), ["60 A 192.0.2.10"]);
    assert_eq!(site.records("*"), ["60 A 198.51.100.1"]);
}

/// Concurrent conflicting updates are atomic, so the record never points to two sites.
#[tokio::test]
async fn the_record_never_names_two_sites() {
    let site = Site::up("two").await;
    let other = DnsUpdates::new(site.key(), SystemClock::new());
    let (group, second) = (site.group(json!({})), "pdx".into());
    for _ in 0..20 {
        let (one, two) = tokio::join!(site.point("iad"), other.point_to_site(&group, &second, &always_valid));
        assert!(one.is_ok() || two.is_ok(), "{one:?} {two:?}");
        let records = site.records("orders");
        assert!(
            records == ["60 A 192.0.2.10"] || records == ["60 AAAA 2001:db8::20"],
            "{records:?}"
        );
    }
}

/// A publisher whose decision became stale before the update changes nothing.
#[tokio::test]
async fn a_stale_decision_changes_no_record() {
    let site = Site::up("old-decision").await;
    assert!(site.point("iad").await.unwrap());
    let stale = || async { Err(StaleDecision::RunNotLive("the run was superseded".into())) }.boxed();
    let error = site.point_with_check("pdx", &stale).await.unwrap_err();
    assert_eq!(error.detail, "the run was superseded");
    assert_eq!(site.records("orders"), ["60 A 192.0.2.10"]);
}

/// A rejected key changes nothing and is reported by name, never with its secret.
#[tokio::test]
async fn a_wrong_key_is_reported_without_its_secret() {
    let site = Site::up("keys").await;
    let other = "c29tZWJvZHkgZWxzZSdzIGtleQ==";
    let wrong_secret = site.point_error_with_key(other, json!({})).await;
    assert!(wrong_secret.contains("BADSIG"), "{wrong_secret}");
    let wrong_name = site.point_error_with_key(other, json!({ "keyName": "stranger" })).await;
    assert!(
        wrong_name.contains("stranger") && wrong_name.contains("NOTAUTH"),
        "{wrong_name}"
    );
    let no_key = site.point_error_with_key("not base64!", json!({})).await;
    assert!(no_key.contains("base64-encoded"), "{no_key}");
    for error in [wrong_secret, wrong_name, no_key] {
        assert!(!error.contains(other) && !error.contains("not base64!"), "{error}");
    }
    assert_eq!(site.records("orders"), Vec::<String>::new());
}

/// A zone that rejects updates, an unknown zone and an alias produce different errors.
#[tokio::test]
async fn refusals_are_distinguished() {
    let site = Site::up("refusals").await;
    let of = |hostname: &str, zone: &str| {
        let dns = json!({ "hostname": hostname, "rfc2136": site.update(json!({ "zone": zone })) });
        site.point_with("iad", dns)
    };
    for (hostname, zone, wanted) in [
        ("orders.example.org", "example.org", "an update of orders.example.org"),
        ("orders.example.net", "example.net", "a query for orders.example.net"),
        ("alias.example.com", "example.com", "is an alias"),
    ] {
        let error = of(hostname, zone).await.unwrap_err().to_string();
        assert!(error.contains(wanted), "{error}");
    }
}

/// A dead or hanging name server causes an error within seconds, and the record is updated once the server is back.
#[tokio::test]
async fn an_unreachable_server_times_out_within_seconds() {
    let site = Site::up("away").await;
    assert!(site.point("iad").await.unwrap());
    site.lab.kill(&ProcessName::Knot).await.unwrap();
    let away = site.point("pdx").await.unwrap_err().to_string();
    assert!(away.contains("cannot be reached"), "{away}");
    site.lab.start(&ProcessName::Knot).await.unwrap();
    assert_eq!(site.records("orders"), ["60 A 192.0.2.10"]);

    site.lab.pause(&ProcessName::Knot).await.unwrap();
    let asked = Instant::now();
    let hangs = site.point("pdx").await.unwrap_err().to_string();
    assert!(hangs.contains("did not respond"), "{hangs}");
    assert!(asked.elapsed() < Duration::from_secs(10), "{:?}", asked.elapsed());
    site.lab.resume(&ProcessName::Knot).await.unwrap();
    assert!(site.point("pdx").await.unwrap());
    assert_eq!(site.records("orders"), ["60 AAAA 2001:db8::20"]);
}
