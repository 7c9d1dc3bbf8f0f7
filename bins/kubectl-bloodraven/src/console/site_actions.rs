//! Pause, resume, reclone and choose. Each is offered only if its command would accept it, and together with its
//! consequences.

use anyhow::{Context as _, ensure};
use bloodraven_group::fitness;
use bloodraven_group::view::work;
use bloodraven_types::annotation::{EMERGENCY_CONFIRM_STOPPED, RECLONE_SITE};
use bloodraven_types::text::counted;
use bloodraven_types::{Group, SiteName, SiteRole, SiteState};
use serde::Serialize;

use crate::cluster::api::{ApiServer, GroupPatch, WriteOutcome};
use crate::cluster::{last_site, reclone};
use crate::commands::choose;
use crate::operations::site_change::{self, Change};
use crate::output::render::durability::describe_lone_period;

/// An action that the user may confirm.
#[derive(Serialize)]
pub(super) struct Offer {
    verb: &'static str,
    effect: String,
    /// The data that the action would lose.
    loss: Option<String>,
    /// Identifies the offer, so that a confirmation applies only to what the user has read.
    subject: String,
    #[serde(skip)]
    change: SiteChange,
}

/// The write that an action makes.
pub(super) enum SiteChange {
    Annotation(Change),
    /// A patch, and the message for the user.
    Patch(GroupPatch, String),
}

impl SiteChange {
    /// Writes the change over exactly this version of the group. Returns the message for the user too.
    pub(super) async fn write(self, server: &ApiServer, group: &Group) -> anyhow::Result<(WriteOutcome, String)> {
        Ok(match self {
            Self::Annotation(change) => (change.write(server, group).await?, change.report),
            Self::Patch(patch, report) => (server.merge(group, &patch).await?, report),
        })
    }
}

/// The actions that are possible on a site.
pub(super) fn offers(group: &Group, site: &SiteName) -> Vec<Offer> {
    [
        offer_takeover(group, site).or_else(|| offer_choice(group, site)),
        offer_pause(group, site),
        offer_reclone(group, site).filter(|_| !work::is_replacing_data(group)),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// The change that the user has confirmed, if the same offer still stands.
pub(super) fn confirmed_change(
    group: &Group,
    site: &SiteName,
    verb: &str,
    subject: &str,
) -> anyhow::Result<SiteChange> {
    let offer = offers(group, site).into_iter().find(|offer| offer.verb == verb);
    let offer = offer.with_context(|| format!("{verb} is no longer possible for {site}; review the group"))?;
    ensure!(
        offer.subject == subject,
        "the consequences have changed; close this dialog, and review them again"
    );
    Ok(offer.change)
}

impl Offer {
    fn new(verb: &'static str, effect: String, loss: Option<String>, change: Change) -> Self {
        // Another site's pause changes the value, but not the consequences.
        let subject = loss.as_ref().map(|loss| format!("{} {loss}", change.value));
        Self {
            verb,
            effect,
            loss,
            subject: subject.unwrap_or_default(),
            change: SiteChange::Annotation(change),
        }
    }
}

fn offer_pause(group: &Group, site: &SiteName) -> Option<Offer> {
    if fitness::is_paused(group, site) {
        let effect = format!("The controllers start the replication of {site}, and may promote it again.");
        return Some(Offer::new(
            "Resume",
            effect,
            None,
            site_change::resume(group, site).ok()?,
        ));
    }
    let effect = format!(
        "Until it is resumed, {site} is not repaired, promoted, read from or counted as an acknowledger. If the failover of the \
         group depends on {site}, the group cannot fail over meanwhile.{}",
        describe_lone_period(group, site)
            .map(|text| format!(" Until then, {text}."))
            .unwrap_or_default()
    );
    Some(Offer::new("Pause", effect, None, site_change::pause(group, site).ok()?))
}

fn offer_reclone(group: &Group, site: &SiteName) -> Option<Offer> {
    let status = fitness::status_of(group, site)?;
    let errant = status.divergent_gtid.as_deref();
    let request = reclone::build_request(&group.key.name, site.as_str(), errant.map(reclone::gtid_prefix)).ok()?;
    if !reclone::is_needed(group, &request).ok()? {
        return None;
    }
    let loss = match errant {
        Some(set) => {
            let count = counted(
                status.divergent_transaction_count.unwrap_or_default(),
                "errant transaction",
            );
            format!("{count} that the primary does not have ({set})")
        }
        None if status.state != SiteState::ReadOnly || status.source_convergence_state.is_none() => {
            format!("any data that only {site} has, which is unknown: it has not been compared with the primary")
        }
        None => "no known transactions; only rows that were written there without the binary log".to_owned(),
    };
    let change = Change {
        annotation: RECLONE_SITE,
        value: request.to_string(),
        report: format!("Requested a reclone of {site}."),
    };
    let effect = format!("All data on {site} is replaced with a clone of another site, and its server restarts.");
    Some(Offer::new("Reclone", effect, Some(loss), change))
}

/// The two steps that promote the last site: the change of the group, and then the confirmation that the failover waits for.
fn offer_takeover(group: &Group, site: &SiteName) -> Option<Offer> {
    let awaits_confirmation = last_site::awaits_confirmation(group, site);
    if group.site(site)?.role != SiteRole::DisasterRecovery && !awaits_confirmation {
        return None;
    }
    let takeover = last_site::plan(group, site).ok()?;
    let danger = takeover
        .danger
        .map(|danger| format!("First {danger}. "))
        .unwrap_or_default();
    if let Some(patch) = takeover.patch {
        let report = format!("An emergency failover to {site} follows. If it waits, choose {site} again.");
        return Some(Offer {
            verb: "Choose",
            effect: format!("{danger}The group changes: {}. {report}", takeover.effect),
            subject: format!("{} {}", takeover.effect, takeover.loss),
            loss: Some(takeover.loss),
            change: SiteChange::Patch(patch, report),
        });
    }
    let change = Change {
        annotation: EMERGENCY_CONFIRM_STOPPED,
        value: group.status.emergency.as_ref()?.run_id.to_string(),
        report: format!("Confirmed. {site} is promoted after one more lease duration."),
    };
    let effect = format!("{danger}You confirm that, and the emergency failover stops waiting for their sidecars.");
    Some(Offer::new("Choose", effect, Some(takeover.loss), change))
}

fn offer_choice(group: &Group, site: &SiteName) -> Option<Offer> {
    let choice = choose::validate_choice(group, site).ok()?;
    let waiver = choice.waiver.as_ref().map(|waiver| format!(" Also, {waiver}."));
    let effect = format!(
        "The emergency failover stops waiting and promotes {site}, if that site can be promoted at all.{}",
        waiver.unwrap_or_default()
    );
    Some(Offer {
        verb: "Choose",
        subject: format!("{} {effect} {}", choice.run_id, choice.loss),
        effect,
        change: SiteChange::Patch(choice.patch(site), format!("Chose {site}.")),
        loss: Some(choice.loss),
    })
}
