//! Does the everyday chores with the commands of the manual's pages, while an application writes.

use std::io::{BufRead as _, BufReader, Write as _};

use anyhow::{Context as _, ensure};

use super::guides::{SETTING, SHELL, VOLUMES, upgrade_group};
use super::{JOB_TIMEOUT, Steps, WITH_PROXY, WITH_ROLLOUT, check_sizes};
use crate::cluster::client::{Client, capture_stdout};
use crate::cluster::maintenance::{GROUP, Group, pod};
use crate::cluster::manual::{Manual, Section};
use crate::cluster::writer::Writer;

pub(super) const ADD: Section = Section("3-applications/accounts.md", "Add a database and an account");
const ROTATE: Section = Section("3-applications/accounts.md", "Rotate a password");
const ROTATE_OWN: Section = Section("2-set-up/security.md", "MySQL passwords");
const TOP: Section = Section("5-troubleshooting/slow-commits.md", "Find the cause");
const SLOW_LOG: Section = Section("5-troubleshooting/slow-commits.md", "The slow query log");
const PASSWORD: [&str; 3] = [
    "get",
    "secret/orders-analyst",
    "-o=go-template={{base64decode .data.password}}",
];
const ROTATIONS: [&str; 4] = [
    "logs",
    "--selector=app.kubernetes.io/name=bloodraven-accounts",
    "--tail=-1",
    "--ignore-errors",
];

impl Steps<'_> {
    /// Installs this release, does each chore, and uninstalls everything. One session behind the proxy lasts through all of them.
    pub(super) fn test_chores(&self) -> anyhow::Result<()> {
        let manual = &Manual::open(self.client)?;
        manual.set_group_values(&[WITH_PROXY]);
        self.report("the quick start installed a group", self.follow_quick_start(manual))?;
        let writer = &Writer::start(self.client, GROUP)?;
        self.with_proxy_session(writer, || {
            self.change_servers(manual, writer)?;
            upgrade_group(manual)?;
            self.rotate_own_passwords(manual, writer, "a rollback", || self.client.roll_back(GROUP))?;
            self.manage_accounts(manual, writer)?;
            self.measure(writer, "the controllers became highly available", || {
                self.add_controllers()
            })
        })?;
        self.finish(writer)
    }

    /// Runs `chores` while a client that never reconnects has a session behind the proxy.
    pub(super) fn with_proxy_session(
        &self,
        writer: &Writer<'_>,
        chores: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let proxy = format!("mysql-{GROUP}-proxy");
        self.client
            .kubectl(&["rollout", "status", "deployment", &proxy, "--timeout=3m"])?;
        let mut session = writer.open_session(&proxy)?;
        let mut input = session.stdin.take().context("writing to the client")?;
        let mut rows = BufReader::new(session.stdout.take().context("reading from the client")?).lines();
        writeln!(input, "SET @kept = 7; SELECT @kept;")?;
        rows.next().context("the proxy gave no session")??;
        chores()?;
        writeln!(input, "SELECT @kept;")?;
        let kept = rows.next().context("the proxy's client got an error")??;
        ensure!(kept == "7", "the proxy's client lost its session: {kept}");
        drop(input);
        Ok(session.wait().map(drop)?)
    }

    /// `redeploy` applies manifests from before the rotation.
    pub(super) fn rotate_own_passwords(
        &self,
        manual: &Manual<'_>,
        writer: &Writer<'_>,
        what: &str,
        redeploy: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let read = || {
            self.client
                .kubectl(&["get", "secret/mysql-orders-controllers", "-o=jsonpath={.data}"])
        };
        self.measure(
            writer,
            &format!("the controllers' passwords were rotated, and {what} kept them"),
            || {
                let old = read()?;
                print!("{}", manual.run(ROTATE_OWN)?);
                let new = read()?;
                redeploy()?;
                ensure!(
                    new != old && read()? == new,
                    "the Secret does not have the new passwords"
                );
                capture_stdout(&mut self.client.plugin(&["verify", GROUP])).map(drop)
            },
        )
    }

    /// Rotates the password of the account that the manual adds.
    pub(super) fn rotate_declared_password(&self, manual: &Manual<'_>, writer: &Writer<'_>) -> anyhow::Result<()> {
        self.measure(writer, "a declared password was rotated, and both work", || {
            let old = self.client.kubectl(&PASSWORD)?;
            writer.log_in("analyst", &old, "analytics")?;
            manual.run(ROTATE)?;
            let is_set = |log: &str| log.contains("made 1 changes");
            self.client
                .wait_until("the rotation", JOB_TIMEOUT, &ROTATIONS, is_set)?;
            writer.log_in("analyst", &old, "analytics")?;
            writer.log_in("analyst", &self.client.kubectl(&PASSWORD)?, "analytics")
        })
    }

    fn change_servers(&self, manual: &Manual<'_>, writer: &Writer<'_>) -> anyhow::Result<()> {
        let (client, group) = (self.client, Group(self.client));
        manual.merge_values(SETTING)?;
        self.measure(writer, "a setting was changed without a restart", || {
            without_restart(client, || manual.run(SETTING).map(drop))?;
            check_setting(writer)?;
            let primary = pod(&group.primary()?);
            let file = [
                "exec",
                &primary,
                "--container=mysql",
                "--",
                "cat",
                "/etc/mysql-settings/my.cnf",
            ];
            let is_kept = |file: &str| file.contains("long_query_time = 2");
            client
                .wait_until("the option file", JOB_TIMEOUT, &file, is_kept)
                .map(drop)
        })?;
        self.report(
            "the slow log has a statement without its values",
            check_slow_log(manual, writer, group),
        )?;
        manual.merge_values(VOLUMES)?;
        self.measure(writer, "the volumes grew without a restart, and do not shrink", || {
            without_restart(client, || manual.run(VOLUMES).map(drop))?;
            let smaller = manual.with_group_values(&["mysql.storage.size=15Gi"], || upgrade_group(manual));
            let error = smaller.err().map(|error| error.to_string()).unwrap_or_default();
            ensure!(error.contains("cannot shrink"), "a smaller size gave: {error}");
            check_volumes(client)
        })?;
        self.measure(
            writer,
            "the memory was changed within the cooldown of a planned failover",
            || {
                capture_stdout(&mut client.plugin(&["promote", GROUP, "--wait"]))?;
                let [.., memory] = WITH_ROLLOUT;
                manual.set_group_values(&[memory]);
                let upgraded = manual.with_group_values(&["spec.failoverCooldown=1h"], || upgrade_group(manual));
                upgraded.with_context(|| client.diagnostics())?;
                check_sizes(writer)
            },
        )
    }

    /// The quick start's single NATS server becomes a cluster, which a failover then uses.
    fn add_controllers(&self) -> anyhow::Result<()> {
        self.install_controllers(&[])?;
        let own = "--selector=app.kubernetes.io/instance=bloodraven";
        self.client
            .kubectl(&["rollout", "status", "statefulset,deployment", own, "--timeout=5m"])?;
        Group(self.client).wait_until_protected()?;
        capture_stdout(&mut self.client.plugin(&["promote", GROUP, "--wait"])).map(drop)
    }

    fn manage_accounts(&self, manual: &Manual<'_>, writer: &Writer<'_>) -> anyhow::Result<()> {
        manual.merge_values(ADD)?;
        self.measure(writer, "an account was added", || {
            ensure!(
                upgrade_group(manual).is_err(),
                "an upgrade succeeded although its Secret is missing"
            );
            let log = self.client.kubectl(&["logs", "job/accounts-orders"])?;
            ensure!(
                log.contains("orders-analyst does not exist"),
                "the Job's log does not give the cause: {log}"
            );
            manual.run(ADD).with_context(|| self.client.diagnostics())?;
            let grants = manual.run_block(SHELL, 0, "SHOW GRANTS FOR bloodraven_proxy USING bloodraven_views")?;
            ensure!(grants.contains("SHOW VIEW ON `analytics`"), "the proxy has: {grants}");
            Ok(())
        })?;
        self.rotate_declared_password(manual, writer)?;
        self.report("top shows every site", check_top(manual))?;
        self.measure(writer, "the account was removed", || {
            let omitted = manual.with_group_values(&["accounts.users=null"], || upgrade_group(manual));
            ensure!(omitted.is_err(), "an upgrade dropped the accounts by omission");
            std::fs::write(
                manual.directory().join("3-applications-accounts.md-group.yaml"),
                "accounts: {users: []}",
            )?;
            upgrade_group(manual)?;
            let query =
                "USE analytics; SELECT CONCAT('locked: ', account_locked) FROM mysql.user WHERE user = 'analyst'";
            let output = manual.run_block(SHELL, 0, query)?;
            ensure!(output.contains("locked: Y"), "the account is not locked: {output}");
            Ok(())
        })
    }
}

/// Runs `action`, which must neither replace a server's pod nor restart one of its containers.
pub(super) fn without_restart(client: &Client, action: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let fields = "-o=jsonpath={.items[*].metadata.uid} {.items[*].status.containerStatuses[*].restartCount}";
    let read = || client.kubectl(&["get", "pods", "--selector=app.kubernetes.io/name=mysql", fields]);
    let before = read()?;
    action().with_context(|| client.diagnostics())?;
    let after = read()?;
    ensure!(before == after, "the servers' pods were {before}, and are {after}");
    Ok(())
}

pub(super) fn check_setting(writer: &Writer<'_>) -> anyhow::Result<()> {
    let setting = writer.query("SELECT @@long_query_time")?;
    ensure!(setting.trim() == "2.000000", "long_query_time is {setting}");
    Ok(())
}

pub(super) fn check_volumes(client: &Client) -> anyhow::Result<()> {
    let sizes = "-o=jsonpath={.items[*].spec.resources.requests.storage} {.items[*].spec.volumeClaimTemplates[0].spec.resources.requests.storage}";
    let sizes = client.kubectl(&[
        "get",
        "pvc,statefulsets",
        "--selector=app.kubernetes.io/name=mysql",
        sizes,
    ])?;
    ensure!(
        sizes.trim() == ["20Gi"; 6].join(" "),
        "the claims and their templates have {sizes}"
    );
    Ok(())
}

fn check_slow_log(manual: &Manual<'_>, writer: &Writer<'_>, group: Group<'_>) -> anyhow::Result<String> {
    writer.query("SELECT SLEEP(2.1), 'private'")?;
    let logs = ["logs", &pod(&group.primary()?), "--container=slow-log"];
    group
        .0
        .wait_until("the entry", JOB_TIMEOUT, &logs, |log| log.contains("SLEEP"))?;
    let log = manual.run(SLOW_LOG)?;
    ensure!(
        log.contains("SELECT SLEEP(?.?), ?") && !log.contains("private"),
        "the log has {log}"
    );
    Ok(format!(":\n{log}"))
}

pub(super) fn check_top(manual: &Manual<'_>) -> anyhow::Result<String> {
    let output = manual.run(TOP)?;
    ensure!(output.matches(" connections, ").count() == 3, "top printed: {output}");
    Ok(format!(":\n{output}"))
}
