//! API server operations for claims and deployment holds: Leases, and the claim in the status.

use anyhow::{Context, anyhow};
use bloodraven_crd::{GROUP_LABEL, HOLD_KIND, HOLD_KIND_LABEL, read_hold};
use bloodraven_group::ownership::hold::{HoldWatch, is_revoked};
use bloodraven_types::Group;
use bloodraven_types::group::ClaimStatus;
use bloodraven_types::hold::{DeploymentHold, StandingHold};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::json;

use super::api::{ApiServer, WriteOutcome};
use crate::clock;

const FIELD_MANAGER: &str = "kubectl-bloodraven";

/// The result of writing a Lease.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LeaseWriteOutcome {
    /// The write succeeded, and this is the stored Lease.
    Done(Box<Lease>),
    /// Another writer was first, or the Lease is gone: nothing was written.
    Conflict,
}

impl ApiServer {
    /// Writes the claim, provided that the object has not changed since it was read. Patches only the claim, because a
    /// newer release may store status fields that this one does not know.
    pub(crate) async fn write_claim(&self, group: &Group, claim: &ClaimStatus) -> anyhow::Result<WriteOutcome> {
        let status = json!({ "claim": {
            "epoch": claim.epoch,
            "kind": claim.kind,
            "holder": claim.holder,
            "since": claim.since,
            "site": claim.site,
            "ttl": claim.ttl,
            "renewals": (claim.renewals > 0).then_some(claim.renewals),
        }});
        let written = self.patch_status(group, status).await;
        written.with_context(|| format!("writing the claim of {}", group.key))
    }

    /// Changes fields of the status, unless the group has changed since it was read.
    pub(crate) async fn patch_status(&self, group: &Group, status: serde_json::Value) -> anyhow::Result<WriteOutcome> {
        let patch = json!({ "metadata": { "resourceVersion": group.resource_version }, "status": status });
        let params = PatchParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let answer = self
            .groups()
            .patch_status(&group.key.name, &params, &Patch::Merge(&patch))
            .await;
        match answer {
            Ok(_) => Ok(WriteOutcome::Done),
            Err(kube::Error::Api(status)) if status.is_conflict() => Ok(WriteOutcome::Conflict),
            Err(error) => Err(anyhow!(error)),
        }
    }

    /// Finds the namespace of the controllers that manage namespace `of`, by the topology manager's leader election
    /// Lease. That Lease covers either one namespace or all of them.
    ///
    /// # Errors
    /// Fails if there is no such Lease in the group's namespace and the other namespaces cannot be listed.
    pub(crate) async fn find_controllers_namespace(&self, of: &str) -> Result<Option<String>, kube::Error> {
        const LEADER_LEASE_NAME: &str = "bloodraven-topology-manager";
        let (mut found, mut unseen) = (Vec::new(), None);
        for name in [format!("{LEADER_LEASE_NAME}.{of}"), LEADER_LEASE_NAME.to_owned()] {
            let named = ListParams::default().fields(&format!("metadata.name={name}"));
            match Api::<Lease>::all(self.client()).list(&named).await {
                Ok(leases) => found.extend(leases.items),
                Err(error) => {
                    // The user may have permissions only in the group's namespace.
                    let own = Api::<Lease>::namespaced(self.client(), of).list(&named).await;
                    found.extend(own.into_iter().flat_map(|leases| leases.items));
                    unseen = Some(error);
                }
            }
        }
        // Use the most recently renewed Lease, because an uninstalled release leaves its Lease behind.
        let renewed = |lease: &Lease| lease.spec.as_ref()?.renew_time.as_ref().map(|time| time.0);
        let newest = found.into_iter().max_by_key(renewed);
        match (newest, unseen) {
            (Some(lease), _) => Ok(lease.metadata.namespace),
            (None, Some(error)) => Err(error),
            (None, None) => Ok(None),
        }
    }

    /// The deployment holds of the group that are in effect.
    pub(crate) async fn holds(&self, group: &Group) -> anyhow::Result<Vec<DeploymentHold>> {
        let selector = format!("{HOLD_KIND_LABEL}={HOLD_KIND},{GROUP_LABEL}={}", group.key.name);
        let found = self.leases().list(&ListParams::default().labels(&selector)).await;
        let found = found.context("listing deployment holds")?;
        let holds = found.items.iter().filter_map(read_hold);
        Ok(holds
            .filter(|hold| hold.is_about(&group.key, &group.uid) && !is_revoked(hold, group))
            .collect())
    }

    /// The group's deployment holds, in the form that the claim logic needs.
    pub(crate) async fn active_holds(&self, group: &Group) -> anyhow::Result<Vec<StandingHold>> {
        let now = clock::now();
        let holds = self.holds(group).await?;
        let standing = |hold| HoldWatch::default().with_expiry(hold, std::time::Duration::ZERO, now);
        Ok(holds.iter().map(standing).collect())
    }

    /// Fetches a Lease. `None` if it does not exist.
    pub(crate) async fn lease(&self, name: &str) -> anyhow::Result<Option<Lease>> {
        self.leases()
            .get_opt(name)
            .await
            .with_context(|| format!("reading Lease {name}"))
    }

    /// Creates a Lease.
    pub(crate) async fn create_lease(&self, lease: &Lease) -> anyhow::Result<LeaseWriteOutcome> {
        to_write_outcome(self.leases().create(&params(), lease).await).context("creating the Lease")
    }

    /// Replaces the version of a Lease that was read.
    pub(crate) async fn replace_lease(&self, lease: &Lease) -> anyhow::Result<LeaseWriteOutcome> {
        let name = lease.metadata.name.clone().unwrap_or_default();
        to_write_outcome(self.leases().replace(&name, &params(), lease).await).context("renewing the Lease")
    }

    /// Removes the version of a Lease that was read. Returns whether this call removed it.
    pub(crate) async fn delete_lease(&self, lease: &Lease) -> anyhow::Result<bool> {
        let name = lease.metadata.name.clone().unwrap_or_default();
        let params = DeleteParams {
            preconditions: Some(Preconditions {
                uid: lease.metadata.uid.clone(),
                resource_version: lease.metadata.resource_version.clone(),
            }),
            ..DeleteParams::default()
        };
        match self.leases().delete(&name, &params).await {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => Ok(false),
            Err(error) => Err(anyhow!(error).context(format!("removing Lease {name}"))),
        }
    }

    fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.client(), self.namespace())
    }
}

fn params() -> PostParams {
    PostParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    }
}

fn to_write_outcome(answer: Result<Lease, kube::Error>) -> anyhow::Result<LeaseWriteOutcome> {
    match answer {
        Ok(lease) => Ok(LeaseWriteOutcome::Done(Box::new(lease))),
        Err(kube::Error::Api(status))
            if status.is_conflict() || status.is_already_exists() || status.is_not_found() =>
        {
            Ok(LeaseWriteOutcome::Conflict)
        }
        Err(error) => Err(anyhow!(error)),
    }
}
