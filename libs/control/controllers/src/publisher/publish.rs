//! Publishes labels, DNS and node taints from the group object, on command and whenever the object changes.

use std::collections::BTreeMap;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::{fitness, primary};
use bloodraven_health::status::roles::{self, PublishedRole};
use bloodraven_ports::{
    Clock, GroupStore, NodeTaints, PodLabels, PodRole, Publication, PublicationError, StaleDecision, StoreError,
    TaintOutcome,
};
use bloodraven_types::command::PublishAuthority;
use bloodraven_types::fact::Published;
use bloodraven_types::{Group, SiteName, SiteSpec, SiteState, StepState};
use futures::FutureExt as _;

use crate::common::step_context::{ReceivedCommand, Refused};

/// Publishes the promoted site of a run, labels and DNS in parallel, and reports the result of each (PF-PUB-01,
/// PF-PUB-02).
///
/// # Errors
/// [`Refused`] when the object no longer shows the promotion as recorded.
pub async fn publish<S: GroupStore, P: Publication, C: Clock>(
    store: &S,
    publication: &P,
    clock: &C,
    given: &ReceivedCommand<PublishAuthority>,
) -> Result<Published, Refused> {
    let group = store.get(&given.about.group).await.map_err(Refused::GroupDeleted)?;
    claim::check_live(&group, &given.about, None, clock.now())?;
    if primary::published(&group) != Some(&given.command.target) {
        return Err(Refused::Cancelled);
    }
    let target = &given.command.target;
    let has_record = group.spec.dns.is_some() && group.site(target).is_some_and(|site| site.lb_ip.is_some());
    let labels = reconcile_labels(publication, &group);
    let recheck = || {
        let read = store.get(&given.about.group);
        async move {
            let now = read.await?;
            let published = primary::published(&now) == Some(target);
            match claim::check_live(&now, &given.about, None, clock.now()) {
                Ok(()) if published => Ok(()),
                Ok(()) => Err(StaleDecision::TargetNotPrimary(target.clone())),
                Err(moved_on) => Err(StaleDecision::RunNotLive(moved_on.into())),
            }
        }
        .boxed()
    };
    let dns = async {
        if has_record {
            Some(publication.set_dns(&group, target, &recheck).await)
        } else {
            None
        }
    };
    let (labels, dns) = futures::join!(labels, dns);
    let (state, dns_error) = match dns {
        None => (None, None),
        Some(Ok(_)) => (Some(StepState::Applied), None),
        Some(Err(error)) => (Some(StepState::Failed), Some(error.to_string())),
    };
    Ok(Published {
        dns: state,
        dns_error,
        label_error: labels.err().map(|error| error.to_string()),
        attempt_time: clock.now(),
    })
}

/// Points the DNS record at the group's primary, and returns that site if the record changed. The record is left alone
/// while a run holds the claim (PF-CLM-02), and while the primary is undetermined.
///
/// # Errors
/// If the record cannot be read or changed. The next pass retries.
pub async fn reconcile_dns_record<S: GroupStore, P: Publication>(
    store: &S,
    publication: &P,
    group: &Group,
) -> Result<Option<SiteName>, PublicationError> {
    let Some(primary) = dns_target(group) else {
        return Ok(None);
    };
    let recheck = || {
        let read = store.get(&group.key);
        async move {
            let now = read.await?;
            if now.uid == group.uid && dns_target(&now) == Some(primary) {
                return Ok(());
            }
            Err(StaleDecision::GroupChanged(primary.clone()))
        }
        .boxed()
    };
    let moved = publication.set_dns(group, primary, &recheck).await?;
    Ok(moved.then(|| primary.clone()))
}

/// The site that the group's DNS record should point at, or `None` if the record must be left alone.
pub fn dns_target(group: &Group) -> Option<&SiteName> {
    if !matches!(claim::holder(group), Claim::Free) || group.spec.dns.is_none() {
        return None;
    }
    let primary = primary::published(group)?;
    group.site(primary)?.lb_ip.as_ref()?;
    Some(primary)
}

/// Reconciles node taints with the group. Makes no API request for a group without node selectors.
pub async fn reconcile_taints<T: NodeTaints>(taints: &T, group: &Group) -> TaintOutcome {
    if !group.spec.sites.iter().any(SiteSpec::has_tainted_nodes) {
        return TaintOutcome::default();
    }
    taints.set_taints(group, roles::read_only_nodes(group).as_ref()).await
}

/// Removes the taints of groups that were deleted or no longer have a node selector.
///
/// # Errors
/// When the nodes cannot be read.
pub async fn clear_former_taints<S: GroupStore, T: NodeTaints>(
    store: &S,
    taints: &T,
) -> Result<Vec<TaintOutcome>, PublicationError> {
    let mut outcomes = Vec::new();
    for key in taints.list_groups_with_taints().await? {
        let is_stale = match store.get(&key).await {
            Ok(group) => !group.spec.sites.iter().any(SiteSpec::has_tainted_nodes),
            Err(StoreError::NotFound { .. }) => true,
            // A group that this publisher may not read is not its responsibility.
            Err(_) => false,
        };
        if is_stale {
            outcomes.push(taints.clear_taints(&key).await);
        }
    }
    Ok(outcomes)
}

/// Reconciles the labels of the sites' pods with the group, and returns the number of pods changed.
///
/// # Errors
/// If some pods could not be changed. The others are still changed, and the next pass retries.
pub async fn reconcile_labels<P: Publication>(publication: &P, group: &Group) -> Result<u32, PublicationError> {
    let labels = pod_labels(group);
    if labels.is_empty() {
        return Ok(0);
    }
    publication.set_labels(group, &labels).await
}

/// The desired labels for each site's pods. While the primary is undetermined, the only change is that unfit sites stop
/// receiving reads. An unreachable site keeps its labels then, since the controllers may be the ones that are cut off.
pub fn pod_labels(group: &Group) -> BTreeMap<SiteName, PodLabels> {
    let roles = roles::published_roles(group);
    let labels = roles::readable_sites(group).into_iter().filter_map(|(site, readable)| {
        let role = roles.get(&site).map(|role| match role {
            PublishedRole::Primary => PodRole::Primary,
            PublishedRole::Replica => PodRole::Replica,
            PublishedRole::Fenced => PodRole::Fenced,
        });
        let responds = fitness::status_of(group, &site)
            .is_some_and(|status| matches!(status.state, SiteState::ReadOnly | SiteState::Writable));
        let is_unfit = !readable && (responds || fitness::is_paused(group, &site));
        (role.is_some() || is_unfit).then_some((site, PodLabels { role, readable }))
    });
    labels.collect()
}
