//! What a server has received, and whether every transaction of a group has a GTID (X-GTID-01).
//!
//! All decisions compare sets of GTIDs. A row that was written without one is in none of them: the sets are equal while it is
//! missing, and a planned failover would lose it. So nothing moves before `gtid_mode` is ON on every site.

use bloodraven_gtid::GtidSet;
use bloodraven_types::SiteName;
use bloodraven_types::observation::{GtidMode, ServerObservation};

use crate::answers::Answers;

/// What has to be true before the last step, in the words of the server.
const NONE_LEFT: &str = "wait until SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count' says 0";

/// What all channels have received, as text; a set that cannot be parsed is handed on as it is, so that the decision sees it.
pub fn received(observation: &ServerObservation) -> String {
    let mut all = GtidSet::new();
    for channel in &observation.channels {
        match channel.retrieved_gtid_set.parse::<GtidSet>() {
            Ok(set) => all = all.union(&set),
            Err(_) => return channel.retrieved_gtid_set.clone(),
        }
    }
    all.to_string()
}

/// Everything that a server has executed or received; nothing when a set cannot be parsed.
pub fn executed_or_received(server: &ServerObservation) -> Option<GtidSet> {
    let executed = server.gtid_executed.parse::<GtidSet>().ok()?;
    Some(executed.union(&received(server).parse().ok()?))
}

/// Whether everything that was received is applied, as far as that can be read.
pub fn applied_all(server: &ServerObservation) -> bool {
    let sets = (
        received(server).parse::<GtidSet>(),
        server.gtid_executed.parse::<GtidSet>(),
    );
    matches!(sets, (Ok(received), Ok(executed)) if executed.contains(&received))
}

/// What [`problem`] says of the sites that answered.
pub fn problem_of(answers: &Answers) -> Option<String> {
    let modes = answers
        .iter()
        .filter_map(|(site, answer)| Some((site, answer.as_ref().ok()?.gtid_mode)));
    problem(modes)
}

/// What is wrong with any other mode than ON: where it is so, and the statements that mend it, in MySQL's own order of steps.
pub fn problem<'a>(modes: impl IntoIterator<Item = (&'a SiteName, GtidMode)>) -> Option<String> {
    let wrong: Vec<(&SiteName, GtidMode)> = modes.into_iter().filter(|(_, mode)| *mode != GtidMode::On).collect();
    let lowest = wrong.iter().map(|(_, mode)| *mode).min()?;
    let sites: Vec<String> = wrong
        .iter()
        .map(|(site, mode)| format!("gtid_mode is {mode} on \"{site}\""))
        .collect();
    Some(format!(
        "{}: what is written without a GTID reaches no replica, and is not known to be missing there. Take each step on every \
         site before the next one: {}. A replica that lacks such rows needs a reclone afterwards",
        sites.join(", "),
        steps_from(lowest).join("; ")
    ))
}

/// The server takes one step of `gtid_mode` at a time, and the last one only with `enforce_gtid_consistency`.
fn steps_from(lowest: GtidMode) -> Vec<String> {
    let mut steps = vec!["SET PERSIST enforce_gtid_consistency = ON".to_owned()];
    for mode in GtidMode::ALL.into_iter().filter(|mode| *mode > lowest) {
        if mode == GtidMode::On {
            steps.push(NONE_LEFT.to_owned());
        }
        steps.push(format!("SET PERSIST gtid_mode = {mode}"));
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each mode but ON is named with its site, and the steps begin behind the lowest one. spec: X-GTID-01
    #[test]
    fn every_other_mode_is_named_with_its_steps() {
        let (iad, pdx) = (SiteName::new("iad"), SiteName::new("pdx"));
        assert_eq!(problem([(&iad, GtidMode::On), (&pdx, GtidMode::On)]), None);
        for (mode, statements) in [
            (GtidMode::Off, 4),
            (GtidMode::OffPermissive, 3),
            (GtidMode::OnPermissive, 2),
        ] {
            let told = problem([(&iad, GtidMode::On), (&pdx, mode)]).unwrap();
            assert!(told.starts_with(&format!("gtid_mode is {mode} on \"pdx\":")), "{told}");
            assert_eq!(told.matches("SET PERSIST").count(), statements, "{told}");
            assert!(told.contains("says 0; SET PERSIST gtid_mode = ON."), "{told}");
        }
        let told = problem([(&iad, GtidMode::OnPermissive), (&pdx, GtidMode::Off)]).unwrap();
        assert!(
            told.contains("on \"iad\"") && told.contains("gtid_mode = OFF_PERMISSIVE;"),
            "{told}"
        );
    }
}
