//! Logs never fill a volume.

use std::path::Path;
use std::time::Duration;

use bloodraven_gtid::GtidSet;
use bloodraven_stack::Stack;
use bloodraven_types::SiteState;
use bloodraven_types::enums::RecoveryState;
use bloodraven_types::sql::{KILL_ROLE, PURGE_PRIVILEGES};
use mysql_async::prelude::Queryable as _;
use mysql_async::{BinlogStreamRequest, Conn};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::fleet::fixture::{
    IAD, ORD, PDX, TestResult, WAIT_TIMEOUT, application, as_root, catch_up, is_open, mysqld, options, plugin, prepare,
    replica_status, wait_for_event, wait_for_no_problem, wait_for_problem, wait_for_site,
};
use crate::volume::Volume;

const VOLUME_MIB: u64 = 256;
const BATCH_MIB: u64 = 4;
/// At this rate, the last tenth of the volume lasts long enough for a sidecar on a loaded machine.
const BATCH_INTERVAL: Duration = Duration::from_millis(400);
/// Longer than the status takes to show that the other sites no longer need a log.
const PAUSE_DURATION: Duration = Duration::from_secs(14);

/// A group with a small volume for each site, and a writer that requires every commit to complete.
struct Scenario {
    stack: Stack,
    volumes: [Volume; 3],
    writer: Conn,
    logged_mib: u64,
}

impl Scenario {
    /// Also shows that missing privileges are reported before any log must go.
    async fn start(volumes: [Volume; 3]) -> TestResult<Self> {
        let mut options = options("binary-logs")
            .with_manual_rejoin()
            .with_spec("binaryLogs", json!({ "autoPurge": true }));
        options.lab.performance_schema = true;
        let stack = Box::pin(Stack::provision(options)).await?;
        for (volume, site) in volumes.iter().zip([IAD, PDX, ORD]) {
            volume.take_data_of(&stack, site).await?;
        }
        stack.start_components().await?;
        prepare(&stack).await?;
        wait_for_problem(&stack, ORD, "BinaryLogsUnmanaged").await?;
        let sidecar = &stack.lab().credentials().fence.user;
        let setup = format!(
            "GRANT {} ON *.* TO '{sidecar}'; GRANT SELECT ON performance_schema.* TO '{sidecar}'; GRANT {KILL_ROLE} TO '{sidecar}'; \
             CREATE TABLE app.wide (id INT PRIMARY KEY, n INT, body LONGBLOB); INSERT INTO app.wide VALUES (1, 0, REPEAT('x', 1 << 18))",
            PURGE_PRIVILEGES.join(", ")
        );
        as_root(&stack, IAD, &[&setup]).await?;
        for site in [PDX, ORD] {
            wait_for_no_problem(&stack, site).await?;
        }
        let writer = application(&stack, IAD).await?;
        Ok(Self {
            stack,
            volumes,
            writer,
            logged_mib: 0,
        })
    }

    /// Each update logs the row twice, but adds no data.
    async fn write_batch(&mut self, replicas: &[&str]) -> TestResult {
        let next = Instant::now() + BATCH_INTERVAL;
        for _ in 0..BATCH_MIB * 2 {
            let commit = timeout(WAIT_TIMEOUT, self.writer.query_drop("UPDATE app.wide SET n = n + 1"));
            commit.await.map_err(|_| "a commit has stalled")??;
        }
        self.logged_mib += BATCH_MIB;
        for volume in &self.volumes {
            assert!(volume.free_mebibytes()? > 0, "full after {} MiB", self.logged_mib);
        }
        for replica in replicas {
            catch_up(&self.stack, replica, IAD).await?;
        }
        sleep_until(next).await;
        Ok(())
    }

    async fn gtids(&self, site: &str, variable: &str) -> TestResult<GtidSet> {
        let mut root = self.stack.lab().mysql(site).await?;
        let text: Option<String> = root.query_first(format!("SELECT @@GLOBAL.{variable}")).await?;
        Ok(text.unwrap_or_default().parse()?)
    }

    /// An administrator removes the primary's two oldest logs with `rm`, so MySQL's index still lists them.
    async fn remove_oldest_logs(&mut self) -> TestResult {
        as_root(&self.stack, IAD, &["FLUSH LOCAL BINARY LOGS"; 2]).await?;
        self.write_batch(&[PDX, ORD]).await?;
        let mut root = self.stack.lab().mysql(IAD).await?;
        let base: Option<String> = root.query_first("SELECT @@log_bin_basename").await?;
        let logs: Vec<(String, u64, String)> = root.query("SHOW BINARY LOGS").await?;
        for (name, ..) in logs.iter().take(2) {
            std::fs::remove_file(Path::new(base.as_deref().unwrap_or_default()).with_file_name(name))?;
        }
        Ok(())
    }

    /// An administrator's backup lock and a reader that reads nothing are killed, but only at the end.
    async fn blockers_are_killed(&mut self) -> TestResult {
        let mut backup = self.stack.lab().mysql(IAD).await?;
        backup.query_drop("LOCK INSTANCE FOR BACKUP").await?;
        let mut reader = self.stack.lab().mysql(IAD).await?;
        reader.query_drop("SET SESSION net_write_timeout = 3600").await?;
        let _stream = reader.get_binlog_stream(BinlogStreamRequest::new(4711)).await?;
        while self.volumes[0].free_mebibytes()? > VOLUME_MIB / 6 {
            self.write_batch(&[PDX, ORD]).await?;
        }
        assert!(is_open(&mut backup).await);
        while self.logged_mib < VOLUME_MIB {
            self.write_batch(&[PDX, ORD]).await?;
        }
        assert!(!is_open(&mut backup).await);
        Ok(())
    }

    /// The holder of a backup lock is also killed if the server does not show it, and the writer keeps its session.
    async fn an_unknown_lock_holder_is_killed(&mut self) -> TestResult {
        let instrument = |enabled| {
            format!("UPDATE performance_schema.setup_instruments SET enabled = '{enabled}' WHERE name LIKE '%/mdl'")
        };
        let mut backup = self.stack.lab().mysql(IAD).await?;
        backup.query_drop(instrument("NO")).await?;
        backup.query_drop("LOCK INSTANCE FOR BACKUP").await?;
        for _ in 0..=self.volumes[0].free_mebibytes()? / BATCH_MIB {
            self.write_batch(&[PDX, ORD]).await?;
        }
        assert!(!is_open(&mut backup).await);
        as_root(&self.stack, IAD, &[&instrument("YES")]).await
    }

    /// A replica that applies nothing stops receiving, and catches up afterwards.
    async fn relay_logs_are_bounded(&mut self) -> TestResult {
        let mut holder = self.stack.lab().mysql(ORD).await?;
        holder.query_drop("LOCK TABLES app.wide READ").await?;
        // A purge of the replica's binary logs may end the first pauses.
        let mut last_received = Instant::now();
        while last_received.elapsed() < PAUSE_DURATION {
            if replica_status(&self.stack, ORD, "Replica_IO_Running").await? == "No" {
                sleep(BATCH_INTERVAL).await;
            } else {
                self.write_batch(&[PDX]).await?;
                last_received = Instant::now();
            }
        }
        wait_for_site(&self.stack, ORD, "paused", |site| {
            let message = site.message.as_deref().unwrap_or_default();
            message.contains("until the applier has freed space")
        })
        .await?;
        self.write_batch(&[PDX]).await?;
        holder.disconnect().await?;
        wait_for_site(&self.stack, ORD, "replicating", |site| site.replicating).await?;
        catch_up(&self.stack, ORD, IAD).await
    }

    /// The logs of a site that is down are kept until a warning, and the status has the command once they are gone.
    async fn a_site_that_is_down_loses_its_logs_last(&mut self) -> TestResult {
        let position = self.gtids(PDX, "gtid_executed").await?;
        wait_for_site(&self.stack, PDX, "up to date", |site| {
            (site.gtid_executed.as_ref()).is_some_and(|set| set.parse().is_ok_and(|set: GtidSet| set == position))
        })
        .await?;
        self.stack.lab().stop(&mysqld(PDX)).await?;
        wait_for_site(&self.stack, PDX, "down", |site| site.state == SiteState::Unreachable).await?;
        // Between the warning at 60 % and the purge at 80 % of the space that logs can have.
        let room = self.volumes[0].free_mebibytes()? + self.log_mebibytes().await?;
        for _ in 0..room * 7 / 10 / BATCH_MIB {
            self.write_batch(&[ORD]).await?;
        }
        wait_for_site(&self.stack, IAD, "keeping logs for pdx", |site| {
            site.problems
                .iter()
                .any(|problem| problem.message.contains("site \"pdx\""))
        })
        .await?;
        wait_for_event(&self.stack, "BinaryLogsAtRisk", "site \"pdx\"").await?;
        for site in [IAD, ORD] {
            assert!(position.contains(&self.gtids(site, "gtid_purged").await?), "{site}");
        }
        while self.logged_mib < 3 * VOLUME_MIB {
            self.write_batch(&[ORD]).await?;
        }
        let command = "kubectl bloodraven reclone orders pdx --cold";
        wait_for_event(&self.stack, "NeededBinaryLogsPurged", command).await?;
        self.stack.lab().start(&mysqld(PDX)).await?;
        wait_for_site(&self.stack, PDX, "in need of a reclone", |site| {
            site.recovery_state == Some(RecoveryState::NeedsReclone)
        })
        .await?;
        let (_, status) = plugin(&self.stack, &["status", "orders"]).await?;
        assert!(status.contains(command) && status.contains("has purged"), "{status}");
        Ok(())
    }

    async fn log_mebibytes(&self) -> TestResult<u64> {
        let mut root = self.stack.lab().mysql(IAD).await?;
        let logs: Vec<(String, u64, String)> = root.query("SHOW BINARY LOGS").await?;
        Ok(logs.iter().map(|(_, size, _)| size).sum::<u64>() >> 20)
    }
}

/// A group takes three times its volumes' size in binary logs without a stalled commit or an errant transaction, although
/// logs were removed by hand, sessions block the purge, a replica applies nothing, and a site is down.
#[tokio::test(flavor = "multi_thread")]
async fn logs_never_fill_a_volume() -> TestResult {
    let mount = || Volume::mount(VOLUME_MIB);
    let (Some(iad), Some(pdx), Some(ord)) = (mount()?, mount()?, mount()?) else {
        return Ok(());
    };
    let mut scenario = Box::pin(Scenario::start([iad, pdx, ord])).await?;
    scenario.remove_oldest_logs().await?;
    scenario.blockers_are_killed().await?;
    scenario.an_unknown_lock_holder_is_killed().await?;
    scenario.relay_logs_are_bounded().await?;
    scenario.a_site_that_is_down_loses_its_logs_last().await?;
    let executed = scenario.gtids(IAD, "gtid_executed").await?;
    assert_eq!(scenario.gtids(ORD, "gtid_executed").await?, executed);
    let kept = scenario.log_mebibytes().await?;
    assert!(kept > VOLUME_MIB / 8, "only {kept} MiB are left for outside readers");
    Ok(scenario.stack.down().await?)
}
