//! Enables the application's scheduled events on a new primary, after any kind of promotion and outside its write
//! outage (report B75).

use bloodraven_ports::{Authority, DatabaseError, DatabaseSession, GroupStore, Locked, Ports};
use bloodraven_reconcile::repair::schedule as rule;
use bloodraven_types::observation::ScheduledEvent;
use bloodraven_types::schedule::EventSchedule;
use bloodraven_types::{EventReason, Group, GroupKey, SiteName};

use super::{Blocked, address};
use crate::common::step_context::StepContext;

/// Transient MySQL errors: lock wait timeout, deadlock, or a server that was fenced in the meantime.
const TRANSIENT_ERRORS: [u16; 4] = [1205, 1213, 1290, 1836];

/// Enables on the current primary the scheduled events that ran on the former one, and records them in the status.
/// Returns the names of the events that it enabled.
///
/// # Errors
/// [`Blocked`] with the reason. The next attempt does the remaining work.
pub async fn reconcile<P: Ports>(ctx: &StepContext<P>, key: &GroupKey, owner: &str) -> Result<Vec<String>, Blocked> {
    let mut group = ctx.store.get(key).await?;
    let Some(primary) = rule::primary_to_reconcile(&group, owner).cloned() else {
        return Ok(Vec::new());
    };
    // A run that has demoted the primary either holds the claim or has recorded another one.
    let authority = ctx.authority(key, |group| {
        if rule::primary_to_reconcile(group, owner) == Some(&primary) {
            return Ok(());
        }
        let moved = format!("\"{primary}\" is no longer the primary, or another operation holds the claim");
        Err(Blocked::Other(moved))
    });
    let address = address(&group, &primary)?;
    let mut session = ctx.sessions.take_verified(&address).await?;
    let events = session.scheduled_events().await?;
    let (due, mut disabled) = match group.status.event_schedule.as_deref() {
        Some(known) if known.site != primary => {
            let due = rule::events_to_enable(known, read_events(ctx, &group, &known.site).await.as_deref(), &events);
            if !due.is_empty() {
                // Waiting for an unreachable former primary can take long enough for the status to change.
                let now = authority.confirm().await?;
                write_schedule(ctx, &now, rule::intent_record(&primary, &due, &events)).await?;
            }
            (due, Vec::new())
        }
        Some(known) => rule::resume_intent(known, &events),
        None => (Vec::new(), Vec::new()),
    };
    let mut enabled = Vec::new();
    if !due.is_empty() {
        let (mut locked, confirmed) = Locked::acquire(session, &authority).await?;
        (enabled, disabled) = enable_events(&mut locked, &due).await?;
        (session, group) = (locked.release().await?, confirmed);
    }
    let firing = rule::enabled_event_names(&session.scheduled_events().await?);
    // Entries are stored in the status as `<name>: <reason>`, also by the previous release.
    let fires = |one: &String| {
        one.split_once(": ")
            .is_some_and(|(name, _)| firing.iter().any(|firing| firing == name))
    };
    disabled.retain(|one| !fires(one));
    if !firing.is_empty() && !session.read_guard_state().await?.scheduler_on {
        disabled.extend(firing.iter().map(|name| format!("{name}: event_scheduler is OFF")));
    }
    ctx.sessions.put(session);
    let next = EventSchedule {
        site: primary,
        enabled: firing,
        disabled,
        pending: Vec::new(),
    };
    if group.status.event_schedule.as_deref() != Some(&next) {
        write_and_report(ctx, &group, next).await?;
    }
    Ok(enabled)
}

/// Whether the primary runs exactly the events that this copy of the group records, so that [`reconcile`] has nothing to do.
/// Unlike that, this sends no request to the API server.
pub(super) async fn is_current<P: Ports>(ctx: &StepContext<P>, group: &Group, primary: &SiteName) -> bool {
    let recorded = group.status.event_schedule.as_deref();
    let Some(recorded) = recorded.filter(|recorded| recorded.site == *primary && recorded.disabled.is_empty()) else {
        return false;
    };
    let check = async {
        let mut session = ctx.sessions.take(&address(group, primary).ok()?).await.ok()?;
        let firing = rule::enabled_event_names(&session.scheduled_events().await.ok()?);
        let can_fire = firing.is_empty() || session.read_guard_state().await.ok()?.scheduler_on;
        ctx.sessions.put(session);
        Some(can_fire && firing == recorded.enabled)
    };
    check.await == Some(true)
}

/// Enables the events. Returns the names of those enabled, and of those that failed with the reason.
async fn enable_events<S: DatabaseSession>(
    session: &mut Locked<S>,
    due: &[&ScheduledEvent],
) -> Result<(Vec<String>, Vec<String>), DatabaseError> {
    let (mut enabled, mut disabled) = (Vec::new(), Vec::new());
    for event in due {
        match session.enable_event(event).await {
            Ok(()) => enabled.push(event.full_name()),
            Err(DatabaseError::Refused { code, detail, .. }) if !TRANSIENT_ERRORS.contains(&code) => {
                disabled.push(format!("{}: {detail}", event.full_name()));
            }
            Err(error) => return Err(error),
        }
    }
    Ok((enabled, disabled))
}

async fn write_and_report<P: Ports>(ctx: &StepContext<P>, group: &Group, next: EventSchedule) -> Result<(), Blocked> {
    let before = group.status.event_schedule.as_deref();
    let news = !next.disabled.is_empty() && before.map(|before| &before.disabled) != Some(&next.disabled);
    let message = format!(
        "scheduled events are not running on \"{}\": {}",
        next.site,
        next.disabled.join("; ")
    );
    write_schedule(ctx, group, next).await?;
    if news {
        tracing::warn!(group = %group.key, detail = message, "scheduled events are not running");
        ctx.store.emit_event(group, EventReason::EventsDisabled, &message).await;
    }
    Ok(())
}

async fn write_schedule<P: Ports>(ctx: &StepContext<P>, group: &Group, next: EventSchedule) -> Result<(), Blocked> {
    let mut status = group.status.clone();
    status.event_schedule = Some(Box::new(next));
    ctx.store.write_status(group, &status).await?;
    Ok(())
}

/// A site's scheduled events, if it responds.
async fn read_events<P: Ports>(ctx: &StepContext<P>, group: &Group, site: &SiteName) -> Option<Vec<ScheduledEvent>> {
    let mut session = ctx.sessions.take_verified(&address(group, site).ok()?).await.ok()?;
    let events = session.scheduled_events().await.ok()?;
    ctx.sessions.put(session);
    Some(events)
}
