//! A test application in a pod that writes through the primary's Service, and the verification of its writes.

use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use bloodraven_lab::Wait;
use jiff::Timestamp;
use serde_json::json;

use super::client::Client;

const POD: &str = "writer";
/// Inserts each number, retrying until the write is acknowledged, and then prints it. Retries are idempotent.
const SCRIPT: &str = r#"
number=0
create='CREATE TABLE IF NOT EXISTS written (number INT PRIMARY KEY);'
while :; do
    number=$((number + 1))
    until mysql --no-defaults --connect-timeout=2 --ssl-mode=REQUIRED --host="$HOST" --user=app --password="$PASSWORD" app \
        --execute="$create INSERT IGNORE INTO written VALUES ($number)" 2>/dev/null
    do
        sleep 0.1
    done
    create=
    echo "$number"
done
"#;
/// How long to wait for acknowledged writes, including during a failover.
const WRITE_TIMEOUT: Duration = Duration::from_secs(90);

/// The application.
pub(super) struct Writer<'a> {
    client: &'a Client,
    service: String,
}

impl<'a> Writer<'a> {
    /// Starts the writer for a group, using the group's MySQL image.
    pub(super) fn start(client: &'a Client, group: &str) -> anyhow::Result<Self> {
        let image = client.kubectl(&[
            "get",
            "pods",
            &format!("--selector=app.kubernetes.io/name=mysql,app.kubernetes.io/instance={group}"),
            "-o=jsonpath={.items[0].spec.containers[?(@.name=='mysql')].image}",
        ])?;
        let service = format!("mysql-{group}-primary");
        let password = json!({ "secretKeyRef": { "name": format!("mysql-{group}-accounts"), "key": "app-password" } });
        client.send(
            &["apply"],
            &json!({
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": { "name": POD },
                "spec": {
                    "terminationGracePeriodSeconds": 0,
                    "containers": [{
                        "name": POD,
                        "image": image.trim(),
                        "imagePullPolicy": "IfNotPresent",
                        "command": ["/bin/sh", "-c", SCRIPT],
                        // Without a request, the writer starves while other pods start, which would count as an outage.
                        "resources": { "requests": { "cpu": "50m" } },
                        "env": [{ "name": "HOST", "value": service }, { "name": "PASSWORD", "valueFrom": password }],
                    }],
                },
            }),
        )?;
        let writer = Self { client, service };
        writer.wait_for_writes()?;
        Ok(writer)
    }

    /// Waits until five more writes are acknowledged.
    pub(super) fn wait_for_writes(&self) -> anyhow::Result<()> {
        let wait =
            Wait::new(format!("writes through {}", self.service), WRITE_TIMEOUT).every(Duration::from_millis(200));
        let before = self.last_acknowledged().unwrap_or(0);
        while self.last_acknowledged().unwrap_or(before) < before + 5 {
            let describe_pod = || self.client.kubectl(&["describe", "pod", POD]).unwrap_or_default();
            wait.retry_blocking()
                .map_err(|timeout| timeout.with_last(describe_pod()))?;
        }
        Ok(())
    }

    /// Runs `action`, and returns the longest time between two acknowledged writes meanwhile, on the node's clock.
    pub(super) fn measure_outage(&self, action: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Duration> {
        let first = self.last_acknowledged()?;
        action()?;
        self.wait_for_writes()?;
        let log = self.client.kubectl(&["logs", POD, "--timestamps"])?;
        let times: Vec<Timestamp> = log
            .lines()
            .filter_map(|line| line.split_once(' '))
            .filter(|(_, number)| number.parse().is_ok_and(|number: u64| number >= first))
            .map(|(time, _)| time.parse())
            .collect::<Result<_, _>>()?;
        let gaps = times.iter().zip(times.iter().skip(1));
        let gaps = gaps.map(|(earlier, later)| later.duration_since(*earlier).unsigned_abs());
        gaps.max().context("the writer's log is empty")
    }

    /// Runs statements on the primary as the application.
    pub(super) fn query(&self, sql: &str) -> anyhow::Result<String> {
        let script = r#"mysql --no-defaults --ssl-mode=REQUIRED --host="$HOST" --user=app --password="$PASSWORD" app \
            --skip-column-names --execute="$0""#;
        self.client.kubectl(&["exec", POD, "--", "/bin/sh", "-c", script, sql])
    }

    /// Logs in to a database of the primary with another account.
    pub(super) fn log_in(&self, user: &str, password: &str, database: &str) -> anyhow::Result<()> {
        let script =
            r#"MYSQL_PWD=$1 mysql --no-defaults --ssl-mode=REQUIRED --host="$HOST" --user="$0" "$2" --execute='DO 0'"#;
        let command = [
            "exec",
            POD,
            "--",
            "/bin/sh",
            "-c",
            script,
            user,
            password.trim_end(),
            database,
        ];
        self.client.kubectl(&command).map(drop)
    }

    /// Starts a client that executes its standard input in one session, and never reconnects.
    pub(super) fn open_session(&self, host: &str) -> anyhow::Result<Child> {
        let script = r#"MYSQL_PWD=$PASSWORD mysql --no-defaults --ssl-mode=REQUIRED --host="$0" --user=app app \
            --skip-column-names --skip-reconnect --unbuffered"#;
        let mut command = self.client.kubectl_command();
        command.args(["exec", "--stdin", POD, "--", "/bin/sh", "-c", script, host]);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("starting kubectl exec")
    }

    /// Checks that every acknowledged write is on the primary, and deletes the writer.
    pub(super) fn verify(&self) -> anyhow::Result<u64> {
        let acknowledged = self.last_acknowledged()?;
        let found = self.query(&format!("SELECT COUNT(*) FROM written WHERE number <= {acknowledged}"))?;
        let found: u64 = found.trim().parse().context("counting the writes")?;
        self.client.kubectl(&["delete", "pod", POD])?;
        if found != acknowledged {
            bail!("{acknowledged} writes were acknowledged, but {found} of them are present");
        }
        Ok(found)
    }

    fn last_acknowledged(&self) -> anyhow::Result<u64> {
        let line = self.client.kubectl(&["logs", POD, "--tail=1"])?;
        line.trim().parse().context("reading the last acknowledged write")
    }
}
