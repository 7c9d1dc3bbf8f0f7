//! Subjects for request-reply inquiries. They are outside the stream, so they are answered immediately or not at all,
//! and never stored.

use bloodraven_types::GroupKey;

use super::subject::{GroupTokens, VERSION};

/// The subject prefix of liveness checks.
const PRESENCE_PREFIX: &str = "bloodraven-presence";
/// The subject prefix of inquiries.
const INQUIRY_PREFIX: &str = "bloodraven.inquiry";
/// The controller that has one actor, and one subject, for each group.
const TOPOLOGY_MANAGER: &str = "topology-manager";

/// The subject of a controller's liveness check.
pub fn program_presence(program: &str) -> String {
    format!("{PRESENCE_PREFIX}.{program}")
}

/// The subject of the liveness check of a group's topology manager.
pub fn manager_presence(group: &GroupKey) -> String {
    group_subject(
        &format!("{PRESENCE_PREFIX}.{TOPOLOGY_MANAGER}"),
        &GroupTokens::of(group),
    )
}

/// The subject for asking a controller about its RBAC permissions.
pub fn rights_inquiry(program: &str) -> String {
    format!("{INQUIRY_PREFIX}.{VERSION}.{program}.rights")
}

/// The subject for asking the dragonfly promoter whether a cache can fail over.
pub fn cache_inquiry() -> String {
    format!("{INQUIRY_PREFIX}.{VERSION}.dragonfly-promoter.cache")
}

/// The subject for asking a group's topology manager about the current state of a site's server.
pub fn site_inquiry(group: &GroupKey) -> String {
    group_subject(
        &format!("{INQUIRY_PREFIX}.{VERSION}.{TOPOLOGY_MANAGER}.site"),
        &GroupTokens::of(group),
    )
}

/// The subjects of [`manager_presence`] and [`site_inquiry`] for every group.
pub(crate) fn wildcard_subjects() -> [String; 2] {
    let every = GroupTokens {
        namespace: "*".to_owned(),
        name: "*".to_owned(),
    };
    [
        group_subject(&format!("{PRESENCE_PREFIX}.{TOPOLOGY_MANAGER}"), &every),
        group_subject(&format!("{INQUIRY_PREFIX}.{VERSION}.{TOPOLOGY_MANAGER}.site"), &every),
    ]
}

fn group_subject(prefix: &str, tokens: &GroupTokens) -> String {
    format!("{prefix}.{}.{}", tokens.namespace, tokens.name)
}
