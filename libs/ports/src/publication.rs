//! Publication: what tells clients where the primary is.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, ready};
use std::net::IpAddr;

use bloodraven_types::cache::CacheSiteRole;
use bloodraven_types::group::DnsUpdateSpec;
use bloodraven_types::{Group, GroupKey, SiteName};
use futures::future::BoxFuture;
use secrecy::SecretString;

/// The value of the label `shipstream.io/role` on a site's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PodRole {
    /// Behind the `-primary` Service.
    Primary,
    /// Behind the `-replicas` Service.
    Replica,
    /// Behind neither: the site is fenced and the role is moving.
    Fenced,
}

/// What the pods of one site are labelled with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodLabels {
    /// `shipstream.io/role`.
    pub role: PodRole,
    /// `shipstream.io/healthy: yes`: whether the `-replicas` Service sends readers there (PF-TOP-05).
    pub readable: bool,
}

/// What could not be published. It is tried again by the level-triggered publisher.
#[derive(Debug, thiserror::Error)]
#[error("{what} of {group}: {detail}")]
pub struct PublicationError {
    /// What was to be changed.
    pub what: String,
    /// `namespace/name`.
    pub group: String,
    /// What the API server or the name server said.
    pub detail: String,
}

/// Asks whether a decision still stands, and why not. The process that decided may have stood still since.
pub type StillStands<'a> = dyn Fn() -> BoxFuture<'a, Result<(), String>> + Send + Sync + 'a;

/// The answer of a caller that decides this moment.
pub fn stands() -> BoxFuture<'static, Result<(), String>> {
    Box::pin(ready(Ok(())))
}

/// Labels and DNS. Both calls change only what differs.
pub trait Publication: Clone + Send + Sync + 'static {
    /// Labels the pods of each named site; a site without pods is no error. Returns how many were changed. A call that changes some may
    /// miss pods that have come since the one before; one that finds nothing to change has looked for them.
    fn set_labels(
        &self,
        group: &Group,
        labels: &BTreeMap<SiteName, PodLabels>,
    ) -> impl Future<Output = Result<u32, PublicationError>> + Send;

    /// Points the group's DNS record at the site's `lbIP`. Returns whether the record was changed.
    ///
    /// Clients keep what they are told here for a while, so no old decision may get through: `still` is asked after the record was
    /// looked at, and the change holds only over what was seen then.
    fn set_dns<'a>(
        &self,
        group: &Group,
        site: &SiteName,
        still: &'a StillStands<'a>,
    ) -> impl Future<Output = Result<bool, PublicationError>> + Send;
}

/// The keys that updates of DNS records are signed with.
pub trait DnsKeys: Clone + Send + Sync + 'static {
    /// The key that the group names, in base64.
    fn dns_key(
        &self,
        group: &Group,
        update: &DnsUpdateSpec,
    ) -> impl Future<Output = Result<SecretString, PublicationError>> + Send;
}

/// The address that the group's DNS record has while the site is primary.
///
/// # Errors
/// With what is wrong with the site's `lbIP`.
pub fn client_address(group: &Group, name: &SiteName) -> Result<IpAddr, String> {
    let site = group
        .site(name)
        .ok_or_else(|| format!("{name} is no site of the group"))?;
    let text = site.lb_ip.as_deref().ok_or_else(|| format!("{name} has no lbIP"))?;
    text.parse()
        .map_err(|_| format!("{name} has the lbIP {text:?}, which is no IP address"))
}

/// What was done to the taint of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaintAction {
    /// It was put on.
    Add,
    /// It was taken off.
    Remove,
}

/// A node whose taint was changed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaintChange {
    /// The site for which the node is, or was, tainted.
    pub site: SiteName,
    /// The node.
    pub node: String,
    /// What was done.
    pub action: TaintAction,
}

/// What became of the taints. Part of it may be done where the rest is not.
#[derive(Debug, Default)]
pub struct TaintOutcome {
    /// What was changed.
    pub changes: Vec<TaintChange>,
    /// What could not be; it is tried again.
    pub problem: Option<PublicationError>,
}

/// The taint `shipstream.io/db-readonly-<group>` of nodes, which keeps applications where the primary is.
pub trait NodeTaints: Clone + Send + Sync + 'static {
    /// Makes the group's taint be on the nodes of the sites that say so, and on no other node. Without `sites` nodes that a site selects
    /// stay as they are.
    fn set_taints(
        &self,
        group: &Group,
        sites: Option<&BTreeMap<SiteName, bool>>,
    ) -> impl Future<Output = TaintOutcome> + Send;

    /// Takes the taint of a group off every node.
    fn clear_taints(&self, group: &GroupKey) -> impl Future<Output = TaintOutcome> + Send;

    /// The groups that have a taint on some node, whether or not they still exist.
    fn tainting_groups(&self) -> impl Future<Output = Result<BTreeSet<GroupKey>, PublicationError>> + Send;
}

/// The labels of a cache's pods: `shipstream.io/dragonfly-role` and `shipstream.io/dragonfly-traffic`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheLabels {
    /// What the cache is.
    pub role: CacheSiteRole,
    /// Whether the group's cache Service leads there.
    pub traffic: bool,
}

/// A pod of a site's cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CachePod {
    /// Its UID.
    pub uid: String,
    /// Another operator that manages its replication.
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

    /// The cache pods of a site, read now. None for a cache that runs outside the cluster.
    fn cache_pods(
        &self,
        group: &Group,
        site: &SiteName,
    ) -> impl Future<Output = Result<Vec<CachePod>, PublicationError>> + Send;
}
