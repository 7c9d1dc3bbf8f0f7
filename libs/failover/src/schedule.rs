//! Events of the event scheduler, which belong to the primary role (report B75).
//!
//! A server under `super_read_only` fires none, so the former primary needs no change: its events are switched off by the very
//! statement that switches them on at the new one, when that is replicated. On a replica each event reads `REPLICA_SIDE_DISABLED`,
//! also one that an administrator has switched off at the primary; which of them fired is told by the former primary, or, when it does
//! not answer, by the record.

use bloodraven_types::observation::{EventStatus, ScheduledEvent};
use bloodraven_types::schedule::EventSchedule;
use bloodraven_types::{Group, SiteName};

use crate::repair;

/// What follows an event's name in `disabled` until the topology manager has tried to switch it on.
const PENDING: &str = ": is about to be switched on";

/// The primary whose events are to be seen to now; nothing while another run or program owns the sites.
pub fn due<'a>(group: &'a Group, owner: &str) -> Option<&'a SiteName> {
    let primary = group.status.active_site.as_ref()?;
    repair::free_for(group, owner).ok().map(|()| primary)
}

/// The events that fire at a server.
pub fn firing(events: &[ScheduledEvent]) -> Vec<String> {
    let firing = events.iter().filter(|event| event.status == EventStatus::Enabled);
    firing.map(ScheduledEvent::full_name).collect()
}

/// The events of a new primary that fired at the former one. `former` is what that one lists now, when it answers.
pub fn to_enable<'a>(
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

/// What is recorded before the `due` events are switched on at a new primary. That switches them off at the former one, so a record
/// that still named it would leave them off when the role comes back.
pub fn intent(primary: &SiteName, due: &[&ScheduledEvent], here: &[ScheduledEvent]) -> EventSchedule {
    let names = due.iter().map(|event| event.full_name());
    EventSchedule {
        site: primary.clone(),
        enabled: firing(here).into_iter().chain(names.clone()).collect(),
        disabled: names.map(|name| name + PENDING).collect(),
    }
}

/// Of the primary that the record names: the events that its [`intent`] has left to be switched on, and the entries of those that cannot be.
pub fn resume<'a>(known: &EventSchedule, here: &'a [ScheduledEvent]) -> (Vec<&'a ScheduledEvent>, Vec<String>) {
    let stopped = here
        .iter()
        .filter(|event| event.status == EventStatus::DisabledOnReplica);
    let due = stopped.filter(|event| known.disabled.contains(&(event.full_name() + PENDING)));
    let refused = known.disabled.iter().filter(|entry| !entry.ends_with(PENDING));
    (due.collect(), refused.cloned().collect())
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

    /// What fired at the former primary fires at the new one, and what an administrator had switched off there stays off, although both
    /// read the same on a replica; without an answer of the former primary the record tells them apart. report: B75
    #[test]
    fn only_what_fired_is_handed_over() {
        use EventStatus::{Disabled, DisabledOnReplica, Enabled};
        let here = ["tick", "off", "late"].map(|name| event(name, DisabledOnReplica));
        let known = EventSchedule {
            site: "iad".into(),
            enabled: vec!["shop.tick".to_owned(), "shop.late".to_owned()],
            disabled: Vec::new(),
        };
        let former = [event("tick", Enabled), event("off", Disabled), event("late", Disabled)];
        assert_eq!(names(&to_enable(&known, Some(&former), &here)), ["tick"]);
        assert_eq!(names(&to_enable(&known, None, &here)), ["tick", "late"]);
        let switched_off_here = [event("tick", Disabled)];
        assert!(to_enable(&known, None, &switched_off_here).is_empty());
    }

    /// A hand-over that was recorded and not finished goes on with the events that still wait, and with no other. report: B75
    #[test]
    fn an_intent_is_resumed() {
        let here = ["tick", "off"].map(|name| event(name, EventStatus::DisabledOnReplica));
        let mut known = intent(&"pdx".into(), &[&here[0]], &here);
        assert_eq!(resume(&known, &here), (vec![&here[0]], vec![]));
        assert_eq!(
            resume(&known, &[event("tick", EventStatus::Disabled)]),
            (vec![], vec![])
        );
        known.disabled = vec!["shop.off: refused".to_owned()];
        assert_eq!(resume(&known, &here), (vec![], known.disabled.clone()));
    }
}
