//! Follows `k8s/docs/2-set-up/encryption.md` under load, and restores the encrypted group into a new one.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bloodraven_lab::{Wait, random_hex};

use super::Steps;
use super::restore::{ENABLED, TEST_VALUES};
use crate::cluster::local::Cluster;
use crate::cluster::maintenance::{GROUP, Group, pod};
use crate::cluster::manual::{Manual, Section};
use crate::cluster::secrets;
use crate::cluster::writer::Writer;

const ENABLE: Section = Section("2-set-up/encryption.md", "Enable encryption");
const TABLES: Section = Section("2-set-up/encryption.md", "Encrypt the existing tables");
const ROTATE: Section = Section("2-set-up/encryption.md", "Rotate the key");
const REMOVE: Section = Section("2-set-up/encryption.md", "Remove an old key");
const RESTART_TIMEOUT: Duration = Duration::from_secs(180);
/// mysqld writes its PID file just before it runs the init file, which has the rotation.
const KILL_DURING_ROTATION: &str = "[ -e /run/keyring/keys/key-3 ] || exit 1; \
    until [ -s /run/mysqld/mysqld.pid ]; do sleep 0.02; done; echo killing >&2; kill -9 $(cat /run/mysqld/mysqld.pid); exit 1";

impl Steps<'_> {
    pub(super) fn test_encryption(&self, cluster: &str) -> anyhow::Result<()> {
        let (client, group, cluster) = (self.client, Group(self.client), Cluster::attach(cluster)?);
        let (manual, node) = (&Manual::open(client)?, cluster.node("node-1")?);
        self.report(
            "the quick start installed a plain group",
            self.follow_quick_start(manual),
        )?;
        let (writer, plain, marker) = (&Writer::start(client, GROUP)?, random_hex(16)?, random_hex(16)?);
        writer.query(&format!(
            "CREATE TABLE orders (text CHAR(32) PRIMARY KEY); INSERT INTO orders VALUES ('{plain}')"
        ))?;
        let found = node.search_volumes(&plain)?;
        for place in ["/lib/volumes/", "/kubelet/pods/"] {
            ensure!(
                found.iter().any(|file| file.contains(place)),
                "the search misses a plain row in {place}"
            );
        }
        let search = || match node.search_volumes(&marker)?.as_slice() {
            [] => Ok(String::new()),
            files => bail!("these files have it: {files:?}"),
        };

        manual.merge_values(ENABLE)?;
        self.measure(writer, "a rollout encrypted the servers", || {
            manual.run(ENABLE).map(drop).with_context(|| client.diagnostics())
        })?;
        self.measure(writer, "the tables were encrypted", || {
            let statements = manual.read(TABLES, "sql")?.concat();
            let both = statements.replace("app.orders", "app.written") + &statements;
            group.query_as_root(&group.primary()?, &both).map(drop)
        })?;
        writer.query(&format!("INSERT INTO orders VALUES ('{marker}')"))?;
        self.measure(writer, "a new volume replayed that history", || {
            replay_into_new_volume(group)
        })?;
        let bucket = self.enable_backups(manual, writer)?.context("there is no bucket")?;
        writer.query("CREATE TABLE late (PRIMARY KEY (text)) ENCRYPTION = 'Y' SELECT * FROM orders")?;
        self.measure(writer, "the key was rotated", || {
            group.expect_one_planned_failover(|| manual.run(ROTATE))?;
            manual.run(REMOVE).map(drop)
        })?;
        self.measure(
            writer,
            "a rotation survived the crash of a server and of the command",
            || rotate_with_crash(manual, group),
        )?;
        self.measure(writer, "a killed primary was rewound", || group.rewind_primary())?;
        self.report("no volume and no object has the row in plain text", search())?;
        self.report("no log has a secret", secrets::check_logs(client))?;
        self.report(
            "the removal of a needed key is refused",
            remove_needed_key(manual, group),
        )?;

        let acknowledged = writer.verify()?;
        let query = format!(
            "SELECT COUNT(*) FROM app.written WHERE number <= {acknowledged}; CHECKSUM TABLE app.orders, app.late"
        );
        let expected = group.query_as_root(&group.primary()?, &query)?;
        let archived = group.wait_until_archived().map(|()| format!(": {acknowledged}"));
        self.report("the archive has every acknowledged write", archived)?;
        client.kubectl(&["delete", "namespace", &client.namespace, "--timeout=10m"])?;
        self.install_controllers(&[])?;
        manual.run_block(ENABLE, 0, "")?;
        let values = [
            ENABLED,
            TEST_VALUES,
            &bucket.grant_access(client)?,
            "encryption.keySecret=orders-keys",
        ];
        self.report(
            "a new group with another key is Ready",
            self.install_group(self.images.older_mysql.as_ref(), &values),
        )?;
        self.report(
            "every site is restored from the bucket",
            group.restore(&query, &expected),
        )?;
        self.report("the restore has left no row in plain text", search())
    }
}

/// With `rejoin: Manual`, an empty site is not cloned.
fn replay_into_new_volume(group: Group<'_>) -> anyhow::Result<()> {
    let set_policy =
        |rejoin: Option<&str>| group.patch(&serde_json::json!({ "spec": { "replication": { "rejoin": rejoin } } }));
    set_policy(Some("Manual"))?;
    let replica = group.replica()?;
    group.delete_volume(&replica)?;
    let wait = Wait::new("the replay", RESTART_TIMEOUT).every(Duration::from_secs(1));
    while !group
        .query_as_root(&replica, "SELECT COUNT(*) FROM app.orders")
        .is_ok_and(|count| count.trim() == "2")
    {
        wait.retry_blocking()
            .with_context(|| group.field("{.status.sites}").unwrap_or_default())?;
    }
    group.wait_until_ready()?;
    set_policy(None)
}

fn rotate_with_crash(manual: &Manual<'_>, group: Group<'_>) -> anyhow::Result<()> {
    let key = serde_json::json!({ "stringData": { "key-3": random_hex(32)? } });
    group
        .0
        .kubectl(&["patch", "secret", "orders-keys", &format!("--patch={key}")])?;
    let standby = if group.primary()? == "iad" { "pdx" } else { "iad" };
    let (mut steps, pod) = (BTreeSet::new(), pod(standby));
    while !steps.contains(&format!("restarting pod {pod} to rotate to key-3")) {
        ensure!(
            !group.roll_out_until_new_step(&mut steps)?,
            "the rollout ended after {steps:?}"
        );
    }
    group.0.plugin(&["promote", GROUP, standby, "--wait"]).output()?;
    let reason = group.field("{.status.plannedFailover.result.reason}")?;
    ensure!(
        reason == "KeyringRotation",
        "a failover to the rotating site ended with {reason:?}"
    );
    let wait = Wait::new("the rotation to be interrupted", RESTART_TIMEOUT).every(Duration::from_millis(200));
    let kill = || {
        group.0.kubectl(&[
            "exec",
            &pod,
            "--container=mysql",
            "--",
            "/bin/sh",
            "-c",
            KILL_DURING_ROTATION,
        ])
    };
    while !kill().is_err_and(|error| format!("{error:#}").contains("killing\n")) {
        wait.retry_blocking()?;
    }
    manual.run_block(ROTATE, 1, "")?;
    group
        .wait_for("{.status.encryption.*.key}", |keys| keys == "3 3 3")
        .map(drop)
}

fn remove_needed_key(manual: &Manual<'_>, group: Group<'_>) -> anyhow::Result<String> {
    group
        .0
        .kubectl(&["patch", "secret", "orders-keys", r#"--patch={"data": {"key-3": null}}"#])?;
    expect_refusal(manual.run_block(ROTATE, 1, ""), "lacks key-3")?;
    expect_refusal(manual.run_block(ENABLE, 1, ""), "nothing was changed").map(|()| String::new())
}

fn expect_refusal(result: anyhow::Result<String>, cause: &str) -> anyhow::Result<()> {
    match result {
        Err(error) if format!("{error:#}").contains(cause) => Ok(()),
        other => bail!("expected a refusal with {cause:?}, but got {other:?}"),
    }
}
