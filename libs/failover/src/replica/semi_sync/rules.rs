//! The rules that the primary's and the replicas' plans share.

use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::observation::Channel;
use bloodraven_types::{ServerUuid, SiteName, SiteState};

use crate::replica::desired::Desired;
use crate::replica::evidence::{Evidence, Read};
use crate::replica::record::RecordChange;
use crate::replica::step::Actions;
use crate::view::ServerView;
use crate::{durability, fitness};

/// Whether commits hang under a tool's claim, and the tool is not working on this site.
pub(super) fn may_help_under_claim(desired: &Desired<'_>) -> bool {
    desired.is_allowed_by(desired.group) && durability::needs_acker_despite_claim(desired.group, &desired.source.name)
}

/// Lists the site, unless the status already has everything that its setting shows.
pub(super) fn list(desired: &Desired<'_>, is_enabled: bool) -> Actions {
    let (group, site) = (desired.group, desired.name().clone());
    let is_recorded = durability::is_listed_acker(group, &site)
        && group.status.unverified_ackers.is_some()
        && (is_enabled || !durability::is_unverified(group, &site));
    Actions::NONE.and_if(!is_recorded, RecordChange::List { site, is_enabled })
}

/// Whether enough other sites acknowledge, and have received everything that was ever acknowledged. Until then `site` may
/// hold the only copy of a commit. `is_connected` says that one of the primary's semi-sync clients is `site` itself.
pub(super) fn can_do_without(
    desired: &Desired<'_>,
    evidence: &Evidence,
    site: &SiteName,
    is_connected: bool,
) -> Result<bool, Read> {
    let Some(wait_count) = durability::wait_count(&desired.group.spec) else {
        return Ok(false);
    };
    let source = evidence.source_state.as_ref().ok_or(Read::SourceState)?;
    let is_other = |other: &SiteName| other != site && fitness::is_fit(desired.group, other, SiteJob::Acknowledger);
    let received = received_sets(desired, evidence, source.server, is_other)?;
    let complete = received.iter().filter(|set| set.contains(&source.executed)).count();
    Ok(source.clients >= u64::from(wait_count) + u64::from(is_connected) && complete >= wait_count as usize)
}

/// The transactions of each selected acknowledger that is connected to the primary.
pub(super) fn received_sets(
    desired: &Desired<'_>,
    evidence: &Evidence,
    primary: ServerUuid,
    is_selected: impl Fn(&SiteName) -> bool,
) -> Result<Vec<GtidSet>, Read> {
    let Some(peers) = &evidence.peers else {
        let sites = desired.group.spec.sites.iter().map(|site| &site.name).filter(|site| {
            **site != desired.source.name
                && durability::is_listed_acker(desired.group, site)
                && is_selected(site)
                && !is_unreachable(desired, site)
        });
        return Err(Read::Peers {
            sites: sites.cloned().collect(),
        });
    };
    let connected = peers
        .iter()
        .filter(|peer| peer.channels.iter().any(|channel| receives_from(channel, primary)));
    Ok(connected.map(ServerView::transactions).collect())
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
