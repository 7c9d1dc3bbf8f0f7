//! A group that uses mutual TLS for replication keeps it through a failover.

use std::path::Path;
use std::process::Command;

use bloodraven_stack::{Component, Stack, StackOptions};
use bloodraven_types::{Outcome, WaitReason};
use mysql_async::Row;
use mysql_async::prelude::Queryable as _;
use tempfile::TempDir;

use crate::support::{RUN_TIMEOUT, TestResult, WAIT_TIMEOUT, eventually};

/// The controllers that connect to MySQL.
const MYSQL_CONTROLLERS: [Component; 4] = [
    Component::Fencer,
    Component::LagWatcher,
    Component::Promoter,
    Component::TopologyManager,
];

/// Creates a CA and a certificate for the servers' address that also works as a client certificate.
pub(crate) fn make_certificates() -> TestResult<TempDir> {
    let dir = tempfile::tempdir()?;
    let openssl = |arguments: &str| -> TestResult {
        let done = Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(dir.path())
            .output()?;
        let output = String::from_utf8_lossy(&done.stderr).into_owned();
        done.status.success().then_some(()).ok_or_else(|| output.into())
    };
    std::fs::write(dir.path().join("names"), "subjectAltName = IP:127.0.0.1\n")?;
    openssl("req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=authority -keyout ca.key -out ca.pem")?;
    openssl("req -new -newkey rsa:2048 -nodes -subj /CN=server -keyout key.pem -out csr.pem")?;
    openssl("x509 -req -in csr.pem -CA ca.pem -CAkey ca.key -set_serial 2 -days 30 -extfile names -out cert.pem")?;
    Ok(dir)
}

/// Starts a stack whose controllers verify the servers' certificates and whose replicas use mutual TLS.
async fn start_tls_stack(keys: &Path, hint: &str, configured: bool) -> TestResult<Stack> {
    let file = |name: &str| keys.join(name).display().to_string();
    let (authority, certificate, key) = (file("ca.pem"), file("cert.pem"), file("key.pem"));
    let mut options = StackOptions::for_test(hint).without_sidecars();
    options.lab.mysqld_config = vec![
        format!("ssl_ca={authority}"),
        format!("ssl_cert={certificate}"),
        format!("ssl_key={key}"),
    ];
    for component in MYSQL_CONTROLLERS {
        for section in ["mysql.tls", "mysql.replication-tls"] {
            if section == "mysql.replication-tls" && !configured {
                continue;
            }
            options = options
                .with_setting(component, &format!("{section}.mode"), "verify-identity")
                .with_setting(component, &format!("{section}.ca-file"), &authority)
                .with_setting(component, &format!("{section}.cert-file"), &certificate)
                .with_setting(component, &format!("{section}.key-file"), &key);
        }
    }
    let stack = Stack::up(options).await?;
    let user = &stack.lab().credentials().replication.user;
    let mut source = stack.lab().mysql("iad").await?;
    source
        .query_drop(format!("ALTER USER '{user}'@'%' REQUIRE X509"))
        .await?;
    for site in ["pdx", "ord"] {
        let mut admin = stack.lab().mysql(site).await?;
        let change = format!(
            "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_SSL=1, SOURCE_SSL_VERIFY_SERVER_CERT=1, SOURCE_SSL_CA='{authority}', \
             SOURCE_SSL_CERT='{certificate}', SOURCE_SSL_KEY='{key}'; START REPLICA"
        );
        admin.query_drop(change).await?;
    }
    Ok(stack)
}

/// Whether the site replicates from `port`, verifies its source and presents a certificate.
async fn is_replicating_over_mutual_tls(stack: &Stack, site: &str, port: u16) -> TestResult<bool> {
    let mut admin = stack.lab().mysql(site).await?;
    let row: Option<Row> = admin.query_first("SHOW REPLICA STATUS").await?;
    let Some(row) = row else { return Ok(false) };
    let output = |column: &str| row.get::<String, _>(column).unwrap_or_default();
    Ok(row.get::<u16, _>("Source_Port") == Some(port)
        && output("Replica_IO_Running") == "Yes"
        && output("Replica_SQL_Running") == "Yes"
        && output("Source_SSL_Verify_Server_Cert") == "Yes"
        && output("Source_SSL_CA_File").ends_with("ca.pem")
        && output("Source_SSL_Cert").ends_with("cert.pem"))
}

/// After a planned failover every replica, including the former primary, verifies the new primary's certificate and
/// presents its own.
/// spec: X-TLS-01, PF-TOP-04
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_keeps_certificate_verification() -> TestResult {
    let keys = make_certificates()?;
    let stack = start_tls_stack(keys.path(), "tls", true).await?;
    let asked = stack.request_failover("pdx").await?;
    let group = stack.wait_for_end(&asked, RUN_TIMEOUT).await?;
    let run = asked.run(&group).ok_or("no run")?;
    let result = run.result.as_ref().ok_or("no result")?;
    assert_eq!(result.outcome, Outcome::Succeeded, "{run:#?}");
    let port = stack.lab().site("pdx")?.port;
    for site in ["iad", "ord"] {
        eventually(&format!("{site} follows pdx, certified"), WAIT_TIMEOUT, async || {
            Ok(is_replicating_over_mutual_tls(&stack, site, port).await?.then_some(()))
        })
        .await?;
    }
    stack.down().await?;
    Ok(())
}

/// If the controllers' configuration lacks the replicas' TLS settings, which the former primary would need, the request
/// waits before the fence, and both the wait and the site status name the key to set.
/// spec: X-TLS-01, X-PRE-01
#[tokio::test(flavor = "multi_thread")]
async fn a_tls_downgrade_is_refused_before_the_fence() -> TestResult {
    const KEY: &str = "mysql.replication-tls.cert-file";
    let keys = make_certificates()?;
    let stack = start_tls_stack(keys.path(), "tls-loss", false).await?;
    eventually("the status names what would be lost", WAIT_TIMEOUT, async || {
        let group = stack.read_group().await?;
        let messages = group.status.sites.iter().filter_map(|site| site.message.as_ref());
        Ok((messages.filter(|message| message.contains(KEY)).count() == 2).then_some(()))
    })
    .await?;
    let _asked = stack.request_failover("pdx").await?;
    eventually("the request waits for the key", WAIT_TIMEOUT, async || {
        let group = stack.read_group().await?;
        let admission = group.run().map(|run| run.admission.clone()).unwrap_or_default();
        let detail = admission.wait_detail.unwrap_or_default();
        let waits = admission.wait_reason == Some(WaitReason::PreflightFailed) && detail.contains(KEY);
        Ok(waits.then_some(()))
    })
    .await?;
    assert_eq!(stack.active_site().await?, "iad");
    stack.down().await?;
    Ok(())
}
