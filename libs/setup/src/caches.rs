//! What the status and the pods show of a group's caches.

use bloodraven_types::cache::{CacheEngine, CachePhase};
use bloodraven_types::{Group, SiteName};

use crate::finding::Finding;
use crate::group::Objects;

/// Dragonfly's flag that keeps a replica from copying a master that has restarted without its data.
pub const BREAK_ON_RESTART: &str = "break_replication_on_master_restart";

/// Everything about the caches that may lose sessions.
pub(crate) fn judge(group: &Group, objects: &Objects) -> Vec<Finding> {
    let is_enabled = group.spec.dragonfly.as_ref().is_some_and(|cache| cache.enabled);
    let Some(status) = group.status.dragonfly.as_deref().filter(|_| is_enabled) else {
        return Vec::new();
    };
    let show = format!("kubectl bloodraven status {} shows each cache", group.key.name);
    let mut found = Vec::new();
    if status.phase == CachePhase::Degraded {
        found.push(Finding::error(format!("the cache is degraded: {}", status.message)).mended_by(&show));
    }
    for site in &status.sites {
        let name = SiteName::new(site.name.clone());
        if let Some(problem) = site
            .message
            .as_ref()
            .filter(|problem| !status.message.contains(*problem))
        {
            found.push(
                Finding::warning(format!("its cache: {problem}"))
                    .at(&name)
                    .mended_by(&show),
            );
        }
        if site.engine != Some(CacheEngine::Dragonfly) {
            continue;
        }
        let finding = match objects.protected_caches.get(&name) {
            Some(true) => continue,
            Some(false) => Finding::error("its Dragonfly erases its sessions when its master restarts without them")
                .mended_by(format!(
                    "add --{BREAK_ON_RESTART}=true to its arguments: kubectl edit statefulset NAME"
                )),
            None => Finding::note(format!(
                "not looked at: whether its Dragonfly runs with --{BREAK_ON_RESTART}=true (no pod shows its flags)"
            )),
        };
        found.push(finding.at(&name));
    }
    found
}
