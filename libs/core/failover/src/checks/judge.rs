//! Evaluates live probe results: whether the claim can be granted, whether the pre-write gate passes, and how far an
//! interrupted promotion got.
//!
//! These functions only interpret probe results. They send no queries.

use std::collections::BTreeMap;

use bloodraven_group::fitness::annotations::pause_advice;
use bloodraven_group::fitness::must_respond;
use bloodraven_group::gtids;
use bloodraven_group::probe_results::{Peers, ProbeResults, classify_peers, find_unresponsive_readers, observation_of};
use bloodraven_group::run::sites::SitePair;
use bloodraven_gtid::GtidSet;
use bloodraven_types::fact::{Granted, Waiting};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::text::counted;
use bloodraven_types::{Group, Reason, ServerUuid, SiteName, SiteRole, WaitReason};

/// The result of the admission probes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Grant {
    /// The claim can be taken.
    Granted(Granted),
    /// The run must keep waiting.
    Waiting(Waiting),
}

/// Evaluates the admission probes (PF-ADM-11, PF-ADM-13, PF-ADM-14).
pub fn evaluate_admission(group: &Group, target: &SiteName, answers: &ProbeResults) -> Grant {
    match try_grant(group, target, answers) {
        Ok(granted) => Grant::Granted(granted),
        Err((reason, detail)) => Grant::Waiting(Waiting { reason, detail }),
    }
}

fn try_grant(group: &Group, target: &SiteName, answers: &ProbeResults) -> Result<Granted, (WaitReason, String)> {
    // Check `gtid_mode` first, because it causes other problems: a replica stops at the first anonymous transaction.
    if let Some(problem) = gtids::check_gtid_modes(answers) {
        return Err((WaitReason::PreflightFailed, problem));
    }
    let (source, source_answer) = check_source(group, target, answers)?;
    for site in group
        .spec
        .sites
        .iter()
        .filter(|site| must_respond(group, site) && site.name != *target)
    {
        let problem = match answers.get(&site.name) {
            Some(Ok(_)) => continue,
            Some(Err(error)) => format!("is unreachable: {error}; {}", pause_advice(group, &site.name)),
            None => "was not probed".to_owned(),
        };
        return Err((WaitReason::PeerUnreadable, format!("site \"{}\" {problem}", site.name)));
    }
    let target_answer = check_target(target, answers, source_answer)?;
    check_distinct_servers(answers)?;
    Ok(Granted {
        source: source.name.clone(),
        source_server_uuid: source_answer.server_uuid,
        target_server_uuid: target_answer.server_uuid,
        unreachable_readers: find_unresponsive_readers(group, answers),
        warnings: Vec::new(),
        remarks: Vec::new(),
        time: None,
        cache_skip_reason: None,
    })
}

/// Returns the only writable site, which must be a candidate other than the target and must accept application writes.
fn check_source<'a>(
    group: &'a Group,
    target: &SiteName,
    answers: &'a ProbeResults,
) -> Result<(&'a SiteSpec, &'a ServerObservation), (WaitReason, String)> {
    let writable: Vec<(&SiteSpec, &ServerObservation)> = group
        .spec
        .sites
        .iter()
        .filter_map(|site| Some((site, observation_of(answers, &site.name)?)))
        .filter(|(_, answer)| answer.is_writable())
        .collect();
    let (source, source_answer) = match writable.as_slice() {
        [] => return Err(describe_missing_source(group, target, answers)),
        [(only, _)] if only.name == *target => {
            return Err((
                WaitReason::AuthorityUnsettled,
                format!("the target \"{target}\" is writable"),
            ));
        }
        [only] => *only,
        several => {
            let names = several
                .iter()
                .map(|(site, _)| site.name.as_str())
                .collect::<Vec<_>>()
                .join(", ");
            return Err((
                WaitReason::AuthorityUnsettled,
                format!("more than one site is writable: {names}"),
            ));
        }
    };
    if source.role != SiteRole::PrimaryCandidate {
        let detail = format!("the writable site \"{}\" is not a PrimaryCandidate", source.name);
        return Err((WaitReason::AuthorityUnsettled, detail));
    }
    if !source_answer.serves_writes() {
        let detail = format!("the source \"{}\" refuses application writes", source.name);
        return Err((WaitReason::AuthorityUnsettled, detail));
    }
    Ok((source, source_answer))
}

fn describe_missing_source(group: &Group, target: &SiteName, answers: &ProbeResults) -> (WaitReason, String) {
    let silent = group.spec.sites.iter().find(|site| {
        site.role.must_answer() && site.name != *target && answers.get(&site.name).is_some_and(Result::is_err)
    });
    match silent {
        Some(site) => (
            WaitReason::PeerUnreadable,
            format!("site \"{}\" is unreachable", site.name),
        ),
        None => (WaitReason::AuthorityUnsettled, "no site is writable".to_owned()),
    }
}

/// Checks that the target is a read-only replica of the source, with both threads running and no error (PF-ADM-11,
/// reports B27, B28, B33).
fn check_target<'a>(
    target: &SiteName,
    answers: &'a ProbeResults,
    source: &ServerObservation,
) -> Result<&'a ServerObservation, (WaitReason, String)> {
    let not_ready = |detail: String| (WaitReason::TargetNotReady, format!("target \"{target}\" {detail}"));
    let answer = match answers.get(target) {
        Some(Ok(answer)) => answer,
        Some(Err(error)) => return Err(not_ready(format!("is unreachable: {error}"))),
        None => return Err(not_ready("was not probed".to_owned())),
    };
    let [channel] = answer.channels.as_slice() else {
        return Err(not_ready(format!(
            "has {} replication channels, not one",
            answer.channels.len()
        )));
    };
    if let Some(error) = &channel.sql_error {
        return Err(not_ready(format!("has an applier error: {error}")));
    }
    if !channel.is_running() {
        let error = channel
            .io_error
            .as_ref()
            .map(|error| format!(": {error}"))
            .unwrap_or_default();
        let [io, sql] =
            [channel.io_running, channel.sql_running].map(|runs| if runs { "running" } else { "not running" });
        return Err(not_ready(format!(
            "is not running both replication threads (IO {io}, SQL {sql}){error}"
        )));
    }
    if channel.delay_seconds > 0 {
        return Err(not_ready(format!(
            "has a replication delay of {}s (SOURCE_DELAY), which would extend the write outage by that long",
            channel.delay_seconds
        )));
    }
    if channel.source_uuid != Some(source.server_uuid) {
        let followed = channel
            .source_uuid
            .map_or_else(|| "an unknown server".to_owned(), |uuid| uuid.to_string());
        return Err(not_ready(format!(
            "replicates from {followed}, not the source {}",
            source.server_uuid
        )));
    }
    Ok(answer)
}

/// Checks that all server UUIDs differ. Two sites with the same UUID are indistinguishable (report B73).
fn check_distinct_servers(answers: &ProbeResults) -> Result<(), (WaitReason, String)> {
    let mut seen: BTreeMap<ServerUuid, &SiteName> = BTreeMap::new();
    for (site, answer) in answers {
        let Ok(answer) = answer else { continue };
        if let Some(other) = seen.insert(answer.server_uuid, site) {
            let detail = format!(
                "sites \"{other}\" and \"{site}\" have the same server UUID {}",
                answer.server_uuid
            );
            return Err((WaitReason::AuthorityUnsettled, detail));
        }
    }
    Ok(())
}

/// The servers and the GTID set that a promotion is pinned to.
#[derive(Clone, Copy, Debug)]
pub struct PromotionBinding<'a> {
    /// The fenced server.
    pub source_server_uuid: ServerUuid,
    /// The server to promote.
    pub target_server_uuid: ServerUuid,
    /// The fenced set.
    pub fenced: &'a GtidSet,
    /// Transactions that the source logged after its fence and that are proven to change no data, such as `FLUSH LOGS`.
    pub harmless: Option<&'a GtidSet>,
}

/// How far an interrupted promotion got on the target, as its live state shows (PF-PRO-06).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TargetState {
    /// The target is a different server, or has a GTID set that the run cannot have produced. The run wrote nothing.
    Changed {
        /// The reason to record.
        reason: Reason,
        /// A description of the change.
        detail: String,
    },
    /// Read-only and still a replica: `STOP REPLICA` and `RESET REPLICA ALL` are next.
    Replica,
    /// Read-only, without a channel, holding exactly the fenced set: the gate is next.
    Detached,
    /// Writable without a channel, holding the fenced set and nothing but its own transactions beyond it.
    Writable,
    /// Writable in a way that the run cannot explain.
    UnexpectedlyWritable {
        /// A description of the state.
        detail: String,
    },
}

/// Classifies the target from one live read.
pub fn classify_target(target: &ServerObservation, bound: PromotionBinding<'_>) -> TargetState {
    if target.server_uuid != bound.target_server_uuid {
        return TargetState::Changed {
            reason: Reason::TargetChanged,
            detail: format!(
                "the target is server {}, not {}",
                target.server_uuid, bound.target_server_uuid
            ),
        };
    }
    let Ok(executed) = target.gtid_executed.parse::<GtidSet>() else {
        let detail = format!("the target's GTID set cannot be parsed: {:?}", target.gtid_executed);
        return TargetState::Changed {
            reason: Reason::InvalidGTID,
            detail,
        };
    };
    if target.is_writable() {
        return classify_writable_target(target, &executed, bound);
    }
    if !executed.contains(bound.fenced) {
        let missing = bound.fenced.subtract(&executed);
        let detail = format!(
            "the target lacks {} of the fenced GTID set: {missing}",
            counted(missing.count(), "transaction")
        );
        return TargetState::Changed {
            reason: Reason::TargetChanged,
            detail,
        };
    }
    let extra = executed.subtract(bound.fenced);
    if !extra.is_empty() {
        let detail = format!(
            "the target holds {} outside the fenced GTID set: {extra}",
            counted(extra.count(), "transaction")
        );
        return TargetState::Changed {
            reason: Reason::DivergentTarget,
            detail,
        };
    }
    if target.channels.is_empty() {
        TargetState::Detached
    } else {
        TargetState::Replica
    }
}

fn classify_writable_target(
    target: &ServerObservation,
    executed: &GtidSet,
    bound: PromotionBinding<'_>,
) -> TargetState {
    if !target.channels.is_empty() {
        return TargetState::UnexpectedlyWritable {
            detail: "the target is writable and still has a replication channel".to_owned(),
        };
    }
    if !executed.contains(bound.fenced) {
        return TargetState::UnexpectedlyWritable {
            detail: "the target is writable and lacks transactions of the fenced GTID set".to_owned(),
        };
    }
    let foreign = executed
        .subtract(bound.fenced)
        .without(bound.target_server_uuid.as_uuid());
    if !foreign.is_empty() {
        let detail = format!(
            "the target is writable and holds {} from other servers: {foreign}",
            counted(foreign.count(), "transaction")
        );
        return TargetState::UnexpectedlyWritable { detail };
    }
    TargetState::Writable
}

/// Why the pre-write gate failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GateRefusal {
    /// The reason to record.
    pub reason: Reason,
    /// A description of the failed check.
    pub detail: String,
    /// Sites that are writable or could not be read.
    pub ambiguous_sites: Vec<SiteName>,
    /// Whether a retry within the loss window may succeed, as with an unresponsive server.
    pub transient: bool,
    /// The source's transactions past the fenced set, if they are the reason.
    pub past_fence: Option<GtidSet>,
}

impl GateRefusal {
    /// The reason, given whether the target may have been written to.
    pub const fn effective_reason(&self, may_have_written: bool) -> Reason {
        if may_have_written && self.past_fence.is_some() {
            Reason::ForeignWritable
        } else {
            self.reason
        }
    }
}

/// The pre-write gate: checks all preconditions immediately before the target is made writable (PF-PRO-02).
///
/// `answers` holds the source and all peers; `target` is the pinned session's own read.
///
/// # Errors
/// Returns the first check that failed.
pub fn check_pre_write_gate(
    group: &Group,
    sites: SitePair<'_>,
    bound: PromotionBinding<'_>,
    target: &ServerObservation,
    answers: &ProbeResults,
) -> Result<Peers, GateRefusal> {
    let SitePair {
        source: source_site,
        target: target_site,
    } = sites;
    check_promotable(group, target_site)?;
    let refusal = |reason, detail: String| GateRefusal {
        reason,
        detail,
        ambiguous_sites: Vec::new(),
        transient: false,
        past_fence: None,
    };
    match classify_target(target, bound) {
        TargetState::Detached | TargetState::Writable => {}
        TargetState::Replica => {
            return Err(refusal(
                Reason::TargetChanged,
                "the target has a replication channel again".to_owned(),
            ));
        }
        TargetState::Changed { reason, detail } => return Err(refusal(reason, detail)),
        TargetState::UnexpectedlyWritable { detail } => return Err(refusal(Reason::ExecuteFailed, detail)),
    }
    check_source_fenced(source_site, bound, answers)?;
    let peers = classify_peers(group, &[source_site, target_site], answers);
    if !peers.writable.is_empty() {
        return Err(foreign_writer_refusal(peers.writable));
    }
    if let Some((site, error)) = peers.unreadable.first() {
        let detail = format!("site \"{site}\" is unreachable: {error}");
        let ambiguous_sites = peers.unreadable.iter().map(|(site, _)| site.clone()).collect();
        return Err(GateRefusal {
            ambiguous_sites,
            transient: true,
            ..refusal(Reason::PeerUnreadable, detail)
        });
    }
    Ok(peers)
}

fn foreign_writer_refusal(sites: Vec<SiteName>) -> GateRefusal {
    let names = sites.iter().map(SiteName::as_str).collect::<Vec<_>>().join(", ");
    GateRefusal {
        reason: Reason::ForeignWritable,
        detail: format!("another site is writable: {names}"),
        ambiguous_sites: sites,
        transient: false,
        past_fence: None,
    }
}

/// Checks that the promoted target is the only writer, using probes of the other sites made after it became writable.
/// Any writable site is a second writer, and so is a source that has accepted writes since its fence (PF-PRO-11).
///
/// Returns the unresponsive sites for reporting. They do not fail the check, because the gate has just seen them
/// read-only.
///
/// # Errors
/// Returns the other sites that accept or have accepted writes.
pub fn check_sole_writer(
    group: &Group,
    sites: SitePair<'_>,
    bound: PromotionBinding<'_>,
    answers: &ProbeResults,
) -> Result<Vec<SiteName>, GateRefusal> {
    let SitePair { source, target } = sites;
    let mut silent = Vec::new();
    match check_source_fenced(source, bound, answers) {
        Ok(()) => {}
        Err(refusal) if refusal.transient => silent.push(source.clone()),
        Err(refusal) => return Err(refusal),
    }
    let peers = classify_peers(group, &[source, target], answers);
    if peers.writable.is_empty() {
        silent.extend(peers.unreadable.into_iter().map(|(site, _)| site));
        silent.extend(peers.unresponsive_readers);
        return Ok(silent);
    }
    Err(foreign_writer_refusal(peers.writable))
}

/// Checks the target's role in the current spec (PF-PRO-05).
///
/// # Errors
/// Fails if the target is no longer a `PrimaryCandidate`.
pub fn check_promotable(group: &Group, target: &SiteName) -> Result<(), GateRefusal> {
    match group.site(target).map(|site| site.role) {
        Some(SiteRole::PrimaryCandidate) => Ok(()),
        Some(SiteRole::DisasterRecovery | SiteRole::ReadOnly) | None => Err(GateRefusal {
            reason: Reason::TargetNotPromotable,
            detail: format!("site \"{target}\" is not a PrimaryCandidate in the current spec"),
            ambiguous_sites: Vec::new(),
            transient: false,
            past_fence: None,
        }),
    }
}

fn check_source_fenced(
    site: &SiteName,
    bound: PromotionBinding<'_>,
    answers: &ProbeResults,
) -> Result<(), GateRefusal> {
    let refusal = |reason, detail: String, transient| GateRefusal {
        reason,
        detail,
        ambiguous_sites: vec![site.clone()],
        transient,
        past_fence: None,
    };
    let source = match answers.get(site) {
        Some(Ok(source)) => source,
        Some(Err(error)) => {
            return Err(refusal(
                Reason::SourceLost,
                format!("the source \"{site}\" is unreachable: {error}"),
                true,
            ));
        }
        None => {
            return Err(refusal(
                Reason::SourceLost,
                format!("the source \"{site}\" was not probed"),
                true,
            ));
        }
    };
    if source.server_uuid != bound.source_server_uuid {
        let detail = format!(
            "the source is server {}, not {}",
            source.server_uuid, bound.source_server_uuid
        );
        return Err(refusal(Reason::AuthorityChanged, detail, false));
    }
    if !source.is_fenced() {
        return Err(refusal(
            Reason::SourceUnfenced,
            format!("the source \"{site}\" is no longer read-only"),
            false,
        ));
    }
    let Ok(executed) = source.gtid_executed.parse::<GtidSet>() else {
        return Err(refusal(
            Reason::InvalidGTID,
            "the source's GTID set cannot be parsed".to_owned(),
            false,
        ));
    };
    // Transactions that originated on the target and replicated back to the source are not writes past the fence.
    let past = executed
        .subtract(bound.fenced)
        .without(bound.target_server_uuid.as_uuid());
    if past.is_empty() || bound.harmless.is_some_and(|harmless| harmless.contains(&past)) {
        return Ok(());
    }
    let detail = format!(
        "the source holds {} past the fenced GTID set: {past}",
        counted(past.count(), "transaction")
    );
    // Before the target was written to, this means that the fence was lifted and set again. Afterwards it means that
    // there were two writers (reference, "Outcomes and reasons").
    Err(GateRefusal {
        past_fence: Some(past),
        ..refusal(Reason::AuthorityChanged, detail, false)
    })
}
