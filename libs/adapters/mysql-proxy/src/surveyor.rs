//! Repeats the survey, on a connection of its own, so that a slow one delays no report and ends no registration.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::catalog::Catalog;
use crate::error::Error;
use crate::mutex::lock;
use crate::options::Primary;
use crate::shared::{Attachment, Shared};
use crate::survey::{Subject, Survey};
use crate::upstream::Upstream;

const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// Routine surveys are this many times their duration apart. An emergency failover closes the sessions that have run a
/// function, trigger or view since the last one.
const SPACING: u32 = 20;
/// The same for light surveys of a server that has no such program.
const RELAXED_SPACING: u32 = 1_000;
/// No survey is given up for being slow. The monitor's other connection notices a server that has stopped responding.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(86_400);
/// The errors of a statement that waited too long for a lock, or that was killed for being slow.
const INTERRUPTIONS: [u16; 3] = [1205, 1317, 3169];

/// Surveys one primary.
pub(crate) struct Surveyor<'a> {
    shared: &'a Shared,
    primary: &'a Primary,
    server: Upstream,
    /// Outlives the surveyor, because it knows the past gaps in the server's instrumentation.
    previous: &'a mut Arc<Survey>,
}

impl<'a> Surveyor<'a> {
    /// Makes the first survey, and reads the catalog.
    pub(crate) async fn start(
        shared: &'a Shared,
        primary: &'a Primary,
        mut server: Upstream,
        previous: &'a mut Arc<Survey>,
    ) -> Result<Self, Error> {
        server.statement_timeout = STATEMENT_TIMEOUT;
        let mut survey = Survey::empty(previous.generation);
        // With a hint, every query runs, so that a missing privilege shows now and not during a failover.
        let mut subjects = subjects(&shared.attachments(survey.generation));
        subjects.push(Subject {
            server_id: server.greeting.connection_id,
            has_hint: true,
            suspect_since: None,
        });
        survey.is_complete = true;
        survey.read(&mut server, primary, &subjects, previous).await?;
        update_catalog(shared, &mut server, &survey).await?;
        *previous = Arc::new(survey);
        Ok(Self {
            shared,
            primary,
            server,
            previous,
        })
    }

    /// Makes the latest survey known to the sessions.
    pub(crate) fn publish(&self) {
        record_peers(self.shared, self.previous);
        self.shared.survey.send_replace(Some(Arc::clone(self.previous)));
    }

    /// Whether the connection has ended, as opposed to a server that can no longer be surveyed.
    pub(crate) const fn is_disconnected(&self) -> bool {
        self.server.wire.is_broken
    }

    /// Continues on another connection.
    pub(crate) fn replace_connection(&mut self, server: Upstream) {
        self.server = server;
        self.server.statement_timeout = STATEMENT_TIMEOUT;
        // A request may have been lost with the connection.
        self.shared.wake_surveyor.notify_one();
    }

    /// Surveys at intervals and on request, until the connection fails or the server is no longer writable.
    pub(crate) async fn run(&mut self) -> Result<Infallible, Error> {
        let shared = self.shared;
        let (mut due, mut light_due) = (Instant::now(), Instant::now());
        // The first survey may have found state, of which its sessions have yet to be told.
        let mut must_complete = true;
        loop {
            let is_requested = tokio::select! {
                () = shared.wake_surveyor.notified() => true,
                () = sleep(MIN_INTERVAL) => false,
                error = self.server.wire.closed() => return Err(error),
            };
            // Started before the suspects are listed, so that it covers every session that has asked for it.
            let mut survey = Survey::empty(self.previous.generation);
            let attachments = shared.attachments(survey.generation);
            let subjects = subjects(&attachments);
            let is_needed = shared.needs_complete_survey.swap(false, SeqCst);
            let may_have_state =
                !shared.catalog.borrow().is_stateless || subjects.iter().any(|subject| subject.has_hint);
            survey.is_complete = is_needed || must_complete || (may_have_state && !subjects.is_empty());
            // A proxy that is missing may arrive at any moment, and `KILL` is refused until it has been seen.
            let is_urgent = is_requested || is_needed || lock(&shared.peers).are_missing;
            if !is_urgent && survey.started < if survey.is_complete { due } else { light_due } {
                continue;
            }
            match survey
                .read(&mut self.server, self.primary, &subjects, self.previous)
                .await
            {
                Err(Error::Refused(error)) if INTERRUPTIONS.contains(&error.code) => {
                    tracing::debug!(%error, "the survey was interrupted; retrying");
                    must_complete |= is_needed;
                    (due, light_due) = (survey.started, survey.started);
                    continue;
                }
                outcome => outcome?,
            }
            let has_new_programs = {
                let catalog = shared.catalog.borrow();
                catalog.is_provisional || catalog.version != survey.catalog_version
            };
            if has_new_programs {
                update_catalog(shared, &mut self.server, &survey).await?;
            }
            // A program may have been created, run and dropped since the last survey.
            must_complete = has_new_programs && !survey.is_complete;
            if !must_complete {
                record_survey(&attachments, &survey);
            }
            let after = |spacing| survey.started + MAX_INTERVAL.min(survey.started.elapsed() * spacing);
            if survey.is_complete {
                due = after(SPACING);
            } else if shared.catalog.borrow().has_implicit_programs {
                light_due = after(SPACING);
            } else {
                light_due = after(RELAXED_SPACING);
            }
            *self.previous = Arc::new(survey);
            self.publish();
        }
    }

    pub(crate) async fn quit(self) {
        self.server.quit().await;
    }
}

async fn update_catalog(shared: &Shared, server: &mut Upstream, survey: &Survey) -> Result<(), Error> {
    let catalog = Arc::new(Catalog::read(server, survey.generation, survey.catalog_version).await?);
    let previous = shared.catalog.send_replace(Arc::clone(&catalog));
    if let Some(error) = catalog.problem.as_ref().filter(|_| catalog.problem != previous.problem) {
        tracing::warn!(%error, "cannot read all stored programs, so a failover may close more sessions");
    }
    if let Some(schema) = catalog
        .unreadable_schema
        .as_ref()
        .filter(|_| catalog.unreadable_schema != previous.unreadable_schema)
    {
        let error = format!("grant SELECT and SHOW VIEW on `{schema}`.* to the proxy's account");
        tracing::warn!(error, "cannot read all views, so a failover may close more sessions");
    }
    Ok(())
}

fn record_peers(shared: &Shared, survey: &Survey) {
    survey
        .former_ids
        .iter()
        .for_each(|list| shared.former_ids.adopt(list, survey.started));
    lock(&shared.peers).record_count(survey.former_ids.len(), Instant::now());
}

fn subjects(attachments: &[Arc<Attachment>]) -> Vec<Subject> {
    let subject = |attachment: &Arc<Attachment>| {
        let status = *lock(&attachment.status);
        Subject {
            server_id: status.server_id,
            has_hint: status.suspect_since.is_some() || attachment.has_hidden_state.load(SeqCst),
            suspect_since: status.suspect_since,
        }
    };
    attachments.iter().map(subject).collect()
}

fn record_survey(attachments: &[Arc<Attachment>], survey: &Survey) {
    for attachment in attachments {
        let mut status = lock(&attachment.status);
        if survey.sessions.contains_key(&status.server_id) {
            attachment.has_hidden_state.store(true, SeqCst);
        }
        status.surveyed_at = Some(survey.started);
    }
}
