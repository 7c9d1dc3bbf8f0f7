//! Starts a reclone: validates the request against live probes and records it in the status.

use std::collections::BTreeMap;

use bloodraven_group::durability;
use bloodraven_group::restore::deferred;
use bloodraven_group::view::work;
use bloodraven_ports::{Clock, GroupStore, Ports, StoreError};
use bloodraven_reconcile::repair::reclone as rule;
use bloodraven_reconcile::repair::reclone::{RequestDecision, Survey, automatic};
use bloodraven_types::annotation::RECLONE_SITE;
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::reclone::RecloneConsent;
use bloodraven_types::text::counted;
use bloodraven_types::{EventReason, Group, GroupKey, Reclone, RecloneRequest, SiteName};

use super::ending::end_reclone;
use super::evidence::{await_second_copy, read_inventories};
use super::reservation::check_reservation;
use super::survey_sites;
use crate::common::step_context::StepContext;
use crate::topology_manager::repair::{Blocked, take_claim};

/// How many write conflicts are tolerated while a reclone is being recorded.
const MAX_WRITE_ATTEMPTS: u32 = 10;

/// Handles the group's reclone annotation, if there is one. The annotation is removed before any data is discarded, so
/// a request is executed at most once.
///
/// # Errors
/// [`Blocked`] with the reason that the reclone cannot start now.
pub async fn begin<P: Ports>(ctx: &StepContext<P>, key: &GroupKey, owner: &str) -> Result<(), Blocked> {
    let group = ctx.store.get(key).await?;
    let Some(value) = group.annotation(RECLONE_SITE) else {
        return Ok(());
    };
    let refuse = async |why: &str| {
        remove_request(ctx, &group).await?;
        let message = format!("{RECLONE_SITE}={value} was rejected, and nothing was changed: {why}");
        tracing::warn!(group = %group.key, detail = message, "reclone rejected");
        ctx.store
            .emit_event(&group, EventReason::RecloneRejected, &message)
            .await;
        Ok(())
    };
    let request = match RecloneRequest::parse(value) {
        Ok(request) => request,
        Err(error) => return refuse(&error.to_string()).await,
    };
    match rule::evaluate_request(&group, &request, owner) {
        RequestDecision::Begin => {}
        RequestDecision::InProgress => return remove_request(ctx, &group).await.map(drop),
        RequestDecision::Wait(_) if work::active_reclone(&group).is_some() => return Ok(()),
        RequestDecision::Wait(why) => return Err(Blocked::Other(why)),
        RequestDecision::Refuse(why) => return refuse(&why).await,
    }
    let survey = match survey_sites(ctx, &group, &request.site).await {
        Ok(survey) if survey.errant.is_empty() || is_discard_confirmed(&request, &survey) => survey,
        Ok(survey) => {
            let why = format!(
                "site \"{}\" has {} that the primary lacks, and the request does not confirm discarding them: {}",
                request.site,
                counted(survey.errant.count(), "transaction"),
                survey.errant
            );
            return refuse(&why).await;
        }
        Err(error) => return refuse(&error.to_string()).await,
    };
    if let Err(error) = check_data_is_preserved(ctx, &group, &request.site, &survey).await {
        return refuse(&error.to_string()).await;
    }
    let mut group = remove_request(ctx, &group).await?;
    let begun = rule::new_reclone(&request, &survey, ctx.clock.now());
    if let Err(error) = record_reclone(ctx, &mut group, owner, &request, &begun).await {
        let message = format!(
            "the reclone of site \"{}\" did not start: {error}; request it again",
            request.site
        );
        ctx.store
            .emit_event(&group, EventReason::RecloneRejected, &message)
            .await;
        return Err(error);
    }
    Ok(())
}

/// Starts the next reclone that the group's policy calls for, unless it is backing off.
///
/// # Errors
/// [`Blocked`] with the reason that the reclone cannot start now.
pub async fn begin_automatic<P: Ports>(ctx: &StepContext<P>, key: &GroupKey, owner: &str) -> Result<(), Blocked> {
    let mut group = ctx.store.get(key).await?;
    let is_due = automatic::retry_time(&group) <= Some(ctx.clock.now());
    let Some(request) = automatic::next_request(&group, owner).filter(|_| is_due) else {
        return Ok(());
    };
    let survey = match survey_sites(ctx, &group, &request.site).await {
        Ok(survey) => survey,
        Err(error) => {
            let refused = automatic::refused_reclone(&group, &request.site, &error, ctx.clock.now());
            let refused = refused.ok_or_else(|| Blocked::Other(error.to_string()))?;
            let ended = end_reclone(ctx, &group, refused, ReclonePhase::Failed, error.to_string());
            return ended.await.map(drop);
        }
    };
    match automatic::new_reclone(&group, &request, &survey, ctx.clock.now()) {
        Some(begun) => record_reclone(ctx, &mut group, owner, &request, &begun).await,
        None => Ok(()),
    }
}

/// Runs the checks that every attempt repeats, so that a request that fails them is refused without any change.
async fn check_data_is_preserved<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteName,
    survey: &Survey,
) -> Result<(), Blocked> {
    check_reservation(ctx, group, &survey.reservation).await?;
    let tables = read_inventories(ctx, group, site).await?;
    if rule::check_tables(group, site, survey, &tables)?.is_empty() {
        let why = "the primary's commits hang, and no replica has all of its data; retry when the primary can commit";
        return Err(Blocked::Other(why.to_owned()));
    }
    if rule::needs_second_copy(group, site, survey) && !durability::will_run_alone_without(group, site) {
        await_second_copy(ctx, group, site).await?;
    }
    Ok(())
}

/// Records the reclone in the same write that takes the claim, then releases the claim. `group` is the last version
/// read.
async fn record_reclone<P: Ports>(
    ctx: &StepContext<P>,
    group: &mut Group,
    owner: &str,
    request: &RecloneRequest,
    begun: &Reclone,
) -> Result<(), Blocked> {
    let mut conflicts = 0;
    loop {
        // This site may have been promoted in the meantime.
        if !matches!(rule::evaluate_request(group, request, owner), RequestDecision::Begin) {
            return Err(Blocked::Other(
                "the group changed while the request was being recorded".to_owned(),
            ));
        }
        let taken = take_claim(ctx, group, owner, &request.site, |mut status| {
            status.reclone = Some(Box::new(begun.clone()));
            status
        });
        match taken.await {
            Ok(taken) => {
                taken.release(ctx, |_| {}).await;
                let message = request_message(group, begun);
                tracing::warn!(group = %group.key, site = %request.site, detail = message, "reclone requested");
                ctx.store
                    .emit_event(group, EventReason::RecloneRequested, &message)
                    .await;
                return Ok(());
            }
            // Retry here: the status changes every few seconds, and the annotation has already been removed.
            Err(Blocked::Store(StoreError::Conflict { .. })) if conflicts < MAX_WRITE_ATTEMPTS => conflicts += 1,
            Err(error) => return Err(error),
        }
        *group = ctx.store.get(&group.key).await?;
    }
}

/// Whether the request confirms discarding the site's errant transactions.
fn is_discard_confirmed(request: &RecloneRequest, survey: &Survey) -> bool {
    match &request.consent {
        RecloneConsent::GtidPrefix(prefix) => survey.errant.to_string().starts_with(prefix.as_str()),
        RecloneConsent::Group(_) => false,
    }
}

fn request_message(group: &Group, begun: &Reclone) -> String {
    let site = &begun.site;
    match (begun.discarded_transaction_count, &begun.discarded_gtid) {
        (0, _) if deferred::awaits_reclone(group, site) => {
            format!("recloning site \"{site}\" to give it the restored data")
        }
        (0, _) if begun.automatic_retries.is_some() => {
            format!("cloning site \"{site}\" automatically, because it is empty or needs purged binary logs")
        }
        (_, Some(set)) if begun.automatic_retries.is_some() => {
            format!("recloning site \"{site}\" automatically; its errant transactions were never acknowledged: {set}")
        }
        (0, _) => format!("recloning site \"{site}\"; it has no errant transactions"),
        (count, Some(set)) => {
            format!(
                "recloning site \"{site}\"; this discards {count} with its data: {set}",
                count = counted(count, "transaction")
            )
        }
        (count, None) => format!(
            "recloning site \"{site}\"; this discards {count} with its data",
            count = counted(count, "transaction")
        ),
    }
}

/// Removes the reclone annotation and returns the updated group.
async fn remove_request<P: Ports>(ctx: &StepContext<P>, group: &Group) -> Result<Group, Blocked> {
    // The checks can take longer than the status stays unchanged.
    let current = ctx.store.get(&group.key).await?;
    if current.uid != group.uid || current.annotation(RECLONE_SITE) != group.annotation(RECLONE_SITE) {
        return Err(Blocked::Other(
            "the request changed while it was being checked".to_owned(),
        ));
    }
    let changes = BTreeMap::from([(RECLONE_SITE.to_owned(), None)]);
    Ok(ctx.store.write_annotations(&current, &changes).await?)
}
