//! The controllers' part in moving proxied sessions: admission names those that cannot move, and the fencer waits until
//! the proxies have paused the others.
//!
//! Both only spare clients an error. A proxy that is frozen, or does not know of the run, never stops it.

use std::time::Duration;

use bloodraven_ports::proxy::{PinnedSession, RegisteredProxy};
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession};
use bloodraven_types::SiteName;
use bloodraven_types::enums::Check;
use bloodraven_types::preflight::Finding;
use bloodraven_types::session::NamedSession;

/// Clients are already paused while the fencer polls, so the interval adds to their pause.
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A proxy reports ten times a second during a hold. An older report is that of a frozen or unreachable proxy.
const HOLDING_REPORT_MAX_AGE: Duration = Duration::from_millis(800);
/// Reading the reports takes the server a good part of this while it has thousands of sessions.
const LATE_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A proxy reports once a second outside a hold.
const REPORT_MAX_AGE: Duration = Duration::from_secs(3);

/// Waits until every proxy has paused its sessions, until the monotonic time `end`, or `latest` for one that began late.
/// Returns the sessions that live proxies could not pause.
pub(crate) async fn wait_for_hold(
    session: &mut impl DatabaseSession,
    clock: &impl Clock,
    mut end: Duration,
    latest: Duration,
) -> Result<Vec<NamedSession>, DatabaseError> {
    while session.has_proxies().await? {
        if clock.monotonic() >= end.min(latest) {
            let (live, others): (Vec<_>, Vec<_>) = (session.proxy_reports().await?.into_iter())
                .partition(|proxy| proxy.report.is_holding && proxy.age <= HOLDING_REPORT_MAX_AGE);
            if clock.monotonic() < latest && live.iter().any(|proxy| proxy.report.is_late) {
                end = clock.monotonic() + LATE_POLL_INTERVAL;
                continue;
            }
            if !others.is_empty() {
                tracing::warn!(site = %session.address().site, "a proxy did not respond within fenceGrace; its clients may get errors");
            }
            let pinned = live.into_iter().flat_map(|proxy| proxy.report.pinned);
            let named = pinned.map(|session| NamedSession {
                id: session.id,
                what: describe(&session),
                user: session.user,
            });
            return Ok(named.collect());
        }
        clock.sleep(HOLD_POLL_INTERVAL).await;
    }
    Ok(Vec::new())
}

/// A finding for each session that has been pinned for at least `grace`. The fencer's wait covers shorter ones.
pub(crate) fn pinned_session_findings(
    source: &SiteName,
    proxies: &[RegisteredProxy],
    grace: Duration,
    end_blockers: bool,
) -> Vec<Finding> {
    let finding = if end_blockers { Finding::warns } else { Finding::blocks };
    let live = proxies.iter().filter(|proxy| proxy.age <= REPORT_MAX_AGE);
    live.flat_map(|proxy| &proxy.report.pinned)
        .filter(|session| Duration::from_secs(session.seconds) >= grace)
        .map(|session| {
            finding(Check::FenceWouldBlock, describe(session))
                .at(source)
                .of_session(session.id, &session.user, session.seconds)
        })
        .collect()
}

fn describe(session: &PinnedSession) -> String {
    format!("the proxy cannot move a session with {}", session.what)
}
