//! The problems of one site that outlast their cause. They are kept in the status, so a new topology manager continues
//! with them.

use std::time::Duration;

use bloodraven_group::fitness::suspect_data::{self, incomplete_clone_problem};
use bloodraven_group::fitness::{annotations, can_be_accepted, has_problem, is_persistent, skips_changes};
use bloodraven_group::lineage::tombstones;
use bloodraven_group::names::format_name_list;
use bloodraven_group::primary;
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::ReclonePhase;
use bloodraven_types::fitness::SiteJob::{self, Acknowledger, Donor, Replica, Source, Target};
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, ProblemCode, ServerUuid, SiteName, Timestamp, plugin};

/// The remembered problems of one site.
#[derive(Clone, Debug, Default)]
pub(super) struct ProblemHistory {
    /// Settings that skip changes, and the problems for which [`can_be_accepted`] holds.
    pub(super) problems: Vec<SiteProblem>,
    /// How many transactions the server had executed when its settings were last read; 0 if they never were.
    inspected_count: u64,
}

/// The site being assessed, and the current time.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub(super) group: &'a Group,
    pub(super) site: &'a SiteName,
    pub(super) now: Timestamp,
}

impl ProblemHistory {
    pub(super) fn from_status(recorded: &[SiteProblem]) -> Self {
        let kept = recorded.iter().filter(|problem| {
            can_be_accepted(problem) || skips_changes(problem) || problem.code == ProblemCode::WrittenAfterFence
        });
        Self {
            problems: kept.cloned().collect(),
            inspected_count: 0,
        }
    }

    /// Records the problems found in the settings of a server that has executed `count` transactions.
    pub(super) fn record_inspection(
        &mut self,
        subject: Subject<'_>,
        live: &[SiteProblem],
        count: u64,
        is_writable: bool,
    ) {
        let (settings, remembered): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.problems).into_iter().partition(skips_changes);
        self.problems = remembered;
        for removed in settings.iter().filter(|before| !has_problem(live, &before.code)) {
            // A write that the primary does not log gets no GTID, so the count does not show it.
            if removed.prevents(Source) || removed.transaction_count.is_some_and(|before| before != count) {
                self.remember(subject, data_may_differ_problem(subject, removed), removed.since);
            }
        }
        for problem in live.iter().filter(|problem| skips_changes(problem)) {
            let before = settings.iter().find(|before| before.code == problem.code);
            let mut problem = problem.clone().first_seen(
                before
                    .and_then(|before| before.since)
                    .unwrap_or_else(|| subject.new_problem_time()),
            );
            // A demotion does not give the other sites the changes that this one kept out of its binary log.
            if let Some(before) = before.filter(|before| before.prevents(Source)) {
                problem.unfit_for.clone_from(&before.unfit_for);
            }
            // A primary applies nothing, so its replication filters have no effect until it is a replica.
            let has_effect =
                !(is_writable && subject.is_recorded_primary()) || problem.code == ProblemCode::BinlogFilter;
            let count_before = before
                .and_then(|before| before.transaction_count)
                .unwrap_or(self.inspected_count);
            problem.transaction_count = has_effect.then_some(count_before);
            self.problems.push(problem);
        }
        self.inspected_count = count;
    }

    /// Records that the server's own history shrank. A writable server is the reference for the data, so its replicas
    /// carry the problem.
    pub(super) fn record_history_shrank(&mut self, subject: Subject<'_>, is_writable: bool) {
        let cause = "its gtid_executed lost transactions (RESET BINARY LOGS AND GTIDS, or a restored snapshot)";
        let problem = if is_writable {
            let message =
                format!("{cause}, and it now reuses their GTIDs for other transactions; its replicas must be recloned");
            SiteProblem::new(ProblemCode::HistoryShrank, &[], message)
        } else {
            let message = format!(
                "{cause}, so the set may not describe its data; {}",
                subject.suggested_fix()
            );
            SiteProblem::new(ProblemCode::HistoryShrank, &[Target, Acknowledger, Donor], message)
        };
        self.remember(subject, problem, None);
    }

    /// Records that the primary is reusing GTIDs that this site may already have executed.
    pub(super) fn record_source_history_shrank(&mut self, subject: Subject<'_>, primary: &SiteName) {
        let message = format!(
            "the history of primary \"{primary}\" shrank, so this site would skip the transactions that reuse its \
             GTIDs. It may hold the only copy of the transactions that \"{primary}\" lost, so back it up first; {}",
            subject.suggested_fix()
        );
        let problem = SiteProblem::new(
            ProblemCode::SourceHistoryShrank,
            &[Target, Replica, Acknowledger, Donor],
            message,
        );
        self.remember(subject, problem, None);
    }

    /// Records that the site has executed GTIDs of the primary that the primary has not assigned yet.
    pub(super) fn record_ahead_of_primary(&mut self, subject: Subject<'_>) {
        if self.problems.iter().any(is_persistent) {
            return;
        }
        let message = format!(
            "it had GTIDs of the primary before the primary assigned them (SET gtid_purged, or injected transactions), so it skips the real \
             transactions; {}",
            subject.suggested_fix()
        );
        let problem = SiteProblem::new(ProblemCode::DataMayDiffer, &[Target, Acknowledger, Donor], message);
        self.remember(subject, problem, None);
    }

    /// Records that the site executed transactions without `count` earlier ones. Fetching those later would apply old row
    /// images over newer rows, so the problem outlasts the hole.
    pub(super) fn record_skipped(&mut self, subject: Subject<'_>, count: u128) {
        let message = format!(
            "it skipped {count} of an earlier primary, as a server with that primary's server_id does; {}",
            subject.suggested_fix(),
            count = counted(count, "transaction")
        );
        let problem = SiteProblem::new(ProblemCode::DataMayDiffer, &[Target, Acknowledger, Donor], message);
        self.remember(subject, problem, None);
    }

    /// Records the primary's tables that the site lacks, if any.
    pub(super) fn record_missing_tables(&mut self, subject: Subject<'_>, missing: &[String]) {
        if missing.is_empty() {
            return self
                .problems
                .retain(|problem| problem.code != ProblemCode::TablesMissing);
        }
        let message = format!("{}; {}", describe_missing_tables(missing), subject.suggested_fix());
        self.remember(
            subject,
            SiteProblem::new(ProblemCode::TablesMissing, &[Donor], message),
            None,
        );
    }

    /// Records that the site has a new server, whose predecessor had executed `count` transactions. While it replays the
    /// binary logs, its data may be months old.
    pub(super) fn record_replacement(&mut self, subject: Subject<'_>, count: u64) {
        let message = format!(
            "its server was replaced and has not caught up yet. It never will if it skips transactions that have its \
             server_id; then {}",
            subject.suggested_fix()
        );
        let mut problem = SiteProblem::new(ProblemCode::ServerReplaced, &[Target], message);
        problem.transaction_count = Some(count);
        self.remember(subject, problem, None);
    }

    /// Ends the wait for a new server that has as many transactions as its predecessor, or all of the primary's.
    pub(super) fn record_progress(&mut self, count: u64, is_current: bool) {
        let has_caught_up = |problem: &SiteProblem| is_current || problem.transaction_count <= Some(count);
        self.problems
            .retain(|problem| problem.code != ProblemCode::ServerReplaced || !has_caught_up(problem));
    }

    /// The site was promoted, so its data is the group's. Only changes that its replicas never received remain a
    /// problem.
    pub(super) fn record_promotion(&mut self) {
        self.problems
            .retain(|problem| !is_persistent(problem) || problem.unfit_for.is_empty() || problem.prevents(Source));
    }

    /// Whether an administrator had the site promoted although it may lack rows. It has executed `count` transactions.
    pub(super) fn was_chosen_without_rows(&self, subject: Subject<'_>, count: u64) -> bool {
        let Some(run) = subject.group.status.emergency.as_deref() else {
            return false;
        };
        let end = run.result.as_ref().map_or(subject.now, |result| result.completion_time);
        let lacks_rows = |problem: &SiteProblem| {
            let has_skipped = skips_changes(problem) && problem.transaction_count.is_some_and(|before| before != count);
            let differs = [ProblemCode::DataMayDiffer, ProblemCode::TablesMissing].contains(&problem.code);
            (has_skipped || differs) && !problem.prevents(Source) && problem.since <= Some(end)
        };
        run.target_site.as_ref() == Some(subject.site)
            && run.source_site != run.target_site
            && self.problems.iter().any(lacks_rows)
    }

    /// Records that the site may have rows that the primary lacks, although their GTID sets agree.
    pub(super) fn record_incomplete_primary(&mut self, subject: Subject<'_>, primary: &SiteName) {
        let message = format!(
            "\"{primary}\" was promoted although it may lack rows. This site may have their only copy, so copy them to the \
             primary first; then {}",
            subject.suggested_fix()
        );
        self.remember(
            subject,
            SiteProblem::new(ProblemCode::DataMayDiffer, &[Donor], message),
            None,
        );
    }

    /// Compares a replica with the transactions that reclones have discarded. `received` is `None` if it does not respond.
    pub(super) fn record_discarded(&mut self, subject: Subject<'_>, received: Option<&GtidSet>) {
        let lacks = |set: &GtidSet| {
            received
                .is_some_and(|received| tombstones::with_tombstone_in(set, received).contains(&received.intersect(set)))
        };
        let reclone = subject.group.status.reclone.as_deref();
        let reclone = reclone.filter(|reclone| reclone.site != *subject.site);
        let latest = reclone.and_then(|reclone| {
            let discarded: GtidSet = reclone.discarded_gtid.as_ref()?.parse().ok()?;
            Some((reclone, discarded.only_from(reclone.server_uuid.as_uuid())))
        });
        self.problems.retain(|problem| match gtids_of(problem) {
            _ if problem.code != ProblemCode::DiscardedTransactions => true,
            Some(set) => !lacks(&set),
            // An earlier release recorded no set.
            None => !latest
                .as_ref()
                .is_some_and(|(reclone, set)| problem.since >= Some(reclone.start_time.whole_seconds()) && lacks(set)),
        });
        let Some((reclone, set)) =
            latest.filter(|(reclone, set)| !reclone.phase.is_terminal() && !set.is_empty() && !lacks(set))
        else {
            return;
        };
        let message = format!(
            "it may have transactions that the reclone of \"{}\" discarded; if this problem remains while the site responds, \
             reclone it too",
            reclone.site
        );
        self.remember(
            subject,
            SiteProblem::new(ProblemCode::DiscardedTransactions, &[Donor], message),
            Some(subject.now.max(reclone.start_time)),
        );
        for problem in &mut self.problems {
            if problem.code == ProblemCode::DiscardedTransactions {
                problem.gtid_set = Some(gtids_of(problem).unwrap_or_default().union(&set).to_string());
            }
        }
    }

    /// Records whether a former primary, which has not rejoined yet, has committed since it was first seen to be fenced.
    pub(super) fn record_late_commits(&mut self, subject: Subject<'_>, has_committed: Option<bool>) {
        let message = "it has committed transactions after it was fenced, and a client may have been told so";
        match has_committed {
            Some(true) => self.remember(
                subject,
                SiteProblem::new(ProblemCode::WrittenAfterFence, &[], message),
                None,
            ),
            Some(false) => {}
            None => self
                .problems
                .retain(|problem| problem.code != ProblemCode::WrittenAfterFence),
        }
    }

    /// Remembers an incomplete clone of this server, because the next reclone replaces the record of it.
    pub(super) fn record_reclone(&mut self, subject: Subject<'_>, server: Option<ServerUuid>) {
        if let Some(problem) = incomplete_clone_problem(subject.group, subject.site, server) {
            let since = problem.since;
            self.remember(subject, problem, since);
        }
    }

    /// Remembers the difference that `verify` has reported, because the report expires with the next failover or reclone.
    pub(super) fn record_reported_difference(&mut self, subject: Subject<'_>) {
        if let Some(object) = annotations::reported_difference(subject.group, subject.site) {
            let message = format!(
                "kubectl bloodraven verify found that it differs from the primary in {object}. Copy any rows that only this site has \
                 to the primary; then {}",
                subject.suggested_fix()
            );
            self.remember(
                subject,
                SiteProblem::new(ProblemCode::DataMayDiffer, &[Donor], message),
                None,
            );
        }
    }

    /// Forgets the problems that a reclone or an administrator has cleared.
    pub(super) fn drop_cleared_problems(&mut self, subject: Subject<'_>) {
        let (recloned, accepted) = (subject.reclone_time(), subject.acceptance_time());
        self.problems.retain(|problem| {
            let is_before =
                |time: Option<Timestamp>| problem.since.zip(time).is_some_and(|(since, time)| since <= time);
            !(is_before(recloned) || can_be_accepted(problem) && is_before(accepted))
        });
    }

    fn remember(&mut self, subject: Subject<'_>, problem: SiteProblem, since: Option<Timestamp>) {
        let is_known = |known: &SiteProblem| {
            let is_same = |job| known.prevents(job) == problem.prevents(job);
            known.code == problem.code && is_same(Source) && is_same(Donor)
        };
        if !self.problems.iter().any(is_known) {
            let is_current = |since: &Timestamp| subject.acceptance_time().is_none_or(|accepted| *since > accepted);
            self.problems
                .push(problem.first_seen(since.filter(is_current).unwrap_or_else(|| subject.new_problem_time())));
        }
    }
}

impl Subject<'_> {
    /// Whether the status names the site as the primary. A replica that someone made writable is not the primary.
    pub(super) fn is_recorded_primary(self) -> bool {
        primary::may_be(self.group, self.site)
    }

    /// When the site's latest reclone began, once its data has been replaced.
    fn reclone_time(self) -> Option<Timestamp> {
        let reclone = self
            .group
            .status
            .reclone
            .as_deref()
            .filter(|reclone| reclone.site == *self.site)?;
        matches!(reclone.phase, ReclonePhase::Rejoining | ReclonePhase::Succeeded).then_some(reclone.start_time)
    }

    fn acceptance_time(self) -> Option<Timestamp> {
        suspect_data::acceptance_time(self.group, self.site)
    }

    /// The time for a new problem. It is later than the last reclone or acceptance, regardless of clock skew, so that
    /// neither clears the problem.
    fn new_problem_time(self) -> Timestamp {
        let resets = self.reclone_time().into_iter().chain(self.acceptance_time());
        resets
            .map(|time| time.after(Duration::from_secs(1)))
            .fold(self.now, Timestamp::max)
    }

    fn accept_command(self) -> String {
        plugin!(self.group.key, "accept-data", self.site)
    }

    fn suggested_fix(self) -> String {
        suspect_data::suggested_fix(self.group, self.site)
    }
}

fn gtids_of(problem: &SiteProblem) -> Option<GtidSet> {
    problem.gtid_set.as_ref()?.parse().ok()
}

fn data_may_differ_problem(subject: Subject<'_>, removed: &SiteProblem) -> SiteProblem {
    let jobs: Vec<SiteJob> = removed
        .unfit_for
        .iter()
        .copied()
        .filter(|job| *job != Replica)
        .collect();
    let message = if removed.prevents(Source) {
        format!(
            "it accepted writes while a setting kept changes out of its binary log, so its replicas may lack them; reclone the replicas \
             or compare their data, then run: {}",
            subject.accept_command()
        )
    } else {
        format!(
            "it applied transactions while a setting skipped changes ({}), so it may lack rows; {}",
            removed.code,
            subject.suggested_fix()
        )
    };
    SiteProblem::new(ProblemCode::DataMayDiffer, &jobs, message)
}

/// The evidence against a replica that lacks these tables.
pub fn describe_missing_tables(tables: &[String]) -> String {
    format!(
        "it lacks tables of the primary that predate GTIDs or were created with sql_log_bin=0: {}",
        format_name_list(tables)
    )
}
