//! TLS for sessions and replication, on servers that require it. All servers of a lab have certificates from one CA,
//! without a host name, as MySQL generates them.

use std::assert_matches;
use std::path::Path;
use std::process::Command;

use bloodraven_lab::Lab;
use bloodraven_mysql::{ClientTls, MysqlDatabase, MysqlOptions, MysqlSession, ReplicationTls};
use bloodraven_ports::{Database as _, DatabaseError, DatabaseSession as _, ReplicationSource, RoleStatements};
use bloodraven_types::tls::{ChannelCertificate, ChannelTls, TlsMode};
use mysql_async::prelude::Queryable as _;

use crate::fixture::{
    REPLICA, SOURCE, address, application, create_table, eventually, one_server, options, root, session, session_with,
    two_servers,
};

/// The channel settings of a replica that verifies against the lab's CA.
fn channel(lab: &Lab, mode: TlsMode) -> ChannelTls {
    let file = |name: &str| lab.site(REPLICA).unwrap().data_dir.join(name).display().to_string();
    ChannelTls {
        mode,
        authority: mode.verifies().then(|| file("ca.pem")),
        certificate: Some(ChannelCertificate {
            file: file("client-cert.pem"),
            key: file("client-key.pem"),
        }),
    }
}

async fn replica_with(lab: &Lab, replication_tls: ReplicationTls) -> MysqlSession {
    let options = MysqlOptions {
        replication_tls,
        ..options(lab)
    };
    session_with(lab, REPLICA, options).await
}

/// Points the replica at the source again, as a failover does.
async fn repoint(lab: &Lab, replica: &mut MysqlSession) {
    let source = lab.site(SOURCE).unwrap();
    replica.stop_replica().await.unwrap();
    let source = ReplicationSource {
        host: source.host.to_string(),
        port: source.port,
    };
    replica.change_source(&source).await.unwrap();
    replica.start_replica().await.unwrap();
}

/// Waits until the replica's receiver runs or fails. Returns its error, or an empty string if it runs.
async fn wait_for_receiver(replica: &mut MysqlSession) -> String {
    let mut reported = None;
    eventually("the receiver runs or reports an error", async || {
        let seen = replica.observe().await.unwrap();
        let channel = seen.channels.first().unwrap();
        reported = if channel.io_running {
            Some(String::new())
        } else {
            channel.io_error.clone()
        };
        reported.is_some()
    })
    .await;
    reported.unwrap()
}

/// Gives the source a certificate from the lab's CA that names its address.
async fn issue_source_certificate(lab: &Lab) {
    let data = &lab.site(SOURCE).unwrap().data_dir;
    let openssl = |arguments: &[&str]| {
        let done = Command::new("openssl")
            .args(arguments)
            .current_dir(data)
            .output()
            .unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    };
    std::fs::write(data.join("named.ext"), "subjectAltName = IP:127.0.0.1\n").unwrap();
    openssl(&[
        "req",
        "-new",
        "-newkey",
        "rsa:2048",
        "-nodes",
        "-subj",
        "/CN=iad",
        "-keyout",
        "named-key.pem",
        "-out",
        "named.csr",
    ]);
    openssl(&[
        "x509",
        "-req",
        "-in",
        "named.csr",
        "-CA",
        "ca.pem",
        "-CAkey",
        "ca-key.pem",
        "-set_serial",
        "4711",
        "-days",
        "30",
        "-extfile",
        "named.ext",
        "-out",
        "named-cert.pem",
    ]);
    install_certificate(lab, &data.join("named-cert.pem"), &data.join("named-key.pem")).await;
}

async fn install_certificate(lab: &Lab, certificate: &Path, key: &Path) {
    let mut admin = root(lab, SOURCE).await;
    let set = format!(
        "SET GLOBAL ssl_cert = '{}', GLOBAL ssl_key = '{}'; ALTER INSTANCE RELOAD TLS",
        certificate.display(),
        key.display()
    );
    admin.query_drop(set).await.unwrap();
}

/// A replica with the configured TLS settings replicates from a source that requires a client certificate, and keeps
/// verifying the source when it is repointed by controllers that lack those settings.
/// spec: X-TLS-01
#[tokio::test(flavor = "multi_thread")]
async fn a_repointed_replica_keeps_verifying() {
    let lab = two_servers("tls-repointed").await;
    create_table(&lab).await;
    issue_source_certificate(&lab).await;
    let mut admin = root(&lab, SOURCE).await;
    let user = &lab.credentials().replication.user;
    admin
        .query_drop(format!(
            "SET GLOBAL require_secure_transport = ON; ALTER USER '{user}'@'%' REQUIRE X509"
        ))
        .await
        .unwrap();
    let wanted = channel(&lab, TlsMode::VerifyIdentity);
    let mut replica = replica_with(&lab, ReplicationTls::configured(wanted.clone())).await;
    replica.stop_replica().await.unwrap();
    replica.reset_replica_all().await.unwrap();
    assert_eq!(replica.channel_tls().await.unwrap(), None);
    repoint(&lab, &mut replica).await;
    assert_eq!(wait_for_receiver(&mut replica).await, "");
    assert_eq!(replica.channel_tls().await.unwrap(), Some(wanted.clone()));

    let mut unaware = replica_with(&lab, ReplicationTls::default()).await;
    repoint(&lab, &mut unaware).await;
    assert_eq!(wait_for_receiver(&mut unaware).await, "");
    assert_eq!(unaware.channel_tls().await.unwrap(), Some(wanted.clone()));
    admin.query_drop("INSERT INTO app.t (n) VALUES (5)").await.unwrap();
    let (_, executed) = unaware_executed(&lab).await;
    assert!(
        unaware
            .wait_for_executed(&executed.to_string(), std::time::Duration::from_secs(15))
            .await
            .unwrap()
    );

    let data = &lab.site(SOURCE).unwrap().data_dir;
    install_certificate(&lab, &data.join("server-cert.pem"), &data.join("server-key.pem")).await;
    repoint(&lab, &mut unaware).await;
    let refused = wait_for_receiver(&mut unaware).await;
    assert!(refused.contains("SSL") || refused.contains("TLS"), "{refused}");

    // The same certificate is accepted when only its CA is verified.
    unaware.stop_replica().await.unwrap();
    unaware.reset_replica_all().await.unwrap();
    let mut replica = replica_with(&lab, ReplicationTls::configured(channel(&lab, TlsMode::VerifyCa))).await;
    repoint(&lab, &mut replica).await;
    assert_eq!(wait_for_receiver(&mut replica).await, "");
    let seen = replica.channel_tls().await.unwrap().unwrap();
    assert_eq!(seen.mode, TlsMode::VerifyCa);
}

async fn unaware_executed(lab: &Lab) -> (bloodraven_types::ServerUuid, bloodraven_gtid::GtidSet) {
    let tls = ClientTls::new(TlsMode::Required, None);
    let options = MysqlOptions { tls, ..options(lab) };
    session_with(lab, SOURCE, options)
        .await
        .read_gtid_executed()
        .await
        .unwrap()
}

/// `verify-ca` accepts only certificates from the CA, `verify-identity` also checks the host name, and an account with
/// `REQUIRE X509` needs a client certificate.
/// spec: X-TLS-01, report: B71 in part
#[tokio::test(flavor = "multi_thread")]
async fn sessions_verify_according_to_the_tls_mode() {
    let lab = one_server("tls-sessions").await;
    let data = lab.site(SOURCE).unwrap().data_dir.clone();
    let mut admin = root(&lab, SOURCE).await;
    let (own, replication) = (&lab.credentials().bloodraven.user, &lab.credentials().replication.user);
    let open = async |tls: ClientTls| {
        let options = MysqlOptions { tls, ..options(&lab) };
        MysqlDatabase::new(options).open(&address(&lab, SOURCE)).await
    };
    let authority = Some(data.join("ca.pem"));
    open(ClientTls::new(TlsMode::VerifyCa, authority.clone()))
        .await
        .unwrap();
    let nameless = open(ClientTls::new(TlsMode::VerifyIdentity, authority.clone()))
        .await
        .unwrap_err();
    assert_matches!(nameless, DatabaseError::Unreachable { .. }, "{nameless}");
    issue_source_certificate(&lab).await;
    open(ClientTls::new(TlsMode::VerifyIdentity, authority.clone()))
        .await
        .unwrap();
    let made = Command::new("openssl")
        .args([
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-days",
            "30",
            "-subj",
            "/CN=another",
        ])
        .args(["-keyout", "another-key.pem", "-out", "another.pem"])
        .current_dir(&data)
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let another = open(ClientTls::new(TlsMode::VerifyCa, Some(data.join("another.pem"))))
        .await
        .unwrap_err();
    assert!(another.to_string().contains("UnknownIssuer"), "{another}");

    for user in [own, replication] {
        admin
            .query_drop(format!("ALTER USER '{user}'@'%' REQUIRE X509"))
            .await
            .unwrap();
    }
    let without = ClientTls::new(TlsMode::VerifyCa, authority);
    let refused = open(without.clone()).await.unwrap_err();
    assert!(refused.to_string().contains("mysql.tls.cert-file"), "{refused}");
    let with = ClientTls {
        certificate: Some((data.join("client-cert.pem"), data.join("client-key.pem"))),
        ..without.clone()
    };
    open(with.clone()).await.unwrap();
    let login = async |tls: ClientTls| {
        let options = MysqlOptions { tls, ..options(&lab) };
        MysqlDatabase::new(options)
            .try_replication_login(&address(&lab, SOURCE))
            .await
    };
    login(with).await.unwrap();
    assert_matches!(login(without).await, Err(DatabaseError::Refused { code: 1045, .. }));
}

/// With `require_secure_transport`, a sidecar connects over TCP only with TLS, and over the Unix socket without it.
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_connects_encrypted_or_by_socket() {
    use bloodraven_mysql::{LocalOptions, LocalServer};
    use bloodraven_ports::LocalDatabase as _;
    let lab = one_server("tls-sidecar").await;
    let node = lab.site(SOURCE).unwrap();
    root(&lab, SOURCE)
        .await
        .query_drop("SET GLOBAL require_secure_transport = ON")
        .await
        .unwrap();
    let account = lab.credentials().fence.clone();
    let beside = |socket: Option<std::path::PathBuf>, tls: ClientTls| {
        LocalServer::new(LocalOptions {
            socket,
            host: node.host.to_string(),
            port: node.port,
            tls,
            user: account.user.clone(),
            password: account.password.as_str().into(),
            probe_timeout: std::time::Duration::from_secs(2),
            fence_timeout: std::time::Duration::from_secs(5),
            pid_file: None,
        })
    };
    assert!(beside(None, ClientTls::default()).probe().await.is_err());
    let verified = ClientTls::new(TlsMode::VerifyCa, Some(node.data_dir.join("ca.pem")));
    assert!(beside(None, verified).probe().await.unwrap().writable);
    assert!(
        beside(Some(node.socket.clone()), ClientTls::default())
            .probe()
            .await
            .unwrap()
            .writable
    );
}

/// The old semi-synchronous plugins (`master` and `slave`) are configured and read like the new ones. MySQL 8.0 and 8.4
/// have them; 9.x may not.
#[tokio::test(flavor = "multi_thread")]
async fn old_semi_sync_plugins_are_supported() {
    let lab = two_servers("semi-sync-old").await;
    for (site, new, old, library) in [
        (
            SOURCE,
            "rpl_semi_sync_source",
            "rpl_semi_sync_master",
            "semisync_master.so",
        ),
        (
            REPLICA,
            "rpl_semi_sync_replica",
            "rpl_semi_sync_slave",
            "semisync_slave.so",
        ),
    ] {
        let mut admin = root(&lab, site).await;
        admin
            .query_drop("SET GLOBAL super_read_only = OFF; SET SESSION sql_log_bin = 0")
            .await
            .unwrap();
        // A plugin loaded by the configuration has no row to remove, but is still unloaded.
        admin.query_drop("STOP REPLICA").await.unwrap();
        admin.query_drop(format!("UNINSTALL PLUGIN {new}")).await.unwrap();
        if let Err(error) = admin
            .query_drop(format!("INSTALL PLUGIN {old} SONAME '{library}'"))
            .await
        {
            eprintln!("not tested: this server has no {library}: {error}");
            return;
        }
        if site == REPLICA {
            admin.query_drop("START REPLICA").await.unwrap();
        }
    }
    let (mut source, mut replica) = (session(&lab, SOURCE).await, session(&lab, REPLICA).await);
    replica.set_semi_sync_replica(true).await.unwrap();
    replica.stop_receiver().await.unwrap();
    replica.start_receiver().await.unwrap();
    source.require_semi_sync_acks(1).await.unwrap();
    eventually("the replica acknowledges", async || {
        let on_source = source.read_semi_sync().await.unwrap().source.unwrap();
        let on_replica = replica.read_semi_sync().await.unwrap().replica.unwrap();
        on_source.lossless && on_source.wait_for == 1 && on_source.clients == 1 && on_replica.active
    })
    .await;
    create_table(&lab).await;
    replica.stop_receiver().await.unwrap();
    let mut writer = application(&lab, SOURCE).await;
    let commit = tokio::spawn(async move { writer.query_drop("INSERT INTO t (n) VALUES (7)").await });
    eventually("a commit waits", async || {
        source.read_semi_sync().await.unwrap().source.unwrap().waiting == 1
    })
    .await;
    source.fence_with_unacknowledged_commits().await.unwrap();
    assert!(
        commit.await.unwrap().is_err(),
        "no client is told that the commit is durable"
    );
    assert!(!source.read_semi_sync().await.unwrap().source.unwrap().enabled);
}
