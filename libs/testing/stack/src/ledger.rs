//! Runs the ledger, a test application that writes through the primary's Service.

use std::path::PathBuf;
use std::time::Duration;

use bloodraven_ledger::{Ledger, LedgerRun, Options, Report, Survivor, prepare, report};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use secrecy::SecretString;

use crate::error::StackError;
use crate::stack::Stack;

/// Interval between writes of each test writer. A shorter interval would not measure outages more precisely, because a
/// failed write is retried immediately. At 400 commits per second, three servers keep a core busy.
pub(crate) const WRITE_INTERVAL: Duration = Duration::from_millis(40);
/// Time allowed for replicas to catch up with the active site before the ledger is verified.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Retry interval of a client that is pinned to one site while that site rejects its writes.
pub(crate) const PINNED_CLIENT_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A running ledger and the path of its store.
#[derive(Debug)]
pub struct RunningLedger {
    /// The writers.
    pub running: LedgerRun,
    /// Clients that bypass the Service, each pinned to one site.
    pub(crate) strays: Vec<LedgerRun>,
    pub(crate) store: PathBuf,
}

impl Stack {
    /// The default ledger options: four writers, each writing every 10 ms through the primary's Service.
    #[must_use]
    pub fn ledger_options(&self) -> Options {
        let app = &self.lab().credentials().app;
        Options::new(
            vec![self.service().to_string()],
            app.user.clone(),
            SecretString::from(app.password.clone()),
        )
    }

    /// Creates the ledger's table and starts writing 100 times per second.
    ///
    /// # Errors
    /// If the table cannot be created on the active site or the ledger fails to start.
    pub async fn start_ledger(&self) -> Result<RunningLedger, StackError> {
        let options = self.ledger_options();
        let tick = WRITE_INTERVAL;
        self.start_ledger_with(&Options { tick, ..options }).await
    }

    /// Like [`Stack::start_ledger`], with custom options.
    ///
    /// # Errors
    /// As [`Stack::start_ledger`].
    pub async fn start_ledger_with(&self, options: &Options) -> Result<RunningLedger, StackError> {
        let site = self.active_site().await?;
        let mut root = self.lab().mysql(&site).await?;
        let mut made = prepare(&mut root, &options.table_name()?).await;
        if let (Ok(()), Some(tables)) = (&made, options.transaction_tables()?) {
            made = tables.prepare(&mut root).await;
        }
        made.map_err(|source| StackError::LedgerServer {
            site,
            source: Box::new(source),
        })?;
        let store = self.dir().join(format!("{}.sqlite", options.table));
        let running = Ledger::start(options, &store)?;
        Ok(RunningLedger {
            running,
            strays: Vec::new(),
            store,
        })
    }

    /// Adds a client that writes directly to `site` whenever its server accepts writes, like a client with a stale
    /// address. With one such client per site, every period with two writable sites is detected, and no period with a
    /// writable site counts as an outage.
    ///
    /// # Errors
    /// When there is no such site or the ledger does not start.
    pub fn add_pinned_client(&self, ledger: &mut RunningLedger, site: &str) -> Result<(), StackError> {
        let options = Options {
            endpoints: vec![self.lab().site(site)?.address().to_string()],
            writers: 1,
            tick: WRITE_INTERVAL,
            slot: PINNED_CLIENT_RETRY_INTERVAL,
            ..self.ledger_options()
        };
        ledger.strays.push(Ledger::start(&options, &ledger.store)?);
        Ok(())
    }

    /// Stops the writers and verifies their acknowledged writes against the active site's history. The other sites get
    /// a short time to catch up first.
    ///
    /// # Errors
    /// When the ledger cannot be stopped, or the record or a server cannot be read.
    pub async fn verify_ledger(&self, ledger: RunningLedger) -> Result<Report, StackError> {
        let active = self.active_site().await?;
        let others = self.lab().sites().iter().map(|node| node.site.as_str());
        let others: Vec<&str> = others.filter(|site| *site != active).collect();
        self.verify_ledger_against(ledger, &active, &others).await
    }

    /// Like [`Stack::verify_ledger`], but uses the history of `active` and compares it only with `others`. Use this to exclude
    /// servers that are down or have diverged.
    ///
    /// # Errors
    /// As [`Stack::verify_ledger`].
    pub async fn verify_ledger_against(
        &self,
        ledger: RunningLedger,
        active: &str,
        others: &[&str],
    ) -> Result<Report, StackError> {
        ledger.running.stop().await?;
        for stray in ledger.strays {
            stray.stop().await?;
        }
        self.await_replicas(active, others, CATCH_UP_TIMEOUT).await?;
        let app = &self.lab().credentials().app;
        let survivors = std::iter::once(&active).chain(others).map(|site| {
            Ok(Survivor {
                name: (*site).to_owned(),
                endpoint: self.lab().site(site)?.address().to_string(),
                user: app.user.clone(),
                password: SecretString::from(app.password.clone()),
            })
        });
        let survivors = survivors.collect::<Result<Vec<_>, StackError>>()?;
        Ok(report(&[&ledger.store], &survivors).await?)
    }

    /// Waits until `others` have applied everything that `active` has executed so far. A replica that does not catch up
    /// in time only causes a warning in the log.
    ///
    /// # Errors
    /// If a server is unreachable.
    pub async fn await_replicas(&self, active: &str, others: &[&str], within: Duration) -> Result<(), StackError> {
        let mut primary = self.lab().mysql(active).await?;
        let set: Option<String> = run_query(active, primary.query_first("SELECT @@GLOBAL.gtid_executed")).await?;
        let set = set.unwrap_or_default();
        try_join_all(others.iter().map(async |site| {
            let mut replica = self.lab().mysql(site).await?;
            let wait = "SELECT WAIT_FOR_EXECUTED_GTID_SET(?, ?)";
            let answer: Option<u8> = run_query(site, replica.exec_first(wait, (&set, within.as_secs()))).await?;
            if answer != Some(0) {
                tracing::warn!(site, "the replica has not caught up with the active site");
            }
            Ok(())
        }))
        .await
        .map(drop)
    }
}

async fn run_query<T>(
    site: &str,
    answer: impl Future<Output = Result<T, mysql_async::Error>>,
) -> Result<T, StackError> {
    answer.await.map_err(|source| StackError::LedgerServer {
        site: site.to_owned(),
        source: Box::new(source),
    })
}
