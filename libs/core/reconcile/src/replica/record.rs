//! The changes that plans make to the status.

use bloodraven_group::durability;
use bloodraven_types::group::{AcknowledgementStall, MemberServer, SemiSyncInForce, SemiSyncStatus, SpareAckers};
use bloodraven_types::{Group, RunId, ServerUuid, SiteName, Timestamp};

/// The version of the record with which a verification began.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Generation(String);

impl Generation {
    /// A record without a token may have been written by release 0.4.0, so only the object's version shows that it is unchanged.
    pub fn of(group: &Group) -> Self {
        let token = group
            .status
            .semi_sync
            .as_ref()
            .and_then(|status| status.generation.clone());
        Self(token.unwrap_or_else(|| format!("object {}", group.resource_version.as_str())))
    }
}

/// A change to the record of which sites acknowledge, and for whom. It may be applied again to its own result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordChange {
    /// Lists a site as an acknowledger.
    List {
        /// The site.
        site: SiteName,
        /// Its setting, which shows whether its own configuration makes it acknowledge.
        is_enabled: bool,
        /// Its server, unless the site is listed already.
        server: Option<MemberServer>,
    },
    /// Announces that a listed site is about to acknowledge.
    Admit(SiteName),
    /// Records that a member may have lost what it acknowledged.
    ForgetStart(SiteName),
    /// Removes a site from the list, in a group that no longer uses `SemiSync`.
    Unlist(SiteName),
    /// Records that no emergency failover has to wait for the site.
    Exclude(SiteName, Generation),
    /// Also records that the site does not acknowledge without being told to.
    ExcludeVerified(SiteName, Generation),
    /// Records that any site which is neither listed nor excluded may acknowledge.
    SuspectUnlisted,
    /// Announces that the primary will wait for no more than `count` acknowledgements.
    Lower {
        /// The primary's server.
        server: ServerUuid,
        /// The new count. With 0 the primary is alone.
        count: u32,
        /// The stall that is the reason, if any.
        stall: Option<AcknowledgementStall>,
    },
    /// Records the result of a verification.
    Verified {
        /// The primary and its count.
        in_force: SemiSyncInForce,
        /// The servers that have the barrier.
        servers: Vec<(SiteName, MemberServer)>,
        /// The record when the verification began.
        since: Generation,
    },
    /// Sets the time from which a waiver ends.
    WaiverEnd(Option<Timestamp>),
    /// Begins the return to asynchronous replication.
    Disable,
    /// Records that this run may attach the sites to its target.
    Spares(RunId, Vec<SiteName>),
}

impl RecordChange {
    /// The group with this change, or `None` if the record has changed in a way that voids it. `status.semiSync` is removed when
    /// no site acknowledges and no commit waits.
    pub fn apply(&self, group: &Group) -> Option<Group> {
        if let Self::Exclude(_, since) | Self::ExcludeVerified(_, since) | Self::Verified { since, .. } = self
            && *since != Generation::of(group)
        {
            return None;
        }
        let mut next = group.clone();
        let eligible = group.spec.sites.iter().filter(|site| site.role.may_acknowledge());
        let eligible = eligible.map(|site| site.name.clone());
        let mut status = group.status.semi_sync.clone().unwrap_or_default();
        let mut unverified = Vec::from_iter(eligible.clone().filter(|site| durability::is_unverified(group, site)));
        match self {
            Self::List {
                site,
                is_enabled,
                server,
            } => {
                if let Some(server) = server.filter(|_| !status.ackers.contains(site)) {
                    // Such a site may have acknowledged commits before it last started.
                    let is_doubtful = !status.excluded.contains(site) && (*is_enabled || unverified.contains(site));
                    let start_time = server.start_time.filter(|_| !is_doubtful || status.in_force.is_none());
                    status
                        .servers
                        .insert(site.to_string(), MemberServer { start_time, ..server });
                }
                if *is_enabled && !status.ackers.contains(site) {
                    unverified.push(site.clone());
                } else if !is_enabled && !status.excluded.contains(site) {
                    // On an excluded site, it was the topology manager that turned the setting off.
                    unverified.retain(|other| other != site);
                }
                status = durability::with_acker_listed(Some(&status), site, true);
            }
            Self::Admit(site) => status.ackers.contains(site).then_some(())?,
            Self::ForgetStart(site) => {
                if let Some(server) = status.servers.get_mut(site.as_str()) {
                    server.start_time = None;
                }
            }
            Self::Unlist(_) | Self::Disable if group.spec.wait_count().is_some() => return None,
            Self::Unlist(site) => status = durability::with_acker_listed(Some(&status), site, false),
            Self::Exclude(site, _) => status = durability::with_site_excluded(group, &status, site),
            Self::ExcludeVerified(site, _) => {
                status = durability::with_site_excluded(group, &status, site);
                unverified.retain(|other| other != site);
            }
            Self::SuspectUnlisted => {
                unverified
                    .extend(eligible.filter(|site| !status.ackers.contains(site) && !status.excluded.contains(site)));
            }
            Self::Lower { server, count, stall } => {
                let wait_count = durability::recorded_count(group, *server).min(*count);
                status.in_force = (wait_count > 0).then_some(SemiSyncInForce {
                    server_uuid: *server,
                    wait_count,
                });
                status.last_stall = stall.or(status.last_stall);
            }
            Self::Verified { in_force, servers, .. } => {
                status.in_force = Some(*in_force);
                let members = servers.iter().filter(|(site, _)| status.ackers.contains(site));
                status
                    .servers
                    .extend(members.map(|(site, server)| (site.to_string(), *server)));
            }
            Self::WaiverEnd(time) => status.waiver_end = *time,
            Self::Disable => {
                (status.in_force, status.excluded) = (None, Vec::new());
                (status.last_stall, status.waiver_end) = (None, None);
            }
            Self::Spares(run, sites) => {
                // A new leader adds to its predecessor's entry.
                let earlier = next.status.spare_ackers.take().filter(|spares| spares.run_id == *run);
                let mut spares = earlier.unwrap_or_else(|| SpareAckers::new(*run));
                spares.sites.retain(|site| !sites.contains(site));
                spares.sites.extend_from_slice(sites);
                next.status.spare_ackers = Some(spares);
                return Some(next);
            }
        }
        unverified.sort();
        unverified.dedup();
        status.generation = group
            .status
            .semi_sync
            .as_ref()
            .and_then(|status| status.generation.clone());
        // A weakening must void every verification in progress, even if the record already allows it.
        let is_weakening = matches!(self, Self::Admit(_) | Self::ForgetStart(_) | Self::Lower { .. });
        let is_needed = is_weakening
            || SemiSyncStatus {
                generation: None,
                ..status.clone()
            } != SemiSyncStatus::default();
        next.status.semi_sync = is_needed.then_some(status);
        next.status.unverified_ackers = (is_needed && group.spec.wait_count().is_some()).then_some(unverified);
        if is_weakening || next.status != group.status {
            let generation = durability::next_generation(group);
            next.status
                .semi_sync
                .iter_mut()
                .for_each(|status| status.generation = Some(generation.clone()));
        }
        Some(next)
    }
}
