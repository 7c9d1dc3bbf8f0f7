//! Checks that a shutdown cannot confirm commits that no replica has received.

use bloodraven_group::durability;
use bloodraven_types::plugin;

use crate::finding::Finding;
use crate::survey::Survey;

/// Reports the servers that may wait for acknowledgements, and whose sidecars do not find the shutdown library.
pub fn check_shutdown_libraries(survey: &Survey<'_>) -> Vec<Finding> {
    let group = survey.group;
    let detail = "mysqld has not loaded the shutdown library, so a SIGTERM or SHUTDOWN of this site as the primary can confirm \
                  commits that no replica has received";
    let fix = format!(
        "upgrade the mysql-group chart, or apply the current k8s/examples/sidecar.yaml; then {}. In other setups, run \
         bloodraven-sidecar install-shutdown-library DIRECTORY, start mysqld with the printed path in LD_PRELOAD, and set \
         sidecar.socket (k8s/docs/6-reference/servers.md)",
        plugin!(group.key, "rollout")
    );
    let lacks_library =
        |site| (survey.servers.get(site)).is_some_and(|server| server.has_sidecar && !server.has_shutdown_library);
    let sites = group.spec.sites.iter();
    sites
        .filter(|site| durability::is_acker(&group.spec, site) && lacks_library(&site.name))
        .map(|site| Finding::warning(detail).at_site(&site.name).with_fix(&fix))
        .collect()
}
