//! Adds Valkey to a group and upgrades it, with the commands of the manual.

use anyhow::{bail, ensure};

use super::Steps;
use crate::cluster::client::capture_stdout;
use crate::cluster::maintenance::{GROUP, Group};
use crate::cluster::manual::{Manual, Section};
use crate::cluster::writer::Writer;

const ENABLE: Section = Section("3-applications/cache.md", "Enable the cache");
const UPGRADE: Section = Section("3-applications/cache.md", "Upgrade the caches");
const SESSIONS: &str = "1000";

impl Steps<'_> {
    pub(super) fn test_cache(&self) -> anyhow::Result<()> {
        let (group, manual) = (Group(self.client), &Manual::open(self.client)?);
        self.report("the quick start installed a group", self.follow_quick_start(manual))?;
        let writer = &Writer::start(self.client, GROUP)?;
        manual.merge_values(ENABLE)?;
        self.report("the caches are ready", manual.run(ENABLE).map(|_| String::new()))?;
        let script = "for i = 1, ARGV[1] do redis.call('SET', 'session:' .. i, i) end";
        self.query_master(&["EVAL", script, "0", SESSIONS])?;
        let runs = "{.status.topologyGeneration} {.status.plannedFailover.runID}";
        let before = group.field(runs)?;

        // Any change to the pods' template takes the same steps as a new image.
        manual.set_group_values(&["cache.podAnnotations.change=first"]);
        self.measure(writer, "a rollout restarted the caches one at a time", || {
            manual.run_block(UPGRADE, 0, "")?;
            self.check_sessions()
        })?;
        manual.set_group_values(&["cache.podAnnotations.change=second"]);
        self.measure(writer, "a snapshot upgrade kept every session", || {
            let output = manual.run_block(UPGRADE, 1, "")?;
            ensure!(
                output.contains("from a snapshot"),
                "the rollout took no snapshot: {output}"
            );
            self.check_sessions()
        })?;
        self.measure(writer, "a replica replaced a master whose new image is missing", || {
            let missing = ["cache.image.tag=missing", "cache.image.pullPolicy=Never"];
            match manual.with_group_values(&missing, || manual.run_block(UPGRADE, 1, "")) {
                Err(error) if error.to_string().contains("ErrImageNeverPull") => {}
                other => bail!("the upgrade was not abandoned: {other:?}"),
            }
            manual.run_block(UPGRADE, 0, "")?;
            self.check_sessions()
        })?;
        self.measure(writer, "the master moved before its pod stopped", || {
            let losses = || {
                self.client.kubectl(&[
                    "get",
                    "events",
                    "--field-selector=reason=DragonflySessionsLost",
                    "-o=jsonpath={.items[*].metadata.uid}",
                ])
            };
            let (master, earlier) = (group.field("{.status.dragonfly.activeSite}")?, losses()?);
            self.client
                .kubectl(&["delete", "pod", &format!("cache-{GROUP}-{master}-0")])?;
            ensure!(
                group.field("{.status.dragonfly.activeSite}")? != master,
                "the pod stopped as the master"
            );
            self.check_sessions()?;
            ensure!(losses()? == earlier, "the master was replaced without a takeover");
            Ok(())
        })?;
        ensure!(
            group.field(runs)? == before,
            "a change to the caches moved the MySQL primary"
        );
        self.finish(writer)
    }

    fn check_sessions(&self) -> anyhow::Result<()> {
        let (group, fields) = (
            Group(self.client),
            "{.status.dragonfly.phase} {.status.dragonfly.activeSite}",
        );
        let settled = format!("Ready {}", group.primary()?);
        group.wait_for(fields, |found| found == settled)?;
        let keys = self.query_master(&["DBSIZE"])?;
        ensure!(
            keys.trim() == SESSIONS,
            "the cache has {keys} sessions instead of {SESSIONS}"
        );
        Ok(())
    }

    /// Sends a command through the cache's Service.
    fn query_master(&self, words: &[&str]) -> anyhow::Result<String> {
        let template = r#"-o=go-template={{index .data "app-password" | base64decode}}"#;
        let password = self
            .client
            .kubectl(&["get", "secret", &format!("mysql-{GROUP}-cache"), template])?;
        let mut command = self.client.kubectl_command();
        command.args([
            "exec",
            &format!("cache-{GROUP}-ord-0"),
            "--",
            "valkey-cli",
            "-e",
            "--no-auth-warning",
        ]);
        capture_stdout(
            command
                .args([
                    "-h",
                    &format!("cache-{GROUP}"),
                    "--user",
                    "bloodraven-app",
                    "-a",
                    &password,
                ])
                .args(words),
        )
    }
}
