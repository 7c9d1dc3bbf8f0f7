//! The bounds of the spec. Both the CEL rules and the Rust validation are generated from this table.

use std::time::Duration;

use bloodraven_types::{ConfigDuration, GroupSpec, bounds};

/// One duration of the spec and its bounds (PF-SET-01).
pub(crate) struct DurationRule {
    /// The dotted path below `spec`.
    pub(crate) path: &'static str,
    /// The minimum, as written in the CEL rule.
    pub(crate) shortest: &'static str,
    /// The maximum, as written in the CEL rule.
    pub(crate) longest: &'static str,
    /// The minimum.
    pub(crate) least: Duration,
    /// The maximum.
    pub(crate) most: Duration,
    /// Reads the value. Returns `None` when the enclosing block is absent.
    pub(crate) value: fn(&GroupSpec) -> Option<ConfigDuration>,
}

const SECOND: Duration = Duration::from_secs(1);

/// Every duration of the spec.
pub(crate) const DURATION_RULES: &[DurationRule] = &[
    DurationRule {
        path: "failoverCooldown",
        shortest: "0s",
        longest: "24h",
        least: Duration::ZERO,
        most: Duration::from_secs(24 * 3600),
        value: |spec| Some(spec.failover_cooldown),
    },
    DurationRule {
        path: "pollInterval",
        shortest: "100ms",
        longest: "1m",
        least: Duration::from_millis(100),
        most: Duration::from_secs(60),
        value: |spec| Some(spec.poll_interval),
    },
    DurationRule {
        path: "cloneTimeout",
        shortest: "1m",
        longest: "24h",
        least: Duration::from_secs(60),
        most: Duration::from_secs(24 * 3600),
        value: |spec| Some(spec.clone_timeout),
    },
    DurationRule {
        path: "connectionDrainTimeout",
        shortest: "1s",
        longest: "10m",
        least: SECOND,
        most: Duration::from_secs(600),
        value: |spec| Some(spec.connection_drain_timeout),
    },
    DurationRule {
        path: "plannedFailover.maxLagWait",
        shortest: "1s",
        longest: "1h",
        least: bounds::MAX_LAG_WAIT.0,
        most: bounds::MAX_LAG_WAIT.1,
        value: |spec| Some(spec.planned_failover.max_lag_wait),
    },
    DurationRule {
        path: "plannedFailover.drainTimeout",
        shortest: "1s",
        longest: "10m",
        least: bounds::DRAIN_TIMEOUT.0,
        most: bounds::DRAIN_TIMEOUT.1,
        value: |spec| Some(spec.planned_failover.drain_timeout),
    },
    DurationRule {
        path: "sidecar.leaseTimeout",
        shortest: "3s",
        longest: "1h",
        least: bounds::LEASE_TIMEOUT.0,
        most: bounds::LEASE_TIMEOUT.1,
        value: |spec| Some(spec.sidecar.lease_timeout),
    },
    DurationRule {
        path: "sidecar.peerCheckInterval",
        shortest: "1s",
        longest: "20m",
        least: SECOND,
        most: Duration::from_secs(1200),
        value: |spec| Some(spec.sidecar.peer_check_interval),
    },
    DurationRule {
        path: "plannedFailover.maxLagAtFence",
        shortest: "1s",
        longest: "1h",
        least: bounds::MAX_LAG_AT_FENCE.0,
        most: bounds::MAX_LAG_AT_FENCE.1,
        value: |spec| Some(spec.planned_failover.max_lag_at_fence),
    },
    DurationRule {
        path: "plannedFailover.fenceGrace",
        shortest: "1s",
        longest: "20s",
        least: bounds::FENCE_GRACE.0,
        most: bounds::FENCE_GRACE.1,
        value: |spec| Some(spec.planned_failover.fence_grace),
    },
    DurationRule {
        path: "dragonfly.plannedFailover.maxSyncWait",
        shortest: "1s",
        longest: "10m",
        least: bounds::MAX_SYNC_WAIT.0,
        most: bounds::MAX_SYNC_WAIT.1,
        value: |spec| {
            spec.dragonfly
                .as_ref()
                .map(|cache| cache.planned_failover.max_sync_wait)
        },
    },
];

impl DurationRule {
    /// The CEL rule.
    pub(crate) fn rule(&self) -> String {
        format!(
            "duration(self) >= duration('{}') && duration(self) <= duration('{}')",
            self.shortest, self.longest
        )
    }

    /// The message of the CEL rule.
    pub(crate) fn message(&self) -> String {
        format!("must be a duration from {} to {}", self.shortest, self.longest)
    }
}

/// A CEL rule on a node of the spec.
pub(crate) struct NodeRule {
    /// The path below `spec`; empty for the spec itself.
    pub(crate) path: &'static str,
    /// The rule.
    pub(crate) rule: &'static str,
    /// The API server's error message when the rule fails.
    pub(crate) message: &'static str,
}

/// The rules other than the bounds of a single duration.
pub(crate) const NODE_RULES: &[NodeRule] = &[
    NodeRule {
        path: "sites",
        rule: "self.filter(site, site.role == 'PrimaryCandidate').size() >= (self.size() == 1 ? 1 : 2)",
        message: "the only site, or else at least two sites, must have the role PrimaryCandidate",
    },
    NodeRule {
        path: "",
        rule: "oldSelf.sites.all(old, self.sites.exists(site, site.name == old.name) || has(oldSelf.retiredSites) && old.name in oldSelf.retiredSites)",
        message: "a site can never be removed or renamed while it is in service; first run kubectl bloodraven retire",
    },
    NodeRule {
        path: "",
        rule: "!has(oldSelf.retiredSites) || oldSelf.retiredSites.all(name, has(self.retiredSites) && name in self.retiredSites \
               && (oldSelf.sites.exists(site, site.name == name) || self.sites.all(site, site.name != name)))",
        message: "a retired site must stay in retiredSites and cannot be added again; give a new site another name",
    },
    NodeRule {
        path: "",
        rule: "!has(self.retiredSites) || self.sites.filter(site, site.role == 'PrimaryCandidate' && !(site.name in self.retiredSites)).size() >= 2",
        message: "at least two sites that are not retired must have the role PrimaryCandidate",
    },
    NodeRule {
        path: "sidecar",
        rule: "duration(self.leaseTimeout).getSeconds() >= 3 * duration(self.peerCheckInterval).getSeconds()",
        message: "leaseTimeout must be at least three times peerCheckInterval",
    },
    NodeRule {
        path: "",
        rule: "!has(self.durability) || self.durability != 'SemiSync' || has(self.semiSync.minWaitCount) \
               || self.sites.filter(site, site.role != 'ReadOnly' \
               && !(has(self.retiredSites) && site.name in self.retiredSites)).size() > self.semiSync.waitCount",
        message: "semiSync.waitCount must not exceed the number of PrimaryCandidate and DisasterRecovery sites other than the primary",
    },
    NodeRule {
        path: "",
        rule: "!has(self.semiSync.minWaitCount) || has(self.durability) && self.durability == 'Async' \
               || self.sites.filter(site, site.role != 'ReadOnly' \
               && !(has(self.retiredSites) && site.name in self.retiredSites)).size() > self.semiSync.minWaitCount",
        message: "semiSync.minWaitCount must not exceed the number of PrimaryCandidate and DisasterRecovery sites other than the primary",
    },
    NodeRule {
        path: "semiSync",
        rule: "!has(self.minWaitCount) || self.minWaitCount <= self.waitCount",
        message: "minWaitCount must not exceed waitCount",
    },
    NodeRule {
        path: "",
        rule: "!has(self.dns) || self.sites.all(site, site.role != 'PrimaryCandidate' || has(site.lbIP))",
        message: "every PrimaryCandidate needs lbIP when dns is set",
    },
    NodeRule {
        path: "",
        rule: "!has(self.source) || self.writeLease.enabled",
        message: "source needs the write lease, because the sidecars keep a standby read-only",
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    /// The CEL rules and the Rust validation enforce the same bounds. spec: PF-SET-01
    #[test]
    fn the_two_forms_of_each_bound_agree() {
        for rule in DURATION_RULES {
            let bounds = [rule.shortest, rule.longest].map(|text| text.parse::<ConfigDuration>().unwrap().get());
            assert_eq!(bounds, [rule.least, rule.most], "{}", rule.path);
        }
    }
}
