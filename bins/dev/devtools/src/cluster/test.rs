//! Tests the lifecycle of both charts as an administrator uses them, from installation to removal.

mod cache;
mod chores;
mod encryption;
mod guides;
mod manners;
mod restore;
mod standby;

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bloodraven_tasks::cli::ClusterTest;
use bloodraven_tasks::heartbeat::Heartbeat;
use serde_json::json;

use super::client::{Client, capture_stdout};
use super::images::Images;
use super::maintenance::{GROUP, Group};
use super::manual::Manual;
use super::secrets;
use super::writer::Writer;

const CONTROLLERS: &str = "bloodraven";
const CRD_NAME: &str = "mysqlfailovergroups.shipstream.io";
/// The value that lets a rollout fail over right after an earlier failover.
const NO_COOLDOWN: &str = "spec.failoverCooldown=0s";
/// The value that adds the proxies. The rollout after it creates their account.
const WITH_PROXY: &str = "proxy.enabled=true";
const WITH_POLICIES: &str = "networkPolicies.enabled=true";
/// Changes the servers' memory and adds the account of `verify`, and lets a hook restart the servers for both.
const WITH_ROLLOUT: [&str; 3] = [
    "rollout.afterUpgrade=true",
    "verify.schedule=@yearly",
    "mysql.resources.limits.memory=1536Mi",
];
/// Makes commits wait while no replica is connected, so that a killed primary has a tail to rewind.
const WITH_FLOOR: [&str; 2] = ["spec.durability=SemiSync", "spec.replication.rejoin=Automatic"];
/// How long to wait for deleted objects to disappear.
const DELETION_TIMEOUT: Duration = Duration::from_secs(120);
const JOB_TIMEOUT: Duration = Duration::from_secs(300);
/// The kinds that the charts keep on purpose, as their notes say, so that the data can be reused.
const RETAINED_KINDS: &str = "persistentvolumeclaims,secrets";
/// Objects that every namespace has, and the Leases that record the last writer and the sites' problems, which are kept with the data.
const EXPECTED_LEFTOVERS: [&str; 4] = [
    "configmap/kube-root-ca.crt",
    "serviceaccount/default",
    "lease.coordination.k8s.io/mysql-orders-writer",
    "lease.coordination.k8s.io/mysql-orders-problems",
];

/// Runs the test, and prints the elapsed time after each step.
pub(super) fn run(client: &Client, images: &Images, options: &ClusterTest) -> anyhow::Result<()> {
    let _heartbeat = Heartbeat::begin("testing the charts");
    let exists = |kind, name| {
        anyhow::Ok(
            !client
                .kubectl(&["get", kind, name, "--ignore-not-found", "-o=name"])?
                .is_empty(),
        )
    };
    let namespace = &client.namespace;
    if exists("namespace", namespace)? {
        bail!(
            "the namespace {namespace} exists, and the test would delete it with all its volumes; \
             if it is left over from an earlier test, run: kubectl delete namespace {namespace}"
        );
    }
    // A group of an earlier release must keep its manual rollouts without any value.
    let has_defaults = options.upgrade_from.is_some() || options.rejoin || options.chores || options.secrets;
    let images = &Images {
        is_rolled_out_by_hand: !has_defaults,
        ..images.clone()
    };
    let steps = Steps {
        client,
        images,
        had_definition: exists("crd", CRD_NAME)?,
        started: Instant::now(),
    };
    match &options.upgrade_from {
        None if options.rejoin => steps.test_rejoin(),
        None if options.restore => steps.test_restore(),
        None if options.encryption => steps.test_encryption(&options.name),
        None if options.cache => steps.test_cache(),
        None if options.standby => steps.test_standby(),
        None if options.chores => steps.test_chores(),
        None if options.secrets => steps.test_rendered_installation(),
        None => steps.test_guides(),
        Some(checkout) if options.secrets => steps.test_upgrade_with_own_secrets(checkout),
        Some(checkout) => steps.test_upgraded_group(&steps.test_upgrade(checkout)?),
    }
}

fn check_proxy(writer: &Writer<'_>, group: Group<'_>) -> anyhow::Result<String> {
    let proxy = format!("mysql-{GROUP}-proxy");
    group
        .0
        .kubectl(&["rollout", "status", "deployment", &proxy, "--timeout=3m"])?;
    let mut session = writer.open_session(&proxy)?;
    let mut input = session.stdin.take().context("writing to the client")?;
    let mut rows = BufReader::new(session.stdout.take().context("reading from the client")?).lines();
    let mut select = |sql: &str| {
        writeln!(input, "{sql};")?;
        anyhow::Ok(rows.next().context("the session has ended")??)
    };
    select("SET @first = @@server_id; SELECT 1")?;
    capture_stdout(&mut group.0.plugin(&["promote", GROUP, "--wait"]))?;
    let has_moved = select("SELECT @first <> @@server_id")?;
    drop(input);
    session.wait()?;
    if has_moved != "1" {
        bail!("the session did not move to the new primary with its variable: {has_moved}");
    }
    group.wait_until_ready().map(|()| String::new())
}

/// Runs the CronJob `<name>-<group>` once.
fn run_cron_job(client: &Client, name: &str) -> anyhow::Result<String> {
    client.kubectl(&["create", "job", name, &format!("--from=cronjob/{name}-{GROUP}")])?;
    let conditions = ["get", "job", name, "-o=jsonpath={.status.conditions[*].type}"];
    let end = client.wait_until(name, JOB_TIMEOUT, &conditions, |found| {
        found.contains("Complete") || found.contains("Failed")
    })?;
    if !end.contains("Complete") {
        bail!("the Job failed: {}", client.kubectl(&["logs", &format!("job/{name}")])?);
    }
    client.kubectl(&["delete", "job", name]).map(|_| String::new())
}

fn check_version(writer: &Writer<'_>) -> anyhow::Result<String> {
    let version = writer.query("SELECT VERSION()")?;
    if version.starts_with("8.") {
        bail!("the primary still runs MySQL {version} after the rollout");
    }
    Ok(format!(" {}", version.trim()))
}

/// Checks the settings that follow the memory limit of `WITH_ROLLOUT`.
fn check_sizes(writer: &Writer<'_>) -> anyhow::Result<()> {
    let sizes =
        writer.query("SELECT @@innodb_buffer_pool_size >> 20, @@innodb_redo_log_capacity >> 20, @@max_connections")?;
    if sizes.trim() != "768\t384\t384" {
        bail!(
            "the primary's buffer pool, redo log and connection limit are {sizes:?}, expected 768 MiB, 384 MiB and 384"
        );
    }
    Ok(())
}

struct Steps<'a> {
    client: &'a Client,
    images: &'a Images,
    /// Whether the CRD existed before the test.
    had_definition: bool,
    started: Instant,
}

impl<'a> Steps<'a> {
    fn report(&self, what: &str, outcome: anyhow::Result<String>) -> anyhow::Result<()> {
        let detail = outcome.with_context(|| format!("testing that {what}"))?;
        println!("{:>6.1} s  {what}{detail}", self.started.elapsed().as_secs_f64());
        Ok(())
    }

    fn measure(
        &self,
        writer: &Writer<'_>,
        what: &str,
        action: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let outage = writer.measure_outage(action);
        self.report(
            what,
            outage.map(|outage| format!("; the longest write outage was {:.2} s", outage.as_secs_f64())),
        )
    }

    /// Operates a group that an earlier release has installed, and uninstalls everything.
    fn test_upgraded_group(&self, writer: &Writer<'_>) -> anyhow::Result<()> {
        let group = Group(self.client);
        self.report(
            "a session survived a failover behind the proxy",
            check_proxy(writer, group),
        )?;
        self.measure(writer, "a rotated password survived a restart", || {
            secrets::rotate_password(self.client)
        })?;
        self.measure(writer, "an upgrade rolled itself out", || {
            self.upgrade_with_hook(writer)
        })?;
        self.report(
            "the scheduled comparison finds equal sites",
            run_cron_job(self.client, "verify"),
        )?;
        group.wait_until_protected()?;
        self.measure(writer, "a killed primary was replaced", || group.kill_primary())?;
        self.finish(writer)
    }

    /// Installs an earlier release with backups, upgrades it with the same values, and then follows the advice of `doctor`.
    fn test_upgrade(&self, checkout: &Path) -> anyhow::Result<Writer<'a>> {
        let mysql = self.images.mysql.as_ref();
        let earlier = Steps {
            client: &self.client.with_charts_of(checkout),
            images: &Images {
                bloodraven: self.images.older_bloodraven.clone(),
                ..self.images.clone()
            },
            ..*self
        };
        earlier.install_controllers(&[])?;
        let bucket = self.images.s3.as_ref().map(|_| earlier.start_bucket()).transpose()?;
        let access = bucket
            .as_ref()
            .map(|bucket| bucket.grant_access(self.client))
            .transpose()?;
        let mut values = vec![NO_COOLDOWN];
        match &access {
            Some(access) => values.extend([restore::ENABLED, restore::TEST_VALUES, access]),
            None => println!("skipped: backups, because only the local cluster has an S3 server"),
        }
        self.report(
            "the earlier release is installed",
            earlier.install_group(mysql, &values),
        )?;
        let (writer, group) = (Writer::start(self.client, GROUP)?, Group(self.client));
        if bucket.is_some() {
            self.measure(&writer, "the earlier archiver took a backup", || {
                group.wait_for_automatic_backup()
            })?;
        }
        self.measure(&writer, "both releases are upgraded", || {
            self.install_controllers(&[])?;
            self.install_group(mysql, &values).map(drop)
        })?;
        self.measure(&writer, "a rollout that was killed at each step completed", || {
            group.roll_out()
        })?;
        let roles = group.field("{.spec.sites[*].role}")?;
        ensure!(
            roles.ends_with("DisasterRecovery"),
            "the upgrade changed the roles to {roles}"
        );
        self.leave_async(&Manual::open(self.client)?, &writer)?;
        if bucket.is_some() {
            self.measure(&writer, "the earlier backup and all later logs were verified", || {
                group.wait_until_archived()?;
                run_cron_job(self.client, "request-verification").map(drop)
            })?;
        }
        self.measure(&writer, "the installation is hardened", || {
            self.install_controllers(&["nats.tls=true", "mysql.requireGroupMark=true", WITH_POLICIES])?;
            self.client
                .kubectl(&["delete", "pod", "--selector=app.kubernetes.io/component=nats"])?;
            self.install_group(
                mysql,
                &[
                    NO_COOLDOWN,
                    WITH_PROXY,
                    "isolation.accounts=true",
                    WITH_POLICIES,
                    restore::DISABLED,
                ],
            )?;
            secrets::require_tls(self.client)?;
            group.roll_out()
        })?;
        // The last values have no backups.
        if let Some(bucket) = bucket {
            let archiving = "{.status.conditions[?(@.type=='Archiving')].status}";
            group.wait_for(archiving, |status| status != "True")?;
            capture_stdout(&mut self.client.plugin(&["backup", GROUP, "--forget"]))?;
            bucket.remove()?;
        }
        self.report("doctor finds no problem", group.inspect_as_root())?;
        Ok(writer)
    }

    fn install_controllers(&self, more: &[&str]) -> anyhow::Result<String> {
        let mut values = self.images.controller_values();
        values.extend(more.iter().map(|value| (*value).to_owned()));
        self.client.install(CONTROLLERS, "bloodraven", &values)?;
        Ok(String::new())
    }

    fn install_group(&self, mysql: Option<&String>, more: &[&str]) -> anyhow::Result<String> {
        let mut values = self.images.group_values(mysql);
        values.extend(more.iter().map(|value| (*value).to_owned()));
        self.client.install(GROUP, "mysql-group", &values)?;
        let group = Group(self.client);
        group.wait_until_ready()?;
        let own = format!("--selector=app.kubernetes.io/instance={CONTROLLERS}");
        let wait = ["rollout", "status", "deployment", &own, "--timeout=5m"];
        self.client.kubectl(&wait).with_context(|| self.client.diagnostics())?;
        Ok(format!(", {} is writable", group.primary()?))
    }

    fn upgrade_with_hook(&self, writer: &Writer<'_>) -> anyhow::Result<()> {
        let changes = [&[NO_COOLDOWN, WITH_PROXY][..], &WITH_ROLLOUT].concat();
        self.install_group(self.images.mysql.as_ref(), &changes)
            .with_context(|| self.client.diagnostics())?;
        check_sizes(writer)
    }

    fn test_restore(&self) -> anyhow::Result<()> {
        self.report("the controllers' chart is installed", self.install_controllers(&[]))?;
        self.report(
            "the group is Ready",
            self.install_group(self.images.mysql.as_ref(), &[]),
        )?;
        self.back_up_and_restore(&Writer::start(self.client, GROUP)?)
    }

    /// Tests that a group restores its own redundancy.
    fn test_rejoin(&self) -> anyhow::Result<()> {
        self.report("the controllers' chart is installed", self.install_controllers(&[]))?;
        self.report(
            "the group is Ready",
            self.install_group(self.images.mysql.as_ref(), &WITH_FLOOR),
        )?;
        let (writer, group) = (Writer::start(self.client, GROUP)?, Group(self.client));
        group.wait_until_protected()?;
        self.measure(&writer, "a killed primary was rewound", || group.rewind_primary())?;
        group.patch(&json!({ "spec": { "durability": null, "replication": { "rejoin": null } } }))?;
        self.test_membership(&writer)?;
        self.test_two_sites(&writer)?;
        self.report("doctor finds no problem", group.inspect_as_root())?;
        self.finish(&writer)
    }

    /// Replaces two volumes, adds a site and retires one, all after the binary logs were purged.
    fn test_membership(&self, writer: &Writer<'_>) -> anyhow::Result<()> {
        let group = Group(self.client);
        group.purge_binary_logs()?;
        self.measure(writer, "a replica's new volume was cloned", || {
            group.replace_volume(&group.replica()?)
        })?;
        self.measure(writer, "the primary's new volume was cloned", || {
            group.replace_volume(&group.primary()?)
        })?;
        let retired = group.replica()?;
        self.measure(writer, "a fourth site was cloned", || {
            self.install_sites(&["iad", "pdx", "ord", "fra"])?;
            group.wait_until_cloned("fra")
        })?;
        self.measure(writer, "a site could be removed only after it was retired", || {
            self.remove_site(&retired)
        })
    }

    /// Shrinks a group of three sites to two, and loses its primary in both ways.
    fn test_two_sites(&self, writer: &Writer<'_>) -> anyhow::Result<()> {
        let group = Group(self.client);
        self.measure(writer, "two sites are left", || self.remove_site(&group.replica()?))?;
        self.measure(writer, "the primary of two sites was evicted", || group.evict_primary())?;
        group.wait_until_protected()?;
        self.measure(writer, "the primary of two sites was killed", || group.kill_primary())?;
        group.wait_until_protected()
    }

    fn remove_site(&self, site: &str) -> anyhow::Result<()> {
        let group = Group(self.client);
        let sites = group.field("{.spec.sites[*].name}")?;
        let others: Vec<&str> = sites.split_whitespace().filter(|other| *other != site).collect();
        match self.install_sites(&others) {
            Err(error) if error.to_string().contains("nothing was changed") => {}
            other => bail!("the chart did not refuse to remove a site that is in service: {other:?}"),
        }
        capture_stdout(&mut self.client.plugin(&["retire", GROUP, site]))?;
        self.install_sites(&others)?;
        group
            .wait_for("{.status.sites[*].name}", |sites| sites == others.join(" "))
            .map(drop)
    }

    /// Upgrades the group with these sites, and otherwise the defaults.
    fn install_sites(&self, names: &[&str]) -> anyhow::Result<String> {
        let sites = names.iter().enumerate();
        let sites: Vec<_> = sites
            .map(|(index, name)| format!("sites[{index}].name={name}"))
            .collect();
        self.install_group(self.images.mysql.as_ref(), &[&sites.join(",")])
    }

    fn finish(&self, writer: &Writer<'_>) -> anyhow::Result<()> {
        self.report(
            "every acknowledged write is present",
            writer.verify().map(|count| format!(": {count}")),
        )?;
        self.report("no log has a secret", secrets::check_logs(self.client))?;
        self.report("a user who deletes the group is warned", self.check_delete_warning())?;
        self.report("everything is uninstalled", self.uninstall())
    }

    /// Checks that deleting the group returns a warning. API servers before 1.30 lack the required admission policy
    /// API.
    fn check_delete_warning(&self) -> anyhow::Result<String> {
        let policies = ["api-resources", "--api-group=admissionregistration.k8s.io", "-o=name"];
        if !self.client.kubectl(&policies)?.contains("validatingadmissionpolicies") {
            return Ok(": not supported by this Kubernetes version".to_owned());
        }
        let delete = ["delete", "mysqlfailovergroup", GROUP, "--dry-run=server"];
        let warning_text = self.client.warnings(&delete)?;
        if !warning_text.contains("will no longer fail over") {
            bail!("expected a deletion warning, but the API server returned {warning_text:?}");
        }
        Ok(String::new())
    }

    /// Uninstalls both charts, checks that only the objects kept with the data remain, and deletes those.
    fn uninstall(&self) -> anyhow::Result<String> {
        self.client.uninstall(GROUP)?;
        self.client.uninstall(CONTROLLERS)?;
        let left = self.client.wait_until(
            "pod deletion",
            DELETION_TIMEOUT,
            &["get", "pods", "-o=name"],
            str::is_empty,
        );
        left?;
        let kinds = self
            .client
            .kubectl(&["api-resources", "--verbs=list,delete", "--namespaced", "-o=name"])?;
        let ours = |kind: &&str| {
            !["events", "events.events.k8s.io"].contains(kind) && !RETAINED_KINDS.split(',').any(|kept| kept == *kind)
        };
        let kinds: Vec<&str> = kinds.lines().filter(ours).collect();
        let left = self
            .client
            .kubectl(&["get", &kinds.join(","), "-o=name", "--ignore-not-found"])?;
        let left: Vec<&str> = left
            .lines()
            .filter(|object| !EXPECTED_LEFTOVERS.contains(object))
            .collect();
        if !left.is_empty() {
            bail!("objects remain after uninstalling: {}", left.join(", "));
        }
        self.client.kubectl(&["delete", RETAINED_KINDS, "--all"])?;
        self.client.kubectl(&["delete", "namespace", &self.client.namespace])?;
        // Deleting the CRD would delete the groups in all namespaces.
        let others = self.client.kubectl(&["get", CRD_NAME, "--all-namespaces", "-o=name"])?;
        if self.had_definition || !others.is_empty() {
            return Ok(", except for the CRD, which existed before the test or is still in use".to_owned());
        }
        self.client.kubectl(&["delete", "crd", CRD_NAME])?;
        Ok(String::new())
    }
}
