//! The way out that a waiting emergency failover suggests. It never suggests a command that loses transactions which
//! another command would keep.

use std::cmp::Reverse;

use bloodraven_group::fitness::{self, obstacle_to_promotion};
use bloodraven_group::lineage::{History, SiteData};
use bloodraven_group::view::recorded;
use bloodraven_types::enums::RecoveryState;
use bloodraven_types::{Group, SiteName, SiteRole, SiteState, kubectl, plugin};

use super::assessment::{Assessment, Survey};
use super::plan::Plan;

/// The ways to end the wait, with the one that loses least first.
pub(super) fn suggest_way_out(survey: &Survey<'_>) -> String {
    let lost = survey.history.primary().and_then(|primary| survey.site(&primary.site));
    let lost = lost.filter(|lost| lost.server_uuid.is_none());
    let restart = lost.map(|lost| format!("to lose nothing, bring \"{}\" back with its data", lost.site.site));
    let ways: Vec<String> = restart.into_iter().chain(suggest_command(survey)).collect();
    ways.join("; ")
}

fn suggest_command(survey: &Survey<'_>) -> Option<String> {
    let choosable = survey.sites.iter().filter(|site| site.can_be_chosen());
    let best = choosable.map(|site| Plan::chosen(survey, site)).min_by_key(|plan| {
        let kept = survey.history.part_of(&plan.goal).count();
        (plan.target.may_lack_rows(), Reverse(kept), !plan.target.is_sound())
    })?;
    let has_more = |site: &&Assessment<'_>| {
        let has_as_much = site.data.contains(&best.target.in_history);
        site.is_sound() && (!best.goal.contains(&site.in_history) || best.target.may_lack_rows() && has_as_much)
    };
    let better = survey.sites.iter().filter(has_more);
    let better =
        better.filter_map(|site| Some((site.in_history.count(), make_promotable(survey.group, &site.site.site)?)));
    Some(better.max_by_key(|(count, _)| *count).map_or_else(
        || {
            let site = &best.target.site.site;
            format!(
                "to promote \"{site}\" anyway: {}",
                plugin!(survey.group.key, "choose", site, "--accept-loss")
            )
        },
        |(_, command)| command,
    ))
}

/// The command for a run that has not surveyed the sites, and so knows only their status.
pub(super) fn suggest_from_status(group: &Group, source: Option<&SiteName>) -> String {
    let history = History::of_lost_primary(group);
    let ranked = group.spec.sites.iter().filter_map(|site| {
        let status = fitness::status_of(group, &site.name).filter(|status| status.state == SiteState::ReadOnly)?;
        let transactions = recorded::executed(status)?;
        let problems = fitness::recorded_problems(group, &site.name);
        let standing = history.classify(SiteData {
            server_uuid: status.server_uuid?,
            transactions: &transactions,
            problems: &problems,
        });
        // A sound candidate fetches what the other sites have, so its own count matters least.
        let rank = (
            standing.is_sound() && status.recovery_state != Some(RecoveryState::NeedsReclone),
            make_promotable(group, &site.name).is_none(),
            status.sidecar_problem.is_none() && obstacle_to_promotion(&problems).is_none(),
            history.part_of(&transactions).count(),
            Some(&site.name) == source,
        );
        Some((Reverse(rank), &site.name))
    });
    let best = ranked.min().map(|(_, site)| site);
    best.and_then(|site| make_promotable(group, site)).unwrap_or_else(|| {
        let site = best.map_or("SITE", SiteName::as_str);
        format!("run: {}", plugin!(group.key, "choose", site, "--accept-loss"))
    })
}

/// The command that makes a site a candidate, if only a setting of the group rules it out.
fn make_promotable(group: &Group, name: &SiteName) -> Option<String> {
    if fitness::is_paused(group, name) {
        return Some(format!(
            "to keep the data of \"{name}\": {}",
            plugin!(group.key, "resume", name)
        ));
    }
    let index = group.spec.sites.iter().position(|spec| spec.name == *name)?;
    (group.site(name)?.role != SiteRole::PrimaryCandidate).then(|| {
        let patch = format!(r#"[{{"op":"add","path":"/spec/sites/{index}/role","value":"PrimaryCandidate"}}]"#);
        let key = &group.key;
        let command = kubectl!(
            key.namespace,
            "patch",
            "mysqlfailovergroup",
            key.name,
            "--type",
            "json",
            "--patch",
            patch
        );
        format!("to keep the data of \"{name}\", run its sidecar and make it a candidate: {command}")
    })
}
