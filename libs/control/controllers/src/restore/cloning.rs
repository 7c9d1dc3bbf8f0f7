//! Clones the restored copy into one site.

use std::time::Duration;

use bloodraven_group::{fitness, restore};
use bloodraven_gtid::GtidSet;
use bloodraven_ports::{Clock as _, DatabaseError, DatabaseSession as _, OutsideDonor};
use bloodraven_reconcile::replica::Change;
use bloodraven_reconcile::restore::record;
use bloodraven_types::{Group, SiteName, SiteSpec};

use super::attempt::Attempt;
use super::claim;
use super::error::{RestoreError, Result};
use super::site::{POLL_INTERVAL, Site};
use crate::replica;

/// A limit on the whole clone would restart a large one forever.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);
/// A server restarts after every clone. One that is away for longer than this may not come back.
const NORMAL_RESTART_TIME: Duration = Duration::from_secs(45);
/// How often a site may respond with other data, as it does for a moment after it has been told to restart.
const POLLS_BEFORE_RESTART: u32 = 20;
/// `ER_CLONE_DISK_SPACE`.
const NO_SPACE_FOR_CLONE: u16 = 3873;
/// How the server quotes `ENOSPC`.
const NO_SPACE_ON_DEVICE: &str = "errno: 28 ";

/// Clones the donor into a closed site, and waits for its restart.
pub(super) async fn replace_data(
    mut site: Site<'_, impl Attempt>,
    donor: &OutsideDonor,
    expected: &GtidSet,
) -> Result<()> {
    let (attempt, name) = (site.attempt, site.name().clone());
    let group = site.lock().await?;
    if restore::unfinished(&group).is_none_or(|restore| restore.marker != attempt.marker()) {
        return Err(RestoreError::other("status.restore has changed"));
    }
    let paused = || RestoreError::other("it has been paused");
    let spec = record::participants(&group)
        .find(|site| site.name == name)
        .ok_or_else(paused)?;
    let replace = async {
        // An administrator's lock would block the clone, and no replica is left to acknowledge the next commit.
        site.kill_applications().await?;
        let server = site.session.locked()?;
        replica::apply(server, &[Change::StopWaiting]).await?;
        server.prepare_for_clone().await?;
        claim::read(attempt).await?;
        tokio::select! {
            biased;
            cloned = server.clone_from_outside(donor) => check_response(cloned)?,
            followed = follow_clone(attempt, &group, spec) => followed?,
        }
        drop(site);
        attempt.begin_step("Restarting", &format!("waiting for \"{name}\" to restart"));
        wait_for_restart(attempt, &group, spec, expected).await
    };
    let is_left_out = |now: &Group| record::participants(now).all(|site| site.name != name);
    tokio::select! {
        biased;
        () = attempt.wait_for(is_left_out) => Err(paused()),
        replaced = Box::pin(replace) => replaced,
    }
}

/// Only the restarted site shows whether the clone has succeeded.
fn check_response(response: Result<(), DatabaseError>) -> Result<()> {
    match response {
        Err(DatabaseError::Refused { code, detail, .. })
            if code == NO_SPACE_FOR_CLONE || detail.contains(NO_SPACE_ON_DEVICE) =>
        {
            Err(RestoreError::VolumeTooSmall(detail.trim_end_matches('.').to_owned()))
        }
        Err(DatabaseError::Refused { code, detail, .. }) => Err(RestoreError::other(format!(
            "the clone failed with error {code}: {detail}"
        ))),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Reports the progress. Returns if the server has restarted, because a lost host does not close the clone's connection.
async fn follow_clone(attempt: &impl Attempt, group: &Group, spec: &SiteSpec) -> Result<()> {
    let clock = attempt.clock();
    let (mut known, mut since) = (0, clock.monotonic());
    while clock.monotonic() < since + STALL_TIMEOUT {
        clock.sleep(POLL_INTERVAL * 4).await;
        match Site::open(attempt, group, spec).await {
            Ok(site) if site.seen.clone_session.is_none() => return Ok(()),
            Ok(mut site) => {
                if let Ok(Some(completion)) = site.session.get()?.clone_progress().await
                    && std::mem::replace(&mut known, completion.done) != completion.done
                {
                    since = clock.monotonic();
                    attempt.report(format!("\"{}\": {}", spec.name, completion.describe_bytes()));
                }
            }
            Err(_) => attempt.report(describe_absence(
                group,
                &spec.name,
                clock.monotonic().saturating_sub(since),
            )),
        }
    }
    Err(RestoreError::other("the clone makes no progress"))
}

/// A clone goes on without its connection. But if its statement was lost, its session is idle, and the server can take hours to
/// notice that the client is gone. The next attempt kills that session.
async fn wait_for_restart(attempt: &impl Attempt, group: &Group, spec: &SiteSpec, expected: &GtidSet) -> Result<()> {
    let clock = attempt.clock();
    let (mut polls, since) = (0..POLLS_BEFORE_RESTART, clock.monotonic());
    loop {
        clock.sleep(POLL_INTERVAL).await;
        let Ok(mut site) = Site::open(attempt, group, spec).await else {
            attempt.report(describe_absence(
                group,
                &spec.name,
                clock.monotonic().saturating_sub(since),
            ));
            continue;
        };
        if site.seen.executed == *expected {
            return Ok(());
        }
        let has_session = site.seen.clone_session.is_some();
        let has_ended = !has_session || site.session.get()?.is_clone_running().await == Ok(false);
        if has_ended && polls.next().is_none() {
            return Err(RestoreError::other(if has_session {
                "the connection of its clone was lost, and no clone is running".to_owned()
            } else {
                format!(
                    "it has the transactions \"{}\" after its clone; see its error log",
                    site.seen.executed
                )
            }));
        }
    }
}

fn describe_absence(group: &Group, site: &SiteName, absence: Duration) -> String {
    let waiting = format!("waiting for \"{site}\" to restart");
    if absence < NORMAL_RESTART_TIME {
        return waiting;
    }
    format!(
        "{waiting}, which takes unusually long; {}",
        fitness::annotations::pause_advice(group, site)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The restart that ends every clone is no reason to pause a site, but a long absence is.
    #[test]
    fn only_a_long_absence_suggests_a_pause() {
        let group = bloodraven_sim::WorldBuilder::new(1).build().group();
        let suggests_pause =
            |seconds| describe_absence(&group, &"iad".into(), Duration::from_secs(seconds)).contains("pause");
        assert_eq!([0, 20, 60].map(suggests_pause), [false, false, true]);
    }
}
