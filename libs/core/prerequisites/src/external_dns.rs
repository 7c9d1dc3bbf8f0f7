//! Checks that external-dns reads the group's `DNSEndpoint`, which it ignores unless it runs with `--source=crd`.

use bloodraven_types::kubectl;

use crate::finding::Finding;

/// An external-dns Deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalDns {
    /// The Deployment's namespace.
    pub namespace: String,
    /// The Deployment's name.
    pub name: String,
    /// Whether its sources include `crd`. `None` if the Deployment does not show them.
    pub has_crd_source: Option<bool>,
}

/// Reports that none of the visible Deployments is known to read `DNSEndpoint` objects.
pub(crate) fn check_sources(deployments: &[ExternalDns]) -> Option<Finding> {
    let find = |has_crd_source| deployments.iter().find(|one| one.has_crd_source == has_crd_source);
    if find(Some(true)).is_some() {
        return None;
    }
    let skip = |reason: &str| Finding::skipped(format!("whether external-dns runs with --source=crd ({reason})"));
    Some(match (find(None), find(Some(false))) {
        (Some(ExternalDns { namespace, name, .. }), _) => {
            skip(&format!("Deployment {namespace}/{name} does not show its sources"))
        }
        (None, None) => skip("no external-dns Deployment is visible"),
        (None, Some(ExternalDns { namespace, name, .. })) => Finding::warning(format!(
            "external-dns (Deployment {namespace}/{name}) runs without --source=crd, so it ignores the group's \
             DNSEndpoint and the DNS record does not follow the primary"
        ))
        .with_fix(format!(
            "add crd to sources in the values of its Helm chart; or add --source=crd to its arguments ({}), and let \
             it get, list and watch dnsendpoints and update dnsendpoints/status",
            kubectl!(namespace, "edit", "deployment", name)
        )),
    })
}
