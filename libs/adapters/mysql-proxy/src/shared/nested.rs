//! Completes a hold in which a pinned session waits for a held one, as when a thread uses a second connection inside a
//! transaction.
//!
//! Releasing all held sessions would start new outer transactions, which would stall in turn. The proxy therefore
//! releases one at a time for each client host, whenever that host's sessions are quiet: the first that was held after
//! the latest command of a pinned session. If that guess is wrong and starts another outer transaction, the next held
//! command is that transaction's inner one. Its thread then finishes, and is held again at the end of the queue.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::mutex::lock;
use crate::shared::{Attachment, Shared};

/// A hold has stalled once a pinned session has sent nothing for this long. Most holds are complete much earlier.
const STALL_TIME: Duration = Duration::from_millis(200);
/// How long a client gets to react to a response before another session is released.
const REACTION_TIME: Duration = Duration::from_millis(5);
/// How long a command or a login delays the next release. It may be waiting for a stalled transaction's row lock.
const COMMAND_TIME: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How many transaction boundaries a released session may pass. Drivers and pools send several commands of their own.
const BOUNDARIES_PER_RELEASE: u8 = 16;

/// A session's latest command. A login counts as one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Activity {
    started: Instant,
    pub(crate) finished: Option<Instant>,
}

impl Activity {
    pub(crate) fn start() -> Self {
        Self {
            started: Instant::now(),
            finished: None,
        }
    }

    fn is_quiet(self) -> bool {
        Instant::now()
            >= self
                .finished
                .map_or(self.started + COMMAND_TIME, |at| at + REACTION_TIME)
    }
}

/// Lets one session work during a hold, until the pinned session `outer` continues.
struct Release {
    outer: Arc<Attachment>,
    stalled_after: Activity,
    boundaries: AtomicU8,
    granted: Instant,
}

/// A session's claim to a release. It also expires with the next release for the same host, or when releases end.
#[derive(Default)]
pub(crate) struct Pass(Weak<Release>);

impl Pass {
    /// Returns whether the session may pass another transaction boundary, and counts it.
    pub(crate) fn redeem(&self) -> bool {
        self.0.upgrade().is_some_and(|release| {
            lock(&release.outer.status).activity == release.stalled_after
                && release
                    .boundaries
                    .try_update(SeqCst, SeqCst, |left| left.checked_sub(1))
                    .is_ok()
        })
    }
}

/// The sessions that have a held command or login, by connection ID.
#[derive(Default)]
pub(crate) struct HeldSessions(Mutex<HashMap<u32, Held>>);

struct Held {
    host: IpAddr,
    arrived: Instant,
    release: oneshot::Sender<Pass>,
}

/// Removes a session from the list when it stops waiting.
struct Listing<'a>(&'a HeldSessions, u32);

impl Drop for Listing<'_> {
    fn drop(&mut self) {
        lock(&self.0.0).remove(&self.1);
    }
}

impl HeldSessions {
    /// Waits until the session is released. Cancel-safe.
    pub(crate) async fn wait_for_pass(&self, id: u32, host: IpAddr, arrived: Instant) -> Pass {
        let (release, pass) = oneshot::channel();
        lock(&self.0).insert(id, Held { host, arrived, release });
        let _listing = Listing(self, id);
        pass.await.unwrap_or_default()
    }

    fn release_for(&self, outer: &Arc<Attachment>, stalled_after: Activity) -> Option<Arc<Release>> {
        let mut all = lock(&self.0);
        let later = all
            .iter()
            .filter(|(_, held)| held.host == outer.host && held.arrived >= stalled_after.started);
        let id = *later.min_by_key(|(_, held)| held.arrived)?.0;
        let release = Arc::new(Release {
            outer: Arc::clone(outer),
            stalled_after,
            boundaries: AtomicU8::new(BOUNDARIES_PER_RELEASE),
            granted: Instant::now(),
        });
        all.remove(&id)?.release.send(Pass(Arc::downgrade(&release))).ok()?;
        Some(release)
    }
}

/// Releases sessions if the current hold stalls. Never returns; dropping the future ends all releases.
pub(crate) async fn resolve_stalls(shared: &Shared) {
    let mut releases: HashMap<IpAddr, Arc<Release>> = HashMap::new();
    sleep(STALL_TIME).await;
    loop {
        let began = Instant::now();
        for (host, mut pinned) in idle_pinned_sessions(shared) {
            let has_stalled = |activity: &Activity| activity.finished.is_some_and(|at| at.elapsed() >= STALL_TIME);
            let is_due = match releases.get(&host) {
                Some(last) => last.granted.elapsed() >= REACTION_TIME,
                None => pinned.iter().any(|(_, activity)| has_stalled(activity)),
            };
            pinned.sort_by_key(|(_, activity)| activity.started);
            let mut latest_first = pinned.iter().rev();
            if is_due
                && let Some(release) =
                    latest_first.find_map(|(outer, activity)| shared.held.release_for(outer, *activity))
            {
                releases.insert(host, release);
            }
        }
        // A poll is slow while thousands of sessions are still being saved, and must not compete with them.
        sleep(POLL_INTERVAL + began.elapsed() * 10).await;
    }
}

/// The pinned sessions that wait for their client, for each host whose sessions are all quiet.
fn idle_pinned_sessions(shared: &Shared) -> HashMap<IpAddr, Vec<(Arc<Attachment>, Activity)>> {
    let (mut pinned, mut busy_hosts) = (HashMap::<_, Vec<_>>::new(), Vec::new());
    // Without a survey the proxy is not registered, so the fencer would not wait for a released session.
    let Some(survey) = shared.survey.borrow().clone() else {
        return pinned;
    };
    for attachment in shared.attachments(survey.generation) {
        let status = *lock(&attachment.status);
        if !status.activity.is_quiet() {
            busy_hosts.push(attachment.host);
        } else if status.activity.finished.is_some() && (status.pin.is_some() || survey.has_obstacle(status.server_id))
        {
            pinned
                .entry(attachment.host)
                .or_default()
                .push((attachment, status.activity));
        }
    }
    pinned.retain(|host, _| !busy_hosts.contains(host));
    pinned
}
