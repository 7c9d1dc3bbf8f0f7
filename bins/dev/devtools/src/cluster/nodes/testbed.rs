//! Both charts on three nodes, with each site and each NATS server on a node of its own.
//!
//! Every controller has one pod on each of the first two nodes, and the proxies are on the third. Each experiment starts with the
//! primary on one of the first two, so that a controller's leader can be placed with the primary or apart from it.

use std::time::Duration;

use anyhow::{Context, ensure};
use bloodraven_types::enums::Durability;
use serde_json::json;

use crate::cluster::client::{Client, capture_stdout};
use crate::cluster::images::Images;
use crate::cluster::local::{Cluster, Machine};
use crate::cluster::maintenance::{GROUP, Group};

pub(super) const CONTROLLERS: &str = "bloodraven";
/// Each site's name, its node, and what else runs there.
const SITES: [[&str; 3]; 3] = [
    ["iad", "node-1", "controllers"],
    ["pdx", "node-2", "controllers"],
    ["ord", "node-3", "proxies"],
];
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);

/// An installed group.
pub(crate) struct Testbed<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) client: &'a Client,
    pub(super) group: Group<'a>,
    images: &'a Images,
    own_values: &'a [&'a str],
}

impl<'a> Testbed<'a> {
    /// Installs both charts, with the MySQL version that they deploy, unless an earlier run has.
    pub(crate) fn install(
        cluster: &'a Cluster,
        client: &'a Client,
        images: &'a Images,
        own_values: &'a [&'a str],
    ) -> anyhow::Result<Self> {
        ensure!(
            cluster.nodes.len() == SITES.len(),
            "the cluster needs three nodes: start it with --nodes 3"
        );
        let bed = Self {
            cluster,
            client,
            group: Group(client),
            images,
            own_values,
        };
        if bed.group.field("{.metadata.name}").is_ok() {
            return Ok(bed);
        }
        for [name, node, runs] in SITES {
            client.kubectl(&[
                "label",
                "--overwrite",
                "node",
                node,
                &format!("site={name}"),
                &format!("runs={runs}"),
                "nats=yes",
            ])?;
        }
        bed.install_controllers()?;
        bed.install_group(SITES.len())?;
        bed.wait_until_settled()?;
        bed.switch_primary()
            .context("a new group must not be in its cooldown")?;
        Ok(bed)
    }

    /// Installs or upgrades the group, with this many sites.
    pub(super) fn install_group(&self, sites: usize) -> anyhow::Result<()> {
        let mut values = self.images.group_values(self.images.older_mysql.as_ref());
        for (index, [name, ..]) in SITES.iter().take(sites).enumerate() {
            let fields = [
                ("name", *name),
                ("nodeSelector.site", name),
                ("role", "PrimaryCandidate"),
            ];
            values.extend(fields.map(|(key, value)| format!("sites[{index}].{key}={value}")));
        }
        let more = ["proxy.enabled=true", "proxy.nodeSelector.runs=proxies"];
        values.extend(more.iter().chain(self.own_values).map(|value| (*value).to_owned()));
        self.client.install(GROUP, "mysql-group", &values)
    }

    pub(super) fn install_controllers(&self) -> anyhow::Result<()> {
        let mut values = self.images.controller_values();
        values.extend(
            [
                "antiAffinity=required",
                "nodeSelector.runs=controllers",
                "nats.nodeSelector.nats=yes",
            ]
            .map(str::to_owned),
        );
        self.client.install(CONTROLLERS, "bloodraven", &values)
    }

    /// Sets the durability, where `None` is the default, and moves the primary off the proxies' node.
    pub(super) fn configure(&self, durability: Option<Durability>, cooldown: &str) -> anyhow::Result<()> {
        self.group
            .patch(&json!({ "spec": { "durability": durability, "failoverCooldown": cooldown } }))?;
        self.wait_until_settled()?;
        if self.group.primary()? == "ord" {
            self.switch_primary()?;
        }
        Ok(())
    }

    /// The primary's site and node.
    pub(super) fn primary(&self) -> anyhow::Result<(String, &'a Machine)> {
        let primary = self.group.primary()?;
        let [_, node, _] = SITES
            .iter()
            .find(|[site, ..]| *site == primary)
            .context("the primary is not a known site")?;
        Ok((primary, self.cluster.node(node)?))
    }

    /// Runs a planned failover to another of the controllers' nodes.
    pub(super) fn switch_primary(&self) -> anyhow::Result<()> {
        let source = self.group.primary()?;
        let target = if source == "iad" { "pdx" } else { "iad" };
        capture_stdout(&mut self.client.plugin(&["promote", GROUP, target, "--wait"]))?;
        self.wait_until_replaced(&source)?;
        self.wait_until_settled()
    }

    pub(super) fn wait_until_replaced(&self, primary: &str) -> anyhow::Result<()> {
        self.group
            .wait_for("{.status.activeSite}", |site| !site.is_empty() && site != primary)
            .map(drop)
    }

    /// Deletes the leaders on other nodes, so that their standbys on this one take over.
    pub(super) fn gather_leaders(&self, node: &Machine) -> anyhow::Result<()> {
        let leaders = self.leaders_outside(node)?;
        if leaders.is_empty() {
            return Ok(());
        }
        capture_stdout(self.client.kubectl_command().args(["delete", "pod"]).args(leaders))?;
        self.wait_until_settled()
    }

    /// The leading pods that do not run on this node.
    pub(super) fn leaders_outside(&self, node: &Machine) -> anyhow::Result<Vec<String>> {
        let holders = self
            .client
            .kubectl(&["get", "leases", "-o=jsonpath={.items[*].spec.holderIdentity}"])?;
        let elsewhere = format!("--field-selector=spec.nodeName!={}", node.name());
        let pods = self
            .client
            .kubectl(&["get", "pods", &elsewhere, "-o=jsonpath={.items[*].metadata.name}"])?;
        Ok(pods
            .split_whitespace()
            .filter(|pod| holders.contains(pod))
            .map(str::to_owned)
            .collect())
    }

    /// Waits for a former primary to replicate again. Under `Async` it may have the only copy of some writes, and is recloned.
    pub(super) fn rejoin(&self, site: &str) -> anyhow::Result<()> {
        self.group.reclone_if_diverged(site)?;
        self.wait_until_settled()
    }

    /// Waits until both replicas are verified, the durability is in force, and every pod is ready.
    pub(super) fn wait_until_settled(&self) -> anyhow::Result<()> {
        let replicas =
            "{.status.sites[?(@.replicating==true)].sourceConvergenceState}{.status.sites[*].sidecarProblem}";
        self.group.wait_for(replicas, |found| found == "Converged Converged")?;
        if self.group.field("{.spec.durability}")? == "Async" {
            self.group.wait_for("{.status.semiSync.inForce}", str::is_empty)?;
        } else {
            self.group.wait_until_protected()?;
        }
        let ready = [
            "get",
            "pods",
            "-o=jsonpath={range .items[*]}[{.status.conditions[?(@.type=='Ready')].status}]{end}",
        ];
        self.client
            .wait_until("every pod to be ready", SETTLE_TIMEOUT, &ready, |all| {
                all.replace("[True]", "").is_empty()
            })
            .map(drop)
    }

    /// The address of one of the group's Services, such as `primary` or a site's.
    pub(super) fn service(&self, suffix: &str) -> anyhow::Result<String> {
        self.client.kubectl(&[
            "get",
            "service",
            &format!("mysql-{GROUP}-{suffix}"),
            "-o=jsonpath={.spec.clusterIP}:3306",
        ])
    }
}
