//! Replacing the data of a site that holds transactions which no other site has, or lacks some that no site can send it any more.
//!
//! ```text
//! reclone-site annotation ─► judge (record) ─► survey (live answers) ─► claim + Preparing ─► shut ─► Cloning ─► copy
//!        Cloning ─► the server is back with the donor's set ─► Rejoining ─► follows the primary ─► Succeeded
//! ```
//!
//! # Why the site is never taken for one that has its data
//!
//! A server drops its tables first and forgets its transactions later, so for a while it shows every transaction and holds less. Before
//! that it executes [`GIVEN_UP`], which no other server has: from then on it has more than every other site, follows none of them and is
//! not promoted, until the copy brings another set. In between it shows an empty set; the record says why.
//!
//! # Why it takes no writes
//!
//! No copy begins under `super_read_only`. The server is shut instead: `offline_mode` and `read_only` stay ON, so that no
//! application has a session and none could write, and the session that makes the copy holds a lock by which sidecars and
//! controllers tell such a server from a writable one. Without that session, or with either flag OFF, it is fenced like any other.

use bloodraven_gtid::GtidSet;
use bloodraven_types::fitness::SiteJob;
use bloodraven_types::group::ClaimKind;
use bloodraven_types::observation::ServerObservation;
use bloodraven_types::reclone::{GIVEN_UP, RecloneConsent};
use bloodraven_types::words::{ConvergenceReason, ConvergenceState, ReclonePhase, RecoveryState};
use bloodraven_types::{Group, Reclone, RecloneRequest, ServerUuid, SiteName, Timestamp, annotation};

use crate::claim::{self, Claim};
use crate::durability;
use crate::fitness::{self, code};
use crate::judge::{Answer, Answers};

/// The longest set that the record repeats, in bytes (report B07).
const LONGEST_SET: usize = 16 * 1024;
/// How much of a set a message shows: its server's UUID.
const SHOWN: usize = 36;

/// What the record makes of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Asked {
    /// The sites are looked at, and then it begins.
    Begin,
    /// It is under way already.
    UnderWay,
    /// A repair that takes moments comes first.
    Wait(String),
    /// It is not carried out; the text says how it would be.
    Refuse(String),
}

/// What the sites answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    /// The server that is given other data.
    pub server_uuid: ServerUuid,
    /// What it alone holds.
    pub own: GtidSet,
    /// What the primary holds.
    pub primary: GtidSet,
    /// Where the data can come from: followers of the primary first, the primary last.
    pub donors: Vec<SiteName>,
}

/// What a look at the site says of its copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It is being made.
    Copying,
    /// The server does not answer: it starts with its new data, or is gone.
    Silent(String),
    /// It is there.
    Copied,
    /// There is none, and none is being made.
    Broken,
    /// Another server answers.
    Replaced(ServerUuid),
}

/// The reclone that has not ended.
pub fn live(group: &Group) -> Option<&Reclone> {
    group
        .status
        .reclone
        .as_deref()
        .filter(|reclone| !reclone.phase.is_terminal())
}

/// Judges a request by the record alone.
pub fn judge(group: &Group, request: &RecloneRequest, owner: &str) -> Asked {
    let site = &request.site;
    if group.site(site).is_none() {
        let known: Vec<&str> = group.spec.sites.iter().map(|site| site.name.as_str()).collect();
        return Asked::Refuse(format!("the group has no site \"{site}\"; it has {}", known.join(", ")));
    }
    match live(group) {
        Some(reclone) if reclone.site == *site => return Asked::UnderWay,
        Some(reclone) => {
            return Asked::Refuse(format!(
                "site \"{}\" is being recloned since {}; ask again when it is done",
                reclone.site, reclone.start_time
            ));
        }
        None => {}
    }
    match &group.status.active_site {
        Some(active) if active == site => {
            return Asked::Refuse(format!(
                "site \"{site}\" is the primary, whose data is the group's; promote another site first"
            ));
        }
        Some(active) => {
            if let Some(cause) = blocked_donor(group, active, site) {
                return Asked::Refuse(cause);
            }
        }
        None => {
            return Asked::Refuse("no site is known to be the primary, so nothing could replace the data".to_owned());
        }
    }
    if fitness::is_paused(group, site) {
        return Asked::Refuse(format!(
            "site \"{site}\" is paused; first run: kubectl bloodraven resume {} {site}",
            group.key.name
        ));
    }
    if let Err(problem) = consents_to(group, request) {
        return Asked::Refuse(problem);
    }
    owned(group, owner).unwrap_or(Asked::Begin)
}

/// A donor waits for its commits in progress, so a clone from a primary whose commits hang never finishes. Under `SemiSync` the clone itself
/// may be what makes them hang.
fn blocked_donor(group: &Group, primary: &SiteName, recipient: &SiteName) -> Option<String> {
    let has_other_donor = group.spec.sites.iter().any(|site| {
        site.name != *recipient
            && fitness::is_fit(group, &site.name, SiteJob::Donor)
            && fitness::status_of(group, &site.name).is_some_and(|status| status.replicating)
    });
    if durability::lacks_ackers_without(group, recipient)
        && (!has_other_donor || durability::is_acknowledging(group, recipient))
    {
        return Some(format!(
            "too few other sites acknowledge commits, so commits and the clone would wait for each other; repair another site, or until the \
             clone is done {}",
            durability::async_advice(group)
        ));
    }
    let stall = fitness::find(&fitness::status_of(group, primary)?.problems, code::COMMITS_BLOCKED)?;
    (!has_other_donor).then(|| {
        format!(
            "\"{primary}\" is the only donor, and a clone would wait for it: {}",
            stall.message
        )
    })
}

/// The request shows that the administrator has seen what is thrown away: the beginning of the very set that the status shows, or, where
/// there is none, the name of the group.
fn consents_to(group: &Group, request: &RecloneRequest) -> Result<(), String> {
    let site = &request.site;
    let status = group.status.sites.iter().find(|status| status.name == site.as_str());
    let divergent = status.and_then(|status| status.divergent_gtid.as_deref());
    match (&request.consent, divergent) {
        (RecloneConsent::GtidPrefix(prefix), Some(divergent)) if divergent.starts_with(prefix.as_str()) => Ok(()),
        (RecloneConsent::Group(name), None) if *name == group.key.name => Ok(()),
        (RecloneConsent::GtidPrefix(prefix), Some(divergent)) => Err(format!(
            "the set that site \"{site}\" alone holds does not begin with {prefix:?}; write {site}:gtidPrefix={}",
            beginning(divergent)
        )),
        (RecloneConsent::GtidPrefix(_), None) => Err(format!(
            "site \"{site}\" is not known to hold anything that the primary does not; write {site}:confirm={}",
            group.key.name
        )),
        (RecloneConsent::Group(_), Some(divergent)) => Err(format!(
            "site \"{site}\" holds transactions that the primary does not, and they would be lost: {}; if they may be, write \
             {site}:gtidPrefix={}",
            shown(divergent),
            beginning(divergent)
        )),
        (RecloneConsent::Group(name), None) => Err(format!(
            "{name:?} is not the name of the group; write {site}:confirm={}",
            group.key.name
        )),
    }
}

fn beginning(set: &str) -> &str {
    set.get(..SHOWN).unwrap_or(set)
}

fn shown(set: &str) -> &str {
    if set.len() > LONGEST_SET { beginning(set) } else { set }
}

/// The refusal while another run or program works on the sites, or may soon. A request to throw data away does not wait for long: the
/// reason for it may no longer hold by then.
fn owned(group: &Group, owner: &str) -> Option<Asked> {
    let refuse = |who: String| Some(Asked::Refuse(format!("{who}; ask again when that is over")));
    if let Some(run) = claim::live_run(group) {
        return refuse(format!(
            "planned failover {} is under way (phase {})",
            run.run_id, run.phase
        ));
    }
    if let Some(run) = group.status.emergency.as_deref().filter(|run| run.is_live()) {
        return refuse(format!(
            "emergency failover {} is under way (phase {})",
            run.run_id, run.phase
        ));
    }
    match claim::holder(group) {
        Claim::Free => None,
        Claim::Other {
            kind: ClaimKind::Recovery,
            holder,
        } => (holder != owner).then(|| Asked::Wait(format!("{holder} is at work"))),
        Claim::Other { kind, holder } => refuse(format!("the claim is held for {kind} by {holder}")),
        Claim::Planned { run_id } => refuse(format!("planned failover {run_id} holds the claim")),
        Claim::Held { run_id } => refuse(claim::described(run_id)),
    }
}

/// Judges the live answers; the primary was asked after the site.
///
/// # Errors
/// Says what stands in the way of a copy.
pub fn survey(group: &Group, site: &SiteName, answers: &Answers) -> Result<Survey, String> {
    let answer = |name: &SiteName| match answers.get(name) {
        Some(Ok(answer)) => Ok(answer),
        Some(Err(error)) => Err(format!("site \"{name}\" does not answer: {error}")),
        None => Err(format!("site \"{name}\" was not asked")),
    };
    let active = group.status.active_site.as_ref().filter(|active| *active != site);
    let active = active.ok_or_else(|| format!("no other site than \"{site}\" is known to be the primary"))?;
    let (recipient, primary) = (answer(site)?, answer(active)?);
    if !primary.serves_writes() {
        return Err(format!("the primary \"{active}\" takes no writes now"));
    }
    if recipient.is_writable() {
        return Err(format!("site \"{site}\" takes writes; it is fenced first"));
    }
    if recipient.server_uuid == primary.server_uuid {
        return Err(format!("sites \"{site}\" and \"{active}\" are one server"));
    }
    let follower = answers.iter().find(|(name, answer)| {
        let answer = answer.as_ref().ok();
        **name != *site && answer.is_some_and(|answer| follows(answer, recipient.server_uuid))
    });
    if let Some((follower, _)) = follower {
        return Err(format!(
            "site \"{follower}\" still replicates from \"{site}\"; where it is blocked too, it gets its copy first"
        ));
    }
    let primary_set = set(active, primary)?;
    let donors =
        group.spec.sites.iter().filter(|one| {
            one.name != *site && one.name != *active && fitness::is_fit(group, &one.name, SiteJob::Donor)
        });
    let donors = donors.filter(|one| {
        let answer = answers.get(&one.name).and_then(|answer| answer.as_ref().ok());
        answer.is_some_and(|answer| is_donor(answer, primary.server_uuid, &primary_set))
    });
    let mut own = all(site, recipient)?.subtract(&primary_set);
    if follows(recipient, primary.server_uuid)
        || fitness::has(&fitness::recorded(group, site), code::SOURCE_HISTORY_SHRANK)
    {
        // What is on its way from the primary may show here first. After a reset of the primary its GTIDs say nothing at all.
        own = own.without(primary.server_uuid.as_uuid());
    }
    Ok(Survey {
        server_uuid: recipient.server_uuid,
        own,
        donors: donors.map(|one| one.name.clone()).chain([active.clone()]).collect(),
        primary: primary_set,
    })
}

fn follows(answer: &ServerObservation, source: ServerUuid) -> bool {
    answer
        .channels
        .iter()
        .any(|channel| channel.source_uuid == Some(source) && channel.io_running)
}

/// A follower that the primary is spared by: fenced, replicating from it without an error, and with nothing of its own.
fn is_donor(answer: &ServerObservation, primary: ServerUuid, primary_set: &GtidSet) -> bool {
    let [channel] = answer.channels.as_slice() else {
        return false;
    };
    let own = answer.gtid_executed.parse::<GtidSet>();
    let own = own.map(|executed| executed.subtract(primary_set).without(primary.as_uuid()));
    answer.is_fenced()
        && channel.is_running()
        && channel.source_uuid == Some(primary)
        && own.is_ok_and(|own| own.is_empty())
}

fn set(site: &SiteName, answer: &ServerObservation) -> Result<GtidSet, String> {
    let text = &answer.gtid_executed;
    text.parse()
        .map_err(|error| format!("the set of site \"{site}\" cannot be read: {error}"))
}

/// What a site has executed or only received: all of it is thrown away (X-LAST-01).
fn all(site: &SiteName, answer: &ServerObservation) -> Result<GtidSet, String> {
    let mut all = set(site, answer)?;
    for channel in &answer.channels {
        let received = channel.retrieved_gtid_set.parse::<GtidSet>();
        let received =
            received.map_err(|error| format!("what site \"{site}\" has received cannot be read: {error}"))?;
        all = all.union(&received);
    }
    Ok(all)
}

/// The record of a reclone that begins.
pub fn begun(request: &RecloneRequest, survey: &Survey, now: Timestamp) -> Reclone {
    let own = survey.own.to_string();
    Reclone {
        site: request.site.clone(),
        server_uuid: survey.server_uuid,
        phase: ReclonePhase::Preparing,
        donor: None,
        start_time: now,
        completion_time: None,
        attempts: 0,
        least_transaction_count: 0,
        discarded_gtid: (!own.is_empty() && own.len() <= LONGEST_SET).then_some(own),
        discarded_transaction_count: count(&survey.own),
        message: "the site is shut, and its data is given up".to_owned(),
    }
}

/// How many transactions a set holds, as the record counts them.
pub fn count(set: &GtidSet) -> u64 {
    u64::try_from(set.count()).unwrap_or(u64::MAX)
}

/// Whether a server with this set has begun to throw its data away.
pub fn is_given_up(executed: &GtidSet) -> bool {
    executed.contains_gtid(GIVEN_UP.as_uuid(), None, 1)
}

/// What an answer of the site says of the copy that was begun.
pub fn progress(reclone: &Reclone, answer: &Answer) -> Progress {
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => return Progress::Silent(error.clone()),
    };
    if answer.server_uuid != reclone.server_uuid {
        return Progress::Replaced(answer.server_uuid);
    }
    if answer.clone_session.is_some() {
        return Progress::Copying;
    }
    match answer.gtid_executed.parse::<GtidSet>() {
        Ok(executed) if !is_given_up(&executed) && count(&executed) >= reclone.least_transaction_count => {
            Progress::Copied
        }
        Ok(_) | Err(_) => Progress::Broken,
    }
}

/// Whether a site's data counts for nothing, whatever set it shows: thrown away, and not replaced yet.
pub fn has_no_data(group: &Group, site: &SiteName, executed: &GtidSet) -> bool {
    let reclone = group.status.reclone.as_deref().filter(|reclone| reclone.site == *site);
    is_given_up(executed)
        || reclone.is_some_and(|reclone| match reclone.phase {
            ReclonePhase::Cloning => true,
            ReclonePhase::Failed => executed.is_empty(),
            ReclonePhase::Preparing | ReclonePhase::Rejoining | ReclonePhase::Succeeded => false,
        })
}

/// Why a site has to be given another one's data before it can take over, or is being given it: no request waits for that, since it may
/// take hours (PF-ADM-15).
pub fn awaited(group: &Group, site: &SiteName) -> Option<String> {
    if let Some((_, _, detail)) = of_reclone(group, site) {
        return Some(format!("site \"{site}\" is recloned first: {detail}"));
    }
    let asked = group.annotation(annotation::RECLONE_SITE);
    if asked.is_some_and(|value| RecloneRequest::parse(value).is_ok_and(|request| request.site == *site)) {
        return Some(format!("a reclone of site \"{site}\" is asked for"));
    }
    let status = group.status.sites.iter().find(|status| status.name == site.as_str())?;
    let why = status
        .message
        .as_deref()
        .unwrap_or("it lacks what the primary has purged");
    (status.recovery_state == Some(RecoveryState::NeedsReclone))
        .then(|| format!("site \"{site}\" needs a reclone: {why}"))
}

/// What keeps a site from being made a follower: its copy is under way, or has failed and left it without data, or the primary's history
/// shrank and replication would skip transactions.
pub fn standing(group: &Group, site: &SiteName) -> Option<(ConvergenceState, ConvergenceReason, String)> {
    of_reclone(group, site).or_else(|| {
        let problem = fitness::find(&fitness::status_of(group, site)?.problems, code::SOURCE_HISTORY_SHRANK)?;
        // The status may not show yet that a reclone has replaced the data.
        let is_rejoining = live(group).is_some_and(|reclone| reclone.site == *site);
        (!is_rejoining).then(|| {
            (
                ConvergenceState::Blocked,
                ConvergenceReason::TransactionsPurged,
                problem.message.clone(),
            )
        })
    })
}

fn of_reclone(group: &Group, site: &SiteName) -> Option<(ConvergenceState, ConvergenceReason, String)> {
    let reclone = group
        .status
        .reclone
        .as_deref()
        .filter(|reclone| reclone.site == *site)?;
    match reclone.phase {
        ReclonePhase::Preparing | ReclonePhase::Cloning => Some((
            ConvergenceState::Pending,
            ConvergenceReason::Recloning,
            reclone.message.clone(),
        )),
        ReclonePhase::Failed => {
            let status = group.status.sites.iter().find(|status| status.name == site.as_str());
            let executed = status.and_then(|status| status.gtid_executed.as_deref());
            executed.is_some_and(str::is_empty).then(|| {
                (
                    ConvergenceState::Blocked,
                    ConvergenceReason::RecloneFailed,
                    format!("it has no data since a reclone failed: {}", reclone.message),
                )
            })
        }
        ReclonePhase::Rejoining | ReclonePhase::Succeeded => None,
    }
}
