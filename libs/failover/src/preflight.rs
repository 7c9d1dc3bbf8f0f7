//! The pre-checks of a planned failover: what stands in its way, named before anything is fenced (X-PRE-01).
//!
//! One judgement for both: a real request waits in admission while a finding blocks, a dry run shows all of them.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_gtid::GtidSet;
use bloodraven_types::fact::{Granted, Waiting};
use bloodraven_types::observation::{BlockerKind, BlockingSession, EventStatus, ServerExamination};
use bloodraven_types::preflight::{Finding, MissingRight, Rights};
use bloodraven_types::tls::ChannelTls;
use bloodraven_types::words::{Check, Severity};
use bloodraven_types::{Group, SiteName, WaitReason, Warning};

use crate::channel_tls;
use crate::judge::Answers;

/// A transaction that has been open for this long is named, in seconds.
const LONG_TRANSACTION: u64 = 1;
/// How many names a finding lists before it only counts them.
const LISTED: usize = 10;
/// How many findings of one kind a wait names before it only counts them.
const TOLD: usize = 3;

/// What the controllers' account needs on a server that changes its role, and what for.
const NEEDED: [(&str, &str); 6] = [
    ("SYSTEM_VARIABLES_ADMIN", "SET GLOBAL super_read_only"),
    ("CONNECTION_ADMIN", "SET GLOBAL super_read_only and KILL"),
    ("REPLICATION_SLAVE_ADMIN", "STOP REPLICA and CHANGE REPLICATION SOURCE"),
    ("REPLICATION CLIENT", "SHOW REPLICA STATUS"),
    ("RELOAD", "RESET REPLICA ALL"),
    ("PROCESS", "the sessions of others"),
];

/// What was asked of the servers of one planned failover.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// The site that has the role.
    pub source: &'a SiteName,
    /// The site that is to have it.
    pub target: &'a SiteName,
    /// What every site answered.
    pub answers: &'a Answers,
    /// What the source's server was found to hold.
    pub on_source: &'a ServerExamination,
    /// What the target's server was found to hold.
    pub on_target: &'a ServerExamination,
    /// Whether the replication account could log in to the target; the text says why not.
    pub login: &'a Result<(), String>,
    /// Whether the run leaves it to the fence to end what is in its way on the source.
    pub end_blockers: bool,
}

/// Everything that the servers show, what blocks first.
pub fn findings(group: &Group, evidence: Evidence<'_>) -> Vec<Finding> {
    let Evidence { source, target, .. } = evidence;
    let mut found = Vec::new();
    for (site, server) in [(source, evidence.on_source), (target, evidence.on_target)] {
        let is_source = site == source;
        found.extend(
            server
                .blockers
                .iter()
                .filter_map(|one| blocker(site, one, is_source, evidence.end_blockers)),
        );
        found.extend(privileges(site, server));
        found.extend(invisible(site, server, is_source));
    }
    found.extend(prepared(source, evidence.on_source));
    found.extend(acknowledgements(source, evidence.on_source));
    found.extend(transactions(source, evidence.on_source));

    found.extend(events(target, evidence.on_source, evidence.on_target));
    found.extend(purged(group, evidence));
    if let Err(error) = evidence.login {
        let detail =
            format!("the replication account cannot log in, so that no site could follow the new primary: {error}");
        found.push(Finding::blocks(Check::ReplicationLoginFails, detail).at(target));
    }
    sort(&mut found);
    found
}

/// A source that becomes a follower has no connection whose protection it could keep: it gets what is configured. When that is less than the
/// target has as a follower now, the group would lose it without a word (X-TLS-01).
pub fn replication_tls(
    (source, target): (&SiteName, &SiteName),
    now: Option<&ChannelTls>,
    configured: &ChannelTls,
) -> Option<Finding> {
    let lost = channel_tls::lost(now?, configured)?;
    let detail = format!("it would follow \"{target}\" with less protection than \"{target}\" follows it now: {lost}");
    Some(Finding::blocks(Check::ReplicationLoginFails, detail).at(source))
}

/// What blocks first, otherwise as found.
pub fn sort(findings: &mut [Finding]) {
    findings.sort_by_key(|finding| finding.severity);
}

/// What a request waits for: all that blocks, under the reason of the first. Of hundreds of sessions that do the same a few are named.
pub fn waiting(findings: &[Finding]) -> Option<Waiting> {
    let blocking = findings.iter().filter(|finding| finding.severity == Severity::Blocks);
    let first = blocking.clone().next()?;
    let mut alike = BTreeMap::new();
    let (mut told, mut more) = (Vec::new(), 0_usize);
    for finding in blocking {
        let count = alike.entry((finding.check.as_str(), &finding.site)).or_insert(0_usize);
        *count += 1;
        if *count <= TOLD {
            told.push(finding.to_string());
        } else {
            more += 1;
        }
    }
    if more > 0 {
        told.push(format!("and {more} more"));
    }
    Some(Waiting {
        reason: wait_reason(first.check),
        detail: told.join("; "),
    })
}

/// The grant with what the findings say of the run from its start.
#[must_use]
pub fn qualified(granted: Granted, findings: &[Finding]) -> Granted {
    let warned: BTreeSet<Warning> = findings
        .iter()
        .filter(|finding| finding.code.is_none())
        .filter_map(|finding| warning(finding.check))
        .collect();
    Granted {
        warnings: warned.into_iter().collect(),
        // What cannot be seen is the same at each run, and for a dry run to say.
        remarks: findings
            .iter()
            .filter(|finding| finding.check != Check::NotVisible)
            .map(ToString::to_string)
            .collect(),
        ..granted
    }
}

/// Under which reason a request waits for a check that blocks.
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

/// The warning of the result that a finding leads to.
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

/// On the source everything that a fence waits for is in the way; on the target locks are, since it would be opened under them
/// (reports B16, B19, B24). Statements that run on the target are those of readers. What a fence ends on the source is
/// only named when it is to (X-BUSY-01).
fn blocker(site: &SiteName, blocker: &BlockingSession, is_source: bool, is_ended: bool) -> Option<Finding> {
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
fn prepared(source: &SiteName, server: &ServerExamination) -> Option<Finding> {
    let ids = server.prepared.as_ref().filter(|ids| !ids.is_empty())?;
    let detail = format!("{} prepared XA transactions: {}", ids.len(), listed(ids));
    Some(Finding::blocks(Check::PreparedTransactions, detail).at(source))
}

fn acknowledgements(source: &SiteName, server: &ServerExamination) -> Option<Finding> {
    let semi_sync = server
        .semi_sync
        .filter(|one| one.active && one.clients < one.wait_for)?;
    let detail = format!(
        "each commit waits for {} acknowledgements and {} replicas are there to give one",
        semi_sync.wait_for, semi_sync.clients
    );
    Some(Finding::blocks(Check::SemiSyncAckMissing, detail).at(source))
}

/// The fence does not wait for an open transaction: its COMMIT fails afterwards, so the finding names the session.
fn transactions(source: &SiteName, server: &ServerExamination) -> Vec<Finding> {
    let long = server.transactions.iter().filter(|one| one.seconds >= LONG_TRANSACTION);
    long.map(|one| {
        let state = if one.idle {
            "idle in a transaction"
        } else {
            "a transaction"
        };
        let detail = format!(
            "{state} with {} changed rows; the fence makes its COMMIT fail",
            one.rows_modified
        );
        let finding = Finding::warns(Check::LongTransaction, detail).at(source);
        finding.of_session(one.session, &one.user, one.seconds)
    })
    .collect()
}

/// Events that fire at the source come by replication and stay disabled on the target until they are handed over, which takes
/// privileges; with the scheduler off none fires (report B75).
fn events(target: &SiteName, source: &ServerExamination, server: &ServerExamination) -> Option<Finding> {
    let waiting: Vec<String> = server
        .events
        .iter()
        .filter(|event| event.status == EventStatus::DisabledOnReplica)
        .map(|event| event.full_name())
        .collect();
    let granted = privileges_of(server);
    let sees = granted.contains("EVENT");
    // It has that name since 8.2, and 8.4 has only that.
    let hands_over = sees && (granted.contains("SET_ANY_DEFINER") || granted.contains("SET_USER_ID"));
    let detail = if !sees {
        "the controllers' account lacks EVENT, so that events can neither be seen nor handed over".to_owned()
    } else if waiting.is_empty() {
        return None;
    } else if source.event_scheduler && !server.event_scheduler {
        format!(
            "event_scheduler is OFF here and ON at the source; not fired: {}",
            listed(&waiting)
        )
    } else if !hands_over {
        format!(
            "the controllers' account lacks SET_ANY_DEFINER (SET_USER_ID before MySQL 8.2) to hand over: {}",
            listed(&waiting)
        )
    } else {
        return None;
    };
    Some(Finding::warns(Check::EventsDisabled, detail).at(target))
}

/// A follower that lacks what the target has purged can never follow it (report B74). One that lacks it now may still get it from the
/// source, so it is a warning.
fn purged(group: &Group, evidence: Evidence<'_>) -> Vec<Finding> {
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
                "needs {} transactions that \"{}\" has purged, and a reclone if it does not get them before the role moves: {lost}",
                lost.count(),
                evidence.target
            );
            (!lost.is_empty()).then(|| Finding::warns(Check::FollowersNeedReclone, detail).at(&site.name))
        })
        .collect()
}

fn privileges(site: &SiteName, server: &ServerExamination) -> Vec<Finding> {
    let granted = privileges_of(server);
    let missing = NEEDED.iter().filter(|(privilege, _)| !granted.contains(privilege));
    missing
        .map(|(privilege, purpose)| {
            let detail = format!("the controllers' account lacks {privilege}, which {purpose} takes");
            Finding::blocks(Check::PrivilegeMissing, detail).at(site)
        })
        .collect()
}

/// What the server does not show cannot be judged: the findings say so.
fn invisible(site: &SiteName, server: &ServerExamination, is_source: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    if !server.sees_locks {
        let detail = "locks of idle sessions cannot be seen: the performance schema or its instrument \
                      wait/lock/metadata/sql/mdl is off";
        found.push(Finding::warns(Check::NotVisible, detail).at(site));
    }
    if server.prepared.is_none() {
        let detail = "prepared XA transactions cannot be seen: the controllers' account lacks XA_RECOVER_ADMIN";
        // The fence cannot look for them either, so each run says it.
        let check = if is_source {
            Check::PreparedTransactions
        } else {
            Check::NotVisible
        };
        found.push(Finding::warns(check, detail).at(site));
    }
    found
}

/// The global privileges of `SHOW GRANTS`, in capitals.
fn privileges_of(server: &ServerExamination) -> Privileges {
    let mut privileges = Privileges::default();
    for line in &server.grants {
        privileges.take_in(line);
    }
    privileges
}

#[derive(Default)]
struct Privileges {
    granted: BTreeSet<String>,
    all: bool,
}

impl Privileges {
    /// `GRANT A, B ON *.* TO …` gives, `REVOKE A ON *.* FROM …` of a partial revoke does not take global ones away.
    fn take_in(&mut self, line: &str) {
        let Some(list) = line
            .strip_prefix("GRANT ")
            .and_then(|rest| rest.split_once(" ON *.* TO "))
            .map(|(list, _)| list)
        else {
            return;
        };
        for privilege in list.split(',').map(|one| one.trim().to_ascii_uppercase()) {
            self.all |= privilege == "ALL PRIVILEGES" || privilege == "ALL";
            self.granted.insert(privilege);
        }
    }

    /// `SUPER` is taken for the dynamic privileges that came out of it.
    fn contains(&self, privilege: &str) -> bool {
        self.all || self.granted.contains(privilege) || (privilege.contains("_ADMIN") && self.granted.contains("SUPER"))
    }
}

/// The first names, and how many more there are.
pub fn listed(names: &[String]) -> String {
    let mut shown: Vec<&str> = names.iter().take(LISTED).map(String::as_str).collect();
    let more = names.len().saturating_sub(LISTED);
    let rest = format!("{more} more");
    if more > 0 {
        shown.push(&rest);
    }
    shown.join(", ")
}

/// What the binaries' answers show (report B62).
pub fn rights(answers: &Rights) -> Vec<Finding> {
    let mut found = Vec::new();
    for (program, answer) in answers {
        let Some(missing) = answer else {
            let detail = format!("{program} does not answer on the bus: its part of a run would not be done");
            found.push(Finding::blocks(Check::ProgramSilent, detail));
            continue;
        };
        for MissingRight { right, optional } in missing {
            let detail = format!("{program} may not {right}");
            found.push(if *optional {
                Finding::warns(Check::ApiRightMissing, detail)
            } else {
                Finding::blocks(Check::ApiRightMissing, detail)
            });
        }
    }
    found
}
