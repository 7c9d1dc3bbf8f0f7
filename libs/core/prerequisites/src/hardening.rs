//! Checks for the protections that a new installation has, and an upgraded or adopted one may lack.

use bloodraven_group::standby;
use bloodraven_health::status::spread::{self, reason};
use bloodraven_types::names::{CACHE_APP_PASSWORD_KEY, CACHE_APP_USER};
use bloodraven_types::tls::{CA_KEY, PINS_DIRECTORY_KEY};
use bloodraven_types::{Group, plugin};

use crate::finding::{Finding, Severity};
use crate::survey::Survey;

/// What the group's other objects show. The default finds nothing.
#[derive(Clone, Debug, Default)]
pub struct Exposure {
    /// The pods of the chart's servers that no `NetworkPolicy` selects.
    pub open_pods: Vec<String>,
    /// The caches' Secret, if it has no password for applications.
    pub admin_only_cache_secret: Option<String>,
    /// The Secret with the servers' pinned CAs, if the replicas do not use it.
    pub unused_pins: Option<String>,
    /// The numbers of the cluster's nodes and zones, if they can be read.
    pub nodes_and_zones: Option<(usize, usize)>,
}

/// Checks the servers' accounts.
pub fn check_account_hardening(survey: &Survey<'_>) -> Vec<Finding> {
    let servers = || survey.servers.values();
    let unencrypted = servers()
        .find_map(|server| server.unencrypted_accounts.as_ref())
        .map(|accounts| {
            let fix = format!(
                "once the controllers and the replicas use TLS, run on the primary: ALTER USER {accounts} REQUIRE SSL"
            );
            Finding::warning(format!(
                "these accounts can log in over the network without TLS: {accounts}"
            ))
            .with_fix(fix)
        });
    let wildcards = servers()
        .find_map(|server| server.wildcard_grants.as_ref())
        .map(|grants| {
            Finding::note(format!(
                "these grants also cover other databases, because _ matches any character: {grants}"
            ))
            .with_fix(r"grant the same privileges on the name with \_ for each _, then revoke the old grant")
        });
    unencrypted.into_iter().chain(wildcards).collect()
}

/// Checks the group's placement, network, cache and source.
pub fn check_exposure(group: &Group, exposure: &Exposure) -> Vec<Finding> {
    let pods = (!exposure.open_pods.is_empty()).then(|| {
        let pods = exposure.open_pods.join(", ");
        Finding::warning(format!(
            "no NetworkPolicy limits access to the sidecars and admin ports of {pods}"
        ))
        .with_fix("set networkPolicies.enabled=true in both charts")
    });
    let cache = exposure.admin_only_cache_secret.as_ref().map(|secret| {
        Finding::warning("applications have only the caches' administrator password, with which they can change roles")
            .with_fix(format!(
                "add the key {CACHE_APP_PASSWORD_KEY} to the Secret {secret}, and let them log in as {CACHE_APP_USER}"
            ))
    });
    let pins = exposure.unused_pins.as_ref().map(|secret| {
        Finding::warning("the replicas do not verify their source, so an impostor would receive the replication password").with_fix(format!(
            "mount the Secret {secret} in every server as k8s/examples/sidecar.yaml does, and run {}; outside Kubernetes, copy its \
             files to the servers and put their directory into its key {PINS_DIRECTORY_KEY}",
            plugin!(group.key, "prepare")
        ))
    });
    let source = standby::source_spec(group)
        .filter(|source| source.tls.authority().is_none())
        .map(|source| {
            Finding::warning(format!(
                "the source {} is not verified, so an impostor would receive its password",
                source.address()
            ))
            .with_fix(format!(
                "remove spec.source.tls.mode; the source's CA is then pinned, unless the Secret {} has it in {CA_KEY}",
                source.secret_name
            ))
        });
    [check_spread(group, exposure), pods, cache, pins, source]
        .into_iter()
        .flatten()
        .collect()
}

/// It is only a note if the cluster has no other place for a site.
fn check_spread(group: &Group, exposure: &Exposure) -> Option<Finding> {
    let condition = spread::shortfall(group)?;
    let is_avoidable = match (condition.reason.as_str(), exposure.nodes_and_zones) {
        (reason::SINGLE_NODE, counts) => counts.is_none_or(|(nodes, _)| nodes > 1),
        (reason::SINGLE_ZONE, Some((_, zones))) => zones > 1,
        _ => false,
    };
    let severity = if is_avoidable {
        Severity::Warning
    } else {
        Severity::Note
    };
    Some(
        Finding::new(severity, &condition.message)
            .with_fix("give each site its own node and zone; see k8s/docs/2-set-up/production.md"),
    )
}
