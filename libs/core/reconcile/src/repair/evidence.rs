//! The evidence that a repair needs before it discards transactions or makes two sites look equal, and which sites may
//! supply it. `libs/README.md` lists the statements.
//!
//! The MySQL adapter refuses to delete an unapplied transaction unless the caller names it as expendable.
//! [`may_discard_relay_log`] is the only decision that allows a caller to do so.

use std::collections::BTreeMap;

use bloodraven_group::durability;
use bloodraven_group::fitness::{self};
use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::observation::Channel;
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{Group, ProblemCode, ServerUuid, SiteName};

use crate::repair::rejoin;

/// The applier's errors for a relay log that is corrupt or missing, as numbered for clients and for the error log.
const UNREADABLE_RELAY_LOG_ERRORS: [&str; 4] = ["1594:", "13121:", "1872:", "13124:"];

/// Why a replica cannot replicate from the primary with its current relay log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiscardReason {
    /// The applier cannot read the relay log.
    Unreadable,
    /// The relay log has these transactions, which are not part of the group's history.
    Divergent(GtidSet),
    /// The applier fails, and MySQL keeps the relay log across a change of the source only while the applier runs.
    CannotChangeSource,
    /// The channel must be set up again, but the group can commit without that.
    Reconfiguration,
}

/// A replica's relay log. The primary has all of it, apart from [`DiscardReason::Divergent`] transactions.
#[derive(Clone, Copy, Debug)]
pub struct RelayLog<'a> {
    /// The replica.
    pub site: &'a SiteName,
    /// The primary.
    pub primary: &'a SiteName,
    /// The transactions that were received and not applied, read after the receiver was stopped.
    pub unapplied: &'a GtidSet,
}

/// Whether the channel's applier has failed to read the relay log.
pub fn is_relay_log_unreadable(channel: &Channel) -> bool {
    let error = channel.sql_error.as_deref().unwrap_or_default();
    UNREADABLE_RELAY_LOG_ERRORS
        .iter()
        .any(|number| error.starts_with(number))
}

/// Whether a relay log may be deleted. `executed` has the live `gtid_executed` of the sites that respond.
///
/// The primary's own copy is not enough under `SemiSync`, because clients were promised that their commits survive its
/// loss. Another relay log does not count either: two replicas would each rely on the other's.
pub fn may_discard_relay_log(
    group: &Group,
    log: RelayLog<'_>,
    reason: &DiscardReason,
    executed: &BTreeMap<SiteName, GtidSet>,
) -> bool {
    let ackers = durability::possible_ackers(group, log.primary);
    let copies = ackers.iter().filter(|other| {
        *other != log.site
            && is_witness(group, other)
            && executed.get(*other).is_some_and(|set| set.contains(log.unapplied))
    });
    let is_redundant = log.unapplied.is_empty()
        || !ackers.contains(log.site)
        || copies.count()
            >= durability::observed_quorum(group, log.primary)
                .map_or(durability::floor(group), |quorum| quorum.wait_count) as usize;
    match reason {
        // No failover could recover the transactions from this copy. Fetching them again makes a usable one.
        DiscardReason::Unreadable => true,
        DiscardReason::Divergent(divergent) => rejoin::may_discard_received(group, log.site, divergent),
        // This copy cannot be applied, no other site will make one, and nothing commits until this site is repointed.
        DiscardReason::CannotChangeSource => {
            is_redundant
                || durability::lacks_ackers_without(group, log.site)
                || durability::will_run_alone_without(group, log.site)
        }
        DiscardReason::Reconfiguration => is_redundant,
    }
}

/// Whether a GTID in the site's `gtid_executed` proves that the site has the transaction's data and can supply it.
fn is_witness(group: &Group, site: &SiteName) -> bool {
    fitness::is_fit(group, site, SiteJob::Donor)
        && fitness::status_of(group, site).is_some_and(durability::can_replicate)
}

/// Whether the site's binary log can prove that these transactions change no data.
///
/// A replica logs a transaction that it filters or skips as an empty one, so for another server's transactions the site
/// must be fit as a donor. Its own transactions pass only through its binary log filters.
pub fn is_binary_log_evidence(group: &Group, site: &SiteName, server: ServerUuid, transactions: &GtidSet) -> bool {
    // The marker of a clone is an empty transaction, but means that the site's data is gone.
    if !transactions.only_from(GIVEN_UP.as_uuid()).is_empty() {
        return false;
    }
    let problems = fitness::recorded_problems(group, site);
    let is_own = transactions.without(server.as_uuid()).is_empty();
    let logs_everything = [ProblemCode::BinlogFilter, ProblemCode::BinlogUnusable]
        .iter()
        .all(|code| !fitness::has_problem(&problems, code));
    logs_everything && (is_own || fitness::is_fit(group, site, SiteJob::Donor))
}
