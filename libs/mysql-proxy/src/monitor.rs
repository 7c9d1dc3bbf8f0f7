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

use crate::error::Error;
use crate::metric;
use crate::options::Primary;
use crate::shared::{Attachment, Shared, lock, superseded};
use crate::survey::Survey;
use crate::upstream::{Credentials, Upstream, literal, query};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const HOLDING_REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Routine surveys are this many times their duration apart. The server's cost is quadratic in its number of sessions,
/// and reaches 0.2 s at 10,000.
const SURVEY_SPACING: u32 = 20;
const MAX_SURVEY_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The short `wait_timeout` makes the server drop the registration of a frozen or unreachable proxy.
const SETTINGS: &str = "SET NAMES utf8mb4, SESSION wait_timeout = 5, autocommit = 1, sql_mode = '', time_zone = '+00:00', \
     sql_select_limit = 18446744073709551615, sql_big_selects = 1, max_execution_time = 0";

/// Keeps the proxy registered on each primary in turn. Never returns.
pub(crate) async fn run(shared: &Shared) {
    let (mut views, mut last_problem) = (shared.view.subscribe(), None);
    loop {
        // Connecting to the source of a failover would only prolong its drain.
        let view = views.borrow_and_update().clone();
        let Some(primary) = view.open_primary() else {
            let _ = views.changed().await;
            continue;
        };
        let outcome = tokio::select! {
            outcome = serve(shared, primary, view.generation) => outcome,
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
async fn serve(shared: &Shared, primary: &Primary, generation: u64) -> Result<(), Error> {
    let (mut server, mut previous) = register(shared, primary, generation).await?;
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
                .read(&mut server, primary, &suspects(&attachments), &previous)
                .await?;
            for attachment in &attachments {
                if survey.sessions.contains_key(&lock(&attachment.status).server_id) {
                    attachment.has_hidden_state.store(true, SeqCst);
                }
            }
            survey_due = survey.started + MAX_SURVEY_INTERVAL.min(survey.started.elapsed() * SURVEY_SPACING);
            previous = Arc::new(survey);
            shared.survey.send_replace(Some(Arc::clone(&previous)));
        }
        if reported.is_none_or(|at| at.elapsed() >= HOLDING_REPORT_INTERVAL) {
            reported = Some(Instant::now());
            publish(&mut server, &report(&attachments, &previous, is_holding)).await?;
        }
        tokio::select! {
            () = shared.wake_monitor.notified() => survey_due = Instant::now(),
            () = sleep(if is_holding { HOLDING_REPORT_INTERVAL } else { REPORT_INTERVAL }) => {}
            error = server.wire.closed() => return Err(error),
        }
    }
}

async fn register(shared: &Shared, primary: &Primary, generation: u64) -> Result<(Upstream, Arc<Survey>), Error> {
    let options = &shared.options;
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
    // With a suspect, every query runs, so that a missing privilege shows now and not during a failover.
    let (mut survey, own_id) = (Survey::empty(generation), server.greeting.connection_id);
    let mut ids = suspects(&shared.attachments(generation));
    ids.push(own_id);
    survey
        .read(&mut server, primary, &ids, &Survey::empty(generation))
        .await?;
    let attempts: String = lock_names()
        .map(|name| format!("WHEN GET_LOCK('{name}', 0) THEN 1 "))
        .collect();
    let taken = server.run(query(format!("SELECT CASE {attempts} ELSE 0 END"))).await?;
    if taken.first_row()?.number::<u8>(0)? == 0 {
        return Err(Error::UnusableServer(format!(
            "{MAX_PROXIES} proxies are registered already, which is the limit"
        )));
    }
    let survey = Arc::new(survey);
    shared.survey.send_replace(Some(Arc::clone(&survey)));
    shared.greeting.send_replace(Some(server.greeting.clone()));
    // If a hold has begun meanwhile, its sessions found no survey and have to try again.
    shared.view.send_if_modified(|view| view.is_holding);
    metric::set_registered(true);
    tracing::info!(site = %primary.address.site, "the proxy is registered on the primary");
    Ok((server, survey))
}

/// The server's IDs of the sessions that may have hidden state.
fn suspects(attachments: &[Arc<Attachment>]) -> Vec<u32> {
    let suspects = attachments.iter().filter(|one| one.has_hidden_state.load(SeqCst));
    suspects.map(|one| lock(&one.status).server_id).collect()
}

/// Names each pinned session by its oldest obstacle. During a hold, every session that is still attached is named.
fn report(attachments: &[Arc<Attachment>], survey: &Survey, is_holding: bool) -> ProxyReport {
    let describe = |attachment: &Arc<Attachment>| {
        let status = *lock(&attachment.status);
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
            user: attachment.user.clone(),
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
