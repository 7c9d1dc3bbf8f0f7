//! Makes the head of a standby replicate from the outside source, if both have one history.
//!
//! The source's address can lead to another server at any time, and MySQL would merge that server's history with the head's.
//! So the channel stores no account, every connection that the controllers make follows a comparison, and the applier
//! [waits for one](super::admission) after any other.

use std::time::Duration;

use bloodraven_group::standby;
use bloodraven_group::view::ServerView;
use bloodraven_gtid::GtidSet;
use bloodraven_types::applier_error::ApplierError;
use bloodraven_types::observation::Channel;
use bloodraven_types::relay_log::RelayLogFiles;
use bloodraven_types::source::{ComparedSource, SourceSpec, SourceState};
use bloodraven_types::{Timestamp, plugin};

use super::admission::{Admission, admit};
use crate::repair::evidence::is_relay_log_unreadable;
use crate::replica::changes::Change;
use crate::replica::desired::Desired;
use crate::replica::evidence::{Evidence, FAILING_MAX_BACKOFF, Read};
use crate::replica::step::{Action, Actions, Decision, Locking, Notice, Plan};
use crate::standby::record::Followed;
use crate::standby::{Finding, SourceView, applier, head, received};

/// The longest backoff between connections. Each follows a login to the source, so most of them succeed.
const CONNECT_MAX_BACKOFF: Duration = Duration::from_secs(2);
/// The same after the head has rejected the source's certificate. MySQL blocks an address after 100 failed handshakes in a row.
const HANDSHAKE_MAX_BACKOFF: Duration = Duration::from_mins(30);
/// How a receiver's error begins if it is `CR_SSL_CONNECTION_ERROR`.
const TLS_ERROR: &str = "2026:";
/// A receiver that hears nothing for this long is stopped, so that it connects as soon as the source responds again.
const MAX_SILENCE_MS: u64 = 3_000;

/// One pass over the head.
#[derive(Clone, Debug, Default)]
pub struct Follow(Stage);

#[derive(Clone, Debug, Default)]
enum Stage {
    #[default]
    Compare,
    /// The role lock is held, and the receiver is stopped. With the error of its previous connection.
    Connect(Option<String>),
}

impl Plan for Follow {
    type Output = Followed;

    fn next(&self, desired: &Desired<'_>, evidence: &Evidence, _: Timestamp) -> Decision<Self> {
        let is_connecting = matches!(self.0, Stage::Connect(_));
        // In this order, so that the comparison covers everything in the listed files.
        let log = evidence.relay_log.as_ref().ok_or(Read::RelayLog)?;
        let (head, (followed, spec)) = (evidence.server()?, compare(desired, evidence, is_connecting)?);
        let report = |state, message: String| Followed {
            finding: Finding::new(state, message),
            ..followed.clone()
        };
        if head.is_writable() {
            return Actions::NONE.done(report(SourceState::Connecting, "the head is being fenced".to_owned()));
        }
        let channel = head.channels.first();
        let Some((spec, source)) = spec.zip(followed.source.as_deref()) else {
            return hold(desired, evidence, log, followed);
        };
        let admission = admit(desired.group, log, head, compared(desired, &followed));
        if let Stage::Connect(error) = &self.0 {
            let actions = connect(head, spec, source, admission, evidence)?;
            return actions.done(match error {
                Some(error) => report(
                    SourceState::ReplicationFailed,
                    format!("the head cannot replicate from the source: {error}"),
                ),
                None => report(
                    SourceState::Connecting,
                    "the head is connecting to the source".to_owned(),
                ),
            });
        }
        let own = channel.filter(|channel| (&channel.source_host, channel.source_port) == (&spec.host, spec.port));
        let is_connected =
            own.is_some_and(|channel| channel.io_running && channel.source_uuid == Some(source.server_uuid));
        let is_unlimited = log.limit.is_none() && channel.is_some_and(|channel| channel.sql_running);
        if is_connected && head.is_applying() && !is_unlimited {
            // The threads of a server that cannot commit still run, and report no lag.
            let stall = head::find_stall(desired.group, desired.name());
            let stalled = stall.map(|stall| {
                report(
                    SourceState::ReplicationFailed,
                    format!("on the head, {}", stall.message),
                )
            });
            return release_applier(desired, evidence)?.done(stalled.unwrap_or(followed));
        }
        if let Some(reason) = evidence.reason_to_skip(desired)? {
            return Actions::NONE.done(report(SourceState::ReplicationFailed, reason));
        }
        let is_unreadable = channel.is_some_and(is_relay_log_unreadable);
        // A receiver that is connected to another server than the compared one is stopped first.
        let is_withheld = admission.as_ref().is_some_and(|admission| admission.withheld.is_some());
        if let Some(channel) = channel.filter(|channel| !channel.sql_running && !is_unreadable && !is_withheld) {
            let failure = applier_error(channel, evidence)?;
            let provider = source.accounts.as_ref().and_then(|accounts| accounts.provider);
            let harmless = failure.and_then(|failure| applier::find_harmless(failure, provider));
            if let Some((harmless, admission)) = harmless.zip(admission.as_ref()) {
                return Actions::of(Locking::Plain)
                    .and_if(commits_wait(evidence)?, Change::StopWaiting)
                    .and(Action::Skip(harmless))
                    .and(Change::StartApplierBefore(admission.limit.clone()))
                    .done(followed);
            }
            let actions = start_applier(channel, admission, evidence)?;
            let is_remedied =
                failure.is_some_and(|failure| failure.refusing_setting().is_some()) && !actions.is_empty();
            return actions.done(match &channel.sql_error {
                Some(_) if is_remedied && followed_before(desired) == Some(SourceState::Following) => followed,
                Some(error) => report(
                    SourceState::ReplicationFailed,
                    format!(
                        "the head's applier stops with error {error}. {}",
                        applier::way_out(desired.group, failure)
                    ),
                ),
                // The applier has merely reached its limit.
                None if is_connected && followed_before(desired) == Some(SourceState::Following) => followed,
                None => report(SourceState::Connecting, "the head's applier is starting".to_owned()),
            });
        }
        if own.is_some() && evidence.is_receiver_paused.ok_or(Read::IsReceiverPaused)? {
            let message = "the head's receiver is stopped until its applier has freed space on the volume";
            return Actions::NONE.done(report(SourceState::ReplicationFailed, message.to_owned()));
        }
        // A restart leaves the channel without an account, and a connection that has worked is no sign of a problem.
        let has_failed = |channel: &&Channel| {
            channel.source_uuid != Some(source.server_uuid) || followed_before(desired) != Some(SourceState::Following)
        };
        let error = own.filter(has_failed).and_then(|channel| channel.io_error.clone());
        let error = error.filter(|error| !error.contains("(empty) username"));
        let is_rejected = error.as_ref().is_some_and(|error| error.starts_with(TLS_ERROR));
        let max_backoff = if is_rejected {
            HANDSHAKE_MAX_BACKOFF
        } else {
            CONNECT_MAX_BACKOFF
        };
        if own.is_some() && (evidence.is_connecting()? || !evidence.may_restart(max_backoff)?) {
            return Actions::NONE.done(match error {
                Some(error) => report(
                    SourceState::ReplicationFailed,
                    format!("the head cannot replicate from the source: {error}"),
                ),
                None => report(
                    SourceState::Connecting,
                    "the head is connecting to the source".to_owned(),
                ),
            });
        }
        // Only a stopped applier can be given a limit.
        Actions::of(Locking::Plain)
            .and_if(channel.is_some(), Change::StopReceiver)
            .and_if(is_unlimited && commits_wait(evidence)?, Change::StopWaiting)
            .and_if(is_unlimited, Action::DropPartialTransaction)
            .and_if(is_unlimited, Change::StopThreads)
            .then(Self(Stage::Connect(error)))
    }
}

fn applier_error<'a>(channel: &Channel, evidence: &'a Evidence) -> Result<Option<&'a ApplierError>, Read> {
    if channel.sql_error.is_none() {
        return Ok(None);
    }
    Ok(evidence.applier_error.as_ref().ok_or(Read::ApplierError)?.as_ref())
}

fn followed_before(desired: &Desired<'_>) -> Option<SourceState> {
    standby::status(desired.group).map(|status| status.state)
}

fn compared<'a>(desired: &Desired<'a>, followed: &'a Followed) -> Option<&'a ComparedSource> {
    followed.compared.as_ref().or(received::last_compared(desired.group))
}

/// Compares the head with the source. Returns the source's settings if the head may replicate from it.
fn compare<'a>(
    desired: &Desired<'a>,
    evidence: &Evidence,
    anew: bool,
) -> Result<(Followed, Option<&'a SourceSpec>), Read> {
    let (group, head) = (desired.group, evidence.server()?);
    let mut followed = Followed {
        head: Some(Box::new(head.clone())),
        ..Finding::new(
            SourceState::SourceRemoved,
            format!("spec.source was removed; restore it, or {}", accept_loss(desired)),
        )
        .into()
    };
    let Some(spec) = standby::source_spec(group) else {
        return Ok((followed, None));
    };
    let source = match evidence.outside.as_ref().ok_or(Read::Outside { anew })? {
        Ok(source) => source,
        Err(finding) => {
            followed.finding = finding.clone();
            return Ok((followed, None));
        }
    };
    let mut errant = source.errant(group, head);
    let foreign = errant.intersect(&received::uncompared(group, head, received::last_compared(group)));
    errant = errant.subtract(&foreign);
    let proof = || Read::HasNoDataChanges {
        server: head.server_uuid,
        errant: errant.clone(),
    };
    if !errant.is_empty()
        && head.executed.contains(&errant)
        && errant.intersect(&source.logged).is_empty()
        && evidence.has_no_data_changes.ok_or_else(proof)?
    {
        followed.harmless = std::mem::take(&mut errant);
    }
    let mut obstacle = crate::standby::compare(group, head, source, &errant).or_else(|| {
        let message = "the head discards what it has received from another server";
        (!foreign.is_empty()).then(|| Finding::new(SourceState::Connecting, message))
    });
    // The source's binary logs lack whatever predates its GTIDs, and its account may see no tables.
    if obstacle.is_none() && head.executed.subtract(&followed.harmless).is_empty() {
        let is_empty = source.executed.is_empty() && !source.has_tables;
        obstacle = (!is_empty && !evidence.has_tables.ok_or(Read::HasTables)?).then(|| Finding::needs_seed(group));
    }
    let spec = obstacle.is_none().then_some(spec);
    let has_other_source = |channel: &Channel| channel.io_running && channel.source_uuid != Some(source.server_uuid);
    if spec.is_some() && !head.channels.iter().any(has_other_source) {
        let logged = source.logged.to_string();
        followed.compared = Some(ComparedSource::new(source.server_uuid, logged, source.is_replica));
    }
    followed.finding = obstacle.unwrap_or_else(|| {
        Finding::new(
            SourceState::Following,
            format!(
                "\"{}\" replicates from the source{}",
                desired.name(),
                if source.read_only {
                    ", which accepts no writes either"
                } else {
                    ""
                }
            ),
        )
    });
    followed.source = Some(source.clone());
    Ok((followed, spec))
}

fn accept_loss(desired: &Desired<'_>) -> String {
    format!("run {}", plugin!(desired.group.key, "cutover", "--accept-loss"))
}

/// Keeps the head from receiving more, and lets it apply what it has from the compared server. A receiver that still hears a
/// source which the controllers cannot read is left alone.
fn hold(desired: &Desired<'_>, evidence: &Evidence, log: &RelayLogFiles, mut followed: Followed) -> Decision<Follow> {
    let head = evidence.server()?;
    let Some(channel) = head.channels.first() else {
        return Actions::NONE.done(followed);
    };
    let admission = admit(desired.group, log, head, compared(desired, &followed));
    followed.withheld = (admission.as_ref())
        .and_then(|admission| admission.withheld.clone())
        .unwrap_or_default();
    let is_unread = [SourceState::Unreachable, SourceState::LoginRejected].contains(&followed.finding.state);
    let must_stop = channel.io_running && (!is_unread || channel.source_heard_milliseconds > Some(MAX_SILENCE_MS));
    let must_apply = !channel.sql_running && !followed.withheld.contains(&head.unapplied());
    // An applier that starts without a limit, as after a restart, would apply the other history.
    let must_discard = !followed.withheld.is_empty()
        && [SourceState::Diverged, SourceState::Connecting].contains(&followed.finding.state);
    if !must_stop && !must_apply && !must_discard {
        return release_applier(desired, evidence)?.done(followed);
    }
    if evidence.reason_to_skip(desired)?.is_some() {
        return Actions::NONE.done(followed);
    }
    if must_stop {
        return Actions::NONE.and_locked(Change::StopReceiver).done(followed);
    }
    if must_apply {
        return start_applier(channel, admission, evidence)?.done(followed);
    }
    Actions::of(Locking::Plain)
        .and(Notice::DiscardingRelayLog(followed.withheld.clone()))
        .and(Change::StopThreads)
        .and(Change::SetSource(desired.source.into(), followed.withheld.clone()))
        .and(Change::Detach)
        .done(followed)
}

fn start_applier(channel: &Channel, admission: Option<Admission>, evidence: &Evidence) -> Result<Actions, Read> {
    let Some(Admission { limit, .. }) = admission else {
        return Ok(Actions::NONE);
    };
    let waits = commits_wait(evidence)?;
    if channel.sql_error.is_some() && !evidence.may_restart(FAILING_MAX_BACKOFF)? {
        return Ok(Actions::NONE);
    }
    Ok(Actions::of(Locking::Plain)
        .and_if(waits, Change::StopWaiting)
        .and(Change::StartApplierBefore(limit)))
}

/// Lets a running applier commit, if semi-sync was enabled after it had started.
fn release_applier(desired: &Desired<'_>, evidence: &Evidence) -> Result<Actions, Read> {
    let is_held = !evidence.server()?.unapplied().is_empty()
        && commits_wait(evidence)?
        && evidence.reason_to_skip(desired)?.is_none();
    Ok(if is_held {
        Actions::NONE.and_locked(Change::StopWaiting)
    } else {
        Actions::NONE
    })
}

/// The applier of a former primary would wait for acknowledgements.
fn commits_wait(evidence: &Evidence) -> Result<bool, Read> {
    Ok(evidence.semi_sync()?.source.is_some_and(|source| source.enabled))
}

/// The head acknowledges nothing: the source's own failovers would not look for those commits here.
fn connect(
    head: &ServerView,
    spec: &SourceSpec,
    source: &SourceView,
    admission: Option<Admission>,
    evidence: &Evidence,
) -> Result<Actions, Read> {
    let is_unreadable = head.channels.first().is_some_and(is_relay_log_unreadable);
    let is_refetchable = is_unreadable && head.executed.contains(&source.purged);
    let expendable = if is_refetchable {
        head.unapplied()
    } else {
        GtidSet::new()
    };
    // A running applier keeps the relay log when the source is changed.
    let admission = admission.filter(|_| !is_unreadable && !head.unapplied().is_empty());
    Ok(Actions::of(Notice::FollowingSource(spec.address()))
        .and(Action::CountRestart)
        .and_if(commits_wait(evidence)?, Change::StopWaiting)
        .and(Change::Acknowledge(false))
        .and_if(is_unreadable, Change::StopThreads)
        .and_all(admission.map(|admission| Change::StartApplierBefore(admission.limit)))
        .and(Change::FollowSource(Box::new(spec.clone()), expendable)))
}
