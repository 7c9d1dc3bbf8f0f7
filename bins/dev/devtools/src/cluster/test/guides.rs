//! Follows the manual from the quick start through backups, the proxy and an upgrade, with the commands of its pages.

use anyhow::{Context, bail, ensure};

use super::restore::TEST_VALUES;
use super::{NO_COOLDOWN, Steps, WITH_ROLLOUT, check_proxy, check_sizes, check_version, run_cron_job};
use crate::cluster::bucket::Bucket;
use crate::cluster::maintenance::{GROUP, Group, pod};
use crate::cluster::manual::{Manual, Section};
use crate::cluster::secrets;
use crate::cluster::writer::Writer;

const INSTALL: Section = Section("1-start/quick-start.md", "2. Install the controllers and a group");
const MOVE: Section = Section("1-start/quick-start.md", "3. Move the primary");
const BACKUP: Section = Section("2-set-up/backup.md", "Enable backups");
const PROXY: Section = Section("3-applications/proxy.md", "Install");
const UPGRADE: Section = Section("4-operate/upgrade.md", "Upgrade");
const ROLLOUT: Section = Section("4-operate/maintenance.md", "Roll out by hand");
pub(super) const SETTING: Section = Section("4-operate/settings.md", "Change a setting");
pub(super) const VOLUMES: Section = Section("5-troubleshooting/full-disk.md", "Expand the volumes");
const CRASH: Section = Section("3-applications/rehearsal.md", "Crash the primary");
pub(super) const SHELL: Section = Section("3-applications/accounts.md", "Open a root shell");
const SQL: Section = Section("3-applications/accounts.md", "Apply SQL from a Secret");
const DEFAULT_DURABILITY: Section = Section("2-set-up/production.md", "Switch from Async to the default");
const TYPO: &str = "mysql.settings.max_conections=500";

impl Steps<'_> {
    /// Installs this release, operates it, and uninstalls everything.
    pub(super) fn test_guides(&self) -> anyhow::Result<()> {
        let (client, group) = (self.client, Group(self.client));
        let manual = &Manual::open(client)?;
        self.report(
            "the quick start installed a group on MySQL 8.4",
            self.follow_quick_start(manual),
        )?;
        let writer = &Writer::start(client, GROUP)?;
        self.report(
            "an application writes through the primary's Service",
            writer.query("SET time_zone = 'UTC'"),
        )?;
        self.move_primary(manual, writer)?;
        self.measure(
            writer,
            "SIGTERM stopped the primary cleanly, through the shutdown library",
            || group.terminate_primary(),
        )?;
        let bucket = self.enable_backups(manual, writer)?;
        self.measure(
            writer,
            "the proxy was added by a rollout that was killed at each step",
            || {
                manual.set_group_values(&self.images.group_values(self.images.mysql.as_ref()));
                manual.run_block(PROXY, 0, "")?;
                group.roll_out()
            },
        )?;
        self.report("the primary runs MySQL", check_version(writer))?;
        self.report(
            "a session survived a failover behind the proxy",
            check_proxy(writer, group),
        )?;
        self.mistype_setting(manual, writer)?;
        // Another cluster's StorageClass may not allow this.
        if bucket.is_some() {
            manual.merge_values(VOLUMES)?;
            self.measure(writer, "the volumes were expanded", || manual.run(VOLUMES).map(drop))?;
        }
        self.measure(writer, "the upgrade rolled itself out, and kept every feature", || {
            self.follow_upgrade(manual, writer, bucket.is_some())
        })?;
        self.report("doctor finds no problem", group.inspect_as_root())?;
        self.report("an upgrade applied the SQL of a Secret", self.apply_sql(manual))?;
        self.report(
            "the scheduled comparison finds equal sites",
            run_cron_job(client, "verify"),
        )?;
        self.measure(writer, "a rotated password survived a restart", || {
            secrets::rotate_password(client)
        })?;
        self.finish(writer)?;
        bucket.map_or(Ok(()), Bucket::remove)
    }

    /// Also checks that the SQL of a Secret waits for a new group's first primary.
    pub(super) fn follow_quick_start(&self, manual: &Manual<'_>) -> anyhow::Result<String> {
        manual.set_controller_values(&self.images.controller_values());
        manual.set_group_values(&self.images.group_values(self.images.older_mysql.as_ref()));
        manual.set_group_values(&[NO_COOLDOWN]);
        self.client.kubectl(&["create", "namespace", &self.client.namespace])?;
        manual.run_block(SQL, 0, "")?;
        manual
            .with_group_values(&["sql.existingSecret=orders-sql"], || manual.run(INSTALL))
            .with_context(|| self.client.diagnostics())?;
        let group = Group(self.client);
        group.wait_until_ready()?;
        group.wait_until_protected()?;
        check_defaults(group)?;
        drop_reporter(manual).map(|()| String::new())
    }

    fn move_primary(&self, manual: &Manual<'_>, writer: &Writer<'_>) -> anyhow::Result<()> {
        let group = Group(self.client);
        self.measure(writer, "a planned failover moved the primary", || {
            group.expect_one_planned_failover(|| {
                manual.run(MOVE)?;
                group.wait_for("{.status.plannedFailover.result.outcome}", |outcome| {
                    !outcome.is_empty()
                })
            })
        })?;
        // Stopping a pod must ignore the cooldown, and must lose no write even without semi-synchronous replication.
        let cooldown = "spec.failoverCooldown=5m";
        manual.with_group_values(&[cooldown], || upgrade_group(manual))?;
        self.measure(writer, "the primary's pod was evicted", || group.evict_primary())?;
        manual.with_group_values(&[cooldown, "spec.durability=Async"], || upgrade_group(manual))?;
        group.wait_for("{.status.semiSync}", str::is_empty)?;
        self.measure(writer, "the primary's pod was deleted under Async", || {
            group.delete_primary()
        })?;
        upgrade_group(manual)?;
        self.leave_async(manual, writer)
    }

    /// Checks that an upgrade whose values name no durability has kept `Async`, and switches to the default.
    pub(super) fn leave_async(&self, manual: &Manual<'_>, writer: &Writer<'_>) -> anyhow::Result<()> {
        let group = Group(self.client);
        let durability = group.field("{.spec.durability}")?;
        ensure!(durability == "Async", "an upgrade changed Async to {durability:?}");
        self.measure(writer, "the group went from Async to the default", || {
            manual.run_block(DEFAULT_DURABILITY, 0, "")?;
            group.wait_until_protected()
        })
    }

    /// Returns `None` on a cluster without the S3 server.
    pub(super) fn enable_backups(&self, manual: &Manual<'_>, writer: &Writer<'_>) -> anyhow::Result<Option<Bucket>> {
        let (Some(s3), Some(bloodraven)) = (&self.images.s3, &self.images.bloodraven) else {
            println!("skipped: backups and the expansion of volumes need the local cluster");
            return Ok(None);
        };
        let bucket = Bucket::start(self.client, s3, bloodraven).context("starting the S3 server")?;
        manual.set_group_values(&[TEST_VALUES, &bucket.write_files(self.client, manual.directory())?]);
        self.measure(writer, "the archiver took the first backup", || {
            manual.run(BACKUP)?;
            Group(self.client).wait_for_automatic_backup()
        })?;
        Ok(Some(bucket))
    }

    /// Leaves the mistyped setting installed, but out of the values of later upgrades.
    fn mistype_setting(&self, manual: &Manual<'_>, writer: &Writer<'_>) -> anyhow::Result<()> {
        let group = Group(self.client);
        manual.merge_values(SETTING)?;
        self.measure(
            writer,
            "a mistyped setting stopped the rollout at the first replica",
            || {
                let primary = group.primary()?;
                let outcome =
                    manual.with_group_values(&[TYPO], || manual.run(SETTING).and_then(|_| manual.run(ROLLOUT)));
                let error = outcome.as_ref().err().map(ToString::to_string).unwrap_or_default();
                let sites = group.field("{.spec.sites[*].name}")?;
                let mut replicas = sites.split_whitespace().filter(|site| *site != primary).map(pod);
                let Some(replica) = replicas.find(|pod| error.contains(&format!("new settings in pod {pod}"))) else {
                    bail!("the rollout did not report the setting: {outcome:?}");
                };
                let log = self
                    .client
                    .kubectl(&["logs", &replica, "--container=mysql", "--previous"])?;
                ensure!(
                    log.contains("max_conections"),
                    "the log does not name the setting: {log}"
                );
                group.wait_until_ready()
            },
        )?;
        group.wait_until_protected()?;
        let primary = group.primary()?;
        self.measure(
            writer,
            "a killed primary restarted with the settings that it had",
            || {
                group.lose_primary(|| manual.run_block(CRASH, 0, ""))?;
                let message = "-o=jsonpath={.status.containerStatuses[*].lastState.terminated.message}";
                let message = self.client.kubectl(&["get", "pod", &pod(&primary), message])?;
                ensure!(message.is_empty(), "{primary} tried the new settings: {message}");
                Ok(())
            },
        )?;
        self.measure(writer, "so did the primary after its pod was deleted", || {
            group.delete_primary()
        })
    }

    fn follow_upgrade(&self, manual: &Manual<'_>, writer: &Writer<'_>, has_backups: bool) -> anyhow::Result<()> {
        let group = Group(self.client);
        manual.set_controller_values(&["settings.leader\\.lease-duration=6s".to_owned()]);
        manual.set_group_values(&WITH_ROLLOUT);
        // The first block is for a CRD that the chart does not own.
        manual
            .run_block(UPGRADE, 1, "")
            .with_context(|| self.client.diagnostics())?;
        manual.run_block(UPGRADE, 2, "")?;
        check_sizes(writer)?;
        let setting = writer.query("SELECT @@long_query_time = 2")?;
        ensure!(setting.trim() == "1", "the corrected settings are not in effect");
        check_defaults(group)?;
        self.client.kubectl(&["get", "deployment/mysql-orders-proxy"])?;
        if has_backups {
            let schedules = ["get", "cronjob", "request-backup-orders", "request-verification-orders"];
            self.client.kubectl(&schedules)?;
            group.wait_until_archived()?;
        }
        Ok(())
    }

    fn apply_sql(&self, manual: &Manual<'_>) -> anyhow::Result<String> {
        let missing = manual.with_group_values(&["sql.existingSecret=missing"], || upgrade_group(manual));
        ensure!(missing.is_err(), "an upgrade succeeded although its SQL is missing");
        let log = self.client.kubectl(&["logs", "job/sql-orders"])?;
        ensure!(
            log.contains("has no files"),
            "the Job's log does not give the cause: {log}"
        );
        manual.run(SQL).with_context(|| self.client.diagnostics())?;
        drop_reporter(manual).map(|()| String::new())
    }
}

/// Checks that the group names no durability and no rejoin policy, and has three candidates.
fn check_defaults(group: Group<'_>) -> anyhow::Result<()> {
    let spec = group.field("{.spec.durability}{.spec.replication.rejoin}{.spec.sites[*].role}")?;
    ensure!(
        spec == ["PrimaryCandidate"; 3].join(" "),
        "the quick start's group has {spec:?}"
    );
    Ok(())
}

/// Runs the manual's `helm upgrade`.
pub(super) fn upgrade_group(manual: &Manual<'_>) -> anyhow::Result<String> {
    manual.run_block(SETTING, 0, "")
}

/// Drops the account that the manual's SQL creates, which fails unless it exists.
fn drop_reporter(manual: &Manual<'_>) -> anyhow::Result<()> {
    let output = manual.run_block(SHELL, 0, "DROP USER reporter; SELECT CURRENT_USER()")?;
    ensure!(output.contains("root@localhost"), "the root shell printed {output:?}");
    Ok(())
}
