//! The topology manager's metrics.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, PoisonError};

use bloodraven_controllers::topology_manager::report::Report;
use bloodraven_group::fitness;
use bloodraven_types::group::SiteStatus;
use bloodraven_types::source::{SourceState, SourceStatus};
use bloodraven_types::{GroupKey, SiteRole, SiteState};

const POLL_LATENCY: &str = "bloodraven_poll_latency_seconds";
const TRANSITIONS: &str = "bloodraven_state_transitions_total";
const SITE_STATE: &str = "bloodraven_site_state";
const LAG: &str = "bloodraven_replication_lag_seconds";
const WRITABLE_SITES: &str = "bloodraven_writable_sites";
const WITHOUT_WRITABLE_SITE: &str = "bloodraven_without_writable_site_seconds";
const REASSERTS: &str = "bloodraven_primary_reassert_total";
const FENCES: &str = "bloodraven_site_fences_total";
const DIVERGENT: &str = "bloodraven_divergent_transactions";
const NEEDS_RECLONE: &str = "bloodraven_site_needs_reclone";
const RECLONING: &str = "bloodraven_site_recloning";
const SIDECAR_UNREADY: &str = "bloodraven_site_sidecar_unready";
const DELAY: &str = "bloodraven_replication_delay_seconds";
const UNFIT: &str = "bloodraven_site_unfit";
const LOGS_AT_RISK: &str = "bloodraven_site_binary_logs_at_risk";
const LOGS_UNMANAGED: &str = "bloodraven_site_binary_logs_unmanaged";
const ARCHIVING: &str = "bloodraven_archiving";
const STANDBY: &str = "bloodraven_standby";
const SOURCE_FOLLOWED: &str = "bloodraven_source_followed";
const SOURCE_LAG: &str = "bloodraven_source_lag_seconds";
const LATE_WRITES: &str = "bloodraven_former_source_transactions";
const SOURCE_INFO: &str = "bloodraven_source_info";
const AUTOMATION_HELD: &str = "bloodraven_automation_held";
const FAILOVER_READY: &str = "bloodraven_failover_ready";
const WAIT_COUNT: &str = "bloodraven_semi_sync_wait_count";
const UNLIMITED_LOSS: &str = "bloodraven_async_without_loss_limit";
const IN_FLIGHT: &str = "bloodraven_run_in_flight";
const RECLONES: &str = "bloodraven_reclone_operations_total";
const SPLIT_BRAIN_RESOLUTIONS: &str = "bloodraven_split_brain_auto_resolve_total";

pub(crate) fn describe_metrics() {
    metrics::describe_histogram!(
        POLL_LATENCY,
        "Duration of one site probe in seconds, whether or not the site responded."
    );
    metrics::describe_counter!(TRANSITIONS, "Site state transitions.");
    metrics::describe_gauge!(SITE_STATE, "1 for the state a site is in, 0 for the others.");
    metrics::describe_gauge!(
        LAG,
        "A replica's lag in seconds, including transactions that it has not received; -1 when it is unknown."
    );
    metrics::describe_gauge!(DELAY, "A replica's SOURCE_DELAY: the part of its lag that is intended.");
    metrics::describe_gauge!(
        UNFIT,
        "1 while a problem in status.sites[].problems keeps the site from being promoted, and it is not paused."
    );
    metrics::describe_gauge!(
        WRITABLE_SITES,
        "Number of writable sites in a group; investigate any value other than 1, or than 0 in a standby."
    );
    metrics::describe_gauge!(
        WITHOUT_WRITABLE_SITE,
        "Seconds since a site of the group last accepted writes; 0 while one does. Rises briefly during a planned failover."
    );
    metrics::describe_counter!(
        REASSERTS,
        "Primaries that were left read-only and were made writable again."
    );
    metrics::describe_counter!(
        FENCES,
        "Sites fenced because they must not accept writes, by cause: never-promoted or split-brain."
    );
    metrics::describe_gauge!(DIVERGENT, "Transactions of a site that the primary does not have.");
    metrics::describe_gauge!(
        NEEDS_RECLONE,
        "1 for a site that must be recloned before it can replicate from the primary."
    );
    metrics::describe_gauge!(
        SIDECAR_UNREADY,
        "1 for a candidate whose sidecar does not respond to the topology manager or reports a problem."
    );
    metrics::describe_gauge!(
        LOGS_AT_RISK,
        "1 while a site's volume is filling up with logs that are still needed."
    );
    metrics::describe_gauge!(
        LOGS_UNMANAGED,
        "1 while spec.binaryLogs.autoPurge is set and the site's sidecar does not purge logs."
    );
    metrics::describe_gauge!(
        ARCHIVING,
        "1 while the group's archiver works, 0 while it does not report or is over 10 minutes behind, and -1 without an archive."
    );
    metrics::describe_gauge!(
        STANDBY,
        "1 while the group is a standby, in which no site is meant to be writable."
    );
    metrics::describe_gauge!(
        SOURCE_FOLLOWED,
        "1 while the head of a standby replicates from its source, and 0 if not. NaN for other groups."
    );
    metrics::describe_gauge!(
        SOURCE_LAG,
        "The lag of a standby's head behind its source, in seconds; -1 when it is unknown."
    );
    metrics::describe_gauge!(
        SOURCE_INFO,
        "1 for the address of the source that a standby follows, and 0 for earlier ones."
    );
    metrics::describe_gauge!(
        LATE_WRITES,
        "The transactions that a group's former source has committed after the cutover, while spec.source names it."
    );
    metrics::describe_gauge!(RECLONING, "1 for a site that is being recloned.");
    metrics::describe_gauge!(
        AUTOMATION_HELD,
        "1 while an automation hold is in effect: automation is paused for the group until an administrator acknowledges the hold."
    );
    metrics::describe_gauge!(
        IN_FLIGHT,
        "1 while a failover is in progress, by kind: planned or emergency. A deferred failover does not count."
    );
    metrics::describe_gauge!(
        FAILOVER_READY,
        "1 if another site would take over promptly if the primary died now, and 0 if not. NaN for a group that has no write lease by choice, or that this pod no longer manages."
    );
    metrics::describe_gauge!(
        WAIT_COUNT,
        "The number of replicas that the primary's commits wait for; 0 while the primary is alone. NaN under Async, in a standby, and without a primary."
    );
    metrics::describe_gauge!(
        UNLIMITED_LOSS,
        "1 for a group with durability Async and no spec.replication.maxDataLossSeconds, whose failovers may lose any number of writes."
    );
    metrics::describe_counter!(RECLONES, "Clone operations started to replace a site's data.");
    metrics::describe_counter!(
        SPLIT_BRAIN_RESOLUTIONS,
        "Additional writable sites fenced automatically to resolve a split brain, by the site that was kept."
    );
}

/// Updates the metrics from a report of a group's loops.
#[expect(
    clippy::cast_precision_loss,
    reason = "a group has at most 16 sites, and a gauge need not be exact above 2^53 transactions"
)]
pub(crate) fn report(group: &GroupKey, report: Report<'_>) {
    match report {
        Report::Polled { site, took } => {
            metrics::histogram!(POLL_LATENCY, &labels(group, &[("site", site)])).record(took.as_secs_f64());
        }
        Report::Transition { site, from, to } => {
            let labels = labels(group, &[("site", site), ("from", &from), ("to", &to)]);
            metrics::counter!(TRANSITIONS, &labels).increment(1);
        }
        Report::Site(role, status) => self::report_site(group, role, status),
        Report::Writable(sites) => metrics::gauge!(WRITABLE_SITES, &labels(group, &[])).set(sites as f64),
        Report::WriteOutage(time) => {
            metrics::gauge!(WITHOUT_WRITABLE_SITE, &labels(group, &[])).set(time.as_secs_f64())
        }
        Report::Reasserted(site) => metrics::counter!(REASSERTS, &labels(group, &[("site", site)])).increment(1),
        Report::Fenced(site, cause) => {
            metrics::counter!(FENCES, &labels(group, &[("site", site), ("cause", &cause)])).increment(1);
        }
        Report::SplitBrainResolved(kept) => {
            metrics::counter!(SPLIT_BRAIN_RESOLUTIONS, &labels(group, &[("prefer_site", kept)])).increment(1);
        }
        Report::Divergent(site, transactions) => {
            metrics::gauge!(DIVERGENT, &labels(group, &[("site", &site)])).set(transactions as f64);
        }
        Report::NeedsReclone(site, needs) => {
            metrics::gauge!(NEEDS_RECLONE, &labels(group, &[("site", &site)])).set(f64::from(u8::from(needs)));
        }
        Report::Recloning(site, is_live) => {
            metrics::gauge!(RECLONING, &labels(group, &[("site", &site)])).set(f64::from(u8::from(is_live)));
        }
        Report::SidecarUnready(site, is_unready) => {
            metrics::gauge!(SIDECAR_UNREADY, &labels(group, &[("site", &site)])).set(f64::from(u8::from(is_unready)));
        }
        Report::Held(held) => metrics::gauge!(AUTOMATION_HELD, &labels(group, &[])).set(f64::from(u8::from(held))),
        Report::FailoverReady(is_ready) => {
            metrics::gauge!(FAILOVER_READY, &labels(group, &[])).set(is_ready.map_or(f64::NAN, f64::from));
        }
        Report::WaitCount(count) => {
            metrics::gauge!(WAIT_COUNT, &labels(group, &[])).set(count.map_or(f64::NAN, f64::from));
        }
        Report::UnlimitedLoss(is_unlimited) => {
            metrics::gauge!(UNLIMITED_LOSS, &labels(group, &[])).set(f64::from(is_unlimited));
        }
        Report::BinaryLogs {
            site,
            is_at_risk,
            is_unmanaged,
        } => {
            let labels = labels(group, &[("site", &site)]);
            metrics::gauge!(LOGS_AT_RISK, &labels).set(f64::from(is_at_risk));
            metrics::gauge!(LOGS_UNMANAGED, &labels).set(f64::from(is_unmanaged));
        }
        Report::Archiving(works) => metrics::gauge!(ARCHIVING, &labels(group, &[])).set(works.map_or(-1.0, f64::from)),
        Report::Standby(is_standby, source) => report_source(group, is_standby, source),
        Report::LateWrites(count) => {
            metrics::gauge!(LATE_WRITES, &labels(group, &[])).set(u32::try_from(count).unwrap_or(u32::MAX));
        }
        Report::InFlight(kind, is_live) => {
            metrics::gauge!(IN_FLIGHT, &labels(group, &[("kind", &kind)])).set(f64::from(u8::from(is_live)));
        }
        Report::CloneStarted(site) => metrics::counter!(RECLONES, &labels(group, &[("site", site)])).increment(1),
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a gauge need not be exact above 2^53 seconds of lag"
)]
fn report_source(group: &GroupKey, is_standby: bool, source: Option<&SourceStatus>) {
    /// The address that each group was last reported with.
    static ADDRESSES: Mutex<BTreeMap<GroupKey, String>> = Mutex::new(BTreeMap::new());
    let (of_group, address) = (labels(group, &[]), source.map(|source| &source.address));
    let is_followed = source.is_some_and(|source| source.state == SourceState::Following);
    let lag = source.and_then(|source| source.seconds_behind_source);
    metrics::gauge!(STANDBY, &of_group).set(f64::from(is_standby));
    metrics::gauge!(SOURCE_FOLLOWED, &of_group).set(if is_standby { f64::from(is_followed) } else { f64::NAN });
    metrics::gauge!(SOURCE_LAG, &of_group).set(lag.map_or(-1.0, |seconds| seconds as f64));
    let mut addresses = ADDRESSES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(earlier) = addresses.remove(group).filter(|earlier| Some(earlier) != address) {
        metrics::gauge!(SOURCE_INFO, &labels(group, &[("address", &earlier)])).set(0.0);
    }
    if let Some(address) = address {
        metrics::gauge!(SOURCE_INFO, &labels(group, &[("address", address)])).set(1.0);
        addresses.insert(group.clone(), address.clone());
    }
}

fn labels(group: &GroupKey, own: &[(&'static str, &dyn Display)]) -> Vec<(&'static str, String)> {
    let of_group = [("namespace", group.namespace.clone()), ("group", group.name.clone())];
    let own = own.iter().map(|(name, value)| (*name, value.to_string()));
    of_group.into_iter().chain(own).collect()
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a gauge need not be exact above 2^53 seconds of lag"
)]
fn report_site(group: &GroupKey, role: SiteRole, status: &SiteStatus) {
    let mut labels = labels(group, &[("site", &status.name), ("role", &role)]);
    let lag = status.seconds_behind_source.map_or(-1.0, |seconds| seconds as f64);
    metrics::gauge!(LAG, &labels).set(lag);
    metrics::gauge!(DELAY, &labels).set(status.source_delay_seconds as f64);
    metrics::gauge!(UNFIT, &labels).set(f64::from(u8::from(fitness::is_unfit_target(&status.problems))));
    for state in [
        SiteState::Unknown,
        SiteState::Writable,
        SiteState::ReadOnly,
        SiteState::Unreachable,
        SiteState::Saturated,
    ] {
        labels.truncate(4);
        labels.push(("state", state.to_string()));
        let value = if state == status.state { 1.0 } else { 0.0 };
        metrics::gauge!(SITE_STATE, &labels).set(value);
    }
}
