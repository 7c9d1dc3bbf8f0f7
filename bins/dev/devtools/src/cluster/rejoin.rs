//! Faults after which the group restores its redundancy without any command: a crash, a lost volume and a new site.

use anyhow::ensure;

use super::client::capture_stdout;
use super::maintenance::{GROUP, Group, pod};

const ROOT_CLIENT: &str = r#"MYSQL_PWD=$(cat /etc/mysql-accounts/root-password) mysql --no-defaults --user=root \
    --socket=/run/mysqld/mysqld.sock --skip-column-names --execute="$0""#;
/// Lasts until the server restarts. Returns the sessions of the replicas that are still connected.
pub(crate) const STALL_REPLICA_LOGINS: &str = "SELECT id FROM information_schema.processlist WHERE command = 'Binlog Dump GTID'; \
    SET GLOBAL init_connect = 'DO SLEEP(60 * (USER() LIKE ''repl%''))'";
const WAITING_COMMITS: &str =
    "SELECT id FROM information_schema.processlist WHERE state LIKE 'Waiting for semi-sync ACK%'";
const MAX_POLLS: u32 = 100;

impl Group<'_> {
    /// Kills the primary while a commit waits for an acknowledgement, and checks that it is rewound and its tail can be printed.
    pub(super) fn rewind_primary(self) -> anyhow::Result<()> {
        let primary = self.primary()?;
        for replica in self.query_as_root(&primary, STALL_REPLICA_LOGINS)?.lines() {
            self.query_as_root(&primary, &format!("KILL {replica}"))?;
        }
        let mut polls = 0;
        while self.query_as_root(&primary, WAITING_COMMITS)?.is_empty() {
            polls += 1;
            ensure!(polls < MAX_POLLS, "no commit waits for an acknowledgement");
        }
        self.kill_primary()?;
        self.wait_for(&site_field(&primary, "savedTail"), |saved| !saved.is_empty())?;
        self.wait_until_joined(&primary)?;
        ensure!(
            self.field("{.status.reclone}")?.is_empty(),
            "{primary} was recloned instead"
        );
        let tail = capture_stdout(&mut self.0.plugin(&["errant", GROUP, &primary]))?;
        ensure!(tail.contains("INSERT app.written"), "the saved tail is {tail:?}");
        Ok(())
    }

    pub(super) fn purge_binary_logs(self) -> anyhow::Result<()> {
        for site in self.field("{.spec.sites[*].name}")?.split_whitespace() {
            self.query_as_root(
                site,
                "FLUSH LOCAL BINARY LOGS; PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY",
            )?;
        }
        Ok(())
    }

    /// Deletes a site's volume and its pod, and waits until the new server has been cloned.
    pub(super) fn replace_volume(self, site: &str) -> anyhow::Result<()> {
        self.delete_volume(site)?;
        self.wait_until_cloned(site)
    }

    pub(super) fn delete_volume(self, site: &str) -> anyhow::Result<()> {
        self.0.kubectl(&[
            "delete",
            "persistentvolumeclaim",
            &format!("data-{}", pod(site)),
            "--wait=false",
        ])?;
        self.0.kubectl(&["delete", "pod", &pod(site)]).map(drop)
    }

    pub(super) fn wait_until_cloned(self, site: &str) -> anyhow::Result<()> {
        self.wait_for("{.status.reclone.site} {.status.reclone.phase}", |found| {
            found == format!("{site} Succeeded")
        })?;
        self.wait_until_joined(site)
    }

    fn wait_until_joined(self, site: &str) -> anyhow::Result<()> {
        self.wait_for(
            &(site_field(site, "replicating") + &site_field(site, "problems")),
            |found| found == "true",
        )?;
        self.wait_until_ready()
    }

    pub(super) fn query_as_root(self, site: &str, sql: &str) -> anyhow::Result<String> {
        self.0.kubectl(&[
            "exec",
            &pod(site),
            "--container=mysql",
            "--",
            "/bin/sh",
            "-c",
            ROOT_CLIENT,
            sql,
        ])
    }
}

fn site_field(site: &str, name: &str) -> String {
    format!("{{.status.sites[?(@.name=='{site}')].{name}}}")
}
