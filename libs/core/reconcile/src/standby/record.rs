//! Changes to the status of a standby.

use bloodraven_group::lineage::record_promotion;
use bloodraven_group::site_data::has_discarded_data;
use bloodraven_group::view::ServerView;
use bloodraven_group::view::recorded::{self, count_transactions};
use bloodraven_group::{primary, restore, standby, succession};
use bloodraven_gtid::GtidSet;
use bloodraven_types::lineage::LineageEntry;
use bloodraven_types::schedule::EventSchedule;
use bloodraven_types::source::{ComparedSource, CutoverState, SourceState, SourceStatus};
use bloodraven_types::{Group, GroupStatus, SiteName, Timestamp};

use super::source::{Finding, SourceView};
use super::writers;

/// Stands for the source in `status.eventSchedule`. No site can have this name.
const SOURCE_AS_SITE: &str = "(source)";

/// The result of one pass over the head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Followed {
    /// The state.
    pub finding: Finding,
    /// The head, if it has responded.
    pub head: Option<Box<ServerView>>,
    /// The source, if it has responded.
    pub source: Option<Box<SourceView>>,
    /// The head's errant transactions that were just proven to change no data.
    pub harmless: GtidSet,
    /// The source, if it has every transaction that the head has received or can receive on its connection.
    pub compared: Option<ComparedSource>,
    /// The transactions that the head has received and must not apply.
    pub withheld: GtidSet,
}

impl From<Finding> for Followed {
    fn from(finding: Finding) -> Self {
        Self {
            finding,
            head: None,
            source: None,
            harmless: GtidSet::new(),
            compared: None,
            withheld: GtidSet::new(),
        }
    }
}

/// Begins the status of a new generation, and removes what describes the group's time with a primary.
pub fn begin(group: &mut Group, head: &SiteName, now: Timestamp) {
    let (before, generation) = (group.clone(), standby::next_generation(group));
    let address = standby::source_spec(group).map(|source| source.address());
    group.status.source = Some(Box::new(SourceStatus::new(generation, address.unwrap_or_default())));
    let status = &mut group.status;
    succession::record(&before, status, head, None, now);
    (status.reassert, status.unconfirmed_promotion, status.unattributed_fence) = (None, None, None);
    if let Some(semi_sync) = &mut status.semi_sync {
        semi_sync.in_force = None;
    }
}

/// Records a pass over the head.
pub fn observe(group: &mut Group, site: &SiteName, followed: &Followed, now: Timestamp) {
    if let Some(head) = &followed.head {
        extend_lineage(group, site, head, followed.source.as_deref());
    }
    if let Some(source) = &followed.source {
        record_events(group, source);
        record_takeover(group, source);
    }
    let address = standby::source_spec(group).map(|source| source.address());
    // A seed may give up before it has changed anything.
    let is_emptied = (recorded::status_of(group, site).and_then(recorded::executed))
        .is_some_and(|executed| has_discarded_data(&executed));
    let is_replaced = standby::is_being_seeded(group) && is_emptied || restore::unfinished(group).is_some();
    let Some(status) = group.status.source.as_deref_mut() else {
        return;
    };
    if let Some(address) = address.filter(|address| *address != status.address) {
        (
            status.address,
            status.server_uuid,
            status.gtid_executed,
            status.last_seen,
        ) = (address, None, None, None);
        (status.writers, status.super_users) = (None, Vec::new());
    }
    if is_replaced {
        (status.discarded_gtid, status.harmless_gtid, status.skipped_gtid) = (None, None, None);
    }
    status.state = followed.finding.state;
    status.message.clone_from(&followed.finding.message);
    let channel = followed.head.as_ref().and_then(|head| head.channels.first());
    // An applier that has stopped at its limit reports no lag.
    status.seconds_behind_source = channel
        .filter(|_| status.state == SourceState::Following)
        .and_then(|channel| channel.seconds_behind_source.or(status.seconds_behind_source));
    status.compared = followed.compared.clone().or(status.compared.take());
    status.withheld_gtid = (!followed.withheld.is_empty()).then(|| followed.withheld.to_string());
    add_to(&mut status.harmless_gtid, &followed.harmless);
    let Some((head, source)) = followed.head.as_ref().zip(followed.source.as_ref()) else {
        return;
    };
    record_writers(status, source);
    record_skipped(status, head, source);
    record_lag(status, head, source, now);
    status.server_uuid = Some(source.server_uuid);
    status.gtid_executed = Some(source.executed.to_string());
    status.last_seen = Some(now.whole_seconds());
    status.missing_transactions = Some(count_transactions(&source.executed.subtract(&head.executed)));
    if status.state == SourceState::Diverged {
        let own = head.transactions().only_from(source.server_uuid.as_uuid());
        add_to(&mut status.discarded_gtid, &own.subtract(&source.logged));
    }
}

/// Records who ignores `read_only`. A source that is a group has a fence instead.
fn record_writers(status: &mut SourceStatus, source: &SourceView) {
    let accounts = source.accounts.as_ref();
    status.writers = writers::describe(accounts, &status.super_users).filter(|_| !source.is_in_group);
    if let Some(accounts) = accounts.filter(|_| !source.is_in_group) {
        status.super_users = writers::track_super_users(accounts, &status.super_users);
    }
}

/// Records that the source accepts writes, and so has the history that counts. Returns whether that is news.
pub fn record_takeover(group: &mut Group, source: &SourceView) -> bool {
    let is_own_site = group
        .status
        .sites
        .iter()
        .any(|site| site.server_uuid == Some(source.server_uuid));
    let stopped = group
        .status
        .source
        .as_deref_mut()
        .and_then(|status| status.writes_stopped.as_mut());
    stopped
        .is_some_and(|stopped| !source.read_only && !is_own_site && !std::mem::replace(&mut stopped.superseded, true))
}

/// Raises the lag to the time for which the head has lacked a transaction. The server's own figure compares the applier with
/// the receiver, so it is 0 while the receiver is slow or stuck.
fn record_lag(status: &mut SourceStatus, head: &ServerView, source: &SourceView, now: Timestamp) {
    let (awaited, since) = (status.awaited_gtid.take(), status.awaited_since.take());
    if status.state != SourceState::Following {
        return;
    }
    let missing = source.executed.subtract(&head.executed);
    let awaited = awaited.and_then(|set| Some(set.parse::<GtidSet>().ok()?.intersect(&missing)));
    let earlier = awaited.filter(|set| !set.is_empty()).zip(since);
    let (awaited, since) = earlier.unwrap_or((missing, now.whole_seconds()));
    if !awaited.is_empty() {
        status.seconds_behind_source = status.seconds_behind_source.max(Some(now.since(since).as_secs()));
        (status.awaited_gtid, status.awaited_since) = (Some(awaited.to_string()), Some(since));
    }
}

/// Reports a head that has applied later transactions than some which the source had at the previous observation. A server
/// ignores those with its own `server_id`, without an error.
fn record_skipped(status: &mut SourceStatus, head: &ServerView, source: &SourceView) {
    let parse = |set: &Option<String>| {
        set.as_deref()
            .and_then(|set| set.parse::<GtidSet>().ok())
            .unwrap_or_default()
    };
    let earlier = parse(&status.gtid_executed);
    let has_passed = status.server_uuid == Some(source.server_uuid)
        && status.state == SourceState::Following
        && !head.executed.intersect(&source.executed).subtract(&earlier).is_empty();
    let known = if has_passed {
        earlier.union(&parse(&status.skipped_gtid))
    } else {
        parse(&status.skipped_gtid)
    };
    let skipped = known.intersect(&source.executed).subtract(&head.transactions());
    status.skipped_gtid = (!skipped.is_empty()).then(|| skipped.to_string());
    if status.skipped_gtid.is_some() && status.state == SourceState::Following {
        (status.state, status.seconds_behind_source) = (SourceState::ReplicationFailed, None);
        status.message = format!(
            "the head has skipped {skipped}, as a server does with transactions that have its server_id; give it another one or \
             replicate_same_server_id=ON, and run kubectl bloodraven seed with --discard"
        );
    }
}

/// Records the events that the source runs. Replication disables them, and a new primary enables those of its predecessor.
pub fn record_events(group: &mut Group, source: &SourceView) {
    // The head of a group that has yielded need not be the site on which they ran.
    if source.is_in_group && source.read_only {
        if let Some(known) = group
            .status
            .event_schedule
            .as_deref_mut()
            .filter(|known| known.site.as_str() == SOURCE_AS_SITE)
        {
            known.enabled.extend(source.enabled_events.iter().cloned());
            known.enabled.sort();
            known.enabled.dedup();
        }
        return;
    }
    group.status.event_schedule = Some(Box::new(EventSchedule {
        site: SiteName::new(SOURCE_AS_SITE),
        enabled: source.enabled_events.clone(),
        disabled: Vec::new(),
        pending: Vec::new(),
    }));
}

pub(super) fn add_to(recorded: &mut Option<String>, more: &GtidSet) {
    if !more.is_empty() {
        let known: GtidSet = recorded.as_deref().and_then(|set| set.parse().ok()).unwrap_or_default();
        *recorded = Some(known.union(more).to_string());
    }
}

/// Adds a new head to the lineage, which the archiver follows. A head that is still behind the last entry would seem to have
/// discarded transactions.
fn extend_lineage(group: &mut Group, site: &SiteName, head: &ServerView, source: Option<&SourceView>) {
    let last = primary::last_promoted(group);
    let start: GtidSet = last
        .and_then(|last| last.gtid_executed.parse().ok())
        .unwrap_or_default();
    let is_due = if head.executed.contains(&start) {
        last.is_none_or(|last| last.server_uuid != head.server_uuid)
    } else {
        source.is_some_and(|source| !source.logged.contains(&start.subtract(&head.executed)))
    };
    if is_due && !head.executed.is_empty() && !has_discarded_data(&head.executed) {
        let entry = LineageEntry::new(site.clone(), head.server_uuid, head.executed.to_string());
        record_promotion(&mut group.status.lineage, entry);
    }
}

/// Whether two versions of the status differ only in what changes with every transaction.
pub fn is_same_apart_from_progress(before: &Group, now: &Group) -> bool {
    let steady = |group: &Group| {
        let mut status = group.status.source.clone()?;
        (status.gtid_executed, status.last_seen, status.missing_transactions) = (None, None, None);
        (status.awaited_gtid, status.awaited_since) = (None, None);
        status
            .compared
            .iter_mut()
            .for_each(|source| source.gtid_executed.clear());
        let limit = u64::from(group.spec.replication.max_lag_seconds);
        Some((status.seconds_behind_source.take() > Some(limit), status))
    };
    let rest = |group: &Group| GroupStatus {
        source: None,
        ..group.status.clone()
    };
    rest(before) == rest(now) && steady(before) == steady(now)
}

/// Completes the status of a group whose annotation shows a cutover. Returns the cutover's message if that was still due.
pub fn end(group: &mut Group) -> Option<String> {
    let is_standby = standby::is_standby(group);
    let status = group.status.source.as_deref_mut();
    let status = status.filter(|status| !is_standby && status.state != SourceState::CutOver)?;
    (status.state, status.seconds_behind_source, status.missing_transactions) = (SourceState::CutOver, None, None);
    (status.writers, status.super_users) = (None, Vec::new());
    status.message =
        "the group was cut over from this source, and watches it for writes while spec.source names it".to_owned();
    let Some(cutover) = &mut status.cutover else {
        return Some(status.message.clone());
    };
    cutover.state = CutoverState::Succeeded;
    Some(cutover.message.clone())
}
