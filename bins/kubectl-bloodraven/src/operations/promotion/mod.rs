//! Requests a planned failover, and follows it to its end.

pub(crate) mod follow;
pub(crate) mod request;

use std::pin::Pin;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bloodraven_types::annotation::{PLANNED_FAILOVER, PlannedFailoverRequest};
use bloodraven_types::enums::EventReason;
use bloodraven_types::{Group, Timestamp, plugin};
use futures::{Stream, StreamExt as _};

use self::follow::{RunTracker, Step};
use self::request::{Decision, validate_request};
use crate::clock;
use crate::cluster::api::{ApiServer, NewestEvent, WriteOutcome};
use crate::cluster::update::{Attempt, retry_conflicts};
use crate::output::ending::RunResult;
use crate::output::exit::{self, report_error};
use crate::output::progress::print_progress;
use crate::output::render::cache_problem;

/// How long to wait for the Event that explains a refusal. Events are best effort and may never arrive.
const EVENT_TIMEOUT: Duration = Duration::from_secs(3);

/// How often to poll for that Event.
const EVENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Validates and writes the request. With `wait`, follows the run for up to that time. The exit code reports the outcome.
pub(crate) async fn request(
    server: &ApiServer,
    name: &str,
    request: &PlannedFailoverRequest,
    wait: Option<Duration>,
) -> anyhow::Result<u8> {
    retry_conflicts(async || {
        let Some(stored) = server.get_raw_group(name).await? else {
            return Ok(Attempt::Done(report_error(
                exit::USAGE,
                &server.missing_group_message(name).await,
            )));
        };
        let group = bloodraven_crd::read(stored)?;
        let (value, before) = match validate_request(&group, request) {
            Decision::Submit { value, before } => (value, before),
            Decision::AlreadyActive => {
                println!(
                    "{} is already the active site of {}; no failover was requested",
                    request.target, group.key
                );
                return Ok(Attempt::Done(exit::SUCCESS));
            }
            Decision::Invalid(problem) => return Ok(Attempt::Done(report_error(exit::USAGE, &problem))),
            Decision::Busy(problem) => {
                return Ok(Attempt::Done(report_error(
                    exit::NOT_STARTED,
                    &format!("not requested: {problem}"),
                )));
            }
        };
        let waiting = match wait {
            Some(timeout) => Some((RunWatch::begin(server, &group, timeout).await?, timeout)),
            None => None,
        };
        match (server.annotate(&group, PLANNED_FAILOVER, Some(&value)).await?, waiting) {
            (WriteOutcome::Conflict, _) => {}
            (WriteOutcome::Done, None) => {
                println!(
                    "requested a planned failover of {} to {value}; follow it with: {}",
                    group.key,
                    plugin!(group.key, "status")
                );
                return Ok(Attempt::Done(exit::SUCCESS));
            }
            (WriteOutcome::Done, Some((waiting, timeout))) => {
                let tracker = RunTracker::new(group.uid.clone(), request.target.clone(), value, before);
                let code = tokio::select! {
                    code = waiting.follow(server, &group, tracker, timeout) => code?,
                    Ok(()) = tokio::signal::ctrl_c() => report_error(exit::UNFINISHED, &detached_message(&group)),
                };
                return Ok(Attempt::Done(code));
            }
        }
        Ok(Attempt::Conflict)
    })
    .await
}

/// The message for Ctrl-C and `--timeout`, neither of which affects the failover.
fn detached_message(group: &Group) -> String {
    format!(
        "stopped waiting, but the failover continues. Check it with {}, or cancel it before it starts with {}",
        plugin!(group.key, "status"),
        plugin!(group.key, "cancel")
    )
}

/// The watch and the Event baseline. Both are set up before the request is written, so that no update is missed.
struct RunWatch {
    versions: Versions,
    event: Option<NewestEvent>,
}

type Versions = Pin<Box<dyn Stream<Item = anyhow::Result<Option<Group>>>>>;

impl RunWatch {
    async fn begin(server: &ApiServer, group: &Group, timeout: Duration) -> anyhow::Result<Self> {
        let mut versions: Versions = Box::pin(server.watch_group(&group.key.name));
        let first = tokio::time::timeout(timeout, versions.next()).await;
        first
            .context("the API server did not respond to the watch request")?
            .context("the watch ended")??;
        Ok(Self {
            versions,
            event: server.newest_event(group, &refusal_reasons()).await?,
        })
    }

    /// Prints each step of the run until it ends, is deferred past the timeout, or the time is up.
    async fn follow(
        mut self,
        server: &ApiServer,
        group: &Group,
        mut tracker: RunTracker,
        timeout: Duration,
    ) -> anyhow::Result<u8> {
        let start = Instant::now();
        loop {
            let left = timeout.saturating_sub(start.elapsed());
            let Ok(version) = tokio::time::timeout(left, self.versions.next()).await else {
                let run = tracker
                    .run_id()
                    .map_or_else(|| "the request".to_owned(), |id| format!("run {id}"));
                return Ok(report_error(
                    exit::UNFINISHED,
                    &format!("{run} did not finish within {timeout:?}; {}", detached_message(group)),
                ));
            };
            let Some(seen) = version.context("the watch ended")?? else {
                return Ok(report_error(exit::UNAVAILABLE, "the group was deleted"));
            };
            // The watch started before the request, so it may deliver the version that was already validated.
            if seen.resource_version == group.resource_version {
                continue;
            }
            match tracker.process_update(&seen) {
                Step::Unchanged => {}
                Step::Progress(line) => print_progress(start, &line),
                Step::Deferred { line, retry } => {
                    line.iter().for_each(|line| print_progress(start, line));
                    if !is_retry_within(retry, timeout.saturating_sub(start.elapsed())) {
                        let problem = format!(
                            "the run is deferred for longer than --timeout; {}",
                            detached_message(group)
                        );
                        return Ok(report_error(exit::UNFINISHED, &problem));
                    }
                }
                Step::Ended(ending) => return Ok(finish(start, &seen, &ending)),
                Step::Withdrawn => return self.report_withdrawal(server, &seen, start).await,
                Step::Lost(problem) => return Ok(report_error(exit::UNFINISHED, &problem)),
            }
        }
    }

    /// Reports a request that was removed without a run. The Event with the reason may arrive slightly later.
    async fn report_withdrawal(&self, server: &ApiServer, group: &Group, start: Instant) -> anyhow::Result<u8> {
        let asked = Instant::now();
        let found = loop {
            let newest = server.newest_event(group, &refusal_reasons()).await?;
            let newest = newest.filter(|event| Some(event) != self.event.as_ref());
            if newest.is_some() || asked.elapsed() > EVENT_TIMEOUT {
                break newest;
            }
            tokio::time::sleep(EVENT_POLL_INTERVAL).await;
        };
        let Some(event) = found else {
            print_progress(start, "the request was removed, and no Event gives the reason");
            return Ok(exit::NOT_STARTED);
        };
        print_progress(start, &format!("{}: {}", event.reason, event.message));
        let skipped = event.reason == EventReason::PlannedFailoverSkipped.as_str();
        Ok(if skipped { exit::SUCCESS } else { exit::NOT_STARTED })
    }
}

/// The reasons of the Events that end a request without a run.
fn refusal_reasons() -> [&'static str; 2] {
    [
        EventReason::PlannedFailoverRejected.as_str(),
        EventReason::PlannedFailoverSkipped.as_str(),
    ]
}

fn finish(start: Instant, group: &Group, ending: &RunResult) -> u8 {
    let message = group.run().map(|run| run.message.as_str()).unwrap_or_default();
    let by = if ending.by_marker {
        "ended by terminal marker: "
    } else {
        ""
    };
    let said = if message.is_empty() {
        String::new()
    } else {
        format!(" — {message}")
    };
    print_progress(start, &format!("{by}{ending}{said}"));
    for warning in &ending.warnings {
        print_progress(start, &format!("warning: {warning}"));
    }
    if let Some(problem) = group.run().and_then(cache_problem) {
        print_progress(start, &format!("warning: {problem}"));
    }
    ending.exit_code()
}

fn is_retry_within(retry: Option<Timestamp>, left: Duration) -> bool {
    retry.is_some_and(|retry| retry.since(clock::now()) < left)
}
