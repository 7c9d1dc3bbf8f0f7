//! The peer: Orchestrator's graceful takeover, on servers of its own.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use bloodraven_lab::{Wait, http_get_within, random_hex, write_private};
use mysql_async::prelude::Queryable;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::floor::Floor;
use super::results::Setup;
use super::switchover::HOME;

/// How long Orchestrator may take to start, or to notice the last change of the topology.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Orchestrator {
    // Declared first, so that it is killed before its servers.
    _process: Child,
    api: SocketAddr,
    servers: Floor,
}

impl Orchestrator {
    pub(super) async fn start(binary: &Path, setup: Setup, mut mysqld_config: Vec<String>) -> anyhow::Result<Self> {
        // Orchestrator waits for the applier's position, which is otherwise updated only every 300 ms.
        mysqld_config.push("replica_checkpoint_period=1".to_owned());
        let servers = Floor::start(setup, mysqld_config).await?;
        let (lab, password) = (servers.lab(), random_hex(12)?);
        let account = format!("CREATE USER orchestrator IDENTIFIED BY '{password}'; GRANT ALL ON *.* TO orchestrator");
        lab.mysql(HOME).await?.query_drop(account).await?;
        let api = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let configuration = json!({
            "ListenAddress": api.to_string(),
            "BackendDB": "sqlite",
            "SQLite3DataFile": "file::memory:?mode=memory&cache=shared",
            "MySQLTopologyUser": "orchestrator",
            "MySQLTopologyPassword": password,
            "MySQLTopologyUseMixedTLS": false,
            // It must contact only the addresses that it is given.
            "DefaultInstancePort": lab.site(HOME)?.address().port(),
            "HostnameResolveMethod": "none",
            "MySQLHostnameResolveMethod": "none",
            "DiscoveryIgnoreReplicaHostnameFilters": ["^localhost", "^127\\.0\\.0\\.1(:|$)"],
            "UseSuperReadOnly": true,
            "RecoveryPeriodBlockSeconds": 1,
        });
        let file = lab.dir().join("orchestrator.json");
        write_private(&file, configuration.to_string().as_bytes())?;
        let log = File::create(lab.dir().join("orchestrator.log"))?;
        let mut command = Command::new(binary);
        command.arg("--config").arg(&file).arg("http").kill_on_drop(true);
        let process = command.stdout(log.try_clone()?).stderr(log).spawn();
        Ok(Self {
            _process: process.with_context(|| format!("starting {}", binary.display()))?,
            api,
            servers,
        })
    }

    /// Moves the primary under load, and returns the write outage of a direct client.
    pub(super) async fn measure(&self, source: &str, target: &str) -> anyhow::Result<Duration> {
        let lab = self.servers.lab();
        let path = |site| anyhow::Ok(lab.site(site)?.address().to_string().replace(':', "/"));
        for site in [source]
            .into_iter()
            .chain(lab.sites().iter().map(|node| node.site.as_str()))
        {
            self.call(&format!("discover/{}", path(site)?)).await?;
        }
        self.call("ack-all-recoveries?comment=benchmark").await?;
        let takeover = format!("graceful-master-takeover/{}/{}", path(source)?, path(target)?);
        self.servers.measure_outage(source, target, self.call(&takeover)).await
    }

    /// Repeats an API request while it is refused. A slow request is not repeated, because it may be a takeover.
    async fn call(&self, path: &str) -> anyhow::Result<()> {
        let wait = Wait::new(format!("Orchestrator's {path}"), DISCOVERY_TIMEOUT).every(RETRY_INTERVAL);
        loop {
            let response = http_get_within(DISCOVERY_TIMEOUT, self.api, &format!("/api/{path}")).await;
            let body = response.map(|(_, body)| body);
            let reply: Value = serde_json::from_str(body.as_deref().unwrap_or_default()).unwrap_or_default();
            if reply.get("Code") == Some(&json!("OK")) {
                return Ok(());
            }
            wait.retry_after(body.as_deref().unwrap_or("no response")).await?;
        }
    }
}
