//! A rolling restart of the proxies, under applications whose pools have the manual's settings.

use std::net::SocketAddr;

use bloodraven_stack::{Component, Replica, Stack};
use futures::future::try_join_all;
use serde::Serialize;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::drivers::{Application, DRIVERS, Driver, Pooling};

#[derive(Serialize)]
pub(super) struct RestartResult {
    pub(super) name: &'static str,
    pub(super) errors: u64,
}

/// Restarts each proxy in turn. Returns each application's errors, and the acknowledged rows.
pub(super) async fn measure(stack: &Stack) -> anyhow::Result<(Vec<RestartResult>, Vec<u64>)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (service, endpoints) = ([listener.local_addr()?], watch::Sender::new(stack.proxy_addresses()));
    let mut balancer = JoinSet::new();
    balancer.spawn(balance(listener, endpoints.subscribe()));
    // sysbench has no pool, and never reconnects.
    let pools = DRIVERS.into_iter().filter(|(_, driver)| *driver != Driver::Sysbench);
    let applications = pools
        .map(|driver| Application::start(stack.lab(), driver, &service, Pooling::Validating))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let wait_for_commits = || try_join_all(applications.iter().map(Application::take_longest_pause_ms));
    wait_for_commits().await?;
    for (number, address) in stack.proxy_addresses().into_iter().enumerate() {
        eprintln!("restarting the proxy on {address}");
        endpoints.send_modify(|endpoints| endpoints.retain(|endpoint| *endpoint != address));
        let program = Component::Proxy;
        stack.stop_replica(Replica { program, number }).await?;
        stack.start(program).await?;
        endpoints.send_replace(stack.proxy_addresses());
        wait_for_commits().await?;
    }
    let mut rows = Vec::new();
    let results = applications.into_iter().map(|application| RestartResult {
        name: application.name,
        errors: application.finish(&mut rows),
    });
    Ok((results.collect(), rows))
}

/// Like a Service, sends new connections to the current endpoints and leaves the existing ones alone.
async fn balance(listener: TcpListener, endpoints: watch::Receiver<Vec<SocketAddr>>) -> std::io::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let (mut client, _) = listener.accept().await?;
        let Some(endpoint) = endpoints.borrow().iter().cycle().nth(connections.len()).copied() else {
            continue;
        };
        connections.spawn(async move {
            let mut proxy = TcpStream::connect(endpoint).await?;
            client.set_nodelay(true)?;
            proxy.set_nodelay(true)?;
            tokio::io::copy_bidirectional(&mut client, &mut proxy).await
        });
    }
}
