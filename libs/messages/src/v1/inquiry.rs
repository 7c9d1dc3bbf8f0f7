//! Subjects of questions, beside those of the stream: they are answered at once or not at all, and nothing of them is kept.

use bloodraven_types::GroupKey;

use super::subject::{GroupTokens, VERSION};

/// What the subjects of signs of life begin with.
const PRESENCE: &str = "bloodraven-presence";
/// What the subjects of inquiries begin with.
const INQUIRY: &str = "bloodraven.inquiry";
/// The program that looks after groups, and is asked about each of them.
const MANAGER: &str = "topology-manager";

/// Where a program is asked for a sign of life.
pub fn program_presence(program: &str) -> String {
    format!("{PRESENCE}.{program}")
}

/// Where a group's topology manager is asked for a sign of life.
pub fn manager_presence(group: &GroupKey) -> String {
    of_group(&format!("{PRESENCE}.{MANAGER}"), &GroupTokens::of(group))
}

/// Where a program is asked about its rights at the API server.
pub fn rights_inquiry(program: &str) -> String {
    format!("{INQUIRY}.{VERSION}.{program}.rights")
}

/// Where the dragonfly promoter is asked whether a cache can move.
pub fn cache_inquiry() -> String {
    format!("{INQUIRY}.{VERSION}.dragonfly-promoter.cache")
}

/// Where a group's topology manager is asked what the server of a site does now.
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
