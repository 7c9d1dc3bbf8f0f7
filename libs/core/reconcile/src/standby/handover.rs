//! Decides the steps of `cutover --from`, which moves the primary from one group to its standby. They may be on different API
//! servers, so no write covers both.
//!
//! ```text
//! begin ─► the first group becomes a standby of the second, and yields ─► its writes have stopped ─► request on the second
//! ```
//!
//! Each step is derived from the two objects, so the command continues after an interruption, and the opposite command undoes it.
//!
//! Both groups are standbys for a moment, and only one may be cut over. So a group's mark that it yields takes the place of its
//! own request, and a request is written only if that annotation is unchanged since before the other group was marked. If two
//! opposite commands race, each marks the other's target first, and so at most one of them finds its own target unchanged.

use std::time::Duration;

use bloodraven_group::ownership::claim::{self, Claim};
use bloodraven_group::standby;
use bloodraven_types::annotation::CUTOVER;
use bloodraven_types::source::{CutoverRequest, SourceSpec, SourceState};
use bloodraven_types::{ConfigDuration, Group, Timestamp, plugin};

/// What the administrator has asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The ID of the mark and of the request.
    pub id: String,
    /// Whether to do without the last primary's GTID set.
    pub accept_loss: bool,
    /// The request's timeout.
    pub timeout: Duration,
    /// The host and the port at which the first group reaches the second.
    pub back_address: Option<(String, u16)>,
    /// The first group's Secret for the second.
    pub back_secret: Option<String>,
}

/// One run of the command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    options: Options,
    /// The first group's future `spec.source`.
    pub back: SourceSpec,
    /// The two groups as they were at the beginning.
    known: Box<[Group; 2]>,
}

/// What the command does next. Each write must be conditional on the version that it was derived from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Gives the first group [`Handover::back`] and this mark, in one write.
    Yield(CutoverRequest),
    /// Waits for a change of the first group, which has this obstacle.
    Wait(Obstacle),
    /// Writes this request on the second group, whose topology manager does the rest.
    Request(CutoverRequest),
    /// Gives up, for this reason.
    Abandon(String),
}

/// Why the first group's transactions are not known yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Its last primary has not been seen behind its fence.
    Unfenced,
    /// It has this prepared XA transaction.
    PreparedXa(String),
}

impl Handover {
    /// Finds what would make the move fail, before anything is fenced.
    ///
    /// # Errors
    /// With the reason.
    pub fn begin(first: &Group, second: &Group, options: Options) -> Result<Self, String> {
        let require = |holds: bool, problem: &str| holds.then_some(()).ok_or_else(|| problem.to_owned());
        require(
            first.uid != second.uid,
            "--from names this group itself; pass --from-context or --from-namespace",
        )?;
        let forward = standby::source_spec(second).ok_or("this group is not a standby with a spec.source")?;
        let status = standby::status(second).ok_or("this group is only becoming a standby; retry in a moment")?;
        // After an interrupted move, the group that yielded may not have reached the other one.
        let is_undo =
            has_yielded(second) && follows(first, second) == Some(true) && follows(second, first) != Some(false);
        require(
            is_undo || follows(second, first) == Some(true),
            &format!("this group does not follow the one in --from: {}", status.message),
        )?;
        if standby::is_standby(first) {
            require(
                follows(first, second) != Some(false),
                "the group in --from is itself the standby of another source",
            )?;
        } else {
            require(
                status.state == SourceState::Following,
                &format!("this group does not replicate at the moment: {}", status.message),
            )?;
            let limit = second.spec.planned_failover.max_lag_at_fence;
            require(
                status
                    .seconds_behind_source
                    .is_some_and(|lag| lag <= limit.get().as_secs()),
                &format!(
                    "this group lags by more than spec.plannedFailover.maxLagAtFence ({limit}), and writes would pause for that long"
                ),
            )?;
            require(
                first.spec.write_lease.enabled,
                "the main group has no write lease, which a standby needs",
            )?;
        }
        Ok(Self {
            back: back_source(first, forward, &options)?,
            options,
            known: Box::new([first.clone(), second.clone()]),
        })
    }

    /// The next step.
    pub fn next(&self, first: &Group, second: &Group, now: Timestamp) -> Step {
        let [known_first, known_second] = &*self.known;
        let changed = |group: &Group| {
            Step::Abandon(format!(
                "another cutover has changed {} meanwhile; see {}",
                group.key,
                plugin!(group.key, "status")
            ))
        };
        if !is_unchanged(known_second, second) {
            return changed(second);
        }
        let mark = CutoverRequest {
            id: self.options.id.clone(),
            generation: self.back.generation,
            yields: true,
            ..CutoverRequest::default()
        };
        if is_unchanged(known_first, first) {
            let is_busy = claim::holder(first) != Claim::Free || claim::live_run(first).is_some();
            return if is_busy && !standby::is_standby(first) {
                Step::Abandon(format!("{} is busy with a failover or another operation", first.key))
            } else {
                Step::Yield(mark)
            };
        }
        if first.uid != known_first.uid || first.annotation(CUTOVER) != Some(&mark.to_string()) {
            return changed(first);
        }
        let Some(stopped) = standby::status(first).and_then(|status| status.writes_stopped.as_ref()) else {
            return Step::Wait(Obstacle::Unfenced);
        };
        if stopped.gtid_executed.is_none() && stopped.former_primary.is_some() && !self.options.accept_loss {
            return Step::Wait(
                stopped
                    .prepared_xa
                    .clone()
                    .map_or(Obstacle::Unfenced, Obstacle::PreparedXa),
            );
        }
        Step::Request(self.request(stopped.gtid_executed.clone().unwrap_or_default(), now))
    }

    /// The request for a first group that has stopped with these transactions.
    pub fn request(&self, source_gtid_set: String, now: Timestamp) -> CutoverRequest {
        let [_, second] = &*self.known;
        CutoverRequest {
            id: self.options.id.clone(),
            generation: standby::next_generation(second),
            time: Some(now),
            timeout: Some(ConfigDuration::new(self.options.timeout)),
            accept_loss: self.options.accept_loss,
            source_gtid_set: Some(source_gtid_set),
            yields: false,
        }
    }
}

/// Whether an earlier run has completed this move.
pub fn is_complete(first: &Group, second: &Group) -> bool {
    let is_unrelated = follows(first, second) == Some(false) && follows(second, first) != Some(true);
    !standby::is_standby(second) && has_yielded(first) && !is_unrelated
}

/// Whether this command has made the group a standby.
pub fn has_yielded(group: &Group) -> bool {
    let is_mark = |value| CutoverRequest::parse(value).is_ok_and(|mark| mark.yields);
    standby::is_standby(group) && group.annotation(CUTOVER).is_some_and(is_mark)
}

fn is_unchanged(known: &Group, now: &Group) -> bool {
    now.uid == known.uid
        && standby::generation(now) == standby::generation(known)
        && now.annotation(CUTOVER) == known.annotation(CUTOVER)
}

/// Whether the server that a standby last saw at its source's address is a site of `other`. `None` if it has seen none.
fn follows(standby: &Group, other: &Group) -> Option<bool> {
    let seen = standby.status.source.as_ref()?.server_uuid?;
    let has = |group: &Group| group.status.sites.iter().any(|site| site.server_uuid == Some(seen));
    (!has(standby)).then(|| has(other))
}

fn back_source(first: &Group, forward: &SourceSpec, options: &Options) -> Result<SourceSpec, String> {
    let own = first.spec.source.as_ref();
    let known = own.or(options.back_address.as_ref().map(|_| forward)).cloned();
    let mut back = known.ok_or_else(|| {
        format!(
            "pass --back-address, the address at which {} reaches this group's primary",
            first.key
        )
    })?;
    if let Some(address) = options.back_address.clone() {
        (back.host, back.port) = address;
    }
    if let Some(secret) = &options.back_secret {
        back.secret_name.clone_from(secret);
    }
    back.generation = standby::next_generation(first);
    Ok(back)
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unfenced => f.write_str(
                "the main group's last primary has not been seen behind its fence; --accept-loss does without it",
            ),
            Self::PreparedXa(xid) => write!(
                f,
                "the main group has the prepared XA transaction {xid}; commit it or roll it back there, which its fence allows"
            ),
        }
    }
}
