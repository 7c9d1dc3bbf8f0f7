//! Plans the promotion of one candidate: the transactions that it would have, where it fetches them, and the reason
//! why that would not be safe.

use bloodraven_group::durability;
use bloodraven_group::fitness::{self};
use bloodraven_group::lineage::{Defect, Standing};
use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::text::counted;
use bloodraven_types::{ProblemCode, SiteName};

use super::assessment::{Assessment, Survey, describe_transactions};
use super::known;
use super::loss::{awaited_primary, describe_unlogged_changes, describe_unlogged_session};
use crate::planned::termination::RETURN_TIMEOUT;

/// The promotion of one candidate.
pub(super) struct Plan<'a> {
    pub(super) survey: &'a Survey<'a>,
    pub(super) target: &'a Assessment<'a>,
    /// The site from which the target fetches the part of `goal` that it lacks.
    pub(super) donor: Option<&'a Assessment<'a>>,
    /// The transactions that the target has when it is promoted.
    pub(super) goal: GtidSet,
}

impl<'a> Plan<'a> {
    /// The plan for an automatic promotion.
    pub(super) fn new(survey: &'a Survey<'a>, target: &'a Assessment<'a>) -> Self {
        let mut plan = Self::without_fetch(survey, target);
        let required = known::required_transactions(survey).subtract(&plan.goal);
        let offers = survey
            .sites
            .iter()
            .filter_map(|donor| Some((donor, plan.offer(donor, &required)?)));
        // A delayed replica has to give up its delay, so it comes last among equals.
        let best = offers.max_by_key(|(donor, more)| {
            let is_prompt = donor.site.source_delay_seconds.is_none();
            (
                more.count(),
                is_prompt,
                donor.is_last_primary != survey.has_drain_failed(),
            )
        });
        if let Some((donor, more)) = best {
            plan.donor = Some(donor);
            plan.goal = plan.goal.union(&more);
        }
        plan
    }

    /// The plan for a site that an administrator has chosen. It does not repeat a fetch that has failed.
    pub(super) fn chosen(survey: &'a Survey<'a>, target: &'a Assessment<'a>) -> Self {
        if survey.has_drain_failed() {
            Self::without_fetch(survey, target)
        } else {
            Self::new(survey, target)
        }
    }

    fn without_fetch(survey: &'a Survey<'a>, target: &'a Assessment<'a>) -> Self {
        Self {
            survey,
            target,
            donor: None,
            goal: target.received_or_executed.clone().unwrap_or_default(),
        }
    }

    /// The transactions that are worth fetching from `donor`. Those that no client was promised justify neither a second
    /// attempt, nor a wait for the donor's applier.
    fn offer(&self, donor: &Assessment<'_>, required: &GtidSet) -> Option<GtidSet> {
        if self.obstacle_to_fetch(donor).is_some() {
            return None;
        }
        let all = donor.in_history.subtract(&self.goal);
        let needed = all.intersect(required);
        let is_async = self.survey.group.spec.wait_count().is_none();
        let is_from_primary = donor.is_last_primary || is_async && self.survey.history.primary().is_some();
        let is_welcome = is_from_primary && !self.survey.has_drain_failed();
        let more = if donor.executed.contains(&needed) {
            all.intersect(&donor.executed)
        } else {
            all
        };
        (!needed.is_empty() || is_welcome && !more.is_empty()).then_some(more)
    }

    /// Why the target must not replicate from `donor`. A source sends everything that its replica lacks, so the donor's
    /// transactions must continue the target's. Anything else would merge two histories.
    fn obstacle_to_fetch(&self, donor: &Assessment<'_>) -> Option<String> {
        if let Some(problem) = fitness::blocking_problem(&donor.problems, SiteJob::Donor) {
            return Some(problem.message.clone());
        }
        let has_holes = matches!(
            self.target.standing,
            Some(Standing::Incomplete(Defect::Skipped(_) | Defect::Holes(_)))
        );
        let continues = donor.data.contains(&self.target.data)
            && donor.in_history.contains(&donor.data.subtract(&self.target.data));
        let is_semi_sync = self.survey.group.spec.wait_count().is_some();
        let cause = if !donor.is_sound() {
            return Some(
                donor
                    .describe_standing()
                    .unwrap_or_else(|| "it is unreachable".to_owned()),
            );
        } else if has_holes || !continues {
            "its transactions do not continue those of the candidate"
        } else if self.target.is_last_primary {
            "a server skips events that have its own server_id"
        } else if !self.goal.contains(&donor.purged) {
            "it has purged the binary logs that the candidate needs"
        } else if is_semi_sync && self.survey.is_blocked_source(donor) {
            "its commits hung"
        } else {
            return None;
        };
        Some(cause.to_owned())
    }

    /// The other sites that may acknowledge, each with the reason why it could not follow the target.
    fn followers(&self) -> Vec<(&'a SiteName, Option<String>)> {
        let (group, target) = (self.survey.group, self.target);
        let sites = self.survey.sites.iter();
        let others = sites.filter(|other| other.site.site != target.site.site && other.site.role.may_acknowledge());
        let others = others.filter(|other| !self.survey.is_assumed_lost(other));
        let obstacle = |other: &Assessment<'_>| {
            let site = group.site(&other.site.site)?;
            // Only a delayed replica drops what it has not applied, and it must then fetch all of its relay log again.
            let can_discard = other.site.source_delay_seconds.is_some() && other.executed.contains(&target.purged);
            let kept = if can_discard {
                &other.data.intersect(&other.executed)
            } else {
                &other.data
            };
            let cause = match (&other.received_or_executed, &target.site.replication_login_error) {
                (None, _) if other.server_uuid.is_some() => "has no usable data",
                (None, _) => "is unreachable",
                (Some(_), Some(error)) => error,
                (Some(all), None) if !all.contains(&target.purged) => {
                    "lacks transactions that the candidate has purged from its binary logs"
                }
                _ if self.survey.is_blocked_source(other) => "could not commit",
                _ if !self.goal.contains(kept) || other.is_diverged() => "has transactions that the candidate lacks",
                _ if durability::could_acknowledge(group, site, &other.problems) => return None,
                _ => fitness::blocking_problem(&other.problems, SiteJob::Replica)
                    .map_or("needs a reclone", |problem| &problem.message),
            };
            Some(format!("\"{}\": {cause}", site.name))
        };
        others.map(|other| (&other.site.site, obstacle(other))).collect()
    }

    /// The wait count with which the target opens.
    pub(super) fn wait_count(&self) -> Option<u32> {
        let (group, target) = (self.survey.group, &self.target.site.site);
        let is_member = |name: &SiteName| {
            durability::is_listed_acker(group, name)
                && group
                    .site(name)
                    .is_some_and(|site| !durability::is_leaving(group, target, site))
        };
        let followers = self.followers();
        let members = followers
            .iter()
            .filter(|(name, obstacle)| obstacle.is_none() && is_member(name));
        durability::promotion_count(group, target, &self.target.problems, members.count())
    }

    /// Explains why no commit could succeed after the promotion. The last primary is exempt: making it writable again
    /// does not move the role, and its replicas can reconnect when they return.
    pub(super) fn describe_missing_ackers(&self) -> Option<String> {
        let target = self.target;
        let wait_count = (!target.is_last_primary).then(|| durability::floor(self.survey.group))?;
        let followers = self.followers();
        let obstacles: Vec<&str> = followers
            .iter()
            .filter_map(|(_, obstacle)| obstacle.as_deref())
            .collect();
        let available = followers.len() - obstacles.len();
        let causes = if obstacles.is_empty() {
            "the group has too few sites".to_owned()
        } else {
            obstacles.join("; ")
        };
        (available < wait_count as usize).then(|| {
            format!(
                "no commit could succeed on \"{}\": it needs {wait_count} and only {available} can \
                 acknowledge ({causes})",
                target.site.site,
                wait_count = counted(wait_count, "acknowledgement")
            )
        })
    }

    /// Describes required transactions that a site has, but cannot pass on.
    pub(super) fn describe_unfetchable(&self) -> Option<String> {
        let missing = known::required_transactions(self.survey).subtract(&self.goal);
        self.survey.sites.iter().find_map(|site| {
            let held = Some(site.data.intersect(&missing)).filter(|held| !held.is_empty())?;
            let cause = self.obstacle_to_fetch(site);
            Some(format!(
                "only \"{}\" has {} that clients may have seen committed, and they cannot be fetched from there: {}",
                site.site.site,
                describe_transactions(&held),
                cause.as_deref().unwrap_or("the candidate needs another site's too")
            ))
        })
    }

    /// Describes a loss that is more than the last moments of the lost primary.
    pub(super) fn describe_excess_loss(&self) -> Option<String> {
        let (group, history, name) = (self.survey.group, &self.survey.history, &self.target.site.site);
        if let Some(unlogged) = describe_unlogged_changes(group, history).filter(|_| !self.target.is_last_primary) {
            return Some(unlogged);
        }
        if let Some(site) = awaited_primary(group).filter(|site| *site != name) {
            let doubt = describe_unlogged_session(group, site)?;
            return Some(format!(
                "{doubt}; its pod was stopped, and gets {} s to return",
                RETURN_TIMEOUT.as_secs()
            ));
        }
        let undone = history.inherited().subtract(&self.goal);
        if !undone.is_empty() {
            return Some(format!(
                "\"{name}\" lacks {} from before the lost primary's promotion",
                describe_transactions(&undone)
            ));
        }
        if !history.known().is_empty() && history.known().intersect(&self.goal).is_empty() {
            return Some(format!("\"{name}\" has none of the group's transactions"));
        }
        let limit = group.spec.replication.max_data_loss_seconds?;
        let lost = known::known_source_transactions(group, group.status.emergency.as_deref()?).subtract(&self.goal);
        let freshest = self.donor.unwrap_or(self.target);
        let is_stale = limit == 0 || fitness::has_problem(&freshest.problems, ProblemCode::Stale);
        (is_stale && !lost.is_empty()).then(|| {
            format!(
                "the best candidate lacks {} from the lost primary, more than {limit} s of writes \
                 (spec.replication.maxDataLossSeconds)",
                describe_transactions(&lost)
            )
        })
    }
}
