//! `choose`: names the site that an emergency promotes, where it cannot promote any without a loss and therefore waits.

use bloodraven_types::annotation::EMERGENCY_CHOICE;
use bloodraven_types::emergency::CandidateStatus;
use bloodraven_types::words::{EmergencyPhase, EmergencyWaitReason, SiteRole, Unpromotable};
use bloodraven_types::{EmergencyFailover, Group, RunId, SiteName};

use crate::api::{Server, Written};
use crate::args::Choose;
use crate::exit;

/// How often the choice is tried, when another writer changes the group in between.
const ATTEMPTS: u32 = 10;

/// A choice that makes sense now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    /// The emergency that it is for; a later one asks again.
    pub(crate) run_id: RunId,
    /// What the group loses by it.
    pub(crate) loss: String,
}

/// Writes the choice once its loss is accepted.
pub(crate) async fn run(server: &Server, options: &Choose) -> anyhow::Result<u8> {
    let site = SiteName::new(&options.site);
    for _ in 0..ATTEMPTS {
        let group = server.group(&options.group).await?;
        let name = &group.key.name;
        let choice = match judge(&group, &site) {
            Ok(choice) => choice,
            Err(problem) => {
                eprintln!("nothing was chosen: {problem}");
                return Ok(exit::NOT_STARTED);
            }
        };
        if !options.accept_loss {
            eprintln!("promoting {site} loses {}", choice.loss);
            eprintln!("to accept that: kubectl bloodraven choose {name} {site} --accept-loss");
            return Ok(exit::NOT_STARTED);
        }
        let value = format!("{}:site={site}", choice.run_id);
        if server.annotate(&group, EMERGENCY_CHOICE, Some(&value)).await? == Written::Done {
            println!("{site} is chosen, without {}", choice.loss);
            println!("follow it with: kubectl bloodraven status {name}");
            return Ok(exit::SUCCESS);
        }
    }
    eprintln!("the group kept changing; nothing was chosen");
    Ok(exit::UNAVAILABLE)
}

/// Whether the latest emergency waits for an administrator to choose this site, and what that would cost.
pub(crate) fn judge(group: &Group, site: &SiteName) -> Result<Choice, String> {
    let run = group.status.emergency.as_deref().filter(|run| !run.phase.is_terminal());
    let run = run.ok_or_else(|| format!("{} has no emergency now", group.key))?;
    match group.site(site).map(|site| site.role) {
        Some(SiteRole::PrimaryCandidate) => {}
        Some(role @ (SiteRole::DisasterRecovery | SiteRole::ReadOnly)) => {
            return Err(format!("{site} is a {role} site and is never promoted"));
        }
        None => return Err(format!("{} has no site {site}", group.key)),
    }
    let loss = match run.wait_reason {
        Some(EmergencyWaitReason::AckersSilent) => {
            let known = alone(run, site);
            let detail = run.wait_detail.as_deref().unwrap_or("some sites are silent");
            let known = if known.is_empty() {
                known
            } else {
                format!("{known}; and ")
            };
            format!("{known}whatever only silent sites have ({detail})")
        }
        Some(
            EmergencyWaitReason::IncomparableCandidates
            | EmergencyWaitReason::ConsentMissing
            | EmergencyWaitReason::RelayNotApplied
            | EmergencyWaitReason::InvalidGTID,
        ) => alone(run, site),
        Some(EmergencyWaitReason::LeaseUnreachable) => {
"whatever only the former primary has. Without a write Lease, confirm only if every unreachable server is stopped or has its sidecar \
             and guard".to_owned()
}
// The target applies what it has received, which may take an hour.
None if run.phase == EmergencyPhase::DrainingRelay => alone(run, site),
        Some(reason) => {
            return Err(format!(
                "the emergency waits for {reason}, which no choice ends; see: kubectl bloodraven explain {}",
                group.key.name
            ));
        }
        None => return Err("the emergency does not wait for an administrator".to_owned()),
    };
    let loss = if loss.is_empty() {
        "nothing that is known".to_owned()
    } else {
        loss
    };
    Ok(Choice {
        run_id: run.run_id,
        loss,
    })
}

/// What each other site alone has, and what the chosen one is known to lack.
fn alone(run: &EmergencyFailover, chosen: &SiteName) -> String {
    let others = run.candidates.iter().filter(|other| other.name != *chosen);
    let stale = run
        .wait_detail
        .clone()
        .filter(|_| run.wait_reason == Some(EmergencyWaitReason::IncomparableCandidates));
    let lacks = run.candidates.iter().filter(|candidate| candidate.name == *chosen);
    let lacks = lacks.filter(|candidate| candidate.reason == Some(Unpromotable::Recloning));
    let counts = |name: &SiteName| {
        let known = run.candidates.iter().find(|candidate| candidate.name == *name);
        known.and_then(|known| known.transaction_count).unwrap_or_default()
    };
    let most = run.candidates.iter().max_by_key(|candidate| counts(&candidate.name));
    let ahead = most.filter(|most| most.extra_transaction_count.is_none() && counts(&most.name) > counts(chosen));
    let ahead = ahead.map(|most| {
        let count = counts(&most.name) - counts(chosen);
        format!(
            "{count} transactions that {} and others have, where these cannot be had",
            most.name
        )
    });
    let losses: Vec<String> = lacks
        .filter_map(|candidate| Some(format!("what {chosen} lacks: {}", candidate.detail.as_ref()?)))
        .chain(others.filter_map(extra))
        .chain(ahead)
        .collect();
    // No site that responds has what a stale candidate lacks, so only the wait's detail names it.
    match stale.filter(|_| losses.is_empty()) {
        Some(detail) => format!("what the failover waits for ({detail})"),
        None => losses.join("; "),
    }
}

fn extra(site: &CandidateStatus) -> Option<String> {
    let count = site.extra_transaction_count?;
    let set = site.extra_gtid.as_ref().map(|set| format!(" ({set})"));
    Some(format!(
        "{count} transactions that only {} has{}",
        site.name,
        set.unwrap_or_default()
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{Fixture, RUN};

    fn waits(reason: &str) -> Group {
        let site = |name: &str, extra: Value| json!({ "name": name, "extraTransactionCount": 3, "extraGtid": extra });
        let emergency = json!({
            "runID": RUN, "revision": 4, "epoch": 2, "phase": "Surveying", "cause": "PrimaryUnreachable",
            "sourceSite": "iad", "startTime": "2026-04-20T14:39:50Z", "waitReason": reason, "waitDetail": "ord is silent",
            "candidates": [site("iad", json!("a:1-3")), site("pdx", json!("b:1-3"))],
        });
        Fixture::idle().status("emergency", emergency).group()
    }

    /// A choice names exactly what is lost by it, and is for the emergency that waits. spec: PF-TOP-01. report: B11
    #[test]
    fn a_choice_names_its_loss() {
        let chosen = judge(&waits("IncomparableCandidates"), &"pdx".into()).unwrap();
        assert_eq!(chosen.run_id, RUN.parse().unwrap());
        assert_eq!(chosen.loss, "3 transactions that only iad has (a:1-3)");
        let unknown = judge(&waits("AckersSilent"), &"pdx".into()).unwrap();
        assert!(
            unknown.loss.contains("only silent sites have (ord is silent)"),
            "{}",
            unknown.loss
        );
    }

    /// What an outdated site is known to lack is named before it is chosen, though no other site answers that has it. report: B14
    #[test]
    fn an_outdated_site_names_what_it_lacks() {
        let mut group = waits("IncomparableCandidates");
        let run = group.status.emergency.as_mut().unwrap();
        run.candidates.remove(0);
        run.candidates[0].reason = Some(Unpromotable::Recloning);
        run.candidates[0].detail = Some("it lacks 812 transactions".to_owned());
        let chosen = judge(&group, &"pdx".into()).unwrap();
        assert!(chosen.loss.contains("it lacks 812 transactions"), "{}", chosen.loss);
    }

    /// Nothing is written where a choice makes no sense, and why is said.
    #[test]
    fn a_choice_without_a_question_is_refused() {
        let problem = |group: &Group, site: &str| judge(group, &site.into()).unwrap_err();
        assert!(problem(&Fixture::idle().group(), "pdx").contains("no emergency"));
        let group = waits("IncomparableCandidates");
        assert!(problem(&group, "ord").contains("never promoted"));
        assert!(problem(&group, "sjc").contains("no site sjc"));
        assert!(problem(&waits("LeaseNotEnded"), "pdx").contains("LeaseNotEnded"));
    }
}
