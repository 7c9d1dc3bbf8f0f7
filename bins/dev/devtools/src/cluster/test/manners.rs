//! Installs the charts in other manners than a plain `helm install`.

use std::path::Path;

use anyhow::ensure;
use bloodraven_lab::random_hex;

use super::chores::{ADD, check_setting, check_top, check_volumes, without_restart};
use super::guides::{SETTING, VOLUMES};
use super::{CONTROLLERS, CRD_NAME, NO_COOLDOWN, Steps, WITH_PROXY, WITH_ROLLOUT, check_sizes};
use crate::cluster::images::Images;
use crate::cluster::maintenance::{GROUP, Group};
use crate::cluster::manual::Manual;
use crate::cluster::writer::Writer;

const SECRETS: &str = "-o=jsonpath={range .items[*]}{.metadata.name} {.data}{'\\n'}{end}";
/// The Secrets that release 0.4.0 told Argo CD's users to create, with their keys.
const OWN_SECRETS: [(&str, &str); 3] = [
    ("shared", "password replication-password"),
    (
        "nats",
        "routes-password admission dragonfly-promoter fencer lag-watcher promoter publisher status-writer topology-manager kubectl-bloodraven",
    ),
    ("mysql-orders-accounts", "root-password fence-password app-password"),
];

impl Steps<'_> {
    /// Compares an installation by Helm with one that is rendered without the cluster and applied twice.
    pub(super) fn test_rendered_installation(&self) -> anyhow::Result<()> {
        let (client, group, mysql) = (self.client, Group(self.client), self.images.mysql.as_ref());
        self.install_controllers(&[])?;
        self.report(
            "Helm installed a group",
            self.install_group(mysql, &[NO_COOLDOWN, WITH_PROXY]),
        )?;
        let expected = self.settled_report()?;
        self.report("everything is uninstalled", self.uninstall())?;

        client.kubectl(&["create", "namespace", &client.namespace])?;
        let sync = |more: &[&str]| {
            client.render_and_apply(CONTROLLERS, "bloodraven", &self.images.controller_values())?;
            client.kubectl(&["wait", "--for=condition=Established", "crd", CRD_NAME])?;
            let mut values = self.images.group_values(mysql);
            values.extend(
                [NO_COOLDOWN, WITH_PROXY]
                    .iter()
                    .chain(more)
                    .map(|value| (*value).to_owned()),
            );
            client.render_and_apply(GROUP, "mysql-group", &values)?;
            group.wait_until_ready()
        };
        self.report("the rendered charts are applied", sync(&[]).map(|()| String::new()))?;
        let (secrets, writer) = (
            client.kubectl(&["get", "secrets", SECRETS])?,
            Writer::start(client, GROUP)?,
        );
        group.wait_until_protected()?;
        self.measure(&writer, "they are rendered and applied again", || sync(&[]))?;
        ensure!(
            client.kubectl(&["get", "secrets", SECRETS])? == secrets,
            "a Secret has changed"
        );
        let report = self.settled_report()?;
        ensure!(
            report == expected,
            "doctor reports\n{report}\nbut after helm install\n{expected}"
        );
        self.report("doctor has the same result", Ok(format!(":\n{report}")))?;
        self.with_proxy_session(&writer, || self.sync_chores(&writer, sync))?;
        self.measure(&writer, "the primary's pod was evicted", || group.evict_primary())?;
        self.report(
            "every acknowledged write is present",
            writer.verify().map(|count| format!(": {count}")),
        )?;
        client.kubectl(&["delete", "namespace", &client.namespace]).map(drop)
    }

    /// Does each chore with the values of the manual's pages. `sync` renders and applies both charts.
    fn sync_chores(&self, writer: &Writer<'_>, sync: impl Fn(&[&str]) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let manual = &Manual::open(self.client)?;
        let [setting, volumes, account] = [SETTING, VOLUMES, ADD].map(|section| manual.write_values(section, "group"));
        let (setting, volumes, account) = (setting?, volumes?, account?);
        self.measure(
            writer,
            "a sync changed a setting and grew the volumes, without a restart",
            || {
                without_restart(self.client, || sync(&[&setting, &volumes]))?;
                check_setting(writer)?;
                check_volumes(self.client)
            },
        )?;
        let [.., memory] = WITH_ROLLOUT;
        let all = [&setting, &volumes, &account, memory];
        self.measure(writer, "a sync changed the memory and added an account", || {
            manual.run_block(ADD, 0, "")?;
            sync(&all)?;
            check_sizes(writer)
        })?;
        self.rotate_declared_password(manual, writer)?;
        self.rotate_own_passwords(manual, writer, "a sync", || sync(&all))?;
        self.report("top shows every site", check_top(manual))?;
        Group(self.client).wait_until_protected()
    }

    fn settled_report(&self) -> anyhow::Result<String> {
        let group = Group(self.client);
        group.wait_until_protected()?;
        group.wait_for("{.status.conditions[?(@.type=='SitesSpread')].status}", |status| {
            !status.is_empty()
        })?;
        self.client.kubectl(&[
            "wait",
            "--for=condition=Ready",
            "pods",
            "--selector=app.kubernetes.io/name=mysql",
            "--timeout=3m",
        ])?;
        let (is_clean, report) = group.run_as_root("doctor")?;
        ensure!(is_clean, "doctor failed: {report}");
        Ok(report)
    }

    /// Upgrades an earlier release that has Secrets of its own, and so lacks the protections that `doctor` must then name.
    pub(super) fn test_upgrade_with_own_secrets(&self, checkout: &Path) -> anyhow::Result<()> {
        let (client, group, mysql) = (self.client, Group(self.client), self.images.mysql.as_ref());
        client.kubectl(&["create", "namespace", &client.namespace])?;
        for (name, keys) in OWN_SECRETS {
            let mut command = ["create", "secret", "generic", name].map(str::to_owned).to_vec();
            for key in keys.split(' ') {
                command.push(format!("--from-literal={key}={}", random_hex(16)?));
            }
            client.kubectl(&Vec::from_iter(command.iter().map(String::as_str)))?;
        }
        let install = |steps: &Steps<'_>| {
            steps.install_controllers(&["mysql.existingSecret=shared", "nats.existingSecret=nats"])?;
            steps.install_group(
                mysql,
                &[
                    NO_COOLDOWN,
                    "accounts.existingSecret=mysql-orders-accounts",
                    "controllers.mysqlSecret=shared",
                ],
            )
        };
        let earlier = Steps {
            client: &client.with_charts_of(checkout),
            images: &Images {
                bloodraven: self.images.older_bloodraven.clone(),
                ..self.images.clone()
            },
            ..*self
        };
        self.report("the earlier release is installed", install(&earlier))?;
        let writer = Writer::start(client, GROUP)?;
        self.measure(&writer, "both releases are upgraded", || install(self).map(drop))?;
        self.measure(&writer, "the rollout completed", || group.roll_out())?;
        let (_, report) = group.run_as_root("doctor")?;
        for step in [
            "nats.tls",
            "mysql.requireGroupMark",
            "isolation.accounts",
            "networkPolicies.enabled",
            "REQUIRE SSL",
        ] {
            ensure!(report.contains(step), "doctor does not name {step}: {report}");
        }
        self.finish(&writer)
    }
}
