//! Subjects for request-reply inquiries. They are outside the stream, so they are answered immediately or not at all,
//! and never stored.

use bloodraven_types::GroupKey;

use super::subject::{GroupTokens, VERSION};

/// The subject prefix of liveness checks.
const PRESENCE: &str = "bloodraven-presence";
/// The subject prefix of inquiries.
const INQUIRY: &str = "bloodraven.inquiry";
/// The controller that has one actor, and one subject, for each group.
const MANAGER: &str = "topology-manager";

/// The subject of a controller's liveness check.
pub fn program_presence(program: &str) -> String {
    format!("{PRESENCE}.{program}")
}

/// The subject of the liveness check of a group's topology manager.
pub fn manager_presence(group: &GroupKey) -> String {
    of_group(&format!("{PRESENCE}.{MANAGER}"), &GroupTokens::of(group))
}

/// The subject for asking a controller about its RBAC permissions.
pub fn rights_inquiry(program: &str) -> String {
    format!("{INQUIRY}.{VERSION}.{program}.rights")
}

/// The subject for asking the dragonfly promoter whether a cache can fail over.
pub fn cache_inquiry() -> String {
    format!("{INQUIRY}.{VERSION}.dragonfly-promoter.cache")
}

/// The subject for asking a group's topology manager about the current state of a site's server.
pub fn site_inquiry(group: &GroupKey) -> String {
    of_group(&format!("{INQUIRY}.{VERSION}.{MANAGER}.site"), &GroupTokens::of(group))
}

/// The subjects of [`manager_presence`] and [`site_inquiry`] for every group.
pub(crate) fn of_every_group() -> [String; 2] {
    let every = GroupTokens {
        namespace: "*".to_owned(),
        name: "*".to_owned(),
    };
    [
        of_group(&format!("{PRESENCE}.{MANAGER}"), &every),
        of_group(&format!("{INQUIRY}.{VERSION}.{MANAGER}.site"), &every),
    ]
}

fn of_group(prefix: &str, tokens: &GroupTokens) -> String {
    format!("{prefix}.{}.{}", tokens.namespace, tokens.name)
}
