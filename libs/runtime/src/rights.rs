//! The RBAC permissions that each controller needs, and its reply to a permission check (X-DRY-01, report B62).
//!
//! Each process asks the API server about itself, because asking about others would need extra permissions. A reply
//! also proves that the process is running and connected to the bus.

use std::time::Duration;

use bloodraven_bus::Connection;
use bloodraven_kubernetes::{Client, Right, has_rbac_permission};
use bloodraven_types::preflight::{MissingRight, Rights};
use bloodraven_types::{Group, SiteSpec};
use serde::{Deserialize, Serialize};

/// How long a controller may take to check its own permissions.
const PERMISSION_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The controllers that every run needs.
pub const PROGRAMS: [&str; 7] = [
    "admission",
    "status-writer",
    "fencer",
    "lag-watcher",
    "promoter",
    "publisher",
    "topology-manager",
];
/// The additional controller that a group with a cache needs.
pub const CACHE_PROGRAM: &str = "dragonfly-promoter";

/// A permission. If it is `optional`, a run can complete without it, with a warning.
struct Needed {
    right: Right,
    /// The only object that the permission is needed on, or every object if absent.
    name: Option<String>,
    optional: bool,
}

/// A permission check request: the group's namespace and the optional features that it uses.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Question {
    namespace: String,
    /// The Secret that holds the key for the group's DNS updates.
    dns_secret: Option<String>,
    /// Whether the group taints nodes.
    taints: bool,
}

impl Question {
    fn of(group: &Group) -> Self {
        let update = group.spec.dns.as_ref().and_then(|dns| dns.rfc2136.as_ref());
        Self {
            namespace: group.key.namespace.clone(),
            dns_secret: update.map(|update| update.secret_name.clone()),
            taints: group.spec.sites.iter().any(SiteSpec::has_tainted_nodes),
        }
    }
}

/// A resource type as an RBAC rule names it. An empty `subresource` means the resource itself.
#[derive(Clone, Copy)]
struct Resource {
    group: &'static str,
    name: &'static str,
    subresource: &'static str,
}

const GROUPS: Resource = Resource {
    group: "shipstream.io",
    name: "mysqlfailovergroups",
    subresource: "",
};
const STATUS: Resource = Resource {
    group: "shipstream.io",
    name: "mysqlfailovergroups",
    subresource: "status",
};
const EVENTS: Resource = Resource {
    group: "events.k8s.io",
    name: "events",
    subresource: "",
};
const PODS: Resource = Resource {
    group: "",
    name: "pods",
    subresource: "",
};
const ENDPOINTS: Resource = Resource {
    group: "externaldns.k8s.io",
    name: "dnsendpoints",
    subresource: "",
};
const SECRETS: Resource = Resource {
    group: "",
    name: "secrets",
    subresource: "",
};
const NODES: Resource = Resource {
    group: "",
    name: "nodes",
    subresource: "",
};

/// The permissions that a controller needs for its part of a run. `k8s/rbac` grants them.
fn needed(binary: &str, question: &Question) -> Vec<Needed> {
    let must = |on: Resource, verbs: &[&'static str]| rights(on, verbs, false);
    let may = |on: Resource, verbs: &[&'static str]| rights(on, verbs, true);
    match binary {
        "admission" => must(GROUPS, &["get", "list", "watch"]),
        "status-writer" => {
            let mut needed = must(GROUPS, &["get", "list", "watch", "patch"]);
            needed.extend(must(STATUS, &["update"]));
            needed.extend(may(EVENTS, &["create", "patch"]));
            needed
        }
        "topology-manager" => {
            let mut needed = must(GROUPS, &["get", "list", "watch"]);
            needed.extend(must(STATUS, &["update", "patch"]));
            needed.extend(may(EVENTS, &["create", "patch"]));
            needed
        }
        "publisher" => {
            let mut needed = must(GROUPS, &["get", "list", "watch"]);
            needed.extend(may(PODS, &["get", "list", "patch"]));
            match &question.dns_secret {
                Some(secret) => needed.extend(may(SECRETS, &["get"]).into_iter().map(|right| Needed {
                    name: Some(secret.clone()),
                    ..right
                })),
                None => needed.extend(may(ENDPOINTS, &["get", "create", "patch"])),
            }
            if question.taints {
                needed.extend(may(NODES, &["list", "patch"]));
            }
            needed
        }
        "dragonfly-promoter" => {
            let mut needed = must(GROUPS, &["get", "list", "watch"]);
            needed.extend(may(STATUS, &["update", "patch"]));
            needed.extend(may(PODS, &["get", "list", "patch"]));
            needed.extend(may(EVENTS, &["create", "patch"]));
            needed
        }
        _ => must(GROUPS, &["get"]),
    }
}

fn rights(on: Resource, verbs: &[&'static str], optional: bool) -> Vec<Needed> {
    let right = |verb: &&'static str| Needed {
        right: Right {
            verb,
            group: on.group,
            resource: on.name,
            subresource: on.subresource,
        },
        name: None,
        optional,
    };
    verbs.iter().map(right).collect()
}

/// The permissions that this controller lacks in a namespace. One that the API server does not confirm counts as
/// missing, since there is no other way to check.
async fn missing(client: &Client, binary: &str, question: &Question) -> Vec<MissingRight> {
    let mut missing = Vec::new();
    for Needed { right, name, optional } in needed(binary, question) {
        let shown = name
            .as_ref()
            .map_or(right.to_string(), |name| format!("{right} {name}"));
        match has_rbac_permission(client, &question.namespace, &right, name.as_deref()).await {
            Ok(true) => {}
            Ok(false) => missing.push(MissingRight { right: shown, optional }),
            Err(error) => missing.push(MissingRight {
                right: format!("{shown} (check failed: {error})"),
                optional,
            }),
        }
    }
    missing
}

/// Replies to permission checks for this controller.
pub(crate) async fn answer(connection: Connection, client: Client) {
    let binary = connection.name().to_owned();
    let answered = bloodraven_bus::answer_rights(&connection, |question| {
        let (client, binary) = (client.clone(), binary.clone());
        async move {
            // An unreadable request comes from another version, which will not mistake an empty body for a valid reply.
            let Ok(question) = serde_json::from_slice(&question) else {
                return Vec::new();
            };
            let missing = missing(&client, &binary, &question).await;
            serde_json::to_vec(&missing).unwrap_or_default()
        }
    });
    if let Err(error) = answered.await {
        tracing::warn!(%error, "cannot reply to permission checks");
    }
}

/// Asks all of the controllers, in parallel, which permissions they lack for a group.
pub async fn ask(connection: &Connection, binaries: &[&str], group: &Group) -> Rights {
    let question = serde_json::to_vec(&Question::of(group)).unwrap_or_default();
    let question = &question;
    let asked = binaries.iter().map(|&binary| async move {
        let answer = bloodraven_bus::ask_rights(connection, binary, question.clone(), PERMISSION_CHECK_TIMEOUT).await;
        let missing = answer.and_then(|bytes| serde_json::from_slice::<Vec<MissingRight>>(&bytes).ok());
        (binary.to_owned(), missing)
    });
    futures::future::join_all(asked).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cache's controller labels pods and writes the status, so a dry run must check those permissions.
    /// spec: X-DRY-01, report: B62
    #[test]
    fn the_caches_program_says_what_it_lacks() {
        let question = Question {
            namespace: "default".to_owned(),
            dns_secret: None,
            taints: false,
        };
        let needed = needed(CACHE_PROGRAM, &question);
        let needed: Vec<String> = needed.iter().map(|one| one.right.to_string()).collect();
        for right in ["patch pods", "update mysqlfailovergroups/status"] {
            assert!(needed.iter().any(|one| one.contains(right)), "{right}: {needed:?}");
        }
    }
}
