//! Follows `k8s/docs/2-set-up/migration.md` and then `k8s/docs/2-set-up/standby.md`. Two namespaces stand for the two clusters.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bloodraven_server_binaries::files;
use serde_json::json;

use super::{NO_COOLDOWN, Steps};
use crate::cluster::client::Client;
use crate::cluster::maintenance::{GROUP, Group};
use crate::cluster::manual::{Manual, Section};
use crate::cluster::writer::Writer;

const VALUES: Section = Section("1-start/quick-start.md", "2. Install the controllers and a group");
const CHECK: Section = Section("2-set-up/migration.md", "1. Check the source");
const ALLOW: Section = Section("2-set-up/migration.md", "2. Allow the source's host");
const INSTALL: Section = Section("2-set-up/migration.md", "3. Install the group as a standby");
const COPY: Section = Section("2-set-up/migration.md", "4. Copy the data");
const CUT_OVER: Section = Section("2-set-up/migration.md", "5. Cut over");
const ACCOUNT: Section = Section("2-set-up/standby.md", "1. Create the account");
const SEED: Section = Section("2-set-up/standby.md", "2. Install and seed the standby");
const MOVE: Section = Section("2-set-up/standby.md", "Move the primary");
const LOST: Section = Section("2-set-up/standby.md", "If the main cluster is lost");
const RETURN: Section = Section("2-set-up/standby.md", "When it returns");
const SOURCE: &str = "legacy";
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// Starts a server on an empty directory, with a root account that has no password and only its socket.
const SOURCE_SCRIPT: &str = "mysqld --no-defaults --user=root --datadir=/tmp/data --initialize-insecure && \
    exec mysqld --no-defaults --user=root --datadir=/tmp/data --socket=/tmp/mysqld.sock --pid-file=/tmp/mysqld.pid --mysqlx=OFF \
    --secure-file-priv=NULL --skip-name-resolve --gtid-mode=ON --enforce-gtid-consistency=ON --performance-schema=OFF";

/// A forwarded port, by which the test's machine reaches a source.
struct Forward(Child);

impl Steps<'_> {
    pub(super) fn test_standby(&self) -> anyhow::Result<()> {
        let (east, manual) = (self.client, &Manual::open(self.client)?);
        let west = &Client {
            namespace: format!("{}-west", east.namespace),
            ..east.clone()
        };
        manual.set_group_values(&self.images.group_values(self.images.older_mysql.as_ref()));
        manual.set_group_values(&[
            NO_COOLDOWN,
            "mysql.resources.requests.cpu=50m,sidecar.resources.requests.cpu=20m",
        ]);
        manual.set_controller_values(&self.images.controller_values());
        // The guide's upgrade must keep the NATS cluster that `install_controllers` installs.
        manual.set_controller_values(&["highAvailability=true".to_owned()]);
        manual.run_block(VALUES, 0, "")?;
        self.report("the controllers' chart is installed", self.install_controllers(&[]))?;
        self.report(
            "a plain server has moved into a group",
            self.move_in(manual).with_context(|| east.diagnostics()),
        )?;

        let writer = &Writer::start(east, GROUP)?;
        // The chart refuses an upgrade that drops the hosts which the guide has allowed.
        self.install_controllers(&["allNamespaces=true", "mysql.moreAllowedHosts={legacy.example.com}"])?;
        self.report(
            "a standby follows the group",
            add_standby(manual, east, west).with_context(|| west.diagnostics()),
        )?;
        self.report(
            "the primary moved to the standby and back",
            move_there_and_back(manual, east, west),
        )?;
        self.measure(writer, "the standby's head was deleted", || {
            let head = Group(west).primary()?;
            west.kubectl(&["delete", "pod", &format!("mysql-{GROUP}-{head}-0")])?;
            Group(west).wait_for("{.status.activeSite}", |site| !site.is_empty() && site != head)?;
            Group(west).wait_until_ready()
        })?;
        self.report(
            "every acknowledged write is present",
            writer.verify().map(|count| format!(": {count}")),
        )?;
        self.report(
            "the standby took over, and the returning group was seeded from it",
            lose_and_return(manual, east, west),
        )?;
        east.kubectl(&["delete", "namespace", &west.namespace])?;
        // The release no longer knows the Leases from before it managed all namespaces.
        let leases = east.kubectl(&["get", "leases", "-o=name"])?;
        for lease in leases.lines().filter(|lease| lease.ends_with(&east.namespace)) {
            east.kubectl(&["delete", lease])?;
        }
        self.report("everything is uninstalled", self.uninstall())
    }

    fn move_in(&self, manual: &Manual<'_>) -> anyhow::Result<String> {
        let client = self.client;
        let image = self
            .images
            .older_mysql
            .as_ref()
            .context("the test needs the local cluster")?;
        let container = json!({ "name": SOURCE, "image": image, "imagePullPolicy": "Never", "command": ["/bin/sh", "-c", SOURCE_SCRIPT] });
        let pod = json!({ "terminationGracePeriodSeconds": 0, "containers": [container] });
        client.send(
            &["create"],
            &json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": SOURCE }, "spec": pod }),
        )?;
        client.wait_until("the source", START_TIMEOUT, &on_source("SELECT 1"), |answer| {
            !answer.is_empty()
        })?;
        let address = client.kubectl(&["get", "pod", SOURCE, "-o=jsonpath={.status.podIP}"])?;

        let password = bloodraven_lab::Credentials::random()?.app.password;
        files::write_private(&manual.directory().join("follower-password"), password.as_bytes())?;
        client.kubectl(&on_source(&manual.read(CHECK, "sql")?.concat().replace('…', &password)))?;
        let forward = Forward::start(client, manual, SOURCE)?;
        manual.run(CHECK)?;
        drop(forward);
        manual.replace("legacy.example.com", address);
        manual.merge_controller_values(ALLOW)?;
        manual.run(ALLOW)?;
        manual.with_group_values(&[], || {
            manual.merge_values(INSTALL)?;
            manual.run(INSTALL)
        })?;
        let template = r#"-o=go-template={{index .data "app-password" | base64decode}}"#;
        let password = client.kubectl(&["get", "secret", &format!("mysql-{GROUP}-accounts"), template])?;
        client.kubectl(&on_source(&format!(
            "CREATE SCHEMA app; CREATE USER app IDENTIFIED BY '{password}'; GRANT ALL ON app.* TO app; \
             CREATE TABLE app.moved (n INT PRIMARY KEY); INSERT INTO app.moved VALUES (1)"
        )))?;
        // `doctor` reads the status, which shows a sidecar as starting until its next poll.
        Group(client).wait_for("{.status.sites[*].sidecarProblem}", |problems| {
            problems.trim().is_empty()
        })?;
        let forward = Forward::start(client, manual, SOURCE)?;
        manual.run(COPY)?;
        drop(forward);

        manual.run_block(CUT_OVER, 0, "")?;
        client.kubectl(&on_source(&format!(
            "INSERT INTO app.moved VALUES (2); {}",
            manual.read(CUT_OVER, "sql")?.concat()
        )))?;
        manual.run_block(CUT_OVER, 1, "")?;
        client.kubectl(&["delete", "pod", SOURCE])?;
        client.kubectl(&["delete", "secret", &format!("mysql-{GROUP}-source")])?;
        self.report(
            "the source is removed from the values",
            super::guides::upgrade_group(manual).map(|_| String::new()),
        )?;
        Group(client).wait_until_ready().map(|()| String::new())
    }
}

fn add_standby(manual: &Manual<'_>, east: &Client, west: &Client) -> anyhow::Result<String> {
    west.kubectl(&["create", "namespace", &west.namespace])?;
    let names = east.kubectl(&[
        "config",
        "view",
        "--minify",
        "-o=jsonpath=--cluster={.clusters[0].name} --user={.users[0].name}",
    ])?;
    for (context, host, client) in [
        ("east", "orders.east.example.com", east),
        ("west", "orders.west.example.com", west),
    ] {
        manual.remember(&format!(
            "kubectl config set-context {context} {names} --namespace={} > /dev/null",
            client.namespace
        ));
        manual.replace(host, format!("mysql-{GROUP}-primary.{}.svc", client.namespace));
    }
    // Of two such flags, Helm uses the last.
    manual.replace(
        "--values west-values.yaml",
        format!("--values west-values.yaml --namespace={}", west.namespace),
    );
    let function = manual.read(ACCOUNT, "sh")?.concat();
    manual.remember(
        function
            .lines()
            .find(|line| line.starts_with("secret()"))
            .context("the guide defines no function")?,
    );
    manual.run(ACCOUNT)?;
    let _forward = Forward::start(east, manual, &format!("service/mysql-{GROUP}-primary"))?;
    manual.with_group_values(&[&format!("controllers.namespace={}", east.namespace)], || {
        manual.run(SEED)
    })?;
    let template = "-o=jsonpath={.status.source.state}";
    west.kubectl(&["get", "mysqlfailovergroup", GROUP, template])
        .map(|state| format!(": {state}"))
}

fn move_there_and_back(manual: &Manual<'_>, east: &Client, west: &Client) -> anyhow::Result<String> {
    for (block, to) in [west, east].into_iter().enumerate() {
        let output = manual.run_block(MOVE, block, "")?;
        ensure!(
            output.contains("follows"),
            "the former main group does not follow: {output}{}",
            east.diagnostics()
        );
        Group(to).wait_until_ready()?;
    }
    Ok(String::new())
}

fn lose_and_return(manual: &Manual<'_>, east: &Client, west: &Client) -> anyhow::Result<String> {
    let scale = |replicas| {
        east.kubectl(&[
            "scale",
            "statefulset",
            "--selector=app.kubernetes.io/name=mysql",
            replicas,
        ])
    };
    scale("--replicas=0")?;
    east.wait_until(
        "the servers to stop",
        START_TIMEOUT,
        &["get", "pods", "--selector=app.kubernetes.io/name=mysql", "-o=name"],
        str::is_empty,
    )?;
    manual.run(LOST)?;
    scale("--replicas=1")?;
    Group(east).wait_until_ready()?;
    query(east, "INSERT INTO app.moved VALUES (4)")?;
    manual.run_block(RETURN, 0, "")?;
    Group(east).wait_for("{.status.source.state}", |state| state == "Diverged")?;
    let _forward = Forward::start(west, manual, &format!("service/mysql-{GROUP}-primary"))?;
    manual.run_block(RETURN, 1, "")?;
    let sum = query(east, "SELECT SUM(n) FROM app.moved")?;
    ensure!(sum.trim() == "3", "the rows add up to {sum} instead of 3");
    Ok(String::new())
}

/// Runs a statement as root on the primary or the head.
fn query(client: &Client, sql: &str) -> anyhow::Result<String> {
    let script = r#"MYSQL_PWD=$(cat /etc/mysql-accounts/root-password) mysql --no-defaults --user=root --socket=/run/mysqld/mysqld.sock -Ne "$0""#;
    let pod = format!("mysql-{GROUP}-{}-0", Group(client).primary()?);
    client.kubectl(&["exec", &pod, "--container=mysql", "--", "/bin/sh", "-c", script, sql])
}

const fn on_source(sql: &str) -> [&str; 9] {
    [
        "exec",
        SOURCE,
        "--",
        "mysql",
        "--no-defaults",
        "--user=root",
        "--socket=/tmp/mysqld.sock",
        "--execute",
        sql,
    ]
}

impl Forward {
    /// Forwards a port, and lets the manual's commands use it.
    fn start(client: &Client, manual: &Manual<'_>, target: &str) -> anyhow::Result<Self> {
        let mut command = client.kubectl_command();
        command.args(["port-forward", "--address=127.0.0.1", target, ":3306"]);
        let mut forward = Self(
            command
                .stdout(Stdio::piped())
                .spawn()
                .context("starting kubectl port-forward")?,
        );
        let mut line = String::new();
        BufReader::new(forward.0.stdout.as_mut().context("kubectl has no output")?).read_line(&mut line)?;
        let address = line
            .split(' ')
            .nth(2)
            .with_context(|| format!("cannot forward a port to {target}"))?;
        manual.replace("legacy.example.com", address.to_owned());
        manual.replace("seed orders", format!("seed orders --source-address={address}"));
        Ok(forward)
    }
}

impl Drop for Forward {
    fn drop(&mut self) {
        // It has exited already if its pod is gone.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
