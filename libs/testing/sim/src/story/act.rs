//! Injects disturbances into the world and reverts them.

use std::time::Duration;

use bloodraven_failover::ownership::claim::{self, Claim};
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

use super::disturbance::{OnApi, OnCache, OnObject, OnProcess, OnServer, What};
use crate::bus::Body;
use crate::journal::Event;
use crate::mysqld::MAX_CONNECTIONS;
use crate::network::Node;
use crate::server::{Application, Link, Replica, Server};
use crate::setting::{SOURCE, sidecar_spec, uuid_of};
use crate::statement::Rule;
use crate::world::WorldState;

/// The error that a failed applier reports.
const APPLIER_ERROR: &str = "Error 1062: duplicate entry";
/// A claim holder that is not one of the deployment's processes.
const RIVAL: &str = "rival";
/// Replication lag after a lag disturbance ends.
const USUAL_LAG: Duration = Duration::from_millis(20);

impl WorldState {
    /// Injects a disturbance.
    pub(crate) fn disturb(&mut self, what: &What) {
        self.note(|| Event::Happened(what.to_string()));
        match what {
            What::Process(process, OnProcess::Ended(awaits)) => self.end_process(process, *awaits),
            What::Process(process, OnProcess::Stopped(length)) => self.stop_process(process, *length),
            What::Process(process, OnProcess::Missing(length)) => self.remove_process(process, *length),
            What::Process(process, OnProcess::TakenOver(length)) => self.replace_process(process, *length),
            What::Process(process, OnProcess::CertificateEnded(length)) => {
                let until = self.now() + *length;
                self.uncertified.insert(process, until);
            }
            What::Process(process, OnProcess::ClockStepped(by)) => self.step_clock(process, *by),
            What::Cut(from, to, _) => self.network.cut(from.clone(), to.clone()),
            What::BusWiped => self.post.wipe(),
            What::UntrueLoss => self.report_false_loss(self.api.group().epoch()),
            What::OldLoss => self.report_false_loss(Epoch::default()),
            What::Api(what) => self.disturb_api(what),
            What::Server(site, what) => self.disturb_server(site, what),
            What::Object(what) => self.disturb_object(what),
            What::Cache(site, what) => self.disturb_cache(site, what),
        }
    }

    fn disturb_api(&mut self, what: &OnApi) {
        match what {
            OnApi::Write(after, fault) => {
                let number = self.api.writes() + after;
                self.api.faults.insert(number, *fault);
            }
            OnApi::Silent(_) => self.api.answers = false,
            OnApi::StatusForbidden(code, _) => self.api.forbids_status = Some(*code),
            OnApi::AnnotationsForbidden(code, _) => self.api.forbids_annotations = Some(*code),
            OnApi::LeaseForbidden(code, _) => self.api.forbids_lease = Some(*code),
            OnApi::LeaseLate(late, _) => self.api.lease_late = *late,
            OnApi::LabelsFail(_) => self.published.labels_fail = true,
            OnApi::DnsFails(_) => self.published.dns_fails = true,
        }
    }

    fn disturb_server(&mut self, site: &'static str, what: &OnServer) {
        match what {
            OnServer::Statements {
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
            OnServer::Hung(_) => self.change(site, |server| server.link = Link::Silent),
            OnServer::Frozen(_) => {
                self.freeze(site);
            }
            OnServer::Down(_) => {
                self.restart_server(site);
                self.change(site, |server| server.link = Link::Refusing);
            }
            OnServer::Restarted => self.restart_server(site),
            OnServer::Replaced => {
                self.mark_disturbed(site);
                self.record_rival();
                self.change(site, |server| server.replace(another(uuid_of(site))));
            }
            OnServer::Errant => {
                self.mark_disturbed(site);
                self.commit(site);
            }
            OnServer::Garbled(_) => {
                self.mark_disturbed(site);
                self.change(site, |server| server.told_set = Some("mysqlsh:1".to_owned()));
            }
            OnServer::Lag(lag, _) => self.channels(site, |channel| channel.lag = *lag),
            OnServer::ApplierError(_) => {
                self.channels(site, |channel| channel.sql_error = Some(APPLIER_ERROR.to_owned()));
            }
            OnServer::ReplicaStopped(_) => self.channels(site, Replica::stop),
            OnServer::Busy(work, length) => drop(self.begin_work(site, *work, *length)),
            OnServer::XaBegun => self.begin_xa(site),
            OnServer::XaPrepared => {
                let now = self.now();
                self.change(site, |server| server.prepare_xa(now));
            }
            OnServer::XaCommitted => self.commit_xa(&SiteName::new(site)),
            OnServer::Sessions(number, killable) => {
                self.change(site, |server| add_sessions(server, *number, *killable));
            }
            OnServer::Full(_) => self.change(site, |server| server.mysqld.fill_up()),
            OnServer::WithoutGtids(_) => self.change(site, |server| server.gtid_mode = GtidMode::OffPermissive),
            OnServer::OpenedByHand => self.open_by_hand(site),
            OnServer::FencedByHand => self.fence_by_hand(site),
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
        };
        self.deliver(Body::Fact(about, Fact::PrimaryLost(lost)));
    }

    fn disturb_object(&mut self, what: &OnObject) {
        match what {
            OnObject::Request(value) => self.annotate(Some(value)),
            OnObject::Cancel => self.annotate(None),
            OnObject::Demoted(site, _) => {
                // The topology manager fences a demoted site that accepts writes.
                self.mark_disturbed(site);
                self.edit(|group| set_role(group, site, SiteRole::DisasterRecovery));
            }
            OnObject::Promotable(site) => self.edit(|group| set_role(group, site, SiteRole::PrimaryCandidate)),
            OnObject::Removed(site) => {
                // The CRD rejects removing a writable site, because no controller would manage it afterwards. For all
                // other sites, simulate a CRD without that rule.
                let server = self.servers.get(&SiteName::new(*site));
                if server.is_some_and(Server::serves_writes) {
                    return;
                }
                self.record_rival();
                self.edit(|group| {
                    group.spec.sites.retain(|one| one.name.as_str() != *site);
                    group.status.sites.retain(|one| one.name != *site);
                });
            }
            OnObject::Recreated => {
                let uid = ObjectUid::new(format!("uid-{}", self.api.group().resource_version.as_str()));
                self.record_rival();
                self.delete(Some(uid));
            }
            OnObject::Claimed(kind, _) => self.claim_as_rival(*kind),
            OnObject::FailedOver(site) => self.fail_over_as_rival(site),
            OnObject::Held(_) => {
                let hold = deployment_hold(self.api.group(), "1");
                self.api.holds.push(hold);
            }
            OnObject::HoldAcknowledged => self.acknowledge_hold(),
            OnObject::LeaseTimeout(seconds) => {
                self.edit(|group| group.spec.sidecar = sidecar_spec(*seconds, group.spec.sidecar.failsafe));
            }
        }
    }

    /// Reverts a temporary disturbance.
    pub(crate) fn revert_disturbance(&mut self, what: &What) {
        self.note(|| Event::Happened(format!("over: {what}")));
        match what {
            What::Process(..) | What::BusWiped | What::UntrueLoss | What::OldLoss => {}
            What::Cut(from, to, _) => {
                self.network.mend(from.clone(), to.clone());
                for node in [from, to] {
                    if let Node::Site(site) = node {
                        self.mark_reachable(site);
                    }
                }
                self.post.wake_all();
                self.next_arrival = Duration::ZERO;
            }
            What::Api(what) => match what {
                OnApi::Write(..) => {}
                OnApi::Silent(_) => self.api.answers = true,
                OnApi::StatusForbidden(..) => self.api.forbids_status = None,
                OnApi::AnnotationsForbidden(..) => self.api.forbids_annotations = None,
                OnApi::LeaseForbidden(..) => self.api.forbids_lease = None,
                OnApi::LeaseLate(..) => self.api.lease_late = Duration::ZERO,
                OnApi::LabelsFail(_) => self.published.labels_fail = false,
                OnApi::DnsFails(_) => self.published.dns_fails = false,
            },
            What::Server(site, what) => self.settle_server(site, what),
            What::Cache(site, OnCache::BackAsConfigured(_)) => {
                self.caches().come_back_as_configured(site, SOURCE, self.now())
            }
            What::Cache(site, _) => self.settle_cache(site),
            What::Object(what) => match what {
                OnObject::Demoted(site, _) => self.edit(|group| set_role(group, site, SiteRole::PrimaryCandidate)),
                OnObject::Claimed(..) => self.release_rival(),
                OnObject::Held(_) => self.api.holds.clear(),
                OnObject::Request(_)
                | OnObject::Cancel
                | OnObject::Removed(_)
                | OnObject::Promotable(_)
                | OnObject::Recreated
                | OnObject::FailedOver(_)
                | OnObject::LeaseTimeout(_)
                | OnObject::HoldAcknowledged => {}
            },
        }
    }

    fn settle_server(&mut self, site: &'static str, what: &OnServer) {
        let now = self.now();
        match what {
            OnServer::Frozen(_) => {
                self.mark_reachable(&SiteName::new(site));
                self.thaw(site);
            }
            OnServer::Hung(_) | OnServer::Down(_) => {
                self.mark_reachable(&SiteName::new(site));
                self.change(site, |server| server.link = Link::Up);
            }
            OnServer::Garbled(_) => self.change(site, |server| server.told_set = None),
            OnServer::Lag(..) => self.channels(site, |channel| channel.lag = USUAL_LAG),
            OnServer::ApplierError(_) => self.channels(site, |channel| channel.sql_error = None),
            OnServer::ReplicaStopped(_) => self.channels(site, |channel| channel.start(now)),
            OnServer::Busy(work, _) => self.change(site, |server| server.end_work(*work)),
            OnServer::Full(_) => self.change(site, |server| server.mysqld.max_connections = MAX_CONNECTIONS),
            OnServer::WithoutGtids(_) => {
                self.change(site, |server| server.gtid_mode = GtidMode::On);
                // The administrator who enables GTIDs is responsible for earlier rows.
                self.witness.acknowledged.retain(|one| one.transaction.has_gtid);
            }
            OnServer::Statements { .. }
            | OnServer::Restarted
            | OnServer::Replaced
            | OnServer::Errant
            | OnServer::Sessions(..)
            | OnServer::XaBegun
            | OnServer::XaPrepared
            | OnServer::XaCommitted
            | OnServer::OpenedByHand
            | OnServer::FencedByHand => {}
        }
    }

    fn channels(&mut self, site: &str, change: impl FnMut(&mut Replica)) {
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
    pub(crate) fn heal(&mut self) {
        self.note(|| Event::Happened("all faults are cleared".to_owned()));
        self.cancel_disturbances();
        self.network.mend_all();
        self.rules.clear();
        self.uncertified.clear();
        self.lingering = 0;
        self.api.answers = true;
        self.api.misfortune = 0;
        self.api.faults.clear();
        self.api.forbids_status = None;
        self.api.forbids_annotations = None;
        self.api.forbids_lease = None;
        self.api.lease_late = Duration::ZERO;
        self.published.labels_fail = false;
        self.published.dns_fails = false;
        self.post.faults.lost = 0;
        self.post.faults.doubled = 0;
        self.post.faults.delay = Duration::from_micros(200)..=Duration::from_micros(800);
        let sites: Vec<SiteName> = self.servers.keys().cloned().collect();
        for site in sites {
            self.change(site.as_str(), |server| {
                server.link = Link::Up;
                server.told_set = None;
                server.end_all_work();
                server.mysqld.max_connections = MAX_CONNECTIONS;
            });
            self.thaw(site.as_str());
            self.channels(site.as_str(), |channel| {
                channel.sql_error = None;
                channel.io_error = None;
            });
        }
        self.heal_caches();
        self.release_rival();
        self.release_processes();
        self.post.wake_all();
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

fn another(uuid: ServerUuid) -> ServerUuid {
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
