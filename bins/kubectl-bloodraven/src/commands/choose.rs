//! `choose`: selects the site to promote when an emergency failover is waiting because every choice risks data loss, or when
//! no candidate is left.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use bloodraven_failover::emergency::{are_peers_confirmed_stopped, chosen_site};
use bloodraven_group::view::recorded;
use bloodraven_group::{fitness, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_types::annotation::{EMERGENCY_CHOICE, EMERGENCY_CONFIRM_STOPPED, WAIVE_MIN_WAIT_COUNT};
use bloodraven_types::emergency::CandidateStatus;
use bloodraven_types::enums::{EmergencyPhase, EmergencyWaitReason, SiteRole, Unpromotable};
use bloodraven_types::text::counted;
use bloodraven_types::{EmergencyFailover, Group, RunId, SiteName, SiteState, plugin};
use clap::Args;

use crate::cluster::api::{ApiServer, GroupPatch, WriteOutcome};
use crate::cluster::last_site;
use crate::cluster::queries::writable_sites;
use crate::cluster::update::Attempt;
use crate::output::exit;
use crate::output::render::formatting::gtid_text;
use crate::values::parse_group;

/// How long to follow the failover, in addition to the lease that it waits for.
const TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `choose`.
#[derive(Debug, Args)]
pub(crate) struct Choose {
    /// Name of the group.
    #[arg(value_parser = parse_group)]
    pub(crate) group: String,
    /// Site to promote.
    pub(crate) site: String,
    /// Accept the data loss that the command prints without this flag.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Confirm that the unreachable candidates are stopped. If they are only cut off, two sites will accept writes.
    #[arg(long)]
    pub(crate) confirm_stopped: bool,
}

/// A choice that is valid for the current emergency failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    /// The emergency failover that the choice applies to. A later one needs a new choice.
    pub(crate) run_id: RunId,
    /// A description of the data that would be lost.
    pub(crate) loss: String,
    /// Describes the waiver of the floor, if the site could not commit without it.
    pub(crate) waiver: Option<String>,
}

impl Choice {
    /// The choice and the waiver are one write, so that the site never opens with a count that it cannot meet.
    pub(crate) fn patch(&self, site: &SiteName) -> GroupPatch {
        let mut patch = GroupPatch::default();
        patch
            .annotations
            .insert(EMERGENCY_CHOICE, choice_value(self.run_id, site));
        if self.waiver.is_some() {
            patch.annotations.insert(WAIVE_MIN_WAIT_COUNT, "true".to_owned());
        }
        patch
    }
}

fn choice_value(run_id: RunId, site: &SiteName) -> String {
    format!("{run_id}:site={site}")
}

/// Runs `choose`. Writes the annotation only if `--accept-loss` is given.
pub(crate) async fn run(server: &ApiServer, options: &Choose) -> anyhow::Result<u8> {
    let site = SiteName::new(&options.site);
    server.update_group(&options.group, async |group| {
        if standby::is_standby(&group) {
            eprintln!(
                "no site was chosen: the group is a standby, which chooses its head among the sites with the role PrimaryCandidate; promote moves it"
            );
            return Ok(Attempt::Done(exit::NOT_STARTED));
        }
        let is_recovery_site = group
            .site(&site)
            .is_some_and(|site| site.role == SiteRole::DisasterRecovery);
        if is_recovery_site || options.confirm_stopped || last_site::awaits_confirmation(&group, &site) {
            return Box::pin(take_over(server, options, group)).await.map(Attempt::Done);
        }
        let choice = match validate_choice(&group, &site) {
            Ok(choice) => choice,
            Err(problem) => {
                eprintln!("no site was chosen: {problem}");
                return Ok(Attempt::Done(exit::NOT_STARTED));
            }
        };
        if !options.accept_loss {
            eprintln!("promoting {site} loses {}", choice.loss);
            choice.waiver.iter().for_each(|waiver| eprintln!("{waiver}"));
            eprintln!(
                "to accept the loss, run: {}",
                plugin!(group.key, "choose", site, "--accept-loss")
            );
            return Ok(Attempt::Done(exit::NOT_STARTED));
        }
        if server.merge(&group, &choice.patch(&site)).await? == WriteOutcome::Done {
            println!("chose {site}; accepted loss: {}", choice.loss);
            choice.waiver.iter().for_each(|waiver| println!("{waiver}"));
            println!("follow it with: {}", plugin!(group.key, "status"));
            return Ok(Attempt::Done(exit::SUCCESS));
        }
        Ok(Attempt::Conflict)
    }).await
}

/// Checks that the current emergency failover can be unblocked by choosing `site`, and describes the data loss.
pub(crate) fn validate_choice(group: &Group, site: &SiteName) -> anyhow::Result<Choice> {
    let run = group.status.emergency.as_deref().filter(|run| !run.phase.is_terminal());
    let run = run.with_context(|| format!("{} has no emergency failover in progress", group.key))?;
    match group.site(site).map(|site| site.role) {
        Some(SiteRole::PrimaryCandidate) => {}
        Some(role @ (SiteRole::DisasterRecovery | SiteRole::ReadOnly)) => {
            bail!("{site} is a {role} site and is never promoted")
        }
        None => bail!("{} has no site {site}", group.key),
    }
    let surveyed = run.candidates.iter().find(|candidate| candidate.name == *site);
    let is_down = surveyed.map_or_else(
        || fitness::status_of(group, site).is_some_and(|status| status.state == SiteState::Unreachable),
        |candidate| candidate.reason == Some(Unpromotable::Silent),
    );
    if is_down {
        let explain = plugin!(group.key, "explain");
        bail!("{site} does not respond. Start it, or choose the site that this command names: {explain}");
    }
    let lone = last_site::describe_lone_primary(group, site);
    let loss = match run.wait_reason {
        Some(EmergencyWaitReason::AckersSilent) if lone.is_some() => describe_loss(group, run, site),
        Some(EmergencyWaitReason::AckersSilent) => {
            let known = describe_loss(group, run, site);
            let detail = run.wait_detail.as_deref().unwrap_or("some sites are unreachable");
            let known = if known.is_empty() {
                known
            } else {
                format!("{known}; and ")
            };
            format!("{known}any transactions that only unreachable sites have ({detail})")
        }
        Some(
            EmergencyWaitReason::IncomparableCandidates
            | EmergencyWaitReason::ConsentMissing
            | EmergencyWaitReason::RelayNotApplied
            | EmergencyWaitReason::InvalidGTID,
        ) => describe_loss(group, run, site),
        Some(EmergencyWaitReason::LeaseUnreachable) => {
            "any transactions that only the former primary has. Without a write Lease, confirm only if every \
             unreachable server is stopped or has its sidecar and guard"
                .to_owned()
        }
        // The target is applying its relay log, which may take an hour.
        None if run.phase == EmergencyPhase::DrainingRelay => describe_loss(group, run, site),
        Some(reason) => bail!(
            "the emergency failover is waiting ({reason}), and choosing a site does not resolve that; see: {}",
            plugin!(group.key, "explain")
        ),
        None => bail!("the emergency failover is not waiting for an administrator"),
    };
    let loss = match (lone, loss.is_empty()) {
        (Some(lone), true) => lone,
        (Some(lone), false) => format!("{loss}; and {lone}"),
        (None, true) => "no known transactions".to_owned(),
        (None, false) => loss,
    };
    Ok(Choice {
        run_id: run.run_id,
        loss,
        waiver: last_site::describe_waiver(group, site),
    })
}

/// Describes the transactions that only other sites have, and those that the chosen site is known to lack.
fn describe_loss(group: &Group, run: &EmergencyFailover, chosen: &SiteName) -> String {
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
            "{count} that {} and others have, if they cannot be fetched",
            most.name,
            count = counted(count, "transaction")
        )
    });
    let losses: Vec<String> = lacks
        .filter_map(|candidate| {
            Some(format!(
                "the transactions that {chosen} lacks: {}",
                candidate.detail.as_ref()?
            ))
        })
        .chain(others.filter_map(|other| describe_extra_transactions(group, other)))
        .chain(ahead)
        .collect();
    // No reachable site has the transactions that a stale candidate lacks, so only the wait detail describes them.
    match stale.filter(|_| losses.is_empty()) {
        Some(detail) => format!("the transactions that the failover is waiting for ({detail})"),
        None => losses.join("; "),
    }
}

/// Leaves out errant transactions. No choice loses them, because the lost primary did not have them either.
fn describe_extra_transactions(group: &Group, site: &CandidateStatus) -> Option<String> {
    let errant = fitness::status_of(group, &site.name).and_then(|status| recorded::divergent(status)?.ok());
    let extra = site.extra_gtid.as_deref().and_then(|set| set.parse::<GtidSet>().ok());
    let (count, set) = match errant.zip(extra) {
        Some((errant, extra)) => {
            let rest = extra.subtract(&errant);
            (recorded::count_transactions(&rest), Some(rest.to_string()))
        }
        None => (site.extra_transaction_count?, site.extra_gtid.clone()),
    };
    if count == 0 {
        return None;
    }
    let set = set.map(|set| format!(" ({})", gtid_text(&set)));
    Some(format!(
        "{count} that only {} has{}",
        site.name,
        set.unwrap_or_default(),
        count = counted(count, "transaction")
    ))
}

/// Promotes the site, and waits until it accepts writes.
async fn take_over(server: &ApiServer, options: &Choose, mut group: Group) -> anyhow::Result<u8> {
    let site = SiteName::new(&options.site);
    let takeover = match last_site::plan(&group, &site) {
        Ok(takeover) => takeover,
        Err(problem) => {
            eprintln!("no site was chosen: {problem}");
            return Ok(exit::NOT_STARTED);
        }
    };
    if !options.accept_loss || takeover.danger.is_some() && !options.confirm_stopped {
        eprintln!("promoting {site} loses {}", takeover.loss);
        let notes = takeover
            .patch
            .map(|_| takeover.effect)
            .into_iter()
            .chain(takeover.danger);
        notes.for_each(|note| eprintln!("{note}"));
        eprintln!("to proceed, run: {}", last_site::command(&group, &site));
        return Ok(exit::NOT_STARTED);
    }
    println!("chose {site}; accepted loss: {}", takeover.loss);
    let deadline = Instant::now() + TIMEOUT + group.spec.sidecar.lease_timeout.get();
    let (mut needs_patch, mut run_id) = (takeover.patch.is_some(), None);
    while writable_sites(&group).is_empty() && Instant::now() < deadline {
        if needs_patch {
            // The patch has the whole list of sites, so it is derived from the version that it is applied to.
            needs_patch = match last_site::plan(&group, &site)?.patch {
                Some(patch) => server.merge(&group, &patch).await? != WriteOutcome::Done,
                None => false,
            };
            if !needs_patch {
                println!("{}", takeover.effect);
            }
        } else if let Some(run) =
            last_site::live_run(&group).filter(|run| *run_id.get_or_insert(run.run_id) == run.run_id)
        {
            // The decision is for one failover. A later one may have other sites to choose from.
            if chosen_site(&group, run).as_ref() != Some(&site) {
                let value = choice_value(run.run_id, &site);
                server.annotate(&group, EMERGENCY_CHOICE, Some(&value)).await?;
            } else if options.confirm_stopped && !are_peers_confirmed_stopped(&group, run) {
                let value = run.run_id.to_string();
                server.annotate(&group, EMERGENCY_CONFIRM_STOPPED, Some(&value)).await?;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        group = server.group(&options.group).await?;
    }
    if writable_sites(&group) != [site.as_str()] {
        eprintln!(
            "{site} is not the primary, and the changes to the group remain; see: {}",
            plugin!(group.key, "explain")
        );
        return Ok(exit::NOT_STARTED);
    }
    println!("{site} accepts writes");
    Ok(exit::SUCCESS)
}

#[cfg(test)]
mod tests {
    use bloodraven_types::enums::Durability;
    use serde_json::{Value, json};

    use super::*;
    use crate::fixture::{Fixture, RUN};

    fn waiting_group(reason: &str) -> Group {
        let site = |name: &str, extra: Value| json!({ "name": name, "extraTransactionCount": 3, "extraGtid": extra });
        let emergency = json!({
            "runID": RUN, "revision": 4, "epoch": 2, "phase": "Surveying", "cause": "PrimaryUnreachable",
            "sourceSite": "iad", "startTime": "2026-04-20T14:39:50Z", "waitReason": reason, "waitDetail": "ord is unreachable",
            "candidates": [site("iad", json!("a:1-3")), site("pdx", json!("b:1-3"))],
        });
        Fixture::idle().status("emergency", emergency).group()
    }

    /// A choice describes its exact data loss and applies to the waiting emergency failover.
    /// spec: PF-TOP-01. report: B11
    #[test]
    fn a_choice_names_its_loss() {
        let chosen = validate_choice(&waiting_group("IncomparableCandidates"), &"pdx".into()).unwrap();
        assert_eq!(chosen.run_id, RUN.parse().unwrap());
        assert_eq!(chosen.loss, "3 transactions that only iad has (a:1-3)");
        let unknown = validate_choice(&waiting_group("AckersSilent"), &"pdx".into()).unwrap();
        assert!(unknown.loss.contains("ord is unreachable"), "{}", unknown.loss);
    }

    /// Transactions that an earlier failover has lost do not count against a later choice.
    #[test]
    fn a_choice_does_not_count_an_earlier_loss() {
        let set = |range: &str| Some(format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{range}"));
        let mut group = waiting_group("RelayNotApplied");
        let former = &mut group.status.emergency.as_mut().unwrap().candidates[0];
        (former.extra_gtid, former.extra_transaction_count) = (set("1-60"), Some(60));
        let loss = |group: &Group| validate_choice(group, &"pdx".into()).unwrap().loss;
        group.status.sites[0].divergent_gtid = set("1-57");
        assert!(
            loss(&group).starts_with("3 transactions that only iad has"),
            "{}",
            loss(&group)
        );
        group.status.sites[0].divergent_gtid = set("1-60");
        assert_eq!(loss(&group), "no known transactions");
    }

    /// The transactions that a stale site lacks are reported even if no reachable site has them. report: B14
    #[test]
    fn an_outdated_site_names_what_it_lacks() {
        let mut group = waiting_group("IncomparableCandidates");
        let run = group.status.emergency.as_mut().unwrap();
        run.candidates.remove(0);
        run.candidates[0].reason = Some(Unpromotable::Recloning);
        run.candidates[0].detail = Some("it lacks 812 transactions".to_owned());
        let chosen = validate_choice(&group, &"pdx".into()).unwrap();
        assert!(chosen.loss.contains("it lacks 812 transactions"), "{}", chosen.loss);
    }

    /// A choice waives the floor exactly if the new primary could not meet it, and never changes the spec.
    #[test]
    fn a_choice_waives_a_floor_that_cannot_be_met() {
        let is_waived = |group: &Group| {
            let patch = validate_choice(group, &"pdx".into()).unwrap().patch(&"pdx".into());
            assert!(patch.spec.is_empty());
            patch.annotations.contains_key(WAIVE_MIN_WAIT_COUNT)
        };
        let mut group = waiting_group("IncomparableCandidates");
        assert!(!is_waived(&group));
        group.spec.durability = Some(Durability::SemiSync);
        assert!(is_waived(&group));
        group.status.sites[2].state = SiteState::ReadOnly;
        assert!(!is_waived(&group));
    }

    /// Whatever the failover waits for, a choice that replaces a lone primary says that acknowledged writes may be lost.
    #[test]
    fn a_choice_names_the_writes_of_a_lone_primary() {
        for reason in ["AckersSilent", "ConsentMissing", "IncomparableCandidates"] {
            let mut group = waiting_group(reason);
            group.status.emergency.as_mut().unwrap().candidates.clear();
            group.status.semi_sync.as_mut().unwrap().in_force = None;
            group.status.sites[0].state = SiteState::Unreachable;
            group.status.sites[1].gtid_executed = Some("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9182700".to_owned());
            let loss = validate_choice(&group, &"pdx".into()).unwrap().loss;
            for words in ["every acknowledged write", "iad was alone", "31 transactions"] {
                assert!(loss.contains(words), "{reason}: {loss}");
            }
        }
    }

    /// An invalid choice is refused with a reason.
    #[test]
    fn a_choice_without_a_question_is_refused() {
        let problem = |group: &Group, site: &str| validate_choice(group, &site.into()).unwrap_err().to_string();
        assert!(problem(&Fixture::idle().group(), "pdx").contains("no emergency"));
        let group = waiting_group("IncomparableCandidates");
        assert!(problem(&group, "ord").contains("never promoted"));
        assert!(problem(&group, "sjc").contains("no site sjc"));
        assert!(problem(&waiting_group("LeaseNotEnded"), "pdx").contains("LeaseNotEnded"));
        let mut group = waiting_group("AckersSilent");
        group.status.emergency.as_mut().unwrap().candidates[0].reason = Some(Unpromotable::Silent);
        assert!(problem(&group, "iad").contains("iad does not respond"));
    }
}
