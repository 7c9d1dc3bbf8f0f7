//! Neither idle connections nor another site's requests can keep the sidecars from allowing an emergency failover.

use std::assert_matches;
use std::net::SocketAddr;
use std::time::Duration;

use bloodraven_ports::{SidecarError, Sidecars as _};
use bloodraven_service::SystemClock;
use bloodraven_sidecar_api::{Credentials, Identity, SidecarClient};
use bloodraven_stack::{Stack, StackOptions};
use bloodraven_types::{LeaseDuration, LeaseEpoch, names};
use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::support::{RUN_TIMEOUT, TestResult, WAIT_TIMEOUT, eventually, mysqld, patch_spec};

/// More than the limit for one address, and than all the places for authenticated peers.
const IDLE_CONNECTIONS: usize = 100;

/// A promise is granted only to the lease's holder and for the lease's duration, and a longer one is forgotten after it
/// expires. An emergency failover succeeds while idle connections occupy the sidecars' ports. No trace log has a secret.
/// spec: X-LEASE-02
#[tokio::test(flavor = "multi_thread")]
async fn promises_and_connections_are_limited() -> TestResult {
    let mut options = StackOptions::for_test("limits").with_spec("sidecar", json!({ "leaseTimeout": "12s" }));
    "trace".clone_into(&mut options.log_filter);
    let stack = Stack::up(options).await?;
    stack.wait_until_settled().await?;
    // A new sidecar makes no promise for the length of a lease.
    eventually("a promise to the holder", RUN_TIMEOUT, async || {
        Ok(Some(request_promise(&stack, "iad", 12).await??))
    })
    .await?;
    for (from, seconds, cause) in [("ord", 12, "only the holder"), ("iad", 86_400, "lasts at most")] {
        let answer = request_promise(&stack, from, seconds).await?;
        assert_matches!(&answer, Err(SidecarError::Refused { detail, .. }) if detail.contains(cause));
    }
    let record = || std::fs::read_to_string(stack.dir().join("sidecar-pdx/promises.json"));
    assert!(record()?.contains("12"), "{:?}", record());
    patch_spec(&stack, &json!({ "sidecar": { "leaseTimeout": "9s" } })).await?;
    eventually("the longer promise is forgotten", RUN_TIMEOUT, async || {
        Ok((!record()?.contains("12")).then_some(()))
    })
    .await?;

    let mut idle = JoinSet::new();
    let mut addresses = vec![stack.sidecar_admin_address("pdx")?];
    for site in &stack.read_group().await?.spec.sites {
        addresses.push(SocketAddr::new(site.host.parse()?, site.sidecar_port));
    }
    for address in addresses {
        for _ in 0..IDLE_CONNECTIONS {
            idle.spawn(stay_connected(TcpStream::connect(address).await?, address));
        }
    }
    assert_eq!(stack.fetch_sidecar_admin("pdx", "/metrics").await?.0, 200);
    stack.lab().kill(&mysqld("iad")).await?;
    stack.wait_for_emergency(None, RUN_TIMEOUT).await?;
    assert_eq!(stack.active_site().await?, "pdx");
    idle.shutdown().await;
    stack.down().await?;
    Ok(())
}

/// Sends nothing, and reconnects a second after each disconnection.
async fn stay_connected(mut stream: TcpStream, address: SocketAddr) -> std::io::Result<()> {
    loop {
        drop(stream.read_to_end(&mut Vec::new()).await);
        tokio::time::sleep(Duration::from_secs(1)).await;
        stream = TcpStream::connect(address).await?;
    }
}

/// Requests a promise of the sidecar at `pdx`, with the certificate of the site `from`.
async fn request_promise(stack: &Stack, from: &str, seconds: u32) -> TestResult<Result<(), SidecarError>> {
    let group = stack.read_group().await?;
    let name = names::sidecar_certificate(&group.key, &from.into());
    let identity = Identity {
        certificate: stack.keys().join(format!("{name}.crt")),
        key: stack.keys().join(format!("{name}.key")),
        ca_file: stack.keys().join("ca.crt"),
    };
    let credentials = Credentials::load_and_watch(&identity, SystemClock::new())?;
    let client = SidecarClient::new(credentials, Some(from.into()), WAIT_TIMEOUT);
    let peer = group.site(&"pdx".into()).ok_or("no site pdx")?;
    let duration = LeaseDuration::seconds(seconds);
    Ok(client
        .request_promise(&group.key, peer, LeaseEpoch::new(7), duration)
        .await
        .map(drop))
}
