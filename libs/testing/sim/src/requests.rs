//! How the API server processes a write and notifies its watchers.

use std::sync::Arc;

use bloodraven_ports::StoreError;
use bloodraven_types::{Group, GroupStatus, ObjectUid, annotation};

use crate::api::{ApiServer, Change, Request, apply, changed_annotations};
use crate::bus_state::Body;
use crate::fault_point::FaultPoint;
use crate::journal::{Event, Writer};
use crate::world::{Outcome, Trigger, WorldState};

impl WorldState {
    /// Changes the object immediately, as an administrator or another controller would.
    pub fn edit(&mut self, change: impl FnOnce(&mut Group)) {
        self.write(Writer::User, change);
    }

    /// Sets or removes the annotation that requests a planned failover.
    pub fn annotate(&mut self, value: Option<&str>) {
        self.edit(|group| {
            match value {
                Some(value) => group
                    .annotations
                    .insert(annotation::PLANNED_FAILOVER.to_owned(), value.to_owned()),
                None => group.annotations.remove(annotation::PLANNED_FAILOVER),
            };
        });
    }

    /// Deletes the object. If `again` is set, recreates it with that UID and the same name and spec.
    pub fn delete(&mut self, again: Option<ObjectUid>) {
        match again {
            Some(uid) => self.edit(|group| {
                group.uid = uid;
                group.annotations.clear();
                group.status = GroupStatus {
                    active_site: group.status.active_site.clone(),
                    sites: group.status.sites.clone(),
                    ..GroupStatus::default()
                };
            }),
            None => self.api.deleted = true,
        }
    }

    pub(crate) fn write(&mut self, by: Writer, change: impl FnOnce(&mut Group)) {
        self.write_as(by, "", change);
    }

    fn write_as(&mut self, by: Writer, process: &'static str, change: impl FnOnce(&mut Group)) {
        let before = self.api.group.clone();
        let mut next = before.clone();
        change(&mut next);
        if !self.api.commit(next) {
            return;
        }
        let group = self.api.group.clone();
        let run = group.run();
        if before.run() != run {
            self.api.changed_at = self.now;
            if let Some(run) = run {
                self.on_phase_entered(Trigger::Planned(run.phase));
            }
        }
        let emergency = |group: &Group| group.status.emergency.as_ref().map(|run| run.phase);
        if let Some(phase) = emergency(&group).filter(|_| emergency(&before) != emergency(&group)) {
            self.on_phase_entered(Trigger::Emergency(phase));
        }
        let version = self.api.version;
        self.record_event(|| Event::Wrote {
            by,
            version,
            phase: run.map(|run| run.phase),
            revision: run.map_or(0, |run| run.revision.get()),
            annotations: changed_annotations(&before, &group),
        });
        if let Some(record) =
            (group.status.semi_sync.as_ref()).filter(|_| before.status.semi_sync != group.status.semi_sync)
        {
            self.record_event(|| Event::InSyncSet(process, Box::new(record.clone())));
            self.check_in_sync_set();
        }
        if by == Writer::RecordWriter && !process.is_empty() {
            self.check_record(&before, &group, process);
        }
        self.deliver(Body::Changed(Arc::new(group)));
    }

    /// Simulates an unrelated write by another controller.
    fn write_concurrently(&mut self) {
        let version = self.api.version;
        self.edit(|group| {
            group
                .annotations
                .insert("example.org/touched".to_owned(), version.to_string());
        });
    }

    /// Handles a write that reaches the API server.
    pub(crate) fn receive(&mut self, request: Request) {
        let counted = request.by == Writer::RecordWriter && !ApiServer::is_status_fence(&request.change);
        if counted {
            self.fire(&FaultPoint::BeforeWrite);
        }
        if request.overtaken {
            self.write_concurrently();
        }
        let result = self.apply_request(&request).map(Box::new);
        let committed = result.is_ok();
        self.results.insert(request.ticket, Outcome::Request(result));
        if counted && committed {
            self.fire(&FaultPoint::AfterWrite);
        }
    }

    fn apply_request(&mut self, request: &Request) -> Result<Group, StoreError> {
        let current = self.api.read()?;
        let stale = request
            .base
            .as_ref()
            .is_some_and(|base| *base != current.resource_version);
        if stale || current.uid != request.uid {
            let by = request.by;
            self.record_event(|| Event::Conflicted { by });
            return Err(StoreError::Conflict {
                group: current.key.to_string(),
                version: current.resource_version.as_str().to_owned(),
            });
        }
        let forbidden = match &request.change {
            Change::Status(..) => self.api.forbids_status,
            Change::Annotations(_) => self.api.forbids_annotations,
            Change::Sites(_) | Change::Dragonfly(_) => None,
        };
        if let Some(code) = forbidden {
            return Err(StoreError::Refused {
                group: current.key.to_string(),
                code,
                detail: "injected fault".to_owned(),
            });
        }
        let change = request.change.clone();
        self.write_as(request.by, request.process, |group| apply(group, change));
        Ok(self.api.group.clone())
    }
}
