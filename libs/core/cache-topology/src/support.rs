//! Detects unsupported setups: an engine that is too old, a master whose restart would erase its replicas, mixed engines, or
//! another tool that manages the caches.

use bloodraven_types::SiteName;
use bloodraven_types::cache::{CacheEngine, CachePhase, CacheReport, DragonflyStatus};

use super::plan::CacheProbes;

/// Describes the problem if this engine version is too old. An unparsable version, such as that of a custom build, is
/// accepted.
pub(super) fn describe_unsupported_version(engine: CacheEngine, version: &str) -> Option<String> {
    let (minimum, consequence) = match engine {
        CacheEngine::Dragonfly => ((1, 37), "its replicas cannot replace a failed master"),
        CacheEngine::Redis => ((6, 2), "it has no FAILOVER command"),
        CacheEngine::Valkey => return None,
    };
    let mut numbers = version.trim_start_matches("df-").trim_start_matches('v').split('.');
    let mut next = || numbers.next()?.parse::<u32>().ok();
    let (major, minor) = minimum;
    ((next()?, next()?) < minimum).then(|| {
        format!(
            "{} {version} is too old: {consequence}; upgrade to {major}.{minor} or later",
            engine.as_str()
        )
    })
}

/// Describes why a cache cannot be relied on to keep the sessions.
pub(super) fn describe_problem(seen: &CacheReport) -> Option<String> {
    describe_unsupported_version(seen.engine, &seen.version).or_else(|| {
        (!seen.has_append_only_file && seen.has_unprotected_replica).then(|| {
            "appendonly is off and a replica would copy it after a restart, which would erase the data; set appendonly yes in its \
             configuration, or allow ACL SETUSER and CONFIG to the group's user and remove other replication accounts"
                .to_owned()
        })
    })
}

/// Caches that are otherwise ready are degraded if one of them has such a problem.
pub(super) fn check_problems(probes: &CacheProbes, status: &mut DragonflyStatus) {
    let mut reports = probes.iter().filter_map(|(site, probe)| Some((site, probe.report()?)));
    let found = reports.find_map(|(site, seen)| Some((site, describe_problem(seen)?)));
    if let Some((site, problem)) = found.filter(|_| status.phase == CachePhase::Ready) {
        status.phase = CachePhase::Degraded;
        status.message = format!("the cache at \"{site}\": {problem}");
    }
}

/// Caches of different engines are degraded: no takeover works between them, and Valkey cannot replicate from Dragonfly.
pub(super) fn check_engines(probes: &CacheProbes, master: &SiteName, status: &mut DragonflyStatus) {
    let Some(engine) = probes.get(master).and_then(|probe| Some(probe.report()?.engine)) else {
        return;
    };
    let mut engines = probes
        .iter()
        .filter_map(|(site, probe)| Some((site, probe.report()?.engine)));
    if let Some((site, other)) = engines.find(|(_, other)| *other != engine && status.phase != CachePhase::Promoting) {
        status.phase = CachePhase::Degraded;
        status.message = format!(
            "the cache at \"{site}\" runs {}, but its master runs {}; use the same engine at all sites",
            other.as_str(),
            engine.as_str()
        );
    }
}

/// Describes the conflict if another tool manages a cache. Two managers undo each other's promotions, and each reversal
/// erases a master's data.
pub(super) fn describe_manager_conflict(probes: &CacheProbes) -> Option<String> {
    probes.iter().find_map(|(site, probe)| {
        let manager = probe.report()?.manager.as_ref()?;
        Some(format!(
            "{manager} also manages the cache at \"{site}\", so Bloodraven changes no cache roles; remove the caches from that tool, or set spec.dragonfly.enabled to false"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Versions are compared numerically, in each engine's format.
    #[test]
    fn old_versions_are_named() {
        for (engine, version, is_too_old) in [
            (CacheEngine::Dragonfly, "df-v1.34.2", true),
            (CacheEngine::Dragonfly, "df-v1.4.0", true),
            (CacheEngine::Dragonfly, "df-v1.37.0", false),
            (CacheEngine::Dragonfly, "df-v2.0.0", false),
            (CacheEngine::Dragonfly, "df-dev", false),
            (CacheEngine::Redis, "6.0.16", true),
            (CacheEngine::Redis, "6.2.0", false),
            (CacheEngine::Valkey, "7.2.5", false),
        ] {
            assert_eq!(
                describe_unsupported_version(engine, version).is_some(),
                is_too_old,
                "{version}"
            );
        }
    }
}
