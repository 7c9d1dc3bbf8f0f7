//! Injects disturbances into the world and reverts them.

use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_types::emergency::{LeaseSight, PrimaryLost};
use bloodraven_types::enums::EmergencyCause;
use bloodraven_types::group::{ClaimKind, ClaimStatus, FailoverRecord};
use bloodraven_types::hold::DeploymentHold;
use bloodraven_types::observation::GtidMode;
use bloodraven_types::{
    ConfigDuration, Epoch, Fact, Group, ObjectUid, ResourceVersion, Revision, RunId, RunRef, ServerUuid, SiteName,
    SiteRole, annotation,
};
use uuid::Uuid;

use crate::bus::Body;
use crate::disturbance::{ApiFault, CacheFault, DisturbanceKind, ObjectChange, ProcessFault, ServerFault};
use crate::fixture::{SOURCE, sidecar_spec, uuid_of};
use crate::journal::Event;
use crate::mysqld::MAX_CONNECTIONS;
use crate::network::Node;
use crate::process_names::sidecar_of;
use crate::server::{Application, Link, Replica, Server};
use crate::statement::Rule;
use crate::world::WorldState;

/// The error that a failed applier reports.
const APPLIER_ERROR: &str = "Error 1062: duplicate entry";
/// A claim holder that is not one of the deployment's processes.
const RIVAL: &str = "rival";
/// Replication lag after a lag disturbance ends.
const NORMAL_LAG: Duration = Duration::from_millis(20);

impl WorldState {
    /// Injects a disturbance.
    pub(crate) fn disturb(&mut self, what: &DisturbanceKind) {
        self.record_event(|| Event::ScriptedFault(what.to_string()));
        match what {
            DisturbanceKind::Process(process, ProcessFault::Crashed(awaits)) => self.crash_process(process, *awaits),
            DisturbanceKind::Process(process, ProcessFault::Stopped(length)) => self.freeze_process(process, *length),
            DisturbanceKind::Process(process, ProcessFault::Missing(length)) => self.remove_process(process, *length),
            DisturbanceKind::Process(process, ProcessFault::TakenOver(length)) => {
                self.replace_process(process, *length)
            }
            DisturbanceKind::Process(process, ProcessFault::CertificateExpired(length)) => {
                let until = self.now() + *length;
                self.certificate_rejected_until.insert(process, until);
            }
            DisturbanceKind::Process(process, ProcessFault::ClockStepped(by)) => self.step_clock(process, *by),
            DisturbanceKind::Cut(from, to, _) => self.network.cut(from.clone(), to.clone()),
            DisturbanceKind::BusWiped => self.bus.wipe(),
            DisturbanceKind::FalseLossReport => self.report_false_loss(self.api.group().epoch()),
            DisturbanceKind::StaleLossReport => self.report_false_loss(Epoch::default()),
            DisturbanceKind::NextRound => {}
            DisturbanceKind::Api(what) => self.disturb_api(what),
            DisturbanceKind::Server(site, what) => self.disturb_server(site, what),
            DisturbanceKind::Object(what) => self.disturb_object(what),
            DisturbanceKind::Cache(site, what) => self.disturb_cache(site, what),
        }
    }

    fn disturb_api(&mut self, what: &ApiFault) {
        match what {
            ApiFault::Write(after, fault) => {
                let number = self.api.writes() + after;
                self.api.faults.insert(number, *fault);
            }
            ApiFault::Unresponsive(_) => self.api.is_reachable = false,
            ApiFault::StatusForbidden(code, _) => self.api.forbids_status = Some(*code),
            ApiFault::AnnotationsForbidden(code, _) => self.api.forbids_annotations = Some(*code),
            ApiFault::LeaseForbidden(code, _) => self.api.forbids_lease = Some(*code),
            ApiFault::LeaseLate(late, _) => self.api.lease_late = *late,
            ApiFault::LabelsFail(_) => self.published.labels_fail = true,
            ApiFault::DnsFails(_) => self.published.dns_fails = true,
        }
    }

    fn disturb_server(&mut self, site: &'static str, what: &ServerFault) {
        match what {
            ServerFault::Statements {
                kind,
                skip,
                times,
                fault,
            } => self.rules.push(Rule {
                site: SiteName::new(site),
                kind: *kind,
                skip: *skip,
                times: *times,
                fault: fault.clone(),
            }),
            ServerFault::Hung(_) => self.change(site, |server| server.link = Link::Unresponsive),
            ServerFault::Frozen(_) => {
                self.freeze(site);
            }
            ServerFault::Down(_) => {
                self.restart_server(site);
                self.change(site, |server| server.link = Link::Refusing);
            }
            ServerFault::NodeLost(length) => {
                self.restart_server(site);
                self.change(site, |server| {
                    (server.link, server.is_node_lost) = (Link::Refusing, true)
                });
                self.remove_process(sidecar_of(&SiteName::new(site)), *length);
            }
            ServerFault::SlowLink(interval, _) => self.change(site, |server| server.receive_interval = *interval),
            ServerFault::SlowDisk(time, _) => self.change(site, |server| server.flush_time = *time),
            ServerFault::Restarted => self.restart_server(site),
            ServerFault::Replaced => {
                self.mark_disturbed(site);
                self.record_rival();
                self.change(site, |server| server.replace(different_uuid(uuid_of(site))));
            }
            ServerFault::Errant => {
                self.mark_disturbed(site);
                self.commit(site);
            }
            ServerFault::Garbled(_) => {
                self.mark_disturbed(site);
                self.change(site, |server| server.gtid_set_override = Some("mysqlsh:1".to_owned()));
            }
            ServerFault::Lag(lag, _) => self.change_channels(site, |channel| channel.lag = *lag),
            ServerFault::ApplierError(_) => {
                self.change_channels(site, |channel| channel.sql_error = Some(APPLIER_ERROR.to_owned()));
            }
            ServerFault::ReplicaStopped(_) => self.change_channels(site, Replica::stop),
            ServerFault::Busy(work, length) => drop(self.begin_work(site, *work, *length)),
            ServerFault::XaBegun => self.begin_xa(site),
            ServerFault::XaPrepared => {
                let now = self.now();
                self.change(site, |server| server.prepare_xa(now));
            }
            ServerFault::XaCommitted => self.commit_xa(&SiteName::new(site)),
            ServerFault::Sessions(number, killable) => {
                self.change(site, |server| add_sessions(server, *number, *killable));
            }
            ServerFault::Full(_) => self.change(site, |server| server.mysqld.exhaust_connections()),
            ServerFault::WithoutGtids(_) => self.change(site, |server| server.gtid_mode = GtidMode::OffPermissive),
            ServerFault::MadeWritableManually => self.make_writable_manually(site),
            ServerFault::FencedManually => self.fence_manually(site),
        }
    }

    /// Publishes a false report that the primary is lost, as any bus client could.
    fn report_false_loss(&mut self, epoch: Epoch) {
        let group = self.api.group();
        let about = RunRef {
            group: group.key.clone(),
            uid: group.uid.clone(),
            run_id: RunId::new(Uuid::from_u128(u128::from(self.now().as_secs()))),
            revision: Revision::default(),
            epoch,
        };
        let lost = PrimaryLost {
            cause: EmergencyCause::PrimaryUnreachable,
            source: group.status.active_site.clone(),
            source_server_uuid: None,
            source_gtid_set: None,
            lease: LeaseSight::Lapsed,
            detail: "a false report".to_owned(),
            commits_blocked: false,
            last_working_unix_milliseconds: None,
        };
        self.deliver(Body::Fact(about, Fact::PrimaryLost(lost)));
    }

    fn disturb_object(&mut self, what: &ObjectChange) {
        match what {
            ObjectChange::Request(value) => self.annotate(Some(value)),
            ObjectChange::Cancel => self.annotate(None),
            ObjectChange::Demoted(site, _) => {
                // The topology manager fences a demoted site that accepts writes.
                self.mark_disturbed(site);
                self.edit(|group| set_role(group, site, SiteRole::DisasterRecovery));
            }
            ObjectChange::Promotable(site) => self.edit(|group| set_role(group, site, SiteRole::PrimaryCandidate)),
            ObjectChange::Removed(site) => {
                // The CRD rejects removing a writable site, because no controller would manage it afterwards. For all
                // other sites, simulate a CRD without that rule.
                let server = self.servers.get(&SiteName::new(*site));
                if server.is_some_and(Server::accepts_writes) {
                    return;
                }
                self.record_rival();
                self.edit(|group| {
                    group.spec.sites.retain(|one| one.name.as_str() != *site);
                    group.status.sites.retain(|one| one.name != *site);
                });
            }
            ObjectChange::Recreated => {
                let uid = ObjectUid::new(format!("uid-{}", self.api.group().resource_version.as_str()));
                self.record_rival();
                self.delete(Some(uid));
            }
            ObjectChange::Claimed(kind, _) => self.claim_as_rival(*kind),
            ObjectChange::FailedOver(site) => self.fail_over_as_rival(site),
            ObjectChange::Held(_) => {
                let hold = deployment_hold(self.api.group(), "1");
                self.api.holds.push(hold);
            }
            ObjectChange::Paused(site) => self.edit(|group| {
                group
                    .annotations
                    .entry(annotation::PAUSED_SITES.to_owned())
                    .or_insert_with(|| (*site).to_owned());
            }),
            ObjectChange::Terminating(site, _) => self.edit(|group| {
                (group.annotations).insert(annotation::TERMINATING_SITES.to_owned(), (*site).to_owned());
            }),
            ObjectChange::Restore => self.request_restore(),
            ObjectChange::RestoreCancelled => self.cancel_restore(),
            ObjectChange::HoldAcknowledged => self.acknowledge_hold(),
            ObjectChange::LeaseTimeout(seconds) => {
                self.edit(|group| group.spec.sidecar = sidecar_spec(*seconds, group.spec.sidecar.failsafe));
            }
        }
    }

    /// Reverts a temporary disturbance.
    pub(crate) fn revert_disturbance(&mut self, what: &DisturbanceKind) {
        self.record_event(|| Event::ScriptedFault(format!("over: {what}")));
        match what {
            DisturbanceKind::Process(..)
            | DisturbanceKind::BusWiped
            | DisturbanceKind::FalseLossReport
            | DisturbanceKind::StaleLossReport
            | DisturbanceKind::NextRound => {}
            DisturbanceKind::Cut(from, to, _) => {
                self.network.restore(from.clone(), to.clone());
                for node in [from, to] {
                    if let Node::Site(site) = node {
                        self.mark_reachable(site);
                    }
                }
                self.bus.wake_all();
                self.next_arrival = Duration::ZERO;
            }
            DisturbanceKind::Api(what) => match what {
                ApiFault::Write(..) => {}
                ApiFault::Unresponsive(_) => self.api.is_reachable = true,
                ApiFault::StatusForbidden(..) => self.api.forbids_status = None,
                ApiFault::AnnotationsForbidden(..) => self.api.forbids_annotations = None,
                ApiFault::LeaseForbidden(..) => self.api.forbids_lease = None,
                ApiFault::LeaseLate(..) => self.api.lease_late = Duration::ZERO,
                ApiFault::LabelsFail(_) => self.published.labels_fail = false,
                ApiFault::DnsFails(_) => self.published.dns_fails = false,
            },
            DisturbanceKind::Server(site, what) => self.revert_server_fault(site, what),
            DisturbanceKind::Cache(site, CacheFault::BackAsConfigured(_)) => {
                self.caches().restart_as_configured(site, SOURCE, self.now())
            }
            DisturbanceKind::Cache(site, _) => self.end_cache_fault(site),
            DisturbanceKind::Object(what) => match what {
                ObjectChange::Demoted(site, _) => self.edit(|group| set_role(group, site, SiteRole::PrimaryCandidate)),
                ObjectChange::Claimed(..) => self.release_rival(),
                ObjectChange::Held(_) => self.api.holds.clear(),
                ObjectChange::Terminating(..) => {
                    self.edit(|group| drop(group.annotations.remove(annotation::TERMINATING_SITES)));
                }
                ObjectChange::Request(_)
                | ObjectChange::Cancel
                | ObjectChange::Removed(_)
                | ObjectChange::Promotable(_)
                | ObjectChange::Recreated
                | ObjectChange::FailedOver(_)
                | ObjectChange::LeaseTimeout(_)
                | ObjectChange::Paused(_)
                | ObjectChange::Restore
                | ObjectChange::RestoreCancelled
                | ObjectChange::HoldAcknowledged => {}
            },
        }
    }

    fn revert_server_fault(&mut self, site: &'static str, what: &ServerFault) {
        let now = self.now();
        match what {
            ServerFault::Frozen(_) => {
                self.mark_reachable(&SiteName::new(site));
                self.thaw(site);
            }
            ServerFault::Hung(_) | ServerFault::Down(_) | ServerFault::NodeLost(_) => {
                self.mark_reachable(&SiteName::new(site));
                self.change(site, |server| (server.link, server.is_node_lost) = (Link::Up, false));
            }
            ServerFault::SlowLink(..) => self.change(site, |server| server.receive_interval = Duration::ZERO),
            ServerFault::SlowDisk(..) => self.change(site, |server| server.flush_time = Duration::ZERO),
            ServerFault::Garbled(_) => self.change(site, |server| server.gtid_set_override = None),
            ServerFault::Lag(..) => self.change_channels(site, |channel| channel.lag = NORMAL_LAG),
            ServerFault::ApplierError(_) => self.change_channels(site, |channel| channel.sql_error = None),
            ServerFault::ReplicaStopped(_) => self.change(site, |server| _ = server.start_replica(now)),
            ServerFault::Busy(work, _) => self.change(site, |server| server.kill_work(*work)),
            ServerFault::Full(_) => self.change(site, |server| server.mysqld.max_connections = MAX_CONNECTIONS),
            ServerFault::WithoutGtids(_) => {
                self.change(site, |server| server.gtid_mode = GtidMode::On);
                // The administrator who enables GTIDs is responsible for earlier rows.
                self.history.acknowledged.retain(|one| one.transaction.has_gtid);
            }
            ServerFault::Statements { .. }
            | ServerFault::Restarted
            | ServerFault::Replaced
            | ServerFault::Errant
            | ServerFault::Sessions(..)
            | ServerFault::XaBegun
            | ServerFault::XaPrepared
            | ServerFault::XaCommitted
            | ServerFault::MadeWritableManually
            | ServerFault::FencedManually => {}
        }
    }

    fn change_channels(&mut self, site: &str, change: impl FnMut(&mut Replica)) {
        self.change(site, |server| server.channels.iter_mut().for_each(change));
    }

    fn claim_as_rival(&mut self, kind: ClaimKind) {
        if claim::holder(self.api.group()) != Claim::Free {
            return;
        }
        self.record_rival();
        let since = self.wall_clock_of("").whole_seconds();
        self.edit(|group| {
            group.status.claim = Some(ClaimStatus {
                epoch: group.epoch().next(),
                kind: Some(kind),
                holder: Some(RIVAL.to_owned()),
                since: Some(since),
                ..ClaimStatus::default()
            });
        });
    }

    fn release_rival(&mut self) {
        self.edit(|group| {
            if let Some(claim) = &mut group.status.claim
                && claim.holder.as_deref() == Some(RIVAL)
            {
                *claim = ClaimStatus {
                    epoch: claim.epoch,
                    ..ClaimStatus::default()
                };
            }
        });
    }

    fn fail_over_as_rival(&mut self, site: &str) {
        self.record_rival();
        let time = self.wall_clock_of("").whole_seconds();
        let target = SiteName::new(site);
        self.edit(|group| {
            group.status.last_failover = Some(FailoverRecord {
                time,
                target,
                promotion_gtid_executed: None,
                last_replica_session: None,
            });
        });
    }

    /// Acknowledges the current hold, if any, as an administrator would.
    pub(crate) fn acknowledge_hold(&mut self) {
        let Some(hold) = &self.api.group().status.planned_failover_hold else {
            return;
        };
        let run_id = hold.run_id.to_string();
        self.edit(|group| {
            group
                .annotations
                .insert(annotation::ACKNOWLEDGE_HOLD.to_owned(), run_id);
        });
    }

    /// Clears all active faults and cancels the scheduled ones.
    pub(crate) fn clear_all_faults(&mut self) {
        self.record_event(|| Event::ScriptedFault("all faults are cleared".to_owned()));
        self.cancel_disturbances();
        self.network.restore_all();
        self.rules.clear();
        self.certificate_rejected_until.clear();
        self.lingering = 0;
        self.has_stale_planners = false;
        self.api.is_reachable = true;
        self.api.failure_per_mille = 0;
        self.api.faults.clear();
        self.api.forbids_status = None;
        self.api.forbids_annotations = None;
        self.api.forbids_lease = None;
        self.api.lease_late = Duration::ZERO;
        self.published.labels_fail = false;
        self.published.dns_fails = false;
        self.bus.faults.lost = 0;
        self.bus.faults.duplicate_per_mille = 0;
        self.bus.faults.delay = Duration::from_micros(200)..=Duration::from_micros(800);
        let sites: Vec<SiteName> = self.servers.keys().cloned().collect();
        for site in sites {
            self.change(site.as_str(), |server| {
                server.link = Link::Up;
                server.gtid_set_override = None;
                server.kill_all_work();
                server.mysqld.max_connections = MAX_CONNECTIONS;
            });
            self.thaw(site.as_str());
            self.change_channels(site.as_str(), |channel| {
                channel.sql_error = None;
                channel.io_error.take_if(|_| !channel.connects_once);
            });
        }
        self.clear_cache_faults();
        self.release_rival();
        self.release_processes();
        self.bus.wake_all();
    }
}

/// Builds a deployment hold on the group with the given Lease version.
pub fn deployment_hold(group: &Group, version: &str) -> DeploymentHold {
    DeploymentHold {
        name: "hold.deploy.web.orders".to_owned(),
        uid: ObjectUid::new("lease-1"),
        resource_version: ResourceVersion::new(version),
        group: group.key.clone(),
        group_uid: Some(group.uid.clone()),
        operation: "deploy".to_owned(),
        instance: "web".to_owned(),
        holder: "ci".to_owned(),
        duration: ConfigDuration::seconds(30),
        topology_generation: 0,
        since: None,
    }
}

fn different_uuid(uuid: ServerUuid) -> ServerUuid {
    ServerUuid::new(Uuid::from_u128(uuid.as_uuid().as_u128() ^ (1 << 100)))
}

fn add_sessions(server: &mut Server, number: u64, killable: bool) {
    let sessions = (0..number).map(|id| Application::new(1_000 + id, killable));
    server.applications.extend(sessions);
}

fn set_role(group: &mut Group, site: &str, role: SiteRole) {
    for one in &mut group.spec.sites {
        if one.name.as_str() == site {
            one.role = role;
        }
    }
}
