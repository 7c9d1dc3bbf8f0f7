//! Does the everyday chores with the commands of the manual's pages, while an application writes.

use anyhow::{Context as _, ensure};

use super::guides::{SHELL, upgrade_group};
use super::{JOB_TIMEOUT, Steps};
use crate::cluster::maintenance::GROUP;
use crate::cluster::manual::{Manual, Section};
use crate::cluster::writer::Writer;

const ADD: Section = Section("accounts.md", "Add a database and an account");
const ROTATE: Section = Section("accounts.md", "Rotate a password");
const TOP: Section = Section("slow-statements.md", "Finding slow statements");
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
    /// Installs this release, declares an account, rotates its password, removes it, and uninstalls everything.
    pub(super) fn test_chores(&self) -> anyhow::Result<()> {
        let manual = &Manual::open(self.client)?;
        self.report("the quick start installed a group", self.follow_quick_start(manual))?;
        let writer = &Writer::start(self.client, GROUP)?;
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
            writer.log_in("analyst", &self.client.kubectl(&PASSWORD)?, "analytics")
        })?;
        self.measure(writer, "its password was rotated, and both work", || {
            let old = self.client.kubectl(&PASSWORD)?;
            manual.run(ROTATE)?;
            let is_set = |log: &str| log.contains("made 1 changes");
            self.client
                .wait_until("the rotation", JOB_TIMEOUT, &ROTATIONS, is_set)?;
            writer.log_in("analyst", &old, "analytics")?;
            writer.log_in("analyst", &self.client.kubectl(&PASSWORD)?, "analytics")
        })?;
        self.report("top shows every site", check_top(manual))?;
        self.measure(writer, "the account was removed", || {
            let omitted = manual.with_group_values(&["accounts.users=null"], || upgrade_group(manual));
            ensure!(omitted.is_err(), "an upgrade dropped the accounts by omission");
            std::fs::write(
                manual.directory().join("accounts.md-group.yaml"),
                "accounts: {users: []}",
            )?;
            upgrade_group(manual)?;
            let query =
                "USE analytics; SELECT CONCAT('locked: ', account_locked) FROM mysql.user WHERE user = 'analyst'";
            let output = manual.run_block(SHELL, 0, query)?;
            ensure!(output.contains("locked: Y"), "the account is not locked: {output}");
            Ok(())
        })?;
        self.finish(writer)
    }
}

fn check_top(manual: &Manual<'_>) -> anyhow::Result<String> {
    let output = manual.run(TOP)?;
    ensure!(output.matches(" connections, ").count() == 3, "top printed: {output}");
    Ok(format!(":\n{output}"))
}
