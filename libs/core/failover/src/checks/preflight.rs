//! Preflight checks for a planned failover, which report obstacles before anything is fenced (X-PRE-01).
//!
//! Real requests and dry runs use the same checks. A real request waits in admission while any finding blocks it, and a
//! dry run shows all findings.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_group::names::format_name_list;
use bloodraven_group::probe_results::ProbeResults;
use bloodraven_group::run::sites::SitePair;
use bloodraven_gtid::GtidSet;
use bloodraven_types::enums::{Check, Severity};
use bloodraven_types::fact::{Granted, Waiting};
use bloodraven_types::observation::{BlockerKind, BlockingSession, EventStatus, ServerExamination};
use bloodraven_types::preflight::{Finding, MissingRight, Rights};
use bloodraven_types::sql::grants::Grants;
use bloodraven_types::text::counted;
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::{Group, SiteName, WaitReason, Warning};

use crate::checks::channel_tls;

/// The age in seconds from which an open transaction is reported.
const LONG_TRANSACTION_SECONDS: u64 = 1;
/// The maximum number of findings per check and site listed in a wait detail. The rest are only counted.
const MAX_LISTED_FINDINGS: usize = 3;

/// The privileges that the controller account needs on a server that changes role, each with its purpose.
const REQUIRED_PRIVILEGES: [(&str, &str); 6] = [
    ("SYSTEM_VARIABLES_ADMIN", "SET GLOBAL super_read_only"),
    ("CONNECTION_ADMIN", "SET GLOBAL super_read_only and KILL"),
    ("REPLICATION_SLAVE_ADMIN", "STOP REPLICA and CHANGE REPLICATION SOURCE"),
    ("REPLICATION CLIENT", "SHOW REPLICA STATUS"),
    ("RELOAD", "RESET REPLICA ALL"),
    ("PROCESS", "listing other accounts' sessions"),
];

/// The data collected from the servers for one planned failover.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The current primary.
    pub source: &'a SiteName,
    /// The site to promote.
    pub target: &'a SiteName,
    /// The probe results of all sites.
    pub answers: &'a ProbeResults,
    /// The examination of the source server.
    pub on_source: &'a ServerExamination,
    /// The examination of the target server.
    pub on_target: &'a ServerExamination,
    /// Why the replication account could not connect to the target, if it could not.
    pub login_error: Option<&'a dyn std::error::Error>,
    /// Whether the run lets the fencer kill blocking sessions on the source instead of waiting for them.
    pub end_blockers: bool,
}

/// Returns all findings for the servers, blocking ones first.
pub fn collect_findings(group: &Group, evidence: Evidence<'_>) -> Vec<Finding> {
    let Evidence { source, target, .. } = evidence;
    let mut found = Vec::new();
    for (site, server) in [(source, evidence.on_source), (target, evidence.on_target)] {
        let is_source = site == source;
        found.extend(
            server
                .blockers
                .iter()
                .filter_map(|one| blocker_finding(site, one, is_source, evidence.end_blockers)),
        );
        found.extend(check_privileges(site, server));
        found.extend(visibility_findings(site, server, is_source));
    }
    found.extend(check_prepared_xa(source, evidence.on_source));
    found.extend(check_semi_sync_acks(source, evidence.on_source));
    found.extend(check_open_transactions(source, evidence.on_source));

    found.extend(check_scheduled_events(target, evidence.on_source, evidence.on_target));
    found.extend(check_purged_transactions(group, evidence));
    if let Some(error) = evidence.login_error {
        let detail =
            format!("the replication account cannot log in, so no site could replicate from the new primary: {error}");
        found.push(Finding::blocks(Check::ReplicationLoginFails, detail).at(target));
    }
    sort_blocking_first(&mut found);
    found
}

/// Checks that the failover would not silently weaken replication TLS (X-TLS-01). The source has no replication channel
/// whose settings it could keep, so as a replica it gets the configured ones, which may be weaker than the target's
/// current ones.
pub fn check_replication_tls(
    sites: SitePair<'_>,
    now: Option<&ChannelTls>,
    configured: &ChannelTls,
) -> Option<Finding> {
    let SitePair { source, target } = sites;
    let lost = channel_tls::describe_tls_downgrade(now?, configured)?;
    let detail = format!(
        "this site would replicate from \"{target}\" with weaker TLS settings than \"{target}\" uses now: {lost}"
    );
    Some(Finding::blocks(Check::ReplicationLoginFails, detail).at(source))
}

/// Sorts blocking findings first, and otherwise preserves the order.
pub fn sort_blocking_first(findings: &mut [Finding]) {
    findings.sort_by_key(|finding| finding.severity);
}

/// Builds a wait from all blocking findings, with the first one's reason. Only a few findings of each kind are listed,
/// because hundreds of sessions may block in the same way.
pub fn wait_for_findings(findings: &[Finding]) -> Option<Waiting> {
    let blocking = findings.iter().filter(|finding| finding.severity == Severity::Blocks);
    let first = blocking.clone().next()?;
    let mut alike = BTreeMap::new();
    let (mut details, mut more) = (Vec::new(), 0_usize);
    for finding in blocking {
        let count = alike.entry((finding.check.as_str(), &finding.site)).or_insert(0_usize);
        *count += 1;
        if *count <= MAX_LISTED_FINDINGS {
            details.push(finding.to_string());
        } else {
            more += 1;
        }
    }
    if more > 0 {
        details.push(format!("and {more} more"));
    }
    Some(Waiting {
        reason: wait_reason(first.check),
        detail: details.join("; "),
    })
}

/// Adds the findings to the grant as warnings and remarks.
#[must_use]
pub fn add_findings_to_grant(granted: Granted, findings: &[Finding]) -> Granted {
    let warned: BTreeSet<Warning> = findings
        .iter()
        .filter(|finding| finding.code.is_none())
        .filter_map(|finding| warning(finding.check))
        .collect();
    Granted {
        warnings: warned.into_iter().collect(),
        // `NotVisible` findings are the same for every run, so only a dry run reports them.
        remarks: findings
            .iter()
            .filter(|finding| finding.check != Check::NotVisible)
            .map(ToString::to_string)
            .collect(),
        ..granted
    }
}

/// Returns the wait reason for a blocking check.
pub const fn wait_reason(check: Check) -> WaitReason {
    match check {
        Check::FenceWouldBlock
        | Check::FenceBlockedSemiSync
        | Check::BackupLockHeld
        | Check::TableLockHeld
        | Check::LongTransaction
        | Check::PreparedTransactions
        | Check::SemiSyncAckMissing => WaitReason::FenceWouldBlock,
        Check::TargetLagging => WaitReason::TargetLagging,
        Check::Request
        | Check::Claim
        | Check::BinaryLogUnusable
        | Check::FollowersNeedReclone
        | Check::EventsDisabled
        | Check::PrivilegeMissing
        | Check::ReplicationLoginFails
        | Check::ApiRightMissing
        | Check::ProgramSilent
        | Check::NotVisible => WaitReason::PreflightFailed,
    }
}

/// Returns the result warning that a check's finding causes, if any.
const fn warning(check: Check) -> Option<Warning> {
    match check {
        Check::EventsDisabled => Some(Warning::EventsDisabled),
        Check::FollowersNeedReclone => Some(Warning::FollowersNeedReclone),
        Check::Request
        | Check::Claim
        | Check::TargetLagging
        | Check::FenceWouldBlock
        | Check::FenceBlockedSemiSync
        | Check::BackupLockHeld
        | Check::TableLockHeld
        | Check::LongTransaction
        | Check::PreparedTransactions
        | Check::SemiSyncAckMissing
        | Check::BinaryLogUnusable
        | Check::PrivilegeMissing
        | Check::ReplicationLoginFails
        | Check::ApiRightMissing
        | Check::ProgramSilent
        | Check::NotVisible => None,
    }
}

/// Converts a blocking session to a finding. On the source, every session that would delay the fence counts. On the
/// target only locks count, because they would still be held when it becomes writable (reports B16, B19, B24), and
/// running statements there come from readers. If the fencer is going to kill the session, the finding is only a
/// warning (X-BUSY-01).
fn blocker_finding(site: &SiteName, blocker: &BlockingSession, is_source: bool, is_ended: bool) -> Option<Finding> {
    let check = match (blocker.kind, is_source) {
        (BlockerKind::Statement | BlockerKind::SchemaChange, true) => Check::FenceWouldBlock,
        (BlockerKind::SemiSyncAck, true) => Check::FenceBlockedSemiSync,
        (BlockerKind::TableLock, true | false) => Check::TableLockHeld,
        (BlockerKind::BackupLock, true | false) => Check::BackupLockHeld,
        (BlockerKind::Statement | BlockerKind::SchemaChange | BlockerKind::SemiSyncAck, false) => return None,
    };
    let finding = if is_source && is_ended {
        Finding::warns(check, blocker.what.clone())
    } else {
        Finding::blocks(check, blocker.what.clone())
    };
    Some(finding.at(site).of_session(blocker.id, &blocker.user, blocker.seconds))
}

/// Prepared XA transactions survive the drain and may be committed after the fence is lifted (report B25).
fn check_prepared_xa(source: &SiteName, server: &ServerExamination) -> Option<Finding> {
    let ids = server.prepared.as_ref().filter(|ids| !ids.is_empty())?;
    let detail = format!("{} prepared XA transactions: {}", ids.len(), format_name_list(ids));
    Some(Finding::blocks(Check::PreparedTransactions, detail).at(source))
}

fn check_semi_sync_acks(source: &SiteName, server: &ServerExamination) -> Option<Finding> {
    let semi_sync = server
        .semi_sync
        .filter(|one| one.active && one.clients < one.wait_for)?;
    let detail = format!(
        "each commit waits for {}, but the number of connected semi-synchronous replicas is {}",
        counted(semi_sync.wait_for, "acknowledgement"),
        semi_sync.clients
    );
    Some(Finding::blocks(Check::SemiSyncAckMissing, detail).at(source))
}

/// The fence does not wait for an open transaction: its COMMIT fails afterwards, so the finding names the session.
fn check_open_transactions(source: &SiteName, server: &ServerExamination) -> Vec<Finding> {
    let long = server
        .transactions
        .iter()
        .filter(|one| one.seconds >= LONG_TRANSACTION_SECONDS);
    long.map(|one| {
        let state = if one.idle {
            "idle in a transaction"
        } else {
            "a transaction"
        };
        let detail = format!(
            "{state} with {} changed rows; its COMMIT will fail once the source is fenced",
            one.rows_modified
        );
        let finding = Finding::warns(Check::LongTransaction, detail).at(source);
        finding.of_session(one.session, &one.user, one.seconds)
    })
    .collect()
}

/// Checks that scheduled events will run on the target. Replicated events stay disabled there until they are handed
/// over, which requires privileges, and no event runs while the scheduler is off (report B75).
fn check_scheduled_events(
    target: &SiteName,
    source: &ServerExamination,
    server: &ServerExamination,
) -> Option<Finding> {
    let waiting: Vec<String> = server
        .events
        .iter()
        .filter(|event| event.status == EventStatus::DisabledOnReplica)
        .map(|event| event.full_name())
        .collect();
    let granted = Grants::parse(&server.grants);
    let sees = is_granted(&granted, "EVENT");
    // MySQL 8.2 introduced `SET_ANY_DEFINER` to replace `SET_USER_ID`, which 8.4 no longer has.
    let hands_over = sees && (is_granted(&granted, "SET_ANY_DEFINER") || is_granted(&granted, "SET_USER_ID"));
    let detail = if !sees {
        "the controller account lacks EVENT, so scheduled events cannot be listed or handed over".to_owned()
    } else if waiting.is_empty() {
        return None;
    } else if source.event_scheduler && !server.event_scheduler {
        format!(
            "event_scheduler is OFF here but ON on the source; these events will not run: {}",
            format_name_list(&waiting)
        )
    } else if !hands_over {
        format!(
            "the controller account lacks SET_ANY_DEFINER (SET_USER_ID before MySQL 8.2), which is required to hand over these events: {}",
            format_name_list(&waiting)
        )
    } else {
        return None;
    };
    Some(Finding::warns(Check::EventsDisabled, detail).at(target))
}

/// Finds replicas that lack transactions which the target has purged, and so could not replicate from it (report B74).
/// This is only a warning, because they may still receive those transactions from the source.
fn check_purged_transactions(group: &Group, evidence: Evidence<'_>) -> Vec<Finding> {
    let Ok(purged) = evidence.on_target.gtid_purged.parse::<GtidSet>() else {
        let detail = format!("gtid_purged cannot be parsed: {:?}", evidence.on_target.gtid_purged);
        return vec![Finding::warns(Check::FollowersNeedReclone, detail).at(evidence.target)];
    };
    let followers = group.spec.sites.iter().filter(|site| site.name != *evidence.target);
    followers
        .filter_map(|site| {
            let answer = evidence.answers.get(&site.name)?.as_ref().ok()?;
            let executed = answer.gtid_executed.parse::<GtidSet>().ok()?;
            let lost = purged.subtract(&executed);
            let detail = format!(
                "needs {} that \"{}\" has purged, and must be recloned unless it receives them before the failover: {lost}", counted(lost.count(), "transaction"),
                evidence.target
            );
            (!lost.is_empty()).then(|| Finding::warns(Check::FollowersNeedReclone, detail).at(&site.name))
        })
        .collect()
}

fn check_privileges(site: &SiteName, server: &ServerExamination) -> Vec<Finding> {
    let missing = describe_missing_privileges(&server.grants).into_iter();
    missing
        .map(|detail| Finding::blocks(Check::PrivilegeMissing, detail).at(site))
        .collect()
}

/// Describes each privilege that the controller account needs to change a server's role, and that its `SHOW GRANTS` lacks.
pub fn describe_missing_privileges(grants: &[String]) -> Vec<String> {
    let granted = Grants::parse(grants);
    REQUIRED_PRIVILEGES
        .iter()
        .filter(|(privilege, _)| !is_granted(&granted, privilege))
        .map(|(privilege, purpose)| {
            format!("the controller account lacks {privilege}, which is required for {purpose}")
        })
        .collect()
}

/// Reports the checks that cannot run because the server does not expose the necessary data.
fn visibility_findings(site: &SiteName, server: &ServerExamination, is_source: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    if !server.sees_locks {
        let detail = "locks of idle sessions cannot be seen: the performance schema or its instrument \
                      wait/lock/metadata/sql/mdl is off";
        found.push(Finding::warns(Check::NotVisible, detail).at(site));
    }
    if server.prepared.is_none() {
        let detail = "prepared XA transactions cannot be seen: the controller account lacks XA_RECOVER_ADMIN";
        // The fencer cannot check for them either, so on the source this is reported for every run.
        let check = if is_source {
            Check::PreparedTransactions
        } else {
            Check::NotVisible
        };
        found.push(Finding::warns(check, detail).at(site));
    }
    found
}

/// Whether a global privilege is granted. `SUPER` implies the dynamic privileges that were split from it.
fn is_granted(grants: &Grants, privilege: &str) -> bool {
    grants.has_global(privilege) || privilege.contains("_ADMIN") && grants.has_global("SUPER")
}

/// Converts each component's report of its Kubernetes permissions to findings (report B62).
pub fn permission_findings(answers: &Rights) -> Vec<Finding> {
    let mut found = Vec::new();
    for (program, answer) in answers {
        let Some(missing) = answer else {
            let detail = format!("{program} is not responding on the bus, so its steps of a failover would not run");
            found.push(Finding::blocks(Check::ProgramSilent, detail));
            continue;
        };
        // One finding covers all failed requests. It blocks if any of them was for a required permission.
        let failures = missing
            .iter()
            .filter_map(|right| Some((right.optional, right.check_error()?)));
        if let Some((optional, error)) = failures.min() {
            let detail = format!("{program} could not check its permissions with the API server: {error}");
            found.push(if optional {
                Finding::warns(Check::ProgramSilent, detail)
            } else {
                Finding::blocks(Check::ProgramSilent, detail)
            });
        }
        for MissingRight { right, optional, .. } in missing.iter().filter(|right| right.check_error().is_none()) {
            let detail = format!("{program} lacks permission to {right}");
            found.push(if *optional {
                Finding::warns(Check::ApiRightMissing, detail)
            } else {
                Finding::blocks(Check::ApiRightMissing, detail)
            });
        }
    }
    found
}
