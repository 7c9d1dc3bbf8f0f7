//! The proxy's own connection to the primary. It registers the proxy, surveys the sessions, and reports those that
//! cannot move. Clients are served without it, but a planned failover then does not wait for them.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bloodraven_mysql_protocol::CapabilityFlags;
use bloodraven_mysql_protocol::login::Login;
use bloodraven_ports::proxy::{MAX_PROXIES, PinnedSession, ProxyReport, REPORT_VARIABLE, lock_names};
use mysql_common::collations::CollationId;
use secrecy::ExposeSecret as _;
use tokio::time::{Instant, sleep, timeout};

use crate::catalog::Catalog;
use crate::error::Error;
use crate::mutex::lock;
use crate::options::Primary;
use crate::shared::{Attachment, Shared, superseded};
use crate::survey::{Subject, Survey};
use crate::upstream::{Credentials, Upstream, literal, query};
use crate::{former_ids, metric};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const HOLDING_REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Routine surveys are this many times their duration apart. The server's cost is quadratic in its number of sessions,
/// and reaches 0.2 s at 10,000.
const SURVEY_SPACING: u32 = 20;
const MAX_SURVEY_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The short `wait_timeout` makes the server drop the registration of a frozen or unreachable proxy.
const SETTINGS: &str = "SET NAMES utf8mb4, SESSION wait_timeout = 5, autocommit = 1, sql_mode = '', time_zone = '+00:00', \
     sql_select_limit = 18446744073709551615, sql_big_selects = 1, max_execution_time = 0, lock_wait_timeout = 1";

/// Keeps the proxy registered on each primary in turn. Never returns.
pub(crate) async fn run(shared: &Shared) {
    let (mut views, mut last_problem) = (shared.view.subscribe(), None);
    // Kept across registrations, because it knows the past gaps in the server's instrumentation.
    let mut previous = Arc::new(Survey::empty(0));
    loop {
        // Connecting to the source of a failover would only prolong its drain.
        let view = views.borrow_and_update().clone();
        let Some(primary) = view.open_primary() else {
            let _ = views.changed().await;
            continue;
        };
        if previous.generation != view.generation {
            previous = Arc::new(Survey::empty(view.generation));
        }
        let outcome = tokio::select! {
            outcome = serve(shared, primary, &mut previous) => outcome,
            () = superseded(&mut views, view.generation) => Ok(()),
        };
        if shared.survey.send_replace(None).is_some() {
            last_problem = None;
        }
        metric::set_registered(false);
        if let Err(error) = outcome {
            let problem = Some(error.to_string());
            if problem != last_problem {
                tracing::warn!(site = %primary.address.site, %error, "the proxy is not registered on the primary; retrying");
            }
            last_problem = problem;
            let _ = timeout(RETRY_INTERVAL, superseded(&mut views, view.generation)).await;
        }
    }
}

/// Stays registered until a hold is complete.
async fn serve(shared: &Shared, primary: &Primary, previous: &mut Arc<Survey>) -> Result<(), Error> {
    let (generation, mut published_ids) = (previous.generation, None);
    let mut server = register(shared, primary, previous, &mut published_ids).await?;
    let mut reported: Option<Instant> = None;
    // Registering has just surveyed the server, which is busy with the sessions that return after a failover.
    let mut survey_due = Instant::now() + REPORT_INTERVAL;
    loop {
        // Started before the suspects are listed, so that it covers every session that has asked for it.
        let mut survey = Survey::empty(generation);
        let is_holding = shared.view.borrow().is_holding;
        let attachments = shared.attachments(generation);
        if is_holding && attachments.is_empty() {
            server.quit().await;
            return Ok(());
        }
        if survey.started >= survey_due {
            survey
                .read(&mut server, primary, &subjects(&attachments), previous)
                .await?;
            if survey.catalog_version != previous.catalog_version {
                update_catalog(shared, &mut server, &survey).await?;
            }
            record_survey(&attachments, &survey);
            record_peers(shared, &survey);
            survey_due = survey.started + MAX_SURVEY_INTERVAL.min(survey.started.elapsed() * SURVEY_SPACING);
            *previous = Arc::new(survey);
            shared.survey.send_replace(Some(Arc::clone(previous)));
        }
        if reported.is_none_or(|at| at.elapsed() >= HOLDING_REPORT_INTERVAL) {
            reported = Some(Instant::now());
            publish(&mut server, &report(shared, &attachments, previous, is_holding)).await?;
            if !is_holding {
                publish_former_ids(shared, &mut server, &mut published_ids).await?;
            }
        }
        tokio::select! {
            () = shared.wake_monitor.notified() => survey_due = Instant::now(),
            () = sleep(if is_holding { HOLDING_REPORT_INTERVAL } else { REPORT_INTERVAL }) => {}
            error = server.wire.closed() => return Err(error),
        }
    }
}

async fn register(
    shared: &Shared,
    primary: &Primary,
    previous: &mut Arc<Survey>,
    published_ids: &mut Option<String>,
) -> Result<Upstream, Error> {
    let (options, generation) = (&shared.options, previous.generation);
    let mut login = Login {
        capabilities: CapabilityFlags::CLIENT_DEPRECATE_EOF | CapabilityFlags::CLIENT_SSL,
        max_packet: 1 << 24,
        collation: CollationId::UTF8MB4_GENERAL_CI as u16,
        user: options.user.clone().into_bytes(),
        scramble: Vec::new(),
        schema: Vec::new(),
        plugin: Vec::new(),
        attributes: Vec::new(),
    };
    login.prepend_attribute("program_name", "bloodraven-proxy");
    let password = options.password.current().expose_secret().as_bytes().to_vec().into();
    let connector = lock(&shared.tls).connector.clone();
    let (mut server, _) = Upstream::connect(options, connector, primary, &Credentials { login, password }).await?;
    server.run(query(SETTINGS)).await?;
    publish_former_ids(shared, &mut server, published_ids).await?;
    // With a hint, every query runs, so that a missing privilege shows now and not during a failover.
    let (mut survey, own_id) = (Survey::empty(generation), server.greeting.connection_id);
    let mut subjects = subjects(&shared.attachments(generation));
    subjects.push(Subject {
        server_id: own_id,
        has_hint: true,
        suspect_since: None,
    });
    survey.read(&mut server, primary, &subjects, previous).await?;
    update_catalog(shared, &mut server, &survey).await?;
    let attempts: String = lock_names()
        .map(|name| format!("WHEN GET_LOCK('{name}', 0) THEN 1 "))
        .collect();
    let taken = server.run(query(format!("SELECT CASE {attempts} ELSE 0 END"))).await?;
    if taken.first_row()?.number::<u8>(0)? == 0 {
        return Err(Error::UnusableServer(format!(
            "{MAX_PROXIES} proxies are registered already, which is the limit"
        )));
    }
    lock(&shared.peers).record_arrival(Instant::now());
    record_peers(shared, &survey);
    *previous = Arc::new(survey);
    shared.survey.send_replace(Some(Arc::clone(previous)));
    shared.greeting.send_replace(Some(server.greeting.clone()));
    // If a hold has begun meanwhile, its sessions found no survey and have to try again.
    shared.view.send_if_modified(|view| view.is_holding);
    metric::set_registered(true);
    tracing::info!(site = %primary.address.site, "the proxy is registered on the primary");
    Ok(server)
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

async fn publish_former_ids(
    shared: &Shared,
    server: &mut Upstream,
    published: &mut Option<String>,
) -> Result<(), Error> {
    let ids = shared.former_ids.publish(Instant::now());
    if published.as_ref() != Some(&ids) {
        // The comma keeps an empty list visible, so that the others can count this proxy.
        server
            .run(query(format!("SET @{} = '{ids},'", former_ids::VARIABLE)))
            .await?;
        *published = Some(ids);
    }
    Ok(())
}

/// Names each pinned session by its oldest obstacle. During a hold, every session that is still attached is named.
fn report(shared: &Shared, attachments: &[Arc<Attachment>], survey: &Survey, is_holding: bool) -> ProxyReport {
    let describe = |attachment: &Arc<Attachment>| {
        let status = *lock(&attachment.status);
        // A hold would close this session, so admission need not wait for it.
        let idle = status.activity.finished.zip(shared.options.close_pinned_after);
        if !is_holding && idle.is_some_and(|(since, limit)| since.elapsed() >= limit) {
            return None;
        }
        let hidden = survey
            .sessions
            .get(&status.server_id)
            .into_iter()
            .flat_map(|state| &state.obstacles);
        // An obstacle may have ended since the survey, so it does not age until the next one.
        let hidden = hidden.map(|(obstacle, since)| (obstacle.what.as_str(), survey.started - *since));
        let known = status.pin.map(|(what, since)| (what, since.elapsed()));
        let oldest = hidden.chain(known).min_by_key(|(what, age)| (Reverse(*age), *what));
        let (what, age) = oldest.or(is_holding.then_some(("state that is still being saved", Duration::ZERO)))?;
        Some(PinnedSession {
            id: status.server_id.into(),
            user: lock(&attachment.user).clone(),
            what: what.to_owned(),
            seconds: age.as_secs(),
        })
    };
    let mut pinned: Vec<PinnedSession> = attachments.iter().filter_map(describe).collect();
    pinned.sort_by_key(|session| (Reverse(session.seconds), session.id));
    metric::set_pinned(pinned.partition_point(|session| session.seconds > 0));
    ProxyReport { is_holding, pinned }
}

async fn publish(server: &mut Upstream, report: &ProxyReport) -> Result<(), Error> {
    let text = literal("utf8mb4", report.encode().as_bytes());
    let statement =
        format!("SET @{REPORT_VARIABLE} = CONCAT(CAST(UNIX_TIMESTAMP(NOW(3)) * 1000 AS UNSIGNED), ' ', {text})");
    server.run(query(statement)).await.map(drop)
}
