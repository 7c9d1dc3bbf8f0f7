//! TLS connections: the adapter connects only to a trusted server.

use std::assert_matches;
use std::process::Command;
use std::time::Duration;

use bloodraven_cache::{CacheOptions, CacheTls, ClientIdentity, RedisCache};
use bloodraven_lab::{Lab, LabOptions};
use bloodraven_ports::{Cache, CacheAddress, CacheError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::fixture::{TestResult, group, passwords};

/// Runs openssl in a directory.
fn openssl(directory: &std::path::Path, arguments: &str) -> TestResult {
    let output = Command::new("openssl")
        .current_dir(directory)
        .args(arguments.split(' '))
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).into_owned().into())
}

/// The adapter accepts a server certificate only from the trusted CA, and presents a client certificate to a server
/// that requires one.
/// spec: X-VK-01
#[tokio::test]
async fn only_a_trusted_server_certificate_is_accepted() -> TestResult {
    let directory = tempfile::tempdir()?;
    let at = |name: &str| directory.path().join(name);
    for authority in ["good", "other"] {
        openssl(
            directory.path(),
            &format!(
                "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN={authority} -keyout {authority}.key -out {authority}.pem"
            ),
        )?;
    }
    openssl(
        directory.path(),
        "req -newkey rsa:2048 -nodes -subj /CN=cache -keyout cache.key -out cache.csr",
    )?;
    std::fs::write(at("names"), "subjectAltName=IP:127.0.0.1\n")?;
    openssl(
        directory.path(),
        "x509 -req -in cache.csr -CA good.pem -CAkey good.key -CAcreateserial -days 2 -extfile names -out cache.pem",
    )?;
    let lab = Lab::up(LabOptions::for_test("vk-tls").with_valkey()).await?;
    let plain = lab.valkey_nodes().first().ok_or("no server")?.address();
    let relay = start_tls_proxy(directory.path(), plain).await?;
    let passwords = passwords(None, &lab.credentials().valkey.password);
    let address = CacheAddress {
        group: group(),
        site: "iad".into(),
        host: "127.0.0.1".to_owned(),
        port: relay,
    };
    let identity = ClientIdentity {
        certificate: at("cache.pem"),
        key: at("cache.key"),
    };
    let with = |authority: &str, identity: Option<&ClientIdentity>| {
        let options = CacheOptions {
            connect_timeout: Duration::from_secs(5),
            tls: CacheTls::Verified {
                certificate_authority: Some(at(authority)),
                identity: identity.cloned(),
            },
            ..CacheOptions::default()
        };
        RedisCache::new(options, passwords.clone())
    };
    assert!(with("good.pem", Some(&identity)).observe(&address).await?.is_master());
    for cache in [with("other.pem", Some(&identity)), with("good.pem", None)] {
        let error = cache.observe(&address).await.unwrap_err();
        assert_matches!(error, CacheError::Unresponsive { .. }, "{error}");
    }
    Ok(())
}

/// Starts a proxy that terminates TLS in front of a plaintext server, as a sidecar or load balancer does.
async fn start_tls_proxy(directory: &std::path::Path, to: std::net::SocketAddr) -> TestResult<u16> {
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    let chain = vec![CertificateDer::from_pem_file(directory.join("cache.pem"))?];
    let mut trusted = rustls::RootCertStore::empty();
    trusted.add(CertificateDer::from_pem_file(directory.join("good.pem"))?)?;
    let provider = std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let clients =
        rustls::server::WebPkiClientVerifier::builder_with_provider(trusted.into(), provider.clone()).build()?;
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, PrivateKeyDer::from_pem_file(directory.join("cache.key"))?)?;
    let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config));
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let acceptor = acceptor.clone();
            tokio::spawn(async move {
                let Ok(encrypted) = acceptor.accept(stream).await else {
                    return;
                };
                let Ok(plain) = tokio::net::TcpStream::connect(to).await else {
                    return;
                };
                let (mut encrypted, mut plain) = (encrypted, plain);
                let _ = tokio::io::copy_bidirectional(&mut encrypted, &mut plain).await;
                let _ = (plain.shutdown().await, encrypted.shutdown().await);
                let _ = encrypted.read(&mut [0_u8; 1]).await;
            });
        }
    });
    Ok(port)
}
