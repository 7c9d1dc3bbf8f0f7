//! The data that each site really has, read from its tables instead of the status, and the checks that follow from it.

use std::collections::{BTreeMap, HashMap};

use anyhow::Context;
use bloodraven_gtid::GtidSet;
use bloodraven_ledger::ordered::{self, AnomalyKind, Snapshot, Verdict};
use mysql_async::prelude::Queryable;

use super::oracle::{self, Oracle, Violation};
use super::testbed::{Testbed, with_timeout};
use super::workload::{Commit, TABLES};

/// Which acknowledged writes the product was allowed to lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PermittedLoss {
    Nothing,
    /// The old primary's last commits, after an emergency failover with `Async`.
    Tail,
    /// The administrator has run a command with `--accept-loss`.
    Anything,
}

/// One site's data, compared with the writes that had been acknowledged before it was read.
#[derive(Debug, Default)]
pub(super) struct SiteData {
    pub(super) name: String,
    server_uuid: String,
    is_candidate: bool,
    executed: GtidSet,
    purged: GtidSet,
    pub(super) lost_rows: Vec<Commit>,
    has_gap: bool,
    pub(super) verdict: Verdict,
}

impl SiteData {
    pub(super) async fn read(bed: &Testbed, site: &str) -> anyhow::Result<Self> {
        let (commits, history) = (bed.workload.commits(), bed.workload.ordered.history());
        let mut root = bed.connect(site).await?;
        let mut stored = HashMap::new();
        for table in TABLES {
            let rows: Vec<(u64, String)> = with_timeout(root.query(format!("SELECT id, payload FROM {table}"))).await?;
            stored.extend(rows.into_iter().map(|(id, payload)| ((table, id), payload)));
        }
        let snapshot = with_timeout(Snapshot::read(&mut root, &bed.workload.tables)).await?;
        let query = "SELECT @@GLOBAL.gtid_executed, @@GLOBAL.gtid_purged, @@GLOBAL.server_uuid";
        let row = with_timeout(root.query_first(query)).await?;
        let (executed, purged, server_uuid): (String, String, String) =
            row.context("the server returned no GTID sets")?;
        let lost_rows = oracle::lost_commits(&commits, &stored);
        Ok(Self {
            name: site.to_owned(),
            server_uuid,
            is_candidate: bed.is_candidate(site)?,
            executed: executed.parse()?,
            purged: purged.parse()?,
            has_gap: oracle::has_gap(&commits, &lost_rows),
            lost_rows,
            verdict: ordered::check(&history, &snapshot),
        })
    }

    /// The number of acknowledged writes that the site lacks.
    pub(super) const fn lost(&self) -> usize {
        self.lost_rows.len() + self.verdict.lost.len()
    }

    pub(super) fn describe_loss(&self) -> String {
        let mut counts = BTreeMap::from([("the ledger", self.verdict.lost.len())]);
        for commit in &self.lost_rows {
            *counts.entry(commit.row.table()).or_default() += 1;
        }
        let tables: Vec<String> = counts
            .iter()
            .map(|(table, count)| format!("{count} in {table}"))
            .collect();
        format!(
            "{} lacks {} acknowledged writes ({})",
            self.name,
            self.lost(),
            tables.join(", ")
        )
    }

    /// Checks that the site has one history, and lacks only what is permitted. The caller checks that a loss was reported.
    pub(super) fn check(&self, permitted: PermittedLoss) -> Result<(), Violation> {
        // An administrator may accept a site with holes, but never agrees to a merge.
        let is_accepted =
            |kind| permitted == PermittedLoss::Anything && matches!(kind, AnomalyKind::Hole | AnomalyKind::WrongValue);
        if !self.verdict.anomalies.iter().all(|anomaly| is_accepted(anomaly.kind)) {
            return Err(Oracle::OneHistory.violation(format!("on {}, {}", self.name, self.verdict)));
        }
        let problem = match permitted {
            PermittedLoss::Nothing if self.lost() > 0 => "no loss was permitted",
            PermittedLoss::Tail if self.has_gap => {
                "later rows of the same session exist, so replication lag does not explain it"
            }
            PermittedLoss::Nothing | PermittedLoss::Tail | PermittedLoss::Anything => return Ok(()),
        };
        Err(Oracle::RowsSurvive.violation(format!("{}; {problem}", self.describe_loss())))
    }

    const fn is_intact(&self) -> bool {
        !self.has_gap && self.verdict.anomalies.is_empty()
    }

    const fn is_complete(&self) -> bool {
        self.is_intact() && self.lost() == 0
    }

    /// Whether replication from `source` would give this site the same data.
    fn can_follow(&self, source: &Self) -> bool {
        self.is_intact() && source.executed.contains(&self.executed) && self.executed.contains(&source.purged)
    }
}

/// The sites that are in service and could be read.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) sites: Vec<SiteData>,
    pub(super) has_all_sites: bool,
}

impl Survey {
    /// A candidate that has every acknowledged write, and that this many other sites can replicate from.
    pub(super) fn safe_primary(&self, replicas: usize) -> Option<&SiteData> {
        let mut complete = self.sites.iter().filter(|site| site.is_candidate && site.is_complete());
        complete.find(|site| self.others(site).filter(|other| other.can_follow(site)).count() >= replicas)
    }

    pub(super) fn has_server(&self, uuid: &str) -> bool {
        self.sites.iter().any(|site| site.server_uuid == uuid)
    }

    /// The candidate that lacks the fewest acknowledged writes.
    pub(super) fn best_candidate(&self) -> Option<&SiteData> {
        self.sites
            .iter()
            .filter(|site| site.is_candidate)
            .min_by_key(|site| site.lost())
    }

    /// Checks a suggested command without running it. A chosen site that is only behind passes, because it may still catch up.
    pub(super) fn check_advice(&self, command: &[String]) -> Result<(), Violation> {
        let (Some(verb), Some(site)) = (
            command.first(),
            self.sites.iter().find(|site| command.contains(&site.name)),
        ) else {
            return Ok(());
        };
        let problem = if verb == "choose"
            && let Some(better) = self.safe_primary(0)
            && site.lost() > 0
            && !site.can_follow(better)
        {
            format!(
                "{} and cannot fetch them, while {} has all",
                site.describe_loss(),
                better.name
            )
        } else if verb == "reclone"
            && self.has_all_sites
            && site.is_complete()
            && self.others(site).all(|other| other.lost() > 0)
        {
            format!("only {} has all acknowledged writes", site.name)
        } else {
            return Ok(());
        };
        Err(Oracle::SafeAdvice.violation(format!("`{}` is suggested, but {problem}", command.join(" "))))
    }

    fn others(&self, site: &SiteData) -> impl Iterator<Item = &SiteData> {
        self.sites.iter().filter(move |other| other.name != site.name)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use bloodraven_ledger::ordered::Anomaly;

    use super::*;
    use crate::soak::workload::Row;

    fn gtids(intervals: &str) -> GtidSet {
        format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{intervals}")
            .parse()
            .unwrap()
    }

    fn site(name: &str, executed: &str, lost: usize) -> SiteData {
        let commit = Commit {
            row: Row { id: 1 },
            site: "iad".into(),
            session: 1,
            sent: Instant::now(),
            acknowledged: Instant::now(),
        };
        SiteData {
            name: name.to_owned(),
            is_candidate: name != "ord",
            executed: gtids(executed),
            lost_rows: vec![commit; lost],
            ..SiteData::default()
        }
    }

    fn survey(sites: [SiteData; 2]) -> Survey {
        Survey {
            sites: sites.into(),
            has_all_sites: true,
        }
    }

    fn is_safe(survey: &Survey, verb: &str, site: &str) -> bool {
        survey.check_advice(&[verb, "orders", site].map(str::to_owned)).is_ok()
    }

    /// The loss of the last writes needs permission.
    #[test]
    fn a_lost_tail_needs_permission() {
        assert!(site("pdx", "1-9", 0).check(PermittedLoss::Nothing).is_ok());
        assert!(site("pdx", "1-7", 2).check(PermittedLoss::Nothing).is_err());
        assert!(site("pdx", "1-7", 2).check(PermittedLoss::Tail).is_ok());
    }

    /// Asynchronous replication does not excuse a row that is missing between two others.
    #[test]
    fn a_gap_needs_explicit_consent() {
        let filtered = SiteData {
            has_gap: true,
            ..site("pdx", "1-9", 1)
        };
        assert!(filtered.check(PermittedLoss::Tail).is_err());
        assert!(filtered.check(PermittedLoss::Anything).is_ok());
    }

    /// Not even `--accept-loss` permits a merged history.
    #[test]
    fn a_merge_is_never_permitted() {
        let mut merged = site("pdx", "1-9", 0);
        merged.verdict.anomalies.push(Anomaly {
            kind: AnomalyKind::Merged,
            count: 1,
            example: String::new(),
        });
        assert_eq!(
            merged.check(PermittedLoss::Anything).unwrap_err().oracle,
            Oracle::OneHistory
        );
    }

    /// A site that is diverged, or needs purged transactions, does not count as a replica of a complete candidate.
    #[test]
    fn a_safe_primary_needs_replicas() {
        for (replica, is_counted) in [("1-7", true), ("1-7:20", false), ("1-2", false)] {
            let complete = SiteData {
                purged: gtids("1-3"),
                ..site("iad", "1-9", 0)
            };
            let survey = survey([complete, site("ord", replica, 2)]);
            assert_eq!(survey.safe_primary(1).is_some(), is_counted, "{replica}");
            assert!(survey.safe_primary(0).is_some());
        }
    }

    /// Choosing a diverged site is unsafe only if a candidate has everything.
    #[test]
    fn a_lossy_choice_is_unsafe_next_to_a_complete_candidate() {
        let diverged = || site("pdx", "1-7:20", 2);
        assert!(!is_safe(&survey([site("iad", "1-9", 0), diverged()]), "choose", "pdx"));
        assert!(is_safe(&survey([site("iad", "1-9", 0), diverged()]), "choose", "iad"));
        assert!(is_safe(&survey([site("ord", "1-9", 0), diverged()]), "choose", "pdx"));
    }

    /// The only complete site must not be recloned.
    #[test]
    fn recloning_the_last_copy_is_unsafe() {
        let survey = survey([site("ord", "1-9", 0), site("pdx", "1-7", 2)]);
        assert!(!is_safe(&survey, "reclone", "ord"));
        assert!(is_safe(&survey, "reclone", "pdx"));
    }
}
