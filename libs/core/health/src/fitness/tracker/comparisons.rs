//! The problems that only a comparison of a replica with its primary reveals.

use bloodraven_group::fitness::skips_changes;
use bloodraven_group::lineage::{Defect, History, SiteData, Standing};
use bloodraven_group::view::{recorded, work};
use bloodraven_group::{restore, site_data};
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::fitness::SiteJob::{Acknowledger, Donor, Replica, Target};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::inspection::CommitActivity;
use bloodraven_types::observation::Channel;
use bloodraven_types::{Group, HolderIdentity, ProblemCode, ServerUuid, SiteName, Timestamp, plugin};

use super::{Sample, Site, Tracker, was_recloned};
use crate::fitness::memory::Subject;
use crate::fitness::tables::{ComparedTables, TableCheck};

impl Site {
    /// An empty server has no earlier data, and is cloned like any other new server.
    pub(super) fn check_restored(&self, group: &Group, name: &SiteName) -> Option<SiteProblem> {
        let (
            restore,
            Sample {
                executed, server_uuid, ..
            },
        ) = (restore::in_effect(group)?, self.sample.as_ref()?);
        let message = match restore.completion_time {
            _ if !restore::has_missed(group, executed) => return None,
            None => "a restore is replacing its data".to_owned(),
            Some(time) if restore::deferred::server(group, name) == Some(*server_uuid) => {
                format!("it gets the data that was restored at {time} from an automatic reclone")
            }
            Some(_) if executed.is_empty() => return None,
            Some(time) => format!(
                "it lacks the data that was restored at {time}; replace its data: {}",
                plugin!(group.key, "reclone", name, "--cold")
            ),
        };
        let problem = SiteProblem::new(
            ProblemCode::NotRestored,
            &[Target, Replica, Acknowledger, Donor],
            message,
        );
        Some(problem.first_seen(restore.start_time))
    }
}

impl Tracker {
    /// Records a comparison of a replica's tables with the primary's.
    pub fn record_tables(&mut self, group: &Group, name: &SiteName, compared: &ComparedTables, now: Timestamp) {
        // A clone drops all tables first.
        if work::active_reclone(group).is_some_and(|run| run.site == *name && run.phase != ReclonePhase::Rejoining) {
            return;
        }
        let is_awaited = |site: &&mut Site| {
            let is_same_replica = |sample: &Sample| {
                sample.server_uuid == compared.server
                    && !sample.is_writable
                    && !restore::has_missed(group, &sample.executed)
                    && !site_data::has_discarded_data(&sample.executed)
            };
            site.tables != TableCheck::Verified && site.sample.as_ref().is_some_and(is_same_replica)
        };
        let Some(site) = self.sites.get_mut(name).filter(is_awaited) else {
            return;
        };
        site.tables = match compared.missing.as_deref() {
            Some([]) => TableCheck::Verified,
            Some(_) | None => TableCheck::Failed,
        };
        if let Some(missing) = &compared.missing {
            site.memory
                .record_missing_tables(Subject { group, site: name, now }, missing);
        }
    }

    /// A replica may have applied a commit that is still in progress on the primary, so those count as assigned.
    pub(super) fn compare_replicas(&mut self, primary: ServerUuid, commits: &CommitActivity) {
        let (Ok(executed), Ok(in_progress)) = (commits.gtid_executed.parse::<GtidSet>(), commits.in_progress.parse())
        else {
            return;
        };
        let assigned = executed.union(&in_progress);
        for site in self.sites.values_mut() {
            let replica = site.sample.as_ref().filter(|sample| sample.server_uuid != primary);
            let ahead = replica.map(|sample| sample.executed.only_from(primary.as_uuid()).subtract(&assigned));
            site.lead.record_comparison(ahead.unwrap_or_default());
        }
    }

    /// The primary's data is the group's, so it is now the other sites that differ.
    pub(super) fn record_incomplete_primary(&mut self, primary: Subject<'_>) {
        for (name, site) in self.sites.iter_mut().filter(|(name, _)| *name != primary.site) {
            site.memory
                .record_incomplete_primary(Subject { site: name, ..primary }, primary.site);
        }
    }

    /// Marks the primary, and the other sites that are affected or whose sets are unknown.
    pub(super) fn record_primary_history_shrank(
        &mut self,
        primary: Subject<'_>,
        is_affected: impl Fn(&Sample) -> bool,
    ) {
        for (name, site) in &mut self.sites {
            if name == primary.site {
                site.memory.record_history_shrank(primary, true);
            } else if site.sample.as_ref().is_none_or(&is_affected) {
                site.memory
                    .record_source_history_shrank(Subject { site: name, ..primary }, primary.site);
            }
        }
    }

    /// Records what a replica's standing in the group's history shows about its data.
    pub(super) fn compare_with_history(&mut self, replica: Subject<'_>) {
        let history = self.primary.as_ref().and_then(|name| {
            let sample = self
                .sites
                .get(name)?
                .sample
                .as_ref()
                .filter(|sample| sample.is_writable)?;
            let primary = HolderIdentity::new(name.clone(), sample.server_uuid);
            Some(History::of_primary(replica.group, primary, &sample.executed))
        });
        let Some(Site {
            sample: Some(sample),
            memory,
            tables,
            ..
        }) = self.sites.get_mut(replica.site)
        else {
            return;
        };
        let data = SiteData {
            server_uuid: sample.server_uuid,
            transactions: &sample.received,
            problems: &[],
        };
        let standing = history.map(|history| history.classify(data));
        // Replaying the binary logs gives a new server every GTID, but not the tables that predate them.
        let awaits_comparison = *tables == TableCheck::Pending
            && self.full_copies.get(replica.site).is_none()
            && !memory.problems.iter().any(skips_changes);
        if !awaits_comparison {
            let is_current = standing == Some(Standing::Current);
            memory.record_progress(recorded::count_transactions(&sample.received), is_current);
        }
        if let Some(Standing::Incomplete(Defect::Skipped(skipped))) = standing
            && !was_recloned(replica.group, replica.site, sample)
        {
            memory.record_skipped(replica, skipped.count());
        }
    }

    /// A primary rejects a replica that has more of the primary's own GTIDs. The rejection reveals a reset that no
    /// process observed.
    pub(super) fn check_rejection(&mut self, replica: Subject<'_>, channels: &[Channel]) {
        let Some(primary) = self.primary.clone().filter(|primary| primary != replica.site) else {
            return;
        };
        let sample = |name: &SiteName| self.sites.get(name).and_then(|site| site.sample.as_ref());
        let (Some(source), Some(own)) = (
            sample(&primary).filter(|sample| sample.is_writable),
            sample(replica.site),
        ) else {
            return;
        };
        let is_rejected = channels.iter().any(|channel| {
            channel.source_uuid == Some(source.server_uuid)
                && channel
                    .io_error
                    .as_deref()
                    .is_some_and(|error| error.contains("has more GTIDs than the"))
        });
        let is_ahead = !source
            .executed
            .contains(&own.received.only_from(source.server_uuid.as_uuid()));
        if is_rejected && is_ahead {
            let (server, primary) = (
                own.server_uuid,
                Subject {
                    site: &primary,
                    ..replica
                },
            );
            self.record_primary_history_shrank(primary, |sample| sample.server_uuid == server);
        }
    }
}
