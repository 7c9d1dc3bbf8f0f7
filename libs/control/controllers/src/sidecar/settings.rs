//! Keeps the sidecar's copy of its group current.
//!
//! A watch delivers the changes. It may be forbidden, lag, or break silently, so the group is also read when the watch has
//! been quiet for long. If that read finds another version, the group is polled until the watch has caught up.

use std::time::Duration;

use bloodraven_lease::sidecar::SiteSettings;
use bloodraven_ports::{Clock, GroupStore, StoreError};
use bloodraven_types::{Group, GroupKey, ResourceVersion, SiteName};
use futures::stream::{BoxStream, Stream, StreamExt, pending, unfold};

use crate::common::error_log::ErrorLog;
use crate::common::time::timeout;

/// How often the group is passed on, and how often it is read while the watch is not relied on.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The watch is checked after this long without news. The status of a healthy group is written more often.
const MAX_WATCH_SILENCE: Duration = Duration::from_secs(15);

/// The log message for a spec that cannot be read.
const SPEC_READ_FAILED: &str = "cannot read the group's spec; using the last one read";

/// Where a sidecar gets its group from.
pub struct GroupSource<S> {
    /// Reads the group.
    pub store: S,
    /// The group.
    pub key: GroupKey,
    /// Each version that a watch delivers, and `None` if the group was deleted or cannot be parsed.
    pub watch: BoxStream<'static, Option<Group>>,
    /// Whether something is waiting for a version that is certainly new, which only a read gives.
    pub needs_reads: Box<dyn Fn() -> bool + Send>,
}

/// Yields the site's settings whenever they change. The last settings stay in effect while the API server is unreachable.
/// `on_read` receives each new version and, every two seconds, the current one, or `None` if the group does not exist.
pub fn follow_settings<S: GroupStore, C: Clock>(
    mut source: GroupSource<S>,
    clock: C,
    site: SiteName,
    can_kill: bool,
    on_read: impl FnMut(Option<Group>) + Send,
) -> impl Stream<Item = SiteSettings> + Send {
    source.watch = source.watch.chain(pending()).boxed();
    let follower = Follower {
        due: clock.monotonic(),
        source,
        clock,
        site,
        can_kill,
        on_read,
        current: None,
        watched: None,
        last: None,
        error_log: ErrorLog::default(),
    };
    unfold(follower, |mut follower| async move {
        Some((follower.next_change().await, follower))
    })
}

struct Follower<S, C, F> {
    source: GroupSource<S>,
    clock: C,
    site: SiteName,
    can_kill: bool,
    on_read: F,
    /// The newest version, and when it arrived. `None` after a failed read.
    current: Option<(Group, Duration)>,
    /// The version that the watch delivered last. Versions have no order, so the watch counts only while it agrees.
    watched: Option<ResourceVersion>,
    due: Duration,
    last: Option<SiteSettings>,
    error_log: ErrorLog,
}

impl<S: GroupStore, C: Clock, F: FnMut(Option<Group>)> Follower<S, C, F> {
    async fn next_change(&mut self) -> SiteSettings {
        loop {
            let Some(group) = self.next_version().await else {
                continue;
            };
            let settings = SiteSettings::of(&group, &self.site, self.can_kill);
            (self.on_read)(Some(group));
            let Some(settings) = settings else {
                let error = format!("{} has no site {}: check sidecar.site", self.source.key, self.site);
                self.error_log.log_failure(SPEC_READ_FAILED, error);
                continue;
            };
            self.error_log.log_recovery(SPEC_READ_FAILED);
            if self.last.as_ref() != Some(&settings) {
                return self.last.insert(settings).clone();
            }
        }
    }

    /// Waits for the watch or for the next poll. `None` if there is nothing to pass on.
    async fn next_version(&mut self) -> Option<Group> {
        let wait = self.due.saturating_sub(self.clock.monotonic());
        let news = if wait.is_zero() {
            None
        } else {
            timeout(&self.clock, wait, self.source.watch.next()).await.flatten()
        };
        let now = self.clock.monotonic();
        let agreed = self.current.as_ref().filter(|(group, at)| {
            self.watched.as_ref() == Some(&group.resource_version)
                && (news.is_some() || now < *at + MAX_WATCH_SILENCE)
                && !(self.source.needs_reads)()
        });
        let group = match (news, agreed) {
            (Some(news), agreed) => {
                let is_relied_on = agreed.is_some();
                self.watched = news.as_ref().map(|group| group.resource_version.clone());
                news.filter(|_| is_relied_on)?
            }
            (None, Some((group, _))) => {
                self.due = now + POLL_INTERVAL;
                return Some(group.clone());
            }
            (None, None) => self.read().await?,
        };
        self.current = Some((group.clone(), now));
        Some(group)
    }

    async fn read(&mut self) -> Option<Group> {
        let result = self.source.store.get(&self.source.key).await;
        self.due = self.clock.monotonic() + POLL_INTERVAL;
        // For example, RBAC permissions are missing, or `sidecar.group` names no group.
        result
            .map_err(|error| {
                self.current = None;
                if matches!(error, StoreError::NotFound { .. }) {
                    (self.on_read)(None);
                }
                self.error_log.log_failure(SPEC_READ_FAILED, error);
            })
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use bloodraven_sim::WorldBuilder;
    use bloodraven_sim::fixture::SOURCE;
    use futures::channel::mpsc;

    use super::*;

    /// The stored group changes after 5 s. Returns when the sidecar has each version, as seconds and `topologyGeneration`.
    /// The watch delivers the first version if it `starts`, and the second at `delivers_at`.
    fn follow(starts: bool, delivers_at: Option<u64>, needs_reads: bool) -> Vec<(u64, u64)> {
        let world = WorldBuilder::new(1).build();
        let (store, clock, first) = (world.store(), world.clock(), world.group());
        let (sender, watch) = mpsc::unbounded();
        let source = GroupSource {
            store: store.clone(),
            key: world.key(),
            watch: watch.boxed(),
            needs_reads: Box::new(move || needs_reads),
        };
        let seen = Arc::new(Mutex::new(Vec::new()));
        let on_read = |group: Option<Group>| {
            let generation = group.unwrap().status.topology_generation - first.status.topology_generation;
            seen.lock().unwrap().push((clock.monotonic().as_secs(), generation));
        };
        let follower = follow_settings(source, clock.clone(), SOURCE.into(), true, on_read).count();
        let changes = async {
            if starts {
                sender.unbounded_send(Some(first.clone())).unwrap();
            }
            clock.sleep(Duration::from_secs(5)).await;
            let mut status = first.status.clone();
            status.topology_generation += 1;
            store.write_status(&first, &status).await.unwrap();
            if let Some(at) = delivers_at {
                clock.sleep(Duration::from_secs(at - 5)).await;
                sender.unbounded_send(Some(world.group())).unwrap();
            }
        };
        let both = futures::future::join(follower, changes);
        world.run(timeout(&clock, Duration::from_secs(30), both)).unwrap();
        let mut seen = seen.lock().unwrap().clone();
        seen.dedup_by_key(|(_, generation)| *generation);
        seen
    }

    /// A working watch replaces the reads. Without one, or while a hook waits, the group is polled, and a watch that has
    /// gone silent is found out.
    #[test]
    fn the_watch_counts_only_while_it_works() {
        assert_eq!(follow(true, Some(5), false), [(0, 0), (5, 1)]);
        assert_eq!(follow(true, Some(9), false), [(0, 0), (9, 1)]);
        assert_eq!(follow(true, None, false), [(0, 0), (16, 1)]);
        assert_eq!(follow(false, None, false), [(0, 0), (6, 1)]);
        assert_eq!(follow(true, Some(9), true), [(0, 0), (6, 1)]);
    }
}
