//! `cargo xtask demo --restore`: gets a dropped table back under load. Then restores the whole group across two failovers,
//! and verifies the result with the ledger.
//!
//! ```text
//! transactions ─► backup ─► planned failover ─► emergency failover that discards an archived tail ─► DROP TABLE
//!   ─► restore --dry-run ─► restore --before ─► every site has exactly the transactions from before the DROP
//! ```

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bloodraven_lab::{MysqlAccount, ProcessName, Wait, Writer, WriterOptions};
use bloodraven_stack::ledger_report::contents::{Contents, compare};
use bloodraven_stack::ledger_report::ordered::{Clients, Snapshot, Tables, Transaction, Workload, check};
use bloodraven_stack::{Stack, StackOptions, Storage};
use bloodraven_tasks::Workspace;
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_types::backup::OperationKind;
use mysql_async::prelude::Queryable as _;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::failovers::RUN_TIMEOUT;
use super::output::print_heading;

const CLIENTS: u32 = 8;
const TRANSACTIONS_PER_SECOND: u32 = 50;
const TRANSACTIONS_BETWEEN_STEPS: u64 = 100;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);
/// Only some transactions use this table, so the others keep committing without it.
const MISTAKE: &str = "DROP TABLE app.ledger_accounts";
const PRICES: &str = "CREATE TABLE app.price (id INT PRIMARY KEY, cents INT); INSERT INTO app.price SELECT n, n * 7 \
     FROM JSON_TABLE(CONCAT('[', REPEAT('0,', 19999), '0]'), '$[*]' COLUMNS (n FOR ORDINALITY)) numbers";

struct Scenario<'a> {
    stack: &'a Stack,
    workload: Workload,
    tables: Tables,
}

/// The state just before the mistake.
struct Expected {
    history: Vec<Transaction>,
    snapshot: Snapshot,
}

/// Runs the demo. The returned stack is still running.
pub(super) async fn run_demo(workspace: &Workspace) -> Result<Stack> {
    print_heading("starting MySQL at three sites, NATS, an API server, an S3 server, the controllers and the archiver");
    let heartbeat = Heartbeat::begin("waiting for the servers and the first backup");
    let options = StackOptions {
        binary_dir: Some(workspace.programs()),
        checkout: Some(workspace.root().to_owned()),
        ..StackOptions::new(&format!("demo-{}", std::process::id()))
            // The restore must skip transactions that a failover has discarded, which takes a loss.
            .with_async()
            .with_manual_rejoin()
            .with_network()
            .with_backup(Storage::S3)
    };
    let stack = Box::pin(Stack::up(options)).await?;
    let (primary, tables) = (stack.wait_until_settled().await?, Tables::new("app", "ledger")?);
    tables.prepare(&mut stack.lab().mysql(&primary).await?).await?;
    stack.wait_until_archived().await?;
    drop(heartbeat);
    println!(
        "the archive is {}; the logs are in {}",
        stack.archive()?.url,
        stack.dir().display()
    );
    let workload = Workload::new(tables.clone());
    Box::pin(
        Scenario {
            stack: &stack,
            workload,
            tables,
        }
        .run(),
    )
    .await?;
    Ok(stack)
}

impl Scenario<'_> {
    async fn run(self) -> Result<()> {
        let stack = self.stack;
        let service = stack.lab().mysql_opts_at(stack.service(), MysqlAccount::App);
        let _clients = self
            .workload
            .start(&Clients::pooled(service, CLIENTS, TRANSACTIONS_PER_SECOND));
        println!(
            "{CLIENTS} clients run {TRANSACTIONS_PER_SECOND} contended transactions per second, in which order matters"
        );
        self.wait_for_commits().await?;

        print_heading("base backup");
        self.run_plugin("backup", &[]).await?;

        print_heading("one dropped table, while the clients keep writing");
        Box::pin(self.get_table_back()).await?;

        print_heading("planned failover");
        self.run_plugin("promote", &["pdx", "--wait"]).await?;
        self.wait_for_commits().await?;

        print_heading("emergency failover that discards transactions");
        let discarded = Box::pin(self.discard_tail()).await?;

        print_heading("the mistake");
        let expected = Box::pin(self.drop_table()).await?;
        self.wait_for_commits().await?;
        let paused = self.workload.pause().await;
        println!("more transactions have committed since; stopping the application");
        stack.wait_until_archived().await?;

        print_heading("restore");
        let gtid = &self.find_drop(&["--dry-run"]).await?;
        self.run_plugin("restore", &["--before", gtid, "--confirm", &stack.key().name])
            .await?;

        print_heading("the ledger's verdict");
        Box::pin(self.verify(&expected, &discarded)).await?;
        drop(paused);
        self.wait_for_commits().await?;
        println!("the application commits again");
        Ok(())
    }

    async fn get_table_back(&self) -> Result<()> {
        let (stack, checksum) = (self.stack, "CHECKSUM TABLE app.price");
        let mut primary = stack.lab().mysql(&stack.active_site().await?).await?;
        primary
            .query_drop(format!("{PRICES}; CREATE TABLE app.pulse (id INT PRIMARY KEY)"))
            .await?;
        let expected: Vec<(String, u64)> = primary.query(checksum).await?;
        let pace = WriterOptions {
            interval: Duration::from_millis(20),
            ..WriterOptions::default()
        };
        let service = stack.lab().mysql_opts_at(stack.service(), MysqlAccount::App);
        let pulse = Writer::start(service, pace, |number| {
            format!("INSERT INTO app.pulse VALUES ({number})")
        });
        println!("mysql> DROP TABLE app.price;");
        primary.query_drop("DROP TABLE app.price").await?;

        let gtid = self.find_drop(&["--dry-run", "--search", "app.price"]).await?;
        let output = self
            .run_plugin("restore", &["--table", "app.price", "--before", &gtid])
            .await?;
        let swap = output
            .lines()
            .map(str::trim)
            .find(|line| line.starts_with("RENAME TABLE"));
        let swap = swap.context("the restore does not say how to swap the table in")?;
        println!("mysql> {swap}");
        primary.query_drop(swap).await?;
        ensure!(
            primary.query::<(String, u64), _>(checksum).await? == expected,
            "app.price has other rows than before"
        );

        let (pulse, _paused) = (pulse.stop().await, self.workload.pause().await);
        ensure!(pulse.errors.is_empty(), "writes have failed: {:?}", pulse.errors);
        let verdict = check(
            &self.workload.history(),
            &Snapshot::read(&mut primary, &self.tables).await?,
        );
        ensure!(verdict.is_clean(), "after the restore of the table, {verdict}");
        let times = pulse.acknowledged.iter().map(|write| write.acknowledged_at);
        let longest = times
            .clone()
            .zip(times.skip(1))
            .map(|(earlier, later)| later - earlier)
            .max();
        println!(
            "app.price is back, all {} other transactions are kept, and a client's commits were at most {} ms apart",
            verdict.acknowledged,
            longest.context("no client has written")?.as_millis()
        );
        Ok(primary.disconnect().await?)
    }

    /// Kills the primary while it has transactions that only the archive has received. Returns the acknowledged ones.
    async fn discard_tail(&self) -> Result<Vec<Transaction>> {
        let (stack, source) = (self.stack, self.stack.wait_until_settled().await?);
        println!("cutting the replicas off from {source}; the archiver stays connected");
        let cut = stack.network()?.cut_replicas_of(&source);
        self.wait_for_commits().await?;
        stack.wait_until_archived().await?;
        let id = stack.request_operation(OperationKind::DryRun).await?;
        let archived = stack
            .wait_for_success(&id)
            .await?
            .plan
            .context("the dry run has no plan")?
            .gtid_set;

        println!("killing mysqld of {source} with SIGKILL");
        let previous = stack.read_group().await?.status.emergency.map(|run| run.run_id);
        stack.lab().kill(&ProcessName::mysql(&source)).await?;
        println!("{}", stack.wait_for_emergency(previous, RUN_TIMEOUT).await?.message);
        drop(cut);
        self.wait_for_commits().await?;

        let mut primary = stack.lab().mysql(&stack.active_site().await?).await?;
        let tail: Option<String> = primary
            .exec_first("SELECT GTID_SUBTRACT(?, @@GLOBAL.gtid_executed)", (archived,))
            .await?;
        let tail = tail
            .filter(|tail| !tail.is_empty())
            .context("no discarded transaction has reached the archive")?;
        let verdict = check(
            &self.workload.history(),
            &Snapshot::read(&mut primary, &self.tables).await?,
        );
        ensure!(
            verdict.anomalies.is_empty() && !verdict.lost.is_empty(),
            "expected only a lost tail, but {verdict}"
        );
        println!(
            "with asynchronous replication, the failover has discarded {} transactions",
            verdict.lost.len()
        );
        println!("the archive contains {tail}, which a restore must not replay");
        self.workload.forget(&verdict.lost);
        println!("starting mysqld of {source} again");
        stack.lab().start(&ProcessName::mysql(&source)).await?;
        Ok(verdict.lost)
    }

    /// The clients pause meanwhile, so that the ledger knows on which side of the mistake each transaction is.
    async fn drop_table(&self) -> Result<Expected> {
        let mut primary = self.stack.lab().mysql(&self.stack.active_site().await?).await?;
        let _paused = self.workload.pause().await;
        let (history, snapshot) = (
            self.workload.history(),
            Snapshot::read(&mut primary, &self.tables).await?,
        );
        println!("mysql> {MISTAKE};");
        primary.query_drop(MISTAKE).await?;
        Ok(Expected { history, snapshot })
    }

    async fn verify(&self, expected: &Expected, discarded: &[Transaction]) -> Result<()> {
        let history = self.workload.history();
        let later = history.iter().skip(expected.history.len());
        let later = Vec::from_iter(later.filter(|transaction| transaction.commit().is_some()));
        let mut contents = Vec::new();
        for site in self.stack.lab().sites().iter().map(|node| &node.site) {
            let mut root = self.stack.lab().mysql(site).await?;
            let snapshot = Snapshot::read(&mut root, &self.tables)
                .await
                .with_context(|| format!("reading {site}"))?;
            let verdict = check(&expected.history, &snapshot);
            ensure!(verdict.is_clean(), "on {site}, {verdict}");
            for Transaction { id, .. } in discarded.iter().chain(later.iter().copied()) {
                ensure!(
                    !snapshot.contains(*id),
                    "{site} has transaction {id}, which was discarded or followed the DROP"
                );
            }
            ensure!(
                snapshot == expected.snapshot,
                "the tables of {site} are not those from before the DROP"
            );
            println!(
                "{site}: all {} transactions from before the DROP, in order; none of the {} discarded and {} later ones",
                verdict.acknowledged,
                discarded.len(),
                later.len()
            );
            contents.push(Contents::read(&mut root, site, &["app"]).await?);
        }
        let comparison = compare(&contents);
        ensure!(
            comparison.compared.len() == contents.len() && comparison.differences.is_empty(),
            "the sites differ: {comparison:?}"
        );
        println!("all sites have the same GTID set and the same tables");
        Ok(())
    }

    /// The GTID of the last `DROP TABLE` that a dry run lists.
    async fn find_drop(&self, arguments: &[&str]) -> Result<String> {
        let output = self.run_plugin("restore", arguments).await?;
        let group = self.stack.read_group().await?;
        let plan = group
            .latest_operation(OperationKind::DryRun)
            .and_then(|operation| operation.plan.clone());
        let mut listed = plan.context("the dry run has no plan")?.transactions.into_iter();
        let mistake = listed.rfind(|one| one.summary.starts_with("DROP TABLE") && output.contains(&one.gtid));
        Ok(mistake.context("the dry run does not list the DROP")?.gtid)
    }

    /// Runs a subcommand for the group. Prints its output as it arrives, and returns it.
    async fn run_plugin(&self, subcommand: &str, arguments: &[&str]) -> Result<String> {
        let words = [&["bloodraven", subcommand, &self.stack.key().name], arguments].concat();
        println!("$ kubectl {}", words.join(" "));
        let run = async {
            let mut child = self
                .stack
                .kubectl_command()?
                .args(&words)
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .spawn()?;
            let mut lines = BufReader::new(child.stdout.take().context("kubectl has no output")?).lines();
            let mut output = Vec::new();
            while let Some(line) = lines.next_line().await? {
                println!("{line}");
                output.push(line);
            }
            ensure!(
                child.wait().await?.success(),
                "`kubectl bloodraven {subcommand}` failed"
            );
            Ok(output.join("\n"))
        };
        tokio::time::timeout(COMMAND_TIMEOUT, run)
            .await
            .with_context(|| format!("waiting for `kubectl bloodraven {subcommand}`"))?
    }

    async fn wait_for_commits(&self) -> Result<()> {
        let wanted = self.workload.acknowledged() + TRANSACTIONS_BETWEEN_STEPS;
        let wait = Wait::new("the clients to commit", RUN_TIMEOUT);
        while self.workload.acknowledged() < wanted {
            wait.retry().await?;
        }
        Ok(())
    }
}
