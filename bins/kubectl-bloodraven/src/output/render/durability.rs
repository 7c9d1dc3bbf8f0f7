//! Describes how many copies a group's writes have.

use bloodraven_group::{durability, primary};
use bloodraven_types::enums::Durability;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, SiteName};

/// The group's setting, and the wait count that is in force.
pub(crate) fn describe_durability(group: &Group) -> String {
    if group.spec.has_one_site() {
        return "one site: writes have no second copy".to_owned();
    }
    let Some(goal) = group.spec.wait_count() else {
        return match group.spec.replication.max_data_loss_seconds {
            Some(limit) => format!("Async: a failover may lose up to {limit} s of writes"),
            None => "Async: a failover may lose writes, without a limit".to_owned(),
        };
    };
    let name = group.spec.durability.map_or("default", Durability::as_str);
    let floor = group.spec.min_wait_count();
    let setting = match (floor, durability::is_waived(group)) {
        (0, _) if group.spec.durability.is_none() => name.to_owned(),
        (1.., true) => format!("{name}, floor {floor} (waived)"),
        (_, _) => format!("{name}, floor {floor}"),
    };
    let state = match durability::primary_count(group).zip(primary::published(group)) {
        None => return setting,
        Some((0, primary)) => format!("{primary} is alone, so its writes have no second copy"),
        Some((count, _)) if count < goal => format!("commits wait for {} instead of {goal}", counted(count, "replica")),
        Some((count, _)) => format!("commits wait for {}", counted(count, "replica")),
    };
    format!("{setting}: {state}")
}

/// Describes the primary while `site` is out of service, if that takes its last replica.
pub(crate) fn describe_lone_period(group: &Group, site: &SiteName) -> Option<String> {
    let primary = primary::published(group).filter(|primary| *primary != site)?;
    let is_last = durability::primary_count(group) > Some(0)
        && durability::is_acknowledging(group, site)
        && durability::will_run_alone_without(group, site);
    is_last
        .then(|| format!("{primary} is alone: its writes have no second copy, and no site replaces it automatically"))
}

#[cfg(test)]
mod tests {
    use bloodraven_types::annotation::WAIVE_MIN_WAIT_COUNT;

    use super::*;
    use crate::fixture::Fixture;

    /// The description names the setting, a waiver, and the count that is in force.
    #[test]
    fn the_count_in_force_is_described() {
        let mut group = Fixture::idle().group();
        assert_eq!(describe_durability(&group), "default: commits wait for 1 replica");
        group.spec.semi_sync.wait_count = 2;
        assert_eq!(
            describe_durability(&group),
            "default: commits wait for 1 replica instead of 2"
        );
        group.spec.durability = Some(Durability::SemiSync);
        group
            .annotations
            .insert(WAIVE_MIN_WAIT_COUNT.to_owned(), "true".to_owned());
        group.status.semi_sync = None;
        assert_eq!(
            describe_durability(&group),
            "SemiSync, floor 2 (waived): iad is alone, so its writes have no second copy"
        );
        group.spec.durability = Some(Durability::Async);
        assert!(describe_durability(&group).ends_with("without a limit"));
    }
}
