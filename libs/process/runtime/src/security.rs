//! Finds the settings that are unsafe in a shared cluster. Controllers log them at startup, and `doctor` gets them
//! through a dry run.

use std::net::IpAddr;

use bloodraven_kubernetes::{Client, Permission, has_rbac_permission};
use bloodraven_service::config::CommonConfig;
use bloodraven_types::Group;

/// The problems of a controller's configuration, in general or as they affect one group.
pub(crate) fn configuration_warnings(config: &CommonConfig, group: Option<&Group>) -> Vec<String> {
    let (mysql, bus) = (&config.mysql, &config.bus);
    let uses_mysql = mysql.password.is_set();
    let own = group.and_then(|group| group.spec.credentials.as_ref());
    let verifies_mysql = mysql.tls.mode.verifies() || own.is_some_and(|own| own.mysql_ca_secret.is_some());
    let mut plain_servers = bus.urls.iter().filter_map(|url| url.strip_prefix("nats://"));
    let checks = [
        (
            uses_mysql && !verifies_mysql,
            "the MySQL servers' certificates are not verified, so an impostor would receive the passwords; set \
             mysql.tls.mode to verify-identity or verify-ca",
        ),
        (
            mysql.allowed_hosts.is_empty(),
            "anyone who can edit a group can have passwords sent to any host; set mysql.allowed-hosts",
        ),
        (
            uses_mysql && !mysql.require_group_mark,
            "any group can list a server that has no group mark; mark all servers with kubectl bloodraven prepare, then \
             set mysql.require-group-mark (Helm: mysql.requireGroupMark)",
        ),
        (
            bus.ca_file.is_none() && plain_servers.any(|server| !is_loopback(server)),
            "the connection to NATS does not require TLS; set bus.ca-file or use tls:// (Helm: nats.tls)",
        ),
        (
            group.is_some() && own.is_none(),
            "the group shares its MySQL accounts with the controllers' other groups; set spec.credentials (Helm: \
             isolation.accounts)",
        ),
    ];
    let failed = checks.into_iter().filter(|(has_failed, _)| *has_failed);
    failed.map(|(_, warning)| warning.to_owned()).collect()
}

/// Reports a controller whose role is bound cluster-wide.
pub(crate) async fn check_cluster_wide_access(client: &Client) -> Option<String> {
    let permission = Permission {
        verb: "patch",
        group: "coordination.k8s.io",
        resource: "leases",
        subresource: "",
    };
    let is_allowed = has_rbac_permission(client, "", &permission, None).await.ok()?;
    is_allowed.then(|| {
        "the controllers can change Leases and pods in every namespace; set kubernetes.namespace and delete their \
         ClusterRoleBindings (Helm: allNamespaces=false)"
            .to_owned()
    })
}

fn is_loopback(server: &str) -> bool {
    let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
    host == "localhost"
        || host
            .trim_matches(['[', ']'])
            .parse()
            .is_ok_and(|address: IpAddr| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A bus is reported unless it is encrypted or on this host.
    #[test]
    fn a_plain_bus_is_reported() {
        for (url, ca_file, expected) in [
            ("nats://nats:4222", None, 1),
            ("nats://nats:4222", Some("ca.crt"), 0),
            ("tls://nats:4222", None, 0),
            ("nats://[::1]:4222", None, 0),
        ] {
            let mut config = CommonConfig::default();
            config.mysql.allowed_hosts = vec!["*.svc".to_owned()];
            (config.bus.urls, config.bus.ca_file) = (vec![url.to_owned()], ca_file.map(Into::into));
            assert_eq!(configuration_warnings(&config, None).len(), expected, "{url}");
        }
    }
}
