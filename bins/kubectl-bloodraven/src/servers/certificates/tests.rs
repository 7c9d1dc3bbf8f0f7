//! Tests of the certificate plan.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::*;
use crate::cluster::mock::{api_server, error_response};
use crate::servers::ca::CA_NAME;

fn secret_location(stored: Option<Secret>) -> SecretLocation {
    SecretLocation {
        namespace: "shop".to_owned(),
        name: "orders-iad-sidecar".to_owned(),
        stored,
    }
}

fn issued_certificate() -> Made {
    Made {
        why: "does not exist".to_owned(),
        certified: Certified {
            certificate: "a certificate".to_owned(),
            key: "a secret key".to_owned(),
        },
    }
}

/// The printed object has everything except the private key, which is sent only to the API server.
#[test]
fn keys_are_not_shown() {
    let planned = CertificatePlan {
        objects: vec![secret_location(None).secret(issued_certificate(), Some("an authority"))],
        notes: Vec::new(),
    };
    let shown = planned.render(true).unwrap();
    for words in [
        "orders-iad-sidecar",
        "a certificate",
        "an authority",
        "kubernetes.io/tls",
        REDACTED,
    ] {
        assert!(shown.contains(words), "{words}: {shown}");
    }
    assert!(!shown.contains("a secret key"), "{shown}");
    assert_eq!(planned.objects[0].text("/stringData/tls.key"), "a secret key");
    assert!(!planned.render(false).unwrap().contains("a certificate"));
}

/// An existing Secret keeps its type and labels, and is updated only if it has not changed since it was checked.
#[test]
fn a_secret_that_is_there_is_renewed_in_place() {
    let stored = Secret {
        metadata: ObjectMeta {
            resource_version: Some("7".to_owned()),
            ..ObjectMeta::default()
        },
        type_: Some("Opaque".to_owned()),
        ..Secret::default()
    };
    let object = secret_location(Some(stored)).secret(issued_certificate(), Some("an authority"));
    assert_eq!(object.replaces_version.as_deref(), Some("7"));
    let change = object.data_patch("7");
    assert_eq!(change["metadata"], json!({ "resourceVersion": "7" }));
    assert_eq!(change["stringData"]["ca.crt"], "an authority");
    assert_eq!(object.text("/type"), "Opaque");
}

/// A certificate from another CA is not replaced, by the plugin or by cert-manager. An incomplete Secret still
/// counts as existing.
#[test]
fn what_is_not_ours_stays() {
    for (by_manager, expected) in [(false, (vec![], 1)), (true, (vec!["pdx"], 0))] {
        let secret = |site: &str| (site.to_owned(), secret_location(Some(Secret::default())));
        let all: Vec<(String, SecretLocation)> = ["iad", "pdx"].map(secret).into();
        assert!(
            all.iter()
                .all(|(name, place)| certificate_request(name, place).present.is_some())
        );
        let issue = Issue {
            authority: None,
            trusted: String::new(),
            certificates: vec![
                Outcome::Left("another has signed it".to_owned()),
                Outcome::Made(issued_certificate()),
            ],
        };
        let mut planned = CertificatePlan::default();
        let to_manager = planned.record_issue(issue, &secret_location(None), all, by_manager);
        let to_manager = to_manager.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>();
        assert_eq!((to_manager, planned.objects.len()), expected);
        assert!(
            planned.notes[0].contains("another has signed it"),
            "{:?}",
            planned.notes
        );
    }
}

/// A forbidden Secret write is reported, but does not stop the servers from being prepared.
#[tokio::test]
async fn who_may_not_write_secrets_goes_on() {
    let planned = CertificatePlan {
        objects: vec![secret_location(None).secret(issued_certificate(), None)],
        notes: Vec::new(),
    };
    let stored = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "orders-iad-sidecar" } });
    for (answer, is_written) in [(error_response(403), false), (stored, true)] {
        let server = api_server(vec![("POST /api/v1/namespaces/shop/secrets", answer)]).await;
        assert_eq!(planned.apply(&server).await, is_written);
    }
}

/// cert-manager gets an Issuer for the CA, and for each name a Certificate that fills the Secret that the sidecar
/// reads.
#[test]
fn cert_manager_fills_the_same_secrets() {
    let wanted = [("iad.orders.shop.sidecar.bloodraven".to_owned(), secret_location(None))];
    let objects = cert_manager_objects("shop", CA_NAME, &wanted);
    let titles: Vec<String> = objects.iter().map(Object::title).collect();
    assert_eq!(
        titles,
        [
            "Issuer shop/bloodraven-sidecar-authority",
            "Certificate shop/orders-iad-sidecar"
        ]
    );
    assert_eq!(objects[1].text("/spec/secretName"), "orders-iad-sidecar");
    assert_eq!(objects[1].text("/spec/dnsNames/0"), wanted[0].0);
    assert_eq!(objects[1].text("/spec/issuerRef/name"), CA_NAME);
}
