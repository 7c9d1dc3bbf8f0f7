//! Identifying and killing application sessions.

use std::assert_matches;
use std::net::{IpAddr, Ipv6Addr, TcpListener};

use bloodraven_mysql::{Administrator, ClientTls, MysqlDatabase, MysqlOptions};
use bloodraven_ports::{
    Database as _, DatabaseError, DatabaseSession as _, ReplicationSource, RoleStatements, ServerAddress,
};
use bloodraven_types::observation::Channel;
use bloodraven_types::tls::TlsMode;
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::fixture::{
    REPLICA, SOURCE, address, application, eventually, is_listed, one_server, options, root, session, session_with,
    two_servers, two_servers_on,
};

/// Killing application and administrator sessions spares the controllers and the replication stream, even if the
/// replication account is misconfigured.
#[tokio::test(flavor = "multi_thread")]
async fn killing_sessions_spares_replication() {
    let lab = two_servers("sessions").await;
    let mut admin = root(&lab, SOURCE).await;
    let mut other_controller = session(&lab, SOURCE).await;
    let wrong = MysqlOptions {
        replication_user: "another-user".to_owned(),
        ..options(&lab)
    };
    let mut session = session_with(&lab, SOURCE, wrong).await;
    let application = application(&lab, SOURCE).await;
    let dump = dump_id(&mut admin).await;

    let found = session.application_sessions().await.unwrap();
    let ids: Vec<u64> = found.iter().map(|session| session.id).collect();
    assert_eq!(ids, [u64::from(admin.id()), u64::from(application.id())], "{found:?}");

    for found in found {
        match session.kill(found.id).await {
            // The controllers may not kill a session with SYSTEM_USER.
            Err(DatabaseError::Refused { code: 1095, .. }) => assert_eq!(found.user, "root"),
            outcome => outcome.unwrap(),
        }
    }
    eventually("the application's session is gone", async || {
        !is_listed(&mut admin, u64::from(application.id())).await
    })
    .await;
    assert_eq!(dump_id(&mut admin).await, dump);
    other_controller.observe().await.unwrap();
    // Killing a session that is already gone succeeds.
    session.kill(u64::from(application.id())).await.unwrap();
    let left = session.application_sessions().await.unwrap();
    assert!(left.iter().all(|session| session.user == "root"), "{left:?}");
}

/// An administrator logs in although a fence disconnects the applications in the middle of the handshake.
#[tokio::test(flavor = "multi_thread")]
async fn a_fence_does_not_fail_a_login() {
    let lab = one_server("fenced-login").await;
    let (server, mut admin) = (lab.site(SOURCE).unwrap().address(), root(&lab, SOURCE).await);
    let listener = tokio::net::TcpListener::bind((server.ip(), 0)).await.unwrap();
    let relayed = ServerAddress {
        port: listener.local_addr().unwrap().port(),
        ..address(&lab, SOURCE)
    };
    let relay = tokio::spawn(async move {
        for is_first in [true, false] {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut server = tokio::net::TcpStream::connect(server).await.unwrap();
            if is_first {
                // With its greeting, the server has a session for the connection.
                server.readable().await.unwrap();
                let disconnect = "SET GLOBAL offline_mode = ON, GLOBAL offline_mode = OFF";
                admin.query_drop(disconnect).await.unwrap();
            }
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    let mut session = Administrator::connect(&options(&lab), &relayed).await.unwrap();
    session.query("DO 0").await.unwrap();
    eventually("the login has needed a second connection", async || relay.is_finished()).await;
}

/// A rejected login is `Refused`, while a server that does not respond is `Unreachable`.
#[tokio::test(flavor = "multi_thread")]
async fn refused_is_not_unreachable() {
    let lab = two_servers("sessions-open").await;
    let wrong = MysqlOptions {
        password: "wrong".into(),
        ..options(&lab)
    };
    let refused = MysqlDatabase::new(wrong)
        .open(&address(&lab, SOURCE))
        .await
        .unwrap_err();
    assert_matches!(refused, DatabaseError::Refused { code: 1045, .. }, "{refused}");
    assert!(!refused.is_unresponsive());

    let database = MysqlDatabase::new(options(&lab));
    lab.kill(&bloodraven_lab::ProcessName::mysql(REPLICA)).await.unwrap();
    let gone = database.open(&address(&lab, REPLICA)).await.unwrap_err();
    assert!(
        matches!(gone, DatabaseError::Unreachable { .. }) && gone.is_unresponsive(),
        "{gone}"
    );
    let invalid = ServerAddress {
        host: "//iad".to_owned(),
        ..address(&lab, SOURCE)
    };
    let invalid = database.open(&invalid).await.unwrap_err();
    assert_matches!(invalid, DatabaseError::Unreachable { .. }, "{invalid}");
}

/// TLS is used when it is configured; `report: B71` in part.
#[tokio::test(flavor = "multi_thread")]
async fn tls_is_used_when_configured() {
    let lab = one_server("sessions-tls").await;
    let mut admin = root(&lab, SOURCE).await;
    admin
        .query_drop("SET GLOBAL require_secure_transport = ON")
        .await
        .unwrap();
    let open = async |tls: ClientTls| {
        let options = MysqlOptions { tls, ..options(&lab) };
        MysqlDatabase::new(options).open(&address(&lab, SOURCE)).await
    };
    let clear = open(ClientTls::default()).await.unwrap_err();
    assert_matches!(clear, DatabaseError::Refused { code: 3159, .. }, "{clear}");
    let encrypted = ClientTls::new(TlsMode::Required, None);
    open(encrypted).await.unwrap().observe().await.unwrap();
}

/// IPv6 addresses are reached with and without brackets, for sessions and for replication; `report: B72` in part.
#[tokio::test(flavor = "multi_thread")]
async fn ipv6_works_with_and_without_brackets() {
    let host = IpAddr::V6(Ipv6Addr::LOCALHOST);
    if TcpListener::bind((host, 0)).is_err() {
        eprintln!("not tested: this machine has no IPv6");
        return;
    }
    let lab = two_servers_on("sessions-ipv6", host).await;
    let database = MysqlDatabase::new(options(&lab));
    for spelling in ["::1", "[::1]", "0:0::0:1"] {
        let address = ServerAddress {
            host: spelling.to_owned(),
            ..address(&lab, REPLICA)
        };
        let mut session = database.open(&address).await.unwrap();
        session.stop_replica().await.unwrap();
        let port = lab.site(SOURCE).unwrap().port;
        session
            .change_source(&ReplicationSource {
                host: spelling.to_owned(),
                port,
            })
            .await
            .unwrap();
        session.start_replica().await.unwrap();
        eventually("both threads run", async || {
            session
                .observe()
                .await
                .unwrap()
                .channels
                .iter()
                .any(Channel::is_running)
        })
        .await;
    }
}

/// The connection id of the replica's stream.
async fn dump_id(admin: &mut Conn) -> u64 {
    let mut found = None;
    eventually("the replica reads", async || {
        let query = "SELECT id FROM information_schema.processlist WHERE command = 'Binlog Dump GTID'";
        found = admin.query_first(query).await.unwrap();
        found.is_some()
    })
    .await;
    found.unwrap()
}

/// The error for a rejected login explains its cause or its fix. report: B71
#[tokio::test(flavor = "multi_thread")]
async fn refused_logins_are_distinguished() {
    let lab = two_servers("sessions-refused").await;
    let mut admin = root(&lab, SOURCE).await;
    for (user, rest, expected_text) in [
        ("expired", "PASSWORD EXPIRE", "PASSWORD EXPIRE NEVER"),
        ("locked", "ACCOUNT LOCK", "ACCOUNT UNLOCK"),
        ("certified", "REQUIRE X509", "REQUIRE X509"),
        ("mistyped", "", "the password is wrong"),
    ] {
        let password = if user == "mistyped" { "another" } else { "p" };
        let create = format!("CREATE USER '{user}'@'%' IDENTIFIED BY '{password}' {rest}");
        admin.query_drop(create).await.unwrap();
        let options = MysqlOptions::new(user, "p".into(), user, "p".into());
        let refused = MysqlDatabase::new(options).open(&address(&lab, SOURCE)).await;
        let refused = refused.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(refused.contains(expected_text), "{user}: {refused}");
    }
}

/// A request for an unsupported authentication plugin, which MySQL also sends for some nonexistent accounts, is
/// reported as a refusal that names the account.
/// report: B71
#[tokio::test(flavor = "multi_thread")]
async fn a_missing_account_is_reported() {
    let lab = two_servers("sessions-missing").await;
    let mut admin = root(&lab, SOURCE).await;
    let create = "CREATE USER 'old'@'%' IDENTIFIED WITH sha256_password BY 'p'";
    admin.query_drop(create).await.unwrap();
    let missing = (0..12).map(|number| format!("missing{number}"));
    for user in std::iter::once("old".to_owned()).chain(missing) {
        let options = MysqlOptions::new(&user, "p".into(), &user, "p".into());
        let refused = MysqlDatabase::new(options).open(&address(&lab, SOURCE)).await;
        let refused = refused.unwrap_err();
        assert!(
            matches!(refused, DatabaseError::Refused { .. })
                && refused
                    .to_string()
                    .contains(&format!("no account {user} may connect from this host")),
            "{user}: {refused}"
        );
    }
}
