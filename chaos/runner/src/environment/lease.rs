//! The write lease as stored in the API server: which site may write, and until when.

use std::time::Duration;

use anyhow::Context;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use kube::{Api, Client};

/// A site's right to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseTerm {
    /// The site.
    pub site: String,
    /// When the lease expires unless it is renewed.
    pub until: Timestamp,
}

/// Reads a group's write lease.
#[derive(Clone)]
pub struct WriteLease {
    api: Api<Lease>,
    name: String,
}

impl WriteLease {
    /// Returns a reader for a group's write lease.
    pub fn of(client: Client, namespace: &str, group: &str) -> Self {
        Self {
            api: Api::namespaced(client, namespace),
            name: format!("mysql-{group}-writer"),
        }
    }

    /// Returns the current term, or `None` if the lease was released or never held.
    pub async fn read(&self) -> anyhow::Result<Option<LeaseTerm>> {
        let lease = self.api.get(&self.name).await;
        let lease = lease.with_context(|| format!("reading the lease {}", self.name))?;
        Ok(lease.spec.as_ref().and_then(term))
    }
}

/// The holder identity is the site name, followed by a slash and the holder within that site.
fn term(spec: &LeaseSpec) -> Option<LeaseTerm> {
    let holder = spec.holder_identity.as_deref()?;
    let site = holder.split('/').next().filter(|site| !site.is_empty())?;
    let duration = Duration::from_secs(spec.lease_duration_seconds?.try_into().ok()?);
    Some(LeaseTerm {
        site: site.to_owned(),
        until: bloodraven_crd::from_api_time(spec.renew_time.as_ref()?.0)
            .after(duration)
            .inner(),
    })
}
