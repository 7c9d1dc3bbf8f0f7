//! The invariants of a restore.

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::restore::{self, deferred};
use bloodraven_reconcile::repair::reclone::automatic;
use bloodraven_reconcile::restore::record;
use bloodraven_types::enums::EmergencyPhase;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::{Group, SiteName};

use super::Invariant;
use crate::call::Call;
use crate::restore_state::RESTORE_OPERATION;
use crate::server::Server;
use crate::statement::Kind;
use crate::transaction::Transaction;
use crate::world::WorldState;

impl WorldState {
    /// Checks that a restore makes no server writable, and discards no data before it has recorded that.
    pub(super) fn check_restore_statement(&mut self, call: &Call, kind: Kind) {
        let is_recorded = restore::unfinished(self.api.group()).is_some();
        if kind == Kind::OpenForWrites || matches!(kind, Kind::PrepareForClone | Kind::CloneFrom) && !is_recorded {
            self.record_violation(
                Invariant::RestoreReversible,
                format_args!("{} on \"{}\"", kind.text(), call.site),
            );
        }
    }

    /// Checks the writes that take the claim, pass the point of no return, and complete the restore.
    pub(super) fn check_restore_record(&mut self, before: &Group, after: &Group) {
        self.record_rival();
        let holder = claim::holder(before);
        let gives_way = matches!(
            holder,
            Claim::Free
                | Claim::Other {
                    kind: ClaimKind::Emergency | ClaimKind::Restore,
                    ..
                }
        );
        let is_promoting = before
            .status
            .emergency
            .as_deref()
            .is_some_and(|run| run.phase == EmergencyPhase::Promoting);
        if before.status.claim != after.status.claim && (!gives_way || is_promoting) {
            self.record_violation(
                Invariant::OneClaim,
                format_args!("a restore took the claim from {holder:?}"),
            );
        }
        let backup = self.restore.backup.as_ref().map(|backup| backup.contents);
        let is_completion = restore::unfinished(before).is_some() && restore::unfinished(after).is_none();
        let mut restored = record::participants(after).filter(|site| deferred::server(after, &site.name).is_none());
        if is_completion && restored.any(|site| self.servers.get(&site.name).map(|server| server.contents) != backup) {
            self.record_violation(
                Invariant::RestoredData,
                "a restored site does not have the backup's contents",
            );
        }
        if restore::unfinished(before).is_some() || restore::unfinished(after).is_none() {
            return;
        }
        // A paused site keeps its data.
        let (acknowledged, servers) = (std::mem::take(&mut self.history.acknowledged), self.participants());
        let lost = acknowledged
            .iter()
            .filter(|write| !write.is_exempt)
            .map(|write| write.transaction)
            .find(|write| {
                servers.iter().any(|server| server.has_executed(*write))
                    && !self
                        .restore
                        .archived
                        .contains_gtid(write.origin.as_uuid(), None, write.number)
            });
        self.restore.discarded = servers.iter().fold(self.restore.discarded.clone(), |all, server| {
            all.union(&server.executed)
        });
        if let Some(lost) = lost {
            self.record_violation(
                Invariant::RestoreReversible,
                format_args!("acknowledged {lost:?} is not archived"),
            );
        }
    }

    /// Checks a commit that was acknowledged to a client.
    pub(crate) fn check_restored_write(&mut self, site: &SiteName, write: Transaction) {
        let group = self.api.group();
        if group.status.restore.is_none() || self.is_excused(site) {
            return;
        }
        let fault = if restore::unfinished(group).is_some() {
            "during the restore"
        } else if !self.servers.get(site).is_some_and(|server| self.is_restored(server)) {
            "on the old data"
        } else if self
            .restore
            .discarded
            .contains_gtid(write.origin.as_uuid(), None, write.number)
        {
            "with a discarded GTID"
        } else {
            return;
        };
        self.record_violation(
            Invariant::RestoredData,
            format_args!("\"{site}\" acknowledged {write:?} {fault}"),
        );
    }

    /// Checks that the restore has ended, and has replaced the data of all sites or of none.
    pub(crate) fn check_restore_end(&mut self, must_succeed: bool) {
        let (group, result) = (self.api.group(), self.restore.result.clone());
        let is_in_service = |server: &Server| {
            server.accepts_writes()
                || server
                    .channels
                    .iter()
                    .any(|channel| channel.is_receiving(self.now()) && channel.sql_started)
        };
        let has_succeeded = result == Some(Ok(()));
        // A pause can keep a reclone from beginning, for example by leaving the primary without an acknowledger.
        let is_held_up = |server: &Server| {
            self.participants().len() < group.spec.sites.len()
                && automatic::next_request(group, "").is_none()
                && deferred::awaits_reclone(group, &server.site)
        };
        if restore::is_replacing_data(group) || group.annotation(RESTORE_OPERATION).is_some() {
            self.record_violation(Invariant::Completion, "the restore has not ended");
        } else if (has_succeeded || group.status.restore.is_some())
            && !self
                .participants()
                .into_iter()
                .all(|server| self.is_restored(server) || is_held_up(server))
        {
            self.record_violation(Invariant::RestoredData, "a site that is not paused has the old data");
        } else if must_succeed && !(has_succeeded && self.participants().into_iter().all(is_in_service)) {
            self.record_violation(
                Invariant::Progress,
                format_args!("not every site is restored and in service: {result:?}"),
            );
        }
    }

    fn participants(&self) -> Vec<&Server> {
        record::participants(self.api.group())
            .filter_map(|site| self.servers.get(&site.name))
            .collect()
    }

    fn is_restored(&self, server: &Server) -> bool {
        let restore = self.api.group().status.restore.as_deref();
        restore.is_some_and(|restore| server.executed.contains_gtid(restore.marker.as_uuid(), None, 1))
    }
}
