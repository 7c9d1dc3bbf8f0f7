//! Reads the inputs of the fitness assessment from the servers.

use std::time::Duration;

use bloodraven_group::{fitness, primary};
use bloodraven_health::fitness::Inspection;
use bloodraven_health::fitness::rules::Settings;
use bloodraven_ports::{Clock, DatabaseError, DatabaseSession, Ports, ServerAddress};
use bloodraven_types::group::SiteSpec;
use bloodraven_types::inspection::{CommitActivity, CommitWait, ServerSettings};
use bloodraven_types::{Group, Timestamp};

use crate::common::step_context::StepContext;
use crate::common::time::timeout;

/// How long a commit may wait for storage, with no other commit completing, before the settings are left unread.
const COMMIT_PROGRESS_TIMEOUT: Duration = Duration::from_millis(500);
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A binary log that grows by this much within [`COMMIT_PROGRESS_TIMEOUT`] is slow, not stuck. Smaller writes can reach
/// the page cache of a disk that hangs.
const MIN_BINLOG_PROGRESS_BYTES: u64 = 32 * 1024;

/// The commits of one site and, if wanted, its settings. Also returns whether its commits hang.
async fn inspect<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteSpec,
    with_settings: bool,
) -> Result<(Inspection, bool), DatabaseError> {
    let mut session = ctx.sessions.take(&ServerAddress::administrative(group, site)).await?;
    let commits = session.commit_activity().await?;
    // Behind a commit that hangs on a full disk, reading the settings would hang too, and leave one unkillable session per probe.
    let is_hanging = are_commits_hanging(&ctx.clock, &mut session, &commits).await?;
    let settings = if with_settings && !is_hanging {
        Some(read_settings(&mut session, group).await?)
    } else {
        None
    };
    ctx.sessions.put(session);
    Ok((Inspection { commits, settings }, is_hanging))
}

/// Like [`inspect`], but a commit does not count as waiting while it is being written to the binary log. While a site is not
/// known to be a full copy, this also checks whether the primary has no tables yet.
pub(crate) async fn inspect_for_status<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteSpec,
    with_settings: bool,
) -> Result<Inspection, DatabaseError> {
    let (mut found, is_hanging) = inspect(ctx, group, site, with_settings).await?;
    if is_hanging {
        let mut session = ctx.sessions.take(&ServerAddress::administrative(group, site)).await?;
        let before = session.binlog_bytes_written().await?;
        ctx.clock.sleep(COMMIT_PROGRESS_TIMEOUT).await;
        if session.binlog_bytes_written().await?.saturating_sub(before) >= MIN_BINLOG_PROGRESS_BYTES {
            found.commits.waiting = None;
        }
        ctx.sessions.put(session);
    }
    if primary::observed(group) == Some(&site.name)
        && group.status.sites.iter().any(|status| status.full_copy.is_none())
        && let Some(server) = fitness::status_of(group, &site.name).and_then(|status| status.server_uuid)
        && let Some(settings) = &mut found.settings
    {
        let mut session = ctx.sessions.take(&ServerAddress::administrative(group, site)).await?;
        settings.has_no_tables = !ctx.table_presence.has_tables(&mut session, server).await?;
        ctx.sessions.put(session);
    }
    Ok(found)
}

/// Whether a commit waits for storage and no commit completes. One sample cannot show that, because a busy replica's
/// applier is nearly always in the middle of a commit.
async fn are_commits_hanging(
    clock: &impl Clock,
    session: &mut impl DatabaseSession,
    first: &CommitActivity,
) -> Result<bool, DatabaseError> {
    let is_stuck = |sample: &CommitActivity| {
        let cause = sample.waiting.as_ref().map(|commit| commit.cause);
        cause == Some(CommitWait::Storage) && sample.gtid_executed == first.gtid_executed
    };
    let deadline = clock.monotonic() + COMMIT_PROGRESS_TIMEOUT;
    let mut is_hanging = is_stuck(first);
    while is_hanging && clock.monotonic() < deadline {
        clock.sleep(COMMIT_POLL_INTERVAL).await;
        is_hanging = is_stuck(&session.commit_activity().await?);
    }
    Ok(is_hanging)
}

/// The settings of these sites, read in parallel. A site whose settings cannot be read within `limit` is left out.
pub(crate) async fn read_sites_settings<'a, P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    sites: impl Iterator<Item = &'a SiteSpec>,
    limit: Duration,
) -> Settings {
    let reads: Vec<_> = sites
        .map(|site| async move {
            let read = async {
                let mut settings = inspect(ctx, group, site, true).await.ok()?.0.settings?;
                if may_have_unlogged_sessions(&settings) {
                    settings.last_unlogged_session = read_last_unlogged_session(ctx, group, site).await.ok()?;
                }
                Some(settings)
            };
            Some((site.name.clone(), timeout(&ctx.clock, limit, read).await??))
        })
        .collect();
    futures::future::join_all(reads).await.into_iter().flatten().collect()
}

/// Whether the server accepts writes, and records the statements that would show a session without binary logging.
pub(crate) fn may_have_unlogged_sessions(settings: &ServerSettings) -> bool {
    let is_on = |name: &str| settings.variables.get(name).is_some_and(|value| value == "ON");
    is_on("performance_schema") && !is_on("read_only")
}

/// See [`DatabaseSession::last_unlogged_session`].
pub(crate) async fn read_last_unlogged_session<P: Ports>(
    ctx: &StepContext<P>,
    group: &Group,
    site: &SiteSpec,
) -> Result<Option<Timestamp>, DatabaseError> {
    let mut session = ctx.sessions.take(&ServerAddress::administrative(group, site)).await?;
    let time = session.last_unlogged_session().await?;
    ctx.sessions.put(session);
    Ok(time)
}

async fn read_settings(session: &mut impl DatabaseSession, group: &Group) -> Result<ServerSettings, DatabaseError> {
    let mut settings = session.settings().await?;
    if group.spec.write_lease.enabled {
        settings.guard = Some(session.read_guard_state().await?);
    }
    Ok(settings)
}
