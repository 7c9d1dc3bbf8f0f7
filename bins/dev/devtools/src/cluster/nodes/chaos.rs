//! `cargo xtask cluster chaos`: runs the chaos suite's Kubernetes driver, with a stand-in for Chaos Mesh.

use bloodraven_tasks::Workspace;
use bloodraven_tasks::cli::{Chaos, Driver};
use bloodraven_tasks::nodes::NodeChaos;

use super::testbed::Testbed;
use crate::cluster::local::PAUSE_IMAGE;

/// The group that `chaos/README.md` asks for.
pub(crate) const VALUES: [&str; 3] = [
    "cache.enabled=true",
    "spec.failoverCooldown=0s",
    "sites[2].role=DisasterRecovery",
];
/// The partitions that the workflow runs for pull requests, and the faults that Chaos Mesh injects in other ways.
const DEFAULT_SCENARIOS: [&str; 7] = [
    "split-brain",
    "cut-in-",
    "target-behind",
    "mysqld-killed+fencing",
    "site-shut-down",
    "rolling-restart",
    "narrow-link+rest",
];

pub(crate) fn run(workspace: &Workspace, bed: &Testbed<'_>, options: &NodeChaos) -> anyhow::Result<()> {
    let only = if options.only.is_empty() {
        DEFAULT_SCENARIOS.map(str::to_owned).into()
    } else {
        options.only.clone()
    };
    let chaos = Chaos {
        experiment: None,
        only,
        all: false,
        part: None,
        matrix: false,
        jobs: 1,
        list: false,
        driver: Driver::Kubernetes,
        namespace: bed.client.namespace.clone(),
        report: None,
    };
    bloodraven_chaos::run_with_stand_in(workspace, &chaos, &bed.cluster.kubeconfig(), PAUSE_IMAGE)
}
