//! The test clients, which write continuously, keep their connections and record every acknowledgement.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use bloodraven_lab::Wait;
use bloodraven_ledger::ordered::Tables;
use bloodraven_ledger::{
    AcknowledgedWrite, DEFAULT_TIMEOUT, History, Ledger, LedgerRun, MonotonicTime, Options, OrderReport, Report,
    Survivor, TableName, WriterNumber, evaluate, load, prepare, read,
};
use mysql_async::prelude::Queryable as _;

use crate::environment::{APPLICATION, ComposeGroup, SITES};
use crate::scenario::Scenario;

/// Sites that can be primary.
pub(crate) const CANDIDATES: [&str; 2] = ["iad", "pdx"];
/// The number of clients that connect through the primary's Service.
const SERVICE_CLIENTS: usize = 3;
/// The number of clients that connect through the proxy.
const PROXY_CLIENTS: usize = 2;
/// The clients' database, which is the ledger's default.
pub(crate) const DATABASE: &str = "app";
pub(crate) const TABLE: &str = "ledger";
/// The interval between a client's writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// The contended transactions per second through the Service. The rate is low because the outage bounds must hold on two cores.
pub(crate) const TRANSACTION_RATE: u32 = 5;
/// The number of acknowledged writes after which the clients count as working.
const MIN_WRITES: u64 = 10;
/// The timeout for the clients to reach that number.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout after which a server counts as unreachable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The write timeout of most clients. They then reconnect, and so find a newly promoted site.
const SHORT_WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// The write timeout of one client, which exceeds the length of a partition. A commit that waits for a partitioned site
/// returns only when the server is fenced or the link recovers, and no other client would see a false OK at that point.
const LONG_WRITE_TIMEOUT: Duration = Duration::from_secs(90);
/// `ER_DUP_ENTRY`. Every write has a new key, so only a repeated statement causes it.
const DUPLICATE_KEY: &str = "1062";

/// The running clients.
pub(crate) struct Clients {
    /// Clients that connect through the Service and keep their connections.
    by_service: LedgerRun,
    /// One client per site that connects only to that site, like a client with a stale address, and is unaffected by
    /// partitions. Only these clients detect writes on a former primary or on a site that is never promoted. An
    /// additional client on the initial primary has a long write timeout.
    by_address: Vec<LedgerRun>,
    /// Clients that connect through the proxy, if the project has one.
    by_proxy: Option<LedgerRun>,
    /// The ledger stores of the Service's clients and of the other clients.
    records: [PathBuf; 2],
}

impl Clients {
    /// Starts the clients, with their ledger stores in `dir`.
    pub(crate) async fn start(
        group: &ComposeGroup<'_>,
        scenario: &Scenario,
        primary: &str,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let mut session = group
            .application(primary)
            .await
            .context("creating the clients' table")?;
        let table = TableName::new(DATABASE, TABLE)?;
        prepare(&mut session, &table)
            .await
            .context("creating the clients' table")?;
        Tables::new(DATABASE, TABLE)?
            .prepare(&mut session)
            .await
            .context("creating the transactions' tables")?;
        // Each evaluation reads the whole table on every site, and rows from earlier scenarios have already been
        // checked.
        let empty = format!("TRUNCATE TABLE {DATABASE}.{TABLE}");
        group
            .root(primary)
            .await?
            .query_drop(empty)
            .await
            .context("emptying the clients' table")?;
        let records = ["service.sqlite", "address.sqlite"].map(|name| dir.join(name));
        let [service, address] = &records;
        let start = |endpoint: String, writers, statement_timeout, record: &Path| {
            let options = Options {
                writers,
                tick: WRITE_INTERVAL,
                slot: WRITE_INTERVAL,
                statement_timeout,
                transaction_rate: if record == service { TRANSACTION_RATE } else { 0 },
                ..Options::new(vec![endpoint], APPLICATION, group.password())
            };
            Ledger::start(&options, record).context("starting clients")
        };
        let endpoint = group.project.published_address("orders-primary", "3306")?;
        let by_service = start(endpoint, SERVICE_CLIENTS, SHORT_WRITE_TIMEOUT, service)?;
        // A proxied commit that a bad link delays beyond `fenceGrace` would roll back a run that has to succeed.
        let proxy_timeout = if scenario.bounds.runs_end.is_some() && scenario.has_network_fault() {
            SHORT_WRITE_TIMEOUT
        } else {
            LONG_WRITE_TIMEOUT
        };
        let by_proxy = group
            .project
            .proxy_address()?
            .map(|proxy| start(proxy, PROXY_CLIENTS, proxy_timeout, address));
        let waits = SITES.map(|site| (site, SHORT_WRITE_TIMEOUT)).into_iter();
        let by_address = waits
            .chain([(primary, LONG_WRITE_TIMEOUT)])
            .map(|(site, wait)| start(group.own_address(site)?.to_string(), 1, wait, address));
        Ok(Self {
            by_service,
            by_address: by_address.collect::<anyhow::Result<_>>()?,
            by_proxy: by_proxy.transpose()?,
            records,
        })
    }

    /// Waits until more writes are acknowledged to the Service's clients and to a client that connects directly to the
    /// primary.
    pub(crate) async fn wait_for_writes(&self) -> anyhow::Result<()> {
        let by_address = || self.by_address.iter().map(LedgerRun::acknowledged).sum::<u64>();
        let (service, address) = (self.by_service.acknowledged() + MIN_WRITES, by_address() + MIN_WRITES);
        let wait = Wait::new(format!("{MIN_WRITES} writes"), PROGRESS_TIMEOUT);
        while self.by_service.acknowledged() < service || by_address() < address {
            wait.retry().await?;
        }
        Ok(())
    }

    /// Waits until more writes are acknowledged to the proxy's clients, which cannot happen during a hold.
    pub(crate) async fn wait_for_proxied_writes(&self) -> anyhow::Result<()> {
        let Some(clients) = &self.by_proxy else { return Ok(()) };
        let wanted = clients.acknowledged() + MIN_WRITES;
        let wait = Wait::new(format!("{MIN_WRITES} writes through the proxy"), PROGRESS_TIMEOUT);
        while clients.acknowledged() < wanted {
            wait.retry().await?;
        }
        Ok(())
    }

    /// Returns the current time on the ledger's timeline.
    pub(crate) fn now(&self) -> MonotonicTime {
        self.by_service.now()
    }

    /// Restarts one of the Service's clients, as a deployment would, so that it reconnects to the current primary.
    pub(crate) fn restart_one(&self) {
        self.by_service.restart_writer(WriterNumber(0));
    }

    /// Stops the clients and compares their acknowledged writes with the sites' data. In a recovered group, waits for
    /// the replicas to catch up first. Otherwise uses the sites that respond, so that a permanently lost site does not
    /// hide earlier results.
    pub(crate) async fn verify_writes(
        self,
        group: &ComposeGroup<'_>,
        primary: &str,
        is_whole: bool,
    ) -> anyhow::Result<VerifiedWrites> {
        if let Some(running) = self.by_proxy {
            let counts = running.stop().await.context("stopping the proxy's clients")?;
            println!(
                "writes through the proxy: {} acknowledged, {} refused, {} unknown",
                counts.acknowledged, counts.refused, counts.unknown
            );
        }
        for running in self.by_address.into_iter().chain([self.by_service]) {
            running.stop().await.context("stopping clients")?;
        }
        let others: Vec<&str> = SITES.into_iter().filter(|site| *site != primary).collect();
        if is_whole {
            group.wait_for_catch_up(primary, &others).await?;
        }
        let survivor = |site: &str| -> anyhow::Result<Survivor> {
            Ok(Survivor {
                name: site.to_owned(),
                endpoint: group.own_address(site)?.to_string(),
                user: APPLICATION.to_owned(),
                password: group.password(),
            })
        };
        let mut survivors = Vec::new();
        for site in [primary].into_iter().chain(others) {
            let answers = async || {
                matches!(
                    tokio::time::timeout(RESPONSE_TIMEOUT, group.application(site)).await,
                    Ok(Ok(_))
                )
            };
            if is_whole || answers().await {
                survivors.push(survivor(site)?);
            }
        }
        let [service, address] = &self.records;
        let (by_service, table) = load(service).context("reading the clients' ledger")?;
        let (by_address, _) = load(address).context("reading the clients' ledger")?;
        let tables = read(&survivors, &table).await.context("reading the surviving rows")?;
        let history = by_service.clone().merge(by_address);
        let order = OrderReport::read(&history.transactions, &survivors, &table, DEFAULT_TIMEOUT)
            .await
            .context("verifying the transactions")?;
        Ok(VerifiedWrites {
            report: evaluate(history.clone(), &tables)?.with_order(order),
            by_service: evaluate(by_service, &tables)?,
            history,
        })
    }
}

/// The outcome of the clients' writes.
pub(crate) struct VerifiedWrites {
    /// The report for all clients.
    pub(crate) report: Report,
    /// The report for the Service's clients only.
    pub(crate) by_service: Report,
    history: History,
}

impl VerifiedWrites {
    /// Whether a server received the same write twice.
    pub(crate) fn has_repeated_write(&self) -> bool {
        self.report.errors.iter().any(|error| error.code == DUPLICATE_KEY)
    }

    /// Every acknowledged write, with the site that acknowledged it.
    pub(crate) fn writes(&self) -> impl Iterator<Item = (&str, &AcknowledgedWrite)> {
        self.history.acknowledged.iter().map(|write| (self.site(write), write))
    }

    fn site(&self, write: &AcknowledgedWrite) -> &str {
        let name = self.history.servers.get(&write.server).map_or("", String::as_str);
        site_of(name)
    }
}

/// Returns a server's site, which is derived from its host name.
pub(crate) fn site_of(name: &str) -> &str {
    let host = name.split(':').next().unwrap_or_default();
    SITES.into_iter().find(|site| host.contains(site)).unwrap_or(host)
}
