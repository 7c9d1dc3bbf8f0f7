//! Compares the head with the source.

use std::ops::Deref;

use bloodraven_group::lineage::tombstones;
use bloodraven_group::site_data::has_discarded_data;
use bloodraven_group::view::ServerView;
use bloodraven_group::{fitness, primary, standby};
use bloodraven_gtid::GtidSet;
use bloodraven_types::requirements::Version;
use bloodraven_types::source::{SourceObservation, SourceState};
use bloodraven_types::text::counted;
use bloodraven_types::{Group, plugin};

/// One observation of the source, with its GTID sets parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceView {
    observation: SourceObservation,
    /// `gtid_executed`.
    pub executed: GtidSet,
    /// Those transactions and the ones being committed.
    pub logged: GtidSet,
    /// `gtid_purged`.
    pub purged: GtidSet,
    /// Those of its transactions that are known to change only a provider's own tables and accounts.
    pub dispensable: GtidSet,
}

impl TryFrom<SourceObservation> for SourceView {
    type Error = Finding;

    fn try_from(observation: SourceObservation) -> Result<Self, Finding> {
        let parse = |text: &str| {
            let invalid = |error| {
                Finding::new(
                    SourceState::Unsuitable,
                    format!("the source has an invalid GTID set: {error}"),
                )
            };
            text.parse::<GtidSet>().map_err(invalid)
        };
        // Without GTIDs, the commits in progress are anonymous.
        let owned = if observation.logs_gtids {
            parse(&observation.gtid_owned)?
        } else {
            GtidSet::new()
        };
        let executed = parse(&observation.gtid_executed)?;
        Ok(Self {
            logged: executed.union(&owned),
            purged: parse(&observation.gtid_purged)?,
            dispensable: GtidSet::new(),
            executed,
            observation,
        })
    }
}

impl Deref for SourceView {
    type Target = SourceObservation;

    fn deref(&self) -> &SourceObservation {
        &self.observation
    }
}

/// The state of a standby, with its explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The state.
    pub state: SourceState,
    /// The details, and the way out of a problem. They contain no figure that changes with every transaction.
    pub message: String,
}

impl Finding {
    /// Creates a finding.
    pub fn new(state: SourceState, message: impl Into<String>) -> Self {
        Self {
            state,
            message: message.into(),
        }
    }

    /// The finding for a group without data.
    pub fn needs_seed(group: &Group) -> Self {
        let message = format!(
            "the group does not have the source's data; run {}",
            plugin!(group.key, "seed")
        );
        Self::new(SourceState::NeedsSeed, message)
    }
}

impl SourceView {
    /// The head's transactions that the source lacks or has discarded, apart from those known to change no data.
    pub fn errant(&self, group: &Group, head: &ServerView) -> GtidSet {
        let (held, status) = (head.transactions(), standby::status(group));
        let recorded = |set: Option<&String>| set.and_then(|set| set.parse::<GtidSet>().ok()).unwrap_or_default();
        held.subtract(&self.logged)
            .union(&tombstones::discarded(&held, &self.logged))
            .union(&held.intersect(&recorded(status.and_then(|status| status.discarded_gtid.as_ref()))))
            .subtract(&recorded(status.and_then(|status| status.harmless_gtid.as_ref())))
    }

    /// Why no group can follow this server.
    pub fn find_obstacle(&self, group: &Group, head_version: Option<&str>) -> Option<Finding> {
        let unsuitable = |message: String| Some(Finding::new(SourceState::Unsuitable, message));
        if !self.logs_gtids {
            return unsuitable("the source needs log_bin=ON, log_replica_updates=ON and gtid_mode=ON".to_owned());
        }
        if let Some(site) = (group.status.sites.iter()).find(|site| site.server_uuid == Some(self.server_uuid)) {
            return unsuitable(format!(
                "the source is the group's own site \"{}\"; correct spec.source.host",
                site.name
            ));
        }
        // A group that has followed this one holds copies of its accounts, and has other names for its own.
        let was_primary =
            standby::status(group).and_then(|status| status.writes_stopped.as_ref()?.former_primary.as_ref());
        let are_copies = self.is_in_group && was_primary.is_some();
        if !self.colliding_accounts.is_empty() && !are_copies {
            return unsuitable(format!(
                "the source has the accounts {}, so a change to them would lock this group's components out; rename them there, \
                 or give the group's accounts other names",
                self.colliding_accounts.join(", ")
            ));
        }
        let is_allowed = standby::source_spec(group).is_some_and(|spec| spec.allow_newer_series);
        let head_version = head_version.filter(|_| !is_allowed)?;
        (series(&self.version)? > series(head_version)?).then(|| {
            let message = format!(
                "the source runs MySQL {} and the group {head_version}, and MySQL does not support that; upgrade the group, or set \
                 spec.source.allowNewerSeries",
                self.version
            );
            Finding::new(SourceState::NewerSeries, message)
        })
    }
}

/// The release series of a MySQL version.
pub fn series(version: &str) -> Option<(u32, u32)> {
    Version::read(version).map(|Version(major, minor, _)| (major, minor))
}

/// Why the head must not, or cannot, replicate from the source. `errant` is the harmful part of [`SourceView::errant`].
pub fn compare(group: &Group, head: &ServerView, source: &SourceView, errant: &GtidSet) -> Option<Finding> {
    let held = head.transactions();
    let version = primary::head(group).and_then(|head| fitness::status_of(group, head)?.version.as_deref());
    if let Some(obstacle) = source.find_obstacle(group, version) {
        return Some(obstacle);
    }
    if has_discarded_data(&held) {
        return Some(Finding::needs_seed(group));
    }
    if !errant.is_empty() {
        if source.read_only
            && source.is_replica
            && held.contains(&source.logged)
            && errant.intersect(&source.logged).is_empty()
        {
            let message = "the source is a read-only replica that lacks some of this group's transactions";
            return Some(Finding::new(SourceState::SourceBehind, message));
        }
        let message = format!(
            "the group has {} that the source lacks or has discarded: {errant}. To discard them, run {}. To keep them and leave \
             the source, run {}",
            counted(errant.count(), "transaction"),
            plugin!(group.key, "seed", "--discard"),
            plugin!(group.key, "cutover", "--accept-loss")
        );
        return Some(Finding::new(SourceState::Diverged, message));
    }
    if held.contains(&source.purged) {
        return None;
    }
    if held.is_empty() {
        return Some(Finding::needs_seed(group));
    }
    let message = format!(
        "the source has purged binary logs that the group needs; keep them longer, and run {}",
        plugin!(group.key, "seed", "--discard")
    );
    Some(Finding::new(SourceState::TransactionsPurged, message))
}

/// Whether the transactions that a site has and the head lacks are the source's, so that the head will get them too. A former
/// head can be ahead of its successor.
pub fn is_merely_ahead(group: &Group, ahead: &GtidSet, head: &GtidSet, source: Option<&SourceView>) -> bool {
    if has_discarded_data(ahead) {
        return false;
    }
    let Some(source) = source else {
        let mut servers = group.status.sites.iter().filter_map(|site| site.server_uuid);
        return head.is_empty() || servers.all(|server| ahead.only_from(server.as_uuid()).is_empty());
    };
    source.logged.contains(ahead) && tombstones::discarded(ahead, &source.logged).is_empty()
}
