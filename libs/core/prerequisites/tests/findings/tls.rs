//! Tests of client certificates, and of the TLS settings for new replicas.

use bloodraven_prerequisites::{Account, Role, Severity, steps};
use bloodraven_types::tls::{ChannelCertificate, ChannelTls, TlsMode};
use serde_json::json;

use crate::world::{World, details};

/// An account with `REQUIRE X509` is only a note if its users are logged in or have a certificate, so `prepare` and
/// `doctor` succeed. Otherwise it is a warning, and the fix never drops the certificate requirement for TCP logins.
/// spec: X-TLS-01
#[test]
fn a_required_certificate_that_clients_present_is_only_a_note() {
    type Change = fn(&mut World);
    let cases: [(Role, Change); 3] = [
        (Role::Controllers, |world| {
            let seen = json!({ "name": "pdx", "state": "read-only" });
            world.group.status.sites = vec![serde_json::from_value(seen).unwrap()];
            world.is_managed = true;
        }),
        (Role::Replication, |world| {
            let channels = world
                .servers
                .values_mut()
                .flat_map(|server| &mut server.settings.channels);
            channels.for_each(|channel| channel.has_certificate = true);
        }),
        (Role::Sidecar, |world| world.server_mut("pdx").has_sidecar = true),
    ];
    for (role, log_in) in cases {
        let mut world = World::with_default_servers();
        world.prepare();
        let accounts = world.server_mut("pdx").accounts.iter_mut();
        let own = accounts.filter(|account| account.user == role.default_user());
        own.for_each(|account| account.needs_certificate = true);
        let found = |world: &World| {
            let mut found = world.needs().into_iter();
            let need = found.find(|need| need.finding.detail.contains("REQUIRE X509")).unwrap();
            assert_eq!(
                need.steps,
                [],
                "only an administrator may change an account's requirements"
            );
            need.finding
        };
        let before = found(&world);
        assert_eq!(before.severity, Severity::Warning, "{before:?}");
        assert!(!before.fix.as_ref().unwrap().contains("REQUIRE SSL"), "{before:?}");
        log_in(&mut world);
        let after = found(&world);
        assert_eq!(after.severity, Severity::Note, "{after:?}");
    }
}

/// A new replica uses the requested TLS settings, or else TLS if the primary supports it. A required certificate that
/// is missing is reported before anything is changed. spec: X-TLS-01
#[test]
fn a_new_replica_is_protected_as_requested() {
    let mut world = World::with_default_servers();
    world.server_mut("ord").settings.channels.clear();
    let statement = |world: &World| {
        let plan = format!("{:?}", steps(&world.needs()));
        let (_, change) = plan
            .split_once("SOURCE_AUTO_POSITION = 1, SOURCE_SSL")
            .unwrap_or_default();
        change.split(", GET_SOURCE").next().unwrap().to_owned()
    };
    assert_eq!(statement(&world), " = 1");
    let mut tls = ChannelTls {
        mode: TlsMode::VerifyIdentity,
        authority: Some("/etc/mysql/ca.pem".to_owned()),
        certificate: None,
    };
    for (mode, checks_name) in [(TlsMode::VerifyIdentity, 1), (TlsMode::VerifyCa, 0)] {
        tls.mode = mode;
        world.replication_tls = Some(tls.clone());
        let expected =
            format!(" = 1, SOURCE_SSL_CA = '/etc/mysql/ca.pem', SOURCE_SSL_VERIFY_SERVER_CERT = {checks_name}");
        assert_eq!(statement(&world), expected);
    }
    world.replication_tls = Some(ChannelTls::default());
    assert_eq!(statement(&world), " = 0");

    world.server_mut("iad").accounts.push(Account {
        user: "replication".to_owned(),
        host: "%".to_owned(),
        needs_certificate: true,
        ..Account::default()
    });
    assert_eq!(statement(&world), "");
    assert!(
        details(&world.needs())
            .contains("does not replicate from iad, and account replication requires a client certificate there")
    );
    tls.certificate = Some(ChannelCertificate {
        file: "/c.pem".to_owned(),
        key: "/k.pem".to_owned(),
    });
    world.replication_tls = Some(tls);
    let shown = statement(&world);
    assert!(
        shown.ends_with("SOURCE_SSL_CERT = '/c.pem', SOURCE_SSL_KEY = '/k.pem'"),
        "{shown}"
    );
}
