//! Renders sites that are not replicating from the primary, with the next step for each.

use bloodraven_group::fitness;
use bloodraven_group::restore::deferred;
use bloodraven_types::enums::{ConvergenceReason, RecoveryState};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, Timestamp, plugin};

use super::formatting::{ago, gtid_text, or_placeholder};
use super::report::Report;

/// Renders a block for each site that is not replicating, and one for the latest reclone. Empty if there are none.
pub(crate) fn recovery(group: &Group, now: Timestamp) -> Report {
    let mut text = Report::default();
    for site in &group.status.sites {
        let (state, (why, next)) = match (site.recovery_state, site.source_convergence_reason) {
            (Some(state), _) => (state.to_string(), explain_recovery_state(group, site, state)),
            (None, Some(reason @ ConvergenceReason::MutationFailed)) => {
                (reason.to_string(), explain_stopped_replication())
            }
            (None, _) => continue,
        };
        text.push_str(&format!("\nSite {} is not replicating\n", site.name));
        let mut rows = vec![("State", state), ("Why", why)];
        rows.extend(site.message.clone().map(|message| ("Detail", message)));
        let resume =
            fitness::is_paused(group, &site.name.as_str().into()).then(|| plugin!(group.key, "resume", &site.name));
        rows.push((
            "Next",
            resume.map_or_default(|resume| format!("end its pause: {resume}; then ")) + &next,
        ));
        text.push_fields(2, rows);
    }
    if let Some(reclone) = group.status.reclone.as_deref() {
        text.push_str(&format!("\nReclone of site {}\n", reclone.site));
        let began = format!("{} ({})", reclone.start_time, ago(reclone.start_time, now));
        let rows = [
            ("Phase", reclone.phase.to_string()),
            ("Donor", or_placeholder(reclone.donor.as_ref())),
            ("Started", began),
            ("Finished", or_placeholder(reclone.completion_time)),
            ("Message", reclone.message.clone()),
        ];
        text.push_fields(2, rows);
    }
    text
}

/// The cause and next step for stopped replication. The caller adds the server's error as the detail.
fn explain_stopped_replication() -> (String, String) {
    (
        "replication cannot be configured or has stopped with an error".to_owned(),
        String::from(
            "fix the error on that server; replication restarts automatically. After error 1032 or 1062 its data differs, and \
             needs a reclone: k8s/docs/5-troubleshooting/broken-replica.md#replication-has-stopped",
        ),
    )
}

fn explain_recovery_state(group: &Group, site: &SiteStatus, state: RecoveryState) -> (String, String) {
    let of = &site.name;
    match state {
        RecoveryState::RecoveryInProgress => (
            "the site is being configured as a replica of the primary".to_owned(),
            "wait; no action needed".to_owned(),
        ),
        RecoveryState::RecoveryBlocked => {
            let set = site.divergent_gtid.as_deref().unwrap_or_default();
            let count = site.divergent_transaction_count.unwrap_or_default();
            let prefix = crate::cluster::reclone::gtid_prefix(set);
            (
                format!(
                    "the site has {count} that the primary does not have: {}{tail}",
                    gtid_text(set),
                    count = counted(count, "errant transaction"),
                    tail = site
                        .divergent_tail
                        .map_or_default(|tail| format!("; {}", tail.meaning()))
                ),
                format!(
                    "save any data that you need from them ({}), then run: {}",
                    plugin!(group.key, "errant", of),
                    plugin!(group.key, "reclone", of, "--gtid-prefix", prefix)
                ),
            )
        }
        RecoveryState::NeedsReclone if deferred::awaits_reclone(group, &of.as_str().into()) => (
            "the site lacks the restored data, because a reclone has failed".to_owned(),
            "remove the cause that the reclone's message names; it is repeated while the group has a primary"
                .to_owned(),
        ),
        RecoveryState::NeedsReclone => (
            "the transactions that the site needs are no longer available from any other site".to_owned(),
            plugin!(group.key, "reclone", of, "--cold"),
        ),
    }
}
