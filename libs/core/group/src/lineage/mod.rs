//! The group's one history, and the standing of a site in it.
//!
//! ```text
//! iad:1-100 ──┬── pdx promoted ── pdx:1-40      the history
//!             └── iad:101-103                   diverged: the group went on without these
//! ```
//!
//! The history is the GTID set of the last promotion, followed by the commits of the promoted server. A site is sound
//! if it has a prefix of that. The union of two sets is not a database: row images that are applied in another order
//! give other data. So a larger set is not a better one, and a hole cannot be filled afterwards.

mod record;
pub mod tombstones;

use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::{SiteJob, SiteProblem};
use bloodraven_types::group::SiteStatus;
use bloodraven_types::{Group, HolderIdentity, ProblemCode, ServerUuid, SiteName};
pub use record::{record_promotion, with_observed_primary};

use crate::view::recorded;
use crate::{durability, fitness, history, primary};

/// How a site's data relates to the group's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The site has every transaction that is known.
    Current,
    /// The site has a prefix of the history, and can catch up by replication.
    Behind,
    /// The site has these transactions, which are not part of the history.
    Diverged(GtidSet),
    /// The site lacks data that replication cannot restore.
    Incomplete(Defect),
}

/// The reason why a site is incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Defect {
    /// The site executed transactions of a later primary without these.
    Skipped(GtidSet),
    /// The site lacks these transactions, although it has later ones of the same origin or committed them itself.
    Holes(GtidSet),
    /// One of the site's problems shows that its GTID set does not describe its data.
    DataMayDiffer,
}

impl Standing {
    /// Whether the site has a prefix of the history.
    pub const fn is_sound(&self) -> bool {
        matches!(self, Self::Current | Self::Behind)
    }

    /// The errant transactions of a diverged site.
    pub fn into_errant(self) -> Option<GtidSet> {
        match self {
            Self::Diverged(errant) => Some(errant),
            Self::Current | Self::Behind | Self::Incomplete(_) => None,
        }
    }
}

/// The evidence about one site's data.
#[derive(Clone, Copy, Debug)]
pub struct SiteData<'a> {
    /// The site's server.
    pub server_uuid: ServerUuid,
    /// The transactions that the server has executed or received, without errant ones that change no data.
    pub transactions: &'a GtidSet,
    /// The site's problems.
    pub problems: &'a [SiteProblem],
}

/// A server's time as the primary.
#[derive(Clone, Debug)]
struct Term {
    primary: HolderIdentity,
    start: GtidSet,
}

impl Term {
    fn parse(site: &SiteName, server_uuid: ServerUuid, start: &str) -> Option<Self> {
        Some(Self {
            primary: HolderIdentity::new(site.clone(), server_uuid),
            start: start.parse().ok()?,
        })
    }
}

/// The known part of the group's history.
#[derive(Clone, Debug)]
pub struct History<'a> {
    group: &'a Group,
    primary: Option<HolderIdentity>,
    /// Newest first. Empty if the promotion of `primary` is not recorded.
    terms: Vec<Term>,
    /// The transactions that `primary` is known to have had.
    known: GtidSet,
    /// Whether `known` has every transaction that `primary` took over from other servers.
    is_anchored: bool,
    /// Whether `known` also has all of the primary's own transactions that a site can have received.
    is_complete: bool,
}

impl<'a> History<'a> {
    /// The history of a primary that accepts writes and has this GTID set.
    pub fn of_primary(group: &'a Group, primary: HolderIdentity, executed: &GtidSet) -> Self {
        let mut terms = recorded_terms(group, &primary);
        // The status records a manual promotion or a reset only after the probes have shown it.
        if terms
            .first()
            .is_some_and(|last| last.primary != primary || !executed.contains(&last.start))
        {
            terms.clear();
        }
        Self {
            group,
            primary: Some(primary),
            terms,
            known: executed.clone(),
            is_anchored: true,
            is_complete: false,
        }
    }

    /// Like [`Self::of_primary`], if no site can be ahead of `executed`: the primary is fenced, or was read last. A site
    /// that has more of the primary's own GTIDs has then diverged too.
    pub fn complete(group: &'a Group, primary: HolderIdentity, executed: &GtidSet) -> Self {
        Self {
            is_complete: true,
            ..Self::of_primary(group, primary, executed)
        }
    }

    /// The history of the primary that an emergency failover replaces.
    ///
    /// The run's source comes from probes, which can miss a whole promotion or mistake a new volume for the primary. The
    /// write lease misses none, but may name a target that was never made writable. The lineage decides between them.
    pub fn of_lost_primary(group: &'a Group) -> Self {
        let run = group.status.emergency.as_deref().filter(|run| run.is_live());
        let source = run.and_then(|run| Some(HolderIdentity::new(run.source_site.clone()?, run.source_server_uuid?)));
        let holder = run.and_then(|run| run.lease.as_ref()?.holder.clone());
        let holder = holder.filter(|holder| !holder.server_uuid.as_uuid().is_nil());
        let last = primary::last_promoted(group);
        let last = last.map(|last| HolderIdentity::new(last.site.clone(), last.server_uuid));
        let mut suspects: Vec<HolderIdentity> = holder.into_iter().chain(source).collect();
        suspects.extend(last.filter(|last| suspects.iter().all(|suspect| suspect.site == last.site)));

        let recorded = suspects.iter().find_map(|suspect| {
            let terms = recorded_terms(group, suspect);
            (terms.first()?.primary == *suspect).then_some(terms)
        });
        let terms = recorded.unwrap_or_default();
        let primary = terms.first().map(|last| &last.primary).or(suspects.first()).cloned();
        let server = primary.as_ref().map(|primary| primary.server_uuid);
        let reported = run.filter(|run| run.source_server_uuid == server);
        let sets = [
            reported.and_then(|run| run.source_gtid_set.as_deref()),
            server.and_then(|server| status_of_server(group, server)?.gtid_executed.as_deref()),
        ];
        let seen = sets.into_iter().filter_map(|text| text?.parse::<GtidSet>().ok());
        let start = terms.first().map(|last| last.start.clone());
        Self {
            group,
            primary,
            is_anchored: !terms.is_empty(),
            is_complete: false,
            known: seen.chain(start).fold(GtidSet::new(), |all, set| all.union(&set)),
            terms,
        }
    }

    /// Adds transactions that the primary has, or that a replica has received from it.
    pub fn extend(&mut self, transactions: &GtidSet) {
        self.known = self.known.union(transactions);
    }

    /// The last primary, if it is known.
    pub const fn primary(&self) -> Option<&HolderIdentity> {
        self.primary.as_ref()
    }

    /// Whether this server is the last primary.
    pub fn is_primary(&self, server: ServerUuid) -> bool {
        self.primary().is_some_and(|primary| primary.server_uuid == server)
    }

    /// Whether the last primary's promotion is recorded.
    pub const fn is_recorded(&self) -> bool {
        !self.terms.is_empty()
    }

    /// The transactions that the last primary is known to have taken over from other servers. If a count is recorded for it, also
    /// its own from before its promotion: the promotion records that count before any member has them.
    pub fn inherited(&self) -> GtidSet {
        let last = self.terms.first();
        last.map_or_else(GtidSet::new, |last| {
            match durability::recorded_count(self.group, last.primary.server_uuid) {
                0 => last.start.without(last.primary.server_uuid.as_uuid()),
                _ => last.start.clone(),
            }
        })
    }

    /// The transactions that the last primary is known to have had.
    pub const fn known(&self) -> &GtidSet {
        &self.known
    }

    /// The part of `set` that belongs to the history. If a lost primary's promotion is not recorded, any transaction may.
    pub fn part_of(&self, set: &GtidSet) -> GtidSet {
        let set = set.subtract(&tombstones::discarded(set, &self.known));
        match self.primary().filter(|_| self.is_anchored) {
            Some(_) if self.is_complete => set.intersect(&self.known),
            Some(primary) => set
                .intersect(&self.known)
                .union(&set.only_from(primary.server_uuid.as_uuid())),
            None => set,
        }
    }

    /// Classifies a site.
    pub fn classify(&self, site: SiteData<'_>) -> Standing {
        let errant = self.errant_transactions(site);
        if !errant.is_empty() {
            Standing::Diverged(errant)
        } else if let Some(defect) = self.find_defect(site) {
            Standing::Incomplete(defect)
        } else if site.transactions.contains(&self.known) {
            Standing::Current
        } else {
            Standing::Behind
        }
    }

    /// A comparison with the live primary can also find errant transactions that have the primary's own UUID.
    fn errant_transactions(&self, site: SiteData<'_>) -> GtidSet {
        let errant = site.transactions.subtract(&self.part_of(site.transactions));
        let status = status_of_server(self.group, site.server_uuid);
        match status.and_then(recorded::divergent) {
            Some(Ok(compared)) => errant.union(&site.transactions.intersect(&compared).subtract(&self.known)),
            Some(Err(_)) => site.transactions.subtract(&self.known),
            None => errant,
        }
    }

    fn find_defect(&self, site: SiteData<'_>) -> Option<Defect> {
        let is_primary = self.is_primary(site.server_uuid);
        let missing = self.known.subtract(site.transactions);
        // A primary whose own set has gaps fills them, so a replica that is merely behind has more of them.
        let gaps = self.known.gaps();
        let gaps = gaps
            .uuids()
            .fold(site.transactions.gaps(), |gaps, uuid| gaps.without(uuid));
        let holes = if is_primary { missing } else { missing.intersect(&gaps) };
        if let Some(skipped) = self.find_skipped(site.transactions) {
            Some(Defect::Skipped(skipped))
        } else if !holes.is_empty() {
            Some(Defect::Holes(holes))
        } else {
            let counts = |problem: &SiteProblem| !is_primary || !is_relative_to_primary(problem);
            let mut problems = site.problems.iter();
            problems
                .any(|problem| shows_different_data(problem) && counts(problem))
                .then_some(Defect::DataMayDiffer)
        }
    }

    /// The transactions of earlier primaries that `set` lacks, although it has some that were committed after them.
    fn find_skipped(&self, set: &GtidSet) -> Option<GtidSet> {
        let mut until = set;
        for term in &self.terms {
            let uuid = term.primary.server_uuid.as_uuid();
            if !term.start.contains(&set.intersect(until).only_from(uuid)) {
                return Some(term.start.without(uuid).subtract(set)).filter(|skipped| !skipped.is_empty());
            }
            until = &term.start;
        }
        None
    }
}

/// Whether the problem shows that a site's GTID set does not describe its data.
pub fn shows_different_data(problem: &SiteProblem) -> bool {
    problem.prevents(SiteJob::Donor) && (fitness::is_persistent(problem) || fitness::skips_changes(problem))
}

/// Whether the problem only says that a replica's data may differ from the primary's. It does not count against the
/// last primary, whose data is the group's.
pub fn is_relative_to_primary(problem: &SiteProblem) -> bool {
    [ProblemCode::DataMayDiffer, ProblemCode::TablesMissing].contains(&problem.code) || fitness::skips_changes(problem)
}

fn status_of_server(group: &Group, server: ServerUuid) -> Option<&SiteStatus> {
    group.status.sites.iter().find(|site| site.server_uuid == Some(server))
}

/// The lineage, preceded by a promotion of `primary` that only another part of the status shows.
fn recorded_terms(group: &Group, primary: &HolderIdentity) -> Vec<Term> {
    let entries = group.status.lineage.iter();
    let mut terms: Vec<Term> = entries
        .map_while(|entry| Term::parse(&entry.site, entry.server_uuid, &entry.gtid_executed))
        .collect();
    if terms.first().is_some_and(|last| last.primary == *primary) {
        return terms;
    }
    // A planned failover adds its entry only when it succeeds.
    let planned = || {
        let run = group.run().filter(|run| history::has_no_other_failover(group, run))?;
        let is_target = run.promotion.as_ref()?.target_server_uuid == primary.server_uuid;
        run.fence.as_ref()?.gtid_set.clone().filter(|_| is_target)
    };
    // Earlier releases record only the last failover.
    let last_failover = || {
        let record = history::failover_record(group).ok()??;
        let applies = terms.is_empty() && record.target == primary.site;
        record.promotion_gtid_executed.filter(|_| applies)
    };
    let start = planned().or_else(last_failover);
    let term = start.and_then(|start| Term::parse(&primary.site, primary.server_uuid, &start));
    if let Some(term) = term.filter(|term| terms.first().is_none_or(|last| term.start.contains(&last.start))) {
        terms.insert(0, term);
    }
    terms
}
