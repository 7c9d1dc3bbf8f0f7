//! A server with a malformed key or an unusable certificate fails only its own logins, with the cause.

use std::net::SocketAddr;
use std::process::Command;

use bloodraven_mysql::MysqlDatabase;
use bloodraven_ports::{Database as _, DatabaseSession as _};
use bloodraven_types::tls::TlsMode;
use mysql_async::prelude::Queryable as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{SOURCE, address, one_server, options, root};

/// Relays connections to `server`, and overwrites the body of its RSA public key.
async fn relay_with_broken_key(listener: TcpListener, server: SocketAddr) {
    const HEADER: &[u8] = b"\x01-----BEGIN PUBLIC KEY-----\n";
    loop {
        let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
        let (mut from_server, mut to_server) = TcpStream::connect(server).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
        while let Ok(header) = from_server.read_u32_le().await {
            let mut payload = vec![0; usize::try_from(header & 0xff_ffff).unwrap()];
            from_server.read_exact(&mut payload).await.unwrap();
            if payload.starts_with(HEADER) {
                payload[HEADER.len()..][..64].fill(b'A');
            }
            if to_client
                .write_all(&[&header.to_le_bytes()[..], &payload].concat())
                .await
                .is_err()
            {
                break;
            }
        }
    }
}

/// A malformed RSA key, on which the client library panics, becomes an error, and other logins still work.
#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_rsa_key_is_an_error() {
    let lab = one_server("bad-key").await;
    // With an empty cache, the server sends its key.
    root(&lab, SOURCE).await.query_drop("FLUSH PRIVILEGES").await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut relayed = address(&lab, SOURCE);
    relayed.port = listener.local_addr().unwrap().port();
    tokio::spawn(relay_with_broken_key(listener, lab.site(SOURCE).unwrap().address()));
    let mut options = options(&lab);
    options.tls.mode = TlsMode::Disabled;
    let database = MysqlDatabase::new(options);
    let error = database.open(&relayed).await.map(drop).unwrap_err().to_string();
    assert!(error.contains("malformed response"), "{error}");
    database
        .open(&address(&lab, SOURCE))
        .await
        .unwrap()
        .ping()
        .await
        .unwrap();
}

/// An X.509 version 1 certificate is refused by name, with how to reissue it.
#[tokio::test(flavor = "multi_thread")]
async fn a_version_1_certificate_is_named() {
    let lab = one_server("bad-certificate").await;
    let mut options = options(&lab);
    options.tls.mode = TlsMode::Required;
    let database = MysqlDatabase::new(options);
    database.open(&address(&lab, SOURCE)).await.unwrap();
    let data = &lab.site(SOURCE).unwrap().data_dir;
    let request = "req -config /dev/null -key server-key.pem -subj /CN=iad -CA ca.pem -CAkey ca-key.pem -out v1.pem";
    // OpenSSL 3.2 added this option. Earlier releases choose version 1 if there are no extensions.
    let is_issued = ["-x509v1", "-x509"].iter().any(|format| {
        let output = Command::new("openssl")
            .args(request.split(' '))
            .arg(format)
            .current_dir(data)
            .output();
        output.unwrap().status.success()
    });
    assert!(is_issued);
    let reload = "SET GLOBAL ssl_cert = 'v1.pem'; ALTER INSTANCE RELOAD TLS";
    root(&lab, SOURCE).await.query_drop(reload).await.unwrap();
    let error = database
        .open(&address(&lab, SOURCE))
        .await
        .map(drop)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("X.509 version 1") && !error.contains("disable"),
        "{error}"
    );
}
