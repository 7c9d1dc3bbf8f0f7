//! Publication: the labels, DNS records and taints that direct clients to the primary.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, ready};
use std::net::IpAddr;

use bloodraven_types::cache::CacheSiteRole;
use bloodraven_types::group::DnsUpdateSpec;
use bloodraven_types::{Group, GroupKey, SiteName};
use futures::future::BoxFuture;
use secrecy::SecretString;

use crate::StoreError;

/// The value of the label `shipstream.io/role` on a site's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PodRole {
    /// Behind the `-primary` Service.
    Primary,
    /// Behind the `-replicas` Service.
    Replica,
    /// Behind neither Service: the site is fenced during a failover.
    Fenced,
}

/// The labels of one site's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodLabels {
    /// `shipstream.io/role`. `None` leaves that label as it is.
    pub role: Option<PodRole>,
    /// `shipstream.io/healthy: yes`: whether the `-replicas` Service sends readers there (PF-TOP-05).
    pub readable: bool,
}

/// A publication failure. The level-triggered publisher retries it.
#[derive(Debug, thiserror::Error)]
#[error("{item} of {group}: {detail}")]
pub struct PublicationError {
    /// The item that could not be changed.
    pub item: String,
    /// `namespace/name`.
    pub group: String,
    /// The error message of the API server or the name server.
    pub detail: String,
}

/// Why a decision to publish a site can no longer be relied on.
#[derive(Debug, thiserror::Error)]
pub enum StaleDecision {
    /// The group could not be read again.
    #[error(transparent)]
    Unreadable(#[from] StoreError),
    /// The run that decided is no longer current. Contains the state machine's reason.
    #[error(transparent)]
    RunNotLive(Box<dyn std::error::Error + Send + Sync>),
    /// The run's target is no longer the published primary.
    #[error("the group's status no longer shows {0} as the writable primary")]
    TargetNotPrimary(SiteName),
    /// The group was recreated, is claimed, or has another primary.
    #[error("the group has changed, and {0} may no longer be its primary")]
    GroupChanged(SiteName),
}

/// Checks that a decision is still valid, and returns the reason if not. The process may have been paused since it
/// decided.
pub type ValidityCheck<'a> = dyn Fn() -> BoxFuture<'a, Result<(), StaleDecision>> + Send + Sync + 'a;

/// A [`ValidityCheck`] check that always passes, for a caller that has only just decided.
pub fn always_valid() -> BoxFuture<'static, Result<(), StaleDecision>> {
    Box::pin(ready(Ok(())))
}

/// Labels and DNS. Both calls change only what differs.
pub trait Publication: Clone + Send + Sync + 'static {
    /// Labels the pods of each named site, and returns the number changed. A site without pods is not an error. A call
    /// that changes some pods may miss pods created since the previous call. A call that changes nothing has listed
    /// them again.
    fn set_labels(
        &self,
        group: &Group,
        labels: &BTreeMap<SiteName, PodLabels>,
    ) -> impl Future<Output = Result<u32, PublicationError>> + Send;

    /// Points the group's DNS record at the site's `lbIP`. Returns whether the record was changed.
    ///
    /// Clients cache DNS responses, so a stale decision must never be published. `still` is checked after the record is
    /// read, and the update is conditional on the record that was read.
    fn set_dns<'a>(
        &self,
        group: &Group,
        site: &SiteName,
        still: &'a ValidityCheck<'a>,
    ) -> impl Future<Output = Result<bool, PublicationError>> + Send;
}

/// The TSIG keys that sign DNS updates.
pub trait DnsKeys: Clone + Send + Sync + 'static {
    /// The key that the group names, in base64.
    fn dns_key(
        &self,
        group: &Group,
        update: &DnsUpdateSpec,
    ) -> impl Future<Output = Result<SecretString, PublicationError>> + Send;
}

/// Why a site has no address for the DNS record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientAddressError {
    /// The site is not in the spec.
    #[error("the group has no site named {0}")]
    UnknownSite(SiteName),
    /// The site has no `lbIP`.
    #[error("{0} has no lbIP")]
    Missing(SiteName),
    /// The site's `lbIP` is malformed.
    #[error("{site} has the lbIP {value:?}, which is not an IP address")]
    Invalid {
        /// The site.
        site: SiteName,
        /// The value in the spec.
        value: String,
    },
}

/// The address that the group's DNS record has while the site is primary.
///
/// # Errors
/// When the site is unknown, or its `lbIP` is missing or invalid.
pub fn client_address(group: &Group, name: &SiteName) -> Result<IpAddr, ClientAddressError> {
    let site = group
        .site(name)
        .ok_or_else(|| ClientAddressError::UnknownSite(name.clone()))?;
    let text = site
        .lb_ip
        .as_deref()
        .ok_or_else(|| ClientAddressError::Missing(name.clone()))?;
    text.parse().map_err(|_| ClientAddressError::Invalid {
        site: name.clone(),
        value: text.to_owned(),
    })
}

/// A change to a node's taint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaintAction {
    /// The taint was added.
    Add,
    /// The taint was removed.
    Remove,
}

/// A node whose taint was changed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaintChange {
    /// The site for which the node is, or was, tainted.
    pub site: SiteName,
    /// The node.
    pub node: String,
    /// Whether the taint was added or removed.
    pub action: TaintAction,
}

/// The result of a taint update, which may have succeeded only in part.
#[derive(Debug, Default)]
pub struct TaintOutcome {
    /// The changes that were made.
    pub changes: Vec<TaintChange>,
    /// The failure, if any. The update is retried.
    pub problem: Option<PublicationError>,
}

/// The node taint `shipstream.io/db-readonly-<group>`, which keeps applications on the primary's nodes.
pub trait NodeTaints: Clone + Send + Sync + 'static {
    /// Puts the group's taint on the nodes of the sites marked `true`, and removes it from all other nodes. If `sites`
    /// is `None`, nodes that any site selects are left unchanged.
    fn set_taints(
        &self,
        group: &Group,
        sites: Option<&BTreeMap<SiteName, bool>>,
    ) -> impl Future<Output = TaintOutcome> + Send;

    /// Removes a group's taint from every node.
    fn clear_taints(&self, group: &GroupKey) -> impl Future<Output = TaintOutcome> + Send;

    /// The groups that have a taint on some node, whether or not they still exist.
    fn list_groups_with_taints(&self) -> impl Future<Output = Result<BTreeSet<GroupKey>, PublicationError>> + Send;
}

/// The labels of a cache's pods: `shipstream.io/dragonfly-role` and `shipstream.io/dragonfly-traffic`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheLabels {
    /// The cache's role.
    pub role: CacheSiteRole,
    /// Whether the group's cache Service routes to these pods.
    pub traffic: bool,
}

/// A pod of a site's cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachePod {
    /// The pod's UID.
    pub uid: String,
    /// Another operator that manages the pod's replication, if any.
    pub manager: Option<String>,
}

/// Labels of the caches' pods. Only what differs is changed.
pub trait CachePublication: Clone + Send + Sync + 'static {
    /// Sets the labels on the cache pods of each named site, as [`Publication::set_labels`] does.
    fn set_cache_labels(
        &self,
        group: &Group,
        labels: &BTreeMap<SiteName, CacheLabels>,
    ) -> impl Future<Output = Result<u32, PublicationError>> + Send;

    /// The current cache pods of a site. Empty for a cache that runs outside the cluster.
    fn cache_pods(
        &self,
        group: &Group,
        site: &SiteName,
    ) -> impl Future<Output = Result<Vec<CachePod>, PublicationError>> + Send;
}
