//! Computes the GTID sets that a server has received, and checks `gtid_mode` across the group (X-GTID-01).
//!
//! All decisions compare GTID sets. An anonymous transaction is in no set, so two sets can be equal while its rows are
//! missing, and a planned failover would lose them. No failover starts until `gtid_mode` is `ON` on every site.

use bloodraven_gtid::GtidSet;
use bloodraven_types::SiteName;
use bloodraven_types::observation::{GtidMode, ServerObservation};

use crate::probe_results::ProbeResults;

/// The precondition for the last step, `gtid_mode = ON`.
const AWAIT_ANONYMOUS_TRANSACTIONS: &str =
    "wait until SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count' returns 0";

/// Returns the union of all channels' retrieved GTID sets. An unparseable set is returned as is, so that the caller
/// detects it.
pub fn retrieved_gtid_set(observation: &ServerObservation) -> String {
    let mut all = GtidSet::new();
    for channel in &observation.channels {
        match channel.retrieved_gtid_set.parse::<GtidSet>() {
            Ok(set) => all = all.union(&set),
            Err(_) => return channel.retrieved_gtid_set.clone(),
        }
    }
    all.to_string()
}

/// Returns all transactions that a server has executed or received, or `None` if a set cannot be parsed.
pub fn executed_or_received(server: &ServerObservation) -> Option<GtidSet> {
    let executed = server.gtid_executed.parse::<GtidSet>().ok()?;
    Some(executed.union(&retrieved_gtid_set(server).parse().ok()?))
}

/// Whether the server has applied everything it received. False if a set cannot be parsed.
pub fn has_applied_all(server: &ServerObservation) -> bool {
    let sets = (
        retrieved_gtid_set(server).parse::<GtidSet>(),
        server.gtid_executed.parse::<GtidSet>(),
    );
    matches!(sets, (Ok(received), Ok(executed)) if executed.contains(&received))
}

/// Runs [`describe_gtid_mode_problem`] on the sites that responded.
pub fn check_gtid_modes(answers: &ProbeResults) -> Option<String> {
    let modes = answers
        .iter()
        .filter_map(|(site, answer)| Some((site, answer.as_ref().ok()?.gtid_mode)));
    describe_gtid_mode_problem(modes)
}

/// Lists the sites whose `gtid_mode` is not `ON`, and the statements that fix this, in the order that MySQL requires.
pub fn describe_gtid_mode_problem<'a>(modes: impl IntoIterator<Item = (&'a SiteName, GtidMode)>) -> Option<String> {
    let wrong: Vec<(&SiteName, GtidMode)> = modes.into_iter().filter(|(_, mode)| *mode != GtidMode::On).collect();
    let lowest = wrong.iter().map(|(_, mode)| *mode).min()?;
    let sites: Vec<String> = wrong
        .iter()
        .map(|(site, mode)| format!("gtid_mode is {mode} on \"{site}\""))
        .collect();
    Some(format!(
        "{}: transactions without a GTID reach no replica, and their absence cannot be detected. Complete each step on every \
         site before starting the next: {}. Afterwards, reclone any replica that lacks such transactions",
        sites.join(", "),
        gtid_mode_upgrade_steps(lowest).join("; ")
    ))
}

/// MySQL changes `gtid_mode` only one step at a time, and the last step requires `enforce_gtid_consistency`.
fn gtid_mode_upgrade_steps(lowest: GtidMode) -> Vec<String> {
    let mut steps = vec!["SET PERSIST enforce_gtid_consistency = ON".to_owned()];
    for mode in GtidMode::ALL.into_iter().filter(|mode| *mode > lowest) {
        if mode == GtidMode::On {
            steps.push(AWAIT_ANONYMOUS_TRANSACTIONS.to_owned());
        }
        steps.push(format!("SET PERSIST gtid_mode = {mode}"));
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every mode other than `ON` is reported with its site, and the steps start from the lowest mode.
    /// spec: X-GTID-01
    #[test]
    fn every_other_mode_is_named_with_its_steps() {
        let (iad, pdx) = (SiteName::new("iad"), SiteName::new("pdx"));
        assert_eq!(
            describe_gtid_mode_problem([(&iad, GtidMode::On), (&pdx, GtidMode::On)]),
            None
        );
        for (mode, statements) in [
            (GtidMode::Off, 4),
            (GtidMode::OffPermissive, 3),
            (GtidMode::OnPermissive, 2),
        ] {
            let message = describe_gtid_mode_problem([(&iad, GtidMode::On), (&pdx, mode)]).unwrap();
            assert!(
                message.starts_with(&format!("gtid_mode is {mode} on \"pdx\":")),
                "{message}"
            );
            assert_eq!(message.matches("SET PERSIST").count(), statements, "{message}");
            assert!(message.contains("returns 0; SET PERSIST gtid_mode = ON."), "{message}");
        }
        let message = describe_gtid_mode_problem([(&iad, GtidMode::OnPermissive), (&pdx, GtidMode::Off)]).unwrap();
        assert!(
            message.contains("on \"iad\"") && message.contains("gtid_mode = OFF_PERMISSIVE;"),
            "{message}"
        );
    }
}
