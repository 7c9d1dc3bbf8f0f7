//! Checks a group's caches, using the status and the pods.

use bloodraven_types::cache::{CacheEngine, CachePhase};
use bloodraven_types::{Group, SiteName, kubectl, plugin};

use crate::finding::Finding;
use crate::objects::Objects;

/// The Dragonfly flag that stops a replica from syncing with a master that restarted without its data.
pub const BREAK_ON_RESTART: &str = "break_replication_on_master_restart";

/// Finds the cache problems that can lose sessions.
pub(crate) fn check_caches(group: &Group, objects: &Objects) -> Vec<Finding> {
    let is_enabled = group.spec.dragonfly.as_ref().is_some_and(|cache| cache.enabled);
    let Some(status) = group.status.dragonfly.as_deref().filter(|_| is_enabled) else {
        return Vec::new();
    };
    let show = format!("{} shows each cache", plugin!(group.key, "status"));
    let mut found = Vec::new();
    if status.phase == CachePhase::Degraded {
        found.push(Finding::error(format!("the cache is degraded: {}", status.message)).with_fix(&show));
    } else if status.phase == CachePhase::ConfiguringReplication {
        found.push(Finding::warning(format!("the cache is not ready: {}", status.message)).with_fix(&show));
    }
    for site in &status.sites {
        let name = SiteName::new(site.name.clone());
        if let Some(problem) = &site.message {
            found.push(
                Finding::warning(format!("cache: {problem}"))
                    .at_site(&name)
                    .with_fix(&show),
            );
        }
        if site.engine != Some(CacheEngine::Dragonfly) {
            continue;
        }
        let finding = match objects.protected_caches.get(&name) {
            Some(true) => continue,
            Some(false) => {
                Finding::error("Dragonfly erases its sessions if its master restarts empty").with_fix(format!(
                    "add --{BREAK_ON_RESTART}=true to its arguments: {}",
                    kubectl!(group.key.namespace, "edit", "statefulset", "NAME")
                ))
            }
            None => Finding::skipped(format!(
                "whether Dragonfly runs with --{BREAK_ON_RESTART}=true (its flags are not visible in a pod)"
            )),
        };
        found.push(finding.at_site(&name));
    }
    found
}
