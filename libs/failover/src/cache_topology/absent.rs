//! The Events about caches that should follow and do not, or that follow unprotected.

use std::time::Duration;

use bloodraven_types::cache::{CacheEngine, CacheObservation};
use bloodraven_types::{EventReason, Group, SiteName};

use super::holdings::would_lose;
use super::plan::{Anomaly, CacheLook, CacheLooks, CachePlan, CacheTopology, is_empty};

/// How long a cache may take to follow the leading one before an Event says that it does not: a taken-over Dragonfly ends within its
/// takeover's time, and its supervisor starts it anew.
const REJOINS_WITHIN: Duration = Duration::from_secs(60);

/// Says, once each, which caches have not come back, with what is to be done about them (report B65), and which ones would be
/// emptied by a master that comes back empty (report B66).
pub(super) fn tell(
    topology: &mut CacheTopology,
    group: &Group,
    looks: &CacheLooks,
    leading: &SiteName,
    plan: &mut CachePlan,
) {
    for (site, look) in looks.iter().filter(|(site, _)| *site != leading) {
        match advice(look, looks.get(leading), plan.status.former_replication_id.as_ref()) {
            Some(advice) => {
                let lasted = topology.lasted(Anomaly::NotRejoined, site);
                if group.spec.poll_interval.get() * lasted >= REJOINS_WITHIN {
                    let message = format!("the cache of \"{site}\" does not follow that of \"{leading}\": {advice}");
                    topology.tell_once(EventReason::CacheNotRejoined, site, message, plan);
                }
            }
            None => {
                topology.ended(Anomaly::NotRejoined, site);
                topology.settled(EventReason::CacheNotRejoined, site);
            }
        }
        match look {
            CacheLook::Seen(seen) if is_unprotected(seen) => {
                let message = format!("the cache of \"{site}\" {UNPROTECTED}");
                topology.tell_once(EventReason::DragonflyReplicaUnprotected, site, message, plan);
            }
            CacheLook::Seen(_) => topology.settled(EventReason::DragonflyReplicaUnprotected, site),
            CacheLook::Gone | CacheLook::Silent(_) | CacheLook::Loading | CacheLook::Refused(_) => {}
        }
    }
}

/// What is wrong with a replica that is not protected.
pub(super) const UNPROTECTED: &str =
    "loses its data when its master comes back empty: start it with --break_replication_on_master_restart=true";

/// A Dragonfly that would copy the emptiness of a restarted master.
pub(super) fn is_unprotected(seen: &CacheObservation) -> bool {
    seen.engine == CacheEngine::Dragonfly && !seen.is_master() && !seen.survives_master_restart
}

/// What is to be done about a cache that does not follow; nothing when it does, or is about to. A second master with data has an
/// Event of its own.
fn advice(look: &CacheLook, leading: Option<&CacheLook>, former: Option<&String>) -> Option<String> {
    match look {
        CacheLook::Seen(seen)
            if seen.link().is_some_and(|link| !link.up && !link.syncing)
                && matches!(leading, Some(CacheLook::Seen(leading)) if would_lose(seen, leading, former)) =>
        {
            Some("it holds data that the leading one lacks; say which one counts, and make the other its replica by hand".to_owned())
        }
        CacheLook::Gone => Some("no server listens at its address; start it as a replica".to_owned()),
        CacheLook::Loading => Some(
            "it says that it is loading; unless it loads a snapshot it is stuck in its takeover, so restart it"
                .to_owned(),
        ),
        CacheLook::Silent(detail) => Some(format!("{detail}; restart it if it is reachable and stays so")),
        CacheLook::Refused(detail) => Some(format!("{detail}; look at its password and rights")),
        CacheLook::Seen(seen) => match seen.link() {
            Some(link) => (!link.up && !link.syncing)
                .then(|| "its link to its master stays down; look at its log, and restart it".to_owned()),
            None => is_empty(seen).then(|| "it was told to and stays a master; restart it".to_owned()),
        },
    }
}
