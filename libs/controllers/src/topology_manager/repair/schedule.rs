//! Handing the application's events over to a new primary, after every kind of promotion and off its write outage (report B75).

use bloodraven_failover::schedule as rule;
use bloodraven_ports::{Clock, Database, DatabaseError, DatabaseSession, GroupStore};
use bloodraven_types::observation::ScheduledEvent;
use bloodraven_types::schedule::EventSchedule;
use bloodraven_types::{EventReason, Group, GroupKey, SiteName};

use super::{Blocked, address};
use crate::common::step_context::StepContext;

/// Refusals that pass: a lock that is held, a deadlock, a server that was fenced meanwhile.
const PASSING: [u16; 4] = [1205, 1213, 1290, 1836];

/// Sees to it that the events which fired at the former primary fire at the present one, and keeps on the record which those are.
/// Gives the names of those that were switched on.
///
/// # Errors
/// Says what is in the way; the rest is done at the next try.
pub async fn reconcile<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    key: &GroupKey,
    owner: &str,
) -> Result<Vec<String>, Blocked> {
    let mut group = ctx.store.get(key).await?;
    let Some(primary) = rule::due(&group, owner).cloned() else {
        return Ok(Vec::new());
    };
    let address = address(&group, &primary)?;
    let mut session = ctx.sessions.checked(&address).await?;
    let events = session.scheduled_events().await?;
    let (due, mut disabled) = match group.status.event_schedule.as_deref() {
        Some(known) if known.site != primary => {
            let due = rule::to_enable(known, events_of(ctx, &group, &known.site).await.as_deref(), &events);
            if !due.is_empty() {
                // A silent former primary has taken so long that the record has changed since.
                let now = still_primary(ctx, key, owner, &primary).await?;
                store(ctx, &now, rule::intent(&primary, &due, &events)).await?;
            }
            (due, Vec::new())
        }
        Some(known) => rule::resume(known, &events),
        None => (Vec::new(), Vec::new()),
    };
    let mut enabled = Vec::new();
    if !due.is_empty() {
        session.take_authority().await?;
        group = still_primary(ctx, key, owner, &primary).await?;
        (enabled, disabled) = enable(&mut session, &due).await?;
        session.release_authority().await?;
    }
    let firing = rule::firing(&session.scheduled_events().await?);
    let fires = |one: &String| {
        one.split_once(": ")
            .is_some_and(|(name, _)| firing.iter().any(|firing| firing == name))
    };
    disabled.retain(|one| !fires(one));
    if !firing.is_empty() && !session.guard().await?.scheduler_on {
        disabled.extend(firing.iter().map(|name| format!("{name}: event_scheduler is OFF")));
    }
    ctx.sessions.put(session);
    let next = EventSchedule {
        site: primary,
        enabled: firing,
        disabled,
    };
    if group.status.event_schedule.as_deref() != Some(&next) {
        write(ctx, &group, next).await?;
    }
    Ok(enabled)
}

/// The group as it is now. A run that has taken the role away since holds the claim, or has another primary on the record.
async fn still_primary<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    key: &GroupKey,
    owner: &str,
    primary: &SiteName,
) -> Result<Group, Blocked> {
    let group = ctx.store.get(key).await?;
    if rule::due(&group, owner) == Some(primary) {
        return Ok(group);
    }
    let moved = format!("\"{primary}\" is not the primary any more, or is being worked on");
    Err(Blocked::Other(moved))
}

/// What was switched on, and what was not with the reason.
async fn enable<S: DatabaseSession>(
    session: &mut S,
    due: &[&ScheduledEvent],
) -> Result<(Vec<String>, Vec<String>), DatabaseError> {
    let (mut enabled, mut disabled) = (Vec::new(), Vec::new());
    for event in due {
        match session.enable_event(event).await {
            Ok(()) => enabled.push(event.full_name()),
            Err(DatabaseError::Refused { code, detail, .. }) if !PASSING.contains(&code) => {
                disabled.push(format!("{}: {detail}", event.full_name()));
            }
            Err(error) => return Err(error),
        }
    }
    Ok((enabled, disabled))
}

async fn write<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    next: EventSchedule,
) -> Result<(), Blocked> {
    let before = group.status.event_schedule.as_deref();
    let news = !next.disabled.is_empty() && before.map(|before| &before.disabled) != Some(&next.disabled);
    let message = format!("events do not fire at \"{}\": {}", next.site, next.disabled.join("; "));
    store(ctx, group, next).await?;
    if news {
        tracing::warn!(group = %group.key, detail = message, "events are not fired");
        ctx.store.emit(group, EventReason::EventsDisabled, &message).await;
    }
    Ok(())
}

async fn store<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    next: EventSchedule,
) -> Result<(), Blocked> {
    let mut status = group.status.clone();
    status.event_schedule = Some(Box::new(next));
    ctx.store.write_status(group, &status).await?;
    Ok(())
}

/// What a site lists, when it answers.
async fn events_of<D: Database, S: GroupStore, C: Clock>(
    ctx: &StepContext<D, S, C>,
    group: &Group,
    site: &SiteName,
) -> Option<Vec<ScheduledEvent>> {
    let mut session = ctx.sessions.checked(&address(group, site).ok()?).await.ok()?;
    let events = session.scheduled_events().await.ok()?;
    ctx.sessions.put(session);
    Some(events)
}
