//! Logins, TLS and limits.

use std::time::Duration;

use bloodraven_mysql_proxy::KeyPair;
use bloodraven_ports::AllowedHosts;
use bloodraven_types::tls::TlsMode;
use mysql_async::prelude::Queryable as _;
use mysql_async::{ChangeUserOpts, Conn, OptsBuilder, SslOpts};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::fixture::{Fixture, assert_error, proxy_options, run, spawn_proxy, unverified_tls, value};
use crate::raw::{COMPRESS, Raw};

fn account(fixture: &Fixture, user: &str, password: &str) -> OptsBuilder {
    fixture
        .options(&fixture.proxy)
        .user(Some(user))
        .pass(Some(password))
        .db_name(None::<&str>)
}

/// Each plugin works over TLS and with RSA, also on a cold cache, and no login passes that the server would refuse.
#[tokio::test(flavor = "multi_thread")]
async fn the_server_judges_each_login() {
    let mut fixture = Fixture::start("proxy-logins").await;
    let password = "a pässword that is longer than the challenge";
    let has_native = fixture.root().await.server_version() < (9, 0, 0);
    let mut clients = Vec::new();
    for plugin in ["caching_sha2_password", "sha256_password"]
        .into_iter()
        .chain(has_native.then_some("mysql_native_password"))
    {
        for (user, tls) in [
            (format!("rsa_{plugin}"), None),
            (format!("tls_{plugin}"), Some(unverified_tls())),
        ] {
            fixture
                .as_root(&format!("CREATE USER {user} IDENTIFIED WITH {plugin} BY '{password}'"))
                .await;
            clients.push(
                Conn::new(account(&fixture, &user, password).ssl_opts(tls.clone()))
                    .await
                    .unwrap(),
            );
            for (user, wrong) in [(user.as_str(), "wrong"), (&user, ""), (&format!("no_{user}"), password)] {
                assert_error(
                    Conn::new(account(&fixture, user, wrong).ssl_opts(tls.clone())).await,
                    1045,
                    "Access denied",
                );
            }
        }
    }
    fixture
        .as_root("CREATE USER strict IDENTIFIED BY 'p' REQUIRE SSL")
        .await;
    assert_error(Conn::new(account(&fixture, "strict", "p")).await, 1045, "");
    let mut changed = Conn::new(fixture.options(&fixture.proxy).ssl_opts(unverified_tls()))
        .await
        .unwrap();
    let strict = ChangeUserOpts::new()
        .with_user(Some("strict".into()))
        .with_pass(Some("p".into()))
        .with_db_name(None);
    changed.change_user(strict.clone()).await.unwrap();
    fixture.switch().await;
    for client in &mut clients {
        client.ping().await.unwrap();
    }
    assert_eq!(value::<String>(&mut changed, "SELECT CURRENT_USER()").await, "strict@%");
    assert_error(
        changed.change_user(strict.with_pass(Some("wrong".into()))).await,
        1045,
        "",
    );
}

/// The proxy remembers a password that the server has accepted, but a change of the account takes effect at once.
#[tokio::test(flavor = "multi_thread")]
async fn the_server_judges_a_remembered_password() {
    let fixture = Fixture::start("proxy-logins").await;
    for (number, (change, code)) in [
        ("ALTER USER $ IDENTIFIED BY 'new'", 1045),
        ("ALTER USER $ ACCOUNT LOCK", 3118),
        ("ALTER USER $ PASSWORD EXPIRE", 1862),
        ("ALTER USER $ REQUIRE X509", 1045),
        ("DROP USER $", 1045),
    ]
    .into_iter()
    .enumerate()
    {
        for tls in [None, Some(unverified_tls())] {
            let user = format!("known_{number}_{}", tls.is_some());
            fixture
                .as_root(&format!("CREATE USER {user} IDENTIFIED BY 'old'"))
                .await;
            let proxied = account(&fixture, &user, "old").ssl_opts(tls);
            for _ in 0..2 {
                Conn::new(proxied.clone()).await.unwrap().disconnect().await.unwrap();
            }
            fixture.as_root(&change.replace('$', &user)).await;
            assert_error(Conn::new(proxied).await, code, "");
        }
    }
}

/// A new password works at once, and a session moves while its old one is retained.
#[tokio::test(flavor = "multi_thread")]
async fn passwords_can_be_rotated() {
    let mut fixture = Fixture::start("proxy-logins").await;
    fixture.as_root("CREATE USER rotated IDENTIFIED BY 'old'").await;
    let mut old = Conn::new(account(&fixture, "rotated", "old")).await.unwrap();
    fixture
        .as_root("ALTER USER rotated IDENTIFIED BY 'new' RETAIN CURRENT PASSWORD")
        .await;
    let mut new = Conn::new(account(&fixture, "rotated", "new")).await.unwrap();
    fixture.switch().await;
    old.ping().await.unwrap();
    fixture.as_root("ALTER USER rotated DISCARD OLD PASSWORD").await;
    assert_error(Conn::new(account(&fixture, "rotated", "old")).await, 1045, "");
    old.disconnect().await.unwrap();
    fixture.switch().await;
    new.ping().await.unwrap();
}

/// Clients can verify the proxy's certificate, and the proxy uses no server that fails verification or is not allowed.
#[tokio::test(flavor = "multi_thread")]
async fn certificates_are_verified() {
    let fixture = Fixture::start("proxy-logins").await;
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (certificate, key) = (fixture.lab.dir().join("proxy.crt"), fixture.lab.dir().join("proxy.key"));
    std::fs::write(&certificate, own.cert.pem()).unwrap();
    std::fs::write(&key, own.signing_key.serialize_pem()).unwrap();
    let server_ca = fixture.lab.site(fixture.sites[0]).unwrap().data_dir.join("ca.pem");
    let proxy = fixture
        .add_proxy(|options| {
            options.tls.certificate = Some(KeyPair {
                certificate: certificate.clone(),
                key,
            });
            (options.tls.server_mode, options.tls.server_ca_file) = (TlsMode::VerifyCa, Some(server_ca.clone()));
        })
        .await;
    let verified = SslOpts::default().with_root_certs(vec![certificate.clone().into()]);
    Conn::new(fixture.options(&proxy).ssl_opts(verified)).await.unwrap();
    assert_error(Conn::new(fixture.options(&proxy)).await, 3159, "connect with TLS");
    for (mode, ca, allowed) in [
        (TlsMode::VerifyCa, &certificate, "127.0.0.0/8"),
        (TlsMode::VerifyIdentity, &server_ca, "127.0.0.0/8"),
        (TlsMode::VerifyCa, &server_ca, "db.example.com"),
    ] {
        let mut options = proxy_options(&fixture.lab);
        (options.tls.server_mode, options.tls.server_ca_file) = (mode, Some(ca.clone()));
        options.allowed_hosts = AllowedHosts::parse(&[allowed.to_owned()]).unwrap();
        options.hold_timeout = Duration::from_millis(500);
        let proxy = spawn_proxy(options, &fixture.route);
        assert_error(
            Conn::new(fixture.options(&proxy)).await,
            1152,
            "has not reached a primary",
        );
    }
}

/// A driver that requests compression although it was not offered gets an error instead of a hanging connection.
#[tokio::test(flavor = "multi_thread")]
async fn compression_is_refused() {
    let fixture = Fixture::start("proxy-logins").await;
    let response = Raw::send_login(fixture.proxy.address, COMPRESS).await.read().await;
    assert!(
        response.ends_with(b"disable it in the driver"),
        "{}",
        response.escape_ascii()
    );
}

/// Too many connections, oversized packets, malformed logins and slow logins are refused.
#[tokio::test(flavor = "multi_thread")]
async fn limits_are_enforced() {
    let fixture = Fixture::start("proxy-logins").await;
    let proxy = fixture
        .add_proxy(|options| (options.max_connections, options.max_packet_bytes) = (1, 1024))
        .await;
    let mut only = Conn::new(fixture.options(&proxy)).await.unwrap();
    assert_error(Conn::new(fixture.options(&proxy)).await, 1040, "proxy.max-connections");
    run(&mut only, "SELECT REPEAT('x', 5000)").await;
    assert_error(
        only.query_drop(format!("DO '{}'", "x".repeat(5000))).await,
        1153,
        "1024 bytes",
    );
    for (bytes, code) in [(&b"GET / HTTP/1.1\r\n"[..], 1153_u16), (b"\x01\0\0\x01x", 1043)] {
        let mut client = Raw(TcpStream::connect(fixture.proxy.address).await.unwrap());
        client.read().await;
        client.0.write_all(bytes).await.unwrap();
        assert_eq!(client.read().await[2..4], code.to_le_bytes());
    }
    let proxy = fixture
        .add_proxy(|options| options.login_timeout = Duration::from_millis(100))
        .await;
    let mut silent = TcpStream::connect(proxy.address).await.unwrap();
    tokio::time::timeout(Duration::from_secs(30), silent.read_to_end(&mut Vec::new()))
        .await
        .unwrap()
        .unwrap();
}
