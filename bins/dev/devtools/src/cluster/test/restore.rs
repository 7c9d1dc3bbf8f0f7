//! Backs the group up, deletes its namespace, and restores it with nothing but the bucket and the key.

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;

use super::{Steps, run_cron_job};
use crate::cluster::bucket::{Bucket, CA_SECRET, URL};
use crate::cluster::client::capture_stdout;
use crate::cluster::maintenance::{GROUP, Group};
use crate::cluster::secrets;
use crate::cluster::writer::Writer;

pub(super) const ENABLED: &str = "backup.enabled=true";
pub(super) const DISABLED: &str = "backup.enabled=false";
/// The test starts the CronJobs itself, and the pods must fit on a node with two cores.
pub(super) const TEST_VALUES: &str = "backup.schedule=@yearly,backup.verificationSchedule=@yearly,\
    backup.resources.requests.cpu=20m,backup.jobs.resources.requests.cpu=50m";
const EXAMPLE: &str = include_str!("../../../../../../k8s/examples/backup.yaml");
/// Made after the last base backup, so only the archived binary log has this table.
const LATE_TABLE: &str = "CREATE TABLE late (number INT PRIMARY KEY, payload BLOB); \
    INSERT INTO late SELECT number, RANDOM_BYTES(1000) FROM written";

impl Steps<'_> {
    pub(super) fn start_bucket(&self) -> anyhow::Result<Bucket> {
        let (Some(s3), Some(bloodraven)) = (&self.images.s3, &self.images.bloodraven) else {
            bail!("only the local cluster has an S3 server");
        };
        Bucket::start(self.client, s3, bloodraven).context("starting the S3 server")
    }

    /// Continues with an installed group, and uninstalls everything.
    pub(super) fn back_up_and_restore(&self, writer: &Writer<'_>) -> anyhow::Result<()> {
        let (client, group) = (self.client, Group(self.client));
        let (Some(bloodraven), Some(mysql)) = (&self.images.bloodraven, &self.images.mysql) else {
            bail!("the test needs the local cluster");
        };
        let bucket = self.start_bucket()?;
        let install = |more: &[&str]| {
            let access = bucket.grant_access(client)?;
            self.install_group(Some(mysql), &[more, &[ENABLED, TEST_VALUES, &access]].concat())
        };
        self.measure(writer, "the archiver took the first backup", || {
            install(&[])?;
            group.wait_for_automatic_backup()
        })?;
        self.measure(writer, "the CronJobs took and verified a backup", || {
            group.run_backup_schedules()
        })?;
        self.measure(writer, "a planned failover followed the backup", || {
            group.expect_one_planned_failover(|| capture_stdout(&mut client.plugin(&["promote", GROUP, "--wait"])))
        })?;
        writer.query(LATE_TABLE)?;
        self.measure(writer, "a dropped table came back", || group.get_table_back())?;
        let acknowledged = writer.verify()?;
        let query = format!("SELECT COUNT(*) FROM app.written WHERE number <= {acknowledged}; CHECKSUM TABLE app.late");
        let expected = group.query_as_root(&group.primary()?, &query)?;
        self.report(
            "the archive has every acknowledged write",
            group.wait_until_archived().map(|()| format!(": {acknowledged}")),
        )?;
        self.report("no log has a secret", secrets::check_logs(client))?;

        let deleted = client.kubectl(&["delete", "namespace", &client.namespace, "--timeout=10m"]);
        self.report("the namespace is deleted", deleted.map(|_| String::new()))?;
        self.report(
            "the controllers' chart is installed again",
            self.install_controllers(&[]),
        )?;
        self.report("a new group is Ready", install(&["backup.jobs.storage.size=5Gi"]))?;
        self.report(
            "every site is restored from the bucket",
            group.restore(&query, &expected),
        )?;

        // A new writer begins at 1 again.
        group.query_as_root(&group.primary()?, "TRUNCATE app.written")?;
        let writer = Writer::start(client, GROUP).context("writing with the new namespace's password")?;
        self.measure(&writer, "the new timeline has a backup", || {
            group.wait_for_automatic_backup()
        })?;
        self.report("doctor finds no problem", group.inspect_as_root())?;
        self.measure(
            &writer,
            "the example for adopted servers took and verified a backup",
            || {
                self.install_group(Some(mysql), &[DISABLED])?;
                self.run_example(&bucket, bloodraven, mysql)
            },
        )?;
        self.finish(&writer)?;
        bucket.remove()
    }

    /// Edits the example as its user would, and lets it continue the archive.
    fn run_example(&self, bucket: &Bucket, bloodraven: &str, mysql: &str) -> anyhow::Result<()> {
        let (client, endpoint) = (self.client, &bucket.endpoint);
        let url = format!(
            "{URL}\n  BLOODRAVEN_BACKUP__ENDPOINT: {endpoint}\n  BLOODRAVEN_BACKUP__CA_FILE: /etc/bloodraven/ca.crt"
        );
        let secrets = format!("mysql-{GROUP}-controllers}}\n              - secret: {{name: {CA_SECRET}");
        let mut manifest = EXAMPLE.to_owned();
        for (from, to) in [
            (concat!("bloodraven:", env!("CARGO_PKG_VERSION")), bloodraven),
            ("mysql:8.4", mysql),
            ("s3://example-backups/orders", &url),
            ("orders-accounts", &secrets),
            ("shop", &client.namespace),
        ] {
            ensure!(manifest.contains(from), "the example has no {from:?} to replace");
            manifest = manifest.replace(from, to);
        }
        client.send(&["create"], &manifest)?;
        client.kubectl(&[
            "rollout",
            "status",
            &format!("deployment/archiver-{GROUP}"),
            "--timeout=3m",
        ])?;
        Group(client).wait_until_archived()?;
        Group(client).run_backup_schedules()?;
        client.send(&["delete", "--cascade=foreground"], &manifest).map(drop)
    }
}

impl Group<'_> {
    pub(super) fn wait_for_automatic_backup(self) -> anyhow::Result<()> {
        let state =
            "{.status.backup.operations[?(@.kind=='Backup')]['phase','message']} {.status.backup.archive.problems}";
        let end = self.wait_for(state, |found| {
            found.starts_with("Succeeded") || found.starts_with("Failed")
        })?;
        ensure!(end.starts_with("Succeeded"), "the backup ended with: {end}");
        self.wait_until_archived()
    }

    fn run_backup_schedules(self) -> anyhow::Result<()> {
        run_cron_job(self.0, "request-backup")?;
        run_cron_job(self.0, "request-verification").map(drop)
    }

    /// Waits until the restorable window includes the present.
    pub(super) fn wait_until_archived(self) -> anyhow::Result<()> {
        let now: i64 = self
            .query_as_root(&self.primary()?, "SELECT UNIX_TIMESTAMP()")?
            .trim()
            .parse()?;
        self.wait_for(
            "{.status.backup.archive.restorableTo}{.status.backup.archive.problems}",
            |found| found.parse().is_ok_and(|end: Timestamp| end.as_second() > now),
        )
        .map(drop)
    }

    /// Drops a table, and follows `k8s/docs/5-troubleshooting/lost-data.md`.
    fn get_table_back(self) -> anyhow::Result<()> {
        let (primary, checksum) = (self.primary()?, "CHECKSUM TABLE app.late");
        let expected = self.query_as_root(&primary, &format!("{checksum}; DROP TABLE app.late"))?;
        let restore =
            |arguments: &[&str]| capture_stdout(&mut self.0.plugin(&[&["restore", GROUP], arguments].concat()));
        let found = restore(&["--dry-run", "--search", "app.late"])?;
        let gtid = found
            .lines()
            .find(|line| line.contains("DROP TABLE"))
            .and_then(|line| line.split_whitespace().nth(2));
        let gtid = gtid.with_context(|| format!("the dry run does not list the DROP: {found}"))?;
        let shown = self.0.kubectl(&[
            "exec",
            &format!("deployment/archiver-{GROUP}"),
            "--",
            "bloodraven-backup",
            "show",
            gtid,
        ])?;
        ensure!(shown.contains("DROP TABLE"), "`show` printed: {shown}");
        let output = restore(&["--table", "app.late", "--before", gtid])?;
        let swap = output.lines().find(|line| line.contains("RENAME TABLE"));
        let swap = swap.with_context(|| format!("the restore does not say how to swap the table in: {output}"))?;
        ensure!(
            self.query_as_root(&primary, &format!("{swap} {checksum}"))? == expected,
            "the table has other rows than before"
        );
        Ok(())
    }

    fn require_protected_restore(self) -> anyhow::Result<()> {
        let selector = "--selector=bloodraven.shipstream.io/operation=restore";
        let pod = self
            .0
            .kubectl(&["get", "pods", selector, "--output=jsonpath={.items[0].metadata.name}"])?;
        let path = format!(
            "--raw=/api/v1/namespaces/{}/pods/{}/eviction",
            self.0.namespace,
            pod.trim()
        );
        let eviction =
            serde_json::json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": pod.trim() } });
        match self.0.send(&["create", &path], &eviction.to_string()) {
            Err(error) if format!("{error:#}").contains("disruption budget") => Ok(()),
            other => bail!("the restore's pod is not protected from a drain: {other:?}"),
        }
    }

    /// Restores an empty group, and checks the result of `query` on every site.
    pub(super) fn restore(self, query: &str, expected: &str) -> anyhow::Result<String> {
        let tables = self.query_as_root(&self.primary()?, "SHOW TABLES FROM app")?;
        ensure!(tables.is_empty(), "the new group already has tables: {tables}");
        // The archiver reports that the archive is another group's.
        self.wait_for("{.status.backup.archive.problems}", |problems| !problems.is_empty())?;
        capture_stdout(&mut self.0.plugin(&["restore", GROUP, "--confirm", GROUP, "--no-wait"]))?;
        // Each step has its own deadline, because the plugin would wait without one.
        let state = "{.status.backup.operations[?(@.kind=='Restore')]['phase','step']}";
        let mut last = self.wait_for(state, |found| {
            !found.is_empty() && !found.contains("Starting") && !found.contains("Planning")
        })?;
        self.require_protected_restore()?;
        while !last.starts_with("Succeeded") {
            let describe = || self.field("{.status.backup}").unwrap_or_default();
            last = self.wait_for(state, |found| found != last).with_context(describe)?;
            ensure!(!last.starts_with("Failed"), "the restore failed: {}", describe());
        }
        let warnings = self.field("{.status.backup.operations[?(@.kind=='Restore')].warnings}")?;
        ensure!(
            !warnings.contains("free space"),
            "a sidecar cannot measure its server's volume: {warnings}"
        );
        self.wait_until_ready()?;
        for site in self.field("{.spec.sites[*].name}")?.split_whitespace() {
            let found = self.query_as_root(site, query)?;
            ensure!(
                found == expected,
                "{site} has the row count and checksum {found:?}, expected {expected:?}"
            );
        }
        Ok(String::new())
    }
}
