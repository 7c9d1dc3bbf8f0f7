//! Selects the tests on real servers.

use std::process::Stdio;

use anyhow::{Context, bail};
use bloodraven_tasks::cli::Level;
use bloodraven_tasks::heartbeat::Heartbeat;
use bloodraven_tasks::{LongTests, Workspace};

use super::level::{Selection, needs_servers, test_targets};

/// The tests that always run: one for each job that the README names.
const QUICK: [&str; 14] = [
    "planned::failover_and_failback_under_load",
    "plugin::a_run_is_followed_or_cancelled",
    "cache::takeovers::valkey_keeps_every_session",
    "outcomes::published::dns_and_taints_follow_failover_and_failback",
    "emergency::semi_sync::a_killed_primary_loses_nothing",
    "one_writer::cut::a_partition_during_a_long_write",
    "rejoin::rewinds::an_interrupted_rewind_is_completed",
    "prepare::servers_of_the_official_image_become_a_group",
    "proxy::proxied_clients_get_no_errors",
    "verify::a_difference_makes_the_site_unfit",
    "backup::in_place::a_restore_keeps_the_configuration_and_can_be_undone",
    "backup::tables::a_table_is_restored_and_swapped_in",
    "standby::migration::a_plain_server_moves_into_a_group",
    "failovers::browser_follows_failovers",
];

/// The exact names of the level's tests to run, or `None` if only the filter restricts them.
pub(super) fn select(
    workspace: &Workspace,
    level: Level,
    selection: Selection<'_>,
) -> anyhow::Result<Option<Vec<String>>> {
    if level != Level::Lab || selection.filter.is_some() || selection.long == LongTests::All {
        return Ok(None);
    }
    let _heartbeat = Heartbeat::begin("building tests");
    let mut command = workspace.cargo(["test", "--workspace"]);
    for target in test_targets(workspace, needs_servers)? {
        command.args(["--test", &target]);
    }
    command.args(["--", "--list"]);
    let listed = command.stderr(Stdio::inherit()).output().context("listing tests")?;
    if !listed.status.success() {
        bail!("listing the tests on real servers failed with {}", listed.status);
    }
    let listed = String::from_utf8_lossy(&listed.stdout);
    let names: Vec<&str> = listed.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    select_from(&names, selection.long).map(Some)
}

fn select_from(names: &[&str], long: LongTests) -> anyhow::Result<Vec<String>> {
    if let Some(missing) = QUICK.iter().find(|quick| !names.contains(quick)) {
        bail!("there is no test {missing}; update QUICK in {}", file!());
    }
    let selected = names.iter().filter(|name| QUICK.contains(name) || long.has(name));
    Ok(selected.map(ToString::to_string).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts_that_run(test: &str, long_tests: &[&str]) -> Vec<u64> {
        let runs = |part: &u64| {
            let names = select_from(&[&QUICK, long_tests].concat(), LongTests::Part(*part));
            names.unwrap().iter().any(|name| name == test)
        };
        (1..=10).filter(runs).collect()
    }

    /// A quick test is in every part, and a long test in one, whichever other tests exist.
    #[test]
    fn a_new_test_moves_no_other() {
        assert_eq!(parts_that_run(QUICK[0], &[]).len(), 10);
        let before = parts_that_run("lease::old", &["lease::old"]);
        assert_eq!(before.len(), 1);
        assert_eq!(parts_that_run("lease::old", &["lease::new", "lease::old"]), before);
    }

    /// A quick test cannot drop out unnoticed when it is renamed.
    #[test]
    fn every_quick_test_must_exist() {
        assert_eq!(select_from(&QUICK, LongTests::None).unwrap(), QUICK);
        assert!(
            select_from(&QUICK[1..], LongTests::None)
                .unwrap_err()
                .to_string()
                .contains(QUICK[0])
        );
    }
}
