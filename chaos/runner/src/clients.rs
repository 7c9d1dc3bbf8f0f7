//! The clients: they write all the time, hold their connections, and remember what they were told.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bloodraven_ledger::{
    Acknowledged, History, Ledger, MonotonicTime, Options, Report, Running, Survivor, TableName, WriterNumber, judge,
    load, prepare, read,
};
use mysql_async::prelude::Queryable as _;

use crate::playground::{APPLICATION, ComposeGroup, SITES};

/// Sites that can be primary.
pub(crate) const CANDIDATES: [&str; 2] = ["iad", "pdx"];
/// Clients that come by the primary's Service.
const BY_SERVICE: usize = 3;
/// Where they write, which is the ledger's default.
pub(crate) const DATABASE: &str = "app";
pub(crate) const TABLE: &str = "ledger";
/// From one write of a client to its next.
const TICK: Duration = Duration::from_millis(100);
/// Acknowledged writes after which clients count as at work.
const WRITES: u64 = 10;
/// How long that may take.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two looks.
const INTERVAL: Duration = Duration::from_millis(50);
/// How long a server may take to answer before it counts as lost.
const ANSWER: Duration = Duration::from_secs(5);
/// How long most clients wait for the answer to a write. Then they connect anew, and so find a site that has taken over.
const SHORT_WAIT: Duration = Duration::from_secs(1);
/// How long one client waits for it: longer than a cut lasts. A commit that waits for another site behind the cut is answered only when the
/// fence or the healed link lets it go, and a false OK there would reach no other client.
const LONG_WAIT: Duration = Duration::from_secs(90);

/// Clients at work.
pub(crate) struct Clients {
    /// They come by the Service, and hold what they got.
    by_service: Running,
    /// One for each site, which knows no other, as clients with an old address do, and reaches it whatever else is cut. Only they find a former
    /// primary, or a site that is never promoted, taking writes. One more at the first primary waits long for its answers.
    by_address: Vec<Running>,
    /// What the Service's clients were told, and what the others were.
    records: [PathBuf; 2],
}

impl Clients {
    /// Starts them. Their records go into this folder.
    pub(crate) async fn start(group: &ComposeGroup<'_>, primary: &str, folder: &Path) -> anyhow::Result<Self> {
        let mut session = group.application(primary).await.context("making the clients' table")?;
        let table = TableName::new(DATABASE, TABLE)?;
        prepare(&mut session, &table)
            .await
            .context("making the clients' table")?;
        // Each verdict reads the whole table at every site, and the rows of earlier scenarios have had theirs.
        let empty = format!("TRUNCATE TABLE {DATABASE}.{TABLE}");
        group
            .root(primary)
            .await?
            .query_drop(empty)
            .await
            .context("emptying the clients' table")?;
        let records = ["service.sqlite", "address.sqlite"].map(|name| folder.join(name));
        let start = |endpoint: String, writers, statement_timeout, record: &Path| {
            let options = Options {
                writers,
                tick: TICK,
                slot: TICK,
                statement_timeout,
                ..Options::new(vec![endpoint], APPLICATION, group.password())
            };
            Ledger::start(&options, record).context("starting clients")
        };
        let [service, address] = &records;
        let endpoint = group.project.published("orders-primary", "3306")?;
        let by_service = start(endpoint, BY_SERVICE, SHORT_WAIT, service)?;
        let waits = SITES.map(|site| (site, SHORT_WAIT)).into_iter();
        let by_address = waits
            .chain([(primary, LONG_WAIT)])
            .map(|(site, wait)| start(group.own_address(site)?.to_string(), 1, wait, address));
        Ok(Self {
            by_service,
            by_address: by_address.collect::<anyhow::Result<_>>()?,
            records,
        })
    }

    /// Waits until more writes are acknowledged to the Service's clients, and to one that knows the primary's address.
    pub(crate) async fn at_work(&self) -> anyhow::Result<()> {
        let by_address = || self.by_address.iter().map(Running::acknowledged).sum::<u64>();
        let (service, address) = (self.by_service.acknowledged() + WRITES, by_address() + WRITES);
        let began = Instant::now();
        while self.by_service.acknowledged() < service || by_address() < address {
            if began.elapsed() > PATIENCE {
                bail!("the clients have not written {WRITES} times within {PATIENCE:?}");
            }
            tokio::time::sleep(INTERVAL).await;
        }
        Ok(())
    }

    /// The present moment on the records' timeline.
    pub(crate) fn now(&self) -> MonotonicTime {
        self.by_service.now()
    }

    /// Restarts one of the Service's clients, as a deployment does: it finds the primary anew.
    pub(crate) fn restart_one(&self) {
        self.by_service.restart_writer(WriterNumber(0));
    }

    /// Stops them, and judges what they were told by what the sites hold now; in a whole group, once the followers have the last writes too.
    /// Otherwise by the sites that answer: one that is gone for good hides nothing of what happened before.
    pub(crate) async fn judge(self, group: &ComposeGroup<'_>, primary: &str, is_whole: bool) -> anyhow::Result<Judged> {
        for running in self.by_address.into_iter().chain([self.by_service]) {
            running.stop().await.context("stopping clients")?;
        }
        let others: Vec<&str> = SITES.into_iter().filter(|site| *site != primary).collect();
        if is_whole {
            group.followers_hold_all(primary, &others).await?;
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
            let answers = async || matches!(tokio::time::timeout(ANSWER, group.application(site)).await, Ok(Ok(_)));
            if is_whole || answers().await {
                survivors.push(survivor(site)?);
            }
        }
        let [service, address] = &self.records;
        let (by_service, table) = load(service).context("reading what clients were told")?;
        let (by_address, _) = load(address).context("reading what clients were told")?;
        let tables = read(&survivors, &table).await.context("reading what survived")?;
        let history = by_service.clone().joined(by_address);
        Ok(Judged {
            report: judge(history.clone(), &tables)?,
            by_service: judge(by_service, &tables)?,
            history,
        })
    }
}

/// What became of what clients were told.
pub(crate) struct Judged {
    /// The verdict on all of it.
    pub(crate) report: Report,
    /// The same for the Service's clients alone.
    pub(crate) by_service: Report,
    history: History,
}

impl Judged {
    /// Every acknowledged write, with the site that acknowledged it.
    pub(crate) fn writes(&self) -> impl Iterator<Item = (&str, &Acknowledged)> {
        self.history.acknowledged.iter().map(|write| (self.site(write), write))
    }

    fn site(&self, write: &Acknowledged) -> &str {
        let name = self.history.servers.get(&write.server).map_or("", String::as_str);
        site_of(name)
    }
}

/// The site of a server, whose host is named after it.
pub(crate) fn site_of(name: &str) -> &str {
    let host = name.split(':').next().unwrap_or_default();
    SITES.into_iter().find(|site| host.contains(site)).unwrap_or(host)
}
