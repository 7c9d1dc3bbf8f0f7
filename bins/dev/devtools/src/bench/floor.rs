//! The floor: the fewest statements that move a primary without loss, on servers that no controller manages.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bloodraven_lab::{FaultNetwork, Lab, LabOptions, LinkFault, LinkHandle, LinkRule, MysqlAccount};
use bloodraven_stack::ledger_report::{Ledger, prepare};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::results::Setup;
use super::switchover::{HOME, REMOTE};
use crate::applications::{self, Probe};

/// Three servers like the stack's. The statements are sent from the site [`HOME`].
pub(super) struct Floor {
    setup: Setup,
    lab: Lab,
    /// The relays between the sites, unless they are on loopback.
    network: Option<(FaultNetwork, LinkHandle)>,
}

impl Floor {
    pub(super) async fn start(setup: Setup, mysqld_config: Vec<String>) -> anyhow::Result<Self> {
        let options = LabOptions {
            mysqld_config,
            ..LabOptions::for_test("floor").with_mysql()
        };
        let lab = Box::pin(Lab::up(options)).await?;
        let network = (setup.rtt_ms > 0).then(|| {
            let relays = FaultNetwork::default();
            let delay = relays.apply([LinkRule {
                relays: Vec::new(),
                caller: None,
                fault: LinkFault::Delay(setup.round_trip() / 2),
            }]);
            (relays, delay)
        });
        applications::create_probe_table(&lab, HOME).await?;
        let table = applications::load_options(&lab, &[], setup.inserts_per_s).table_name()?;
        prepare(&mut lab.mysql(HOME).await?, &table).await?;
        let floor = Self { setup, lab, network };
        floor.attach(REMOTE, HOME).await?;
        Ok(floor)
    }

    pub(super) const fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Moves the primary under load, and returns the write outage of a direct client.
    pub(super) async fn measure(&self, source: &str, target: &str) -> anyhow::Result<Duration> {
        let (mut old, mut new) = (self.connect(source).await?, self.connect(target).await?);
        let statements = async {
            let mut fence = old
                .query_iter("SET GLOBAL super_read_only = ON; SELECT @@GLOBAL.gtid_executed")
                .await?;
            fence.collect::<String>().await?;
            let fenced = fence.collect_and_drop::<String>().await?.concat();
            let promote = format!(
                "DO WAIT_FOR_EXECUTED_GTID_SET('{fenced}'); STOP REPLICA; RESET REPLICA ALL; SET GLOBAL read_only = OFF"
            );
            Ok(new.query_drop(promote).await?)
        };
        self.measure_outage(source, target, statements).await
    }

    /// Runs `failover` under load, and returns the write outage of a direct client.
    pub(super) async fn measure_outage(
        &self,
        source: &str,
        target: &str,
        failover: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<Duration> {
        let addresses = [self.lab.site(source)?.address(), self.lab.site(target)?.address()];
        let _idle = applications::open_idle_sessions(&self.lab, source, self.setup.sessions).await?;
        let load = applications::load_options(&self.lab, &addresses, self.setup.inserts_per_s);
        let load = Ledger::start(&load, self.lab.dir().join("ledger.sqlite"))?;
        let probe = Probe::start(&self.lab, &addresses).await?;
        let start = Instant::now();
        failover.await?;
        let outage = probe.longest_gap_since(start).await?;
        load.stop().await?;
        self.attach(source, target).await?;
        Ok(outage)
    }

    /// Makes `replica` replicate from `source`, and waits until it has applied a new transaction.
    async fn attach(&self, replica: &str, source: &str) -> anyhow::Result<()> {
        let address = self.address_from_another_site(source).await?;
        let account = self.lab.mysql_account(MysqlAccount::Replication);
        let change = format!(
            "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}, SOURCE_USER = '{}', \
             SOURCE_PASSWORD = '{}', SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1; START REPLICA",
            address.ip(),
            address.port(),
            account.user,
            account.password
        );
        let (mut replica, mut source) = (self.lab.mysql(replica).await?, self.lab.mysql(source).await?);
        replica.query_drop(change).await?;
        source.query_drop("INSERT INTO app.probe VALUES ()").await?;
        let executed: Option<String> = source.query_first("SELECT @@GLOBAL.gtid_executed").await?;
        let wait = replica.exec_first("SELECT WAIT_FOR_EXECUTED_GTID_SET(?, 60)", (executed,));
        ensure!(wait.await? == Some(0), "the floor's replica did not catch up");
        Ok(())
    }

    async fn connect(&self, site: &str) -> anyhow::Result<Conn> {
        let address = if site == HOME {
            self.lab.site(site)?.address()
        } else {
            self.address_from_another_site(site).await?
        };
        let options = self.lab.mysql_opts_at(address, MysqlAccount::Bloodraven);
        Conn::new(options)
            .await
            .with_context(|| format!("connecting to {site}"))
    }

    async fn address_from_another_site(&self, site: &str) -> anyhow::Result<SocketAddr> {
        let address = self.lab.site(site)?.address();
        match &self.network {
            Some((relays, _)) => Ok(relays.relay(site, address).await?),
            None => Ok(address),
        }
    }
}
