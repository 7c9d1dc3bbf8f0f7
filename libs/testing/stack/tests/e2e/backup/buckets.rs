//! Operations on an S3 server that keeps versions, and goes down.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bloodraven_lab::ProcessName;
use bloodraven_stack::{Component, Stack, Storage};
use bloodraven_types::backup::OperationKind;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use super::checks::{assert_refused, start};
use super::in_place::{ALL_SITES, assert_restored, make_mistake};
use crate::fleet::fixture::{IAD, SCENARIO_TIMEOUT, TestResult, eventually, insert, options};

const VERSIONING: &str = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

/// After versioning is enabled, a restore and a backup each outlast an outage of the bucket, and `list` shows the result.
#[tokio::test(flavor = "multi_thread")]
async fn operations_outlast_an_outage_of_a_versioned_bucket() -> TestResult {
    Box::pin(outlast_outages("bucket-outage", Storage::S3)).await
}

/// A restore and a backup also outlast those outages on a second implementation of S3.
#[tokio::test(flavor = "multi_thread")]
async fn operations_outlast_an_outage_of_seaweedfs() -> TestResult {
    Box::pin(outlast_outages("bucket-seaweedfs", Storage::Seaweedfs)).await
}

/// While the bucket throttles writes for a minute, the group stays writable, a dry run succeeds, and a restore waits.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_outlasts_throttled_writes() -> TestResult {
    let stack = start(options("bucket-throttled").with_backup(Storage::S3)).await?;
    let (listener, server) = (
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?,
        stack.lab().s3()?.address,
    );
    stack.configure_archiver("backup.endpoint", &format!("http://{}", listener.local_addr()?));
    let is_throttled = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&is_throttled);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, server, Arc::clone(&switch)));
        }
    });
    stack.restart(Component::Backup).await?;
    insert(&stack, IAD, 5).await?;
    let request = make_mistake(&stack, IAD, "DELETE FROM app.orders").await?;
    stack.wait_until_archived().await?;
    is_throttled.store(true, Ordering::Relaxed);
    insert(&stack, IAD, 1).await?;
    let id = stack.request_restore(OperationKind::DryRun, request.clone()).await?;
    tokio::time::timeout(SCENARIO_TIMEOUT * 2, stack.wait_for_success(&id)).await??;
    is_throttled.store(false, Ordering::Relaxed);
    stack.wait_until_archived().await?;

    let seen = stack.logs(Component::Backup).len();
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    stack.wait_for_step(seen, "Downloading").await?;
    is_throttled.store(true, Ordering::Relaxed);
    eventually("an outage of a minute", SCENARIO_TIMEOUT * 3, async || {
        insert(&stack, IAD, 1).await?;
        Ok((stack.backup_metric("archive_lag_seconds").await > Some(65.0)).then_some(()))
    })
    .await?;
    is_throttled.store(false, Ordering::Relaxed);
    stack.wait_for_success(&id).await?;
    assert_restored(&stack, &ALL_SITES, 5).await?;
    Ok(stack.down().await?)
}

/// The client sends a request only after the previous response, so each request begins a read.
async fn relay(mut client: TcpStream, server: SocketAddr, is_throttled: Arc<AtomicBool>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    let (mut request, mut response) = (Vec::with_capacity(1 << 16), Vec::with_capacity(1 << 16));
    loop {
        let length = tokio::select! {
            read = client.read_buf(&mut request) => read?,
            read = server.read_buf(&mut response) => read?,
        };
        if length == 0 {
            return Ok(());
        }
        if request.starts_with(b"PUT /") && is_throttled.load(Ordering::Relaxed) {
            return client
                .write_all(b"HTTP/1.1 503 Slow Down\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                .await;
        }
        server.write_all(&request).await?;
        client.write_all(&response).await?;
        request.clear();
        response.clear();
    }
}

async fn outlast_outages(name: &str, storage: Storage) -> TestResult {
    let stack = start(options(name).with_backup(storage)).await?;
    enable_versioning(&stack).await?;
    insert(&stack, IAD, 5).await?;
    let request = make_mistake(&stack, IAD, "DELETE FROM app.orders").await?;
    let seen = stack.logs(Component::Backup).len();
    let id = stack.request_restore(OperationKind::Restore, request).await?;
    stack.wait_for_step(seen, "Checking").await?;
    stack.lab().kill(&ProcessName::S3).await?;
    eventually("an outage of a minute", SCENARIO_TIMEOUT * 3, async || {
        Ok((stack.backup_metric("archive_lag_seconds").await > Some(65.0)).then_some(()))
    })
    .await?;
    // The group still accepts writes, which the restore must see archived.
    insert(&stack, IAD, 2).await?;
    stack.lab().start(&ProcessName::S3).await?;
    stack.wait_for_success(&id).await?;

    stack.wait_for_step(seen, "Cloning").await?;
    let seen = stack.logs(Component::Backup).len();
    stack.lab().kill(&ProcessName::S3).await?;
    stack.wait_for_archiver_log(seen, "waiting for the bucket").await?;
    stack.lab().start(&ProcessName::S3).await?;
    stack.wait_for_archiver_log(seen, "the operation has succeeded").await?;
    assert_restored(&stack, &ALL_SITES, 5).await?;

    let versions = send_to_bucket(&stack, "versions=", &[]).await?;
    assert!(
        versions.matches("/head.json").count() <= 2 && versions.contains("/heads/"),
        "{versions}"
    );
    stack.wait_until_archived().await?;
    let list = String::from_utf8(stack.backup_command()?.arg("list").output().await?.stdout)?;
    println!("{list}");
    assert!(list.starts_with("Timeline 2 of ") && list.contains("\nTimeline 1 of "));
    assert_eq!(
        [": restorable from ", " never "].map(|text| list.matches(text).count()),
        [2, 2]
    );
    stack.configure_archiver("backup.mysqld", "/missing/mysqld");
    assert_refused(&stack, &[], "error: cannot run /missing/mysqld").await?;
    Ok(stack.down().await?)
}

pub(super) async fn enable_versioning(stack: &Stack) -> TestResult {
    let arguments = ["--request", "PUT", "--data", VERSIONING];
    send_to_bucket(stack, "versioning=", &arguments).await.map(drop)
}

async fn send_to_bucket(stack: &Stack, query: &str, arguments: &[&str]) -> TestResult<String> {
    let server = stack.archive()?.server.clone().ok_or("no S3 server")?;
    let output = Command::new("curl")
        .args([
            "--silent",
            "--fail-with-body",
            "--noproxy",
            "*",
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
        ])
        .args([
            "--header",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
            "--header",
            "content-type: text/xml",
        ])
        .args(["--user", &format!("{}:{}", server.keys.user, server.keys.password)])
        .args(arguments)
        .arg(format!("http://{}/{}?{query}", server.address, server.bucket))
        .output()
        .await?;
    assert!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}
