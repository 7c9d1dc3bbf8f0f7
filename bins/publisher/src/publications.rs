//! The publication backends. Labels and taints go to the API server; the DNS record goes there or to a name server,
//! depending on the group's spec.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_dns::DnsUpdates;
use bloodraven_kubernetes::{KubernetesPublication, KubernetesTaints};
use bloodraven_ports::{
    NodeTaints, PodLabels, Policy, PolicyViolation, Publication, PublicationError, TaintAction, TaintChange,
    TaintOutcome, ValidityCheck,
};
use bloodraven_runtime::Clients;
use bloodraven_service::SystemClock;
use bloodraven_types::{Group, GroupKey, SiteName};

const DNS_FLIPS: &str = "bloodraven_dns_flips_total";
const TAINT_OPERATIONS: &str = "bloodraven_taint_operations_total";

pub(crate) fn describe_metrics() {
    metrics::describe_counter!(
        DNS_FLIPS,
        "Changes of a group's DNS record, by the site it now points to."
    );
    metrics::describe_counter!(
        TAINT_OPERATIONS,
        "Node taints added and removed, by site and action (add or remove)."
    );
}

/// All of the publisher's backends.
#[derive(Clone)]
pub(crate) struct Publications {
    kubernetes: KubernetesPublication,
    updates: DnsUpdates<KubernetesPublication, SystemClock>,
    taints: KubernetesTaints,
    policy: Policy,
}

impl Publications {
    pub(crate) fn new(clients: &Clients) -> Self {
        let kubernetes = KubernetesPublication::new(clients.client.clone());
        Self {
            updates: DnsUpdates::new(kubernetes.clone(), clients.clock)
                .with_allowed_hosts(clients.allowed_hosts.clone()),
            taints: KubernetesTaints::new(clients.client.clone()),
            kubernetes,
            policy: clients.policy.clone(),
        }
    }
}

fn refusal(group: &Group, item: &str, violation: &PolicyViolation) -> PublicationError {
    PublicationError {
        item: item.to_owned(),
        group: group.key.to_string(),
        detail: violation.to_string(),
    }
}

/// Counts and logs the taint changes.
fn record_taint_changes(outcome: TaintOutcome) -> TaintOutcome {
    for TaintChange { site, node, action } in &outcome.changes {
        let action = match action {
            TaintAction::Add => "add",
            TaintAction::Remove => "remove",
        };
        metrics::counter!(TAINT_OPERATIONS, "site" => site.to_string(), "action" => action).increment(1);
        tracing::info!(%site, node, action, "changed a node taint");
    }
    outcome
}

impl Publication for Publications {
    async fn set_labels(&self, group: &Group, labels: &BTreeMap<SiteName, PodLabels>) -> Result<u32, PublicationError> {
        let allowed = self.policy.check_mysql_pods(group);
        allowed.map_err(|violation| refusal(group, "the labels", &violation))?;
        self.kubernetes.set_labels(group, labels).await
    }

    /// Changes are counted here, so that a run's change and a repair are counted alike.
    async fn set_dns<'a>(
        &self,
        group: &Group,
        site: &SiteName,
        recheck: &'a ValidityCheck<'a>,
    ) -> Result<bool, PublicationError> {
        let allowed = self.policy.check_dns_name(group);
        allowed.map_err(|violation| refusal(group, "the DNS record", &violation))?;
        let uses_rfc2136 = group.spec.dns.as_ref().is_some_and(|dns| dns.rfc2136.is_some());
        let moved = if uses_rfc2136 {
            self.updates.point_to_site(group, site, recheck).await?
        } else {
            self.kubernetes.set_dns(group, site, recheck).await?
        };
        if moved {
            metrics::counter!(DNS_FLIPS, "site" => site.to_string()).increment(1);
        }
        Ok(moved)
    }
}

impl NodeTaints for Publications {
    async fn set_taints(&self, group: &Group, sites: Option<&BTreeMap<SiteName, bool>>) -> TaintOutcome {
        if let Err(violation) = self.policy.check_nodes(group) {
            // A taint that no longer follows the primary could keep applications off the primary's nodes.
            return TaintOutcome {
                problem: Some(refusal(group, "the node taints", &violation)),
                ..self.clear_taints(&group.key).await
            };
        }
        record_taint_changes(self.taints.set_taints(group, sites).await)
    }

    async fn clear_taints(&self, group: &GroupKey) -> TaintOutcome {
        record_taint_changes(self.taints.clear_taints(group).await)
    }

    async fn list_groups_with_taints(&self) -> Result<BTreeSet<GroupKey>, PublicationError> {
        self.taints.list_groups_with_taints().await
    }
}
