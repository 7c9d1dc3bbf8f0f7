//! The rules that the primary's and the replicas' plans share.

use bloodraven_group::{durability, fitness};
use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::observation::{Channel, SemiSyncSource};
use bloodraven_types::{ServerUuid, SiteName, SiteState};

use crate::replica::desired::{Desired, is_promoting};
use crate::replica::evidence::{Evidence, Member, Read, SourceState};
use crate::replica::record::RecordChange;
use crate::replica::step::Actions;

/// Whether commits hang under a tool's claim, and the tool is not working on this site.
pub(super) fn may_help_under_claim(desired: &Desired<'_>) -> bool {
    desired.is_allowed_by(desired.group) && durability::needs_acker_despite_claim(desired.group, &desired.source.name)
}

/// Lists the site, unless the status already has everything that its setting shows.
pub(super) fn list(desired: &Desired<'_>, evidence: &Evidence, is_enabled: bool) -> Result<Actions, Read> {
    let (group, site) = (desired.group, desired.name().clone());
    let is_recorded = durability::is_listed_acker(group, &site)
        && group.status.unverified_ackers.is_some()
        && (is_enabled || !durability::is_unverified(group, &site));
    if is_recorded {
        return Ok(Actions::NONE);
    }
    let server = evidence.semi_sync()?.server;
    Ok(Actions::of(RecordChange::List {
        site,
        is_enabled,
        server,
    }))
}

/// Whether enough other sites acknowledge, and have received everything that was ever acknowledged. Until then `site` may
/// hold the only copy of a commit. `is_connected` says that one of the primary's semi-sync clients is `site` itself.
pub(super) fn can_do_without(
    desired: &Desired<'_>,
    evidence: &Evidence,
    site: &SiteName,
    is_connected: bool,
) -> Result<bool, Read> {
    let group = desired.group;
    if group.spec.wait_count().is_none() || is_promoting(group) {
        return Ok(false);
    }
    let source = evidence.source_state()?;
    let (clients, waits_for) = source
        .semi_sync
        .map_or((0, 0), |source| (source.clients, waits_for(source)));
    let needed = waits_for
        .max(durability::recorded_count(group, source.server))
        .max(durability::floor(group))
        .max(1);
    if clients < u64::from(needed) + u64::from(is_connected) {
        return Ok(false);
    }
    let is_other = |other: &SiteName| other != site && fitness::is_fit(group, other, SiteJob::Acknowledger);
    let members = members(desired, evidence, &source.barrier, is_other)?;
    Ok(members.iter().filter(|member| has_barrier(member, source)).count() >= needed as usize)
}

/// The selected members that respond, after each has had a moment to receive `barrier`.
pub(super) fn members<'a>(
    desired: &Desired<'_>,
    evidence: &'a Evidence,
    barrier: &GtidSet,
    is_selected: impl Fn(&SiteName) -> bool,
) -> Result<&'a [Member], Read> {
    evidence.members.as_deref().ok_or_else(|| {
        let sites = desired.group.spec.sites.iter().map(|site| &site.name).filter(|site| {
            **site != desired.source.name
                && durability::is_listed_acker(desired.group, site)
                && is_selected(site)
                && !is_unreachable(desired, site)
        });
        Read::Members {
            sites: sites.cloned().collect(),
            barrier: barrier.clone(),
        }
    })
}

/// Whether the member acknowledges the commits of this primary. One that does not may be about to discard its relay log.
pub(super) fn acknowledges(member: &Member, primary: ServerUuid) -> bool {
    member.semi_sync.replica.is_some_and(|replica| replica.active)
        && member
            .server
            .channels
            .iter()
            .any(|channel| receives_from(channel, primary))
}

/// Whether the member has received every commit that a client may have seen succeed when the source was read.
pub(super) fn has_barrier(member: &Member, source: &SourceState) -> bool {
    acknowledges(member, source.server) && member.server.transactions().contains(&source.barrier)
}

/// The number of acknowledgements without which no commit succeeds.
pub(super) fn waits_for(source: SemiSyncSource) -> u32 {
    let is_strict = source.enabled && source.lossless && source.active;
    u32::try_from(source.wait_for).ok().filter(|_| is_strict).unwrap_or(0)
}

pub(super) fn receives_from(channel: &Channel, server: ServerUuid) -> bool {
    channel.io_running && channel.source_uuid == Some(server)
}

pub(super) fn is_unreachable(desired: &Desired<'_>, site: &SiteName) -> bool {
    fitness::status_of(desired.group, site).is_some_and(|status| status.state == SiteState::Unreachable)
}

pub(super) fn missing_plugin_message(plugin: &str) -> String {
    format!(
        "the plugin {plugin} is not loaded; add plugin_load_add={plugin}.so to the server's configuration or install it"
    )
}
