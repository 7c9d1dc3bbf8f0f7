//! The proxy's own connections to the primary. One registers the proxy and reports the sessions that cannot move, and the
//! other is the [`Surveyor`]'s. Clients are served without them, but a planned failover then does not wait for them.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use bloodraven_mysql_protocol::CapabilityFlags;
use bloodraven_mysql_protocol::login::Login;
use bloodraven_ports::proxy::{MAX_PROXIES, PinnedSession, ProxyReport, REPORT_VARIABLE, lock_names};
use mysql_common::collations::CollationId;
use secrecy::ExposeSecret as _;
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;
use crate::mutex::lock;
use crate::options::Primary;
use crate::shared::{Attachment, Shared, superseded};
use crate::survey::Survey;
use crate::surveyor::Surveyor;
use crate::upstream::{Credentials, Upstream, literal, query};
use crate::{former_ids, metric};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const HOLDING_REPORT_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The short `wait_timeout` makes the server drop the registration of a frozen or unreachable proxy.
const REGISTRATION_WAIT_SECONDS: u32 = 5;
/// Longer than the interval between two surveys.
const SURVEYOR_WAIT_SECONDS: u32 = 30;
const SETTINGS: &str = "SET NAMES utf8mb4, SESSION autocommit = 1, sql_mode = '', time_zone = '+00:00', \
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
    let (mut server, other) = tokio::try_join!(
        connect(shared, primary, REGISTRATION_WAIT_SECONDS),
        connect(shared, primary, SURVEYOR_WAIT_SECONDS)
    )?;
    publish_former_ids(shared, &mut server, &mut published_ids).await?;
    let mut first_survey = std::pin::pin!(Surveyor::start(shared, primary, other, previous));
    let mut surveyor = loop {
        match timeout(REPORT_INTERVAL, &mut first_survey).await {
            Ok(surveyor) => break surveyor?,
            // Keeps the connection from timing out, and shows that the server still responds.
            Err(_) => _ = server.run(query("DO 0")).await?,
        }
    };
    register(&mut server).await?;
    lock(&shared.peers).record_arrival(Instant::now());
    surveyor.publish();
    shared.greeting.send_replace(Some(server.greeting.clone()));
    // If a hold has begun meanwhile, its sessions found no survey and have to try again.
    shared.view.send_if_modified(|view| view.is_holding);
    metric::set_registered(true);
    tracing::info!(site = %primary.address.site, "the proxy is registered on the primary");
    tokio::select! {
        outcome = send_reports(shared, &mut server, generation, &mut published_ids) => outcome?,
        error = keep_surveying(shared, primary, &mut surveyor) => return Err(error),
    }
    surveyor.quit().await;
    server.quit().await;
    Ok(())
}

/// Replaces the surveyor's connection if it is killed. The registration's own connection shows whether the server is lost.
async fn keep_surveying(shared: &Shared, primary: &Primary, surveyor: &mut Surveyor<'_>) -> Error {
    loop {
        let Err(error) = surveyor.run().await;
        if !surveyor.is_disconnected() {
            return error;
        }
        let mut is_reported = false;
        loop {
            sleep(RETRY_INTERVAL).await;
            match connect(shared, primary, SURVEYOR_WAIT_SECONDS).await {
                Ok(server) => break surveyor.replace_connection(server),
                Err(error) if !std::mem::replace(&mut is_reported, true) => {
                    tracing::warn!(site = %primary.address.site, %error, "cannot connect to survey the sessions; retrying");
                }
                Err(_) => {}
            }
        }
    }
}

/// Reports until a hold is complete.
async fn send_reports(
    shared: &Shared,
    server: &mut Upstream,
    generation: u64,
    published_ids: &mut Option<String>,
) -> Result<(), Error> {
    let mut reported: Option<Instant> = None;
    loop {
        let view = shared.view.borrow().clone();
        let attachments = shared.attachments(generation);
        if view.is_holding && attachments.is_empty() {
            return Ok(());
        }
        let is_holding = view.is_holding || view.is_shedding;
        let survey = shared.survey.borrow().clone();
        if let Some(survey) = survey.filter(|_| reported.is_none_or(|at| at.elapsed() >= HOLDING_REPORT_INTERVAL)) {
            reported = Some(Instant::now());
            let report = ProxyReport {
                is_holding,
                is_late: view.is_shedding || view.late_grace_end.is_some_and(|end| Instant::now() < end),
                pinned: list_pinned(shared, &attachments, &survey, is_holding),
            };
            publish(server, &report).await?;
            if !is_holding {
                publish_former_ids(shared, server, published_ids).await?;
            }
        }
        tokio::select! {
            () = shared.wake_monitor.notified() => {}
            () = sleep(if is_holding { HOLDING_REPORT_INTERVAL } else { REPORT_INTERVAL }) => {}
            error = server.wire.closed() => return Err(error),
        }
    }
}

async fn connect(shared: &Shared, primary: &Primary, wait_timeout: u32) -> Result<Upstream, Error> {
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
    let credentials = Credentials {
        login,
        password,
        mismatch: None,
    };
    let (mut server, _) = Upstream::connect(options, connector, primary, &credentials).await?;
    server
        .run(query(format!("{SETTINGS}, wait_timeout = {wait_timeout}")))
        .await?;
    Ok(server)
}

async fn register(server: &mut Upstream) -> Result<(), Error> {
    let attempts: String = lock_names()
        .map(|name| format!("WHEN GET_LOCK('{name}', 0) THEN 1 "))
        .collect();
    let taken = server.run(query(format!("SELECT CASE {attempts} ELSE 0 END"))).await?;
    if taken.first_row()?.number::<u8>(0)? == 0 {
        return Err(Error::UnusableServer(format!(
            "{MAX_PROXIES} proxies are registered already, which is the limit"
        )));
    }
    Ok(())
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
fn list_pinned(
    shared: &Shared,
    attachments: &[Arc<Attachment>],
    survey: &Survey,
    is_holding: bool,
) -> Vec<PinnedSession> {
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
    pinned
}

async fn publish(server: &mut Upstream, report: &ProxyReport) -> Result<(), Error> {
    let text = literal("utf8mb4", report.encode().as_bytes());
    let statement =
        format!("SET @{REPORT_VARIABLE} = CONCAT(CAST(UNIX_TIMESTAMP(NOW(3)) * 1000 AS UNSIGNED), ' ', {text})");
    server.run(query(statement)).await.map(drop)
}
