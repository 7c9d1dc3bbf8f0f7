//! Tests of the console's list, access checks and actions. `libs/testing/stack` tests the page in a browser.

use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::Request;
use bloodraven_types::lease::STATE_ANNOTATION;
use serde_json::{from_value, json};

use super::access::{self, Token};
use super::lookups::Reading;
use super::state::Console;
use super::{actions, related, view};
use crate::cluster::feed::{Change, Groups};
use crate::cluster::mock::{api_server, error_response};
use crate::fixture::{Fixture, now};

/// Among a thousand groups the unreadable and the degraded one come first, and the rest can be paged and searched.
#[test]
fn troubled_groups_come_first() {
    let mut all: Vec<Fixture> = (0..998)
        .map(|number| Fixture::healthy().with_name("a", &format!("g{number}")))
        .collect();
    all.push(Fixture::idle().with_name("z", "degraded"));
    all.push(
        Fixture::healthy()
            .status("sites", json!(7))
            .with_name("z", "unreadable"),
    );
    let mut groups = Groups::default();
    groups.apply(Change::Listed(all.iter().map(Fixture::value).collect()));
    let list = |query| view::list(&groups, &from_value(query).unwrap(), now());
    let first = list(json!({}));
    assert_eq!(first["counts"], json!({ "critical": 1, "warning": 1, "healthy": 998 }));
    assert_eq!(
        [&first["rows"][0]["name"], &first["rows"][1]["name"]],
        ["unreadable", "degraded"]
    );
    assert_eq!(list(json!({ "page": 99 }))["page"], 19);
    assert_eq!(list(json!({ "text": "IAD a/g997" }))["matches"], 1);
    assert_eq!(list(json!({ "level": "warning" }))["matches"], 1);
}

/// A lease is shown as held only after a renewal was seen, and only for its duration.
#[test]
fn a_lease_is_held_only_while_it_is_renewed() {
    let lease =
        json!({ "metadata": { "annotations": { STATE_ANNOTATION: "Held" } }, "spec": { "leaseDurationSeconds": 20 } });
    for (has_changed, age, expected) in [
        (false, 0, "Awaiting a renewal"),
        (true, 0, "Held"),
        (true, 21, "Not renewed"),
    ] {
        let shown = related::describe_lease(Reading {
            value: from_value(lease.clone()).unwrap(),
            since: Instant::now() - Duration::from_secs(age),
            has_changed,
        });
        assert_eq!(shown["badge"]["label"], expected);
    }
}

/// A request needs the token, a loopback host and, to change anything, the console's own origin.
#[test]
fn only_the_own_page_is_served() {
    let token = Token::generate().unwrap();
    let (valid, other) = (token.expose(), Token::generate().unwrap());
    for (method, host, origin, offered, refusal) in [
        ("GET", "127.0.0.1:7", None, valid, None),
        ("POST", "localhost:8", Some("http://localhost:8"), valid, None),
        ("GET", "127.0.0.1:7", None, "", Some(401)),
        ("GET", "127.0.0.1:7", None, other.expose(), Some(401)),
        ("GET", "localhost.example.com:7", None, valid, Some(403)),
        ("POST", "example.com:7", Some("http://example.com:7"), valid, Some(403)),
        ("POST", "127.0.0.1:7", Some("http://127.0.0.1:8"), valid, Some(403)),
        ("POST", "127.0.0.1:7", Some("null"), valid, Some(403)),
        ("POST", "127.0.0.1:7", None, valid, Some(403)),
    ] {
        let mut request = Request::builder()
            .method(method)
            .uri("/api/groups/a/b")
            .header("host", host);
        if let Some(origin) = origin {
            request = request.header("origin", origin);
        }
        let request = request.header("authorization", format!("Bearer {offered}"));
        let checked = access::check(&request.body(Body::empty()).unwrap(), &token);
        assert_eq!(
            checked.err().map(|(status, _)| status.as_u16()),
            refusal,
            "{method} {host} {origin:?}"
        );
    }
}

/// An action is refused if the group differs from the one confirmed, its input is invalid, or the user may not act.
#[tokio::test]
async fn outdated_or_forbidden_actions_are_refused() {
    const PATH: &str = "/apis/shipstream.io/v1alpha1/namespaces/default/mysqlfailovergroups/orders";
    let (uid, key) = (Fixture::healthy().group().uid, Fixture::healthy().group().key);
    let promote = |source, target| json!({ "uid": uid, "action": "promote", "source": source, "target": target });
    let cancel = json!({ "uid": uid, "action": "cancel", "subject": "the request \"iad\"" });
    let recreated = json!({ "uid": "other", "action": "dryRun", "target": "pdx" });
    for (fixture, is_read_only, request, expected) in [
        (Fixture::healthy(), true, promote("iad", "pdx"), "--read-only"),
        (
            Fixture::healthy(),
            false,
            promote("iad", "pdx"),
            "default/orders: refused",
        ),
        (
            Fixture::healthy(),
            false,
            promote("ord", "pdx"),
            "no longer the primary",
        ),
        (
            Fixture::healthy(),
            false,
            promote("iad", "pdx:maxLagWait=1s"),
            "not a valid site name",
        ),
        (Fixture::healthy(), false, recreated, "created again"),
        (Fixture::healthy().request("pdx"), false, cancel, "has changed"),
        (
            Fixture::healthy().with_name("default", "carts"),
            false,
            promote("iad", "pdx"),
            "not found",
        ),
    ] {
        let (get, patch) = (format!("GET {PATH}"), format!("PATCH {PATH}"));
        let server = api_server(vec![(&get, fixture.value()), (&patch, error_response(403))]).await;
        let console = Console::new(server, String::new(), is_read_only);
        console.groups().apply(Change::Applied(fixture.value()));
        let error = actions::perform(&console, &key, from_value(request).unwrap())
            .await
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// With every candidate lost, the console offers the DisasterRecovery site, and then the confirmation that the failover needs.
#[test]
fn the_last_site_is_offered_in_two_steps() {
    let choice = |group: &bloodraven_types::Group| {
        let offers = json!(super::site_actions::offers(group, &"ord".into()));
        let mut offers = offers.as_array().unwrap().iter();
        offers
            .find(|offer| offer["verb"] == "Choose")
            .map(|offer| offer["effect"].to_string())
    };
    assert_eq!(choice(&Fixture::healthy().group()), None);
    let lost = Fixture::with_sites([("unreachable", 1), ("unreachable", 1), ("read-only", 1)]);
    let mut group = lost.clone().group();
    group.spec.durability = Some(bloodraven_types::enums::Durability::SemiSync);
    let first = choice(&group).unwrap();
    for words in ["iad and pdx are stopped", "PrimaryCandidate", "is waived"] {
        assert!(first.contains(words), "{first}");
    }

    let emergency = json!({
        "runID": crate::fixture::RUN, "revision": 2, "epoch": 2, "phase": "Revoking", "cause": "PrimaryUnreachable",
        "sourceSite": "iad", "startTime": now(), "waitReason": "ConsentMissing",
    });
    let mut group = lost.status("emergency", emergency).group();
    group.spec.sites[2].role = bloodraven_types::SiteRole::PrimaryCandidate;
    assert!(choice(&group).unwrap().contains("You confirm"));
}
