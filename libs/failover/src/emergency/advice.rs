//! The way out that a waiting emergency failover suggests. It never suggests a command that loses transactions which
//! another command would keep.

use std::cmp::Reverse;

use bloodraven_types::SiteRole;

use super::assessment::{Assessment, Survey};
use super::plan::Plan;
use crate::fitness;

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
    let better = better.filter_map(|site| Some((site.in_history.count(), make_promotable(survey, site)?)));
    Some(better.max_by_key(|(count, _)| *count).map_or_else(
        || {
            let (group, site) = (&survey.group.key.name, &best.target.site.site);
            format!("to promote \"{site}\" anyway: kubectl bloodraven choose {group} {site} --accept-loss")
        },
        |(_, command)| command,
    ))
}

/// The command that makes a site a candidate, if only a setting of the group rules it out.
fn make_promotable(survey: &Survey<'_>, site: &Assessment<'_>) -> Option<String> {
    let (group, name) = (survey.group, &site.site.site);
    if fitness::is_paused(group, name) {
        return Some(format!(
            "to keep the data of \"{name}\": kubectl bloodraven resume {} {name}",
            group.key.name
        ));
    }
    let index = group.spec.sites.iter().position(|spec| spec.name == *name)?;
    (site.site.role != SiteRole::PrimaryCandidate).then(|| {
        format!(
            "to keep the data of \"{name}\", run its sidecar and make it a candidate: kubectl patch mysqlfailovergroup {} --type json \
             --patch '[{{\"op\":\"add\",\"path\":\"/spec/sites/{index}/role\",\"value\":\"PrimaryCandidate\"}}]'",
            group.key.name
        )
    })
}
