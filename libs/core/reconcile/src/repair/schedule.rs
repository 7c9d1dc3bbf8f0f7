//! Hands over Event Scheduler events to a new primary (report B75).
//!
//! A server with `super_read_only` runs no events, so the former primary needs no change. The statement that enables an
//! event on the new primary disables it on the former one when it replicates. On a replica every event shows as
//! `REPLICA_SIDE_DISABLED`, including those that an administrator disabled on the primary. The former primary shows
//! which events were enabled, and the record is used if it does not respond.

use bloodraven_group::{primary, standby};
use bloodraven_types::observation::{EventStatus, ScheduledEvent};
use bloodraven_types::released_text::EVENT_PENDING;
use bloodraven_types::schedule::EventSchedule;
use bloodraven_types::{Group, SiteName};

use crate::repair;

/// Returns the primary whose events should be reconciled now, or `None` while another run or component owns the sites.
pub fn primary_to_reconcile<'a>(group: &'a Group, owner: &str) -> Option<&'a SiteName> {
    let primary = primary::observed(group).filter(|_| !standby::is_standby(group))?;
    repair::check_claim_available(group, owner).ok().map(|()| primary)
}

/// Returns the names of the enabled events.
pub fn enabled_event_names(events: &[ScheduledEvent]) -> Vec<String> {
    let firing = events.iter().filter(|event| event.status == EventStatus::Enabled);
    firing.map(ScheduledEvent::full_name).collect()
}

/// Returns the events on a new primary that were enabled on the former one. `former` lists the former primary's events,
/// if it responds.
pub fn events_to_enable<'a>(
    known: &EventSchedule,
    former: Option<&[ScheduledEvent]>,
    here: &'a [ScheduledEvent],
) -> Vec<&'a ScheduledEvent> {
    let fired = |event: &ScheduledEvent| {
        let name = event.full_name();
        let there = former.and_then(|former| former.iter().find(|there| there.full_name() == name));
        match there.map(|there| there.status) {
            Some(EventStatus::Enabled) => true,
            Some(EventStatus::Disabled) => false,
            Some(EventStatus::DisabledOnReplica) | None => known.enabled.contains(&name),
        }
    };
    here.iter()
        .filter(|event| event.status == EventStatus::DisabledOnReplica && fired(event))
        .collect()
}

/// Returns the record to write before the `due` events are enabled on a new primary. Enabling them disables them on the
/// former primary, so a record that still referred to that site would leave them disabled after a failback.
pub fn intent_record(primary: &SiteName, due: &[&ScheduledEvent], here: &[ScheduledEvent]) -> EventSchedule {
    let names = due.iter().map(|event| event.full_name());
    EventSchedule {
        site: primary.clone(),
        enabled: enabled_event_names(here).into_iter().chain(names.clone()).collect(),
        disabled: names.clone().map(|name| name + EVENT_PENDING).collect(),
        pending: names.collect(),
    }
}

/// For the primary in the record, returns the events still pending from its [`intent_record`], and the entries of those that
/// could not be enabled.
pub fn resume_intent<'a>(known: &EventSchedule, here: &'a [ScheduledEvent]) -> (Vec<&'a ScheduledEvent>, Vec<String>) {
    let stopped = here
        .iter()
        .filter(|event| event.status == EventStatus::DisabledOnReplica);
    let due = stopped.filter(|event| known.is_pending(&event.full_name()));
    (due.collect(), known.refused().cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(name: &str, status: EventStatus) -> ScheduledEvent {
        ScheduledEvent {
            schema: "shop".to_owned(),
            name: name.to_owned(),
            definer: "app@%".to_owned(),
            status,
        }
    }

    fn names(events: &[&ScheduledEvent]) -> Vec<String> {
        events.iter().map(|event| event.name.clone()).collect()
    }

    /// Events that were enabled on the former primary are enabled on the new one, and events that an administrator
    /// disabled stay disabled, although both look the same on a replica. If the former primary does not respond, the
    /// record distinguishes them.
    /// report: B75
    #[test]
    fn only_enabled_events_are_handed_over() {
        use EventStatus::{Disabled, DisabledOnReplica, Enabled};
        let here = ["tick", "off", "late"].map(|name| event(name, DisabledOnReplica));
        let known = EventSchedule {
            site: "iad".into(),
            enabled: vec!["shop.tick".to_owned(), "shop.late".to_owned()],
            disabled: Vec::new(),
            pending: Vec::new(),
        };
        let former = [event("tick", Enabled), event("off", Disabled), event("late", Disabled)];
        assert_eq!(names(&events_to_enable(&known, Some(&former), &here)), ["tick"]);
        assert_eq!(names(&events_to_enable(&known, None, &here)), ["tick", "late"]);
        let switched_off_here = [event("tick", Disabled)];
        assert!(events_to_enable(&known, None, &switched_off_here).is_empty());
    }

    /// An interrupted handover resumes with only the events that are still pending.
    /// report: B75
    #[test]
    fn an_intent_is_resumed() {
        let here = ["tick", "off"].map(|name| event(name, EventStatus::DisabledOnReplica));
        let mut known = intent_record(&"pdx".into(), &[&here[0]], &here);
        assert_eq!(resume_intent(&known, &here), (vec![&here[0]], vec![]));
        assert_eq!(
            resume_intent(&known, &[event("tick", EventStatus::Disabled)]),
            (vec![], vec![])
        );
        known.pending.clear();
        known.disabled = vec!["shop.off: refused".to_owned()];
        assert_eq!(resume_intent(&known, &here), (vec![], known.disabled.clone()));
    }
}
