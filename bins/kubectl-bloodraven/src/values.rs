//! Parses the values of arguments in the forms in which people type them.

use std::time::Duration;

use bloodraven_crd::{API_GROUP, KIND, PLURAL};
use bloodraven_types::group::ClaimKind;
use bloodraven_types::time::{ConfigDuration, Timestamp};
use bloodraven_types::{names, time_input};
use clap::ValueEnum;

use crate::clock;

/// The purpose of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// An ordered update.
    Update,
    /// An in-place restore.
    Restore,
    /// A bootstrap.
    Bootstrap,
    /// A keyring rotation.
    KeyringRotation,
    /// The recovery of a replica.
    Recovery,
    /// A cache snapshot upgrade.
    DragonflyUpgrade,
}

impl Kind {
    /// Converts to the kind that is stored in the group's status.
    pub(crate) const fn to_claim_kind(self) -> ClaimKind {
        match self {
            Self::Update => ClaimKind::Update,
            Self::Restore => ClaimKind::Restore,
            Self::Bootstrap => ClaimKind::Bootstrap,
            Self::KeyringRotation => ClaimKind::KeyringRotation,
            Self::Recovery => ClaimKind::Recovery,
            Self::DragonflyUpgrade => ClaimKind::DragonflyUpgrade,
        }
    }

    /// The value of `--kind` that selects this kind.
    pub(crate) fn as_argument(self) -> String {
        self.to_possible_value()
            .map(|word| word.get_name().to_owned())
            .unwrap_or_default()
    }
}

pub(crate) fn parse_namespace(text: &str) -> Result<String, String> {
    names::namespace_problem(text).map_or_else(|| Ok(text.to_owned()), |problem| Err(problem.to_owned()))
}

/// Accepts `orders`, and `mfg/orders` with any of the resource's names.
pub(crate) fn parse_group(text: &str) -> Result<String, String> {
    let Some((resource, name)) = text.split_once('/') else {
        return Ok(text.to_owned());
    };
    let kind = resource
        .strip_suffix(API_GROUP)
        .and_then(|kind| kind.strip_suffix('.'))
        .unwrap_or(resource);
    if ["mfg", KIND, PLURAL]
        .iter()
        .any(|known| known.eq_ignore_ascii_case(kind))
    {
        Ok(name.to_owned())
    } else {
        Err(format!(
            "{resource} is not a name of the resource; if it is the namespace, write: --namespace {resource} {name}"
        ))
    }
}

pub(crate) fn parse_config_duration(text: &str) -> Result<ConfigDuration, String> {
    text.parse::<ConfigDuration>().map_err(|error| error.to_string())
}

pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    parse_config_duration(text).map(ConfigDuration::get)
}

pub(crate) fn parse_time(text: &str) -> Result<Timestamp, String> {
    time_input::parse_future(text, clock::now().inner()).map(|time| Timestamp::new(time).whole_seconds())
}

pub(crate) fn parse_past_time(text: &str) -> Result<jiff::Timestamp, String> {
    time_input::parse_past(text, clock::now().inner())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group may be named as kubectl prints it, and a namespace in that position is refused with the fix.
    #[test]
    fn a_group_may_have_the_name_of_its_resource() {
        for text in [
            "orders",
            "mfg/orders",
            "MysqlFailoverGroup/orders",
            "mysqlfailovergroup.shipstream.io/orders",
        ] {
            assert_eq!(parse_group(text).as_deref(), Ok("orders"), "{text}");
        }
        assert!(
            parse_group("shop/orders")
                .unwrap_err()
                .contains("--namespace shop orders")
        );
    }
}
